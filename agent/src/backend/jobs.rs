//! RSA generations, which outlast the call that begins them.
//!
//! The agent remembers nothing of a job. The cluster runs at most one for the name of a key, and every repeat of a call
//! arrives at the same name, so it finds that job at any agent.

use std::collections::BTreeMap;
use std::time::Duration;

use symbolon_client::catalog::EntryChange;
use symbolon_client::{
    Client, Error, KeyOrigin, KeySuite, Name, PlanOptions, RotateOptions, STATE_VERSION_5, millis, now_ms,
};
use symbolon_protocol::error::{ALSO_APPROVALS, ErrorCode, NEEDS_APPROVALS};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::identity::tagged_hash;
use symbolon_protocol::internal::rsa_generation::HIGHEST_THRESHOLD;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::RosterPlan;

use super::cache::changing;
use super::generation::{Generator, Prepared, Template};
use super::key::{Key, is_finished};
use super::lifecycle::enforced;

/// How long one call waits for a job. Three such calls fit into the 60 seconds of the `vault` command, and one into
/// hvac's 30.
const PATIENCE: Duration = Duration::from_secs(15);
/// The label of a key with a version that a call has asked for, and that no call has returned yet.
const AWAITED: &str = "agent.awaited";
/// A call repeats an earlier one only if it comes within this time.
const REPEAT_WINDOW: Duration = Duration::from_hours(1);
/// The keys that [`Generator::name_for`] has names for, for one request.
const NAMES_OF_REQUEST: u32 = 1024;

/// The version that a call has asked for, and when it last did.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Awaited {
    version: KeyVersion,
    asked_ms: u64,
}

impl Awaited {
    /// What the labels of a key say.
    pub(crate) fn of(labels: &BTreeMap<String, String>) -> Option<Self> {
        let (version, asked_ms) = labels.get(AWAITED)?.split_once(' ')?;
        Some(Self { version: KeyVersion::new(version.parse().ok()?)?, asked_ms: asked_ms.parse().ok()? })
    }

    pub(crate) fn is_recent(self) -> bool {
        now_ms().saturating_sub(self.asked_ms) < millis(REPEAT_WINDOW)
    }
}

/// How a call has come by the newest version of an RSA key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rotation {
    /// The call has waited for it.
    Awaited,
    /// It was there already, for an earlier call that could not wait.
    Earlier,
}

/// What the cluster's policies say about an action of the caller.
enum Right {
    Granted,
    WithApprovals,
    Denied(Error),
}

impl Right {
    /// Refuses a caller that may not even propose the action.
    fn check(&self) -> Result<(), Error> {
        match self {
            Self::Granted | Self::WithApprovals => Ok(()),
            Self::Denied(refusal) => Err(refusal.clone()),
        }
    }
}

impl Generator {
    /// Whether the cluster's state version has RSA generation.
    pub(crate) async fn generates_rsa(&self) -> Result<bool, Error> {
        Ok(self.client.state_version().await? >= STATE_VERSION_5)
    }

    /// Why this cluster cannot generate an RSA key with the agent's settings, even with every node up.
    pub(crate) async fn rsa_obstacle(&self, name: &Name) -> Result<Option<String>, Error> {
        if !self.generates_rsa().await? {
            return Ok(Some("RSA keys are generated after `symbolon cluster upgrade --to 5`".to_owned()));
        }
        match self.plan_rsa(name).await {
            Err(error) if error.code() == ErrorCode::InvalidArgument => Ok(Some(error.message().to_owned())),
            plan => plan.map(|_| None),
        }
    }

    pub(super) async fn plan_rsa(&self, name: &Name) -> Result<RosterPlan, Error> {
        let plan = self.client.plan_rsa(name, &self.plan_options()).await;
        plan.map_err(|error| advise(error, "the agent takes it from `threshold` in `[new_keys]`"))
    }

    /// Queues the job of a new RSA key, and returns the key as it is then.
    pub(crate) async fn begin(&self, name: &Name, template: Template) -> Result<Key, Error> {
        let plan = self.plan_rsa(name).await?;
        let Prepared { client, new, options, note } = self.prepare(plan, template).await?;
        let begun = changing(client.begin_rsa_key(name, new, options)).await?;
        tracing::info!(request = %begun.request_id, "generating RSA key `{name}`, {note}");
        self.shown(name).await.map_err(|error| error.after_commit(begun.request_id))
    }

    /// Like [`Generator::begin`], but returns a key that has the name already. An unfinished one must match the
    /// template.
    pub(crate) async fn join(&self, name: &Name, template: Template) -> Result<Key, Error> {
        if let Some(key) = self.find(name, &template).await? {
            return Ok(key);
        }
        match self.begin(name, template.clone()).await {
            Err(taken) if taken.code() == ErrorCode::AlreadyExists => self.find(name, &template).await?.ok_or(taken),
            begun => begun,
        }
    }

