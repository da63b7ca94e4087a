//! Whether the replicated state lets a client sign with a key: policies, approvals, the key's state and its payload
//! rule.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::consents::Consents;
use super::policy::{Approval, Case, Circumstances};
use super::rights::find_case;
use super::sessions::{self, SessionTerm};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::required_version::RequiredVersion;
use crate::base::table::{StoreFault, Tables, read};
use crate::base::wire::Bytes;
use crate::command::request::{
    Action, AsCommand, Command, Credentials, MessageDigest, ROTATE, RequestBody, VerifiedRequest, VersionSelector,
};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::key::Purpose;
use crate::format::v1::payload::ContentRule;
use crate::model::lifecycle::{Event, Verdict, decide};
use crate::model::payload;
use crate::model::suite::{KeySuite, MlDsaContext, RsaScheme, TaprootTweak, migration};
use crate::state::audit::log_key::check_member;
use crate::state::keys::earlier::EarlierTerms;
use crate::state::keys::{import, staging};
use crate::state::records::{self, ClientRecord, VersionRecord};
use crate::state::rules::Rules;
use crate::state::{Stop, case_of, refuse, split_stop, unknown_client};

/// The action that policies must permit in addition to `sign`, if the request is for a bare digest or for a statement
/// that names a key's successor.
pub(crate) fn additional_action<A>(body: &RequestBody<A>) -> Option<&'static str> {
    if body.payload_type == payload::DIGEST {
        return Some("sign digest");
    }
    body.context.contains_key(migration::ATTRIBUTE).then_some(ROTATE)
}

/// The usage limits that each holder enforces locally.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UseLimits {
    /// The maximum uses per minute for one client.
    pub rate: Option<u32>,
    /// The maximum uses of a version. If set, each use has a serial number.
    pub uses: Option<u64>,
}

/// The authorisation context for a client and a signing key. It is independent of the messages and the time, and valid
/// until the state changes.
#[derive(Debug)]
pub struct Standing {
    core: Arc<CertificateCore>,
    purpose: Purpose,
    version: VersionRecord,
    staleness_ms: u64,
    /// The policy case and the client's second credentials, if the decision must be made per request.
    case: Option<(Case, Credentials)>,
    /// The request's [`additional_action`] and its policy case.
    additional: Option<(&'static str, Case)>,
    /// Whether the state version knows additional actions.
    has_suites: bool,
    /// Whether the request is the importer's, and asks only for the signature that proves the import.
    proves_import: bool,
    /// The refusal for a request with a Taproot tweak, if the key or the state version allows none.
    no_tweaks: Option<Refusal>,
    /// The terms under which an earlier version signs, if the request names another version than the current one.
    earlier: Option<EarlierTerms>,
    /// The client's approved signing requests for this key.
    consents: Consents,
    content: Arc<ContentRule>,
    two_rounds: bool,
    limits: UseLimits,
    /// The requester's session, if it is one.
    pub(crate) term: Option<SessionTerm>,
}

/// The two clocks of a decision, milliseconds since 1970.
#[derive(Debug, Clone, Copy)]
pub struct Clocks {
    /// The node's local clock.
    pub now_ms: u64,
    /// State time.
    pub state_ms: u64,
}

impl Clocks {
    /// Checks that state time is not too far behind the local clock. An entry is committed at least every minute, if
    /// only a tick, so an older state has missed one.
    ///
    /// # Errors
    /// `not_fresh`.
    pub(crate) fn check_behind(self) -> Result<(), Refusal> {
        let behind = self.now_ms.saturating_sub(self.state_ms);
        if behind <= limits::STATE_BEHIND_MS {
            return Ok(());
        }
        let message = format!("state time is {} s behind the clock of this node", behind / 1000);
        Err(Refusal::new(ErrorCode::NotFresh, message))
    }
}

impl Standing {
    /// Loads the client and key of a request to sign, or to have signing approved, and checks that the client may use
    /// the key.
    ///
    /// # Errors
    /// Inner: the refusal, naming the first rule that is broken. Outer: [`StoreFault`] when the state cannot be read.
    pub fn of<T: Tables>(tables: &T, request: &VerifiedRequest) -> Result<Result<Self, Refusal>, StoreFault> {
        let requester = sessions::requester(tables, &request.body().client, records::cluster(tables)?.time_ms)?;
        let client = requester.as_ref().map(|requester| &requester.client);
        let active = client.map_or(Ok(()), |client| super::suspensions::check_active(tables, client));
        let context = split_stop(active.and_then(|()| Self::look_up(tables, &request.widen(), client)))?;
        Ok(context.map(|context| Self { term: requester.and_then(|requester| requester.term), ..context }))
    }

