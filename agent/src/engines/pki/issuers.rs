//! A mount's issuers and keys, as they were read from the cluster.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use sha2::{Digest as _, Sha256};
use symbolon_client::Name;
use symbolon_client::mounts::Mount;
use symbolon_client::pki::PkiMount;
use symbolon_client::x509::issuers_of;
use symbolon_files::escape::excerpt;
use tokio::sync::OnceCell;

use super::config::{Config as _, Defaults};
use super::critical::{self, CHAIN_MARK};
use super::documents::{Document, certificates};
use super::issuer::Issuer;
use super::lists::Revocation;
use super::records::{CHAIN, DEFAULT, ISSUER, IssuerRecord, KEY, KeyRecord, REVOKED, entry_name};
use crate::backend::Age;
use crate::engines::catalog::Labels;
use crate::engines::error::{Error, Result, own};
use crate::engines::lifetimes::now_s;
use crate::engines::settings::Settings as _;
use crate::engines::state::Engines;

/// A CA certificate of a mount.
pub(crate) struct Entry {
    /// The issuer's id. It is derived from the certificate, so it never stands for another one.
    pub(crate) id: String,
    pub(crate) certificate: Document,
    pub(super) record: IssuerRecord,
    /// The issuer's key, if the mount may sign with it.
    pub(super) key: Option<Name>,
    /// The ids of its [parents](Issuers::parents).
    parents: OnceLock<Vec<String>>,
    signer: OnceCell<Result<Arc<Issuer>>>,
}

impl Entry {
    pub(super) fn new(certificate: Document, record: IssuerRecord) -> Self {
        let digest = Sha256::digest(&certificate.der);
        let id = uuid::Builder::from_custom_bytes(*digest.first_chunk().unwrap_or(&[0; 16])).into_uuid().to_string();
        let record = IssuerRecord { certificate: certificate.pem.clone(), ..record };
        Self { id, certificate, record, key: None, parents: OnceLock::new(), signer: OnceCell::new() }
    }

    pub(crate) fn name(&self) -> &str {
        &self.record.settings.issuer_name
    }

    /// For messages.
    pub(super) fn describe(&self) -> String {
        format!("issuer `{}`", if self.name().is_empty() { &self.id } else { self.name() })
    }

    pub(super) fn has_expired(&self) -> bool {
        self.certificate.expiry_s() <= now_s()
    }

    pub(super) fn is_usable(&self) -> bool {
        self.record.revoked_s.is_none() && !self.has_expired()
    }

    fn is_root(&self) -> bool {
        self.certificate.is_root()
    }

    /// Whether both have one name and one public key, and so verify the same certificates.
    pub(super) fn is_same_ca(&self, other: &Self) -> bool {
        let [one, other] = [self, other].map(|entry| entry.certificate.content());
        one.subject() == other.subject() && one.subject_public_key_info() == other.subject_public_key_info()
    }
}

pub(crate) struct Issuers {
    pub(crate) mount: Mount,
    pub(super) labels: Labels,
    /// By id.
    pub(super) entries: BTreeMap<String, Entry>,
    pub(super) keys: BTreeMap<Name, KeyRecord>,
    /// The keys that the cluster lets the mount sign with, beside its `authority`.
    pub(super) further_keys: BTreeSet<Name>,
    /// The id of the default issuer.
    pub(super) default: Option<String>,
}

impl Issuers {
    /// As the agent's own identity sees them.
    pub(crate) async fn of(engines: &Engines, mount: &Mount, age: Age) -> Result<Arc<Self>> {
        let load = || async { Ok(Some(Self::load(engines, &mount.path).await.map(Arc::new))) };
        engines.pki.issuers.get(&mount.path, age, load).await?.ok_or_else(Error::absent)?
    }

    /// A change adds a key before its issuer, and that before it becomes the default. This reads in the opposite order.
    async fn load(engines: &Engines, path: &Name) -> Result<Self> {
        let mount = engines.mount(path.as_str(), Age::Fresh).await?;
        let labels = engines.entry(&entry_name(&mount)?, Age::Fresh).await?.unwrap_or_default();
        let mut issuers = Self::parse(mount, Labels::clone(&labels), BTreeSet::new())?;
        if issuers.entries.values().any(|entry| entry.record.key.is_some() && entry.key.is_none()) {
            let client = engines.backend.client().by_majority();
            let further_keys = PkiMount::new(&client, path).keys().await.map_err(own)?;
            issuers = Self::parse(issuers.mount, issuers.labels, further_keys)?;
        }
        Ok(issuers)
    }

