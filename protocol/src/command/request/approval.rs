//! Commands that accompany proposals: their justifications, and the approval of a whole replacement.

use super::check::invalid;
use super::properties::{About, Access, Effect, Properties, row};
use super::{Action, Area, Description, Path, Role};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, NodeId, StoreId};
use crate::base::limits;
use crate::format::v1::genesis::Member;
use crate::model::event_kind::Kind;

/// A command that accompanies proposals.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApprovalCommand {
    /// Tells the approvers why the requester has made a proposal. It cannot be changed afterwards.
    Justify {
        /// The proposal, which must still be pending.
        proposal: Digest,
        /// The justification, of up to [`limits::REASON_BYTES`] bytes.
        text: String,
    },
    /// Asks for the details of each proposal that the client may see, by digest.
    ListDetails,
    /// Asks for one approval that covers all steps of a node's replacement. The command itself changes no member.
    PlanReplacement(Replacement),
}
crate::wire_enum!(ApprovalCommand {
    1 => Justify { proposal, text },
    2 => ListDetails,
    3 => PlanReplacement(replacement),
});

/// A new node that takes the place and the shares of another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replacement {
    /// The node that leaves, or has left.
    pub old: NodeId,
    /// The number of the new node.
    pub id: NodeId,
    /// The new node.
    pub member: Member,
    /// The new node's store.
    pub store: StoreId,
    /// Whether the old node is lost, and so leaves at once, with its shares.
    pub lost: bool,
}
crate::wire_struct!(Replacement { old, id, member, store, lost });

impl Replacement {
    /// The action with which the new node joins.
    pub(crate) fn first_step(&self) -> Action {
        let Self { old, id, member, store, lost } = self.clone();
        if lost {
            Action::ReplaceMember { old, id, member, store, lost }
        } else {
            Action::AddMember { id, member, store }
        }
    }
}

impl Area for ApprovalCommand {
    fn properties(&self) -> Properties {
        let row = |name, path, access| row(name, path, About::Cluster, Effect::Neutral, access);
        match self {
            Self::Justify { .. } => row("justify proposal", Path::Ordered, Access::Proposal),
            Self::ListDetails => row("list proposal details", Path::Read, Access::Always),
            Self::PlanReplacement(replacement) => {
                let verb = replacement.first_step().properties().verb;
                row("plan replacement", Path::Ordered, Access::Roles(&[Role::Operator])).decided_as(verb)
            }
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::Justify { text, .. } => check_justification(text),
            Self::PlanReplacement(Replacement { old, id, .. }) if old == id => {
                invalid(format!("node {id} cannot replace itself"))
            }
            Self::PlanReplacement(replacement) => replacement.first_step().check(),
            Self::ListDetails => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        match self {
            Self::Justify { proposal, text } => Description::new(format!("proposal {proposal}: {text:?}")),
            Self::PlanReplacement(replacement) if replacement.lost => replacement.first_step().describe(),
            Self::PlanReplacement(replacement) => {
                replacement.first_step().describe().after(format_args!("in place of node {}", replacement.old))
            }
            Self::ListDetails => Description::default(),
        }
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::Justify { .. } | Self::ListDetails | Self::PlanReplacement(_) => None,
        }
    }
}

/// Checks the text of a justification.
///
/// # Errors
/// `invalid_argument` if it is blank or too long.
pub fn check_justification(text: &str) -> Result<(), Refusal> {
    if !text.trim().is_empty() && text.len() <= limits::REASON_BYTES {
        return Ok(());
    }
    let message = format!("a justification is not blank, and has at most {} bytes", limits::REASON_BYTES);
    Err(Refusal::new(ErrorCode::InvalidArgument, message))
}
