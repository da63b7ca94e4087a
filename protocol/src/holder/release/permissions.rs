//! The permission cache, and the revision counters that invalidate only the part of it that a log entry can have
//! changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use super::{Host, UseRequest as _};
use crate::base::error::Refusal;
use crate::base::id::{KeyId, KeyVersion};
use crate::base::memo::lock;
use crate::base::table::OrderedWrites;
use crate::command::operation::Operation;
use crate::command::request::{AsCommand, RequestBody, VerifiedRequest, VersionSelector};
use crate::format::schema::replicated as schema;
use crate::format::v1::outcome::Outcome;
use crate::model::secret::SecretId;
use crate::state::access::evaluation;
use crate::state::access::sessions::SessionTerm;
use crate::state::access::signing::{Standing, additional_action};
use crate::state::keys::import::version_to_prove;
use crate::state::records;

/// The number of entries at which a cache of authorisation contexts evicts.
const CAPACITY: usize = 65_536;

/// The number of entries at which the cache for reads of secrets is emptied.
const SECRET_READS: usize = 2_048;
/// The number of coarse counters for keys. Keys whose ids begin with the same byte share one.
const KEYS: usize = 256;
/// Index of the counter for clients, members, groups, policies and settings.
const RIGHTS: usize = KEYS;
/// Index of the counter for revoked sessions. Only the lookups of sessions depend on it.
const SESSIONS: usize = KEYS + 1;
/// Index of the counter that every write raises.
const ANY: usize = KEYS + 2;
/// Index of the first of the finer counters for keys, by the first 12 bits of their ids.
const NEIGHBOURS: usize = ANY + 1;
const COUNTERS: usize = NEIGHBOURS + (1 << 12);

fn neighbours([first, second]: [u8; 2]) -> usize {
    NEIGHBOURS + usize::from(u16::from_be_bytes([first, second]) >> 4)
}

/// The cache key: the parts of a request on which its authorisation context depends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    client: [u8; 32],
    key: Option<KeyId>,
    /// The version number, if the request names one.
    version: Option<KeyVersion>,
    action: &'static str,
    additional_action: Option<&'static str>,
    /// Whether the request is for the proof of an import.
    proves_import: bool,
}

fn subject(body: &RequestBody<impl AsCommand>) -> Subject {
    let version = if let VersionSelector::Number(number) = body.version { Some(number) } else { None };
    let proves_import = version_to_prove(body).is_some();
    Subject {
        client: *body.client.as_bytes(),
        key: body.key,
        version,
        action: body.properties().name,
        additional_action: additional_action(body),
        proves_import,
    }
}

/// A cached authorisation context, with the revisions at which it was looked up.
struct Known<S> {
    revision: u64,
    /// For a session: the revision of revoked sessions, and when the session ends unless it is renewed.
    session: Option<(u64, u64)>,
    authorisation: Arc<S>,
}

impl<S> Known<S> {
    /// Whether nothing on which the lookup depends has been written since, and its session, if any, has not ended.
    fn is_current(&self, key: Option<KeyId>, revisions: &Revisions, host: &dyn Host) -> bool {
        self.revision == revisions.of(key)
            && self.session.is_none_or(|(at, ends_ms)| at == revisions.of_sessions() && host.now_ms() < ends_ms)
    }
}

struct Cache<S>(Mutex<BTreeMap<Subject, Known<S>>>);

