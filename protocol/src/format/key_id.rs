//! How a key's id encodes its [`KeyKind`] (`docs/adr/0016-the-purpose-is-part-of-the-key-id.md`,
//! `docs/adr/0021-the-suite-is-part-of-the-key-id.md`).
//!
//! The id of an Ed25519 signing key is the digest of the request that created it. For any other kind, the last eight
//! bytes are replaced by a marker and the wire tag of the purpose or suite. So whatever names a key also binds its
//! kind. The id of an imported key has another marker in the eight bytes before those
//! (`docs/adr/0031-an-import-is-a-generation-with-an-outside-dealer.md`).

use crate::base::id::{Digest, KeyId, KeyVersion};
use crate::base::wire::{Reader, Wire, joined};
use crate::model::kind::KeyKind;
use crate::model::origin::KeyOrigin;
use crate::model::purpose::KeyPurpose;
use crate::model::suite::KeySuite;

type Marker = [u8; 7];

const PURPOSE: Marker = *b"\0purpos";
const SUITE: Marker = *b"\0suite\0";
const IMPORTED: [u8; 8] = *b"\0import\0";
/// The offset in a key id at which [`IMPORTED`] begins.
const ORIGIN_AT: usize = 16;

impl KeyId {
    /// The kind of the key with this id.
    #[must_use]
    pub fn kind(&self) -> KeyKind {
        let [.., a, b, c, d, e, f, g, tag] = *self.as_bytes();
        let marked = match [a, b, c, d, e, f, g] {
            PURPOSE => KeyPurpose::take(&mut Reader::new(&[tag])).ok().map(KeyKind::from),
            SUITE => KeySuite::take(&mut Reader::new(&[tag])).ok().map(KeyKind::from),
            _ => None,
        };
        marked.unwrap_or(KeyKind::ED25519)
    }

    /// The purpose of the key with this id.
    #[must_use]
    pub fn purpose(&self) -> KeyPurpose {
        self.kind().purpose()
    }

    /// The suite of the key with this id.
    #[must_use]
    pub fn suite(&self) -> KeySuite {
        self.kind().suite()
    }

    /// Where the first version of the key with this id came from.
    #[must_use]
    pub fn origin(&self) -> KeyOrigin {
        let is_marked = self.as_bytes().get(ORIGIN_AT..).is_some_and(|rest| rest.starts_with(&IMPORTED));
        if is_marked { KeyOrigin::Imported } else { KeyOrigin::Generated }
    }

    /// Where a version of this key came from. A rotation generates the new version, unless the key is RSA.
    ///
    /// A later version of an imported RSA key may be either, and counts as imported here.
    /// [`KeyView::origin_of`](crate::state::view::KeyView::origin_of) reads the version's certificate.
    #[must_use]
    pub fn origin_of(&self, version: KeyVersion) -> KeyOrigin {
        if version == KeyVersion::FIRST || self.suite() == KeySuite::Rsa { self.origin() } else { KeyOrigin::Generated }
    }

    /// This id, with the marker of `origin`.
    pub(crate) fn with_origin(self, origin: KeyOrigin) -> Self {
        let mut id = *self.as_bytes();
        match origin {
            KeyOrigin::Generated => {}
            KeyOrigin::Imported => id.iter_mut().skip(ORIGIN_AT).zip(IMPORTED).for_each(|(byte, new)| *byte = new),
        }
        Self::from_bytes(id)
    }
}

impl KeyKind {
    /// The id of the key of this kind that the request with this digest creates.
    #[must_use]
    pub fn key_id(self, request: &Digest) -> KeyId {
        self.mark(*request.as_bytes())
    }

    fn mark(self, id: [u8; 32]) -> KeyId {
        match self {
            Self::ED25519 => KeyId::from_bytes(id),
            Self::Sign(suite) => with_suffix(id, SUITE, &suite),
            Self::Encrypt | Self::Derive | Self::Agree => with_suffix(id, PURPOSE, &self.purpose()),
        }
    }
}

fn with_suffix(mut id: [u8; 32], marker: Marker, tag: &impl Wire) -> KeyId {
    let suffix = marker.into_iter().chain(joined!(tag));
    id.iter_mut().skip(24).zip(suffix).for_each(|(byte, new)| *byte = new);
    KeyId::from_bytes(id)
}

impl KeyPurpose {
    /// The id of the key that the request with this digest creates. A signing key's id is the digest itself.
    #[must_use]
    pub fn key_id(self, request: &Digest) -> KeyId {
        KeyKind::from(self).key_id(request)
    }
}

impl KeySuite {
    /// The id with this suite's marker. Ed25519 has none.
    #[must_use]
    pub fn mark(self, id: KeyId) -> KeyId {
        KeyKind::from(self).mark(*id.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIGEST: Digest = Digest::from_bytes([2; 32]);

    #[test]
    fn an_id_states_its_kind() {
        for kind in KeyPurpose::ALL.map(KeyKind::from).into_iter().chain(KeySuite::ALL.map(KeyKind::from)) {
            assert_eq!(kind.key_id(&DIGEST).kind(), kind);
        }
    }

    #[test]
    fn ids_have_their_released_encoding() {
        assert_eq!(KeyPurpose::Sign.key_id(&DIGEST).as_bytes(), DIGEST.as_bytes());
        assert_eq!(KeyPurpose::Encrypt.key_id(&DIGEST).to_string(), "02".repeat(24) + "00707572706f7302");
        assert_eq!(KeyKind::Sign(KeySuite::Bip340).key_id(&DIGEST).to_string(), "02".repeat(24) + "0073756974650004");
    }

    #[test]
    fn an_id_states_its_origin_beside_its_kind() {
        for kind in KeySuite::ALL.map(KeyKind::from) {
            let generated = kind.key_id(&DIGEST);
            let imported = kind.key_id(&DIGEST).with_origin(KeyOrigin::Imported);
            assert_eq!((generated.origin(), imported.kind()), (KeyOrigin::Generated, kind));
            let origins = [1, 2].map(|number| KeyVersion::new(number).map(|version| imported.origin_of(version)));
            assert_eq!(origins, [Some(KeyOrigin::Imported), Some(KeyOrigin::Generated)]);
        }
        let imported = KeyKind::ED25519.key_id(&DIGEST).with_origin(KeyOrigin::Imported);
        assert_eq!(imported.to_string(), "02".repeat(16) + "00696d706f727400" + &"02".repeat(8));
    }

    #[test]
    fn a_marker_with_an_unknown_tag_means_nothing() {
        for marker in [PURPOSE, SUITE] {
            assert_eq!(with_suffix([2; 32], marker, &200u8).kind(), KeyKind::ED25519);
        }
    }
}
