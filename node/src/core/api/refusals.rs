//! Error messages of recently refused requests.
//!
//! Stored outcomes carry no message, so that releases may word them differently. Each node remembers the messages that
//! it produced when it applied the entries.

use std::collections::VecDeque;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::outcome::Outcome;

use crate::core::consensus::raft_state::RequestName;

/// The number of messages that are kept: enough for the clients that may still be waiting.
const CAPACITY: usize = 256;

#[derive(Default)]
pub(crate) struct RefusalMessages(VecDeque<(RequestName, Refusal)>);

impl RefusalMessages {
    /// Remembers a refusal's message. The outcome of a repeated request has none.
    pub(crate) fn remember(&mut self, request: RequestName, refusal: &Refusal) {
        if refusal.message.is_empty() {
            return;
        }
        self.0.push_back((request, refusal.clone()));
        if self.0.len() > CAPACITY {
            self.0.pop_front();
        }
    }

    /// Adds a message to a stored refusal: the one that this node remembers for the same refusal, or else a generic
    /// one.
    pub(crate) fn restore(&self, request: &RequestName, refusal: &Refusal) -> Refusal {
        let own = self.0.iter().rev().find(|(name, known)| name == request && stored(known) == stored(refusal));
        own.map_or(refusal, |(_, known)| known).clone().in_words()
    }
}

/// A refusal in its stored form, which has no message.
fn stored(refusal: &Refusal) -> Outcome {
    Outcome::Refused(refusal.clone()).without_words()
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_protocol::error::{Detail, ErrorCode};
    use symbolon_protocol::id::RequestId;
    use symbolon_protocol::identity::Identity;
    use symbolon_protocol::internal::RequiredVersion;

    #[test]
    fn the_advice_to_upgrade_comes_back_with_the_message() {
        let request = (Identity::from_seed(&[1; 32]).public(), RequestId::from_bytes([1; 16]));
        let marked = RequiredVersion(3).mark(Refusal::new(ErrorCode::InvalidArgument, "upgrade first"));
        let mut messages = RefusalMessages::default();
        messages.remember(request, &marked);
        assert_eq!(messages.restore(&request, &Refusal::new(ErrorCode::InvalidArgument, "")), marked);
    }

    #[test]
    fn message_is_restored_only_for_the_same_request_and_refusal() {
        let client = Identity::from_seed(&[1; 32]).public();
        let mut messages = RefusalMessages::default();
        let request = |n: u8| (client, RequestId::from_bytes([n; 16]));
        let worded = Refusal::new(ErrorCode::WrongState, "this and that").with("keys", Detail::Number(1));
        let bare = Refusal { message: String::new(), ..worded.clone() };
        messages.remember(request(1), &worded);
        messages.remember(request(1), &bare);
        assert_eq!(messages.restore(&request(1), &bare), worded);
        let generic = messages.restore(&request(2), &bare).message;
        assert!(generic.contains("keys: 1") && !generic.contains("this and that"), "{generic}");
        let other = Refusal { code: ErrorCode::NotFound, ..bare.clone() };
        assert_eq!(messages.restore(&request(1), &other).code, ErrorCode::NotFound);
        let other = Refusal { details: Default::default(), ..bare.clone() };
        assert!(messages.restore(&request(1), &other).details.is_empty());
        for n in 0..CAPACITY {
            messages.remember(request(u8::try_from(2 + n % 200).unwrap_or(2)), &worded);
        }
        assert_eq!(messages.0.len(), CAPACITY);
        assert_eq!(messages.restore(&request(1), &bare).message, generic, "forgotten in time");
    }
}
