//! Gives a mount its keys and issuers.

use std::collections::BTreeSet;

use super::leaf_key::KeyType;
use serde_json::{Value, json};
use symbolon_client::x509::names::as_encoded_before;
use symbolon_client::x509::request;
use symbolon_client::x509::{ClusterKey, Profile, Subject, Unsigned, chain, check_issuer, issuers_of, time};
use symbolon_client::{KeySuite, Name, RsaScheme};
use symbolon_protocol::payload::{ContentRule, Pattern, X509};
use symbolon_protocol::suite::RsaSize;
use x509_cert::Certificate;
use x509_cert::der::Encode as _;
use x509_cert::der::referenced::OwnedToRef as _;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{BasicConstraints, SubjectKeyIdentifier};
use x509_cert::time::Validity;

use super::change::{self, Change, check_key_name, check_several_keys};
use super::config::{Config as _, Defaults};
use super::constraints::name_constraints;
use super::documents::{Document, certificates, serial_text, unencodable};
use super::issuance::Format;
use super::issuer::certified_version;
use super::issuers::{Entry, Issuers};
use super::management::{key_name, key_type};
use super::predecessors::{
    Predecessors, key_id_extension, reencoding_warning, renewal_warnings, root_key_id_extensions,
};
use super::records::{CHAIN, DEFAULT, ISSUER, IssuerRecord, NEXT_DEFAULT, check_reference};
use super::request::{ca_role, given_names, path_length};
use super::role::Role;
use super::store;
use super::usability::is_readable;
use crate::backend::{Age, Key};
use crate::engines::authority::{self, KeySource, longest_lifetime};
use crate::engines::ca_keys::{CaKey, NewKey};
use crate::engines::error::{Error, ErrorKind, Result, bad};
use crate::engines::lifetimes::{lifetimes, now_s};
use crate::engines::mounted::Mounted;
use crate::engines::outcome::Outcome;

/// The lifetime that the rule of a generated key allows at least, in seconds.
const VALIDITY_S: u64 = 10 * 366 * 86_400;
/// The name that `root/rotate` gives, and `root/replace` takes, unless the call has another.
pub(super) const NEXT: &str = "next";

/// What a new certificate for the default issuer's key is meant as.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Intent {
    /// The new issuer becomes the default.
    Renewal,
    /// The new issuer is added, and the default stays.
    Addition,
}

/// The rule of a generated key: any name and further CAs, for roles and its certificate to narrow. It leaves room to renew
/// that for as long as the mount allows, and for a first certificate that is valid for `first_s`.
fn any_name(mounted: &Mounted<'_>, first_s: u64) -> ContentRule {
    let [_, longest_s] = lifetimes(&mounted.mount);
    let validity_s = VALIDITY_S.max(longest_s).max(first_s);
    let patterns = |texts: &[&str]| texts.iter().filter_map(|text| Pattern::new(text).ok()).collect();
    ContentRule::X509(X509 {
        subjects: patterns(&["*", X509::CRL, X509::CSR]),
        dns_names: patterns(&["*", "IP:0.0.0.0/0", "IP:::/0", "URI:*"]),
        authority: true,
        max_validity_ms: validity_s.saturating_mul(1000),
    })
}

/// The key that a reference names: one of the mount's, or any of the cluster.
pub(super) async fn existing_key(mounted: &Mounted<'_>, issuers: &Issuers, reference: &str) -> Result<Key> {
    match issuers.find_key(reference) {
        Some(name) if issuers.has_key(name) => {
            let lost = || Error::bad(format!("the mount's key `{name}` does not exist"));
            Box::pin(mounted.caller.key(name, Age::Fresh)).await?.ok_or_else(lost)
        }
        known => mounted.existing_key(known.map_or(reference, Name::as_str)).await,
    }
}

/// The `key_name` of a call.
fn given_key_name<'a>(mounted: &Mounted<'a>) -> Result<&'a str> {
    Ok(mounted.text("key_name")?.filter(|name| *name != DEFAULT).unwrap_or_default())
}

