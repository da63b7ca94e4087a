//! Secrets: small values that the cluster stores encrypted, with versions and grants. Only clients ever see them.
//!
//! ```no_run
//! use symbolon_client::Client;
//! use symbolon_client::secrets::{PutOptions, SecretPath};
//!
//! # async fn example(client: &Client) -> Result<(), Box<dyn std::error::Error>> {
//! let path = SecretPath::new("shop/db-password")?;
//! client.put_secret(&path, b"correct horse", &PutOptions::default()).await?;
//! assert_eq!(*client.get_secret(&path, None).await?.value, b"correct horse");
//! # Ok(())
//! # }
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use rand_core::OsRng;
use symbolon_protocol::error::{ErrorCode, Fault, Refusal};
use symbolon_protocol::evaluate::{Ciphertext, EncryptionContext, Operation, Seed, Unwrapped};
use symbolon_protocol::id::{KeyId, Name, RequestId};
use symbolon_protocol::internal::SHORTEST_GAP;
use symbolon_protocol::internal::folder::{FolderPage, end_of, entry_of};
use symbolon_protocol::limits;
pub use symbolon_protocol::request::SecretRules;
pub use symbolon_protocol::request::{Availability, SecretPath};
use symbolon_protocol::request::{Command, SecretCommand, SecretId, VersionSelector};
use symbolon_protocol::state::secrets::metadata::CHECK_AND_SET;
pub use symbolon_protocol::state::secrets::metadata::{SecretDetails, SecretMetadata};
use symbolon_protocol::state::secrets::view::{NextSecret, SealedSecret};
pub use symbolon_protocol::state::secrets::view::{SecretPage, SecretView};
use symbolon_protocol::state::secrets::{CONFLICT, MISSING_KEY};
pub use symbolon_protocol::state::secrets::{DEFAULT_KEY, SecretRecord, SecretVersion};
use symbolon_protocol::wire::{Wire, encode};
use symbolon_rpc::v1;
use zeroize::Zeroizing;

use crate::access::tenants::Tenant;
use crate::base::clock::millis;
use crate::base::error::Error;
use crate::transport::barrier::Enforcement;
use crate::transport::batching::shared_queries::Fetched;
use crate::transport::call::request::Prepared;
use crate::transport::client::Client;
use crate::transport::link::rpc::Query;
use crate::trust::Basis;
use crate::trust::{Trust, VerifiedKey, bad, page_end, read};

/// How long a replaced version stays readable by default.
pub const DEFAULT_GRACE: Duration = Duration::from_secs(3600);
/// How often an operation starts over because the secret was changed meanwhile.
const CONFLICT_RETRIES: u32 = 16;

const NEXT: &str = "next version of the secret";

/// How a secret is written.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PutOptions {
    /// The key; by default the one that protects the secret now, or for a new one [`DEFAULT_KEY`].
    pub key: Option<Name>,
    /// How long readers still get the version that is replaced.
    pub grace: Duration,
    /// Write only if this is the highest version so far; 0 for a secret that must be new.
    pub if_latest: Option<u32>,
}

impl Default for PutOptions {
    fn default() -> Self {
        Self { key: None, grace: DEFAULT_GRACE, if_latest: None }
    }
}

impl PutOptions {
    /// Sets the key that protects the new version.
    #[must_use]
    pub fn with_key(self, key: Name) -> Self {
        Self { key: Some(key), ..self }
    }

    /// Sets the grace period of the replaced version.
    #[must_use]
    pub fn with_grace(self, grace: Duration) -> Self {
        Self { grace, ..self }
    }

    /// Writes only if `version` is the highest version so far.
    #[must_use]
    pub fn with_if_latest(self, version: u32) -> Self {
        Self { if_latest: Some(version), ..self }
    }
}

/// The value of a secret. It is wiped when dropped.
#[derive(Clone)]
#[non_exhaustive]
pub struct Secret {
    /// The bytes that were written.
    pub value: Zeroizing<Vec<u8>>,
    /// The version of the secret.
    pub version: u32,
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").field("version", &self.version).finish_non_exhaustive()
    }
}

/// A committed change to a secret.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SecretChange {
    /// The version that was changed, if the change was to a single one.
    pub version: Option<u32>,
    /// The id of the request.
    pub request_id: RequestId,
    /// For a change that ends access: how far that is enforced.
    pub enforcement: Option<Enforcement>,
}

