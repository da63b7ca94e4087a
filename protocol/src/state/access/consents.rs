//! Consents: approved uses of keys, each for one client, key and request content, until an expiry
//! (`docs/spec/approval.md`).

use std::collections::{BTreeMap, BTreeSet};

use super::evaluation;
use super::policies::can_be_approved;
use super::policy::Approval;
use super::signing::Standing;
use crate::base::collect::CollectMap as _;
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::{Digest, KeyId, Name};
use crate::base::identity::{PublicKey, tagged_hash};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction};
use crate::base::wire::{Wire as _, decode, encode, joined};
use crate::command::request::{EvaluateCommand, RequestBody, VersionSelector};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::CertificateCore;
use crate::model::change::Change;
use crate::state::backup::updates::Updater;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::rules::Rules;
use crate::state::{Stop, refuse};

/// An approved use of a key by a client.
#[derive(Debug)]
pub(crate) struct Consent {
    /// The expiry in state time, milliseconds since 1970.
    pub(crate) until_ms: u64,
    /// The approval requirements that were met.
    approvals: BTreeSet<Approval>,
}
crate::wire_struct!(Consent { until_ms, approvals });

impl Consent {
    /// Whether the approvals that were given meet the requirement `needed`.
    fn covers(&self, needed: &Approval) -> bool {
        self.approvals.iter().any(|given| given.covers(needed))
    }
}

/// The consents of a client or principal for one key, by the digest of what was approved.
#[derive(Debug, Default)]
pub(crate) struct Consents(BTreeMap<Digest, Consent>);

impl Consents {
    pub(crate) fn of(tables: &impl Tables, key: &KeyId, client: &PublicKey) -> Result<Self, StoreFault> {
        let rows = tables.scan(&schema::consents_of(key, client), b"", limits::CONSENTS)?;
        let consents = rows.into_iter().map(|(row, consent)| {
            let use_digest = Digest::from_bytes(row.last_chunk().copied().unwrap_or_default());
            Ok((use_digest, decode(&consent)?))
        });
        Ok(Self(consents.try_collect_map::<_, _, StoreFault>()?))
    }

    /// Checks that a consent for exactly this signing request covers the `needed` approvals and is valid at `time_ms`.
    pub(crate) fn check<A>(
        &self,
        time_ms: u64,
        body: &RequestBody<A>,
        needed: &BTreeSet<Approval>,
    ) -> Result<(), Refusal> {
        self.check_use(time_ms, &signing_digest(body), needed)
    }

    /// Checks that a consent for the use with digest `wanted` covers the `needed` approvals and is valid at `time_ms`.
    pub(crate) fn check_use(&self, time_ms: u64, wanted: &Digest, needed: &BTreeSet<Approval>) -> Result<(), Refusal> {
        let consent = self.0.get(wanted).filter(|consent| time_ms < consent.until_ms);
        if needed.iter().all(|approval| consent.is_some_and(|consent| consent.covers(approval))) {
            return Ok(());
        }
        let needed: Vec<String> = needed.iter().map(ToString::to_string).collect();
        let message = format!("this use of the key must be approved by {}", needed.join(" and "));
        Err(Refusal::new(ErrorCode::ApprovalNeeded, message).with("approvals", Detail::List(needed)))
    }
}

/// The digest that a consent for a signing request binds: the payload type, context and messages, and the version if
/// the request names one.
fn signing_digest<A>(body: &RequestBody<A>) -> Digest {
    let content = joined!(body.payload_type, body.context, body.messages);
    match body.version {
        VersionSelector::Number(number) => {
            tagged_hash("symbolon/version-consent/v1", &[encode(&number), content].concat())
        }
        VersionSelector::Active | VersionSelector::All => tagged_hash("symbolon/consent/v1", &content),
    }
}

