//! Generates 2-of-3 RSA keys in the cluster that the environment names, and compares their cost with that of their
//! exponentiations alone. A run that still searches after SECONDS is cancelled.
//!
//! ```text
//! rsa-generations BITS RUNS SECONDS NODE-PID...
//! ```
//!
//! The number of candidates varies geometrically, so the mean is not that of the runs. It is their cost per candidate
//! times the expected number, plus their mean cost before and after the search.
#![allow(clippy::unwrap_used, reason = "a measurement: whatever is not as it should be ends it, with a message")]

use std::hint::black_box;
use std::io::Write as _;
use std::time::{Duration, Instant};

use crypto_bigint::BoxedUint;
use crypto_bigint::modular::{BoxedMontyForm, BoxedMontyParams};
use nix::time::{ClockId, clock_getcpuclockid};
use nix::unistd::Pid;
use symbolon_client::{Client, Config, Name, RsaSize};
use symbolon_tests::Cli;
use tokio::runtime::Builder;

/// The share of candidates in which neither factor has an odd prime below 2^17: (2·e^-γ / ln 2^17)², by Mertens.
const SURVIVING: f64 = 0.009_08;
/// Candidates in a batch. Progress leaves out the batch that has the modulus.
const BATCH: u64 = 1_024;
/// Trials of the biprimality test.
const TRIALS: f64 = 128.0;
/// The nodes that hold each of the three pieces of a secret.
const HOLDERS: f64 = 2.0;
const POLL: Duration = Duration::from_millis(100);
/// How long each kind of power is timed, before and after each run.
const TIMING: Duration = Duration::from_millis(500);

/// Seconds that passed, and seconds of processor time on all nodes together.
#[derive(Clone, Copy, Default)]
struct Cost {
    wall: f64,
    cpu: f64,
}

impl Cost {
    fn plus(self, other: Self) -> Self {
        Self { wall: self.wall + other.wall, cpu: self.cpu + other.cpu }
    }

    fn minus(self, other: Self) -> Self {
        self.plus(other.times(-1.0))
    }

    fn times(self, factor: f64) -> Self {
        Self { wall: self.wall * factor, cpu: self.cpu * factor }
    }
}

fn seconds(clock: ClockId) -> f64 {
    Duration::from(clock.now().unwrap()).as_secs_f64()
}

/// The processor seconds of one constant-time power modulo a number of B bits.
struct Powers {
    /// With an exponent of B bits.
    long: f64,
    /// With one of B/2 bits.
    short: f64,
}

impl Powers {
    /// Keeps as many cores busy as the nodes can, because cores that share a processor slow each other.
    fn measure(size: RsaSize, cores: usize) -> Self {
        let on_all_cores = |exponent_bits| {
            std::thread::scope(|scope| {
                let threads = Vec::from_iter((0..cores).map(|_| scope.spawn(move || time_power(size, exponent_bits))));
                threads.into_iter().map(|thread| thread.join().unwrap()).sum::<f64>() / cores as f64
            })
        };
        Self { long: on_all_cores(size.bits()), short: on_all_cores(size.bits() / 2) }
    }

    /// The filter: one long and one short power for each survivor.
    fn per_candidate(&self) -> f64 {
        SURVIVING * (self.long + self.short)
    }

    /// In each trial, the first piece takes a long power and the others a short one. Then each piece gets a commitment.
    fn after_search(&self) -> f64 {
        HOLDERS * (TRIALS * (self.long + 2.0 * self.short) + 3.0 * self.long)
    }
}

fn time_power(size: RsaSize, exponent_bits: u32) -> f64 {
    // The time does not depend on the values.
    let number = |byte| BoxedUint::from_be_slice(&vec![byte; size.bits() as usize / 8], size.bits()).unwrap();
    let modulus = number(0xd3).into_odd().unwrap();
    let base = BoxedMontyForm::new(number(0x5a), &BoxedMontyParams::new_vartime(modulus));
    let exponent = number(0xb7);
    let began = Instant::now();
    let used = seconds(ClockId::CLOCK_THREAD_CPUTIME_ID);
    let mut count = 0.0;
    while began.elapsed() < TIMING {
        black_box(base.pow_bounded_exp(black_box(&exponent), exponent_bits));
        count += 1.0;
    }
    (seconds(ClockId::CLOCK_THREAD_CPUTIME_ID) - used) / count
}

/// One generation, or its beginning.
struct Run {
    /// Those that were tried during `search`.
    candidates: u64,
    search: Cost,
    /// The cost before and after the search, unless the run was cancelled.
    rest: Option<Cost>,
}

struct Bench {
    cli: Cli,
    client: Client,
    nodes: Vec<ClockId>,
    size: RsaSize,
    longest_search: Duration,
}

impl Bench {
    /// The clocks' readings. Only differences mean anything.
    fn now(&self) -> Cost {
        Cost { wall: seconds(ClockId::CLOCK_MONOTONIC), cpu: self.nodes.iter().copied().map(seconds).sum() }
    }