    /// Loads the authorisation context for `client`, which is `None` if the request's signer is no client or session.
    pub(super) fn look_up(
        tables: &impl Tables,
        request: &VerifiedRequest<Command>,
        client: Option<&ClientRecord>,
    ) -> Result<Self, Stop> {
        let body = request.body();
        if !matches!(&body.action, Command::Action(action) if action.names_messages()) {
            return Err(not_a_signing_request(body.action.name()).into());
        }
        let rules = Rules::in_force(tables)?;
        let to_prove = import::version_to_prove(body).filter(|_| rules.has_import);
        let case = match (to_prove, client) {
            // No policy applies: the importer had the whole key, and could have signed that message itself.
            (Some(version), Some(client)) => {
                import::check_prover(tables, &client.key, body.key, version).map(|()| None)?
            }
            (Some(_), None) => return Err(unknown_client(request).into()),
            (None, _) => requester_case(tables, request, client)??,
        };
        let is_settled = case.as_ref().is_none_or(|(case, _)| case.is_settled());
        if is_settled && let Some((case, _)) = &case {
            case.check(&Circumstances::of(body, 0))?;
        }
        let key = signing_key(tables, body)?;
        rules.admit(body)?;
        let has_suites = rules.has_suites;
        let additional = match (additional_action(body).filter(|_| has_suites), &case, client) {
            (None, ..) => None,
            (Some(action), Some(_), Some(client)) => Some((action, find_case(tables, client, body, action, 0)?)),
            (Some(action), ..) => return refuse(ErrorCode::PermissionDenied, format!("a member may not {action}")),
        };
        // A settled case has passed above. It is kept only if the additional action needs the client's credentials.
        let case = case.filter(|_| !is_settled || additional.is_some());
        let consents = match client.filter(|_| case.is_some()) {
            Some(client) => Consents::of(tables, &key.id, &client.key)?,
            None => Consents::default(),
        };
        let (mut version, earlier) = named_version(tables, &key, current_version(tables, &key)?, body.version)?;
        let Some(certificate) = version.certificate.take() else {
            return refuse(ErrorCode::Internal, format!("key `{}` is active without a certificate", key.name));
        };
        Ok(Self {
            core: Arc::new(certificate.core),
            purpose: key.purpose,
            version,
            staleness_ms: key.policy.max_staleness_ms.into(),
            case,
            additional,
            has_suites,
            proves_import: to_prove.is_some(),
            no_tweaks: tweak_refusal(rules, key.id.suite()),
            earlier,
            consents,
            limits: UseLimits { rate: key.policy.rate, uses: key.policy.uses },
            two_rounds: key.policy.takes_two_rounds(),
            content: Arc::new(key.policy.content),
            term: None,
        })
    }

    /// The maximum age of a lease for this key, milliseconds.
    #[must_use]
    pub fn staleness_ms(&self) -> u64 {
        self.staleness_ms
    }

    /// The certificate core of the version that signs.
    #[must_use]
    pub fn core(&self) -> &Arc<CertificateCore> {
        &self.core
    }

    /// The state time at which the signing version's current epoch was committed.
    #[must_use]
    pub fn committed_ms(&self) -> u64 {
        self.version.committed_ms
    }

