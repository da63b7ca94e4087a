//! How an existing cluster becomes strict: what blocks the switch, its link, and the entry that completes it
//! (`docs/spec/strict.md`, The switch).

use std::collections::BTreeSet;

use super::{Stage, is_strict, stage};
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::identity::scope::VoucherScope;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::decode;
use crate::command::entry::Payload;
use crate::command::request::strict::StrictCommand;
use crate::command::request::{Command, CredentialKind};
use crate::format::schema::replicated as schema;
use crate::format::v5::switch::{Pin, Switch};
use crate::model::change::Change;
use crate::model::delegation::{AuthMethod, Collection, Record};
use crate::model::login::LoginMethod;
use crate::model::settings::Setting;
use crate::sharing::escrow::custodian::Custody;
use crate::state::access::{delegation, identities, login_roles, proposals, sessions, suspensions};
use crate::state::backup::{custody, restore, service};
use crate::state::cluster::links::{self, LinkRecord};
use crate::state::cluster::{members, settings};
use crate::state::handler::Execution;
use crate::state::records::{self, ClientRecord, ClusterRecord};
use crate::state::{Stop, refuse};

/// The most blockers that a refusal names.
const NAMED: usize = 5;

/// What a cluster keeps of its switch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SwitchRecord {
    /// The pin of the switch.
    pub pin: Pin,
    /// Whose vouchers count.
    pub scope: VoucherScope,
}
crate::wire_struct!(SwitchRecord { pin, scope });

/// The record of a cluster that has switched.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn switch_record(tables: &impl Tables) -> Result<Option<SwitchRecord>, StoreFault> {
    read(tables, &schema::switch())
}

/// Something that would stop working at the switch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Blocker {
    /// A client's identity is not known to commit to an ML-DSA key.
    Identity {
        /// The client.
        client: Name,
        /// Whether it is an administrator, operator or approver, which no switch may lock out.
        is_essential: bool,
    },
    /// The same, for a second factor in a file.
    Factor {
        /// The client.
        client: Name,
        /// Whether it is an administrator, operator or approver.
        is_essential: bool,
        /// The second factor.
        key: PublicKey,
    },
    /// A client's former identity still works, and is not known to commit to an ML-DSA key.
    Overlap(Name),
    /// A present or future custodian is not known to have an ML-DSA key.
    Custodian(Name),
    /// This many sessions would end.
    Sessions(u64),
    /// A restore into the cluster is not finished.
    Restore,
    /// The last change of the members has not completed.
    Members,
    /// A login role takes an issuer's tokens, which may be signed on a curve.
    LoginRole(Name),
    /// The same, for an owner's auth mount.
    AuthMount {
        /// The owner.
        owner: Name,
        /// The mount's path.
        path: Name,
    },
}
crate::wire_enum!(Blocker {
    1 => Identity { client, is_essential },
    2 => Factor { client, is_essential, key },
    3 => Custodian(name),
    4 => Sessions(count),
    5 => Restore,
    6 => Overlap(client),
    7 => Members,
    8 => LoginRole(name),
    9 => AuthMount { owner, path },
});

impl Blocker {
    fn is_accepted_by(&self, switch: &Switch) -> bool {
        match self {
            Self::Identity { client, is_essential } | Self::Factor { client, is_essential, .. } => {
                !is_essential && switch.locked_out.contains(client)
            }
            Self::Overlap(client) => switch.locked_out.contains(client),
            Self::Sessions(_) => switch.ends_sessions,
            Self::LoginRole(_) | Self::AuthMount { .. } => switch.ends_curve_logins,
            Self::Custodian(_) | Self::Restore | Self::Members => false,
        }
    }
}

impl std::fmt::Display for Blocker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        const UNKNOWN: &str = "is not known to have an ML-DSA key";
        const ON_CURVE: &str = "may take tokens that are signed on a curve";
        match self {
            Self::Identity { client, .. } => write!(f, "client `{client}` {UNKNOWN}"),
            Self::Factor { client, key, .. } => write!(f, "second factor {key} of client `{client}` {UNKNOWN}"),
            Self::Custodian(name) => write!(f, "custodian `{name}` {UNKNOWN}"),
            Self::Overlap(client) => write!(f, "client `{client}` may still use its former identity"),
            Self::Sessions(1) => f.write_str("1 session would end"),
            Self::Sessions(count) => write!(f, "{count} sessions would end"),
            Self::Restore => f.write_str("the restore into this cluster is not finished"),
            Self::Members => f.write_str("the last change of the members has not completed"),
            Self::LoginRole(name) => write!(f, "login role `{name}` {ON_CURVE}"),
            Self::AuthMount { owner, path } => write!(f, "auth mount `{path}` of client `{owner}` {ON_CURVE}"),
        }
    }
}

