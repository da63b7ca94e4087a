//! Version 1 is frozen, and what a later version adds stays out of reach until the upgrade.

use sha2::{Digest as _, Sha256};

use super::*;
use crate::base::error::Detail;
use crate::base::table::{OrderedWrites, Overlay, read};
use crate::base::wire::{Reader, WireError, encode};
use crate::command::entry::{Entry, LogEntry, Payload};
use crate::command::operation::Operation;
use crate::command::query::{Question, Target};
use crate::command::request::{
    Action, Availability, BackupCommand, CatalogCommand, Command, CredentialKind, DataRole, DeletionCommand,
    EvaluateCommand, Grant, GrantCommand, KeyCommand, Planned, Quorum, RestoreCommand, Role, SecretCommand,
    ServiceCommand, Setting, SettingsCommand, SignatureRole, TimeCommand, UsageCommand, VersionSelector,
};
use crate::format::schema::replicated as schema;
use crate::format::v1::genesis::{MemberRole, StartCertificate};
use crate::format::v1::key::{Purpose, Suite};
use crate::format::v1::outcome::Outcome;
use crate::format::v1::payload::ContentRule;
use crate::model::class::KeyClass;
use crate::model::event_kind::Severity;
use crate::model::lifecycle::KeyState;
use crate::model::payload::{self, CertificateKind};
use crate::model::purpose::KeyPurpose;
use crate::model::suite::KeySuite;
use crate::sharing::generate::message::Kind;
use crate::sharing::generate::{FaultKind, Vote};
use crate::sharing::redistribute::DealingVote;
use crate::state::access::policy::{Asker, KeyFacts, Policies, Subject};
use crate::state::access::proposals::Voice;
use crate::state::cluster::members::tests::{World, add, new_store, replace};
use crate::state::records::{ClusterRecord, RequestRecord, Trigger};
use crate::state::{apply, case_of, decide_right, rehearse};
use crate::testing::{identity, name};

/// A made-up version that lacks most of what this release can decode.
pub(super) const EARLIER: Rules = {
    static POLICIES: Dialect = Dialect::new(
        r#"entity Client, Group, Role, Key, Cluster, Request;
           action "set class", "put policy" appliesTo { principal: Client, resource: Cluster };"#,
        r#"@id("role:anybody") permit (principal, action, resource);"#,
    );
    const ENTRY: Tags = &[("Payload", &[3..=3]), ("SignatureRole", &[1..=1])];
    const BODY: Tags = &[("Action", &[70..=70, 92..=92]), ("VersionSelector", &[2..=2]), ("Purpose", &[1..=1])];
    Rules { version: 0, tags: &[ENTRY, BODY, &[("KeyClass", &[1..=1])]], policies: &POLICIES, ..v1::RULES }
};