    /// Whether signing takes two rounds, with nonces generated per request instead of in advance.
    #[must_use]
    pub fn two_rounds(&self) -> bool {
        self.two_rounds
    }

    /// The client or principal whose rate limits the uses count against, if the requester is a session.
    #[must_use]
    pub fn payer(&self) -> Option<PublicKey> {
        self.term.map(|term| term.payer)
    }

    /// The limits that holders enforce.
    #[must_use]
    pub fn limits(&self) -> UseLimits {
        self.limits
    }

    /// Checks that a request may be signed now, and returns the certificate core of the version to use.
    ///
    /// # Errors
    /// The refusal, naming the first rule that is broken.
    pub fn allows(&self, clocks: Clocks, request: &VerifiedRequest) -> Result<&Arc<CertificateCore>, Refusal> {
        let body = request.body();
        // A request for approval also names messages, and every node can read it from the log.
        if !matches!(body.action, Action::Sign) {
            return Err(not_a_signing_request(body.action.name()));
        }
        // State time lags, so it is used only to check for expiry.
        request.check_time(clocks.now_ms)?;
        request.check_time(clocks.state_ms.max(body.not_before_ms))?;
        let latest_ms = clocks.state_ms.max(clocks.now_ms);
        self.term.iter().try_for_each(|term| term.check(latest_ms))?;
        if let Some(refusal) = TaprootTweak::of_request(&body.context)?.and(self.no_tweaks.as_ref()) {
            return Err(refusal.clone());
        }
        MlDsaContext::of_request(&body.context)?.check_for(self.core.key.suite(), &body.payload_type)?;
        let needed = self.approvals(clocks.state_ms, request)?;
        if !needed.is_empty() {
            self.consents.check(latest_ms, body, &needed)?;
        }
        self.signs(latest_ms, body)
    }

    /// The approvals that an otherwise permitted request needs at a state time, usually none.
    ///
    /// # Errors
    /// `permission_denied`, or `second_factor_needed`.
    pub(crate) fn approvals(
        &self,
        time_ms: u64,
        request: &VerifiedRequest<impl AsCommand>,
    ) -> Result<BTreeSet<Approval>, Refusal> {
        self.case.as_ref().map_or(Ok(BTreeSet::new()), |(case, credentials)| {
            let circumstances = Circumstances::of_request(request, credentials, time_ms);
            let mut approvals = case.judge(&circumstances)?;
            if let Some((_, additional)) = &self.additional {
                approvals.append(&mut additional.judge(&circumstances)?);
            }
            Ok(approvals)
        })
    }

    /// Checks that the key can sign this request at `time_ms`, regardless of the client: its purpose, state and payload
    /// type.
    ///
    /// # Errors
    /// The refusal, naming the first rule that is broken.
    pub(crate) fn signs<A>(&self, time_ms: u64, body: &RequestBody<A>) -> Result<&Arc<CertificateCore>, Refusal> {
        let name = &self.core.name;
        let additional = self.additional.as_ref().map(|(action, _)| *action);
        if self.purpose != body.purpose
            || body.key != Some(self.core.key)
            || additional != additional_action(body).filter(|_| self.has_suites)
        {
            return Err(Refusal::new(
                ErrorCode::WrongState,
                format!("key `{name}` cannot be used for this kind of request"),
            ));
        }
        if self.core.key.suite() == KeySuite::Rsa {
            RsaScheme::of_request(&body.context)?;
        }
        if self.proves_import {
            let message = import::proof_message(&self.core.cluster, &self.core.key, self.core.version);
            if body.messages != [MessageDigest::of(&message)] {
                return Err(Refusal::new(ErrorCode::PayloadRefused, "this is not the message that proves the import"));
            }
        }
        if let Some(earlier) = &self.earlier {
            earlier.check(name.as_str(), &self.version, time_ms)?;
            self.check_earlier_content(earlier, additional)?;
        } else {
            self.check_state(time_ms)?;
        }
        self.check_payload_type(&body.payload_type)?;
        Ok(&self.core)
    }

