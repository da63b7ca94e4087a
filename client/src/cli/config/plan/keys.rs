//! The steps for keys. None deletes, destroys, rotates or re-creates one.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::deletion::DeletionRules;
use symbolon_client::names::{COMPANION_TAG, companion_name};
use symbolon_client::settings::Setting;
use symbolon_client::{
    ClassRules, CreateOptions, EarlierSigning, KeyClass, KeyPolicy, KeyPurpose, KeySuite, Name, PlanOptions, RsaSize,
};
use symbolon_client::{HoldersNeeded, QuantumThreshold};
use symbolon_protocol::backup::custodian::Custody;
use symbolon_protocol::date::DAY_MS;
use symbolon_protocol::id::Threshold;
use symbolon_protocol::internal::config::{Difference, KeyConfiguration};
use symbolon_protocol::internal::ml_dsa::check_shape;
use symbolon_protocol::kind::KeyKind;
use symbolon_protocol::limits::{DEFAULT_ROSTER_NODES, DESTROY_WAIT_MS};
use symbolon_protocol::state::log_key::LOG_KEY;
use symbolon_protocol::state::secrets::DEFAULT_KEY;

use super::key_changes::{self, DeletionEdit, RuleChange, deletion_facts, earlier_facts};
use super::strictness::Direction;
use super::{Change, NewKey, Restrictions, Step, Work};
use crate::cli::common::ml_dsa::never_refreshed;
use crate::cli::common::parse;
use crate::cli::common::seats;
use crate::cli::config::cluster::{Cluster, policy_section};
use crate::cli::config::file::{self, Defaults, File, facts};
use crate::cli::config::payload::Payload;
use crate::cli::config::rules::{duration_ms, interval_ms};
use crate::cli::config::source::{Checked, Place};
use crate::cli::keys::rules::PolicyOptions;

/// The waiting time of a new key in edition 1.
pub(super) const DELETION_WAIT_MS: u64 = 7 * DAY_MS;

const NO_SIZE: &str = "only an RSA key has a size";

#[derive(Default)]
pub(super) struct KeySteps {
    /// The steps that go before the change of access: stricter rules, and exclusions from backups.
    pub(super) early: Vec<Step>,
    pub(super) late: Vec<Step>,
    /// A key with a change that is safe neither before new access nor after it.
    pub(super) mixed: Option<Place>,
}

/// What the other sections of the file decide for keys.
struct Planner<'a> {
    cluster: &'a Cluster,
    stated: &'a BTreeMap<String, file::Key>,
    defaults: Defaults,
    settings: &'a BTreeSet<Setting>,
    custody: Option<&'a Custody>,
    classes: &'a BTreeMap<KeyClass, ClassRules>,
    steps: KeySteps,
    /// The steps that give a key to the custodians, or create one.
    last: Vec<Step>,
}

pub(super) fn steps(
    file: &File,
    cluster: &Cluster,
    settings: &BTreeSet<Setting>,
    custody: Option<&Custody>,
    classes: &BTreeMap<KeyClass, ClassRules>,
) -> Checked<KeySteps> {
    let defaults = file.defaults.clone().unwrap_or_default();
    let is_wanted = |stated: Option<bool>, name| stated.unwrap_or(cluster.is_new()) && !cluster.has_key(name);
    let creates_log_key = is_wanted(defaults.log_key, LOG_KEY);
    let creates_secrets = is_wanted(defaults.secrets_key, DEFAULT_KEY);
    let mut planner = Planner {
        cluster,
        stated: &file.keys,
        defaults,
        settings,
        custody,
        classes,
        steps: KeySteps::default(),
        last: Vec::new(),
    };
    if creates_log_key {
        let difference = Difference::of_facts("key", &LOG_KEY, None, Some(vec!["signs the audit log".to_owned()]));
        planner.steps.late.push(Step::new(Work::CreateLogKey, Change::new(difference, Restrictions::Kept)));
    }
    // It comes first, because the next run no longer takes the cluster for new once it has any key.
    let implied = file::Key::default();
    let secrets = file.keys.get(DEFAULT_KEY).or(creates_secrets.then_some(&implied)).map(|key| (DEFAULT_KEY, key));
    let others = file.keys.iter().map(|(name, key)| (name.as_str(), key)).filter(|(name, _)| *name != DEFAULT_KEY);
    for (name, stated) in secrets.into_iter().chain(others) {
        let place = Place::of("keys").at(name);
        if name == LOG_KEY {
            return place.refuse("the log key has no configurable rules: set `log_key` under [defaults]");
        }
        let name = place.check(Name::new(name))?;
        match cluster.keys.get(&name) {
            Some(key) => planner.change(key, stated, &place)?,
            None => planner.create(name, stated, &place)?,
        }
    }
    Ok(planner.finish())
}

