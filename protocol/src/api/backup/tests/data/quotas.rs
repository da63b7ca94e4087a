//! Each quota on access admits exactly its number.

use super::sessions::role;
use super::*;
use crate::base::identity::tagged_hash;
use crate::base::limits;
use crate::command::request::{Grant, LoginCommand, LoginMethod, LoginRole, Role};
use crate::state::login_roles::LoginRoleRecord;
use crate::state::policies::PolicyRecord;

impl Cluster {
    /// Requires that `quota` numbered commands succeed, and that the next is refused for the quota.
    pub(super) fn fill<C: Into<Command>>(&mut self, by: u16, quota: usize, command: impl Fn(usize) -> C) {
        (0..quota).for_each(|number| drop(self.ask_about(by, None, command(number)).unwrap()));
        let refusal = self.ask_about(by, None, command(quota)).unwrap_err();
        assert!(refusal.message.contains(&format!("at most {quota} ")), "{refusal}");
    }
}

#[test]
fn of_a_client() {
    let mut cluster = Cluster::new(3);
    let key = identity(APP).public();
    cluster.fill(ROOT, limits::GRANTS, |number| Action::AddClient {
        name: name("app"),
        key,
        grant: Grant { role: Role::Signer, keys: format!("k{number}") },
    });
    cluster.fill(ROOT, limits::GRANTS, |number| {
        let grant = DataGrant { role: DataRole::Decrypter, pattern: format!("k{number}") };
        GrantCommand::Add { name: name("app"), key, grant }
    });
    cluster.fill(ROOT, limits::GROUPS, |number| Action::AddToGroup {
        group: name(&format!("g{number}")),
        clients: [name("app")].into(),
    });
}

#[test]
fn of_policies() {
    let mut cluster = Cluster::new(3);
    let text = r#"forbid (principal == Client::"app", action == Action::"sign", resource);"#;
    // Requests would compile all earlier policies again.
    for number in 1..limits::POLICIES {
        let record =
            PolicyRecord { name: name(&format!("p{number}")), text: text.to_owned(), put_by: name("root"), put_ms: 0 };
        cluster.world.tables.insert(schema::policy(&record.name), encode(&record));
    }
    cluster.policy("last", text);
    let refusal = cluster.ask(Action::PutPolicy { name: name("more"), text: text.to_owned() }).unwrap_err();
    assert_eq!(refusal.message, "a cluster has at most 256 policies");
}

#[test]
fn of_secret_ids() {
    let mut cluster = Cluster::new(3);
    cluster.add_broker();
    cluster
        .ask(LoginCommand::PutRole { role: LoginRole { method: LoginMethod::AppRole, ..role() }, replace: true })
        .unwrap();
    cluster.fill(ROOT, limits::SECRET_IDS, |number| {
        let hash = Some(tagged_hash("test", &number.to_be_bytes()));
        LoginCommand::SetSecretId { role: name("ci"), subject: format!("host{number}"), hash }
    });
}

#[test]
fn of_login_roles_which_are_listed_in_pages() {
    let mut cluster = Cluster::new(3);
    cluster.add_broker();
    cluster.fill(ROOT, limits::LOGIN_ROLES, |number| LoginCommand::PutRole {
        role: LoginRole { name: name(&format!("r{number}")), ..role() },
        replace: false,
    });
    let mut pages = Vec::new();
    let mut after = String::new();
    while let [.., last] = &cluster
        .answer_to::<Vec<LoginRoleRecord>>(ROOT, LoginCommand::ListRoles { after })
        .inspect(|page| pages.push(page.len()))
        .unwrap()[..]
    {
        after = last.role.name.to_string();
        assert!(pages.len() <= limits::LOGIN_ROLES, "the pages do not end");
    }
    assert_eq!(pages.iter().sum::<usize>(), limits::LOGIN_ROLES);
    assert!((2..limits::LOGIN_ROLES).contains(&pages[0]), "{pages:?}");
}
