//! What the agent does in PostgreSQL.
//!
//! A user is created in one transaction, which holds an advisory lock on its name from before its lease exists. Whoever drops
//! it takes the same lock, and so cannot miss a creation that is still under way.
//!
//! No setting or lock outlasts a transaction, since a pooler may give the next one another connection, and this one to others.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use postgres_protocol::password::scram_sha_256;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use symbolon_client::Name;
use symbolon_client::leases::LeaseId;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_postgres::{Client, SimpleQueryMessage};
use zeroize::{Zeroize as _, Zeroizing};

use super::server::Server;
use super::statements::{self, expiration};
use crate::base::random::random;
use crate::engines::error::{Error, ErrorKind, Result};

const QUERY_TIMEOUT: Duration = Duration::from_secs(20);
/// The wait for a connection of a pool.
const POOL_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a pool keeps a connection, whose buffers hold the last passwords that it has set.
const CONNECTION_AGE: Duration = Duration::from_secs(120);
/// How often, and with what pause, terminated backends are looked for.
const DISCONNECT_POLLS: (u32, Duration) = (200, Duration::from_millis(10));
/// The wait for the lock of rotations, whose holder writes to the cluster and logs in several times.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(20);
const ROTATION_POLL_INTERVAL: Duration = Duration::from_millis(100);
const DROP_ATTEMPTS: u32 = 3;
/// A drop that waits for a table holds up all creations, and that table's readers.
const BRIEF_WAITS: &str = "SET LOCAL lock_timeout = '200ms'";
/// For the last attempt: autovacuum gives way only after a second.
const LONG_WAITS: &str = "SET LOCAL lock_timeout = '1500ms'";
/// The lock for [`LONG_WAITS`]. Several such drops in a row would make creations time out.
const LONG_DROP: &str = "long drop";
/// Precedes every query. The agent's own must not find functions or operators that a database user has defined, and an
/// agent that hangs must not hold its locks for ever.
const SETTINGS: &str = "SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL statement_timeout = '15s'; \
                        SET LOCAL lock_timeout = '5s'; SET LOCAL idle_in_transaction_session_timeout = '120s'";
/// The limits again, for a role's statements, which may end the transaction.
const LASTING_LIMITS: &str = "SET statement_timeout = '15s'; SET lock_timeout = '5s'";
const RESET: &str = "RESET ROLE; RESET ALL";
/// The lock for changes to privileges. PostgreSQL fails one of two concurrent grants on a table.
const GRANTS: &str = "grants";

/// Wiped when dropped.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Password(String);

impl Password {
    /// 128 random bits, with each class of character that password checks ask for.
    pub(super) fn random() -> Self {
        Self(format!("Sy-1{}", *Zeroizing::new(hex::encode(random(16)))))
    }

    /// What a server takes in place of the password, so that its log shows none.
    pub(super) fn scram_verifier(&self) -> Self {
        Self(scram_sha_256(self.0.as_bytes()))
    }

    /// A server's error may quote a part of the statement.
    fn redact(&self, error: Error) -> Error {
        Error::new(error.kind, error.message.replace(&self.0, "[password]"))
    }
}

impl std::ops::Deref for Password {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl Drop for Password {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

/// The database user of a lease. Its name has at most 63 of `a-z 0-9 _ -`.
pub(super) struct User {
    name: String,
    role: Name,
    lease: LeaseId,
}

impl User {
    pub(super) fn of(role: &Name, lease: &LeaseId) -> Self {
        Self { name: format!("{}{lease}", Self::prefix(role)), role: role.clone(), lease: *lease }
    }

    /// What the names of a role's users start with.
    pub(super) fn prefix(role: &Name) -> String {
        let role = role.as_str().chars().take(28).map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' });
        format!("v-{}-", String::from_iter(role))
    }

    /// The user with a name, if a lease can have it.
    fn parse(name: &str) -> Option<Self> {
        let (role, lease) = name.strip_prefix("v-")?.rsplit_once('-')?;
        Some(Self::of(&Name::new(role).ok()?, &lease.parse().ok()?)).filter(|user| user.name == name)
    }