impl Planner<'_> {
    fn finish(mut self) -> KeySteps {
        let configuration = &self.cluster.configuration;
        let creates = self.last.iter().any(|step| matches!(&step.work, Work::CreateKey(key) if key.custody.is_some()));
        let includes = self.last.iter().any(|step| matches!(step.work, Work::Commit { .. }));
        let is_in_force = |custody: &&Custody| {
            configuration.custody.as_ref().is_some_and(|record| record.current == **custody && record.next.is_none())
        };
        if let Some(custody) = self.custody.filter(|custody| (creates || includes) && !is_in_force(custody)) {
            self.steps.late.push(Step::wait(Work::AwaitCustodians(custody.clone())));
        }
        if creates && self.settings.contains(&Setting::BackupRequire) && !configuration.has_backup_service {
            self.steps.late.push(Step::wait(Work::AwaitService));
        }
        self.steps.late.append(&mut self.last);
        self.steps
    }

    /// The stated policy. A class that the key does not have yet brings its values, as `--class` does.
    fn policy(
        &self,
        stated: &file::Key,
        place: &Place,
        kind: KeyKind,
        present: Option<&KeyPolicy>,
    ) -> Checked<KeyPolicy> {
        let mut policy = present.cloned().unwrap_or_else(KeyPolicy::for_new_key);
        let class = place.parse("class", stated.class.as_ref(), parse::class)?;
        if let Some(class) = class.filter(|class| policy.class != Some(*class)) {
            policy = PolicyOptions::default().or_class(class).over(policy, self.classes.get(&class));
            policy.uses = policy.uses.filter(|_| !matches!(kind, KeyKind::Derive | KeyKind::Agree));
        }
        let rules = stated.rules.clone().unwrap_or_default();
        if kind.purpose().protects_data() && (rules.rounds.is_some() || rules.grace.is_some()) {
            return place.at("rules").refuse("`rounds` and `grace` are for signing keys");
        }
        policy = rules.over(&place.at("rules"), policy.preset_for(kind.suite()))?;
        if let Some(payload) = stated.payload.as_ref().filter(|payload| **payload != Payload::of(&policy.content)) {
            policy.content = payload.rule(&place.at("payload"))?;
        }
        if present != Some(&policy) {
            place.admit(policy.check().and_then(|()| policy.check_for(kind)))?;
            place.admit(self.class_of(&policy).map_or(Ok(()), |rules| rules.for_suite(kind.suite()).admit(&policy)))?;
        }
        Ok(policy)
    }

    fn class_of(&self, policy: &KeyPolicy) -> Option<&ClassRules> {
        self.classes.get(&policy.class?)
    }

    fn custodians(&self, place: &Place) -> Checked<Custody> {
        self.custody.cloned().ok_or_else(|| {
            place.problem(
                "this key is to be backed up, and there are no custodians: add [custodians], or set `backup = false` for \
                 the key or under [defaults]",
            )
        })
    }

    fn create(&mut self, name: Name, stated: &file::Key, place: &Place) -> Checked<()> {
        if stated.id.is_some() {
            return place
                .at("id")
                .refuse("the cluster lacks this key; a new one with the same name would be another key");
        }
        let kind = kind(&name, stated, place)?;
        let purpose = kind.purpose();
        let policy = self.policy(stated, place, kind, None)?;
        let holders = self.holders(stated, place, &policy, kind.suite())?;
        let ml_dsa = if kind.suite().is_ml_dsa() { self.ml_dsa_outcome(&holders, place)? } else { Vec::new() };
        let is_default = purpose.can_be_post_quantum() && self.settings.contains(&Setting::PostQuantum);
        let quantum_threshold = quantum_threshold(stated, place, purpose)?;
        let is_post_quantum = stated.post_quantum.unwrap_or(is_default || quantum_threshold.is_some());
        if is_post_quantum && !purpose.can_be_post_quantum() {
            return place.at("post_quantum").refuse("this is for the purposes `encrypt` and `derive`");
        }
        if is_default && !is_post_quantum {
            return place.at("post_quantum").refuse("the setting `post-quantum` makes every such key post-quantum");
        }
        let default_wait =
            Place::of("defaults").parse("min_deletion_wait", self.defaults.min_deletion_wait.as_ref(), wait_ms)?;
        let by_default = DeletionRules::default().with_min_wait_ms(default_wait.unwrap_or(DELETION_WAIT_MS));
        let backup = stated.backup.or(self.defaults.backup).unwrap_or(true);
        let mut options = CreateOptions::default();
        options.deletion = deletion(stated, place, by_default)?;
        options.no_backup = !backup;
        options.post_quantum = is_post_quantum;
        options.quantum_threshold = quantum_threshold;
        options.rsa_size = rsa_size(stated, place, kind)?;
        let custody = backup.then(|| self.custodians(place)).transpose()?;
        let earlier = earlier(stated, place, purpose, None)?;

        let section = file::Key {
            purpose: Some(purpose.to_string()),
            suite: (!purpose.protects_data()).then(|| kind.suite().to_string()),
            bits: options.rsa_size.map(RsaSize::bits),
            threshold: stated.threshold,
            holders: stated.holders,
            post_quantum: is_post_quantum.then_some(true),
            quantum_threshold: stated.quantum_threshold.clone(),
            backup: Some(backup),
            tags: stated.tags.clone(),
            ..policy_section(&policy, purpose)
        };
        let earlier_facts = earlier.map(|rule| earlier_facts(Some(rule))).unwrap_or_default();
        let outcome =
            if is_post_quantum { self.outcome(purpose, &holders, quantum_threshold, place)? } else { Vec::new() };
        let all = [facts(&section), deletion_facts(options.deletion), earlier_facts, outcome, ml_dsa].concat();
        let change = Change::new(Difference::of_facts("key", &name, None, Some(all)), Restrictions::Kept);
        let tags = stated.tags.clone().unwrap_or_default();
        let key = NewKey { name, kind, holders, tags, policy, options, custody, earlier };
        self.last.push(Step::new(Work::CreateKey(Box::new(key)), change));
        Ok(())
    }

    /// Comments that say what it will take to attack a new post-quantum key, and to use it.
    fn outcome(
        &self,
        purpose: KeyPurpose,
        holders: &PlanOptions,
        asked: Option<QuantumThreshold>,
        place: &Place,
    ) -> Checked<Vec<String>> {
        let strictness = self.cluster.strictness;
        let Some((threshold, count)) = self.shape(holders) else { return Ok(Vec::new()) };
        let usual = if strictness.is_strict() { QuantumThreshold::Auto } else { QuantumThreshold::Holders(1) };
        let resolved = asked
            .unwrap_or(usual)
            .resolve(threshold, count)
            .map_err(|refusal| place.at("quantum_threshold").problem(refusal.message))?;
        let needed = HoldersNeeded::new(purpose, threshold, resolved.into());
        Ok(seats::outcome(needed, strictness).map(|line| format!("# {line}")).into())
    }

    /// The shape of a new ML-DSA key, as comments, unless the cluster would refuse the key.
    fn ml_dsa_outcome(&self, holders: &PlanOptions, place: &Place) -> Checked<Vec<String>> {
        if !self.settings.contains(&Setting::MlDsa) {
            return place.at("suite").refuse("ML-DSA keys need the setting `ml-dsa`");
        }
        let Some((threshold, count)) = self.shape(holders) else { return Ok(Vec::new()) };
        place.admit(check_shape(threshold, count))?;
        Ok(vec![format!("# shared {threshold} of {count}, and {}", never_refreshed(threshold))])
    }

    /// The threshold of a new key, and the number of its holders.
    fn shape(&self, holders: &PlanOptions) -> Option<(Threshold, usize)> {
        let count = holders.holders.unwrap_or(DEFAULT_ROSTER_NODES).min(self.cluster.membership.members.len());
        let threshold = holders.threshold.or(holders.quorum.map(|quorum| quorum.of(count)));
        Some((threshold.map_or(Threshold::default_for(count), |threshold| Threshold::new(threshold, count))?, count))
    }

    fn holders(&self, stated: &file::Key, place: &Place, policy: &KeyPolicy, suite: KeySuite) -> Checked<PlanOptions> {
        let nodes = self.cluster.membership.members.len();
        let quorum = self.class_of(policy).map(|rules| rules.quorum).or(policy.class.map(KeyClass::quorum));
        let options = PlanOptions { threshold: stated.threshold, roster: Vec::new(), holders: stated.holders, quorum };
        let options = options.for_suite(suite, nodes);
        let count = options.holders.unwrap_or(nodes.min(DEFAULT_ROSTER_NODES));
        if count > nodes {
            return place.at("holders").refuse(format!("the cluster has {nodes} nodes"));
        }
        if let Some(threshold) = stated.threshold {
            let place = place.at("threshold");
            let unfit = || place.problem(format!("it must be at least 2, and at most the number of holders ({count})"));
            let threshold = Threshold::new(threshold, count).ok_or_else(unfit)?;
            place.admit(self.class_of(policy).map_or(Ok(()), |rules| rules.admit_threshold(threshold, count)))?;
        }
        Ok(options)
    }

    fn change(&mut self, key: &KeyConfiguration, stated: &file::Key, place: &Place) -> Checked<()> {
        check_fixed(key, stated, place)?;
        let actual = self.cluster.holders_needed.get(&key.name).map(|needed| needed.to_attack_without_curve);
        if let Some((asked, actual)) = quantum_threshold(stated, place, key.id.purpose())?.zip(actual) {
            let is_met = match asked {
                QuantumThreshold::Holders(count) => actual == usize::from(count),
                _ => asked
                    .resolve(key.threshold, key.holders.try_into().unwrap_or(usize::MAX))
                    .is_ok_and(|count| actual >= count.into()),
            };
            if !is_met {
                return place.at("quantum_threshold").refuse(format!(
                    "the key has {actual}; `symbolon key rotate {} --quantum-threshold {asked}` changes that",
                    key.name
                ));
            }
        }
        match (stated.bits, self.cluster.rsa_bits.get(&key.name)) {
            (Some(_), _) if key.id.suite() != KeySuite::Rsa => return place.at("bits").refuse(NO_SIZE),
            (Some(stated), Some(&bits)) if stated != bits => {
                return place
                    .at("bits")
                    .refuse(format!("the key has {bits}; `symbolon key rotate --bits` changes that"));
            }
            _ => {}
        }
        let purpose = key.id.purpose();
        let policy = self.policy(stated, place, key.id.kind(), Some(&key.policy))?;
        let deletion = deletion(stated, place, key.deletion)?;
        let earlier = earlier(stated, place, purpose, key.earlier)?;

        self.schedule(place, key_changes::rules(key, policy));
        // One step for each, since one may become stricter and the other laxer.
        for edit in [DeletionEdit::Lock(deletion.locked), DeletionEdit::MinWaitMs(deletion.min_wait_ms)] {
            // A companion follows its key, unless the file states the companion's own rule.
            let companion = companion(self.cluster, &key.name).filter(|companion| {
                !self.stated.get(companion.name.as_str()).is_some_and(|own| edit.is_stated_in(own))
            });
            self.schedule(place, key_changes::deletion(key, companion, edit));
        }
        self.schedule(place, key_changes::earlier_signing(key, earlier));

        match (stated.backup, key.backup) {
            (Some(true), None | Some(false)) => self.last.push(key_changes::include(key, &self.custodians(place)?)),
            (Some(false), Some(true)) => self.steps.early.push(key_changes::exclude(key, Restrictions::Loosened)),
            // A signing key is left out anyway.
            (Some(false), None) if purpose.protects_data() => {
                self.steps.early.push(key_changes::exclude(key, Restrictions::Kept));
            }
            _ => {}
        }
        Ok(())
    }

    /// Puts a stricter rule before the change of access, and any other after it.
    fn schedule(&mut self, place: &Place, change: Option<RuleChange>) {
        let Some(RuleChange { direction, step }) = change else { return };
        match direction {
            Direction::Stricter => self.steps.early.push(step),
            Direction::Laxer => self.steps.late.push(step),
            Direction::Mixed => {
                self.steps.mixed = Some(place.clone());
                self.steps.late.push(step);
            }
        }
    }
}

