//! The agent's end of `libsymbolon_pkcs11.so`: lists tokens, signs and verifies, and passes changes to the [`Store`].

mod mechanisms;
mod objects;
mod store;
mod template;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cryptoki_sys::{
    CK_MECHANISM_TYPE, CKR_DATA_LEN_RANGE, CKR_DEVICE_ERROR, CKR_FUNCTION_REJECTED, CKR_KEY_HANDLE_INVALID,
    CKR_PENDING, CKR_TOKEN_WRITE_PROTECTED,
};
use serde::Serialize;
use symbolon_client::format::any::from_spki_der;
use symbolon_client::{Client, Error, Name, Signed};
use symbolon_files::escape;
use symbolon_pkcs11::wire::{self, CALL_TIMEOUT, REQUEST_BYTES, Refusal, Request, Signer, Token};
use symbolon_protocol::error::{ErrorCode, Fault};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::suite::VerifyingKey;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use self::mechanisms::ToSign;
use self::objects::{Certificate, Key};
pub(crate) use self::store::{Store, parse_prefix};
use crate::backend::{Input, SigningKeys, log_refusal};
use crate::base::audit::{self, Peer, Unwritable};
use crate::base::calls;
use crate::base::metrics::{Outcome, Service};

/// How long a connection may take to send its request, and to take its reply.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Tokens {
    keys: SigningKeys,
    /// The file of `--cert`. It is read for every listing, so a renewal needs no restart.
    file: Option<PathBuf>,
    /// What it held when it was last readable.
    certificates: Mutex<Vec<Certificate>>,
    /// None unless programs may make objects.
    store: Option<Store>,
}

impl Tokens {
    pub(crate) fn new(keys: SigningKeys, file: Option<PathBuf>, store: Option<Store>) -> Result<Arc<Self>, Error> {
        let certificates = Mutex::new(file.as_deref().map_or(Ok(Vec::new()), Certificate::read_all)?);
        Ok(Arc::new(Self { keys, file, certificates, store }))
    }

    /// Logs what is offered at the start, so that a mistake shows before the first use.
    pub(crate) async fn announce(&self) {
        match self.keys.list(Key::of).await {
            Ok(keys) if keys.is_empty() && self.store.is_some() => {
                tracing::info!("no keys yet: programs may generate them")
            }
            Ok(keys) if keys.is_empty() => {
                tracing::warn!("no keys to offer: the identity may sign with no suitable key")
            }
            Ok(keys) => tracing::info!("offering {}", Vec::from_iter(keys.iter().map(Key::uri)).join(", ")),
            Err(error) => log_refusal(&error),
        }
    }

    /// Answers the one request of a connection.
    pub(crate) async fn answer(self: Arc<Self>, mut stream: UnixStream) -> io::Result<()> {
        let mut request = Vec::new();
        timeout(TRANSFER_TIMEOUT, (&mut stream).take(REQUEST_BYTES).read_to_end(&mut request)).await??;
        let reply = timeout(CALL_TIMEOUT, self.reply_to(Peer::of_socket(&stream), wire::decode(&request)?)).await??;
        timeout(TRANSFER_TIMEOUT, stream.write_all(&reply)).await?
    }

    async fn reply_to(&self, peer: Peer, request: Request) -> io::Result<Vec<u8>> {
        let closed = || template::refuse(CKR_TOKEN_WRITE_PROTECTED, "the agent runs without --pkcs11-generate");
        let store = || self.store.as_ref().map_or_else(closed, Ok);
        let offered = async || self.keys.list(Key::of).await.map_err(refusal);
        match request {
            Request::List => reply(peer, "list", async { self.list().await.map_err(refusal) }).await,
            Request::Sign { signer, mechanism, data } => {
                reply(peer, "sign", async { self.sign(signer, mechanism, data).await.map_err(refusal) }).await
            }
            Request::Verify { public_key, mechanism, data, signature } => {
                reply(peer, "verify", async { verify(&public_key, mechanism, data, &signature).map_err(refusal) }).await
            }
            Request::Generate { slot, mechanism, public, private } => {
                let generate = async { store()?.generate(slot, mechanism, public, private, &offered().await?).await };
                reply(peer, "generate", generate).await
            }
            Request::Create { slot, template } => {
                reply(peer, "create", async { store()?.create(slot, &template).await }).await
            }
            Request::Modify { object, template } => {
                reply(peer, "modify", async { store()?.modify(&object, &template, &offered().await?).await }).await
            }
            Request::Destroy { object } => reply(peer, "destroy", async { store()?.destroy(&object).await }).await,
            Request::Describe { slot, template } => {
                reply(peer, "describe", async { template::session_key(slot, template) }).await
            }
        }
    }

