//! Strays: users that have a mount's comment, and no lease in this cluster. A restore leaves those that are newer than its backup.
//!
//! Another cluster with a mount of the same name writes the same comment, as does the original of a cluster that was
//! restored for a drill. So a stray that still works is dropped only for a caller that names it, or asks for all.

use std::collections::BTreeSet;

use futures::future::join_all;
use symbolon_client::Name;
use symbolon_client::leases::LeaseId;
use symbolon_files::escape;
use symbolon_protocol::limits::CREDENTIAL_LEASES_PER_REQUEST;

use super::postgres::{User, UserState};
use super::records::Folder;
use crate::backend::Age;
use crate::engines::error::{Error, Result, own};
use crate::engines::state::Engines;

/// The users that a search is about.
pub(super) enum Scope {
    Expired,
    Mount,
    Role(Name),
    Lease(Name, LeaseId),
}

impl Scope {
    const fn role(&self) -> Option<&Name> {
        match self {
            Self::Expired | Self::Mount => None,
            Self::Role(role) | Self::Lease(role, _) => Some(role),
        }
    }

    fn covers(&self, user: &User, user_state: UserState) -> bool {
        match self {
            Self::Expired => user_state == UserState::Expired,
            Self::Mount => true,
            Self::Role(role) => user.name() == User::of(role, &user.lease()).name(),
            Self::Lease(role, id) => user.name() == User::of(role, id).name(),
        }
    }

    /// What the names of its users start with.
    fn name_prefix(&self) -> String {
        match self {
            Self::Expired | Self::Mount => String::new(),
            Self::Role(role) => User::prefix(role),
            Self::Lease(role, id) => User::of(role, id).name().to_owned(),
        }
    }
}

pub(super) struct Stray {
    pub(super) user: User,
    /// The one that was asked for, or else as the user's name spells it.
    pub(super) role: Name,
    pub(super) user_state: UserState,
    /// Every connection to a server finds all of its users.
    connection: Name,
}

/// What a search has found.
#[derive(Default)]
pub(super) struct Search {
    pub(super) strays: Vec<Stray>,
    /// Why there may be more.
    pub(super) failure: Option<Error>,
}

impl Engines {
    /// Searches all connections of a mount. For a role that exists, only its own connection must answer.
    pub(super) async fn find_strays(&self, mount: &Name, scope: &Scope) -> Result<Search> {
        let names = Folder::Connections.names(&self.backend, mount).await?;
        let usual = match scope.role() {
            Some(role) => self.role(mount, role, Age::Recent).await.ok().flatten(),
            None => None,
        };
        let usual = usual.map(|role| role.db_name);
        let connections = BTreeSet::from_iter(names.iter().chain(&usual).filter_map(|name| Name::new(name).ok()));
        let found = join_all(connections.iter().map(|connection| self.strays_of(mount, connection, scope))).await;
        let mut search = Search::default();
        for (connection, strays) in connections.iter().zip(found) {
            match strays {
                Ok(strays) => search.strays.extend(strays),
                Err(_) if usual.as_ref().is_some_and(|usual| usual != connection.as_str()) => {}
                Err(error) => {
                    let message = format!("connection `{connection}`: {}", error.message);
                    search.failure = Some(Error::new(error.kind.as_server_error(), message));
                }
            }
        }
        Ok(search)
    }

    async fn strays_of(&self, mount: &Name, connection: &Name, scope: &Scope) -> Result<Vec<Stray>> {
        if self.secret(&Folder::Connections.path(mount, connection)?, Age::Recent).await?.is_none() {
            return Ok(Vec::new());
        }
        let database = self.open_database(mount, connection).await?;
        let list = async || {
            let borrowed = self.session(&database).await?;
            let mut users = borrowed.session.users(mount, &scope.name_prefix()).await?;
            borrowed.give_back();
            users.retain(|(user, user_state)| scope.covers(user, *user_state));
            Ok::<_, Error>(users)
        };
        // A lease is recorded before its user exists, and closed after it is gone. So a user that is there before and
        // after its lease was found missing has none.
        let mut unknown = BTreeSet::new();
        for batch in list().await?.chunks(CREDENTIAL_LEASES_PER_REQUEST) {
            let mut ids = BTreeSet::from_iter(batch.iter().map(|(user, _)| user.lease()));
            for lease in self.backend.client().leases(mount, ids.clone()).await.map_err(own)? {
                ids.remove(&lease.id);
            }
            unknown.append(&mut ids);
        }
        if unknown.is_empty() {
            return Ok(Vec::new());
        }
        let stray = |(user, user_state): (User, UserState)| {
            let role = scope.role().unwrap_or(user.role()).clone();
            Stray { user, role, user_state, connection: connection.clone() }
        };
        Ok(list().await?.into_iter().filter(|(user, _)| unknown.contains(&user.lease())).map(stray).collect())
    }

    /// Tries all, and returns the last failure.
    pub(super) async fn drop_strays(&self, mount: &Name, strays: &[Stray]) -> Result<()> {
        // Only the connection to its own database can drop a user that has privileges there. The others come later.
        let mut others = Vec::new();
        let mut result = Ok(());
        for stray in strays {
            match self.role(mount, &stray.role, Age::Recent).await {
                Ok(Some(role)) if role.db_name == stray.connection.as_str() => {
                    match self.drop_stray(mount, stray, &role.revocation_statements).await {
                        // A user's name does not tell `a.b` from `a-b`, so these may be another role's statements.
                        Err(_) if stray.user_state == UserState::Expired => others.push(stray),
                        dropped => result = dropped.and(result),
                    }
                }
                _ => others.push(stray),
            }
        }
        let mut failed = Vec::new();
        for stray in others {
            if self.drop_stray(mount, stray, &[]).await.is_err() {
                failed.push(stray);
            }
        }
        for stray in failed {
            result = self.drop_stray(mount, stray, &[]).await.and(result);
        }
        result
    }

    async fn drop_stray(&self, mount: &Name, stray: &Stray, statements: &[String]) -> Result<()> {
        let name = stray.user.name();
        let drop_user = async {
            let database = self.open_database(mount, &stray.connection).await?;
            let borrowed = self.session(&database).await?;
            borrowed.session.drop_user(&stray.user, statements).await?;
            borrowed.give_back();
            Ok(())
        };
        let failed =
            |error: Error| Error::new(error.kind.as_server_error(), format!("cannot drop {name}: {}", error.message));
        drop_user.await.map_err(failed)?;
        tracing::info!("mount `{mount}`: dropped {name}, which had no lease");
        Ok(())
    }

    /// Drops the strays that can no longer log in, whoever has made them.
    pub(super) async fn drop_expired_strays(&self, mount: &Name) {
        let sweep = async {
            let search = self.find_strays(mount, &Scope::Expired).await?;
            self.drop_strays(mount, &search.strays).await?;
            search.failure.map_or(Ok(()), Err)
        };
        if let Err(error) = sweep.await {
            tracing::warn!("mount `{mount}`: users without a lease may remain: {}", escape::line(&error.message));
        }
    }
}
