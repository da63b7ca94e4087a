//! The table of action properties against the Cedar schema and roles.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::base::id::{Digest, OperationId, RequestId};
use crate::base::identity::committing::{CommittingKey, reproducible_identity};
use crate::base::wire::{WireError, decode};
use crate::command::event_filter::Filter;
use crate::command::query::Question;
use crate::command::request::approval::Replacement;
use crate::command::request::pki::{PkiCommand, PkiOperation};
use crate::command::request::properties::{Effect, Properties};
use crate::command::request::strict::StrictCommand;
use crate::command::request::{CredentialKind, Grant, KeyPolicy, Path, Planned, Role, TimeCommand, UsageCommand};
use crate::format::v1::genesis::MemberRole;
use crate::format::v5::switch::Switch;
use crate::model::class::KeyClass;
use crate::state::access::policy::{check, is_about_key};
use crate::state::cluster::members::tests::{World, add, appoint, remove, replace, store};
use crate::testing::{create_key, identity, member, name, node, plan};

/// The key that exists.
const KEY: &str = "team/one";

/// At least one for each row of the table.
pub(crate) fn commands() -> Vec<Command> {
    let mut commands: Vec<Command> = Vec::new();
    commands.extend(crate::api::backup::tests::commands());
    commands.extend(crate::schemes::evaluate::tests::commands());
    commands.extend(crate::schemes::evaluate::tests::evaluations());
    commands.extend(actions().into_iter().map(Command::Action));
    let end = crate::format::v1::anchor::Anchor::sign(
        &identity(1),
        &crate::testing::CLUSTER,
        node(1),
        (1, crate::command::usage::NO_RECORD),
    );
    commands.extend([UsageCommand::Read { from: 0, limit: 1 }, UsageCommand::Trim(end)].map(Command::Usage));
    commands.push(UsageCommand::Search { from: 0, filter: Box::default() }.into());
    commands.push(UsageCommand::Identify { identities: [].into(), keys: [].into() }.into());
    let set = TimeCommand::Set { time_ms: 1, state_ms: 1, sequence: 0 };
    commands.extend([TimeCommand::Show, set].map(Command::Time));
    let replacement =
        Replacement { old: node(1), id: node(4), member: member(4, MemberRole::Voter), store: store(4), lost: false };
    let justify = ApprovalCommand::Justify { proposal: Digest::from_bytes([3; 32]), text: "why".to_owned() };
    let accompanying = [justify, ApprovalCommand::ListDetails, ApprovalCommand::PlanReplacement(replacement)];
    commands.extend(accompanying.map(Command::Approval));
    let opening = CommittingKey::of(&reproducible_identity(&[2; 32])).unwrap().opening().clone();
    let switch = Switch::default();
    let digest = Digest::from_bytes([3; 32]);
    let strict = [
        StrictCommand::Declare(Box::new(opening)),
        StrictCommand::Show,
        StrictCommand::Switch(switch),
        StrictCommand::AttestDealings { backup: digest, sets: Vec::new() },
        StrictCommand::AttestHistory { size: 1, root: digest },
    ];
    commands.extend(strict.map(Command::Strict));
    commands.extend(tenancy());
    commands.extend(crate::state::keys::import::tests::commands(KEY));
    commands
}

