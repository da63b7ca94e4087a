//! Another rule for what a key signs takes a right away, until there is another one.

use super::*;
use crate::base::id::KeyId;
use crate::base::table::Overlay;
use crate::base::wire::decode;
use crate::command::entry::{Entry, LogEntry, Payload};
use crate::command::request::{Action, KeyPolicy, RequestBody, SignedRequest};
use crate::format::v1::outcome::Outcome;
use crate::format::v1::payload::ContentRule;
use crate::holder::fresh::Placed;
use crate::model::payload::{Pattern, Sshsig};
use crate::state::apply;
use crate::state::cluster::members::tests::World as Members;
use crate::testing::{create_key, plan};

fn create(world: &mut Members) -> KeyId {
    let outcome = world.ask(create_key("git", plan(2, 3)));
    let Outcome::Generating { key, .. } = outcome else { unreachable!("{outcome:?}") };
    key
}

/// A request of an administrator that the key signs this from now on.
fn signs(world: &mut Members, key: KeyId, content: ContentRule) -> SignedRequest {
    let policy = KeyPolicy { content, ..KeyPolicy::default() };
    let request = world.signed(100, Action::SetKeyPolicy { policy });
    let body = RequestBody { key: Some(key), ..decode(&request.body.0).unwrap() };
    SignedRequest::sign(&body, &identity(100))
}

/// The place of a request, were it ordered at this index.
fn place(world: &Members, index: u64, request: &SignedRequest) -> Option<Placed> {
    let entry = encode(&Entry { time_ms: 1_000, payload: Payload::Request(request.clone()) });
    let mut overlay = Overlay::new(&world.tables);
    let outcome = apply(&mut overlay, &world.genesis, index, LogEntry::Normal(&entry)).unwrap().outcome;
    assert!(matches!(outcome, Outcome::PolicyChanged { .. }), "{outcome:?}");
    let writes = overlay.into_writes();
    Placed::of(&world.genesis.cluster_id(), &world.tables, index, &entry, &outcome, &writes).unwrap()
}

#[test]
fn a_rule_has_a_place_until_there_is_another() {
    let mut world = Members::new(3);
    let key = create(&mut world);
    let namespaces = [Pattern::new("git").unwrap()].into();
    let any = ContentRule::Raw;
    let git = ContentRule::Sshsig(Sshsig { namespaces });
    let [open, tight, open_again] = [any.clone(), git, any].map(|content| signs(&mut world, key, content));
    let (index, ..) = world.place(&tight);
    assert!(place(&world, index + 1, &tight).is_some(), "said again");
    assert!(place(&world, index + 1, &open).is_some(), "any policy may take something away");
    world.order(Payload::Request(open_again));
    assert_eq!(place(&world, index + 2, &tight), None, "by now the key signs anything");
}
