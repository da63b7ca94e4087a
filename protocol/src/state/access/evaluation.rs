//! A holder's decision on a request to evaluate: policies and approvals for each item, the key's state, and time locks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::consents::Consents;
use super::policy::{Approval, Case, Circumstances};
use super::sessions::{self, Requester, SessionTerm};
use super::signing::{Clocks, UseLimits};
use crate::base::date::rfc3339;
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::Digest;
use crate::base::identity::PublicKey;
use crate::base::identity::tagged_hash;
use crate::base::table::{StoreFault, Tables};
use crate::base::wire::{Bytes, Wire as _, decode, joined};
use crate::command::operation::{Item, Operation, ReplyKey, logged_context};
use crate::command::request::{Command, Credentials, EvaluateCommand, RequestBody, VerifiedRequest, VersionSelector};
use crate::format::v1::certificate::CertificateCore;
use crate::model::lifecycle::KeyState;
use crate::state::backup::restore;
use crate::state::keys::controls::Controls;
use crate::state::keys::staging;
use crate::state::records::{self, ClientRecord, KeyRecord, VersionRecord};
use crate::state::{
    Stop, check_version, find_case, key_of, refuse, secrets, select_versions, split_stop, unknown_client,
};

/// The refusal detail that holds the end of a time lock, milliseconds since 1970.
pub const NOT_BEFORE: &str = "not_before_ms";
/// The detail of `approval_needed` that gives the key version to ask approval for.
pub const VERSION: &str = "version";

/// A verified request to evaluate, with the items that it names.
#[derive(Debug, Clone)]
pub struct Request {
    pub(crate) verified: VerifiedRequest<Command>,
    operation: Operation,
    reply_key: ReplyKey,
    items: Vec<Item>,
}

impl Request {
    /// Checks that the messages are the request's, and fit its operation.
    ///
    /// # Errors
    /// `bad_signature`, `too_large` or `invalid_argument`.
    pub fn new(verified: VerifiedRequest<Command>, messages: &[Bytes]) -> Result<Self, Refusal> {
        let body = verified.body();
        let Command::Evaluate(EvaluateCommand::Run { operation, reply_key }) = body.action.clone() else {
            let message = format!("`{}` is not a request to evaluate", body.action.name());
            return Err(Refusal::new(ErrorCode::InvalidArgument, message));
        };
        verified.check_messages(messages)?;
        let items = messages.iter().map(|message| decode(&message.0)).collect::<Result<Vec<Item>, _>>()?;
        operation.check_items(&items)?;
        if operation.has_encryption_context() && body.context != logged_context(&items) {
            let message = "the attributes of the request are not those of its encryption context";
            return Err(Refusal::new(ErrorCode::InvalidArgument, message));
        }
        Ok(Self { verified, operation, reply_key, items })
    }

    /// The requested operation.
    #[must_use]
    pub const fn operation(&self) -> &Operation {
        &self.operation
    }

    /// The items to evaluate.
    #[must_use]
    pub fn items(&self) -> &[Item] {
        &self.items
    }

    /// The digest of the request body.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.verified.digest()
    }

    pub(crate) const fn reply_key(&self) -> &ReplyKey {
        &self.reply_key
    }

    /// Loads the request's authorisation context. For a secret the context depends on the time; otherwise it is valid
    /// until the tables change.
    pub(crate) fn look_up(&self, tables: &impl Tables, time_ms: u64) -> Result<Result<Standing, Refusal>, StoreFault> {
        let body = self.verified.body();
        let Some(Requester { client, term }) = sessions::requester(tables, &body.client, time_ms)? else {
            return Ok(Err(unknown_client(&self.verified)));
        };
        let active = super::suspensions::check_active(tables, &client);
        let context = active.and_then(|()| Standing::of(tables, &client, body, time_ms));
        split_stop(context.map(|context| Standing { term, ..context }))
    }
}

/// The authorisation context for a client, an operation and a key version.
#[derive(Debug)]
pub struct Standing {
    key: KeyRecord,
    version: VersionRecord,
    core: Arc<CertificateCore>,
    controls: Controls,
    /// Whether a restore has suspended the key, and nobody has confirmed it yet.
    is_unconfirmed: bool,
    /// The policy cases, each of which must permit every item.
    cases: Vec<Case>,
    credentials: Credentials,
    consents: Consents,
    /// When reading a secret: the only item that may be evaluated, according to this node's state.
    stored: Option<Item>,
    /// When reading a secret: the time at which this lookup may be outdated although no entry was applied.
    pub(crate) outdated_ms: Option<u64>,
    /// The requester's session, if it is one.
    pub(crate) term: Option<SessionTerm>,
}

