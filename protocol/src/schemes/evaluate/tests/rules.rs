//! What holders authorise: rights, contexts, key states, time locks and approvals.

use ErrorCode::{
    ApprovalNeeded, InvalidArgument, NotFresh, PermissionDenied, TooLarge, VerificationFailed, WrongState,
};

use super::*;
use crate::state::records::VersionRecord;

fn revoke() -> Action {
    Action::RevokeKey { reason: "test".to_owned() }
}

#[test]
fn the_right_to_encrypt_opens_nothing() {
    let mut cluster = Cluster::new();
    let key = cluster.create("data", KeyPurpose::Encrypt);
    let encrypter = cluster.grant(110, DataRole::Encrypter, "data");
    let ciphertext = cluster.encrypt(encrypter, key, "a", 0).unwrap();
    assert_eq!(cluster.decrypt(encrypter, &ciphertext, "a"), Err(PermissionDenied));

    // The same label again gets another nonce, and an item with a nonce is not taken.
    let existing = ciphertext.header.item(context("a"));
    let again = cluster.evaluate(
        encrypter,
        (key, None),
        Operation::Encrypt,
        vec![Item::New(existing.label().unwrap().clone())],
    );
    assert!(ciphertext.clone().unwrap_seed(&again.unwrap().output()).is_err());
    let session = Session::new(Operation::Decrypt, vec![existing], &mut cluster.rng).unwrap();
    let mut body = cluster.request(encrypter, (key, None), &session);
    let Command::Evaluate(EvaluateCommand::Run { operation, .. }) = &mut body.action else { unreachable!() };
    *operation = Operation::Encrypt;
    assert_eq!(cluster.answer(encrypter, &body, session).err().unwrap().code, InvalidArgument);
}

#[test]
fn each_role_permits_what_the_table_says_and_only_where_it_is_granted() {
    use crate::command::request::properties::Access;
    use crate::state::access::policy::{Asker, Circumstances, KeyFacts, Policies, Subject};

    let policies = Policies::read(&[]).unwrap();
    let key = Subject::Key(KeyFacts::missing(name("key")));
    let asker = Asker { name: name("client"), groups: [].into(), grants: [].into() };
    for command in evaluations().into_iter().chain(commands()) {
        let body = Cluster::new().body(ROOT, None, command.clone());
        let Access::DataRoles(_, roles) = command.properties().access else { continue };
        for role in DataRole::ALL {
            let case = policies.case_with((&asker, &[role].into()), command.properties().verb, &key).unwrap();
            assert_eq!(
                case.decide_at(&Circumstances::of(&body, 0), Some("a")).permitted,
                roles.contains(&role),
                "{command:?} {role}"
            );
        }
    }
    let mut cluster = Cluster::new();
    let key = cluster.create("data", KeyPurpose::Encrypt);
    let elsewhere = cluster.grant(110, DataRole::Encrypter, "other*");
    cluster.grant(110, DataRole::SecretWriter, "*");
    assert_eq!(cluster.encrypt(elsewhere, key, "a", 0), Err(PermissionDenied));
}