/// The key that a `generate` call asks for. What can refuse the call comes first, since a generated key stays in the cluster.
/// `product` is what the call makes with it.
async fn provide_key(
    mounted: &Mounted<'_>,
    issuers: &Issuers,
    (product, kind): (&str, &str),
    rule: ContentRule,
) -> Result<CaKey> {
    let suite = match mounted.text("key_type")? {
        None => None,
        Some("ec") => Some(KeySuite::EcdsaP256),
        Some("ed25519") => Some(KeySuite::Ed25519),
        Some("rsa") => Some(KeySuite::Rsa),
        Some(name @ "mldsa") => {
            KeySuite::ml_dsa(KeyType::parse(name, mounted.fields.integer("key_bits")?.unwrap_or(0))?.bits())
        }
        Some(_) => return bad("a CA's `key_type` must be ec, ed25519, mldsa or rsa"),
    };
    let existing = match (kind, mounted.text("key_ref")?) {
        ("existing", reference) => Some(existing_key(mounted, issuers, reference.unwrap_or(DEFAULT)).await?),
        ("internal", None | Some(DEFAULT)) => None,
        ("internal", Some(_)) => return bad("generate/internal makes a new key: for `key_ref`, use generate/existing"),
        _ => return bad("the type in the path must be internal or existing"),
    };
    let name = existing.as_ref().map(Key::name);
    check_key_name(issuers, name, given_key_name(mounted)?)?;
    if let Some(present) = issuers.mount.authority.as_ref().filter(|present| Some(*present) != name) {
        check_several_keys(mounted, present).await?;
    }
    let names = ["common_name", "issuer_name", "key_name"].map(|name| mounted.fields.get(name));
    let call = json!([product, names]).to_string();
    let certified = issuers.all().filter_map(|entry| entry.key.as_ref()).collect();
    let new = NewKey { default: RsaSize::Bits2048, fallback: KeySuite::EcdsaP256, rule, call, certified };
    mounted.provide_key(existing.map_or(KeySource::New(new), KeySource::Own), suite).await
}

fn current_public_key(key: &Key, scheme: RsaScheme) -> Result<ClusterKey> {
    let pending = || Error::new(ErrorKind::Unavailable, "the key has no certificate yet");
    Ok(ClusterKey(key.verifying_key(key.current).ok_or_else(pending)?.clone(), scheme))
}

impl Change<'_> {
    /// Adds a certificate unless the mount has it, gives it its key, and returns its id.
    fn add(&mut self, certificate: Document, key: Option<&Key>) -> String {
        let new = Entry::new(certificate, IssuerRecord::default());
        let entry = self.issuers.entries.entry(new.id.clone()).or_insert(new);
        if let Some(name) = key.map(Key::name) {
            entry.key = Some(name.clone());
            entry.record.key = Some(name.to_string());
            self.issuers.keys.entry(name.clone()).or_default();
        }
        entry.id.clone()
    }

    /// Gives a new certificate the settings of an earlier one for its key, since a renewal lifts no restriction. That is the
    /// issuer whose name it takes, or else the default, or else the one that lasts longest.
    fn renew(&mut self, id: &str, name: &str) -> Result<()> {
        let new = self.issuers.find(id)?;
        let of_key = self.issuers.all().filter(|entry| entry.id != id && entry.key == new.key);
        let rank = |entry: &&Entry| {
            (!name.is_empty() && entry.name() == name, self.issuers.is_default(entry), entry.certificate.expiry_s())
        };
        let Some(earlier) = of_key.max_by_key(rank) else { return Ok(()) };
        let settings = earlier.record.settings.clone();
        if earlier.record.revoked_s.is_some() {
            self.warnings
                .push(format!("{} has the same key and is revoked, but this certificate is not", earlier.describe()));
        }
        self.entry(id)?.record.settings.inherit(settings);
        Ok(())
    }

    /// Makes an issuer the default if there is none, if it renews that, or if the mount's settings ask for the latest. One that
    /// the mount had before is the latest only if the call that made it the default was cut off.
    fn consider_as_default(&mut self, id: &str, intent: Intent) -> Result<()> {
        let new = self.issuers.find(id)?;
        let Ok(present) = self.issuers.find(DEFAULT) else { return self.set_default(id) };
        let is_known = self.issuers.labels.contains_key(&format!("{ISSUER}{id}"));
        let is_latest = !is_known || self.issuers.labels.get(NEXT_DEFAULT).is_some_and(|next| next == id);
        let stays = format!("{} stays the default: `config/issuers` can make it `{id}`", present.describe());
        if intent == Intent::Renewal && present.key == new.key && !new.record.is_cross_signed {
            // `crl` must go on covering the CA's earlier certificates.
            if let Some(warning) = reencoding_warning(&present.certificate, &new.certificate)
                && present.is_usable()
            {
                self.warnings.push(format!("{warning}, so {stays}"));
                return Ok(());
            }
            self.warnings.extend(renewal_warnings(&present.certificate, &new.certificate));
        } else if !is_latest || !Defaults::stored(&self.issuers.labels)?.default_follows_latest_issuer {
            let was_expected = intent == Intent::Renewal && (!new.record.is_cross_signed || present.key == new.key);
            self.warnings.extend((was_expected && present.id != id).then_some(stays));
            return Ok(());
        }
        self.set_default(id)
    }

    /// Makes an imported chain the issuer's own, if the mount would find another one and no link has expired.
    fn pin_chain(&mut self, id: &str, given: &[&Certificate]) -> Result<()> {
        let id_of = |one: &&Certificate| {
            self.issuers.all().find(|entry| entry.certificate.parsed == **one).map(|entry| entry.id.clone())
        };
        let given = Vec::from_iter(given.iter().filter_map(id_of));
        let entry = self.issuers.find(id)?;
        let is_found = [self.issuers.path(entry), self.issuers.found_chain(entry)]
            .iter()
            .any(|found| given.iter().all(|link| found.iter().any(|one| one.id == *link)));
        let has_expired = given.iter().any(|link| self.issuers.find(link).is_ok_and(Entry::has_expired));
        let pinned = &mut self.entry(id)?.record.settings.manual_chain;
        if !is_found && !has_expired {
            *pinned = given;
            let warning =
                "the mount has other certificates of these CAs, so the given chain became the issuer's `manual_chain`";
            self.warnings.push(warning.to_owned());
        } else if !pinned.starts_with(&given) {
            pinned.clear();
        }
        Ok(())
    }
}