    /// The role that inherits what it owns. With an owner that has anything else, its SECURITY DEFINER functions would
    /// gain privileges.
    fn heir(&self) -> String {
        format!("symbolon_former_{}", self.lease)
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) const fn role(&self) -> &Name {
        &self.role
    }

    pub(super) const fn lease(&self) -> LeaseId {
        self.lease
    }
}

/// Whether a user can log in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UserState {
    /// The user can log in, or is still connected.
    Active,
    LockedOut,
    Expired,
}

/// A role's statements. They run with the administrator's usual `search_path`, and what they set is undone.
fn render(own: &[String], name: &str, password: Option<&str>, expires_ms: Option<u64>) -> String {
    let own = statements::render(own, name, password, expires_ms);
    format!("{LASTING_LIMITS}; SET LOCAL search_path TO DEFAULT; {own}; {RESET}; {SETTINGS}")
}

fn lock_key(name: &str) -> i64 {
    Sha256::digest(format!("symbolon/{name}")).first_chunk().copied().map_or(0, i64::from_be_bytes)
}

/// Takes a lock until the end of the transaction.
fn lock(name: &str) -> String {
    format!("SELECT pg_catalog.pg_advisory_xact_lock({})", lock_key(name))
}

fn valid_until(user: &User, expires_ms: u64) -> String {
    format!("ALTER ROLE {} VALID UNTIL {}", escape_identifier(&user.name), escape_literal(&expiration(expires_ms)))
}

/// The comment by which a mount knows its users.
fn mark(mount: &Name) -> String {
    escape_literal(&format!("Symbolon lease in {mount}"))
}

/// The server's own message is the cause. Its details may quote a statement.
pub(super) fn failed(error: &tokio_postgres::Error) -> Error {
    match (error.as_db_error(), std::error::Error::source(error)) {
        (Some(refusal), _) => Error::new(
            ErrorKind::Internal,
            format!("the database refused: {} (SQLSTATE {})", refusal.message(), refusal.code().code()),
        ),
        (None, Some(cause)) => {
            Error::new(ErrorKind::Unavailable, format!("the database is unavailable: {error}: {cause}"))
        }
        (None, None) => Error::new(ErrorKind::Unavailable, format!("the database is unavailable: {error}")),
    }
}

pub(super) fn late() -> Error {
    Error::new(ErrorKind::Unavailable, "the database did not answer in time")
}

/// A connection. Dropping it rolls its transaction back.
pub(super) struct Session {
    client: Client,
    /// From then on it is not used again.
    expiry: Instant,
}

impl Session {
    pub(super) fn new(client: Client) -> Self {
        Self { client, expiry: Instant::now() + CONNECTION_AGE }
    }

    fn is_expired(&self) -> bool {
        self.expiry <= Instant::now()
    }

    /// Runs statements, and returns the first column of their rows. Outside a transaction, they form one.
    async fn query(&self, sql: &str) -> Result<Vec<String>> {
        self.send(&format!("{SETTINGS}; {sql}")).await
    }

    async fn send(&self, sql: &str) -> Result<Vec<String>> {
        let messages = timeout(QUERY_TIMEOUT, self.client.simple_query(sql))
            .await
            .map_err(|_| late())?
            .map_err(|error| failed(&error))?;
        let first = |message| {
            if let SimpleQueryMessage::Row(row) = message { row.try_get(0).ok()?.map(str::to_owned) } else { None }
        };
        Ok(messages.into_iter().filter_map(first).collect())
    }

    /// Like [`Self::query`], for what only the primary knows: its roles, locks and connections. A standby's answer may
    /// be out of date, and a pooler may choose one for any transaction.
    async fn query_primary(&self, sql: &str) -> Result<Vec<String>> {
        match self.query(&format!("SELECT pg_is_in_recovery(); {sql}")).await?.split_first() {
            Some((is_standby, rows)) if is_standby == "f" => Ok(rows.to_vec()),
            _ => Err(Error::new(
                ErrorKind::Unavailable,
                "the database is a standby: `connection_url` must lead to the primary",
            )),
        }
    }

