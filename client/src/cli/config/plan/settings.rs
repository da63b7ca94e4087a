//! The steps for settings, custodians, classes and mounts. What the file does not state stays as it is.

use std::collections::{BTreeMap, BTreeSet};

use crate::cli::backup::custodian::PublicFile;
use symbolon_client::mounts::{Engine, Mount};
use symbolon_client::settings::Setting;
use symbolon_client::{ClassRules, KeyClass, Name};
use symbolon_protocol::backup::DELAY_MS;
use symbolon_protocol::backup::custodian::{Custodian, Custody};
use symbolon_protocol::id::{Digest, Threshold};
use symbolon_protocol::internal::config::Difference;
use symbolon_protocol::limits::ROSTER_NODES;
use symbolon_protocol::request::{Action, BackupCommand, MountCommand, SettingsCommand};

use super::{Change, Restrictions, Step, Work};
use crate::cli::common::parse::{self, rfc3339};
use crate::cli::config::access::undefined;
use crate::cli::config::cluster::{Cluster, class_section, custodians_section, mount_section};
use crate::cli::config::file::{self, File, facts};
use crate::cli::config::rules::{duration_ms, interval_ms};
use crate::cli::config::source::{Checked, Place};

const ENGINES: [Engine; 5] = [Engine::Kv, Engine::Transit, Engine::Pki, Engine::Ssh, Engine::Database];

/// What the cluster is to have, and the steps to it.
pub(super) struct Planned<T> {
    pub(super) wanted: T,
    pub(super) steps: Vec<Step>,
}

/// The settings that are to be enabled.
pub(super) fn enabled(file: &File, cluster: &Cluster) -> Checked<BTreeSet<Setting>> {
    let mut enabled = cluster.configuration.settings.clone();
    enabled.extend(Setting::ALL.iter().filter(|setting| cluster.is_new() && setting.is_recommended()));
    for (name, is_on) in &file.settings {
        let Some(setting) = Setting::ALL.iter().find(|setting| setting.name() == name) else {
            let known = Vec::from_iter(Setting::ALL.iter().map(|setting| setting.name())).join(", ");
            return Place::of("settings").at(name).refuse(format!("the settings are {known}"));
        };
        enabled.remove(setting);
        enabled.extend(is_on.then_some(setting));
    }
    Ok(enabled)
}

/// The steps for settings, by their place in a plan.
pub(super) struct SettingSteps {
    pub(super) safer: Option<Step>,
    pub(super) laxer: Option<Step>,
    /// `strict-mounts`, if it would shut out a mount that the plan records.
    pub(super) after_mounts: Option<Step>,
}

pub(super) fn steps(cluster: &Cluster, enabled: &BTreeSet<Setting>, mounts: &MountSteps) -> SettingSteps {
    let present = &cluster.configuration.settings;
    let changed = enabled.symmetric_difference(present).copied();
    let (safer, laxer): (Vec<_>, _) = changed.partition(|one| enabled.contains(one) == one.protects());
    let may_be_in_use = !(cluster.is_new() || mounts.plain.is_empty() && mounts.with_key.is_empty());
    let (after_mounts, safer) = safer.into_iter().partition(|one| *one == Setting::StrictMounts && may_be_in_use);
    SettingSteps {
        safer: step(safer, present, enabled, Restrictions::Kept),
        laxer: step(laxer, present, enabled, Restrictions::Loosened),
        after_mounts: step(after_mounts, present, enabled, Restrictions::Kept),
    }
}

/// The step that switches the `changed` settings, if there are any.
fn step(
    changed: Vec<Setting>,
    present: &BTreeSet<Setting>,
    enabled: &BTreeSet<Setting>,
    restrictions: Restrictions,
) -> Option<Step> {
    let [before, after] =
        [present, enabled].map(|on| changed.iter().map(|one| format!("{one} = {}", on.contains(one))).collect());
    let difference = Difference::of_facts("settings", &"", Some(before), Some(after));
    let (enable, disable) = changed.iter().copied().partition(|setting| enabled.contains(setting));
    let command = SettingsCommand::Change { enable, disable };
    (!changed.is_empty()).then(|| Step::commit(command, None, Change::new(difference, restrictions)))
}

