//! What a key signs: any bytes, or payloads of one type, which every holder parses before it signs
//! (`docs/spec/payload.md`).
//!
//! A key that signs anything is a signing oracle: a client who may use it for one purpose can obtain signatures that
//! mean something else elsewhere. A key with a payload rule refuses whatever is not exactly one payload of its type
//! within its constraints. No payload of one type is valid as another.
//!
//! [`ContentRule`] is the stored form, which cannot gain a variant. Later rules are therefore stored as reserved DSSE
//! rules (`docs/adr/0020-later-payload-rules-are-reserved-values.md`). Match on [`PayloadRule`] instead.

use super::certificate::CertificateCore;
use crate::base::error::Refusal;
use crate::base::id::Name;
use crate::base::wire::Bytes;
use crate::model::payload::RevocationLists;
use crate::model::payload::SigningKey;
pub use crate::model::payload::{
    CertificateKind, Checkpoint, DIGEST, Dsse, IpNetwork, Jws, Pattern, Patterns, PayloadRule, RAW, SshCertificate,
    SshUserauth, Sshsig, TLS13_SERVER, TYPES, X509,
};
use crate::model::suite::KeySuite;
use crate::model::suite::migration::{Party, Statement};

/// The only predicate type of the DSSE rule that stands for [`PayloadRule::Tls13Server`].
const TLS13_PREDICATE: &str = "<tls13-server>";

/// A payload rule as keys store it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum ContentRule {
    /// Any bytes.
    #[default]
    Raw,
    /// Logins over SSH.
    SshUserauth(SshUserauth),
    /// SSH certificates.
    SshCertificate(SshCertificate),
    /// SSH signatures over files, git commits and the like.
    Sshsig(Sshsig),
    /// X.509 certificates.
    X509(X509),
    /// JSON web tokens.
    Jws(Jws),
    /// DSSE envelopes, such as in-toto attestations; or [`ContentRule::tls13_server`].
    Dsse(Dsse),
    /// Checkpoints of transparency logs.
    Checkpoint(Checkpoint),
}
crate::wire_enum!(ContentRule {
    1 => Raw,
    2 => SshUserauth(rule),
    3 => SshCertificate(rule),
    4 => Sshsig(rule),
    5 => X509(rule),
    6 => Jws(rule),
    7 => Dsse(rule),
    8 => Checkpoint(rule),
});

impl ContentRule {
    /// The rule of a key that signs only the server's side of TLS 1.3 handshakes. It needs state version 2.
    #[must_use]
    pub fn tls13_server() -> Self {
        let predicate_types = Pattern::new(TLS13_PREDICATE).into_iter().collect();
        Self::Dsse(Dsse { payload_types: Patterns::new(), predicate_types })
    }

    /// The rule in a permit to sign a migration statement: a DSSE rule that allows nothing. [`ContentRule::check`]
    /// refuses it, so no key can have it.
    pub(crate) fn migration() -> Self {
        Self::Dsse(Dsse { payload_types: Patterns::new(), predicate_types: Patterns::new() })
    }

    /// The rule in a permit of an earlier version that signs only revocation lists, if this rule allows those: an X.509
    /// rule without names, which no key can have either.
    pub(crate) fn only_crls(&self) -> Option<Self> {
        let max_validity_ms = match self.decoded() {
            PayloadRule::Raw => u64::MAX,
            PayloadRule::X509(rule) if rule.allows(X509::CRL) => rule.max_validity_ms,
            _ => return None,
        };
        Some(Self::X509(X509 {
            subjects: Patterns::new(),
            dns_names: Patterns::new(),
            authority: true,
            max_validity_ms,
        }))
    }

    /// The rule that a key with this stored rule has.
    #[must_use]
    pub fn decoded(&self) -> PayloadRule<'_> {
        match self {
            Self::Raw => PayloadRule::Raw,
            Self::SshUserauth(rule) => PayloadRule::SshUserauth(rule),
            Self::SshCertificate(rule) => PayloadRule::SshCertificate(rule),
            Self::Sshsig(rule) => PayloadRule::Sshsig(rule),
            Self::X509(rule) => PayloadRule::X509(rule),
            Self::Jws(rule) => PayloadRule::Jws(rule),
            Self::Dsse(Dsse { payload_types, predicate_types })
                if payload_types.is_empty() && predicate_types.iter().map(Pattern::as_str).eq([TLS13_PREDICATE]) =>
            {
                PayloadRule::Tls13Server
            }
            Self::Dsse(rule) => PayloadRule::Dsse(rule),
            Self::Checkpoint(rule) => PayloadRule::Checkpoint(rule),
        }
    }

    /// Whether this is [`ContentRule::tls13_server`].
    #[must_use]
    pub fn is_tls13_server(&self) -> bool {
        self.decoded() == PayloadRule::Tls13Server
    }

    /// The name of the payload type: one of [`TYPES`], or [`TLS13_SERVER`].
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.decoded().name()
    }

    /// Validates the constraints.
    ///
    /// # Errors
    /// `invalid_argument`, naming what is missing or invalid.
    pub fn check(&self) -> Result<(), Refusal> {
        self.decoded().check()
    }

    /// Checks the messages that a key with this rule is to sign. `now_ms` is the node's clock, in milliseconds since
    /// 1970.
    ///
    /// # Errors
    /// `payload_refused`, with the reason for the first message that is refused.
    pub fn admit(&self, key: &CertificateCore, now_ms: u64, messages: &[Bytes]) -> Result<(), Refusal> {
        let rule = match self.decoded() {
            _ if *self == Self::migration() => PayloadRule::Migration,
            PayloadRule::X509(rule) if rule.subjects.is_empty() && rule.dns_names.is_empty() => {
                PayloadRule::RevocationLists(&RevocationLists { max_validity_ms: rule.max_validity_ms })
            }
            rule => rule,
        };
        rule.admit(key, now_ms, messages)
    }
}

impl SigningKey for CertificateCore {
    fn name(&self) -> &Name {
        &self.name
    }

    fn suite(&self) -> KeySuite {
        self.key.suite()
    }

    fn has_public_key(&self, key: &[u8]) -> bool {
        // An Ed25519 key is stored whole, which saves decoding it.
        if self.suite() == KeySuite::Ed25519 {
            return key == self.public_key;
        }
        self.verifying_key().is_some_and(|own| own.uncompressed() == key)
    }

    fn is_party_to(&self, Statement { cluster, from, to, .. }: &Statement) -> bool {
        *cluster == self.cluster && Party::of(self).is_some_and(|own| own == *from || own == *to)
    }
}
