//! Sessions: identities that act for a principal until they expire (`docs/spec/logins.md`).
//!
//! A session is valid only while its role or client, its broker and its ancestors are. Withdrawing one of those writes
//! a single row; the dependent sessions stay in the table until they expire or a quota is full.

pub(crate) mod store;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use self::store::sweep;
use self::store::{Origin, SessionRecord};
use super::login_roles::{self, LoginRoleRecord};
use super::policy::Circumstances;
use super::principals::{self, Owner, Principal, Rights, RightsSource};
use super::rights::find_case;
use super::{delegation, identities};
use crate::base::date::rfc3339;
use crate::base::error::{ALSO_APPROVALS, Detail, ErrorCode, NEEDS_APPROVALS, Refusal};
use crate::base::id::{Digest, Name};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::rows;
use crate::base::table::{StoreFault, Tables, Transaction, paged};
use crate::base::wire::{decode, encode};
use crate::command::request::{Command, NewSession, RequestBody, SessionCommand, SessionKey, SessionSelector};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::tenant::Tenant;
use crate::state::backup::updates::Updater;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::records::{self, ClientRecord};
use crate::state::{Stop, refuse};

/// The number of sessions on one page.
const PAGE: usize = 200;

/// A valid session. Times are milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Session {
    /// The public key that signs the session's requests.
    pub identity: PublicKey,
    /// The client or subject that the session acts for.
    pub owner: Owner,
    /// The number of the session's ancestors.
    pub depth: u8,
    /// When the session was opened.
    pub opened_ms: u64,
    /// The lifetime that the session was opened with, in milliseconds.
    pub ttl_ms: u64,
    /// When the session ends, unless it and its ancestors are renewed.
    pub ends_ms: u64,
    /// When the session ends at the latest; `u64::MAX` if it can be renewed for ever.
    pub limit_ms: u64,
}
crate::wire_struct!(Session { identity, owner, depth, opened_ms, ttl_ms, ends_ms, limit_ms });

impl Session {
    /// When the session ends at the latest; `None` for a periodic token that lives for as long as it is renewed.
    #[doc(hidden)]
    #[must_use]
    pub fn limit(&self) -> Option<u64> {
        Some(self.limit_ms).filter(|limit_ms| *limit_ms < u64::MAX)
    }
}

/// The answer to [`SessionCommand::ShowOwn`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// The caller's label: a client's name, or `ROLE:SUBJECT`.
    pub label: String,
    /// The tenant that confines the caller.
    pub tenant: Option<Tenant>,
    /// The caller's groups.
    pub groups: BTreeSet<Name>,
    /// The caller's roles, each with the pattern of the keys or secrets that it covers.
    pub roles: Vec<(String, String)>,
    /// The caller's session, unless it is a client.
    pub session: Option<Session>,
}
crate::wire_struct!(Caller { label, tenant, groups, roles, session });

/// The expiry and the rate-limit account of the session or former identity that signed a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SessionTerm {
    pub(crate) ends_ms: u64,
    /// The client or principal whose rate limits the uses count against.
    pub(crate) payer: PublicKey,
}

impl SessionTerm {
    pub(crate) fn check(&self, time_ms: u64) -> Result<(), Refusal> {
        if time_ms < self.ends_ms {
            return Ok(());
        }
        Err(Refusal::new(
            ErrorCode::UnknownClient,
            format!("the session or identity ended at {}", rfc3339(self.ends_ms)),
        ))
    }
}

/// The client or principal behind the identity that signed a request.
#[derive(Debug)]
#[non_exhaustive]
pub struct Requester {
    /// A client's record, or a record that stands for a session's principal.
    pub client: ClientRecord,
    pub(crate) term: Option<SessionTerm>,
}

/// The requester with an identity at a time; `None` if it is neither a client nor a valid session.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn requester(tables: &impl Tables, identity: &PublicKey, time_ms: u64) -> Result<Option<Requester>, StoreFault> {
    if let Some(client) = records::client_of(tables, identity)? {
        if client.key == *identity {
            return Ok(Some(Requester { client, term: None }));
        }
        let ends_ms = identities::overlap_end(tables, &client.name, identity)?.filter(|ends_ms| time_ms < *ends_ms);
        return Ok(ends_ms.map(|ends_ms| Requester { term: Some(SessionTerm { ends_ms, payer: client.key }), client }));
    }
    Ok(valid(tables, identity, time_ms)?.map(|(SessionRecord { principal, .. }, Session { owner, ends_ms, .. })| {
        let payer = owner.client_key().unwrap_or(principal);
        Requester { client: owner.as_client(principal), term: Some(SessionTerm { ends_ms, payer }) }
    }))
}

