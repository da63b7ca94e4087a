//! Signed notes, checkpoints and cosignatures: C2SP signed-note, tlog-checkpoint and tlog-cosignature.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest as _, Sha256};

use crate::base::id::{ClusterId, Digest};
use crate::base::identity::{COSIGNATURE, Identity, PublicKey, Signature};
use crate::base::limits;
use crate::base::wire::WireError;

/// The prefix of a signature line.
const DASH: &str = "\u{2014} ";

/// The signature type of a note key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyKind {
    /// Signs the text of a note.
    Signer = 0x01,
    /// Signs a checkpoint together with a timestamp.
    Cosigner = 0x04,
}

/// A key under which a note can be verified. In text: `name+hex(id)+base64(kind || public key)`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifierKey {
    /// The key's name, which is not empty and contains no whitespace or `+`.
    pub name: String,
    /// Whether the key signs notes or cosigns checkpoints.
    pub kind: KeyKind,
    /// The key.
    pub key: PublicKey,
}

/// The first line of a cluster's checkpoints, and the name of the key that signs them.
#[must_use]
pub fn origin(cluster: &ClusterId) -> String {
    format!("symbolon/{cluster}")
}

impl VerifierKey {
    /// The key of a cluster's log.
    #[must_use]
    pub fn of_log(cluster: &ClusterId, key: PublicKey) -> Self {
        Self { name: origin(cluster), kind: KeyKind::Signer, key }
    }
    /// The key with which a member cosigns.
    #[must_use]
    pub fn of_member(cluster: &ClusterId, member: &str, key: PublicKey) -> Self {
        Self { name: format!("{}/{member}", origin(cluster)), kind: KeyKind::Cosigner, key }
    }
    /// The key id: the first four bytes of `SHA-256(name || "\n" || kind || public key)`.
    #[must_use]
    pub fn id(&self) -> [u8; 4] {
        let hash = Sha256::new().chain_update(&self.name).chain_update(b"\n").chain_update(self.material()).finalize();
        let [a, b, c, d, ..]: [u8; 32] = hash.into();
        [a, b, c, d]
    }
    fn material(&self) -> Vec<u8> {
        [&[self.kind as u8][..], self.key.as_bytes()].concat()
    }
    /// A line with a signature by this key over the text of a note.
    #[must_use]
    pub fn line(&self, signature: &Signature) -> NoteSignature {
        NoteSignature { name: self.name.clone(), id: self.id(), bytes: signature.as_bytes().to_vec() }
    }
    /// A line with the cosignature of this key's owner over the text of a checkpoint, at a time in seconds since 1970.
    #[must_use]
    pub fn cosign(&self, identity: &Identity, time_s: u64, text: &str) -> NoteSignature {
        let signature = identity.cosign(&cosigned(time_s, text));
        let bytes = [&time_s.to_be_bytes()[..], signature.as_bytes()].concat();
        NoteSignature { name: self.name.clone(), id: self.id(), bytes }
    }
}

/// The message of a cosignature.
fn cosigned(time_s: u64, text: &str) -> String {
    format!("{COSIGNATURE}time {time_s}\n{text}")
}

impl_fmt!(Display for VerifierKey, |this|
    "{}+{}+{}", this.name, hex::encode(this.id()), STANDARD.encode(this.material()));

impl FromStr for VerifierKey {
    type Err = WireError;
    fn from_str(text: &str) -> Result<Self, WireError> {
        let wrong = WireError::Invalid("a verifier key (NAME+ID+KEY)");
        let mut parts = text.trim().splitn(3, '+');
        let (Some(name), Some(id), Some(material)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(wrong);
        };
        let material = STANDARD.decode(material).map_err(|_| wrong)?;
        let Some((kind, key)) = material.split_first() else { return Err(wrong) };
        let kind = match kind {
            0x01 => KeyKind::Signer,
            0x04 => KeyKind::Cosigner,
            _ => return Err(WireError::Invalid("the type of a verifier key (Ed25519 is 01, or 04 of a cosigner)")),
        };
        let key = PublicKey::from_bytes(key.try_into().map_err(|_| wrong)?)?;
        let found = Self { name: name.to_owned(), kind, key };
        if is_name(name) && hex::encode(found.id()) == id { Ok(found) } else { Err(wrong) }
    }
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(|c: char| c.is_whitespace() || c == '+')
}

