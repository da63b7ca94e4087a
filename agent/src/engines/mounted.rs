//! What every call of an engine works with.

use symbolon_client::mounts::Mount;

use super::error::{Error, Result};
use super::lifetimes::lifetimes;
use super::state::Engines;
use crate::backend::{Age, Backend, Writes};
use crate::base::fields::Fields;

/// A call in a mount.
pub(crate) struct Mounted<'a> {
    /// The caller's access to the cluster.
    pub(crate) caller: &'a Backend,
    /// The call's parameters.
    pub(crate) fields: &'a Fields,
    pub(crate) engines: &'a Engines,
    pub(crate) mount: Mount,
    /// What the policies of a delegated session leave it of this call.
    pub(crate) delegated: Option<Writes>,
}

impl<'a> Mounted<'a> {
    pub(crate) async fn new(
        engines: &'a Engines,
        caller: &'a Backend,
        fields: &'a Fields,
        mount: &str,
    ) -> Result<Self> {
        Ok(Self { caller, fields, engines, mount: engines.mount(mount, Age::Recent).await?, delegated: None })
    }

    /// This call, with the mount as it is now.
    pub(crate) async fn refreshed(&self) -> Result<Self> {
        Ok(Self { mount: self.engines.mount(self.mount.path.as_str(), Age::Fresh).await?, ..*self })
    }

    /// Checks that the caller may create what it writes, or update it.
    pub(super) fn check_write(&self, exists: bool) -> Result<()> {
        Ok(self.delegated.map_or(Ok(()), |writes| writes.check(exists))?)
    }

    /// A lifetime in seconds and its upper limit: as asked or else by default, within the maximum. A role's zeros mean
    /// the mount's values.
    pub(super) fn lifetime(&self, asked: Option<u64>, (default, max): (u64, u64)) -> (u64, u64) {
        let [mount_default, mount_max] = lifetimes(&self.mount);
        let max = if max == 0 { mount_max } else { max };
        (asked.unwrap_or(if default == 0 { mount_default } else { default }).min(max), max)
    }

    /// The seconds in a parameter.
    pub(super) fn seconds(&self, name: &str) -> Result<Option<u64>> {
        Ok(self.fields.duration(name)?.map(|duration| duration.as_secs()))
    }

    /// A parameter that is not empty.
    pub(super) fn text(&self, name: &str) -> Result<Option<&'a str>> {
        Ok(self.fields.text(name)?.map(str::trim).filter(|text| !text.is_empty()))
    }

    pub(super) fn required(&self, name: &str) -> Result<&'a str> {
        self.text(name)?.ok_or_else(|| Error::bad(format!("missing {name}")))
    }
}