    /// Queues the job of a new version, and returns its number.
    pub(crate) async fn begin_rotation(&self, key: &Key) -> Result<KeyVersion, Error> {
        let plan = self.client.plan_rotation(key, &PlanOptions::default()).await?;
        let begun = changing(self.client.begin_rsa_rotation(key.name(), plan, RotateOptions::default())).await;
        let begun =
            begun.map_err(|error| advise(error, "`symbolon key rotate --threshold` rotates with another threshold"))?;
        tracing::info!(request = %begun.request_id, "generating version {} of RSA key `{}`", begun.version, key.name());
        Ok(begun.version)
    }

    /// Rotates an RSA key, unless this call repeats one that has. It fails as [`Generator::finish`] does.
    pub(crate) async fn rotate_once(&self, name: &Name) -> Result<(Key, Rotation), Error> {
        let key = self.shown(name).await?;
        // Only a call that begins a job is checked by the cluster, which may then ask for approvals.
        let (rotation, labels) = tokio::try_join!(self.right("rotate key", name), self.right("set key policy", name))?;
        // A caller that cannot change labels at once leaves no mark, and takes none. Its late repeat rotates again.
        let may_mark = matches!(labels, Right::Granted);
        let is_rotated = key.current != KeyVersion::FIRST && !key.is_imported(key.current);
        let is_owed = |awaited: Awaited| is_rotated && awaited.version == key.current && awaited.is_recent();
        if key.job.is_none() && may_mark && self.awaited(name).await?.is_some_and(is_owed) {
            rotation.check()?;
            enforced(Some(&self.client.confirm_rotation(&key, key.current).await?))?;
            self.hand_over(name).await?;
            return Ok((key, Rotation::Earlier));
        }
        // The mark precedes the job, in case this call is cut off. One that needs approvals begins none by itself.
        let next = key.view.latest().and_then(|latest| latest.number.next());
        let marked = next.filter(|_| key.job.is_none() && may_mark && matches!(rotation, Right::Granted));
        if let Some(version) = marked {
            self.mark(name, version).await?;
        }
        let version = match key.job {
            Some(job) => rotation.check().map(|()| job.version)?,
            None => match self.begin_rotation(&key).await {
                Ok(version) => version,
                Err(error) => match self.shown(name).await?.job {
                    Some(job) if error.code() == ErrorCode::OperationRunning => {
                        rotation.check().map(|()| job.version)?
                    }
                    // The mark would claim the version of whoever rotates next.
                    None if marked.is_some() && !error.may_take_effect() => {
                        return self.hand_over(name).await.and(Err(error));
                    }
                    _ => return Err(error),
                },
            },
        };
        // It has joined a job, or the numbers leave a gap after a restore.
        if may_mark && marked != Some(version) {
            self.mark(name, version).await?;
        }
        let key = self.finish(name, version).await?;
        enforced(Some(&self.client.confirm_rotation(&key, version).await?))?;
        if may_mark {
            self.hand_over(name).await?;
        }
        Ok((key, Rotation::Awaited))
    }

    async fn right(&self, action: &str, name: &Name) -> Result<Right, Error> {
        match self.client.authorise(action, name.as_str()).await {
            Ok(_) => Ok(Right::Granted),
            Err(refusal) if refusal.details().contains_key(NEEDS_APPROVALS) => Ok(Right::WithApprovals),
            // The question is a read, which never has the second factor. A change has it.
            Err(refusal) if refusal.code() == ErrorCode::SecondFactorNeeded && self.client.has_second_factor() => {
                Ok(if refusal.details().contains_key(ALSO_APPROVALS) { Right::WithApprovals } else { Right::Granted })
            }
            Err(refusal) if matches!(refusal.code(), ErrorCode::PermissionDenied | ErrorCode::SecondFactorNeeded) => {
                Ok(Right::Denied(refusal))
            }
            Err(error) => Err(error),
        }
    }

