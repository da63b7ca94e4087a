//! An identity as the signer of its certificates and handshakes. The libraries' own key types would keep copies of the
//! secret that nothing wipes, and cannot hold the key of a committing identity.

use std::sync::Arc;

use ed25519_dalek::pkcs8::EncodePrivateKey as _;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};
use symbolon_protocol::identity::{Identity, PublicKey};
use symbolon_protocol::internal::strict::CommittingKey;

#[derive(Debug, Clone)]
enum Key {
    Plain(Arc<ed25519_dalek::SigningKey>),
    Committing(Arc<CommittingKey>),
}

#[derive(Debug, Clone)]
pub(super) struct IdentitySigner {
    key: Key,
    public: PublicKey,
}

impl IdentitySigner {
    pub(super) fn new(identity: &Identity) -> Self {
        let key = match CommittingKey::of(identity) {
            Some(key) => Key::Committing(Arc::clone(key)),
            None => Key::Plain(Arc::new(ed25519_dalek::SigningKey::from_bytes(identity.expose_seed()))),
        };
        Self { key, public: identity.public() }
    }

    /// The private key, unless the identity is committing.
    pub(super) fn to_pkcs8(&self) -> Option<PrivateKeyDer<'static>> {
        let Key::Plain(key) = &self.key else { return None };
        Some(PrivateKeyDer::Pkcs8(key.to_pkcs8_der().ok()?.as_bytes().to_vec().into()))
    }

    fn signature(&self, message: &[u8]) -> Option<Vec<u8>> {
        match &self.key {
            Key::Plain(key) => Some(ed25519_dalek::Signer::sign(&**key, message).to_vec()),
            Key::Committing(key) => Some(key.sign_for_tls(message)?.as_bytes().to_vec()),
        }
    }
}

impl rcgen::PublicKeyData for IdentitySigner {
    fn der_bytes(&self) -> &[u8] {
        self.public.as_bytes()
    }
    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ED25519
    }
}

impl rcgen::SigningKey for IdentitySigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signature(message).ok_or(rcgen::Error::RemoteKeyError)
    }
}

impl SigningKey for IdentitySigner {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SignatureScheme::ED25519).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }
    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ED25519
    }
}

impl Signer for IdentitySigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        self.signature(message).ok_or_else(|| rustls::Error::General("this is not a TLS 1.3 handshake".to_owned()))
    }
    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ED25519
    }
}
