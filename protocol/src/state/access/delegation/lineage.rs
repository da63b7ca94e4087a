//! Where a delegated session comes from, and who wrote the records that admitted it (`docs/spec/delegation.md`).
//!
//! An approver whose token may make secret ids could otherwise log in under another subject, propose, and approve that.

use std::collections::BTreeSet;

use super::records;
use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::decode;
use crate::format::schema::replicated as schema;
use crate::model::delegation::{Author, Authored, Authors, Entity, Record, RecordId};
use crate::state::access::principals;
use crate::state::handler::Execution;
use crate::state::{Stop, refuse};

/// The origin of a delegated session, which its children inherit. The lineage is part of the principal's id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    pub(crate) entity: Option<Entity>,
    /// The authors of the mount, role and secret id with which the session logged in.
    pub(crate) authors: BTreeSet<Author>,
    /// Whether a former identity of the owner opened the session.
    pub(crate) is_from_former_identity: bool,
}
crate::wire_struct!(Lineage { entity, authors, is_from_former_identity });

/// The lineage of a principal; empty if it has none.
pub(crate) fn of(tables: &impl Tables, principal: &PublicKey) -> Result<Lineage, StoreFault> {
    Ok(read(tables, &schema::lineage(principal))?.unwrap_or_default())
}

/// The subjects whose tokens wrote a record, the latest last.
pub(super) fn authors_of(tables: &impl Tables, owner: &Name, id: &RecordId) -> Result<Vec<Author>, StoreFault> {
    let Some(of) = Authored::of(id) else { return Ok(Vec::new()) };
    Ok(match records::get(tables, owner, &RecordId::Authors(of))?.map(|stored| stored.record) {
        Some(Record::Authors(authors)) => authors.subjects,
        _ => Vec::new(),
    })
}

/// Adds a delegated requester, and the authors in its lineage, to a record's authors. Earlier authors stay, since a
/// write changes only some of a record's settings.
pub(super) fn note_authors(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    owner: &Name,
    record: &Record,
) -> Result<(), Stop> {
    let id = record.id();
    let (Some(authored), Some(writer)) = (Authored::of(&id), principals::delegate(tables, &cx.client.key)?) else {
        return Ok(());
    };
    let mut writers = of(tables, &cx.client.key)?.authors;
    writers.insert(Author::Subject(writer.subject));
    let mut subjects = authors_of(tables, owner, &id)?;
    subjects.retain(|subject| !writers.contains(subject));
    subjects.extend(writers);
    let excess = subjects.len().saturating_sub(limits::AUTHORS);
    if excess > 0 {
        // A pipeline may have a new subject in each run. Only a subject that is linked to a client can approve, so the
        // others are safe to drop.
        let linked = linked_subjects(tables)?;
        if subjects
            .extract_if(.., |author| *author != Author::Unknown && !author.may_be_among(&linked))
            .take(excess)
            .count()
            < excess
        {
            let message = format!("{id} has {} authors who are clients: remove it, and write it anew", limits::AUTHORS);
            return refuse(ErrorCode::TooLarge, message);
        }
    }
    let authors = Authors { of: authored, subjects, is_saved: record.is_saved() };
    Ok(records::annotate(tables, cx, owner, Record::Authors(authors))?)
}

/// Every subject that is linked to some client.
fn linked_subjects(tables: &impl Tables) -> Result<BTreeSet<String>, StoreFault> {
    let mut linked = BTreeSet::new();
    for row in rows(tables, schema::SUBJECTS) {
        linked.extend(decode::<BTreeSet<String>>(&row?.1)?);
    }
    Ok(linked)
}
