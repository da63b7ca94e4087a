//! Administration by policy, entities, external groups and tokens without an end.

use super::*;
use crate::command::request::delegation::TokenEnd;
use crate::model::delegation::{Accessor, Administration, Authored, Entity, ExternalGroup, GroupAlias, TokenKind};
use crate::state::backup::increment::Format;

const APPROVER: u16 = 180;
const ADMITTED: u16 = 181;
const DAY_MS: u64 = 24 * HOUR_MS;

fn group(id: &str, at: &str, policy: &str) -> Record {
    let alias = Some(GroupAlias { mount: name(at), name: "staff".to_owned(), settings: String::new() });
    let policies = [name(policy)].into();
    Record::Group(ExternalGroup { id: name(id), folded_name: id.to_owned(), policies, alias, settings: String::new() })
}

fn entity(namespace: &str) -> Entity {
    Entity { metadata: [("namespace".to_owned(), namespace.to_owned())].into(), ..Entity::default() }
}

fn issue(token: NewToken, is_orphan: bool, end: TokenEnd) -> DelegationCommand {
    of("platform", Delegation::IssueToken { policies: [name("any")].into(), is_orphan, token, end })
}

fn named(subject: &str, number: u16) -> NewToken {
    NewToken { subject: subject.to_owned(), ..token(number) }
}

impl Cluster {
    fn consent(&mut self) -> Record {
        let shown: Shown = self.answer_to(OWNER, of("platform", Delegation::Show([].into()))).unwrap();
        Record::Administration(Administration { gaining: [name("app")].into(), revision: shown.revision })
    }

    fn with_administration() -> (Self, KeyId) {
        let (mut cluster, key) = Self::with_owner();
        let consent = cluster.consent();
        cluster.store(OWNER, consent).unwrap();
        (cluster, key)
    }

    fn log_in_as(&mut self, secret: u8, token: NewToken, entity: Entity) {
        let Delegation::LogIn { mount, role, checked, secret_id, .. } = self.login(Some(hash(secret)), NEXT).operation
        else {
            panic!()
        };
        let login = Delegation::LogInAs { mount, role, checked, secret_id, token, end: TokenEnd::AtMaxTtl, entity };
        self.ask_about(OWNER, None, of("platform", login)).unwrap();
    }

    fn entity_of(&mut self, session: u16) -> Option<Entity> {
        self.answer_to(OWNER, of("platform", Delegation::ShowEntity(identity(session).public()))).unwrap()
    }

    /// Links an approver to the subject `alice`, and lets suspending a key wait for one.
    fn add_linked_approver(&mut self) {
        self.add_approver("lead", LEAD);
        self.add_approver("alice", APPROVER);
        self.ask(LoginCommand::SetSubjects { client: name("alice"), subjects: ["alice".to_owned()].into() }).unwrap();
        self.policy(
            "dual",
            r#"@approval("1 of leads") forbid (principal, action == Action::"suspend key", resource);"#,
        );
    }

    fn counts_as_alices(&mut self, session: u16, key: KeyId) -> bool {
        let (proposal, _) = self.ask_about(session, Some(key), Action::SuspendKey).unwrap();
        self.ask_about(APPROVER, None, Action::Reject { proposal })
            .is_err_and(|refusal| refusal.code == PermissionDenied)
    }

    fn authors(&self, record: &Record) -> Vec<String> {
        match self.stored("platform", &RecordId::Authors(Authored::of(&record.id()).unwrap())).map(|one| one.record) {
            Some(Record::Authors(authors)) => authors.subjects.iter().map(ToString::to_string).collect(),
            _ => Vec::new(),
        }
    }

    fn accessor(&self, path: &str) -> Option<u64> {
        match self.stored("platform", &RecordId::Accessor(name(path)))?.record {
            Record::Accessor(accessor) => Some(accessor.number),
            _ => None,
        }
    }
}

