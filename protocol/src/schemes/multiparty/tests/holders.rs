//! A signer's decisions to take part in a session and to release, against a cluster's state.

use std::sync::Arc;

use super::super::holder::{Contribution, Release, authorise, release_again};
use super::super::{Call, Task};
use crate::base::error::ErrorCode::{self, EpochChanged, InvalidArgument, PayloadRefused, TooLarge, UnknownClient};
use crate::base::error::Refusal;
use crate::base::id::{Epoch, KeyId, KeyVersion, RequestId, SigningSession};
use crate::base::wire::Bytes;
use crate::command::request::{
    Action, DeletionRules, EarlierSigning, Grant, KeyCommand, KeyPolicy, MessageDigest, RequestBody, Role,
    SignedRequest, SigningCommand, VersionSelector,
};
use crate::crypto::group::testing::nodes;
use crate::holder::release::{Begun, Caller};
use crate::model::payload::{DIGEST, RAW};
use crate::model::purpose::KeyPurpose;
use crate::model::suite::{KeySuite, RsaScheme, TaprootTweak, migration};
use crate::schemes::evaluate::tests::gate::Holder;
use crate::schemes::evaluate::tests::{Cluster, ROOT};
use crate::testing::{create_key_with, identity, name, node, plan};

const SIGNER: u16 = 110;
const DIGESTS: &str = r#"permit (principal == Client::"signer", action == Action::"sign digest", resource);"#;

/// With a 2-of-3 key, and a client that signs with it.
struct Scene {
    cluster: Cluster,
    key: KeyId,
}

impl Scene {
    fn new(suite: KeySuite) -> Self {
        let mut cluster = Cluster::new();
        let create = KeyCommand::CreateWithRules {
            purpose: KeyPurpose::Sign,
            suite,
            rules: DeletionRules::default(),
            no_backup: false,
            parent: None,
            post_quantum: false,
            action: create_key_with("key", plan(2, 3), KeyPolicy::for_new_key(), None),
        };
        let outcome = cluster.ask(ROOT, None, create).unwrap();
        let key = cluster.deal(outcome);
        let grant = Grant { role: Role::Signer, keys: "*".to_owned() };
        cluster
            .ask(ROOT, None, Action::AddClient { name: name("signer"), key: identity(SIGNER).public(), grant })
            .unwrap();
        Self { cluster, key }
    }

    fn body(&self, payload_type: &str, messages: &[Bytes]) -> RequestBody {
        RequestBody {
            request_id: RequestId::from_bytes([1; 16]),
            key: Some(self.key),
            version: VersionSelector::Active,
            payload_type: payload_type.to_owned(),
            messages: messages.iter().map(|message| MessageDigest::of(&message.0)).collect(),
            ..RequestBody::for_test(
                self.cluster.world.genesis.cluster_id(),
                identity(SIGNER).public(),
                1_000,
                Action::Sign,
            )
        }
    }

    fn caller(&self, call: &Call) -> Caller {
        let request = call.request.verify(&self.cluster.world.genesis.cluster_id()).unwrap();
        Caller { coordinator: node(2), request: Arc::new(request) }
    }

    /// What node 1 decides.
    fn authorise(&self, call: &Call) -> Result<(), ErrorCode> {
        let holder = Holder::of(&self.cluster, 1);
        authorise((node(1), &holder.gate, &holder), &self.caller(call), call).map(drop).map_err(|refusal| refusal.code)
    }

    fn release(&self, call: &Call) -> Result<Vec<u8>, ErrorCode> {
        let holder = Holder::of(&self.cluster, 1);
        let contribution = Contribution(b"contribution".to_vec());
        release_again((&holder.gate, &holder), &self.caller(call), call, contribution).map_err(|refusal| refusal.code)
    }
}

fn call(body: &RequestBody, task: Task) -> Call {
    let request = SignedRequest::sign(body, &identity(SIGNER));
    Call {
        request,
        version: KeyVersion::FIRST,
        epoch: Epoch::FIRST,
        session: SigningSession::from_bytes([0; 16]),
        task,
    }
}

fn messages(count: usize, length: usize) -> Vec<Bytes> {
    vec![Bytes(vec![7; length]); count]
}

