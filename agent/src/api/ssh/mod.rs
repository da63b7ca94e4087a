//! The SSH agent protocol. ssh-agent-lib encodes the messages; the framing is here because the library's has no size limit.

mod keys;

use std::io;
use std::pin::pin;
use std::sync::Arc;

use ssh_agent_lib::proto::{Identity, Request, Response, SignRequest};
use ssh_encoding::{Decode as _, Encode as _};
use ssh_key::HashAlg;
use symbolon_client::Error;
use symbolon_protocol::error::ErrorCode;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use zeroize::Zeroizing;

pub(crate) use self::keys::Keys;
use self::keys::Offered;
use crate::backend::log_refusal;
use crate::base::audit::{self, Peer};
use crate::base::calls;
use crate::base::metrics::Service;

/// The size limit of a message, as in OpenSSH's agent.
const MAX_MESSAGE_BYTES: usize = 256 * 1024;

/// Answers the requests of one connection, in order.
pub(crate) async fn session(mut stream: UnixStream, keys: Arc<Keys>) -> io::Result<()> {
    let mut session = Session { keys, offered: Vec::new() };
    let peer = Peer::of_socket(&stream);
    loop {
        let length = match stream.read_u32().await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            length => length? as usize,
        };
        if length > MAX_MESSAGE_BYTES {
            return Err(io::Error::other(format!("a message exceeds the limit of {MAX_MESSAGE_BYTES} bytes")));
        }
        // `ssh-add` sends a private key before it learns that none is taken.
        let mut message = Zeroizing::new(vec![0; length]);
        stream.read_exact(&mut message).await?;
        let answer = pin!(session.answer(&message));
        let response = calls::serve(Service::Ssh, peer, answer, calls::by_error_code).await.unwrap_or_else(|error| {
            log_refusal(&error);
            Response::Failure
        });
        let mut reply = Vec::new();
        response.encode_prefixed(&mut reply).map_err(io::Error::other)?;
        stream.write_all(&reply).await?;
    }
}

/// What the audit log calls a request.
const fn operation(request: &Request) -> &'static str {
    match request {
        Request::RequestIdentities => "list",
        Request::SignRequest(_) => "sign",
        _ => "other",
    }
}

struct Session {
    keys: Arc<Keys>,
    /// The last listing, which maps the public key of a request to a key's name. It grants nothing.
    offered: Vec<Offered>,
}

impl Session {
    async fn answer(&mut self, mut message: &[u8]) -> Result<Response, Error> {
        let request = Request::decode(&mut message);
        audit::note(|entry| entry.set_operation(request.as_ref().map_or("other", operation)));
        match request {
            Ok(Request::RequestIdentities) => {
                self.offered = self.keys.list().await?;
                let identity =
                    |key: &Offered| Identity { credential: key.public.clone().into(), comment: key.to_string() };
                Ok(Response::IdentitiesAnswer(self.offered.iter().map(identity).collect()))
            }
            Ok(Request::SignRequest(request)) => self.sign(&request).await,
            // ssh tries `session-bind` on every login and goes on without it.
            Ok(Request::Extension(_)) => Ok(Response::Failure),
            Ok(_) => Err(Error::new(
                ErrorCode::Unsupported,
                "keys cannot be added, removed or locked: they are in the cluster",
            )),
            Err(_) => Err(Error::new(ErrorCode::InvalidArgument, "a malformed or unknown message")),
        }
    }

    async fn sign(&mut self, request: &SignRequest) -> Result<Response, Error> {
        let wanted = request.credential.key_data();
        if self.offered.iter().all(|key| key.public != *wanted) {
            self.offered = self.keys.list().await?;
        }
        let Some(key) = self.offered.iter().find(|key| key.public == *wanted) else {
            let message =
                format!("{} is not the active version of an offered key", wanted.fingerprint(HashAlg::Sha256));
            return Err(Error::new(ErrorCode::NotFound, message));
        };
        self.keys.sign(key, &request.data, request.flags).await.map(Response::SignResponse)
    }
}
