//! A new machine gets its files from a node's address and the cluster id, and believes nothing but the id.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::identity::Identity;
use symbolon_tests::liar::{Liar, Lies};
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until};
use tonic::Status;

/// A script on a machine that knows nothing of the cluster. Its home is the directory with its name.
fn on(machine: &str, script: &str) -> String {
    format!("unset ${{!SYMBOLON_*}} ${{!XDG_*}}; export HOME=$PWD/{machine} USER={machine}; {script}")
}

/// Runs the commands that `connect -o json` printed, as the administrator.
fn register(sh: &Shell, connected: &Value) {
    for command in connected["commands"].as_array().unwrap() {
        sh.ok(command.as_str().unwrap());
    }
}

#[test]
fn people_and_services_connect_with_an_address_and_the_id() {
    let mut cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create release");
    let target = format!("{} --cluster {}", cluster.endpoint(1), cluster.genesis().cluster_id());
    only_the_id_is_believed(&cluster, &sh);
    a_person_connects(&cluster, &sh, &target);
    let founder = format!(
        r#"identity=$SYMBOLON_IDENTITY; {} --identity "$identity""#,
        on("root", &format!("symbolon connect {target}"))
    );
    sh.ok(&founder).prints("[clients.admin]").prints(r#"roles = ["admin"]"#).prints("If it was removed since");
    sh.ok(&format!("{founder} --role operator")).says("lack the role `admin`");
    nothing_is_overwritten(&cluster, &sh, &target);
    the_backup_service_connects(&sh, &target);
    the_agent_connects(&sh, &target);

    // Under another name, a node is not the only one that its client knows.
    let alias = cluster.free_address();
    let relay = Liar::start_at(&alias, cluster.genesis(), &cluster.identity(1), &cluster.endpoint(1));
    sh.ok(&on("olga", &format!("symbolon connect {alias} --cluster {}", cluster.genesis().cluster_id())));
    let profiles = sh.ok(&on("olga", "symbolon profile list -o json")).json();
    let endpoints = &profiles["profiles"][cluster.genesis().name.as_str()]["endpoints"];
    assert_eq!(*endpoints, json!([alias, cluster.endpoint(2), cluster.endpoint(3)]));
    drop(relay);
    sh.ok(&on("olga", "symbolon key show release"));
    cluster.kill_all();
    sh.fails(4, &cluster.endpoint(1), &on("late", &format!("symbolon connect {target}")));
    assert!(!sh.path("late").exists());
}

fn only_the_id_is_believed(cluster: &Cluster, sh: &Shell) {
    let id = cluster.genesis().cluster_id().to_string();
    let connect = |host: &str, id: &str| on("nobody", &format!("symbolon connect {host} --cluster {id}"));
    let node = cluster.endpoint(1);
    sh.fails(2, "the whole cluster id", &connect(&node, &id[..63]));
    let other = Genesis { salt: [0; 16], ..cluster.genesis().clone() };
    let wrong = other.cluster_id().to_string();
    let refused = sh.fails(3, "this node belongs to another cluster", &connect(&node, &wrong));
    assert!(!refused.stderr.contains(&id), "it invites copying the id from the node: {refused}");
    sh.fails(3, "another cluster", &format!("symbolon-agent --init nobody --connect {node} --cluster {wrong}"));

    let address = cluster.free_address();
    let mock = Liar::start_at(&address, cluster.genesis(), &Identity::from_seed(&[9; 32]), &node);
    // It passes on a proof that was made for its own identity.
    sh.fails(3, "this node belongs to another cluster", &connect(&address, &id));
    mock.tell(Lies { genesis: Some(Ok(other)), ..Lies::default() });
    sh.fails(6, "is not the genesis file of cluster", &connect(&address, &id));
    mock.tell(Lies { genesis: Some(Err(Status::unimplemented(""))), ..Lies::default() });
    sh.fails(4, "cannot send the genesis file", &connect(&address, &id)).says("copy the genesis file");
    assert!(!sh.path("nobody").exists());
}

fn a_person_connects(cluster: &Cluster, sh: &Shell, target: &str) {
    let connect = format!("symbolon connect {target} --role 'signer=release*,auditor=release*,secret-reader=app/*'");
    let first = sh.ok(&on("olga", &connect)).says("created the identity").says("it is the default");
    let public_key = sh.public_key("olga/.config/symbolon/identity.pub");
    let roles = r#"["signer=release*", "auditor=release*", "secret-reader=app/*"]"#;
    assert_eq!(first.text(), format!("[clients.olga]\npublic_key = \"{public_key}\"\nroles = {roles}"));
    first.clone().says(&format!("client add olga --public-key {public_key} --role signer,auditor --key 'release*'"));
    assert_eq!(sh.ok(&on("olga", &connect)).says("kept the identity").text(), first.text());

    let connected = sh.ok(&on("olga", &format!("{connect} -o json"))).json();
    assert_eq!(connected["config"], first.text());
    assert_eq!(fs::read_to_string(connected["genesis"].as_str().unwrap()).unwrap(), cluster.genesis().to_file());
    sh.run(&on("olga", "symbolon key show release")).exits(3);
    register(sh, &connected);
    sh.ok(&on("olga", "echo text | symbolon sign release - >signature"));
    sh.ok("echo text | symbolon verify release - signature");
}

fn nothing_is_overwritten(cluster: &Cluster, sh: &Shell, target: &str) {
    // Bob has an identity, and the default genesis file is that of another cluster.
    let public_key = sh.ok(&on("bob", "symbolon identity new $STRICT")).text();
    let other = Genesis { salt: [0; 16], ..cluster.genesis().clone() }.to_file();
    fs::write(sh.path("bob/.config/symbolon/genesis"), &other).unwrap();
    sh.ok(&on("bob", &format!("symbolon connect {target} --save-as new"))).prints(&public_key).says("--profile new");
    assert!(sh.ok(&on("bob", "symbolon profile list -o json")).json()["default"].is_null());

    sh.ok(&on("bob", "symbolon profile add old; symbolon identity new --file second"));
    let profiles = sh.read("bob/.config/symbolon/profiles.toml");
    for (options, cause) in [
        ("--save-as old", "is not for this cluster"),
        ("--save-as new --identity second", "has another identity"),
        ("--name bob --dir bob/.config/symbolon", "the genesis file of another cluster"),
    ] {
        sh.fails(5, cause, &on("bob", &format!("symbolon connect {target} {options}")));
    }
    sh.fails(2, "--save-as", &on("bob", &format!("symbolon connect {target} --profile third")));
    assert_eq!(sh.read("bob/.config/symbolon/profiles.toml"), profiles);
    assert_eq!(sh.read("bob/.config/symbolon/genesis"), other);
    assert_eq!(sh.ok(&on("bob", "symbolon identity show")).text(), public_key);
}

fn the_backup_service_connects(sh: &Shell, target: &str) {
    let connect = format!("symbolon connect {target} --dir 'etc/my job' --name job --role backup -o json");
    sh.fails(1, "no user", &on("vault", &format!("{connect} --owner no-such-user")));
    assert!(!sh.path("etc").exists());
    let connected = sh.ok(&on("vault", &format!("{connect} --owner $(id -un)"))).json();
    assert_eq!(connected["roles"], json!(["backup"]));
    let with_identity = connect.replace("-o json", "--identity second");
    sh.ok(&on("vault", &with_identity)).says("ignored, as flag or variable: --identity");
    assert_eq!(sh.path("etc/my job").metadata().unwrap().permissions().mode() & 0o777, 0o700);
    assert!(connected["profile"].is_null() && !sh.path("vault").exists(), "{connected}");
    register(sh, &connected);
    sh.ok(&on("vault", "set -a; . 'etc/my job/connection.env'; cd /; symbolon key list")).prints("release");
}

fn the_agent_connects(sh: &Shell, target: &str) {
    let init = on("app", &format!("symbolon-agent --init kms --connect {target} --role signer=release"));
    let first = sh.ok(&init).prints("[clients.agent]\n").prints(&sh.public_key("kms/identity.pub"));
    let token = sh.read("kms/token");
    let again = sh.ok(&format!("{init} --endpoints 127.0.0.1:1")).says("ignored, as flag or variable: --endpoints");
    assert_eq!(again.text(), first.text());
    assert_eq!(sh.read("kms/token"), token);
    sh.fails(2, "cannot be used with", &format!("symbolon-agent --ssh socket --connect {target}"));

    sh.ok(first.stderr.lines().find_map(|line| line.split_once("runs: ")).unwrap().1);
    let _agent = sh.spawn(&on("app", "set -a; . kms/connection.env; symbolon-agent --ssh socket"));
    let public_key = sh.ok("symbolon key export-public release --format ssh | cut -d' ' -f2").text();
    wait_until("the agent to offer the key", PATIENCE, || {
        sh.run("SSH_AUTH_SOCK=socket ssh-add -L").text().contains(&public_key)
    });
}
