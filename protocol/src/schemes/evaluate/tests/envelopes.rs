//! Envelopes from the client through the holders' release paths and back.

mod constant_time;
mod post_quantum;
mod seats;
mod vectors;

use std::sync::Arc;

use super::super::envelope::{self, *};
use super::gate::Holder;
use super::*;
use crate::base::id::{Epoch, SigningSession};
use crate::base::wire::{Bytes, decode, encode};
use crate::holder::release::{Begun, Caller};
use crate::testing::node;

/// A request that names a recipient's reply key.
struct Asked {
    session: Session,
    request: Arc<Request>,
    call: Arc<Call>,
    core: CertificateCore,
}

impl Cluster {
    fn recipient(&mut self, by: u16) -> Recipient {
        Recipient::generate(&identity(by), &self.world.genesis.cluster_id(), &mut self.rng)
    }

    fn enclose(&mut self, (by, to): (u16, &Recipient), key: KeyId, operation: Operation, items: Vec<Item>) -> Asked {
        let session = to.session(operation, items).unwrap();
        let version = KeyVersion::FIRST;
        let body = self.request(by, (key, Some(version)), &session);
        let signed = SignedRequest::sign_command(&body, &identity(by));
        let items = session.messages();
        let request = Arc::new(Request::new(signed.verify_command(&body.cluster).unwrap(), &items).unwrap());
        let serials = SigningSession::from_bytes([0; 16]);
        let call = Arc::new(Call { request: signed, items, version, epoch: Epoch::FIRST, session: serials });
        Asked { session, request, call, core: self.shares[&(key, version)][0].group().core().clone() }
    }

    /// A holder's reply, and its refusals.
    fn serve(&mut self, (number, keys): (u16, &ReplyKeys), offer: &Offer, all: &[Asked]) -> Served {
        let mut rng = ChaCha20Rng::seed_from_u64(self.rng.next_u64());
        let holder = Holder::of(self, number);
        let evaluator = holder.evaluator();
        let prover = Prover::new(&evaluator, offer);
        let release = |asked: &Asked| {
            let caller = Caller { coordinator: node(2), request: Arc::clone(&asked.request) };
            let Begun::Recorded(recorded, record) = holder.gate.begin(&holder, &prover, &caller, &asked.call)? else {
                unreachable!("an evaluation is never cached")
            };
            recorded.compute(&holder, &prover)?.release(&holder.gate, &holder, &prover, &record.durable())
        };
        let mut released = Vec::new();
        let mut refusals = Vec::new();
        for result in all.iter().map(release) {
            result.map_or_else(|refusal| refusals.push(refusal.code), |partials| released.push(partials));
        }
        (prover.seal(&holder, keys, &released, &mut rng).unwrap(), refusals)
    }

    fn replies(&mut self, holders: [u16; 2], to: &Recipient, all: &[Asked]) -> [Reply; 2] {
        holders.map(|number| self.serve((number, &ReplyKeys::default()), to.offer(), all).0.unwrap())
    }

    /// MACs under two keys, with enough items of one that they are added up first, and a derivation.
    fn mixed(&mut self, to: &Recipient) -> Vec<Asked> {
        let one = self.create("one", KeyPurpose::Derive);
        let other = self.create("other", KeyPurpose::Derive);
        self.mixed_under(to, one, other)
    }

    fn mixed_under(&mut self, to: &Recipient, one: KeyId, other: KeyId) -> Vec<Asked> {
        let values = |count: u8| (0..count).map(|byte| Item::Value([byte; 32])).collect();
        vec![
            self.enclose((ROOT, to), one, Operation::Mac, values(5)),
            self.enclose((ROOT, to), other, Operation::Mac, values(2)),
            self.enclose((ROOT, to), one, Operation::Derive { path: "tenants/acme".to_owned() }, vec![Item::Empty]),
        ]
    }
}

type Served = (Option<Reply>, Vec<ErrorCode>);

fn open(recipient: &Recipient, all: &[Asked], replies: &[Reply]) -> Vec<Opened> {
    recipient.open(&all.iter().map(|asked| (asked.request.digest(), &asked.session)).collect(), replies)
}

