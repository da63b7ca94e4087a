//! The life of a lease: opening it, looking it up, renewing and closing it.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, stream};
use rand_core::{OsRng, RngCore as _};
use serde_json::{Value, json};
use symbolon_client::leases::{Lease, LeaseCommand, LeaseId, LeaseTerms};
use symbolon_client::{Client, Name, now_ms};
use symbolon_protocol::date::rfc3339_ms;

use super::postgres::{Password, User};
use super::records::Folder;
use super::role::Role;
use super::statements;
use crate::backend::Age;
use crate::engines::error::{Error, Result, bad, own};
use crate::engines::lifetimes::lifetimes;
use crate::engines::mounted::Mounted;
use crate::engines::outcome::{Leased, Outcome};
use crate::engines::settings::Settings as _;
use crate::engines::state::Engines;

/// Users that one agent drops at a time in one database.
const DROPS_AT_ONCE: usize = 4;
/// A lease lasts at most this many seconds, whatever its role and mount allow.
const LONGEST_S: u64 = 10 * 366 * 86_400;

/// A lease's id as Vault's clients see it: without `namespace`, which is empty or ends in a slash.
pub(super) fn shown_id(namespace: &str, mount: &Name, role: &Name, id: &LeaseId) -> String {
    format!("{}/creds/{role}/{id}", mount.as_str().strip_prefix(namespace).unwrap_or(mount.as_str()))
}

/// The default and the longest lifetime of a role's leases, in milliseconds.
fn lifetimes_ms(mounted: &Mounted<'_>, role: &Role, asked: Option<u64>) -> [u64; 2] {
    let (ttl, max_ttl) = mounted.lifetime(asked, (role.default_ttl, role.max_ttl));
    let [_, of_mount] = lifetimes(&mounted.mount);
    [ttl, max_ttl].map(|seconds| seconds.min(of_mount).min(LONGEST_S) * 1000)
}

fn capped(seconds: u64) -> String {
    format!("TTL exceeded the effective max_ttl; TTL value is capped to {seconds}s")
}

/// The lease is recorded before its user exists, so no failure leaves a user that nobody knows of.
pub(crate) async fn open(mounted: &Mounted<'_>, namespace: &str, role_name: &Name) -> Result<Leased> {
    let engines = mounted.engines;
    let mount = &mounted.mount.path;
    let path = LeaseTerms::path(mount, role_name);
    let caller = mounted.caller.authorise("read secret", &path).await?;
    let role = engines
        .role(mount, role_name, Age::Recent)
        .await?
        .ok_or_else(|| Error::bad(format!("unknown role: {role_name}")))?;
    statements::CREATION.check_password(&role.creation_statements)?;
    let connection = Name::new(&role.db_name).map_err(|error| Error::bad(error.to_string()))?;
    let database = engines.open_database(mount, &connection).await?;
    if !database.settings.allows(role_name) {
        return bad(format!("\"{role_name}\" is not an allowed role"));
    }
    let mut id = [0; 16];
    OsRng.fill_bytes(&mut id);
    let id = LeaseId::from_bytes(id);
    let user = User::of(role_name, &id);
    let password = Password::random();
    let encoded = database.settings.encode(&password);
    let deputy = engines.deputy(&path, &caller).await?;

    let borrowed = engines.session(&database).await?;
    borrowed.session.begin_creation(&user).await?;
    let [ttl_ms, max_ttl_ms] = lifetimes_ms(mounted, &role, None);
    let now_ms = now_ms();
    let terms = LeaseTerms::new(role_name.clone(), connection, &(now_ms + ttl_ms..=now_ms + max_ttl_ms));
    let holder = mounted.caller.client().identity();
    deputy.client().change_leases(LeaseCommand::Open { mount: mount.clone(), id, holder, terms }).await.map_err(own)?;
    if let Err(error) =
        borrowed.session.finish_creation(mount, &user, &role.creation_statements, &encoded, now_ms + ttl_ms).await
    {
        drop(borrowed);
        // Otherwise it ends when it expires.
        let _ = deputy
            .client()
            .change_leases(LeaseCommand::Revoke { mount: mount.clone(), ids: [id].into(), holder: None })
            .await;
        return Err(error);
    }
    borrowed.give_back();

    let is_capped = role.default_ttl > ttl_ms / 1000;
    let warnings = Vec::from_iter(is_capped.then(|| capped(ttl_ms / 1000)));
    let outcome = Outcome { data: json!({"username": user.name(), "password": password}), warnings };
    Ok(Leased { id: shown_id(namespace, mount, role_name, &id), seconds: ttl_ms / 1000, outcome })
}

