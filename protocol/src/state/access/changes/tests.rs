//! Atomic changes of access through `apply`.

use rand_chacha::ChaCha20Rng;
use rand_core::{RngCore as _, SeedableRng as _};

use super::*;
use crate::base::id::{Name, RequestId};
use crate::base::identity::Identity;
use crate::command::entry::Payload;
use crate::command::membership::SEAT_ONLY;
use crate::command::request::config::Delta;
use crate::command::request::{
    Action, DataGrant, DataRole, Grant, KeyPolicy, LoginMethod, LoginRole, RequestBody, Role, SignedRequest, Tenant,
};
use crate::format::v1::outcome::Outcome;
use crate::state::cluster::members::tests::World;
use crate::state::{judge_right, records};
use crate::testing::{create_key_with, identity, name, plan};

const ROOT: u16 = 100;
const SECOND: u16 = 101;
const ANN: u16 = 110;
const BOB: u16 = 111;

fn body(world: &World, by: u16, time_ms: u64, command: impl Into<Command>) -> RequestBody<Command> {
    let mut body = RequestBody::for_test(world.genesis.cluster_id(), identity(by).public(), time_ms, command.into());
    body.request_id = RequestId::from_bytes(u128::from(world.index).to_be_bytes());
    body
}

fn ask_at(world: &mut World, by: u16, time_ms: u64, command: impl Into<Command>) -> Result<Outcome, ErrorCode> {
    let request = SignedRequest::sign_command(&body(world, by, time_ms, command), &identity(by));
    match world.order_at(time_ms, Payload::Request(request)) {
        Outcome::Refused(refusal) => Err(refusal.code),
        outcome => Ok(outcome),
    }
}

fn ask(world: &mut World, by: u16, command: impl Into<Command>) -> Result<Outcome, ErrorCode> {
    let time_ms = records::cluster(&world.tables).unwrap().time_ms;
    ask_at(world, by, time_ms, command)
}

fn state(world: &World) -> AccessState {
    access_state(&world.tables).unwrap()
}

fn planned(world: &World, edit: impl FnOnce(&mut AccessState)) -> (AtomicChange, Vec<Piece>) {
    let mut target = state(world);
    edit(&mut target);
    AtomicChange::between(&state(world), &target).unwrap()
}

fn change(world: &mut World, by: u16, edit: impl FnOnce(&mut AccessState)) -> Result<Outcome, ErrorCode> {
    let (change, pieces) = planned(world, edit);
    for piece in pieces {
        assert_eq!(ask(world, by, ConfigCommand::Upload(piece))?, Outcome::Noted);
    }
    ask(world, by, ConfigCommand::Apply(change))
}

/// A change that is not what `AtomicChange::between` makes.
fn handmade(world: &mut World, edits: Vec<Edit>) -> Result<Outcome, ErrorCode> {
    let change = AtomicChange { replaces: state(world).digest(), uploaded: Vec::new(), last: Piece { edits } };
    ask(world, ROOT, ConfigCommand::Apply(change))
}

fn grant(role: Role) -> Grant {
    Grant { role, keys: "*".to_owned() }
}

fn add(state: &mut AccessState, called: &str, number: u16, groups: &[&str]) {
    let access = ClientAccess {
        groups: groups.iter().map(|group| name(group)).collect(),
        grants: [grant(Role::Signer)].into(),
        ..ClientAccess::default()
    };
    state.clients.insert(name(called), ClientEntry { key: identity(number).public(), access });
}

fn client<'a>(state: &'a mut AccessState, called: &str) -> &'a mut ClientEntry {
    state.clients.get_mut(&name(called)).unwrap()
}

fn put(state: &mut AccessState, called: &str, text: &str) {
    state.policies.insert(name(called), text.to_owned());
}

fn login_role(called: &str, brokers: &[&str]) -> LoginRole {
    let brokers = brokers.iter().map(|broker| name(broker)).collect();
    LoginRole { brokers, ..LoginRole::new(name(called), LoginMethod::AppRole) }
}

/// Adds policies that take several pieces.
fn bulk(state: &mut AccessState, label: &str) {
    let text = format!("// {}\nforbid (principal == Client::\"nobody\", action, resource);", "x".repeat(3_000));
    (0..14).for_each(|number| put(state, &format!("{label}{number}"), &text));
}

const DUAL: &str = r#"@approval("1 of leads") forbid (principal, action in Action::"changes", resource);"#;

