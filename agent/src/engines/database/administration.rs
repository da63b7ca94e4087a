//! The calls that set up connections and roles, and the rotation of the administrator's password.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use symbolon_client::Name;
use symbolon_client::secrets::{Secret, SecretPath};

use super::connection::{Connection, PLAIN_TEXT, PLUGIN, Strictness};
use super::pools::unknown;
use super::postgres::Password;
use super::records::Folder;
use super::role::Role;
use super::statements;
use crate::base::fields::extend;
use crate::engines::error::{Error, ErrorKind, Result, bad};
use crate::engines::mounted::Mounted;
use crate::engines::settings::Settings as _;

const PLAIN_TEXT_WARNING: &str = "new passwords go to the server as plain text, and may appear in its log: prefer password_authentication=scram-sha-256";

/// A connection as it is now, for a caller that may change it.
async fn existing(mounted: &Mounted<'_>, name: &Name) -> Result<(SecretPath, Arc<Secret>, Connection)> {
    let path = Folder::Connections.path(&mounted.mount.path, name)?;
    let secret = mounted.record("write secret", &path).await?.ok_or_else(|| unknown(name))?;
    let settings = Connection::parse(&secret.value)?;
    Ok((path, secret, settings))
}

pub(crate) async fn show(mounted: &Mounted<'_>, name: &Name) -> Result<Value> {
    let path = Folder::Connections.path(&mounted.mount.path, name)?;
    let secret = mounted.record("show secret", &path).await?.ok_or_else(Error::absent)?;
    let settings = Connection::parse(&secret.value)?;
    let mut details = json!({
        "connection_url": settings.connection_url, "username": settings.username,
        "max_open_connections": settings.max_open_connections,
    });
    if !settings.password_authentication.is_empty() {
        extend(&mut details, json!({"password_authentication": settings.password_authentication}));
    }
    Ok(json!({
        "connection_details": details, "plugin_name": PLUGIN, "plugin_version": "", "password_policy": "", "verify_connection": settings.verify_connection,
        "allowed_roles": settings.allowed_roles, "root_credentials_rotate_statements": settings.root_rotation_statements,
        "disable_automated_rotation": false, "rotation_period": 0, "rotation_policy": "", "rotation_schedule": "", "rotation_window": 0,
        "skip_static_role_import_rotation": false, "tls_checks": settings.tls_checks()?,
    }))
}

/// May return a warning.
pub(crate) async fn configure(mounted: &Mounted<'_>, name: &Name) -> Result<Option<String>> {
    let fields = mounted.fields;
    let path = Folder::Connections.path(&mounted.mount.path, name)?;
    let stored = mounted.record("write secret", &path).await?;
    mounted.check_write(stored.is_some())?;
    let before = stored.as_ref().and_then(|secret| Connection::parse(&secret.value).ok()).unwrap_or_default();
    let mut settings = before.with(Strictness::Strict).updated(fields)?;
    let destination = |of: &Connection| [of.connection_url.clone(), of.username.clone(), of.tls_ca.clone()];
    let is_moved = destination(&before) != destination(&settings);
    if fields.get("password").is_some() {
        // The same password says nothing about a rotation that is under way.
        settings.next_password.take_if(|_| is_moved || before.password != settings.password);
    } else if !before.password.is_empty() && is_moved {
        // A writer may not read the password, and so must not send it elsewhere.
        return bad("changing `connection_url`, `username` or `tls_ca` requires `password` too");
    }
    // Once a server has passed the checks, neither a writer nor an attacker on the network can do away with them.
    settings.strictness =
        if is_moved && !before.vouches_for(&settings) { Strictness::Untried } else { before.strictness };
    let may_choose = is_moved || fields.get("password").is_some();
    if settings.strictness == Strictness::Untried && settings.verify_connection && may_choose {
        settings.strictness = strictest(mounted, &settings).await?;
    }
    let server = mounted.engines.server(&mounted.mount.path, &settings).await?;
    if settings.verify_connection
        && let Err(error) = server.connect().await
    {
        let warning = settings.tls_warning().map(|warning| format!("; {warning}")).unwrap_or_default();
        return bad(format!("error verifying connection: {}{warning}", error.message));
    }
    mounted.store(&path, &settings, stored.map(|secret| secret.version)).await?;
    let is_plain_text = settings.password_authentication == PLAIN_TEXT && before.password_authentication != PLAIN_TEXT;
    let warnings =
        Vec::from_iter(is_plain_text.then_some(PLAIN_TEXT_WARNING).into_iter().chain(settings.tls_warning()));
    // Terraform does not show the warnings of an answer.
    for warning in &warnings {
        tracing::warn!("database connection `{path}`: {warning}");
    }
    Ok((!warnings.is_empty()).then(|| warnings.join("; ")))
}

/// Lenient only if a host cannot be reached otherwise.
async fn strictest(mounted: &Mounted<'_>, strict: &Connection) -> Result<Strictness> {
    let lenient = strict.with(Strictness::Lenient);
    let server = |settings| mounted.engines.server(&mounted.mount.path, settings);
    let needs_leniency = strict.transports()? != lenient.transports()?
        && server(strict).await?.reaches_fewer_than(&server(&lenient).await?).await;
    Ok(if needs_leniency { Strictness::Lenient } else { Strictness::Strict })
}