/// # Secrets
impl Client {
    /// Writes the next version of a secret, of at most 24 KiB, and makes it current.
    ///
    /// # Errors
    /// `too_large`; `not_found` without the key; `already_exists` if [`PutOptions::if_latest`] does not hold;
    /// `approval_needed` if the write waits for approvals; and the [general errors](Client#the-error-table) of a
    /// change.
    pub async fn put_secret(
        &self,
        path: &SecretPath,
        value: &[u8],
        options: &PutOptions,
    ) -> Result<SecretChange, Error> {
        if value.len() > limits::SECRET_BYTES {
            let message = format!("a secret has at most {} bytes", limits::SECRET_BYTES);
            return Err(
                Error::new(ErrorCode::TooLarge, message).with_hint("encrypt larger data with `symbolon encrypt`")
            );
        }
        // The cluster checks the write, so one node may prepare it. Only a majority is believed that it cannot be made.
        // But a node that breaks the curve would name a classical key, and read the ciphertext of the refused write.
        let mut is_confirmed = self.trust().strictness().is_strict();
        let mut next = match is_confirmed {
            true => Box::pin(self.next_secret(path, options.key.as_ref())).await?,
            false => self.next_secret_by_one_node(path, options.key.as_ref()).await?,
        };
        let mut retries = Retries::default();
        loop {
            let error = match self.try_put(&next, value, options).await {
                Err(error) if may_be_false(&error) && !error.may_take_effect() => error,
                done => return done,
            };
            let has_conflict = is_conflict(&error);
            if is_confirmed || has_conflict {
                retries.after(error.clone()).await?;
            }
            let confirmed = Box::pin(self.next_secret(path, options.key.as_ref())).await?;
            if !has_conflict && (&confirmed.0, &confirmed.1.view) == (&next.0, &next.1.view) {
                return Err(error);
            }
            next = confirmed;
            is_confirmed = true;
        }
    }

    /// Whether only numbers that a restore skipped lie between a version and the highest. The write cannot state that
    /// condition, so a majority must confirm it.
    async fn precedes_gap(&self, path: &SecretPath, version: u32, latest: u32) -> Result<bool, Error> {
        if latest.saturating_sub(version) < SHORTEST_GAP {
            return Ok(false);
        }
        let SecretView { record, .. } = self.without_fallback().show_secret(path).await?;
        Ok(record.latest == latest && record.is_latest(version))
    }

    async fn try_put(
        &self,
        (secret, key): &(SecretId, VerifiedKey),
        value: &[u8],
        options: &PutOptions,
    ) -> Result<SecretChange, Error> {
        Operation::Encrypt.check_key(&key.view.id, &key.view.name)?;
        let path = &secret.path;
        let latest = secret.version.saturating_sub(1);
        if let Some(expected) = options.if_latest.filter(|expected| *expected != latest)
            && !Box::pin(self.precedes_gap(path, expected, latest)).await?
        {
            return Err(Error::new(
                ErrorCode::AlreadyExists,
                format!("the highest version of secret `{path}` is {latest}"),
            ));
        }
        let key = Trust::certified_id(key)?;
        let version = secret.version;
        let ciphertext = self.seal(key, secret, &Seed::generate(&mut OsRng).encrypt(value)?).await?;
        let command = SecretCommand::Put {
            secret: secret.clone(),
            ciphertext,
            grace_ms: millis(options.grace),
            chose_key: options.key.is_some(),
        };
        let mut attributes = self.context().clone();
        if options.if_latest.is_some() && attributes.len() < limits::CONTEXT {
            attributes.insert(CHECK_AND_SET.to_owned(), String::new());
        }
        self.change_secret(self.twin_with(attributes).prepare_for(command, key, VersionSelector::All)?, Some(version))
            .await
    }

    /// The name of the key that a write to a path lacks, if it is a default key: the cluster's, or that of the path's tenant.
    pub async fn missing_default_key(&self, path: &SecretPath) -> Option<Name> {
        let own = Tenant::owning(path.as_str()).map(|tenant| format!("{tenant}/{DEFAULT_KEY}"));
        let named = match self.secret_key(path, None).await {
            Ok(key) if key.view.current.is_none() || key.any_current().is_none() => key.view.name.to_string(),
            // Release 0.2.0 does not name it.
            Err(error) if error.code() == ErrorCode::NotFound => {
                error.details().get(MISSING_KEY).map_or_else(|| DEFAULT_KEY.to_owned(), ToString::to_string)
            }
            Ok(_) | Err(_) => return None,
        };
        Name::new(&named).ok().filter(|_| named == DEFAULT_KEY || Some(&named) == own.as_ref())
    }

