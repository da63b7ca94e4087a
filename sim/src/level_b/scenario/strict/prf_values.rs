//! The attack on PRF values. The attacker has every share on the curve, so only the replies' signers tell its values
//! from the holders'.

use curve25519_dalek::Scalar;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::evaluate::Request;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::envelope::{Proved, Recipient, Reply, Senders, forge_reply};
use symbolon_protocol::internal::strict::Vouchers;
use symbolon_protocol::sign::HolderShare;
use symbolon_protocol::wire::encode;

use super::attacker::Attacker;
use super::attacks::Harm;
use super::offers::{ask_to_derive, create_derivation_key};
use crate::level_b::environment::SharedRng;
use crate::level_b::evaluation::proved_in;
use crate::level_b::scenario::world::{Keyed, World};

/// The PRF key of the attacker's choice.
const CHOSEN_KEY: [u8; 32] = [66; 32];

/// The attacker, whose nodes hold no share, replies to a client in two ways: in the names of the holders, and in its
/// own name as the only holder of the whole scalar. The harm is that the client takes the result.
pub(super) async fn dictate_a_value(world: &Keyed, attacker: &Attacker) -> Result<Harm, String> {
    let World { cluster, client, .. } = world;
    let key = create_derivation_key(world, attacker).await?;
    let rng = &mut SharedRng::new(world.chance.bytes());
    let recipient = Recipient::generate(&client.identity, &attacker.cluster, rng);
    let (session, signed) = ask_to_derive(world, &key, &recipient)?;
    let request = signed.verify_command(&attacker.cluster).and_then(|body| Request::new(body, &session.messages()));
    let request = request.map_err(|e| e.to_string())?;

    let mut reply_as = |node: NodeId, share: Scalar, core: &CertificateCore| -> Result<Reply, String> {
        let share = HolderShare::new(node, share.to_bytes().into(), core).map_err(|e| e.to_string())?;
        let reply = forge_reply(recipient.offer(), &request, share, &[CHOSEN_KEY], 1, attacker.as_node(node), rng);
        reply.ok_or_else(|| "the attacker cannot compute a reply".to_owned())
    };
    let shares = curve_shares(world, &key)?;
    let as_holders = shares.iter().map(|(node, share)| reply_as(*node, *share, &key)).collect::<Result<Vec<_>, _>>()?;
    let alone = vec![reply_as(attacker.me, interpolate(&shares), &with_only_holder(&key, attacker.me))?];

    let mut accepted = Vec::new();
    for replies in [as_holders, alone] {
        let proved = proved_in(&recipient, (signed.digest(), &session), &replies);
        Proved::combine(&key, &signed.digest(), &proved).map_err(|flaw| format!("the forged replies are {flaw:?}"))?;
        accepted.push(has_trusted_senders(world, &key, &proved, &attacker.back(&encode(&replies))));
    }
    if !cluster.strictness.is_strict() && accepted.contains(&false) {
        return Err("a forgery fails although the cluster is not strict".to_owned());
    }
    Ok(Harm::when(accepted.contains(&true)))
}

fn has_trusted_senders(world: &Keyed, key: &CertificateCore, proved: &[Proved], vouchers: &Vouchers) -> bool {
    let cluster = &world.cluster;
    let scope = cluster.strictness.is_strict().then(|| key.cluster.into());
    let identity_of = |node| cluster.identity(node).ok().map(|identity| identity.public());
    let is_member = |node| cluster.members().contains(&node);
    let senders = Senders { scope: scope.as_ref(), is_member: &is_member, identity_of: &identity_of };
    senders.check(key, proved, vouchers).is_ok()
}

/// The discrete logarithms of the holders' verifying shares.
fn curve_shares(world: &Keyed, key: &CertificateCore) -> Result<Vec<(NodeId, Scalar)>, String> {
    let share_of = |holder: &NodeId| {
        let share = world.cluster.share_on(*holder, key)?;
        Ok((*holder, Scalar::from_bytes_mod_order(*share.expose())))
    };
    key.holders.iter().map(share_of).collect()
}

/// The value at 0 of the polynomial through these shares.
fn interpolate(shares: &[(NodeId, Scalar)]) -> Scalar {
    let points = Vec::from_iter(shares.iter().map(|(node, _)| Scalar::from(node.get())));
    let coefficient =
        |own: &Scalar| points.iter().filter(|x| *x != own).map(|x| x * (x - own).invert()).product::<Scalar>();
    points.iter().zip(shares).map(|(x, (_, share))| coefficient(x) * share).sum()
}

/// A core in which `node` has the first place, with the public key as its verifying share.
fn with_only_holder(key: &CertificateCore, node: NodeId) -> CertificateCore {
    let mut core = key.clone();
    if let Some((first, share)) = core.roster.first_mut().zip(core.verifying_shares.first_mut()) {
        *first = node;
        *share = key.public_key;
    }
    core
}