#[test]
fn the_signers_are_a_threshold_of_distinct_holders_and_include_this_one() {
    let scene = Scene::new(KeySuite::Bip340);
    let body = scene.body(RAW, &messages(1, 5));
    let decide = |signers: &[u16]| scene.authorise(&call(&body, Task::Sign(nodes(signers), messages(1, 5))));
    assert_eq!(decide(&[1, 3]), Ok(()));
    for signers in [&[1][..], &[1, 1], &[3, 1], &[2, 3], &[1, 4], &[1, 2, 3]] {
        assert_eq!(decide(signers), Err(InvalidArgument), "{signers:?}");
    }
}

#[test]
fn a_call_fits_the_request_the_suite_and_the_shares() {
    let scene = Scene::new(KeySuite::Bip340);
    let body = scene.body(RAW, &messages(1, 5));
    let good = call(&body, Task::Sign(nodes(&[1, 2]), messages(1, 5)));
    assert_eq!(scene.authorise(&call(&body, Task::Probe)), Ok(()));
    for (bad, code) in [
        (call(&body, Task::Sign(nodes(&[1, 2]), messages(1, 6))), ErrorCode::BadSignature),
        (call(&body, Task::SetUp(nodes(&[1, 2]))), InvalidArgument),
        (Call { epoch: Epoch::FIRST.next().unwrap(), ..good.clone() }, EpochChanged),
        (Call { version: KeyVersion::new(2).unwrap(), ..good.clone() }, EpochChanged),
    ] {
        assert_eq!((scene.authorise(&bad), scene.release(&bad)), (Err(code), Err(code)), "{bad:?}");
    }
}

#[test]
fn a_later_contribution_is_authorised_anew() {
    let mut scene = Scene::new(KeySuite::Bip340);
    let call = call(&scene.body(RAW, &messages(1, 5)), Task::Sign(nodes(&[1, 2]), messages(1, 5)));
    assert_eq!(scene.release(&call), Ok(b"contribution".to_vec()));
    scene.cluster.ask(ROOT, None, Action::RemoveClient { name: name("signer") }).unwrap();
    assert_eq!(scene.release(&call), Err(UnknownClient));
}

#[test]
fn a_key_signs_its_own_payload_type_and_digests_only_if_its_suite_does() {
    let mut scene = Scene::new(KeySuite::EcdsaP256);
    let digest = call(&scene.body(DIGEST, &messages(1, 32)), Task::Probe);
    assert_eq!(scene.authorise(&digest), Err(ErrorCode::PermissionDenied), "the role `signer` permits no digest");
    scene.cluster.policy(DIGESTS);
    for (payload_type, count, length, expected) in [
        (RAW, 6, 31, Ok(())),
        (RAW, 7, 31, Err(TooLarge)),
        (DIGEST, 1, 32, Ok(())),
        (DIGEST, 1, 31, Err(InvalidArgument)),
        ("sshsig", 1, 32, Err(PayloadRefused)),
    ] {
        let messages = messages(count, length);
        let call = call(&scene.body(payload_type, &messages), Task::SignPaired(nodes(&[1, 2]), messages, Vec::new()));
        assert_eq!(scene.authorise(&call), expected, "{count} of {payload_type}, {length} bytes");
    }
    let body = scene.body(RAW, &messages(1, 5));
    assert_eq!(scene.authorise(&call(&body, Task::Sign(nodes(&[1, 2]), messages(1, 5)))), Err(EpochChanged));

    let mut scene = Scene::new(KeySuite::Bip340);
    scene.cluster.policy(DIGESTS);
    assert_eq!(scene.authorise(&call(&scene.body(DIGEST, &messages(1, 32)), Task::Probe)), Err(PayloadRefused));
}

#[test]
fn a_client_checks_the_limit_that_holds_at_every_state_version() {
    let body = Scene::new(KeySuite::EcdsaP256).body(RAW, &[]);
    let check = |count| super::super::check_messages(KeySuite::EcdsaP256, &body, &messages(count, 5));
    assert_eq!([1, 2].map(|count| check(count).map_err(|refusal| refusal.code)), [Ok(()), Err(TooLarge)]);
}

