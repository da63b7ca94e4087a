//! Which entries make which events, when something is news, and what the documents and signatures are like.

use std::collections::BTreeSet;

use super::alarm::{Alarm, Alarms};
use super::document::{Document, Teller};
use super::history::told_by;
use super::question::Reader;
use super::webhook::{Message, Secret, sign};
use super::*;
use crate::base::id::{ClusterId, Digest, KeyId, KeyVersion, NodeId};
use crate::base::limits;
use crate::base::table::{Overlay, read, write_to};
use crate::base::wire::{decode, encode};
use crate::command::entry::{Entry, LogEntry, Payload};
use crate::command::event_filter::Filter;
use crate::command::record::Record;
use crate::command::request::{Action, Grant, RequestBody, Role, SignedRequest};
use crate::format::schema::replicated as schema;
use crate::format::v1::genesis::MemberRole;
use crate::format::v1::outcome::Outcome;
use crate::model::class::KeyClass;
use crate::model::lifecycle::KeyState;
use crate::state::cluster::members::tests::{World, add};
use crate::state::{apply, records};
use crate::testing::{identity, name};

fn cluster() -> ClusterId {
    ClusterId::from_bytes([0xab; 32])
}

/// Orders a request as the next entry, and gives its record.
fn order(world: &mut World, request: SignedRequest) -> Record {
    let index = (0..).find(|at| read::<Digest>(&world.tables, &schema::tree(0, *at)).unwrap().is_none()).unwrap();
    let bytes = encode(&Entry { time_ms: 1_000, payload: Payload::Request(request) });
    let mut overlay = Overlay::new(&world.tables);
    let applied = apply(&mut overlay, &world.genesis, index, LogEntry::Normal(&bytes)).unwrap();
    let writes = overlay.into_writes();
    write_to(&mut world.tables, writes);
    Record::new(index, LogEntry::Normal(&bytes), &applied.outcome, applied.writes)
}

fn ask(world: &mut World, by: u16, action: Action) -> Option<Event> {
    let request = world.signed(by, action);
    let record = order(world, request);
    told_by(&world.tables, &record).unwrap()
}

fn guest() -> Action {
    let grant = Grant { role: Role::Auditor, keys: "release".to_owned() };
    Action::AddClient { name: name("guest"), key: identity(113).public(), grant }
}

#[test]
fn every_kind_has_a_name_of_its_own_and_says_what_to_do() {
    let names: BTreeSet<&str> = KINDS.iter().map(|kind| kind.name()).collect();
    assert_eq!(names.len(), KINDS.len());
    for kind in KINDS {
        assert_eq!(decode::<Kind>(&encode(kind)), Ok(*kind));
        assert!(!kind.advice().is_empty() && kind.is_like(kind.name()) && kind.is_like("*"), "{kind}");
    }
    assert!(
        Kind::KeyRevoked.is_like("key.*") && !Kind::KeyRevoked.is_like("key") && !Kind::KeyRevoked.is_like("member.*")
    );
}

#[test]
fn what_was_done_is_told_and_what_was_refused_is_not() {
    let mut world = World::new(3);
    let event = ask(&mut world, 100, guest()).unwrap();
    assert_eq!((event.kind, event.time_ms, event.place.node), (Kind::ClientChanged, 1_000, None));
    assert_eq!(event.text(), "add client guest by root: auditor on release");
    let client = event.details.get("client").cloned();
    assert_eq!(client, Some(Detail::Text("root".to_owned())));
    assert_eq!(ask(&mut world, 113, guest()), None, "it may not");
    assert_eq!(ask(&mut world, 100, Action::Status), None, "that is not ordered");
    let event = ask(&mut world, 100, add(4, MemberRole::Learner)).unwrap();
    assert_eq!((event.kind, event.text()), (Kind::MemberChanged, "add member node4 by root: node 4".to_owned()));
    let event = ask(&mut world, 100, Action::SetClass { class: KeyClass::Api, rules: None }).unwrap();
    assert_eq!((event.kind, event.text()), (Kind::PolicyChanged, "set class api by root: built-in values".to_owned()));
}