fn tenancy() -> Vec<Command> {
    use crate::command::request::*;
    let tenant = Tenant::new("acme").unwrap();
    let role = name("ci");
    let key = identity(120).public();
    let subject = "job".to_owned();
    let digest = Digest::from_bytes([3; 32]);
    vec![
        TenantCommand::Add(tenant.clone()).into(),
        TenantCommand::Remove(tenant.clone()).into(),
        TenantCommand::List.into(),
        config::ConfigCommand::Show.into(),
        delegation::DelegationCommand { owner: name("app"), operation: delegation::Delegation::ListTokens(None) }
            .into(),
        delegation::DelegationCommand { owner: name("app"), operation: delegation::Delegation::RevokeToken(key) }
            .into(),
        config::ConfigCommand::ShowPieces(digest).into(),
        ClientCommand::SetIdentity { name: name("app"), key, overlap_ms: 0 }.into(),
        ClientCommand::RemoveGrants { name: name("app"), grants: [].into(), data_grants: [].into() }.into(),
        ClientCommand::ListUsers(name(KEY)).into(),
        ClientCommand::ShowOverlap(name("app")).into(),
        ClientCommand::Suspend(name("app")).into(),
        ClientCommand::Resume([name("app")].into()).into(),
        ClientCommand::ListSuspended.into(),
        ClientCommand::ListRemoved(None).into(),
        ClientCommand::Identify([key].into()).into(),
        SigningCommand::SetEarlier(None).into(),
        SigningCommand::ShowEarlier.into(),
        SigningCommand::LiftBans(node(1)).into(),
        TenantCommand::AddClient { name: name("app"), key, tenant }.into(),
        LoginCommand::PutRole { role: LoginRole::new(role.clone(), LoginMethod::AppRole), replace: false }.into(),
        LoginCommand::RemoveRole(role.clone()).into(),
        LoginCommand::SetSecretId { role: role.clone(), subject: subject.clone(), hash: Some(digest) }.into(),
        LoginCommand::ShowRole(role.clone()).into(),
        LoginCommand::AddBroker { name: name("app"), key }.into(),
        LoginCommand::SetSubjects { client: name("app"), subjects: [].into() }.into(),
        LoginCommand::AssignBroker { role: role.clone(), client: name("app") }.into(),
        LoginCommand::ShowSubjects(name("app")).into(),
        SessionCommand::Open {
            role: role.clone(),
            checked: digest,
            sessions: vec![crate::command::request::NewSession::new(&subject, SessionKey::of(&identity(120)))],
        }
        .into(),
        SessionCommand::Revoke(SessionSelector::Role(role)).into(),
        SessionCommand::List { role: None, after: None }.into(),
        SessionCommand::ShowOwn.into(),
        MountCommand::Remove(name("team/kv"), Engine::Kv).into(),
        MountCommand::Remove(name("team/kv"), Engine::Transit).into(),
        MountCommand::Remove(name("team/kv"), Engine::Pki).into(),
        MountCommand::Remove(name("team/kv"), Engine::Database).into(),
        LeaseCommand::Close(name("team/kv"), [].into()).into(),
        LeaseCommand::Show(name("team/kv"), [].into()).into(),
        pki(PkiOperation::RemoveKey(name(KEY))),
        pki(PkiOperation::Store(Vec::new())),
        pki(PkiOperation::Forget { before_s: 1 }),
        pki(PkiOperation::ShowKeys),
        pki(PkiOperation::Show(vec![1].into())),
        pki(PkiOperation::CountExpiring { before_s: 1 }),
    ]
}

fn pki(operation: PkiOperation) -> Command {
    PkiCommand { mount: name("team/kv"), operation }.into()
}

