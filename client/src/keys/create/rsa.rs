//! Generates RSA keys. That takes seconds to minutes, so it is a job that outlives the call which began it
//! (`docs/spec/rsa-generation.md`).

use std::time::{Duration, Instant};

use futures::future::select_ok;
use symbolon_protocol::backup::ATTRIBUTE as BACKUP_ATTRIBUTE;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{KeyId, KeyVersion, Name, NodeId, RequestId, Threshold};
use symbolon_protocol::internal::rsa_generation::{GenerationStatus, RsaGeneration, RsaProgress};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, KeyCommand, RosterPlan, VersionSelector};
use symbolon_protocol::state::records::Trigger;
use symbolon_protocol::state::view::VersionView;
use symbolon_protocol::suite::{KeySuite, RsaSize};
use symbolon_rpc::v1;
use tokio::time::{sleep, timeout};

use crate::base::STATE_VERSION_5;
use crate::base::error::Error;
use crate::keys::create::generation::{CreateOptions, Created, NewKey, RotateOptions};
use crate::keys::create::roster::PlanOptions;
use crate::keys::lifecycle::deletion;
use crate::keys::shares::reshare::awaited;
use crate::transport::barrier::{Enforcement, check_activation};
use crate::transport::call::request::Prepared;
use crate::transport::client::Client;
use crate::transport::link::rpc::Query;
use crate::trust::{Trust, VerifiedKey, bad, read};

/// How long the generators may take to say how far they are.
const PROGRESS_DEADLINE: Duration = Duration::from_secs(2);
/// How long after a version got its shares a caller waits for the rest of the roster to get theirs, in milliseconds.
const HEALING_MS: u64 = 20_000;
const HEALING_INTERVAL: Duration = Duration::from_millis(200);
/// The pause before a barrier that is still open is asked for again.
const BARRIER_INTERVAL: Duration = Duration::from_secs(1);
const EVERY_NODE_HINT: &str =
    "an RSA key is generated only while its whole roster is up: bring the nodes back, or name others with --roster";

/// A version of an RSA key whose generation is queued or running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingVersion {
    /// The key's id.
    pub key: KeyId,
    /// The version that is being made.
    pub version: KeyVersion,
    /// The id of the request that asked for it.
    pub request_id: RequestId,
}

/// # Generating RSA keys
impl Client {
    /// Like [`Client::plan`], for an RSA key. Its default threshold is the highest at which the roster can generate
    /// one: 2 for three or four nodes, 3 for five or six, and 4 for more.
    ///
    /// # Errors
    /// As [`Client::plan`]; `invalid_argument` for a roster of fewer than 2t-1 nodes, or a threshold above 4.
    pub async fn plan_rsa(&self, name: &Name, options: &PlanOptions) -> Result<RosterPlan, Error> {
        fit_for_rsa(self.plan(name, options).await?, options)
    }

    /// Creates an RSA key, and returns once its generation is queued. [`Client::await_version`] waits for the rest.
    ///
    /// # Errors
    /// As [`Client::create_key`] and [`Client::plan_rsa`]; `already_exists` also while that key is being generated;
    /// `too_large` if this client has its share of the queue; `unsupported` below state version 5.
    pub async fn begin_rsa_key(
        &self,
        name: &Name,
        key: NewKey,
        options: CreateOptions,
    ) -> Result<PendingVersion, Error> {
        refuse_other_options(options.allow_degraded, options.asks_post_quantum())?;
        self.check_generates_rsa(&key.plan).await?;
        let CreateOptions { deletion: rules, no_backup, parent, rsa_size, .. } = options;
        let size = rsa_size.unwrap_or_default();
        let command = KeyCommand::CreateRsa { size, rules, no_backup, parent, action: key.into_action(name) };
        let (prepared, id) = self.prepare_creation(command.into())?;
        match self.queue(prepared, id, name).await {
            Err(error) if error.code() == ErrorCode::AlreadyExists => Err(self.suggest_undelete(name, error).await),
            queued => queued,
        }
    }

    /// Rotates an RSA key, and returns once the generation of the new version is queued. The current version signs
    /// until then. [`Client::await_version`] and [`Client::confirm_rotation`] wait for the rest.
    ///
    /// # Errors
    /// As [`Client::rotate_key`] and [`Client::begin_rsa_key`]; `operation_running` while a version is being generated.
    pub async fn begin_rsa_rotation(
        &self,
        name: &Name,
        plan: RosterPlan,
        options: RotateOptions,
    ) -> Result<PendingVersion, Error> {
        self.begin_rotation_of(&self.show_key(name).await?, plan, options).await
    }