struct Dice(ChaCha20Rng);

impl Dice {
    fn one_in(&mut self, count: u32) -> bool {
        self.0.next_u32().is_multiple_of(count)
    }

    fn some_of<T, C: FromIterator<T>>(&mut self, items: impl IntoIterator<Item = T>) -> C {
        items.into_iter().filter(|_| self.one_in(2)).collect()
    }

    fn tenant(&mut self, state: &AccessState) -> Option<Tenant> {
        state.tenants.iter().find(|_| self.one_in(3)).cloned()
    }

    fn access(&mut self) -> ClientAccess {
        let data_grant = |role| DataGrant { role, pattern: "*".to_owned() };
        ClientAccess {
            groups: self.some_of(["red", "blue"].map(name)),
            grants: self.some_of([Role::Signer, Role::Auditor].map(grant)),
            data_grants: self.some_of([DataRole::Decrypter, DataRole::SecretReader].map(data_grant)),
            subjects: self.some_of(["ann@example.org".to_owned()]),
        }
    }

    fn state(&mut self, before: &AccessState) -> AccessState {
        let tenants = self.some_of(["acme", "shop"].map(|tenant| Tenant::new(tenant).unwrap()));
        let mut state = AccessState { tenants, ..AccessState::default() };
        for called in ["root", "second"].map(name) {
            let mut entry = before.clients.get(&called).unwrap().clone();
            entry.access = self.access();
            entry.access.grants.insert(grant(Role::Admin));
            state.clients.insert(called, entry);
        }
        for called in self.some_of::<_, Vec<Name>>(["a", "b", "c", "d", "e"].map(name)) {
            let mut seed = [0; 32];
            self.0.fill_bytes(&mut seed);
            let known = before.clients.get(&called).filter(|_| !self.one_in(4));
            let key = known.map_or(Identity::from_seed(&seed).public(), |known| known.key);
            let mut access = self.access();
            access.groups.extend(self.tenant(&state).map(|tenant| tenant.group()));
            state.clients.insert(called, ClientEntry { key, access });
        }
        for called in self.some_of::<_, Vec<&str>>(["ci", "web"]) {
            let unconfined = state.clients.iter().filter(|(_, one)| Tenant::of_groups(&one.access.groups).count() == 0);
            let mut role = login_role(called, &["root"]);
            role.brokers.extend(self.some_of::<_, Vec<Name>>(unconfined.map(|(broker, _)| broker.clone())));
            role.tenant = self.tenant(&state);
            role.grants = self.access().grants;
            state.login_roles.insert(name(called), role);
        }
        for called in self.some_of::<_, Vec<&str>>(["p", "q", "r"]) {
            let group = if self.one_in(2) { "red" } else { "blue" };
            let text = format!(r#"forbid (principal in Group::"{group}", action == Action::"sign", resource);"#);
            put(&mut state, called, &text);
        }
        state
    }
}

#[test]
fn any_state_becomes_any_other_in_one_entry() {
    let world = &mut World::new(3);
    let mut dice = Dice(ChaCha20Rng::seed_from_u64(1));
    for round in 0..150 {
        let target = dice.state(&state(world));
        let outcome = change(world, ROOT, |state| state.clone_from(&target));
        assert_eq!(outcome, Ok(Outcome::AccessChanged { name: name("access") }), "round {round}");
        assert_eq!(state(world), target, "round {round}");
    }
}

#[test]
fn a_change_needs_the_approvals_of_all_its_parts_under_the_old_rules() {
    const VERBS: [&str; 8] = [
        "add client",
        "remove client",
        "add to group",
        "remove from group",
        "put policy",
        "remove policy",
        "add tenant",
        "remove tenant",
    ];
    let world = &mut World::new(3);
    let groups = VERBS.map(|verb| verb.replace(' ', "-"));
    let acme = Tenant::new("acme").unwrap();
    change(world, ROOT, |state| {
        add(state, "ann", ANN, &groups.each_ref().map(String::as_str));
        add(state, "bob", BOB, &["symbolon/tenant/acme"]);
        state.tenants.extend([acme.clone(), Tenant::new("empty").unwrap()]);
        state.login_roles.insert(name("ci"), login_role("ci", &["root"]));
        for (verb, group) in VERBS.iter().zip(&groups) {
            let text =
                format!(r#"@approval("1 of {group}") forbid (principal, action == Action::"{verb}", resource);"#);
            put(state, group, &text);
        }
    })
    .unwrap();
    let root = records::client_of(&world.tables, &identity(ROOT).public()).unwrap().unwrap();
    let needs = |edit: &dyn Fn(&mut AccessState)| {
        let body = body(world, ROOT, 1_000, ConfigCommand::Apply(planned(world, edit).0));
        let request = SignedRequest::sign_command(&body, &identity(ROOT)).verify_command(&body.cluster).unwrap();
        let approvals = judge_right(&world.tables, &root, &request).unwrap().unwrap();
        let groups = BTreeSet::from_iter(approvals.iter().map(|approval| approval.group.to_string()));
        Vec::from_iter(groups).join(" ")
    };
    assert_eq!(needs(&|state| add(state, "new", 120, &[])), "add-client");
    assert_eq!(needs(&|state| add(state, "new", 120, &["red"])), "add-client add-to-group");
    assert_eq!(needs(&|state| _ = state.clients.remove(&name("bob"))), "remove-client");
    assert_eq!(needs(&|state| client(state, "bob").access.grants.clear()), "remove-client");
    assert_eq!(needs(&|state| client(state, "ann").access.groups.clear()), "remove-from-group");
    assert_eq!(needs(&|state| _ = client(state, "ann").access.subjects.insert("a".to_owned())), "add-to-group");
    assert_eq!(
        needs(&|state| client(state, "bob").key = identity(121).public()),
        "add-client add-to-group remove-client"
    );
    assert_eq!(
        needs(&|state| client(state, "bob").access.groups.clear()),
        "add-client remove-client remove-from-group",
        "outside its tenant, its role is a new one"
    );
    assert_eq!(needs(&|state| state.login_roles.clear()), "remove-client");
    assert_eq!(
        needs(&|state| state.login_roles.values_mut().for_each(|role| role.tenant = Some(acme.clone()))),
        "add-client add-to-group"
    );
    assert_eq!(
        needs(&|state| state.tenants = [acme.clone(), Tenant::new("shop").unwrap()].into()),
        "add-tenant remove-tenant"
    );
    assert_eq!(needs(&|state| put(state, "put-policy", DUAL)), "put-policy");
    // Removing a rule does not waive it for the rest of the change.
    let unbind = |state: &mut AccessState| {
        state.policies.remove(&name("add-client"));
        add(state, "new", 120, &[]);
    };
    assert_eq!(needs(&unbind), "add-client remove-policy");
}

#[test]
fn one_forbidden_part_refuses_the_whole() {
    let world = &mut World::new(3);
    let desk = r#"permit (principal == Client::"ann", action == Action::"add client", resource);"#;
    change(world, ROOT, |state| {
        add(state, "ann", ANN, &[]);
        put(state, "desk", desk);
    })
    .unwrap();
    let before = state(world);
    assert_eq!(change(world, ANN, |state| add(state, "bob", BOB, &["red"])), Err(ErrorCode::PermissionDenied));
    assert_eq!(change(world, ANN, |state| bulk(state, "p")), Err(ErrorCode::PermissionDenied));
    assert!(world.tables.scan(schema::ACCESS_PIECES, b"", 1).unwrap().is_empty());

    // Nor does somebody else's upload lend its rights.
    let (mut mixed, pieces) = planned(world, |state| bulk(state, "p"));
    pieces.into_iter().for_each(|piece| _ = ask(world, ROOT, ConfigCommand::Upload(piece)).unwrap());
    mixed.last = planned(world, |state| add(state, "bob", BOB, &[])).0.last;
    assert_eq!(ask(world, ANN, ConfigCommand::Apply(mixed)), Err(ErrorCode::PermissionDenied));
    assert_eq!(state(world), before);
    change(world, ANN, |state| add(state, "bob", BOB, &[])).unwrap();
}

#[test]
fn only_the_result_is_checked_for_a_lockout() {
    let only = |group| {
        format!(
            r#"forbid (principal, action in Action::"rules", resource) unless {{ principal in Group::"{group}" }};"#
        )
    };
    let hand_to = |state: &mut AccessState, group| {
        client(state, "root").access.groups = [name(group)].into();
        put(state, "keepers", &only(group));
    };
    let world = &mut World::new(3);
    change(world, ROOT, |state| hand_to(state, "old")).unwrap();
    change(world, ROOT, |state| hand_to(state, "new")).unwrap();
    let before = state(world);
    let lock_out = |state: &mut AccessState| {
        add(state, "ann", ANN, &[]);
        put(state, "keepers", &only("nobody"));
    };
    assert_eq!(change(world, ROOT, lock_out), Err(ErrorCode::LastAdministrator));
    assert_eq!(state(world), before);
}

#[test]
fn a_change_of_another_state_is_refused_also_at_its_last_approval() {
    let world = &mut World::new(3);
    let (stale, _) = planned(world, |state| add(state, "bob", BOB, &[]));
    change(world, ROOT, |state| {
        add(state, "ann", ANN, &["leads"]);
        put(state, "dual", DUAL);
    })
    .unwrap();
    assert_eq!(ask(world, ROOT, ConfigCommand::Apply(stale)), Err(ErrorCode::WrongState));

    let [first, second] = [("bob", BOB), ("eve", 112)].map(|(called, number)| {
        match change(world, ROOT, |state| add(state, called, number, &[])).unwrap() {
            Outcome::Waiting { proposal } => Action::Approve { proposal },
            other => unreachable!("{other:?}"),
        }
    });
    assert_eq!(ask(world, SECOND, first.clone()), Err(ErrorCode::PermissionDenied));
    ask(world, ANN, first).unwrap();
    assert_eq!(ask(world, ANN, second), Err(ErrorCode::WrongState));
    assert_eq!(Vec::from_iter(state(world).clients.into_keys()), ["ann", "bob", "root", "second"].map(name));
}

#[test]
fn the_edits_must_be_the_true_and_whole_difference() {
    let world = &mut World::new(3);
    change(world, ROOT, |state| {
        add(state, "ann", ANN, &[]);
        put(state, "p", r#"forbid (principal == Client::"ann", action, resource);"#);
        state.login_roles.insert(name("ci"), login_role("ci", &["ann", "root"]));
    })
    .unwrap();
    let before = state(world);
    let ann = before.clients.get(&name("ann")).cloned();
    let thief = ann.clone().map(|ann| ClientEntry { key: identity(120).public(), ..ann });
    let heir = ann.clone().map(|ann| ClientEntry { key: identity(121).public(), ..ann });
    let edit = |before, after| Edit::Client(Delta { name: name("ann"), before, after });
    let harmless = Some(r#"forbid (principal == Client::"eve", action, resource);"#.to_owned());
    for (what, edits) in [
        ("a replacement as an addition", vec![Edit::Policy(Delta { name: name("p"), before: None, after: harmless })]),
        ("two edits of one client", vec![edit(ann.clone(), thief.clone()), edit(thief, heir)]),
        ("a login role that silently loses a broker", vec![edit(ann.clone(), None)]),
        ("no difference", vec![edit(ann.clone(), ann)]),
        ("no edit", Vec::new()),
    ] {
        assert_eq!(handmade(world, edits), Err(ErrorCode::InvalidArgument), "{what}");
        assert_eq!(state(world), before, "{what}");
    }
}

#[test]
fn no_edit_touches_the_membership() {
    let world = &mut World::new(3);
    change(world, ROOT, |state| add(state, "ann", ANN, &[])).unwrap();
    let before = state(world);
    let edits: [&dyn Fn(&mut AccessState); 4] = [
        &|state| _ = client(state, "ann").access.grants.insert(grant(Role::Operator)),
        &|state| client(state, "second").access.grants.clear(),
        &|state| client(state, "second").key = identity(120).public(),
        &|state| _ = state.clients.remove(&name("second")),
    ];
    for edit in edits {
        let mut target = before.clone();
        edit(&mut target);
        assert_eq!(handmade(world, before.edits_to(&target)), Err(ErrorCode::InvalidArgument));
    }
    let mut moves_seat = body(world, ROOT, 1_000, ConfigCommand::Apply(planned(world, |s| add(s, "bob", BOB, &[])).0));
    moves_seat.context.insert(SEAT_ONLY.to_owned(), String::new());
    let refusal = world.submit(SignedRequest::sign_command(&moves_seat, &identity(ROOT))).unwrap_err();
    assert_eq!((refusal.code, state(world)), (ErrorCode::InvalidArgument, before));
}

#[test]
fn the_pieces_of_a_proposal_are_kept_for_its_approvers() {
    let world = &mut World::new(3);
    change(world, ROOT, |state| {
        add(state, "ann", ANN, &["leads"]);
        add(state, "bob", BOB, &[]);
        put(state, "dual", DUAL);
    })
    .unwrap();
    let (abandoned, unused) = planned(world, |state| bulk(state, "q"));
    unused.into_iter().for_each(|piece| _ = ask(world, ROOT, ConfigCommand::Upload(piece)).unwrap());
    let (_, pieces) = planned(world, |state| bulk(state, "p"));
    let Ok(Outcome::Waiting { proposal }) = change(world, ROOT, |state| bulk(state, "p")) else { unreachable!() };

    let later = planned(world, |state| add(state, "eve", 112, &[])).0.last;
    ask_at(world, ROOT, 1_000 + limits::ACCESS_PIECE_MS, ConfigCommand::Upload(later)).unwrap();
    assert_eq!(ask(world, ROOT, ConfigCommand::Apply(abandoned)), Err(ErrorCode::NotFound));

    let shown = |number| {
        let client = records::client_of(&world.tables, &identity(number).public()).unwrap().unwrap();
        let body = body(world, number, 1_000, ConfigCommand::ShowPieces(proposal));
        let answer = Query { client: &client, body: &body, now_ms: 1_000 }.answer(&world.tables).unwrap();
        answer.map(|bytes| decode::<Vec<Piece>>(&bytes).unwrap()).map_err(|refusal| refusal.code)
    };
    assert_eq!(pieces.len(), 2);
    assert_eq!((shown(ANN), shown(BOB)), (Ok(pieces), Err(ErrorCode::NotFound)));
    ask(world, ANN, Action::Approve { proposal }).unwrap();
    assert_eq!(state(world).policies.len(), 15);
}

#[test]
fn the_configuration_shows_nothing_that_a_policy_hides() {
    let world = &mut World::new(3);
    world.ask(create_key_with("hidden", plan(2, 3), KeyPolicy::default(), None));
    let mut is_shown = |forbidden: &str| {
        let text = format!(r#"forbid (principal == Client::"second", {forbidden});"#);
        change(world, ROOT, |state| put(state, "hide", &text)).unwrap();
        let client = records::client_of(&world.tables, &identity(SECOND).public()).unwrap().unwrap();
        let body = body(world, SECOND, 1_000, ConfigCommand::ShowKeys { after: None });
        let request = SignedRequest::sign_command(&body, &identity(SECOND)).verify_command(&body.cluster).unwrap();
        judge_right(&world.tables, &client, &request).unwrap().is_ok()
            && Query { client: &client, body: &body, now_ms: 1_000 }.answer(&world.tables).unwrap().is_ok()
    };
    assert!(is_shown(r#"action == Action::"sign", resource"#));
    assert!(!is_shown(r#"action, resource == Key::"hidden""#));
    for verb in ["list clients", "list groups", "list policies", "list keys", "list classes", "show backups", "status"]
    {
        assert!(!is_shown(&format!(r#"action == Action::"{verb}", resource"#)), "{verb}");
    }
}

#[test]
fn one_client_cannot_fill_the_store_or_name_a_piece_twice() {
    let world = &mut World::new(3);
    let piece = |world: &World, number: usize| planned(world, |state| put(state, &format!("p{number}"), DUAL)).0.last;
    let share = limits::STORED_ACCESS_PIECES / 2;
    for number in 0..share {
        ask(world, ROOT, ConfigCommand::Upload(piece(world, number))).unwrap();
    }
    let one_more = ConfigCommand::Upload(piece(world, share));
    assert_eq!(ask(world, ROOT, one_more.clone()), Err(ErrorCode::TooLarge));
    assert_eq!(ask(world, SECOND, one_more), Ok(Outcome::Noted));

    let uploaded = vec![piece(world, 0).digest(); 2];
    let twice = AtomicChange { replaces: state(world).digest(), uploaded, last: piece(world, 1) };
    assert!(Command::from(ConfigCommand::Apply(twice)).check().is_err_and(|refusal| refusal.message.contains("twice")));
}

#[test]
fn version_3_refuses_it_as_its_release_does() {
    let world = &mut World::at(3, 3);
    assert_eq!(change(world, ROOT, |state| bulk(state, "p")), Err(ErrorCode::TooLarge));
    assert_eq!(change(world, ROOT, |state| add(state, "ann", ANN, &[])), Err(ErrorCode::InvalidArgument));
}
