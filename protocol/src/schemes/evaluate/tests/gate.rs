//! Evaluation on a holder's release path, with its caches of permissions and shares.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use zeroize::Zeroizing;

use super::*;
use crate::base::id::{BootId, Epoch, NodeId, SigningSession};
use crate::base::identity::{Identity, PublicKey};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables};
use crate::command::usage::{Decision, UsageRecord};
use crate::holder::evidence::Blame;
use crate::holder::fresh::{Evidence, Fresh};
use crate::holder::release::{
    Body, Caller, Context, Gate, Host, ReplayWindow, Revisions, Scheme as _, Touched, UseRequest as _,
};
use crate::schemes::sign::arithmetic::Backend;
use crate::schemes::sign::frost::Frost;
use crate::testing::node;

/// A node with a valid lease.
pub(crate) struct Holder<'a> {
    cluster: &'a Cluster,
    number: u16,
    pub(crate) identity: Identity,
    pub(crate) gate: Gate,
    pub(crate) frost: Frost,
    pub(super) revisions: Arc<Revisions>,
    /// How far its clock is ahead of state time.
    pub(super) ahead_ms: Cell<u64>,
    lease_age_ms: Cell<u64>,
    /// Its usage log.
    pub(crate) decisions: RefCell<Vec<Result<(), ErrorCode>>>,
    unsealed: Cell<usize>,
    /// Whether the key is unloaded while its share is being unsealed, as another thread's erasure would.
    erases_meanwhile: Cell<bool>,
}

impl<'a> Holder<'a> {
    pub(crate) fn of(cluster: &'a Cluster, number: u16) -> Self {
        let revisions = Arc::<Revisions>::default();
        Self {
            cluster,
            number,
            identity: identity(number),
            gate: Gate::new(node(number), None, Arc::clone(&revisions), ReplayWindow::default()),
            revisions,
            ahead_ms: Cell::new(0),
            frost: Frost::new(node(number), BootId { counter: 1, random: [1; 16] }, Backend::default()),
            lease_age_ms: Cell::new(0),
            decisions: RefCell::default(),
            unsealed: Cell::new(0),
            erases_meanwhile: Cell::new(false),
        }
    }

    pub(super) fn evaluator(&self) -> Evaluator {
        Evaluator::new(Arc::clone(self.frost.keyring()))
    }

    pub(super) fn begin(&self, (caller, call): &(Caller<Request>, Arc<Call>)) -> Result<(), ErrorCode> {
        self.gate.begin(self, &self.evaluator(), caller, call).map(drop).map_err(|refusal| refusal.code)
    }
}

impl Host for Holder<'_> {
    fn now_ms(&self) -> u64 {
        self.cluster.time_ms + self.ahead_ms.get()
    }
    fn boot_ms(&self) -> u64 {
        self.lease_age_ms.get()
    }
    fn tables(&self) -> &dyn Tables {
        &self.cluster.world.tables
    }
    fn evidence(&self) -> Option<Evidence> {
        Some(Evidence::for_test(0))
    }
    fn not_fresh(&self, _: u64) -> Refusal {
        Refusal::new(ErrorCode::NotFresh, "")
    }
    fn veto(&self, _: Body<'_>) -> Result<(), Refusal> {
        Ok(())
    }
    fn records_of(&self, _: &RequestId) -> Result<Vec<UsageRecord>, Refusal> {
        Ok(Vec::new())
    }
    fn identity(&self) -> &Identity {
        &self.identity
    }
    fn member_key(&self, node: NodeId) -> Option<PublicKey> {
        Some(identity(node.get()).public())
    }
    fn share(&self, core: &CertificateCore) -> Result<Zeroizing<[u8; 32]>, Refusal> {
        self.unsealed.set(self.unsealed.get() + 1);
        if self.erases_meanwhile.take() {
            self.frost.unload(Some(&core.key));
        }
        Ok(Zeroizing::new(
            self.cluster.shares[&(core.key, core.version)][usize::from(self.number - 1)].secret().to_bytes(),
        ))
    }
    fn prf_key(&self, core: &CertificateCore) -> Result<Zeroizing<[u8; 32]>, Refusal> {
        Ok(Zeroizing::new(self.cluster.prf_keys[&(core.key, core.version)]))
    }
    fn append(&self, _: Body<'_>, decision: &Decision<'_>) -> Result<(), Refusal> {
        self.decisions.borrow_mut().push(decision.refused.map_or(Ok(()), |refusal| Err(refusal.code)));
        Ok(())
    }
    fn alarm(&self, _: NodeId, _: &Refusal, _: &CertificateCore, _: Vec<Blame>) {}
    fn fail(&self, fault: &StoreFault) -> Refusal {
        unreachable!("{fault:?}")
    }
}