    async fn list(&self) -> Result<Vec<Token>, Error> {
        let keys = self.keys.list(Key::of).await?;
        let stored = if let Some(store) = &self.store { Some(store.read().await?) } else { None };
        let mut certificates = self.certificates.lock().await;
        if let Some(file) = self.file.clone() {
            match spawn_blocking(move || Certificate::read_all(&file)).await {
                Ok(Ok(read)) => *certificates = read,
                Ok(Err(error)) => tracing::warn!("keeping the earlier certificates: {}", escape::line(error.message())),
                Err(error) => tracing::warn!("keeping the earlier certificates: {error}"),
            }
        }
        Ok(objects::tokens(&keys, &certificates, stored.as_ref()))
    }

    async fn sign(&self, signer: Signer, mechanism: CK_MECHANISM_TYPE, data: Vec<u8>) -> Result<Vec<u8>, Error> {
        let name = Name::new(&signer.key).ok().filter(|name| self.keys.allows(name));
        let unknown =
            || Error::new(ErrorCode::NotFound, format!("key `{}` is not offered", escape::excerpt(&signer.key)));
        let (name, version) = name.zip(KeyVersion::new(signer.version)).ok_or_else(unknown)?;
        audit::note(|entry| entry.add_key(&name));
        let suite = self.keys.client.suite_of(&name).await?;
        let ToSign { data, is_digest, scheme } = ToSign::new(suite, mechanism, data)?;
        let sign = async |client: &Client| match is_digest {
            true => client.sign_digests(&name, vec![data.clone()]).await,
            false => client.sign_any(&name, vec![data.clone()]).await,
        };
        let client = self.keys.client.with_deadline_for(suite);
        let client = scheme.map(|scheme| client.with_rsa_scheme(scheme)).unwrap_or(client);
        let check = |public_key: &VerifyingKey| {
            let replaced = || Error::new(ErrorCode::WrongState, format!("key `{name}` has another public key now"));
            (public_key.as_bytes() == signer.public_key).then_some(()).ok_or_else(replaced)
        };
        let Signed { signatures, public_key, request_id, .. } = match sign(&client.with_signing_version(version)).await
        {
            // Below state version 3, a request cannot name a version.
            Err(error) if error.code() == ErrorCode::Unsupported => {
                client.peek_key(&name).await?.any_active().iter().try_for_each(|active| check(&active.public_key))?;
                sign(&client).await
            }
            signed => signed,
        }?;
        check(&public_key)?;
        tracing::info!(request = %request_id, "signed with {name}/{version}");
        Ok(signatures.concat())
    }
}

fn verify(public_key: &[u8], mechanism: CK_MECHANISM_TYPE, data: Vec<u8>, signature: &[u8]) -> Result<bool, Error> {
    let key = from_spki_der(public_key)
        .ok_or_else(|| Error::new(ErrorCode::NotFound, "the public key belongs to no supported suite"))?;
    let ToSign { data, is_digest, scheme } = ToSign::new(key.suite(), mechanism, data)?;
    Ok(Input::new(key.suite(), &data, is_digest, scheme).is_ok_and(|input| input.verifies(&key, signature)))
}

/// Serves a call, and encodes its result.
async fn reply<T: Serialize>(
    peer: Peer,
    operation: &str,
    call: impl Future<Output = Result<T, Refusal>>,
) -> io::Result<Vec<u8>> {
    let mut call = Box::pin(async {
        audit::note(|entry| entry.set_operation(operation));
        call.await
    });
    wire::encode(&calls::serve(Service::Pkcs11, peer, call.as_mut(), judge).await)
}

fn judge<T>(result: &Result<T, Refusal>) -> Option<Outcome> {
    Some(match result {
        Ok(_) | Err(Refusal { code: CKR_PENDING, .. }) => Outcome::Ok,
        Err(Refusal { code: CKR_DEVICE_ERROR, .. }) => Outcome::Failed,
        Err(Refusal { .. }) => Outcome::Refused,
    })
}

