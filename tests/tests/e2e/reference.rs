//! The tables of the manual that are generated from the code. `SYMBOLON_RECORD=1` writes them into their pages.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use symbolon_client::settings::Setting;
use symbolon_node::core::conditions;
use symbolon_protocol::error::TABLE;
use symbolon_protocol::id::Name;
use symbolon_protocol::internal::backup::BACKUP_GROUP;
use symbolon_protocol::limits;
use symbolon_protocol::policy::{Asker, Circumstances, KeyFacts, Policies, Subject, is_about_key};
use symbolon_protocol::request::{DataRole, Grant, Role};
use symbolon_tests::{Shell, workspace};

/// Compares a table with the lines of `page` between `<!-- generated: NAME -->` and `<!-- end -->`.
fn assert_generated<const N: usize>(
    page: &str,
    name: &str,
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) {
    let mut table = format!("| {} |\n{}|\n", header.join(" | "), "|---".repeat(N));
    table.extend(rows.into_iter().map(|row| format!("| {} |\n", row.join(" | "))));

    let path = workspace().join("docs/reference").join(page);
    let text = fs::read_to_string(&path).unwrap();
    let opening = format!("<!-- generated: {name} -->");
    let (before, rest) = text.split_once(&opening).unwrap_or_else(|| panic!("{page} lacks {opening}"));
    let after = &rest[rest.find("<!-- end -->").unwrap()..];
    let current = format!("{before}{opening}\n\n{table}\n{after}");
    if std::env::var_os("SYMBOLON_RECORD").is_some() {
        return fs::write(path, current).unwrap();
    }
    assert!(text == current, "run this test with SYMBOLON_RECORD=1: the table of {name} in {page} must be\n{table}");
}

fn code(text: impl std::fmt::Display) -> String {
    format!("`{text}`")
}

fn yes_or_no(is_so: bool) -> String {
    String::from(if is_so { "yes" } else { "no" })
}

/// Turns a text of a message into a sentence.
fn sentence(text: &str) -> String {
    let (first, rest) = text.trim().trim_end_matches('.').split_at(1);
    format!("{}{rest}.", first.to_uppercase())
}

#[test]
fn conditions() {
    let rows = conditions::specs().map(|spec| {
        let alert = code(format!("Symbolon{}", spec.alert));
        [code(spec.code), code(spec.impact), spec.meaning.to_owned(), sentence(spec.advice), alert]
    });
    assert_generated("conditions.md", "conditions", ["Condition", "Impact", "Meaning", "What to do", "Alert"], rows);
}

#[test]
fn settings() {
    let rows = Setting::ALL
        .iter()
        .map(|setting| [code(setting.name()), yes_or_no(setting.is_recommended()), sentence(setting.summary())]);
    assert_generated("settings.md", "settings", ["Setting", "Recommended", "Effect"], rows);
}

#[test]
fn exit_codes_and_errors() {
    let help = Shell::offline().ok("COLUMNS=1000 symbolon --help").text();
    let listed = help.split_once("Exit codes: ").unwrap().1.split_once('.').unwrap().0;
    let exits = listed.split(", ").map(|item| item.trim().split_once(' ').unwrap());
    let rows = exits.map(|(number, meaning)| [number.to_owned(), sentence(meaning)]);
    assert_generated("errors.md", "exit codes", ["Exit code", "Meaning"], rows);

    let rows = TABLE.iter().map(|row| {
        [code(row.name), row.exit.to_string(), yes_or_no(row.retryable), sentence(row.words), sentence(row.hint)]
    });
    assert_generated("errors.md", "errors", ["Error", "Exit code", "Retry", "Meaning", "What to do"], rows);
}

/// Every action that a policy can name. The schemas quote them, among the names of their groups.
fn all_actions() -> BTreeSet<String> {
    let files = fs::read_dir(workspace().join("protocol/src/state/rules")).unwrap().map(|entry| entry.unwrap().path());
    let schemas = files.filter(|path| path.extension().is_some_and(|extension| extension == "cedarschema"));
    let text: String = schemas.map(|path| fs::read_to_string(path).unwrap()).collect();
    text.split('"').skip(1).step_by(2).filter(|word| is_about_key(word).is_some()).map(str::to_owned).collect()
}

