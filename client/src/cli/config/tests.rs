//! Files and their plans, against the replicated state in memory.

mod foresight;
mod machine;
mod random;

use std::path::Path;

use serde_json::Value;
use symbolon_protocol::backup::ATTRIBUTE;
use symbolon_protocol::id::{KeyId, NodeId, Threshold};
use symbolon_protocol::internal::config::KeyConfiguration;
use symbolon_protocol::request::{Action, KeyCommand, RosterPlan, Suite};

use self::machine::{Machine, ROOT, identity};
use super::file;
use super::payload::Payload;
use super::plan::{Change, Drift, Plan, Work};
use super::source::{Place, Source};
use crate::cli::common::out::Stop;

/// The first six lines of a file that changes nothing.
fn head(machine: &Machine) -> String {
    format!(
        "edition = 1
        cluster = '{}'
        tenants = ['acme']
        defaults = {{ log_key = false, secrets_key = false, backup = false }}
        settings = {{ backup-data-keys = false, backup-require = false, strict-mounts = false, post-quantum = false }}
        clients.root = {{ public_key = '{}', roles = ['admin'] }}
        ",
        machine.cluster().id,
        identity(ROOT).public()
    )
}

fn file_with(machine: &Machine, body: &str) -> String {
    let [ann, bob] = [110, 111].map(|number| format!("public_key = '{}'", identity(number).public()));
    head(machine) + &body.replace("ANN", &ann).replace("BOB", &bob)
}

/// A cluster that is as this file states.
fn cluster_with(body: &str) -> Machine {
    let mut machine = Machine::new();
    let text = file_with(&machine, body);
    for step in machine.plan(&text, true).unwrap().steps {
        machine.take(&step.work).unwrap();
    }
    assert!(machine.plan(&text, true).unwrap().is_empty(), "{body}");
    assert!(machine.plan(&machine.show(), true).unwrap().is_empty(), "{}", machine.show());
    machine
}

fn plan_between(before: &str, after: &str, prune: bool) -> Plan {
    let machine = cluster_with(before);
    machine.plan(&file_with(&machine, after), prune).unwrap()
}

fn refusal(machine: &Machine, text: &str) -> String {
    match machine.plan(text, false) {
        Err(Stop::Error(error)) => error.message().to_owned(),
        other => format!("not refused: {other:?}"),
    }
}

