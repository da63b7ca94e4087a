//! An attacker who has every scalar, X25519 secret and curve share, and goes for the keys under which holders reply.
//! Each attack must work on a cluster that is not strict.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand_core::OsRng;
use symbolon_client::Name;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::evaluate::{Item, Operation, Request, Session};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::envelope::{Enclosed, Envelope, EnvelopeAnswer, Opened, Recipient, forge_reply};
use symbolon_protocol::internal::strict::{
    CommittingKey, Strictness, Voucher, Vouchers, forging_identity, is_unvouched,
};
use symbolon_protocol::request::{Action, Command, MessageDigest, RequestBody, SignedRequest, VersionSelector};
use symbolon_protocol::sign::HolderShare;
use symbolon_protocol::wire::{decode, encode};
use symbolon_rpc::v1::{SignCall, SignReply};
use symbolon_tests::liar::{Liar, Lies};
use symbolon_tests::{Cluster, Raw, body, stopped};
use tokio::runtime::Runtime;

use super::strict_cluster;

#[test]
fn only_a_strict_cluster_withstands_swapped_offers_and_forged_agreements() {
    for mut cluster in [Cluster::start(3), strict_cluster()] {
        let is_exposed = !Strictness::of(cluster.genesis()).is_strict();
        assert_eq!(swaps_an_offer(&cluster), is_exposed);
        assert_eq!(dictates_a_prf_value(&mut cluster), is_exposed);
    }
}

/// Creates a post-quantum key that is named after its purpose, on nodes 1 and 2.
fn create(cluster: &Cluster, purpose: &str) -> CertificateCore {
    let command = format!("key create {purpose} --purpose {purpose} --post-quantum --threshold 2 --roster node1,node2");
    cluster.cli().ok(&Vec::from_iter(command.split(' ')));
    let show = async { cluster.cli().library().await.show_key(&Name::new(purpose).unwrap()).await };
    Runtime::new().unwrap().block_on(show).unwrap().any_current().unwrap().core.clone()
}

fn request_for(cluster: &Cluster, key: &CertificateCore, session: &Session, client: &Identity) -> SignedRequest {
    let RequestBody { request_id, not_before_ms, expires_ms, purpose, payload_type, context, .. } =
        body(cluster.genesis(), client, Action::Sign);
    let body = RequestBody {
        cluster: key.cluster,
        client: client.public(),
        request_id,
        not_before_ms,
        expires_ms,
        action: Command::from(session.command()),
        key: Some(key.key),
        version: VersionSelector::Number(key.version),
        purpose,
        payload_type,
        context,
        messages: session.messages().iter().map(|message| MessageDigest::of(&message.0)).collect(),
    };
    SignedRequest::sign_command(&body, client)
}

/// Has the holders seal their replies to a genuine request to the attacker's ML-KEM key.
fn swaps_an_offer(cluster: &Cluster) -> bool {
    let key = create(cluster, "derive");
    let client = cluster.administrator();
    let session = Session::new(Operation::Derive { path: "a".to_owned() }, vec![Item::Empty], &mut OsRng).unwrap();
    let request = request_for(cluster, &key, &session, &client);

    let of_request = Vouchers::of_own(&client, &key.cluster, &request.signatures[0].signature).unwrap_or_default();
    let reads_replies = |signer: &Identity| {
        let mut vouchers = of_request.clone();
        let recipient = Recipient::for_session(&session, signer, &key.cluster, &mut OsRng);
        if let Some((own, signature)) = CommittingKey::of(signer).zip(recipient.own_signature()) {
            vouchers.add(&Voucher::new(own, &key.cluster, &[signature]).unwrap());
        }
        let enclosed = Enclosed {
            request: request.clone(),
            items: session.messages(),
            known_certificate: None,
            excluded: Vec::new(),
            asks_everyone: false,
        };
        let envelope = Envelope { offer: Arc::clone(recipient.offer()), requests: vec![enclosed] };
        match Raw::connect(cluster.genesis(), &cluster.endpoint(1)).post(&envelope, &vouchers) {
            Ok(answer) => {
                let opened = recipient.open(&BTreeMap::from([(request.digest(), &session)]), &answer.replies);
                assert!(matches!(opened[..], [Opened::Proved(_), Opened::Proved(_)]), "{:?}", answer.outcomes);
                true
            }
            Err(refusal) => {
                assert!(is_unvouched(&refusal), "{refusal}");
                false
            }
        }
    };
    assert!(reads_replies(&client));
    reads_replies(&forging_identity(&client))
}

/// Node 3, which is no holder, answers in the names of both holders with a PRF key of its own.
fn dictates_a_prf_value(cluster: &mut Cluster) -> bool {
    let key = create(cluster, "encrypt");
    let holders = [1, 2].map(|node| {
        cluster.stop(node);
        let share = stopped::share(&cluster.config(node), &key).unwrap();
        cluster.rejoin(node);
        (*share.expose(), forging_identity(&cluster.identity(node)))
    });
    let lie = move |call: &SignCall, reply: SignReply| {
        let (Ok(Envelope { offer, requests }), Ok(mut answer)) =
            (decode(&call.envelope), decode::<EnvelopeAnswer>(&reply.envelope))
        else {
            return reply;
        };
        let request = Request::new(requests[0].request.verify_command(&key.cluster).unwrap(), &requests[0].items);
        let request = request.unwrap();
        for genuine in &mut answer.replies {
            let (share, forger) = &holders[usize::from(genuine.node.get()) - 1];
            let share = HolderShare::new(genuine.node, (*share).into(), &key).unwrap();
            *genuine = forge_reply(&offer, &request, share, &[[66; 32]], 1, forger, &mut OsRng).unwrap();
        }
        SignReply { envelope: encode(&answer).into(), ..reply }
    };
    let address = cluster.free_address();
    let liar = Liar::start_at(&address, cluster.genesis(), &cluster.identity(3), &cluster.endpoint(3));
    liar.tell(Lies { sign: Some(Box::new(lie)), ..Lies::default() });
    let sealed = cluster.cli().endpoints(&[address]).feed(b"text", &["encrypt", "encrypt", "-", "--timeout", "3"]);
    if sealed.code != 0 {
        sealed.says("an invalid contribution in the name of");
        return false;
    }
    // It is under the attacker's key, and not under the cluster's.
    assert_ne!(cluster.cli().feed(&sealed.stdout, &["decrypt", "-"]).code, 0);
    true
}