/// When a session was opened, if it is valid at a time.
pub(crate) fn opened_ms(tables: &impl Tables, identity: &PublicKey, time_ms: u64) -> Result<Option<u64>, StoreFault> {
    Ok(valid(tables, identity, time_ms)?.map(|(record, _)| record.opened_ms))
}

/// The session with this identity, if it is valid at `time_ms`: not expired, not revoked, and with all its ancestors.
pub(super) fn valid(
    tables: &impl Tables,
    identity: &PublicKey,
    time_ms: u64,
) -> Result<Option<(SessionRecord, Session)>, StoreFault> {
    let Some(own) = store::session(tables, identity)? else { return Ok(None) };
    let Some(principal) = principals::record(tables, &own.principal)? else { return Ok(None) };
    let mut root = own;
    let mut depth = 0;
    let mut ends_ms = own.expires_ms;
    let mut limit_ms = own.limit_ms;
    while let Origin::Parent(parent) = root.origin {
        // A session that was opened later under the parent's identity is not the parent.
        let parent = store::session(tables, &parent)?.filter(|parent| parent.opened_index < root.opened_index);
        let Some(parent) = parent else { return Ok(None) };
        root = parent;
        depth += 1;
        ends_ms = ends_ms.min(root.expires_ms);
        limit_ms = limit_ms.min(root.limit_ms);
    }
    let valid_after = match (principal.owner.source(tables)?, root.origin) {
        (Some(RightsSource::Role(LoginRoleRecord { role, valid_after, .. })), Origin::Broker(broker)) => {
            limit_ms = limit_ms.min(root.opened_ms.saturating_add(role.max_ttl_ms));
            valid_after.get(&broker).copied()
        }
        (Some(RightsSource::Client(_)), Origin::Owner) => Some(0),
        _ => None,
    };
    let is_revoked = valid_after.is_none_or(|after| root.opened_index <= after.max(principal.valid_after));
    let ends_ms = ends_ms.min(limit_ms);
    let SessionRecord { opened_ms, ttl_ms, .. } = own;
    let session = Session { identity: *identity, owner: principal.owner, depth, opened_ms, ttl_ms, ends_ms, limit_ms };
    Ok((!is_revoked && time_ms < ends_ms).then_some((own, session)))
}

/// The requester's own session. `None` if a client signed the request directly.
fn own_session(
    tables: &impl Tables,
    time_ms: u64,
    client: &ClientRecord,
    identity: &PublicKey,
) -> Result<Option<(SessionRecord, Session)>, StoreFault> {
    if client.key == *identity { Ok(None) } else { valid(tables, identity, time_ms) }
}

fn no_session<T>(client: &ClientRecord) -> Result<T, Stop> {
    refuse(ErrorCode::InvalidArgument, format!("`{}` is a client, and has no session", client.name))
}

/// Whether a client is a broker of a login role. A client in a tenant can broker only that tenant's roles.
fn is_broker(record: &LoginRoleRecord, client: &PublicKey, tenant: Option<&Tenant>) -> bool {
    record.valid_after.contains_key(client) && (tenant.is_none() || tenant == record.role.tenant.as_ref())
}

/// The login role under which a client may open a session now. `checked` is the digest of the requirements that the
/// client verified, which must still be the role's.
fn brokered_role(
    tables: &impl Tables,
    client: &ClientRecord,
    role: &Name,
    checked: &Digest,
) -> Result<LoginRoleRecord, Stop> {
    let tenant = Rights::of(tables, client)?.tenant();
    match login_roles::record(tables, role)?.filter(|record| is_broker(record, &client.key, tenant.as_ref())) {
        Some(record) if record.requirements() == *checked => Ok(record),
        Some(_) => refuse(ErrorCode::WrongState, format!("login role `{role}` was changed meanwhile")),
        None => refuse(
            ErrorCode::PermissionDenied,
            format!("client `{}` is not a broker of login role `{role}`", client.name),
        ),
    }
}