/// The actions that the built-in policies permit a client with one role on `*`, at once or with approvals.
fn actions_of(role: &str) -> BTreeSet<String> {
    let name: Name = "example".parse().unwrap();
    let plain_role =
        if role == "backup" { Some(Role::Auditor) } else { Role::ALL.into_iter().find(|one| one.name() == role) };
    let asker = Asker {
        name: name.clone(),
        groups: (role == "backup").then(|| BACKUP_GROUP.parse().unwrap()).into_iter().collect(),
        grants: plain_role.map(|role| Grant { role, keys: "*".to_owned() }).into_iter().collect(),
    };
    let data_roles: BTreeSet<DataRole> = role.parse().into_iter().collect();
    // Only keys of some suites sign digests.
    let key = Subject::Key(KeyFacts::missing(name.clone()).with_suite("ecdsa-p256".parse().unwrap()));
    let cluster = Subject::Cluster(name);
    let attributes = BTreeMap::new();
    let circumstances =
        Circumstances { time_ms: 0, payload: "raw", messages: 1, attributes: &attributes, with_factor: false };
    let policies = Policies::read(&[]).unwrap();

    let mut actions = all_actions();
    actions.retain(|action| {
        let subject = if is_about_key(action).unwrap() { &key } else { &cluster };
        let case = policies.case_with((&asker, &data_roles), action, subject).unwrap();
        let decision = case.decide_at(&circumstances, Some("example"));
        decision.permitted || !decision.approvals.is_empty()
    });
    actions
}

fn listed<'a>(actions: impl Iterator<Item = &'a String>) -> String {
    let names = Vec::from_iter(actions.map(code));
    if names.is_empty() { "None".to_owned() } else { names.join(", ") }
}

#[test]
fn roles() {
    let refusal = Shell::offline().run("symbolon client add example --role unknown 2>&1").text();
    let roles = Vec::from_iter(refusal.split_once("the roles are ").unwrap().1.lines().next().unwrap().split(", "));
    let page = fs::read_to_string(workspace().join("docs/reference/roles.md")).unwrap();
    let descriptions = page.split("<!--").next().unwrap();
    for role in &roles {
        assert!(descriptions.contains(&format!("\n| `{role}` |")), "roles.md does not describe {role}");
    }

    let of_everybody = actions_of("no role");
    let mut rows = vec![["Every client".to_owned(), listed(of_everybody.iter())]];
    let mut only_of_admin = &actions_of("admin") - &of_everybody;
    for role in roles.iter().filter(|role| **role != "admin") {
        let actions = actions_of(role);
        rows.push([code(role), listed(actions.difference(&of_everybody))]);
        only_of_admin = &only_of_admin - &actions;
    }
    rows.push([code("admin"), format!("All of the above, and {}", listed(only_of_admin.iter()))]);
    assert_generated("roles.md", "actions", ["Role", "Actions"], rows);
}

/// A value in the largest of `units` that divides it. A unit's name may have a plural after `/`.
fn in_units(value: impl TryInto<u64>, units: &[(u64, &str)]) -> String {
    let value = value.try_into().ok().unwrap();
    let (size, unit) = units.iter().find(|(size, _)| value % size == 0).unwrap();
    let unit = if value == *size { unit.split('/').next().unwrap().to_owned() } else { unit.replace('/', "") };
    let mut digits = (value / size).to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    format!("{digits}{unit}")
}

fn count(value: impl TryInto<u64>) -> String {
    in_units(value, &[(1, "")])
}

fn bytes(value: impl TryInto<u64>) -> String {
    in_units(value, &[(1 << 30, " GiB"), (1 << 20, " MiB"), (1 << 10, " KiB"), (1, " byte/s")])
}

fn time(milliseconds: impl TryInto<u64>) -> String {
    let units = [(86_400_000, " day/s"), (3_600_000, " hour/s"), (60_000, " minute/s"), (1_000, " s"), (1, " ms")];
    in_units(milliseconds, &units)
}

fn assert_limits(name: &str, rows: &[(&str, String)]) {
    let rows = rows.iter().map(|(item, limit)| [(*item).to_owned(), limit.clone()]);
    assert_generated("sizes.md", name, ["Item", "Limit"], rows);
}