/// The answer to [`StrictCommand::Show`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Readiness {
    /// Whether the cluster is strict.
    pub is_strict: bool,
    /// What keeps it from switching; nothing if it is strict.
    pub blockers: Vec<Blocker>,
}
crate::wire_struct!(Readiness { is_strict, blockers });

/// State time lags by up to a minute in an idle cluster, so delays and overlaps end by the node's clock too.
pub(super) fn readiness(tables: &impl Tables, now_ms: u64) -> Result<Readiness, StoreFault> {
    let is_strict = is_strict(tables)?;
    let blockers =
        if is_strict { Vec::new() } else { blockers(tables, records::cluster(tables)?.time_ms.max(now_ms))? };
    Ok(Readiness { is_strict, blockers })
}

fn is_declared(tables: &impl Tables, key: &PublicKey) -> Result<bool, StoreFault> {
    Ok(tables.get(&schema::committing(key))?.is_some())
}

fn blockers(tables: &impl Tables, time_ms: u64) -> Result<Vec<Blocker>, StoreFault> {
    let mut blockers = Vec::new();
    for row in rows(tables, schema::CLIENTS) {
        blockers.append(&mut blockers_of(tables, &decode(&row?.1)?, time_ms)?);
    }
    let mut custodians = BTreeSet::new();
    if let Some(record) = custody::at(tables, time_ms)? {
        for custody in std::iter::once(record.current).chain(record.next.map(|(_, next)| next)) {
            custodians.extend(plain_custodians(tables, &custody)?);
        }
    }
    blockers.extend(custodians.into_iter().map(Blocker::Custodian));
    blockers.extend(Some(sessions::count_valid(tables, time_ms)?).filter(|count| *count > 0).map(Blocker::Sessions));
    let is_restoring = restore::record(tables)?.is_some_and(|record| record.stage != restore::Stage::Finished);
    blockers.extend(is_restoring.then_some(Blocker::Restore));
    blockers.extend(are_members_changing(tables)?.then_some(Blocker::Members));
    blockers.append(&mut token_logins(tables)?);
    Ok(blockers)
}

fn are_members_changing(tables: &impl Tables) -> Result<bool, StoreFault> {
    Ok(!links::is_proved(tables, records::cluster(tables)?.membership)? || !members::voter_sets(tables)?.is_settled())
}

/// The ways to log in with an issuer's token. The cluster cannot tell how an issuer signs.
fn token_logins(tables: &impl Tables) -> Result<Vec<Blocker>, StoreFault> {
    let roles = login_roles::all(tables)?.into_iter().filter(|record| record.role.method != LoginMethod::AppRole);
    let mut blockers = Vec::from_iter(roles.map(|record| Blocker::LoginRole(record.role.name)));
    for owner in delegation::restore::owners(tables)? {
        for stored in delegation::records::collection(tables, &owner, &Collection::Mounts)? {
            if let Record::Mount(mount) = stored.record
                && mount.method != AuthMethod::AppRole
            {
                blockers.push(Blocker::AuthMount { owner: owner.clone(), path: mount.path });
            }
        }
    }
    Ok(blockers)
}

fn blockers_of(tables: &impl Tables, record: &ClientRecord, time_ms: u64) -> Result<Vec<Blocker>, StoreFault> {
    let files = record.credentials.iter().filter(|(_, kind)| **kind == CredentialKind::File).map(|(key, _)| key);
    let mut blockers = Vec::new();
    for &key in std::iter::once(&record.key).chain(files) {
        if is_declared(tables, &key)? {
            continue;
        }
        let client = record.name.clone();
        let is_essential = record.is_steward() || suspensions::is_approving_client(tables, &client)?;
        blockers.push(if key == record.key {
            Blocker::Identity { client, is_essential }
        } else {
            Blocker::Factor { client, is_essential, key }
        });
    }
    for key in identities::overlapping(tables, &record.name, time_ms)? {
        blockers.extend((!is_declared(tables, &key)?).then(|| Blocker::Overlap(record.name.clone())));
    }
    blockers.dedup();
    Ok(blockers)
}