#[test]
fn a_leader_dates_nothing_back_before_it_was_asked_for() {
    let mut world = World::new(3);
    let request = world.signed(100, guest());
    let mut record = order(&mut world, request.clone());
    for (dated_ms, told_ms) in [(5, 1_000), (1_005, 1_005)] {
        let entry = encode(&Entry { time_ms: dated_ms, payload: Payload::Request(request.clone()) });
        record.content = LogEntry::Normal(&entry).into();
        assert_eq!(told_by(&world.tables, &record).unwrap().unwrap().time_ms, told_ms);
    }
}

#[test]
fn a_change_that_waits_is_told_when_it_is_asked_for_and_when_it_is_made() {
    let mut world = World::new(3);
    ask(&mut world, 100, guest());
    let clients = ["root", "second"].map(name).into();
    ask(&mut world, 100, Action::AddToGroup { group: name("custodians"), clients });
    let text = r#"@approval("1 of custodians") forbid (principal, action == Action::"remove client", resource);"#;
    let put = ask(&mut world, 100, Action::PutPolicy { name: name("two"), text: text.to_owned() }).unwrap();
    assert_eq!(put.kind, Kind::PolicyChanged);
    let asked = ask(&mut world, 100, Action::RemoveClient { name: name("guest") }).unwrap();
    assert_eq!(asked.text(), "`remove client` waits for approvals, asked by root");
    let Some(Detail::Text(proposal)) = asked.details.get("proposal") else { panic!("{asked:?}") };
    let proposal = proposal.parse().unwrap();
    let made = ask(&mut world, 101, Action::Approve { proposal }).unwrap();
    assert_eq!(
        (made.kind, made.text()),
        (Kind::ClientChanged, "remove client guest by root, approved by second".to_owned())
    );
    assert_eq!(made.details.get("requester"), Some(&Detail::Text("root".to_owned())));
}

#[test]
fn a_state_of_a_key_is_told_by_what_was_asked() {
    let mut world = World::new(3);
    let bytes = b"no entry".as_slice();
    let key = KeyId::from_bytes([5; 32]);
    let record = |outcome: &Outcome| Record::new(9, LogEntry::Normal(bytes), outcome, Digest::from_bytes([0; 32]));
    let told = |state| {
        let tick = encode(&Entry { time_ms: 7, payload: Payload::Tick });
        let outcome = Outcome::KeyChanged { key, versions: vec![(KeyVersion::FIRST, state)] };
        let record = Record::new(9, LogEntry::Normal(&tick), &outcome, Digest::from_bytes([0; 32]));
        told_by(&world.tables, &record).unwrap().unwrap().kind
    };
    assert_eq!(told(KeyState::Destroyed), Kind::KeyDestroyed, "by proofs of erasure");
    assert_eq!(told(KeyState::Revoked), Kind::KeyRevoked);
    assert_eq!(told_by(&world.tables, &record(&Outcome::Started)).unwrap(), None, "no entry of ours");
    assert_eq!(ask(&mut world, 100, Action::RevokeKey { reason: "x".to_owned() }), None, "no key");
}

fn at_margin(keys: &[&str]) -> Alarm {
    let keys = keys.iter().map(|key| name(key)).collect();
    Alarm { keys, ..Alarm::new(Kind::KeyAtMargin, "", "no holder to spare") }
}

const NEXT: Place = Place { index: 40, node: NodeId::new(2), number: 7 };