#[test]
fn an_earlier_version_signs_but_names_no_successor() {
    let mut scene = Scene::new(KeySuite::Bip340);
    let rule = SigningCommand::SetEarlier(Some(EarlierSigning::anything(3_600_000)));
    scene.cluster.ask(ROOT, Some(scene.key), rule).unwrap();
    scene.cluster.rotate(scene.key);
    scene.cluster.policy(r#"permit (principal == Client::"signer", action, resource);"#);
    let mut body =
        RequestBody { version: VersionSelector::Number(KeyVersion::FIRST), ..scene.body(RAW, &messages(1, 5)) };
    assert_eq!(scene.authorise(&call(&body, Task::Probe)), Ok(()));
    body.context.insert(migration::ATTRIBUTE.to_owned(), String::new());
    assert_eq!(scene.authorise(&call(&body, Task::Probe)), Err(PayloadRefused));
}

#[test]
fn only_a_bip340_key_takes_a_taproot_tweak() {
    for (suite, expected) in [(KeySuite::Bip340, Ok(())), (KeySuite::EcdsaSecp256k1, Err(InvalidArgument))] {
        let scene = Scene::new(suite);
        let mut body = scene.body(RAW, &messages(1, 32));
        body.context.insert(TaprootTweak::ATTRIBUTE.to_owned(), "bip86".to_owned());
        assert_eq!(scene.authorise(&call(&body, Task::Probe)), expected, "{suite}");
    }
}

#[test]
fn a_session_does_not_begin_beyond_the_rate_of_its_key() {
    let mut scene = Scene::new(KeySuite::Bip340);
    let policy = KeyPolicy { rate: Some(1), ..KeyPolicy::for_new_key() };
    scene.cluster.ask(ROOT, Some(scene.key), Action::SetKeyPolicy { policy }).unwrap();
    let holder = Holder::of(&scene.cluster, 1);
    let begin = |id| {
        let body = RequestBody { request_id: RequestId::from_bytes([id; 16]), ..scene.body(RAW, &messages(1, 5)) };
        let call = call(&body, Task::Sign(nodes(&[1, 2]), messages(1, 5)));
        let caller = scene.caller(&call);
        authorise((node(1), &holder.gate, &holder), &caller, &call)?;
        holder.gate.begin(&holder, &Release, &caller, &(Arc::new(call), Contribution(Vec::new()))).map(drop).unwrap();
        Ok::<_, Refusal>(())
    };
    assert_eq!([1, 2].map(|id| begin(id).map_err(|refusal| refusal.code)), [Ok(()), Err(ErrorCode::RateLimited)]);
}

#[test]
fn a_first_contribution_is_recorded_whether_it_is_released_or_refused() {
    let scene = Scene::new(KeySuite::Bip340);
    let holder = Holder::of(&scene.cluster, 1);
    let begin = |length| {
        let call = call(&scene.body(RAW, &messages(1, 5)), Task::Sign(nodes(&[1, 2]), messages(1, length)));
        holder.gate.begin(&holder, &Release, &scene.caller(&call), &(Arc::new(call), Contribution(b"first".to_vec())))
    };
    let [Err(_), Ok(Begun::Recorded(recorded, record))] = [6, 5].map(begin) else { unreachable!() };
    let withheld = recorded.compute(&holder, &Release).unwrap();
    assert_eq!(withheld.release(&holder.gate, &holder, &Release, &record.durable()).unwrap(), b"first");
    assert_eq!(holder.decisions.take(), [Err(ErrorCode::BadSignature), Ok(())]);
}

#[test]
fn a_node_whose_ml_dsa_key_is_not_part_of_a_hybrid_key_takes_no_part() {
    let scene = Scene::new(KeySuite::Ed25519MlDsa65);
    let call = call(&scene.body(RAW, &messages(1, 5)), Task::Probe);
    assert_eq!(scene.authorise(&call), Ok(()));
    let mut successor = Holder::of(&scene.cluster, 1);
    successor.identity = identity(9);
    let refusal = authorise((node(1), &successor.gate, &successor), &scene.caller(&call), &call).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::WrongState);
}

#[test]
fn an_rsa_digest_has_the_length_of_its_scheme() {
    let mut body = Scene::new(KeySuite::Bip340).body(DIGEST, &[]);
    body.context.insert(RsaScheme::ATTRIBUTE.to_owned(), "pss-sha384".to_owned());
    let check = |length| super::super::check_messages(KeySuite::Rsa, &body, &messages(1, length));
    assert_eq!([48, 32].map(|length| check(length).map_err(|refusal| refusal.code)), [Ok(()), Err(InvalidArgument)]);
}