    pub(super) async fn check_writable(&self) -> Result<()> {
        if self.query_primary("SHOW transaction_read_only").await? == ["off"] {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Unavailable, "the database is read-only"))
    }

    async fn oid(&self, name: &str) -> Result<Option<u32>> {
        let sql = format!("SELECT oid FROM pg_catalog.pg_roles WHERE rolname = {}", escape_literal(name));
        Ok(self.query_primary(&sql).await?.first().and_then(|oid| oid.parse().ok()))
    }

    /// Takes a lock until the end of the transaction, if it is free.
    async fn try_lock(&self, name: &str) -> Result<bool> {
        let sql = format!("SELECT 1 WHERE pg_catalog.pg_try_advisory_xact_lock({})", lock_key(name));
        Ok(!self.query(&sql).await?.is_empty())
    }

    /// Excludes other rotations until this one is finished, or the session is dropped.
    pub(super) async fn begin_rotation(&self) -> Result<()> {
        let deadline = Instant::now() + ROTATION_TIMEOUT;
        while Instant::now() < deadline {
            self.query("BEGIN").await?;
            if self.try_lock("rotation").await? {
                return Ok(());
            }
            // An open transaction would keep a pooler's connection from the lock's holder.
            self.send("ROLLBACK").await?;
            sleep(ROTATION_POLL_INTERVAL).await;
        }
        Err(Error::new(ErrorKind::Unavailable, "another rotation in this database has not finished"))
    }