    /// Checks that the current version's lifecycle state allows signing at `time_ms`.
    fn check_state(&self, time_ms: u64) -> Result<(), Refusal> {
        let state = self.version.state_at(time_ms);
        if decide(state, Event::Sign) != Verdict::No {
            return Ok(());
        }
        let name = &self.core.name;
        let mut message = format!("key `{name}` is {state}: it does not sign");
        if self.version.is_pending_deletion(time_ms) {
            message.push_str(&format!("; `symbolon key undelete {name}` cancels that during its waiting time"));
        }
        Err(Refusal::new(ErrorCode::WrongState, message))
    }

    /// Checks that the key's payload rule accepts the payload type `asked`.
    fn check_payload_type(&self, asked: &str) -> Result<(), Refusal> {
        // A payload rule cannot be checked against a digest.
        let takes_digests = self.core.key.suite().spec().signs_digests && *self.content == ContentRule::Raw;
        let signs = self.content.name();
        if asked == signs || (takes_digests && asked == payload::DIGEST) {
            return Ok(());
        }
        let message = format!("key `{}` signs `{signs}`, and the request is for `{asked}`", self.core.name);
        Err(Refusal::new(ErrorCode::PayloadRefused, message))
    }

    /// Checks what an earlier version may sign: never a statement that names a successor, and no bare digest if it is
    /// limited to revocation lists.
    fn check_earlier_content(&self, earlier: &EarlierTerms, additional: Option<&str>) -> Result<(), Refusal> {
        let what = match additional {
            Some(ROTATE) => "names no successor",
            Some(_) if earlier.only_crls => "signs only revocation lists, and no digest",
            None if earlier.only_crls && self.content.only_crls().is_none() => {
                "signs only revocation lists, which its payload rule does not allow"
            }
            Some(_) | None => return Ok(()),
        };
        let message = format!("version {} of key `{}` {what}", self.core.version, self.core.name);
        Err(Refusal::new(ErrorCode::PayloadRefused, message))
    }

    /// The payload rule that the request's messages must satisfy.
    pub(crate) fn content(&self) -> Arc<ContentRule> {
        let only_crls = self.earlier.as_ref().is_some_and(|earlier| earlier.only_crls);
        if self.proves_import {
            // The request names the digest of the one message.
            Arc::new(ContentRule::Raw)
        } else if matches!(self.additional, Some((ROTATE, _))) {
            Arc::new(ContentRule::migration())
        } else if let Some(crls) = only_crls.then(|| self.content.only_crls()).flatten() {
            Arc::new(crls)
        } else {
            Arc::clone(&self.content)
        }
    }

