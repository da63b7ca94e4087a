//! Undoes changes of an owner's records. Only the owner can, through its agent.

use symbolon_client::delegation::{Record, RecordId};
use symbolon_protocol::internal::delegation::Delegation;

/// The record that an operation writes or removes.
pub(super) fn record_of(operation: &Delegation) -> Option<RecordId> {
    match operation {
        Delegation::Put { record, .. } => Some(record.id()),
        Delegation::Remove(id) => Some(id.clone()),
        _ => None,
    }
}

/// The arguments of `vault`, given the record as it is now.
pub(super) fn undo(operation: &Delegation, now: Option<&Record>) -> Option<String> {
    match (operation, now) {
        // Each login changes a secret id.
        (Delegation::Put { record: Record::SecretId(_), .. }, Some(now)) => remove(&now.id()),
        (Delegation::Put { record, replaces: None, .. }, Some(_)) => remove(&record.id()),
        (Delegation::Put { record, .. }, Some(now)) if record == now => write_again(&record.id()),
        (Delegation::Remove(id), None) => write_again(id),
        _ => None,
    }
}

fn remove(id: &RecordId) -> Option<String> {
    Some(match id {
        RecordId::Policy(name) => format!("policy delete {name}"),
        RecordId::Mount(path) => format!("auth disable {path}"),
        RecordId::Role(mount, role) => format!("delete auth/{mount}/role/{role}"),
        RecordId::SecretId(mount, role, hash) => {
            format!("write auth/{mount}/role/{role}/secret-id-accessor/destroy secret_id_accessor={hash}")
        }
        RecordId::Group(id) => format!("delete identity/group/id/{id}"),
        RecordId::Administration => "write sys/config/administration by_policy=false".to_owned(),
        RecordId::Authors(_) | RecordId::Accessor(_) => return None,
    })
}

/// A secret id never comes back.
fn write_again(id: &RecordId) -> Option<String> {
    match id {
        RecordId::Policy(name) => Some(format!("policy write {name} EARLIER_FILE")),
        RecordId::Mount(path) => Some(format!("write auth/{path}/config EARLIER_OPTIONS")),
        RecordId::Role(mount, role) => Some(format!("write auth/{mount}/role/{role} EARLIER_OPTIONS")),
        RecordId::Group(_) => Some("write identity/group EARLIER_OPTIONS".to_owned()),
        RecordId::Administration => Some("write sys/config/administration by_policy=true".to_owned()),
        RecordId::SecretId(..) | RecordId::Authors(_) | RecordId::Accessor(_) => None,
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_client::Name;
    use symbolon_protocol::id::Digest;
    use symbolon_protocol::internal::delegation::AclPolicy;

    use super::*;

    #[test]
    fn a_record_is_removed_or_written_again_for_as_long_as_the_change_lasts() {
        let policy = |text: &str| Record::Policy(AclPolicy { name: Name::new("app").unwrap(), text: text.to_owned() });
        let [wide, narrow] = ["wide", "narrow"].map(policy);
        let put = |replaces| Delegation::Put { record: wide.clone(), replaces, parent: None };
        let [added, replaced] = [None, Some(Digest::from_bytes([1; 32]))].map(put);
        let removed = Delegation::Remove(wide.id());
        let write = Some("policy write app EARLIER_FILE");
        for (operation, now, expected) in [
            (&added, Some(&wide), Some("policy delete app")),
            (&added, None, None),
            (&replaced, Some(&wide), write),
            (&replaced, Some(&narrow), None),
            (&removed, None, write),
            (&removed, Some(&narrow), None),
        ] {
            assert_eq!(undo(operation, now).as_deref(), expected, "{operation:?}");
        }
    }
}
