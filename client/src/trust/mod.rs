//! The client's root of trust. A public key is accepted only if its certificate verifies against the members. These are
//! known from the genesis file, and from the changes that administrators and a majority of the voters have signed
//! since.
//!
//! A node's claim about a key counts for nothing by itself. A certificate is accepted if the cluster's members voted
//! for it ([`KeyCertificate::verify`]) and if it names the key, name and version that were asked for. So one Byzantine
//! node can withhold a key, but cannot substitute another.
//!
//! A redistribution creates a new certificate for the same public key. Until that has all its votes, nodes return the
//! previous one. A certified public key is remembered for the life of the process, and no later certificate of the same
//! version may name another.

// `activations` has the proofs that a strict cluster adds, `key` has the verified keys, `key_cache` remembers them, and
// `replies` has the refusals for what does not verify.

mod activations;
mod key;
pub(crate) mod key_cache;
mod replies;
mod strictness;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use symbolon_files::input::read_lines;
use symbolon_files::output::Output;
use symbolon_protocol::certificate::{CertificateCore, CertificateError, KeyCertificate};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::history::Leaf;
use symbolon_protocol::id::{ClusterId, Digest, Epoch, KeyId, KeyVersion, Name, NodeId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::backup::staged_refusal;
use symbolon_protocol::internal::strict::{
    Pin, SharedScope, VOUCHED_TICKET_BYTES, Vouchers, follow_ticket_file, take_links, ticket_file,
};
use symbolon_protocol::kind::KeyOrigin;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::membership::{Followed, Link as SignedLink, Membership};
use symbolon_protocol::state::view::{KeyView, VersionView};
use symbolon_protocol::suite::{KeySuite, VerifyingKey};
use symbolon_rpc::v1;

use self::activations::Activations;
pub(crate) use self::key::not_ed25519;
pub use self::key::{AnyCertified, Certified, VerifiedKey};
use self::replies::incomplete;
pub(crate) use self::replies::{bad, is_incomplete, is_newer, newer, page_end, read, read_vouchers};
use crate::base::STATE_VERSION_5;
use crate::base::lock;

/// The most certificates that are remembered as verified. A client with more keys in use would verify each at every
/// lookup.
const PROVEN: usize = 32_768;
/// The most keys whose public keys are remembered. At this limit the cache is cleared.
const PUBLIC_KEYS: usize = 65_536;
/// The file that holds the chain of membership links, as a join ticket.
const LINKS_FILE: &str = "links";
/// The file that holds the highest membership version seen.
const VERSION_FILE: &str = "membership";
/// A marker file that exists once a majority has confirmed state version [`PROVES_CHANGES`].
const PROOFS_FILE: &str = "proofs";
/// From this state version on, every node proves the changes that it reports.
pub(crate) const PROVES_CHANGES: u32 = STATE_VERSION_5;

/// What a certificate must rest on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Basis {
    /// Its signatures and, in a strict cluster, a majority's proof of its activation.
    Proof,
    /// Its signatures alone, which whoever breaks the curve can forge. For a certificate that a majority confirms, and
    /// for what a strict cluster does not protect.
    Signatures,
}

/// Why a certificate was not accepted.
enum Flaw {
    Incomplete,
    Newer(u64),
    Invalid(Refusal),
}

impl Flaw {
    fn false_certificate(what: &str, why: &str) -> Self {
        Self::Invalid(bad(format!("shows a false certificate for {what}: {why}")))
    }
}