pub(super) fn custody(
    file: &File,
    loaded: &BTreeMap<String, PublicFile>,
    cluster: &Cluster,
    warnings: &mut Vec<String>,
) -> Checked<Planned<Option<Custody>>> {
    let latest = cluster.latest_custody();
    let record = cluster.configuration.custody.as_ref();
    if let Some((from_ms, next)) = record.and_then(|record| record.next.as_ref()) {
        warnings.push(format!("the custodians change to {next} at {}", rfc3339(*from_ms)));
    }
    let Some(stated) = &file.custodians else { return Ok(Planned { wanted: latest.cloned(), steps: Vec::new() }) };
    let place = Place::of("custodians");
    let mut custodians = Vec::new();
    for (name, member) in &stated.members {
        custodians.push(custodian(name, member, loaded.get(name).map(|file| &file.value), cluster)?);
    }
    let count = custodians.len();
    let Some(threshold) = Threshold::new(stated.threshold, count) else {
        return place
            .at("threshold")
            .refuse(format!("it must be at least 2, and at most the number of custodians ({count})"));
    };
    let delay_ms = place.parse("delay", stated.delay.as_ref(), duration_ms)?;
    let custody = Custody {
        threshold,
        custodians: custodians.iter().map(|custodian| (custodian.name.clone(), custodian.fingerprint())).collect(),
        delay_ms: delay_ms.or(latest.map(|latest| latest.delay_ms)).unwrap_or(DELAY_MS),
    };
    place.admit(custody.check())?;

    // The library lets a program number the custodians in any order.
    let described = |custody: &Custody| facts(&custodians_section(custody));
    if let Some(latest) = latest.filter(|latest| described(latest) == described(&custody)) {
        return Ok(Planned { wanted: Some(latest.clone()), steps: Vec::new() });
    }
    let difference = Difference::of_facts("custodians", &"", latest.map(described), Some(described(&custody)));
    if let Some(record) = record.filter(|record| described(&record.current) == described(&custody)) {
        let cancel = Step::commit(BackupCommand::CancelCustodians, None, Change::new(difference, Restrictions::Kept));
        return Ok(Planned { wanted: Some(record.current.clone()), steps: vec![cancel] });
    }
    if threshold.get() == count {
        warnings.push("losing one custodian's key loses every backup".to_owned());
    }
    let mut change = Change::new(difference, Restrictions::loosened_if(latest.is_some()));
    change.widens.push(format!("{custody} can restore every included key"));
    let openings = loaded.values().filter_map(|file| file.proof.clone()).collect();
    let step = Step::new(Work::SetCustodians { custody: custody.clone(), custodians, openings }, change);
    Ok(Planned { wanted: Some(custody), steps: vec![step] })
}

fn custodian(
    name: &str,
    stated: &file::Custodian,
    loaded: Option<&Custodian>,
    cluster: &Cluster,
) -> Checked<Custodian> {
    let place = Place::of("custodians").at("members").at(name);
    let fingerprint: Option<Digest> = place.parse("fingerprint", stated.fingerprint.as_ref(), parse::digest)?;
    let known = cluster.configuration.custodians.iter().find(|known| Some(known.fingerprint()) == fingerprint);
    match loaded.or(known) {
        None => place.refuse("the cluster does not know this custodian: name its public `file`"),
        Some(found) if found.name.as_str() != name => place.refuse(format!("this is custodian `{}`", found.name)),
        Some(found) if fingerprint.is_some_and(|stated| stated != found.fingerprint()) => {
            place.refuse(format!("its file has another fingerprint: {}", found.fingerprint()))
        }
        Some(found) => Ok(found.clone()),
    }
}

