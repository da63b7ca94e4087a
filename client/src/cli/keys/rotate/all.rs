//! `symbolon key rotate --all`: new versions of many keys, as a plan that can be gone on with.
//!
//! The plan is kept nowhere: it is the time at which it began. A key whose current version is older is still to be rotated.

use std::collections::BTreeSet;

use futures::stream::{self, StreamExt as _};
use symbolon_client::settings::Setting;
use symbolon_client::{
    Client, Error, KeyClass, KeyOrigin, KeyPurpose, KeySuite, Name, PlanOptions, QuantumThreshold, RotateOptions,
    VerifiedKey, now_ms,
};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::fresh::Enforced;
use symbolon_protocol::id::{Digest, KeyVersion};
use symbolon_protocol::internal::RotationObstacle;
use symbolon_protocol::internal::ml_dsa::check_shape;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::{Action, AsCommand as _, Command, KeyCommand};
use symbolon_protocol::state::proposals::ProposalState;
use symbolon_protocol::state::view::KeyView;

use super::advice;
use crate::cli::common::context::{Context, KEY_DEADLINE};
use crate::cli::common::out::{Done, Stop, usage};
use crate::cli::common::seats;
use crate::cli::common::{holders, keys, parse, post_quantum};
use crate::cli::data::secret::rewrap::{self, Moved};
use crate::cli::keys::{earlier, json};

/// Keys that are rotated at once, unless the user says otherwise.
const PARALLEL: u8 = 4;
/// Exit code when a key was not rotated.
const SOME_FAILED: u8 = 4;

/// Which keys, when not one is named.
#[derive(Debug, clap::Args)]
pub(crate) struct Many {
    /// Rotate all active keys; suspended and expired keys are skipped
    #[arg(long, conflicts_with_all = ["threshold", "roster", "bits", "no_wait"])]
    pub(super) all: bool,
    /// With --all: only keys with this tag (name=value); may be repeated
    #[arg(long = "tag", value_name = "NAME=VALUE", value_parser = parse::tag, requires = "all")]
    tags: Vec<(String, String)>,
    /// With --all: only keys of this class
    #[arg(long, value_parser = parse::class, requires = "all")]
    class: Option<KeyClass>,
    /// With --all: only keys with this purpose: sign, encrypt, derive or agree
    #[arg(long, value_parser = parse::purpose, requires = "all")]
    purpose: Option<KeyPurpose>,
    /// With --all: only versions created before this time, to resume an interrupted run [default: now]
    #[arg(long, value_name = "DATE", value_parser = parse::date, requires = "all")]
    #[arg(conflicts_with_all = ["post_quantum", "quantum_threshold", "exposed"])]
    before: Option<u64>,
    /// With --all: only post-quantum keys that a lost node held; also moves their secrets to the new versions
    #[arg(long, requires = "all", conflicts_with = "post_quantum")]
    exposed: bool,
    /// With --all: number of concurrent rotations, at most 32 [default: 4]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=32), requires = "all")]
    parallel: Option<u8>,
    /// With --all: show the plan without rotating anything
    #[arg(long, requires = "all")]
    dry_run: bool,
}

/// What all rotations of a plan have in common.
#[derive(Clone, Copy)]
struct Settings {
    goal: Goal,
    before_ms: u64,
    options: RotateOptions,
}

/// Which keys a plan rotates.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    /// Those whose current version is older than the plan.
    Newer,
    /// Those that lack a post-quantum version, or the quantum threshold that is asked for.
    PostQuantum,
    /// Those whose current version a lost node held.
    Unexposed,
}

/// Where a key is in the plan.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    /// The key is yet to be rotated.
    Pending,
    /// This version is as new as the plan.
    Done(KeyVersion),
    /// Others have to approve it first: the digest of what they approve.
    Waiting(Digest),
    /// Nobody asked for it to sign again.
    Skipped(KeyState),
    /// The key is an RSA key, and the cluster's state version generates none.
    NeedsImport,
    /// The outcome of the rotation is unknown, for this reason.
    Unknown(String),
    /// Why it was not rotated.
    Failed(String),
}

impl Step {
    /// As it is printed: its name, the version that signs now, and why it is not more.
    fn summary(&self) -> (&'static str, Option<u32>, Option<String>) {
        match self {
            Self::Pending => ("pending", None, None),
            Self::Done(version) => ("done", Some(version.get()), None),
            Self::Waiting(proposal) => ("waiting", None, Some(format!("for approvals of {proposal}"))),
            Self::Skipped(state) => ("skipped", None, Some(state.to_string())),
            Self::NeedsImport => ("skipped", None, Some("an imported RSA key is rotated only by name".to_owned())),
            Self::Unknown(reason) => ("pending", None, Some(reason.clone())),
            Self::Failed(reason) => ("failed", None, Some(reason.clone())),
        }
    }
}

