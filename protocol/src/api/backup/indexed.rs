//! The second format of handovers, which is written and read one dealing at a time.
//!
//! ```text
//! HEADER | Dealt | Dealt | ... | signed index | length of the signed index (u64)
//! ```

use std::borrow::Borrow;
use std::collections::BTreeMap;

use super::archive::SignedManifest;
use super::folder::{Chain, StateFile};
use super::handover::Accepted;
use super::later::LaterChanges;
use super::saved::Basis;
use super::saved::{Provenance, SavedState};
use crate::base::error::Refusal;
use crate::base::id::{ClusterId, Digest, Name, NodeId};
use crate::base::identity::voucher::Vouchers;
use crate::base::identity::{Identity, PublicKey, Signature, tagged_hash};
use crate::base::wire::{Wire as _, decode, encode, joined};
use crate::command::membership::Followed;
use crate::command::membership::vouched::chain_vouchers;
use crate::format::v1::certificate::CertificateCore;
use crate::format::v2::backup::{Origin, VersionId, unverified};
use crate::format::v5::vouched::Vouched;
use crate::sharing::escrow::dealing::Dealing;
use crate::state::backup::increment::Increment;
use crate::state::backup::snapshot::Lineage;

/// The first line of the file.
pub const HEADER: &[u8] = b"symbolon restore handover v2\n";
/// The first line of a file that has a generated RSA version, or one with seats. It is as long as [`HEADER`], and the
/// rest is alike.
pub const THIRD_HEADER: &[u8] = b"symbolon restore handover v3\n";
/// The largest index, in bytes: a full snapshot, its parts, and the places of the dealings.
pub const INDEX_BYTES: u64 = 512 << 20;
/// The largest dealing with its sharing, in bytes.
const DEALT_BYTES: u32 = 1 << 20;

const INDEX: &str = "symbolon/handover-index/v1";

/// One dealer's dealing of its share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dealt {
    /// The dealer's number in `base`.
    pub dealer: NodeId,
    /// The sharing in which the dealer has a share.
    pub base: CertificateCore,
    /// The dealing of the dealer's share.
    pub dealing: Dealing,
}
crate::wire_struct!(Dealt { dealer, base, dealing });

/// Where a [`Dealt`] is in the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// The offset of the dealing's first byte in the file.
    pub offset: u64,
    /// The length of the encoded dealing, in bytes.
    pub length: u32,
    digest: Digest,
}
crate::wire_struct!(Place { offset, length, digest });

impl Place {
    /// Decodes the bytes that were read from this place.
    ///
    /// # Errors
    /// `verification_failed` if they are not the bytes that the dealer signed for.
    pub fn decode(&self, bytes: &[u8]) -> Result<Dealt, Refusal> {
        let dealt = (digest(bytes) == self.digest).then(|| decode(bytes).ok()).flatten();
        dealt.map_or_else(|| unverified("it is damaged: a dealing does not match its digest"), Ok)
    }
}

fn digest(dealt: &[u8]) -> Digest {
    tagged_hash("symbolon/handover-dealing/v1", dealt)
}

/// Who deals, and from what state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Dealer {
    /// A custodian, from the folder of a backup service.
    Custodian {
        /// The custodian's name.
        name: Name,
        /// The custodian's identity key.
        identity: PublicKey,
        /// A full snapshot and its parts.
        files: Vec<StateFile>,
        /// What followed those files, if the custodian chose an earlier state.
        later: Option<LaterChanges>,
    },
    /// A stopped node, which alone vouches for its state.
    Node {
        /// The node's id.
        node: NodeId,
        /// The genesis and links that prove the node's identity.
        lineage: Lineage,
        /// The last entry of the node's log.
        origin: Origin,
        /// The Raft term of the node's last entry.
        term: u64,
        /// The node's state after its last entry.
        state: Increment,
    },
    /// A custodian, from a backup file of the second format.
    File {
        /// The custodian's number.
        custodian: NodeId,
        /// Proves who the voters were.
        lineage: Lineage,
        /// The file's manifest.
        signed: SignedManifest,
        /// The file's state.
        state: Increment,
    },
}
crate::wire_enum!(Dealer {
    1 => Custodian { name, identity, files, later },
    2 => Node { node, lineage, origin, term, state },
    3 => File { custodian, lineage, signed, state },
});

/// The places of the dealings of each version.
pub type Places = BTreeMap<VersionId, Vec<Place>>;

struct Index {
    restore: Digest,
    dealer: Dealer,
    places: Places,
}
crate::wire_struct!(Index { restore, dealer, places });

/// The first line of a file with dealings of these sharings.
pub fn header(sharings: impl IntoIterator<Item = impl Borrow<CertificateCore>>) -> &'static [u8] {
    if sharings.into_iter().any(|core| core.borrow().needs_third_format()) { THIRD_HEADER } else { HEADER }
}

/// Encodes a handover. The caller writes its [`header`], and then whatever each method returns.
#[derive(Debug)]
pub struct HandoverWriter {
    length: u64,
    places: Places,
}

impl Default for HandoverWriter {
    fn default() -> Self {
        Self { length: HEADER.len() as u64, places: Places::new() }
    }
}

impl HandoverWriter {
    /// Adds a dealing.
    #[must_use]
    pub fn push(&mut self, dealt: &Dealt) -> Vec<u8> {
        let bytes = encode(dealt);
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let place = Place { offset: self.length, length, digest: digest(&bytes) };
        self.places.entry((dealt.base.key, dealt.base.version)).or_default().push(place);
        self.length += u64::from(length);
        bytes
    }

    /// The number of versions so far.
    #[must_use]
    pub fn versions(&self) -> usize {
        self.places.len()
    }

