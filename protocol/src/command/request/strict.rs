//! Commands that make a cluster strict, and those that only a strict cluster needs (`docs/spec/strict.md`).

use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, BackupCommand, Command, Description, Path, Role, ServiceCommand};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Name};
use crate::base::identity::committing::Opening;
use crate::base::identity::voucher::Vouchers;
use crate::format::v2::backup::{BATCH, Receipt};
use crate::format::v3::backup::DealingsReceipt;
use crate::format::v5::statement::SetSummary;
use crate::format::v5::switch::Switch;
use crate::model::event_kind::Kind;

/// The most clients that a switch may lock out.
const LOCKED_OUT: usize = 64;

/// Strictness.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StrictCommand {
    /// Records that the key of a client, of a second factor or of a custodian commits to an ML-DSA key. Grants nothing.
    Declare(Box<Opening>),
    /// Reads whether the cluster is strict, and what keeps it from switching.
    Show,
    /// Makes the cluster strict, for good.
    Switch(Switch),
    /// Records a custodian's receipt for a backup file.
    ConfirmFile(Receipt, Vouchers),
    /// Records a custodian's receipt for sets of dealings.
    ConfirmDealings(DealingsReceipt, Vouchers),
    /// Asks a voter to compare sets of dealings with its certificates, and to vouch for them.
    AttestDealings {
        /// The backup or backup session.
        backup: Digest,
        /// The sets.
        sets: Vec<SetSummary>,
    },
    /// Asks a voter to vouch that its history had this root at this size.
    AttestHistory {
        /// The number of entries.
        size: u64,
        /// The root over them.
        root: Digest,
    },
}
crate::wire_enum!(StrictCommand {
    1 => Declare(opening),
    2 => Show,
    3 => Switch(switch),
    4 => ConfirmFile(receipt, vouchers),
    5 => ConfirmDealings(receipt, vouchers),
    6 => AttestDealings { backup, sets },
    7 => AttestHistory { size, root },
});

impl StrictCommand {
    /// For a receipt, the command that records it without a voucher.
    fn unvouched(&self) -> Option<Command> {
        match self {
            Self::ConfirmFile(receipt, _) => Some(BackupCommand::Confirm(receipt.clone()).into()),
            Self::ConfirmDealings(receipt, _) => Some(ServiceCommand::Confirm(receipt.clone()).into()),
            Self::Declare(_)
            | Self::Show
            | Self::Switch(_)
            | Self::AttestDealings { .. }
            | Self::AttestHistory { .. } => None,
        }
    }
}

impl Area for StrictCommand {
    fn properties(&self) -> Properties {
        use Path::{Ordered, Read};
        const OPERATOR: Access = Access::Roles(&[Role::Operator]);
        let of_cluster = |name, path, access| row(name, path, About::Cluster, Effect::Neutral, access);
        match self {
            Self::Declare(_) => of_cluster("declare identity", Ordered, Access::Anybody).decided_as("status"),
            Self::Show => of_cluster("show strictness", Read, Access::Administrator),
            // Its policies are those of `add member`. Executing it also needs an administrator.
            Self::Switch(_) => of_cluster("switch to strict", Ordered, OPERATOR).decided_as("add member"),
            Self::ConfirmFile(..) | Self::ConfirmDealings(..) => of_cluster("confirm backup", Ordered, OPERATOR),
            Self::AttestDealings { .. } => of_cluster("attest dealings", Read, OPERATOR).decided_as("read backup"),
            Self::AttestHistory { .. } => of_cluster("attest history", Read, Access::Anybody).decided_as("status"),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        let message = match self {
            Self::Switch(switch) if switch.locked_out.len() > LOCKED_OUT => {
                format!("a switch locks out at most {LOCKED_OUT} clients: remove the others first")
            }
            Self::AttestDealings { sets, .. } if sets.len() > BATCH => format!("a request names at most {BATCH} sets"),
            Self::ConfirmFile(_, vouchers) | Self::ConfirmDealings(_, vouchers) if vouchers.len() > 1 => {
                "a receipt has one voucher".to_owned()
            }
            _ => return self.unvouched().as_ref().map_or(Ok(()), Command::check),
        };
        Err(Refusal::new(ErrorCode::TooLarge, message))
    }

    fn describe(&self) -> Description {
        Description::new(match self {
            Self::Declare(opening) => opening.commitment().map(|key| format!("identity {key}")).unwrap_or_default(),
            Self::Switch(switch) => describe_switch(switch),
            Self::AttestHistory { size, .. } => format!("{size} entries"),
            Self::ConfirmFile(..) | Self::ConfirmDealings(..) | Self::Show | Self::AttestDealings { .. } => {
                self.unvouched().as_ref().map(Command::arguments).unwrap_or_default()
            }
        })
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::Switch(_) => Some(Kind::ClusterChanged),
            _ => self.unvouched()?.event(),
        }
    }
}

fn describe_switch(Switch { nodes, locked_out, ends_sessions, ends_curve_logins }: &Switch) -> String {
    let mut parts = vec!["cannot be undone".to_owned()];
    parts.extend(nodes.iter().map(|(node, key)| format!("node {node} vouches with {}", key.commitment())));
    if !locked_out.is_empty() {
        parts.push(format!("locks out {}", Vec::from_iter(locked_out.iter().map(Name::as_str)).join(", ")));
    }
    parts.extend(ends_sessions.then(|| "ends every session".to_owned()));
    parts.extend(ends_curve_logins.then(|| "ends logins that are signed on a curve".to_owned()));
    parts.join("; ")
}
