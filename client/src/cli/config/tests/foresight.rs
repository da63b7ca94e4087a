//! What a plan says before anything is applied: approvals, failures and likely mistakes.

use std::collections::BTreeMap;

use symbolon_client::Suspension;
use symbolon_protocol::wire::{decode, encode};

use super::machine::{self, identity, name};
use super::{cluster_with, file_with, plan_between};
use crate::cli::common::out::Stop;
use crate::cli::config::cluster::Cluster;
use crate::cli::config::plan::{Circumstances, Plan};

const STAFF: &str = "clients.ann = { ANN }\ngroups.staff = ['ann']\n";

fn rule(annotation: &str, action: &str) -> String {
    format!("{STAFF}policies.p.text = '{annotation} forbid (principal, action == Action::\"{action}\", resource);'\n")
}

fn foreseen(cluster: &Cluster, text: &str, nodes_up: usize) -> Plan {
    let mut plan = machine::plan(cluster, text, true).unwrap();
    let reachable = cluster.nodes().into_iter().take(nodes_up).collect();
    plan.foresee(cluster, &Circumstances { attributes: BTreeMap::new(), reachable });
    plan
}

/// What the plan says of its steps.
fn outlook(before: &str, after: &str, nodes_up: usize) -> String {
    let machine = cluster_with(before);
    let plan = foreseen(&machine.cluster(), &file_with(&machine, after), nodes_up);
    let lines = plan.steps.iter().flat_map(crate::cli::config::outlook);
    Vec::from_iter(lines.map(|line| line.trim_start_matches(['!', ' ']).to_owned())).join(" | ")
}

#[test]
fn a_step_is_decided_under_the_rules_that_the_earlier_steps_leave() {
    let one = |action| rule(r#"@approval("1 of staff")"#, action);
    let waits = "it needs approvals: 1 of staff";
    for (before, after, expected) in [
        (one("add client"), one("add client") + "clients.bob = { BOB }", waits),
        (one("appoint"), one("appoint") + "clients.bob = { BOB }", ""),
        (one("appoint"), one("appoint") + "clients.bob = { BOB, roles = ['operator'] }", waits),
        (STAFF.to_owned(), one("create key") + "keys.k = {}", waits),
        (one("create key"), format!("{STAFF}keys.k = {{}}"), ""),
        (one("rotate key"), one("rotate key") + "keys.k = {}", ""),
        (one("rotate key"), one("rotate key") + "keys.k.rules.rotate_every = '90d'", waits),
        (
            one("set key policy"),
            one("set key policy") + "keys.k = {}\nmounts.ca = { engine = 'pki', key = 'k' }",
            waits,
        ),
    ] {
        assert_eq!(outlook(&before, &after, 3), expected, "{after}");
    }
}

#[test]
fn failures_are_foreseen() {
    let forbidden = rule("", "create key");
    let two = rule(r#"@approval("2 of staff")"#, "create key");
    for (after, nodes_up, expected) in [
        (
            forbidden + "keys.k = {}",
            3,
            "will fail: client `root` may not create key with key `k`: policy `p` forbids it",
        ),
        (two + "keys.k = {}", 3, "will fail: group `staff` has too few clients"),
        (rule("", "put policy"), 3, "will fail: after this no administrator could change policies"),
        (format!("{STAFF}keys.k = {{}}"), 2, "will fail: a new key needs all its holders, and these are down: node3"),
    ] {
        let said = outlook(STAFF, &after, nodes_up);
        assert!(said.contains(expected), "{after}\n{said}");
    }
    assert_eq!(outlook("", "keys.k.holders = 2", 2), "");
}

#[test]
fn a_reviewer_is_shown_what_an_administrator_would_need() {
    let auditor = "clients.ann = { ANN, roles = ['auditor=*'] }\n";
    let machine = cluster_with(auditor);
    let cluster = Cluster { caller: identity(110).public(), ..machine.cluster() };
    let plan = foreseen(&cluster, &file_with(&machine, &format!("{auditor}keys.k = {{}}")), 3);
    assert_eq!(plan.requester, Some(name("root")));
    assert!(plan.steps.iter().all(|step| step.outlook.obstacles.is_empty()));
}

#[test]
fn a_likely_mistake_draws_a_warning_once() {
    let with_role = |role| format!("clients.ann = {{ ANN, roles = [{role}] }}\nkeys.orders.purpose = 'encrypt'");
    for (after, expected) in [
        (with_role("'decrypter=order'"), "no key matches `order`, in a role of ann; is `orders` meant?"),
        (with_role("'signer=shop/*'"), "no key matches `shop/*`, in a role of ann"),
        (with_role("'decrypter=ord*', 'secret-reader=a/*', 'key-admin=b/*', 'signer=b/*'"), ""),
        (
            "keys.k.rules.rotate_every = '6m'".to_owned(),
            "key `k`: rotate_every is 6m, in minutes: for months, write 180d",
        ),
        (
            "clients.ann = { ANN }\ngroups.custodian = ['ann']".to_owned(),
            "no policy names group `custodian`, so it has no effect",
        ),
        ("clients.ann = { ANN }\ngroups.custodians = ['ann']".to_owned(), ""),
    ] {
        assert_eq!(plan_between("", &after, false).warnings.join("\n"), expected, "{after}");
    }
    let unmatched = "clients.ann = { ANN, roles = ['signer=later'] }";
    assert_eq!(plan_between(unmatched, unmatched, false).warnings, [""; 0]);
    let mount = plan_between("mounts.shop.engine = 'kv'", "mounts.shpo.engine = 'kv'", false).warnings;
    assert_eq!(mount, ["this creates mount `shpo`, and the file lacks the cluster's `shop`: is that meant?"]);
}

#[test]
fn no_file_ends_a_suspension() {
    let operator = "clients.ann = { ANN, roles = ['operator'] }";
    let machine = cluster_with(operator);
    let suspended = vec![decode::<Suspension>(&encode(&((name("ann"), name("root")), 0_u64))).unwrap()];
    let cluster = Cluster { suspended, ..machine.cluster() };
    let plan = |body| machine::plan(&cluster, &file_with(&machine, body), true);
    for body in ["clients.ann = { ANN }", "clients.anne = { ANN, roles = ['operator'] }"] {
        assert!(matches!(plan(body), Err(Stop::Error(error)) if error.message().contains("would end the suspension")));
    }
    assert!(plan(operator).unwrap().warnings.concat().contains("is suspended, and stays so"));
}