#[test]
fn what_comes_and_goes_is_told_when_it_lasts_and_when_it_is_over() {
    let mut alarms = Alarms::default();
    let one = [at_margin(&["a", "b"])];
    assert!(alarms.look(0, NEXT, &one).is_empty());
    assert!(alarms.look(limits::ALARM_LASTS_MS - 1, NEXT, &one).is_empty());
    assert!(alarms.look(limits::ALARM_LASTS_MS, NEXT, &[]).is_empty(), "a restart");
    let begun = limits::ALARM_LASTS_MS + 1;
    assert!(alarms.look(begun, NEXT, &one).is_empty(), "it begins anew");
    let told = alarms.look(begun + limits::ALARM_LASTS_MS, NEXT, &one);
    let text = |events: &[Event]| events.iter().map(Event::text).collect::<Vec<_>>();
    assert_eq!(text(&told), ["keys a, b: no holder to spare"]);
    let first = told.first().unwrap();
    assert_eq!((first.place, first.severity(), first.alarm.as_str()), (NEXT, Severity::Warning, "key.at-margin"));
    let later = 10 * limits::ALARM_LASTS_MS;
    assert!(alarms.look(later, NEXT, &one).is_empty(), "once");

    let mut alarms = decode::<Alarms>(&encode(&alarms)).unwrap().restarted();
    assert!(alarms.look(later, NEXT, &one).is_empty(), "a restart repeats nothing");
    let more = [at_margin(&["a", "b", "c"])];
    assert!(alarms.look(later, NEXT, &more).is_empty());
    let told = alarms.look(later + limits::ALARM_LASTS_MS, NEXT, &more);
    assert_eq!(text(&told), ["keys c, a, b: no holder to spare"], "what is new comes first");
    let over = alarms.look(later + limits::ALARM_LASTS_MS, NEXT, &[]);
    assert_eq!(text(&over), ["over: keys a, b, c: no holder to spare"]);
    assert_eq!(over.first().map(Event::severity), Some(Severity::Info));
    assert_eq!(alarms, Alarms::default());
}

#[test]
fn a_key_below_its_threshold_hides_nothing_about_another() {
    let mut alarms = Alarms::default();
    let mut now_ms = 0;
    let mut told = |at_risk: &[&str], lost: &[&str]| {
        let all = [at_margin(at_risk), Alarm { kind: Kind::KeyBelowThreshold, ..at_margin(lost) }];
        let all = Vec::from_iter(all.into_iter().filter(|alarm| !alarm.keys.is_empty()));
        now_ms += 2 * limits::ALARM_LASTS_MS;
        let events = [now_ms, now_ms + limits::ALARM_LASTS_MS].map(|at_ms| alarms.look(at_ms, NEXT, &all)).concat();
        Vec::from_iter(events.iter().filter(|event| event.kind == Kind::KeyAtMargin).map(|event| event.over))
    };
    assert_eq!(told(&["a"], &["b"]), [false]);
    assert_eq!(told(&[], &["b"]), [true]);
    assert_eq!(told(&["a"], &["b"]), [false]);
    assert!(told(&[], &["a", "b"]).is_empty());
}

#[test]
fn what_gets_worse_is_told_now_and_then() {
    let mut alarms = Alarms::default();
    let blamed = |weight| [Alarm { weight, ..Alarm::new(Kind::MemberBlamed, "node3", "broke the protocol") }];
    let mut told = |now_ms, weight| alarms.look(now_ms, NEXT, &blamed(weight)).len();
    assert_eq!(told(0, 1), 1, "at once");
    assert_eq!(told(1, 500), 0);
    assert_eq!(told(limits::ALARM_AGAIN_MS, 500), 1);
    assert_eq!(told(3 * limits::ALARM_AGAIN_MS, 500), 0, "nothing new");
    assert!(alarms.look(0, NEXT, &[]).is_empty(), "a blame does not end");
}

#[test]
fn findings_are_numbered_in_a_row() {
    let alarms = ["x", "y", "z"].map(|about| Alarm::new(Kind::MemberQuarantined, about, "back in time"));
    let told = Alarms::default().look(5, NEXT, &alarms);
    assert_eq!(told.iter().map(|event| event.place.number).collect::<Vec<_>>(), [7, 8, 9]);
    assert!(told.is_sorted_by_key(|event| event.place) && told.iter().all(|event| event.time_ms == 5));
}

