//! FROST on a holder's release path, against a cluster's state.

use super::*;
use crate::command::request::KeyPolicy;
use crate::holder::release::{Begun, Caller, Host as _};
use crate::schemes::evaluate::tests::gate::Holder as Host;
use crate::schemes::evaluate::tests::{Cluster, ROOT};
use crate::schemes::sign::frost::Package;
use crate::schemes::sign::lot::ANY_KEY;
use crate::testing::{create_key_with, identity, plan};

/// A request for a 2-of-3 key, which node 1 coordinates.
struct Scene {
    cluster: Cluster,
    caller: Caller,
    round1: Arc<Round1>,
}

impl Scene {
    fn new(policy: KeyPolicy) -> Self {
        let mut cluster = Cluster::new();
        let outcome = cluster.ask(ROOT, None, create_key_with("key", plan(2, 3), policy, None)).unwrap();
        let key = cluster.deal(outcome);
        let body = RequestBody {
            version: VersionSelector::Active,
            payload_type: "raw".to_owned(),
            messages: vec![MessageDigest::of(b"one")],
            ..cluster.body(ROOT, Some(key), Action::Sign)
        };
        let request = SignedRequest::sign_command(&body, &identity(ROOT));
        let caller = Caller { coordinator: id(1), request: Arc::new(request.verify(&body.cluster).unwrap()) };
        let messages = vec![Bytes(b"one".to_vec())];
        let round1 =
            Round1 { session: session(1), key, version: KeyVersion::FIRST, epoch: Epoch::FIRST, request, messages };
        Self { cluster, caller, round1: Arc::new(round1) }
    }

    fn signers(&self) -> [Host<'_>; 2] {
        [1, 2].map(|number| Host::of(&self.cluster, number))
    }

    fn commit(&self, host: &Host<'_>) -> Commitments {
        host.frost.commit(&host.gate, host, &self.caller, &self.round1, &mut rng()).unwrap()
    }

    /// A package for one round, which node 1 can sign.
    fn one_round(&self, signers: &[Host<'_>]) -> Signers {
        let draw = |host: &Host<'_>| host.frost.draw_own(&host.identity, 1, host.now_ms(), &mut rng()).unwrap().signer;
        Signers::Drawn(OneRound {
            round1: Arc::clone(&self.round1),
            signers: Arc::new(signers.iter().map(draw).collect()),
        })
    }

    fn sign(&self, host: &Host<'_>, signers: &Signers) -> Result<Shares, ErrorCode> {
        let package = Package::Received(signers.clone());
        match host.gate.begin(host, &host.frost, &self.caller, &package).map_err(|refusal| refusal.code)? {
            Begun::Repeated(shares) => Ok(shares),
            Begun::Recorded(recorded, record) => {
                let withheld = recorded.compute(host, &host.frost).unwrap();
                Ok(withheld.release(&host.gate, host, &host.frost, &record.durable()).unwrap())
            }
        }
    }
}

fn rng() -> ChaCha20Rng {
    ChaCha20Rng::seed_from_u64(1)
}

#[test]
fn a_peer_gets_signed_shares_and_the_same_again_without_a_second_record() {
    let scene = Scene::new(KeyPolicy::for_new_key());
    let [coordinator, peer] = scene.signers();
    let request = &scene.caller.request;
    let signers = vec![scene.commit(&coordinator), scene.commit(&peer)];
    assert!(matches!(coordinator.frost.own_answer(signers[0].clone(), peer.now_ms()), Answer::Own(..)));
    assert_eq!(peer.frost.request_of(id(1), session(1), peer.now_ms()).unwrap().digest(), request.digest());
    let package = Signers::Committed(Arc::new(Round2 { session: session(1), signers }));
    let shares = scene.sign(&peer, &package).unwrap();
    assert_eq!(shares, shares.clone().signed(&peer.identity, &request.body().cluster, &request.digest()));
    assert_eq!(scene.sign(&peer, &package), Ok(shares));
    assert_eq!(peer.decisions.take(), [Ok(())]);
}

#[test]
fn a_key_that_demands_two_rounds_refuses_batched_nonces_and_records_that() {
    for (two_rounds, expected) in [(false, Ok(())), (true, Err(ErrorCode::DeadlineExceeded))] {
        let scene = Scene::new(KeyPolicy { two_rounds, ..KeyPolicy::for_new_key() });
        let signers = scene.signers();
        assert_eq!(scene.sign(&signers[0], &scene.one_round(&signers)).map(drop), expected);
        assert_eq!(signers[0].decisions.take(), [expected]);
    }
}

#[test]
fn storing_a_share_bars_the_nonces_that_exist() {
    let scene = Scene::new(KeyPolicy::for_new_key());
    let signers = scene.signers();
    let package = scene.one_round(&signers);
    signers[0].frost.share_stored((scene.round1.key, KeyVersion::FIRST, Epoch::FIRST));
    assert_eq!(scene.sign(&signers[0], &package), Err(ErrorCode::DeadlineExceeded));
    assert_eq!(scene.sign(&signers[0], &scene.one_round(&signers)).map(drop), Ok(()), "later nonces sign");
}

#[test]
fn a_batch_is_filled_in_steps_and_counts_for_its_coordinator_until_it_expires() {
    let cluster = Cluster::new();
    let host = Host::of(&cluster, 2);
    let frost = &host.frost;
    let mut batch = frost.begin_batch(id(1), 3, host.now_ms()).unwrap();
    assert_eq!([(); 2].map(|()| frost.fill_batch(&host.identity, &mut batch, 2, &mut rng()).unwrap()), [true, false]);
    assert_eq!(frost.finish_batch(&host, batch, ANY_KEY, &CLUSTER).pairs.len(), 3);
    assert_eq!([frost.open_pairs(), frost.batched_for(id(1)), frost.batched_for(id(3))], [3, 3, 0]);
    frost.expire(host.now_ms() + limits::LOT_MS + 1);
    assert_eq!(frost.open_pairs(), 0);
}
