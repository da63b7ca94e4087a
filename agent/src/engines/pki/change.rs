//! Changes a mount's issuers and keys. Whatever is added is written before whatever is removed, so a call that is cut off leaves
//! a default issuer that works, and no issuer without its restrictions.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::json;
use symbolon_client::Name;
use symbolon_client::pki::PkiMount;
use symbolon_protocol::error::NEEDS_APPROVALS;
use symbolon_protocol::limits::{LABELS, LABELS_BYTES};
use symbolon_protocol::payload::ContentRule;
use tokio::sync::OwnedMutexGuard;

use super::config::{self, Config as _, Urls};
use super::critical::CHAIN_MARK;
use super::documents::bundle;
use super::issuer::first_revoked;
use super::issuers::{Entry, Issuers};
use super::lists::Revocation;
use super::records::{CHAIN, CRL_SIGNING, DEFAULT, ISSUER, KEY, KeyRecord, NEXT_DEFAULT, REVOKED, entry_name};
use crate::backend::{Age, changing};
use crate::engines::authority::key_stays;
use crate::engines::catalog::Labels;
use crate::engines::error::{Error, Result, bad};
use crate::engines::lifetimes::now_s;
use crate::engines::mounted::Mounted;

/// A mount's issuers as they are now, for a caller that may see them.
pub(super) async fn read(mounted: &Mounted<'_>) -> Result<Issuers> {
    let mount = mounted.refreshed().await?.mount;
    let labels = config::labels(mounted).await?;
    Issuers::parse(mount, labels, further_keys(mounted).await?)
}

async fn further_keys(mounted: &Mounted<'_>) -> Result<BTreeSet<Name>> {
    let path = &mounted.mount.path;
    if !mounted.engines.backend.has_pki_records(path).await? {
        return Ok(BTreeSet::new());
    }
    Ok(PkiMount::new(&mounted.caller.client().by_majority(), path).keys().await?)
}

/// Refuses, below state version 4, what needs a key beside the default issuer's.
pub(super) async fn check_several_keys(mounted: &Mounted<'_>, present: &Name) -> Result<()> {
    if mounted.engines.backend.has_pki_records(&mounted.mount.path).await? {
        return Ok(());
    }
    bad(format!(
        "the mount has an issuer, with key `{present}`, and this needs a further key: run `symbolon cluster upgrade --to 4` first"
    ))
}

pub(super) struct Change<'a> {
    mounted: &'a Mounted<'a>,
    /// The caller changes their entries, keys and default.
    pub(super) issuers: Issuers,
    pub(super) warnings: Vec<String>,
    /// The keys that this change may take from the mount. Another agent may be about to give any other one an issuer.
    removable: BTreeSet<Name>,
    /// The unexpired issuers that this change has removed.
    removed: Vec<Entry>,
    had_default: bool,
    /// Whether it only revokes or deletes, which a full mount must allow.
    is_withdrawal: bool,
    /// Whether it names the default, which ends any move that was cut off.
    sets_default: bool,
    _turn: OwnedMutexGuard<()>,
}

impl<'a> Change<'a> {
    pub(super) async fn begin(mounted: &'a Mounted<'a>) -> Result<Self> {
        let _turn = mounted.engines.pki.changes.lock(mounted.mount.path.clone()).await;
        let issuers = read(mounted).await?;
        let removable = issuers.all().filter_map(|entry| entry.key.clone()).collect();
        let had_default = issuers.default.is_some();
        Ok(Self {
            mounted,
            issuers,
            warnings: Vec::new(),
            removable,
            removed: Vec::new(),
            had_default,
            is_withdrawal: false,
            sets_default: false,
            _turn,
        })
    }

    pub(super) async fn begin_withdrawal(mounted: &'a Mounted<'a>) -> Result<Self> {
        Ok(Self { is_withdrawal: true, ..Self::begin(mounted).await? })
    }

    pub(super) fn entry(&mut self, id: &str) -> Result<&mut Entry> {
        self.issuers.entries.get_mut(id).ok_or_else(Error::absent)
    }

    /// Refuses a name that would be ambiguous for the issuer with this id.
    pub(super) fn check_name(&self, id: &str, name: &str) -> Result<()> {
        if name == DEFAULT || self.issuers.find(name).is_ok_and(|other| other.id != id) {
            return bad(format!("issuer name already in use: {name}"));
        }
        Ok(())
    }