    async fn generate(&self, key: &str) -> Run {
        let name = Name::new(key).unwrap();
        let began = self.now();
        self.cli.ok(&["key", "create", key, "--suite", "rsa", "--bits", &self.size.to_string(), "--no-wait"]);
        let mut first = None;
        loop {
            let (version, job) = self.client.pending_rsa_version(&name).await.unwrap().unwrap();
            assert_eq!(job.attempt, 1, "the first attempt failed");
            if let Some(progress) = job.progress {
                let (searched_from, earlier) = *first.get_or_insert((self.now(), progress.candidates));
                let search = self.now().minus(searched_from);
                let candidates = progress.candidates.saturating_sub(earlier);
                if progress.is_found {
                    while self.client.pending_rsa_version(&name).await.unwrap().is_some() {
                        tokio::time::sleep(POLL).await;
                    }
                    let rest = self.now().minus(began).minus(search);
                    self.client.await_version(&name, version).await.unwrap();
                    return Run { candidates: candidates + BATCH, search, rest: Some(rest) };
                }
                if search.wall >= self.longest_search.as_secs_f64() {
                    self.client.cancel_generation(&name, version).await.unwrap();
                    return Run { candidates, search, rest: None };
                }
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

fn print(what: &str, figures: &str) {
    std::io::stdout().write_all(format!("{what:<44}{figures}\n").as_bytes()).unwrap();
}

fn print_cost(what: &str, cost: Cost, note: &str) {
    print(what, &format!("{:8.2} s, {:.2} s of CPU{note}", cost.wall, cost.cpu));
}

/// Prints a cost with its ratios to exponentiations that take `powers` processor seconds.
fn compare(what: &str, cost: Cost, powers: f64, cores: usize) {
    let wall = cost.wall / (powers / cores as f64);
    print_cost(what, cost, &format!("; {wall:.2} and {:.2} times the exponentiations", cost.cpu / powers));
}

fn summarise(size: RsaSize, runs: &[Run], timings: &[Powers], cores: usize) {
    let mean = |part: fn(&Powers) -> f64| timings.iter().map(part).sum::<f64>() / timings.len() as f64;
    let powers = Powers { long: mean(|powers| powers.long), short: mean(|powers| powers.short) };
    print("a power with a full exponent", &format!("{:8.2} ms", powers.long * 1e3));
    print("a power with half an exponent", &format!("{:8.2} ms", powers.short * 1e3));

    let expected = size.mean_candidates() as f64;
    let tried: u64 = runs.iter().map(|run| run.candidates).sum();
    assert!(tried > 0, "no batch was finished: allow more seconds");
    let search = runs.iter().map(|run| run.search).fold(Cost::default(), Cost::plus).times(expected / tried as f64);
    let search_powers = expected * powers.per_candidate();
    compare(&format!("a search of {expected} candidates"), search, search_powers, cores);

    let rests = Vec::from_iter(runs.iter().filter_map(|run| run.rest));
    let rest = if rests.is_empty() {
        let estimate = search.times(powers.after_search() / search_powers);
        print_cost("the rest, if it has the search's ratios", estimate, "");
        estimate
    } else {
        let rest = rests.iter().copied().fold(Cost::default(), Cost::plus).times(1.0 / rests.len() as f64);
        compare("the rest", rest, powers.after_search(), cores);
        rest
    };
    let alone = search_powers + powers.after_search();
    let note = format!(", on {cores} cores");
    print_cost("the exponentiations alone", Cost { wall: alone / cores as f64, cpu: alone }, &note);
    compare(&format!("the mean key of {size} bits"), search.plus(rest), alone, cores);
}

fn main() {
    let mut numbers = std::env::args().skip(1).map(|argument| argument.parse::<u32>().unwrap());
    let size = RsaSize::from_bits(numbers.next().unwrap().into()).unwrap();
    let count = numbers.next().unwrap();
    let longest_search = Duration::from_secs(numbers.next().unwrap().into());
    let nodes = Vec::from_iter(numbers.map(|pid| clock_getcpuclockid(Pid::from_raw(pid.cast_signed())).unwrap()));
    let cores = std::thread::available_parallelism().unwrap().get().min(nodes.len());

    let home = tempfile::tempdir().unwrap();
    let cli = Cli::new(&std::env::vars().filter(|(name, _)| name.starts_with("SYMBOLON_")).collect(), home.path());
    let config = Config::load(&cli.path("SYMBOLON_GENESIS"), &cli.path("SYMBOLON_IDENTITY")).unwrap();
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let client = runtime.block_on(Client::connect(config)).unwrap();
    let bench = Bench { cli, client, nodes, size, longest_search };

    let mut timings = vec![Powers::measure(size, cores)];
    let mut runs = Vec::new();
    for number in 1..=count {
        let run = runtime.block_on(bench.generate(&format!("rsa-{number}")));
        let what = format!("run {number}{}", if run.rest.is_some() { "" } else { ", cancelled" });
        let note = format!(", {} candidates", run.candidates);
        print_cost(&what, run.search.plus(run.rest.unwrap_or_default()), &note);
        timings.push(Powers::measure(size, cores));
        runs.push(run);
    }
    summarise(size, &runs, &timings, cores);
}