impl Standing {
    /// Loads the authorisation context for a request to run an operation, or to have it approved.
    pub(crate) fn of(
        tables: &impl Tables,
        client: &ClientRecord,
        body: &RequestBody<Command>,
        time_ms: u64,
    ) -> Result<Self, Stop> {
        check_version(tables, body)?;
        let command = &body.action;
        let Command::Evaluate(evaluate) = command else {
            return refuse(ErrorCode::Internal, "the request is not an evaluation");
        };
        let operation = evaluate.operation();
        let case = find_case(tables, client, body, command.properties().verb, time_ms)?;
        // Check the policies first, so that a denied client learns nothing about the key or the secret.
        if case.is_settled() || operation.secret().is_some() {
            let state_ms = records::cluster(tables)?.time_ms;
            case.judge_at(&Circumstances { with_factor: true, ..Circumstances::of(body, state_ms) }, operation.path())?;
        }
        let key = key_of(tables, body.key)?;
        let mut cases = vec![case];
        let mut stored = None;
        let mut outdated_ms = None;
        operation.check_key(&key.id, &key.name)?;
        let Some(mut version) = select_versions(tables, &key, body.version)?.pop() else {
            return refuse(ErrorCode::Internal, "a request to evaluate names no version");
        };
        if operation.encrypts() && body.version == VersionSelector::Active {
            staging::check_successor(tables, &key, &version, time_ms)?;
        }
        if let Operation::ReadSecret { secret, as_current } = operation {
            let (header, age) = secrets::header_to_read(tables, secret, *as_current, time_ms)?;
            if (header.key, header.version) != (key.id, version.number) {
                return Err(secrets::conflict(&secret.path).into());
            }
            if age == secrets::VersionAge::Old {
                cases.push(find_case(tables, client, body, "read old secret", time_ms)?);
            }
            stored = Some(header.item(BTreeMap::new()));
            outdated_ms = secrets::next_change_ms(tables, &secret.path, time_ms)?;
        }
        let Some(certificate) = version.certificate.take() else {
            return refuse(
                ErrorCode::WrongState,
                format!("version {} of key `{}` is {}", version.number, key.name, version.state),
            );
        };
        let consents = match cases.iter().all(Case::is_settled) {
            true => Consents::default(),
            false => Consents::of(tables, &key.id, &client.key)?,
        };
        let controls = Controls::of(tables, &key.id)?;
        let credentials = client.credentials.clone();
        let is_unconfirmed = controls.suspended && restore::unconfirmed(tables, &key.id)?.is_some();
        let core = Arc::new(certificate.core);
        Ok(Self {
            key,
            version,
            core,
            controls,
            is_unconfirmed,
            cases,
            credentials,
            consents,
            stored,
            outdated_ms,
            term: None,
        })
    }

    /// The certificate core of the version.
    #[must_use]
    pub const fn core(&self) -> &Arc<CertificateCore> {
        &self.core
    }

    /// The maximum age of a lease for this key, in milliseconds.
    pub(crate) fn staleness_ms(&self) -> u64 {
        self.key.policy.max_staleness_ms.into()
    }

    /// The client or principal whose rate limits the uses count against, if the requester is a session.
    #[must_use]
    pub fn payer(&self) -> Option<PublicKey> {
        self.term.map(|term| term.payer)
    }

    /// The limits that holders enforce. The use limit counts encryptions only, so that it never locks data away.
    #[must_use]
    pub fn limits(&self, operation: &Operation) -> UseLimits {
        UseLimits { rate: self.key.policy.rate, uses: self.key.policy.uses.filter(|_| operation.encrypts()) }
    }

    /// Checks that a request may be evaluated now, and returns the certificate core of the shares to use.
    ///
    /// # Errors
    /// The refusal, naming the first rule that is broken.
    pub fn allows(&self, clocks: Clocks, request: &Request) -> Result<&Arc<CertificateCore>, Refusal> {
        let Request { verified, operation, items, .. } = request;
        let body = verified.body();
        let latest_ms = clocks.state_ms.max(clocks.now_ms);
        // State time lags, so it is used only to check for expiry.
        verified.check_time(clocks.now_ms)?;
        verified.check_time(clocks.state_ms.max(body.not_before_ms))?;
        self.term.iter().try_for_each(|term| term.check(latest_ms))?;
        let needed = self.approvals_for_items(request, clocks.state_ms)?;
        if self.is_unconfirmed {
            let name = &self.key.name;
            let message = format!("key `{name}` is suspended until an administrator runs `symbolon restore confirm`");
            return Err(Refusal::new(ErrorCode::WrongState, message));
        }
        self.check_state(body.version, operation, latest_ms)?;
        if let (Some(stored), Some(secret)) = (&self.stored, operation.secret())
            && items.first() != Some(stored)
        {
            return Err(secrets::conflict(&secret.path));
        }
        if !needed.is_empty() {
            let checked = self.consents.check_use(latest_ms, &self.consent_digest(body, operation), &needed);
            checked.map_err(|refusal| refusal.with(VERSION, Detail::Number(self.version.number.get().into())))?;
        }
        check_time_locks(items, clocks)?;
        Ok(&self.core)
    }