/// Every lease of a mount, according to a majority of the voters.
async fn all(client: &Client, mount: &Name) -> Result<Vec<Lease>> {
    let client = client.by_majority();
    let mut leases = Vec::new();
    let mut after = None;
    loop {
        let mut page = client.list_leases(mount, after, false).await?;
        leases.append(&mut page.leases);
        let Some(next) = page.next else { return Ok(leases) };
        after = Some(next);
    }
}

/// The leases whose users could not be dropped, with the causes.
pub(super) type Failures = Vec<(Lease, Error)>;

impl Engines {
    /// Drops the users of those leases that a majority of the voters know as revoked, and closes the leases.
    pub(super) async fn close_leases(&self, mount: &Name, ids: BTreeSet<LeaseId>) -> Result<Failures> {
        let mut by_connection = BTreeMap::<_, Vec<_>>::new();
        for lease in
            self.backend.client().leases(mount, ids).await.map_err(own)?.into_iter().filter(|lease| lease.is_revoked)
        {
            by_connection.entry(lease.terms.connection.clone()).or_default().push(lease);
        }
        let mut dropped = BTreeSet::new();
        let mut failures = Vec::new();
        for (lease, result) in
            futures::future::join_all(by_connection.into_values().map(|leases| self.drop_users(mount, leases)))
                .await
                .into_iter()
                .flatten()
        {
            match result {
                Ok(()) => drop(dropped.insert(lease.id)),
                Err(error) => failures.push((lease, error)),
            }
        }
        if !dropped.is_empty() {
            self.backend
                .client()
                .without_proposals()
                .change_leases(LeaseCommand::Close(mount.clone(), dropped))
                .await
                .map_err(own)?;
        }
        Ok(failures)
    }

    /// For leases of one connection. Once its database is unavailable, the rest is not tried.
    async fn drop_users(&self, mount: &Name, mut leases: Vec<Lease>) -> Vec<(Lease, Result<()>)> {
        // Only one drop at a time waits long for a table. In a fixed order, that could always be the same.
        leases.sort_by_cached_key(|_| OsRng.next_u32());
        let outage = std::sync::OnceLock::<Error>::new();
        let drop_user = |lease: Lease| async {
            let result = async {
                outage.get().cloned().map_or(Ok(()), Err)?;
                let note = |error: &Error| drop(outage.set(error.clone()));
                let database = self.open_database(mount, &lease.terms.connection).await.inspect_err(note)?;
                let role = self.secret(&Folder::Roles.path(mount, &lease.terms.role)?, Age::Recent).await;
                // A role that is deleted or damaged must not keep its users.
                let role = role.map(|role| role.and_then(|role| Role::parse(&role.value).ok()).unwrap_or_default());
                let user = User::of(&lease.terms.role, &lease.id);
                let borrowed = self.session(&database).await.inspect_err(note)?;
                match &role {
                    Ok(role) => borrowed.session.drop_user(&user, &role.revocation_statements).await?,
                    // The drop waits until the role's statements can be read.
                    Err(_) => borrowed.session.lock_out_if_present(&user).await?,
                }
                borrowed.give_back();
                role.map(drop)
            };
            let result = result.await;
            (lease, result)
        };
        stream::iter(leases).map(drop_user).buffer_unordered(DROPS_AT_ONCE).collect().await
    }
}

