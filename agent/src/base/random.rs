//! Random values from the agent's operating system.

use rand_core::{OsRng, RngCore as _};

use super::fields::Bytes;

pub(crate) fn random(length: usize) -> Bytes {
    let mut bytes = Bytes::new(vec![0; length]);
    OsRng.fill_bytes(&mut bytes);
    bytes
}

pub(crate) fn random_uuid() -> String {
    let mut bytes = [0; 16];
    OsRng.fill_bytes(&mut bytes);
    uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
}
