//! What the arithmetic of one signature costs, operation by operation, with both implementations:
//! `cargo bench --workspace --bench signing`.
#![expect(clippy::unwrap_used, reason = "a benchmark")]

mod dealt;

use std::collections::BTreeMap;
use std::hint::black_box;
use std::sync::Arc;

use criterion::BatchSize::SmallInput;
use criterion::Criterion;
use dealt::deal;
use rand_core::OsRng;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::sign::arithmetic::{Backend, Commitment, Nonces, SentPair, SignatureShare};
use symbolon_protocol::sign::{HolderShare, KeyGroup};
use zeroize::Zeroizing;

/// What is signed, bytes.
const MESSAGE: [u8; 32] = [7; 32];

fn measure(criterion: &mut Criterion, backend: Backend, t: u16, n: u16) {
    let (core, secrets) = deal(t, n);
    let group = Arc::new(KeyGroup::with_backend(&core, backend).unwrap());
    let share = |(node, secret): (NodeId, [u8; 32])| {
        (node, HolderShare::of_group(node, Zeroizing::new(secret), Arc::clone(&group)).unwrap())
    };
    let shares: BTreeMap<NodeId, HolderShare> = secrets.into_iter().take(usize::from(t)).map(share).collect();
    let (own, holder) = shares.first_key_value().unwrap();
    let commit = |share: &HolderShare| backend.commit(share, &mut OsRng).unwrap();
    let all = || -> (BTreeMap<NodeId, Nonces>, BTreeMap<NodeId, Commitment>) {
        let nonces: BTreeMap<_, _> = shares.iter().map(|(node, share)| (*node, commit(share))).collect();
        let commitments = nonces.iter().map(|(node, nonces)| (*node, nonces.commitment().clone())).collect();
        (nonces, commitments)
    };
    let packaged = || {
        let (nonces, commitments) = all();
        (nonces, group.backend().package(&group, &commitments, &MESSAGE).unwrap())
    };
    let signed = || {
        let (nonces, package) = packaged();
        let sign = |(node, nonces)| package.sign(shares.get(&node).unwrap(), nonces).unwrap();
        let signed: BTreeMap<_, _> = nonces
            .into_iter()
            .map(|(node, nonces)| (node, SignatureShare::decode(&sign((node, nonces))).unwrap()))
            .collect();
        (package, signed)
    };
    let other = commit(holder);
    let pair = *other.commitment().encoded();
    let sent: SentPair = other.sent();

    let (_, commitments) = all();
    let (package, given) = signed();

    let mut steps = criterion.benchmark_group(format!("{t} of {n}, {backend:?}"));
    steps.bench_function("commit", |b| b.iter(|| commit(holder)));
    steps.bench_function("check a commitment", |b| b.iter(|| Commitment::decode(black_box(&pair)).unwrap()));
    steps.bench_function("check an eighth", |b| b.iter(|| Commitment::decode_sent([black_box(sent)]).unwrap()));
    steps.bench_function("package", |b| b.iter(|| backend.package(&group, &commitments, &MESSAGE).unwrap()));
    steps.bench_function("sign", |b| {
        b.iter_batched_ref(
            packaged,
            |(nonces, package)| package.sign(holder, nonces.remove(own).unwrap()).unwrap(),
            SmallInput,
        );
    });
    steps.bench_function("verify a share", |b| b.iter(|| package.verifies(*own, given.get(own).unwrap())));
    steps.bench_function("aggregate and verify", |b| b.iter(|| package.signature(&given).unwrap()));
    steps.finish();
}

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    for (t, n) in [(2, 3), (3, 5)] {
        for backend in [Backend::Fast, Backend::FrostCore] {
            measure(&mut criterion, backend, t, n);
        }
    }
    criterion.final_summary();
}