#[test]
fn an_id_is_read_back_and_belongs_to_its_cluster() {
    for (place, text) in
        [(Place::of_entry(1234), "symbolon-abababababababab-1234"), (NEXT, "symbolon-abababababababab-40-2-7")]
    {
        assert_eq!(place.id(&cluster()), text);
        assert_eq!(Place::parse(text, &cluster()), Ok(place));
        assert!(Place::parse(text, &ClusterId::from_bytes([1; 32])).is_err());
    }
    assert_eq!(Place::parse("12", &cluster()), Ok(Place::of_entry(12)));
    let begin = "symbolon-abababababababab";
    for wrong in
        ["", "x", "-1", "+1", &format!("{begin}-01"), &format!("{begin}-1-2"), &format!("{begin}-1-0-1"), begin]
    {
        assert!(Place::parse(wrong, &cluster()).is_err(), "{wrong}");
    }
    assert!(Place::of_entry(40) < NEXT && NEXT < Place::of_entry(41), "findings come behind what was applied");
}

#[test]
fn others_see_what_concerns_their_keys() {
    let mut world = World::new(3);
    let grant = Grant { role: Role::Signer, keys: "release".to_owned() };
    let action = Action::AddClient { name: name("builder"), key: identity(110).public(), grant };
    let told = ask(&mut world, 100, action).unwrap();
    let grant = Grant { role: Role::Operator, keys: "*".to_owned() };
    ask(&mut world, 100, Action::AddClient { name: name("olga"), key: identity(111).public(), grant }).unwrap();
    let shown = |by: u16, request: SignedRequest, event: &Event| {
        let body: RequestBody = decode(&request.body.0).unwrap();
        let client = records::client_of(&world.tables, &identity(by).public()).unwrap().unwrap();
        let reader = Reader::of(&world.tables, &client, &body).unwrap();
        reader.shown(&world.tables, event.clone()).unwrap()
    };
    let mut other = World::new(3);
    let question = Action::ReadEvents { after: None, limit: 1, filter: Filter::default() };
    let root = other.signed(100, question.clone());
    let builder = other.signed(110, question.clone());
    let down =
        Alarms::default().look(0, NEXT, &[Alarm::new(Kind::MemberQuarantined, "node3", "back in time")]).pop().unwrap();
    assert_eq!(shown(111, other.signed(111, question), &down), Some(down.clone()), "who looks after the nodes");
    assert_eq!(shown(110, builder.clone(), &down), None);
    let alarms =
        Alarms::default().look(0, NEXT, &[Alarm { kind: Kind::KeyExpired, ..at_margin(&["other", "release"]) }]);
    let alarm = alarms.first().unwrap();
    assert_eq!(shown(100, root.clone(), &told), Some(told.clone()));
    assert_eq!(shown(100, root, alarm).as_ref(), Some(alarm));
    assert_eq!(shown(110, builder.clone(), &told), None, "no key of its own");
    // What may be about to be taken away from somebody waits unseen by him.
    let waiting = Event { kind: Kind::ApprovalWaiting, ..alarm.clone() };
    assert_eq!(shown(110, builder.clone(), &waiting), None);
    // Nor is it when its time is over: a finding about it says which one it was.
    let proposal = Digest::from_bytes([7; 32]);
    let expired = Alarm { kind: Kind::ApprovalExpired, about: proposal.to_string(), ..at_margin(&["release"]) };
    let expired = Alarms::default().look(0, NEXT, &[expired]).pop().unwrap();
    assert_eq!(expired.details.get("proposal"), Some(&Detail::Text(proposal.to_string())));
    assert_eq!(shown(110, builder.clone(), &expired), None);
    let seen = shown(110, builder, alarm).unwrap();
    assert_eq!((seen.keys, seen.details.len()), (vec![name("release")], 0));
}