/// The key that computes the MACs of a Transit key, and shares its deletion rules.
fn companion<'a>(cluster: &'a Cluster, name: &Name) -> Option<&'a KeyConfiguration> {
    let key = cluster.keys.get(&companion_name(name).ok()?)?;
    (key.id.kind() == KeyKind::Derive && key.tags.contains_key(COMPANION_TAG) && !key.is_deleted).then_some(key)
}

fn kind(name: &Name, stated: &file::Key, place: &Place) -> Checked<KeyKind> {
    let usual = if name.as_str() == DEFAULT_KEY { KeyPurpose::Encrypt } else { KeyPurpose::Sign };
    let purpose = place.parse("purpose", stated.purpose.as_ref(), parse::purpose)?.unwrap_or(usual);
    match place.parse("suite", stated.suite.as_ref(), parse::suite)? {
        Some(_) if purpose.protects_data() => place.at("suite").refuse("only a signing key has a suite"),
        _ if purpose.protects_data() => Ok(purpose.into()),
        suite => Ok(suite.unwrap_or(KeySuite::Ed25519).into()),
    }
}

fn quantum_threshold(stated: &file::Key, place: &Place, purpose: KeyPurpose) -> Checked<Option<QuantumThreshold>> {
    let text = stated.quantum_threshold.as_ref().map(ToString::to_string);
    match place.parse("quantum_threshold", text.as_ref(), seats::quantum_threshold)? {
        Some(_) if !purpose.can_be_post_quantum() => {
            place.at("quantum_threshold").refuse("this is for the purposes `encrypt` and `derive`")
        }
        Some(_) if stated.post_quantum == Some(false) => {
            place.at("quantum_threshold").refuse("this is for post-quantum keys")
        }
        asked => Ok(asked),
    }
}