#[test]
fn a_mistake_is_named_with_its_line() {
    let machine = Machine::new();
    let forbid = |principal| format!("policies.p.text = 'forbid (principal {principal}, action, resource);'");
    let mut wrong = Vec::new();
    for (body, line, cause) in [
        ("[clients.ann]\nANN\nrole = ['admin']", 9, "unknown field"),
        ("[clients.eve]\npublic_key = 'EVE_KEY'", 8, "a placeholder"),
        ("[clients.ann]\nANN\nroles = ['signer=a,signer=b']", 9, "its own quotes"),
        ("[clients.ann]\npublic_key = 'abc'", 8, "clients.ann.public_key"),
        ("[clients.ann]\nANN\nroles = ['singer=*']", 9, "singer"),
        ("[clients.ann]\nANN\nroles = ['signer']", 9, "signer"),
        ("[clients.ann]\nANN\ntenant = 'shop'", 9, "defines no tenant `shop`"),
        ("[clients.ann]\nANN\nroles = ['admin']\ntenant = 'acme'", 10, "cannot be in a tenant"),
        ("[clients.ann]\nANN\n[clients.bob]\nANN", 10, "`ann` has the same public key"),
        ("[groups]\nleads = ['nobody']", 8, "defines no client `nobody`"),
        (&forbid(r#"in Group::"leeds""#), 7, "defines no group `leeds`"),
        (&forbid(r#"== Client::"rot""#), 7, "defines no client `rot`"),
        ("[policies.p]\ntext = 'forbid ('", 7, "of its text"),
        ("[policies.p]\nfile = 'missing.cedar'", 8, "missing.cedar"),
        ("[login_roles.ci]\nmethod = 'approle'\nbrokers = ['nobody']", 9, "defines no client `nobody`"),
        ("[login_roles.ci]\nmethod = 'jwt'\nbrokers = ['root']", 7, "`issuer` and `audience` are required"),
        ("[mounts.ca]\nengine = 'pki'\nkey = 'nothing'", 9, "defines no key `nothing`"),
        ("[keys.k]\nid = '00'", 8, "the cluster lacks this key"),
        ("[keys.k]\nthreshold = 4", 8, "at most the number of holders (3)"),
        ("[keys.k]\nbackup = true", 7, "there are no custodians"),
        ("[keys.k]\nrules.rotate_every = 'often'", 8, "keys.k.rules.rotate_every"),
        ("[keys.k]\npurpose = 'encrypt'\nsuite = 'ed25519'", 9, "only a signing key has a suite"),
        ("[keys.k]\npayload = { type = 'sshsig', namespaces = ['git'] }", 8, "unknown field"),
    ] {
        let message = refusal(&machine, &file_with(&machine, body));
        if !message.contains(&format!("line {line}")) || !message.contains(cause) {
            wrong.push(format!("{body}\n{message}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));

    let head = head(&machine);
    let elsewhere = head.replace(&machine.cluster().id.to_string(), &"0".repeat(64));
    assert!(refusal(&machine, &elsewhere).contains("line 2, `cluster`"));
    assert!(refusal(&machine, &head.replace("edition = 1", "edition = 2")).contains("knows edition 1"));
    assert!(refusal(&machine, &head.replace("strict-mounts", "strict")).contains("line 5, `settings.strict`"));
}

#[test]
fn a_name_with_a_dot_gets_the_hint_to_quote_it() {
    let machine = Machine::new();
    let hint = |body: &str| match machine.plan(&file_with(&machine, body), false) {
        Err(Stop::Error(error)) => error.hint().to_owned(),
        other => format!("not refused: {other:?}"),
    };
    let tables = ["clients", "policies", "login_roles", "classes", "mounts", "keys", "custodians.members"];
    let entries = ["groups", "login_roles.ci.claims", "keys.k.tags"];
    let bodies = (tables.iter().map(|table| format!("[{table}.jane.doe]")))
        .chain(entries.map(|table| format!("[{table}]\njane.doe = []")))
        .chain(["clients.jane.doe = { ANN }".to_owned()]);
    for body in bodies {
        assert!(hint(&body).contains(r#"such as "jane.doe""#), "{body}: {}", hint(&body));
    }
    assert!(!hint("[clients.jane]\ndoe = 1").contains("quote"));
}

#[test]
fn a_policy_that_refers_to_something_absent_draws_a_warning() {
    for (condition, absent) in [
        (r#"resource == Key::"relaese""#, "key `relaese`"),
        (r#"resource == Cluster::"prdo""#, "cluster `prdo`"),
        (r#"resource.name == "relaese""#, "key `relaese`"),
        (r#"["root", "rot"].contains(principal.name)"#, "client `rot`"),
        (r#""symbolon/login/ci" == principal.name"#, "login role `ci`"),
        (r#"context.request == Request::"that""#, "request `that`"),
    ] {
        let actions = r#"[Action::"sign", Action::"audit"]"#;
        let policy = format!("forbid (principal, action in {actions}, resource) when {{ {condition} }};");
        let mut warnings = plan_between("", &format!("policies.p.text = '{policy}'"), false).warnings;
        warnings.retain(|warning| warning.starts_with("policy `p`"));
        assert_eq!(warnings, [format!("policy `p`: there is no {absent}")]);
    }
}

#[test]
fn whatever_removes_or_changes_a_restriction_is_marked() {
    const FORBID: &str =
        r#"policies.p.text = 'forbid (principal in Group::"red", action == Action::"sign", resource);'"#;
    let ann = |rest: &str| format!("clients.ann = {{ ANN, roles = ['signer=*'], {rest} }}\n");
    let free = ann("subjects = []");
    let bound = |members: &str| format!("{free}groups.red = [{members}]\n{FORBID}");
    let login =
        |rest: &str| format!("[login_roles.ci]\nmethod = 'jwt'\nbrokers = ['root']\nissuer = 'https://i.test'\n{rest}");
    let of_job = login("audience = 'a'\nclaims.sub = ['job']");
    let class = |every: &str| format!("classes.master.rules.refresh_every = '{every}'");
    let cases = [
        (bound("'ann'"), format!("{free}groups.red = ['ann']"), true),
        (bound("'ann'"), bound("'ann'").replace("\"sign\"", "\"suspend key\""), true),
        (bound("'ann'"), bound(""), true),
        (ann("tenant = 'acme'"), free.clone(), true),
        (ann("subjects = ['ann']"), free.clone(), true),
        (of_job.clone(), of_job.replace("'job'", "'job*'"), true),
        (of_job.clone(), format!("{of_job}\nmax_ttl = '30d'"), true),
        (class("1d"), class("2d"), true),
        (class("2d"), class("1d"), false),
        (free.clone(), bound("'ann'"), false),
        (bound(""), bound("'ann'"), false),
        (free.clone(), ann("tenant = 'acme'"), false),
        (bound("'ann'"), bound("").replace("clients.ann", "clients.anne"), true),
        (bound("'ann'").replace("'signer=*'", "'admin'"), bound(""), true),
        (free.clone(), String::new(), false),
        (String::new(), free.clone(), false),
    ];
    for (before, after, loosens) in cases {
        let plan = plan_between(&before, &after, true);
        assert!(!plan.steps.is_empty(), "{after}");
        assert_eq!(plan.changes().any(|change| change.loosens()), loosens, "from\n{before}\nto\n{after}");
    }
}

#[test]
fn drift_stays_unless_it_is_pruned_and_never_combines_into_a_new_right() {
    let signer = "clients.ann = { ANN, roles = ['signer=*'] }\nclients.bob = { BOB }";
    let plan = plan_between(signer, "clients.ann = { ANN }", false);
    assert!(plan.steps.is_empty() && plan.conflicts.is_empty());
    assert_eq!(Vec::from_iter(plan.drift.iter().map(|drift| drift.heading())), ["~ client ann", "- client bob"]);

    // The file drops the role together with the policy that restricts it.
    let policy = |verb| {
        format!("\npolicies.p.text = 'forbid (principal == Client::\"ann\", action == Action::\"{verb}\", resource);'")
    };
    let restricted = format!("{signer}{}", policy("sign"));
    let roleless = format!("clients.ann = {{ ANN }}{}", policy("suspend key"));
    assert_eq!(plan_between(&restricted, &roleless, false).conflicts.len(), 1);
    assert!(plan_between(&restricted, &roleless, true).conflicts.is_empty());
}

#[test]
fn an_identity_does_not_move_from_a_client_that_stays() {
    let machine = cluster_with("clients.ann = { ANN }");
    let swapped = file_with(&machine, "clients.ann = { BOB }\nclients.bob = { ANN }");
    assert!(refusal(&machine, &swapped).contains("line 8, `clients.bob.public_key`"));
}

#[test]
fn the_caller_is_dismissed_last_and_never_as_the_only_administrator() {
    let machine = Machine::new();
    let without_root = |body| file_with(&machine, body).replace("clients.root", "# ");
    let plan = machine.plan(&without_root("clients.ann = { ANN, roles = ['admin'] }\nmounts.kv.engine = 'kv'"), true);
    let headings = Vec::from_iter(plan.unwrap().changes().map(|change| change.difference.heading()));
    assert_eq!(headings, ["+ client ann", "+ tenant acme", "+ mount kv", "- client root"]);
    let Err(Stop::Error(error)) = machine.plan(&without_root(""), true) else { unreachable!() };
    assert!(error.message().contains("no client would have the role `admin`"));
}

#[test]
fn a_plan_has_another_digest_once_the_file_or_the_cluster_changes() {
    let digest = |before, after| {
        let machine = cluster_with(before);
        machine.plan(&file_with(&machine, after), false).unwrap().digest(&machine.cluster())
    };
    let planned = digest("", "clients.ann = { ANN }");
    assert_eq!(planned, digest("", "# a comment\n[clients.ann]\nANN"));
    assert_ne!(planned, digest("", "clients.ann = { BOB }"));
    assert_ne!(planned, digest("clients.bob = { BOB }", "clients.ann = { ANN }"));
}

#[test]
fn every_payload_rule_is_shown_as_a_file_states_it() {
    let machine = Machine::new();
    for stated in [
        "type = 'raw'",
        "type = 'tls13-server'",
        "type = 'sshsig', namespace = ['git', 'file']",
        "type = 'ssh-userauth', user = 'deploy'",
        "type = 'checkpoint', origin = ['log.test/one']",
        "type = 'dsse', payload_type = ['application/vnd.in-toto+json'], predicate_type = '*'",
        "type = 'ssh-certificate', certificate = 'user', principal = ['a*'], max_validity = '8h'",
        "type = 'x509', dns = ['*.test'], allow_crl = true, max_validity = '30d'",
        "type = 'jws', issuer = ['https://i.test'], audience = 'a', allow_untyped = true, max_validity = '1h'",
    ] {
        let plan = machine.plan(&file_with(&machine, &format!("keys.k.payload = {{ {stated} }}")), false);
        let Some(Work::CreateKey(key)) = plan.unwrap().steps.pop().map(|step| step.work) else { unreachable!() };
        assert!(stated.contains(key.policy.content.name()));
        let shown = Payload::of(&key.policy.content);
        assert_eq!(shown.rule(&Place::default()).unwrap(), key.policy.content, "{stated}");
    }
}

/// The headings of the plan for a cluster with one key, `!` marking those that take `--loosen`.
fn plan_for_key(stated: &str, rest: &str) -> Result<String, String> {
    let machine = cluster_with("");
    let payload = "payload = { type = 'sshsig', namespace = ['git', 'file'] }";
    let plan = machine.plan(&file_with(&machine, &format!("keys.k = {{ {payload}, rules.rate = 60 }}")), false);
    let Some(Work::CreateKey(new)) = plan.unwrap().steps.pop().map(|step| step.work) else { unreachable!() };
    let mut cluster = machine.cluster();
    let key = KeyConfiguration {
        id: KeyId::from_bytes([1; 32]),
        name: new.name.clone(),
        tags: new.tags,
        threshold: Threshold::new(2, 3).unwrap(),
        holders: 3,
        policy: new.policy,
        deletion: new.options.deletion,
        earlier: None,
        backup: None,
        is_post_quantum: false,
        is_deleted: false,
        has_parent: false,
    };
    cluster.keys.insert(new.name, key);
    let text = file_with(&machine, &format!("keys.k = {{ {stated} }}\n{rest}"));
    let text = text.replace("strict-mounts = false", &format!("strict-mounts = {}", rest.contains("mounts")));
    let stated = Source::new(Path::new("cluster.toml"), text).parse().unwrap();
    let plan = Plan::new(&stated, &cluster, Drift::Keep).map_err(|problem| problem.message)?;
    let heading = |change: &Change| change.difference.heading() + if change.loosens() { "!" } else { "" };
    Ok(Vec::from_iter(plan.changes().map(heading)).join(", "))
}

#[test]
fn a_key_becomes_stricter_before_access_widens_and_laxer_after() {
    let signer = "clients.ann = { ANN, roles = ['signer=k'] }";
    for (stated, expected) in [
        ("", "+ client ann"),
        ("rules.rate = 30", "~ key k, + client ann"),
        ("rules.rate = 90", "+ client ann, ~ key k!"),
        ("rules.uses = 100", "~ key k!, + client ann"),
        ("rules.rotate_every = '30d'", "~ key k!, + client ann"),
        ("payload = { type = 'sshsig', namespace = ['git'] }", "~ key k, + client ann"),
        ("payload = { type = 'raw' }", "+ client ann, ~ key k!"),
        ("deletion_lock = true, min_deletion_wait = '1d'", "~ key k, + client ann, ~ key k!"),
        ("earlier_versions_sign = '1d'", "+ client ann, ~ key k!"),
    ] {
        assert_eq!(plan_for_key(stated, signer).as_deref(), Ok(expected), "{stated}");
    }
    let mixed = "payload = { type = 'sshsig', namespace = ['git', 'mail'] }";
    assert_eq!(plan_for_key(mixed, "").as_deref(), Ok("~ key k!"));
    assert!(plan_for_key(mixed, signer).is_err_and(|message| message.contains("apply the change of this key first")));
}

#[test]
fn a_waiting_creation_is_reused_only_with_the_same_backup_custodians_and_holders() {
    let machine = cluster_with("");
    let plan = machine.plan(&file_with(&machine, "keys.k.holders = 3"), false);
    let Some(Work::CreateKey(key)) = plan.unwrap().steps.pop().map(|step| step.work) else { unreachable!() };
    let is_reused = |no_backup, holders: u16, custodians: Option<&str>| {
        let roster = (1..=holders).map(|node| NodeId::new(node).unwrap()).collect();
        let action = Action::CreateKey {
            name: key.name.clone(),
            suite: Suite::Ed25519,
            plan: RosterPlan { roster, spares: Vec::new(), threshold: Threshold::new(2, 2).unwrap() },
            tags: key.tags.clone(),
            expires_ms: None,
            policy: key.policy.clone(),
            ceremony: None,
        };
        let create = KeyCommand::CreateWithRules {
            purpose: key.kind.purpose(),
            suite: key.kind.suite(),
            rules: key.options.deletion,
            no_backup,
            parent: None,
            post_quantum: false,
            action,
        };
        let mut body = machine.body(create);
        body.context.extend(custodians.map(|digest| (ATTRIBUTE.to_owned(), digest.to_owned())));
        key.is_created_by(&body)
    };
    assert!(is_reused(true, 3, None));
    assert_eq!([is_reused(false, 3, None), is_reused(true, 2, None), is_reused(true, 3, Some("others"))], [false; 3]);
}

#[test]
fn a_path_in_use_is_recorded_before_mounts_become_strict_and_keeps_its_versions() {
    assert_eq!(plan_for_key("", "mounts.kv.engine = 'kv'").as_deref(), Ok("+ mount kv, ~ settings"));
    let limited = "mounts.kv = { engine = 'kv', max_versions = 1 }";
    assert_eq!(plan_for_key("", limited).as_deref(), Ok("+ mount kv!, ~ settings"));
}

#[test]
fn the_passages_in_the_guides_can_be_planned() {
    let machine = Machine::new();
    let head = head(&machine);
    let head = Vec::from_iter(head.lines().filter(|line| !line.contains("tenants =") && !line.contains("settings =")));
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    for page in
        ["tenants", "logins", "operating/policies", "operating/approvals", "reference/settings", "operating/keys"]
    {
        let text = std::fs::read_to_string(docs.join(page).with_extension("md")).unwrap();
        let (_, passage) = text.split_once("config.md):\n\n```toml\n").unwrap();
        let mut passage = passage.split_once("```").unwrap().0.to_owned();
        for (number, client) in (110..).zip(["APP", "AGENT", "BUILDER", "DANA", "FRANK", "GRACE"]) {
            passage = passage.replace(&format!("{client}_KEY"), &identity(number).public().to_string());
        }
        let plan = machine.plan(&format!("{}\n{passage}", head.join("\n")), false);
        assert!(plan.as_ref().is_ok_and(|plan| !plan.is_empty()), "{page}: {plan:?}");
    }
}

#[test]
fn the_schema_describes_every_field_and_allows_no_other() {
    let schema = serde_json::to_value(file::schema()).unwrap();
    let definitions = schema.get("definitions").and_then(Value::as_object).unwrap();
    let tables = Vec::from_iter(definitions.values().chain([&schema]).filter(|one| one.get("properties").is_some()));
    assert_eq!(tables.len(), 12);
    for table in tables {
        assert_eq!(table.get("additionalProperties"), Some(&Value::Bool(false)), "{table}");
        for (field, property) in table.get("properties").and_then(Value::as_object).unwrap() {
            assert!(
                property.get("description").and_then(Value::as_str).is_some_and(|text| !text.is_empty()),
                "{field}"
            );
        }
    }
}

/// A file is planned or refused, and its steps are taken or refused. The cluster can then be shown as a file without changes.
#[test]
fn fuzz_cluster_file() {
    let bodies = [
        "[clients.ann]\nANN\nroles = ['signer=a*', 'decrypter=b']\ntenant = 'acme'\nsubjects = ['ann']\n[groups]\nred = ['ann']",
        r#"policies.p.text = 'forbid (principal == Client::"root", action == Action::"sign", resource);'"#,
        "[login_roles.ci]\nmethod = 'jwt'\nbrokers = ['root']\nissuer = 'https://i.test'\naudience = 'a'\nclaims.sub = ['job*']\nttl = '1h'",
        "[classes.master]\nrules = { refresh_every = '1d', max_staleness = '5s', uses = 10, rate = 'unlimited' }",
        "[mounts.app]\nengine = 'kv'\nmax_versions = 3\ncheck_and_set = true\nexpire_after = '30d'",
        "[keys.k]\nthreshold = 2\ntags.env = 'prod'\nrules.rotate_every = '90d'\npayload = { type = 'sshsig', namespace = ['git'] }",
    ];
    let empty = Machine::new();
    symbolon_fuzz::run_text(bodies.map(|body| file_with(&empty, body)), move |text| {
        // The field `file` would make the fuzzer read any path.
        if ["file", r"\u", r"\U", r"\x"].iter().any(|spelling| text.contains(spelling)) {
            return false;
        }
        let Ok(plan) = empty.plan(text, true) else { return false };
        let mut machine = Machine::new();
        let needs_no_holder = |work: &&Work| matches!(work, Work::Commit { key: None, .. } | Work::Access { .. });
        let mut steps = plan.steps.iter().map(|step| &step.work).take_while(needs_no_holder);
        if steps.try_for_each(|work| machine.take(work)).is_ok() && machine.is_administered_by_root() {
            assert!(machine.plan(&machine.show(), true).unwrap().is_empty(), "{}", machine.show());
        }
        true
    });
}
