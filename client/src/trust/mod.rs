//! What a client believes, and why: public keys whose certificate verifies against the members, who are known from the genesis
//! file and from the changes that administrators and a majority of the voters signed since.
//!
//! Nothing that a node says about a key counts by itself. A certificate is believed when the cluster's members voted for it
//! ([`KeyCertificate::verify`]) and when it speaks of the key, the name and the version that were asked for. So one lying
//! node can withhold a key, never put another in its place.
//!
//! A change of shares makes a new certificate for the same public key. Until that has all of its votes, nodes show the one
//! before. A public key that was certified once is remembered for as long as the process lives: no later certificate of the
//! same version may name another.

// `key` has the verified keys, `key_cache` remembers them, and `replies` has the refusals for what does not verify.

mod key;
pub(crate) mod key_cache;
mod replies;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use symbolon_files::input::read_lines;
use symbolon_files::output::Output;
use symbolon_protocol::certificate::{CertificateCore, CertificateError, KeyCertificate};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::history::Leaf;
use symbolon_protocol::id::{ClusterId, Digest, KeyId, KeyVersion, Name, NodeId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::backup::staged_refusal;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::limits::TICKET_BYTES;
use symbolon_protocol::membership::{Followed, JoinTicket, Link as SignedLink, Membership};
use symbolon_protocol::state::view::{KeyView, VersionView};
use symbolon_protocol::suite::VerifyingKey;
use symbolon_rpc::v1;

pub(crate) use self::key::not_ed25519;
pub use self::key::{AnyCertified, Certified, VerifiedKey};
use self::replies::incomplete;
pub(crate) use self::replies::{bad, is_incomplete, is_newer, newer, page_end, read};
use crate::base::STATE_VERSION_5;
use crate::base::lock;

/// The most certificates that are remembered as verified. A client with more keys in use would verify each at every lookup.
const PROVEN: usize = 32_768;
/// Keys whose public keys are remembered; then the memory starts anew.
const PUBLIC_KEYS: usize = 65_536;
/// Where the links are kept, in the form of a join ticket.
const LINKS_FILE: &str = "links";
/// Where the highest version of the membership is kept.
const VERSION_FILE: &str = "membership";
/// Exists once a majority has confirmed [`PROVES_CHANGES`].
const PROOFS_FILE: &str = "proofs";
/// From this state version on, every node proves the changes that it reports.
pub(crate) const PROVES_CHANGES: u32 = STATE_VERSION_5;

/// Why a certificate was not taken.
enum Flaw {
    Incomplete,
    Newer(u64),
    False(Refusal),
}

/// What certificates are checked against.
#[derive(Debug)]
pub struct Trust {
    cluster: ClusterId,
    genesis: Genesis,
    /// The membership, as far as links led.
    followed: Arc<Mutex<Followed>>,
    /// Highest version of the membership that was seen on this machine.
    membership: AtomicU64,
    /// Where this outlives the process.
    memory: Option<PathBuf>,
    /// Digests of certificate cores that were proved.
    proven: Mutex<HashSet<Digest>>,
    /// What was proved of each key.
    public_keys: Mutex<HashMap<KeyId, ProvenKey>>,
    /// Whether a change is believed only with its proof.
    demands_proofs: AtomicBool,
    /// The newest entry that was proved to this process: its index, and the hash of its leaf.
    newest_proved: Mutex<Option<(u64, Digest)>>,
}

#[derive(Debug, Default)]
struct ProvenKey {
    versions: BTreeMap<KeyVersion, VerifyingKey>,
    /// The newest of them that has served. One that was revoked while staged has a certificate too.
    newest: Option<KeyVersion>,
}

impl Trust {
    /// Trust in the members of a genesis file, and in those to whom links led from there. `state` is a directory for what has to
    /// outlive the process: the links, and the highest version of the membership that was seen.
    #[must_use]
    pub fn new(genesis: Genesis, state: Option<&Path>) -> Self {
        let cluster = genesis.cluster_id();
        let memory = state.map(|directory| directory.join(cluster.to_string()));
        let read =
            |file: &str| memory.as_ref().and_then(|directory| read_lines(&directory.join(file), TICKET_BYTES).ok());
        // Links prove themselves: a file that is damaged leads less far, never elsewhere.
        let kept = read(LINKS_FILE).and_then(|text| JoinTicket::parse_file(&text).ok());
        let kept = kept.and_then(|kept| kept.follow(&genesis).ok());
        let followed = kept.unwrap_or_else(|| Followed::genesis(&genesis));
        let seen =
            read(VERSION_FILE).and_then(|text| text.trim().parse::<u64>().ok()).unwrap_or(0).max(followed.version());
        let followed = Arc::new(Mutex::new(followed));
        let membership = AtomicU64::new(seen);
        let proven = Mutex::default();
        let public_keys = Mutex::default();
        let demands_proofs = AtomicBool::new(read(PROOFS_FILE).is_some());
        let newest_proved = Mutex::default();
        Self { cluster, genesis, followed, membership, memory, proven, public_keys, demands_proofs, newest_proved }
    }

    /// The cluster.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }
    /// The founding document.
    #[must_use]
    pub fn genesis(&self) -> &Genesis {
        &self.genesis
    }
    /// Who belongs to the cluster, as far as links led.
    #[must_use]
    pub fn membership(&self) -> Arc<Membership> {
        Arc::clone(lock(&self.followed).newest())
    }
    /// Every membership so far.
    #[must_use]
    pub fn followed(&self) -> Followed {
        lock(&self.followed).clone()
    }
    /// The same, as it is at any later time.
    pub(crate) fn following(&self) -> Arc<Mutex<Followed>> {
        Arc::clone(&self.followed)
    }
    /// The name of a node that is or was a member; its number when it never was.
    #[must_use]
    pub fn node_name(&self, node: NodeId) -> String {
        lock(&self.followed).member(node).map_or_else(|| format!("node {node}"), |member| member.name.to_string())
    }

    /// The identity of a node that is or was a member.
    pub(crate) fn member_key(&self, node: NodeId) -> Option<PublicKey> {
        lock(&self.followed).member(node).map(|member| member.key)
    }

    /// The version of the membership that was seen on this machine, where links do not lead there yet.
    pub(crate) fn behind(&self) -> Option<u64> {
        let seen = self.membership.load(Ordering::Relaxed);
        (seen > lock(&self.followed).version()).then_some(seen)
    }

    pub(crate) fn demands_proofs(&self) -> bool {
        self.demands_proofs.load(Ordering::Relaxed)
    }

    /// Remembers for good that a majority has confirmed [`PROVES_CHANGES`].
    pub(crate) fn demand_proofs(&self) {
        if !self.demands_proofs() && !self.demands_proofs.swap(true, Ordering::Relaxed) {
            self.write(PROOFS_FILE, "required\n");
        }
    }

    pub(crate) fn newest_proved(&self) -> Option<(u64, Digest)> {
        *lock(&self.newest_proved)
    }

    /// Notes an entry that a majority has applied.
    pub(crate) fn note_proved(&self, leaf: &Leaf) {
        let mut newest = lock(&self.newest_proved);
        if newest.is_none_or(|(index, _)| index < leaf.index) {
            *newest = Some((leaf.index, leaf.hash()));
        }
    }

    /// Follows links that a node showed; those that are known already are passed over. Gives how many were new.
    ///
    /// # Errors
    /// `bad_certificate` when one does not hold; those before it count.
    pub fn follow(&self, links: Vec<SignedLink>) -> Result<usize, Refusal> {
        let (before, result, after) = {
            let mut followed = lock(&self.followed);
            let before = followed.version();
            let result = followed.take_all(links);
            (before, result, followed.clone())
        };
        if after.version() > before {
            self.keep(&after);
        }
        result.map_err(|error| bad(format!("shows a change of the members that does not hold: {error}")))
    }

    /// A machine without a place to remember is no less safe than one that starts for the first time: failures are passed over.
    fn keep(&self, followed: &Followed) {
        self.write(LINKS_FILE, &JoinTicket::of(followed).to_file());
        if self.membership.fetch_max(followed.version(), Ordering::Relaxed) < followed.version() {
            self.write(VERSION_FILE, &format!("{}\n", followed.version()));
        }
    }

    fn write(&self, file: &str, text: &str) {
        let Some(directory) = &self.memory else { return };
        let _ = std::fs::create_dir_all(directory)
            .and_then(|()| Output::new(&directory.join(file))?.write(text.as_bytes()));
    }

    /// The id of a key that a node showed, as far as it is certified that a key of this name has it. A node could otherwise
    /// show the id of another key, and the client would sign a request about that one.
    ///
    /// # Errors
    /// `wrong_state` when no version is certified yet.
    pub fn certified_id(key: &VerifiedKey) -> Result<KeyId, Refusal> {
        if key.certified.is_empty() {
            // A version that is pending although its generation has ended waits for its backup.
            let mut versions = key.view.versions.iter();
            if let Some(staged) = versions.find(|one| one.state == KeyState::Pending && one.running.is_none()) {
                return Err(staged_refusal(&key.view.name, staged.number));
            }
            let message =
                format!("no version of key `{}` is certified yet: there is nothing to use or change", key.view.name);
            return Err(Refusal::new(ErrorCode::WrongState, message));
        }
        Ok(key.view.id)
    }

    /// Checks every certificate of a key that a node showed. A certificate that lacks votes counts as none; one that is
    /// false condemns the whole answer.
    ///
    /// # Errors
    /// `bad_certificate` with what does not verify.
    pub fn check_key(&self, view: KeyView, index: u64, time_ms: u64) -> Result<VerifiedKey, Refusal> {
        let numbers: BTreeSet<KeyVersion> = view.versions.iter().map(|version| version.number).collect();
        if numbers.len() != view.versions.len() || view.current.is_some_and(|current| !numbers.contains(&current)) {
            return Err(bad(format!("shows versions of key `{}` that do not fit together", view.name)));
        }
        let mut certified = BTreeMap::new();
        for version in &view.versions {
            let Some(certificate) = &version.certificate else { continue };
            match self.check_version(&view, version, certificate) {
                Ok(good) => drop(certified.insert(version.number, good)),
                Err(Flaw::Incomplete) => {}
                Err(Flaw::Newer(version)) => return Err(newer(version)),
                Err(Flaw::False(refusal)) => return Err(refusal),
            }
        }
        Ok(VerifiedKey::new(view, index, time_ms, certified))
    }

    fn check_version(
        &self,
        view: &KeyView,
        version: &VersionView,
        certificate: &KeyCertificate,
    ) -> Result<AnyCertified, Flaw> {
        let core = &certificate.core;
        let what = format!("version {} of key `{}`", version.number, view.name);
        // The certificate of the shares before may name another roster and threshold.
        let earlier = version.shares.as_ref().is_some_and(|shares| core.epoch < shares.epoch);
        let holders = earlier || (core.roster == version.roster && core.threshold == version.threshold);
        if !holders || core.suite != view.suite {
            return Err(Flaw::False(bad(format!("shows {what} with other holders than its certificate names"))));
        }
        self.check(certificate, &view.id, &view.name, version.number)
    }

    /// [`Trust::check_any_certificate`] for an Ed25519 key.
    ///
    /// # Errors
    /// Also `unsupported` for another suite.
    pub fn check_certificate(
        &self,
        certificate: &KeyCertificate,
        key: &KeyId,
        name: &Name,
        version: KeyVersion,
    ) -> Result<Certified, Refusal> {
        let certified = self.check_any_certificate(certificate, key, name, version)?;
        certified.ed25519().ok_or_else(|| not_ed25519(name, key.suite(), "check_any_certificate"))
    }

    /// [`Trust::check_any_certificate`] for a version that may never have served.
    pub(crate) fn check_unserved_certificate(
        &self,
        certificate: &KeyCertificate,
        key: &KeyId,
        name: &Name,
    ) -> Result<AnyCertified, Refusal> {
        self.check_or_refuse(certificate, key, name, certificate.core.version)
    }

    /// Checks the certificate of one version of a key.
    ///
    /// # Errors
    /// `bad_certificate` with what does not verify.
    pub fn check_any_certificate(
        &self,
        certificate: &KeyCertificate,
        key: &KeyId,
        name: &Name,
        version: KeyVersion,
    ) -> Result<AnyCertified, Refusal> {
        self.check_or_refuse(certificate, key, name, version).inspect(|_| self.note_served(key, version))
    }

    /// [`Trust::check_any_certificate`], which does not note that the version has served.
    pub(crate) fn check_or_refuse(
        &self,
        certificate: &KeyCertificate,
        key: &KeyId,
        name: &Name,
        version: KeyVersion,
    ) -> Result<AnyCertified, Refusal> {
        self.check(certificate, key, name, version).map_err(|flaw| match flaw {
            Flaw::False(refusal) => refusal,
            Flaw::Newer(version) => newer(version),
            Flaw::Incomplete => {
                incomplete(format!("shows an incomplete certificate for version {version} of key `{name}`"))
            }
        })
    }

    fn check(
        &self,
        certificate: &KeyCertificate,
        key: &KeyId,
        name: &Name,
        version: KeyVersion,
    ) -> Result<AnyCertified, Flaw> {
        let core = &certificate.core;
        let what = format!("version {version} of key `{name}`");
        // A good certificate of another key is the easiest lie.
        if core.name != *name || core.key != *key || core.version != version {
            let of = format!("version {} of key `{}` ({})", core.version, core.name, core.key);
            return Err(Flaw::False(bad(format!("shows the certificate of {of} for {what} ({key})"))));
        }
        let false_certificate = |why: &str| Flaw::False(bad(format!("shows a false certificate for {what}: {why}")));
        let digest = core.digest();
        // The digest binds everything that was voted for, so one set of votes proves every copy.
        if !lock(&self.proven).contains(&digest) {
            let followed = self.followed();
            let head = &certificate.activation.head;
            let members = |version| followed.at(version).map(|membership| &membership.members);
            if let Err(error) = certificate.verify_under(&self.cluster, members) {
                if let CertificateError::Membership(version) = error {
                    return Err(Flaw::Newer(version));
                }
                // Votes of READY are there from the beginning; the others arrive one by one.
                let waits = matches!(error, CertificateError::Activated | CertificateError::Heads);
                let voters = followed.at(head.membership).map_or(0, |membership| membership.voters().len());
                let waits = waits && !certificate.is_complete(voters);
                return Err(if waits { Flaw::Incomplete } else { false_certificate(&error.to_string()) });
            }
            if !followed.spans(head) {
                return Err(false_certificate("its head lies outside of the membership that it names"));
            }
            self.remember(digest);
        }
        let public_key = core.verifying_key().ok_or_else(|| false_certificate("its public key is not valid"))?;
        if !self.is_the_same(core, &public_key) {
            return Err(false_certificate("another public key was certified for it before"));
        }
        Ok(Certified { core: core.clone(), digest, public_key })
    }

    /// Whether a proven certificate names the public key that was proved for its version before, if one was.
    fn is_the_same(&self, core: &CertificateCore, public_key: &VerifyingKey) -> bool {
        let mut public_keys = lock(&self.public_keys);
        if public_keys.len() >= PUBLIC_KEYS && !public_keys.contains_key(&core.key) {
            public_keys.clear();
        }
        let versions = &mut public_keys.entry(core.key).or_default().versions;
        versions.entry(core.version).or_insert_with(|| public_key.clone()) == public_key
    }

    /// Notes the current version of a key that a majority has shown.
    pub(crate) fn note_current(&self, key: &VerifiedKey) {
        key.any_current().inspect(|current| self.note_served(&key.view.id, current.core.version));
    }

    /// Notes that a version has been active. A certificate does not show that: a staged version has one too.
    pub(crate) fn note_served(&self, key: &KeyId, version: KeyVersion) {
        if let Some(proven) = lock(&self.public_keys).get_mut(key) {
            proven.newest = proven.newest.max(Some(version));
        }
    }

    /// The newest version of a key that is known to have been active. No earlier one serves new data.
    pub(crate) fn newest_version(&self, key: &KeyId) -> Option<KeyVersion> {
        lock(&self.public_keys).get(key)?.newest
    }

    fn remember(&self, digest: Digest) {
        let mut proven = lock(&self.proven);
        if proven.len() >= PROVEN {
            proven.clear();
        }
        proven.insert(digest);
    }
}

/// A key in a reply, under the name that was asked for.
pub(crate) fn check_reply(trust: &Trust, name: &Name, reply: v1::KeyReply) -> Result<VerifiedKey, Refusal> {
    let view: KeyView = read("key", &reply.key)?;
    if view.name != *name {
        return Err(bad(format!("shows key `{}`; `{name}` was asked for", view.name)));
    }
    trust.check_key(view, reply.index, reply.time_ms)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
pub(crate) mod tests;