    /// Checks that a request may be signed now, as [`Self::allows`] does, and that its messages satisfy the payload
    /// rule. The coordinator uses this to refuse early what every holder would refuse.
    ///
    /// # Errors
    /// The refusal, naming the first rule that is broken.
    pub fn allows_messages(
        &self,
        clocks: Clocks,
        request: &VerifiedRequest,
        messages: &[Bytes],
    ) -> Result<&Arc<CertificateCore>, Refusal> {
        let core = self.allows(clocks, request)?;
        self.content().admit(core, clocks.now_ms, messages)?;
        Ok(core)
    }
}

/// The key that a signing request names, if it exists and has the purpose that the request states.
fn signing_key(tables: &impl Tables, body: &RequestBody<Command>) -> Result<records::KeyRecord, Stop> {
    let key = match body.key {
        Some(id) => read::<records::KeyRecord>(tables, &schema::key_record(&id))?,
        None => None,
    };
    let Some(key) = key else { return refuse(ErrorCode::NotFound, "there is no such key") };
    if key.id.purpose().protects_data() {
        let message = format!("key `{}` has purpose `{}`: it does not sign", key.name, key.id.purpose());
        return refuse(ErrorCode::WrongState, message);
    }
    // Authorisation went by the purpose in the request. The result is cached, so it must hold for every request with
    // this key.
    if key.purpose != body.purpose {
        return refuse(ErrorCode::WrongState, format!("key `{}` cannot be used for this kind of request", key.name));
    }
    Ok(key)
}

/// A key's current version. Refuses if there is none, or if it has expired while its successor is still staged.
fn current_version(tables: &impl Tables, key: &records::KeyRecord) -> Result<VersionRecord, Stop> {
    let version = match key.current {
        Some(number) => read::<VersionRecord>(tables, &schema::version(&key.id, number))?,
        None => None,
    };
    let Some(version) = version else { return Err(staging::no_active_version(tables, key)?.into()) };
    staging::check_successor(tables, key, &version, records::cluster(tables)?.time_ms)?;
    Ok(version)
}

/// The refusal that a request with a Taproot tweak would get. `None` if the state version and the suite allow tweaks.
fn tweak_refusal(rules: &Rules, suite: KeySuite) -> Option<Refusal> {
    match suite {
        _ if !rules.has_signing_options => {
            Some(RequiredVersion(3).mark(Refusal::new(
                ErrorCode::InvalidArgument,
                "a Taproot tweak needs `symbolon cluster upgrade --to 3`",
            )))
        }
        KeySuite::Bip340 => None,
        _ => Some(Refusal::new(ErrorCode::InvalidArgument, "a Taproot tweak needs a key of suite bip340")),
    }
}

/// The version that a request selects, with its terms unless it is the current one.
fn named_version(
    tables: &impl Tables,
    key: &records::KeyRecord,
    current: VersionRecord,
    selector: VersionSelector,
) -> Result<(VersionRecord, Option<EarlierTerms>), Stop> {
    match selector {
        VersionSelector::Number(number) if number != current.number => {
            let missing = || Refusal::new(ErrorCode::NotFound, format!("key `{}` has no version {number}", key.name));
            let version = read(tables, &schema::version(&key.id, number))?.ok_or_else(missing)?;
            let terms = EarlierTerms::of(tables, key, VersionRecord { certificate: None, ..current }, number)?;
            Ok((version, Some(terms)))
        }
        VersionSelector::Number(_) | VersionSelector::Active | VersionSelector::All => Ok((current, None)),
    }
}

/// The refusal for a command that is not a signing request.
fn not_a_signing_request(command: &str) -> Refusal {
    Refusal::new(ErrorCode::InvalidArgument, format!("`{command}` is not a request for signatures"))
}

/// The policy case and second credentials of the requester. Requests for the log key must come from a member instead,
/// and have no case.
fn requester_case(
    tables: &impl Tables,
    request: &VerifiedRequest<Command>,
    client: Option<&ClientRecord>,
) -> Result<Result<Option<(Case, Credentials)>, Refusal>, StoreFault> {
    let body = request.body();
    if body.purpose == Purpose::Checkpoint {
        return Ok(check_member(tables, &body.client)?.map(|()| None));
    }
    match client {
        Some(client) => Ok(case_of(tables, client, body)?.map(|case| Some((case, client.credentials.clone())))),
        None => Ok(Err(unknown_client(request))),
    }
}

#[cfg(test)]
impl Standing {
    /// The context of a client that policies always permit, for a key without rules.
    pub(crate) fn for_test(core: CertificateCore, version: VersionRecord) -> Self {
        Self {
            core: Arc::new(core),
            purpose: Purpose::Sign,
            version,
            staleness_ms: 1_000,
            case: None,
            additional: None,
            has_suites: true,
            proves_import: false,
            no_tweaks: None,
            earlier: None,
            consents: Consents::default(),
            content: Arc::default(),
            two_rounds: false,
            limits: UseLimits::default(),
            term: None,
        }
    }

    pub(crate) fn with_content(self, content: ContentRule) -> Self {
        Self { content: Arc::new(content), ..self }
    }
}