/// What the replies that are valid have for one request.
fn take(opened: &mut [Opened], request: &Digest) -> Vec<Proved> {
    let take = |one: &mut Opened| if let Opened::Proved(proved) = one { proved.remove(request) } else { None };
    opened.iter_mut().filter_map(take).collect()
}

fn values(outputs: Vec<Output>) -> Vec<[u8; 32]> {
    outputs.iter().map(|output| *output.expose()).collect()
}

#[test]
fn any_holders_give_what_single_requests_give() {
    let mut cluster = Cluster::new();
    let recipient = cluster.recipient(ROOT);
    let all = cluster.mixed(&recipient);
    for holders in [[1, 2], [3, 1], [2, 3]] {
        let mut opened = open(&recipient, &all, &cluster.replies(holders, &recipient, &all));
        for Asked { session, request, core, .. } in &all {
            // The same signed request, as a node that knows no envelopes serves it.
            let shares = &cluster.shares[&(core.key, core.version)][..2];
            let digest = request.digest();
            let alone = Vec::from_iter(shares.iter().map(|share| contribute(share, &identity(1), request).unwrap()));
            let outputs = Proved::combine(core, &digest, &take(&mut opened, &digest)).unwrap();
            assert_eq!(values(outputs), values(session.finish(core, &digest, &alone).unwrap()));
        }
    }
}

#[test]
fn each_request_is_authorised_by_itself() {
    let mut cluster = Cluster::new();
    let [mine, theirs] = ["mine", "theirs"].map(|called| cluster.create(called, KeyPurpose::Encrypt));
    let app = cluster.grant(120, DataRole::Decrypter, "mine");
    let recipient = cluster.recipient(app);
    let ciphertexts = [(theirs, 0), (mine, 9_000_000), (mine, 0)]
        .map(|(key, not_before_ms)| cluster.encrypt(ROOT, key, "a", not_before_ms).unwrap());
    let all = ciphertexts.each_ref().map(|Ciphertext { header, .. }| {
        cluster.enclose((app, &recipient), header.key, Operation::Decrypt, vec![header.item(context("a"))])
    });
    let (reply, refusals) = cluster.serve((1, &ReplyKeys::default()), recipient.offer(), &all);
    assert_eq!(refusals, [ErrorCode::PermissionDenied, ErrorCode::WrongState]);
    assert_eq!(reply.unwrap().claims, [Claim::of(all[2].request.digest(), node(1), &all[2].core)]);

    let mut opened = open(&recipient, &all, &cluster.replies([1, 2], &recipient, &all));
    let digest = all[2].request.digest();
    let outputs = Proved::combine(&all[2].core, &digest, &take(&mut opened, &digest)).unwrap();
    assert_eq!(*ciphertexts[2].clone().unwrap_seed(&outputs[0]).unwrap().plaintext().unwrap(), PLAINTEXT);
}

#[test]
fn partials_are_sealed_only_to_the_keys_that_the_request_and_its_client_name() {
    let mut cluster = Cluster::new();
    let id = cluster.world.genesis.cluster_id();
    let rng = cluster.rng.clone();
    let recipient = cluster.recipient(ROOT);
    let all = cluster.mixed(&recipient);
    // Another identity offers the request's X25519 key, and the right identity offers another one.
    let impostor = Recipient::generate(&identity(120), &id, &mut rng.clone());
    for other in [impostor, cluster.recipient(ROOT)] {
        let served = cluster.serve((1, &ReplyKeys::default()), other.offer(), &all);
        assert_eq!(served, (None, vec![ErrorCode::InvalidArgument; 3]));
    }

    let calls = Vec::from_iter(all.iter().map(|asked| Arc::clone(&asked.call)));
    let check = |offer: &[u8], calls: &[Arc<Call>]| {
        let call = HolderCall { offer: decode(offer).unwrap(), calls: calls.to_vec() };
        call.check(&id).map_err(|refusal| refusal.code)
    };
    let offer = encode(recipient.offer());
    assert_eq!(check(&offer, &calls), Ok(()));
    // In the X25519 key, the X-Wing key and the signature.
    for at in [40, 100, offer.len() - 40] {
        let mut changed = offer.clone();
        changed[at] ^= 1;
        assert_eq!(check(&changed, &calls), Err(ErrorCode::BadSignature));
    }
    let large = Arc::new(Call { items: vec![Bytes(Vec::new()); ENVELOPE_ITEMS], ..Call::clone(&calls[0]) });
    for calls in [&[][..], &[calls[1].clone(), calls[1].clone()], &[large, calls[2].clone()]] {
        assert_eq!(check(&offer, calls), Err(ErrorCode::InvalidArgument));
    }
}