    /// The approvals that a request needs. Policies decide each distinct encryption context of its items separately.
    fn approvals_for_items(&self, request: &Request, state_ms: u64) -> Result<BTreeSet<Approval>, Refusal> {
        let Request { verified, operation, items, .. } = request;
        let circumstances = Circumstances::of_request(verified, &self.credentials, state_ms);
        let contexts: BTreeSet<_> = match operation {
            Operation::Encrypt | Operation::Decrypt => {
                items.iter().filter_map(Item::label).map(|label| &label.context).collect()
            }
            _ => BTreeSet::from([&verified.body().context]),
        };
        let mut needed = BTreeSet::new();
        for attributes in contexts {
            needed.append(&mut self.approvals(operation, &Circumstances { attributes, ..circumstances })?);
        }
        Ok(needed)
    }

    /// The approvals that an operation needs in these circumstances, or the refusal if a policy denies it.
    fn approvals(
        &self,
        operation: &Operation,
        circumstances: &Circumstances<'_>,
    ) -> Result<BTreeSet<Approval>, Refusal> {
        let mut needed = BTreeSet::new();
        for case in &self.cases {
            needed.append(&mut case.judge_at(circumstances, operation.path())?);
        }
        // A sealed secret is useless until it is stored, so it is the write that needs the approvals.
        Ok(if matches!(operation, Operation::SealSecret(_)) { BTreeSet::new() } else { needed })
    }

    /// Checks the version's state. Encryption, and any request that selects the active version, need it to be active. A
    /// version selected by number can still serve existing data.
    fn check_state(&self, selector: VersionSelector, operation: &Operation, time_ms: u64) -> Result<(), Refusal> {
        self.controls.check_open(&self.key, &self.version)?;
        let state = self.version.state_at(time_ms);
        if state == KeyState::Active || (selector != VersionSelector::Active && !operation.encrypts()) {
            return Ok(());
        }
        let number = self.version.number;
        let name = &self.key.name;
        let message =
            format!("version {number} of key `{name}` is {state}: it serves existing data only; rotate the key");
        Err(Refusal::new(ErrorCode::WrongState, message))
    }

    /// The digest that a consent for a use binds: the operation, the version, the attributes and, if they are known in
    /// advance, the items.
    fn consent_digest(&self, body: &RequestBody<Command>, operation: &Operation) -> Digest {
        let operation = if *operation == Operation::MacKey { &Operation::Mac } else { operation };
        let items = operation.approves_items().then(|| body.messages.clone());
        tagged_hash("symbolon/consent/v2", &joined!(operation, self.version.number, body.context, items))
    }

    /// The digest and the approvals of the consent that a request asks for.
    pub(crate) fn consent_for(
        &self,
        request: &VerifiedRequest<Command>,
        operation: &Operation,
        time_ms: u64,
    ) -> Result<(Digest, BTreeSet<Approval>), Stop> {
        let body = request.body();
        let VersionSelector::Number(_) = body.version else {
            return refuse(ErrorCode::InvalidArgument, "an approval is for one version of the key: name it");
        };
        let approvals = self.approvals(operation, &Circumstances::of_request(request, &self.credentials, time_ms))?;
        self.check_state(body.version, operation, time_ms)?;
        if approvals.is_empty() {
            return refuse(ErrorCode::WrongState, format!("this use of key `{}` needs no approval", self.key.name));
        }
        Ok((self.consent_digest(body, operation), approvals))
    }
}

/// The approvals needed by a request to approve an operation.
pub(crate) fn approvals_of(
    tables: &impl Tables,
    client: &ClientRecord,
    body: &RequestBody<Command>,
    circumstances: &Circumstances<'_>,
) -> Result<BTreeSet<Approval>, Stop> {
    let context = Standing::of(tables, client, body, circumstances.time_ms)?;
    let Command::Evaluate(command) = &body.action else { return Ok(BTreeSet::new()) };
    Ok(context.approvals(command.operation(), circumstances)?)
}

/// Checks that both the local clock and state time have passed every item's time lock, so that neither a leader nor one
/// wrong clock can open it early.
fn check_time_locks(items: &[Item], clocks: Clocks) -> Result<(), Refusal> {
    let locks = items
        .iter()
        .filter_map(|item| if let Item::Existing(label, _) = item { Some(label.not_before_ms) } else { None });
    let Some(opens_ms) = locks.max().filter(|opens_ms| *opens_ms > clocks.now_ms.min(clocks.state_ms)) else {
        return Ok(());
    };
    let (code, message) = match opens_ms > clocks.now_ms {
        true => (ErrorCode::WrongState, format!("the ciphertext is time-locked until {}", rfc3339(opens_ms))),
        false => (ErrorCode::NotFresh, format!("state time has not reached the time lock, {}", rfc3339(opens_ms))),
    };
    Err(Refusal::new(code, message).with(NOT_BEFORE, Detail::Number(opens_ms)))
}
