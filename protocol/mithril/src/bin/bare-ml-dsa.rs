//! Prints how many signatures a second the arithmetic of all signers makes on all cores, and how many bytes they send to
//! each other for one: `bare-ml-dsa LEVEL THRESHOLD SECONDS`.

use std::error::Error;
use std::io::Write as _;
use std::time::{Duration, Instant};

use symbolon_mithril::{Committed, Level, Mu, PublicKey, PublicMatrix, Responded, Shape, Signer};

const MU: Mu = [7; 64];
const USAGE: &str = "usage: bare-ml-dsa 44|65|87 2|3 SECONDS";

fn signers(level: Level, shape: Shape) -> Option<Vec<Signer>> {
    let (pieces, most) = if shape == Shape::TwoOfThree { (3, 2) } else { (10, 4) };
    let seeds = Vec::from_iter((0..pieces).map(|index| [index; 32]));
    let matrix = PublicMatrix::new(level, &[1; 32]);
    let public = Vec::from_iter(seeds.iter().map(|seed| matrix.public_piece(seed)));
    let key = matrix.public_key(&Vec::from_iter(public.iter().map(Vec::as_slice)))?;
    seeds.chunks(most).map(|seeds| Signer::new(PublicKey::new(level, &key)?, shape, seeds)).collect()
}

fn others(messages: &[Vec<u8>], me: usize) -> Vec<&[u8]> {
    messages.iter().enumerate().filter(|(index, _)| *index != me).map(|(_, message)| message.as_slice()).collect()
}

/// One attempt: the number of its signatures, which is 0 or 1, and the bytes that it sent.
fn attempt(signers: &[Signer], number: usize) -> Option<[usize; 2]> {
    let randomness = |me: usize| (number * signers.len() + me).to_le_bytes().into_iter().cycle().take(32);
    let commit = |(me, signer): (usize, &Signer)| Some(signer.commit(&Vec::from_iter(randomness(me)).try_into().ok()?));
    let committed: Vec<Committed> = signers.iter().enumerate().map(commit).collect::<Option<_>>()?;
    let commitments = Vec::from_iter(committed.iter().map(Committed::commitment));
    let mut responded = Vec::new();
    for (me, (signer, own)) in signers.iter().zip(committed).enumerate() {
        responded.push(signer.respond(own, &MU, &others(&commitments, me)).ok()?);
    }
    let responses = Vec::from_iter(responded.iter().map(Responded::response));
    let mut signature = None;
    for (me, (signer, own)) in signers.iter().zip(responded).enumerate() {
        signature = signer.combine(own, &others(&responses, me)).ok()?;
    }
    let bytes: usize = commitments.iter().chain(&responses).map(Vec::len).sum();
    Some([usize::from(signature.is_some()), bytes * (signers.len() - 1)])
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [level, threshold, seconds] = arguments.as_slice() else { return Err(USAGE.into()) };
    let level = ["44", "65", "87"].into_iter().zip(Level::ALL).find(|(name, _)| name == level).ok_or(USAGE)?.1;
    let signers = signers(level, Shape::with_threshold(threshold.parse()?).ok_or(USAGE)?).ok_or("there is no key")?;
    let duration = Duration::from_secs(seconds.parse()?);
    let cores = std::thread::available_parallelism()?.get();
    let start = Instant::now();
    let work = |first: usize| {
        let numbers = (first..).step_by(cores).take_while(|_| start.elapsed() < duration);
        numbers.map(|number| attempt(&signers, number)).collect::<Option<Vec<_>>>()
    };
    let attempts = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..cores).map(|first| scope.spawn(move || work(first))));
        threads.into_iter().map(|thread| thread.join().ok()?).collect::<Option<Vec<_>>>()
    });
    let attempts = attempts.ok_or("an attempt was malformed")?.concat();
    let [signatures, bytes] = attempts.iter().fold([0, 0], |[made, sent], [one, bytes]| [made + one, sent + bytes]);
    let rate = signatures as f64 / start.elapsed().as_secs_f64();
    Ok(writeln!(std::io::stdout(), "{rate:.1} {}", bytes.checked_div(signatures).ok_or("there was no signature")?)?)
}
