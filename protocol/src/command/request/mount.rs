//! Commands that record mounts.

use super::properties::{About, Access, Effect, Enforcers, Properties, row};
use super::{Area, DataRole, Description, Path, Role};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Name;
use crate::base::limits;
use crate::model::event_kind::Kind;
use crate::model::mount::{Engine, Mount};

/// A command about mounts.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum MountCommand {
    /// Records a mount, or changes its record.
    Put {
        /// The new record.
        mount: Mount,
        /// The record that is replaced, which must still be the current one. `None` for a new mount.
        before: Option<Mount>,
    },
    /// Removes the record of a mount that holds nothing in use.
    Remove(Name, Engine),
    /// Asks for a page of the mounts in the requester's tenant, or of all if it has none.
    List {
        /// List the mounts whose paths start with this prefix.
        prefix: String,
        /// List the mounts whose paths sort after this one.
        after: String,
    },
}
crate::wire_enum!(MountCommand { 1 => Put { mount, before }, 2 => Remove(path, engine), 3 => List { prefix, after } });

impl MountCommand {
    /// The mount that the command changes.
    pub(crate) const fn changes(&self) -> Option<(&Name, Engine)> {
        match self {
            Self::Put { mount, .. } => Some((&mount.path, mount.engine)),
            Self::Remove(path, engine) => Some((path, *engine)),
            Self::List { .. } => None,
        }
    }

    /// The key that the command makes a mount's signing authority. `None` if the authority does not change.
    pub(crate) fn new_authority(&self) -> Option<&Name> {
        let Self::Put { mount, before } = self else { return None };
        mount.authority.as_ref().filter(|_| before.as_ref().is_none_or(|before| before.authority != mount.authority))
    }
}

impl Mount {
    #[doc(hidden)] // shared with the command line
    pub fn check(&self) -> Result<(), Refusal> {
        let path = self.path.as_str();
        let labels = self.labels.iter().map(|(name, value)| name.len() + value.len() + 8);
        let problem = if path.len() > limits::MOUNT_PATH_BYTES {
            format!("the path of a mount has at most {} bytes", limits::MOUNT_PATH_BYTES)
        } else if path.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
            "no segment of a mount's path may be empty, `.` or `..`".to_owned()
        } else if labels.sum::<usize>() > limits::MOUNT_LABEL_BYTES {
            format!("the description and settings of a mount have at most {} bytes", limits::MOUNT_LABEL_BYTES)
        } else if self.engine != Engine::Kv && self.rules != Default::default() {
            "only a KV mount has rules for secrets".to_owned()
        } else if self.authority.is_some() && !self.engine.is_authority() {
            "only a PKI or SSH mount has a key".to_owned()
        } else {
            return self.rules.check();
        };
        Err(Refusal::new(ErrorCode::InvalidArgument, problem))
    }
}

impl Area for MountCommand {
    fn properties(&self) -> Properties {
        let change =
            |name, access| row(name, Path::Ordered, About::Mount, Effect::Restricts(Enforcers::Readers), access);
        match self.changes() {
            Some((_, Engine::Kv)) => change("change kv mount", Access::DataRoles(&[], &[DataRole::SecretAdmin])),
            Some((_, Engine::Transit)) => change("change transit mount", Access::Roles(&[Role::KeyAdmin])),
            Some((_, Engine::Pki | Engine::Ssh)) => change("change authority mount", Access::Roles(&[Role::KeyAdmin])),
            Some((_, Engine::Database)) => {
                change("change database mount", Access::DataRoles(&[], &[DataRole::SecretAdmin]))
            }
            None => row("list mounts", Path::Read, About::Cluster, Effect::Neutral, Access::Always),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::Put { mount, .. } => mount.check(),
            Self::Remove(path, engine) => Mount::new(path.clone(), *engine).check(),
            Self::List { prefix, after } => super::check::check_page(1, prefix).and(super::check::check_page(1, after)),
        }
    }

    fn describe(&self) -> Description {
        match self {
            Self::Put { mount: Mount { path, engine: Engine::Kv, rules, .. }, .. } => {
                Description::new(format!("mount `{path}`: {}", rules.describe())).naming(path)
            }
            Self::Put { mount: Mount { path, engine, authority: Some(key), .. }, .. } => {
                Description::new(format!("mount `{path}`: its {engine} roles sign with key `{key}`")).naming(path)
            }
            Self::Put { mount, .. } => Description::new(format!("mount `{}`", mount.path)).naming(&mount.path),
            Self::Remove(path, _) => Description::new(format!("remove mount `{path}`")).naming(path),
            Self::List { .. } => Description::default(),
        }
    }

    fn event(&self) -> Option<Kind> {
        None
    }
}
