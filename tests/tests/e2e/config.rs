//! `symbolon config` on real processes. The plans themselves are tested in `client/src/cli/config/tests`.

use std::fs;

use symbolon_protocol::id::Name;
use symbolon_protocol::internal::config::{Configuration, KeyConfiguration, Piece};
use symbolon_tests::liar::{Liar, Lies, about};
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until, workspace};

const APPLY: &str = "symbolon config apply cluster.toml";
const PLAN: &str = "symbolon config plan cluster.toml";

/// Replaces a passage of the file.
#[track_caller]
fn edit(sh: &Shell, from: &str, to: &str) {
    let text = sh.read("cluster.toml");
    assert!(text.contains(from), "{from} is not in\n{text}");
    fs::write(sh.path("cluster.toml"), text.replacen(from, to, 1)).unwrap();
}

fn append(sh: &Shell, text: &str) {
    fs::write(sh.path("cluster.toml"), format!("{}\n{text}\n", sh.read("cluster.toml"))).unwrap();
}

fn public_key(sh: &Shell, identity: &str) -> String {
    sh.ok(&format!("symbolon identity new --file {identity} >&2; symbolon identity show --full --file {identity}"))
        .text()
}

fn waiting_proposals(sh: &Shell) -> Vec<String> {
    let listed = sh.ok("symbolon approval list -o json").json();
    let waiting = listed["proposals"].as_array().unwrap().iter().filter(|one| one["state"] == "waiting");
    waiting.map(|one| one["digest"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_cluster_that_was_set_up_by_hand_is_taken_over_and_loses_nothing() {
    let mut cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create release --payload sshsig --namespace git --rate 60 --deletion-lock on --tag team=a
           symbolon key create secrets --purpose encrypt; echo value | symbolon secret put db
           symbolon identity new --file app; symbolon client add app --public-key app.pub --role signer --key release
           symbolon config show --out cluster.toml; echo text >file");
    sh.ok(PLAN).prints("as the file states");
    sh.fails(1, "exists", "symbolon config show --out cluster.toml");
    // As Notepad saves it, and through a pipe.
    sh.ok(r"{ printf '\xef\xbb\xbf'; sed 's/$/\r/' cluster.toml; } | symbolon config plan -");
    let original = sh.read("cluster.toml");

    key_rules_loosen_only_on_request(&sh);
    a_companion_keeps_its_longer_wait(&sh);
    outdated_proposals_are_withdrawn_or_named(&sh);
    drift_goes_only_on_request(&sh);
    a_stale_plan_and_a_lockout_are_refused(&sh);
    an_operator_gets_a_new_identity(&sh);

    fs::write(sh.path("cluster.toml"), original.split("[keys.").next().unwrap()).unwrap();
    sh.ok(&format!("{APPLY} --prune --loosen; {PLAN}; symbolon key show release"));
    assert_eq!(sh.ok("symbolon secret get db").text(), "value");

    sh.ok(r#"symbolon client add app --public-key app.pub --role auditor --key '*'; symbolon --identity app config show
             echo 'forbid (principal == Client::"app", action, resource == Key::"release");' | symbolon policy put hide -"#);
    sh.fails(3, "may not see every key", "symbolon --identity app config show");
    sh.ok("rm cluster.toml; symbolon config show --out cluster.toml");
    a_lying_node_is_outvoted(&mut cluster, &sh);
}

fn key_rules_loosen_only_on_request(sh: &Shell) {
    edit(sh, "rate = 60", "rate = 30");
    sh.run(PLAN).exits(5).prints("~ key release").prints("rules.rate = 30");
    sh.ok(&format!("{APPLY}; {PLAN}"));
    edit(sh, "deletion_lock = true", "deletion_lock = false");
    edit(sh, "\"git\"", "\"git\", \"file\"");
    sh.fails(2, "--loosen", APPLY);
    sh.fails(5, "deletion lock", "symbolon key delete release --confirm release");
    sh.ok(&format!("{APPLY} --loosen; {PLAN}; symbolon sign release file --format sshsig --namespace file"));

    let good = sh.read("cluster.toml");
    for (from, to, cause) in [
        ("threshold = 2", "threshold = 3", "key reshare"),
        ("team = \"a\"", "team = \"b\"", "never changes"),
        ("[keys.secrets]", "[keys.lost]\nid = '00'\n[keys.secrets]", "would be another key"),
    ] {
        edit(sh, from, to);
        sh.fails(2, cause, &format!("{APPLY} --prune --loosen")).says("cluster.toml, line");
        fs::write(sh.path("cluster.toml"), &good).unwrap();
    }
}

fn a_companion_keeps_its_longer_wait(sh: &Shell) {
    let days = |key: &str| {
        let shown = sh.ok(&format!("symbolon key show {key} -o json")).json();
        shown["deletion"]["min_wait_seconds"].as_u64().unwrap() / 86_400
    };
    sh.ok("symbolon key create cards --purpose encrypt
           symbolon key create cards/hmac --purpose derive --tag vault.companion=cards --min-deletion-wait 30d");
    append(sh, "[keys.cards]\nmin_deletion_wait = '7d'");
    sh.ok(APPLY);
    assert_eq!(["cards", "cards/hmac"].map(days), [7, 30]);
    edit(sh, "'7d'", "'40d'");
    sh.ok(APPLY).prints("~ key cards/hmac");
    assert_eq!(["cards", "cards/hmac"].map(days), [40, 40]);
    edit(sh, "'40d'", "'20d'");
    sh.ok(&format!("{APPLY} --loosen"));
    assert_eq!(["cards", "cards/hmac"].map(days), [20, 20]);
    edit(sh, "'20d'", "'2d'\n[keys.'cards/hmac']\nmin_deletion_wait = '20d'");
    sh.ok(&format!("{APPLY} --loosen; {PLAN}"));
    assert_eq!(["cards", "cards/hmac"].map(days), [2, 20]);
}

fn outdated_proposals_are_withdrawn_or_named(sh: &Shell) {
    sh.ok(r#"symbolon group add staff app
             echo '@approval("1 of staff") forbid (principal, action == Action::"set key policy", resource);' |
               symbolon policy put careful -"#);
    edit(sh, "rate = 30", "rate = 20");
    sh.fails(5, "waits for approvals", APPLY);
    let first = waiting_proposals(sh);
    sh.fails(5, &format!("proposal {} asks for a step", first[0]), PLAN);
    edit(sh, "rate = 20", "rate = 10");
    sh.fails(5, &format!("withdraws proposal {}", first[0]), &format!("{PLAN} -o json"));
    sh.fails(5, &format!("withdrew proposal {}", first[0]), APPLY);
    let [second] = &waiting_proposals(sh)[..] else { panic!("not one proposal") };
    edit(sh, "rate = 10", "rate = 30");
    sh.ok(APPLY).says(&format!("proposal {second} of admin to set key policy still waits"));
    sh.ok(&format!(
        "symbolon approval withdraw {second}; symbolon policy remove careful; symbolon group remove staff app"
    ));
}

fn drift_goes_only_on_request(sh: &Shell) {
    sh.ok(
        "symbolon identity new --file extra; symbolon client add extra --public-key extra.pub --role auditor --key '*'
           symbolon key create made-by-an-application",
    );
    let plan = sh.run(&format!("{PLAN} -o json")).exits(5).json();
    assert_eq!(plan["drift"].as_array().unwrap().len(), 1, "{plan}");
    assert_eq!(plan["drift"][0]["name"], "extra");
    sh.ok(&format!("{APPLY}; symbolon --identity extra key list")).says("--prune removes it: client extra");
    sh.ok(&format!("{APPLY} --prune; {PLAN}; symbolon key show made-by-an-application"));
    sh.run("symbolon --identity extra key list").exits(3);

    // The file drops a role together with the rule that restricts it, so keeping the role would free it.
    let original = sh.read("cluster.toml");
    append(
        sh,
        r#"[policies.hold]
        text = 'forbid (principal == Client::"app", action == Action::"sign", resource);'"#,
    );
    sh.ok(APPLY);
    edit(sh, r#"Action::"sign""#, r#"Action::"suspend key""#);
    edit(sh, r#""signer=release""#, "");
    sh.fails(2, "without --prune", &format!("{APPLY} --loosen"));
    sh.run("symbolon policy check --client app --action sign --key release").exits(3);
    fs::write(sh.path("cluster.toml"), original).unwrap();
    sh.ok(&format!("{APPLY} --prune --loosen"));
}

fn a_stale_plan_and_a_lockout_are_refused(sh: &Shell) {
    append(sh, &format!("[clients.late]\npublic_key = '{}'\nroles = ['auditor=*']", public_key(sh, "late")));
    let digest = || sh.run(&format!("{PLAN} -o json")).json()["digest"].as_str().unwrap().to_owned();
    let reviewed = digest();
    sh.ok("symbolon group add meanwhile app");
    sh.fails(5, "has changed since that plan", &format!("{APPLY} --plan {reviewed}"));

    let good = sh.read("cluster.toml");
    append(
        sh,
        r#"[policies.lock]
        text = 'forbid (principal, action, resource);'"#,
    );
    sh.run(PLAN).prints("will fail: after this no administrator");
    sh.fails(5, "last_administrator", &format!("{APPLY} -o json"));
    sh.run("symbolon --identity late key list").exits(3);
    fs::write(sh.path("cluster.toml"), good).unwrap();
    sh.ok(&format!("{APPLY} --plan {}; symbolon --identity late key list", digest()));
}

fn an_operator_gets_a_new_identity(sh: &Shell) {
    let [first, second] = ["olga", "olga2"].map(|identity| public_key(sh, identity));
    append(sh, &format!("[clients.olga]\npublic_key = '{first}'\nroles = ['operator']"));
    sh.ok(APPLY);
    edit(sh, &first, &second);
    sh.ok(&format!("{APPLY} --prune; {PLAN}; symbolon --identity olga2 member list"));
    sh.run("symbolon --identity olga member list").exits(3);
    edit(sh, &second, &first);
    sh.fails(2, "this identity of client `olga` was replaced", PLAN).says("clients.olga.public_key");
    edit(sh, &first, &second);
}

fn a_lying_node_is_outvoted(cluster: &mut Cluster, sh: &Shell) {
    sh.ok("symbolon client add extra --public-key extra.pub --role signer --key '*'");
    cluster.stop(3);
    let liar = Liar::start(cluster.genesis(), &cluster.identity(3), &cluster.endpoint(1));
    liar.tell(Lies {
        query: Some(about(|shown: &mut Configuration| _ = shown.access.clients.remove(&Name::new("extra").unwrap()))),
        ..Lies::default()
    });
    let endpoints = [3, 1, 2].map(|node| cluster.endpoint(node)).join(",");
    wait_until("the liar to be asked", PATIENCE, || {
        let plan = sh.run(&format!("SYMBOLON_ENDPOINTS={endpoints} {PLAN}"));
        assert_ne!(plan.code, 0, "{plan}");
        liar.told() > 0 && plan.text().contains("- client extra")
    });

    sh.ok("symbolon client remove extra; symbolon key policy release --deletion-lock on");
    let unlock = |key: &mut KeyConfiguration| key.deletion = key.deletion.with_lock(false);
    liar.tell(Lies {
        query: Some(about(move |keys: &mut Vec<_>| keys.iter_mut().for_each(unlock))),
        ..Lies::default()
    });
    let told = liar.told();
    wait_until("the liar to be asked about the keys", PATIENCE, || {
        let plan = sh.run(&format!("SYMBOLON_ENDPOINTS={endpoints} {PLAN}"));
        assert_ne!(plan.code, 0, "{plan}");
        liar.told() > told && plan.text().contains("~ key release")
    });
}

fn fill_in_example(cluster: &Cluster, sh: &Shell, example: &str, clients: &[&str]) {
    fs::copy(workspace().join(format!("deploy/config/{example}.toml")), sh.path("cluster.toml")).unwrap();
    sh.ok("for name in carol dave erin; do symbolon custodian new $name; done");
    sh.fails(2, "`cluster`: this is not the id", PLAN);
    edit(sh, "CLUSTER_ID", &cluster.genesis().cluster_id().to_string());
    for client in clients {
        edit(sh, &format!("{}_KEY", client.to_uppercase()), &public_key(sh, client));
    }
}

#[test]
fn the_example_for_one_team_guards_its_defaults_and_its_clients() {
    let mut cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    fill_in_example(&cluster, &sh, "one-team", &["alice", "bob", "olga", "backup", "shop"]);
    let _service =
        sh.spawn("until symbolon --identity backup backup run --dir folder 2>>service.log; do sleep 0.3; done");
    sh.ok(APPLY);
    let whole = sh.read("cluster.toml");

    sh.ok("symbolon backup exclude orders; symbolon key policy secrets --min-deletion-wait 1h
           symbolon cluster settings --disable backup-require --enable key-import");
    let plan = sh.run(PLAN).exits(5).text();
    for restored in ["backup = true", r#"min_deletion_wait = "7d""#, "backup-require = true", "key-import = false"] {
        assert!(plan.contains(&format!("+     {restored}")), "{plan}");
    }
    sh.fails(
        5,
        "states: settings.backup-require, keys.orders.backup",
        r"sed '/^backup-require/d; /^backup =/d' cluster.toml >lax.toml; symbolon config plan lax.toml",
    );

    fs::write(sh.path("cluster.toml"), whole.split("# The agent on").next().unwrap()).unwrap();
    sh.fails(2, "would take access away: - client admin, - client shop", &format!("{APPLY} --prune"));
    sh.ok("symbolon --identity shop key show orders");
    append(&sh, &format!("[clients.admin]\npublic_key = '{}'\nroles = ['admin']", cluster.administrator().public()));
    let reviewed = sh.run(&format!("{PLAN} --prune -o json")).json()["digest"].as_str().unwrap().to_owned();
    sh.ok(&format!("{APPLY} --prune --plan {reviewed}"));
    sh.run("symbolon --identity shop key show orders").exits(3);

    append(&sh, "[keys.oders]\nrules.rotate_every = '6m'");
    cluster.stop(3);
    wait_until("the node to be missed", PATIENCE, || sh.run(PLAN).text().contains("these are down: node3"));
    sh.run(PLAN).says("the file lacks the cluster's `orders`").says("for months, write 180d");
    sh.fails(4, "bring the named nodes back; then run this command again", APPLY);
}

#[test]
fn the_example_for_several_teams_waits_for_its_service_and_then_for_approvers() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    fill_in_example(&cluster, &sh, "several-teams", &["alice", "bob", "olga", "backup", "billing", "agent"]);
    sh.fails(5, "wait for a backup service", &format!("{APPLY} --wait 0s"));
    sh.fails(5, "not_found", "symbolon key show shop/orders -o json");
    let _service = sh.spawn("exec symbolon --identity backup backup run --dir folder 2>service.log");
    sh.ok(APPLY);
    wait_until("nothing to be missing", PATIENCE, || sh.run("symbolon doctor --production").code == 0);
    sh.ok("echo card | symbolon --identity billing encrypt payments/cards >sealed; symbolon config show | symbolon config plan -");
    sh.run("echo card | symbolon --identity billing encrypt shop/orders").exits(3);

    let protected = sh.read("cluster.toml");
    edit(&sh, "deletion_lock = true", "deletion_lock = false");
    sh.run(PLAN).prints("it needs approvals: 1 of approvers");
    sh.fails(5, "waits for approvals", &format!("{APPLY} --loosen"));
    sh.ok(&format!("symbolon approval withdraw {}", waiting_proposals(&sh)[0]));
    fs::write(sh.path("cluster.toml"), format!("{protected}[clients.bob]\n")).unwrap();
    sh.fails(2, "merge the two", PLAN);
    fs::write(sh.path("cluster.toml"), protected).unwrap();

    // More than one request holds.
    let client = |number| format!("[clients.host{number}]\npublic_key = '{}'\n", host_key(number));
    append(
        &sh,
        &String::from_iter((1..=200).map(|number| client(number) + &format!("roles = ['signer={:060}']\n", 0))),
    );
    sh.fails(5, "waits for approvals", APPLY);
    let outdated = waiting_proposals(&sh);
    sh.fails(5, &outdated[0], APPLY);
    sh.fails(5, "of admin already asks for a step", "symbolon --identity bob config plan cluster.toml");
    assert_eq!(waiting_proposals(&sh), outdated);

    let proposed = sh.read("cluster.toml");
    fs::write(sh.path("cluster.toml"), proposed.split("[clients.host").next().unwrap()).unwrap();
    sh.ok(APPLY).says("withdrew proposal");
    assert_eq!(waiting_proposals(&sh), [""; 0]);
    fs::write(sh.path("cluster.toml"), proposed).unwrap();
    sh.fails(5, "waits for approvals", APPLY);

    append(&sh, &client(201));
    let plan = sh.run(PLAN).exits(5).prints("the step with the 201 changes above needs approvals").text();
    assert!(!plan.contains("will fail"), "{plan}");
    sh.fails(5, "withdrew proposal", APPLY);
    let [proposal] = &waiting_proposals(&sh)[..] else { panic!("not one proposal") };
    let shown = sh.ok(&format!("symbolon --identity olga approval show {proposal}")).text();
    let planned = plan.lines().take_while(|line| !line.is_empty()).filter(|line| !line.starts_with('!'));
    let mut shown_lines = shown.lines();
    for line in planned {
        assert!(shown_lines.any(|shown| shown.ends_with(line)), "{line} is missing from\n{shown}");
    }
    let address = cluster.free_address();
    let liar = Liar::start_at(&address, cluster.genesis(), &cluster.identity(1), &cluster.endpoint(1));
    liar.tell(Lies {
        query: Some(about(|pieces: &mut Vec<Piece>| pieces.iter_mut().for_each(|one| one.edits.truncate(1)))),
        ..Lies::default()
    });
    let through_liar = format!("symbolon --identity olga --endpoints {address} approval show {proposal}");
    assert_eq!(sh.ok(&through_liar).says("edits that differ from the proposed ones").text(), shown);
    sh.ok(&format!("symbolon --identity olga approval approve {proposal}; {APPLY}")).prints("Drift");
    sh.ok("symbolon client list").prints("host1 ").prints("host201 ");
}

fn host_key(number: u8) -> String {
    symbolon_protocol::identity::Identity::from_seed(&[number; 32]).public().to_string()
}