impl<S> Cache<S> {
    fn get_or_look_up(
        &self,
        body: &RequestBody<impl AsCommand>,
        revisions: &Revisions,
        host: &dyn Host,
        look_up: impl FnOnce() -> Result<S, Refusal>,
        term: impl FnOnce(&S) -> Option<SessionTerm>,
    ) -> Result<Arc<S>, Refusal> {
        let subject = subject(body);

        if let Some(known) = lock(&self.0).get(&subject).filter(|known| known.is_current(body.key, revisions, host)) {
            return Ok(Arc::clone(&known.authorisation));
        }
        let (revision, revoked, authorisation) =
            revisions.read(|| (revisions.of(body.key), revisions.of_sessions(), look_up()));
        let authorisation = Arc::new(authorisation?);
        let session = term(&authorisation).map(|term| (revoked, term.ends_ms));
        let mut authorisations = lock(&self.0);
        if authorisations.len() >= CAPACITY {
            // Evict sessions first: they come and go, and must not push clients out.
            authorisations.retain(|_, known| known.session.is_none());
            if authorisations.len() >= CAPACITY / 2 {
                authorisations.clear();
            }
        }
        authorisations.insert(subject, Known { revision, session, authorisation: Arc::clone(&authorisation) });
        Ok(authorisation)
    }
}

/// The cache key for the read of a secret.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SecretRead {
    subject: Subject,
    secret: SecretId,
    /// Whether the version is read as the secret's current one.
    as_current: bool,
}

/// Lookups for reads of secrets. They depend on many tables, so any write drops them all.
#[derive(Default)]
struct SecretReads {
    /// The value of the counter [`ANY`] at the lookups.
    revision: u64,
    /// The cached authorisation contexts, each with the times for which it is valid.
    authorisations: BTreeMap<SecretRead, (Range<u64>, Arc<evaluation::Standing>)>,
}

pub(super) struct Permissions {
    revisions: Arc<Revisions>,
    signing: Cache<Standing>,
    evaluation: Cache<evaluation::Standing>,
    secret_reads: Mutex<SecretReads>,
    state_time: Mutex<Option<(u64, u64)>>,
}

impl Permissions {
    pub(super) fn new(revisions: Arc<Revisions>) -> Self {
        Self {
            revisions,
            signing: Cache(Mutex::default()),
            evaluation: Cache(Mutex::default()),
            secret_reads: Mutex::default(),
            state_time: Mutex::default(),
        }
    }

    pub(super) fn signing(&self, host: &dyn Host, request: &VerifiedRequest) -> Result<Arc<Standing>, Refusal> {
        let look_up = || Standing::of(&host.tables(), request).map_err(|e| host.fail(&e))?;
        self.signing.get_or_look_up(request.body(), &self.revisions, host, look_up, |authorisation| authorisation.term)
    }

    pub(super) fn evaluation(
        &self,
        host: &dyn Host,
        request: &evaluation::Request,
    ) -> Result<Arc<evaluation::Standing>, Refusal> {
        let body = request.verified().body();
        let time_ms = self.state_ms(host)?.max(host.now_ms());
        let look_up =
            || request.look_up(&host.tables(), self.state_ms(host)?.max(time_ms)).map_err(|e| host.fail(&e))?;
        match request.operation() {
            Operation::ReadSecret { secret, as_current } => {
                let read = SecretRead { subject: subject(body), secret: secret.clone(), as_current: *as_current };
                self.secret_read(read, time_ms, look_up)
            }
            operation if operation.secret().is_some() => self.revisions.read(look_up).map(Arc::new),
            _ => {
                self.evaluation.get_or_look_up(body, &self.revisions, host, look_up, |authorisation| authorisation.term)
            }
        }
    }

    fn secret_read(
        &self,
        read: SecretRead,
        time_ms: u64,
        look_up: impl FnOnce() -> Result<evaluation::Standing, Refusal>,
    ) -> Result<Arc<evaluation::Standing>, Refusal> {
        if let known = lock(&self.secret_reads)
            && known.revision == self.revisions.get(ANY)
            && let Some((times, authorisation)) = known.authorisations.get(&read)
            && times.contains(&time_ms)
        {
            return Ok(Arc::clone(authorisation));
        }
        let (revision, authorisation) = self.revisions.read(|| (self.revisions.get(ANY), look_up()));
        let authorisation = Arc::new(authorisation?);
        let ends = authorisation.outdated_ms.into_iter().chain(authorisation.term.map(|term| term.ends_ms));
        let mut known = lock(&self.secret_reads);
        if known.revision != revision || known.authorisations.len() >= SECRET_READS {
            *known = SecretReads { revision, authorisations: BTreeMap::new() };
        }
        known.authorisations.insert(read, (time_ms..ends.min().unwrap_or(u64::MAX), Arc::clone(&authorisation)));
        Ok(authorisation)
    }

