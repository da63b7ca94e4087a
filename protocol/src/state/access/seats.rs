//! Seats: the entries of administrators and operators in the signed membership, and how they follow a change of
//! identity (`docs/spec/state.md`).
//!
//! Released clients can verify only the kinds of link that they know. So a seat moves through a `RemoveClient` and an
//! `AddClient` that carry the attribute [`SEAT_ONLY`], and leave the client's own record unchanged.

use super::clients;
use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::membership::{Membership, SEAT_ONLY};
use crate::command::request::{Grant, RequestBody};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::state::cluster::members;
use crate::state::handler::Execution;
use crate::state::records::ClientRecord;
use crate::state::rules::Rules;
use crate::state::{Stop, refuse};

/// Whether a request changes only a seat, and the state version supports that.
pub(crate) fn is_requested<A>(tables: &impl Tables, body: &RequestBody<A>) -> Result<bool, StoreFault> {
    Ok(body.context.contains_key(SEAT_ONLY) && Rules::in_force(tables)?.has_movable_seats)
}

/// Removes a client's former identity from the membership.
pub(super) fn vacate(tables: &mut Transaction<'_>, cx: &Execution<'_>, name: &Name) -> Result<Change, Stop> {
    let client = clients::named(tables, name)?;
    let membership = members::membership(tables)?;
    if [&membership.administrators, &membership.operators]
        .iter()
        .all(|seats| seats.get(name).is_none_or(|key| *key == client.key))
    {
        return refuse(ErrorCode::AlreadyExists, format!("the membership lists no former identity of client `{name}`"));
    }
    members::change(tables, cx)
}

/// Adds a client's current identity to the membership, for a role that the client already has.
pub(super) fn take(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    name: &Name,
    key: &PublicKey,
    grant: &Grant,
) -> Result<Change, Stop> {
    let client = clients::named(tables, name)?;
    if client.key != *key || !grant.role.is_steward() || !client.grants.contains(grant) {
        return refuse(
            ErrorCode::NotFound,
            format!("client `{name}` does not have this identity with the role `{}`", grant.role),
        );
    }
    members::change(tables, cx)
}

/// Refuses a change after which no administrator, apart from `except`, could sign a membership link.
pub(crate) fn check_some_can_sign(
    tables: &impl Tables,
    membership: &Membership,
    except: Option<&Name>,
) -> Result<(), Stop> {
    for (name, key) in membership.administrators.iter().filter(|(name, _)| Some(*name) != except) {
        if read::<ClientRecord>(tables, &schema::client(name))?.is_some_and(|client| client.key == *key) {
            return Ok(());
        }
    }
    let message =
        "no other administrator could change the membership afterwards: add one, or complete its change of identity";
    refuse(ErrorCode::LastAdministrator, message)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::base::id::RequestId;
    use crate::command::request::{Action, ClientCommand, Command, SignedRequest};
    use crate::format::v1::genesis::MemberRole;
    use crate::state::cluster::members::tests::{World, add, appoint, dismiss};
    use crate::testing::{identity, name};
    use ErrorCode::{AlreadyExists, LastAdministrator, NotFound, PermissionDenied};

    const ROOT: u16 = 100;
    const SECOND: u16 = 101;
    const NEXT: u16 = 150;

    /// Orders a request, and has the voters endorse it.
    fn ask(world: &mut World, by: u16, command: impl Into<Command>, is_seat_only: bool) -> Result<(), ErrorCode> {
        let mut body = RequestBody::for_test(world.genesis.cluster_id(), identity(by).public(), 1_000, command.into());
        body.request_id = RequestId::from_bytes(u128::from(world.index).to_be_bytes());
        body.context.extend(is_seat_only.then(|| (SEAT_ONLY.to_owned(), String::new())));
        world.submit(SignedRequest::sign_command(&body, &identity(by))).map_err(|refusal| refusal.code)?;
        (1..=3).for_each(|voter| while world.endorse(voter) {});
        Ok(())
    }

    fn set(client: &str, number: u16) -> ClientCommand {
        ClientCommand::SetIdentity { name: name(client), key: identity(number).public(), overlap_ms: 3_600_000 }
    }

    #[test]
    fn a_seat_moves_by_links_that_released_clients_follow() {
        let world = &mut World::new(3);
        assert_eq!(ask(world, ROOT, dismiss("second"), true), Err(AlreadyExists));
        ask(world, ROOT, set("second", NEXT), false).unwrap();
        assert_eq!(ask(world, NEXT, add(4, MemberRole::Learner), false), Err(PermissionDenied));
        ask(world, ROOT, dismiss("second"), true).unwrap();
        for (client, number) in [("second", SECOND), ("second", 151), ("stranger", 151)] {
            assert_eq!(ask(world, ROOT, appoint(client, number), true), Err(NotFound));
        }
        ask(world, ROOT, appoint("second", NEXT), true).unwrap();
        assert_eq!(ask(world, SECOND, add(4, MemberRole::Learner), false), Err(PermissionDenied));
        ask(world, NEXT, add(4, MemberRole::Learner), false).unwrap();
        assert_eq!(**world.followed().newest(), world.membership());
        assert_eq!(world.membership().administrators.get(&name("second")), Some(&identity(NEXT).public()));
    }

    #[test]
    fn one_administrator_can_always_sign_a_link() {
        let world = &mut World::new(3);
        assert_eq!(ask(world, ROOT, set("root", NEXT), false), Err(PermissionDenied));
        ask(world, ROOT, set("second", NEXT), false).unwrap();
        assert_eq!(ask(world, NEXT, set("root", 151), false), Err(LastAdministrator));
        assert_eq!(ask(world, ROOT, dismiss("root"), false), Err(LastAdministrator));
        ask(world, ROOT, dismiss("second"), true).unwrap();
        ask(world, ROOT, dismiss("second"), false).unwrap();
        assert_eq!(ask(world, NEXT, set("root", 151), false), Err(ErrorCode::UnknownClient));
    }

    #[test]
    fn only_an_administrator_takes_over_an_administrator() {
        let world = &mut World::new(3);
        let grant = Grant { role: crate::command::request::Role::Auditor, keys: "*".to_owned() };
        world.ask(Action::AddClient { name: name("desk"), key: identity(160).public(), grant });
        let text = r#"permit (principal == Client::"desk", action, resource);"#.to_owned();
        world.ask(Action::PutPolicy { name: name("desk"), text });
        assert_eq!(ask(world, 160, set("second", NEXT), false), Err(PermissionDenied));
        ask(world, 160, set("desk", NEXT), false).unwrap();
    }
}