    /// Makes a key known, and names it unless the name is empty.
    pub(super) fn know_key(&mut self, key: &Name, name: &str) -> Result<&mut KeyRecord> {
        check_key_name(&self.issuers, Some(key), name)?;
        let record = self.issuers.keys.entry(key.clone()).or_default();
        if !name.is_empty() && name != key.as_str() {
            name.clone_into(&mut record.key_name);
        }
        Ok(record)
    }

    pub(super) fn set_default(&mut self, id: &str) -> Result<()> {
        let new = self.issuers.find(id)?;
        if new.key.is_none() {
            return bad(format!("the mount has no key for {}, so it cannot be the default", new.describe()));
        }
        let has_shared_list = Urls::stored(&self.issuers.labels).is_ok_and(|urls| urls.has_shared_list());
        if let Ok(old) = self.issuers.find(DEFAULT)
            && !old.is_same_ca(new)
            && old.record.settings.urls().is_none()
            && has_shared_list
        {
            self.warnings.push(format!(
                "`crl` is now the new issuer's list. Verifiers that follow the URL in earlier certificates need `issuer/{}/crl/der`: \
                put {{{{issuer_id}}}} into `config/urls`",
                old.id
            ));
        }
        self.issuers.default = Some(new.id.clone());
        self.sets_default = true;
        Ok(())
    }

    /// The issuers that it stopped, or whose revocation is on its list, stay stopped without it.
    pub(super) async fn remove(&mut self, id: &str) -> Result<()> {
        let stopped = stopped_through(self.mounted, &self.issuers, |entry| entry.id == id).await?;
        for stopped in Vec::from_iter(stopped.into_iter().map(|entry| entry.id.clone())) {
            self.entry(&stopped)?.record.revoked_s = Some(now_s());
        }
        self.removed.extend(self.issuers.entries.remove(id).filter(|entry| !entry.has_expired()));
        self.issuers.default.take_if(|default| default == id);
        for entry in self.issuers.entries.values_mut() {
            entry.record.settings.manual_chain.retain(|link| link != id);
        }
        Ok(())
    }

    pub(super) fn remove_key(&mut self, key: &Name) {
        self.issuers.keys.remove(key);
        self.removable.insert(key.clone());
    }

    /// The labels that say what the issuers are now, with those of the settings.
    fn labels(&self) -> Result<Labels> {
        let Issuers { mount, labels, entries, keys, .. } = &self.issuers;
        let mut new = labels.clone();
        new.retain(|label, _| !label.starts_with(ISSUER) && !label.starts_with(KEY) && !is_chain(label));
        new.retain(|label, value| {
            let is_of_use =
                |id| entries.contains_key(id) || Revocation::parse(value).expiry_s.is_none_or(|at| at > now_s());
            label.strip_prefix(REVOKED).is_none_or(is_of_use)
        });
        let marks =
            entries.values().chain(&self.removed).filter_map(|entry| Some(mark(entry, entry.record.revoked_s?)));
        for (label, text) in marks {
            new.entry(label).or_insert(text);
        }
        new.extend(entries.values().map(|entry| (format!("{ISSUER}{}", entry.id), entry.record.encode())));
        new.extend(keys.iter().map(|(key, record)| (format!("{KEY}{key}"), json!(record).to_string())));
        let is_elsewhere = |entry: &Entry| mount.authority.is_some() && entry.key != mount.authority;
        new.retain(|label, id| {
            label != NEXT_DEFAULT || (!self.sets_default && entries.get(id).is_some_and(is_elsewhere))
        });
        let Ok(default) = self.issuers.find(DEFAULT) else {
            // By these, release 0.3.0 finds the key for a certificate.
            new.extend(keys.keys().map(|key| (format!("{CHAIN}{key}"), String::new())));
            return Ok(new);
        };
        if is_elsewhere(default) {
            new.insert(NEXT_DEFAULT.to_owned(), default.id.clone());
        }
        // Entries remember their parents, which this change may have replaced.
        let fresh = Issuers::parse(mount.clone(), new.clone(), BTreeSet::new())?;
        let own = fresh.find(&default.id)?;
        let path = fresh.path(own);
        let shown = if own.record.settings.manual_chain.is_empty() { path.clone() } else { fresh.pinned(own) };
        // Release 0.3.0 takes name constraints from this chain.
        let is_lost =
            |entry: &&Entry| entry.record.revoked_s.is_some() || shown.iter().all(|one| !one.is_same_ca(entry));
        let is_critical = !own.record.settings.critical().is_empty() || path.iter().any(is_lost);
        let head = if is_critical { CHAIN_MARK } else { "" };
        let chain = format!("{head}{}", bundle(shown.into_iter().map(|entry| &entry.certificate)));
        new.extend(default.key.as_ref().map(|key| (format!("{CHAIN}{key}"), chain)));
        Ok(new)
    }