/// The trust anchor against which certificates are verified: the genesis file, and the membership changes verified
/// since.
#[derive(Debug)]
pub struct Trust {
    cluster: ClusterId,
    genesis: Genesis,
    /// The verified chain of memberships.
    followed: Arc<Mutex<Followed>>,
    /// Whose vouchers count, once that chain shows the cluster to be strict.
    scope: SharedScope,
    /// The pin of the cluster's switch, if this client was told one.
    pin: OnceLock<Pin>,
    /// The highest membership version that this machine has seen.
    membership: AtomicU64,
    /// The directory in which this state outlives the process.
    memory: Option<PathBuf>,
    /// The digests of the certificate cores that have been verified.
    proven: Mutex<HashSet<Digest>>,
    /// In a strict cluster, the activations that a majority has proved.
    activations: Activations,
    /// The verified public keys of each key's versions.
    public_keys: Mutex<HashMap<KeyId, ProvenKey>>,
    /// Whether a change is accepted only with a proof of its commit.
    demands_proofs: AtomicBool,
    /// The newest entry that was proved to this process: its index, and the hash of its leaf.
    newest_proved: Mutex<Option<(u64, Digest)>>,
}

#[derive(Debug, Default)]
struct ProvenKey {
    versions: BTreeMap<KeyVersion, ProvenVersion>,
    /// The newest version that is known to have been active. A certificate does not show that: a version that was
    /// revoked while staged has one too.
    newest: Option<KeyVersion>,
}

#[derive(Debug)]
struct ProvenVersion {
    public_key: VerifyingKey,
    /// The latest epoch whose certificate has been verified.
    epoch: Epoch,
}

impl Trust {
    /// Trusts the members of a genesis file, and those that verified links add. `state` is a directory for what
    /// outlives the process: the links, and the highest membership version seen.
    #[must_use]
    pub fn new(genesis: Genesis, state: Option<&Path>) -> Self {
        let cluster = genesis.cluster_id();
        let memory = state.map(|directory| directory.join(cluster.to_string()));
        let read = |file: &str| {
            memory.as_ref().and_then(|directory| read_lines(&directory.join(file), VOUCHED_TICKET_BYTES).ok())
        };
        // The links are verified again, so a damaged file can lose memberships but cannot introduce a false one.
        let kept = read(LINKS_FILE).and_then(|text| follow_ticket_file(&text, &genesis).ok());
        let followed = kept.unwrap_or_else(|| Followed::genesis(&genesis));
        let seen =
            read(VERSION_FILE).and_then(|text| text.trim().parse::<u64>().ok()).unwrap_or(0).max(followed.version());
        let scope = Arc::new(followed.voucher_scope().cloned().map(OnceLock::from).unwrap_or_default());
        let followed = Arc::new(Mutex::new(followed));
        let membership = AtomicU64::new(seen);
        let proven = Mutex::default();
        let public_keys = Mutex::default();
        let demands_proofs = AtomicBool::new(read(PROOFS_FILE).is_some());
        let activations = Activations::default();
        let newest_proved = Mutex::default();
        Self {
            cluster,
            genesis,
            followed,
            scope,
            pin: OnceLock::new(),
            membership,
            memory,
            proven,
            activations,
            public_keys,
            demands_proofs,
            newest_proved,
        }
    }

    /// The cluster's id.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }
    /// The cluster's genesis file.
    #[must_use]
    pub fn genesis(&self) -> &Genesis {
        &self.genesis
    }
    /// The newest verified membership.
    #[must_use]
    pub fn membership(&self) -> Arc<Membership> {
        Arc::clone(lock(&self.followed).newest())
    }
    /// A copy of the verified chain of memberships.
    #[must_use]
    pub fn followed(&self) -> Followed {
        lock(&self.followed).clone()
    }
    /// A shared reference to the verified chain of memberships, which also sees later changes.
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

    /// The highest membership version that this machine has seen, if the verified chain has not reached it.
    pub(crate) fn behind(&self) -> Option<u64> {
        let seen = self.membership.load(Ordering::Relaxed).max(self.pin.get().map_or(0, Pin::version));
        (seen > lock(&self.followed).version()).then_some(seen)
    }

    pub(crate) fn demands_proofs(&self) -> bool {
        self.is_strict() || self.demands_proofs.load(Ordering::Relaxed)
    }

    /// Records permanently that a majority has confirmed state version [`PROVES_CHANGES`], so that no node can later
    /// omit the proof of a change by claiming an older one.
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