/// Where a key is in a plan that began at a time; none for one that is no part of it.
fn step(key: &KeyView, before_ms: u64) -> Option<Step> {
    // Whoever verifies the history has to be told of another log key first.
    let current = key.current.filter(|_| !key.is_log_key()).and_then(|number| key.version(number))?;
    match current.state {
        KeyState::Active if current.created_ms >= before_ms => Some(Step::Done(current.number)),
        KeyState::Active => Some(Step::Pending),
        KeyState::Suspended | KeyState::Expired => Some(Step::Skipped(current.state)),
        _ => None,
    }
}

impl Settings {
    /// As [`step`]. Only [`Goal::Newer`] goes by the age of versions.
    async fn step(self, client: &Client, key: &VerifiedKey) -> Result<Option<Step>, Error> {
        let unless = |is_done: bool| step(&key.view, if is_done { 0 } else { u64::MAX });
        if self.goal == Goal::Unexposed {
            let weakened = post_quantum::weakened_versions(client, key).await?;
            let is_done = key.view.current.is_some_and(|current| !weakened.contains(&current));
            return Ok(unless(is_done).filter(|_| !weakened.is_empty()));
        }
        if self.goal == Goal::Newer {
            let step = step(&key.view, self.before_ms);
            let is_due_rsa = key.suite() == KeySuite::Rsa && step == Some(Step::Pending);
            // Certificates elsewhere name an imported key, and its earlier users cannot read a generated version.
            let needs_import = is_due_rsa && key.any_current().is_none_or(|it| it.core.origin() == KeyOrigin::Imported);
            return Ok(if needs_import { Some(Step::NeedsImport) } else { step });
        }
        let resistant = post_quantum::resistant_versions(client, key).await?;
        let is_done = key
            .view
            .current
            .is_some_and(|current| resistant.contains(&current) && self.has_quantum_threshold(key, current));
        Ok(unless(is_done).filter(|_| key.purpose().can_be_post_quantum()))
    }

    /// Why a key's next version cannot be generated on the holders of its current one.
    async fn obstacle(self, client: &Client, key: &VerifiedKey) -> Option<String> {
        if key.suite().is_ml_dsa() {
            return ml_dsa_obstacle(client, key).await;
        }
        let core = &key.any_current().filter(|_| key.purpose().can_be_post_quantum())?.core;
        let inherited = core.seats().and_then(|_| core.holders_needed().to_attack_without_curve.try_into().ok());
        let wanted = self.options.quantum_threshold.or(inherited.map(QuantumThreshold::Holders))?;
        // The rotation itself reports a plan that fails.
        let plan = client.plan_rotation(key, &PlanOptions::default()).await.ok()?;
        Some(wanted.resolve(plan.threshold, plan.roster.len()).err()?.message)
    }

    /// Whether a version has the quantum threshold that is asked for, if any is.
    fn has_quantum_threshold(self, key: &VerifiedKey, version: KeyVersion) -> bool {
        let Some(asked) = self.options.quantum_threshold else { return true };
        let Some(core) = key.any_certified(version).map(|certified| &certified.core) else { return false };
        let actual = core.holders_needed().to_attack_without_curve;
        asked.resolve(core.threshold, core.roster.len()).is_ok_and(|wanted| match asked {
            QuantumThreshold::Auto => actual >= wanted.into(),
            _ => actual == usize::from(wanted),
        })
    }

    /// Whether a rotation that awaits approvals reaches the goal. `is_default` tells of the setting `post-quantum`.
    fn is_reached_by(self, command: &Command, is_default: bool) -> bool {
        match (self.options.quantum_threshold, command) {
            (Some(asked), Command::Key(KeyCommand::RotateWithSeats { quantum_threshold, .. })) => {
                asked == *quantum_threshold
            }
            (Some(_), _) => false,
            (None, Command::Key(KeyCommand::RotatePostQuantum(_) | KeyCommand::RotateWithSeats { .. })) => true,
            (None, _) => self.goal != Goal::PostQuantum || is_default,
        }
    }
}

