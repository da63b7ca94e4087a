//! An agent meets a PKI mount to which a later release has given a critical setting.

use symbolon_client::catalog::EntryChange;
use symbolon_client::{Client, Config};
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until, workspace};
use tokio::runtime::Runtime;

#[test]
fn a_mount_with_an_unknown_critical_setting_is_refused_and_stays_as_it_is() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let address = cluster.free_address();
    sh.ok("symbolon-agent --init kms");
    let _agent = sh.spawn(&format!("exec symbolon-agent --vault {address} --token-file kms/token 2>agent.log"));
    let functions = workspace().join("tests/fixtures/released/agent.sh");
    let vault = |call: &str| sh.run(&format!("VAULT={address}; . '{}'; vault {call}", functions.display()));
    wait_until("the agent", PATIENCE, || vault("GET sys/health").code == 0);
    vault(r#"POST sys/mounts/pki '{"type":"pki"}'"#).exits(0);
    vault(r#"POST pki/root/generate/internal '{"common_name":"Root","key_type":"ed25519"}'"#).exits(0);

    let runtime = Runtime::new().unwrap();
    let config = Config::new(cluster.genesis().clone(), cluster.administrator());
    let client = runtime.block_on(Client::connect(config)).unwrap();
    let entry = "pki/issuer".parse().unwrap();
    let later = EntryChange::default().with_label("vault.later", r#"{"critical": ["retention"]}"#);
    runtime.block_on(client.change_catalog_entry(&entry, later)).unwrap();
    let labels = || runtime.block_on(client.catalog_entry(&entry)).unwrap().unwrap().labels;
    let before = labels();

    for call in [
        r#"POST pki/root/rotate/internal '{"common_name":"Next","key_type":"ed25519"}'"#,
        r#"POST pki/config/urls '{"crl_distribution_points":"http://ca.test/crl"}'"#,
        r#"POST pki/tidy '{"tidy_cert_store":true}'"#,
        "DELETE pki/root",
        "DELETE sys/mounts/pki",
    ] {
        vault(call).exits(22).prints("which this agent cannot apply");
        assert_eq!(labels(), before, "{call}");
    }
    vault("GET sys/mounts").exits(0).prints("pki/");
}