/// The name for a root. A renewal may take that of an issuer with its own key, and a first root that of one which was cut off
/// before it got its key.
fn root_name<'a>(mounted: &Mounted<'a>, issuers: &Issuers, kind: &str, intent: Intent) -> Result<&'a str> {
    let Some(name) = mounted.text("issuer_name")?.filter(|name| *name != DEFAULT) else {
        return Ok(if intent == Intent::Addition && issuers.find(NEXT).is_err() { NEXT } else { "" });
    };
    check_reference("issuer_name", name)?;
    let key = issuers.find_key(mounted.text("key_ref")?.unwrap_or(DEFAULT));
    let renews =
        |holder: &Entry| kind == "existing" && intent == Intent::Renewal && key.is_some() && holder.key.as_ref() == key;
    let is_unfinished =
        |holder: &Entry| issuers.default.is_none() && holder.key.is_none() && holder.record.key.is_some();
    match issuers.find(name) {
        Ok(holder) if holder.id == name || !(renews(holder) || is_unfinished(holder)) => {
            bad(format!("issuer name already in use: {name}"))
        }
        _ => Ok(name),
    }
}

/// Says how to go on if a key's payload rule has refused a lifetime. No call changes that rule by itself.
fn explain_lifetime(error: Error, key: &Key, ttl: u64) -> Error {
    if error.kind != ErrorKind::Denied || ttl <= longest_lifetime(key, 0) {
        return error;
    }
    let hint =
        format!("shorten `ttl`, or give the rule a longer --max-validity with `symbolon key policy {}`", key.name());
    Error::new(error.kind, format!("{}: {hint}", error.message))
}