    pub(super) async fn finish_rotation(&self, name: &str, password: &Password, statements: &[String]) -> Result<()> {
        let default = [r#"ALTER ROLE "{{name}}" PASSWORD '{{password}}'"#.to_owned()];
        let statements = if statements.is_empty() { &default } else { statements };
        let sql = format!("{}; COMMIT", render(statements, name, Some(password), None));
        self.query(&sql).await.map(drop).map_err(|error| password.redact(error))
    }

    pub(super) async fn begin_creation(&self, user: &User) -> Result<()> {
        self.query(&format!("BEGIN; {}", lock(&user.name))).await.map(drop)
    }

    /// The user expires with its lease, whatever the statements say.
    pub(super) async fn finish_creation(
        &self,
        mount: &Name,
        user: &User,
        statements: &[String],
        password: &Password,
        expires_ms: u64,
    ) -> Result<()> {
        let own = render(statements, &user.name, Some(password), Some(expires_ms));
        let comment = format!("COMMENT ON ROLE {} IS {}", escape_identifier(&user.name), mark(mount));
        let sql = format!("{}; {own}; {}; {comment}; COMMIT", lock(GRANTS), valid_until(user, expires_ms));
        self.query(&sql).await.map(drop).map_err(|error| password.redact(error))
    }

    pub(super) async fn renew(&self, user: &User, statements: &[String], expires_ms: u64) -> Result<()> {
        let own = render(statements, &user.name, None, Some(expires_ms));
        let sql = format!("BEGIN; {}; {own}; {}; COMMIT", lock(&user.name), valid_until(user, expires_ms));
        self.query(&sql).await.map(drop)
    }

    /// Terminates a role's backends, and waits until they are gone.
    async fn disconnect(&self, oid: u32) -> Result<()> {
        let sql = format!(
            "SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity WHERE usesysid = {oid}::oid"
        );
        let (polls, pause) = DISCONNECT_POLLS;
        for _ in 0..polls {
            if self.query_primary(&sql).await?.is_empty() {
                return Ok(());
            }
            sleep(pause).await;
        }
        Err(Error::new(ErrorKind::Unavailable, "the user's connections do not close"))
    }

    /// Ends a user's logins and connections. It waits for no advisory lock, since the user could hold any.
    async fn lock_out(&self, user: &User, oid: u32) -> Result<()> {
        let name = escape_identifier(&user.name);
        if self.query(&format!("SELECT 1 WHERE NOT pg_catalog.pg_has_role({oid}::oid, 'USAGE')")).await?.len() == 1 {
            // Memberships cannot form a cycle.
            let leading_here = format!(
                "SELECT pg_get_userbyid(roleid) FROM pg_auth_members WHERE member = {oid}::oid \
                 AND pg_has_role(roleid, current_user, 'MEMBER')"
            );
            for role in self.query(&leading_here).await? {
                let _ = self.query(&format!("REVOKE {} FROM {name}", escape_identifier(&role))).await;
            }
            // An administrator that is no superuser needs this for the rest, unless it has other privileges for that.
            let _ = self.query(&format!("GRANT {name} TO CURRENT_USER")).await;
        }
        // An open transaction of the user can block the change of its role.
        let _ = self.disconnect(oid).await;
        if !self
            .query_primary(&format!("SELECT 1 FROM pg_roles WHERE oid = {oid}::oid AND rolcanlogin"))
            .await?
            .is_empty()
        {
            self.query(&format!("ALTER ROLE {name} NOLOGIN")).await?;
        }
        self.disconnect(oid).await
    }

    pub(super) async fn lock_out_if_present(&self, user: &User) -> Result<()> {
        let Some(oid) = self.oid(&user.name).await? else { return Ok(()) };
        self.lock_out(user, oid).await
    }

    /// Drops a user and closes its connections. It is safe to repeat, and succeeds if the user never existed.
    pub(super) async fn drop_user(&self, user: &User, statements: &[String]) -> Result<()> {
        let oid = match self.oid(&user.name).await? {
            Some(oid) => oid,
            None => {
                self.query_primary(&lock(&user.name)).await?;
                let Some(oid) = self.oid(&user.name).await? else { return Ok(()) };
                oid
            }
        };
        for attempt in 1..=DROP_ATTEMPTS {
            let Err(error) = self.try_drop((user, oid), statements, attempt).await else { break };
            // Another agent may be changing the role too, or have dropped it.
            self.send(&format!("ROLLBACK; {RESET}")).await?;
            if self.oid(&user.name).await?.is_none() {
                break;
            }
            if attempt == DROP_ATTEMPTS {
                return Err(error);
            }
        }
        // A login that was under way before NOLOGIN shows up only now.
        self.disconnect(oid).await
    }

    async fn try_drop(&self, (user, oid): (&User, u32), statements: &[String], attempt: u32) -> Result<()> {
        self.lock_out(user, oid).await?;
        self.query("BEGIN").await?;
        let may_wait = attempt == DROP_ATTEMPTS && self.try_lock(LONG_DROP).await?;
        let waits = if may_wait { LONG_WAITS } else { BRIEF_WAITS };
        self.query(&format!("{}; {}", lock(&user.name), lock(GRANTS))).await?;
        if !statements.is_empty() && self.oid(&user.name).await?.is_some() {
            self.query(&render(&[&[waits.to_owned()], statements].concat(), &user.name, None, None)).await?;
        }
        if self.oid(&user.name).await?.is_some() {
            self.drop_role(user, oid, waits).await?;
        }
        self.query("COMMIT").await.map(drop)
    }

    /// Drops a user. The last query is atomic, even if a role's statements have ended the transaction.
    async fn drop_role(&self, user: &User, oid: u32, waits: &str) -> Result<()> {
        let name = escape_identifier(&user.name);
        let heir = escape_identifier(&user.heir());
        let owned = format!("pg_shdepend WHERE refobjid = {oid}::oid AND deptype = 'o'");
        let mut sql = vec![waits.to_owned()];
        if !self.query(&format!("SELECT 1 FROM {owned} LIMIT 1")).await?.is_empty() {
            sql.push(format!("CREATE ROLE {heir} NOLOGIN"));
            if self.query("SELECT 1 FROM pg_roles WHERE rolname = current_user AND rolsuper").await?.is_empty() {
                // The administrator must be a member of the new owner, and that needs CREATE on the objects' schemas. It
                // inherits this from the user, and loses it with the user.
                sql.push(format!("GRANT {heir} TO CURRENT_USER; GRANT {name} TO {heir}"));
                let schemas = format!(
                    "SELECT nspname FROM pg_namespace WHERE NOT has_schema_privilege({oid}::oid, oid, 'CREATE') AND oid IN (\
                     SELECT to_regnamespace((pg_identify_object(classid, objid, objsubid)).schema) FROM {owned} \
                     AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database()))"
                );
                for schema in self.query(&schemas).await? {
                    sql.push(format!("GRANT CREATE ON SCHEMA {} TO {name}", escape_identifier(&schema)));
                }
            }
            sql.push(format!("REASSIGN OWNED BY {name} TO {heir}"));
        }
        sql.push(format!("DROP OWNED BY {name}; DROP ROLE {name}"));
        self.query(&sql.join("; ")).await.map(drop)
    }

    /// The users that have a mount's comment, and a lease's name with this prefix.
    pub(super) async fn users(&self, mount: &Name, prefix: &str) -> Result<Vec<(User, UserState)>> {
        let sql = format!(
            "SELECT CASE WHEN rolvaliduntil < now() THEN 'expired ' \
             WHEN rolcanlogin OR oid IN (SELECT usesysid FROM pg_stat_activity) THEN 'active ' ELSE 'locked ' END \
             || rolname FROM pg_roles WHERE left(rolname, {}) = {} AND shobj_description(oid, 'pg_authid') = {}",
            prefix.len(),
            escape_literal(prefix),
            mark(mount)
        );
        let read = |row: &String| {
            let (user_state, name) = row.split_once(' ')?;
            let user_state = match user_state {
                "expired" => UserState::Expired,
                "locked" => UserState::LockedOut,
                _ => UserState::Active,
            };
            Some((User::parse(name)?, user_state))
        };
        Ok(self.query_primary(&sql).await?.iter().filter_map(read).collect())
    }
}

/// Sessions that are used again.
pub(super) struct Pool {
    server: Server,
    places: Semaphore,
    idle: Arc<Mutex<Vec<Session>>>,
}

impl Pool {
    pub(super) fn new(server: Server, size: u32) -> Self {
        Self { server, places: Semaphore::new(size as usize), idle: Arc::default() }
    }

