//! Login roles and sessions (`docs/logins.md`). They need state version 3.
//!
//! A *broker* checks a credential and opens a session for a fresh identity. [`Client::with_identity`] then acts as that session.

use std::collections::BTreeSet;
use std::time::Duration;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Name, RequestId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::secret_id_hash;
use symbolon_protocol::request::{LoginCommand, SessionCommand};
pub use symbolon_protocol::request::{LoginMethod, LoginRole, NewSession, SessionKey, SessionSelector, TokenRule};
pub use symbolon_protocol::state::login_roles::LoginRoleRecord;
pub use symbolon_protocol::state::principals::Owner;
pub use symbolon_protocol::state::sessions::{Caller, Session};

use crate::access::policies::AccessChange;
use crate::access::tenants::Tenant;
use crate::base::clock::millis;
use crate::base::error::Error;
use crate::transport::client::Client;
use crate::trust::page_end;

/// # Logins and sessions
impl Client {
    /// Stores a login role. With `replace`, the sessions of an existing one get the new rights, and end if its method or tenant
    /// changes.
    ///
    /// # Errors
    /// `already_exists`; `not_found` for a broker or the tenant; and the [general errors](Client#the-error-table) of a
    /// change.
    pub async fn put_login_role(&self, role: LoginRole, replace: bool) -> Result<AccessChange, Error> {
        self.change_access(&role.name.clone(), LoginCommand::PutRole { role, replace }).await
    }

    /// Removes a login role, and ends its sessions.
    ///
    /// # Errors
    /// `not_found`, and the [general errors](Client#the-error-table) of a change.
    pub async fn remove_login_role(&self, name: &Name) -> Result<AccessChange, Error> {
        self.change_access(name, LoginCommand::RemoveRole(name.clone())).await
    }

    /// A login role, according to a majority of the voters.
    ///
    /// # Errors
    /// `permission_denied` unless this client brokers it or may list clients; `not_found`; and the
    /// [general errors](Client#the-error-table) of a read.
    pub async fn login_role(&self, name: &Name) -> Result<LoginRoleRecord, Error> {
        self.without_fallback().query_majority("login role", self.prepare(LoginCommand::ShowRole(name.clone()))?).await
    }