fn actions() -> Vec<Action> {
    let after = String::new();
    let limit = 10;
    let grant = Grant { role: Role::Auditor, keys: "*".to_owned() };
    let digest = Digest::from_bytes([3; 32]);
    vec![
        create_key(KEY, plan(2, 3)),
        Action::RotateKey { plan: plan(2, 3), expires_ms: None },
        Action::SuspendKey,
        Action::ResumeKey,
        Action::RevokeKey { reason: "lost".to_owned() },
        Action::DestroyKey { confirm: name(KEY), wait_ms: 0 },
        Action::CancelDestroyKey,
        Action::Sign,
        Action::AllowSignatures,
        Action::ShowKey { name: name(KEY) },
        Action::ShowCeremony { name: name(KEY) },
        Action::ListKeys { after: after.clone(), limit, tags: BTreeMap::new() },
        Action::Status,
        Action::Explain { request: RequestId::from_bytes([1; 16]) },
        Action::AddClient { name: name("new"), key: identity(120).public(), grant },
        Action::RemoveClient { name: name("second") },
        Action::ListClients { after, limit },
        Action::UpgradeCluster { to: 2 },
        Action::RefreshKey { absent: Vec::new() },
        Action::ReshareKey { plan: plan(2, 3), absent: Vec::new() },
        Action::SetKeyPolicy { policy: KeyPolicy::default() },
        Action::SetKeyPolicy { policy: KeyPolicy { rotate_every_ms: Some(90_000), ..KeyPolicy::default() } },
        Action::ScheduleKey { at_ms: 1, planned: Planned::Rotate },
        Action::CancelSchedule { number: 1 },
        Action::ListOperations { after: OperationId::from_bytes([1; 32]).as_bytes().to_vec(), limit },
        add(4, MemberRole::Learner),
        remove(1),
        replace(1, 4),
        Action::MoveMember { id: node(1), peer_address: "a:1".to_owned(), client_address: "a:2".to_owned() },
        Action::ListMembers { after_version: 0 },
        Action::Doctor,
        Action::PutPolicy { name: name("rule"), text: String::new() },
        Action::RemovePolicy { name: name("rule") },
        Action::AddToGroup { group: name("group"), clients: BTreeSet::new() },
        Action::RemoveFromGroup { group: name("group"), clients: BTreeSet::new() },
        Action::AddCredential { client: name("second"), key: identity(120).public(), kind: CredentialKind::File },
        Action::RemoveCredential { client: name("second"), key: identity(120).public() },
        Action::Audit(Question::Revocations),
        Action::Audit(Question::Place { size: 0 }),
        Action::ShowBlame { accused: node(1), number: None },
        Action::ListProposals,
        Action::ReadEvents { after: None, limit, filter: Filter::default() },
        Action::ListPolicies,
        Action::ListGroups { after: String::new(), limit },
        Action::CheckPolicy { client: name("client"), action: "sign".to_owned(), key: None, at_ms: None },
        Action::SetClass { class: KeyClass::Api, rules: None },
        Action::ListClasses,
        Action::ScheduleKey { at_ms: 1, planned: Planned::Refresh },
        appoint("new", 120),
        Action::RemoveClient { name: name("nobody") },
        Action::Approve { proposal: digest },
        Action::Reject { proposal: digest },
        Action::Withdraw { proposal: digest },
        Action::AttestCeremony { node: node(1), check: digest, release: String::new() },
        Action::CloseCeremony { record: digest },
    ]
}

/// What is decided for a client with these grants.
fn decided(world: &World, id: KeyId, grants: &[Grant], action: Command) -> Result<(), ErrorCode> {
    let grants: BTreeSet<Grant> = grants.iter().cloned().collect();
    let name = name("client");
    let key = identity(110).public();
    let credentials = [].into();
    let client = ClientRecord { name, key, grants, added_ms: 0, credentials };
    let body = RequestBody { key: Some(id), ..RequestBody::for_test(world.genesis.cluster_id(), key, 0, action) };
    decide_right(&world.tables, &client, &VerifiedRequest::for_test(body)).unwrap().map_err(|refusal| refusal.code)
}

/// A cluster with that key.
fn with_key() -> (World, KeyId) {
    let mut world = World::new(3);
    let request = world.signed(100, create_key(KEY, plan(2, 3)));
    let key = request.verify(&world.genesis.cluster_id()).unwrap().key_id();
    world.order(crate::command::entry::Payload::Request(request));
    (world, key)
}

#[test]
fn every_action_is_tested() {
    let tested: BTreeSet<u8> = commands().iter().filter_map(|action| encode(action).get(1).copied()).collect();
    let all = (0..=u8::MAX).filter(|tag| !matches!(decode::<Command>(&[1, *tag]), Err(WireError::Invalid(_))));
    assert_eq!(tested, all.collect());
}