/// What a coordinator sends for an administrator's request.
fn call(cluster: &mut Cluster, key: KeyId, operation: Operation, item: Item) -> (Caller<Request>, Arc<Call>) {
    call_by(cluster, ROOT, key, operation, item)
}

pub(super) fn call_by(
    cluster: &mut Cluster,
    by: u16,
    key: KeyId,
    operation: Operation,
    item: Item,
) -> (Caller<Request>, Arc<Call>) {
    let session = Session::new(operation, vec![item], &mut cluster.rng).unwrap();
    let body = cluster.request(by, (key, Some(KeyVersion::FIRST)), &session);
    let signed = SignedRequest::sign_command(&body, &identity(by));
    let items = session.messages();
    let request = Arc::new(Request::new(signed.verify_command(&body.cluster).unwrap(), &items).unwrap());
    let version = KeyVersion::FIRST;
    let epoch = Epoch::FIRST;
    let session = SigningSession::from_bytes([0; 16]);
    (Caller { coordinator: node(2), request }, Arc::new(Call { request: signed, items, version, epoch, session }))
}

/// Key agreement multiplies any point by the key. With an `encrypt` key, that would open every ciphertext.
#[test]
fn a_permit_to_decrypt_never_serves_key_agreement() {
    let mut cluster = Cluster::new();
    let key = cluster.create("data", KeyPurpose::Encrypt);
    let header = cluster.encrypt(ROOT, key, "", 0).unwrap().header;
    let decrypt = call(&mut cluster, key, Operation::Decrypt, header.item(context("")));
    let point = curve25519_dalek_5::constants::X25519_BASEPOINT.0;
    let agree = call(&mut cluster, key, Operation::Agree, Item::Value(point));
    let holder = Holder::of(&cluster, 1);
    assert_eq!(holder.begin(&decrypt), Ok(()));
    assert_eq!(holder.begin(&agree), Err(ErrorCode::WrongState));

    // The same if the cache were to confuse the two operations.
    let standing = decrypt.0.request.standing(&holder.gate, &holder).unwrap();
    let at = (node(1), holder.gate.clocks(&holder).unwrap());
    let permit = agree.0.request.permit(&standing, at, |_| Ok(Fresh::for_test())).unwrap();
    let validated = holder.evaluator().validate(&Context { host: &holder, caller: &agree.0, permit }, &agree.1);
    assert_eq!(validated.map(drop).map_err(|refusal| refusal.code), Err(ErrorCode::WrongState));
}

#[test]
fn a_share_that_is_erased_while_it_is_loaded_is_not_cached() {
    let mut cluster = Cluster::new();
    let key = cluster.create("tokens", KeyPurpose::Derive);
    let core = cluster.shares[&(key, KeyVersion::FIRST)][0].group().core();
    let holder = Holder::of(&cluster, 1);
    holder.erases_meanwhile.set(true);
    let unsealed = [(); 3].map(|()| holder.frost.key(&holder, core).map(|_| holder.unsealed.get()).unwrap());
    assert_eq!(unsealed, [1, 2, 2]);
}

