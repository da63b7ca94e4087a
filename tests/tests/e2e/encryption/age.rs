//! Stock age, with and without the plugin.

use super::{client, has_stock_age, start};

#[test]
fn stock_age_and_symbolon_open_each_others_files() {
    if !has_stock_age() {
        return;
    }
    let (cluster, sh) = start();
    sh.ok("age -r $(symbolon key export-public data --format age) plain | symbolon decrypt | cmp - plain
        symbolon encrypt data plain --armor | age -d -j symbolon | cmp - plain
        symbolon age recipient data --context tenant=a >recipient
        symbolon age identity --context tenant=b >identities
        symbolon age identity data --context tenant=a >>identities
        age-keygen -o escrow
        age -R recipient -r $(age-keygen -y escrow) -o both plain
        symbolon decrypt both --context tenant=a | cmp - plain
        age -d -i identities both | cmp - plain");
    sh.fails(1, "another context", "age -d -j symbolon both");
    sh.fails(1, "time-locked", "age -r $(symbolon age recipient data --not-before 1d) plain | age -d -j symbolon");
    sh.fails(1, "may not", &format!("{} age -d -i identities both", client(&cluster, "encrypter")));
    sh.fails(1, "absolute paths", "SYMBOLON_GENESIS=genesis age -R recipient plain");
    sh.fails(1, "private key", "symbolon encrypt data plain --out escrow");

    // Rewrapping keeps the other recipient.
    sh.ok("symbolon key rotate data; symbolon rewrap both").prints("data version 1 -> data version 2");
    sh.ok("age -d -i escrow both | cmp - plain; age -d -i identities both | cmp - plain");

    // Senders to an `agree` key need neither the plugin nor the cluster. A revoked version does not block an older one.
    sh.ok("age -r $(age-keygen -y escrow) -r $(symbolon key export-public inbox --format age) -o first plain
        symbolon key rotate inbox; symbolon encrypt inbox plain --out second
        symbolon key rotate inbox; symbolon key revoke inbox --version 2 --reason test
        symbolon age identity inbox >inbox
        symbolon encrypt inbox plain | age -d -i inbox | cmp - plain
        symbolon decrypt first --key inbox | cmp - plain");
    sh.fails(5, "version 2 of key `inbox` is revoked", "symbolon decrypt second --key inbox");
    sh.fails(2, "--key", "symbolon decrypt first");
    sh.ok("symbolon rewrap first --key inbox").prints("inbox version 1 -> inbox version 3");
    sh.ok("symbolon rewrap first --key inbox --to data; symbolon decrypt first | cmp - plain; age -d -i escrow first | cmp - plain");
}
