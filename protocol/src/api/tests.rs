//! Fuzz targets for what peers, auditors and operators hand in.

use std::fmt::{Debug, Display};
use std::str::FromStr;

use super::audit::Record;
use super::audit::note::{Note, VerifierKey};
use super::audit::proof::{ConsistencyFile, InclusionFile};
use super::backup::BackupFile;
use super::backup::file::File;
use super::backup::handover::{Handover, Invitation};
use super::peer::{RaftAnswer, RaftCall, WorkAnswer, WorkCall};
use crate::blame::Proofs;
use crate::certificate::KeyCertificate;
use crate::entry::Entry;
use crate::genesis::{Enrolment, Genesis, NO_CLUSTER};
use crate::id::{ClusterId, Digest, StoreId};
use crate::identity::Domain;
use crate::internal::backup::{Dealings, Receipts, StateFile};
use crate::internal::envelope::{Envelope, EnvelopeAnswer, HolderAnswer, HolderCall};
use crate::membership::JoinTicket;
use crate::request::RequestBody;
use crate::state::view::{KeyView, StatusView};
use crate::testing::{genesis, identity, node};
use crate::wire::{Wire, decode, encode};

/// Whatever decodes has exactly one encoding. `scripts/fuzz.sh` adds the entries of a frozen log to the seeds.
#[test]
fn fuzz_wire() {
    fn is_canonical<T: Wire>(bytes: &[u8]) -> bool {
        decode::<T>(bytes).map(|value| assert_eq!(encode(&value), bytes, "{}", std::any::type_name::<T>())).is_ok()
    }
    let types = [
        is_canonical::<RequestBody>,
        is_canonical::<Entry>,
        is_canonical::<Record>,
        is_canonical::<RaftCall>,
        is_canonical::<RaftAnswer>,
        is_canonical::<WorkCall>,
        is_canonical::<WorkAnswer>,
        is_canonical::<KeyCertificate>,
        is_canonical::<KeyView>,
        is_canonical::<StatusView>,
        is_canonical::<Genesis>,
        is_canonical::<JoinTicket>,
        is_canonical::<Proofs>,
        is_canonical::<Envelope>,
        is_canonical::<EnvelopeAnswer>,
        is_canonical::<HolderCall>,
        is_canonical::<HolderAnswer>,
    ];
    symbolon_fuzz::run([encode(&genesis(3, &["root"]))], move |bytes| {
        types.map(|is_canonical| is_canonical(bytes)).contains(&true)
    });
}

/// Reads the input as each kind of file, and as the content behind a correct checksum. `scripts/fuzz.sh` adds frozen files to
/// the seeds.
#[test]
fn fuzz_backup() {
    fn read<F: File>(bytes: &[u8]) -> Option<F> {
        let _ = F::from_file(bytes);
        let read = F::from_file(&decode::<F>(bytes).ok()?.to_file()).unwrap();
        assert_eq!(encode(&read), bytes, "{}", F::KIND);
        Some(read)
    }
    let invitation = Digest::from_bytes([0; _]);
    let cluster = ClusterId::from_bytes([0; _]);
    symbolon_fuzz::run([encode(&Receipts { cluster, batches: Vec::new() })], move |bytes| {
        [
            read::<StateFile>(bytes).is_some_and(|state| state.verify(&Default::default()).is_ok()),
            read::<Handover>(bytes).is_some_and(|handover| handover.verify(&invitation, &cluster).is_ok()),
            read::<BackupFile>(bytes).is_some_and(|file| file.verify(&mut || ()).is_ok()),
            read::<Dealings>(bytes).is_some(),
            read::<Receipts>(bytes).is_some(),
            read::<Invitation>(bytes).is_some(),
        ]
        .contains(&true)
    });
}

/// Genesis files, tickets, enrolments, notes and proofs: what is read can be written, and is then read as the same.
#[test]
fn fuzz_text_file() {
    fn is_stable<T: FromStr<Err: Debug> + Display + PartialEq + Debug>(text: &str) -> bool {
        text.parse::<T>().map(|read| assert_eq!(read.to_string().parse::<T>().unwrap(), read)).is_ok()
    }
    let genesis = genesis(3, &["root"]);
    let cluster = genesis.cluster_id();
    let member = genesis.members.get(&node(1)).unwrap().clone();
    let store = StoreId::from_bytes([1; _]);
    let signature = identity(1).sign(Domain::Enrolment, &NO_CLUSTER, &Enrolment::payload(&member, store));
    let key = VerifierKey::of_member(&cluster, "one", member.key);
    let text = format!("example.org/log\n2\n{}=\n", "A".repeat(43));
    let note = Note { signatures: vec![key.cosign(&identity(1), 1, &text)], text };
    let seeds = [
        genesis.to_file(),
        JoinTicket { cluster, version: 0, links: Vec::new() }.to_file(),
        Enrolment { member, store, signature }.to_line(),
        key.to_string(),
        note.to_string(),
        ConsistencyFile { old: 1, path: vec![Digest::from_bytes([2; _])], checkpoint: note }.to_string(),
    ];
    symbolon_fuzz::run_text(seeds, move |text| {
        [
            Genesis::parse_file(text).map(|read| assert_eq!(Genesis::parse_file(&read.to_file()), Ok(read))).is_ok(),
            JoinTicket::parse_file(text).map(|ticket| ticket.follow(&genesis)).is_ok(),
            Enrolment::parse(text).is_ok(),
            is_stable::<VerifierKey>(text),
            text.parse::<Note>().map(|note| note.signed_by(&key)).is_ok(),
            is_stable::<Note>(text),
            is_stable::<ConsistencyFile>(text),
            is_stable::<InclusionFile>(text),
        ]
        .contains(&true)
    });
}