/// A made-up version that gives signers a new action, on keys and on a new type of resource.
pub(super) const LATER: Rules = {
    const SCHEMA: &str = concat!(
        include_str!("v1.cedarschema"),
        r#"entity Secret; action "later" in ["signer"] appliesTo { principal: Client, resource: [Key, Secret] };"#
    );
    static POLICIES: Dialect =
        Dialect::new(SCHEMA, r#"@id("role:admin") permit (principal in Role::"admin", action, resource);"#);
    Rules { version: NEWEST.version + 1, previous: Some(NEWEST), policies: &POLICIES, ..*NEWEST }
};

/// The tags of a type that a decoder accepts. After one of these, the input is complete or truncated.
fn tags(accepts: impl Fn(&[u8]) -> Option<WireError>) -> Vec<u8> {
    (0..=u8::MAX).filter(|tag| !matches!(accepts(&[*tag]), Some(WireError::Invalid(_)))).collect()
}

fn readable<T: Wire>() -> Vec<u8> {
    tags(|tag| T::take(&mut Reader::new(tag)).err())
}

fn upto(last: u8) -> Vec<u8> {
    (1..=last).collect()
}

#[test]
fn version_1_is_frozen() {
    let digest = |text: &str| hex::encode(Sha256::digest(text));
    assert_eq!(
        digest(&format!("{:?}", FIRST.tags)),
        "729929b4b2a77488bcc2e9090ed0d8d8ed15df5370610251f4307bd64c939f8f"
    );
    assert_eq!(digest(FIRST.policies.schema), "53bf677ae6aa608e86aaa02d6cd59c983795eb7ef45487c5e7e3ab8a7d2b8b97");
    assert_eq!(digest(FIRST.policies.roles), "6b82347b9a49eaad94109027f804a0813881b48142cb7e20c915bf19616208bd");
    let Quotas { grants, credentials, groups, policies, schedules, consents, consents_of_client, .. } = FIRST.quotas;
    assert_eq!([grants, credentials, groups, policies, schedules], [32, 8, 32, 256, 16]);
    assert_eq!([consents, consents_of_client], [1_024, 128]);
    let Quotas { proposals, proposals_of_client, proposals_to_sign, .. } = FIRST.quotas;
    assert_eq!([proposals, proposals_of_client, proposals_to_sign], [128, 16, 64]);
}

#[test]
fn version_2_is_frozen() {
    let digest = |text: &str| hex::encode(Sha256::digest(text));
    let rules = &v2::RULES;
    assert_eq!(
        digest(&format!("{:?}", rules.tags)),
        "3074e04fb7d46214d8a23cad51aa4e20014371648e76e044972f4142cc07523f"
    );
    assert_eq!(digest(rules.policies.schema), "d024bcd031cd3524d54820bc0ba1d26b83e11e62636af18cefc638d39b73a815");
    assert_eq!(digest(rules.policies.roles), "18d593aecc219860370619fd5b7e8c482c6dad0eb77d2151888c2e80fa822f4b");
    assert_eq!((rules.request_bytes, rules.quotas), (28 * 1024, FIRST.quotas));
}

#[test]
fn version_3_is_frozen() {
    let digest = |text: &str| hex::encode(Sha256::digest(text));
    let rules = &v3::RULES;
    assert_eq!(
        digest(&format!("{:?}", rules.tags)),
        "bad49e729051b36ca4f8b514742aced83218070213056b4fd49669ad15af380c"
    );
    assert_eq!(digest(rules.policies.schema), "7a509752929aa0591d6f1bf6b379a5d670651f0de637739cb8252e62d24b5834");
    assert_eq!(digest(rules.policies.roles), "af1d6a5c0eb43f2fbf7248125704c091cfde467349962ccd6657924592a94fd7");
    assert_eq!((rules.request_bytes, rules.quotas), (28 * 1024, FIRST.quotas));
}

#[test]
fn version_4_is_frozen() {
    let rules = &v4::RULES;
    assert_eq!(
        hex::encode(Sha256::digest(format!("{:?}", rules.tags))),
        "c668bf29c9a53721c00b1166747a441045537dcdc9262956f46268124868a980"
    );
    assert!(std::ptr::eq(rules.policies, v3::RULES.policies));
    assert_eq!((rules.request_bytes, rules.quotas), (28 * 1024, FIRST.quotas));
}

/// `apply` uses these under every version. To change one, make it a field of [`Rules`].
#[test]
fn what_all_versions_share_is_frozen() {
    macro_rules! pin {
        ($($name:ident = $value:literal,)*) => { $(assert_eq!(crate::base::limits::$name, $value, stringify!($name));)* };
    }
    pin! {
        ADMINISTRATORS = 64, ANCHOR_MS = 10_000, APPROVALS = 16, ATTEMPTS_KEPT = 32, CONSENT_MS = 86_400_000,
        CONTEXT = 8, DESTROY_WAIT_MS = 31_536_000_000, FORGET_PER_ENTRY = 4, GENERATE_ATTEMPTS = 3,
        GENERATE_ATTEMPT_MS = 10_000, HEADS_KEPT = 100_000, HEAL_MS = 3_600_000, MEMBERS = 255,
        MESSAGES_PER_REQUEST = 64, NAME_BYTES = 64, OWED_EPOCHS = 64, PAGE_ITEMS = 500, PARTICIPANTS = 16,
        PATTERN_BYTES = 255, POLICY_BYTES = 3_584, PROPOSAL_MAX_MS = 7_776_000_000, PROPOSAL_MIN_MS = 600_000,
        PROPOSAL_MS = 604_800_000, RATE = 1_000_000, REASON_BYTES = 512, REDISTRIBUTE_ATTEMPTS = 4,
        REDISTRIBUTE_ATTEMPT_MS = 6_000, REDISTRIBUTIONS_AT_ONCE = 32, REFRESH_EVERY_MS = 10_000,
        REFRESH_REFUSED_MS = 600_000, REFRESH_RETRY_MAX_MS = 14_400_000, REFRESH_RETRY_MS = 60_000,
        REQUEST_BODY_BYTES = 4_096, REQUEST_LIFETIME_MS = 300_000, ROSTER_NODES = 15, ROTATE_EVERY_MS = 10_000,
        ROTATIONS_AT_ONCE = 8, SCHEDULED_AT_ONCE = 16, SCHEDULED_VERSIONS = 1_024, SCHEDULE_AHEAD_MS = 315_360_000_000,
        SCHEDULE_PATIENCE_MS = 86_400_000, SCHEDULE_RETRY_MS = 60_000, SERIALS = 1_024, SERIALS_PART = 64, SPARES = 15,
        STALENESS_MAX_MS = 300_000, STALENESS_MIN_MS = 300, STALENESS_MS = 1_000, TAGS = 16, TAG_BYTES = 64, VOTERS = 7,
        RSA_REDISTRIBUTE_ATTEMPT_MS = 45_000, RSA_REDISTRIBUTIONS_AT_ONCE = 4, RSA_JOBS_OF_ACCOUNT = 16,
        WARN_MAX_MS = 31_536_000_000, WARN_MS = 604_800_000,
    }
    assert_eq!(payload::TYPES.join(" "), "raw ssh-userauth ssh-certificate sshsig x509 jws dsse checkpoint");
}

/// The decoder cannot gate what `apply` writes. A new tag here may be written only under a new version.
#[test]
fn the_tags_of_outcomes_and_tables_are_frozen() {
    assert_eq!(readable::<Outcome>(), [upto(12), vec![21, 22, 70, 80, 81, 82, 90, 91, 92, 110, 111]].concat());
    assert_eq!(readable::<ErrorCode>(), [upto(38), vec![44, 45]].concat());
    assert_eq!([readable::<Detail>(), readable::<Voice>()], [upto(3), upto(3)]);
    assert_eq!([readable::<KeyState>(), readable::<Trigger>()], [upto(9), upto(5)]);
}

#[test]
fn the_newest_version_lists_exactly_the_tags_that_this_release_reads() {
    macro_rules! check {
        ($($type:ty,)*) => {$(
            let listed = tags(|tag| decode_within::<$type>(&[&[1], tag].concat(), NEWEST.tags).err());
            assert_eq!(listed, readable::<$type>(), stringify!($type));
        )*};
    }
    check! {
        Payload, SignatureRole, Vote, FaultKind, Kind, DealingVote, Suite, Command, VersionSelector, Purpose, ContentRule,
        CertificateKind, KeyClass, Quorum, Planned, Role, CredentialKind, MemberRole, Question, Target, Severity,
        BackupCommand, RestoreCommand, TimeCommand, UsageCommand, KeyCommand, KeyPurpose, EvaluateCommand, Operation,
        SecretCommand, GrantCommand, DataRole, CatalogCommand, Availability, KeySuite, KeyState, DeletionCommand,
        ServiceCommand, Setting, SettingsCommand, crate::command::request::ClientCommand,
        crate::command::request::SigningCommand, crate::command::request::ImportCommand,
        crate::command::request::LoginCommand, crate::command::request::config::ConfigCommand,
        crate::command::request::config::Edit, crate::command::request::SessionCommand,
        crate::command::request::delegation::Delegation, crate::model::delegation::Record,
        crate::model::delegation::RecordId, crate::model::delegation::Collection, crate::model::delegation::AuthMethod,
        crate::model::delegation::Author,
        crate::model::delegation::TokenKind, crate::command::request::delegation::TokenEnd,
        crate::command::request::approval::ApprovalCommand, crate::command::request::strict::StrictCommand, crate::model::suite::RsaSize,
    }
}

fn set_version(world: &mut World, state_version: u32) {
    let cluster = ClusterRecord { state_version, ..records::cluster(&world.tables).unwrap() };
    world.tables.insert(schema::cluster(), encode(&cluster));
}

/// The outcome of an entry and its writes, except for the history, where every entry has a leaf of its own.
fn applied(world: &World, entry: &[u8]) -> (Outcome, OrderedWrites) {
    let mut overlay = Overlay::new(&world.tables);
    let outcome = apply(&mut overlay, &world.genesis, 1, LogEntry::Normal(entry)).unwrap().outcome;
    let mut writes = overlay.into_writes();
    writes.retain(|row, _| ![schema::TREE, schema::ROOTS].iter().any(|prefix| row.starts_with(prefix)));
    (outcome, writes)
}

fn hints_at_upgrade(refusal: &Refusal) -> bool {
    let is_marked = RequiredVersion::of(refusal) == Some(RequiredVersion(1));
    assert_eq!(is_marked, refusal.message.contains("symbolon cluster upgrade --to 1"), "{refusal:?}");
    is_marked
}

#[test]
fn a_later_tag_at_any_depth_is_refused_exactly_as_an_unreadable_one() {
    let mut world = World::new(1);
    set_version(&mut world, EARLIER.version);
    let entry = |payload| encode(&Entry { time_ms: 2_000, payload });
    let mut request = |action| world.signed(100, action);
    let known = request(Action::SetClass { class: KeyClass::Master, rules: None });
    let action = request(Action::Status);
    let class = request(Action::SetClass { class: KeyClass::Api, rules: None });
    let mut role = known.clone();
    role.signatures.iter_mut().for_each(|signature| signature.role = SignatureRole::SecondFactor);
    assert!(!matches!(applied(&world, &entry(Payload::Request(known.clone()))).0, Outcome::Refused(_)));

    // Each entry with the offset of its later tag, and the rows written: a readable entry still advances the state time.
    let body = 14;
    let action_tag = 97;
    for (later, offset, rows) in [
        (entry(Payload::Tick), 9, vec![]),
        (entry(Payload::Request(role)), body + known.body.0.len() + 4, vec![]),
        (entry(Payload::Request(action)), body + action_tag, vec![schema::cluster()]),
        (entry(Payload::Request(class)), body + action_tag + 1, vec![schema::cluster()]),
    ] {
        let mut unreadable = later.clone();
        *unreadable.get_mut(offset).unwrap() = 250;
        let (outcome, writes) = applied(&world, &later);
        let (expected, expected_writes) = applied(&world, &unreadable);
        assert_eq!((outcome.digest(), &writes), (expected.digest(), &expected_writes));
        assert_eq!(outcome.without_words(), Outcome::Refused(Refusal::new(ErrorCode::InvalidArgument, "")));
        assert_eq!(writes.into_keys().collect::<Vec<_>>(), rows);
        assert!(matches!(outcome, Outcome::Refused(refusal) if hints_at_upgrade(&refusal)));
        assert!(matches!(expected, Outcome::Refused(refusal) if !hints_at_upgrade(&refusal)));
    }
    let mut large = known;
    large.body.0.resize(crate::base::limits::REQUEST_BODY_BYTES + 1, 0);
    let outcome = world.order(Payload::Request(large));
    assert!(matches!(outcome, Outcome::Refused(refusal) if refusal.code == ErrorCode::TooLarge));
}

#[test]
fn every_way_to_ask_for_a_later_feature_names_the_upgrade() {
    let mut world = World::new(1);
    set_version(&mut world, EARLIER.version);
    let request = world.signed(100, Action::Status).verify(&world.genesis.cluster_id()).unwrap();
    let client = records::client_of(&world.tables, &identity(100).public()).unwrap().unwrap();
    let text = r#"permit (principal, action == Action::"sign", resource);"#.to_owned();
    for refusal in [
        decide_right(&world.tables, &client, &request).unwrap().unwrap_err(),
        case_of(&world.tables, &client, &request.body().widen()).unwrap().unwrap_err(),
        rehearse(&world.tables, &world.genesis, 1, Entry { time_ms: 0, payload: Payload::Tick }).unwrap().unwrap_err(),
        world.refusal(Action::PutPolicy { name: name("rule"), text }),
    ] {
        assert!(hints_at_upgrade(&refusal), "{refusal}");
    }
}

#[test]
fn a_stored_policy_survives_an_upgrade_and_permits_nothing_new() {
    let mut world = World::at(FIRST.version, 1);
    let put = |world: &mut World, text: &str| {
        let outcome = world.ask(Action::PutPolicy { name: name(&format!("p{}", text.len())), text: text.to_owned() });
        assert!(matches!(outcome, Outcome::AccessChanged { .. }), "{outcome:?}");
    };
    let permitted = |world: &World, role| {
        let asker =
            Asker { name: name("app"), groups: [].into(), grants: [Grant { role, keys: "*".to_owned() }].into() };
        let policies = Policies::of(&world.tables).unwrap();
        let key = Subject::Key(KeyFacts::missing(name("key")));
        let decide = |verb| policies.case(&asker, verb, &key).unwrap().always(false);
        ["sign", "later"].map(|verb| decide(verb).is_some_and(|decision| decision.permitted))
    };
    // The later schema would reject the first of them, because a `Secret` has no name.
    put(&mut world, r#"permit (principal, action, resource) when { resource.name == "key" };"#);
    put(&mut world, r#"permit (principal, action in Action::"signer", resource);"#);
    for version in [FIRST.version, NEWEST.version, LATER.version] {
        set_version(&mut world, version);
        assert_eq!(permitted(&world, Role::Auditor), [true, false], "version {version}");
        assert_eq!(permitted(&world, Role::Admin), [true, version == LATER.version], "the roles follow the version");
    }
    put(&mut world, r#"permit (principal, action == Action::"later", resource);"#);
    assert_eq!(permitted(&world, Role::Auditor), [true, true]);
    put(&mut world, r#"forbid (principal == Client::"app", action, resource);"#);
    assert_eq!(permitted(&world, Role::Auditor), [false, false], "a `forbid` covers later actions");
}

#[test]
fn a_cluster_starts_at_the_version_that_all_voters_signed() {
    let genesis = World::new(2).genesis;
    let start = |one, other| {
        let answers = vec![new_store(&genesis, 1, one), new_store(&genesis, 2, other)];
        StartCertificate { answers }.state_version(&genesis).ok()
    };
    assert_eq!([start(1, 1), start(2, 2), start(1, 2), start(99, 99)], [Some(1), Some(2), None, None]);
    assert_eq!([1, 2].map(|version| Rules::in_force(&World::at(version, 2).tables).unwrap().version), [1, 2]);
}

#[test]
fn version_2_refuses_a_node_with_the_identity_of_an_operator() {
    for action in [add(4, MemberRole::Learner), replace(3, 4)] {
        let [one, two] = [1, 2].map(|version| {
            let mut world = World::at(version, 3);
            let grant = Grant { role: Role::Operator, keys: "*".to_owned() };
            world.change(Action::AddClient { name: name("olga"), key: identity(4).public(), grant });
            world.ask(action.clone())
        });
        assert!(matches!(one, Outcome::MembershipChanged { .. }), "{one:?}");
        assert!(matches!(&two, Outcome::Refused(refusal) if refusal.code == ErrorCode::AlreadyExists), "{two:?}");
    }
}

#[test]
fn words_are_no_part_of_what_is_stored_or_hashed() {
    let said =
        |message: &str| Outcome::Refused(Refusal::new(ErrorCode::NotFound, message).with("n", Detail::Number(1)));
    assert_eq!(said("there is no such client").digest(), said("no client").digest());
    let other = Outcome::Refused(Refusal::new(ErrorCode::NotFound, "no client").with("n", Detail::Number(2)));
    assert_ne!(said("no client").digest(), other.digest(), "details are");
    let code = Outcome::Refused(Refusal::new(ErrorCode::WrongState, "no client").with("n", Detail::Number(1)));
    assert_ne!(said("no client").digest(), code.digest(), "codes are");

    let mut world = World::new(1);
    let request = world.signed(100, Action::RemoveClient { name: name("nobody") });
    let body = request.verify(&world.genesis.cluster_id()).unwrap().body().clone();
    let outcome = world.order(Payload::Request(request));
    assert!(matches!(&outcome, Outcome::Refused(refusal) if refusal.message.contains("nobody")), "{outcome:?}");
    let record: Option<RequestRecord> = read(&world.tables, &schema::request(&body.client, &body.request_id)).unwrap();
    assert_eq!(record.map(|record| record.outcome), Some(outcome.without_words()));
}

#[test]
fn version_1_refuses_handshakes_as_its_release_does() {
    use crate::base::error::ErrorCode::{BadSignature, InvalidArgument, NotFound, Unsupported};
    use crate::command::request::{KeyPolicy, MessageDigest, RequestBody, SignedRequest};

    let key = crate::base::id::KeyId::from_bytes([1; 32]);
    let policy = KeyPolicy { content: ContentRule::tls13_server(), ..KeyPolicy::default() };
    let refusal = |world: &World, request: SignedRequest| match applied(
        world,
        &encode(&Entry { time_ms: 2_000, payload: Payload::Request(request) }),
    ) {
        (Outcome::Refused(refusal), writes) => (refusal.code, writes.len()),
        other => unreachable!("{other:?}"),
    };
    let mut world = World::at(1, 1);
    let set = world.signed_about(100, key, Action::SetKeyPolicy { policy: policy.clone() });
    assert_eq!(refusal(&world, set.clone()), (InvalidArgument, 1));
    let other = world.signed(100, Action::Status);
    assert_eq!(refusal(&world, SignedRequest { signatures: other.signatures, ..set }), (BadSignature, 1));

    let mut sign: RequestBody = decode(&world.signed_about(100, key, Action::Sign).body.0).unwrap();
    sign.payload_type = payload::TLS13_SERVER.to_owned();
    sign.version = VersionSelector::Active;
    sign.messages = vec![MessageDigest::of(b"handshake")];
    let sign = SignedRequest::sign(&sign, &identity(100));
    assert!(sign.verify(&world.genesis.cluster_id()).is_ok());
    assert_eq!(refusal(&world, sign), (Unsupported, 1));

    let mut world = World::new(1);
    let set = world.signed_about(100, key, Action::SetKeyPolicy { policy });
    assert_eq!(refusal(&world, set).0, NotFound);
}
