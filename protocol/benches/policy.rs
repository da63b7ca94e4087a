//! What policies cost a signature, with 100 of them and 1,000 clients: `cargo bench --workspace --bench policy`.
#![expect(clippy::unwrap_used, reason = "a benchmark")]

mod dealt;

use std::collections::{BTreeMap, BTreeSet};

use criterion::Criterion;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::contribute::{Clocks, Standing};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::{ClusterId, KeyId, Name, RequestId};
use symbolon_protocol::identity::{Identity, tagged_hash};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::policy::Policies;
use symbolon_protocol::request::{
    Action, Grant, KeyPolicy, MessageDigest, Purpose, RequestBody, Role, SignedRequest, Suite, VerifiedRequest,
    VersionSelector,
};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::policies::PolicyRecord;
use symbolon_protocol::state::records::{self, ClientRecord, KeyRecord, StoredCertificate, VersionRecord};
use symbolon_protocol::wire::encode;

const CLIENTS: usize = 1_000;
const POLICIES: usize = 100;
const NOW: u64 = 1_800_000_000_000;

type Tables = BTreeMap<Vec<u8>, Vec<u8>>;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn genesis() -> Genesis {
    let administrators = BTreeMap::from([(name("admin"), client(0).public())]);
    Genesis { name: name("bench"), members: BTreeMap::new(), administrators, checkpoint_entries: 4_096, salt: [7; 16] }
}

fn client(number: usize) -> Identity {
    Identity::from_seed(tagged_hash("bench", &number.to_be_bytes()).as_bytes())
}

/// Rules for as many groups and kinds of keys, of which a few concern a client. With `by_time` one that does goes by the clock.
fn rules(by_time: bool) -> Vec<(String, String)> {
    let one = |number: usize| {
        let text = match number {
            0 if by_time => r#"forbid (principal in Group::"g1", action == Action::"sign", resource) when { context.clock > 2400 };"#.to_owned(),
            n if n % 10 == 0 => format!(r#"forbid (principal, action == Action::"sign", resource) when {{ resource.hasTag("env") && resource.getTag("env") == "e{n}" }};"#),
            n if n % 2 == 0 => format!(r#"forbid (principal in Group::"g{n}", action, resource) unless {{ context.weekday < 6 }};"#),
            n => format!(r#"permit (principal in Group::"g{n}", action in Action::"signer", resource) when {{ resource.name like "release-*" }};"#),
        };
        (format!("rule-{number:03}"), text)
    };
    (0..POLICIES).map(one).collect()
}

fn tables(core: &CertificateCore, rules: &[(String, String)]) -> Tables {
    let mut tables = records::initial(&genesis());
    for number in 1..=CLIENTS {
        let name = name(&format!("client-{number}"));
        let key = client(number).public();
        let grants = BTreeSet::from([Grant { role: Role::Signer, keys: "release-*".to_owned() }]);
        tables.insert(schema::client_name(&key), encode(&name));
        tables.insert(schema::groups(&name), encode(&BTreeSet::from([self::name(&format!("g{}", number % POLICIES))])));
        tables.insert(
            schema::client(&name),
            encode(&ClientRecord { name, key, grants, added_ms: 0, credentials: [].into() }),
        );
    }
    for (owner, text) in rules {
        let record = PolicyRecord { name: name(owner), text: text.clone(), put_by: name("admin"), put_ms: 0 };
        tables.insert(schema::policy(&record.name), encode(&record));
    }
    if !rules.is_empty() {
        tables.insert(schema::policy_set(), encode(&tagged_hash("bench", &encode(&rules.to_vec()))));
    }
    let key = KeyRecord {
        id: core.key,
        name: core.name.clone(),
        purpose: Purpose::Sign,
        suite: Suite::Ed25519,
        tags: BTreeMap::from([("env".to_owned(), "prod".to_owned())]),
        parent: None,
        created_by: name("admin"),
        created_ms: 0,
        current: Some(core.version),
        latest: core.version,
        policy: KeyPolicy::default(),
        lowered: None,
        schedules: records::Schedules::default(),
    };
    tables.insert(schema::key_record(&key.id), encode(&key));
    tables.insert(schema::version(&key.id, core.version), encode(&version(core)));
    tables
}

fn version(core: &CertificateCore) -> VersionRecord {
    let ready = BTreeMap::new();
    let activated = BTreeMap::new();
    let heads = BTreeMap::new();
    VersionRecord {
        state: KeyState::Active,
        epoch: core.epoch,
        certificate: Some(StoredCertificate { core: core.clone(), ready, activated, heads }),
        ..VersionRecord::pending(core.version, core.roster.clone(), core.threshold, 0)
    }
}

fn request(cluster: ClusterId, key: KeyId) -> VerifiedRequest {
    let client = client(1);
    let body = RequestBody {
        cluster,
        client: client.public(),
        request_id: RequestId::from_bytes([1; 16]),
        not_before_ms: NOW,
        expires_ms: NOW + 60_000,
        action: Action::Sign,
        key: Some(key),
        version: VersionSelector::Active,
        purpose: Purpose::Sign,
        payload_type: "raw".to_owned(),
        context: BTreeMap::new(),
        messages: vec![MessageDigest::of(b"message")],
    };
    SignedRequest::sign(&body, &client).verify(&cluster).unwrap()
}

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    let core = CertificateCore { cluster: genesis().cluster_id(), ..dealt::deal(2, 3).0 };
    let request = request(core.cluster, core.key);
    let clocks = Clocks { now_ms: NOW, state_ms: NOW };
    for (what, rules) in
        [("roles only", Vec::new()), ("100 policies", rules(false)), ("100, one by the clock", rules(true))]
    {
        let tables = tables(&core, &rules);
        let records = symbolon_protocol::state::policies::all(&tables).unwrap();
        let look_up = || Standing::of(&tables, &request).unwrap().unwrap();
        let standing = look_up();
        let mut steps = criterion.benchmark_group(what);
        steps.bench_function("read them, after a change", |b| b.iter(|| Policies::read(&records).unwrap()));
        steps.bench_function("look up a client and a key, after a change", |b| b.iter(look_up));
        steps.bench_function("decide for one request", |b| b.iter(|| standing.allows(clocks, &request).unwrap()));
        steps.finish();
    }
    criterion.final_summary();
}