#[test]
fn a_key_serves_its_purpose_only() {
    let mut cluster = Cluster::new();
    let keys = [KeyPurpose::Encrypt, KeyPurpose::Derive, KeyPurpose::Agree]
        .map(|purpose| cluster.create(purpose.name(), purpose));
    let new = Seed::generate(&mut cluster.rng).encrypt(b"").unwrap().item(context(""), 0);
    let mut base = [0; 32];
    base[0] = 9;
    for key in keys {
        for (operation, item) in [
            (Operation::Encrypt, new.clone()),
            (Operation::Mac, Item::Value(base)),
            (Operation::Agree, Item::Value(base)),
        ] {
            let expected = if operation.purpose() == key.purpose() { Ok(()) } else { Err(WrongState) };
            assert_eq!(cluster.evaluate(ROOT, (key, None), operation, vec![item]).map(drop), expected);
        }
        let sign = cluster.body(ROOT, Some(key), Action::Sign).narrow().unwrap();
        let standing =
            crate::state::access::signing::Standing::of(&cluster.world.tables, &VerifiedRequest::for_test(sign));
        assert_eq!(standing.unwrap().unwrap_err().code, WrongState);
    }
    cluster.policy(r#"forbid (principal, action, resource is Key) when { resource.purpose == "agree" };"#);
    let action = create_key_with("more", plan(2, 3), KeyPolicy::default(), None);
    assert_eq!(
        cluster.ask(ROOT, None, KeyCommand::Create { purpose: KeyPurpose::Agree, action }),
        Err(PermissionDenied)
    );
    assert_eq!(cluster.ask(ROOT, Some(keys[2]), Action::SuspendKey), Err(PermissionDenied));
    let policy = KeyPolicy { uses: Some(1), ..KeyPolicy::default() };
    assert_eq!(cluster.ask(ROOT, Some(keys[1]), Action::SetKeyPolicy { policy }), Err(InvalidArgument));
}

#[test]
fn a_forbid_sees_the_context_of_each_item_although_the_log_does_not() {
    let mut cluster = Cluster::new();
    let key = cluster.create("data", KeyPurpose::Encrypt);
    let [a, b, c] =
        ["a", "b", "c"].map(|tenant| cluster.encrypt(ROOT, key, tenant, 0).unwrap().header.item(context(tenant)));
    cluster.policy(
        r#"forbid (principal, action == Action::"decrypt", resource)
           when { context.request.hasTag("tenant") && context.request.getTag("tenant") == "b" };"#,
    );
    let refusal = |second| {
        cluster.evaluate(ROOT, (key, Some(KeyVersion::FIRST)), Operation::Decrypt, vec![a.clone(), second]).err()
    };
    assert_eq!([b, c].map(refusal), [Some(PermissionDenied), None]);
}

#[test]
fn policies_see_the_context_that_the_ciphertext_is_bound_to() {
    let mut cluster = Cluster::new();
    let key = cluster.create("data", KeyPurpose::Encrypt);
    let [own, other] = ["a", "b"].map(|tenant| cluster.encrypt(ROOT, key, tenant, 0).unwrap());
    let client = cluster.grant(110, DataRole::Deriver, "none");
    // A permit that was written for the actions of version 1 grants no later one.
    cluster.policy(r#"permit (principal == Client::"c110", action, resource);"#);
    assert_eq!(cluster.decrypt(client, &own, "a"), Err(PermissionDenied));
    cluster.policy(
        r#"permit (principal, action == Action::"decrypt", resource)
           when { context.request.hasTag("tenant") && context.request.getTag("tenant") == "a" };"#,
    );
    assert_eq!(cluster.decrypt(client, &own, "a"), Ok(()));
    assert_eq!(
        [cluster.decrypt(client, &other, "b"), cluster.decrypt(client, &other, "a")],
        [Err(PermissionDenied), Err(VerificationFailed)]
    );

    let target = (key, Some(KeyVersion::FIRST));
    let items = vec![own.header.item(context("a")), other.header.item(context("b"))];
    assert_eq!(cluster.evaluate(client, target, Operation::Decrypt, items.clone()).err(), Some(PermissionDenied));
    let session = Session::new(Operation::Decrypt, items[1..].to_vec(), &mut cluster.rng).unwrap();
    let body = RequestBody { context: context("a"), ..cluster.request(client, target, &session) };
    assert_eq!(cluster.answer(client, &body, session).err().unwrap().code, InvalidArgument);
    assert_eq!(cluster.encrypt(ROOT, key, &"x".repeat(8 * 1024), 0), Err(InvalidArgument));
}

#[test]
fn old_versions_decrypt_and_stay_refreshed_but_only_the_active_one_encrypts() {
    let mut cluster = Cluster::new();
    let key = cluster.create("data", KeyPurpose::Encrypt);
    let old = cluster.encrypt(ROOT, key, "", 0).unwrap();
    let expires_ms = Some(cluster.time_ms + 10_000);
    let outcome = cluster.ask(ROOT, Some(key), Action::RotateKey { plan: plan(2, 3), expires_ms });
    cluster.deal(outcome.unwrap());
    let new = cluster.encrypt(ROOT, key, "", 0).unwrap();
    let item = Seed::generate(&mut cluster.rng).encrypt(b"").unwrap().item(context(""), 0);
    assert_eq!(
        cluster.evaluate(ROOT, (key, Some(KeyVersion::FIRST)), Operation::Encrypt, vec![item]).err(),
        Some(WrongState)
    );

    cluster.wait(10_000);
    assert_eq!(cluster.encrypt(ROOT, key, "", 0), Err(WrongState));
    let both = |cluster: &mut Cluster| [&old, &new].map(|ciphertext| cluster.decrypt(ROOT, ciphertext, ""));
    assert_eq!(both(&mut cluster), [Ok(()); 2]);

    // Suspension covers the key whatever becomes of its current version.
    cluster.ask(ROOT, Some(key), Action::SuspendKey).unwrap();
    assert_eq!(both(&mut cluster), [Err(WrongState); 2]);
    cluster.change(key, 2, revoke()).unwrap();
    assert_eq!(both(&mut cluster), [Err(WrongState); 2]);
    cluster.ask(ROOT, Some(key), Action::ResumeKey).unwrap();
    assert_eq!(both(&mut cluster), [Ok(()), Err(WrongState)]);
    for version in [old.header.version, new.header.version] {
        let record: VersionRecord = read(&cluster.world.tables, &schema::version(&key, version)).unwrap().unwrap();
        assert!(record.refresh_ms.is_some(), "version {version}");
    }
}

#[test]
fn a_time_lock_opens_when_both_clocks_have_passed_it() {
    let mut cluster = Cluster::new();
    let key = cluster.create("data", KeyPurpose::Encrypt);
    let locked = cluster.encrypt(ROOT, key, "", cluster.time_ms + 5_000).unwrap();
    cluster.wait(4_999);
    assert_eq!(cluster.decrypt(ROOT, &locked, ""), Err(WrongState));
    cluster.ahead_ms = 1;
    assert_eq!(cluster.decrypt(ROOT, &locked, ""), Err(NotFresh));

    cluster.wait(1);
    let session = Session::new(Operation::Decrypt, vec![locked.header.item(context(""))], &mut cluster.rng).unwrap();
    let body = RequestBody { not_before_ms: 0, ..cluster.request(ROOT, (key, Some(KeyVersion::FIRST)), &session) };
    let request = Request::new(VerifiedRequest::for_test(body), &session.messages()).unwrap();
    let standing = request.look_up(&cluster.world.tables, 0).unwrap().unwrap();
    let behind = Clocks { state_ms: cluster.time_ms, now_ms: cluster.time_ms - 1 };
    assert_eq!(standing.allows(behind, &request).unwrap_err().code, WrongState);
    assert_eq!(cluster.decrypt(ROOT, &locked, ""), Ok(()));
}

/// A Byzantine member can put any signed request into the log, and the history records the code of its refusal.
#[test]
fn a_read_in_the_log_is_refused_with_the_code_of_release_0_2_0() {
    let mut cluster = Cluster::new();
    let data = cluster.create("data", KeyPurpose::Encrypt);
    let outcome = cluster.ask(ROOT, None, create_key_with("signs", plan(2, 3), KeyPolicy::default(), None));
    let signs = cluster.deal(outcome.unwrap());
    let attest = KeyCommand::Attest { version: KeyVersion::FIRST, challenge: "1".to_owned() };
    for read in [KeyCommand::ShowControls, attest] {
        let codes = [data, signs].map(|key| cluster.ask(ROOT, Some(key), read.clone()));
        assert_eq!(codes, [Err(InvalidArgument), Err(ErrorCode::WrongState)], "{read:?}");
    }
}

#[test]
fn an_approval_covers_no_other_operation_on_the_same_items() {
    let mut cluster = Cluster::new();
    let target = (cluster.create("tokens", KeyPurpose::Derive), Some(KeyVersion::FIRST));
    let approver = cluster.grant(110, DataRole::Deriver, "none");
    cluster.ask(ROOT, None, Action::AddToGroup { group: name("g"), clients: [name("c110")].into() }).unwrap();
    cluster.policy(r#"@approval("1 of g") forbid (principal, action in Action::"data", resource);"#);
    let derive = |path: &str| Operation::Derive { path: path.to_owned() };

    let session = Session::new(derive("approved"), vec![Item::Empty], &mut cluster.rng).unwrap();
    let action = EvaluateCommand::Allow(derive("approved")).into();
    let body = RequestBody { action, ..cluster.request(ROOT, target, &session) };
    let Ok(Outcome::Waiting { proposal }) = cluster.submit(ROOT, &body) else { unreachable!() };
    cluster.ask(approver, None, Action::Approve { proposal }).unwrap();
    let results = [derive("approved"), derive("other"), Operation::MacKey]
        .map(|operation| cluster.evaluate(ROOT, target, operation, vec![Item::Empty]).map(drop));
    assert_eq!(results, [Ok(()), Err(ApprovalNeeded), Err(ApprovalNeeded)]);
}

#[test]
fn an_approval_is_for_one_action_version_and_ciphertext() {
    let mut cluster = Cluster::new();
    let key = cluster.create("data", KeyPurpose::Encrypt);
    let [approved, other] = [(); 2].map(|()| cluster.encrypt(ROOT, key, "", 0).unwrap());
    let approver = cluster.grant(110, DataRole::Deriver, "none");
    cluster.ask(ROOT, None, Action::AddToGroup { group: name("g"), clients: [name("c110")].into() }).unwrap();
    cluster.policy(r#"@approval("1 of g") forbid (principal, action in Action::"data", resource);"#);
    assert_eq!(cluster.decrypt(ROOT, &approved, ""), Err(ApprovalNeeded));

    let session = Session::new(Operation::Decrypt, vec![approved.header.item(context(""))], &mut cluster.rng).unwrap();
    let action = EvaluateCommand::Allow(Operation::Decrypt).into();
    let body = RequestBody { action, ..cluster.request(ROOT, (key, Some(KeyVersion::FIRST)), &session) };
    let Ok(Outcome::Waiting { proposal }) = cluster.submit(ROOT, &body) else { unreachable!() };
    assert_eq!(cluster.decrypt(ROOT, &approved, ""), Err(ApprovalNeeded));
    cluster.ask(approver, None, Action::Approve { proposal }).unwrap();
    assert_eq!([&approved, &other].map(|one| cluster.decrypt(ROOT, one, "")), [Ok(()), Err(ApprovalNeeded)]);
    assert_eq!(cluster.encrypt(ROOT, key, "", 0), Err(ApprovalNeeded));
    // The request for approval is in everybody's log, and is no request to evaluate.
    assert_eq!(cluster.answer(ROOT, &body, session).err().unwrap().code, InvalidArgument);

    cluster.rotate(key);
    let mut later = approved.clone();
    later.header.version = KeyVersion::new(2).unwrap();
    assert_eq!(cluster.decrypt(ROOT, &later, ""), Err(ApprovalNeeded));
    cluster.wait(crate::base::limits::CONSENT_MS);
    assert_eq!(cluster.decrypt(ROOT, &approved, ""), Err(ApprovalNeeded));
}

#[test]
fn state_version_1_refuses_all_of_it_as_its_release_does() {
    let mut newest = Cluster::new();
    let key = newest.create("data", KeyPurpose::Encrypt);
    let ciphertext = Ciphertext { body: vec![0; 5_000].into(), ..newest.encrypt(ROOT, key, "", 0).unwrap() };
    let mut cluster = Cluster { world: World::at(1, 3), ..Cluster::new() };
    for command in commands().into_iter().chain(evaluations()) {
        assert_eq!(cluster.ask(ROOT, None, command), Err(InvalidArgument));
    }
    let secret = SecretId { path: SecretPath::new("a").unwrap(), generation: 0, version: 1 };
    assert_eq!(
        cluster.ask(ROOT, Some(key), SecretCommand::Put { secret, ciphertext, grace_ms: 0, chose_key: false }),
        Err(TooLarge)
    );
}
