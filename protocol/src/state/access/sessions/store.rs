//! The rows of sessions, their quotas, and the sweep that removes what has expired.

use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{Reader, Wire, decode};
use crate::format::schema::replicated as schema;
use crate::state::access::principals::{self, Owner, PrincipalRecord};
use crate::state::counters::{add, counter};
use crate::state::{Stop, refuse};

/// Who opened a session, and so what its validity depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Origin {
    /// The broker that checked a login.
    Broker(PublicKey),
    /// The parent session.
    Parent(PublicKey),
    /// The client that owns the session.
    Owner,
}
crate::wire_enum!(Origin { 1 => Broker(identity), 2 => Parent(identity), 3 => Owner });

/// A session. Times are state time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SessionRecord {
    pub(crate) identity: PublicKey,
    pub(crate) principal: PublicKey,
    pub(crate) origin: Origin,
    pub(crate) opened_index: u64,
    pub(crate) opened_ms: u64,
    /// The lifetime that the session was opened with, in milliseconds.
    pub(crate) ttl_ms: u64,
    pub(crate) expires_ms: u64,
    /// The latest time to which the session can be renewed.
    pub(crate) limit_ms: u64,
}
crate::wire_struct!(SessionRecord {
    identity,
    principal,
    origin,
    opened_index,
    opened_ms,
    ttl_ms,
    expires_ms,
    limit_ms
});

/// The tables whose rows expire.
#[derive(Clone, Copy)]
pub(crate) enum Expiring {
    Session,
    Principal,
    Ended,
}

impl Expiring {
    const fn table(self) -> &'static [u8] {
        match self {
            Self::Session => schema::SESSIONS,
            Self::Principal => schema::PRINCIPALS,
            Self::Ended => schema::ENDED_SESSIONS,
        }
    }

    fn count(self) -> Vec<u8> {
        schema::session_count(self.table(), "")
    }

    /// The first `limit` rows of this table to expire, each with its expiry time.
    fn earliest(self, tables: &impl Tables, limit: usize) -> Result<Vec<(u64, PublicKey)>, StoreFault> {
        let prefix = [schema::SESSION_EXPIRIES, self.table()].concat();
        let parse =
            |(row, _): (Vec<u8>, _)| Ok(Wire::take(&mut Reader::new(row.get(prefix.len()..).unwrap_or_default()))?);
        tables.scan(&prefix, b"", limit)?.into_iter().map(parse).collect()
    }
}

/// Adds a row to the index of expiries, and counts it.
pub(crate) fn schedule(
    tables: &mut Transaction<'_>,
    kind: Expiring,
    at_ms: u64,
    key: &PublicKey,
) -> Result<(), StoreFault> {
    tables.put(schema::session_expiry(kind.table(), at_ms, key), &true);
    add(tables, kind.count(), 1)
}

/// Removes a row from the index of expiries, and from the count.
pub(crate) fn unschedule(
    tables: &mut Transaction<'_>,
    kind: Expiring,
    at_ms: u64,
    key: &PublicKey,
) -> Result<(), StoreFault> {
    tables.remove(schema::session_expiry(kind.table(), at_ms, key));
    add(tables, kind.count(), -1)
}

pub(crate) fn session(tables: &impl Tables, identity: &PublicKey) -> Result<Option<SessionRecord>, StoreFault> {
    read(tables, &schema::session(identity))
}

/// The row that counts a login role's sessions, or an owner's delegated ones.
fn role_count(owner: &Owner) -> Option<Vec<u8>> {
    match owner {
        Owner::Subject { role, .. } => Some(schema::session_count(schema::SESSIONS, role.as_str())),
        Owner::Delegate(delegate) => Some(schema::session_count(schema::OWNERS, delegate.owner.as_str())),
        Owner::Client { .. } => None,
    }
}

/// The first quota that leaves no room for another session of a principal: its holder in words, and its size.
pub(super) fn full_quota(
    tables: &impl Tables,
    id: &PublicKey,
    owner: &Owner,
) -> Result<Option<(&'static str, u64)>, StoreFault> {
    let own = principals::record(tables, id)?.map_or(0, |principal| principal.sessions);
    let of_role = role_count(owner);
    let own_quota = if of_role.is_some() { limits::SESSIONS_OF_SUBJECT } else { limits::SESSIONS_OF_CLIENT };
    let counts = [
        ("this subject or client", own, own_quota),
        ("its login role or owner", of_role.map_or(Ok(0), |row| counter(tables, &row))?, limits::SESSIONS_OF_ROLE),
        ("the cluster", counter(tables, &Expiring::Session.count())?, limits::SESSIONS),
    ];
    Ok(counts.into_iter().find(|(_, count, quota)| count >= quota).map(|(whose, _, quota)| (whose, quota)))
}

/// Stores a new session, within the quotas.
pub(super) fn insert(tables: &mut Transaction<'_>, session: &SessionRecord, owner: Owner) -> Result<(), Stop> {
    let SessionRecord { identity, principal: id, opened_ms, .. } = session;
    for row in [schema::client_name, schema::session, schema::principal, schema::ended_session, schema::removed_client]
    {
        if tables.get(&row(identity))?.is_some() {
            return refuse(ErrorCode::AlreadyExists, format!("identity {identity} is or was in use: make a new one"));
        }
    }
    if let Some((whose, quota)) = full_quota(tables, id, &owner)? {
        let message = format!("{whose} has {quota} sessions: reuse or end them, or shorten their lifetime");
        return refuse(ErrorCode::TooLarge, message);
    }
    let of_role = role_count(&owner);
    let new = PrincipalRecord { owner, sessions: 0, valid_after: 0, needed_until_ms: None };
    let mut principal = principals::record(tables, id)?.unwrap_or(new);
    principal.sessions += 1;
    principals::save(tables, id, &principal, *opened_ms)?;
    of_role.map_or(Ok(()), |row| add(tables, row, 1))?;
    tables.put(schema::session(identity), session);
    Ok(schedule(tables, Expiring::Session, session.expires_ms, identity)?)
}

