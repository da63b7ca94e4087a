//! [`symbolon_tests::primes::seed`] for shell tests: `seed-primes CONFIG COUNT`.

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [config, count] = arguments.as_slice() else { return Err("usage: seed-primes CONFIG COUNT".into()) };
    symbolon_tests::primes::seed(config.as_ref(), count.parse()?);
    Ok(())
}
