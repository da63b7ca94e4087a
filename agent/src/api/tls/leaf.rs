//! `--tls --leaf`: a local P-256 key with a short-lived certificate from a CA in the cluster, as browsers need.
//!
//! The key is whole, in this process only, and is replaced with each certificate. Revoking the CA's key stops renewals.

use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, SystemTime};

use rcgen::{KeyPair, PublicKeyData as _};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivatePkcs8KeyDer;
use symbolon_client::Error;
use symbolon_client::tls::Authority;
use symbolon_files::escape;
use symbolon_protocol::date::rfc3339_ms;
use symbolon_protocol::error::ErrorCode;

use crate::base::metrics::{METRICS, Validity};

/// The pause after a failed renewal.
const RETRY: Duration = Duration::from_secs(10);

pub(crate) struct Leaf {
    authority: Authority,
    hosts: Vec<String>,
    lifetime: Duration,
    /// With the expiry of its certificate.
    current: RwLock<Option<(Arc<ServerConfig>, SystemTime)>>,
}

impl Leaf {
    pub(crate) fn new(authority: Authority, hosts: Vec<String>, lifetime: Duration) -> Self {
        Self { authority, hosts, lifetime, current: RwLock::default() }
    }

    /// None while there is no valid certificate.
    pub(crate) fn config(&self) -> Option<Arc<ServerConfig>> {
        self.current().filter(|(_, expiry)| SystemTime::now() < *expiry).map(|(config, _)| config)
    }

    fn current(&self) -> Option<(Arc<ServerConfig>, SystemTime)> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Makes a new key, and has it certified.
    pub(crate) async fn renew(&self) -> Result<(), Error> {
        let internal = |error: &dyn std::error::Error| Error::new(ErrorCode::Internal, error.to_string());
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(|error| internal(&error))?;
        let (chain, expiry) =
            self.authority.certify_server(&key.subject_public_key_info(), &self.hosts, self.lifetime).await?;
        let validity = Validity::of_chain(chain.get(..1).unwrap_or_default());
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .and_then(|builder| {
                builder
                    .with_no_client_auth()
                    .with_single_cert(chain, PrivatePkcs8KeyDer::from(key.serialize_der()).into())
            })
            .map_err(|error| internal(&error))?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Some((Arc::new(config), expiry));
        // The start is backdated, which must not count as lifetime.
        let validity = validity.map(|validity| Validity { lifetime_s: self.lifetime.as_secs(), ..validity });
        METRICS.set_certificate("tls-leaf", validity);
        let expiry_ms = expiry.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis();
        tracing::info!("new certificate, valid until {}", rfc3339_ms(expiry_ms.try_into().unwrap_or(u64::MAX)));
        Ok(())
    }

    /// Renews whenever half of the lifetime has passed, until it is dropped. It polls, since timers stand still while the
    /// machine is suspended.
    pub(crate) fn keep_renewed(self: &Arc<Self>) {
        let mut renewed = self.current().map(|_| SystemTime::now());
        let pause = RETRY.min(self.lifetime / 8);
        let leaf = Arc::downgrade(self);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(pause).await;
                let Some(leaf) = leaf.upgrade() else { return };
                if renewed.and_then(|at| at.elapsed().ok()).is_none_or(|age| age >= leaf.lifetime / 2) {
                    match leaf.renew().await {
                        Ok(()) => renewed = Some(SystemTime::now()),
                        Err(error) => tracing::warn!("cannot renew the certificate: {}", escape::line(error.message())),
                    }
                }
            }
        });
    }
}
