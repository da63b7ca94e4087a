//! A holder of a post-quantum version that lies about its PRF values or partials, with its real share.

use std::sync::Arc;

use rand_core::OsRng;
use symbolon_client::Name;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::evaluate::Request;
use symbolon_protocol::generate::ShareSecret;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::envelope::{Envelope, EnvelopeAnswer, forge_reply};
use symbolon_protocol::sign::HolderShare;
use symbolon_protocol::wire::{decode, encode};
use symbolon_rpc::v1::{SignCall, SignReply};
use symbolon_tests::liar::{Liar, Lies};
use symbolon_tests::{Cluster, stopped};
use tokio::runtime::Runtime;

use super::node;
use super::spoiler::{HONEST, LIAR, PLAINTEXT, Witness};

/// Replaces node 1's replies with ones from a multiple of its share, these PRF keys and this identity.
fn forge(
    liar: &Liar,
    stolen: &Arc<(CertificateCore, ShareSecret)>,
    factor: u8,
    prf_keys: &[[u8; 32]],
    signer: Identity,
) {
    let stolen = Arc::clone(stolen);
    let prf_keys = prf_keys.to_vec();
    let lie = move |call: &SignCall, reply: SignReply| {
        let (Ok(Envelope { offer, requests }), Ok(mut answer)) =
            (decode(&call.envelope), decode::<EnvelopeAnswer>(&reply.envelope))
        else {
            return reply;
        };
        let (core, share) = &*stolen;
        let verified = requests[0].request.verify_command(&core.cluster).unwrap();
        let request = Request::new(verified, &requests[0].items).unwrap();
        for own in answer.replies.iter_mut().filter(|reply| reply.node == node(1)) {
            let share = HolderShare::new(node(1), (*share.expose()).into(), core).unwrap();
            *own = forge_reply(&offer, &request, share, &prf_keys, factor, &signer, &mut OsRng).unwrap();
        }
        SignReply { envelope: encode(&answer).into(), ..reply }
    };
    liar.tell(Lies { sign: Some(Box::new(lie)), ..Lies::default() });
}

#[test]
fn a_false_prf_value_or_partial_causes_no_undecryptable_ciphertext() {
    let mut cluster = Cluster::start(4);
    let runtime = Runtime::new().unwrap();
    let create = "key create data --purpose encrypt --post-quantum --threshold 2 --roster node1,node2,node3";
    cluster.cli().ok(&Vec::from_iter(create.split(' ')));
    let key = runtime.block_on(async { cluster.cli().library().await.show_key(&Name::new("data").unwrap()).await });
    let core = key.unwrap().any_current().unwrap().core.clone();
    cluster.stop(1);
    let share = stopped::share(&cluster.config(1), &core).unwrap();
    let prf_key = *share.prf_key(&core).unwrap();
    let stolen = Arc::new((core, share));
    cluster.rejoin(1);
    cluster.stop(LIAR);
    cluster.wait_ready();
    // Node 1 coordinates for the liar, so it contributes unless it is excluded.
    let liar = Liar::start(cluster.genesis(), &cluster.identity(LIAR), &cluster.endpoint(1));
    let write = async |cluster: &Cluster| {
        let writer = Witness::connect(cluster, &[LIAR]).await;
        let ciphertext = writer.encrypt().await?;
        assert_eq!(Witness::connect(cluster, &[HONEST]).await.decrypt(&ciphertext).await.unwrap(), PLAINTEXT);
        Ok::<_, symbolon_client::Error>(writer)
    };

    forge(&liar, &stolen, 1, &[prf_key], cluster.identity(1));
    assert_eq!(*runtime.block_on(write(&cluster)).unwrap().reports.lock().unwrap(), [""; 0]);
    forge(&liar, &stolen, 1, &[prf_key], cluster.identity(LIAR));
    runtime.block_on(write(&cluster)).unwrap().assert_reported("an invalid contribution in the name of node1");
    forge(&liar, &stolen, 1, &[[0; 32]], cluster.identity(1));
    runtime.block_on(write(&cluster)).unwrap().assert_reported("node1 gave a false PRF value");

    // A holder is blamed for a false partial only if the reply is its own.
    forge(&liar, &stolen, 2, &[prf_key], cluster.identity(1));
    runtime.block_on(write(&cluster)).unwrap().assert_reported("node1 signed a contribution whose proof fails");
    forge(&liar, &stolen, 2, &[prf_key], cluster.identity(LIAR));
    runtime.block_on(write(&cluster)).unwrap().assert_reported("an invalid contribution in the name of node1");
}

#[test]
fn a_holder_that_lies_about_its_seat_spoils_no_ciphertext_and_hides_none() {
    let mut cluster = Cluster::start(5);
    let runtime = Runtime::new().unwrap();
    let create =
        "key create data --purpose encrypt --quantum-threshold 2 --threshold 2 --roster node1,node2,node3,node5";
    cluster.cli().ok(&Vec::from_iter(create.split(' ')));
    let key = runtime.block_on(async { cluster.cli().library().await.show_key(&Name::new("data").unwrap()).await });
    let core = key.unwrap().any_current().unwrap().core.clone();
    cluster.stop(1);
    let stolen = Arc::new((core.clone(), stopped::share(&cluster.config(1), &core).unwrap()));
    cluster.rejoin(1);
    cluster.stop(LIAR);
    cluster.wait_ready();
    let liar = Liar::start(cluster.genesis(), &cluster.identity(LIAR), &cluster.endpoint(1));
    forge(&liar, &stolen, 1, &[[0; 32]; 3], cluster.identity(1));

    runtime.block_on(async {
        let writer = Witness::connect(&cluster, &[LIAR]).await;
        let ciphertext = writer.encrypt().await.unwrap();
        writer.assert_reported("node1 gave a false PRF value");
        assert_eq!(Witness::connect(&cluster, &[HONEST]).await.decrypt(&ciphertext).await.unwrap(), PLAINTEXT);
        let reader = Witness::connect(&cluster, &[LIAR]).await;
        assert_eq!(reader.decrypt(&ciphertext).await.unwrap(), PLAINTEXT);
        reader.assert_reported("node1 gave a false PRF value");
    });
}
