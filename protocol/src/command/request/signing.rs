//! Commands about who and what may sign: earlier versions of a key, and nodes that were banned from ECDSA sessions.

use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, Description, Path, Role};
use crate::base::error::Refusal;
use crate::base::id::NodeId;
use crate::model::earlier::EarlierSigning;
use crate::model::event_kind::Kind;

/// A command about signing.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum SigningCommand {
    /// Sets or removes the rule for the earlier versions of the request's key.
    SetEarlier(Option<EarlierSigning>),
    /// Asks for the key's [`EarlierVersions`](super::EarlierVersions).
    ShowEarlier,
    /// Lifts the bans that other nodes have placed on this one after a failed check.
    LiftBans(NodeId),
}
crate::wire_enum!(SigningCommand { 1 => SetEarlier(rule), 2 => ShowEarlier, 3 => LiftBans(node) });

impl Area for SigningCommand {
    fn properties(&self) -> Properties {
        match self {
            Self::SetEarlier(_) => row(
                "set earlier signing",
                Path::Ordered,
                About::KeyId,
                Effect::Withdraws,
                Access::Roles(&[Role::KeyAdmin]),
            )
            .decided_as("set key policy"),
            Self::ShowEarlier => {
                row("show earlier signing", Path::Read, About::KeyId, Effect::Neutral, Access::Roles(&Role::ALL))
                    .decided_as("show key")
            }
            Self::LiftBans(_) => {
                row("unban member", Path::Ordered, About::Cluster, Effect::Neutral, Access::Roles(&[Role::Operator]))
                    .decided_as("add member")
            }
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::SetEarlier(Some(rule)) => rule.check(),
            Self::SetEarlier(None) | Self::ShowEarlier | Self::LiftBans(_) => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        Description::new(match self {
            Self::SetEarlier(Some(EarlierSigning { duration_ms, only_crls })) => {
                let what = if *only_crls { " revocation lists" } else { "" };
                format!("earlier versions sign{what} for {} s after their rotation", duration_ms / 1_000)
            }
            Self::SetEarlier(None) => "earlier versions do not sign".to_owned(),
            Self::ShowEarlier => String::new(),
            Self::LiftBans(node) => format!("node {node}"),
        })
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::SetEarlier(_) => Some(Kind::KeyChanged),
            Self::LiftBans(_) => Some(Kind::MemberChanged),
            Self::ShowEarlier => None,
        }
    }
}