#[test]
fn a_filter_knows_the_kinds() {
    let filter =
        |kinds: &[&str]| Filter { kinds: kinds.iter().map(|kind| (*kind).to_owned()).collect(), ..Filter::default() };
    assert!(filter(&["key.*", "member.blamed"]).check().is_ok());
    let refused = filter(&["key.revokd"]).check().unwrap_err();
    assert!(refused.message.contains("key.revokd") && refused.message.contains("key.revoked"), "{refused}");
    let event = Alarms::default().look(0, NEXT, &[Alarm::new(Kind::MemberBlamed, "node3", "x")]).pop().unwrap();
    assert!(filter(&[]).takes(&event) && filter(&["member.*"]).takes(&event) && !filter(&["key.*"]).takes(&event));
    assert!(!Filter { key: Some(name("release")), ..filter(&[]) }.takes(&event));
    assert!(Filter { severity: Severity::Critical, ..filter(&[]) }.takes(&event));
}

#[test]
fn a_document_says_it_for_people_and_for_scripts() {
    let event =
        Alarms::default().look(0, NEXT, &[Alarm { kind: Kind::KeyExpired, ..at_margin(&["release"]) }]).pop().unwrap();
    let teller = Teller { cluster: cluster(), name: "prod", node: Some("node2".to_owned()) };
    let json = Document::new(&event, &teller).to_json();
    let read: serde_json::Value = serde_json::from_str(&json).unwrap();
    let field = |name: &str| read.get(name).and_then(serde_json::Value::as_str).unwrap_or_default();
    assert_eq!((field("type"), field("severity"), field("node")), ("key.expired", "critical", "node2"));
    assert_eq!(field("text"), "prod: key release: no holder to spare");
    assert_eq!(field("timestamp"), "1970-01-01T00:00:00.000Z");
    assert_eq!((field("alarm"), read.get("over")), ("key.expired", Some(&serde_json::Value::Bool(false))));
    assert_eq!(field("id"), NEXT.id(&cluster()));
}

/// The example of the specification's reference libraries: anybody who has one of them can check what is sent.
#[test]
fn a_signature_is_that_of_standard_webhooks() {
    let secret = Secret::parse("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").unwrap();
    let message =
        Message { id: "msg_p5jXN8AQM9LWM0D4loKWxJek", time_s: 1_614_265_330, body: br#"{"test": 2432232314}"# };
    assert!(message.is_signed_with(&secret, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="));
    assert!(!message.is_signed_with(&secret, "v1,h0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="));
}

#[test]
fn every_secret_and_the_node_sign() {
    let [old, new] =
        ["AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA", "BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB"].map(|text| format!("whsec_{text}"));
    let secrets = [&old, &new].map(|text| Secret::parse(text).unwrap());
    let body = b"{}".as_slice();
    let header = sign((NEXT, &cluster()), (9, body), &secrets, &identity(2));
    let id = NEXT.id(&cluster());
    let message = Message { id: &id, time_s: 9, body };
    assert!(secrets.iter().all(|secret| message.is_signed_with(secret, &header)));
    assert!(
        message.is_signed_by(&identity(2).public(), &header) && !message.is_signed_by(&identity(3).public(), &header)
    );
    for other in
        [Message { time_s: 8, ..message }, Message { body: b"{ }", ..message }, Message { id: "symbolon-1", ..message }]
    {
        assert!(!other.is_signed_by(&identity(2).public(), &header) && !other.is_signed_with(&secrets[0], &header));
    }
    for wrong in ["whsec_", "whsec_AAAA", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA", "whsec_!"] {
        assert!(Secret::parse(wrong).is_err(), "{wrong}");
    }
    assert!(!format!("{secrets:?}").contains("AAA"));
}
