//! Identifiers: newtypes that are validated when they are constructed or decoded.

use std::num::NonZeroU16;
use std::str::FromStr;

use super::identity::PublicKey;
use super::limits;
use super::wire::{Reader, Wire, WireError, Writer};

macro_rules! id_bytes {
    ($(#[$doc:meta])* $name:ident, $size:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name([u8; $size]);

        impl $name {
            /// Wraps the bytes.
            #[must_use]
            pub const fn from_bytes(bytes: [u8; $size]) -> Self {
                Self(bytes)
            }
            /// The id's bytes.
            #[must_use]
            pub const fn as_bytes(&self) -> &[u8; $size] {
                &self.0
            }
        }
        impl_fmt!(Display for $name, |this| "{}", hex::encode(this.0));
        impl_fmt!(Debug for $name, |this| concat!(stringify!($name), "({})"), hex::encode(this.0));
        impl FromStr for $name {
            type Err = WireError;
            fn from_str(text: &str) -> Result<Self, WireError> {
                let mut bytes = [0; $size];
                hex::decode_to_slice(text, &mut bytes)
                    .map_err(|_| WireError::Invalid(concat!(stringify!($name), " (hexadecimal)")))?;
                Ok(Self(bytes))
            }
        }
        wire_newtype!($name, |bytes: [u8; $size]| Ok(Self(bytes)));
    };
}

id_bytes!(
    /// A cluster's id: the SHA-256 hash of its canonical genesis file. It is mixed into every signature and transcript.
    ClusterId, 32
);
id_bytes!(
    /// A key's id, derived from the SHA-256 hash of the signed request that created the key.
    KeyId, 32
);
id_bytes!(
    /// Identifies a key generation or redistribution. All attempts of the operation have the same id.
    OperationId, 32
);
id_bytes!(
    /// A request's id, which the client chooses at random.
    RequestId, 16
);
id_bytes!(
    /// A credential lease's id, which the agent that opens the lease chooses at random.
    LeaseId, 16
);
id_bytes!(
    /// The random id of a node's store, chosen when the store is first opened.
    StoreId, 16
);
id_bytes!(
    /// A signing session's id, which the coordinator chooses at random for each attempt to sign.
    SigningSession, 16
);
id_bytes!(
    /// A SHA-256 value.
    Digest, 32
);

impl SigningSession {
    /// A session id for signatures with serial numbers. It embeds the first serial, so that all signers see the same
    /// one.
    #[must_use]
    pub fn with_serial(random: [u8; 8], serial: u64) -> Self {
        let mut bytes = [0; 16];
        let (first, last) = bytes.split_at_mut(8);
        first.copy_from_slice(&random);
        last.copy_from_slice(&serial.to_be_bytes());
        Self::from_bytes(bytes)
    }
    /// The serial of the first signature. It is meaningful only if the key numbers its signatures.
    #[must_use]
    pub fn serial(&self) -> u64 {
        let [.., a, b, c, d, e, f, g, h] = *self.as_bytes();
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }
}

/// The id of a cluster member, which is also its FROST identifier. It is never zero and never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(NonZeroU16);

impl NodeId {
    /// The lowest id.
    pub const MIN: Self = Self(NonZeroU16::MIN);

    /// Creates an id from a number between 1 and 65,535; `None` for zero.
    #[must_use]
    pub const fn new(number: u16) -> Option<Self> {
        match NonZeroU16::new(number) {
            Some(number) => Some(Self(number)),
            None => None,
        }
    }
    /// The number.
    #[must_use]
    pub const fn get(self) -> u16 {
        self.0.get()
    }
}

impl_fmt!(Display for NodeId, |this| "{}", this.0);
impl_fmt!(Debug for NodeId, |this| "NodeId({})", this.0);

impl Wire for NodeId {
    fn put(&self, w: &mut Writer) {
        self.get().put(w);
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Self::new(u16::take(r)?).ok_or(WireError::Invalid("a node id"))
    }
}

macro_rules! id_number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(u32);

        impl $name {
            /// The first number, 1.
            pub const FIRST: Self = Self(1);
            /// Wraps a number; `None` for zero.
            #[must_use]
            pub const fn new(number: u32) -> Option<Self> {
                if number == 0 { None } else { Some(Self(number)) }
            }
            /// The number.
            #[must_use]
            pub const fn get(self) -> u32 {
                self.0
            }
            /// The next number, or `None` on overflow.
            #[must_use]
            pub const fn next(self) -> Option<Self> {
                match self.0.checked_add(1) {
                    Some(next) => Some(Self(next)),
                    None => None,
                }
            }
        }
        impl_fmt!(Display for $name, |this| "{}", this.0);
        impl_fmt!(Debug for $name, |this| concat!(stringify!($name), "({})"), this.0);
        wire_newtype!($name, |number: u32| Self::new(number).ok_or(WireError::Invalid(stringify!($name))));
    };
}

