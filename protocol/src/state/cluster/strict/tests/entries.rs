//! A leader that breaks the curve strips, replaces and replays the vouchers of every kind of entry.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::{BootId, ClusterId, Digest, Epoch, KeyVersion, StoreId};
use crate::base::identity::committing::{CommittingKey, forging_identity, reproducible_identity};
use crate::base::identity::voucher::{Voucher, Vouchers, is_unvouched};
use crate::base::identity::{Domain, Identity, Signature};
use crate::base::table::Overlay;
use crate::base::wire::{Bytes, WireError, decode, encode};
use crate::command::entry::{Entry, Erasure, LogEntry, Need, Payload, SerialsWanted, Support, Witness};
use crate::command::membership::Endorsement;
use crate::command::request::{RequestSignature, SignatureRole, SignedRequest};
use crate::command::vouched::VouchedEntry;
use crate::crypto::group::Ed25519;
use crate::crypto::group::testing::{generation, nodes};
use crate::crypto::pop::Pop;
use crate::format::v1::anchor::Anchor;
use crate::format::v1::certificate::Ready;
use crate::format::v1::genesis::{Genesis, NewStore, StartCertificate};
use crate::format::v1::outcome::Outcome;
use crate::format::v5::strictness::Strictness;
use crate::sharing::generate::{FaultKind, FaultReport, Vote};
use crate::sharing::redistribute::DealingVote;
use crate::state::{apply, records};
use crate::testing::{genesis, node};

/// A strict cluster that remembers every signature which the examples ask for. Vouchers are checked before anything
/// else, so the signatures need not fit their statements.
struct Signers {
    genesis: Genesis,
    identities: BTreeMap<u16, Identity>,
    made: Vec<(u16, Signature)>,
}

impl Signers {
    fn new() -> Self {
        let identities = BTreeMap::from([1, 2, 3].map(|number| (number.into(), reproducible_identity(&[number; 32]))));
        let mut genesis = Genesis { salt: Strictness::Strict.salt([7; 16]), ..genesis(3, &["admin"]) };
        for (id, member) in &mut genesis.members {
            member.key = identities.get(&id.get()).unwrap().public();
        }
        Self { genesis, identities, made: Vec::new() }
    }

    fn cluster(&self) -> ClusterId {
        self.genesis.cluster_id()
    }

    fn identity(&self, signer: u16) -> &Identity {
        self.identities.get(&signer).unwrap()
    }

    fn sign(&mut self, signer: u16) -> Signature {
        let signature = self.identity(signer).sign(Domain::Head, &self.cluster(), &self.made.len().to_be_bytes());
        self.made.push((signer, signature));
        signature
    }

    /// The signatures in a payload, found by their bytes.
    fn signatures_in(&self, payload: &Payload) -> Vec<(u16, Signature)> {
        let bytes = encode(payload);
        let occurs = |(_, signature): &(u16, Signature)| bytes.windows(64).any(|window| window == signature.as_bytes());
        self.made.iter().copied().filter(occurs).collect()
    }

    /// One voucher for each signer, under the ML-DSA key of the identity that `voucher_by` gives for it.
    fn vouchers(&self, signatures: &[(u16, Signature)], voucher_by: impl Fn(u16) -> Identity) -> Vouchers {
        let mut vouchers = Vouchers::default();
        for of_one in signatures.chunk_by(|(one, _), (next, _)| one == next) {
            let signer = of_one.first().unwrap().0;
            let key = CommittingKey::of(self.identity(signer)).unwrap();
            let own = Vec::from_iter(of_one.iter().map(|(_, signature)| key.recall(signature).unwrap()));
            let by = voucher_by(signer);
            vouchers.add(&Voucher::new(CommittingKey::of(&by).unwrap(), &self.cluster(), &own).unwrap());
        }
        vouchers
    }

    fn refuses_for_vouchers(&self, payload: &Payload, vouchers: Vouchers) -> bool {
        let entry = encode(&VouchedEntry { entry: Entry { time_ms: 1, payload: payload.clone() }, vouchers });
        let tables = records::initial(&self.genesis);
        let applied = apply(&mut Overlay::new(&tables), &self.genesis, 0, LogEntry::Normal(&entry)).unwrap();
        matches!(applied.outcome, Outcome::Refused(refusal) if is_unvouched(&refusal))
    }
}

