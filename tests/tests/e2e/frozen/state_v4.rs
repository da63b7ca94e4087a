//! The store, backup file and backup folder of release 0.4.0, which have one of everything in state version 4.

use symbolon_tests::{PATIENCE, Shell, binary, skip, wait_until};

use super::whole_release::WholeRelease;

const RELEASE: WholeRelease = WholeRelease {
    file: "state-v4.tar.xz",
    state_version: 4,
    base_port: 26_950,
    script: "read-state-v4.sh",
    read_store: "read_store_v4",
    read_backup: "read_backup_v4",
};

#[test]
fn the_store_of_state_version_4_opens() {
    RELEASE.assert_store_opens();
}

#[test]
fn the_store_of_state_version_4_survives_an_upgrade() {
    RELEASE.assert_store_survives_an_upgrade(|sh| {
        the_proposed_configuration_takes_effect(sh);
        the_owners_credentials_go_on(sh);
        the_generated_key_is_on_its_token(sh);
    });
}

/// The proposal names pieces that were uploaded before the freeze.
fn the_proposed_configuration_takes_effect(sh: &Shell) {
    sh.run("symbolon config plan cluster.toml").exits(5).prints("long10");
    sh.ok("symbolon approval approve $(<config.proposal) --identity auditor; symbolon config plan cluster.toml");
}

/// The counted secret id has one use left. A token from before the upgrade is still not renewed under other policies.
fn the_owners_credentials_go_on(sh: &Shell) {
    RELEASE.run(
        sh,
        r#"login="{\"role_id\":\"$(as_owner GET auth/apps/role/once/role-id | value role_id)\",\"secret_id\":\"$(<once.secret-id)\"}"
           vault POST auth/apps/login "$login"
           refused vault POST auth/apps/login "$login"
           for token in approle periodic; do vault_as $token.delegated POST auth/token/renew-self; done
           as_owner POST auth/apps/role/shop '{"token_policies":"other"}'
           refused vault_as approle.delegated POST auth/token/renew-self
           as_owner DELETE sys/auth/apps
           refused vault_as approle.delegated GET auth/token/lookup-self
           is_bound jwt.delegated"#,
    );
}

fn the_generated_key_is_on_its_token(sh: &Shell) {
    if sh.run("command -v pkcs11-tool").code != 0 {
        return skip("interop", "a frozen key of PKCS#11", "OpenSC is not installed");
    }
    let _agent = sh.spawn("exec symbolon-agent --pkcs11 pkcs11.sock --pkcs11-generate tokens/ 2>pkcs11.log");
    wait_until("the module's socket", PATIENCE, || sh.path("pkcs11.sock").exists());
    sh.ok(&format!(
        "export SYMBOLON_PKCS11_SOCKET=$PWD/pkcs11.sock
         tool() {{ pkcs11-tool --module '{}' --token-label ed25519 --label first --id 01 \"$@\"; }}
         tool --read-object --type cert | openssl x509 -inform der | cmp - token.crt
         tool --sign --mechanism EDDSA --input-file message --output-file token.sig
         openssl pkeyutl -verify -certin -inkey token.crt -rawin -in message -sigfile token.sig",
        binary("libsymbolon_pkcs11.so").display()
    ));
}

#[test]
fn the_backup_file_of_state_version_4_restores() {
    RELEASE.assert_restores_whole("keys.backup");
}

#[test]
fn the_backup_folder_of_state_version_4_restores() {
    RELEASE.assert_restores_whole("folder");
}

#[test]
fn the_backups_of_state_version_4_restore_into_a_strict_cluster() {
    RELEASE.assert_restores_into_a_strict_cluster("keys.backup");
    RELEASE.assert_restores_into_a_strict_cluster("folder");
}
