//! Imports: versions that wait for a client to deal their shares (`docs/spec/import.md`). Also the [`ImportCommand`]
//! handler.

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
pub(crate) mod tests;

use super::{generation, rsa_jobs};
use crate::base::error::ErrorCode;
use crate::base::id::{ClusterId, Digest, KeyId, KeyVersion};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::{Wire as _, encode, joined};
use crate::command::request::{Action, AsCommand, ImportCommand, RequestBody, VersionSelector};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::key::Purpose;
use crate::model::change::Change;
use crate::model::origin::KeyOrigin;
use crate::model::roster::RosterPlan;
use crate::model::settings::Setting;
use crate::model::suite::VerifyingKey;
use crate::sharing::generate::Ceremony;
use crate::state::audit::revocations;
use crate::state::backup::updates::Updater;
use crate::state::cluster::settings;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::records::{self, ClusterRecord, KeyRecord, OperationRecord};
use crate::state::rules::Rules;
use crate::state::shares::turns;
use crate::state::{Stop, key_of, operation_id, refuse, split_stop};

/// The attribute of a request to sign the [`proof_message`].
pub const PROOF_ATTRIBUTE: &str = "symbolon.import";

/// Who imports a version, and which key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportRecord {
    /// The only client that may deal the shares.
    pub importer: PublicKey,
    /// The public key that the shares must have.
    pub public_key: VerifyingKey,
    /// The token that the importer gave in [`ImportCommand::Begin`].
    pub token: Digest,
}
crate::wire_struct!(ImportRecord { importer, public_key, token });

/// The message that an imported version signs to prove the import. It is not a valid payload of any type.
#[must_use]
pub fn proof_message(cluster: &ClusterId, key: &KeyId, version: KeyVersion) -> Vec<u8> {
    [b"symbolon key import v1\0".as_slice(), &joined!(cluster, key, version)].concat()
}

/// The version that a request asks to sign its [`proof_message`].
pub(crate) fn version_to_prove(body: &RequestBody<impl AsCommand>) -> Option<KeyVersion> {
    let VersionSelector::Number(version) = body.version else { return None };
    body.context.contains_key(PROOF_ATTRIBUTE).then_some(version)
}

/// Checks that a client may have the [`proof_message`] signed.
pub(crate) fn check_prover(
    tables: &impl Tables,
    client: &PublicKey,
    key: Option<KeyId>,
    version: KeyVersion,
) -> Result<(), Stop> {
    begun_by(tables, client, key, version)?;
    check_enabled(tables)
}

/// The record of an import that `client` began.
pub(crate) fn begun_by(
    tables: &impl Tables,
    client: &PublicKey,
    key: Option<KeyId>,
    version: KeyVersion,
) -> Result<ImportRecord, Stop> {
    let record = key.map(|key| read::<ImportRecord>(tables, &schema::import(&key, version))).transpose()?.flatten();
    match record {
        Some(record) if record.importer == *client => Ok(record),
        _ => refuse(ErrorCode::PermissionDenied, "this client did not import that key version"),
    }
}

/// The attempt of an import that waits for its shares.
pub(crate) fn pending(tables: &impl Tables, key: &KeyId, version: KeyVersion) -> Result<Option<Ceremony>, StoreFault> {
    let operation: Option<OperationRecord> = read(tables, &schema::operation(&operation_id(key, version)))?;
    let Some(OperationRecord { ceremony, .. }) = operation else { return Ok(None) };
    Ok(is_import(tables, &ceremony)?.then_some(ceremony))
}

/// Whether a running attempt is an import, in which a client deals the shares.
pub(crate) fn is_import(tables: &impl Tables, ceremony: &Ceremony) -> Result<bool, StoreFault> {
    Ok(ceremony.base.is_none()
        && ceremony.key.origin_of(ceremony.version) == KeyOrigin::Imported
        && rsa_jobs::job(tables, &ceremony.operation)?.is_none())
}

pub(crate) fn check_enabled(tables: &impl Tables) -> Result<(), Stop> {
    if settings::is_enabled(tables, Setting::KeyImport)? {
        return Ok(());
    }
    let message = "this cluster imports no keys: an administrator can allow that with `symbolon cluster settings --enable key-import`";
    refuse(ErrorCode::PermissionDenied, message)
}

/// Refuses a vote in an import for any key but the one that was authorised.
pub(crate) fn check_vote(tables: &impl Tables, ceremony: &Ceremony, core: &CertificateCore) -> Result<(), Stop> {
    if is_import(tables, ceremony)? {
        let record: Option<ImportRecord> = read(tables, &schema::import(&core.key, core.version))?;
        if record.is_none_or(|record| core.verifying_key() != Some(record.public_key)) {
            return refuse(ErrorCode::WrongState, "the shares belong to another key than the one that is imported");
        }
    }
    Ok(())
}

