//! Starting a node in an environment that is not ready: an unmounted or outdated data directory, new addresses, no DNS.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use symbolon_tests::hurt::copy;
use symbolon_tests::{Cli, Cluster, Output, PATIENCE, assert_signs, binary, eventually, run, wait_until};

fn command(config: &Path, name: &str) -> Command {
    let mut command = Command::new(binary("symbolond"));
    command.args([name, "--config"]).arg(config);
    command
}

/// Runs a command of `symbolond` that is expected to end by itself.
pub(crate) fn symbolond(config: &Path, name: &str) -> Output {
    run(&mut command(config, name), b"", PATIENCE)
}

pub(crate) fn edit_config(cluster: &Cluster, node: usize, edit: impl FnOnce(String) -> String) {
    let config = cluster.config(node);
    fs::write(&config, edit(fs::read_to_string(&config).unwrap())).unwrap();
}

#[test]
fn a_node_refuses_an_unmounted_directory_and_is_readmitted_after_an_older_one() {
    let mut cluster = Cluster::made(3);
    let home = cluster.node_directory(3);
    let config = cluster.config(3);
    let data = home.join("disk");
    let intact = cluster.scratch("intact");
    let older = cluster.scratch("older");
    edit_config(&cluster, 3, |text| text.replace("data = \".\"", "data = \"disk\""));
    symbolond(&config, "run").exits(1).says("Is its file system mounted?");
    fs::create_dir(&data).unwrap();
    let store_id = fs::read(home.join("store-id")).unwrap();
    // Copied instead of moved: the first start must remove both.
    fs::write(data.join("store-id"), &store_id).unwrap();
    cluster.start_all();
    let (cli, public) = cluster.release_key(3);
    cluster.stop(3);
    copy(&data, &older);
    cluster.rejoin(3);
    cluster.stop(3);

    fs::rename(&data, &intact).unwrap();
    fs::create_dir(&data).unwrap();
    let assert_refused = || {
        for name in ["check", "run"] {
            symbolond(&config, name).exits(1).says("has no store, key slots or store-id. Is its file system mounted?");
        }
        assert_eq!(fs::read_dir(&data).unwrap().count(), 0, "the mount point stays empty");
    };
    assert_refused();
    // As release 0.1.0 left a node whose `data` is another directory.
    fs::write(home.join("store-id"), store_id).unwrap();
    fs::remove_file(home.join("enrolment")).unwrap();
    assert_refused();

    let all_log = |cluster: &Cluster, text: &str| (1..=2).all(|peer| cluster.log(peer).contains(text));
    fs::rename(&older, &data).unwrap();
    for _ in 0..2 {
        let rejections = |cluster: &Cluster| cluster.log(3).matches("peer connection rejected").count();
        let before = rejections(&cluster);
        cluster.start_node(3);
        wait_until("the older copy to be quarantined", PATIENCE, || {
            all_log(&cluster, "peer quarantined") && rejections(&cluster) >= before + 4
        });
        cluster.stop(3);
    }
    assert!((1..=2).all(|peer| !cluster.log(peer).contains("peer readmitted")));

    fs::rename(&data, &older).unwrap();
    fs::rename(&intact, &data).unwrap();
    cluster.rejoin(3);
    wait_until("all three to sign", PATIENCE, || {
        all_log(&cluster, "peer readmitted") && cli.sign("release", b"x").code == 0
    });
    assert_signs(&cli, "release", &public, b"with the intact store");
    assert!(!cli.json(&["status"]).to_string().contains("quarantined"));
}

/// What `doctor` says about overrides on each node.
fn overrides_found(cli: &Cli) -> Vec<String> {
    let examined = cli.call(&["doctor", "-o", "json"]).json();
    let checks = examined["nodes"].as_array().unwrap().iter().flat_map(|node| node["checks"].as_array().unwrap());
    let detail = |check: &Value| check["detail"].as_str().unwrap().to_owned();
    checks.filter(|check| check["name"] == "peer_addresses").map(detail).collect()
}