/// Checks that a requester may run a command whose access is `Access::Session`. Policies can forbid opening a session,
/// but not renewing or ending one.
pub(crate) fn admit(
    tables: &impl Tables,
    client: &ClientRecord,
    body: &RequestBody<Command>,
    circumstances: &Circumstances<'_>,
) -> Result<(), Stop> {
    match &body.action {
        Command::Session(SessionCommand::Open { role, checked, .. }) => {
            brokered_role(tables, client, role, checked)?;
        }
        Command::Session(SessionCommand::OpenChild { .. }) => delegation::check_current(tables, client, &body.client)?,
        _ if client.key == body.client => return no_session(client),
        _ => return Ok(()),
    }
    Ok(find_case(tables, client, body, body.properties().verb, 0)?.check(circumstances)?)
}

pub(super) fn open(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    key: &SessionKey,
    principal: Principal,
    origin: Origin,
    ttl_ms: u64,
    max_ttl_ms: u64,
) -> Result<Change, Stop> {
    key.check()?;
    // A former identity opens nothing that outlives it.
    let overlap_end = identities::overlap_end(tables, &cx.client.name, &cx.body().client)?;
    let max_ttl_ms = overlap_end.map_or(max_ttl_ms, |end_ms| max_ttl_ms.min(end_ms.saturating_sub(cx.cluster.time_ms)));
    let identity = key.public;
    let opened_ms = cx.cluster.time_ms;
    let ttl_ms = ttl_ms.min(max_ttl_ms);
    let session = SessionRecord {
        identity,
        principal: principal.id()?,
        origin,
        opened_index: cx.index,
        opened_ms,
        ttl_ms,
        expires_ms: opened_ms.saturating_add(ttl_ms),
        limit_ms: opened_ms.saturating_add(max_ttl_ms),
    };
    if store::full_quota(tables, &session.principal, &principal.owner)?.is_some() {
        remove_invalid(tables, &identity, opened_ms)?;
    }
    if principal.has_lineage() {
        tables.put(schema::lineage(&session.principal), &principal.lineage);
    }
    store::insert(tables, &session, principal.owner).map(|()| Change::Session)
}

/// Opens a session that ends with its parent.
pub(super) fn open_child(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    key: &SessionKey,
    principal: Principal,
    parent: &Session,
    ttl_ms: u64,
    max_ttl_ms: u64,
) -> Result<Change, Stop> {
    if usize::from(parent.depth) >= limits::SESSION_DEPTH {
        return refuse(
            ErrorCode::InvalidArgument,
            format!("a session has at most {} ancestors", limits::SESSION_DEPTH),
        );
    }
    let max_ttl_ms = parent.limit_ms.saturating_sub(cx.cluster.time_ms).min(max_ttl_ms);
    open(tables, cx, key, principal, Origin::Parent(parent.identity), ttl_ms, max_ttl_ms)
}

pub(super) fn renew(
    tables: &mut Transaction<'_>,
    time_ms: u64,
    record: SessionRecord,
    session: &Session,
    ttl_ms: u64,
) -> Result<Change, Stop> {
    let expires_ms = time_ms.saturating_add(ttl_ms).min(session.limit_ms);
    store::extend(tables, record, expires_ms.max(record.expires_ms))?;
    Ok(Change::Session)
}

/// Removes the invalid sessions from one page of the table, so that revoked ones do not keep a quota full. Identities
/// are random, so each login checks a different page.
fn remove_invalid(tables: &mut Transaction<'_>, after: &PublicKey, time_ms: u64) -> Result<(), StoreFault> {
    let mut page = tables.scan(schema::SESSIONS, &schema::session(after), PAGE)?;
    page.extend(tables.scan(schema::SESSIONS, b"", PAGE - page.len())?);
    for (_, session) in page.into_iter().collect::<BTreeMap<_, _>>() {
        let session: SessionRecord = decode(&session)?;
        if valid(tables, &session.identity, time_ms)?.is_none() {
            store::remove(tables, &session, time_ms)?;
        }
    }
    Ok(())
}

/// The number of valid sessions.
pub(crate) fn count_valid(tables: &impl Tables, time_ms: u64) -> Result<u64, StoreFault> {
    let mut count = 0;
    for row in rows(tables, schema::SESSIONS) {
        let session: SessionRecord = decode(&row?.1)?;
        count += u64::from(valid(tables, &session.identity, time_ms)?.is_some());
    }
    Ok(count)
}

/// Ends every session.
pub(crate) fn end_all(tables: &mut Transaction<'_>, index: u64, time_ms: u64) -> Result<(), StoreFault> {
    for (_, session) in rows(tables, schema::SESSIONS).collect::<Result<Vec<_>, _>>()? {
        store::remove(tables, &decode(&session)?, time_ms)?;
    }
    tables.put(schema::session_revocation(), &index);
    Ok(())
}

