//! Requests that are refused, and one that is not.

use super::check::{Checked, check_body};
use super::*;
use crate::base::id::Name;
use crate::base::identity::Identity;

fn grant(keys: &str) -> Grant {
    Grant { role: Role::Signer, keys: keys.to_owned() }
}

#[test]
fn patterns() {
    let name = |text| Name::new(text).unwrap();
    for (pattern, key, covered) in [
        ("release", "release", true),
        ("release", "release2", false),
        ("release*", "release2", true),
        ("*", "anything", true),
        ("*-prod", "api-prod", true),
        ("*-prod", "api-prod-2", false),
        ("a*b*c", "aXXbYYc", true),
        ("a*b*c", "aXXcYYb", false),
        ("a*a", "a", false),
        ("a**a", "aa", true),
    ] {
        assert_eq!(grant(pattern).covers(&name(key)), covered, "{pattern} {key}");
    }
    assert!(grant("a b").check().is_err() && grant("").check().is_err());
}

fn body(identity: &Identity) -> RequestBody {
    RequestBody {
        key: Some(KeyId::from_bytes([2; 32])),
        version: VersionSelector::Active,
        messages: vec![MessageDigest::of(b"hello")],
        ..RequestBody::for_test(ClusterId::from_bytes([7; 32]), identity.public(), 1_000, Action::Sign)
    }
}

fn code(result: Result<VerifiedRequest, Refusal>) -> ErrorCode {
    result.unwrap_err().code
}

#[test]
fn a_good_request_passes_and_binds_its_messages() {
    let identity = Identity::from_seed(&[3; 32]);
    let request = SignedRequest::sign(&body(&identity), &identity);
    let verified = request.verify(&ClusterId::from_bytes([7; 32])).unwrap();
    assert!(verified.check_messages(&[Bytes(b"hello".to_vec())]).is_ok());
    assert!(verified.check_messages(&[Bytes(b"hellO".to_vec())]).is_err());
    assert!(verified.check_messages(&[]).is_err());
    assert!(verified.check_time(1_000).is_ok());
    assert_eq!(verified.check_time(62_500).unwrap_err().code, ErrorCode::RequestExpired);
    assert_eq!(verified.check_time(999).unwrap_err().code, ErrorCode::RequestNotYetValid);
}

#[test]
fn in_a_batch_each_request_is_told_what_it_is_told_alone() {
    let identity = Identity::from_seed(&[3; 32]);
    let cluster = ClusterId::from_bytes([7; 32]);
    let good = SignedRequest::sign(&body(&identity), &identity);
    let mut requests = vec![SignedRequest::sign(&RequestBody { messages: Vec::new(), ..body(&identity) }, &identity)];
    for at in 0..good.body.0.len() {
        let mut changed = good.clone();
        changed.body.0[at] ^= 1;
        requests.extend([changed, good.clone()]);
    }
    let told = |result: Result<VerifiedRequest, Refusal>| result.map(|verified| verified.digest());
    let together: Vec<_> = SignedRequest::verify_batch(&requests, &cluster).into_iter().map(told).collect();
    assert_eq!(together, requests.iter().map(|request| told(request.verify(&cluster))).collect::<Vec<_>>());
    assert_eq!(together.iter().flatten().count(), good.body.0.len());
}

#[test]
fn every_changed_byte_of_the_body_is_refused() {
    let identity = Identity::from_seed(&[3; 32]);
    let request = SignedRequest::sign(&body(&identity), &identity);
    let cluster = ClusterId::from_bytes([7; 32]);
    for at in 0..request.body.0.len() {
        let mut changed = request.clone();
        changed.body.0[at] ^= 1;
        assert!(changed.verify(&cluster).is_err(), "byte {at}");
    }
}

#[test]
fn attributes_of_a_request_keep_the_limits() {
    let identity = Identity::from_seed(&[3; 32]);
    let check = |pairs: &[(&str, usize)]| {
        let context = pairs.iter().map(|(name, length)| ((*name).to_owned(), "x".repeat(*length))).collect();
        let request = SignedRequest::sign(&RequestBody { context, ..body(&identity) }, &identity);
        request.verify(&ClusterId::from_bytes([7; 32])).map(drop).map_err(|refusal| refusal.code)
    };
    let names = ["a", "b", "c", "d", "e", "f", "g", "h", "i"].map(|name| (name, 1));
    assert_eq!(check(&names[..limits::CONTEXT]), Ok(()));
    assert_eq!(check(&names), Err(ErrorCode::InvalidArgument));
    assert_eq!(check(&[("ticket", limits::TAG_BYTES)]), Ok(()));
    assert_eq!(check(&[("ticket", limits::TAG_BYTES + 1)]), Err(ErrorCode::InvalidArgument));
    assert_eq!(check(&[("", 1)]), Err(ErrorCode::InvalidArgument));
}

#[test]
fn earlier_releases_are_not_shown_a_request_with_a_long_ml_dsa_context() {
    let identity = Identity::from_seed(&[1; 32]);
    let known_at = |bytes: usize| {
        let context = [(crate::suite::MlDsaContext::ATTRIBUTE.to_owned(), "07".repeat(bytes))].into();
        let request = SignedRequest::sign(&RequestBody { context, ..body(&identity) }, &identity);
        [4, 5].map(|version| crate::internal::is_known_at(version, &request))
    };
    assert_eq!([32, 33].map(known_at), [[true, true], [false, true]]);
}

#[test]
fn a_filter_names_a_long_subject_only_outside_the_log() {
    use crate::command::query::{Filter, Page, Question};
    let filter = Filter { client: Some(format!("ci:{}", "s".repeat(200))), ..Filter::default() };
    let action = Action::Audit(Question::Log { page: Page { from: 0, down: false, limit: 1 }, filter });
    let body =
        RequestBody::for_test(ClusterId::from_bytes([7; 32]), Identity::from_seed(&[1; 32]).public(), 1_000, action);
    assert_eq!(
        [Checked::OnArrival, Checked::InLog { has_ml_dsa: true }].map(|checked| check_body(&body, checked).is_ok()),
        [true, false]
    );
}

#[test]
fn what_is_not_supported_is_refused_by_name() {
    let identity = Identity::from_seed(&[3; 32]);
    let cluster = ClusterId::from_bytes([7; 32]);
    let check = |change: &dyn Fn(&mut RequestBody)| {
        let mut body = body(&identity);
        change(&mut body);
        code(SignedRequest::sign(&body, &identity).verify(&cluster))
    };
    assert_eq!(check(&|b| b.payload_type = "ssh".to_owned()), ErrorCode::Unsupported);
    assert_eq!(check(&|b| b.version = VersionSelector::All), ErrorCode::Unsupported);
    assert_eq!(check(&|b| b.cluster = ClusterId::from_bytes([8; 32])), ErrorCode::WrongCluster);
    assert_eq!(check(&|b| b.messages = vec![]), ErrorCode::InvalidArgument);
    assert_eq!(
        check(&|b| {
            b.action = Action::AllowSignatures;
            b.messages = vec![];
        }),
        ErrorCode::InvalidArgument,
        "nothing to approve"
    );
    assert_eq!(
        check(&|b| b.expires_ms = b.not_before_ms + limits::REQUEST_LIFETIME_MS + 1),
        ErrorCode::InvalidArgument
    );
    assert_eq!(check(&|b| b.key = None), ErrorCode::InvalidArgument);
    let mut request = SignedRequest::sign(&body(&identity), &identity);
    request.signatures[0].role = SignatureRole::Approver;
    assert_eq!(code(request.verify(&cluster)), ErrorCode::Unsupported);
}
