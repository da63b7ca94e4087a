//! The agent's end of `libsymbolon_pkcs11.so`: lists tokens, and signs.

mod mechanisms;
mod objects;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cryptoki_sys::{
    CK_MECHANISM_TYPE, CKR_DATA_LEN_RANGE, CKR_DEVICE_ERROR, CKR_FUNCTION_REJECTED, CKR_KEY_HANDLE_INVALID,
};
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
use self::objects::{Certificate, Key, Kind};
use crate::backend::{SigningKeys, log_refusal};
use crate::base::metrics::{METRICS, Service};

/// How long a connection may take to send its request, and to take its reply.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Tokens {
    keys: SigningKeys,
    /// The file of `--cert`. It is read for every listing, so a renewal needs no restart.
    file: Option<PathBuf>,
    /// What it held when it was last readable.
    certificates: Mutex<Vec<Certificate>>,
}

impl Tokens {
    pub(crate) fn new(keys: SigningKeys, file: Option<PathBuf>) -> Result<Arc<Self>, Error> {
        let certificates = Mutex::new(file.as_deref().map_or(Ok(Vec::new()), Certificate::read_all)?);
        Ok(Arc::new(Self { keys, file, certificates }))
    }

    /// Logs what is offered at the start, so that a mistake shows before the first use.
    pub(crate) async fn announce(&self) {
        match self.keys.list(Key::of).await {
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
        let reply = timeout(CALL_TIMEOUT, self.reply_to(wire::decode(&request)?)).await??;
        timeout(TRANSFER_TIMEOUT, stream.write_all(&reply)).await?
    }

    async fn reply_to(&self, request: Request) -> io::Result<Vec<u8>> {
        match request {
            Request::List => wire::encode(&METRICS.metered(Service::Pkcs11, self.list()).await.map_err(refusal)),
            Request::Sign { signer, mechanism, data } => wire::encode(
                &METRICS.metered(Service::Pkcs11, self.sign(signer, mechanism, data)).await.map_err(refusal),
            ),
        }
    }

    async fn list(&self) -> Result<Vec<Token>, Error> {
        let keys = self.keys.list(Key::of).await?;
        let mut certificates = self.certificates.lock().await;
        if let Some(file) = self.file.clone() {
            match spawn_blocking(move || Certificate::read_all(&file)).await {
                Ok(Ok(read)) => *certificates = read,
                Ok(Err(error)) => tracing::warn!("keeping the earlier certificates: {}", escape::line(error.message())),
                Err(error) => tracing::warn!("keeping the earlier certificates: {error}"),
            }
        }
        Ok(objects::tokens(&keys, &certificates))
    }

    async fn sign(&self, signer: Signer, mechanism: CK_MECHANISM_TYPE, data: Vec<u8>) -> Result<Vec<u8>, Error> {
        let name = Name::new(&signer.key).ok().filter(|name| self.keys.allows(name));
        let unknown =
            || Error::new(ErrorCode::NotFound, format!("key `{}` is not offered", escape::excerpt(&signer.key)));
        let (name, version) = name.zip(KeyVersion::new(signer.version)).ok_or_else(unknown)?;
        let suite = self.keys.client.suite_of(&name).await?;
        if !Kind::of(suite).is_some_and(|kind| kind.mechanisms.contains(&mechanism)) {
            return Err(Error::new(
                ErrorCode::InvalidArgument,
                format!("suite {suite} has no mechanism {mechanism:#x}"),
            ));
        }
        let ToSign { data, is_digest, scheme } = ToSign::new(mechanism, data)?;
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

fn refusal(error: Error) -> Refusal {
    log_refusal(&error);
    let code = match error.code() {
        ErrorCode::NotFound | ErrorCode::WrongState => CKR_KEY_HANDLE_INVALID,
        ErrorCode::TooLarge => CKR_DATA_LEN_RANGE,
        code if code.row().fault == Fault::Caller && code != ErrorCode::LocalFile => CKR_FUNCTION_REJECTED,
        _ => CKR_DEVICE_ERROR,
    };
    Refusal { code, message: escape::line(error.message()).to_string() }
}