pub(super) fn extend(tables: &mut Transaction<'_>, session: SessionRecord, expires_ms: u64) -> Result<(), StoreFault> {
    unschedule(tables, Expiring::Session, session.expires_ms, &session.identity)?;
    tables.put(schema::session(&session.identity), &SessionRecord { expires_ms, ..session });
    schedule(tables, Expiring::Session, expires_ms, &session.identity)
}

/// Lowers the renewal limit of a login role's sessions to `max_ttl_ms` after their opening. Child sessions need no
/// change, being bound by their ancestors.
pub(crate) fn cap_lifetimes(tables: &mut Transaction<'_>, role: &Name, max_ttl_ms: u64) -> Result<(), StoreFault> {
    for session in all(tables)? {
        let limit_ms = session.opened_ms.saturating_add(max_ttl_ms);
        if matches!(session.origin, Origin::Broker(_))
            && limit_ms < session.limit_ms
            && principals::record(tables, &session.principal)?.is_some_and(|known| known.owner.role() == Some(role))
        {
            tables.put(schema::session(&session.identity), &SessionRecord { limit_ms, ..session });
        }
    }
    Ok(())
}

fn all(tables: &impl Tables) -> Result<Vec<SessionRecord>, StoreFault> {
    rows(tables, schema::SESSIONS).map(|row| Ok(decode(&row?.1)?)).collect()
}

pub(super) fn remove(tables: &mut Transaction<'_>, session: &SessionRecord, time_ms: u64) -> Result<(), StoreFault> {
    tables.remove(schema::session(&session.identity));
    unschedule(tables, Expiring::Session, session.expires_ms, &session.identity)?;
    let Some(mut principal) = principals::record(tables, &session.principal)? else { return Ok(()) };
    role_count(&principal.owner).map_or(Ok(()), |row| add(tables, row, -1))?;
    remember(tables, &session.identity, &principal.owner, time_ms)?;
    principal.sessions = principal.sessions.saturating_sub(1);
    principals::save(tables, &session.principal, &principal, time_ms)
}

/// Keeps the owner of an identity that has left the tables, so that records of its requests can name it.
pub(crate) fn remember(
    tables: &mut Transaction<'_>,
    key: &PublicKey,
    owner: &Owner,
    time_ms: u64,
) -> Result<(), StoreFault> {
    if tables.get(&schema::ended_session(key))?.is_some() {
        return Ok(());
    }
    if counter(tables, &Expiring::Ended.count())? >= limits::ENDED_SESSIONS {
        for (at_ms, oldest) in Expiring::Ended.earliest(tables, 1)? {
            expire(tables, Expiring::Ended, at_ms, &oldest, time_ms)?;
        }
    }
    tables.put(schema::ended_session(key), owner);
    schedule(tables, Expiring::Ended, time_ms.saturating_add(limits::ENDED_SESSION_MS), key)
}

/// Removes a few expired rows, so that no entry is slow. Writes nothing in a cluster that has no sessions.
pub(crate) fn sweep(tables: &mut Transaction<'_>, time_ms: u64) -> Result<(), StoreFault> {
    for kind in [Expiring::Session, Expiring::Principal, Expiring::Ended] {
        if counter(tables, &kind.count())? == 0 || kind.earliest(tables, 1)?.iter().all(|(at_ms, _)| *at_ms > time_ms) {
            continue;
        }
        // The batch is larger than what one entry can add, so the sweep keeps up.
        for (at_ms, key) in kind.earliest(tables, limits::LOGINS_PER_REQUEST + limits::FORGET_PER_ENTRY)? {
            if at_ms <= time_ms {
                expire(tables, kind, at_ms, &key, time_ms)?;
            }
        }
    }
    Ok(())
}

fn expire(
    tables: &mut Transaction<'_>,
    kind: Expiring,
    at_ms: u64,
    key: &PublicKey,
    time_ms: u64,
) -> Result<(), StoreFault> {
    match kind {
        Expiring::Session if let Some(session) = session(tables, key)? => return remove(tables, &session, time_ms),
        Expiring::Principal if let Some(principal) = principals::record(tables, key)? => {
            principals::save(tables, key, &PrincipalRecord { needed_until_ms: None, ..principal }, time_ms)?;
        }
        Expiring::Ended => tables.remove(schema::ended_session(key)),
        Expiring::Session | Expiring::Principal => {}
    }
    unschedule(tables, kind, at_ms, key)
}

/// Ends the sessions that a wrong clock has opened or renewed, when state time is set back to `time_ms`.
pub(crate) fn rewind(tables: &mut Transaction<'_>, index: u64, time_ms: u64) -> Result<(), StoreFault> {
    for session in all(tables)?.iter().filter(|session| session.expires_ms > time_ms.saturating_add(session.ttl_ms)) {
        remove(tables, session, time_ms)?;
        tables.put(schema::session_revocation(), &index);
    }
    Ok(())
}