#[test]
fn a_cluster_whose_addresses_all_change_forms_again() {
    let mut cluster = Cluster::start(3);
    let (old_cli, public) = cluster.release_key(3);
    cluster.kill_all();
    let [peers, clients] = [(); 2].map(|()| [(); 3].map(|()| cluster.free_address()));
    let table = format!("[peer_addresses]\nnode1 = {:?}\nnode2 = {:?}\nnode3 = {:?}\n", peers[0], peers[1], peers[2]);
    for node in 1..=3 {
        edit_config(&cluster, node, |text| {
            let text = text.replace(&cluster.peer_address(node), &peers[node - 1]);
            text.replace(&cluster.endpoint(node), &clients[node - 1]) + &table
        });
    }
    edit_config(&cluster, 1, |text| text.replace("node2 =", "nod2 ="));
    symbolond(&cluster.config(1), "check").exits(0).says("peer_addresses.nod2: this node knows no member of this name");
    edit_config(&cluster, 1, |text| text.replace("nod2 =", "node2 ="));
    symbolond(&cluster.config(1), "check").exits(0);

    let cli = old_cli.endpoints(&clients);
    (1..=3).for_each(|node| cluster.start_node(node));
    wait_until("all three to sign", PATIENCE, || cli.sign("release", b"x").code == 0);
    let found = overrides_found(&cli);
    let in_force = format!("node2 at {} instead of {}", peers[1], cluster.peer_address(2));
    assert!(found.len() == 3 && found.iter().all(|detail| detail.contains(&in_force)), "{found:?}");

    for at in 0..3 {
        cli.ok(&["member", "move", &format!("node{}", at + 1), "--peer", &peers[at], "--client", &clients[at]]);
    }
    wait_until("the overrides to be obsolete", PATIENCE, || {
        overrides_found(&cli).iter().filter(|detail| detail.contains("no longer needed")).count() == 3
    });
    assert_eq!(cli.call(&["doctor", "-o", "json"]).json()["nodes"].as_array().unwrap().len(), 3);
    for node in 1..=3 {
        cluster.stop(node);
        edit_config(&cluster, node, |text| text.replace(&table, ""));
    }
    cluster.start_all();
    eventually("all three to sign", PATIENCE, || (old_cli.sign("release", b"x").code == 0).then_some(()));
    assert_signs(&old_cli, "release", &public, b"at the new addresses");
    assert_eq!(overrides_found(&cli), [""; 0]);
}

#[test]
fn check_only_warns_of_a_name_that_does_not_resolve() {
    // An empty label is refused by the resolver itself, without a query.
    let cluster = Cluster::made_with(1, &["--hosts", "kms..invalid"]);
    edit_config(&cluster, 1, |text| {
        text.replace("0.0.0.0:7400", &cluster.free_address()).replace("0.0.0.0:7401", &cluster.free_address())
    });
    let checked = symbolond(&cluster.config(1), "check").exits(0);
    checked.says("warning: the advertised peer address kms..invalid:7400 does not resolve");
}

#[test]
fn systemd_credentials_may_be_group_readable() {
    let cluster = Cluster::made(1);
    let home = cluster.node_directory(1);
    let config = cluster.config(1);
    let check =
        |credentials: &Path| run(command(&config, "check").env("CREDENTIALS_DIRECTORY", credentials), b"", PATIENCE);
    for name in ["seal.key", "identity"] {
        let set_mode = |mode| fs::set_permissions(home.join(name), Permissions::from_mode(mode)).unwrap();
        for mode in [0o444, 0o460] {
            set_mode(mode);
            check(&home).exits(1).says("chmod");
        }
        set_mode(0o440);
        symbolond(&config, "check").exits(1).says("chmod");
        check(&cluster.root().join("admin")).exits(1).says("chmod");
        check(&home).exits(0);
        set_mode(0o600);
    }
}