    /// Waits a while for a version. None if its job goes on.
    pub(crate) async fn wait(&self, name: &Name, version: KeyVersion) -> Result<Option<Key>, Error> {
        let client = self.client.with_deadline(PATIENCE.min(self.client.deadline()));
        match changing(client.await_version(name, version)).await {
            Ok(key) => Ok(Key::new(key)),
            // Clients repeat a call after a server's error, which would begin a cancelled job again.
            Err(error) if error.code() == ErrorCode::GenerationFailed => {
                Err(Error::new(ErrorCode::WrongState, error.message()))
            }
            Err(error) if error.code() == ErrorCode::DeadlineExceeded => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Like [`Generator::wait`], but a job that goes on is `operation_running`.
    pub(crate) async fn finish(&self, name: &Name, version: KeyVersion) -> Result<Key, Error> {
        self.wait(name, version).await?.ok_or_else(|| {
            let message = format!(
                "version {version} of RSA key `{name}` is being generated, which can take minutes, or waits for its \
                 backup. The job goes on: repeat this call until it succeeds. `symbolon key wait {name}` shows the \
                 progress"
            );
            Error::new(ErrorCode::OperationRunning, message)
        })
    }

    /// Cancels the job of a key, if it has one. It is refused if that has just finished, or is staged.
    pub(crate) async fn cancel(&self, key: &Key) -> Result<(), Error> {
        let Some(job) = key.job else { return Ok(()) };
        changing(self.client.cancel_generation(key.name(), job.version)).await.map(drop)
    }

    /// The name for the RSA key of a call that names none: `prefix`, and `digits` of a hash of `request`. Each repeat
    /// of the call gets the same name until the key is [handed over](Generator::hand_over), or until `is_spent` says
    /// that it has served. The name of a key that is not [the requester's own](Generator::is_own) is skipped.
    ///
    /// The caller [marks](Generator::mark) the name before it begins a job. Without that mark, a finished key is never
    /// returned.
    pub(crate) async fn name_for(
        &self,
        (prefix, digits): (&str, usize),
        request: &[u8],
        template: &Template,
        is_spent: impl Fn(&Key, Awaited) -> bool + Sync,
    ) -> Result<Name, Error> {
        for number in 0..NAMES_OF_REQUEST {
            let hash = tagged_hash("symbolon/agent-key-name/v1", &[&number.to_be_bytes(), request].concat());
            let name = Name::new(&format!("{prefix}{:.digits$}", hex::encode(hash.as_bytes())));
            let name = name.map_err(|error| Error::new(ErrorCode::InvalidArgument, error.to_string()))?;
            let is_free = match Key::fetch_with_job(&self.client, &name).await? {
                None => !is_taken(&self.client, &name).await?,
                Some(key) if key.has_failed() => true,
                Some(key) => {
                    let is_owed = |awaited| key.is_enabled() && !is_spent(&key, awaited);
                    (key.is_unfinished() || self.awaited(&name).await?.is_some_and(is_owed))
                        && Box::pin(self.is_own(&key, template)).await?
                }
            };
            if is_free {
                return Ok(name);
            }
        }
        let message = format!("{NAMES_OF_REQUEST} RSA keys were generated for this very request: give it another name");
        Err(Error::new(ErrorCode::InvalidArgument, message))
    }

    /// Records that a call is waiting for a version.
    pub(crate) async fn mark(&self, name: &Name, version: KeyVersion) -> Result<(), Error> {
        let change = EntryChange::default().with_label(AWAITED, format!("{version} {}", now_ms()));
        changing(self.client.change_catalog_entry(name, change)).await.map(drop)
    }

    /// Records that no call is waiting any more, so that the next one gets a key of its own.
    pub(crate) async fn hand_over(&self, name: &Name) -> Result<(), Error> {
        let mut change = EntryChange::default();
        change.labels.insert(AWAITED.to_owned(), None);
        changing(self.client.change_catalog_entry(name, change)).await.map(drop)
    }

    async fn awaited(&self, name: &Name) -> Result<Option<Awaited>, Error> {
        let entry = self.client.by_majority().catalog_entry(name).await?;
        Ok(entry.and_then(|entry| Awaited::of(&entry.labels)))
    }

    async fn shown(&self, name: &Name) -> Result<Key, Error> {
        let gone = || Error::new(ErrorCode::WrongState, format!("key `{name}` was withdrawn meanwhile"));
        Key::fetch_with_job(&self.client, name).await?.filter(|key| key.suite() == KeySuite::Rsa).ok_or_else(gone)
    }
}

/// Tells the agent's callers, who have no flags, how to set the lower threshold that a refusal asks for.
fn advise(error: Error, advice: &str) -> Error {
    if !error.details().contains_key(HIGHEST_THRESHOLD) {
        return error;
    }
    Error::new(error.code(), format!("{}; {advice}", error.message()))
}

/// Whether a key that no listener can use has the name, as during an import, or after a revocation during its job.
async fn is_taken(client: &Client, name: &Name) -> Result<bool, Error> {
    match client.peek_key(name).await {
        Ok(key) => {
            // A job may have begun just now.
            let is_job = key.suite() == KeySuite::Rsa && key.view.origin_of(KeyVersion::FIRST) == KeyOrigin::Generated;
            let mut versions = key.view.versions.iter();
            Ok(versions.any(|one| is_finished(one) || (one.state == KeyState::Pending && !is_job)))
        }
        Err(error) if error.code() == ErrorCode::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}