/// The size of a new key, if it is RSA.
fn rsa_size(stated: &file::Key, place: &Place, kind: KeyKind) -> Checked<Option<RsaSize>> {
    let place = place.at("bits");
    match (kind.suite(), stated.bits) {
        (KeySuite::Rsa, None) => Ok(Some(RsaSize::default())),
        (KeySuite::Rsa, Some(bits)) => {
            RsaSize::from_bits(bits.into()).map(Some).map_err(|refusal| place.problem(refusal.message))
        }
        (_, None) => Ok(None),
        (_, Some(_)) => place.refuse(NO_SIZE),
    }
}

/// Refuses a key that differs in what `apply` never changes.
fn check_fixed(key: &KeyConfiguration, stated: &file::Key, place: &Place) -> Checked<()> {
    const NEVER: &str = "that never changes";
    const RESHARE: &str = "`symbolon key reshare` changes that";
    if key.is_deleted {
        return place.refuse("the key is deleted: remove it from the file, or run `symbolon key undelete`");
    }
    let same = |field: &str, stated: Option<String>, actual: String, remedy: &str| match stated {
        Some(stated) if stated != actual => place.at(field).refuse(format!("the key has {actual}; {remedy}")),
        _ => Ok(()),
    };
    let purpose = place.parse("purpose", stated.purpose.as_ref(), parse::purpose)?;
    let suite = place.parse("suite", stated.suite.as_ref(), parse::suite)?;
    let tags = |tags: &BTreeMap<String, String>| format!("{tags:?}");
    same("id", stated.id.as_deref().map(str::to_ascii_lowercase), key.id.to_string(), "it is another key")?;
    same("purpose", purpose.map(|purpose| purpose.to_string()), key.id.purpose().to_string(), NEVER)?;
    same("suite", suite.map(|suite| suite.to_string()), key.id.suite().to_string(), NEVER)?;
    same("tags", stated.tags.as_ref().map(tags), tags(&key.tags), NEVER)?;
    same("threshold", stated.threshold.map(|count| count.to_string()), key.threshold.to_string(), RESHARE)?;
    same("holders", stated.holders.map(|count| count.to_string()), key.holders.to_string(), RESHARE)?;
    let remedy = if key.is_post_quantum { NEVER } else { "`symbolon key rotate --post-quantum` changes that" };
    same("post_quantum", stated.post_quantum.map(|is| is.to_string()), key.is_post_quantum.to_string(), remedy)
}

