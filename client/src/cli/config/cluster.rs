//! A cluster as the voters report it, and the file that states it.

use std::collections::{BTreeMap, BTreeSet};

use crate::cli::common::clients::GivenKey;
use symbolon_client::HoldersNeeded;
use symbolon_client::mounts::{Engine, Mount};
use symbolon_client::settings::Setting;
use symbolon_client::{
    ClassRules, Client, Error, KeyOrigin, KeyPolicy, KeyPurpose, KeySuite, Name, RemovedClient, Suspension,
    VerifyingKey, now_ms,
};
use symbolon_protocol::backup::custodian::Custody;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{ClusterId, KeyVersion, NodeId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::config::{Configuration, KeyConfiguration};
use symbolon_protocol::internal::strict::Strictness;
use symbolon_protocol::membership::Membership;
use symbolon_protocol::request::Role;
use symbolon_protocol::state::log_key::LOG_KEY;
use symbolon_protocol::state::records::ClusterRecord;

use super::access;
use super::file::{self, Defaults, EDITION, File, Rules};
use super::payload::Payload;
use super::rules::interval;
use crate::cli::common::out::Done;
use crate::cli::common::parse::format_duration;
use crate::cli::common::{keys, seats};

/// All that a plan compares a file with.
pub(super) struct Cluster {
    pub(super) id: ClusterId,
    pub(super) name: Name,
    pub(super) state_version: u32,
    pub(super) configuration: Configuration,
    pub(super) keys: BTreeMap<Name, KeyConfiguration>,
    /// The size of each RSA key's current version.
    pub(super) rsa_bits: BTreeMap<Name, u32>,
    /// What it takes to attack and to use the current version of each `encrypt` and `derive` key.
    pub(super) holders_needed: BTreeMap<Name, HoldersNeeded>,
    pub(super) strictness: Strictness,
    pub(super) membership: Membership,
    /// The identity of the client that asks.
    pub(super) caller: PublicKey,
    /// The identities of removed clients.
    pub(super) removed: Vec<RemovedClient>,
    /// The clients that are suspended. The file neither states nor ends that.
    pub(super) suspended: Vec<Suspension>,
    /// The identities in the file that a client had before its current one, each with that client.
    pub(super) replaced: BTreeMap<PublicKey, Name>,
    /// In a strict cluster, the new identities in the file that come without an opening.
    pub(super) unproved: BTreeSet<PublicKey>,
}

impl Cluster {
    pub(super) async fn read(client: &Client) -> Done<Self> {
        client.list_members().await?;
        let mut configuration = client.configuration().await?;
        configuration.settings = client.without_fallback().settings().await?;
        if configuration.is_restoring {
            let open = Error::new(ErrorCode::WrongState, "a restore into this cluster is open");
            return Err(open.with_hint("finish it first: `symbolon restore status` shows what is left").into());
        }
        let mut keys = BTreeMap::new();
        let mut rsa_bits = BTreeMap::new();
        for key in client.key_configurations().await? {
            if key.id.suite() == KeySuite::Rsa && !key.is_deleted {
                let shown = client.peek_key(&key.name).await?;
                // A key that is being generated is still to be created, so that `apply` waits for its job.
                if shown.view.current.is_none() && client.rsa_job_of(&shown).await?.is_some() {
                    continue;
                }
                let public_key = shown.verifying_key(shown.view.current.unwrap_or(KeyVersion::FIRST));
                rsa_bits.extend(public_key.and_then(VerifyingKey::rsa_bits).map(|bits| (key.name.clone(), bits)));
            }
            keys.insert(key.name.clone(), key);
        }
        let mut holders_needed = BTreeMap::new();
        if keys.values().any(|key| key.id.purpose().can_be_post_quantum()) {
            for key in keys::all(&client.with_confirmed_lists(), &BTreeMap::new(), None).await? {
                let needed = key.view.current.and_then(|current| key.holders_needed(current));
                holders_needed.extend(needed.map(|needed| (key.view.name, needed)));
            }
        }
        let membership = Membership::clone(&client.members());
        let removed = client.without_fallback().removed_clients().await?;
        let suspended = client.suspended_clients().await?;
        Ok(Self {
            id: client.trust().cluster(),
            name: client.trust().genesis().name.clone(),
            state_version: client.state_version().await?,
            configuration,
            keys,
            rsa_bits,
            holders_needed,
            strictness: client.trust().strictness(),
            membership,
            caller: client.identity(),
            removed,
            suspended,
            replaced: BTreeMap::new(),
            unproved: BTreeSet::new(),
        })
    }

    /// Like [`Cluster::read`], with what the cluster remembers of the identities in a file.
    pub(super) async fn read_for(client: &Client, file: &File) -> Done<Self> {
        let mut cluster = Self::read(client).await?;
        let current = BTreeSet::from_iter(cluster.configuration.access.clients.values().map(|client| client.key));
        let mut others = Vec::new();
        for text in file.clients.values().map(|stated| &stated.public_key) {
            let Some(key) = access::public_key(text).ok().filter(|key| !current.contains(key)) else { continue };
            others.push(key);
            if GivenKey::within(key, text.as_bytes()).check_committing(client).is_err() {
                cluster.unproved.insert(key);
            }
        }
        cluster.replaced = client.without_fallback().identify_clients(&others).await?;
        Ok(cluster)
    }

    /// The cluster's record in the replicated state, as far as decisions depend on it.
    pub(super) fn record(&self) -> ClusterRecord {
        ClusterRecord {
            cluster: self.id,
            name: self.name.clone(),
            state_version: self.state_version,
            membership: self.membership.version,
            time_ms: now_ms(),
            started: true,
            checkpoint_entries: 0,
        }
    }

    pub(super) fn nodes(&self) -> BTreeSet<NodeId> {
        self.membership.members.keys().copied().collect()
    }

    /// Whether it has no key but the log key, and so gets the defaults of a new cluster.
    pub(super) fn is_new(&self) -> bool {
        self.keys.keys().all(|name| name.as_str() == LOG_KEY)
    }

    pub(super) fn has_key(&self, name: &str) -> bool {
        Name::new(name).is_ok_and(|name| self.keys.contains_key(&name))
    }

    /// The custodians that were set last. They may not be in force yet.
    pub(super) fn latest_custody(&self) -> Option<&Custody> {
        let record = self.configuration.custody.as_ref()?;
        Some(record.next.as_ref().map_or(&record.current, |(_, next)| next))
    }

    /// The administrators and operators whose change of identity has not reached the membership.
    pub(super) fn unseated(&self) -> BTreeSet<&Name> {
        let Membership { administrators, operators, .. } = &self.membership;
        let clients = self.configuration.access.clients.iter().filter(|(name, client)| {
            let seat = |role: Role| if role == Role::Admin { administrators } else { operators }.get(*name);
            client.access.steward_grants().iter().any(|grant| seat(grant.role) != Some(&client.key))
        });
        clients.map(|(name, _)| name).collect()
    }

    /// Adds comments to the text of [`Cluster::to_file`], which say what each key's thresholds mean.
    pub(super) fn explain(&self, text: &str) -> Result<String, toml_edit::TomlError> {
        let mut document: toml_edit::DocumentMut = text.parse()?;
        for (name, needed) in &self.holders_needed {
            let section = document
                .get_mut("keys")
                .and_then(toml_edit::Item::as_table_mut)
                .and_then(|keys| keys.get_mut(name.as_str()));
            if let Some(section) = section.and_then(toml_edit::Item::as_table_mut) {
                let [attack, work] = seats::outcome(*needed, self.strictness);
                section.decor_mut().set_prefix(format!("\n# {attack}\n# {work}\n"));
            }
        }
        Ok(document.to_string())
    }

    /// The file whose plan is empty.
    pub(super) fn to_file(&self) -> File {
        let Configuration { access, settings, classes, mounts, .. } = &self.configuration;
        let is_shown = |key: &&KeyConfiguration| !key.is_deleted && !key.has_parent && key.name.as_str() != LOG_KEY;
        // Release 0.4.0 can read the file for as long as no later setting is on.
        let is_stated = |setting: &&Setting| setting.state_version() <= 4 || settings.contains(*setting);
        let section = |key: &KeyConfiguration| {
            // For the same reason, an imported key has no size here.
            let bits = self.rsa_bits.get(&key.name).copied().filter(|_| key.id.origin() == KeyOrigin::Generated);
            // A 1 is left out. Nobody may have chosen it, and in a file it would keep later versions from getting more.
            let count =
                self.holders_needed.get(&key.name).and_then(|needed| needed.to_attack_without_curve.try_into().ok());
            let quantum_threshold = count.filter(|count| *count > 1).map(file::QuantumThreshold::Number);
            (key.name.to_string(), file::Key { bits, quantum_threshold, ..key_section(key) })
        };
        let no_defaults =
            Defaults { log_key: Some(self.has_key(LOG_KEY)), secrets_key: Some(false), ..Defaults::default() };
        File {
            edition: EDITION,
            cluster: self.id.to_string(),
            defaults: self.is_new().then_some(no_defaults),
            settings: Setting::ALL
                .iter()
                .filter(is_stated)
                .map(|setting| (setting.to_string(), settings.contains(setting)))
                .collect(),
            custodians: self.latest_custody().map(custodians_section),
            classes: classes.iter().map(|(class, rules)| (class.to_string(), class_section(rules))).collect(),
            mounts: mounts.iter().map(|mount| (mount.path.to_string(), mount_section(mount))).collect(),
            keys: self.keys.values().filter(is_shown).map(section).collect(),
            ..access::to_file(access)
        }
    }
}

pub(super) fn custodians_section(custody: &Custody) -> file::Custodians {
    let members = custody.custodians.iter().map(|(name, fingerprint)| {
        (name.to_string(), file::Custodian { file: None, fingerprint: Some(fingerprint.to_string()) })
    });
    file::Custodians {
        threshold: custody.threshold.get(),
        delay: Some(format_duration(custody.delay_ms)),
        members: members.collect(),
    }
}

pub(super) fn class_section(rules: &ClassRules) -> file::Class {
    file::Class { quorum: Some(rules.quorum.to_string()), rules: Some(Rules::of(&rules.policy, true)) }
}

pub(super) fn mount_section(mount: &Mount) -> file::Mount {
    let is_kv = mount.engine == Engine::Kv;
    file::Mount {
        engine: mount.engine.to_string(),
        max_versions: mount.rules.max_versions,
        check_and_set: is_kv.then_some(mount.rules.requires_check_and_set),
        expire_after: is_kv.then(|| interval(mount.rules.lifetime_ms)),
        key: mount.authority.as_ref().map(Name::to_string),
    }
}

/// The fields of a key that its policy decides.
pub(super) fn policy_section(policy: &KeyPolicy, purpose: KeyPurpose) -> file::Key {
    let signs = !purpose.protects_data();
    file::Key {
        class: policy.class.map(|class| class.to_string()),
        rules: Some(Rules::of(policy, signs)),
        payload: signs.then(|| Payload::of(&policy.content)),
        ..file::Key::default()
    }
}

fn key_section(key: &KeyConfiguration) -> file::Key {
    let purpose = key.id.purpose();
    let signs = !purpose.protects_data();
    file::Key {
        id: Some(key.id.to_string()),
        purpose: Some(purpose.to_string()),
        suite: signs.then(|| key.id.suite().to_string()),
        threshold: Some(key.threshold.get()),
        // A rotation can turn it on.
        post_quantum: key.is_post_quantum.then_some(true),
        backup: key.backup,
        deletion_lock: Some(key.deletion.locked),
        min_deletion_wait: Some(format_duration(key.deletion.min_wait_ms)),
        earlier_versions_sign: signs.then(|| interval(key.earlier.map(|rule| rule.duration_ms))),
        only_crls: key.earlier.map(|rule| rule.only_crls),
        tags: Some(key.tags.clone()).filter(|tags| !tags.is_empty()),
        ..policy_section(&key.policy, purpose)
    }
}