    /// The issuer that is missed least: one that has expired, or else one without settings that a later certificate replaces.
    /// It is not replaced while certificates may have its id in their URLs.
    fn dispensable(&self) -> Option<&Entry> {
        let issuers = &self.issuers;
        let in_use = issuers.find(DEFAULT).map(|default| issuers.path(default)).unwrap_or_default();
        let urls = Urls::stored(&issuers.labels).unwrap_or_default();
        let is_replaced = |entry: &Entry| {
            let replaces = |other: &Entry| {
                other.id != entry.id
                    && other.record.revoked_s.is_none()
                    && other.record.settings.allows(CRL_SIGNING)
                    && other.is_same_ca(entry)
                    && other.key == entry.key
                    && other.certificate.content().issuer() == entry.certificate.content().issuer()
                    && other.certificate.expiry_s() >= entry.certificate.expiry_s()
            };
            let is_referred_to = entry.key.is_some() && urls.refer_to(&entry.id);
            entry.record.settings.is_default()
                && entry.record.revoked_s.is_none()
                && !is_referred_to
                && issuers.all().any(replaces)
        };
        let spare = issuers.all().filter(|entry| in_use.iter().all(|used| used.id != entry.id));
        spare.filter(|entry| entry.has_expired() || is_replaced(entry)).min_by_key(|entry| entry.certificate.expiry_s())
    }

    /// The new labels, once they fit into the entry with room to revoke every issuer.
    async fn fitting_labels(&mut self) -> Result<Labels> {
        loop {
            let mut labels = self.labels()?;
            if check_room(&self.issuers, &self.with_earlier_chains(&labels)).is_err() {
                // Only release 0.3.0 reads the empty chains.
                labels.retain(|label, text| {
                    !is_chain(label) || !text.is_empty() || self.issuers.labels.contains_key(label)
                });
            }
            let Err(refusal) = check_room(&self.issuers, &self.with_earlier_chains(&labels)) else { return Ok(labels) };
            let Some(entry) = self.dispensable() else {
                // A withdrawal may use the reserve.
                let choices = [labels.clone(), self.shortest(labels)];
                let fitting = choices.into_iter().find(|labels| fits(&self.with_earlier_chains(labels)));
                return fitting.filter(|_| self.is_withdrawal).ok_or(refusal);
            };
            let id = entry.id.clone();
            self.warnings
                .push(format!("{} had expired or was renewed, and was deleted to make room", entry.describe()));
            self.remove(&id).await?;
        }
    }

    /// Until the default's key has changed, the chain of the earlier one stays.
    fn with_earlier_chains(&self, labels: &Labels) -> Labels {
        let chains = self.issuers.labels.iter().filter(|(label, _)| is_chain(label));
        chains.chain(labels).map(|(label, text)| (label.clone(), text.clone())).collect()
    }

    /// Leaves out what a withdrawal can lengthen and no agent needs: the parents in the default's chain, which only release 0.3.0
    /// reads, and the lists of critical settings, which every agent that reads such lists knows.
    fn shortest(&self, mut labels: Labels) -> Labels {
        labels
            .extend(self.issuers.all().map(|entry| (format!("{ISSUER}{}", entry.id), json!(entry.record).to_string())));
        if let Ok(Entry { key: Some(key), certificate, .. }) = self.issuers.find(DEFAULT) {
            labels.insert(format!("{CHAIN}{key}"), format!("{CHAIN_MARK}{}", bundle(std::iter::once(certificate))));
        }
        labels
    }