    /// The secret at a path, if any, with its labels and rules. It needs state version 3.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn secret_details(&self, path: &SecretPath) -> Result<SecretDetails, Error> {
        self.query_majority("secret", self.prepare(SecretCommand::ShowDetails(path.clone()))?).await
    }

    /// [`Client::secret_details`] according to one node, only to be shown in the reply to a write.
    #[doc(hidden)]
    pub async fn details_after_write(&self, path: &SecretPath) -> Result<SecretDetails, Error> {
        // Under a name of its own, so that every other `show secret` takes a majority.
        let request =
            Prepared { name: "show written secret", ..self.prepare(SecretCommand::ShowDetails(path.clone()))? };
        Ok(self.query_one("secret", request).await?.for_display())
    }

    /// Sets or removes labels at a path, and replaces its rules if any are given. It needs state version 3.
    ///
    /// # Errors
    /// `too_large`, and the [general errors](Client#the-error-table) of a change.
    pub async fn change_secret_metadata(
        &self,
        path: &SecretPath,
        labels: BTreeMap<String, Option<String>>,
        rules: Option<SecretRules>,
    ) -> Result<SecretChange, Error> {
        self.change_secret(self.prepare(SecretCommand::ChangeMetadata { path: path.clone(), labels, rules })?, None)
            .await
    }

    /// [`Client::change_secret_metadata`], on the condition that the path has a secret or metadata already, or that it
    /// has neither. It returns `None` if the condition does not hold, and needs state version 4.
    ///
    /// # Errors
    /// As [`Client::change_secret_metadata`].
    pub async fn change_secret_metadata_if(
        &self,
        exists: bool,
        path: &SecretPath,
        labels: BTreeMap<String, Option<String>>,
        rules: Option<SecretRules>,
    ) -> Result<Option<SecretChange>, Error> {
        let command = SecretCommand::ChangeMetadataIf { exists, path: path.clone(), labels, rules };
        match self.change_secret(self.prepare(command)?, None).await {
            Err(error) if is_conflict(&error) => Ok(None),
            changed => changed.map(Some),
        }
    }

    /// Reads a version of a secret, by default the current one. One that is past its grace period takes the right `read old secret`.
    ///
    /// # Errors
    /// `not_found`, `permission_denied`, `approval_needed` as in [`crate::encryption`], and the
    /// [general errors](Client#the-error-table).
    pub async fn get_secret(&self, path: &SecretPath, version: Option<u32>) -> Result<Secret, Error> {
        let (id, body, ()) =
            self.open_secret(path, version, SecretCommand::Fetch { path: path.clone(), version }).await?;
        Ok(Secret { value: body.plaintext()?, version: id.version })
    }

    /// [`Client::get_secret`] for the current version and [`Client::secret_details`], with one request fewer. The
    /// details come from one node. It needs state version 3.
    ///
    /// # Errors
    /// As [`Client::get_secret`] and [`Client::secret_details`].
    pub async fn get_secret_with_details(&self, path: &SecretPath) -> Result<(Secret, SecretDetails), Error> {
        let (id, body, mut details): (_, _, SecretDetails) =
            self.open_secret(path, None, SecretCommand::FetchWithDetails(path.clone())).await?;
        // The holders have just confirmed that this version is current.
        let is_shown = |record: &SecretRecord| {
            record.current == id.version && record.latest >= id.version && record.versions.contains_key(&id.version)
        };
        if !details.record.as_ref().is_some_and(is_shown) {
            details = Box::pin(self.secret_details(path)).await?;
        }
        Ok((Secret { value: body.plaintext()?, version: id.version }, details))
    }

    /// A secret's versions and shares.
    ///
    /// # Errors
    /// `not_found`, and the [general errors](Client#the-error-table) of a read.
    pub async fn show_secret(&self, path: &SecretPath) -> Result<SecretView, Error> {
        self.query_majority("secret", self.prepare(SecretCommand::Show(path.clone()))?).await
    }

    /// A page of the secrets that this client may see and whose paths start with `prefix`, according to one node.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn list_secrets(&self, prefix: &str, after: Option<&SecretPath>) -> Result<SecretPage, Error> {
        let after = after.map(SecretPath::to_string).unwrap_or_default();
        let command = SecretCommand::List { prefix: prefix.to_owned(), after: after.clone() };
        let page: SecretPage = self.query_list("list of secrets", self.prepare(command)?).await?;
        page_end(&after, page.next.as_ref().map(SecretPath::to_string).unwrap_or_default())?;
        Ok(page)
    }

    /// A page of the entries of a folder that this client may see, according to one node. `folder` is empty or ends with a slash.
    #[doc(hidden)]
    pub async fn list_secret_folder(&self, folder: &str, after: &str) -> Result<FolderPage, Error> {
        let command = SecretCommand::ListFolder { prefix: folder.to_owned(), after: after.to_owned() };
        let page = match self.query_list("list of secrets", self.prepare(command)?).await {
            Err(error) if error.code() == ErrorCode::InvalidArgument => self.folder_from_secrets(folder, after).await?,
            page => page?,
        };
        if page.has_more && page.entries.last().is_none_or(|last| last.as_str() <= after) {
            return Err(Error::new(
                ErrorCode::VerificationFailed,
                "a node returned a page that does not advance the list",
            ));
        }
        Ok(page)
    }

    /// Below state version 5 a node lists only whole secrets, so each subfolder may cost a page of them.
    async fn folder_from_secrets(&self, folder: &str, after: &str) -> Result<FolderPage, Error> {
        let command = SecretCommand::List { prefix: folder.to_owned(), after: end_of(after) };
        let page: SecretPage = self.query_list("list of secrets", self.prepare(command)?).await?;
        let mut entries =
            Vec::from_iter(page.secrets.iter().map(|one| entry_of(folder, one.record.path.as_str()).to_owned()));
        entries.dedup();
        Ok(FolderPage { entries, has_more: page.next.is_some() })
    }

    /// Makes a kept version current again, without reading it.
    ///
    /// # Errors
    /// `not_found`, `already_exists` if it is current, and the [general errors](Client#the-error-table) of a change.
    pub async fn roll_back_secret(
        &self,
        path: &SecretPath,
        version: u32,
        grace: Duration,
    ) -> Result<SecretChange, Error> {
        let command = SecretCommand::Rollback { path: path.clone(), version, grace_ms: millis(grace) };
        self.change_secret(self.prepare(command)?, Some(version)).await
    }

    /// Deletes a secret, or one version that is not current. Its ciphertext stays in the history, but holders refuse to
    /// decrypt it.
    ///
    /// # Errors
    /// `not_found`, and the [general errors](Client#the-error-table) of a change.
    pub async fn delete_secret(&self, path: &SecretPath, version: Option<u32>) -> Result<SecretChange, Error> {
        self.change_secret(self.prepare(SecretCommand::Delete { path: path.clone(), version })?, version).await
    }

    /// Disables, enables or destroys versions of a secret, also the current one. It takes the right to delete it.
    ///
    /// # Errors
    /// `not_found` without the secret, and the [general errors](Client#the-error-table) of a change.
    pub async fn set_secret_availability(
        &self,
        path: &SecretPath,
        versions: BTreeSet<u32>,
        to: Availability,
    ) -> Result<SecretChange, Error> {
        self.change_secret(self.prepare(SecretCommand::SetAvailability { path: path.clone(), versions, to })?, None)
            .await
    }

    /// Lets another client read a secret until a time, milliseconds since 1970. The caller needs no right to read it.
    ///
    /// # Errors
    /// `not_found`, `invalid_argument` for a time in the past or over 366 days ahead, and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn share_secret(&self, path: &SecretPath, client: &Name, until_ms: u64) -> Result<SecretChange, Error> {
        let command = SecretCommand::Share { path: path.clone(), client: client.clone(), until_ms };
        self.change_secret(self.prepare(command)?, None).await
    }

    /// Ends another client's shared access to a secret early.
    ///
    /// # Errors
    /// `not_found`, and the [general errors](Client#the-error-table) of a change.
    pub async fn unshare_secret(&self, path: &SecretPath, client: &Name) -> Result<SecretChange, Error> {
        self.change_secret(self.prepare(SecretCommand::Unshare { path: path.clone(), client: client.clone() })?, None)
            .await
    }

    /// Moves one version of a secret to the active version of `to`, by default of the secret's key. Its number and value stay. That
    /// takes the rights to read and to write it.
    ///
    /// # Errors
    /// As [`Client::get_secret`] and [`Client::put_secret`].
    pub async fn rewrap_secret(
        &self,
        path: &SecretPath,
        version: u32,
        to: Option<&Name>,
    ) -> Result<SecretChange, Error> {
        let key = Trust::certified_id(&self.secret_key(path, to).await?)?;
        let fetch = SecretCommand::Fetch { path: path.clone(), version: Some(version) };
        let (secret, body, ()) = self.open_secret(path, Some(version), fetch).await?;
        let header = self.seal(key, &secret, &body).await?.header;
        self.change_secret(
            self.prepare_for(
                SecretCommand::Rewrap { secret, header, chose_key: to.is_some() },
                key,
                VersionSelector::All,
            )?,
            Some(version),
        )
        .await
    }

    /// The key that a write to this path would use, with its current version only. It takes the right to write there, and no other.
    ///
    /// # Errors
    /// `not_found`, `wrong_state` for a key with another purpose, and the [general errors](Client#the-error-table) of a
    /// read.
    pub async fn secret_key(&self, path: &SecretPath, key: Option<&Name>) -> Result<VerifiedKey, Error> {
        Ok(self.next_secret(path, key).await?.1)
    }

    async fn next_secret(&self, path: &SecretPath, key: Option<&Name>) -> Result<(SecretId, VerifiedKey), Error> {
        let request = self.prepare(SecretCommand::Prepare { path: path.clone(), key: key.cloned() })?;
        let check = |answer: &[u8]| self.check_next(path, key, read(NEXT, answer)?);
        let essence = |reply: &v1::QueryReply| check(&reply.answer).map(|_| reply.answer.clone());
        let (id, key) = check(&self.read_majority(NEXT, Query::of, request, essence).await?.answer)?;
        self.trust().note_current(&key);
        Operation::Encrypt.check_key(&key.view.id, &key.view.name)?;
        Ok((id, key))
    }

    async fn next_secret_by_one_node(
        &self,
        path: &SecretPath,
        key: Option<&Name>,
    ) -> Result<(SecretId, VerifiedKey), Error> {
        let request = self.prepare(SecretCommand::Prepare { path: path.clone(), key: key.cloned() })?;
        let check = |reply: v1::QueryReply| self.check_next(path, key, read(NEXT, &reply.answer)?);
        Ok(self.read_one(Query::of, request, check).await?.for_check())
    }

    fn check_next(
        &self,
        path: &SecretPath,
        key: Option<&Name>,
        next: NextSecret,
    ) -> Result<(SecretId, VerifiedKey), Refusal> {
        if next.id.path != *path || key.is_some_and(|key| *key != next.key.name) {
            return Err(bad("answered for another secret or key"));
        }
        // In a strict cluster, a majority confirms the whole answer.
        let key = self.trust().check_key_on(Basis::Signatures, next.key, 0, 0)?;
        key.view.current.map_or(Ok(()), |version| key.demand(version))?;
        Ok((next.id, key))
    }

    async fn seal(&self, key: KeyId, secret: &SecretId, body: &Unwrapped) -> Result<Ciphertext, Error> {
        let item = body.item(EncryptionContext::new(), 0);
        let evaluated = self.evaluate((key, None), Operation::SealSecret(secret.clone()), vec![item]).await?;
        Ok(body.wrap_seed(evaluated.key_version(), 0, evaluated.only()?))
    }

    /// The ciphertext comes from a single node. If the holders or its commitment contradict that, a majority is asked.
    /// `M` is what follows the ciphertext in the answer to `fetch`.
    async fn open_secret<M: Wire>(
        &self,
        path: &SecretPath,
        version: Option<u32>,
        fetch: SecretCommand,
    ) -> Result<(SecretId, Unwrapped, M), Error> {
        let question = (encode(&Command::from(fetch.clone())), self.context().clone());
        let parse = |answer: &[u8]| {
            let (sealed, more): (SealedSecret, M) = read("secret", answer)?;
            let is_asked = sealed.id.path == *path && version.is_none_or(|version| version == sealed.id.version);
            if is_asked { Ok((sealed, more)) } else { Err(bad("answers with another secret")) }
        };
        let check = |reply: v1::QueryReply| parse(&reply.answer).map(|_| reply);
        let query =
            Box::pin(async { Ok(self.read_one(Query::of, self.prepare(fetch.clone())?, check).await?.for_check()) });
        let (Fetched::New(v1::QueryReply { mut answer, .. }) | Fetched::Reused(mut answer)) =
            self.shared_queries().get(&question, self.deadline() / 10, query).await?;
        let mut retries = Retries::default();
        let mut source = Source::OneNode;
        loop {
            let (sealed, more) = parse(&answer)?;
            let error = match self.unwrap_secret(sealed, version.is_none()).await {
                Ok((id, body)) => return Ok((id, body, more)),
                Err(error) => error,
            };
            self.shared_queries().forget(&question);
            let has_conflict = is_conflict(&error);
            retries.after_read(error.clone(), source).await?;
            let request = self.prepare(fetch.clone())?;
            let confirmed = self.read_majority("secret", Query::of, request, |reply| Ok(reply.answer.clone())).await?;
            if !has_conflict && confirmed.answer == answer {
                return Err(error);
            }
            answer = confirmed.answer;
            source = Source::Majority;
        }
    }

    async fn unwrap_secret(&self, sealed: SealedSecret, as_current: bool) -> Result<(SecretId, Unwrapped), Error> {
        let header = sealed.ciphertext.header;
        let operation = Operation::ReadSecret { secret: sealed.id.clone(), as_current };
        let item = header.item(EncryptionContext::new());
        let evaluated =
            self.evaluate_for((header.key, Some(header.version)), operation, vec![item], &[&sealed.ciphertext]).await?;
        Ok((sealed.id, sealed.ciphertext.unwrap_seed(evaluated.only()?)?))
    }

    async fn change_secret(&self, prepared: Prepared, version: Option<u32>) -> Result<SecretChange, Error> {
        let request_id = prepared.id;
        Ok(SecretChange { version, request_id, enforcement: self.commit(prepared, None, None).await?.enforcement })
    }
}

