//! How a broker checks a login, and the groups through which policies see sessions.

use std::collections::{BTreeMap, BTreeSet};

use super::payload::Pattern;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{ClusterId, Digest, Name};
use crate::base::identity::{Identity, PublicKey, Signature, tagged_hash};
use crate::base::limits;

/// The group of all sessions that a login has opened.
pub const SESSIONS_GROUP: &str = "symbolon/sessions";
/// The prefix that, followed by the name of a login role, names the group of that role's sessions.
pub const LOGIN_GROUP_PREFIX: &str = "symbolon/login/";

/// What a signed token must say.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenRule {
    /// The exact value that the token's `iss` must have.
    pub issuer: String,
    /// The exact value that the token's `aud` must include.
    pub audience: String,
    /// The claim that names the subject: a name, or a JSON pointer.
    pub subject_claim: String,
    /// Claims that must match one of their patterns.
    pub claims: BTreeMap<String, BTreeSet<Pattern>>,
}
crate::wire_struct!(TokenRule { issuer, audience, subject_claim, claims });

impl TokenRule {
    /// A rule that requires no claim yet, and takes the subject from `sub`.
    #[must_use]
    pub fn new(issuer: String, audience: String) -> Self {
        Self { issuer, audience, subject_claim: "sub".to_owned(), claims: BTreeMap::new() }
    }

    fn check(&self) -> Result<(), Refusal> {
        let names = [("an issuer", &self.issuer), ("an audience", &self.audience), ("a claim", &self.subject_claim)];
        let claims = self.claims.keys().map(|claim| ("a claim", claim));
        names.into_iter().chain(claims).try_for_each(|(what, text)| check_text(what, text))?;
        // Public issuers sign tokens with any audience for anybody.
        if self.claims.is_empty() || self.claims.values().any(BTreeSet::is_empty) {
            return Err(Refusal::new(
                ErrorCode::InvalidArgument,
                "a login role requires the value of at least one claim",
            ));
        }
        Ok(())
    }
}

/// The kind of credential that a login role takes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LoginMethod {
    /// A JSON Web Token, such as an OIDC provider's ID token or a CI job's token.
    Jwt(TokenRule),
    /// The token of a Kubernetes service account.
    Kubernetes(TokenRule),
    /// One of the role's secret ids.
    AppRole,
}
crate::wire_enum!(LoginMethod { 1 => Jwt(rule), 2 => Kubernetes(rule), 3 => AppRole });

impl LoginMethod {
    /// The method's name: `jwt`, `kubernetes` or `approle`.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Jwt(_) => "jwt",
            Self::Kubernetes(_) => "kubernetes",
            Self::AppRole => "approle",
        }
    }

    /// The rule that tokens must satisfy, if the method takes tokens.
    #[must_use]
    pub const fn token_rule(&self) -> Option<&TokenRule> {
        match self {
            Self::Jwt(rule) | Self::Kubernetes(rule) => Some(rule),
            Self::AppRole => None,
        }
    }

    /// Whether a subject is the same person or program under both methods.
    pub(crate) fn has_same_subjects(&self, other: &Self) -> bool {
        let source = |rule: &TokenRule| (rule.issuer.clone(), rule.subject_claim.clone());
        self.token_rule().map(source) == other.token_rule().map(source)
    }

    pub(crate) fn check(&self) -> Result<(), Refusal> {
        self.token_rule().map_or(Ok(()), TokenRule::check)
    }
}

/// What the cluster keeps of a secret id. A secret id is random, so a fast hash protects it.
#[must_use]
pub fn secret_id_hash(secret_id: &str) -> Digest {
    tagged_hash("symbolon/secret-id/v1", secret_id.as_bytes())
}

/// The group of a login role's sessions.
pub(crate) fn login_group(role: &Name) -> Name {
    Name::sanitised(&format!("{LOGIN_GROUP_PREFIX}{role}"))
}

/// Checks the subject of a login.
///
/// # Errors
/// `invalid_argument` if it is empty or too long, or has a control character.
pub fn check_subject(subject: &str) -> Result<(), Refusal> {
    check_text("a subject", subject)
}

fn check_text(what: &str, text: &str) -> Result<(), Refusal> {
    if (1..=limits::SUBJECT_BYTES).contains(&text.len()) && !text.contains(char::is_control) {
        return Ok(());
    }
    let message = format!("{what} has 1 to {} bytes, and no control characters", limits::SUBJECT_BYTES);
    Err(Refusal::new(ErrorCode::InvalidArgument, message))
}

/// The session that a broker asks for, for one login.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewSession {
    /// Who logged in.
    pub subject: String,
    /// The key that signs the session's requests.
    pub identity: SessionKey,
    /// A fixed lifetime in milliseconds, in place of the role's. The role's longest lifetime still applies.
    pub limit_ms: Option<u64>,
}
crate::wire_struct!(NewSession { subject, identity, limit_ms });

impl NewSession {
    /// A session with its role's lifetime.
    #[must_use]
    pub fn new(subject: &str, identity: SessionKey) -> Self {
        Self { subject: subject.to_owned(), identity, limit_ms: None }
    }
}

/// The identity of a new session, with a proof of possession. Without the proof, a login could claim the identity of a
/// removed client, whose records would then show another name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionKey {
    /// The public key that signs the session's requests.
    pub public: PublicKey,
    /// The proof of possession: the key's signature over itself.
    pub proof: Signature,
}
crate::wire_struct!(SessionKey { public, proof });

impl SessionKey {
    const TAG: &str = "symbolon/session-key/v1";
    /// The cluster id that proofs are bound to. It is a placeholder, because whoever logs in does not know the cluster
    /// yet.
    const ANY_CLUSTER: ClusterId = ClusterId::from_bytes([0; 32]);

    /// Offers an identity for a session.
    #[must_use]
    pub fn of(identity: &Identity) -> Self {
        let public = identity.public();
        Self { public, proof: identity.sign_tagged(Self::TAG, &Self::ANY_CLUSTER, public.as_bytes()) }
    }

    /// Verifies the proof.
    ///
    /// # Errors
    /// `invalid_argument` if the proof is not the identity's signature.
    pub fn check(&self) -> Result<(), Refusal> {
        if self.public.verifies_tagged(Self::TAG, &Self::ANY_CLUSTER, self.public.as_bytes(), &self.proof) {
            return Ok(());
        }
        Err(Refusal::new(ErrorCode::InvalidArgument, "the session's identity has not signed the proof of possession"))
    }
}
