//! Creates and rotates keys, and waits until the new version is certified.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::id::{KeyId, KeyVersion, Name, NodeId, RequestId};
use symbolon_protocol::internal::ml_dsa;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::membership::Membership;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::request::{
    Action, Command, DeletionRules, KeyCeremony, KeyCommand, KeyPolicy, QuantumThreshold, RosterPlan, Suite,
    VersionSelector,
};
use symbolon_protocol::state::view::VersionView;
use symbolon_protocol::suite::{KeySuite, RsaSize};
use symbolon_protocol::{kind, limits, payload};
use symbolon_rpc::convert;

use crate::base::error::Error;
use crate::keys::create::roster::{self, PlanOptions};
use crate::keys::create::rsa::{awaits_first_rsa_shares, check_has_size};
use crate::keys::lifecycle::deletion;
use crate::keys::shares::failures::{faults, suggest_degraded};
use crate::keys::shares::reshare::awaited;
use crate::transport::barrier::Enforcement;
use crate::transport::call::commit::Committed;
use crate::transport::call::request::Prepared;
use crate::transport::client::Client;
use crate::trust::{Trust, VerifiedKey};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The parameters of a new key.
#[derive(Debug, Clone)]
pub struct NewKey {
    /// Who holds the key's shares ([`Client::plan`]).
    pub plan: RosterPlan,
    /// The key's tags.
    pub tags: BTreeMap<String, String>,
    /// When the key expires, milliseconds since 1970.
    pub expires_ms: Option<u64>,
    /// The key's rules.
    pub policy: KeyPolicy,
    /// The ceremony in which it is created ([`Client::plan_ceremony`]).
    pub ceremony: Option<KeyCeremony>,
}

impl NewKey {
    /// A key without tags or expiry, and with [`KeyPolicy::for_new_key`]: shares are refreshed every 30 days. To turn
    /// that off, set `policy.refresh_every_ms` to `None`.
    #[must_use]
    pub fn new(plan: RosterPlan) -> Self {
        Self { plan, tags: BTreeMap::new(), expires_ms: None, policy: KeyPolicy::for_new_key(), ceremony: None }
    }

    /// Like [`NewKey::new`], for a key of this suite. An ML-DSA key gets no refresh interval.
    #[must_use]
    pub fn for_suite(plan: RosterPlan, suite: KeySuite) -> Self {
        Self { policy: KeyPolicy::for_new_key().preset_for(suite), ..Self::new(plan) }
    }

    pub(super) fn into_action(self, name: &Name) -> Action {
        let Self { plan, tags, expires_ms, policy, ceremony } = self;
        Action::CreateKey { name: name.clone(), suite: Suite::Ed25519, plan, tags, expires_ms, policy, ceremony }
    }
}

/// Further options of [`Client::create_key_with`].
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct CreateOptions {
    /// The key's deletion rules. Any but the default need state version 3.
    pub deletion: DeletionRules,
    /// Whether nodes of the roster that cannot be reached get their shares later, as in [`Client::create_key_degraded`].
    pub allow_degraded: bool,
    /// Whether the key is excluded from backups, whatever the cluster's settings. Needs state version 3.
    pub no_backup: bool,
    /// Whether every version resists a quantum computer, whatever the cluster's settings. Needs the purpose `encrypt` or `derive`, and
    /// state version 3.
    pub post_quantum: bool,
    /// How many holders an attacker who breaks the curve must need. It implies `post_quantum`, and needs state version
    /// 5. By default it is 1, and in a strict cluster [`QuantumThreshold::Auto`]. This is a preview.
    pub quantum_threshold: Option<QuantumThreshold>,
    /// The size of an RSA key; by default 3072 bits. A key of another suite has none.
    pub rsa_size: Option<RsaSize>,
    /// The key that the agent's new key succeeds or accompanies, and whose access it gets. Needs state version 3.
    #[doc(hidden)]
    pub parent: Option<KeyId>,
}

/// Options of [`Client::rotate_key_with`].
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct RotateOptions {
    /// When the new version expires, milliseconds since 1970.
    pub expires_ms: Option<u64>,
    /// As [`CreateOptions::allow_degraded`].
    pub allow_degraded: bool,
    /// As [`CreateOptions::post_quantum`], for the new version and every later one.
    pub post_quantum: bool,
    /// As [`CreateOptions::quantum_threshold`], for the new version and every later one. By default it is not lowered.
    pub quantum_threshold: Option<QuantumThreshold>,
    /// The size of an RSA key's new version; by default the smallest that is no weaker than the current version.
    pub rsa_size: Option<RsaSize>,
}