/// The custodians that are not known to have an ML-DSA key.
pub(super) fn plain_custodians(tables: &impl Tables, custody: &Custody) -> Result<Vec<Name>, StoreFault> {
    let mut names = Vec::new();
    for custodian in custody::custodians(tables, custody)? {
        names.extend((!is_declared(tables, &custodian.identity)?).then_some(custodian.name));
    }
    Ok(names)
}

/// Begins the link of a switch. The cluster stays as it is until a majority of the voters has signed that link.
pub(super) fn begin(tables: &mut Transaction<'_>, cx: &Execution<'_>, switch: &Switch) -> Result<Change, Stop> {
    if is_strict(tables)? {
        return refuse(ErrorCode::WrongState, "the cluster is strict already");
    }
    let before = members::membership(tables)?;
    if !before.is_administrator(&cx.body().client) {
        return refuse(
            ErrorCode::PermissionDenied,
            "only an administrator whom the membership lists can make it strict",
        );
    }
    if are_members_changing(tables)? {
        return refuse(ErrorCode::OperationRunning, Blocker::Members.to_string());
    }
    switch.scope(cx.cluster.cluster, &before.members)?;
    let mut open = blockers(tables, cx.cluster.time_ms)?;
    open.retain(|blocker| !blocker.is_accepted_by(switch));
    if !open.is_empty() {
        let named = Vec::from_iter(open.iter().take(NAMED).map(Blocker::to_string)).join("; ");
        let refusal = Refusal::new(ErrorCode::WrongState, format!("the cluster cannot become strict yet: {named}"));
        return Err(refusal.with("blockers", Detail::Number(open.len() as u64)).into());
    }
    let after = before.after_switch();
    tables.put(schema::voters(after.version), &after.voters());
    tables.put(schema::strict(), &Stage::Switching);
    links::begin_link(tables, after.version, cx.signed)?;
    Ok(Change::Membership { version: after.version, request: cx.request.digest(), membership: after.digest() })
}

/// Refuses everything between a switch and its completion. The pin does not cover those entries, they need no vouchers
/// yet, and they could add a blocker.
pub(crate) fn check_not_switching(tables: &impl Tables) -> Result<(), Stop> {
    if stage(tables)? == Some(Stage::Switching) {
        return refuse(ErrorCode::OperationRunning, "the cluster is becoming strict: try again in a moment");
    }
    Ok(())
}

/// Applies [`check_not_switching`] to what nodes propose. A request is refused later, where its outcome is recorded.
pub(crate) fn admit(tables: &impl Tables, cluster: &ClusterRecord, payload: &Payload) -> Result<(), Stop> {
    match payload {
        Payload::Request(_) | Payload::Tick => Ok(()),
        Payload::Endorse(endorsement) if endorsement.version == cluster.membership => Ok(()),
        _ => check_not_switching(tables),
    }
}

/// Makes the cluster strict if the entry at `index` has completed the link of a switch. A node that is strict can thus
/// prove that to any peer or client which is not yet.
pub(crate) fn complete(tables: &mut Transaction<'_>, cluster: &ClusterRecord, index: u64) -> Result<(), Stop> {
    if stage(tables)? != Some(Stage::Switching) || !links::is_proved(tables, cluster.membership)? {
        return Ok(());
    }
    let Some(link) = read::<LinkRecord>(tables, &schema::link(cluster.membership))? else { return Ok(()) };
    let Command::Strict(StrictCommand::Switch(switch)) =
        link.request.unverified_body().map_err(StoreFault::from)?.action
    else {
        return Ok(());
    };
    let heads = links::links_after(tables, 0, usize::MAX)?.into_iter().map(|link| link.place.head).collect();
    let scope = switch.scope(cluster.cluster, &records::members(tables)?)?;
    tables.put(schema::switch(), &SwitchRecord { pin: Pin::of(&cluster.cluster, heads), scope });
    tables.put(schema::strict(), &Stage::Strict);
    let mut enabled = settings::enabled(tables)?;
    enabled.insert(Setting::PostQuantum);
    tables.put(schema::settings(), &enabled);
    // Their requests have no vouchers, and a link needs that of its request.
    proposals::expire_matching(tables, cluster.time_ms, |_| true)?;
    sessions::end_all(tables, index, cluster.time_ms)?;
    Ok(service::start_over(tables, index)?)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
