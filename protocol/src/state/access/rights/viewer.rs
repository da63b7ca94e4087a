//! What the client of a read may see.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::{Principal, SIGN, SecretAt};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Name;
use crate::base::table::{StoreFault, Tables};
use crate::command::request::{AsCommand, RequestBody};
use crate::format::schema::replicated as schema;
use crate::model::secret::SecretPath;
use crate::state::Stop;
use crate::state::access::data_grants::SecretKeys;
use crate::state::access::policy::{
    Approval, Circumstances, EXPLAIN_ANY, KeyFacts, Subject, is_about_key, is_about_secret,
};
use crate::state::audit::log_key::LOG_KEY;
use crate::state::records::{self, ClientRecord};
use crate::state::secrets::{self, SecretRecord};
use crate::state::view::KeyView;

/// Decides what the client of a read may see.
pub struct Viewer<'a> {
    cluster: Name,
    principal: Principal,
    circumstances: Circumstances<'a>,
}

impl<'a> Viewer<'a> {
    /// The viewer for the client of a request.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn of(
        tables: &impl Tables,
        client: &ClientRecord,
        body: &'a RequestBody<impl AsCommand>,
    ) -> Result<Self, StoreFault> {
        let cluster = records::cluster(tables)?;
        let circumstances = Circumstances::of(body, cluster.time_ms);
        Ok(Self { cluster: cluster.name, principal: Principal::of(tables, client)?, circumstances })
    }

    /// Whether the client may see a key.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn sees(&self, key: KeyFacts) -> Result<bool, StoreFault> {
        self.may("show key", &Subject::Key(key))
    }

    /// Whether the client certainly sees every key.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn sees_all(&self) -> Result<bool, StoreFault> {
        Ok(!self.principal.policies.may_hide_keys(&self.principal.asker)?)
    }

    /// Whether the client may sign with a key, at once or with approvals or a second factor. Advisory: the holders
    /// decide.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn may_sign(&self, tables: &impl Tables, key: &KeyView) -> Result<bool, StoreFault> {
        let subject = Subject::Key(KeyFacts::named(tables, &key.name)?);
        let circumstances = Circumstances { messages: 1, payload: key.policy.content.name(), ..self.circumstances };
        let decision = self.principal.case_on_key(SIGN, &subject)?.decide(&circumstances);
        Ok(decision.is_attainable() && key.name.as_str() != LOG_KEY && !key.id.purpose().protects_data())
    }

    /// Returns a predicate for whether the client may see a secret's existence and history. Policies are prepared once
    /// for each key and set of roles.
    pub(crate) fn sees_secrets(&self, tables: &impl Tables) -> impl FnMut(&SecretRecord) -> Result<bool, StoreFault> {
        let Principal { asker, grants, policies } = &self.principal;
        let mut keys = BTreeMap::new();
        let mut cases = BTreeMap::new();
        move |secret| {
            let key = match keys.entry(secret.key()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(secrets::key_facts(tables, &secret.path, Some(secret))?),
            };
            let roles = grants.on_secret(
                SecretKeys::unchanged(&key.name),
                &secret.path,
                Some(secret),
                self.circumstances.time_ms,
            );
            let case = match cases.entry((secret.key(), roles.clone())) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(policies.case_with((asker, &roles), "show secret", &Subject::Key(key.clone()))?)
                }
            };
            Ok(case.decide_at(&self.circumstances, Some(secret.path.as_str())).permitted)
        }
    }

    /// Whether the client may read the nodes' records of other clients' requests.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn explains(&self) -> Result<bool, StoreFault> {
        self.may(EXPLAIN_ANY, &Subject::Cluster(self.cluster.clone()))
    }

    /// Whether the client may read the nodes' self-checks.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn examines(&self) -> Result<bool, StoreFault> {
        self.may("examine nodes", &Subject::Cluster(self.cluster.clone()))
    }

    /// Whether the client may take an action on a key or a secret that need not exist, at once or with approvals.
    /// Advisory.
    pub(crate) fn is_permitted(&self, tables: &impl Tables, verb: &str, target: &str) -> Result<bool, StoreFault> {
        Ok(self.judge(tables, verb, target)?.is_ok())
    }

    /// Checks that the client may take an action on a key or a secret at `time_ms`, without approvals or a second
    /// factor. An agent then takes the action on the client's behalf.
    pub(crate) fn authorise(self, tables: &impl Tables, verb: &str, target: &str, time_ms: u64) -> Result<(), Stop> {
        Ok(self.authorise_apart_from_approvals(tables, verb, target, time_ms)??)
    }

    /// Checks an action on a key or a secret as [`Self::authorise`] does, but returns the refusal as the inner error if
    /// only approvals are missing.
    pub(crate) fn authorise_apart_from_approvals(
        mut self,
        tables: &impl Tables,
        verb: &str,
        target: &str,
        time_ms: u64,
    ) -> Result<Result<(), Refusal>, Stop> {
        let time_ms = self.circumstances.time_ms.max(time_ms);
        self.circumstances = Circumstances { time_ms, messages: 1, with_factor: false, ..self.circumstances };
        if self.judge(tables, verb, target)??.is_empty() {
            return Ok(Ok(()));
        }
        let message = format!("to {verb} for `{target}` takes approvals, for which an agent's engines cannot wait");
        Ok(Err(Refusal::new(ErrorCode::PermissionDenied, message)))
    }

    /// Whether an action on a key or a secret takes approvals from a client that has its second factor.
    pub(crate) fn needs_approvals_with_factor(
        mut self,
        tables: &impl Tables,
        verb: &str,
        target: &str,
        time_ms: u64,
    ) -> Result<bool, StoreFault> {
        let time_ms = self.circumstances.time_ms.max(time_ms);
        self.circumstances = Circumstances { time_ms, messages: 1, with_factor: true, ..self.circumstances };
        Ok(self.judge(tables, verb, target)?.is_ok_and(|approvals| !approvals.is_empty()))
    }

    /// The approvals that an action on a key or a secret needs.
    fn judge(
        &self,
        tables: &impl Tables,
        verb: &str,
        target: &str,
    ) -> Result<Result<BTreeSet<Approval>, Refusal>, StoreFault> {
        let path = SecretPath::new(target).ok().filter(|_| is_about_secret(verb));
        let record = path.as_ref().map(|path| secrets::record(tables, path)).transpose()?.flatten();
        let key = match (&path, Name::new(target)) {
            (Some(path), _) => secrets::key_facts(tables, path, record.as_ref())?,
            (None, Ok(name)) if is_about_key(verb) == Some(true) && !is_about_secret(verb) => {
                KeyFacts::named(tables, &name)?
            }
            (None, _) => {
                return Ok(Err(Refusal::new(ErrorCode::InvalidArgument, "the action does not apply to this name")));
            }
        };
        let secret =
            path.as_ref().map(|path| SecretAt { path, record: record.as_ref(), time_ms: self.circumstances.time_ms });
        let case = self.principal.case(tables, verb, &Subject::Key(key), secret)?;
        Ok(case.judge_at(&self.circumstances, path.as_ref().map(SecretPath::as_str)))
    }

    /// The row prefix, in the index of key names, to which the client's listings are confined. Scanning beyond it would
    /// reveal another tenant's names through a page's cursor.
    pub(crate) fn key_names(&self) -> Vec<u8> {
        let tenant = self.principal.policies.confining(&self.principal.asker);
        [schema::KEY_NAMES, tenant.map(|tenant| format!("{tenant}/")).unwrap_or_default().as_bytes()].concat()
    }

    /// Whether the client may list clients, and so login roles and sessions.
    pub(crate) fn lists_clients(&self) -> Result<bool, StoreFault> {
        self.may("list clients", &Subject::Cluster(self.cluster.clone()))
    }

    /// Whether the client may collect backups.
    pub(crate) fn reads_backups(&self) -> Result<bool, StoreFault> {
        self.may("read backup", &Subject::Cluster(self.cluster.clone()))
    }

    /// Whether the client may read the audit log.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn audits(&self) -> Result<bool, StoreFault> {
        self.may("audit", &Subject::Cluster(self.cluster.clone()))
    }

    fn may(&self, verb: &str, subject: &Subject) -> Result<bool, StoreFault> {
        Ok(self.principal.case_on_key(verb, subject)?.decide(&self.circumstances).permitted)
    }
}