pub(crate) async fn generate_root(mounted: &Mounted<'_>, kind: &str, intent: Intent) -> Result<Outcome> {
    let format = Format::of(mounted)?;
    let role = ca_role(mounted)?;
    let scheme = role.scheme()?;
    let mut warnings = Vec::new();
    let name = role.subject(mounted.required("common_name")?)?;
    let alternative_names = given_names(mounted)?;
    let constraints = BasicConstraints { ca: true, path_len_constraint: path_length(mounted)? };
    let mut extensions = Vec::from_iter(name_constraints(mounted.fields)?);
    let asked = mounted.seconds("ttl")?;
    let now_s = now_s();
    let (ttl, max_ttl) = mounted.lifetime(asked, (0, 0));
    if asked.is_some_and(|asked| asked > max_ttl) {
        warnings.push(format!("the TTL is longer than the mount's max_lease_ttl of {max_ttl}s, which is being used"));
    }
    let end = |ttl: u64| time(now_s.saturating_add(ttl)).map_err(unencodable);
    end(ttl)?;
    let issuers = change::read(mounted).await?;
    root_name(mounted, &issuers, kind, intent)?;
    let rule = any_name(mounted, ttl.saturating_add(role.not_before_duration));
    let CaKey { key, warnings: mut of_key, claim } = provide_key(mounted, &issuers, ("root", kind), rule).await?;
    warnings.append(&mut of_key);
    let public_key = current_public_key(&key, scheme)?;
    warnings.extend(role.hash_warning(&key));
    let ttl = if asked.is_some() { ttl } else { ttl.min(longest_lifetime(&key, role.not_before_duration)) };
    let validity = Validity::new(time(now_s.saturating_sub(role.not_before_duration)).map_err(unencodable)?, end(ttl)?);
    let info = public_key.info().map_err(unencodable)?;
    let predecessors = Predecessors::of(&issuers, &info);
    let name = as_encoded_before(name, predecessors.names().filter(|name| is_readable(&key, name)));
    extensions.extend(predecessors.key_id(&name).map(root_key_id_extensions).transpose()?.into_iter().flatten());
    let subject = Subject { name, key: info, alternative_names };
    let profile = Profile { subject, parent: None, constraints, usages: &[], extensions };
    let unsigned = Unsigned::new(profile, validity, public_key).map_err(unencodable)?;
    let signature = authority::sign(mounted.caller, (&key, key.current), scheme, &unsigned.payload).await;
    let signature = signature.map_err(|error| explain_lifetime(error.into(), &key, ttl))?;
    let root = Document::new(unsigned.signed(&signature).map_err(unencodable)?)?;

    let mut change = Change::begin(mounted).await?;
    let issuer_name = root_name(mounted, &change.issuers, kind, intent)?;
    change.know_key(key.name(), given_key_name(mounted)?)?;
    let id = change.add(root.clone(), Some(&key));
    if intent == Intent::Renewal {
        change.renew(&id, issuer_name)?;
    }
    for entry in change.issuers.entries.values_mut().filter(|entry| entry.name() == issuer_name) {
        entry.record.settings.issuer_name.clear();
    }
    issuer_name.clone_into(&mut change.entry(&id)?.record.settings.issuer_name);
    change.consider_as_default(&id, intent)?;
    let (issuers, mut all) = change.save().await?;
    warnings.append(&mut all);
    warnings.extend(issuers.usability_warnings(&id, &key));
    warnings.extend(mounted.key_warnings(&key).await);
    // The issuer exists, so the call must not fail now. No later call gets a key that has one.
    let _ = mounted.hand_over(claim).await;
    warnings.extend(store::keep(mounted, &root).await.unwrap_or_else(|error| Some(store::not_stored(&error))));
    let certificate = format.encode("CERTIFICATE", root.der.clone());
    let data = json!({
        "certificate": certificate, "issuing_ca": certificate, "serial_number": serial_text(root.serial()), "expiration": root.expiry_s(),
        "issuer_id": id, "issuer_name": issuer_name, "key_id": key.name().as_str(), "key_name": key_name(&issuers, key.name()),
    });
    Ok(Outcome { data, warnings })
}

/// Records a key that has no certificate yet, or will get another one.
async fn remember_key(mounted: &Mounted<'_>, before: Issuers, key: &Key, intent: Intent) -> Result<Issuers> {
    let name = given_key_name(mounted)?;
    let is_cross_signing = intent == Intent::Addition;
    let record = before.keys.get(key.name());
    if record.is_some_and(|record| name.is_empty() && record.is_cross_signing == is_cross_signing) {
        return Ok(before);
    }
    let mut change = Change::begin(mounted).await?;
    change.know_key(key.name(), name)?.is_cross_signing = is_cross_signing;
    Ok(change.save().await?.0)
}

pub(crate) async fn generate_key(mounted: &Mounted<'_>) -> Result<Outcome> {
    let issuers = change::read(mounted).await?;
    let CaKey { key, warnings, claim } =
        provide_key(mounted, &issuers, ("key", "internal"), any_name(mounted, 0)).await?;
    let issuers = remember_key(mounted, issuers, &key, Intent::Renewal).await?;
    mounted.hand_over(claim).await?;
    let data =
        json!({"key_id": key.name().as_str(), "key_name": key_name(&issuers, key.name()), "key_type": key_type(&key)});
    Ok(Outcome { data, warnings })
}