    /// Signs the index, which ends the file. `vouchers` are those that the dealer's state needs and does not hold.
    ///
    /// # Errors
    /// `internal` if a voucher cannot be made.
    pub fn finish(
        self,
        accepted: &Accepted<'_>,
        dealer: Dealer,
        key: &Identity,
        mut vouchers: Vouchers,
    ) -> Result<Vec<u8>, Refusal> {
        let source = &accepted.terms.source;
        let mut bytes = encode(&Index { restore: accepted.recipients.context, dealer, places: self.places });
        let signature = key.sign_tagged(INDEX, source, tagged_hash(INDEX, &bytes).as_bytes());
        if accepted.strictness.is_strict() {
            vouchers.merge(&Vouchers::of_own(key, source, &signature)?);
        }
        bytes.extend(joined!(Vouched::new(signature, vouchers)));
        bytes.extend((bytes.len() as u64).to_be_bytes());
        Ok(bytes)
    }
}

/// Verifies a signed index for this restore of `source`. Returns the dealer's name, its state, and its dealings.
///
/// # Errors
/// `verification_failed` with the cause.
pub fn verify_index(
    bytes: &[u8],
    restore: &Digest,
    source: &ClusterId,
) -> Result<(String, SavedState, Places), Refusal> {
    let Ok((index, signed)) = decode::<(Index, Vouched<Signature>)>(bytes) else {
        return unverified("it is damaged or incomplete");
    };
    let digest = tagged_hash(INDEX, bytes.strip_suffix(joined!(signed).as_slice()).unwrap_or_default());
    let (signature, vouchers) = signed.into_parts();
    let Index { restore: made_for, dealer, places } = index;
    if made_for != *restore {
        return unverified("it was made for another restore: deal again, with the current invitation");
    }
    let Signer { name, identity, is_listed, mut state } = dealer.verify(&vouchers)?;
    if state.origin.cluster != *source {
        return unverified(format!("it holds keys of cluster {}, not of {source}", state.origin.cluster));
    }
    if !identity.verifies_tagged(INDEX, source, digest.as_bytes(), &signature) {
        return unverified("it is damaged, or not signed by its dealer");
    }
    let is_vouched =
        |followed: &Followed| followed.voucher_scope().is_some_and(|scope| vouchers.cover(scope, identity, signature));
    // Whoever breaks the curve can deal any curve key as an unlisted custodian, with a PRF key of its choice.
    state.basis.strict_chain.take_if(|followed| !is_listed || !is_vouched(followed));
    state.basis.dealer = Some(identity);
    if places.values().flatten().any(|place| place.length > DEALT_BYTES) {
        return unverified(format!("a dealing has at most {DEALT_BYTES} bytes"));
    }
    Ok((name, state, places))
}

/// A dealer whose state is verified.
struct Signer {
    name: String,
    identity: PublicKey,
    /// Whether that state names the dealer.
    is_listed: bool,
    state: SavedState,
}

impl Dealer {
    fn verify(self, vouchers: &Vouchers) -> Result<Signer, Refusal> {
        match self {
            Self::Custodian { name, identity, files, later } => {
                let mut files = files.into_iter();
                let mut chain = files.next().map_or_else(|| unverified("it has no snapshot"), Chain::new)?;
                files.try_for_each(|part| chain.extend(part))?;
                let mut links = chain_vouchers(&chain.followed);
                links.merge(vouchers);
                later.iter().try_for_each(LaterChanges::check)?;
                later.iter().try_for_each(|later| later.verify_evidence(&chain.origin, &links))?;
                let basis = Basis::new(chain.followed, &chain.origin, &chain.state.digest());
                let mut state =
                    SavedState::of_increment(chain.origin, chain.state, Provenance::Folder)?.with_basis(basis);
                state.later = later;
                // Some versions may be dealt only to earlier custodians. The voters vouch for the state and every share
                // is checked against its public key, so such a dealer can only add warnings and reserve names.
                let mut custodians = state.snapshot.custodians.iter();
                let is_listed = custodians.any(|known| (&known.name, known.identity) == (&name, identity));
                let title = if is_listed { "custodian" } else { "unlisted custodian" };
                Ok(Signer { name: format!("{title} `{name}`"), identity, is_listed, state })
            }
            Self::Node { node, lineage, origin, term, state } => {
                let followed = lineage.follow_vouched(vouchers)?;
                let Some(member) = followed.member(node).filter(|_| followed.cluster() == origin.cluster).cloned()
                else {
                    return unverified("it is not signed by a node of the old cluster");
                };
                let basis = Basis::new(followed, &origin, &state.digest());
                let state = SavedState::of_increment(origin, state, Provenance::Directory { term })?.with_basis(basis);
                Ok(Signer { name: format!("old node `{}`", member.name), identity: member.key, is_listed: true, state })
            }
            Self::File { custodian, lineage, signed, state } => {
                let followed = lineage.follow_vouched(vouchers)?;
                signed.verify_digest(&followed, &state.digest(), vouchers)?;
                let manifest = &signed.manifest;
                let basis = Basis::new(followed, &manifest.origin, &manifest.snapshot);
                let state =
                    SavedState::of_increment(manifest.origin, state, Provenance::of_file(manifest))?.with_basis(basis);
                let Some((_, known)) = state.snapshot.numbered_custodians().find(|(number, _)| *number == custodian)
                else {
                    return unverified("it is not signed by a custodian of the old cluster");
                };
                Ok(Signer {
                    name: format!("custodian `{}`", known.name),
                    identity: known.identity,
                    is_listed: true,
                    state,
                })
            }
        }
    }
}
