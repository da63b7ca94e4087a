//! An SSH agent with one OpenSSH security key that is software: `ssh-keygen` signs with it as with a real one, but nobody has to
//! touch it.
//!
//! Written from OpenSSH's PROTOCOL.u2f and the agent protocol (draft-miller-ssh-agent), on purpose without the code that it tests.

use std::io::{self, Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::spawn;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ed25519_dalek::{Signer as _, SigningKey};
use sha2::{Digest as _, Sha256};

const KIND: &[u8] = b"sk-ssh-ed25519@openssh.com";
const APPLICATION: &[u8] = b"ssh:";

const FAILURE: u8 = 5;
const REQUEST_IDENTITIES: u8 = 11;
const IDENTITIES: u8 = 12;
const SIGN_REQUEST: u8 = 13;
const SIGN_RESPONSE: u8 = 14;

/// A security key without hardware.
pub struct SecurityKey {
    key: SigningKey,
    /// 1 when somebody touches it.
    flags: u8,
    counter: AtomicU32,
}

/// An agent that has one.
#[derive(Debug)]
pub struct Agent {
    /// What `SSH_AUTH_SOCK` is to name.
    pub socket: PathBuf,
    /// The line of the key's public half.
    pub line: String,
}

fn string(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

fn take_string<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let (length, rest) = bytes.split_first_chunk::<4>().unwrap();
    let (string, rest) = rest.split_at(usize::try_from(u32::from_be_bytes(*length)).unwrap());
    *bytes = rest;
    string
}

impl SecurityKey {
    /// From a seed; touched or not.
    #[must_use]
    pub fn new(seed: u8, is_touched: bool) -> Self {
        Self { key: SigningKey::from_bytes(&[seed; 32]), flags: u8::from(is_touched), counter: AtomicU32::new(0) }
    }

    fn public_blob(&self) -> Vec<u8> {
        [KIND, self.key.verifying_key().as_bytes(), APPLICATION].map(string).concat()
    }

    fn sign(&self, data: &[u8]) -> Vec<u8> {
        let counter = self.counter.fetch_add(1, Ordering::Relaxed).to_be_bytes();
        let application = Sha256::digest(APPLICATION);
        let message = Sha256::digest(data);
        let signed = [application.as_slice(), &[self.flags], &counter, message.as_slice()].concat();
        let signature = self.key.sign(&signed).to_bytes();
        [string(KIND), string(&signature), vec![self.flags], counter.to_vec()].concat()
    }

    fn answer(&self, request: &[u8]) -> Vec<u8> {
        match request.split_first() {
            Some((&REQUEST_IDENTITIES, _)) => {
                let one = 1u32.to_be_bytes();
                [&[IDENTITIES], one.as_slice(), &string(&self.public_blob()), &string(b"software")].concat()
            }
            Some((&SIGN_REQUEST, mut fields)) => {
                if take_string(&mut fields) != self.public_blob() {
                    return vec![FAILURE];
                }
                [vec![SIGN_RESPONSE], string(&self.sign(take_string(&mut fields)))].concat()
            }
            _ => vec![FAILURE],
        }
    }

    fn serve(&self, mut stream: &UnixStream) -> io::Result<()> {
        loop {
            let mut length = [0; 4];
            stream.read_exact(&mut length)?;
            let mut request = vec![0; usize::try_from(u32::from_be_bytes(length)).unwrap()];
            stream.read_exact(&mut request)?;
            stream.write_all(&string(&self.answer(&request)))?;
        }
    }

    /// Starts an agent that has it, for as long as the process lives.
    ///
    /// # Panics
    /// When there can be no socket at the path.
    #[must_use]
    pub fn start(self, socket: &Path) -> Agent {
        let listener = UnixListener::bind(socket).expect("a socket of the agent");
        let line = format!("{} {} software\n", std::str::from_utf8(KIND).unwrap(), STANDARD.encode(self.public_blob()));
        let key = Arc::new(self);
        spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let key = Arc::clone(&key);
                // It ends when the other side has asked everything.
                spawn(move || key.serve(&stream));
            }
        });
        Agent { socket: socket.to_owned(), line }
    }
}