impl From<Unwritable> for Refusal {
    fn from(unwritable: Unwritable) -> Self {
        refusal(unwritable.into())
    }
}

fn refusal(error: Error) -> Refusal {
    log_refusal(&error);
    let code = match error.code() {
        _ if error.may_take_effect() => CKR_DEVICE_ERROR,
        ErrorCode::NotFound | ErrorCode::WrongState => CKR_KEY_HANDLE_INVALID,
        ErrorCode::TooLarge => CKR_DATA_LEN_RANGE,
        code if code.row().fault == Fault::Caller && code != ErrorCode::LocalFile => CKR_FUNCTION_REJECTED,
        _ => CKR_DEVICE_ERROR,
    };
    Refusal { code, message: escape::line(error.message()).to_string() }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use cryptoki_sys::{
        CKA_CERTIFICATE_TYPE, CKA_CLASS, CKA_EC_POINT, CKA_LABEL, CKA_VALUE, CKC_X_509, CKM_EDDSA, CKO_CERTIFICATE,
        CKO_PRIVATE_KEY, CKO_PUBLIC_KEY,
    };
    use rcgen::{CertificateParams, KeyPair, PKCS_ED25519, PublicKeyData as _};
    use symbolon_client::KeySuite;
    use symbolon_pkcs11::wire::Attributes;

    use super::objects::Kind;
    use super::*;

    /// Whether a request passes the checks that need no cluster.
    fn is_valid(request: Request) -> bool {
        match request {
            Request::List | Request::Destroy { .. } => true,
            Request::Sign { mechanism, data, .. } => {
                Kind::all().filter(|(suite, _)| ToSign::new(*suite, mechanism, data.clone()).is_ok()).count() > 0
            }
            Request::Verify { public_key, mechanism, data, signature } => {
                verify(&public_key, mechanism, data, &signature).is_ok()
            }
            Request::Generate { slot, public, private, .. } => Kind::all().any(|(suite, kind)| {
                kind.slot == slot
                    && template::of_key(&public, CKO_PUBLIC_KEY, suite, &kind).is_ok()
                    && template::of_key(&private, CKO_PRIVATE_KEY, suite, &kind).is_ok()
            }),
            Request::Create { template, .. } => {
                template::of_certificate(&template).is_ok()
                    && template
                        .get(&CKA_VALUE)
                        .is_some_and(|der| Certificate::parse(der).map(|one| one.object()).is_ok())
            }
            Request::Modify { template, .. } => template::check_change(&template).is_ok(),
            Request::Describe { slot, template } => template::session_key(slot, template).is_ok(),
        }
    }

    /// The input as a request to the agent, and as a reply to the module.
    #[test]
    fn fuzz_pkcs11() {
        let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let certificate = CertificateParams::default().self_signed(&key).unwrap();
        let slot = Kind::of(KeySuite::Ed25519).unwrap().slot;
        let named = Attributes::from([(CKA_LABEL, b"name".to_vec())]);
        let signer = Signer { key: "k".to_owned(), version: 1, public_key: vec![1; 32], signature_bytes: 64 };
        let stored = Attributes::from([
            (CKA_CLASS, CKO_CERTIFICATE.to_ne_bytes().into()),
            (CKA_CERTIFICATE_TYPE, CKC_X_509.to_ne_bytes().into()),
            (CKA_VALUE, certificate.der().to_vec()),
        ]);
        let public_key = key.subject_public_key_info();
        let seeds = [
            Request::Sign { signer, mechanism: CKM_EDDSA, data: vec![2; 32] },
            Request::Verify { public_key, mechanism: CKM_EDDSA, data: vec![2; 32], signature: vec![3; 64] },
            Request::Generate { slot, mechanism: 0, public: named.clone(), private: named.clone() },
            Request::Create { slot, template: stored },
            Request::Modify { object: b"id".to_vec(), template: named },
            Request::Describe { slot, template: [(CKA_EC_POINT, key.public_key_raw().to_vec())].into() },
        ];
        symbolon_fuzz::run(seeds.map(|request| wire::encode(&request).unwrap()), |bytes| {
            let _ = wire::decode::<Result<Vec<Token>, Refusal>>(bytes);
            wire::decode(bytes).is_ok_and(is_valid)
        });
    }
}