    pub(super) fn parse(mount: Mount, labels: Labels, further_keys: BTreeSet<Name>) -> Result<Self> {
        critical::check_known(&labels)?;
        let mut entries = BTreeMap::new();
        let mut keys = BTreeMap::new();
        for (label, text) in &labels {
            if label.starts_with(ISSUER) {
                let record = IssuerRecord::parse(text.as_bytes())?;
                for certificate in certificates(&record.certificate)?.into_iter().take(1) {
                    let entry = Entry::new(Document::new(certificate)?, record.clone());
                    entries.insert(entry.id.clone(), entry);
                }
            } else if let Some(key) = label.strip_prefix(KEY).and_then(|key| Name::new(key).ok()) {
                keys.insert(key, KeyRecord::parse(text.as_bytes())?);
            }
        }
        let mut default = None;
        if let Some(key) = &mount.authority
            && let Some(chain) = labels.get(&format!("{CHAIN}{key}")).filter(|chain| !chain.is_empty())
        {
            for certificate in certificates(chain.trim_start_matches(CHAIN_MARK))? {
                let entry = Entry::new(Document::new(certificate)?, IssuerRecord::default());
                let entry = entries.entry(entry.id.clone()).or_insert(entry);
                if default.is_none() {
                    entry.record.key = Some(key.to_string());
                    default = Some(entry.id.clone());
                }
            }
        }
        let usable = Vec::from_iter(mount.authority.iter().chain(&further_keys));
        for entry in entries.values_mut() {
            entry.record.revoked_s =
                labels.get(&format!("{REVOKED}{}", entry.id)).map(|value| Revocation::parse(value).revoked_s);
            entry.key = usable.iter().copied().find(|key| entry.record.key.as_deref() == Some(key.as_str())).cloned();
        }
        for key in usable {
            keys.entry(key.clone()).or_default();
        }
        // The mount's record was read before a change, or a cluster's file has set its key.
        let of_authority = entries.values().filter(|entry| entry.key.is_some() && entry.key == mount.authority);
        let newest = of_authority.max_by_key(|entry| entry.certificate.expiry_s()).map(|entry| entry.id.clone());
        Ok(Self { mount, labels, entries, keys, further_keys, default: default.or(newest) })
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values()
    }

    pub(crate) fn is_default(&self, entry: &Entry) -> bool {
        self.default.as_ref() == Some(&entry.id)
    }

    /// The issuer with an id or a name, or the default.
    pub(crate) fn find(&self, reference: &str) -> Result<&Entry> {
        if reference != DEFAULT {
            let found = self.entries.get(reference).or_else(|| self.all().find(|entry| entry.name() == reference));
            let unknown = || Error::bad(format!("unable to find PKI issuer for reference: {}", excerpt(reference)));
            return found.filter(|_| !reference.is_empty()).ok_or_else(unknown);
        }
        self.default.as_ref().and_then(|id| self.entries.get(id)).ok_or_else(|| match self.mount.authority {
            None => Error::bad("no default issuer currently configured"),
            Some(_) => Error::bad(format!(
                "the mount has no CA certificate; or the agent's own identity has no role on `{}/issuer`",
                self.mount.path
            )),
        })
    }

    /// The cluster's name for one of the mount's keys, by that name, by its `key_name`, or as the default.
    pub(super) fn find_key(&self, reference: &str) -> Option<&Name> {
        if reference == DEFAULT {
            let chosen = Defaults::stored(&self.labels).ok().and_then(|defaults| defaults.key);
            let chosen = self.keys.keys().find(|key| chosen.as_deref() == Some(key.as_str()));
            let only = self.keys.keys().next().filter(|_| self.keys.len() == 1);
            return chosen.or(self.mount.authority.as_ref()).or(only);
        }
        let by_id = self.keys.keys().find(|key| key.as_str() == reference);
        let by_name = || self.keys.iter().find(|(_, record)| !reference.is_empty() && record.key_name == reference);
        by_id.or_else(|| by_name().map(|(key, _)| key))
    }

    /// Whether the cluster lets the mount sign with a key.
    pub(super) fn has_key(&self, key: &Name) -> bool {
        self.mount.authority.as_ref() == Some(key) || self.further_keys.contains(key)
    }