    /// State time, read once for each write to the tables.
    pub(super) fn state_ms(&self, host: &dyn Host) -> Result<u64, Refusal> {
        let revision = self.revisions.get(ANY);
        if let Some((_, time_ms)) = lock(&self.state_time).filter(|(at, _)| *at == revision) {
            return Ok(time_ms);
        }
        let time_ms = records::cluster(&host.tables()).map_err(|e| host.fail(&e))?.time_ms;
        *lock(&self.state_time) = Some((revision, time_ms));
        Ok(time_ms)
    }
}

/// Counters that are raised before and after each write to the tables. A lookup stays valid while its counters are
/// unchanged.
pub struct Revisions {
    counters: Box<[AtomicU64]>,
    /// Held exclusively during a write.
    tables: RwLock<()>,
}

impl Default for Revisions {
    fn default() -> Self {
        Self { counters: (0..COUNTERS).map(|_| AtomicU64::new(0)).collect(), tables: RwLock::default() }
    }
}

impl Revisions {
    fn get(&self, index: usize) -> u64 {
        self.counters.get(index).map_or(0, |counter| counter.load(Ordering::Acquire))
    }

    /// The revision of everything that a request with this key depends on. Counters only grow, so the sum changes if
    /// either does.
    #[must_use]
    pub fn of(&self, key: Option<KeyId>) -> u64 {
        self.get(RIGHTS) + key.and_then(|key| key.as_bytes().first().map(|first| self.of_keys(*first))).unwrap_or(0)
    }

    /// The revision of the keys whose ids begin with this byte.
    #[must_use]
    pub fn of_keys(&self, first: u8) -> u64 {
        self.get(first.into())
    }

    /// The revision of a key. About one in 4,096 other keys has the same counter.
    #[must_use]
    pub fn of_key(&self, key: &KeyId) -> u64 {
        let [first, second, ..] = *key.as_bytes();
        self.get(neighbours([first, second]))
    }

    /// The revision of login roles and revoked sessions.
    #[must_use]
    pub fn of_sessions(&self) -> u64 {
        self.get(SESSIONS)
    }

    /// The revision of all keys and rights.
    #[must_use]
    pub fn of_all(&self) -> u64 {
        (0..=RIGHTS).map(|index| self.get(index)).sum()
    }

    /// Runs a lookup of several rows, which then all come from one state, even while another thread applies entries.
    /// Calls must not nest.
    pub fn read<R>(&self, look_up: impl FnOnce() -> R) -> R {
        let _shared = self.tables.read().unwrap_or_else(PoisonError::into_inner);
        look_up()
    }

    /// Runs a write that replaces the tables.
    pub fn replace<R>(&self, write: impl FnOnce() -> R) -> R {
        self.change(&Touched::all(), write)
    }

    /// Runs a write that changes the `touched` rows.
    pub fn change<R>(&self, touched: &Touched, write: impl FnOnce() -> R) -> R {
        let raise = || {
            for counter in touched.0.iter().chain(&[ANY]).filter_map(|index| self.counters.get(*index)) {
                counter.fetch_add(1, Ordering::AcqRel);
            }
        };
        let _exclusive = self.tables.write().unwrap_or_else(PoisonError::into_inner);
        raise();
        let written = write();
        raise();
        written
    }
}

/// The counters that a set of writes raises.
#[derive(Default)]
pub struct Touched(BTreeSet<usize>);