    /// The login roles that this client brokers, or all if it may list clients.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn login_roles(&self) -> Result<Vec<LoginRoleRecord>, Error> {
        self.login_roles_after(String::new(), usize::MAX).await
    }

    /// Like [`Client::login_roles`], but it begins after a name and stops once it has more than `limit`.
    #[doc(hidden)]
    pub async fn login_roles_after(&self, mut after: String, limit: usize) -> Result<Vec<LoginRoleRecord>, Error> {
        let mut all = Vec::new();
        loop {
            let request = self.prepare(LoginCommand::ListRoles { after: after.clone() })?;
            let page: Vec<LoginRoleRecord> = self.query_majority("list of login roles", request).await?;
            let next = page_end(&after, page.last().map(|last| last.role.name.to_string()).unwrap_or_default())?;
            all.extend(page);
            let Some(next) = next.filter(|_| all.len() <= limit) else { return Ok(all) };
            after = next;
        }
    }

    /// Sets the secret id with which a subject logs in, which must be random. Only its hash is sent. `None` removes it, and ends
    /// the subject's sessions.
    ///
    /// # Errors
    /// `not_found`; `wrong_state` unless the role's method is AppRole; and the [general errors](Client#the-error-table)
    /// of a change.
    pub async fn set_secret_id(
        &self,
        role: &Name,
        subject: &str,
        secret_id: Option<&str>,
    ) -> Result<AccessChange, Error> {
        let subject = subject.to_owned();
        let hash = secret_id.map(secret_id_hash);
        self.change_access(role, LoginCommand::SetSecretId { role: role.clone(), subject, hash }).await
    }

    /// Registers a client without roles, for login roles to name as their broker.
    ///
    /// # Errors
    /// `already_exists`, and the [general errors](Client#the-error-table) of a change.
    pub async fn add_broker(&self, name: &Name, key: PublicKey) -> Result<RequestId, Error> {
        let prepared = self.prepare(LoginCommand::AddBroker { name: name.clone(), key })?;
        let id = prepared.id;
        self.commit(prepared, None, None).await.map(|_| id)
    }

    /// Adds a client to the brokers of a login role, and changes nothing else. It needs state version 4.
    ///
    /// # Errors
    /// `not_found`, `already_exists`, and the [general errors](Client#the-error-table) of a change.
    pub async fn assign_broker(&self, role: &Name, client: &Name) -> Result<AccessChange, Error> {
        self.change_access(role, LoginCommand::AssignBroker { role: role.clone(), client: client.clone() }).await
    }

    /// Names all the subjects that a client logs in as, so that it cannot approve their requests.
    ///
    /// # Errors
    /// `not_found`, and the [general errors](Client#the-error-table) of a change.
    pub async fn set_subjects(&self, client: &Name, subjects: BTreeSet<String>) -> Result<AccessChange, Error> {
        self.change_access(client, LoginCommand::SetSubjects { client: client.clone(), subjects }).await
    }

    /// The subjects that a client logs in as.
    ///
    /// # Errors
    /// `not_found`, and the [general errors](Client#the-error-table) of a read.
    pub async fn subjects(&self, client: &Name) -> Result<BTreeSet<String>, Error> {
        self.query_majority("list of subjects", self.prepare(LoginCommand::ShowSubjects(client.clone()))?).await
    }

    /// As a broker, opens sessions for up to 16 subjects whose credentials meet the requirements in `checked`: either
    /// all sessions open, or none.
    ///
    /// # Errors
    /// `wrong_state` if those requirements have changed; `too_large` above a quota; and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn open_sessions(&self, checked: &LoginRoleRecord, sessions: Vec<NewSession>) -> Result<(), Error> {
        let command =
            SessionCommand::Open { role: checked.role.name.clone(), checked: checked.requirements(), sessions };
        self.commit_command(command).await.map(drop)
    }

    /// Opens a session that has this client's or session's rights on keys and secrets, and ends with it at the latest.
    ///
    /// # Errors
    /// `too_large` above a quota, and the [general errors](Client#the-error-table) of a change.
    pub async fn open_child_session(
        &self,
        identity: SessionKey,
        ttl: Duration,
        max_ttl: Duration,
    ) -> Result<(), Error> {
        let command = SessionCommand::OpenChild { identity, ttl_ms: millis(ttl), max_ttl_ms: millis(max_ttl) };
        self.commit_command(command).await.map(drop)
    }

    /// Extends this session to `ttl` from now, or as far as its limits allow.
    ///
    /// # Errors
    /// `unknown_client` if it has ended; `invalid_argument` if this is a client; and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn renew_session(&self, ttl: Duration) -> Result<(), Error> {
        self.commit_command(SessionCommand::Renew(millis(ttl))).await.map(drop)
    }

    /// Revokes this session and its children.
    ///
    /// # Errors
    /// As [`Client::renew_session`].
    pub async fn end_session(&self) -> Result<AccessChange, Error> {
        self.change_sessions(SessionCommand::End).await
    }

    /// Revokes sessions and their children. Their subjects can log in again.
    ///
    /// # Errors
    /// `not_found`, and the [general errors](Client#the-error-table) of a change.
    pub async fn revoke_sessions(&self, which: SessionSelector) -> Result<AccessChange, Error> {
        self.change_sessions(SessionCommand::Revoke(which)).await
    }

    async fn change_sessions(&self, command: SessionCommand) -> Result<AccessChange, Error> {
        let prepared = self.prepare(command)?;
        let request_id = prepared.id;
        Ok(AccessChange { request_id, enforcement: self.commit(prepared, None, None).await?.enforcement })
    }

    /// The valid sessions of a login role, or all, according to one node.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn sessions(&self, role: Option<&Name>) -> Result<Vec<Session>, Error> {
        self.sessions_after(role, None, usize::MAX).await
    }

    /// Like [`Client::sessions`], but it begins after an id and stops once it has more than `limit`.
    #[doc(hidden)]
    pub async fn sessions_after(
        &self,
        role: Option<&Name>,
        after: Option<PublicKey>,
        limit: usize,
    ) -> Result<Vec<Session>, Error> {
        let list =
            |command: SessionCommand| async move { self.query_list("list of sessions", self.prepare(command)?).await };
        if role.is_none() {
            match session_pages(after, limit, |after| list(SessionCommand::ListAll(after))).await {
                // Below state version 4.
                Err(error) if error.code() == ErrorCode::InvalidArgument => {}
                all => return all,
            }
        }
        session_pages(after, limit, |after| list(SessionCommand::List { role: role.cloned(), after })).await
    }

    /// Describes this client or session.
    ///
    /// # Errors
    /// `unknown_client` for a session that has ended, and the [general errors](Client#the-error-table) of a read.
    pub async fn caller(&self) -> Result<Caller, Error> {
        self.query_majority("own identity", self.prepare(SessionCommand::ShowOwn)?).await
    }

    /// The tenant of this client or session, according to a majority of the voters: a single node could otherwise
    /// redirect names to another tenant.
    ///
    /// # Errors
    /// `no_quorum` without such a majority; otherwise as [`Client::caller`].
    pub async fn tenant(&self) -> Result<Option<Tenant>, Error> {
        Ok(self.without_fallback().caller().await?.tenant)
    }

    /// The client that this session acts for, according to a majority of the voters. `None` for a client.
    #[doc(hidden)]
    pub async fn session_owner(&self) -> Result<Option<Owner>, Error> {
        Ok(self.without_fallback().caller().await?.session.map(|session| session.owner))
    }

    /// The subset of `actions` that this client or session may take on a key or secret, at once or with approvals.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn permitted(&self, actions: BTreeSet<String>, target: &str) -> Result<BTreeSet<String>, Error> {
        self.query_majority(
            "permissions",
            self.prepare(SessionCommand::CheckOwn { actions, target: target.to_owned() })?,
        )
        .await
    }

    /// Returns whom this identity acts for, if a majority of the voters agrees that it may take an action on a key or a
    /// secret without approvals or a second factor. The key or secret need not exist.
    ///
    /// # Errors
    /// `permission_denied` or `second_factor_needed` if it may not; `no_quorum`; and the
    /// [general errors](Client#the-error-table) of a read.
    pub async fn authorise(&self, action: &str, target: &str) -> Result<Owner, Error> {
        let command = SessionCommand::Authorise { action: action.to_owned(), target: target.to_owned() };
        self.without_fallback().query_majority("permission", self.prepare(command)?).await
    }
}

/// The sessions on the pages after an identity, until there are more than `limit`.
pub(super) async fn session_pages<F: Future<Output = Result<Vec<Session>, Error>>>(
    after: Option<PublicKey>,
    limit: usize,
    page_after: impl Fn(Option<PublicKey>) -> F,
) -> Result<Vec<Session>, Error> {
    let mut all: Vec<Session> = Vec::new();
    while all.len() <= limit {
        let after = all.last().map(|last| last.identity).or(after);
        let page = page_after(after).await?;
        let text = |identity: Option<PublicKey>| identity.map(|identity| identity.to_string()).unwrap_or_default();
        if page_end(&text(after), text(page.last().map(|last| last.identity)))?.is_none() {
            break;
        }
        all.extend(page);
    }
    Ok(all)
}