    pub(super) async fn begin_rotation_of(
        &self,
        key: &VerifiedKey,
        plan: RosterPlan,
        options: RotateOptions,
    ) -> Result<PendingVersion, Error> {
        check_has_size(key.suite())?;
        refuse_other_options(options.allow_degraded, options.asks_post_quantum())?;
        deletion::check_rotatable(&key.view)?;
        self.check_generates_rsa(&plan).await?;
        let id = Trust::certified_id(key)?;
        let action = Action::RotateKey { plan, expires_ms: options.expires_ms };
        let command = KeyCommand::RotateRsa { size: next_size(key, options), action };
        self.queue(self.prepare_for(command, id, VersionSelector::Active)?, id, &key.view.name).await
    }

    /// The version of an RSA key that is being generated, with its job. A majority of the voters confirms the size, the
    /// threshold and the holders. The rest is one node's word, and there is progress only if a generator answers.
    ///
    /// # Errors
    /// As [`Client::show_key`].
    pub async fn pending_rsa_version(&self, name: &Name) -> Result<Option<(KeyVersion, RsaGeneration)>, Error> {
        self.rsa_job_of(&self.peek_key(name).await?).await
    }

    /// [`Client::pending_rsa_version`] for a key that was just read.
    #[doc(hidden)] // shared with the command line
    pub async fn rsa_job_of(&self, key: &VerifiedKey) -> Result<Option<(KeyVersion, RsaGeneration)>, Error> {
        let Some(version) = key.view.latest().filter(|latest| awaits_first_rsa_shares(key, latest)) else {
            return Ok(None);
        };
        if self.state_version_at_least_2().await? < STATE_VERSION_5 {
            return Ok(None);
        }
        let request = self.prepare_show(key.view.id, version.number)?;
        let terms = |status| running(status).map(|job| (job.size, job.threshold, job.generators, job.awaited));
        let status = self.query_majority_on("generation", request.clone(), terms).await?;
        let Some(mut job) = running(status) else { return Ok(None) };
        if job.progress.is_none() && job.ahead.is_empty() {
            job.progress = self.ask_generators(&job.generators, &request).await;
        }
        Ok(Some((version.number, job)))
    }

    /// The newest version of a key that was just read, and its size, if that version is pending and comes from an RSA
    /// generation. Unlike [`Client::rsa_job_of`], this covers a version that waits for its backup.
    #[doc(hidden)] // shared with the command line and the agent
    pub async fn pending_rsa_size(&self, key: &VerifiedKey) -> Result<Option<(KeyVersion, RsaSize)>, Error> {
        let Some(version) = key.view.latest().filter(|latest| latest.state == KeyState::Pending) else {
            return Ok(None);
        };
        if key.suite() != KeySuite::Rsa || self.state_version_at_least_2().await? < STATE_VERSION_5 {
            return Ok(None);
        }
        let request = self.prepare_show(key.view.id, version.number)?;
        let status = self.query_majority_on("generation", request, pending_size).await?;
        Ok(pending_size(status).map(|size| (version.number, size)))
    }

    /// Waits until a version is certified and in use, at most until this handle's deadline. If the roster has more
    /// nodes than generated the version, it also waits briefly for their shares.
    ///
    /// # Errors
    /// `deadline_exceeded` while the generation goes on, `generation_failed` if it failed or was cancelled,
    /// `approval_needed` if the version waits for a backup that needs approval, and as [`Client::show_version`].
    pub async fn await_version(&self, name: &Name, version: KeyVersion) -> Result<VerifiedKey, Error> {
        let started = Instant::now();
        let key = self.peek_key(name).await?;
        if key.view.version(version).is_none() {
            return Err(Error::new(ErrorCode::NotFound, format!("key `{name}` has no version {version}")));
        }
        self.await_in_use(name, (key.view.id, version), Some(key), (None, started)).await
    }

    /// Waits until the holders have stopped signing with the versions that `version` replaced, and tells how far that
    /// is certain. `key` must have the certificate of `version`, as after [`Client::await_version`].
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read; `invalid_argument` below state version 5.
    pub async fn confirm_rotation(&self, key: &VerifiedKey, version: KeyVersion) -> Result<Enforcement, Error> {
        let error = match self.barrier_of_activation(key, version).await {
            Err(error) => error,
            done => return done,
        };
        // Nodes report on the newest epoch, and a healing or a refresh may have followed the one that `key` has.
        let later = self.show_key(&key.view.name).await?;
        let epoch = |key: &VerifiedKey| key.any_certified(version).map(|certified| certified.core.epoch);
        if later.view.id != key.view.id || epoch(&later) <= epoch(key) {
            return Err(error);
        }
        self.barrier_of_activation(&later, version).await
    }

