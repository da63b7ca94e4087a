//! Who an identity is to the cluster: its tenant, and its session.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use symbolon_client::delegation::Delegate;
use symbolon_client::logins::{Caller, Owner, Session};
use symbolon_client::pki::PkiMount;
use symbolon_client::tenants::Tenant;
use symbolon_client::{Error, Name, now_ms};
use symbolon_protocol::error::ErrorCode;

use super::cache::Age;
use super::handle::Backend;
use super::known::Known;

impl Backend {
    /// Whether the cluster is at state version 3 or later. An earlier one would log each question about tenants, mounts,
    /// sessions or the metadata of secrets as a refusal.
    pub(crate) async fn is_upgraded(&self) -> Result<bool, Error> {
        let Known { is_upgraded, version_check, .. } = &self.known;
        if !is_upgraded.load(Ordering::Relaxed) {
            let ask = || async { self.client().supports_deletion().await.map(Some) };
            is_upgraded.fetch_or(version_check.get(&(), Age::Recent, ask).await? == Some(true), Ordering::Relaxed);
        }
        Ok(is_upgraded.load(Ordering::Relaxed))
    }

    /// Whether the cluster is at state version 4 or later, where a PKI mount has several keys and stores certificates.
    pub(crate) async fn has_pki_records(&self, mount: &Name) -> Result<bool, Error> {
        let Known { has_pki_records, pki_check, .. } = &self.known;
        if !has_pki_records.load(Ordering::Relaxed) {
            let ask = || async { PkiMount::new(self.client(), mount).is_supported().await.map(Some) };
            has_pki_records.fetch_or(pki_check.get(&(), Age::Recent, ask).await? == Some(true), Ordering::Relaxed);
        }
        Ok(has_pki_records.load(Ordering::Relaxed))
    }

    /// `None` below state version 3.
    pub(crate) async fn caller(&self, age: Age) -> Result<Option<Arc<Caller>>, Error> {
        if !self.is_upgraded().await? {
            return Ok(None);
        }
        self.known.caller.get(&(), age, || async { Ok(Some(Arc::new(self.client().caller().await?))) }).await
    }

    /// `None` if the identity is a client, or a session that has ended. The holders check that again at each use.
    pub(crate) async fn session(&self, age: Age) -> Result<Option<Session>, Error> {
        let ask = async |age| match self.caller(age).await {
            Err(error) if error.code() == ErrorCode::UnknownClient => Ok(None),
            caller => caller.map(|caller| caller.and_then(|caller| caller.session.clone())),
        };
        match ask(age).await? {
            // Another agent may have renewed it.
            Some(session) if session.ends_ms <= now_ms() => ask(Age::Fresh).await,
            session => Ok(session),
        }
    }

    /// The owner and policies of a delegated session. A majority of the voters must agree, or one node could add a policy.
    pub(crate) async fn delegate(&self) -> Result<Arc<Delegate>, Error> {
        let ask = async || match Box::pin(self.client().session_owner()).await? {
            Some(Owner::Delegate(delegate)) => Ok(Arc::from(delegate)),
            _ => Err(Error::new(ErrorCode::UnknownClient, "this is not a delegated session")),
        };
        self.known.delegate.get_or_try_init(ask).await.cloned()
    }

    /// The tenant that names are relative to.
    pub(crate) async fn tenant(&self) -> Result<Option<Tenant>, Error> {
        let Some(caller) = self.caller(Age::Recent).await? else { return Ok(None) };
        let confirmed = || self.known.tenant.lock().unwrap_or_else(PoisonError::into_inner);
        if confirmed().as_ref() == Some(&caller.tenant) {
            return Ok(caller.tenant.clone());
        }
        let claimed = caller.tenant.as_ref().map(|tenant| tenant.name().clone());
        let confirm = || async { self.client().tenant().await.map(Some) };
        let tenant = self.known.tenant_check.get(&claimed, Age::Recent, confirm).await?.flatten();
        *confirmed() = Some(tenant.clone());
        Ok(tenant)
    }

    /// What the names of its keys start with: its tenant and a slash, or nothing.
    pub(crate) async fn root(&self) -> Result<String, Error> {
        Ok(self.tenant().await?.map(|tenant| format!("{tenant}/")).unwrap_or_default())
    }
}
