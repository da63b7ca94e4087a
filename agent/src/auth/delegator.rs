//! An owner, as an agent that has its identity sees it (`docs/spec/delegation.md`).

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};

use symbolon_client::delegation::{Delegations, Record, RecordId};
use symbolon_client::{Client, Error, Name};
use symbolon_files::escape;
use symbolon_protocol::error::{ErrorCode, Refusal};

use super::acl::{self, Acl, Policy};
use super::methods::Methods;
use crate::backend::{Age, Backend, Cache};
use crate::base::config::IssuerSettings;

/// The sets of policies whose rules are kept.
const COMPILED: usize = 4096;

/// The rules of some policies, at a revision of all of the owner's.
#[derive(Clone)]
struct Compiled {
    revision: u64,
    acl: Arc<Acl>,
}

pub(crate) struct Delegator {
    backend: Arc<Backend>,
    /// Whatever decides a delegated call is read through this, so that no single node can widen it.
    pub(crate) majority: Arc<Backend>,
    revision: Cache<(), u64>,
    compiled: Mutex<HashMap<BTreeSet<Name>, Compiled>>,
    pub(crate) methods: Methods,
}

/// Whether a read of an owner's records failed because the client is none.
pub(crate) fn is_no_owner(error: &Error) -> bool {
    matches!(error.code(), ErrorCode::PermissionDenied | ErrorCode::UnknownClient | ErrorCode::InvalidArgument)
}

impl Delegator {
    pub(crate) fn new(backend: &Arc<Backend>, issuers: Vec<IssuerSettings>) -> Result<Arc<Self>, Error> {
        Ok(Arc::new(Self {
            backend: Arc::clone(backend),
            majority: backend.by_majority(),
            revision: Cache::default(),
            compiled: Mutex::default(),
            methods: Methods::new(issuers)?,
        }))
    }

    pub(crate) const fn backend(&self) -> &Arc<Backend> {
        &self.backend
    }

    /// Its records and sessions, as `client` may see and change them.
    pub(crate) async fn seen_by(&self, client: Client) -> Result<Delegations, Error> {
        let Some(caller) = self.majority.caller(Age::Recent).await? else {
            let message = "policies and auth methods need state version 4: run `symbolon cluster upgrade`";
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        };
        Ok(Delegations::new(client, Name::new(&caller.label).map_err(Refusal::from)?))
    }

    /// The same under its own identity.
    pub(crate) async fn own(&self) -> Result<Delegations, Error> {
        self.seen_by(self.backend.patient_client()).await
    }

    /// Warns if the cluster does not take it for an owner. That may change, so the agent serves all the same.
    pub(crate) async fn warn_unless_owner(self: Arc<Self>) {
        if let Err(error) = async { self.own().await?.show(BTreeSet::new()).await }.await
            && is_no_owner(&error)
        {
            tracing::warn!("`delegator = true` has no effect yet: {}", escape::line(error.message()));
        }
    }

    /// The rules of some policies, as they were at most a second ago. One that does not exist has none.
    pub(crate) async fn acl(&self, names: &BTreeSet<Name>) -> Result<Arc<Acl>, Error> {
        let show = async |ids| self.seen_by(self.backend.client().by_majority()).await?.show(ids).await;
        let current = || async { Ok(Some(show(BTreeSet::new()).await?.revision)) };
        let revision = self.revision.get(&(), Age::Recent, current).await?;
        let compiled = || self.compiled.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = compiled().get(names).filter(|known| revision.is_some_and(|now| now <= known.revision)) {
            return Ok(Arc::clone(&known.acl));
        }
        let shown = Box::pin(show(names.iter().cloned().map(RecordId::Policy).collect())).await?;
        let mut texts = HashMap::new();
        texts.extend(names.iter().find(|name| name.as_str() == acl::DEFAULT).map(|name| (name, acl::DEFAULT_TEXT)));
        for stored in &shown.records {
            if let Record::Policy(policy) = &stored.record {
                texts.insert(&policy.name, &policy.text);
            }
        }
        // Leaving it out could leave a denial out.
        let parse = |(name, text)| {
            let unreadable = |problem| format!("this agent cannot enforce policy `{name}`: {problem}");
            Policy::parse(text).map_err(|problem| Error::new(ErrorCode::PermissionDenied, unreadable(problem)))
        };
        let acl = Arc::new(Acl::of(texts.into_iter().map(parse).collect::<Result<Vec<_>, _>>()?));
        let mut compiled = compiled();
        if compiled.len() >= COMPILED {
            compiled.clear();
        }
        compiled.insert(names.clone(), Compiled { revision: shown.revision, acl: Arc::clone(&acl) });
        Ok(acl)
    }
}
