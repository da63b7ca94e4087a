//! What a holder decides about a request, and when it is asked whether its state is current.

use super::*;
use crate::base::id::RequestId;
use crate::base::limits;
use crate::base::wire::Bytes;
use crate::command::request::{Action, MessageDigest, RequestBody, SignedRequest, VersionSelector};
use crate::model::lifecycle::KeyState;
use crate::model::payload::{Pattern, Sshsig};
use crate::schemes::sign::arithmetic::testing::core_of;
use crate::state::records::VersionRecord;
use crate::testing::{CLUSTER, active_key, identity, node, plan};

const NOW: u64 = 1_800_000_000_000;
const EXPIRES: u64 = NOW + 60_000;
const CLOCKS: Clocks = Clocks { now_ms: NOW, state_ms: NOW };

/// Of a key in this state that expires at this time; nodes 1 to 3 are its holders.
fn standing(state: KeyState, expires_ms: Option<u64>) -> Standing {
    let core = core_of([1; 32], 2, &[1, 2, 3].map(|number| (node(number), [2; 32])));
    let (_, active) = active_key(core.key, "test", "root", &plan(2, 3), NOW);
    let version = VersionRecord { state, expires_ms, ..active };
    Standing::for_test(core, version)
}

/// A signature with this key is asked for, from [`NOW`] to [`EXPIRES`].
fn request(key: KeyId) -> VerifiedRequest {
    request_for(key, "raw")
}

fn request_for(key: KeyId, payload_type: &str) -> VerifiedRequest {
    let client = identity(4);
    let body = RequestBody {
        request_id: RequestId::from_bytes([5; 16]),
        key: Some(key),
        version: VersionSelector::Active,
        payload_type: payload_type.to_owned(),
        messages: vec![MessageDigest::of(b"message")],
        ..RequestBody::for_test(CLUSTER, client.public(), NOW, Action::Sign)
    };
    SignedRequest::sign(&body, &client).verify(&CLUSTER).unwrap()
}

#[test]
fn a_request_names_what_the_key_signs() {
    let mut standing = standing(KeyState::Active, None);
    let own = request(standing.core().key);
    let message = [Bytes(b"message".to_vec())];
    assert!(standing.allows_messages(CLOCKS, &own, &message).is_ok());
    let namespaces = [Pattern::new("git").unwrap()].into();
    standing = standing.with_content(ContentRule::Sshsig(Sshsig { namespaces }));
    assert_eq!(standing.allows(CLOCKS, &own).unwrap_err().code, ErrorCode::PayloadRefused, "raw");
    assert_eq!(ask(&standing, 1, CLOCKS, &own, Ok(Fresh::for_test())), (Err(ErrorCode::PayloadRefused), false));
    // Whoever says so must mean it.
    let liar = request_for(standing.core().key, "sshsig");
    assert!(standing.allows(CLOCKS, &liar).is_ok());
    assert_eq!(standing.allows_messages(CLOCKS, &liar, &message).unwrap_err().code, ErrorCode::PayloadRefused);
}

/// What is decided when the evidence is this, and whether it was asked for.
fn ask(
    standing: &Standing,
    number: u16,
    clocks: Clocks,
    request: &VerifiedRequest,
    evidence: Result<Fresh, Refusal>,
) -> (Result<(), ErrorCode>, bool) {
    let mut asked = false;
    let decided = standing.may_contribute(node(number), clocks, request, || {
        asked = true;
        evidence
    });
    (decided.map(|_| ()).map_err(|refusal| refusal.code), asked)
}

#[test]
fn who_is_refused_for_another_reason_is_not_asked_for_evidence() {
    let active = standing(KeyState::Active, None);
    let own = request(active.core().key);
    let other = request(KeyId::from_bytes([9; 32]));
    let clocks = |now_ms, state_ms| Clocks { now_ms, state_ms };
    let behind = clocks(NOW, NOW - limits::STATE_BEHIND_MS - 1);
    let suspended = standing(KeyState::Suspended, None);
    let expired = standing(KeyState::Active, Some(NOW));
    let cases = [
        ("state behind", &active, 1, behind, &own, ErrorCode::NotFresh),
        ("too early", &active, 1, clocks(NOW - 1, NOW), &own, ErrorCode::RequestNotYetValid),
        ("too late by the clock", &active, 1, clocks(EXPIRES, NOW), &own, ErrorCode::RequestExpired),
        ("too late by state time", &active, 1, clocks(NOW, EXPIRES), &own, ErrorCode::RequestExpired),
        ("another key", &active, 1, CLOCKS, &other, ErrorCode::WrongState),
        ("suspended", &suspended, 1, CLOCKS, &own, ErrorCode::WrongState),
        ("past its date", &expired, 1, CLOCKS, &own, ErrorCode::WrongState),
        ("no holder", &active, 4, CLOCKS, &own, ErrorCode::EpochChanged),
    ];
    for (why, standing, number, clocks, request, code) in cases {
        assert_eq!(ask(standing, number, clocks, request, Ok(Fresh::for_test())), (Err(code), false), "{why}");
    }
}

#[test]
fn a_permit_takes_evidence() {
    let active = standing(KeyState::Active, None);
    let own = request(active.core().key);
    let stale = Err(Refusal::new(ErrorCode::NotFresh, "no evidence"));
    assert_eq!(ask(&active, 1, CLOCKS, &own, stale), (Err(ErrorCode::NotFresh), true));
    assert_eq!(ask(&active, 1, CLOCKS, &own, Ok(Fresh::for_test())), (Ok(()), true));
}
