//! Payload rules, with a strict parser for each payload type (`docs/spec/payload.md`).

mod checkpoint;
mod dsse;
mod json;
mod jws;
mod migration;
pub(crate) mod pattern;
mod ssh;
mod ssh_certificate;
mod ssh_userauth;
mod sshsig;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;
mod tls;
mod x509;

pub use self::checkpoint::Checkpoint;
pub use self::dsse::Dsse;
pub use self::jws::Jws;
pub(crate) use self::pattern::covers;
pub use self::pattern::{Pattern, Patterns};
pub use self::ssh_certificate::{CertificateKind, SshCertificate};
pub use self::ssh_userauth::SshUserauth;
pub use self::sshsig::Sshsig;
pub use self::tls::TLS13_SERVER;
pub(crate) use self::x509::RevocationLists;
pub use self::x509::{IpNetwork, X509};
use super::suite::KeySuite;
use super::suite::migration::Statement;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Name;
use crate::base::limits;
use crate::base::wire::{Bytes, WireError};

/// The name of the payload type that allows any bytes.
pub const RAW: &str = "raw";

/// The type of a request whose messages are digests. Only ECDSA and RSA keys without a payload rule sign it.
pub const DIGEST: &str = "digest";

/// The names of all payload types except [`TLS13_SERVER`], as used in requests and on the command line.
pub const TYPES: [&str; 8] = [RAW, "ssh-userauth", "ssh-certificate", "sshsig", "x509", "jws", "dsse", "checkpoint"];