impl CreateOptions {
    pub(crate) const fn asks_post_quantum(&self) -> bool {
        self.post_quantum || self.quantum_threshold.is_some()
    }
}

impl RotateOptions {
    pub(crate) const fn asks_post_quantum(&self) -> bool {
        self.post_quantum || self.quantum_threshold.is_some()
    }
}

/// What kind of key to make: a [`KeyPurpose`], or the [`KeySuite`] of a signing key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyKind(kind::KeyKind);

impl From<KeyPurpose> for KeyKind {
    fn from(purpose: KeyPurpose) -> Self {
        Self(purpose.into())
    }
}

impl From<KeySuite> for KeyKind {
    fn from(suite: KeySuite) -> Self {
        Self(suite.into())
    }
}

impl From<kind::KeyKind> for KeyKind {
    fn from(kind: kind::KeyKind) -> Self {
        Self(kind)
    }
}

impl KeyKind {
    /// The kind of a key with this purpose. `suite` applies only to a signing key.
    #[must_use]
    pub fn new(purpose: KeyPurpose, suite: KeySuite) -> Self {
        if purpose.protects_data() { purpose.into() } else { suite.into() }
    }
}

/// The result of creating or rotating a key.
#[derive(Debug, Clone)]
pub struct Created {
    /// The key; the version is certified.
    pub key: VerifiedKey,
    /// The version that was made.
    pub version: KeyVersion,
    /// The id of the request.
    pub request_id: RequestId,
    /// For a rotation: whether every holder has stopped using the previous version.
    pub enforcement: Option<Enforcement>,
}

/// The nodes that a new key version may have as holders.
pub(crate) struct Candidates {
    pub(crate) membership: Arc<Membership>,
    /// The nodes to prefer. Empty if the caller names the roster.
    pub(crate) reachable: BTreeSet<NodeId>,
}

/// # Creating and rotating keys
impl Client {
    /// Plans the holders of a new key: as the options say, and otherwise from the members that are reachable.
    ///
    /// # Errors
    /// `invalid_argument` when the options do not fit the cluster, and the [general errors](Client#the-error-table) of
    /// a read.
    pub async fn plan(&self, name: &Name, options: &PlanOptions) -> Result<RosterPlan, Error> {
        let Candidates { membership, reachable } = self.candidates(options).await?;
        Ok(roster::plan(name, &membership.members, options, &reachable)?)
    }

    /// Like [`Client::plan`], for a key of any suite. RSA is as in [`Client::plan_rsa`]. ML-DSA is shared 3 of 5 by
    /// default, or 2 of 3 in a cluster of fewer than five nodes.
    ///
    /// # Errors
    /// As [`Client::plan`], and `invalid_argument` for a shape that the suite cannot have.
    pub async fn plan_for(&self, name: &Name, suite: KeySuite, options: &PlanOptions) -> Result<RosterPlan, Error> {
        if suite == KeySuite::Rsa {
            return self.plan_rsa(name, options).await;
        }
        let Candidates { membership, reachable } = self.candidates(options).await?;
        let options = options.for_suite(suite, membership.members.len());
        let plan = roster::plan(name, &membership.members, &options, &reachable)?;
        if suite.is_ml_dsa() {
            ml_dsa::check_shape(plan.threshold, plan.roster.len())?;
        }
        Ok(plan)
    }

