//! The tokens of sessions (`docs/spec/logins.md`). The private key of a session is derived from its token and from the
//! identity of the agent, so agents keep no state, and a token is useless without one.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine as _;
use hmac::{Hmac, Mac as _};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::strict::Strictness;
use symbolon_protocol::wire::{Bytes, encode};
use zeroize::Zeroizing;

use super::delegator::Delegator;
use crate::backend::Backend;
use crate::base::audit;
use crate::base::fields::{URL_SAFE, decode};
use crate::base::random::random;

const PREFIX: &str = "sym.";
const HINT_BYTES: usize = 8;
const NONCE_BYTES: usize = 20;
const TAG_BYTES: usize = 17;
/// The prefix of the accessor of a token from a file. Any other token's accessor is its session's identity.
pub(crate) const FILE_ACCESSOR: &str = "file.";
const FILE_ACCESSOR_BYTES: usize = 12;
/// The most sessions whose caches are kept, in each of two generations.
const RECENT: usize = 2048;

type Hint = [u8; HINT_BYTES];
type Secret = Zeroizing<[u8; 32]>;

/// Where a token is valid. AWS sends its session token beside a signature, so that one must not be a bearer token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Token,
    Aws,
    Console,
    /// A delegated session. Only the Vault API of an agent that enforces its policies takes it.
    Delegated,
    /// A delegated session whose entity has groups. An agent that knows no groups would miss their denials, and refuses it.
    GroupMember,
}

impl Purpose {
    pub(super) const DELEGATED: [Self; 2] = [Self::Delegated, Self::GroupMember];

    const fn name(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Aws => "aws",
            Self::Console => "console",
            Self::Delegated => "delegated",
            Self::GroupMember => "group member",
        }
    }
}

fn mac(key: &[u8; 32], parts: &[&[u8]]) -> Secret {
    // HMAC pads a short key with zeros.
    let mut block = Zeroizing::new([0; 64]);
    block.iter_mut().zip(key).for_each(|(byte, own)| *byte = *own);
    let message = Zeroizing::new(encode(&parts.iter().map(|part| Bytes(part.to_vec())).collect::<Vec<_>>()));
    Zeroizing::new(Hmac::<Sha256>::new((&*block).into()).chain_update(&*message).finalize().into_bytes().into())
}

/// Whether a text contains the token of a session, whichever agent issued it.
pub(super) fn contains_token(text: &str) -> bool {
    let length = (HINT_BYTES + NONCE_BYTES + TAG_BYTES) / 3 * 4;
    text.split(PREFIX).skip(1).filter_map(|rest| rest.get(..length)).any(|encoded| decode(&URL_SAFE, encoded).is_some())
}

/// Issues the tokens of a broker or of an owner's logins, or the children of one token from a file.
pub(crate) struct Minter {
    owner: Arc<Backend>,
    key: Secret,
    /// Identifies this minter in the tokens that it issues.
    hint: Hint,
    /// The owner's state, if the configuration marks the identity as an owner.
    pub(crate) delegator: Option<Arc<Delegator>>,
}

impl Minter {
    /// Creates a minter. `parent` is the hash of a token from a file, so that its children end with it, or empty for a
    /// broker.
    pub(crate) fn new(owner: &Arc<Backend>, parent: &[u8], delegator: Option<Arc<Delegator>>) -> Arc<Self> {
        let key = mac(owner.token_secret(), &[owner.client().trust().cluster().as_bytes(), parent]);
        let hint = mac(&key, &[b"hint"]).first_chunk().copied().unwrap_or_default();
        Arc::new(Self { owner: Arc::clone(owner), key, hint, delegator })
    }

    /// Issues the tokens of an owner that have no parent.
    pub(crate) fn of_orphans(delegator: &Arc<Delegator>) -> Arc<Self> {
        Self::new(delegator.backend(), b"orphans", Some(Arc::clone(delegator)))
    }

    pub(crate) const fn owner(&self) -> &Arc<Backend> {
        &self.owner
    }

    /// A new token, and the identity that the cluster must then accept for it.
    pub(crate) fn mint(&self, purpose: Purpose) -> (Zeroizing<String>, Identity) {
        let nonce = random(NONCE_BYTES);
        let identity = self.identity(purpose, &nonce);
        audit::note(|entry| entry.issued = Some(identity.public().to_string()));
        (self.token(purpose, &nonce), identity)
    }