    /// Returns the issuers as they are afterwards, and warnings.
    pub(super) async fn save(mut self) -> Result<(Issuers, Vec<String>)> {
        let labels = self.fitting_labels().await?;
        let Self { mounted, issuers, mut warnings, removable, had_default, _turn, .. } = self;
        // A cluster's file may have set a key that has no certificate yet.
        let waiting = issuers.mount.authority.clone().filter(|key| !had_default && issuers.keys.contains_key(key));
        let authority = issuers.find(DEFAULT).ok().and_then(|default| default.key.clone()).or(waiting);
        let used = BTreeSet::from_iter(issuers.all().filter_map(|entry| entry.key.clone()));
        let Issuers { mut mount, labels: before, mut further_keys, .. } = issuers;
        let client = mounted.caller.patient_client();
        let pki = PkiMount::new(&client, &mounted.mount.path);
        for key in used.iter().filter(|key| Some(*key) != authority.as_ref()) {
            if further_keys.insert(key.clone()) {
                check_several_keys(mounted, mount.authority.as_ref().unwrap_or(key)).await?;
                changing(pki.add_key(key)).await?;
            }
        }
        let entry = entry_name(&mount)?;
        let written = labels.iter().filter(|(label, text)| before.get(*label) != Some(text));
        let written = written.map(|(label, text)| (label.clone(), Some(text.clone())));
        let removed = before.keys().filter(|label| !labels.contains_key(*label)).map(|label| (label.clone(), None));
        // What the present key needs goes once it is no longer the mount's.
        let is_rebound = authority != mount.authority;
        let waits = |(label, text): &(String, Option<String>)| {
            is_rebound && text.as_ref().is_none_or(String::is_empty) && (is_chain(label) || authority.is_none())
        };
        let (mut later, at_once): (Vec<_>, Vec<_>) = written.chain(removed).partition(waits);
        later.extend((is_rebound && labels.contains_key(NEXT_DEFAULT)).then(|| (NEXT_DEFAULT.to_owned(), None)));
        mounted.label(&entry, at_once).await?;
        Mounted { mount: mount.clone(), ..*mounted }.bind(authority.as_ref()).await?;
        if let Some((old, new)) = mount.authority.as_ref().zip(authority.as_ref()).filter(|_| is_rebound) {
            warnings.extend(rule_warning(mounted, old, new).await);
        }
        mount.authority = authority;
        mounted.label(&entry, later).await?;
        for key in removable.difference(&used) {
            if further_keys.remove(key) {
                changing(pki.remove_key(key)).await?;
            }
        }
        Ok((Issuers::parse(mount, labels, further_keys)?, warnings))
    }
}

fn fits(labels: &Labels) -> bool {
    let size = |(label, text): (&String, &String)| label.len() + text.trim_start_matches(CHAIN_MARK).len();
    labels.len() <= LABELS && labels.iter().map(size).sum::<usize>() + 2 * CHAIN_MARK.len() <= LABELS_BYTES
}

/// Refuses labels that would leave no room to revoke every issuer.
pub(super) fn check_room(issuers: &Issuers, labels: &Labels) -> Result<()> {
    let marks = issuers.all().map(|entry| mark(entry, now_s()));
    if fits(&marks.chain(labels.clone()).collect()) {
        return Ok(());
    }
    let limit = LABELS_BYTES >> 10;
    bad(format!("the issuers, keys and settings of a mount take at most {limit} KiB: delete those that are not needed"))
}

/// The label that says that an issuer is revoked, and its text.
fn mark(entry: &Entry, revoked_s: u64) -> (String, String) {
    let revocation = Revocation { revoked_s, expiry_s: Some(entry.certificate.expiry_s()), lists: BTreeSet::new() };
    (format!("{REVOKED}{}", entry.id), revocation.encode())
}

