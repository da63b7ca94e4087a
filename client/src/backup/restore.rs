//! Begins and finishes a restore into a new cluster. Every step reads how far the cluster is, so each can be repeated.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use symbolon_protocol::backup::BATCH;
use symbolon_protocol::backup::handover::{Invitation, OneTimeKey, Terms};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyId, Name, NodeId};
use symbolon_protocol::internal::strict::{Strictness, Vouched, Vouchers};
use symbolon_protocol::request::{RestoreCommand, RestoreStep, RevertedFor};
use symbolon_protocol::state::restore::view::RestoreView;
use symbolon_protocol::state::restore::{RestoreSteps, Stage};
use symbolon_protocol::wire::Wire;

use crate::base::error::Error;
use crate::transport::call::unconfirmed::Unconfirmed;
use crate::transport::client::Client;

/// Batches of keys that are confirmed at once.
const PARALLEL: usize = 16;

/// What an administrator confirms at the end of a restore.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Confirmation {
    /// The keys that can be used again. The others stay suspended.
    pub keys: BTreeSet<KeyId>,
    /// The clients that get their rights back. The others are forgotten.
    pub clients: BTreeSet<Name>,
    /// Restored policies to remove.
    pub drop_policies: BTreeSet<Name>,
}

/// # Restoring
impl Client {
    /// The status of the restore into this cluster.
    ///
    /// # Errors
    /// `wrong_state` if none was begun, and the [general errors](Client#the-error-table) of a read.
    pub async fn restore_status(&self) -> Result<RestoreView, Error> {
        self.show_restore().await?.ok_or_else(|| {
            Error::new(ErrorCode::WrongState, "no restore was begun in this cluster")
                .with_hint("connect to the new cluster, and run `symbolon restore begin`")
        })
    }

