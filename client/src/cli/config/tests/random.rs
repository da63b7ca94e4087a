//! Seeded random pairs of clusters and files.

use std::collections::{BTreeMap, BTreeSet};

use rand_chacha::ChaCha20Rng;
use rand_core::{RngCore as _, SeedableRng as _};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::config::AccessState;
use symbolon_protocol::policy::{Asker, KeyFacts, Policies, Subject};
use symbolon_protocol::state::policies::PolicyRecord;

use super::machine::{Machine, name};
use crate::cli::config::access::from_file;
use crate::cli::config::file::{self, File};
use crate::cli::config::plan::Work;

const FILES_PER_SEED: usize = 6;
const GROUPS: [&str; 2] = ["red", "blue"];
const TENANTS: [&str; 2] = ["acme", "shop"];

struct Dice(ChaCha20Rng);

impl Dice {
    fn one_in(&mut self, count: u32) -> bool {
        self.0.next_u32().is_multiple_of(count)
    }

    fn some_of<'a>(&mut self, items: impl IntoIterator<Item = &'a str>) -> Vec<String> {
        items.into_iter().filter(|_| self.one_in(2)).map(str::to_owned).collect()
    }

    fn roles(&mut self) -> Vec<String> {
        self.some_of(["signer=*", "signer=acme/*", "auditor=*", "decrypter=*"])
    }

    fn tenant(&mut self, file: &File) -> Option<String> {
        file.tenants.iter().find(|_| self.one_in(4)).cloned()
    }

    fn policy(&mut self) -> file::Policy {
        let group = if self.one_in(2) { "red" } else { "blue" };
        let verb = if self.one_in(2) { "sign" } else { "destroy key" };
        let text = match self.0.next_u32() % 3 {
            0 => format!(r#"forbid (principal in Group::"{group}", action == Action::"{verb}", resource);"#),
            1 => format!(r#"permit (principal in Group::"{group}", action == Action::"{verb}", resource);"#),
            _ => format!(
                r#"forbid (principal, action == Action::"{verb}", resource) unless {{ principal in Group::"{group}" }};"#
            ),
        };
        file::Policy { text: Some(text), file: None }
    }

    fn new_key(&mut self) -> String {
        let mut seed = [0; 32];
        self.0.fill_bytes(&mut seed);
        Identity::from_seed(&seed).public().to_string()
    }

    fn clients(&mut self, file: &mut File, known: &BTreeMap<String, file::Client>) {
        // The key of a client that the file drops, which a new one may take.
        let mut dropped = None;
        for called in ["root", "a", "b", "c", "d"] {
            let is_root = called == "root";
            let known_key = known.get(called).map(|client| client.public_key.clone());
            if !is_root && self.one_in(3) {
                dropped = known_key;
                continue;
            }
            let kept = match known_key {
                Some(key) => (is_root || !self.one_in(4)).then_some(key),
                None => dropped.take(),
            };
            let public_key = kept.unwrap_or_else(|| self.new_key());
            let mut roles = self.roles();
            let is_membership_signer = is_root || self.one_in(3);
            roles.extend(
                is_membership_signer.then(|| if is_root || self.one_in(2) { "admin" } else { "operator" }.to_owned()),
            );
            let client = file::Client {
                public_key,
                roles,
                tenant: self.tenant(file).filter(|_| !is_membership_signer),
                subjects: self.some_of([called]),
            };
            file.clients.insert(called.to_owned(), client);
        }
    }

    /// A file for the same cluster.
    fn file(&mut self, shown: File) -> File {
        let File { edition, cluster, defaults, mut settings, clients, .. } = shown;
        for setting in ["strict-mounts", "key-import", "post-quantum"] {
            settings.insert(setting.to_owned(), self.one_in(2));
        }
        let mut file = File { edition, cluster, defaults, settings, tenants: self.some_of(TENANTS), ..File::default() };
        self.clients(&mut file, &clients);
        for group in GROUPS {
            let members = self.some_of(file.clients.keys().map(String::as_str));
            file.groups.insert(group.to_owned(), members);
        }
        for called in self.some_of(["p", "q", "r"]) {
            file.policies.insert(called, self.policy());
        }
        for called in self.some_of(["ci", "web"]) {
            let unconfined = file.clients.iter().filter(|(_, client)| client.tenant.is_none());
            let mut brokers = self.some_of(unconfined.map(|(broker, _)| broker.as_str()));
            brokers.push("root".to_owned());
            let role = file::LoginRole {
                method: "approle".to_owned(),
                brokers,
                roles: self.some_of(["signer=*", "decrypter=*"]),
                groups: self.some_of(GROUPS),
                tenant: self.tenant(&file),
                ..file::LoginRole::default()
            };
            file.login_roles.insert(called, role);
        }
        file
    }
}

/// What each client may do, as the holders would decide it.
fn rights(state: &AccessState) -> BTreeSet<String> {
    let records = state.policies.iter().map(|(called, text)| PolicyRecord {
        name: called.clone(),
        text: text.clone(),
        put_by: name("root"),
        put_ms: 0,
    });
    let policies = Policies::read(&Vec::from_iter(records)).unwrap();
    let mut rights = BTreeSet::new();
    for (client, entry) in &state.clients {
        let access = &entry.access;
        let asker = Asker { name: client.clone(), groups: access.groups.clone(), grants: access.grants.clone() };
        let data_roles = access.data_grants.iter().map(|grant| grant.role).collect();
        for key in ["acme/one", "other"] {
            let subject = Subject::Key(KeyFacts::missing(name(key)));
            for verb in ["sign", "destroy key", "decrypt"] {
                let decision = policies.case_with((&asker, &data_roles), verb, &subject).unwrap().always(false);
                rights.extend(decision.unwrap().permitted.then(|| format!("{client} may {verb} {key}")));
            }
        }
    }
    rights
}

/// Applies a file, and is killed and run again at random. Returns the cases that it has met.
fn apply(machine: &mut Machine, dice: &mut Dice, file: &File) -> Result<BTreeSet<&'static str>, String> {
    let text = toml::to_string(file).unwrap();
    let before = machine.cluster().configuration.access;
    let stated = from_file(file, &before).unwrap();
    let allowed = &rights(&before) | &rights(&stated);
    let has_conflicts = !machine.plan(&text, false).unwrap().conflicts.is_empty();
    let prune = has_conflicts || dice.one_in(2);
    let mut met = BTreeSet::from_iter([if prune { "pruned" } else { "drift kept" }]);
    met.extend(has_conflicts.then_some("a conflict with drift"));
    for _ in 0..30 {
        let plan = machine.plan(&text, prune).unwrap();
        if plan.steps.is_empty() {
            let is_as_stated = machine.cluster().configuration.access == stated;
            assert_eq!(plan.drift.is_empty(), is_as_stated);
            assert!(is_as_stated || !prune);
            return Ok(met);
        }
        let mut is_changed = false;
        for step in &plan.steps {
            let said = Vec::from_iter(step.changes.iter().map(|change| change.difference.to_string())).join("\n");
            match machine.take(&step.work) {
                // No client leaves its tenant while a policy permits it something.
                Err(refusal) if refusal.message.contains("would have the permissions of policy") => return Ok(met),
                taken => taken.map_err(|refusal| format!("{refusal}, with prune = {prune}, at\n{said}"))?,
            }
            let excess = &rights(&machine.cluster().configuration.access) - &allowed;
            if !excess.is_empty() {
                return Err(format!("{excess:?}, with prune = {prune}, after\n{said}"));
            }
            is_changed |= matches!(step.work, Work::Access { .. });
            met.extend(match (&step.work, is_changed) {
                (Work::MoveSeats(_), _) => Some("a new identity"),
                (Work::Commit { .. }, false) if said.starts_with("- client") => Some("an early dismissal"),
                (Work::Commit { .. }, true) if said.starts_with("- client") => Some("a late dismissal"),
                (Work::Commit { .. }, false) if said.starts_with("+ client") => Some("an early appointment"),
                (Work::Commit { .. }, true) if said.starts_with("~ client") => Some("a late appointment"),
                _ => None,
            });
            if dice.one_in(4) {
                break;
            }
        }
    }
    Err(format!("the plan never becomes empty, with prune = {prune}"))
}

#[test]
fn any_file_is_reached_without_a_right_that_neither_it_nor_the_cluster_gives() {
    assert!(!apply_random_files(2).is_empty());
}

#[test]
fn any_file_is_reached_at_full_size() {
    let met = apply_random_files(12);
    assert_eq!(met.len(), 8, "only these cases arose: {met:?}");
}

/// Returns the cases that arose.
fn apply_random_files(seeds: u64) -> BTreeSet<&'static str> {
    let mut met = BTreeSet::new();
    let mut failures = Vec::new();
    for seed in 0..seeds {
        let mut dice = Dice(ChaCha20Rng::seed_from_u64(seed));
        let mut machine = Machine::new();
        for round in 0..FILES_PER_SEED {
            let file = dice.file(machine.cluster().to_file());
            match apply(&mut machine, &mut dice, &file) {
                Ok(cases) => met.extend(cases),
                Err(failure) => failures.push(format!("seed {seed}, file {round}: {failure}")),
            }
            let shown = machine.show();
            assert!(machine.plan(&shown, true).unwrap().is_empty(), "seed {seed}, file {round}:\n{shown}");
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    met
}
