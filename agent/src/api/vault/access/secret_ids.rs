//! The secret ids of an AppRole. The cluster keeps only a hash of each, which is its accessor.

use serde_json::{Value, json};
use symbolon_client::delegation::{Collection, Record, RecordId, SecretId, Stored, shown_name};
use symbolon_client::{Name, now_ms};
use symbolon_protocol::date::rfc3339_ms;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::secret_id_hash;
use zeroize::Zeroizing;

use super::auth_mounts::Found;
use super::roles::check_networks;
use super::{ATTEMPTS, Administration};
use crate::api::vault::call::Verb;
use crate::api::vault::error::{Error, Result, bad};
use crate::api::vault::reply::{Reply, data, listing, no_content};
use crate::auth::methods::approle::{RoleSettings, SecretIdSettings, is_live, longest_s, shortened, subject};
use crate::auth::methods::settings::{lie_within, parse};
use crate::base::fields::{Fields, extend};
use crate::base::random::random_uuid;
use crate::engines::settings::{list, map_with_commas};

/// Whoever reads the cluster's history has the hash, and could guess a shorter one.
const CHOSEN_BYTES: std::ops::RangeInclusive<usize> = 32..=1024;
const NEVER: &str = "0001-01-01T00:00:00Z";

/// A limit that a call may lower, but not raise or lift. Zero stands for none.
fn within(name: &str, asked: Option<u64>, of_role: u64) -> Result<u64> {
    match asked {
        Some(asked) if of_role > 0 && !(1..=of_role).contains(&asked) => {
            bad(format!("`{name}` cannot exceed the role's limit"))
        }
        _ => Ok(asked.unwrap_or(of_role)),
    }
}

/// The networks in a parameter, which must lie within the role's.
fn subnets(fields: &Fields, name: &str, of_role: &[String]) -> Result<Vec<String>> {
    let asked = list(fields, name)?;
    check_networks(&asked)?;
    if !lie_within(&asked, of_role) {
        return bad(format!("`{name}` must be a subset of the role's CIDR blocks"));
    }
    Ok(asked)
}

fn no_role(role: &Name) -> Error {
    Error::new(404, format!("role \"{}\" does not exist", shown_name(role)))
}

fn shown(secret_id: &SecretId, created_ms: u64) -> Result<Value> {
    let mut shown = json!({
        "secret_id_accessor": secret_id.hash.to_string(), "secret_id_num_uses": secret_id.uses_left.unwrap_or(0),
        "creation_time": rfc3339_ms(created_ms), "last_updated_time": rfc3339_ms(created_ms),
        "expiration_time": secret_id.expires_ms.map_or_else(|| NEVER.to_owned(), rfc3339_ms),
    });
    extend(&mut shown, json!(parse::<SecretIdSettings>(&secret_id.settings)?));
    Ok(shown)
}