fn begin(tables: &mut Transaction<'_>, cx: &Execution<'_>, record: &ImportRecord) -> Result<Change, Stop> {
    check_enabled(tables)?;
    let id = cx.request.key_id();
    if cx.body().purpose != Purpose::Sign {
        return refuse(ErrorCode::InvalidArgument, "the key that signs the history cannot be imported");
    }
    // The import marker in a key id leaves too little of the request's digest to rule out a collision that a client has
    // searched for.
    if tables.get(&schema::key_record(&id))?.is_some() {
        return refuse(ErrorCode::AlreadyExists, "a key with this id exists");
    }
    if let Some(create) = cx.body().action.creates_key() {
        let unfinished = records::key_named(tables, create.name)?.filter(|key| key.current.is_none());
        unfinished.iter().try_for_each(|key| supersede(tables, cx, key))?;
    }
    check_room(tables)?;
    tables.put(schema::import(&id, KeyVersion::FIRST), record);
    generation::create(tables, cx)
}

/// Begins the import of a key's next version.
fn rotate(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    record: &ImportRecord,
    plan: &RosterPlan,
    expires_ms: Option<u64>,
) -> Result<Change, Stop> {
    check_enabled(tables)?;
    let key = key_of(tables, cx.body().key)?;
    if key.id.suite() != record.public_key.suite() {
        let message = format!("key `{}` has suite {}, whose new versions are generated", key.name, key.id.suite());
        return refuse(ErrorCode::InvalidArgument, message);
    }
    // Policies and attestations take a key whose first version was generated for one that was never whole.
    if key.id.origin() == KeyOrigin::Generated && Rules::of(cx.cluster.state_version)?.generates_rsa {
        let message = format!("key `{}` was generated, so it takes no imported version: import a new key", key.name);
        return refuse(ErrorCode::InvalidArgument, message);
    }
    // Otherwise a revoked or destroyed private key would sign again. A restore
    // keeps only the revocation of a destroyed version.
    let versions = records::versions(tables, &key.id)?;
    let revoked = revocations::of_key(tables, &key.id)?;
    let held = versions.iter().filter_map(|version| Some((version.number, version.core()?.public_key)));
    let mut earlier = held.chain(revoked.iter().map(|revoked| (revoked.version, revoked.public_key)));
    if let Some((number, _)) = earlier.find(|(_, public_key)| *public_key == record.public_key.short()) {
        return refuse(ErrorCode::AlreadyExists, format!("version {number} of key `{}` has this public key", key.name));
    }
    supersede(tables, cx, &key)?;
    check_room(tables)?;
    let change = generation::add_imported_version(tables, cx, plan, expires_ms)?;
    tables.put(schema::import(&key.id, key_of(tables, Some(key.id))?.latest), record);
    Ok(change)
}

fn check_room(tables: &impl Tables) -> Result<(), Stop> {
    if turns::pending_imports(tables)?.len() < limits::PENDING_IMPORTS {
        return Ok(());
    }
    refuse(ErrorCode::TooLarge, format!("{} imports are waiting for their shares already", limits::PENDING_IMPORTS))
}

/// Cancels the requester's own pending import of a key. Another client's import needs a `Cancel`, which policies judge
/// by that key's class and tags.
fn supersede(tables: &mut Transaction<'_>, cx: &Execution<'_>, key: &KeyRecord) -> Result<(), Stop> {
    let is_own = split_stop(begun_by(tables, &cx.client.key, Some(key.id), key.latest))?.is_ok();
    if is_own && pending(tables, &key.id, key.latest)?.is_some() {
        cancel(tables, cx.cluster, &key.id, key.latest)?;
    }
    Ok(())
}

fn cancel(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyId,
    number: KeyVersion,
) -> Result<Change, Stop> {
    if pending(tables, key, number)?.is_none() {
        return refuse(ErrorCode::WrongState, "no import of this key is waiting for its shares");
    }
    generation::call_off(tables, cluster, key, number)
}

impl Handler for ImportCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let record =
            |key: &VerifyingKey, token| ImportRecord { importer: cx.client.key, public_key: key.clone(), token };
        match self {
            Self::Begin { public_key, token, .. } => begin(tables, cx, &record(public_key, *token)),
            Self::Rotate { public_key, token, action: Action::RotateKey { plan, expires_ms } } => {
                rotate(tables, cx, &record(public_key, *token), plan, *expires_ms)
            }
            Self::Rotate { .. } => refuse(ErrorCode::Internal, "the request rotates no key"),
            Self::Cancel(version) => {
                let key = key_of(tables, cx.body().key)?;
                cancel(tables, cx.cluster, &key.id, *version)
            }
            Self::Show(_) | Self::Offer(_) | Self::Deliver { .. } => cx.refuse_as_read(),
        }
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::Show(version) => {
                let record = split_stop(begun_by(tables, &cx.client.key, cx.body.key, *version))?;
                Ok(encode(&record.ok().map(|record| record.token)))
            }
            Self::Begin { .. } | Self::Rotate { .. } | Self::Offer(_) | Self::Deliver { .. } | Self::Cancel(_) => {
                cx.not_from_tables()
            }
        }
    }

    fn on_restore(&self, _: &mut Updater<'_>, _: &Executed<'_>) {
        match self {
            // A later key is not in the backup, and neither is a pending version.
            Self::Begin { .. } | Self::Rotate { .. } | Self::Cancel(_) => {}
            Self::Show(_) | Self::Offer(_) | Self::Deliver { .. } => {}
        }
    }
}