/// The rotation itself reports whatever cannot be read here.
async fn ml_dsa_obstacle(client: &Client, key: &VerifiedKey) -> Option<String> {
    let obstacle = if client.settings().await.ok()?.contains(&Setting::MlDsa) {
        let plan = client.plan_rotation(key, &PlanOptions::default()).await.ok()?;
        check_shape(plan.threshold, plan.roster.len()).err().map(|_| RotationObstacle::MlDsaShape)?
    } else {
        RotationObstacle::MlDsaSetting
    };
    let told = obstacle.explanation();
    Some(format!("{}; {}", told.cause, told.advice.replace("KEY", key.view.name.as_str())))
}

pub(super) async fn run(context: &Context, many: Many, options: RotateOptions) -> Done {
    let tags = parse::tag_map(many.tags)?;
    let client = context.client(KEY_DEADLINE).await?;
    let mut found = keys::all(&client.with_confirmed_lists(), &tags, many.class).await?;
    // Whatever is made from here on is not older. The time in a status would be one node's unverified claim.
    let versions = found.iter().flat_map(|key| &key.view.versions);
    let start_ms = versions.map(|version| version.created_ms.saturating_add(1)).max().unwrap_or_else(now_ms);
    let before_ms = many.before.unwrap_or(start_ms);
    if before_ms > start_ms.max(now_ms()) {
        return usage("--before is in the future", "give the start time printed by the original run");
    }
    found.retain(|key| many.purpose.is_none_or(|purpose| key.purpose() == purpose));
    let goal = if many.exposed {
        Goal::Unexposed
    } else if options.post_quantum {
        Goal::PostQuantum
    } else {
        Goal::Newer
    };
    let settings = Settings { goal, before_ms, options };
    let is_left_out = |key: &&VerifiedKey| key.purpose() == KeyPurpose::Agree && step(&key.view, before_ms).is_some();
    for key in found.iter().filter(|_| goal == Goal::PostQuantum).filter(is_left_out) {
        context.out.warn(&format!("key `{}` stays classical: `agree` keys cannot be post-quantum", key.view.name));
    }
    let mut plan: Vec<(Name, Step)> = Vec::new();
    for key in &found {
        plan.extend(settings.step(&client, key).await?.map(|step| (key.view.name.clone(), step)));
    }
    let mut waiting = client.all_proposals().await?;
    waiting.retain(|proposal| {
        matches!(proposal.body.action.as_action(), Some(Action::RotateKey { .. }))
            && proposal.view.state == ProposalState::Waiting
    });
    let is_default = goal == Goal::PostQuantum && post_quantum::is_default(&client).await?;
    let will_do = |command: &Command| settings.is_reached_by(command, is_default);
    waiting.sort_by_key(|proposal| !will_do(&proposal.body.action));
    for proposal in waiting {
        let Some(key) = found.iter().find(|key| proposal.body.key == Some(key.view.id)) else { continue };
        // Asked for again, it would wait twice, and could come true twice.
        if let Some((_, step)) = plan.iter_mut().find(|(name, step)| *name == key.view.name && *step == Step::Pending) {
            let digest = proposal.digest;
            *step = match will_do(&proposal.body.action) {
                true => Step::Waiting(digest),
                false if options.quantum_threshold.is_some() => Step::Failed(format!(
                    "a rotation with another quantum threshold awaits approvals: `symbolon approval withdraw {digest}`"
                )),
                false => Step::Failed(format!(
                    "a classical rotation awaits approvals: `symbolon approval withdraw {digest}`"
                )),
            };
        }
    }
    for key in &found {
        if let Some((_, step)) = plan.iter_mut().find(|(name, step)| *name == key.view.name && *step == Step::Pending)
            && let Some(obstacle) = settings.obstacle(&client, key).await
        {
            *step = Step::Failed(obstacle);
        }
    }
    if many.dry_run {
        let pending = keys_at(&found, &plan, |step| *step == Step::Pending);
        earlier::warn_of_coming_rotations(context, &client, pending).await;
    } else {
        for (_, step) in &plan {
            if let Step::Waiting(proposal) = step {
                client.justify_earlier(*proposal).await;
            }
        }

        if goal == Goal::Newer {
            context.out.note(&format!("if interrupted, resume with --before {}", parse::exact(before_ms)));
        }
        let parallel = usize::from(many.parallel.unwrap_or(PARALLEL));
        work(context, &client, &mut plan, settings, parallel).await;
    }
    let mut secrets = None;
    if goal == Goal::Unexposed {
        let rotated = keys_at(&found, &plan, |step| matches!(step, Step::Done(_)));
        let rotated = BTreeSet::from_iter(rotated.iter().map(|key| key.view.id));
        secrets = Some(rewrap::of_keys(context, &client, &rotated, many.dry_run).await);
    }
    // A failure with the secrets must not hide what became of the keys.
    let (secrets, failure) = match secrets.transpose() {
        Ok(secrets) => (secrets, Ok(())),
        Err(stop) => (None, Err(stop)),
    };
    finish(context, &plan, settings, secrets).and(failure)
}