#[test]
fn a_reply_with_two_claims_for_one_request_is_invalid() {
    let mut cluster = Cluster::new();
    let recipient = cluster.recipient(ROOT);
    let mut all = cluster.mixed(&recipient);
    all[1].request = Arc::clone(&all[2].request);
    all[1].call = Arc::clone(&all[2].call);
    let reply = cluster.serve((1, &ReplyKeys::default()), recipient.offer(), &all).0.unwrap();
    assert!(reply.claims.len() == 3 && !reply.fits(node(1)));
    assert!(matches!(open(&recipient, &all, &[reply])[..], [Opened::Unreadable]));
}

#[test]
fn long_lists_are_not_decoded() {
    let mut cluster = Cluster::new();
    let recipient = cluster.recipient(ROOT);
    let Call { request, items, .. } = Call::clone(&cluster.mixed(&recipient)[2].call);
    let decodes = |[requests, signatures, item_count, excluded]: [usize; 4]| {
        let request = SignedRequest { signatures: vec![request.signatures[0]; signatures], ..request.clone() };
        let items = vec![items[0].clone(); item_count];
        let excluded = vec![node(1); excluded];
        let requests =
            vec![Enclosed { request, items, known_certificate: None, excluded, asks_everyone: false }; requests];
        decode::<Envelope>(&encode(&Envelope { offer: Arc::clone(recipient.offer()), requests })).is_ok()
    };
    assert!(decodes([64, 2, 64, 15]));
    assert_eq!([[65, 1, 1, 0], [1, 3, 1, 0], [1, 1, 65, 0], [1, 1, 1, 16]].map(decodes), [false; 4]);
    let answer =
        |count| encode(&EnvelopeAnswer { outcomes: vec![envelope::Outcome::Deferred; count], replies: Vec::new() });
    assert_eq!([64, 65].map(|count| decode::<EnvelopeAnswer>(&answer(count)).is_ok()), [true, false]);
}

#[test]
fn key_agreement_is_refused() {
    let mut cluster = Cluster::new();
    let key = cluster.create("inbox", KeyPurpose::Agree);
    let recipient = cluster.recipient(ROOT);
    let sender = Item::Value(curve25519_dalek_5::constants::X25519_BASEPOINT.0);
    let asked = cluster.enclose((ROOT, &recipient), key, Operation::Agree, vec![sender]);
    let served = cluster.serve((1, &ReplyKeys::default()), recipient.offer(), &[asked]);
    assert_eq!(served, (None, vec![ErrorCode::InvalidArgument]));
}

#[test]
fn a_changed_reply_is_not_accepted_and_only_a_lying_holder_is_blamed() {
    let mut cluster = Cluster::new();
    let recipient = cluster.recipient(ROOT);
    let id = cluster.world.genesis.cluster_id();
    let all = cluster.mixed(&recipient);
    let [reply, other] = cluster.replies([1, 2], &recipient, &all);
    let verdict = |all: &[Asked], reply: &Reply| open(&recipient, all, std::slice::from_ref(reply)).remove(0);
    let changes: [&dyn Fn(&mut Reply); 7] = [
        &|reply| reply.node = node(2),
        &|reply| reply.agreement = Arc::clone(&other.agreement),
        &|reply| reply.claims.swap(0, 1),
        &|reply| reply.claims[0].verifying_share = other.claims[0].verifying_share,
        &|reply| reply.claims.truncate(2),
        &|reply| reply.nonce[0] ^= 1,
        &|reply| reply.sealed.0[40] ^= 1,
    ];
    for change in changes {
        let mut changed = reply.clone();
        change(&mut changed);
        assert!(matches!(verdict(&all, &changed), Opened::Unreadable));
    }
    // A coordinator may send a holder the requests of several envelopes.
    assert!(matches!(verdict(&all[1..], &reply), Opened::Unreadable));

    let (_, proof) = recipient.unseal(&reply).unwrap();
    let with_proof = |proof: &[u8]| verdict(&all, &recipient.reseal(&reply, proof).unwrap());
    assert!(matches!(with_proof(&proof), Opened::Proved(_)));
    for word in 0..proof.len() / 32 {
        let mut changed = proof.clone();
        changed[32 * word + 1] ^= 1;
        assert!(matches!(with_proof(&changed), Opened::Disproved), "word {word}");
        assert!(matches!(with_proof(&proof[..32 * word]), Opened::Disproved), "{word} words");
    }
    assert_eq!([1, 2].map(|holder| recipient.is_agreed_by(&reply, &identity(holder).public(), &id)), [true, false]);
}

