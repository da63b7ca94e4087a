//! Prints how many 2-of-2 P-256 signatures a second the bare `dkls23-core` crate makes on all cores, without encoding,
//! links or checks of ours: `bare-ecdsa SECONDS`.

use std::error::Error;
use std::io::Write as _;
use std::time::{Duration, Instant};

use dkls23_core::protocols::re_key::re_key;
use dkls23_core::protocols::signing::SignData;
use dkls23_core::protocols::{Abort, Parameters, Party};
use p256::{NistP256, Scalar};

fn sign([a, b]: [&Party<NistP256>; 2], number: u32) -> Result<(), Abort> {
    let job = |other: &Party<NistP256>| SignData {
        sign_id: number.to_be_bytes().repeat(8),
        counterparties: vec![other.party_index],
        message_hash: [7; 32],
    };
    let job_a = job(b);
    let job_b = job(a);
    let (own_a, kept_a, first_to_b) = a.sign_phase1(&job_a)?;
    let (own_b, kept_b, first_to_a) = b.sign_phase1(&job_b)?;
    let (own_a, kept_a, to_b) = a.sign_phase2(&job_a, own_a, kept_a, &first_to_a)?;
    let (own_b, kept_b, to_a) = b.sign_phase2(&job_b, own_b, kept_b, &first_to_b)?;
    let (r, share_a) = a.sign_phase3(&job_a, own_a, kept_a, &to_a)?;
    let (_, share_b) = b.sign_phase3(&job_b, own_b, kept_b, &to_b)?;
    let shares = [share_a, share_b];
    a.sign_phase4(&job_a, &r, &shares, true)?;
    b.sign_phase4(&job_b, &r, &shares, true).map(drop)
}

fn main() -> Result<(), Box<dyn Error>> {
    let duration = Duration::from_secs(std::env::args().nth(1).ok_or("usage: bare-ecdsa SECONDS")?.parse()?);
    let parameters = Parameters::new(2, 2).map_err(|_| "2 of 2 was refused")?;
    let (parties, _) = re_key::<NistP256>(&parameters, &[1; 32], &Scalar::from(42_u64), None, |_| String::new());
    let [a, b] = parties.as_slice() else { return Err("there are not two parties".into()) };
    let cores = std::thread::available_parallelism()?.get();
    let start = Instant::now();
    let work =
        || (0..).take_while(|_| start.elapsed() < duration).try_fold(0, |count, n| sign([a, b], n).map(|()| count + 1));
    let signatures = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..cores).map(|_| scope.spawn(work)));
        threads.into_iter().map(|thread| thread.join().ok()?.ok()).sum::<Option<u32>>()
    });
    let rate = f64::from(signatures.ok_or("a signature failed")?) / start.elapsed().as_secs_f64();
    Ok(writeln!(std::io::stdout(), "{rate:.1}")?)
}
