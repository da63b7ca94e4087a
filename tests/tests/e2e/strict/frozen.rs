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
    let old = symbolon_client::load_genesis(&sh.path("genesis")).unwrap().cluster_id();
    sh.ok(&format!(
        "test $(symbolon identity show --file admin) = $(head -n 1 admin.pub)
         symbolond join --dir node4 --ticket ticket --strict-pin $(<pin) --cluster {old} genesis"
    ));
    let new = cluster.genesis().cluster_id();
    sh.ok(&format!(
        "symbolon restore begin --from keys.backup --out invitation
         for name in alice bob; do
           symbolon restore deal keys.backup --key $name.key --backup-pin $(<pin) --invitation invitation \
             --fingerprint {new} --out $name.handover
         done
         symbolon restore apply *.handover --backup-pin $(<pin); symbolon restore confirm --all
         symbolon decrypt sealed | cmp - message"
    ));
}