    /// What the restore into this cluster has left to do. `None` below state version 4.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn restore_steps(&self) -> Result<Option<RestoreSteps>, Error> {
        match self.query_majority("steps of the restore", self.prepare(RestoreCommand::ShowSteps)?).await {
            Err(error) if error.code() == ErrorCode::InvalidArgument => Ok(None),
            steps => steps.map(Some),
        }
    }

    /// Closes a step without doing it. For a [hold](RestoreStep::is_hold), that lifts it.
    ///
    /// # Errors
    /// `not_found` unless the step is open, `wrong_state` if it keeps a withdrawn key or client out of an unfinished
    /// strict restore, and the [general errors](Client#the-error-table) of a change.
    pub async fn close_restore_step(&self, step: RestoreStep) -> Result<(), Error> {
        self.commit_command(RestoreCommand::CloseStep(step)).await.map(drop)
    }

    /// Confirms a key or client that a strict restore would leave out, because the old cluster withdrew it later.
    ///
    /// # Errors
    /// `wrong_state` or `not_found` unless it awaits confirmation, and the [general errors](Client#the-error-table) of
    /// a change.
    pub async fn confirm_withdrawn(&self, subject: RevertedFor) -> Result<(), Error> {
        self.commit_command(RestoreCommand::ConfirmWithdrawn(subject)).await.map(drop)
    }

    /// Opens a restore, unless one with these terms is open, and returns the invitation for its dealers.
    ///
    /// # Errors
    /// `wrong_state` if the cluster has keys or policies, `unreachable` unless the whole roster answers. `unsupported` in
    /// a strict cluster, whose invitation has vouchers: use `symbolon restore begin`.
    pub async fn begin_restore(&self, terms: Terms) -> Result<Invitation, Error> {
        self.open_unvouched_restore(terms, false).await
    }

    /// Like [`Client::begin_restore`], for a restore that refuses access wherever the backup may lack a restriction. It
    /// needs state version 4.
    ///
    /// # Errors
    /// As [`Client::begin_restore`].
    pub async fn begin_strict_restore(&self, terms: Terms) -> Result<Invitation, Error> {
        self.open_unvouched_restore(terms, true).await
    }

    async fn open_unvouched_restore(&self, terms: Terms, fails_closed: bool) -> Result<Invitation, Error> {
        if self.trust().is_strict() {
            let error = Error::new(
                ErrorCode::Unsupported,
                "this type of invitation has no room for a strict cluster's vouchers",
            );
            return Err(error.with_hint("use `symbolon restore begin`"));
        }
        Ok(self.open_restore(terms, fails_closed).await?.value)
    }

    /// Opens a restore, also in a strict cluster. It `fails_closed` as [`Client::begin_strict_restore`] does.
    #[doc(hidden)]
    pub async fn open_restore(&self, terms: Terms, fails_closed: bool) -> Result<Vouched<Invitation>, Error> {
        let genesis = self.trust().genesis().clone();
        if let Some(later) = terms.roster.iter().find(|node| !genesis.members.contains_key(node)) {
            let message = format!("{} is not in the genesis file, so dealers cannot verify it", self.node_name(*later));
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        let open = self.show_restore().await?.map(|view| view.record);
        if self.trust().is_strict() && !Strictness::of(&genesis).is_strict() {
            let error =
                Error::new(ErrorCode::WrongState, "dealers cannot verify the nodes of a cluster that has switched");
            return Err(error.with_hint("restore into a new cluster from `symbolond genesis --strict`"));
        }
        let was_strict = self.restore_steps().await?.is_some_and(|steps| steps.is_strict);
        let open = open.filter(|open| open.stage == Stage::Importing && open.terms == terms);
        // Asking again for the invitation of a strict restore leaves it strict.
        let restore = match open.filter(|_| was_strict || !fails_closed) {
            Some(open) => open.id,
            None if fails_closed => self.commit_command(RestoreCommand::BeginStrict(terms.clone())).await?,
            None => self.commit_command(RestoreCommand::Begin(terms.clone())).await?,
        };
        let keys = terms.roster.iter().map(|node| async move {
            let key: Vouched<OneTimeKey> =
                self.ask_holder(*node, RestoreCommand::OneTimeKey { restore }, Vec::new()).await?;
            Ok::<_, Error>((*node, key.into_parts()))
        });
        let answers = try_join_all(keys).await?;
        let vouchers: Vouchers = answers.iter().flat_map(|(_, (_, vouchers))| vouchers.iter().take(1)).collect();
        let keys = answers.into_iter().map(|(node, (key, _))| (node, key)).collect();
        let invitation = Vouched::new(Invitation { genesis, restore, terms, keys }, vouchers);
        invitation.accept(&self.trust().cluster(), &invitation.value.terms.source)?;
        Ok(invitation)
    }

    /// Ends the import if it has not ended, confirms keys and clients, and closes the restore.
    ///
    /// # Errors
    /// `last_administrator` if restored policies lock the administrators out; the restore then stays open.
    pub async fn finish_restore(&self, confirmation: &Confirmation) -> Result<(), Error> {
        if self.restore_status().await?.record.stage == Stage::Importing {
            self.end_import().await?;
        }
        let clients = Vec::from_iter(confirmation.clients.clone());
        let keys = Vec::from_iter(confirmation.keys.clone());
        let commands = confirmation.drop_policies.iter().cloned().map(RestoreCommand::DropPolicy);
        let commands: Vec<_> = commands
            .chain(clients.chunks(BATCH).map(|names| RestoreCommand::ConfirmClients(names.iter().cloned().collect())))
            .collect();
        for command in commands {
            self.commit_command(command).await?;
        }
        for batches in keys.chunks(BATCH * PARALLEL) {
            let confirm =
                |ids: &[KeyId]| self.commit_command(RestoreCommand::ConfirmKeys(ids.iter().copied().collect()));
            try_join_all(batches.chunks(BATCH).map(confirm)).await?;
        }
        self.commit_command(RestoreCommand::Finish).await.map(drop)
    }

    /// Ends the import, and gives up the versions that are missing.
    #[doc(hidden)]
    pub async fn end_import(&self) -> Result<(), Error> {
        self.commit_command(RestoreCommand::EndImport).await.map(drop)
    }

    /// Lets a new key take the name of one that the restore did not bring back.
    ///
    /// # Errors
    /// `not_found` unless the name is reserved, and the [general errors](Client#the-error-table) of a change.
    pub async fn release_lost_name(&self, name: &Name) -> Result<(), Error> {
        self.commit_command(RestoreCommand::ReleaseName(name.clone())).await.map(drop)
    }

    async fn show_restore(&self) -> Result<Option<RestoreView>, Error> {
        self.query_majority("restore", self.prepare(RestoreCommand::Show)?).await
    }

    pub(super) async fn ask_holder<A: Wire>(
        &self,
        node: NodeId,
        command: RestoreCommand,
        attachment: Vec<u8>,
    ) -> Result<A, Error> {
        let name = self.member_name(node)?;
        let answer = self.query_node(&name, "answer to a restore", self.prepare(command)?, attachment).await;
        answer.map(Unconfirmed::for_check).map_err(|error| {
            Error::new(error.code(), error.message())
                .at_node(&name)
                .with_hint("a restore needs every node of its roster; repeat the command when they all run")
        })
    }
}