    /// Verifies and follows membership links from a node, skipping those already known. Returns how many were new.
    ///
    /// # Errors
    /// `bad_certificate` if a link does not verify. The links before it are still followed.
    pub fn follow(&self, links: Vec<SignedLink>) -> Result<usize, Refusal> {
        self.follow_vouched(links, &Vouchers::default())
    }

    /// Like [`Trust::follow`], with the vouchers that the links of a strict cluster need.
    pub(crate) fn follow_vouched(&self, links: Vec<SignedLink>, vouchers: &Vouchers) -> Result<usize, Refusal> {
        let mut followed = lock(&self.followed);
        let before = followed.version();
        let result = take_links(&mut followed, links, vouchers)
            .map_err(|error| bad(format!("shows a membership change that does not verify: {error}")));
        if self.lacks_pinned_switch(&followed) {
            return self.await_switch(&mut followed, result);
        }
        if let Some(scope) = followed.voucher_scope() {
            self.scope.get_or_init(|| scope.clone());
        }
        let after = (followed.version() > before).then(|| followed.clone());
        drop(followed);
        after.inspect(|after| self.keep(after));
        result
    }

    /// Saves the chain and its version. Failures are ignored: a machine that cannot save them is no less safe than one
    /// that starts for the first time.
    fn keep(&self, followed: &Followed) {
        self.write(LINKS_FILE, &ticket_file(followed));
        if self.membership.fetch_max(followed.version(), Ordering::Relaxed) < followed.version() {
            self.write(VERSION_FILE, &format!("{}\n", followed.version()));
        }
    }

    fn write(&self, file: &str, text: &str) {
        let Some(directory) = &self.memory else { return };
        let _ = std::fs::create_dir_all(directory)
            .and_then(|()| Output::new(&directory.join(file))?.write(text.as_bytes()));
    }

    /// The id of a key, provided that a certificate binds it to the key's name. A node could otherwise report the id of
    /// another key, and the client would sign a request about that one.
    ///
    /// # Errors
    /// `wrong_state` if no version is certified yet.
    pub fn certified_id(key: &VerifiedKey) -> Result<KeyId, Refusal> {
        if key.certified.is_empty() {
            // A version that is still pending after its generation has ended is staged: it waits for its backup.
            let mut versions = key.view.versions.iter();
            if let Some(staged) = versions.find(|one| one.state == KeyState::Pending && one.running.is_none()) {
                return Err(staged_refusal(&key.view.name, staged.number));
            }
            let name = &key.view.name;
            let message = match key.view.latest().map(|latest| latest.state) {
                Some(KeyState::Failed) => format!(
                    "key `{name}` has no shares, because its creation failed or was cancelled: there is nothing to use, \
                     change or delete, and a new key may take the name"
                ),
                Some(KeyState::Pending)
                    if key.suite() == KeySuite::Rsa && key.view.id.origin() == KeyOrigin::Generated =>
                {
                    format!(
                        "key `{name}` is being generated: `symbolon key wait {name}` waits for it, and `symbolon key \
                         cancel {name}` cancels it"
                    )
                }
                _ => format!("no version of key `{name}` is certified yet: there is nothing to use or change"),
            };
            return Err(Refusal::new(ErrorCode::WrongState, message));
        }
        Ok(key.view.id)
    }

    /// Verifies every certificate of a key that a node reported. A certificate that lacks votes is ignored, and an
    /// invalid one rejects the whole answer.
    ///
    /// # Errors
    /// `bad_certificate`, naming what does not verify.
    pub fn check_key(&self, view: KeyView, index: u64, time_ms: u64) -> Result<VerifiedKey, Refusal> {
        self.check_key_on(Basis::Proof, view, index, time_ms)
    }