/// A payload of each kind, with each decisive signature that it can have.
fn examples(signers: &mut Signers) -> Vec<Payload> {
    let ceremony = generation::<Ed25519>(nodes(&[1, 2, 3]), 2);
    let key = ceremony.key;
    let operation = ceremony.operation;
    let version = KeyVersion::FIRST;
    let epoch = Epoch::FIRST;
    let digest = Digest::from_bytes([5; 32]);
    let core = ceremony.core([9; 32], vec![[8; 32]; 3], digest);
    let possession = Pop { commitment: [0; 32], response: [0; 32] };
    let report = FaultReport::new(FaultKind::Unresponsive, [node(2)]);
    let boot = BootId { counter: 1, random: [0; 16] };
    let store = StoreId::from_bytes(Default::default());
    let answers = [1, 2, 3].map(|voter| NewStore { node: node(voter), store, signature: signers.sign(voter) });
    let credentials = [(1, SignatureRole::Requester), (2, SignatureRole::SecondFactor)].map(|(signer, role)| {
        RequestSignature { role, signer: signers.identity(signer).public(), signature: signers.sign(signer) }
    });
    let node = node(1);
    let mut sign = || signers.sign(1);
    vec![
        Payload::Start(StartCertificate { answers: answers.into() }),
        Payload::Request(SignedRequest { body: Bytes(Vec::new()), signatures: credentials.into() }),
        Payload::Generate(Vote::Ready { node, core, ready: Ready { possession, signature: sign() } }),
        Payload::Generate(Vote::Fault { node, operation, epoch, report, signature: sign() }),
        Payload::Witness(Witness { key, version, epoch, node, activated: Some(sign()), head: Some(sign()) }),
        Payload::Erased(Erasure { key, version, below: epoch, node, signature: sign() }),
        Payload::Deal(DealingVote::Dealt { node, operation, epoch, commitments: vec![[8; 32]; 2], signature: sign() }),
        Payload::Deal(DealingVote::Acknowledged {
            node,
            operation,
            epoch,
            dealers: vec![node],
            accused: Vec::new(),
            signature: sign(),
        }),
        Payload::Need(Need { key, version, epoch, node, signature: sign() }),
        Payload::Supports(Support { node, boot, highest: 5, signature: sign() }),
        Payload::Endorse(Endorsement { version: 1, node, signature: sign() }),
        Payload::Anchor(Anchor { node, sequence: 1, digest, signature: sign() }),
        Payload::Serials(SerialsWanted { key, version, node, least: 1, signature: sign() }),
        Payload::Tick,
        Payload::Expire { operation, epoch },
        Payload::Refresh { key, version },
        Payload::Rotate { key, version },
        Payload::Scheduled { key, number: 1 },
    ]
}

#[test]
fn no_signature_of_any_kind_of_entry_counts_without_its_voucher() {
    let mut signers = Signers::new();
    let payloads = examples(&mut signers);
    let genuine = |signer: u16| reproducible_identity(&[u8::try_from(signer).unwrap(); 32]);
    let mut attacked = 0;
    for payload in &payloads {
        let signatures = signers.signatures_in(payload);
        assert!(!signers.refuses_for_vouchers(payload, signers.vouchers(&signatures, genuine)), "{payload:?}");
        for &(victim, target) in &signatures {
            let others = Vec::from_iter(signatures.iter().copied().filter(|(_, signature)| *signature != target));
            let stripped = signers.vouchers(&others, genuine);

            let forger = |signer| if signer == victim { forging_identity(&genuine(signer)) } else { genuine(signer) };
            let replaced = signers.vouchers(&signatures, forger);

            let mut replayed = stripped.clone();
            let earlier = signers.sign(victim);
            replayed.merge(&signers.vouchers(&[(victim, earlier)], genuine));

            for (attack, vouchers) in [("stripped", stripped), ("replaced", replaced), ("replayed", replayed)] {
                assert!(signers.refuses_for_vouchers(payload, vouchers), "{attack}: {payload:?}");
            }
            attacked += 1;
        }
    }
    assert_eq!(attacked, 17);
}

#[test]
fn every_kind_of_entry_is_attacked() {
    let encoded = Vec::from_iter(examples(&mut Signers::new()).iter().map(encode));
    let enums: [(&[u8], _); 3] =
        [(&[1], "the tag of Payload"), (&[1, 4], "the tag of Vote"), (&[1, 8], "the tag of DealingVote")];
    for (prefix, unknown) in enums {
        let exists =
            |tag: &u8| decode::<Payload>(&[prefix, &[*tag]].concat()).err() != Some(WireError::Invalid(unknown));
        let attacked = encoded.iter().filter_map(|bytes| bytes.strip_prefix(prefix)?.first().copied());
        assert_eq!(BTreeSet::from_iter(attacked), (0..=u8::MAX).filter(exists).collect(), "{unknown}");
    }
}
