//! An attacker who has the network and every scalar swaps the key in a holder's offer, to be sent that holder's share.

use symbolon_protocol::backup::envelope::OpeningKey;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::import::Offer;
use symbolon_protocol::internal::strict::{Strictness, forging_identity};
use symbolon_tests::liar::{Liar, Lies};
use symbolon_tests::{Cluster, Output, Shell};

use crate::import::ALLOW;

/// What node 1 says of a share that was sealed to the attacker's key.
const SENT_TO_THE_ATTACKER: &str = "the imported share does not open";

#[test]
fn only_a_strict_cluster_withstands_a_swapped_offer_for_an_import() {
    for mut cluster in [Cluster::made(3), Cluster::made_with(3, &["--strict"])] {
        let hidden = cluster.listen_elsewhere(1, &cluster.endpoint(1));
        let honest = Liar::start(cluster.genesis(), &cluster.identity(1), &hidden);
        cluster.start_all();
        drop(honest);
        let sh = Shell::new(cluster.cli());
        sh.ok(ALLOW);

        let forger = forging_identity(&cluster.identity(1));
        import_past(&cluster, &sh, (&forger, &hidden), "forged").says(match Strictness::of(cluster.genesis()) {
            Strictness::Off => SENT_TO_THE_ATTACKER,
            Strictness::Strict => "does not vouch for this connection",
        });
        // The attacker holds node 3, so it can vouch for connections in that name.
        import_past(&cluster, &sh, (&cluster.identity(3), &hidden), "misrouted").says("has an unexpected identity");
    }
}

/// Imports a key while the attacker answers at the address of node 1 with this identity, and passes calls on to that
/// node's `hidden` address.
fn import_past(cluster: &Cluster, sh: &Shell, (identity, hidden): (&Identity, &str), key: &str) -> Output {
    let forger = forging_identity(&cluster.identity(1));
    let swap = move |Offer { ceremony, record, .. }| {
        Offer::new(ceremony, record, OpeningKey::from_seed(&[66; 32]).public(), &forger)
    };
    let liar = Liar::start_at(&cluster.endpoint(1), cluster.genesis(), identity, hidden);
    liar.tell(Lies { import_offer: Some(Box::new(swap)), ..Lies::default() });
    let endpoints = [2, 3].map(|node| cluster.endpoint(node)).join(",");
    sh.run(&format!(
        "openssl genpkey -algorithm ed25519 -out {key}.pem
         symbolon key import {key} {key}.pem --roster node1,node2,node3 --endpoints {endpoints} --timeout 4"
    ))
}