/// Stores the consent for an approved signing request. Refuses a request that could not be signed, needs no approval,
/// or can never get one.
pub(crate) fn allow(tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
    let &Execution { cluster, client, request, .. } = cx;
    let context = Standing::look_up(tables, request, Some(client))?;
    let core = context.signs(cluster.time_ms, request.body())?;
    let approvals = context.approvals(cluster.time_ms, request)?;
    if approvals.is_empty() {
        let message = format!("key `{}` signs this without an approval: ask for the signatures", core.name);
        return refuse(ErrorCode::WrongState, message);
    }
    grant(tables, cx, core, &signing_digest(request.body()), approvals)
}

impl Handler for EvaluateCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let &Execution { cluster, client, request, .. } = cx;
        let operation = match self {
            Self::Allow(operation) => operation,
            Self::Run { .. } => return cx.refuse_as_read(),
        };
        let context = evaluation::Standing::of(tables, client, request.body(), cluster.time_ms)?;
        let (wanted, approvals) = context.consent_for(request, operation, cluster.time_ms)?;
        grant(tables, cx, context.core(), &wanted, approvals)
    }

    fn read(&self, _: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::Run { .. } | Self::Allow(_) => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, _: &mut Updater<'_>, _: &Executed<'_>) {
        match self {
            // Approvals are not restored.
            Self::Run { .. } | Self::Allow(_) => {}
        }
    }
}

/// Stores a consent for the use with digest `wanted`. Refuses if a group has too few clients to give its approval.
fn grant(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    core: &CertificateCore,
    wanted: &Digest,
    approvals: BTreeSet<Approval>,
) -> Result<Change, Stop> {
    let &Execution { cluster, client, .. } = cx;
    for approval in &approvals {
        if !can_be_approved(tables, &client.name, &BTreeSet::from([approval.clone()]), Some(cx.body()))? {
            return Err(too_few_approvers(core.name.as_str(), approval).into());
        }
    }
    make_room(tables, cluster.time_ms, &client.key)?;
    let until_ms = cluster.time_ms.saturating_add(limits::CONSENT_MS);
    tables.put(schema::consent(&core.key, &client.key, wanted), &Consent { until_ms, approvals });
    Ok(Change::UseAllowed { key: core.key, until_ms })
}

/// The refusal for a required approval whose group has too few clients.
fn too_few_approvers(key: &str, approval: &Approval) -> Refusal {
    let group = &approval.group;
    let message = format!(
        "this use of key `{key}` must be approved by {approval}, and group `{group}` has too few clients for that: \
         an administrator adds some with `symbolon group add {group} CLIENT`"
    );
    Refusal::new(ErrorCode::PermissionDenied, message).with("group", Detail::Text(group.to_string()))
}

/// Removes every consent that one of `groups` approved. Called when a client leaves them, because a consent does not
/// record who approved it.
pub(crate) fn forget(tables: &mut Transaction<'_>, groups: &BTreeSet<Name>) -> Result<(), StoreFault> {
    for (row, consent) in tables.scan(schema::CONSENTS, b"", limits::CONSENTS)? {
        let consent: Consent = decode(&consent)?;
        if consent.approvals.iter().any(|approval| groups.contains(&approval.group)) {
            tables.remove(row);
        }
    }
    Ok(())
}

/// Removes expired consents, then checks the client's quota and the cluster's.
fn make_room(tables: &mut Transaction<'_>, time_ms: u64, client: &PublicKey) -> Result<(), Stop> {
    let mut left = 0;
    let mut own = 0;
    for (row, consent) in tables.scan(schema::CONSENTS, b"", limits::CONSENTS)? {
        let consent: Consent = decode(&consent).map_err(StoreFault::from)?;
        if time_ms < consent.until_ms {
            left += 1;
            own += usize::from(schema::is_consent_of(&row, client));
        } else {
            tables.remove(row);
        }
    }
    let quotas = &Rules::in_force(tables)?.quotas;
    let whose = if own >= quotas.consents_of_client {
        format!("{own} approved requests of this client")
    } else if left >= quotas.consents {
        format!("{left} approved requests of all clients")
    } else {
        return Ok(());
    };
    refuse(
        ErrorCode::InvalidArgument,
        format!("{whose} to use keys are stored, which is the limit: wait until some expire"),
    )
}