/// The cluster refuses this while the connection has leases.
pub(crate) async fn remove(mounted: &Mounted<'_>, name: &Name) -> Result<()> {
    let path = Folder::Connections.path(&mounted.mount.path, name)?;
    mounted.delete(&path).await?;
    mounted.engines.database.pools.lock().remove(&path);
    Ok(())
}

pub(crate) async fn reset(mounted: &Mounted<'_>, name: &Name) -> Result<()> {
    let (path, ..) = existing(mounted, name).await?;
    mounted.engines.database.pools.lock().remove(&path);
    Ok(())
}

/// The secret has both passwords before the database gets the new one, so one of them works wherever this is cut off.
/// May return a warning.
pub(crate) async fn rotate(mounted: &Mounted<'_>, name: &Name) -> Result<Option<String>> {
    let mount = &mounted.mount.path;
    let (path, _, first) = existing(mounted, name).await?;
    let session = match mounted.engines.server(mount, &first).await?.connect().await {
        Ok((session, _)) => session,
        Err(error) => mounted.engines.retry_login(mount, &path, &first, error).await?,
    };
    session.begin_rotation().await?;
    // Only under the lock can no other rotation change which password works.
    let (path, secret, mut settings) = existing(mounted, name).await?;
    // The new password goes over the session that `first` has opened.
    if !settings.has_login_of(&first) || !settings.has_tls_checks_of(&first) {
        return bad("the connection was changed meanwhile");
    }
    statements::ROTATION.check_password(&settings.root_rotation_statements)?;
    statements::check_rotation_stays_locked(&settings.root_rotation_statements)?;
    let server = mounted.engines.server(mount, &settings).await?;
    let next = Password::random();
    settings.password = server.connect().await?.1;
    settings.next_password = Some(next.clone());
    let version = mounted.store(&path, &settings, Some(secret.version)).await?;
    let username = server.config.get_user().unwrap_or_default();
    session.finish_rotation(username, &settings.encode(&next), &settings.root_rotation_statements).await?;
    // The commit has released the lock.
    let confirmed = async {
        session.begin_rotation().await?;
        confirm_rotation(mounted, name, &settings, &next).await
    };
    let warning = confirmed.await.map_err(|error| {
        let place = format!("The statements have run, and their password is in version {version} of `{path}`");
        Error::new(error.kind, format!("{}. {place}", error.message))
    })?;
    drop(session);
    Ok(if warning.is_some() { warning } else { backup_warning(mounted).await })
}

/// Checks that the password of `rotated` was replaced, and leaves only the next one in the secret, unless another rotation
/// has followed. May return a warning.
async fn confirm_rotation(
    mounted: &Mounted<'_>,
    name: &Name,
    rotated: &Connection,
    next: &Password,
) -> Result<Option<String>> {
    let changed = || Error::new(ErrorKind::Internal, "the connection was changed during the rotation");
    let (path, secret, mut now) = existing(mounted, name).await?;
    if !now.has_login_of(rotated) {
        return Err(changed());
    }
    let working = mounted.engines.server(&mounted.mount.path, &now).await?.preferring_last().connect().await?.1;
    if working == rotated.password {
        return bad(
            "`root_rotation_statements` did not set the new password, or a pooler has its own copy of the old \
                    one: in that case, do not rotate again",
        );
    }
    if working != *next || now.next_password.as_ref() != Some(next) {
        return Ok(None);
    }
    now.password = working;
    now.next_password = None;
    let Err(error) = mounted.store(&path, &now, Some(secret.version)).await else { return Ok(None) };
    let (.., now) = existing(mounted, name).await?;
    if now.password != *next && now.next_password.as_ref() != Some(next) {
        return Err(changed());
    }
    Ok(Some(format!("the password is rotated, and the secret still has the old one too: {}", error.message)))
}

/// Waits briefly for the backup service, if the cluster has one: no other copy of a rotated password exists.
async fn backup_warning(mounted: &Mounted<'_>) -> Option<String> {
    const TIMEOUT: Duration = Duration::from_secs(5);
    const PAUSE: Duration = Duration::from_millis(100);
    let client = mounted.engines.backend.client();
    let started = Instant::now();
    let mut stored_ms = None;
    while started.elapsed() < TIMEOUT {
        let status = client.backup_status(0).await.ok()?;
        let oldest_ms = status.backlog?.oldest_ms?;
        if oldest_ms > *stored_ms.get_or_insert(status.overview.time_ms) {
            return None;
        }
        tokio::time::sleep(PAUSE).await;
    }
    Some("the new password is in no backup yet: check that `symbolon backup run` runs".to_owned())
}

pub(crate) async fn show_role(mounted: &Mounted<'_>, path: &SecretPath) -> Result<Value> {
    let secret = mounted.record("show secret", path).await?.ok_or_else(Error::absent)?;
    let mut shown = json!(Role::parse(&secret.value)?);
    extend(&mut shown, json!({"rollback_statements": []}));
    Ok(shown)
}

pub(crate) async fn configure_role(mounted: &Mounted<'_>, path: &SecretPath) -> Result<()> {
    let stored = mounted.record("write secret", path).await?;
    mounted.check_write(stored.is_some())?;
    let before = stored.as_ref().and_then(|secret| Role::parse(&secret.value).ok()).unwrap_or_default();
    let role = before.updated(mounted.fields)?;
    mounted.store(path, &role, stored.map(|secret| secret.version)).await.map(drop)
}