    /// Plans the holders of a new version: those of the previous version, unless the options say otherwise.
    ///
    /// # Errors
    /// As [`Client::plan`].
    pub async fn plan_rotation(&self, key: &VerifiedKey, options: &PlanOptions) -> Result<RosterPlan, Error> {
        let view = &key.view;
        let Some(before) = view.current.and_then(|current| view.version(current)).or(view.latest()) else {
            return Err(Error::new(ErrorCode::WrongState, format!("key `{}` has no version", view.name)));
        };
        // Roster and threshold are copied only from what the holders certified.
        if key.any_certified(before.number).is_none() && options.roster.is_empty() {
            Trust::certified_id(key)?;
            let message = format!("version {} of key `{}` is not certified: name the roster", before.number, view.name);
            return Err(Error::new(ErrorCode::WrongState, message));
        }
        let awaited = awaited(before);
        let before = self.holders_now(key, before).await?;
        let Candidates { membership, reachable } = self.candidates(options).await?;
        let members = &membership.members;
        let mut plan = roster::plan_like(&before, &view.name, members, options, &reachable)?;
        // The new version awaits a node only if it is among the spares, of which a large cluster has too many.
        if plan.spares.len() == limits::SPARES {
            let is_kept = |node: &NodeId| awaited.contains(node) && !plan.roster.contains(node);
            let kept: Vec<NodeId> = members.keys().copied().filter(is_kept).take(limits::SPARES).collect();
            plan.spares.retain(|node| !kept.contains(node));
            plan.spares.truncate(limits::SPARES - kept.len());
            plan.spares.extend(kept);
        }
        Ok(plan)
    }