    async fn barrier_of_activation(&self, key: &VerifiedKey, version: KeyVersion) -> Result<Enforcement, Error> {
        key.demand(version)?;
        let started = Instant::now();
        let check = |reply: v1::QueryReply| {
            let GenerationStatus::Activated(report, vouchers) = read("generation", &reply.answer)? else {
                return Err(Refusal::new(
                    ErrorCode::NotFresh,
                    format!("this node has not activated version {version}"),
                ));
            };
            check_activation(self.trust(), key, version, (report, &vouchers))
        };
        let ask = async |client: Self| {
            let request = client.prepare_show(key.view.id, version)?;
            Ok::<_, Error>(client.read_one(Query::of, request, check).await?.for_check())
        };
        let mut enforcement = ask(self.twin()).await?;
        // Each time at another node, in case one falsely claims that the barrier is open.
        for next in self.link_order().into_iter().cycle().skip(1) {
            let left = self.deadline().saturating_sub(started.elapsed() + BARRIER_INTERVAL);
            if !enforcement.is_open() || left < BARRIER_INTERVAL {
                break;
            }
            sleep(BARRIER_INTERVAL).await;
            enforcement = ask(self.starting_at(next).with_deadline(left)).await.unwrap_or(enforcement);
        }
        Ok(enforcement)
    }

    /// Cancels the generation of an RSA version, which then counts as failed. That frees the name of a new key. It
    /// needs the right `revoke key`.
    ///
    /// # Errors
    /// `wrong_state` if the version is not being generated, and the [general errors](Client#the-error-table) of a
    /// change.
    pub async fn cancel_generation(&self, name: &Name, version: KeyVersion) -> Result<(), Error> {
        let id = self.peek_key(name).await?.view.id;
        let request = self.prepare_for(KeyCommand::CancelGeneration(version), id, VersionSelector::All)?;
        self.commit(request, Some(id), None).await?;
        self.key_cache().remove(name);
        Ok(())
    }

    /// The first version of a key, if it is being generated as these arguments ask. A caller that was cut off waits
    /// for that, and does not ask again. The expiry of the first call stands.
    ///
    /// # Errors
    /// `already_exists` if it is being generated on other terms.
    #[doc(hidden)] // shared with the command line
    pub async fn resumable_rsa_key(
        &self,
        name: &Name,
        asked: &NewKey,
        options: CreateOptions,
    ) -> Result<Option<KeyVersion>, Error> {
        refuse_other_options(options.allow_degraded, options.asks_post_quantum())?;
        let key = match self.peek_key(name).await {
            Ok(key) if key.view.current.is_none() => key,
            // A client may be allowed to create keys that it cannot see.
            Err(error) if !matches!(error.code(), ErrorCode::NotFound | ErrorCode::PermissionDenied) => {
                return Err(error);
            }
            Ok(_) | Err(_) => return Ok(None),
        };
        let size = options.rsa_size.unwrap_or_default();
        let Some(version) = self.resumable(&key, size, (&asked.plan, asked.expires_ms)).await? else { return Ok(None) };
        let is_included = self.backups_of(name).await?.keys.iter().any(|key| key.inclusion.from_ms.is_some());
        let has_backups_as_asked =
            if is_included { !options.no_backup } else { !self.context().contains_key(BACKUP_ATTRIBUTE) };
        let is_same = has_backups_as_asked
            && (&key.view.tags, &key.view.policy) == (&asked.tags, &asked.policy)
            && self.deletion_status(&key).await?.rules == options.deletion;
        if is_same { Ok(Some(version)) } else { Err(on_other_terms(&key, "with other tags or rules")) }
    }

    /// As [`Client::resumable_rsa_key`], for the next version of a key that was just read.
    ///
    /// # Errors
    /// `operation_running` if it is being generated on other terms.
    #[doc(hidden)] // shared with the command line
    pub async fn resumable_rsa_rotation(
        &self,
        key: &VerifiedKey,
        plan: &RosterPlan,
        options: RotateOptions,
    ) -> Result<Option<KeyVersion>, Error> {
        refuse_other_options(options.allow_degraded, options.asks_post_quantum())?;
        self.resumable(key, next_size(key, options), (plan, options.expires_ms)).await
    }

