//! An attacker who has the network and every scalar swaps the key in a holder's offer, to be sent that holder's share.

use symbolon_protocol::backup::envelope::OpeningKey;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::import::Offer;
use symbolon_protocol::internal::strict::{Strictness, forging_identity};
use symbolon_tests::liar::{Liar, Lies, about};
use symbolon_tests::{Cluster, Output, Shell};

use crate::import::ALLOW;

/// What node 1 says of a share that was sealed to the attacker's key.
const SENT_TO_THE_ATTACKER: &str = "the imported share does not open";
/// An importer that cannot reach a holder tries again for half of this time.
const BRIEFLY: &str = "--timeout 6";

#[test]
fn only_a_strict_cluster_withstands_a_swapped_offer_for_an_import() {
    for mut cluster in [Cluster::made(3), Cluster::made_with(3, &["--strict"])] {
        let hidden = cluster.listen_elsewhere(1, &cluster.endpoint(1));
        let honest = Liar::start(cluster.genesis(), &cluster.identity(1), &hidden);
        cluster.start_all();
        drop(honest);
        let sh = Shell::new(cluster.cli());
        sh.ok(ALLOW);
        let scene = Scene { cluster: &cluster, sh: &sh, hidden: &hidden };

        let forger = forging_identity(&cluster.identity(1));
        match Strictness::of(cluster.genesis()) {
            Strictness::Off => scene.import(&forger, "forged", "--timeout 60").says(SENT_TO_THE_ATTACKER),
            Strictness::Strict => scene.import(&forger, "forged", BRIEFLY).says("does not vouch for this connection"),
        };
        // The attacker holds node 3, so it can vouch for connections in that name. An endpoint takes any member's.
        let accomplice = cluster.identity(3);
        let unlisted = format!("{BRIEFLY} --endpoints {},{}", cluster.endpoint(2), cluster.endpoint(3));
        scene.import(&accomplice, "unlisted", &unlisted).says("has an unexpected identity");
        let listed = format!("{BRIEFLY} --endpoints {},{}", cluster.endpoint(2), cluster.endpoint(1));
        scene.import(&accomplice, "listed", &listed).says("has an unexpected identity");
    }
}

struct Scene<'a> {
    cluster: &'a Cluster,
    sh: &'a Shell,
    /// Where node 1 really listens.
    hidden: &'a str,
}

impl Scene<'_> {
    /// Fails to import a key, while the attacker answers at the address of node 1 with this identity.
    fn import(&self, identity: &Identity, key: &str, options: &str) -> Output {
        let Self { cluster, sh, hidden } = self;
        let forger = forging_identity(&cluster.identity(1));
        let swap = move |offer: &mut Offer| {
            let key = OpeningKey::from_seed(&[66; 32]).public();
            *offer = Offer::new(offer.ceremony.clone(), offer.record.clone(), key, &forger);
        };
        let liar = Liar::start_at(&cluster.endpoint(1), cluster.genesis(), identity, hidden);
        liar.tell(Lies { query: Some(about(swap)), ..Lies::default() });
        let import = sh.run(&format!(
            "openssl genpkey -algorithm ed25519 -out {key}.pem
             symbolon key import {key} {key}.pem --roster node1,node2 --threshold 2 {options}"
        ));
        assert_ne!(import.code, 0, "{import}");
        import
    }
}