impl Touched {
    /// All counters on which a permission can depend.
    fn all() -> Self {
        Self((0..=SESSIONS).chain(NEIGHBOURS..COUNTERS).collect())
    }

    /// Classifies an entry by the rows that it writes.
    #[must_use]
    pub fn by(outcome: &Outcome, writes: &OrderedWrites) -> Self {
        // A new state version may bring other roles.
        if matches!(outcome, Outcome::Upgraded { .. }) {
            return Self::all();
        }
        Self(writes.keys().flat_map(|row| [coarse_counter(row), fine_counter(row)]).flatten().collect())
    }
}

/// The tables whose rows belong to one key, whose id follows the prefix.
const KEY_TABLES: &[&[u8]] = &[
    schema::KEYS,
    schema::VERSIONS,
    schema::CONSENTS,
    schema::KEY_CONTROLS,
    schema::EARLIER_SIGNING,
    // For a node's summary of keys, which uses the same counters.
    schema::INCLUSIONS,
    schema::EXCLUSIONS,
    schema::DEALINGS,
];

/// The tables whose rows raise the counter [`RIGHTS`].
const RIGHTS_TABLES: &[&[u8]] = &[
    schema::CLIENTS,
    schema::CLIENT_NAMES,
    schema::FORMER_IDENTITIES,
    schema::MEMBERS,
    schema::GROUPS,
    schema::POLICIES,
    schema::DATA_GRANTS,
    schema::SETTINGS,
    schema::SUSPENSIONS,
    // For a node's summary of keys, which uses the same counter.
    schema::MOUNTS,
];

fn is_in(row: &[u8], tables: &[&[u8]]) -> bool {
    tables.iter().any(|prefix| row.starts_with(prefix))
}

/// The counter that a write to this row raises, if a permission can depend on the row.
fn coarse_counter(row: &[u8]) -> Option<usize> {
    match row.get(1) {
        Some(first) if is_in(row, KEY_TABLES) => Some(usize::from(*first)),
        _ if is_in(row, &[schema::SESSION_REVOCATION, schema::LOGIN_ROLES]) => Some(SESSIONS),
        _ => is_in(row, RIGHTS_TABLES).then_some(RIGHTS),
    }
}