/// Whether `identity` is the session `ancestor`, or one of its descendants.
fn descends(tables: &impl Tables, identity: &PublicKey, ancestor: &PublicKey) -> Result<bool, StoreFault> {
    let mut next = store::session(tables, identity)?;
    while let Some(session) = next.filter(|session| session.identity != *ancestor) {
        let Origin::Parent(parent) = session.origin else { return Ok(false) };
        next = store::session(tables, &parent)?.filter(|parent| parent.opened_index < session.opened_index);
    }
    Ok(next.is_some())
}

pub(super) fn revoke_one(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    identity: &PublicKey,
) -> Result<Change, Stop> {
    revoke(tables, cx, &SessionSelector::One(*identity))
}

fn revoke(tables: &mut Transaction<'_>, cx: &Execution<'_>, selector: &SessionSelector) -> Result<Change, Stop> {
    let time_ms = cx.cluster.time_ms;
    match selector {
        SessionSelector::One(identity) => {
            let Some(session) = store::session(tables, identity)? else {
                return refuse(ErrorCode::NotFound, format!("there is no session {identity}"));
            };
            super::proposals::expire_revoked(tables, time_ms, |tables, _, signer| descends(tables, signer, identity))?;
            store::remove(tables, &session, time_ms)?;
        }
        SessionSelector::Subject(role, subject) => {
            let owner = Owner::subject(&login_roles::named(tables, role)?, subject);
            if !principals::end_sessions(tables, cx, &owner)? {
                return refuse(ErrorCode::NotFound, format!("{subject:?} has no session under login role `{role}`"));
            }
        }
        SessionSelector::Role(role) => {
            let mut record = login_roles::named(tables, role)?;
            record.end_sessions(cx.index);
            login_roles::store(tables, &record)?;
            super::proposals::expire_revoked(tables, time_ms, |tables, requester, _| {
                Ok(principals::record(tables, requester)?.is_some_and(|known| known.owner.role() == Some(role)))
            })?;
        }
    }
    tables.put(schema::session_revocation(), &cx.index);
    Ok(Change::Access { name: Name::constant("sessions") })
}

pub(super) fn page(
    tables: &impl Tables,
    after: Option<&PublicKey>,
    now_ms: u64,
    is_wanted: impl Fn(&Session) -> bool,
) -> Result<Vec<Session>, StoreFault> {
    let start = after.map(schema::session).unwrap_or_default();
    let mut sessions = Vec::new();
    for row in paged(|last| tables.scan(schema::SESSIONS, last.max(start.as_slice()), PAGE)) {
        let session = valid(tables, &decode::<SessionRecord>(&row?.1)?.identity, now_ms)?.map(|(_, session)| session);
        sessions.extend(session.filter(&is_wanted));
        if sessions.len() == PAGE {
            break;
        }
    }
    Ok(sessions)
}

/// Converts a session for release 0.3.0, which cannot decode delegates: a delegated session appears as its owner's own.
fn as_released(tables: &impl Tables, session: Session) -> Result<Session, StoreFault> {
    Ok(match (&session.owner, session.owner.source(tables)?) {
        (Owner::Delegate(_), Some(RightsSource::Client(client))) => {
            Session { owner: Owner::client(&client), ..session }
        }
        _ => session,
    })
}

/// Checks an action of the caller, and says in a refusal whether it takes approvals. Only a read gets those details,
/// because the details of a committed request's refusal are hashed into the history.
fn authorise(tables: &impl Tables, cx: &Query<'_>, action: &str, target: &str) -> Result<(), Stop> {
    match cx.viewer(tables)?.authorise_apart_from_approvals(tables, action, target, cx.now_ms) {
        Ok(approved) => Ok(approved.map_err(|refusal| refusal.with(NEEDS_APPROVALS, Detail::Number(1)))?),
        Err(Stop::Refused(refusal))
            if refusal.code == ErrorCode::SecondFactorNeeded
                && cx.viewer(tables)?.needs_approvals_with_factor(tables, action, target, cx.now_ms)? =>
        {
            Err(refusal.with(ALSO_APPROVALS, Detail::Number(1)).into())
        }
        Err(stop) => Err(stop),
    }
}

