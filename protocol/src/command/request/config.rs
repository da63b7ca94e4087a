//! Commands that read a cluster's configuration, and change access atomically (`docs/spec/config.md`).

mod access;
mod difference;
mod edit;

use std::collections::BTreeSet;

pub use self::access::{AccessState, ClientAccess, ClientEntry};
pub use self::difference::{Difference, Line, Mark};
pub use self::edit::{Delta, Edit};
use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, Description, Path, Role};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Name};
use crate::base::identity::tagged_hash;
use crate::base::limits;
use crate::base::wire::encode;
use crate::model::event_kind::Kind;

/// The most edits that an event names.
const NAMED_IN_EVENT: usize = 8;

/// A command about the configuration as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigCommand {
    /// Stores a piece of a change that is too large for one request. The upload itself changes no right.
    Upload(Piece),
    /// Applies all edits of a change, or none.
    Apply(AtomicChange),
    /// Asks for the [`Configuration`](crate::state::configuration::Configuration).
    Show,
    /// Asks for a page of [`KeyConfiguration`](crate::state::configuration::KeyConfiguration)s. An empty page is the
    /// last.
    ShowKeys {
        /// List the keys whose names sort after this one.
        after: Option<Name>,
    },
    /// Asks for the uploaded pieces of a proposal that the client may see.
    ShowPieces(Digest),
}
crate::wire_enum!(ConfigCommand {
    1 => Upload(piece),
    2 => Apply(change),
    3 => Show,
    4 => ShowKeys { after },
    5 => ShowPieces(proposal),
});

/// Consecutive edits that fit in one request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Piece {
    /// The edits.
    pub edits: Vec<Edit>,
}
crate::wire_struct!(Piece { edits });

impl Piece {
    /// The digest by which an [`AtomicChange`] refers to this piece.
    #[must_use]
    pub fn digest(&self) -> Digest {
        tagged_hash("symbolon/access-piece/v1", &encode(self))
    }

    fn check(&self) -> Result<(), Refusal> {
        if self.edits.is_empty() {
            return Err(Refusal::new(ErrorCode::InvalidArgument, "a change of access has at least one edit"));
        }
        if self.edits.iter().map(encoded_size).sum::<usize>() > limits::ACCESS_PIECE_BYTES {
            let message = format!("the edits of one request have at most {} bytes", limits::ACCESS_PIECE_BYTES);
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        self.edits.iter().try_for_each(Edit::check)
    }

    fn differences(&self) -> Vec<Difference> {
        self.edits.iter().map(Edit::difference).collect()
    }
}

fn encoded_size(edit: &Edit) -> usize {
    encode(edit).len()
}

/// A change of clients, groups, policies, tenants and login roles that takes effect in one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AtomicChange {
    /// The [digest](AccessState::digest) of the access state that the change was planned against.
    pub replaces: Digest,
    /// The digests of the uploaded pieces that hold the change's first edits, in order.
    pub uploaded: Vec<Digest>,
    /// The change's remaining edits.
    pub last: Piece,
}
crate::wire_struct!(AtomicChange { replaces, uploaded, last });

impl AtomicChange {
    /// The change from one state to another, and the pieces to upload before it.
    ///
    /// # Errors
    /// `invalid_argument` if the states are equal or an edit is invalid; `too_large`.
    pub fn between(before: &AccessState, after: &AccessState) -> Result<(Self, Vec<Piece>), Refusal> {
        let mut pieces = Vec::new();
        let mut last = Piece::default();
        let mut size = 0;
        for edit in before.edits_to(after) {
            edit.check()?;
            if size + encoded_size(&edit) > limits::ACCESS_PIECE_BYTES {
                pieces.push(std::mem::take(&mut last));
                size = 0;
            }
            size += encoded_size(&edit);
            last.edits.push(edit);
        }
        let change = Self { replaces: before.digest(), uploaded: pieces.iter().map(Piece::digest).collect(), last };
        change.check()?;
        Ok((change, pieces))
    }

    fn check(&self) -> Result<(), Refusal> {
        if self.uploaded.len() > limits::ACCESS_PIECES {
            let kib = limits::ACCESS_PIECES * limits::ACCESS_PIECE_BYTES / 1024;
            let message = format!("a change of access has at most {kib} KiB of edits: make it in several steps");
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        if BTreeSet::from_iter(&self.uploaded).len() < self.uploaded.len() {
            return Err(Refusal::new(ErrorCode::InvalidArgument, "a change of access names a piece twice"));
        }
        self.last.check()
    }

    fn uploaded_note(&self) -> Option<String> {
        let count = self.uploaded.len();
        (count > 0).then(|| format!("and the edits of {count} uploaded pieces"))
    }

    /// Names the first edits, in a length that suits an event.
    #[must_use]
    pub fn outline(&self) -> String {
        let named = self.last.edits.iter().take(NAMED_IN_EVENT).map(|edit| edit.difference().heading());
        let more = self.last.edits.len().saturating_sub(NAMED_IN_EVENT);
        let rest = (more > 0).then(|| format!("and {more} more")).into_iter().chain(self.uploaded_note());
        Vec::from_iter(named.chain(rest)).join(", ")
    }
}

fn describe(piece: &Piece, note: Option<String>) -> Description {
    let differences = piece.differences();
    let in_full = differences.iter().map(ToString::to_string).chain(note.clone());
    let in_one_line = differences.iter().map(Difference::in_one_line).chain(note);
    Description::new(String::from_iter(in_full.map(|text| format!("\n{text}"))))
        .with_summary(Vec::from_iter(in_one_line).join("; "))
}

impl Area for ConfigCommand {
    fn properties(&self) -> Properties {
        // Policies never see these names: they decide each command that an edit stands for.
        let change = |name, effect| row(name, Path::Ordered, About::Cluster, effect, Access::Roles(&[]));
        let read = |name, access| row(name, Path::Read, About::Cluster, Effect::Neutral, access);
        match self {
            Self::Upload(_) => change("upload access change", Effect::Neutral),
            Self::Apply(_) => change("change access", Effect::Withdraws),
            Self::Show | Self::ShowKeys { .. } => {
                read("show configuration", Access::Roles(&[Role::Auditor])).decided_as("list clients")
            }
            Self::ShowPieces(_) => read("show access change", Access::Always),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::Upload(piece) => piece.check(),
            Self::Apply(change) => change.check(),
            Self::Show | Self::ShowKeys { .. } | Self::ShowPieces(_) => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        match self {
            Self::Upload(piece) => describe(piece, None),
            Self::Apply(change) => describe(&change.last, change.uploaded_note()),
            Self::Show | Self::ShowKeys { .. } | Self::ShowPieces(_) => Description::default(),
        }
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::Apply(_) => Some(Kind::PolicyChanged),
            Self::Upload(_) | Self::Show | Self::ShowKeys { .. } | Self::ShowPieces(_) => None,
        }
    }
}