/// The finer counter that a write to this row also raises, if the row belongs to a key.
fn fine_counter(row: &[u8]) -> Option<usize> {
    match *row {
        [_, first, second, ..] if is_in(row, KEY_TABLES) => Some(neighbours([first, second])),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::Digest;
    use crate::base::identity::Identity;
    use crate::command::request::Action;
    use crate::schemes::evaluate::tests::gate::Holder;
    use crate::schemes::evaluate::tests::{Cluster, ROOT};

    #[test]
    fn a_lookup_never_sees_half_of_a_write() {
        let revisions = Revisions::default();
        let rows = [0, 0].map(AtomicU64::new);
        let each_row = |act: fn(&AtomicU64) -> u64| {
            rows.each_ref().map(|row| {
                std::thread::yield_now();
                act(row)
            })
        };
        std::thread::scope(|scope| {
            let write = || revisions.change(&Touched::default(), || each_row(|row| row.fetch_add(1, Ordering::SeqCst)));
            scope.spawn(move || (0..500).for_each(|_| _ = write()));
            for _ in 0..500 {
                let [first, second] = revisions.read(|| each_row(|row| row.load(Ordering::SeqCst)));
                assert_eq!(first, second);
            }
        });
    }

    #[test]
    fn only_what_an_entry_touched_is_looked_up_again() {
        let revisions = Revisions::default();
        let [one, other] = [1, 2].map(|first| KeyId::from_bytes([first; 32]));
        let now = || [Some(one), Some(other), None].map(|key| revisions.of(key));
        let after_entry = |outcome: Outcome, row: Vec<u8>| {
            let before = now();
            revisions.change(&Touched::by(&outcome, &OrderedWrites::from([(row, None)])), || ());
            let after = now();
            [0, 1, 2].map(|at| before.get(at) != after.get(at))
        };
        let after = |row| after_entry(Outcome::Noted, row);
        assert_eq!(after(schema::cluster()), [false; 3]);
        assert_eq!(after_entry(Outcome::Upgraded { to: 2 }, schema::cluster()), [true; 3]);
        assert_eq!(after(schema::root(7)), [false; 3]);
        assert_eq!(after(schema::key_record(&one)), [true, false, false]);
        assert_eq!(after(schema::version(&other, KeyVersion::FIRST)), [false, true, false]);
        let client = Identity::from_seed(&[2; 32]).public();
        let wanted = Digest::from_bytes([2; 32]);
        assert_eq!(after(schema::consent(&one, &client, &wanted)), [true, false, false], "approved, or over");
        assert_eq!(after([schema::POLICIES, b"x"].concat()), [true; 3]);
        assert_eq!(after(schema::settings()), [true; 3], "the proof of an import needs a setting");
        assert_eq!(after([schema::GROUPS, b"x"].concat()), [true; 3]);
        assert_eq!(after([schema::CLIENTS, b"x"].concat()), [true; 3]);
        assert_eq!(after([schema::MEMBERS, b"x"].concat()), [true; 3], "members ask for signatures of the history");
        let neighbour = KeyId::from_bytes(std::array::from_fn(|at| [1, 0x11].get(at).copied().unwrap_or(0)));
        let before = [one, neighbour].map(|key| revisions.of_key(&key));
        after(schema::key_record(&one));
        assert_eq!([one, neighbour].map(|key| revisions.of_key(&key)), [before[0] + 2, before[1]]);
        let before = now();
        let meanwhile = revisions.replace(now);
        let differ = |a: [u64; 3], b: [u64; 3]| a.iter().zip(b).all(|(a, b)| *a != b);
        assert!(differ(before, meanwhile) && differ(meanwhile, now()), "before and after");
    }

    #[test]
    fn each_kind_of_row_has_counters_of_its_own() {
        let key = KeyId::from_bytes([0; 32]);
        for (row, raised) in [
            (schema::key_record(&key), [2, 2, 0, 2]),
            ([schema::CLIENTS, &[0; 2]].concat(), [2, 0, 0, 2]),
            (schema::session_revocation(), [0, 0, 2, 0]),
            (schema::cluster(), [0; 4]),
        ] {
            let revisions = Revisions::default();
            revisions.change(&Touched::by(&Outcome::Noted, &[(row, None)].into()), || ());
            assert_eq!(
                [revisions.of(Some(key)), revisions.of_key(&key), revisions.of_sessions(), revisions.of_all()],
                raised
            );
        }
        let revisions = Revisions::default();
        revisions.replace(|| ());
        assert_eq!([0, 0xff].map(|byte| revisions.of_key(&KeyId::from_bytes([byte; 32]))), [2; 2]);
    }

    #[test]
    fn a_full_cache_drops_sessions_first() {
        let mut cluster = Cluster::new();
        let mut body = cluster.body(ROOT, None, Action::Sign);
        let host = Holder::of(&cluster, 1);
        let revisions = Revisions::default();
        for (clients, left) in [(CAPACITY / 2 - 1, CAPACITY / 2), (CAPACITY / 2, 1)] {
            let cache = Cache(Mutex::default());
            for (before, number) in (0..=CAPACITY).zip(1..) {
                body.version = KeyVersion::new(number).map_or(VersionSelector::Active, VersionSelector::Number);
                let term = (before >= clients).then_some(SessionTerm { ends_ms: u64::MAX, payer: body.client });
                assert!(cache.get_or_look_up(&body, &revisions, &host, || Ok(()), |()| term).is_ok());
            }
            assert_eq!(lock(&cache.0).len(), left);
        }
    }
}
