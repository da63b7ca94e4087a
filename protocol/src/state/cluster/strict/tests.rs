mod entries;

use std::collections::BTreeMap;

use super::*;
use crate::base::id::ClusterId;
use crate::base::id::{Name, RequestId};
use crate::base::identity::Identity;
use crate::base::identity::committing::{CommittingKey, forging_identity, reproducible_identity};
use crate::base::identity::voucher::{Voucher, is_unvouched};
use crate::base::table::Overlay;
use crate::command::request::{Purpose, RequestBody, VersionSelector};
use crate::state::access::proposals::ProposalState;

const CLUSTER: ClusterId = ClusterId::from_bytes([1; 32]);

fn removal(signer: &Identity, number: u8) -> SignedRequest {
    let body = RequestBody {
        cluster: CLUSTER,
        client: signer.public(),
        request_id: RequestId::from_bytes([number; 16]),
        not_before_ms: 0,
        expires_ms: 1,
        action: Action::RemoveClient { name: Name::new("ann").unwrap() },
        key: None,
        version: VersionSelector::All,
        purpose: Purpose::Sign,
        payload_type: "raw".to_owned(),
        context: BTreeMap::new(),
        messages: Vec::new(),
    };
    SignedRequest::sign(&body, signer)
}

fn vouch(signer: &Identity, requests: &[&SignedRequest]) -> Vouchers {
    let key = CommittingKey::of(signer).unwrap();
    let signatures = requests.iter().flat_map(|request| signatures_of_request(request));
    let own = Vec::from_iter(signatures.map(|signed| key.recall(&signed.signature).unwrap()));
    Voucher::new(key, &CLUSTER, &own).unwrap().into()
}

#[test]
fn an_entry_has_vouchers_for_exactly_its_signatures() {
    let signer = reproducible_identity(&[2; 32]);
    let [request, other] = [1, 2].map(|number| removal(&signer, number));
    let signatures = Vec::from_iter(signatures_of_request(&request));
    let exact = vouch(&signer, &[&request]);
    check_entry_vouchers(&CLUSTER.into(), &signatures, &exact).unwrap();

    let mut padded = exact.clone();
    padded.merge(&vouch(&signer, &[&other]));
    for wrong in [Vouchers::default(), vouch(&signer, &[&other]), vouch(&signer, &[&request, &other]), padded] {
        assert!(is_unvouched(&check_entry_vouchers(&CLUSTER.into(), &signatures, &wrong).unwrap_err()));
    }
    check_entry_vouchers(&CLUSTER.into(), &[], &exact).unwrap_err();
}

#[test]
fn a_link_keeps_its_voucher_when_its_proposal_is_repeated_with_another_signature() {
    let signer = reproducible_identity(&[2; 32]);
    // It has the same scalar and other nonces, as a client of the administrator's own making could.
    let twin = forging_identity(&signer);
    let [first, second] = [&signer, &twin].map(|signer| removal(signer, 1));
    let proposal = first.digest();
    assert!(second.digest() == proposal && second.signatures != first.signatures);
    let record = ProposalRecord {
        request: first.clone(),
        client: signer.public(),
        proposed_ms: 0,
        expires_ms: 1,
        state: ProposalState::Waiting,
        approvals: BTreeSet::new(),
        voices: BTreeMap::new(),
        confirmations: BTreeMap::new(),
    };
    let approval = removal(&signer, 2);
    let changed = Outcome::MembershipChanged { version: 1, request: proposal, membership: proposal };
    let entries = [
        (&signer, &first, Outcome::Waiting { proposal }),
        (&twin, &second, Outcome::Waiting { proposal }),
        (&signer, &approval, changed),
    ];

    let empty = BTreeMap::new();
    let mut tables = Overlay::new(&empty);
    tables.put(schema::proposal(&proposal), &record);
    tables.put(schema::link(1), &LinkRecord { request: first.clone(), place: None, heads: BTreeMap::new() });
    for (by, request, outcome) in entries {
        let payload = Payload::Request(request.clone());
        tables.transact(|tables| keep_vouchers(tables, &payload, &vouch(by, &[request]), &outcome)).unwrap();
    }
    assert_eq!(link_vouchers(&tables, 1).unwrap(), vouch(&signer, &[&first]));
}