/// The issuers that count as revoked without a [`mark`] of their own, and have one on their path that leaves the mount.
async fn stopped_through<'a>(
    mounted: &Mounted<'_>,
    issuers: &'a Issuers,
    is_leaving: impl Fn(&Entry) -> bool,
) -> Result<Vec<&'a Entry>> {
    // The agent's own identity may not see the revocations.
    let client = &mounted.caller.client().by_majority();
    let read = |name: Name| async move {
        // To a caller that may not see them, they would look absent.
        mounted.caller.authorise("show key", name.as_str()).await?;
        Ok(client.catalog_entry(&name).await?.map(|entry| Arc::new(entry.labels)))
    };
    let mut stopped = Vec::new();
    let has_parent = |entry: &&Entry| !entry.certificate.is_root();
    for entry in Vec::from_iter(issuers.all().filter(|entry| entry.record.revoked_s.is_none()).filter(has_parent)) {
        let path = issuers.path(entry);
        if path.iter().any(|above| is_leaving(above)) && Box::pin(first_revoked(issuers, &path, read)).await?.is_some()
        {
            stopped.push(entry);
        }
    }
    Ok(stopped)
}

/// Warns if the default passes from a key whose payload rule limits names to one whose rule differs.
async fn rule_warning(mounted: &Mounted<'_>, old: &Name, new: &Name) -> Option<String> {
    let names = async |key| match &mounted.engines.backend.key(key, Age::Recent).await.ok()??.view.policy.content {
        ContentRule::X509(rule) if !rule.dns_names.iter().any(|pattern| pattern.as_str() == "*") => {
            Some(rule.dns_names.clone())
        }
        _ => None,
    };
    let before = names(old).await?;
    names(new).await.is_none_or(|now| now.iter().any(|pattern| !before.contains(pattern))).then(|| {
        format!("the payload rule of key `{old}` limited the names of every role, and that of `{new}` allows others: see `symbolon key policy`")
    })
}

fn is_chain(label: &str) -> bool {
    label.starts_with(CHAIN)
}

/// Refuses a `key_name` that another of the mount's keys has.
pub(super) fn check_key_name(issuers: &Issuers, key: Option<&Name>, name: &str) -> Result<()> {
    if key.is_some_and(|key| key.as_str() == name) {
        return Ok(());
    }
    super::records::check_reference("key_name", name)?;
    if name == DEFAULT || issuers.find_key(name).is_some_and(|other| Some(other) != key) {
        return bad(format!("key name already in use: {name}"));
    }
    Ok(())
}

/// Removes all issuers and keys, also if their records cannot be read. It deletes no key from the cluster, and warns of that.
pub(super) async fn clear(mounted: &Mounted<'_>) -> Result<Vec<String>> {
    let _turn = mounted.engines.pki.changes.lock(mounted.mount.path.clone()).await;
    let entry = entry_name(&mounted.mount)?;
    match mounted.caller.authorise("set key policy", entry.as_str()).await {
        // A change that only lacks approvals becomes a proposal.
        Err(refusal) if !refusal.details().contains_key(NEEDS_APPROVALS) => return Err(refusal.into()),
        _ => {}
    }
    let forgetting = forgetting(mounted).await?;
    let mut warnings = mounted.unbind().await?;
    let client = mounted.caller.patient_client();
    for key in further_keys(mounted).await? {
        changing(PkiMount::new(&client, &mounted.mount.path).remove_key(&key)).await?;
        warnings.extend(Some(key_stays(&key)).filter(|warning| !warnings.contains(warning)));
    }
    mounted.label(&entry, forgetting).await.map(|()| warnings)
}

pub(super) async fn forget_records(mounted: &Mounted<'_>) -> Result<()> {
    mounted.label(&entry_name(&mounted.mount)?, forgetting(mounted).await?).await
}

/// The changes of labels that remove all issuers and keys. An empty chain stays for the default issuer's key, so that its
/// certificate can be installed again without `key_ref`.
async fn forgetting(mounted: &Mounted<'_>) -> Result<Vec<(String, Option<String>)>> {
    let labels = config::labels(mounted).await?;
    let mut marks = Vec::new();
    if let Ok(issuers) = Issuers::parse(mounted.mount.clone(), labels.clone(), BTreeSet::new()) {
        let stopped = stopped_through(mounted, &issuers, |_| true).await?;
        marks.extend(stopped.into_iter().map(|entry| mark(entry, now_s())).map(|(label, text)| (label, Some(text))));
    }
    let emptied = labels.into_iter().filter_map(|(label, text)| match is_chain(&label) {
        true => (!text.is_empty()).then_some((label, Some(String::new()))),
        false => {
            (label.starts_with(ISSUER) || label.starts_with(KEY) || label == NEXT_DEFAULT).then_some((label, None))
        }
    });
    Ok(emptied.chain(marks).collect())
}
