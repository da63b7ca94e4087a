//! Adds the records of secrets to the stores of three stopped nodes, for `scripts/bench/folders.sh`:
//!
//! ```text
//! seed-secrets CLUSTER TEMPLATE FOLDER COUNT
//! ```
//!
//! They are copies of the record at the path TEMPLATE, spread over ten subfolders of FOLDER. Their values are not written, since
//! a list does not read them.

use std::error::Error;
use std::path::Path;

use symbolon_client::secrets::{SecretPath, SecretRecord};
use symbolon_protocol::wire::{decode, encode};
use symbolon_tests::tamper::Tampered;

const SUBFOLDERS: u32 = 10;

fn row(path: &str) -> Vec<u8> {
    [b"Z", path.as_bytes()].concat()
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [cluster, template, folder, count] = arguments.as_slice() else {
        return Err("usage: seed-secrets CLUSTER TEMPLATE FOLDER COUNT".into());
    };
    for node in 1..=3 {
        let store = Tampered::open(&Path::new(cluster).join(format!("node{node}")));
        let (_, encoded) = store.rows("state", &row(template)).pop().ok_or("the template is no secret")?;
        let mut record: SecretRecord = decode(&encoded)?;
        for number in 0..count.parse::<u32>()? {
            record.path = SecretPath::new(&format!("{folder}/team{}/app{number}", number % SUBFOLDERS))?;
            store.put("state", &row(record.path.as_str()), &encode(&record));
        }
    }
    Ok(())
}
