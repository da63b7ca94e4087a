//! Calls to the agent. Each has a connection of its own, so threads, forks and restarts of the agent need no care.

use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cryptoki_sys::CKR_DEVICE_ERROR;
use serde::de::DeserializeOwned;
use socket2::{Domain, SockAddr, SockRef, Socket, Type};

use crate::Result;
use crate::wire::{self, CALL_TIMEOUT, REPLY_BYTES, Refusal, Request};

const SOCKET_VARIABLE: &str = "SYMBOLON_PKCS11_SOCKET";
pub(crate) const DEFAULT_SOCKET: &str = "/run/symbolon-agent/pkcs11.sock";

/// The socket that the environment names. A daemon may change its directory later.
pub(crate) fn configured_socket() -> Option<PathBuf> {
    std::env::var_os(SOCKET_VARIABLE).and_then(|path| std::path::absolute(path).ok())
}

pub(crate) fn call<T: DeserializeOwned>(socket: &Path, request: &Request) -> Result<T> {
    let reply = exchange(socket, request).unwrap_or_else(|error| {
        let message = format!("cannot use the agent at {} ({SOCKET_VARIABLE}): {error}", socket.display());
        Err(Refusal { code: CKR_DEVICE_ERROR, message })
    });
    reply.map_err(|Refusal { code, message }| {
        // A program shows only the code. In a daemon, this descriptor may be any file.
        if io::stderr().is_terminal() {
            let _ = writeln!(io::stderr(), "symbolon: {message}");
        }
        code
    })
}

/// The write timeout also bounds the wait for an agent whose backlog is full.
fn connect(path: &Path, timeout: Duration) -> io::Result<Timed> {
    let stream = OwnedFd::from(Socket::new(Domain::UNIX, Type::STREAM, None)?).into();
    let connection = Timed { stream, deadline: Instant::now() + timeout };
    loop {
        connection.stream.set_write_timeout(Some(connection.time_left()?))?;
        match SockRef::from(&connection.stream).connect(&SockAddr::unix(path)?) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result.map(|()| connection),
        }
    }
}

fn exchange<T: DeserializeOwned>(socket: &Path, request: &Request) -> io::Result<T> {
    let mut connection = connect(socket, CALL_TIMEOUT)?;
    connection.write_all(&wire::encode(request)?)?;
    connection.stream.shutdown(Shutdown::Write)?;
    let mut reply = Vec::new();
    connection.take(REPLY_BYTES).read_to_end(&mut reply)?;
    wire::decode(&reply)
}

/// A connection with a deadline. A socket's own timeout starts again after every signal.
struct Timed {
    stream: UnixStream,
    deadline: Instant,
}

impl Timed {
    fn time_left(&self) -> io::Result<Duration> {
        Ok(self.deadline.checked_duration_since(Instant::now()).ok_or(io::ErrorKind::TimedOut)?)
    }
}

impl io::Read for Timed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(self.time_left()?))?;
        self.stream.read(buffer)
    }
}

impl io::Write for Timed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(Some(self.time_left()?))?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn an_agent_that_neither_accepts_nor_answers_times_out() {
        let path = std::env::temp_dir().join(format!("symbolon-backlog-{}", std::process::id()));
        let listener = Socket::new(Domain::UNIX, Type::STREAM, None).unwrap();
        listener.bind(&SockAddr::unix(&path).unwrap()).and_then(|()| listener.listen(1)).unwrap();
        let mut waiting = Vec::from_iter((0..100).map_while(|_| connect(&path, Duration::from_millis(200)).ok()));
        std::fs::remove_file(path).unwrap();
        assert!((1..100).contains(&waiting.len()));
        assert!(waiting.pop().unwrap().read(&mut [0]).is_err());
    }
}
