//! Holders and coordinators that falsify evaluations.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use symbolon_node::core::Evaluated;
use symbolon_node::core::types::Lane;
use symbolon_protocol::evaluate::{Call, Contribution, Request};
use symbolon_protocol::group::{Ed25519, Group};
use symbolon_protocol::id::{KeyVersion, NodeId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::peer::{EvaluateAnswer, PeerCall};
use symbolon_protocol::release::UseRequest as _;
use symbolon_protocol::request::{SecretPath, SignedRequest};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::records::VersionRecord;
use symbolon_protocol::state::secrets::view::SealedSecret;
use symbolon_protocol::table::read;
use symbolon_protocol::wire::{Bytes, decode, encode};

use crate::level_b::environment::SharedRng;
use crate::level_b::network::Deceit;
use crate::level_b::types::{SimCore, lock};

type Share = <Ed25519 as Group>::Scalar;

/// A change to one contribution. The Byzantine node then signs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Spoil {
    /// A bit of the sealed part is flipped.
    Bit,
    /// It is computed from another share. It opens, so only its proof gives it away.
    WrongShare,
    /// The same with the matching verifying share, so that the proof holds.
    OtherVerifyingShare,
    /// It has the sealed part of an earlier one.
    Replay,
    /// It names the other version of the key.
    OtherVersion,
}

/// What a Byzantine node does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lie {
    /// As a holder, it spoils its own contribution. Every other lie is a coordinator's.
    Own(Spoil),
    /// It spoils another holder's.
    Relayed(Spoil),
    /// Two contributions trade their sealed parts.
    Swap,
    /// One contribution is missing.
    Omit,
    /// One contribution stands in for all.
    Duplicate,
    /// All contributions and the certificate are valid, for a key that the Byzantine node made up.
    ForeignKey,
    /// The reply and all contributions name the other version of the key.
    Relabel,
    /// Holders are asked for the other version.
    AskOtherVersion,
    /// Holders are sent the items of an earlier request.
    AskOtherItems,
    /// A secret is shown as it was first seen.
    OldSecret,
}

impl Lie {
    /// Whether it works through an honest coordinator.
    pub(crate) const fn is_holders(self) -> bool {
        matches!(self, Self::Own(_))
    }
}

/// Every lie.
pub(crate) const LIES: [Lie; 18] = [
    Lie::Own(Spoil::Bit),
    Lie::Own(Spoil::WrongShare),
    Lie::Own(Spoil::OtherVerifyingShare),
    Lie::Own(Spoil::Replay),
    Lie::Own(Spoil::OtherVersion),
    Lie::Relayed(Spoil::Bit),
    Lie::Relayed(Spoil::WrongShare),
    Lie::Relayed(Spoil::OtherVerifyingShare),
    Lie::Relayed(Spoil::Replay),
    Lie::Relayed(Spoil::OtherVersion),
    Lie::Swap,
    Lie::Omit,
    Lie::Duplicate,
    Lie::ForeignKey,
    Lie::Relabel,
    Lie::AskOtherVersion,
    Lie::AskOtherItems,
    Lie::OldSecret,
];

/// A node that tells one lie whenever it can, about keys that have two versions.
pub(crate) struct ByzantineNode {
    me: NodeId,
    core: SimCore,
    /// Its own, and any that it has stolen.
    identities: BTreeMap<NodeId, Identity>,
    lie: Lie,
    rng: SharedRng,
    told: AtomicUsize,
    last_sealed: Mutex<Option<Bytes>>,
    first_items: Mutex<Option<Vec<Bytes>>>,
    first_secrets: Mutex<BTreeMap<SecretPath, SealedSecret>>,
}

fn other(version: KeyVersion) -> KeyVersion {
    KeyVersion::new(version.get() % 2 + 1).unwrap_or(version)
}

fn verifying(share: &Share) -> [u8; 32] {
    Ed25519::encode(&Ed25519::mul_base(share))
}

impl ByzantineNode {
    pub(crate) fn new(core: SimCore, identities: BTreeMap<NodeId, Identity>, lie: Lie, rng: SharedRng) -> Self {
        let (told, last_sealed, first_items, first_secrets) = Default::default();
        Self { me: core.me(), core, identities, lie, rng, told, last_sealed, first_items, first_secrets }
    }

    /// Whether it has changed anything yet.
    pub(crate) fn has_lied(&self) -> bool {
        self.told.load(Ordering::Relaxed) > 0
    }

    fn note(&self, is_changed: bool) {
        self.told.fetch_add(is_changed.into(), Ordering::Relaxed);
    }