#[test]
fn a_holder_reads_state_time_beside_its_own_clock() {
    let mut cluster = Cluster::new();
    cluster.wait(5_000);
    let holder = Holder::of(&cluster, 1);
    holder.ahead_ms.set(300);
    for _ in 0..2 {
        let Clocks { now_ms, state_ms } = holder.gate.clocks(&holder).unwrap();
        assert_eq!([now_ms, state_ms], [6_300, 6_000]);
    }
    let Holder { gate, revisions, .. } = holder;
    revisions.change(&Touched::default(), || cluster.wait(1));
    assert_eq!(gate.clocks(&Holder::of(&cluster, 1)).unwrap().state_ms, 6_001);
}

/// A call of the administrator, and one of its session, which lasts a minute.
fn calls_of_client_and_session(cluster: &mut Cluster) -> [(Caller<Request>, Arc<Call>); 2] {
    let key = cluster.create("tokens", KeyPurpose::Derive);
    let child =
        SessionCommand::OpenChild { identity: SessionKey::of(&identity(130)), ttl_ms: 60_000, max_ttl_ms: 60_000 };
    cluster.ask(ROOT, None, child).unwrap();
    [ROOT, 130].map(|by| call_by(cluster, by, key, Operation::Mac, Item::Value([1; 32])))
}

#[test]
fn the_uses_of_a_session_count_against_its_client() {
    let mut cluster = Cluster::new();
    let calls = calls_of_client_and_session(&mut cluster);
    let holder = Holder::of(&cluster, 1);
    let payers = calls.map(|(caller, _)| caller.request.standing(&holder.gate, &holder).unwrap().payer());
    assert_eq!(payers, [None, Some(identity(ROOT).public())]);
}

#[test]
fn a_permission_is_cached_until_a_write_touches_it_or_its_session_ends() {
    let mut cluster = Cluster::new();
    let calls = calls_of_client_and_session(&mut cluster);
    let holder = Holder::of(&cluster, 1);
    let look_up = || calls.each_ref().map(|(caller, _)| caller.request.standing(&holder.gate, &holder).ok());
    let are_kept = |change: &dyn Fn()| {
        let before = look_up().map(Option::unwrap);
        change();
        let after = look_up();
        [0, 1].map(|at| after[at].as_ref().is_some_and(|after| Arc::ptr_eq(&before[at], after)))
    };
    let key = calls[0].0.request.verified().body().key.unwrap();
    let write = |row: Vec<u8>| holder.revisions.change(&Touched::by(&Outcome::Noted, &[(row, None)].into()), || ());
    assert_eq!(are_kept(&|| write(schema::cluster())), [true, true]);
    assert_eq!(are_kept(&|| write(schema::SESSION_REVOCATION.to_vec())), [true, false]);
    assert_eq!(are_kept(&|| write(schema::key_record(&key))), [false, false]);
    assert_eq!(are_kept(&|| write(schema::client(&name("root")))), [false, false]);
    assert_eq!(are_kept(&|| holder.ahead_ms.set(60_000)), [true, false]);
}

fn mac(cluster: &mut Cluster, by: u16, key: KeyId) -> (Caller<Request>, Arc<Call>) {
    call_by(cluster, by, key, Operation::Mac, Item::Value([1; 32]))
}

#[test]
fn uses_and_refusals_are_logged_except_those_that_anybody_can_provoke() {
    let mut cluster = Cluster::new();
    let key = cluster.create("tokens", KeyPurpose::Derive);
    let expired = mac(&mut cluster, ROOT, key);
    cluster.wait(limits::REQUEST_LIFETIME_MS);
    let outsider = cluster.grant(110, DataRole::Deriver, "other");
    let [permitted, denied, unknown] = [ROOT, outsider, 111].map(|by| mac(&mut cluster, by, key));
    let holder = Holder::of(&cluster, 1);
    let logged = [permitted, denied].map(|call| holder.begin(&call));
    assert_eq!(logged, [Ok(()), Err(ErrorCode::PermissionDenied)]);
    assert_eq!(holder.begin(&unknown), Err(ErrorCode::UnknownClient));
    assert_eq!(holder.begin(&expired), Err(ErrorCode::RequestExpired));
    assert_eq!(holder.decisions.take(), logged);
}