/// Whether an error may be due to one node's false answer.
fn may_be_false(error: &Error) -> bool {
    error.code().row().fault == Fault::Caller && error.proposal().is_none()
}

fn is_conflict(error: &Error) -> bool {
    error.code() == ErrorCode::WrongState && error.details().contains_key(CONFLICT) && !error.may_take_effect()
}

/// Who has supplied a secret's ciphertext.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    OneNode,
    Majority,
}

/// Counts the conflicts of one operation.
#[derive(Default)]
struct Retries(u32);

impl Retries {
    /// Waits for a random, growing time after a conflict, and passes any other error on.
    async fn after(&mut self, error: Error) -> Result<(), Error> {
        if is_conflict(&error) { self.pause(error).await } else { Err(error) }
    }

    /// Like [`Self::after`], when a ciphertext did not open. One node's ciphertext may have been false.
    async fn after_read(&mut self, error: Error, source: Source) -> Result<(), Error> {
        match source {
            // A concurrent write can split the voters, if one of them is down.
            _ if error.code() == ErrorCode::NoQuorum => self.pause(error).await,
            Source::OneNode if may_be_false(&error) => Ok(()),
            Source::OneNode | Source::Majority => self.after(error).await,
        }
    }

    /// Waits likewise after any error, or returns it once the retries are used up.
    async fn pause(&mut self, error: Error) -> Result<(), Error> {
        self.0 += 1;
        if self.0 > CONFLICT_RETRIES {
            return Err(error);
        }
        let jitter_ms = rand_core::RngCore::next_u32(&mut OsRng) % (20 * self.0);
        tokio::time::sleep(Duration::from_millis(jitter_ms.into())).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_read_outlasts_repeated_split_votes_but_not_a_majoritys_refusal() {
        let error = |code| Error::new(code, "it did not open");
        let mut retries = Retries::default();
        assert!(retries.after_read(error(ErrorCode::NotFound), Source::OneNode).await.is_ok());
        assert!(retries.after_read(error(ErrorCode::NotFound), Source::Majority).await.is_err());
        for _ in 0..CONFLICT_RETRIES {
            assert!(retries.after_read(error(ErrorCode::NoQuorum), Source::Majority).await.is_ok());
        }
        assert!(retries.after_read(error(ErrorCode::NoQuorum), Source::Majority).await.is_err());
    }
}