pub(super) fn classes(file: &File, cluster: &Cluster) -> Checked<Planned<BTreeMap<KeyClass, ClassRules>>> {
    let mut planned = Planned { wanted: cluster.configuration.classes.clone(), steps: Vec::new() };
    for (name, stated) in &file.classes {
        let place = Place::of("classes").at(name);
        let class = place.check(parse::class(name))?;
        let before = cluster.configuration.classes.get(&class);
        let ClassRules { policy, quorum } = before.cloned().unwrap_or_else(|| ClassRules::built_in(class));
        let rules = ClassRules {
            policy: stated.rules.clone().unwrap_or_default().over(&place.at("rules"), policy)?,
            quorum: place.parse("quorum", stated.quorum.as_ref(), parse::quorum)?.unwrap_or(quorum),
        };
        if before == Some(&rules) {
            continue;
        }
        place.admit(rules.check(class))?;
        let loosens = before.is_some_and(|before| {
            before.admit(&rules.policy).is_err() || rules.quorum.of(ROSTER_NODES) < before.quorum.of(ROSTER_NODES)
        });
        let described = |rules: &ClassRules| facts(&class_section(rules));
        let difference = Difference::of_facts("class", &class, before.map(described), Some(described(&rules)));
        let command = Action::SetClass { class, rules: Some(rules.clone()) };
        planned.steps.push(Step::commit(command, None, Change::new(difference, Restrictions::loosened_if(loosens))));
        planned.wanted.insert(class, rules);
    }
    Ok(planned)
}

/// The steps for mounts. Those that name a key follow its creation.
#[derive(Default)]
pub(super) struct MountSteps {
    pub(super) plain: Vec<Step>,
    pub(super) with_key: Vec<Step>,
}

pub(super) fn mounts(file: &File, cluster: &Cluster) -> Checked<MountSteps> {
    let present = BTreeMap::from_iter(cluster.configuration.mounts.iter().map(|mount| (&mount.path, mount)));
    let mut steps = MountSteps::default();
    for (path, stated) in &file.mounts {
        let place = Place::of("mounts").at(path);
        let path = place.check(Name::new(path))?;
        let before = present.get(&path).copied();
        let mount = mount(path, stated, &place, before)?;
        if before == Some(&mount) {
            continue;
        }
        place.admit(mount.check())?;
        let is_known = |key: &&Name| file.keys.contains_key(key.as_str()) || cluster.keys.contains_key(*key);
        if let Some(key) = mount.authority.as_ref().filter(|key| !is_known(key)) {
            return place.at("key").refuse(undefined("key", key));
        }
        // Stricter rules discard versions of secrets, so no change of them is plainly safe.
        let loosens = match before {
            Some(before) => before.rules != mount.rules || before.authority.is_some(),
            // A path can hold secrets before it is recorded as a mount.
            None => !cluster.is_new() && (mount.rules.max_versions.is_some() || mount.rules.lifetime_ms.is_some()),
        };
        let described = |mount: &Mount| facts(&mount_section(mount));
        let difference = Difference::of_facts("mount", &mount.path, before.map(described), Some(described(&mount)));
        let mut change = Change::new(difference, Restrictions::loosened_if(loosens));
        change.widens.extend(mount.authority.as_ref().map(|key| format!("its roles sign with key `{key}`")));
        let list = if mount.authority.is_some() { &mut steps.with_key } else { &mut steps.plain };
        list.push(Step::commit(MountCommand::Put { mount, before: before.cloned() }, None, change));
    }
    Ok(steps)
}

fn mount(path: Name, stated: &file::Mount, place: &Place, before: Option<&Mount>) -> Checked<Mount> {
    let Some(engine) = ENGINES.into_iter().find(|engine| engine.name() == stated.engine) else {
        return place.at("engine").refuse(format!("the engines are {}", ENGINES.map(Engine::name).join(", ")));
    };
    let mut mount = before.cloned().unwrap_or_else(|| Mount::new(path, engine));
    if mount.engine != engine {
        return place.at("engine").refuse(format!("the mount has the engine {}, which never changes", mount.engine));
    }
    let rules = &mut mount.rules;
    rules.max_versions = stated.max_versions.or(rules.max_versions);
    rules.requires_check_and_set = stated.check_and_set.unwrap_or(rules.requires_check_and_set);
    rules.lifetime_ms =
        place.parse("expire_after", stated.expire_after.as_ref(), interval_ms)?.unwrap_or(rules.lifetime_ms);
    mount.authority = place.parse("key", stated.key.as_ref(), Name::new)?.or(mount.authority);
    Ok(mount)
}