    /// Creates a key by distributed key generation, so that no machine ever holds it. Returns once the cluster has
    /// certified its first version.
    ///
    /// # Errors
    /// `already_exists`, `roster_unreachable`, `generation_failed` naming who was at fault, and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn create_key(&self, name: &Name, key: NewKey) -> Result<Created, Error> {
        self.create_key_for(name, KeyPurpose::Sign, key).await
    }

    /// Like [`Client::create_key`], for any purpose or suite. An RSA key takes seconds to minutes, and its generation
    /// goes on after the deadline: see [`Client::begin_rsa_key`].
    ///
    /// # Errors
    /// As [`Client::create_key`].
    pub async fn create_key_for(&self, name: &Name, kind: impl Into<KeyKind>, key: NewKey) -> Result<Created, Error> {
        self.create_key_with(name, kind, key, CreateOptions::default()).await
    }

    /// Like [`Client::create_key_for`], with further options.
    ///
    /// # Errors
    /// As [`Client::create_key_degraded`].
    pub async fn create_key_with(
        &self,
        name: &Name,
        kind: impl Into<KeyKind>,
        key: NewKey,
        options: CreateOptions,
    ) -> Result<Created, Error> {
        let kind = kind.into();
        if kind.0.suite() == KeySuite::Rsa || options.rsa_size.is_some() {
            check_has_size(kind.0.suite())?;
            let started = Instant::now();
            let pending = Box::pin(self.begin_rsa_key(name, key, options)).await?;
            return Box::pin(self.finish_rsa(name, pending, started)).await;
        }
        let degraded = if options.allow_degraded { Some(self.for_generation(&key.plan, None).await?) } else { None };
        degraded.as_ref().unwrap_or(self).create(name, kind, key, options).await
    }

    async fn create(
        &self,
        name: &Name,
        KeyKind(kind): KeyKind,
        key: NewKey,
        options: CreateOptions,
    ) -> Result<Created, Error> {
        let CreateOptions { deletion: rules, no_backup, parent, post_quantum, quantum_threshold, .. } = options;
        let started = Instant::now();

        let may_degrade = key.ceremony.is_none() && !options.allow_degraded;
        let action = key.into_action(name);
        let command = if let Some(quantum_threshold) = quantum_threshold {
            KeyCommand::CreateWithSeats { purpose: kind.purpose(), quantum_threshold, rules, no_backup, parent, action }
                .into()
        } else if rules == DeletionRules::default() && !no_backup && parent.is_none() && !post_quantum {
            kind.create_command(action)
        } else {
            KeyCommand::CreateWithRules {
                purpose: kind.purpose(),
                suite: kind.suite(),
                rules,
                no_backup,
                parent,
                post_quantum,
                action,
            }
            .into()
        };
        let (prepared, new_key) = self.prepare_creation(command)?;
        let id = prepared.id;
        let committed = match self.commit_version(prepared, new_key, name).await {
            Err(error) if error.code() == ErrorCode::AlreadyExists => Err(self.suggest_undelete(name, error).await),
            committed if may_degrade => committed.map_err(suggest_degraded),
            committed => committed,
        }?;
        self.key_cache().remove(name);
        let created = self.generated(name, committed, id, started).await;
        created.map(|(key, version)| Created { key, version, request_id: id, enforcement: None })
    }

    /// Signs a request that creates a key, and returns it with that key's id.
    pub(super) fn prepare_creation(&self, command: Command) -> Result<(Prepared, KeyId), Error> {
        let prepared = self.prepare_as(payload::RAW, command, None, VersionSelector::Active, Vec::new())?;
        let id = prepared.new_key.ok_or_else(|| Error::new(ErrorCode::Internal, "the request creates no key"))?;
        Ok((prepared, id))
    }

    /// Creates a new version of a key. Once it is certified, the previous version still verifies but no longer signs.
    /// For an RSA key, see also [`Client::begin_rsa_rotation`].
    ///
    /// # Errors
    /// As [`Client::create_key`], and `wrong_state`.
    pub async fn rotate_key(&self, name: &Name, plan: RosterPlan, expires_ms: Option<u64>) -> Result<Created, Error> {
        self.rotate_key_with(name, plan, RotateOptions { expires_ms, ..RotateOptions::default() }).await
    }

    /// Like [`Client::rotate_key`], with further options.
    ///
    /// # Errors
    /// As [`Client::rotate_key_degraded`].
    pub async fn rotate_key_with(
        &self,
        name: &Name,
        plan: RosterPlan,
        options: RotateOptions,
    ) -> Result<Created, Error> {
        let started = Instant::now();
        let key = self.show_key(name).await?;
        if key.suite() == KeySuite::Rsa || options.rsa_size.is_some() {
            let pending = Box::pin(self.begin_rotation_of(&key, plan, options)).await?;
            return Box::pin(self.finish_rsa(name, pending, started)).await;
        }
        let degraded = if options.allow_degraded { Some(self.for_generation(&plan, None).await?) } else { None };
        degraded.as_ref().unwrap_or(self).rotate(&key, plan, options, started).await
    }

    async fn rotate(
        &self,
        shown: &VerifiedKey,
        plan: RosterPlan,
        options: RotateOptions,
        started: Instant,
    ) -> Result<Created, Error> {
        let name = &shown.view.name;
        deletion::check_rotatable(&shown.view)?;
        let key = Trust::certified_id(shown)?;

        let action = Action::RotateKey { plan, expires_ms: options.expires_ms };
        let command: Command = match options.quantum_threshold {
            Some(quantum_threshold) => KeyCommand::RotateWithSeats { quantum_threshold, action }.into(),
            None if options.post_quantum => KeyCommand::RotatePostQuantum(action).into(),
            None => action.into(),
        };
        let prepared = self.prepare_for(command, key, VersionSelector::Active)?;
        let id = prepared.id;
        let committed = self.commit_version(prepared, key, name).await;
        let mut committed = if options.allow_degraded { committed? } else { committed.map_err(suggest_degraded)? };
        self.key_cache().remove(name);
        let enforcement = committed.enforcement.take();
        // One node could pass a staged version off as active. A majority's answer also retires the old version in this process.
        committed.key = None;
        let (key, version) = self.generated(name, committed, id, started).await?;
        Ok(Created { key, version, request_id: id, enforcement })
    }

    /// Waits until a version is certified that somebody's approval began to make.
    pub(crate) async fn wait_for(
        &self,
        name: &Name,
        outcome: Outcome,
        request: RequestId,
        started: Instant,
    ) -> Result<(VerifiedKey, KeyVersion), Error> {
        self.generated(
            name,
            Committed { index: 0, outcome, key: None, enforcement: None, restriction: None, is_proved: true },
            request,
            started,
        )
        .await
    }

    /// Waits until the version that a committed request asked for is certified.
    async fn generated(
        &self,
        name: &Name,
        committed: Committed,
        request: RequestId,
        started: Instant,
    ) -> Result<(VerifiedKey, KeyVersion), Error> {
        let (Outcome::Generating { key, version } | Outcome::Activated { key, version, .. }) = committed.outcome else {
            let message = format!("unexpected outcome of creating a version: {:?}", committed.outcome);
            return Err(Error::new(ErrorCode::Internal, message).of_request(request).after_commit(request));
        };
        // One node can show a certificate. That the generation failed takes a majority.
        let shown = committed.key.filter(|shown| is_certified(shown, version, self.trust()) == Ok(true));
        Ok((self.await_certified(name, (key, version), shown, (Some(request), started)).await?, version))
    }

    /// Waits until a version is certified. Errors name the request that asked for it, if that is known.
    pub(crate) async fn await_certified(
        &self,
        name: &Name,
        (key, version): (KeyId, KeyVersion),
        mut seen: Option<VerifiedKey>,
        (request, mut started): (Option<RequestId>, Instant),
    ) -> Result<VerifiedKey, Error> {
        let failed = |error| request.into_iter().fold(error, Error::of_request);
        let unfinished = |error| request.into_iter().fold(failed(error), Error::after_commit);
        let mut pause = Duration::ZERO;
        let mut hint = "it may still be completed: check with `symbolon key show`".to_owned();
        loop {
            if let Some(found) = seen.filter(|found| found.view.id == key) {
                if is_certified(&found, version, self.trust()).map_err(failed)? {
                    return Ok(found);
                }
                if found.view.version(version).is_some_and(|shown| awaits_first_rsa_shares(&found, shown)) {
                    hint = format!("it is still being made: `symbolon key wait {name}` waits for it");
                    started = if self.outlasts_generations() { Instant::now() } else { started };
                }
            }
            let left = self.deadline().saturating_sub(started.elapsed());
            if left.is_zero() {
                let message = format!("version {version} of key `{name}` is not certified yet");
                let error = Error::new(ErrorCode::DeadlineExceeded, message).with_hint(hint);
                return Err(unfinished(self.explain_staged(name, error).await));
            }
            tokio::time::sleep(pause.min(left)).await;
            pause = POLL_INTERVAL;
            seen = match self.with_deadline(left).peek_settled(name).await {
                Ok(found) => Some(found),
                // The node that is asked may not have applied the request yet.
                Err(error) if error.code() == ErrorCode::NotFound || error.is_retryable() => None,
                Err(error) => return Err(unfinished(error)),
            };
        }
    }

    /// The membership in which to look up the nodes that the options name. They may be new to this client.
    pub(crate) async fn membership_for(&self, options: &PlanOptions) -> Arc<Membership> {
        if !options.roster.is_empty() {
            self.refresh_members().await;
        }
        self.members()
    }

    /// The current members, to choose a roster from. A client that was idle may have missed a change, and would then choose a node
    /// that has left, or leave out one that has joined.
    pub(crate) async fn candidates(&self, options: &PlanOptions) -> Result<Candidates, Error> {
        if !options.roster.is_empty() {
            return Ok(Candidates { membership: self.membership_for(options).await, reachable: BTreeSet::new() });
        }
        let reachable = self.reachable_members().await?;
        Ok(Candidates { membership: self.members(), reachable })
    }
}