#[test]
fn a_coordinator_repeats_a_request_only_so_often() {
    let mut cluster = Cluster::new();
    let key = cluster.create("tokens", KeyPurpose::Derive);
    let call = mac(&mut cluster, ROOT, key);
    let holder = Holder::of(&cluster, 1);
    (0..=limits::SESSIONS_PER_REQUEST).for_each(|_| holder.begin(&call).unwrap());
    assert_eq!(holder.begin(&call), Err(ErrorCode::RequestReplayed));
}

#[test]
fn a_lease_is_no_older_than_the_key_allows() {
    let mut cluster = Cluster::new();
    let key = cluster.create("tokens", KeyPurpose::Derive);
    let policy = KeyPolicy { max_staleness_ms: 5_000, ..KeyPolicy::for_new_key() };
    cluster.ask(ROOT, Some(key), Action::SetKeyPolicy { policy }).unwrap();
    let call = mac(&mut cluster, ROOT, key);
    let holder = Holder::of(&cluster, 1);
    for (age_ms, expected) in [(4_900, Ok(())), (5_001, Err(ErrorCode::NotFresh))] {
        holder.lease_age_ms.set(age_ms);
        assert_eq!(holder.begin(&call), expected);
    }
}

#[test]
fn a_rate_limit_binds_decryption_and_a_use_limit_only_encryption() {
    let mut cluster = Cluster::new();
    let key = cluster.create("data", KeyPurpose::Encrypt);
    let header = cluster.encrypt(ROOT, key, "", 0).unwrap().header;
    let policy = KeyPolicy { rate: Some(2), uses: Some(1_000), ..KeyPolicy::for_new_key() };
    cluster.ask(ROOT, Some(key), Action::SetKeyPolicy { policy }).unwrap();
    let item = Seed::generate(&mut cluster.rng).encrypt(PLAINTEXT).unwrap().item(context(""), 0);
    let without_serial = call(&mut cluster, key, Operation::Encrypt, item);
    let decryptions = [(); 3].map(|()| call(&mut cluster, key, Operation::Decrypt, header.item(context(""))));
    let holder = Holder::of(&cluster, 1);
    assert_eq!(holder.begin(&without_serial), Err(ErrorCode::SerialsRefused));
    assert_eq!(decryptions.map(|call| holder.begin(&call)), [Ok(()), Ok(()), Err(ErrorCode::RateLimited)]);
}

#[test]
fn unloading_a_key_drops_the_shares_of_all_its_versions_and_no_others() {
    let mut cluster = Cluster::new();
    let keys = ["one", "other"].map(|called| cluster.create(called, KeyPurpose::Encrypt));
    cluster.rotate(keys[0]);
    let holder = Holder::of(&cluster, 1);
    for unloaded in keys {
        let cores = Vec::from_iter(cluster.shares.values().map(|shares| shares[0].group().core()));
        let loaded = Vec::from_iter(cores.iter().map(|core| Arc::downgrade(&holder.frost.key(&holder, core).unwrap())));
        holder.frost.unload(Some(&unloaded));
        for (core, loaded) in cores.iter().zip(loaded) {
            assert_eq!(loaded.upgrade().is_none(), core.key == unloaded);
        }
    }
}

#[test]
fn nonces_are_usable_from_the_commit_of_a_share_or_its_loading_whichever_is_earlier() {
    let mut cluster = Cluster::new();
    let key = cluster.create("tokens", KeyPurpose::Derive);
    let holder = Holder::of(&cluster, 1);
    let loaded = holder.frost.key(&holder, cluster.shares[&(key, KeyVersion::FIRST)][0].group().core()).unwrap();
    assert_eq!([900, 1_100].map(|committed_ms| loaded.nonces_since_ms(committed_ms)), [900, 1_000]);
}
