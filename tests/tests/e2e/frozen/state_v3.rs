//! The store, backup file and backup folder of release 0.3.0, which have one of everything in state version 3.

use super::dated::start_agent;
use super::whole_release::WholeRelease;

const RELEASE: WholeRelease = WholeRelease {
    file: "state-v3.tar.xz",
    state_version: 3,
    base_port: 25_950,
    script: "read-state-v3.sh",
    read_store: "read_store",
    read_backup: "read_backup_folder",
};

#[test]
fn the_store_of_state_version_3_opens() {
    RELEASE.assert_store_opens();
}

#[test]
fn the_store_of_state_version_3_survives_an_upgrade() {
    RELEASE.assert_store_survives_an_upgrade(|_| {});
}

#[test]
fn the_backup_file_of_state_version_3_restores() {
    let Some(restored) = RELEASE.restore("keys.backup") else { return };
    let sh = &restored.sh;
    let _agent = start_agent(sh, "");
    // A file has no tenants and no mounts.
    RELEASE.run(
        sh,
        r#"symbolon tenant add acme
           for mount in apps/prod=kv-v2 cards=transit pki=pki ssh=ssh db=database; do
             vault POST sys/mounts/${mount%=*} "{\"type\":\"${mount#*=}\"}"
           done
           vault POST pki/config/ca "{\"key_ref\":\"pki/root\",\"pem_bundle\":\"$(sed -z 's/\n/\\n/g' root.crt)\"}"
           vault POST ssh/config/ca '{"key_ref":"ssh/ca"}'"#,
    );
    RELEASE.read(sh, "read_backup_file; read_engines");
}

#[test]
fn the_backup_folder_of_state_version_3_restores() {
    RELEASE.assert_restores_whole("folder");
}
