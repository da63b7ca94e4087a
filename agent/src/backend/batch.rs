//! The calls that the agent [merges](symbolon_client::batch::batcher) into shared requests.

use std::sync::Arc;
use std::time::Duration;

use symbolon_client::batch::batcher::{Operation, Results};
use symbolon_client::encryption::{Ciphertext, EncryptOptions, EncryptionContext};
use symbolon_client::logins::{LoginRoleRecord, NewSession};
use symbolon_client::pki::{IssuedCertificate, PkiMount};
use symbolon_client::{Client, Error, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Digest;
use symbolon_protocol::limits::{CERTIFICATES_PER_REQUEST, LOGINS_PER_REQUEST, REQUEST_BODY_BYTES, SECRET_BYTES};
use symbolon_protocol::wire::encode;

use crate::base::fields::Bytes;

pub(super) struct Encrypt;

impl Operation for Encrypt {
    type Input = (Bytes, EncryptOptions);
    type Output = Ciphertext;
    type Context = EncryptionContext;

    fn context((_, options): &Self::Input) -> EncryptionContext {
        options.context.clone()
    }

    async fn run(client: &Client, key: &Name, inputs: Vec<&Self::Input>) -> Result<Results<Self>, Error> {
        let inputs: Vec<_> = inputs.into_iter().map(|(plaintext, options)| (plaintext.as_slice(), options)).collect();
        Ok(client.encrypt_batch(key, &inputs).await?.into_iter().map(Ok).collect())
    }
}

pub(super) struct Decrypt;

impl Operation for Decrypt {
    type Input = (Ciphertext, EncryptionContext);
    type Output = Bytes;
    type Context = EncryptionContext;

    fn context((_, context): &Self::Input) -> EncryptionContext {
        context.clone()
    }

    async fn run(client: &Client, _: &Name, inputs: Vec<&Self::Input>) -> Result<Results<Self>, Error> {
        let inputs: Vec<_> = inputs.into_iter().map(|(ciphertext, context)| (ciphertext, context)).collect();
        let results = client.decrypt_batch(&inputs).await;
        match results
            .iter()
            .filter_map(|result| result.as_ref().err())
            .find(|error| error.code() == ErrorCode::ApprovalNeeded)
        {
            Some(error) => Err(error.clone()),
            None => Ok(results.into_iter().map(|result| result.map(|decrypted| decrypted.plaintext)).collect()),
        }
    }
}

/// Opens a session. An entry in the log costs every node far more than a further login in it.
pub(crate) struct LogIn;

impl Operation for LogIn {
    type Input = (Arc<LoginRoleRecord>, NewSession);
    type Output = ();
    type Context = Digest;

    const MAX_ITEMS: usize = LOGINS_PER_REQUEST;
    const MAX_BYTES: usize = REQUEST_BODY_BYTES / 2;
    const PACE: Option<Duration> = Some(Duration::from_millis(125));

    /// A login that met earlier requirements must not be sent under today's.
    fn context((checked, _): &Self::Input) -> Digest {
        checked.requirements()
    }

    fn bytes((_, session): &Self::Input) -> usize {
        encode(session).len()
    }

    async fn run(client: &Client, _: &Name, inputs: Vec<&Self::Input>) -> Result<Results<Self>, Error> {
        let Some((checked, _)) = inputs.first() else { return Ok(Vec::new()) };
        client.open_sessions(checked, inputs.iter().map(|(_, session)| session.clone()).collect()).await?;
        Ok(vec![Ok(()); inputs.len()])
    }
}

/// Stores a certificate of a PKI mount.
pub(crate) struct StoreCertificate;

impl Operation for StoreCertificate {
    type Input = IssuedCertificate;
    type Output = ();
    type Context = ();

    const MAX_ITEMS: usize = CERTIFICATES_PER_REQUEST;
    const MAX_BYTES: usize = SECRET_BYTES;
    /// This leaves the agent's identity most of its rate limit for changes.
    const PACE: Option<Duration> = Some(Duration::from_millis(25));

    fn context(_: &IssuedCertificate) {}

    fn bytes(certificate: &IssuedCertificate) -> usize {
        encode(certificate).len()
    }

    async fn run(client: &Client, mount: &Name, inputs: Vec<&IssuedCertificate>) -> Result<Results<Self>, Error> {
        // No refusal is about one certificate, so none is tried again alone.
        let stored = PkiMount::new(client, mount).store(inputs.iter().copied().cloned().collect()).await;
        Ok(vec![stored; inputs.len()])
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::collections::BTreeMap;

    use symbolon_protocol::identity::{Identity, PublicKey};
    use symbolon_protocol::request::{LoginMethod, LoginRole, SessionKey};
    use symbolon_protocol::wire::decode;

    use super::*;

    /// A login that was checked while the subject's secret id had this hash.
    fn login(secret_id: u8) -> <LogIn as Operation>::Input {
        let role = LoginRole::new(Name::new("hosts").unwrap(), LoginMethod::AppRole);
        let secret_ids = BTreeMap::from([("host".to_owned(), Digest::from_bytes([secret_id; 32]))]);
        let record = encode(&((role, secret_ids), (1_u64, BTreeMap::<PublicKey, u64>::new())));
        let key = SessionKey::of(&Identity::from_seed(&[secret_id; 32]));
        (Arc::new(decode(&record).unwrap()), NewSession::new("host", key))
    }

    #[test]
    fn logins_that_met_different_requirements_share_no_request() {
        assert_eq!(LogIn::context(&login(1)), LogIn::context(&login(1)));
        assert_ne!(LogIn::context(&login(1)), LogIn::context(&login(2)));
    }
}