/// Those of the keys whose step in the plan is wanted.
fn keys_at<'a>(keys: &'a [VerifiedKey], plan: &[(Name, Step)], is_wanted: fn(&Step) -> bool) -> Vec<&'a VerifiedKey> {
    let names = BTreeSet::from_iter(plan.iter().filter(|(_, step)| is_wanted(step)).map(|(name, _)| name));
    keys.iter().filter(|key| names.contains(&key.view.name)).collect()
}

/// Rotates what is pending, so many at once. A failure stops nothing.
async fn work(context: &Context, client: &Client, plan: &mut [(Name, Step)], settings: Settings, parallel: usize) {
    let pending = plan.iter_mut().filter(|(_, step)| *step == Step::Pending);
    let rotations = pending.map(|(name, step)| async move {
        let mut possible_authority = None;
        let done = rotate(context, client, name, settings, &mut possible_authority).await;
        *step = done.unwrap_or_else(|error| {
            let may_degrade = error.code() == ErrorCode::RosterUnreachable && error.hint().contains("--allow-degraded");
            let hint = if may_degrade { "; see --allow-degraded" } else { "" };
            let reason = format!("{}: {}{hint}", error.code(), error.message());
            if error.may_take_effect() { Step::Unknown(reason) } else { Step::Failed(reason) }
        });
        let (state, _, reason) = step.summary();
        let why = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        context.out.note(&format!("key {name} {state}{why}"));
        possible_authority
    });
    let rotated: Vec<_> = stream::iter(rotations).buffer_unordered(parallel).collect().await;
    earlier::note_rotated(context, &Vec::from_iter(rotated.into_iter().flatten()));
}

/// Sets `possible_authority` if the rotated key may be that of a CA.
async fn rotate(
    context: &Context,
    client: &Client,
    name: &Name,
    settings: Settings,
    possible_authority: &mut Option<Name>,
) -> Result<Step, Error> {
    // While it waited for its turn somebody else may have rotated it.
    let key = client.peek_key(name).await?;
    match settings.step(client, &key).await? {
        Some(Step::Pending) => {}
        Some(other) => return Ok(other),
        None => return Ok(Step::Failed("it has no active version any more".to_owned())),
    }
    // Perhaps by this plan, before it was interrupted: another request would make one version too many.
    if let Some(made) = key.view.latest().filter(|version| version.state == KeyState::Pending) {
        return Ok(Step::Unknown(format!("version {} is being made", made.number)));
    }
    let plan = client.plan_rotation(&key, &PlanOptions::default()).await?;
    if key.suite() == KeySuite::Rsa {
        context.out.note(&format!("key {name} is RSA, and may take minutes: `symbolon key wait {name}` shows how far"));
    }
    let created = match client.rotate_key_with(name, plan, settings.options).await {
        Ok(created) => created,
        Err(error) => return error.proposal().map(Step::Waiting).ok_or(error),
    };
    advice::warn_left_behind(context, &key, (&created.key, created.version));
    *possible_authority = earlier::warn_if_known_authority(context, client, &key).await;
    seats::advise(&context.out, &created.key, created.version, settings.options.quantum_threshold);
    if settings.goal != Goal::Unexposed {
        advice::next_step(&key, &created).iter().for_each(|advice| context.out.note(advice));
    }
    if let Some(version) = created.key.view.version(created.version) {
        holders::warn_of(&context.out, client, name, version);
    }
    if created.enforcement.is_some_and(|found| found.enforced == Enforced::No) {
        let warning =
            format!("key `{name}`: nodes that have not received the rotation may still use the previous version");
        context.out.warn(&warning);
    }
    Ok(Step::Done(created.version))
}