fn caller(tables: &impl Tables, cx: &Query<'_>) -> Result<Caller, StoreFault> {
    let rights = Rights::of(tables, cx.client)?;
    let on_keys = rights.asker.grants.iter().map(|grant| (grant.role.to_string(), grant.keys.clone()));
    let on_data = rights.data_grants.iter().map(|grant| (grant.role.to_string(), grant.pattern.clone()));
    Ok(Caller {
        label: principals::label_of(tables, &cx.client.key)?,
        tenant: rights.tenant(),
        roles: on_keys.chain(on_data).collect(),
        groups: rights.asker.groups,
        // The request was admitted, so its session counts even if it has expired since.
        session: own_session(tables, 0, cx.client, &cx.body.client)?.map(|(_, session)| session),
    })
}

impl Handler for SessionCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let own = own_session(tables, cx.cluster.time_ms, cx.client, &cx.body().client)?;
        match (self, own) {
            (Self::Open { role, checked, sessions }, _) => {
                let record = brokered_role(tables, cx.client, role, checked)?;
                for NewSession { subject, identity, limit_ms } in sessions {
                    let max_ttl_ms = limit_ms.map_or(record.role.max_ttl_ms, |ms| ms.min(record.role.max_ttl_ms));
                    let ttl_ms = limit_ms.unwrap_or(record.role.ttl_ms);
                    let owner = Owner::subject(&record, subject);
                    open(tables, cx, identity, owner.into(), Origin::Broker(cx.client.key), ttl_ms, max_ttl_ms)?;
                }
                Ok(Change::Session)
            }
            (Self::OpenChild { identity, ttl_ms, max_ttl_ms }, Some((record, parent))) => {
                let lineage = delegation::lineage::of(tables, &record.principal)?;
                open_child(
                    tables,
                    cx,
                    identity,
                    Principal { owner: parent.owner.clone(), lineage },
                    &parent,
                    *ttl_ms,
                    *max_ttl_ms,
                )
            }
            (Self::OpenChild { identity, ttl_ms, max_ttl_ms }, None) => {
                open(tables, cx, identity, Owner::client(cx.client).into(), Origin::Owner, *ttl_ms, *max_ttl_ms)
            }
            (Self::Renew(ttl_ms), Some((record, session))) => {
                renew(tables, cx.cluster.time_ms, record, &session, *ttl_ms)
            }
            (Self::End, Some((record, _))) => revoke_one(tables, cx, &record.identity),
            (Self::Renew(_) | Self::End, None) => no_session(cx.client),
            (Self::Revoke(selector), _) => revoke(tables, cx, selector),
            (
                Self::List { .. } | Self::ListAll(_) | Self::ShowOwn | Self::CheckOwn { .. } | Self::Authorise { .. },
                _,
            ) => cx.refuse_as_read(),
        }
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::List { role, after } => {
                let is_wanted = |session: &Session| role.is_none() || session.owner.role() == role.as_ref();
                let found = page(tables, after.as_ref(), cx.now_ms, is_wanted)?.into_iter();
                Ok(encode(&found.map(|session| as_released(tables, session)).collect::<Result<Vec<_>, _>>()?))
            }
            Self::ListAll(after) => Ok(encode(&page(tables, after.as_ref(), cx.now_ms, |_| true)?)),
            Self::ShowOwn => Ok(encode(&caller(tables, cx)?)),
            Self::Authorise { action, target } => {
                authorise(tables, cx, action, target)?;
                let owner = principals::owner_of(tables, &cx.client.key)?;
                Ok(encode(&owner.unwrap_or_else(|| Owner::client(cx.client))))
            }
            Self::CheckOwn { actions, target } => {
                let viewer = cx.viewer(tables)?;
                let mut permitted = BTreeSet::new();
                for action in actions {
                    permitted.extend(viewer.is_permitted(tables, action, target)?.then(|| action.clone()));
                }
                Ok(encode(&permitted))
            }
            Self::Open { .. } | Self::OpenChild { .. } | Self::Renew(_) | Self::End | Self::Revoke(_) => {
                cx.not_from_tables()
            }
        }
    }

    fn on_restore(&self, _: &mut Updater<'_>, _: &Executed<'_>) {
        match self {
            // No session is restored.
            Self::Open { .. } | Self::OpenChild { .. } | Self::Renew(_) | Self::End | Self::Revoke(_) => {}
            Self::List { .. } | Self::ListAll(_) | Self::ShowOwn | Self::CheckOwn { .. } | Self::Authorise { .. } => {}
        }
    }
}
