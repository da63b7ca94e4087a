//! The cluster's keys as SSH keys.

use std::fmt;

use ssh_agent_lib::proto::signature::{RSA_SHA2_256, RSA_SHA2_512};
use ssh_key::Signature;
use ssh_key::public::KeyData;
use symbolon_client::format::any::{to_ssh, to_ssh_signature};
use symbolon_client::trust::AnyCertified;
use symbolon_client::{Error, Name, VerifiedKey};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::payload::PayloadRule;
use symbolon_protocol::suite::{KeySuite, RsaScheme};

use crate::backend::{SigningKeys, log_refusal};
use crate::base::audit;

/// The active version of a key.
pub(super) struct Offered {
    name: Name,
    version: KeyVersion,
    can_log_in: bool,
    pub(super) public: KeyData,
    suite: KeySuite,
}

impl Offered {
    fn of(key: &VerifiedKey, active: &AnyCertified) -> Result<Self, String> {
        let can_log_in = match key.view.payload_rule() {
            PayloadRule::Raw | PayloadRule::SshUserauth(_) => true,
            PayloadRule::Sshsig(_) | PayloadRule::SshCertificate(_) => false,
            other => return Err(format!("it signs only {}", other.name())),
        };
        let public = to_ssh(&active.public_key).map_err(|error| error.to_string())?;
        Ok(Self { name: key.view.name.clone(), version: active.core.version, can_log_in, public, suite: key.suite() })
    }
}

impl fmt::Display for Offered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.name, self.version)
    }
}

/// The scheme that the flags of a request ask for. As in OpenSSH, SHA-256 wins over SHA-512.
fn rsa_scheme(flags: u32) -> Result<RsaScheme, Error> {
    match (flags & RSA_SHA2_256, flags & RSA_SHA2_512) {
        (1.., _) => Ok(RsaScheme::Pkcs1Sha256),
        (0, 1..) => Ok(RsaScheme::Pkcs1Sha512),
        (0, 0) => Err(Error::new(ErrorCode::Unsupported, "ssh-rsa uses SHA-1: ask for rsa-sha2-512 or rsa-sha2-256")),
    }
}

/// The keys that the socket offers.
pub(crate) struct Keys(pub(crate) SigningKeys);

impl Keys {
    /// Logs what is offered at the start, so that a mistake shows before the first use.
    pub(crate) async fn announce(&self) {
        match self.list().await {
            Ok(keys) if keys.is_empty() => {
                tracing::warn!("no keys to offer: the identity may sign with no active SSH key")
            }
            Ok(keys) => {
                tracing::info!("offering {}", keys.iter().map(Offered::to_string).collect::<Vec<_>>().join(", "))
            }
            Err(error) => log_refusal(&error),
        }
    }

    pub(super) async fn list(&self) -> Result<Vec<Offered>, Error> {
        let mut offered = self.0.list(Offered::of).await?;
        if !self.0.is_restricted() {
            // ssh tries keys in order, and sshd allows six tries.
            offered.sort_by_key(|key| !key.can_log_in);
        }
        Ok(offered)
    }

    pub(super) async fn sign(&self, key: &Offered, data: &[u8], flags: u32) -> Result<Signature, Error> {
        audit::note(|entry| entry.add_key(&key.name));
        let mut client = self.0.client.with_deadline_for(key.suite);
        if key.suite == KeySuite::Rsa {
            client = client.with_rsa_scheme(rsa_scheme(flags)?);
        }
        // Only a file signature is the same when it is tried again, so only there can an approval help.
        let signed = if data.starts_with(b"SSHSIG") {
            client.sign_any_approved(&key.name, vec![data.to_vec()]).await?
        } else {
            client.sign_any(&key.name, vec![data.to_vec()]).await?
        };
        let Some(signature) = signed.signatures.first().filter(|_| signed.version == key.version) else {
            return Err(Error::new(
                ErrorCode::WrongState,
                format!("{key} was rotated: version {} signs now", signed.version),
            ));
        };
        tracing::info!(request = %signed.request_id, "signed with {key}");
        to_ssh_signature(&signed.public_key, signature)
            .map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))
    }
}