    /// Changes its reply to a client.
    pub(crate) fn falsify_reply(
        &self,
        request: &SignedRequest,
        items: &[Bytes],
        reply: &mut Evaluated,
    ) -> Result<(), String> {
        let request = self.parse(request, items)?;
        let before = reply.contributions.clone();
        let contributions = &mut reply.contributions;
        match (self.lie, contributions.as_mut_slice()) {
            (Lie::Own(spoil) | Lie::Relayed(spoil), all) => {
                if let Some(one) = all.iter_mut().find(|one| (one.node == self.me) == self.lie.is_holders()) {
                    *one = self.spoil(spoil, one.clone(), &request)?;
                }
            }
            (Lie::Swap, [first, .., last]) => std::mem::swap(&mut first.sealed, &mut last.sealed),
            (Lie::Omit, _) => drop(contributions.pop()),
            (Lie::Duplicate, [first, rest @ ..]) => rest.fill(first.clone()),
            (Lie::ForeignKey, all) => {
                // Equal shares are a valid sharing of that same value.
                let share = self.any_share();
                let core = Arc::make_mut(&mut reply.core);
                core.public_key = verifying(&share);
                core.verifying_shares.fill(core.public_key);
                for one in all {
                    let forged = Contribution { verifying_share: core.public_key, ..one.clone() };
                    *one = forged.computed_with(&share, &core.public_key, &request).map_err(|e| e.to_string())?;
                }
            }
            (Lie::Relabel, all) => {
                let version = other(reply.core.version);
                Arc::make_mut(&mut reply.core).version = version;
                all.iter_mut().for_each(|one| one.version = version);
            }
            _ => {}
        }
        self.note(reply.contributions != before);
        Ok(())
    }

    /// Changes its answer to a request for the current version of a secret.
    pub(crate) fn falsify_secret(&self, current: SealedSecret) -> SealedSecret {
        if self.lie != Lie::OldSecret {
            return current;
        }
        let first = lock(&self.first_secrets).entry(current.id.path.clone()).or_insert_with(|| current.clone()).clone();
        self.note(first != current);
        first
    }

    fn parse(&self, request: &SignedRequest, items: &[Bytes]) -> Result<Request, String> {
        let verified = request.verify_command(&self.core.cluster());
        verified.and_then(|verified| Request::new(verified, items)).map_err(|refusal| refusal.to_string())
    }

    fn any_share(&self) -> Share {
        Ed25519::reduce(&self.rng.bytes())
    }

    fn public_key(&self, request: &Request, version: KeyVersion) -> Option<[u8; 32]> {
        let row = replicated::version(&request.verified().body().key?, version);
        Some(read::<VersionRecord>(&self.core.state_tables(), &row).ok()??.core()?.public_key)
    }

    fn spoil(&self, spoil: Spoil, mut one: Contribution, request: &Request) -> Result<Contribution, String> {
        match spoil {
            Spoil::Bit => {
                let at = self.rng.below(one.sealed.0.len());
                one.sealed.0.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1);
            }
            Spoil::WrongShare | Spoil::OtherVerifyingShare => {
                let share = self.any_share();
                if spoil == Spoil::OtherVerifyingShare {
                    one.verifying_share = verifying(&share);
                }
                let public_key =
                    self.public_key(request, one.version).ok_or("the Byzantine node does not know the key")?;
                one = one.computed_with(&share, &public_key, request).map_err(|e| e.to_string())?;
            }
            Spoil::Replay => match lock(&self.last_sealed).replace(one.sealed.clone()) {
                Some(earlier) => one.sealed = earlier,
                None => return Ok(one),
            },
            Spoil::OtherVersion => one.version = other(one.version),
        }
        let signer = self.identities.get(&one.node).or(self.identities.get(&self.me));
        Ok(one.signed(signer.ok_or("the Byzantine node has no identity")?, &self.core.cluster(), &request.digest()))
    }

    /// Its answer to a coordinator, if it lies in it.
    fn falsify_answer(&self, call: &[u8], answer: &[u8]) -> Option<Vec<u8>> {
        let (Lie::Own(spoil), Ok(PeerCall::Evaluate(call)), Ok(EvaluateAnswer::Contribution(own))) =
            (self.lie, decode(call), decode(answer))
        else {
            return None;
        };
        let spoiled = self.spoil(spoil, own.clone(), &self.parse(&call.request, &call.items).ok()?).ok()?;
        self.note(spoiled != own);
        Some(encode(&EvaluateAnswer::Contribution(spoiled)))
    }
}

impl Deceit for ByzantineNode {
    fn calls(&self, _to: NodeId, lane: Lane, bytes: Vec<u8>) -> Option<Vec<u8>> {
        let (Lane::Work, Ok(PeerCall::Evaluate(call))) = (lane, decode(&bytes)) else { return Some(bytes) };
        let mut call: Call = Arc::unwrap_or_clone(call);
        match self.lie {
            Lie::AskOtherVersion => call.version = other(call.version),
            Lie::AskOtherItems => call.items = lock(&self.first_items).get_or_insert(call.items).clone(),
            _ => {}
        }
        let changed = encode(&PeerCall::Evaluate(Arc::new(call)));
        self.note(changed != bytes);
        Some(changed)
    }

    fn answers(&self, _to: NodeId, lane: Lane, call: &[u8], answer: Vec<u8>) -> Vec<u8> {
        (lane == Lane::Work).then(|| self.falsify_answer(call, &answer)).flatten().unwrap_or(answer)
    }
}