#[test]
fn proved_partials_count_only_for_their_request_and_a_threshold_of_their_key() {
    let mut cluster = Cluster::new();
    let recipient = cluster.recipient(ROOT);
    let all = cluster.mixed(&recipient);
    let [first, second] = cluster.replies([1, 2], &recipient, &all);
    let core = &all[0].core;
    let digest = all[0].request.digest();
    let combine = |core: &CertificateCore, request: &Digest, replies: &[&Reply]| {
        let replies = Vec::from_iter(replies.iter().copied().cloned());
        Proved::combine(core, request, &take(&mut open(&recipient, &all, &replies), &digest)).map(drop)
    };
    assert_eq!(combine(core, &digest, &[&first, &second]), Ok(()));
    for replies in [&[][..], &[&first], &[&first, &first]] {
        assert_eq!(combine(core, &digest, replies), Err(Flaw::Mismatched));
    }
    assert_eq!(combine(core, &all[2].request.digest(), &[&first, &second]), Err(Flaw::Mismatched));
    let other = &all[1].core;
    for core in [
        CertificateCore { public_key: other.public_key, ..core.clone() },
        CertificateCore { version: KeyVersion::new(2).unwrap(), ..core.clone() },
        other.clone(),
    ] {
        assert_eq!(combine(&core, &digest, &[&first, &second]), Err(Flaw::Mismatched));
    }
}

#[test]
fn a_reply_key_is_agreed_once_until_it_expires() {
    let mut cluster = Cluster::new();
    let recipient = cluster.recipient(ROOT);
    let keys = ReplyKeys::default();
    let all = cluster.mixed(&recipient);
    let [first, second, third] = [0, REPLY_KEY_MS - 1, REPLY_KEY_MS].map(|boot_ms| {
        keys.expire(boot_ms);
        let reply = cluster.serve((1, &keys), recipient.offer(), &all).0.unwrap();
        assert!(matches!(open(&recipient, &all, std::slice::from_ref(&reply))[..], [Opened::Proved(_)]));
        reply
    });
    assert!(first.agreement == second.agreement && first.nonce != second.nonce);
    assert_ne!(recipient.unseal(&second).unwrap().0, recipient.unseal(&third).unwrap().0);
}

/// A Byzantine holder sends any envelope, reply or sealed content. What is proved combines to the right output, or to none.
#[test]
fn fuzz_envelope() {
    let mut cluster = Cluster::new();
    let id = cluster.world.genesis.cluster_id();
    let recipient = cluster.recipient(ROOT);
    let all = cluster.mixed(&recipient);
    let [honest, byzantine] = cluster.replies([1, 2], &recipient, &all);
    let call = HolderCall {
        offer: Arc::clone(recipient.offer()),
        calls: all.iter().map(|one| Arc::clone(&one.call)).collect(),
    };
    let content = recipient.unseal(&byzantine).unwrap().1;
    let seeds = [encode(&call), encode(&byzantine), encode(&(byzantine.claims.clone(), Bytes(content.to_vec())))];

    let outputs = |opened: &mut [Opened], Asked { request, core, .. }: &Asked| {
        Proved::combine(core, &request.digest(), &take(opened, &request.digest())).ok().map(values)
    };
    let mut opened = open(&recipient, &all, &[honest.clone(), byzantine.clone()]);
    let expected = Vec::from_iter(all.iter().map(|asked| outputs(&mut opened, asked).unwrap()));
    symbolon_fuzz::run(seeds, move |bytes| {
        if let Ok(call) = decode::<HolderCall>(bytes) {
            return call.check(&id).is_ok();
        }
        let resealed = || {
            let (claims, Bytes(content)) = decode(bytes).ok()?;
            recipient.reseal(&Reply { claims, ..byzantine.clone() }, &content)
        };
        let Some(reply) = decode(bytes).ok().or_else(resealed) else { return false };
        let mut opened = open(&recipient, &all, &[honest.clone(), reply]);
        let combined = all
            .iter()
            .zip(&expected)
            .filter_map(|(asked, expected)| outputs(&mut opened, asked).map(|outputs| assert_eq!(&outputs, expected)));
        combined.count() > 0
    });
}

