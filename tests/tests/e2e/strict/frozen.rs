//! The files in `strict-v1.tar.xz`, from a cluster that has switched.

use symbolon_tests::{Shell, workspace};

use super::strict_cluster;

#[test]
fn the_frozen_backups_of_a_switched_cluster_are_restored() {
    let cluster = strict_cluster();
    let sh = Shell::new(cluster.cli());
    let fixture = workspace().join("tests/fixtures/strict-v1.tar.xz");
    sh.ok(&format!("tar --extract --strip-components 2 --file '{}' strict-v1/switched", fixture.display()));
    for backup in ["folder", "keys.backup"] {
        sh.ok(&format!("symbolon backup verify {backup} --backup-pin $(<pin) --key alice.key --out again.{backup}"));
        sh.fails(6, "no pin was given", &format!("symbolon backup verify {backup}"));
    }
    sh.ok("symbolon restore begin --from keys.backup --out invitation -o json >begun
           for name in alice bob; do
             symbolon restore deal keys.backup --key $name.key --backup-pin $(<pin) --invitation invitation \\
               --fingerprint $(jq -r .fingerprint begun) --out $name.handover
           done
           symbolon restore apply *.handover --backup-pin $(<pin); symbolon restore confirm --all
           symbolon decrypt sealed | cmp - message");
}