#[test]
fn only_the_owners_own_identity_consents_and_only_to_the_policies_that_it_has_seen() {
    let (mut cluster, _) = Cluster::with_owner();
    cluster.ask_about(OWNER, None, child(NEXT)).unwrap();
    let consent = cluster.consent();
    assert_eq!([ROOT, NEXT, TOKEN].map(|by| code(cluster.store(by, consent.clone()))), [PermissionDenied; 3]);
    cluster.store(OWNER, policy("later", "wide")).unwrap();
    assert_eq!(code(cluster.store(OWNER, consent)), WrongState);

    let consent = cluster.consent();
    cluster.policy("no", r#"forbid (principal == Client::"platform", action == Action::"add client", resource);"#);
    assert_eq!(code(cluster.store(OWNER, consent)), PermissionDenied);
}

#[test]
fn a_token_administers_its_own_owner_for_as_long_as_the_consent_lasts() {
    let (mut cluster, _) = Cluster::with_administration();
    cluster.ask(delegator("rival", RIVAL)).unwrap();
    let consent = Record::Administration(Administration { gaining: [].into(), revision: 0 });
    let revision = cluster.answer_to::<Shown>(RIVAL, of("rival", Delegation::Show([].into()))).unwrap().revision;
    cluster.put_as(RIVAL, "rival", Record::Administration(Administration { gaining: [].into(), revision })).unwrap();
    assert_eq!(code(cluster.put_as(TOKEN, "rival", policy("app", "wide"))), PermissionDenied);
    assert_eq!(code(cluster.ask_about(TOKEN, None, cluster.login(Some(hash(1)), NEXT))), PermissionDenied);
    assert_eq!(
        code(cluster.ask_about(TOKEN, None, of("platform", Delegation::Remove(consent.id())))),
        PermissionDenied
    );
    assert_eq!(
        code(cluster.ask_about(TOKEN, None, create(NEXT, &["any"], false))),
        InvalidArgument,
        "as 0.4.0 expects"
    );
    cluster.store(TOKEN, policy("new", "text")).unwrap();
    cluster.answer_to::<Vec<Session>>(TOKEN, of("platform", Delegation::ListTokens(None))).unwrap();
    cluster.ask_about(TOKEN, None, issue(token(NEXT), true, TokenEnd::AtMaxTtl)).unwrap();

    cluster.add_approver("lead", LEAD);
    cluster.policy("dual", r#"@approval("1 of leads") forbid (principal, action == Action::"add client", resource);"#);
    let (proposal, _) = cluster.store(TOKEN, policy("waiting", "text")).unwrap();
    cluster.remove_record(&consent);
    drop(cluster.ask_about(LEAD, None, Action::Approve { proposal }));
    assert!(cluster.stored("platform", &policy("waiting", "").id()).is_none());
    assert_eq!(code(cluster.store(TOKEN, policy("new", "wider"))), PermissionDenied);
    assert_eq!(code(cluster.ask_about(TOKEN, None, issue(token(THIRD), false, TokenEnd::AtMaxTtl))), PermissionDenied);
}

#[test]
fn the_tokens_of_a_former_identity_administer_nothing() {
    let (mut cluster, _) = Cluster::with_administration();
    let key = identity(RIVAL).public();
    cluster.ask(ClientCommand::SetIdentity { name: name("platform"), key, overlap_ms: HOUR_MS }).unwrap();
    cluster.ask_about(OWNER, None, create(NEXT, &["app"], true)).unwrap();
    cluster.ask_about(NEXT, None, create(THIRD, &["app"], false)).unwrap();
    cluster.ask_about(NEXT, None, child(ADMITTED)).unwrap();
    cluster.ask_about(RIVAL, None, create(APPROVER, &["app"], true)).unwrap();
    assert_eq!([NEXT, THIRD, ADMITTED].map(|by| code(cluster.store(by, policy("new", "")))), [PermissionDenied; 3]);
    cluster.store(APPROVER, policy("new", "")).unwrap();

    let revision = cluster.answer_to::<Shown>(RIVAL, of("platform", Delegation::Show([].into()))).unwrap().revision;
    let consent = Record::Administration(Administration { gaining: [].into(), revision });
    assert!(cluster.store(RIVAL, consent).unwrap_err().message.contains("end its overlap"));
}

#[test]
fn an_approver_does_not_approve_the_sessions_that_its_own_records_admit() {
    let records = [mount("approle"), app_role("web", "web-id"), secret_id(2, None, Some(1))];
    for written in 0..=records.len() {
        let (mut cluster, key) = Cluster::with_administration();
        cluster.add_linked_approver();
        cluster.ask_about(OWNER, None, issue(named("alice", NEXT), true, TokenEnd::AtMaxTtl)).unwrap();
        for (number, record) in records.iter().enumerate() {
            cluster.store(if number == written { NEXT } else { OWNER }, record.clone()).unwrap();
        }
        // A later write by somebody else does not clear a record.
        cluster.store(TOKEN, app_role("web", "web-id")).unwrap();
        cluster.use_secret_id(2, ADMITTED).unwrap();
        cluster.ask_about(ADMITTED, None, issue(token(THIRD), true, TokenEnd::AtMaxTtl)).unwrap();
        let is_hers = written < records.len();
        assert_eq!([ADMITTED, THIRD].map(|session| cluster.counts_as_alices(session, key)), [is_hers; 2], "{written}");
        assert!(!cluster.counts_as_alices(TOKEN, key));

        // Nor does a detour through a second record.
        cluster.store(ADMITTED, mount("second")).unwrap();
        assert_eq!(cluster.authors(&mount("second")).contains(&"alice".to_owned()), is_hers);
        assert_eq!(cluster.authors(&records[2]), [""; 0], "they go with the last use");
    }
}

#[test]
fn many_authors_do_not_displace_one_that_can_approve() {
    let (mut cluster, _) = Cluster::with_administration();
    cluster.add_linked_approver();
    let limit = crate::base::limits::AUTHORS;
    let subjects = ["alice".to_owned()].into_iter().chain((0..limit).map(|run| format!("run-{run}")));
    for (subject, session) in subjects.zip(185..) {
        cluster.ask_about(OWNER, None, issue(named(&subject, session), true, TokenEnd::AtMaxTtl)).unwrap();
        cluster.store(session, mount("approle")).unwrap();
    }
    let authors = cluster.authors(&mount("approle"));
    assert_eq!((authors.len(), &authors[..2]), (limit, ["alice", "run-1"].map(str::to_owned).as_slice()));
    for id in [RecordId::Authors(Authored::of(&mount("approle").id()).unwrap()), RecordId::Accessor(name("approle"))] {
        assert_eq!(code(cluster.ask_about(OWNER, None, of("platform", Delegation::Remove(id)))), InvalidArgument);
    }
    assert_eq!(
        code(cluster.store(OWNER, Record::Accessor(Accessor { mount: name("approle"), number: 1 }))),
        InvalidArgument
    );
}

#[test]
fn a_child_has_the_entity_of_its_own_parent_and_an_orphan_has_none() {
    let (mut cluster, _) = Cluster::with_administration();
    for (namespace, parent) in [("shop", 190), ("billing", 200)] {
        cluster.log_in_as(1, token(parent), entity(namespace));
        cluster.ask_about(parent, None, create(parent + 1, &["app"], false)).unwrap();
        cluster.ask_about(parent, None, issue(token(parent + 2), true, TokenEnd::AtMaxTtl)).unwrap();
    }
    let found = [191, 201, 192, TOKEN].map(|session| cluster.entity_of(session));
    assert_eq!(found, [Some(entity("shop")), Some(entity("billing")), None, None]);
    cluster.wait(3 * DAY_MS);
    cluster.store(OWNER, policy("sweep", "")).unwrap();
    assert!(cluster.rows(schema::LINEAGES).is_empty());
}

#[test]
fn a_periodic_token_lives_for_as_long_as_it_is_renewed() {
    let (mut cluster, _) = Cluster::with_owner();
    assert_eq!(code(cluster.ask_about(OWNER, None, issue(token(NEXT), true, TokenEnd::Never))), InvalidArgument);
    for (session, end) in [(NEXT, TokenEnd::Never), (THIRD, TokenEnd::AtMaxTtl)] {
        let mut periodic = NewToken { ttl_ms: 30 * DAY_MS, max_ttl_ms: 32 * DAY_MS, ..token(session) };
        periodic.details.kind = TokenKind::Periodic;
        cluster.ask_about(OWNER, None, issue(periodic, true, end)).unwrap();
    }
    cluster.wait(29 * DAY_MS);
    for session in [NEXT, THIRD] {
        cluster.ask_about(session, None, SessionCommand::Renew(30 * DAY_MS)).unwrap();
    }
    cluster.wait(29 * DAY_MS);
    assert_eq!([NEXT, THIRD].map(|session| cluster.is_valid(session)), [true, false]);
    cluster.wait(2 * DAY_MS);
    assert!(!cluster.is_valid(NEXT));
}

#[test]
fn a_group_binds_every_login_of_its_mount_and_leaves_with_it() {
    let (mut cluster, key) = Cluster::with_owner();
    cluster.add_linked_approver();
    let backup = cluster.whole_backup();
    assert_eq!(code(cluster.store(OWNER, group("a", "absent", "extra"))), NotFound);
    cluster.store(OWNER, group("a", "approle", "extra")).unwrap();
    assert_eq!(code(cluster.store(OWNER, group("b", "approle", "extra"))), AlreadyExists);
    let Record::Group(first) = group("a", "approle", "extra") else { unreachable!() };
    let namesake = Record::Group(ExternalGroup { id: name("b"), alias: None, ..first });
    assert_eq!(code(cluster.store(OWNER, namesake)), AlreadyExists);
    assert_eq!(code(cluster.use_secret_id(1, NEXT)), ErrorCode::Unsupported);

    for change in [policy("extra", "narrow"), group("a", "approle", "other")] {
        let (proposal, _) = cluster.ask_about(TOKEN, Some(key), Action::SuspendKey).unwrap();
        let before = cluster.consent();
        cluster.store(OWNER, change).unwrap();
        assert_ne!(cluster.consent(), before, "the revision");
        assert_eq!(code(cluster.ask_about(LEAD, None, Action::Approve { proposal })), WrongState);
    }

    let mut saved = backup.with_state(&cluster, cluster.state_file().increment).saved(None);
    let after = cluster.history.len() as u64;
    cluster.remove_record(&mount("approle"));
    saved.updater().replay(&cluster.history, after);
    let followed = saved.supplement.additions.owners.into_values().flat_map(BTreeMap::into_values);
    assert_eq!(Vec::from_iter(followed), cluster.delegated());
    assert!(matches!(cluster.delegated().last(), Some(Record::Group(ExternalGroup { alias: None, .. }))));
}

#[test]
fn a_restore_keeps_consent_groups_authors_and_accessors_and_no_earlier_format_drops_them() {
    let (mut old, _) = Cluster::with_owner();
    let first = old.accessor("approle").unwrap();
    old.world.tables.retain(|row, _| !row.starts_with(&schema::delegation(8, b"")));
    old.store(OWNER, policy("templated", "")).unwrap();
    assert_eq!(old.accessor("approle"), Some(old.stored("platform", &mount("approle").id()).unwrap().created_index));
    old.store(OWNER, mount("drawn")).unwrap();
    assert_ne!(old.accessor("drawn"), Some(first));
    let increment = old.state_file().increment;
    assert!(increment.needs_third_format() && !increment.in_format(Format::Second).needs_third_format());
    let backup = old.whole_backup();
    assert!(backup.saved(None).supplement.fit_to_version_4());

    old.store(OWNER, group("a", "drawn", "deny")).unwrap();
    assert!(Format::Second.admit(&old.world.tables).unwrap().is_err());
    let backup = backup.with_state(&old, old.state_file().increment);
    assert!(!backup.saved(None).supplement.fit_to_version_4());
    let consent = old.consent();
    old.store(OWNER, consent).unwrap();
    old.store(TOKEN, secret_id(2, None, None)).unwrap();
    let all = |cluster: &Cluster| {
        Vec::from_iter(stored::all(&cluster.world.tables).unwrap().into_iter().map(|one| one.record))
    };
    let kept = all(&old);
    old.store(TOKEN, secret_id(3, None, Some(1))).unwrap();
    let mut new = backup.with_state(&old, old.state_file().increment).restore(None, BeginStrict);
    new.ask(ConfirmClients([name("platform")].into())).unwrap();
    assert_eq!(all(&new), kept);

    old.ask(dismissal()).unwrap();
    assert!(old.rows(schema::DELEGATIONS).is_empty());
}

#[test]
fn a_write_that_an_export_carries_over_may_be_that_of_any_approver() {
    for (writer, is_hers) in [(OWNER, false), (TOKEN, true)] {
        let (mut old, _) = Cluster::with_owner();
        let mut saved = old.whole_backup().saved(None);
        let after = old.history.len() as u64;
        let consent = old.consent();
        old.store(OWNER, consent).unwrap();
        old.store(writer, mount("approle")).unwrap();
        saved.updater().replay(&old.history, after);
        let followed = saved.supplement.additions.owners.remove(&name("platform")).unwrap();
        assert!(!followed.contains_key(&RecordId::Administration));
        let is_alices = |record: &Record| match record {
            Record::Authors(authors) => {
                authors.subjects.iter().any(|one| one.may_be_among(&["alice".to_owned()].into()))
            }
            _ => false,
        };
        assert_eq!(followed.values().any(is_alices), is_hers);
    }
}
