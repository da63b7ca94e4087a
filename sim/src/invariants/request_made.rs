//! What the log carries out was asked for by a client with the right, in these very bytes.

use std::collections::BTreeSet;

use symbolon_protocol::request::SignedRequest;

use super::{REQUEST_MADE, Violation, safety};

/// Bodies of the requests that an administrator signed.
#[derive(Default)]
pub(super) struct Made(BTreeSet<Vec<u8>>);

impl Made {
    pub(super) fn add(&mut self, request: &SignedRequest) {
        self.0.insert(request.body.0.clone());
    }

    /// A request was committed, and not refused.
    pub(super) fn check(&self, index: u64, request: &SignedRequest) -> Result<(), Violation> {
        if self.0.contains(&request.body.0) {
            return Ok(());
        }
        Err(safety(REQUEST_MADE, format!("the entry at index {index} carried out what no administrator asked for")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_protocol::wire::Bytes;

    #[test]
    fn a_request_that_nobody_made_is_noticed() {
        let request = |body: &[u8]| SignedRequest { body: Bytes(body.to_vec()), signatures: Vec::new() };
        let mut made = Made::default();
        made.add(&request(b"one"));
        assert_eq!(made.check(7, &request(b"one")), Ok(()));
        assert!(made.check(7, &request(b"other")).is_err());
    }
}
