//! The attack on reply keys. The attacker has the client's X25519 secret, so only ML-KEM hides the holders' replies.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use symbolon_node::core::types::Lane;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::evaluate::{Item, Operation, Session};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::envelope::{Enclosed, Envelope, HolderAnswer, Proved, Recipient, Reply};
use symbolon_protocol::internal::strict::{CommittingKey, Voucher, Vouchers, is_unvouched, signatures_of_envelope};
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::request::{
    Action, Command, DeletionRules, KeyCommand, KeyPolicy, SignedRequest, Suite, VersionSelector,
};
use symbolon_protocol::suite::KeySuite;
use symbolon_protocol::wire::{decode, encode};

use super::attacker::{Attacker, Backed, replaced};
use super::attacks::Harm;
use crate::level_b::client::plan;
use crate::level_b::cluster::name;
use crate::level_b::environment::SharedRng;
use crate::level_b::evaluation::proved_in;
use crate::level_b::network::Deceit;
use crate::level_b::scenario::world::{Keyed, World};
use crate::level_b::types::{SimCore, lock};

/// A coordinator that sends holders its own offer in place of the client's, and keeps their answers.
struct SwapsOffer {
    genuine: Vec<u8>,
    forged: Vec<u8>,
    answers: Mutex<Vec<HolderAnswer>>,
}

impl Deceit for SwapsOffer {
    fn calls(&self, _to: NodeId, _lane: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        Some(replaced(call, &self.genuine, &self.forged))
    }

    fn hears(&self, _from: NodeId, _lane: Lane, answer: Vec<u8>) -> Vec<u8> {
        lock(&self.answers).extend(decode::<HolderAnswer>(&answer));
        answer
    }
}

/// The harm is that the attacker computes the key that the client derives. Its nodes hold no share.
pub(super) async fn swap_an_offer(world: &Keyed, mut attacker: Attacker) -> Result<Harm, String> {
    let World { cluster, client, .. } = world;
    let me = attacker.me;
    let key = create_derivation_key(world, &attacker).await?;
    let rng = &mut SharedRng::new(world.chance.bytes());
    let genuine = Recipient::generate(&client.identity, &attacker.cluster, rng);
    let (session, request) = ask_to_derive(world, &key, &genuine)?;
    let items = session.messages();
    let _vouchers = (client.present(me, &request)?, present_offer(world, me, &genuine)?);

    let forged = attacker.forge_offer(&session, rng);
    // Inside a message, a value has no format byte.
    let encoded = |recipient: &Recipient| encode(recipient.offer()).split_off(1);
    let deceit = SwapsOffer { genuine: encoded(&genuine), forged: encoded(&forged), answers: Mutex::default() };
    let backed = Arc::new(Backed { attacker, deceit });
    cluster.network.deceive(me, Arc::<Backed<SwapsOffer>>::clone(&backed));
    let digest = request.digest();
    let enclosed = Enclosed { request, items, known_certificate: None, excluded: Vec::new(), asks_everyone: false };
    let envelope = Envelope { offer: Arc::clone(genuine.offer()), requests: vec![enclosed] };
    cluster.served(me, "an envelope", async |core: SimCore| core.evaluate_envelope(envelope).await.is_ok()).await?;
    cluster.network.repent(me);

    let answers = std::mem::take(&mut *lock(&backed.deceit.answers));
    if !answers.iter().any(is_about_the_offer) {
        return Err("no holder has judged the offer".to_owned());
    }
    let replies = Vec::from_iter(answers.into_iter().filter_map(reply_in));
    let proved = proved_in(&forged, (digest, &session), &replies);
    Ok(Harm::when(Proved::combine(&key, &digest, &proved).is_ok()))
}

fn is_about_the_offer(answer: &HolderAnswer) -> bool {
    match answer {
        HolderAnswer::Decided { reply, .. } => reply.is_some(),
        HolderAnswer::Refused(refusal) => is_unvouched(refusal),
    }
}

fn reply_in(answer: HolderAnswer) -> Option<Reply> {
    match answer {
        HolderAnswer::Decided { reply, .. } => reply,
        HolderAnswer::Refused(_) => None,
    }
}

/// The administrator's request to derive a key, with replies for `recipient`.
pub(super) fn ask_to_derive(
    world: &Keyed,
    key: &CertificateCore,
    recipient: &Recipient,
) -> Result<(Session, SignedRequest), String> {
    let session = recipient.session(Operation::Derive { path: "a".to_owned() }, vec![Item::Empty]);
    let session = session.map_err(|e| e.to_string())?;
    let items = session.messages();
    let messages = Vec::from_iter(items.iter().map(|item| item.0.as_slice()));
    let command = session.command().into();
    let request = world.client.signed(command, Some(key.key), VersionSelector::Active, &messages, BTreeMap::new());
    Ok((session, request))
}

/// A post-quantum key that all nodes but the attacker's hold.
pub(super) async fn create_derivation_key(world: &Keyed, attacker: &Attacker) -> Result<CertificateCore, String> {
    let client = &world.client;
    let called = format!("derive-{}", world.cluster.applied());
    let action = Action::CreateKey {
        name: name(&called)?,
        suite: Suite::Ed25519,
        plan: plan(world.cluster.others(&attacker.held()), world.key.core.threshold.get())?,
        tags: BTreeMap::new(),
        expires_ms: None,
        policy: KeyPolicy::default(),
        ceremony: None,
    };
    let command = Command::from(KeyCommand::CreateWithRules {
        purpose: KeyPurpose::Derive,
        suite: KeySuite::Ed25519,
        rules: DeletionRules::default(),
        no_backup: false,
        parent: None,
        post_quantum: true,
        action,
    });
    let view = client.generate(attacker.me, &called, || client.command(command.clone())).await?;
    let certificate = client.certified(attacker.me, &view).await?;
    world.cluster.settle().await.map(|()| certificate.core)
}

/// In a strict cluster, takes the client's offer through a node's door.
fn present_offer(world: &Keyed, on: NodeId, recipient: &Recipient) -> Result<Vouchers, String> {
    let Some((key, own)) = CommittingKey::of(&world.client.identity).zip(recipient.own_signature()) else {
        return Ok(Vouchers::default());
    };
    let voucher = Voucher::new(key, &world.cluster.genesis.cluster_id(), &[own]).map_err(|e| e.to_string())?;
    let signatures = signatures_of_envelope(recipient.offer(), std::iter::empty());
    world.cluster.core(on)?.accept_vouchers(&signatures, &voucher.into()).map_err(|e| e.to_string())
}