    /// Like [`Trust::check_key`], on another basis.
    pub(crate) fn check_key_on(
        &self,
        basis: Basis,
        view: KeyView,
        index: u64,
        time_ms: u64,
    ) -> Result<VerifiedKey, Refusal> {
        let numbers: BTreeSet<KeyVersion> = view.versions.iter().map(|version| version.number).collect();
        if numbers.len() != view.versions.len() || view.current.is_some_and(|current| !numbers.contains(&current)) {
            return Err(bad(format!("shows versions of key `{}` that do not fit together", view.name)));
        }
        let mut certified = BTreeMap::new();
        for version in &view.versions {
            let Some(certificate) = &version.certificate else { continue };
            match self.check_version(basis, &view, version, certificate) {
                Ok(good) => drop(certified.insert(version.number, good)),
                Err(Flaw::Incomplete) => {}
                Err(Flaw::Newer(version)) => return Err(newer(version)),
                Err(Flaw::Invalid(refusal)) => return Err(refusal),
            }
        }
        Ok(VerifiedKey::new(view, index, time_ms, certified))
    }

    fn check_version(
        &self,
        basis: Basis,
        view: &KeyView,
        version: &VersionView,
        certificate: &KeyCertificate,
    ) -> Result<AnyCertified, Flaw> {
        let core = &certificate.core;
        let what = format!("version {} of key `{}`", version.number, view.name);
        // The certificate of an earlier epoch may name another roster and threshold.
        let earlier = version.shares.as_ref().is_some_and(|shares| core.epoch < shares.epoch);
        let holders = earlier || (core.roster == version.roster && core.threshold == version.threshold);
        if !holders || core.suite != view.suite {
            return Err(Flaw::Invalid(bad(format!("shows {what} with other holders than its certificate names"))));
        }
        self.check(basis, certificate, &view.id, &view.name, version.number)
    }

    /// Like [`Trust::check_any_certificate`], for an Ed25519 key.
    ///
    /// # Errors
    /// `bad_certificate`, naming what does not verify; `unsupported` for another suite.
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

    /// Like [`Trust::check_any_certificate`], for the certificate's own version, which may never have been active.
    pub(crate) fn check_unserved_certificate(
        &self,
        certificate: &KeyCertificate,
        key: &KeyId,
        name: &Name,
    ) -> Result<AnyCertified, Refusal> {
        self.check_on(Basis::Proof, certificate, key, name, certificate.core.version)
    }

    /// Verifies the certificate of one version of a key.
    ///
    /// # Errors
    /// `bad_certificate`, naming what does not verify.
    pub fn check_any_certificate(
        &self,
        certificate: &KeyCertificate,
        key: &KeyId,
        name: &Name,
        version: KeyVersion,
    ) -> Result<AnyCertified, Refusal> {
        self.check_on(Basis::Proof, certificate, key, name, version).inspect(|_| self.note_served(key, version))
    }

    /// Like [`Trust::check_any_certificate`], but does not record that the version has been active.
    pub(crate) fn check_on(
        &self,
        basis: Basis,
        certificate: &KeyCertificate,
        key: &KeyId,
        name: &Name,
        version: KeyVersion,
    ) -> Result<AnyCertified, Refusal> {
        self.check(basis, certificate, key, name, version).map_err(|flaw| match flaw {
            Flaw::Invalid(refusal) => refusal,
            Flaw::Newer(version) => newer(version),
            Flaw::Incomplete => {
                incomplete(format!("shows an incomplete certificate for version {version} of key `{name}`"))
            }
        })
    }