#[test]
fn the_roles_grant_exactly_what_the_table_says() {
    let (world, key) = with_key();
    let grants = |role: Role| ["*", "team/*", KEY, "other", "team"].map(|keys| Grant { role, keys: keys.to_owned() });
    let all: Vec<Grant> = Role::ALL.into_iter().flat_map(grants).collect();
    let pairs = all.iter().flat_map(|one| {
        all.iter().filter(move |other| one <= *other).map(move |other| vec![one.clone(), other.clone()])
    });
    let sets: Vec<Vec<Grant>> = pairs.chain([Vec::new()]).collect();
    // Evaluations need a key with shares; their roles are tested with them.
    for action in commands().into_iter().filter(|command| !matches!(command, Command::Evaluate(_))) {
        let Properties { name: action_name, about, access, .. } = action.properties();
        let covers = |grant: &Grant| match about {
            About::KeyId | About::KeyName => grant.covers(&name(KEY)),
            About::Mount => grant.covers(&name("team/kv/mount")),
            About::Secret => grant.keys == "*",
            About::Members | About::Cluster => grant.keys == "*",
        };
        for grants in &sets {
            let gives = |roles: &[Role], grant: &Grant| {
                grant.role == Role::Admin || (roles.contains(&grant.role) && covers(grant))
            };
            let expected = match access {
                Access::Roles(roles) | Access::DataRoles(roles, _)
                    if !grants.iter().any(|grant| gives(roles, grant)) =>
                {
                    Err(ErrorCode::PermissionDenied)
                }
                Access::Administrator if !grants.iter().any(|grant| gives(&[], grant)) => {
                    Err(ErrorCode::PermissionDenied)
                }
                Access::Roles(_) | Access::DataRoles(..) | Access::Anybody | Access::Always | Access::Administrator => {
                    Ok(())
                }
                Access::Session | Access::Owner => Err(ErrorCode::PermissionDenied),
                Access::Proposal | Access::Ceremony => Err(ErrorCode::NotFound),
            };
            assert_eq!(decided(&world, key, grants, action.clone()), expected, "{action_name} with {grants:?}");
        }
    }
}

#[test]
fn the_schema_agrees_with_the_table() {
    let (world, _) = with_key();
    for action in commands() {
        let Properties { path, about, access, .. } = action.properties();
        let verb = verb(&world.tables, &action).unwrap();
        let has_policies = matches!(access, Access::Roles(_) | Access::DataRoles(..) | Access::Anybody);
        assert_eq!(
            is_about_key(verb),
            (has_policies || verb == "open session")
                .then_some(matches!(about, About::KeyId | About::KeyName | About::Secret | About::Mount)),
            "{verb}"
        );
        let waits = format!(r#"@approval("1 of x") forbid (principal, action == Action::"{verb}", resource);"#);
        // A declaration only records what anybody can verify, and is decided as a read.
        let is_read = path == Path::Read || matches!(action, Command::Strict(StrictCommand::Declare(_)));
        assert_eq!(check(&waits).unwrap().is_ok(), has_policies && !is_read, "only reads cannot wait: {verb}");
    }
}

#[test]
fn every_use_of_a_master_key_needs_a_custodian() {
    let admin = Asker {
        name: name("root"),
        groups: [].into(),
        grants: [Grant { role: Role::Admin, keys: "*".to_owned() }].into(),
    };
    let master = Subject::Key(KeyFacts { class: Some(KeyClass::Master), ..KeyFacts::missing(name(KEY)) });
    let policies = Policies::read(&[]).unwrap();
    for Properties { verb, path, effect, .. } in commands().iter().map(Command::properties) {
        assert!(path != Path::Direct || effect == Effect::Uses, "holders contribute only to a use: {verb}");
        if matches!(effect, Effect::Uses | Effect::PlansUse) {
            let decision = policies.case(&admin, verb, &master).unwrap().always(true).unwrap();
            assert_eq!(decision.approvals, [Approval::parse("1 of custodians").unwrap()].into(), "{verb}");
        }
    }
}