    /// The certificates of the CA that signed an issuer's, the best first. A root that was cross-signed has such parents too.
    /// Of those that have the same issuer themselves, only the best counts.
    fn parents<'a>(&'a self, child: &'a Entry) -> impl Iterator<Item = &'a Entry> {
        let find = || {
            let signers = issuers_of(&child.certificate.parsed, self.all().map(|entry| &entry.certificate.parsed));
            let mut found = Vec::from_iter(self.all().filter(|entry| signers.contains(&&entry.certificate.parsed)));
            found.sort_by_key(|entry| {
                (entry.id != child.id, !entry.is_usable(), !entry.is_root(), Reverse(entry.certificate.start_s()))
            });
            let origin = |entry: &Entry| {
                let key_id = entry.certificate.authority_key_id();
                let is_by_own_key = entry.is_root() && key_id.is_empty();
                (entry.certificate.content().issuer().to_string(), (!is_by_own_key).then_some(key_id))
            };
            let mut origins = BTreeSet::new();
            found.retain(|entry| (origins.is_empty() || entry.is_usable()) && origins.insert(origin(entry)));
            Vec::from_iter(found.into_iter().map(|entry| entry.id.clone()))
        };
        child.parents.get_or_init(find).iter().filter_map(|id| self.entries.get(id))
    }

    /// One path from an issuer to its root. The constraints on it bound what the issuer certifies.
    pub(super) fn path<'a>(&'a self, entry: &'a Entry) -> Vec<&'a Entry> {
        let mut path = vec![entry];
        while let Some(parent) = path.last().and_then(|child| self.parents(child).next())
            && path.iter().all(|known| known.id != parent.id)
        {
            path.push(parent);
        }
        path
    }

    /// An issuer and every path from it to a root, without what has expired. A path beside the best one must be usable up to its
    /// end, and must not lead back: two roots may have cross-signed each other.
    fn ancestors<'a>(&'a self, first: &'a Entry) -> Vec<&'a Entry> {
        let mut found = vec![first];
        let mut next = 0;
        while let Some(&child) = found.get(next) {
            for (rank, parent) in self.parents(child).enumerate() {
                let is_below = |ca: &Entry| found.iter().take(next + 1).any(|known| known.is_same_ca(ca));
                let path = self.path(parent);
                let leads_back = path.iter().skip(1).any(|above| is_below(above));
                let is_wanted = rank == 0 || (path.iter().all(|link| link.is_usable()) && !leads_back);
                if is_wanted && !parent.has_expired() && found.iter().all(|known| known.id != parent.id) {
                    found.push(parent);
                }
            }
            next += 1;
        }
        found
    }

    /// The issuers in a `manual_chain`.
    pub(super) fn pinned<'a>(&'a self, entry: &'a Entry) -> Vec<&'a Entry> {
        entry.record.settings.manual_chain.iter().filter_map(|id| self.entries.get(id)).collect()
    }

    /// What verifiers get: its `manual_chain` until a link of that expires, or else its [own](Self::found_chain).
    pub(crate) fn chain<'a>(&'a self, entry: &'a Entry) -> Vec<&'a Entry> {
        let pinned = self.pinned(entry);
        if pinned.is_empty() || pinned.iter().skip(1).any(|link| link.has_expired()) {
            return self.found_chain(entry);
        }
        pinned
    }

    /// The ancestors of an issuer, where a cross-certificate takes the place of its root. Whoever trusts that root has
    /// it already, and GnuTLS and Java's key stores refuse a chain with both.
    pub(super) fn found_chain<'a>(&'a self, entry: &'a Entry) -> Vec<&'a Entry> {
        let all = self.ancestors(entry);
        let is_replaced = |root: &Entry| root.is_root() && all.iter().any(|one| !one.is_root() && one.is_same_ca(root));
        all.iter().copied().filter(|one| !is_replaced(one)).collect()
    }

    /// The roots that cross-certificates replace in its chain. A CA below it needs them when those expire.
    pub(super) fn replaced_roots<'a>(&'a self, entry: &'a Entry) -> Vec<&'a Entry> {
        let chain = self.chain(entry);
        let is_replaced = |root: &&Entry| {
            let mut of_its_ca = chain.iter().filter(|link| link.is_same_ca(root)).peekable();
            root.is_root() && of_its_ca.peek().is_some() && of_its_ca.all(|link| !link.is_root())
        };
        self.ancestors(entry).into_iter().filter(is_replaced).collect()
    }

    pub(crate) fn chain_pem<'a>(&'a self, entry: &'a Entry) -> Vec<&'a str> {
        self.chain(entry).into_iter().map(|one| one.certificate.pem.as_str()).collect()
    }

    /// An issuer with its key, ready to sign.
    pub(super) async fn signer(&self, engines: &Engines, entry: &Entry) -> Result<Arc<Issuer>> {
        let load = async || Box::pin(Issuer::load(engines, self, entry)).await.map(Arc::new);
        entry.signer.get_or_init(load).await.clone()
    }
}