#[test]
fn sizes() {
    use limits::*;

    assert_limits(
        "the cluster",
        &[
            ("Members", count(MEMBERS)),
            ("Voters", count(VOTERS)),
            ("Administrators", count(ADMINISTRATORS)),
            ("Administrators in the genesis file", count(GENESIS_ADMINISTRATORS)),
            ("Name of a key, client, node or cluster", bytes(NAME_BYTES)),
            ("Free text, such as the reason for a revocation", bytes(REASON_BYTES)),
            ("Snapshot of the replicated state", bytes(SNAPSHOT_BYTES)),
        ],
    );
    assert_limits(
        "requests",
        &[
            ("Request body", bytes(REQUEST_BODY_BYTES)),
            ("Request body that stores a secret", bytes(SECRET_REQUEST_BYTES)),
            ("Lifetime of a request", time(REQUEST_LIFETIME_MS)),
            ("Attributes of a request (`--context`)", count(CONTEXT)),
            ("Messages in a signing request; some suites take fewer", count(MESSAGES_PER_REQUEST)),
            ("All messages of a signing request", bytes(MESSAGES_BYTES)),
            ("Pairs in an encryption context", count(ENCRYPTION_CONTEXT_PAIRS)),
            ("Encryption context, counting 8 bytes more for each pair", bytes(ENCRYPTION_CONTEXT_BYTES)),
            ("Changes per client and second; further ones wait", count(CLIENT_ORDERS)),
            ("Unused nonce pairs per holder", count(OPEN_NONCES)),
            ("Lifetime of an unused nonce pair", time(NONCE_MS)),
            ("Unexpired requests that a holder remembers", count(SEEN_REQUESTS)),
        ],
    );
    assert_limits(
        "keys",
        &[
            ("Holders of a key", count(ROSTER_NODES)),
            ("Spares for a key generation", count(SPARES)),
            ("Tags of a key", count(TAGS)),
            ("Name or value of a tag", bytes(TAG_BYTES)),
            ("Scheduled actions of a key", count(SCHEDULES)),
            ("Versions up to which a key is rotated automatically", count(SCHEDULED_VERSIONS)),
            ("Shortest lease (`--max-staleness`)", time(STALENESS_MIN_MS)),
            ("Longest lease", time(STALENESS_MAX_MS)),
            ("Delay before a destruction", time(DESTROY_WAIT_MS)),
            ("Participants of a ceremony", count(PARTICIPANTS)),
            ("Attempts at a key generation", count(GENERATE_ATTEMPTS)),
            ("Time for an attempt at a key generation, except for RSA", time(GENERATE_ATTEMPT_MS)),
            ("Running and waiting RSA key generations of a tenant, client or login role", count(RSA_JOBS_OF_ACCOUNT)),
            ("Attempts at a refresh or resharing", count(REDISTRIBUTE_ATTEMPTS)),
            ("Time for an attempt at a refresh or resharing", time(REDISTRIBUTE_ATTEMPT_MS)),
            ("Time for an attempt at a refresh or resharing of an RSA key", time(RSA_REDISTRIBUTE_ATTEMPT_MS)),
            ("Concurrent refreshes and resharings; further ones wait", count(REDISTRIBUTIONS_AT_ONCE)),
            ("Concurrent scheduled refreshes", count(SCHEDULED_AT_ONCE)),
            ("Concurrent refreshes and resharings of RSA keys", count(RSA_REDISTRIBUTIONS_AT_ONCE)),
            ("Shortest interval between scheduled refreshes of a key", time(REFRESH_EVERY_MS)),
        ],
    );
    assert_limits(
        "secrets",
        &[
            ("Value; from Vault's clients, counted as compact JSON", bytes(SECRET_BYTES)),
            ("Stored path, including `@MOUNT/`", bytes(PATH_BYTES)),
            ("Labels of a secret, which are Vault's `custom_metadata`", count(LABELS)),
            ("All labels of a secret", bytes(SECRET_LABELS_BYTES)),
            ("Kept versions of a secret; the oldest that is not current is dropped", count(SECRET_VERSIONS)),
            ("All secrets of a cluster", bytes(SECRETS_BYTES)),
            ("Grace period, or time for which a secret is shared", time(SECRET_GRANT_MS)),
            ("Clients with which one secret is shared", count(SECRET_SHARES)),
            ("Secrets that are shared with one client", count(SECRET_SHARES_OF_CLIENT)),
        ],
    );
    assert_limits(
        "access",
        &[
            ("Grants of a client", count(GRANTS)),
            ("Groups of a client", count(GROUPS)),
            ("Second factors of a client", count(CREDENTIALS)),
            ("Policies", count(POLICIES)),
            ("Text of a policy", bytes(POLICY_BYTES)),
            ("Approvals that one policy requires", count(APPROVALS)),
            ("Pending proposals of a client", count(PROPOSALS_OF_CLIENT)),
            ("Stored proposals, including finished ones", count(PROPOSALS)),
            ("Tenants", count(TENANTS)),
            ("Name of a tenant", bytes(TENANT_BYTES)),
            ("Mounts", count(MOUNTS)),
            ("Mounts whose paths have the same first segment", count(MOUNTS_OF_TENANT)),
            ("Login roles", count(LOGIN_ROLES)),
            ("Secret ids of a login role", count(SECRET_IDS)),
            ("Lifetime of a session, unless it is a periodic token", time(SESSION_MS)),
            ("Sessions", count(SESSIONS)),
            ("Sessions of a login role", count(SESSIONS_OF_ROLE)),
            ("Sessions of one subject of a login role", count(SESSIONS_OF_SUBJECT)),
            ("Sessions that a client has opened for itself", count(SESSIONS_OF_CLIENT)),
        ],
    );
}