    async fn resumable(
        &self,
        key: &VerifiedKey,
        size: RsaSize,
        (plan, expires_ms): (&RosterPlan, Option<u64>),
    ) -> Result<Option<KeyVersion>, Error> {
        let Some((number, job)) = self.rsa_job_of(key).await? else { return Ok(None) };
        let expires = key.view.version(number).is_some_and(|version| version.expires_ms.is_some());
        let is_planned = |node: &NodeId| plan.roster.contains(node) || plan.spares.contains(node);
        let holders = [job.generators.as_slice(), &job.awaited].concat();
        let has_holders = holders.len() == plan.roster.len() && holders.iter().all(is_planned);
        let difference = if job.size != size {
            format!("with {} bits", job.size)
        } else if job.threshold != plan.threshold || !has_holders {
            "with another threshold or roster".to_owned()
        } else if expires != expires_ms.is_some() {
            "with another expiry".to_owned()
        } else {
            return Ok(Some(number));
        };
        Err(on_other_terms(key, &difference))
    }

    /// Waits for a version that this call has asked for and, after a rotation, for its barrier.
    pub(super) async fn finish_rsa(
        &self,
        name: &Name,
        PendingVersion { key, version, request_id }: PendingVersion,
        started: Instant,
    ) -> Result<Created, Error> {
        let key = self.await_in_use(name, (key, version), None, (Some(request_id), started)).await?;
        let enforcement = match version {
            KeyVersion::FIRST => None,
            _ => Some(self.confirm_rotation(&key, version).await.map_err(|error| error.after_commit(request_id))?),
        };
        Ok(Created { key, version, request_id, enforcement })
    }

    async fn await_in_use(
        &self,
        name: &Name,
        (id, version): (KeyId, KeyVersion),
        seen: Option<VerifiedKey>,
        (request, started): (Option<RequestId>, Instant),
    ) -> Result<VerifiedKey, Error> {
        let mut key = tokio::select! {
            certified = Box::pin(self.await_certified(name, (id, version), seen, (request, started))) => certified?,
            Some(blocked) = Box::pin(self.await_blocked_backup(name, id)) => {
                return Err(request.into_iter().fold(blocked, Error::of_request));
            }
        };
        self.key_cache().remove(name);
        let healing = async {
            while is_about_to_heal(&key, version) {
                sleep(HEALING_INTERVAL).await;
                match self.peek_settled(name).await {
                    Ok(later) if later.view.id == id && later.any_certified(version).is_some() => key = later,
                    Ok(_) | Err(_) => {}
                }
            }
        };
        // The version works without the others, and the caller sees who is still awaited.
        let spent = if self.outlasts_generations() { Duration::ZERO } else { started.elapsed() };
        let _ = timeout(self.deadline().saturating_sub(spent), Box::pin(healing)).await;
        Ok(key)
    }

    async fn check_generates_rsa(&self, plan: &RosterPlan) -> Result<(), Error> {
        if self.state_version_at_least_2().await? >= STATE_VERSION_5 {
            return check_shape(plan);
        }
        let message = format!("generating an RSA key needs state version {STATE_VERSION_5}");
        let hint = format!(
            "install this release on every node, and run `symbolon cluster upgrade --to {STATE_VERSION_5}`; until \
             then, an RSA key or version can be imported"
        );
        Err(Error::new(ErrorCode::Unsupported, message).with_hint(hint))
    }

    async fn queue(&self, request: Prepared, key: KeyId, name: &Name) -> Result<PendingVersion, Error> {
        let request_id = request.id;
        let outcome = match self.commit(request, Some(key), None).await {
            Ok(committed) => committed.outcome,
            Err(error) if error.code() == ErrorCode::RosterUnreachable => return Err(error.with_hint(EVERY_NODE_HINT)),
            Err(error) => return Err(self.explain_staged(name, error).await),
        };
        self.key_cache().remove(name);
        match outcome {
            Outcome::Generating { version, .. } => Ok(PendingVersion { key, version, request_id }),
            _ => Err(Error::from(bad("answers with an outcome that is not a generation")).of_request(request_id)),
        }
    }

    fn prepare_show(&self, key: KeyId, version: KeyVersion) -> Result<Prepared, Error> {
        self.prepare_for(KeyCommand::ShowGeneration(version), key, VersionSelector::All)
    }