/// Whether a version that was asked for is there; an error when it will never be.
pub(crate) fn is_certified(key: &VerifiedKey, version: KeyVersion, trust: &Trust) -> Result<bool, Error> {
    let name = &key.view.name;
    let Some(view) = key.view.version(version) else { return Ok(false) };
    match view.state {
        KeyState::Failed if view.attempts.is_empty() => {
            let hint = "`symbolon audit log` shows who cancelled it, or suspended or deleted the key; a new request begins another generation";
            Err(Error::from(generation_failed(name, view, trust)).with_hint(hint))
        }
        KeyState::Failed => Err(generation_failed(name, view, trust).into()),
        KeyState::Pending => Ok(false),
        KeyState::Revoked if view.certificate.is_none() || key.view.current < Some(version) => {
            Err(Error::new(ErrorCode::WrongState, format!("version {version} of key `{name}` was revoked meanwhile")))
        }
        _ => Ok(key.view.current >= Some(version) && key.any_certified(version).is_some()),
    }
}

/// The failure of a key generation, with the cause of each attempt.
fn generation_failed(name: &Name, version: &VersionView, trust: &Trust) -> Refusal {
    let names = |nodes: &[NodeId]| nodes.iter().map(|node| trust.node_name(*node)).collect::<Vec<_>>();
    let (attempts, culprits) = faults(version.attempts.iter(), names);
    let cause = if attempts.is_empty() { "it was cancelled" } else { &attempts };
    let message = format!("version {} of key `{name}` was not generated ({cause})", version.number);
    convert::bounded(Refusal::new(ErrorCode::GenerationFailed, message).with("culprits", Detail::List(culprits)))
}