/// A signature line of a note.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoteSignature {
    /// Name of the key.
    pub name: String,
    /// Id of the key.
    pub id: [u8; 4],
    /// The signature, in the format of the key's type.
    pub bytes: Vec<u8>,
}

impl_fmt!(Display for NoteSignature, |this|
    "{DASH}{} {}", this.name, STANDARD.encode([&this.id[..], &this.bytes].concat()));

impl FromStr for NoteSignature {
    type Err = WireError;
    fn from_str(line: &str) -> Result<Self, WireError> {
        let wrong = WireError::Invalid("a signature line of a note");
        let (name, bytes) = line.strip_prefix(DASH).and_then(|rest| rest.split_once(' ')).ok_or(wrong)?;
        let bytes = STANDARD.decode(bytes).map_err(|_| wrong)?;
        let (id, bytes) = bytes.split_first_chunk().ok_or(wrong)?;
        if !is_name(name) || bytes.is_empty() {
            return Err(wrong);
        }
        Ok(Self { name: name.to_owned(), id: *id, bytes: bytes.to_vec() })
    }
}

/// A text with signatures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// The text, with a newline after every line.
    pub text: String,
    /// The signature lines, not yet verified.
    pub signatures: Vec<NoteSignature>,
}

impl Note {
    /// Verifies a key's signature over the text. Returns a cosigner's timestamp in seconds since 1970, 0 for a plain
    /// signer, or `None` if there is no valid signature.
    #[must_use]
    pub fn signed_by(&self, key: &VerifierKey) -> Option<u64> {
        let by_key = |line: &&NoteSignature| line.name == key.name && line.id == key.id();
        self.signatures.iter().filter(by_key).find_map(|line| match key.kind {
            KeyKind::Signer => {
                let signature = Signature::from_bytes(line.bytes.as_slice().try_into().ok()?);
                key.key.verifies_raw(self.text.as_bytes(), &signature).then_some(0)
            }
            KeyKind::Cosigner => {
                let (time, signature) = line.bytes.split_first_chunk()?;
                let time_s = u64::from_be_bytes(*time);
                let signature = Signature::from_bytes(signature.try_into().ok()?);
                key.key.verifies_raw(cosigned(time_s, &self.text).as_bytes(), &signature).then_some(time_s)
            }
        })
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.text)?;
        self.signatures.iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}

impl FromStr for Note {
    type Err = WireError;
    fn from_str(note: &str) -> Result<Self, WireError> {
        let wrong = WireError::Invalid("a signed note");
        if note.len() > limits::NOTE_BYTES || note.contains(|c: char| c.is_ascii_control() && c != '\n') {
            return Err(wrong);
        }
        // The last empty line separates the text from the signatures.
        let split = note.rfind("\n\n").ok_or(wrong)?;
        let (text, lines) = note.split_at(split + 1);
        let lines = lines.strip_prefix('\n').and_then(|lines| lines.strip_suffix('\n')).ok_or(wrong)?;
        let signatures = lines.split('\n').map(str::parse).collect::<Result<_, _>>()?;
        Ok(Self { text: text.to_owned(), signatures })
    }
}

/// The root of the history at a size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// The name of the log.
    pub origin: String,
    /// The number of leaves.
    pub size: u64,
    /// The root of the tree with `size` leaves.
    pub root: Digest,
}

impl_fmt!(Display for Checkpoint, |this| "{}\n{}\n{}\n", this.origin, this.size, STANDARD.encode(this.root.as_bytes()));

impl FromStr for Checkpoint {
    type Err = WireError;
    /// Parses exactly what `Display` writes; checkpoints of this log have no further lines.
    fn from_str(text: &str) -> Result<Self, WireError> {
        let wrong = WireError::Invalid("a checkpoint");
        let mut lines = text.split('\n');
        let (Some(origin), Some(size), Some(root)) = (lines.next(), lines.next(), lines.next()) else {
            return Err(wrong);
        };
        let found = Self { origin: origin.to_owned(), size: size.parse().map_err(|_| wrong)?, root: hash(root)? };
        if found.origin.is_empty() || found.to_string() != text { Err(wrong) } else { Ok(found) }
    }
}

/// Parses a line that holds one Base64 hash.
pub(super) fn hash(line: &str) -> Result<Digest, WireError> {
    let wrong = WireError::Invalid("a hash in Base64");
    let bytes = STANDARD.decode(line).map_err(|_| wrong)?;
    Ok(Digest::from_bytes(bytes.try_into().map_err(|_| wrong)?))
}