    fn check(
        &self,
        basis: Basis,
        certificate: &KeyCertificate,
        key: &KeyId,
        name: &Name,
        version: KeyVersion,
    ) -> Result<AnyCertified, Flaw> {
        let core = &certificate.core;
        let what = format!("version {version} of key `{name}`");
        // The easiest attack is to return a valid certificate of another key.
        if core.name != *name || core.key != *key || core.version != version {
            let of = format!("version {} of key `{}` ({})", core.version, core.name, core.key);
            return Err(Flaw::Invalid(bad(format!("shows the certificate of {of} for {what} ({key})"))));
        }

        let digest = core.digest();
        // The digest binds everything that was voted for, so one set of votes proves every copy.
        if !lock(&self.proven).contains(&digest) {
            self.verify_votes(certificate, &what)?;
            self.remember(digest);
        }
        if basis == Basis::Proof && self.is_strict() && !self.activations.has(certificate) {
            return Err(Flaw::Incomplete);
        }
        let public_key =
            core.verifying_key().ok_or_else(|| Flaw::false_certificate(&what, "its public key is not valid"))?;
        // A certificate that may be forged must not decide which later ones are false.
        let may_be_forged = basis == Basis::Signatures && self.is_strict();
        if !may_be_forged && !self.record_version(core, &public_key) {
            return Err(Flaw::false_certificate(&what, "another public key was certified for it before"));
        }
        Ok(Certified { core: core.clone(), digest, public_key })
    }

    /// Verifies the votes and the signed head of a certificate. `what` names its version in errors.
    fn verify_votes(&self, certificate: &KeyCertificate, what: &str) -> Result<(), Flaw> {
        let followed = self.followed();
        let head = &certificate.activation.head;
        let verified = certificate
            .verify_under(&self.cluster, |version| followed.at(version).map(|membership| &membership.members));
        if let Err(error) = verified {
            if let CertificateError::Membership(version) = error {
                return Err(Flaw::Newer(version));
            }
            // A certificate has its READY votes from the start. ACTIVATED votes and signed heads arrive one by one.
            let lacks_votes = matches!(error, CertificateError::Activated | CertificateError::Heads);
            let voters = followed.at(head.membership).map_or(0, |membership| membership.voters().len());
            let is_incomplete = lacks_votes && !certificate.is_complete(voters);
            return Err(if is_incomplete {
                Flaw::Incomplete
            } else {
                Flaw::false_certificate(what, &error.to_string())
            });
        }
        if !followed.spans(head) {
            return Err(Flaw::false_certificate(what, "its head lies outside of the membership that it names"));
        }
        Ok(())
    }

    /// Records the public key and the epoch of a verified certificate. If another public key is known for its version,
    /// it records nothing and returns `false`.
    #[must_use]
    fn record_version(&self, core: &CertificateCore, public_key: &VerifyingKey) -> bool {
        let mut public_keys = lock(&self.public_keys);
        if public_keys.len() >= PUBLIC_KEYS && !public_keys.contains_key(&core.key) {
            public_keys.clear();
        }
        let versions = &mut public_keys.entry(core.key).or_default().versions;
        let first = || ProvenVersion { public_key: public_key.clone(), epoch: core.epoch };
        let proven = versions.entry(core.version).or_insert_with(first);
        if proven.public_key != *public_key {
            return false;
        }
        proven.epoch = proven.epoch.max(core.epoch);
        true
    }

    /// Whether a certificate of a later epoch of this version has been verified.
    pub(crate) fn knows_later_epoch(&self, core: &CertificateCore) -> bool {
        let public_keys = lock(&self.public_keys);
        let proven = public_keys.get(&core.key).and_then(|key| key.versions.get(&core.version));
        proven.is_some_and(|proven| proven.epoch > core.epoch)
    }

    /// Notes the current version of a key that a majority has shown. That proves its certificate, on any [`Basis`].
    pub(crate) fn note_current(&self, key: &VerifiedKey) {
        if let Some(current) = key.any_current()
            && self.record_version(&current.core, &current.public_key)
        {
            self.note_served(&key.view.id, current.core.version);
        }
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

/// Decodes and verifies the key in a reply, which must have the name that was asked for.
pub(crate) fn check_reply(trust: &Trust, name: &Name, reply: v1::KeyReply) -> Result<VerifiedKey, Refusal> {
    let view: KeyView = read("key", &reply.key)?;
    if view.name != *name {
        return Err(bad(format!("shows key `{}`; `{name}` was asked for", view.name)));
    }
    trust.take_activations(&reply.activations)?;
    trust.check_key(view, reply.index, reply.time_ms)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
pub(crate) mod tests;
