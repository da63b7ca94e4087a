//! A Kubernetes KMS v2 plugin. kube-apiserver has one seed encrypted for each key version, and derives its data keys from that.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use symbolon_client::encryption::{Ciphertext, EncryptionContext, Header};
use symbolon_client::{Error, Name};
use symbolon_files::escape;
use symbolon_protocol::error::ErrorCode;
use tonic::transport::server::UdsConnectInfo;
use tonic::{Code, Request, Response, Status};

use self::v2::key_management_service_server::{KeyManagementService, KeyManagementServiceServer};
use crate::backend::{Age, Backend, Failure, Key, describe};
use crate::base::audit::{self, Peer};
use crate::base::calls;
use crate::base::metrics::{METRICS, Service};
use crate::base::random::random;
use crate::base::socket::Socket;

#[expect(unreachable_pub, reason = "generated")]
mod v2 {
    tonic::include_proto!("v2");
}

/// kube-apiserver refuses a longer ciphertext.
const CIPHERTEXT_BYTES: usize = 1024;
const MESSAGE_BYTES: usize = 64 * 1024;
/// kube-apiserver would keep its connection for ever, and a seed in the buffers. Open calls finish, and it connects again.
const CONNECTION_AGE: Duration = Duration::from_secs(120);

pub(crate) struct Plugin {
    backend: Arc<Backend>,
    key: Name,
}

/// Keeps the other listeners from opening these ciphertexts by accident, and lets policies tell them apart.
fn context() -> EncryptionContext {
    [("protocol".to_owned(), "kubernetes".to_owned())].into()
}

/// The key id that Kubernetes sees. It changes with a rotation, which makes kube-apiserver draw a new seed, and not
/// with a refresh.
fn key_id(header: &Header) -> String {
    format!("{}/{}", header.key, header.version)
}

impl Plugin {
    pub(crate) const fn new(backend: Arc<Backend>, key: Name) -> Self {
        Self { backend, key }
    }

    pub(crate) async fn serve(self, socket: Socket) {
        tracing::info!("listening: --kubernetes on unix://{}", escape::line(&socket.path().to_string_lossy()));
        METRICS.register(Service::Kubernetes);
        let plugin = Arc::new(self);
        // A failure is logged, so that a mistake shows before kube-apiserver depends on it.
        let probing = Arc::clone(&plugin);
        tokio::spawn(async move { probing.status(Request::new(v2::StatusRequest {})).await });
        let service = KeyManagementServiceServer::from_arc(plugin).max_decoding_message_size(MESSAGE_BYTES);
        let (streams, incoming) = tokio::sync::mpsc::channel(1);
        let accept = socket.serve(|stream| {
            let streams = streams.clone();
            async move { streams.send(Ok::<_, std::io::Error>(stream)).await.map_err(std::io::Error::other) }
        });
        let incoming = tokio_stream::wrappers::ReceiverStream::new(incoming);
        if let ((), Err(error)) = tokio::join!(
            accept,
            tonic::transport::Server::builder()
                .max_connection_age(CONNECTION_AGE)
                .serve_with_incoming(service, incoming)
        ) {
            tracing::error!("kubernetes: {error}");
        }
    }

    async fn key(&self) -> Result<Key, Error> {
        let missing = || Error::new(ErrorCode::NotFound, format!("there is no key `{}`", self.key));
        self.backend.key(&self.key, Age::Recent).await?.ok_or_else(missing)
    }

    async fn wrap(&self, plaintext: Vec<u8>) -> Result<Ciphertext, Error> {
        if plaintext.len() + Ciphertext::OVERHEAD > CIPHERTEXT_BYTES {
            let message = format!("a plaintext has at most {} bytes", CIPHERTEXT_BYTES - Ciphertext::OVERHEAD);
            return Err(Error::new(ErrorCode::TooLarge, message));
        }
        self.backend.encrypt(&self.key().await?, plaintext.into(), context()).await
    }

    async fn unwrap(&self, request: &v2::DecryptRequest) -> Result<Vec<u8>, Error> {
        let ciphertext = Ciphertext::from_bytes(&request.ciphertext)?;
        if key_id(&ciphertext.header) != request.key_id {
            return Err(Error::new(ErrorCode::VerificationFailed, "the ciphertext was made under another key id"));
        }
        Ok(self.backend.decrypt(&self.key().await?, ciphertext, context()).await?.to_vec())
    }

    /// A round trip, so that a missing right or holder shows now and not at the next restart. Returns the key id.
    async fn probe(&self) -> Result<String, Error> {
        let probe = self.wrap(random(32).to_vec()).await?;
        let request = v2::DecryptRequest { ciphertext: probe.to_bytes(), key_id: key_id(&probe.header) };
        self.unwrap(&request).await?;
        Ok(request.key_id)
    }

    async fn answer<T>(
        &self,
        operation: &str,
        peer: Peer,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Status> {
        let call = pin!(async {
            audit::note(|entry| {
                entry.set_operation(operation);
                entry.add_key(&self.key);
            });
            call.await
        });
        calls::serve(Service::Kubernetes, peer, call, calls::by_error_code).await.map_err(status)
    }
}

#[tonic::async_trait]
impl KeyManagementService for Plugin {
    async fn status(&self, request: Request<v2::StatusRequest>) -> Result<Response<v2::StatusResponse>, Status> {
        let key_id = self.answer("Status", peer(&request), self.probe()).await?;
        Ok(Response::new(v2::StatusResponse { version: "v2".to_owned(), healthz: "ok".to_owned(), key_id }))
    }

    async fn encrypt(&self, request: Request<v2::EncryptRequest>) -> Result<Response<v2::EncryptResponse>, Status> {
        let ciphertext = self.answer("Encrypt", peer(&request), self.wrap(request.into_inner().plaintext)).await?;
        Ok(Response::new(v2::EncryptResponse { ciphertext: ciphertext.to_bytes(), key_id: key_id(&ciphertext.header) }))
    }

    async fn decrypt(&self, request: Request<v2::DecryptRequest>) -> Result<Response<v2::DecryptResponse>, Status> {
        let plaintext = self.answer("Decrypt", peer(&request), self.unwrap(request.get_ref())).await?;
        Ok(Response::new(v2::DecryptResponse { plaintext }))
    }
}

fn peer<T>(request: &Request<T>) -> Peer {
    Peer::of_process(request.extensions().get::<UdsConnectInfo>().and_then(|connection| connection.peer_cred))
}

fn status(error: Error) -> Status {
    let message = escape::line(&describe(&error));
    tracing::warn!("kubernetes: {message}");
    let code = if Failure::of(&error) == Failure::Unavailable {
        Code::Unavailable
    } else {
        Code::from(error.code().row().grpc)
    };
    Status::new(code, message)
}