/// The name for a request, as the key's certificates encode it; if the call has none, it is theirs. With it comes their key id,
/// if the parent would derive another one.
fn requested_identity(
    issuers: &Issuers,
    key: &ClusterKey,
    role: &Role,
    common_name: &str,
) -> Result<(x509_cert::name::Name, Option<Extension>)> {
    let info = key.info().map_err(unencodable)?;
    let predecessors = Predecessors::of(issuers, &info);
    let own = predecessors.names().next();
    let given = role.subject_like(common_name, own)?;
    let name =
        own.filter(|_| given.is_empty()).cloned().unwrap_or_else(|| as_encoded_before(given, predecessors.names()));
    let derived = SubjectKeyIdentifier::try_from(info.owned_to_ref()).map_err(unencodable)?;
    let key_id = predecessors.key_id(&name).filter(|id| *id != derived);
    Ok((name, key_id.as_ref().map(key_id_extension).transpose()?))
}

pub(crate) async fn generate_request(mounted: &Mounted<'_>, kind: &str, intent: Intent) -> Result<Outcome> {
    let format = Format::of(mounted)?;
    let role = ca_role(mounted)?;
    let scheme = role.scheme()?;
    let common_name = mounted.text("common_name")?.unwrap_or_default();
    // A name is refused before a key is generated.
    role.subject(common_name)?;
    let names = Some(given_names(mounted)?).filter(|names| !names.is_empty());
    let mut extensions = Vec::from_iter(name_constraints(mounted.fields)?);
    let issuers = change::read(mounted).await?;
    let CaKey { key, mut warnings, claim } =
        provide_key(mounted, &issuers, ("request", kind), any_name(mounted, 0)).await?;
    let public_key = current_public_key(&key, scheme)?;
    let (name, key_id) = requested_identity(&issuers, &public_key, &role, common_name)?;
    extensions.extend(key_id);
    let info = request::unsigned(&public_key, name, names, true, &extensions).map_err(unencodable)?;
    let payload = info.to_der().map_err(unencodable)?;
    let signature = authority::sign(mounted.caller, (&key, key.current), scheme, &payload).await?;
    let der = request::signed(&public_key, info, &signature).map_err(unencodable)?.to_der().map_err(unencodable)?;
    remember_key(mounted, issuers, &key, intent).await?;
    mounted.hand_over(claim).await?;
    warnings.extend(role.hash_warning(&key));
    let data = json!({"csr": format.encode("CERTIFICATE REQUEST", der), "key_id": key.name().as_str()});
    Ok(Outcome { data, warnings })
}