#[test]
fn an_answer_has_at_most_one_reply_for_each_request_and_holder() {
    let mut cluster = Cluster::new();
    let recipient = cluster.recipient(ROOT);
    let all = cluster.mixed(&recipient);
    let [reply, _] = cluster.replies([1, 2], &recipient, &all);
    let decodes = |replies| {
        let outcomes = vec![envelope::Outcome::Refused(Refusal::new(ErrorCode::Overloaded, "busy")); 2];
        decode::<EnvelopeAnswer>(&encode(&EnvelopeAnswer { outcomes, replies: vec![reply.clone(); replies] })).is_ok()
    };
    let most = 2 * crate::base::limits::ROSTER_NODES;
    assert_eq!([most, most + 1].map(decodes), [true, false]);
}

#[test]
fn a_request_travels_only_with_the_reply_keys_that_it_names() {
    let mut cluster = Cluster::new();
    let key = cluster.create("tokens", KeyPurpose::Derive);
    let [own, other] = [ROOT; 2].map(|by| cluster.recipient(by));
    for (by, to, fits) in [(ROOT, &own, true), (ROOT, &other, false), (ROOT + 1, &own, false)] {
        let asked = cluster.enclose((by, to), key, Operation::MacKey, vec![Item::Empty]);
        assert_eq!(own.offer().check_request(asked.request.verified.body()).is_ok(), fits);
    }
}

#[test]
fn a_reply_is_no_larger_than_a_valid_one_can_be() {
    let mut cluster = Cluster::new();
    let recipient = cluster.recipient(ROOT);
    let all = cluster.mixed(&recipient);
    let [reply, _] = cluster.replies([1, 2], &recipient, &all);
    let longest = 32 + 32 * 66 * ENVELOPE_ITEMS + 16;
    let fits = |bytes| Reply { sealed: Bytes(vec![0; bytes]), ..reply.clone() }.fits(node(1));
    assert_eq!([longest, longest + 1].map(fits), [true, false]);
}

#[test]
fn a_coordinator_takes_an_envelope_up_to_its_limit_and_for_its_own_cluster() {
    let mut cluster = Cluster::new();
    let recipient = cluster.recipient(ROOT);
    let asked = cluster.mixed(&recipient).remove(0);
    let check = |items, cluster| {
        let enclosed = Enclosed {
            request: asked.call.request.clone(),
            items: vec![Bytes(Vec::new()); items],
            known_certificate: None,
            excluded: Vec::new(),
            asks_everyone: false,
        };
        Envelope { offer: Arc::new(Offer::clone(recipient.offer())), requests: vec![enclosed] }.check(cluster)
    };
    assert_eq!(check(ENVELOPE_ITEMS, &asked.core.cluster), Ok(()));
    assert_eq!(check(1, &crate::testing::CLUSTER).unwrap_err().code, ErrorCode::BadSignature);
    let refusal = check(ENVELOPE_ITEMS + 1, &asked.core.cluster).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::InvalidArgument);
    assert!(!needs_envelope(&refusal));
}

#[test]
fn a_refused_request_in_an_envelope_is_recorded() {
    let mut cluster = Cluster::new();
    let key = cluster.create("theirs", KeyPurpose::Derive);
    let app = cluster.grant(120, DataRole::Deriver, "mine");
    let recipient = cluster.recipient(app);
    let Asked { request, call, .. } =
        cluster.enclose((app, &recipient), key, Operation::Mac, vec![Item::Value([1; 32])]);
    let holder = Holder::of(&cluster, 1);
    let evaluator = holder.evaluator();
    let prover = Prover::new(&evaluator, recipient.offer());
    assert!(holder.gate.begin(&holder, &prover, &Caller { coordinator: node(2), request }, &call).is_err());
    assert_eq!(holder.decisions.take(), [Err(ErrorCode::PermissionDenied)]);
}