/// Prints where every key is, and ends with an exit code that says whether one failed.
fn finish(
    context: &Context,
    plan: &[(Name, Step)],
    Settings { goal, before_ms, .. }: Settings,
    secrets: Option<Moved>,
) -> Done {
    let are_secrets_left = secrets.as_ref().is_some_and(|moved| moved.failure.is_some());
    let count = |state: &str| plan.iter().filter(|(_, step)| step.summary().0 == state).count();
    let done = count("done");
    let failed = count("failed");
    let pending = count("pending");
    let skipped = count("skipped");
    let waiting = count("waiting");
    if context.out.is_json() {
        let keys = plan.iter().map(|(name, step)| {
            let (state, version, reason) = step.summary();
            json::Planned { key: name.to_string(), state, version, reason }
        });
        let before = parse::exact(before_ms);
        let secrets = secrets.map(|moved| moved.document);
        context.out.json(&json::Rotations {
            secrets,
            before,
            done,
            waiting,
            failed,
            pending,
            skipped,
            keys: keys.collect(),
        })?;
    } else {
        let rows = plan.iter().map(|(name, step)| {
            let (state, version, reason) = step.summary();
            let version = version.map_or_else(|| "-".to_owned(), |version| version.to_string());
            vec![name.to_string(), state.to_owned(), version, reason.unwrap_or_default()]
        });
        context.out.table(&["KEY", "ROTATION", "VERSION", "REASON"], rows.collect())?;
        let waiting = if waiting > 0 { format!("{waiting} waiting for approvals, ") } else { String::new() };
        context.out.line(&format!("{done} done, {waiting}{failed} failed, {pending} pending, {skipped} skipped"))?;
        if let Some(Moved { document, .. }) = secrets.filter(|moved| !moved.document.versions.is_empty()) {
            rewrap::print(context, document)?;
        }
    }
    if goal == Goal::Unexposed && done > 0 {
        context
            .out
            .note("move files, other ciphertexts and verifiers to the new versions, and then delete the earlier ones, or revoke those that sign");
    }
    if failed == 0 && !are_secrets_left && !plan.iter().any(|(_, step)| matches!(step, Step::Unknown(_))) {
        return Ok(());
    }
    let how = if goal == Goal::Newer {
        format!("--before {}", parse::exact(before_ms))
    } else {
        "the same command".to_owned()
    };
    context.out.note(&format!("resume with {how}: completed rotations are kept"));
    Err(Stop::Told(SOME_FAILED))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use symbolon_client::KeyPolicy;
    use symbolon_protocol::id::{KeyId, Threshold};
    use symbolon_protocol::request::{Purpose, Suite};
    use symbolon_protocol::state::view::VersionView;

    /// A key whose current version was asked for at 100.
    fn key(purpose: Purpose, state: KeyState) -> KeyView {
        let version = VersionView {
            number: KeyVersion::FIRST,
            state,
            reason: None,
            created_ms: 100,
            expires_ms: None,
            roster: Vec::new(),
            threshold: Threshold::new(2, 3).unwrap(),
            attempts: Vec::new(),
            running: None,
            shares: None,
            destroy_ms: None,
            certificate: None,
            rotate_ms: None,
            grace_ends_ms: None,
            uses: 0,
        };
        KeyView {
            id: KeyId::from_bytes([1; 32]),
            name: Name::new("release").unwrap(),
            purpose,
            suite: Suite::Ed25519,
            tags: std::collections::BTreeMap::new(),
            created_by: Name::new("admin").unwrap(),
            created_ms: 100,
            current: Some(KeyVersion::FIRST),
            policy: KeyPolicy::default(),
            versions: vec![version],
            schedules: Vec::new(),
        }
    }

    #[test]
    fn a_plan_goes_on_where_it_was() {
        let active = key(Purpose::Sign, KeyState::Active);
        assert_eq!(step(&active, 101), Some(Step::Pending));
        assert_eq!(step(&active, 100), Some(Step::Done(KeyVersion::FIRST)), "made since the plan began");
        assert_eq!(step(&active, 99), Some(Step::Done(KeyVersion::FIRST)));
    }

    #[test]
    fn a_plan_makes_nothing_sign_again() {
        for state in [KeyState::Suspended, KeyState::Expired] {
            assert_eq!(step(&key(Purpose::Sign, state), 101), Some(Step::Skipped(state)));
        }
        for state in [KeyState::Revoked, KeyState::Destroying, KeyState::Destroyed] {
            assert_eq!(step(&key(Purpose::Sign, state), 101), None, "{state}");
        }
        assert_eq!(step(&key(Purpose::Checkpoint, KeyState::Active), 101), None, "the log key");
        let unmade = KeyView { current: None, ..key(Purpose::Sign, KeyState::Pending) };
        assert_eq!(step(&unmade, 101), None);
    }
}