id_number!(
    /// Version of a key; each has its own distributed key generation.
    KeyVersion
);
id_number!(
    /// Epoch of the shares of one key version. Every attempt of a share operation takes the next number; none is used
    /// twice.
    Epoch
);

/// The number of holders required to use a key, which is at least 2.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Threshold(u8);

impl Threshold {
    /// Creates the threshold `t` for a roster of `n` nodes; `None` unless 2 <= t <= n.
    #[must_use]
    pub fn new(t: usize, n: usize) -> Option<Self> {
        (2..=n).contains(&t).then(|| u8::try_from(t).ok().map(Self)).flatten()
    }
    /// The default threshold for a roster of `n` nodes: floor(n/2) + 1.
    #[must_use]
    pub fn default_for(n: usize) -> Option<Self> {
        Self::new(n / 2 + 1, n)
    }
    /// The number.
    #[must_use]
    pub fn get(self) -> usize {
        usize::from(self.0)
    }
}

impl_fmt!(Display for Threshold, |this| "{}", this.0);
wire_newtype!(Threshold, |t: u8| (t >= 2).then_some(Self(t)).ok_or(WireError::Invalid("a threshold")));

/// Name of a key, client, node or cluster: 1 to 64 of `a-z A-Z 0-9 . _ - /`, starting with a letter or digit.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(String);

impl Name {
    /// Validates a name.
    ///
    /// # Errors
    /// [`WireError::Invalid`] if it is empty, too long, or has a character that is not allowed.
    pub fn new(text: &str) -> Result<Self, WireError> {
        let starts = text.starts_with(|c: char| c.is_ascii_alphanumeric());
        if starts && text.len() <= limits::NAME_BYTES && text.chars().all(is_name_char) {
            Ok(Self(text.to_owned()))
        } else {
            Err(WireError::Invalid("a name (1 to 64 of a-z A-Z 0-9 . _ - /, starting with a letter or digit)"))
        }
    }
    /// A name from a literal in the source code. It is not validated.
    pub(crate) fn constant(text: &'static str) -> Self {
        Self(text.to_owned())
    }
    /// Turns any text into a valid name: it is truncated, and characters that are not allowed become hyphens.
    pub(crate) fn sanitised(text: &str) -> Self {
        let keep = |c: char| if c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '/') { c } else { '-' };
        let name: String = text.chars().take(limits::NAME_BYTES).map(keep).collect();
        Self::new(&name).unwrap_or_else(|_| Self::constant("unnamed"))
    }
    /// The name of a client in records that may outlive it: its public key, as 64 hexadecimal digits.
    #[must_use]
    pub fn pseudonym(identity: &PublicKey) -> Self {
        Self(identity.to_string())
    }
    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Whether a character may occur in a [`Name`].
pub(crate) const fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '/')
}

impl_fmt!(Display for Name, |this| "{}", this.0);
impl_fmt!(Debug for Name, |this| "{:?}", this.0);

impl FromStr for Name {
    type Err = WireError;
    fn from_str(text: &str) -> Result<Self, WireError> {
        Self::new(text)
    }
}

wire_newtype!(Name, |text: String| Self::new(&text));

/// Identifies one boot of a node's process. The counter is incremented and synced before the first packet is sent. The
/// random part distinguishes clones of a store.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct BootId {
    /// The number of boots with this store so far.
    pub counter: u64,
    /// Chosen at random on each boot.
    pub random: [u8; 16],
}
crate::wire_struct!(BootId { counter, random });

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::wire::{decode, encode};

    #[test]
    fn zero_is_no_node_version_or_epoch() {
        assert!(decode::<NodeId>(&[1, 0, 0]).is_err());
        assert!(decode::<Epoch>(&[1, 0, 0, 0, 0]).is_err());
        assert_eq!(KeyVersion::new(0), None);
        assert_eq!(KeyVersion::new(u32::MAX).and_then(KeyVersion::next), None);
    }

    #[test]
    fn thresholds() {
        assert_eq!(Threshold::new(1, 5), None);
        assert_eq!(Threshold::new(6, 5), None);
        assert_eq!(Threshold::default_for(5).map(Threshold::get), Some(3));
        assert_eq!(Threshold::default_for(3).map(Threshold::get), Some(2));
        assert_eq!(Threshold::default_for(1), None);
        assert!(decode::<Threshold>(&[1, 1]).is_err());
    }

    #[test]
    fn names() {
        for good in ["release", "a/b-c_d.e", "0"] {
            assert_eq!(decode::<Name>(&encode(&good.to_owned())).map(|n| n.to_string()), Ok(good.to_owned()));
        }
        for bad in ["", "-x", "/x", "a b", "a*", "ä", &"x".repeat(65)] {
            assert!(decode::<Name>(&encode(&bad.to_owned())).is_err(), "{bad}");
        }
    }
}