pub(crate) fn segments(lease: &Lease) -> [String; 3] {
    ["creds".to_owned(), lease.terms.role.to_string(), lease.id.to_string()]
}

/// The leases whose ids start with some segments, if the caller may list them.
pub(crate) async fn below(mounted: &Mounted<'_>, prefix: &[&str]) -> Result<Vec<Lease>> {
    let mut leases = all(mounted.caller.client(), &mounted.mount.path).await?;
    leases.retain(|lease| prefix.len() <= 3 && segments(lease).iter().zip(prefix).all(|(own, given)| own == given));
    Ok(leases)
}

/// A lease of a role that has not ended by itself.
fn live(found: Vec<Lease>, role: &Name) -> Result<Lease> {
    let is_live = |lease: &Lease| lease.terms.role == *role && !lease.is_revoked && now_ms() < lease.terms.expires_ms;
    found.into_iter().find(is_live).ok_or_else(|| Error::bad("invalid lease: it has ended, or never existed"))
}

/// For those who may use its role, or list the mount's leases.
pub(crate) async fn look_up(mounted: &Mounted<'_>, (role, id): (&Name, LeaseId), shown: String) -> Result<Value> {
    let caller = mounted.caller;
    let mount = &mounted.mount.path;
    let reader = if caller.authorise("read secret", &LeaseTerms::path(mount, role)).await.is_ok() {
        &mounted.engines.backend
    } else {
        caller
    };
    let Lease { terms, opened_ms, .. } = live(reader.client().leases(mount, [id].into()).await?, role)?;
    Ok(json!({
        "id": shown, "issue_time": rfc3339_ms(opened_ms), "expire_time": rfc3339_ms(terms.expires_ms), "last_renewal": null,
        "renewable": true, "ttl": terms.expires_ms.saturating_sub(now_ms()) / 1000,
    }))
}

pub(crate) async fn renew(mounted: &Mounted<'_>, (role_name, id): (&Name, LeaseId), shown: String) -> Result<Leased> {
    let engines = mounted.engines;
    let mount = &mounted.mount.path;
    let path = LeaseTerms::path(mount, role_name);
    let deputy = engines.deputy(&path, &mounted.caller.authorise("read secret", &path).await?).await?;
    let lease = live(deputy.client().leases(mount, [id].into()).await.map_err(own)?, role_name)?;
    let deleted = || Error::bad(format!("error during renew: could not find role with name \"{role_name}\""));
    let role = engines.role(mount, role_name, Age::Recent).await?.ok_or_else(deleted)?;
    let database = engines.open_database(mount, &lease.terms.connection).await?;
    let borrowed = engines.session(&database).await?;

    let asked = mounted.seconds("increment")?;
    let now_ms = now_ms();
    let [ttl_ms, max_ttl_ms] = lifetimes_ms(mounted, &role, asked);
    let expires_ms = (now_ms + ttl_ms).min(lease.terms.limit_ms).min(lease.opened_ms.saturating_add(max_ttl_ms));
    if expires_ms <= now_ms {
        return bad("past the max TTL, cannot renew");
    }
    let holder = mounted.caller.client().identity();
    deputy.client().change_leases(LeaseCommand::Renew { mount: mount.clone(), id, holder, expires_ms }).await?;
    borrowed.session.renew(&User::of(role_name, &id), &role.renew_statements, expires_ms).await?;
    borrowed.give_back();
    let seconds = (expires_ms - now_ms) / 1000;
    let is_capped = seconds < asked.unwrap_or(ttl_ms / 1000);
    let warnings = Vec::from_iter(is_capped.then(|| capped(seconds)));
    Ok(Leased { id: shown, seconds, outcome: Outcome { data: Value::Null, warnings } })
}