/// What a key signs: a type of payload and its constraints.
/// [`ContentRule::decoded`](crate::payload::ContentRule::decoded) reads it from a key's stored rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PayloadRule<'a> {
    /// Any bytes.
    Raw,
    /// SSH logins.
    SshUserauth(&'a SshUserauth),
    /// SSH certificates.
    SshCertificate(&'a SshCertificate),
    /// SSH signatures over files and git commits.
    Sshsig(&'a Sshsig),
    /// X.509 certificates, revocation lists and certificate requests.
    X509(&'a X509),
    /// JSON web tokens.
    Jws(&'a Jws),
    /// DSSE envelopes, such as in-toto attestations.
    Dsse(&'a Dsse),
    /// Checkpoints of transparency logs.
    Checkpoint(&'a Checkpoint),
    /// The server's side of TLS 1.3 handshakes.
    Tls13Server,
    /// A statement that names the key's successor. No key has this rule: it applies to one request of a client who may
    /// rotate the key.
    Migration,
    /// X.509 revocation lists alone. No key has this rule: it applies to an earlier version.
    RevocationLists(&'a RevocationLists),
}

/// The constraints of one type.
trait Typed {
    /// The type's name.
    fn name(&self) -> &'static str;
    /// Checks the constraints themselves.
    fn check(&self) -> Checked;
    /// Checks a payload against the constraints.
    fn admit(&self, signer: &Signer<'_>, payload: &[u8]) -> Checked;
}

impl<'a> PayloadRule<'a> {
    /// The rule's constraints, or `None` for raw payloads.
    fn typed(self) -> Option<&'a dyn Typed> {
        match self {
            Self::Raw => None,
            Self::SshUserauth(rule) => Some(rule),
            Self::SshCertificate(rule) => Some(rule),
            Self::Sshsig(rule) => Some(rule),
            Self::X509(rule) => Some(rule),
            Self::Jws(rule) => Some(rule),
            Self::Dsse(rule) => Some(rule),
            Self::Checkpoint(rule) => Some(rule),
            Self::Tls13Server => Some(&tls::Tls13Server),
            Self::Migration => Some(&migration::Migration),
            Self::RevocationLists(rule) => Some(rule),
        }
    }

    /// The name of the payload type.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.typed().map_or(RAW, Typed::name)
    }

    /// Validates the constraints.
    pub(crate) fn check(self) -> Result<(), Refusal> {
        let Some(typed) = self.typed() else { return Ok(()) };
        let refuse =
            |Violation(what)| Refusal::new(ErrorCode::InvalidArgument, format!("{} keys: {what}", typed.name()));
        typed.check().map_err(refuse)
    }

    /// Checks the messages that a key is to sign. `now_ms` is the node's clock.
    pub(crate) fn admit(self, key: &dyn SigningKey, now_ms: u64, messages: &[Bytes]) -> Result<(), Refusal> {
        let Some(typed) = self.typed() else { return migration::refuse_statements(messages) };
        let signer = Signer { key, now_ms };
        for (number, message) in (1..).zip(messages) {
            if let Err(Violation(what)) = typed.admit(&signer, &message.0) {
                let which = if messages.len() > 1 { format!("message {number}: ") } else { String::new() };
                let message = format!("key `{}` signs only `{}`: {which}{what}", key.name(), typed.name());
                return Err(Refusal::new(ErrorCode::PayloadRefused, message));
            }
        }
        Ok(())
    }
}

/// What payload rules need to know about the key version that is to sign.
pub(crate) trait SigningKey {
    fn name(&self) -> &Name;
    fn suite(&self) -> KeySuite;
    /// Whether `key`, as X.509 encodes it, is this version's public key.
    fn has_public_key(&self, key: &[u8]) -> bool;
    /// Whether this version is the old key of a migration statement, or the successor.
    fn is_party_to(&self, statement: &Statement) -> bool;
}

/// The key that is to sign a payload, and the time.
struct Signer<'a> {
    key: &'a dyn SigningKey,
    /// Milliseconds since 1970.
    now_ms: u64,
}

impl Signer<'_> {
    /// Checks a validity period, given in seconds since 1970. It must be no longer than `max_ms`, and must end within
    /// `max_ms` from now. Otherwise a client could obtain today a signature that becomes valid far in the future.
    fn check_validity(&self, max_ms: u64, from_s: Option<u64>, until_s: u64) -> Checked {
        let max_ms = max_ms.saturating_add(limits::VALIDITY_SLACK_MS);
        let until_ms = until_s.saturating_mul(1000);
        let from_ms = from_s.map(|from_s| from_s.saturating_mul(1000));
        if from_ms.is_some_and(|from_ms| from_ms >= until_ms) {
            return Err(Violation::from("its validity ends before it begins"));
        }
        let length_ms = until_ms.saturating_sub(from_ms.unwrap_or(until_ms).min(self.now_ms));
        if length_ms <= max_ms {
            return Ok(());
        }
        let length_s = length_ms / 1000;
        let max_s = (max_ms - limits::VALIDITY_SLACK_MS) / 1000;
        let from = "from its start, or from now if that is earlier";
        Err(Violation::from(format!("it is valid for {length_s} s {from}; allowed: {max_s} s")))
    }
}

/// Checks that a rule limits validity.
fn require_max_validity(max_validity_ms: u64) -> Checked {
    if max_validity_ms >= 1000 {
        return Ok(());
    }
    Err(Violation::from("name the longest validity, a second or more"))
}

/// Why a payload or a rule is invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Violation(String);

type Checked<T = ()> = Result<T, Violation>;

impl From<String> for Violation {
    fn from(what: String) -> Self {
        Self(what)
    }
}

impl From<&str> for Violation {
    fn from(what: &str) -> Self {
        Self(what.to_owned())
    }
}

impl From<WireError> for Violation {
    fn from(error: WireError) -> Self {
        Self(error.to_string())
    }
}

impl_fmt!(Display for Violation, |this| "{}", this.0);

/// The longest excerpt of a payload in an error message, characters.
const MAX_QUOTED: usize = 64;

/// Quotes untrusted text for an error message: truncated, and with control characters escaped.
fn quoted(text: &str) -> String {
    let start: String = text.chars().take(MAX_QUOTED).collect();
    if start.len() < text.len() { format!("{start:?}...") } else { format!("{start:?}") }
}