/// The keys that imported certificates may be for: the one that `key_ref` names, or else those that the mount knows. Whoever
/// writes its records can make any key known, so one outside the mount counts only for a renewal.
async fn candidate_keys(mounted: &Mounted<'_>, issuers: &Issuers, intent: Intent) -> Result<Vec<Key>> {
    if let Some(reference) = mounted.text("key_ref")? {
        return Ok(vec![existing_key(mounted, issuers, reference).await?]);
    }
    let prefix = format!("{}/", mounted.mount.path);
    let is_own = |key: &&Name| intent == Intent::Renewal || issuers.has_key(key) || key.as_str().starts_with(&prefix);
    let earlier =
        issuers.labels.keys().filter_map(|label| label.strip_prefix(CHAIN)).filter(|_| intent == Intent::Renewal);
    let mut keys = Vec::new();
    for name in BTreeSet::from_iter(issuers.keys.keys().filter(is_own).map(Name::as_str).chain(earlier)) {
        match existing_key(mounted, issuers, name).await {
            Ok(key) => keys.push(key),
            Err(error) if matches!(error.kind, ErrorKind::Invalid | ErrorKind::Denied) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(keys)
}

/// Imports the certificates in a parameter. The mount gets at most one key for them, and never that of another's parent.
/// A renewal must have such a certificate.
pub(crate) async fn import(mounted: &Mounted<'_>, parameter: &str, intent: Intent) -> Result<Outcome> {
    let mut parsed = Vec::new();
    for certificate in certificates(mounted.required(parameter)?)? {
        if !parsed.contains(&certificate) {
            parsed.push(certificate);
        }
    }
    let given = parsed.iter().cloned().map(Document::new).collect::<Result<Vec<_>>>()?;
    let is_key_named = mounted.text("key_ref")?.is_some();
    let mut change = Change::begin(mounted).await?;
    let keys = candidate_keys(mounted, &change.issuers, intent).await?;
    let key_of = |one: &Document| keys.iter().find_map(|key| Some((key, certified_version(key, one)?.0)));
    let is_parent = |one: &Document| {
        let is_below = |other: &&Document| {
            check_issuer(other.content(), None).is_ok()
                && other.content().subject_public_key_info() != one.content().subject_public_key_info()
        };
        given.iter().filter(is_below).any(|other| !issuers_of(&other.parsed, [&one.parsed]).is_empty())
    };
    let own =
        given.iter().rev().filter(|one| is_key_named || !is_parent(one)).filter_map(|one| Some((one, key_of(one)?)));
    let first =
        own.max_by_key(|(one, (_, version))| (one.expiry_s() > now_s(), *version)).map(|(one, (key, _))| (one, key));
    match first {
        Some((one, _)) if intent == Intent::Renewal && one.expiry_s() <= now_s() => {
            return bad("the certificate has expired");
        }
        None if intent == Intent::Renewal || is_key_named => {
            return bad("no certificate is for a key of the mount: give the name of a key of the cluster as `key_ref`");
        }
        _ => {}
    }
    // An old root may not say that it is a CA.
    let above = first.map(|(one, _)| chain(&one.parsed, &parsed)).unwrap_or_default();
    let mut imported = Vec::new();
    let mut existing = Vec::new();
    for one in &given {
        let is_first = first.is_some_and(|(first, _)| first.der == one.der);
        let is_own =
            |key: &&Key| change.issuers.has_key(key.name()) || first.is_some_and(|(_, own)| own.name() == key.name());
        let key = key_of(one).map(|(key, _)| key).filter(is_own);
        match check_issuer(one.content(), None) {
            Err(problem) if is_first || first.is_none() => return bad(format!("the issuer's certificate: {problem}")),
            Err(problem) if !above.contains(&&one.parsed) => {
                change.warnings.push(format!("`{}` was left out: {problem}", one.content().subject()));
            }
            checked => {
                let before = change.issuers.entries.len();
                let id = change.add(one.clone(), key.filter(|_| checked.is_ok()));
                if change.issuers.entries.len() > before { &mut imported } else { &mut existing }.push(id);
            }
        }
    }
    let mut installed = None;
    if let Some((one, key)) = first.filter(|(one, _)| one.expiry_s() > now_s()) {
        let id = change.add(one.clone(), Some(key));
        let predecessors = Predecessors::of(&change.issuers, one.content().subject_public_key_info());
        change.warnings.extend(predecessors.cross_signing_warnings(one));
        if imported.contains(&id) {
            let is_asked_for = std::mem::take(&mut change.know_key(key.name(), "")?.is_cross_signing);
            change.entry(&id)?.record.is_cross_signed = is_asked_for;
        }
        let entry = change.issuers.find(&id)?;
        if intent == Intent::Renewal && !change.issuers.is_default(entry) && !entry.record.is_cross_signed {
            change.renew(&id, "")?;
        }
        change.pin_chain(&id, &above)?;
        change.consider_as_default(&id, intent)?;
        change.warnings.extend(mounted.key_warnings(key).await);
        installed = Some((id, key));
    }
    let (issuers, mut warnings) = change.save().await?;
    warnings.extend(installed.into_iter().flat_map(|(id, key)| issuers.usability_warnings(&id, key)));
    let key_id = |id: &String| issuers.find(id).ok().and_then(|entry| entry.key.as_ref()).map_or("", Name::as_str);
    let mapping = Value::from_iter(imported.iter().chain(&existing).map(|id| (id, key_id(id))));
    let [imported, existing] = [imported, existing].map(|ids| (!ids.is_empty()).then_some(ids));
    let data = json!({
        "imported_issuers": imported, "existing_issuers": existing, "imported_keys": null, "existing_keys": null, "mapping": mapping,
    });
    Ok(Outcome { data, warnings })
}