    /// The progress according to the first generator that reports any.
    async fn ask_generators(&self, generators: &[NodeId], request: &Prepared) -> Option<RsaProgress> {
        let client = self.with_deadline(self.deadline().min(PROGRESS_DEADLINE));
        let members = self.members();
        let ask = async |node: &Name| {
            let answer = client.query_node::<GenerationStatus>(node, "generation", request.clone(), Vec::new()).await;
            answer.ok().and_then(|answer| running(answer.for_display())?.progress).ok_or(())
        };
        let known = members.members.iter().filter(|(node, _)| generators.contains(node));
        let questions = Vec::from_iter(known.map(|(_, member)| Box::pin(ask(&member.name))));
        if questions.is_empty() {
            return None;
        }
        select_ok(questions).await.ok().map(|(progress, _)| progress)
    }
}

/// Gives a plan the default threshold of an RSA key, unless the options set one, and checks that it can generate.
#[doc(hidden)] // shared with the command line
pub fn fit_for_rsa(mut plan: RosterPlan, options: &PlanOptions) -> Result<RosterPlan, Error> {
    let nodes = plan.roster.len();
    if options.threshold.is_none() && options.quorum.is_none() {
        let highest = nodes.div_ceil(2).min(RsaSize::MAX_THRESHOLD);
        plan.threshold = Threshold::new(highest, nodes).unwrap_or(plan.threshold);
    }
    check_shape(&plan).map(|()| plan)
}

/// Whether a version of an RSA key is being generated or imported.
pub(super) fn awaits_first_rsa_shares(key: &VerifiedKey, version: &VersionView) -> bool {
    key.suite() == KeySuite::Rsa && version.running.as_ref().is_some_and(|running| running.trigger == Trigger::Generate)
}

fn running(status: GenerationStatus) -> Option<RsaGeneration> {
    if let GenerationStatus::Running(job) = status { Some(job) } else { None }
}

#[expect(clippy::needless_pass_by_value, reason = "the form of a projection in a read by majority")]
fn pending_size(status: GenerationStatus) -> Option<RsaSize> {
    match status {
        GenerationStatus::Running(RsaGeneration { size, .. }) | GenerationStatus::Staged(size) => Some(size),
        GenerationStatus::Activated(..) | GenerationStatus::Other => None,
    }
}

/// Refuses a size for a key of any suite but RSA.
pub(super) fn check_has_size(suite: KeySuite) -> Result<(), Error> {
    if suite == KeySuite::Rsa {
        return Ok(());
    }
    let message = format!("only an RSA key has a size, and this key has suite {suite}");
    Err(Error::new(ErrorCode::InvalidArgument, message).with_hint("leave --bits out"))
}

fn check_shape(plan: &RosterPlan) -> Result<(), Error> {
    let hint = "2t-1 nodes generate an RSA key with --threshold t, which is at most 4";
    RsaSize::check_shape(plan.threshold, plan.roster.len()).map_err(|refusal| Error::from(refusal).with_hint(hint))
}

fn refuse_other_options(allow_degraded: bool, post_quantum: bool) -> Result<(), Error> {
    let (message, hint) = if allow_degraded {
        ("an RSA key is never generated degraded", "bring every node back, or name 2t-1 that are up with --roster")
    } else if post_quantum {
        ("an RSA key cannot be post-quantum", "leave --post-quantum out, or use the suite ed25519-mldsa65")
    } else {
        return Ok(());
    };
    Err(Error::new(ErrorCode::InvalidArgument, message).with_hint(hint))
}

/// The size of a key's next version: as asked for, or else the smallest that is no weaker than the current one.
fn next_size(key: &VerifiedKey, options: RotateOptions) -> RsaSize {
    let current = key.any_current().and_then(|current| current.public_key.rsa_bits());
    options.rsa_size.or(current.map(RsaSize::at_least)).unwrap_or_default()
}

fn on_other_terms(key: &VerifiedKey, difference: &str) -> Error {
    let name = &key.view.name;
    let code = if key.view.current.is_none() { ErrorCode::AlreadyExists } else { ErrorCode::OperationRunning };
    Error::new(code, format!("a version of key `{name}` is being generated already, {difference}"))
        .with_hint(format!("`symbolon key wait {name}` waits for it, and `symbolon key cancel {name}` cancels it"))
}

/// Whether a version got its shares just now, and some of its roster are yet to get theirs.
fn is_about_to_heal(key: &VerifiedKey, number: KeyVersion) -> bool {
    let Some(version) = key.view.version(number) else { return false };
    let is_recent = version.shares.as_ref().is_some_and(|it| key.time_ms.saturating_sub(it.committed_ms) < HEALING_MS);
    is_recent && !(awaited(version).is_empty() && key.is_settled(number))
}