    /// The accessor of the token from a file whose children this minter issues. It is a keyed hash, so it does not help
    /// to guess a weak token.
    pub(crate) fn file_accessor(&self) -> String {
        let digest = mac(&self.key, &[b"accessor"]);
        format!("{FILE_ACCESSOR}{}", hex::encode(digest.get(..FILE_ACCESSOR_BYTES).unwrap_or_default()))
    }

    fn token(&self, purpose: Purpose, nonce: &[u8]) -> Zeroizing<String> {
        let tag = mac(&self.key, &[b"tag", purpose.name().as_bytes(), nonce]);
        let bytes = Zeroizing::new([&self.hint, nonce, tag.get(..TAG_BYTES).unwrap_or_default()].concat());
        Zeroizing::new(format!("{PREFIX}{}", URL_SAFE.encode(&*bytes)))
    }

    fn identity(&self, purpose: Purpose, nonce: &[u8]) -> Identity {
        self.strictness().identity(&mac(&self.key, &[b"identity", purpose.name().as_bytes(), nonce]))
    }

    pub(crate) fn strictness(&self) -> Strictness {
        self.owner.client().trust().strictness()
    }

    /// The PKCE verifier of a sign-in, which any agent with this broker can finish.
    pub(crate) fn verifier(&self, state: &str, client_nonce: &str) -> Zeroizing<String> {
        Zeroizing::new(URL_SAFE.encode(*mac(&self.key, &[b"verifier", state.as_bytes(), client_nonce.as_bytes()])))
    }

    /// The secret access key that goes with an AWS session token and an access key id.
    pub(crate) fn secret_access_key(&self, token: &str, access_key: &str) -> Zeroizing<String> {
        let secret = mac(&self.key, &[b"secret access key", token.as_bytes(), access_key.as_bytes()]);
        Zeroizing::new(URL_SAFE.encode(secret.get(..30).unwrap_or_default()))
    }
}

/// Finds the session that a token stands for. The cluster decides whether the session is still valid.
#[derive(Default)]
pub(crate) struct Sessions {
    minters: HashMap<Hint, Arc<Minter>>,
    /// The recently used sessions, by the hash of their token: the newer generation, then the older.
    recent: Mutex<[HashMap<[u8; 32], Arc<Backend>>; 2]>,
}

impl Sessions {
    pub(crate) fn accept(&mut self, minter: &Arc<Minter>) {
        self.minters.insert(minter.hint, Arc::clone(minter));
    }

    /// Whether a token looks like a session's, but this agent does not accept it as a bearer token.
    pub(crate) fn is_foreign(&self, token: &str) -> bool {
        token.starts_with(PREFIX)
            && [Purpose::Token].into_iter().chain(Purpose::DELEGATED).all(|purpose| self.find(purpose, token).is_none())
    }

    pub(crate) fn find(&self, purpose: Purpose, token: &str) -> Option<(Arc<Minter>, Arc<Backend>)> {
        let bytes = decode(&URL_SAFE, token.strip_prefix(PREFIX)?)?;
        let (hint, rest) = bytes.split_first_chunk::<HINT_BYTES>()?;
        let minter = self
            .minters
            .get(hint)
            .filter(|minter| !Purpose::DELEGATED.contains(&purpose) || minter.delegator.is_some())?;
        let nonce = rest.get(..NONCE_BYTES)?;
        if !bool::from(minter.token(purpose, nonce).as_bytes().ct_eq(token.as_bytes())) {
            return None;
        }
        // After a switch, the same token stands for another identity.
        let digest: [u8; 32] =
            Sha256::new_with_prefix([u8::from(minter.strictness().is_strict())]).chain_update(token).finalize().into();
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        let [newer, older] = &mut *recent;
        let known = newer.get(&digest).cloned().or_else(|| older.remove(&digest));
        let backend = known.unwrap_or_else(|| minter.owner.for_session(minter.identity(purpose, nonce)));
        if newer.len() >= RECENT {
            *older = std::mem::take(newer);
        }
        newer.insert(digest, Arc::clone(&backend));
        Some((Arc::clone(minter), backend))
    }
}
