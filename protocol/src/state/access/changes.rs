//! Atomic changes of access, and the pieces that are uploaded for them (`docs/spec/config.md`).

use std::collections::BTreeSet;

use super::{login_roles, policies, proposals, seats, suspensions, tenants};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Name};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{Bytes, decode, encode};
use crate::command::request::config::{
    AccessState, AtomicChange, ClientAccess, ClientEntry, ConfigCommand, Edit, Piece,
};
use crate::command::request::{Action, ClientCommand, Command, LoginCommand, in_area};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::state::backup::restore;
use crate::state::backup::updates::Updater;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::records::ClientRecord;
use crate::state::{Stop, configuration, refuse};

/// An uploaded piece of an atomic change. The piece stays encoded, so that eviction need not decode every edit.
struct PieceRecord {
    /// When the piece was last uploaded, in state time.
    uploaded_ms: u64,
    uploaded_by: Name,
    piece: Bytes,
}
crate::wire_struct!(PieceRecord { uploaded_ms, uploaded_by, piece });

/// Reads the tenants, clients, login roles and policies from the tables.
pub(crate) fn access_state(tables: &impl Tables) -> Result<AccessState, StoreFault> {
    let mut state = AccessState { tenants: tenants::all(tables)?.into_keys().collect(), ..AccessState::default() };
    for row in rows(tables, schema::CLIENTS) {
        let ClientRecord { name, key, grants, .. } = decode(&row?.1)?;
        let access = ClientAccess {
            groups: read(tables, &schema::groups(&name))?.unwrap_or_default(),
            grants,
            data_grants: read(tables, &schema::data_grants(&name))?.unwrap_or_default(),
            subjects: login_roles::subjects(tables, &name)?,
        };
        state.clients.insert(name, ClientEntry { key, access });
    }
    let roles = login_roles::all(tables)?.into_iter().map(|record| (record.role.name.clone(), record.role));
    state.login_roles.extend(roles);
    state.policies.extend(policies::all(tables)?.into_iter().map(|policy| (policy.name, policy.text)));
    Ok(state)
}

/// The ordinary commands that an upload or an atomic change consists of. The requester needs the right to each. `None`
/// for any other command.
pub(super) fn parts_of(tables: &impl Tables, command: &Command) -> Result<Option<Vec<Command>>, Stop> {
    Ok(match command {
        Command::Config(ConfigCommand::Upload(piece)) => Some(Edit::commands(&piece.edits)),
        Command::Config(ConfigCommand::Apply(change)) => Some(Edit::commands(&edits_of(tables, change)?)),
        _ => None,
    })
}

fn uploaded_pieces(tables: &impl Tables, change: &AtomicChange) -> Result<Vec<Piece>, Stop> {
    let mut pieces = Vec::new();
    for digest in &change.uploaded {
        let Some(PieceRecord { piece, .. }) = read(tables, &schema::access_piece(digest))? else {
            return refuse(ErrorCode::NotFound, format!("piece {digest} of this change of access is not stored"));
        };
        pieces.push(decode(&piece.0).map_err(StoreFault::from)?);
    }
    Ok(pieces)
}

fn edits_of(tables: &impl Tables, change: &AtomicChange) -> Result<Vec<Edit>, Stop> {
    let pieces = uploaded_pieces(tables, change)?.into_iter().chain([change.last.clone()]);
    Ok(pieces.flat_map(|piece| piece.edits).collect())
}

/// Stores an uploaded piece, after evicting the expired pieces that no pending proposal needs.
fn upload(tables: &mut Transaction<'_>, cx: &Execution<'_>, piece: &Piece) -> Result<Change, Stop> {
    let time_ms = cx.cluster.time_ms;
    let mut needed = BTreeSet::new();
    for command in proposals::waiting_commands(tables, time_ms)? {
        if let Command::Config(ConfigCommand::Apply(change)) = command {
            needed.extend(change.uploaded.iter().map(schema::access_piece));
        }
    }
    let own_row = schema::access_piece(&piece.digest());
    let mut uploaders = Vec::new();
    for (row, record) in tables.scan(schema::ACCESS_PIECES, b"", limits::STORED_ACCESS_PIECES)? {
        let PieceRecord { uploaded_ms, uploaded_by, .. } = decode(&record).map_err(StoreFault::from)?;
        // State time may have been set back.
        if needed.contains(&row) || time_ms.abs_diff(uploaded_ms) < limits::ACCESS_PIECE_MS {
            uploaders.extend((row != own_row).then_some(uploaded_by));
        } else {
            tables.remove(row);
        }
    }
    let own = uploaders.iter().filter(|uploader| **uploader == cx.client.name).count();
    // No one client can crowd out the changes of all others.
    if uploaders.len() >= limits::STORED_ACCESS_PIECES || own >= limits::STORED_ACCESS_PIECES / 2 {
        let message = "too many large changes of access are stored: withdraw one that waits, or try again in an hour";
        return refuse(ErrorCode::TooLarge, message);
    }
    let record = PieceRecord { uploaded_ms: time_ms, uploaded_by: cx.client.name.clone(), piece: encode(piece).into() };
    tables.put(own_row, &record);
    Ok(Change::AccessPiece)
}