impl Administration<'_> {
    pub(super) async fn secret_id(&self, parent: &Found, role: &Name, action: &[&str]) -> Result<Reply> {
        let mount = &parent.record.path;
        let text = |name: &str| {
            let given = self.call.fields.text(name)?.map(str::trim).filter(|text| !text.is_empty());
            given.ok_or_else(|| Error::bad(format!("missing {name}")))
        };
        let unknown_accessor = || Error::new(404, "failed to find accessor entry for secret_id_accessor");
        let id = |by: &str| {
            let hash = match by {
                "secret-id" => secret_id_hash(text("secret_id")?),
                _ => text("secret_id_accessor")?.parse().map_err(|_| unknown_accessor())?,
            };
            Ok::<_, Error>(RecordId::SecretId(mount.clone(), role.clone(), hash))
        };
        let missed = async |by: &str| match self.records.get(&RecordId::Role(mount.clone(), role.clone())).await? {
            None => Err(no_role(role)),
            // As in Vault. A secret id may have been used up, or have expired.
            Some(_) if by == "secret-id" => no_content(),
            Some(_) => Err(unknown_accessor()),
        };
        match (self.call.verb, action) {
            (Verb::Write, ["secret-id"]) => self.add_secret_id(parent, role, &Zeroizing::new(random_uuid())).await,
            (Verb::Write, ["custom-secret-id"]) => match text("secret_id")? {
                chosen if CHOSEN_BYTES.contains(&chosen.len()) => self.add_secret_id(parent, role, chosen).await,
                _ => {
                    let (least, most) = CHOSEN_BYTES.into_inner();
                    bad(format!("a custom secret id must be random, and have {least} to {most} bytes"))
                }
            },
            (Verb::List, ["secret-id"]) => {
                let accessor = |record| match record {
                    Record::SecretId(secret_id) if is_live(&secret_id) => Some(secret_id.hash.to_string()),
                    _ => None,
                };
                listing(self.all(Collection::SecretIds(mount.clone(), role.clone())).await?.filter_map(accessor), false)
            }
            (Verb::Write, [by @ ("secret-id" | "secret-id-accessor"), "lookup"]) => {
                match self.records.get(&id(by)?).await? {
                    Some(Stored { record: Record::SecretId(found), created_ms, .. }) if is_live(&found) => {
                        data(shown(&found, created_ms)?)
                    }
                    _ => missed(by).await,
                }
            }
            (Verb::Write | Verb::Delete, [by @ ("secret-id" | "secret-id-accessor"), "destroy"]) => {
                match self.try_remove(id(by)?).await? {
                    Some(reply) => Ok(reply),
                    None => missed(by).await,
                }
            }
            _ => Err(Error::new(404, "unsupported path: this setting is read and written at the role's own path")),
        }
    }

    async fn add_secret_id(&self, parent: &Found, role: &Name, text: &str) -> Result<Reply> {
        let mount = &parent.record.path;
        let tuning = parent.settings()?;
        let fields = &self.call.fields;
        let id = RecordId::Role(mount.clone(), role.clone());
        // Nobody would learn a secret id that waited for approvals.
        let records = match fields.get("secret_id") {
            Some(_) => self.delegator.seen_by(self.call.backend.patient_client()).await?,
            None => self.delegator.seen_by(self.call.backend.patient_client().without_proposals()).await?,
        };
        for _ in 0..ATTEMPTS {
            let missing = || no_role(role);
            let stored = records.get(&id).await?.ok_or_else(missing)?;
            let Record::Role(record) = &stored.record else { return Err(missing()) };
            let limits: RoleSettings = parse(&record.settings)?;
            let ttl = fields.get("ttl").map(|_| fields.duration("ttl")).transpose()?;
            let ttl_s = within("ttl", ttl.map(|ttl| ttl.unwrap_or_default().as_secs()), limits.secret_id_ttl)?;
            let warnings = Vec::from_iter(shortened(ttl_s, &tuning));
            // As in Vault, the mount shortens a lifetime, but gives none to a secret id that has none.
            let ttl_s = ttl_s.min(longest_s(&tuning));
            let uses = fields
                .integer("num_uses")?
                .map(u32::try_from)
                .transpose()
                .or_else(|_| bad("`num_uses` is out of range"))?;
            let uses = within("num_uses", uses.map(u64::from), limits.secret_id_num_uses.into())?;
            let settings = SecretIdSettings {
                metadata: map_with_commas(fields, "metadata")?,
                cidr_list: subnets(fields, "cidr_list", &limits.secret_id_bound_cidrs)?,
                token_bound_cidrs: subnets(fields, "token_bound_cidrs", &limits.token.token_bound_cidrs)?,
                secret_id_ttl: ttl_s,
            };
            settings.token(limits.token).check_size(&subject(record, settings.metadata.clone()))?;
            let secret_id = SecretId {
                mount: mount.clone(),
                role: role.clone(),
                hash: secret_id_hash(text),
                expires_ms: (ttl_s > 0).then(|| now_ms().saturating_add(ttl_s.saturating_mul(1_000))),
                uses_left: u32::try_from(uses).ok().filter(|uses| *uses > 0),
                settings: json!(settings).to_string(),
            };
            let reply = json!({
                "secret_id": text, "secret_id_accessor": secret_id.hash.to_string(), "secret_id_ttl": ttl_s,
                "secret_id_num_uses": uses,
            });
            let own = RecordId::SecretId(mount.clone(), role.clone(), secret_id.hash);
            match records.add_secret_id(secret_id, &stored).await {
                Err(error) if error.code() == ErrorCode::WrongState && !error.may_take_effect() => {
                    if records.get(&own).await?.is_some() {
                        return bad("SecretID is already registered");
                    }
                }
                added => return added.map_err(Error::from).map(|()| Reply { warnings, ..Reply::new(reply) }),
            }
        }
        Err(Error::new(503, format!("{id} keeps changing: try again")))
    }
}
