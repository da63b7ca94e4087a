//! A change of access says what else it does: whose access it widens, which roles it disables, and what a tenant takes over.

use symbolon_client::mounts::{Engine, Mount};
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until};

const WIDENS: &str = "this widens the access of";

fn silent(sh: &Shell, script: &str) {
    let said = sh.ok(script).stderr;
    assert!(!said.contains("warning"), "{script}: {said}");
}

#[test]
fn a_removal_names_those_whose_access_it_widens() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok(r#"for name in ann bob; do
               symbolon identity new --file $name; symbolon client add $name --public-key $name.pub --role signer --key '*'
             done
             symbolon client add ann --public-key ann.pub --role auditor --key '*'
             symbolon group add temps ann bob; symbolon group add staff ann bob
             echo 'forbid (principal in Group::"temps", action == Action::"sign", resource);' >temps.cedar
             echo 'forbid (principal in Role::"auditor", action == Action::"sign", resource);' >auditors.cedar"#);
    silent(&sh, "symbolon policy put temps temps.cedar; symbolon policy put auditors auditors.cedar");
    silent(&sh, "symbolon policy put temps temps.cedar; symbolon group remove staff bob");

    sh.ok("symbolon group remove temps bob").says(&format!("{WIDENS} client `bob`: policy `temps` may forbid less"));
    sh.ok("symbolon client remove-role ann --role auditor --key '*'")
        .says(&format!("{WIDENS} client `ann`: policy `auditors` may forbid less"));
    sh.ok("symbolon policy put temps auditors.cedar").says(&format!("{WIDENS} client `ann`: policy `temps`"));
    sh.ok("symbolon client subjects ann ann@example.com; symbolon client subjects ann --clear")
        .says(&format!("{WIDENS} client `ann`: it can approve the requests of the subject \"ann@example.com\""));

    let role = "symbolon login-role add ci --method approle --broker bob --grant 'signer=*' --replace";
    sh.ok(&format!("symbolon policy put temps temps.cedar; {role} --group temps --max-ttl 1h"));
    sh.ok(role)
        .says(&format!("{WIDENS} login role `ci`: policy `temps` may forbid less"))
        .says(&format!("{WIDENS} login role `ci`: its sessions last longer"));

    // An approver learns the same, before approving.
    sh.ok(r#"symbolon client add ann --public-key ann.pub --role auditor --key '*'
             echo '@approval("1 of staff") forbid (principal, action == Action::"remove policy", resource);' >dual.cedar
             symbolon policy put dual dual.cedar"#);
    let gain = format!("{WIDENS} client `ann`: policy `temps`");
    let waiting = sh.run("symbolon policy remove temps -o json").exits(5).says(&gain).error();
    let proposal = waiting["details"]["proposal"].as_str().unwrap();
    for verb in ["show", "approve"] {
        sh.ok(&format!("symbolon --identity ann approval {verb} {proposal}")).says(&gain);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_says_what_it_takes_over_and_keeps_its_clients_confined() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("for key in secrets payments/cards payments2/cards; do symbolon key create $key --purpose encrypt; done
           for path in payments/stripe @payments/prod/db other/db; do echo value | symbolon secret put $path; done");
    let mount = Mount::new("payments/ssh".parse().unwrap(), Engine::Ssh);
    cluster.cli().library().await.put_mount(mount, None).await.unwrap();
    sh.ok("symbolon tenant add payments")
        .says("takes over these mounts, which its clients can be given: payments/ssh\n")
        .says("takes over these keys, which its clients can be given: payments/cards\n")
        .says("takes over these secrets, which its clients can be given: payments/stripe, @payments/prod/db\n");
    silent(&sh, "symbolon tenant add acme");

    let leave = "symbolon group remove symbolon/tenant/acme app";
    sh.ok("symbolon identity new --file app
           symbolon client add app --public-key app.pub --tenant acme --role secret-reader --secret '*'");
    sh.fails(2, "would have the role `secret-reader` on \"*\" in the whole cluster", leave);
    sh.fails(3, "outside its tenant", "symbolon --identity app secret get payments/stripe");
    sh.ok(&format!("symbolon client remove-role app --role secret-reader --secret '*'; {leave}"))
        .says(&format!("{WIDENS} client `app`: tenant `acme` no longer confines it"));
}

#[test]
fn login_roles_without_a_broker_are_named_until_they_have_one() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let add_agent = "symbolon client add agent --public-key agent.pub --role broker";
    sh.ok(&format!(
        "symbolon identity new --file agent; {add_agent}
         for role in ci web; do symbolon login-role add $role --method approle --broker agent --grant 'signer=*' --ttl 5m; done
         symbolon login-role add spare --method approle --broker agent --broker admin"
    ));
    let shown = || sh.ok("symbolon login-role list").text();
    let before = shown();
    let remedy = "symbolon login-role assign-broker CLIENT ci web";
    sh.ok("symbolon client remove agent").says(remedy).says("under these login roles end: spare");

    let reports = || ["doctor", "status"].map(|command| sh.run(&format!("symbolon {command} 2>&1 || true")).text());
    sh.ok(add_agent);
    wait_until("the problem", PATIENCE, || reports().iter().all(|text| text.contains("2 login roles have no broker")));
    sh.run("symbolon login-role assign-broker agent ci misspelt").says("no login role `misspelt`");
    assert_eq!(shown().matches("none: admits nobody").count(), 2);
    for _ in 0..2 {
        sh.ok(&format!("{} spare", remedy.replace("CLIENT", "agent")));
    }
    assert_eq!(shown(), before);
    wait_until("its end", PATIENCE, || reports().iter().all(|text| !text.contains("no broker")));
}