fn wait_ms(text: &str) -> Result<u64, String> {
    duration_ms(text)
        .and_then(|ms| if ms <= DESTROY_WAIT_MS { Ok(ms) } else { Err("it must be at most 365d".to_owned()) })
}

fn deletion(stated: &file::Key, place: &Place, before: DeletionRules) -> Checked<DeletionRules> {
    let wait_ms = place.parse("min_deletion_wait", stated.min_deletion_wait.as_ref(), wait_ms)?;
    Ok(before
        .with_lock(stated.deletion_lock.unwrap_or(before.locked))
        .with_min_wait_ms(wait_ms.unwrap_or(before.min_wait_ms)))
}

fn earlier(
    stated: &file::Key,
    place: &Place,
    purpose: KeyPurpose,
    before: Option<EarlierSigning>,
) -> Checked<Option<EarlierSigning>> {
    let duration_ms = place.parse("earlier_versions_sign", stated.earlier_versions_sign.as_ref(), interval_ms)?;
    let only_crls = stated.only_crls.or(before.map(|rule| rule.only_crls)).unwrap_or(false);
    let place = place.at("earlier_versions_sign");
    match duration_ms.unwrap_or(before.map(|rule| rule.duration_ms)) {
        None if stated.only_crls == Some(true) => place.refuse("`only_crls` needs a time here"),
        None => Ok(None),
        Some(_) if purpose.protects_data() => place.refuse("this is for signing keys"),
        Some(ms) if !(1..=EarlierSigning::MAX_DURATION_MS).contains(&ms) => {
            place.refuse("it must be above 0, and at most 50y")
        }
        Some(ms) => Ok(Some(if only_crls { EarlierSigning::crls(ms) } else { EarlierSigning::anything(ms) })),
    }
}