/// Applies an atomic change, if the access state is still the one that it was planned against.
fn apply(tables: &mut Transaction<'_>, cx: &Execution<'_>, change: &AtomicChange) -> Result<Change, Stop> {
    if seats::is_requested(tables, cx.body())? {
        return refuse(
            ErrorCode::InvalidArgument,
            "a change of access cannot alter the membership: remove the attribute `symbolon.seat-only`",
        );
    }
    if restore::is_open(tables)? {
        return refuse(ErrorCode::WrongState, "a restore into this cluster is open: finish it first");
    }
    let before = access_state(tables)?;
    if before.digest() != change.replaces {
        let message =
            "clients, groups, policies, tenants or login roles have changed since this was planned: plan again";
        return refuse(ErrorCode::WrongState, message);
    }
    // Authorisation and approvals were based on what the edits claim, so they must be the true and complete difference.
    let edits = edits_of(tables, change)?;
    let after = before.after(&edits);
    if before.edits_to(&after) != edits {
        return refuse(ErrorCode::InvalidArgument, "the edits do not match the current state, or are out of order");
    }
    check_suspensions_stay(tables, &before, &after)?;
    for part in Edit::commands(&edits) {
        in_area!(&part, command => command.execute(tables, cx))?;
    }
    if let Some(edit) = after.edits_to(&access_state(tables)?).first() {
        let message = format!("this would also make a change that it does not state: {}", edit.difference().heading());
        return refuse(ErrorCode::InvalidArgument, message);
    }
    policies::check_lockout(tables, cx.cluster)?;
    Ok(Change::AllAccess)
}

/// Refuses a change that gives the identity of a suspended client another name, under which it would be active.
fn check_suspensions_stay(tables: &impl Tables, before: &AccessState, after: &AccessState) -> Result<(), Stop> {
    for suspended in suspensions::all(tables)?.into_iter().map(|suspension| suspension.client) {
        let key = before.clients.get(&suspended).map(|client| client.key);
        if after.clients.iter().any(|(name, client)| Some(client.key) == key && *name != suspended) {
            return refuse(
                ErrorCode::WrongState,
                format!("client `{suspended}` is suspended, and so cannot be renamed"),
            );
        }
    }
    Ok(())
}

/// The uploaded pieces of a proposal, for a client that may see it.
fn proposed_pieces(tables: &impl Tables, cx: &Query<'_>, proposal: &Digest) -> Result<Vec<Piece>, Stop> {
    let visible = proposals::list(tables, cx.client, cx.viewer(tables)?.audits()?)?;
    let request = visible.into_iter().map(|view| view.request).find(|request| request.digest() == *proposal);
    match request
        .map(|request| request.unverified_body())
        .transpose()
        .map_err(StoreFault::from)?
        .map(|body| body.action)
    {
        Some(Command::Config(ConfigCommand::Apply(change))) => uploaded_pieces(tables, &change),
        _ => Err(Refusal::new(
            ErrorCode::NotFound,
            format!("proposal {proposal} is not a change of access that this client may see"),
        )
        .into()),
    }
}

/// The withdrawal contained in one command of an atomic change, if any. A restore that lacks some pieces of the change
/// replays only these.
fn withdrawal(part: Command) -> Option<Command> {
    match part {
        // The old identity has ended, and the new one may be bound by an edit that is missing.
        Command::Client(ClientCommand::SetIdentity { name, .. }) => Some(Action::RemoveClient { name }.into()),
        Command::Action(Action::RemoveClient { .. })
        | Command::Client(ClientCommand::RemoveGrants { .. })
        | Command::Login(LoginCommand::RemoveRole(_)) => Some(part),
        _ => None,
    }
}

impl Handler for ConfigCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        match self {
            Self::Upload(piece) => upload(tables, cx, piece),
            Self::Apply(change) => apply(tables, cx, change),
            Self::Show | Self::ShowKeys { .. } | Self::ShowPieces(_) => cx.refuse_as_read(),
        }
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::Show => Ok(encode(&configuration::of(tables)?)),
            Self::ShowKeys { after } => Ok(encode(&configuration::key_page(tables, cx, after.as_ref())?)),
            Self::ShowPieces(proposal) => Ok(encode(&proposed_pieces(tables, cx, proposal)?)),
            Self::Upload(_) | Self::Apply(_) => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, updater: &mut Updater<'_>, cx: &Executed<'_>) {
        let change = match self {
            Self::Apply(change) => change,
            Self::Upload(_) | Self::Show | Self::ShowKeys { .. } | Self::ShowPieces(_) => return,
        };
        let mut edits = Vec::new();
        for piece in change.uploaded.iter().filter_map(|digest| updater.pieces.get(digest)).chain([&change.last]) {
            edits.extend_from_slice(&piece.edits);
        }
        let mut parts = Edit::commands(&edits);
        if !change.uploaded.iter().all(|digest| updater.pieces.contains_key(digest)) {
            updater.report_reverted("access was changed in ways that the export does not show".to_owned());
            updater.report_lost("the configuration changed: apply it again once the restore is finished".to_owned());
            // Half of a change can allow more than the states before and after it.
            parts = parts.into_iter().filter_map(withdrawal).collect();
        }
        let mut body = cx.body.clone();
        for part in parts {
            body.action = part;
            updater.follow_command(&Executed { body: &body, ..*cx });
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