    /// If it needs a new session and the login fails, `retry` may still open one.
    pub(super) async fn session<F>(&self, retry: impl FnOnce(Error) -> F) -> Result<Borrowed<'_>>
    where
        F: Future<Output = Result<Session>>,
    {
        let place = timeout(POOL_TIMEOUT, self.places.acquire())
            .await
            .ok()
            .and_then(std::result::Result::ok)
            .ok_or_else(late)?;
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let session = match idle {
            // Its server may have closed it, fallen silent, or ceased to be the primary.
            Some(idle) if matches!(timeout(self.server.connect_timeout(), idle.check_writable()).await, Ok(Ok(()))) => {
                idle
            }
            _ => self.adopt(match self.server.connect().await {
                Ok((session, _)) => session,
                Err(error) => retry(error).await?,
            }),
        };
        Ok(Borrowed { pool: self, session, _place: place })
    }

    /// Has a new session closed if it is idle when it expires.
    fn adopt(&self, session: Session) -> Session {
        let expiry = session.expiry;
        let idle = Arc::downgrade(&self.idle);
        tokio::spawn(async move {
            sleep_until(expiry).await;
            if let Some(idle) = idle.upgrade() {
                idle.lock().unwrap_or_else(PoisonError::into_inner).retain(|session| !session.is_expired());
            }
        });
        session
    }
}

/// A session of a pool. Unless it is given back, it is closed.
pub(super) struct Borrowed<'a> {
    pool: &'a Pool,
    pub(super) session: Session,
    _place: SemaphorePermit<'a>,
}

impl Borrowed<'_> {
    /// For a session without an open transaction.
    pub(super) fn give_back(self) {
        let mut idle = self.pool.idle.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.session.is_expired() {
            idle.push(self.session);
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_name_fits_and_leads_back_to_its_lease() {
        let id = LeaseId::from_bytes([0xab; 16]);
        let user = User::of(&Name::new(&"a.b".repeat(20)).unwrap(), &id);
        assert_eq!((user.name().len(), User::parse(user.name()).unwrap().lease()), (63, id));
        assert!(User::parse("postgres").is_none() && User::parse(&user.name().to_uppercase()).is_none());
    }
}
