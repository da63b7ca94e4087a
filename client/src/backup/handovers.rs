//! Handover files of either format, from which a restore reads a batch of dealings at a time.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use symbolon_protocol::backup::VersionId;
use symbolon_protocol::backup::handover::{Content, Handover};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::backup::{
    Dealt, HANDOVER_HEADER, INDEX_BYTES, Places, SavedState, THIRD_HANDOVER_HEADER, verify_index,
};
use symbolon_protocol::state::restore::RestoreRecord;

use crate::base::error::Error;

/// A handover that is not verified yet.
#[derive(Debug)]
pub struct HandoverFile(Unverified);

#[derive(Debug)]
enum Unverified {
    InMemory(Handover),
    OnDisk(File),
}

impl From<Handover> for HandoverFile {
    fn from(handover: Handover) -> Self {
        Self(Unverified::InMemory(handover))
    }
}

impl HandoverFile {
    /// Opens a handover from a backup folder, or from the directory of a node at state version 3. `None` for any other
    /// file, which may be a [`Handover`].
    #[must_use]
    pub fn open(path: &Path) -> Option<Self> {
        let file = path.is_file().then(|| File::open(path).ok())??;
        let mut header = vec![0; HANDOVER_HEADER.len()];
        file.read_exact_at(&mut header, 0).ok()?;
        [HANDOVER_HEADER, THIRD_HANDOVER_HEADER].contains(&header.as_slice()).then_some(Self(Unverified::OnDisk(file)))
    }

    /// Checks that it is for this restore. `label` names the file in messages.
    pub(super) fn verify(self, label: &str, restore: &RestoreRecord) -> Result<(Verified, SavedState), Error> {
        let id = &restore.id;
        let source = &restore.terms.source;
        let verified = match self.0 {
            Unverified::InMemory(handover) => handover.verify(id, source).map(|name| {
                let Content { source, dealer, dealings, .. } = handover.content;
                let mut all = BTreeMap::new();
                for (base, dealing) in dealings {
                    all.entry((base.key, base.version)).or_insert_with(Vec::new).push(Dealt { dealer, base, dealing });
                }
                (name, source.into(), Dealings::InMemory(all))
            }),
            Unverified::OnDisk(file) => (read_index(&file).and_then(|index| verify_index(&index, id, source)))
                .map(|(name, state, places)| (name, state, Dealings::OnDisk(file, places))),
        };
        let (name, state, dealings) = verified.map_err(|refusal| labelled(label, &refusal))?;
        Ok((Verified { label: format!("{name} ({label})"), signer: state.basis.dealer, dealings }, state))
    }
}

fn labelled(label: &str, refusal: &Refusal) -> Error {
    Error::new(refusal.code, format!("{label}: {}", refusal.message))
}

fn damaged() -> Refusal {
    Refusal::new(ErrorCode::VerificationFailed, "it is damaged or incomplete")
}

fn read_at(file: &File, offset: u64, length: u64) -> Result<Vec<u8>, Refusal> {
    let mut bytes = vec![0; usize::try_from(length).map_err(|_| damaged())?];
    file.read_exact_at(&mut bytes, offset).map(|()| bytes).map_err(|_| damaged())
}

fn read_index(file: &File) -> Result<Vec<u8>, Refusal> {
    const LENGTH_BYTES: u64 = size_of::<u64>() as u64;
    let end = file.metadata().ok().and_then(|metadata| metadata.len().checked_sub(LENGTH_BYTES)).ok_or_else(damaged)?;
    let length = u64::from_be_bytes(read_at(file, end, LENGTH_BYTES)?.try_into().map_err(|_| damaged())?);
    let start = end.checked_sub(length).filter(|_| length <= INDEX_BYTES).ok_or_else(damaged)?;
    read_at(file, start, length)
}

enum Dealings {
    InMemory(BTreeMap<VersionId, Vec<Dealt>>),
    OnDisk(File, Places),
}

/// The dealings of a handover whose signature is valid.
pub(super) struct Verified {
    /// Names the handover's dealer and file in messages.
    pub(super) label: String,
    /// The identity of its dealer, if it is an indexed handover.
    pub(super) signer: Option<PublicKey>,
    dealings: Dealings,
}

impl Verified {
    pub(super) fn versions(&self) -> Vec<VersionId> {
        match &self.dealings {
            Dealings::InMemory(all) => all.keys().copied().collect(),
            Dealings::OnDisk(_, places) => places.keys().copied().collect(),
        }
    }

    pub(super) fn dealings(&self, version: &VersionId) -> Result<Vec<Dealt>, Error> {
        match &self.dealings {
            Dealings::InMemory(all) => Ok(all.get(version).cloned().unwrap_or_default()),
            Dealings::OnDisk(file, places) => {
                let places = places.get(version).into_iter().flatten();
                let read = places.map(|place| place.decode(&read_at(file, place.offset, place.length.into())?));
                read.collect::<Result<_, _>>().map_err(|refusal| labelled(&self.label, &refusal))
            }
        }
    }
}
