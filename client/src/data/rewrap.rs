//! Moving files and data keys to the newest version of their key, or to another key. Only [`Client::reencrypt_file`] encrypts the
//! data itself again.
//!
//! A move takes the rights to decrypt and to encrypt, and keeps the context and the time lock. What is up to date costs no
//! decryption. The newest version is looked up at most every ten seconds.

use std::sync::Arc;

use age_core::format::Stanza;
use symbolon_protocol::date::rfc3339;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::evaluate::Operation;
use symbolon_protocol::id::{KeyId, KeyVersion, Name};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::state::view::VersionView;

use crate::base::clock::now_ms;
use crate::base::error::Error;
use crate::data::encryption::{EncryptOptions, EncryptionContext};
use crate::data::file::stanza::{check_target, has_x25519, recipients, too_many, wrapped_keys};
use crate::data::file::{Encryptor, Header, Reencryption, STANZAS_TRIED, Unlocked};
use crate::data::wrapped::{DecryptOptions, WrappedKey};
use crate::keys::lifecycle::deletion;
use crate::transport::client::Client;
use crate::trust::VerifiedKey;

/// Selects what to rewrap, and under which key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RewrapOptions {
    /// Rewrap only what is under this key. Files for an `agree` key are found only this way, and each costs a
    /// decryption.
    pub from: Option<Name>,
    /// The target key; by default, each item's own key.
    pub to: Option<Name>,
    /// Refuse any other context.
    pub context: Option<EncryptionContext>,
    /// Only find out what would move.
    pub dry_run: bool,
}

/// A version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Place {
    /// The key.
    pub key: Name,
    /// The version.
    pub version: KeyVersion,
}

/// The old and the new key version of one wrapped key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Move {
    /// The version that it was wrapped under.
    pub from: Place,
    /// The version that it moves to; `None` if it is up to date.
    pub to: Option<Place>,
}

/// The result of rewrapping.
#[derive(Debug)]
#[non_exhaustive]
pub struct Rewrapped<T> {
    /// One move for each wrapped key that was selected; empty if none was.
    pub moves: Vec<Move>,
    /// What to store in place of the old; none if nothing moves, and in a dry run.
    pub replacement: Option<T>,
}

impl RewrapOptions {
    fn selects(&self, wrapped: &WrappedKey) -> bool {
        self.from.as_ref().is_none_or(|from| *from == wrapped.key)
    }
}

/// # Rewrapping
impl Client {
    /// Rewraps a data key.
    ///
    /// # Errors
    /// As [`Client::rewrap`], and `verification_failed` for a context that is not the expected one.
    pub async fn rewrap_data_key(
        &self,
        wrapped: &WrappedKey,
        options: &RewrapOptions,
    ) -> Result<Rewrapped<WrappedKey>, Error> {
        if !options.selects(wrapped) {
            return Ok(Rewrapped { moves: Vec::new(), replacement: None });
        }
        let (mut planned, target) = self.plan_move(wrapped, options).await?;
        check_retained(&planned, &target)?;
        Operation::Encrypt.check_key(&target.view.id, &target.view.name)?;
        let mut replacement = None;
        if let Some(to) = planned.to.as_mut().filter(|_| !options.dry_run) {
            let new = self.wrap(&to.key, &self.unwrap(wrapped).await?.plaintext, &wrapped.options()).await?;
            to.version = new.version();
            replacement = Some(new);
        }
        Ok(Rewrapped { moves: vec![planned], replacement })
    }

    /// Rewraps the key of a file, for [`EncryptedFile::rewrite`](crate::file::EncryptedFile::rewrite). The old header is
    /// authenticated first, and the stanzas of other recipients stay.
    ///
    /// # Errors
    /// As [`Client::rewrap_data_key`]; `invalid_argument` if several keys would be merged into `to`.
    pub async fn rewrap_file(&self, header: &Header, options: &RewrapOptions) -> Result<Rewrapped<Header>, Error> {
        let mut selected = wrapped_keys(header.stanzas())?;
        selected.retain(|(_, wrapped)| options.selects(wrapped));
        let Some((_, first)) = selected.first() else { return self.rewrap_x25519(header, options).await };
        if selected.len() > STANZAS_TRIED {
            return Err(too_many());
        }
        if options.to.is_some() && selected.iter().any(|(_, wrapped)| wrapped.key != first.key) {
            return Err(several_keys());
        }
        let mut moves = Vec::new();
        let mut replacement = None;
        let mut retained = Vec::new();
        for (index, wrapped) in &selected {
            let (mut planned, target) = self.plan_move(wrapped, options).await?;
            retained.push(check_retained(&planned, &target));
            if let Some(to) = planned.to.as_mut().filter(|_| !options.dry_run) {
                let unlocked = self.unlock_wrapped(*index, wrapped).await?;
                let old = replacement.as_ref().unwrap_or(header);
                replacement = Some(self.replace_stanza(old, &unlocked, to, &wrapped.options()).await?);
            }
            moves.push(planned);
        }
        // One stanza is enough to open the file.
        retained.into_iter().reduce(Result::or).transpose()?;
        Ok(Rewrapped { moves, replacement })
    }

    /// Generates a new key for a file, for [`EncryptedFile::reencrypt`](crate::file::EncryptedFile::reencrypt), so that
    /// no old header opens it. A header does not show whether its file key was rewrapped before, so a selected file is
    /// never up to date. Every stanza must open, and moves to the newest version of its key.
    ///
    /// # Errors
    /// As [`Client::rewrap_file`]; `invalid_argument` if the file has a recipient outside the cluster, who would lose access.
    pub async fn reencrypt_file(
        &self,
        header: &Header,
        options: &RewrapOptions,
    ) -> Result<Rewrapped<Reencryption>, Error> {
        let (mut moves, old) = self.plan_reencryption(header, options).await?;
        if !moves.is_empty() && moves.len() < recipients(header.stanzas()) {
            let message = "it has other recipients, who could not open it under a new file key";
            return Err(Error::new(ErrorCode::InvalidArgument, message)
                .with_hint("decrypt it, and encrypt it anew to all of them"));
        }
        let file_key = Encryptor::random_key();
        let mut stanzas = Vec::new();
        let mut replacement = None;
        if let Some(old) = old.filter(|_| !options.dry_run) {
            header.verify(&old.file_key)?;
            let mut version = old.version;
            for (planned, bound) in &mut moves {
                let to = planned.to.get_or_insert_with(|| planned.from.clone());
                let (stanza, used) = self.make_stanza(&to.key, &file_key, bound).await?;
                to.version = used;
                version = used;
                stanzas.push(stanza);
            }
            replacement = Some(Reencryption { old, new: Encryptor::new(stanzas, file_key, version)? });
        }
        let due = |(Move { from, to }, _): (Move, _)| Move { to: to.or_else(|| Some(from.clone())), from };
        Ok(Rewrapped { moves: moves.into_iter().map(due).collect(), replacement })
    }

    /// The move of each stanza with what it is bound to, and the file key unless a dry run can do without it.
    async fn plan_reencryption(
        &self,
        header: &Header,
        options: &RewrapOptions,
    ) -> Result<(Vec<(Move, EncryptOptions)>, Option<Unlocked>), Error> {
        let all = wrapped_keys(header.stanzas())?;
        let Some((_, first)) = all.iter().find(|(_, wrapped)| options.selects(wrapped)) else {
            let (planned, old) = self.plan_x25519(header, options).await?.unzip();
            return Ok((Vec::from_iter(planned.map(|planned| (planned, EncryptOptions::default()))), old));
        };
        if all.len() > STANZAS_TRIED {
            return Err(too_many());
        }
        let mut moves = Vec::new();
        let own_key = RewrapOptions { dry_run: options.dry_run, ..RewrapOptions::default() };
        let mut old = None;
        for (index, wrapped) in &all {
            if options.to.is_some() && options.selects(wrapped) && wrapped.key != first.key {
                return Err(several_keys());
            }
            let (planned, _) =
                self.plan_move(wrapped, if options.selects(wrapped) { options } else { &own_key }).await?;
            moves.push((planned, wrapped.options()));
            // Otherwise another cluster's stanza would be lost, or one under a revoked version revived.
            if options.dry_run {
                self.check_opens(wrapped).await?;
            } else {
                header.verify(&old.insert(self.unlock_wrapped(*index, wrapped).await?).file_key)?;
            }
        }
        Ok((moves, old))
    }

    async fn rewrap_x25519(&self, header: &Header, options: &RewrapOptions) -> Result<Rewrapped<Header>, Error> {
        let mut result = Rewrapped { moves: Vec::new(), replacement: None };
        let Some((mut planned, unlocked)) = self.plan_x25519(header, options).await? else { return Ok(result) };
        if let Some(to) = planned.to.as_mut().filter(|_| !options.dry_run) {
            result.replacement = Some(self.replace_stanza(header, &unlocked, to, &EncryptOptions::default()).await?);
        }
        result.moves.push(planned);
        Ok(result)
    }

    /// None unless the options name an `agree` key that opens the file.
    async fn plan_x25519(&self, header: &Header, options: &RewrapOptions) -> Result<Option<(Move, Unlocked)>, Error> {
        let Some(name) = options.from.as_ref().filter(|_| has_x25519(header.stanzas())) else { return Ok(None) };
        let key = self.look_up(name).await?;
        if key.purpose() != KeyPurpose::Agree {
            return Ok(None);
        }
        check_target(&key, &EncryptOptions::default().with_context(options.context.clone().unwrap_or_default()))?;
        let Some(unlocked) = self.unlock_x25519(header.stanzas(), name).await? else { return Ok(None) };
        let target = self.look_up(options.to.as_ref().unwrap_or(name)).await?;
        let from = Place { key: name.clone(), version: unlocked.version };
        let planned = plan(from, unlocked.key_id, &target, &EncryptOptions::default())?;
        check_retained(&planned, &target)?;
        Ok(Some((planned, unlocked)))
    }

    async fn plan_move(
        &self,
        wrapped: &WrappedKey,
        options: &RewrapOptions,
    ) -> Result<(Move, Arc<VerifiedKey>), Error> {
        if let Some(context) = &options.context {
            wrapped.check(&DecryptOptions::default().with_context(context.clone()))?;
        }
        let target = self.look_up(options.to.as_ref().unwrap_or(&wrapped.key)).await?;
        let id = wrapped.ciphertext.header.key;
        if target.view.name == wrapped.key && (target.view.id != id || target.view.version(wrapped.version()).is_none())
        {
            // The cached view may be older than the ciphertext.
            let fresh = self.show_key(&wrapped.key).await?;
            if fresh.view.id != id || fresh.view.version(wrapped.version()).is_none() {
                let message = format!("it is under no version of this cluster's key `{}`", wrapped.key);
                let hint = "check the profile; otherwise its key version was lost in a restore, or it was altered";
                return Err(Error::new(ErrorCode::NotFound, message).with_hint(hint));
            }
        }
        let from = Place { key: wrapped.key.clone(), version: wrapped.version() };
        let planned = plan(from, id, &target, &wrapped.options())?;
        if options.dry_run && planned.to.is_some() {
            self.check_opens(wrapped).await?;
        }
        Ok((planned, target))
    }

    /// What a dry run can tell without decrypting.
    async fn check_opens(&self, wrapped: &WrappedKey) -> Result<(), Error> {
        let key = self.look_up(&wrapped.key).await?;
        let lock_ms = wrapped.ciphertext.header.not_before_ms;
        if lock_ms > now_ms() {
            return Err(Error::new(ErrorCode::WrongState, format!("it is locked until {}", rfc3339(lock_ms))));
        }
        match key.view.version(wrapped.version()) {
            Some(version) if !matches!(version.state, KeyState::Active | KeyState::Rotated | KeyState::Expired) => {
                Err(unusable(&key, version))
            }
            _ => Ok(()),
        }
    }

    /// Notes in `to` the version that was really used.
    async fn replace_stanza(
        &self,
        header: &Header,
        unlocked: &Unlocked,
        to: &mut Place,
        options: &EncryptOptions,
    ) -> Result<Header, Error> {
        header.verify(&unlocked.file_key)?;
        let (stanza, version) = self.make_stanza(&to.key, &unlocked.file_key, options).await?;
        to.version = version;
        let copy = |old: &Stanza| Stanza { tag: old.tag.clone(), args: old.args.clone(), body: old.body.clone() };
        let mut stanzas: Vec<Stanza> = header.stanzas().iter().map(copy).collect();
        stanzas.splice(unlocked.index..=unlocked.index, [stanza]);
        Header::new(stanzas, &unlocked.file_key)
    }
}

fn several_keys() -> Error {
    Error::new(ErrorCode::InvalidArgument, "the file is encrypted under several keys")
        .with_hint("select the one to replace with --key")
}

fn plan(from: Place, id: KeyId, target: &VerifiedKey, options: &EncryptOptions) -> Result<Move, Error> {
    check_target(target, options)?;
    let key = target.view.name.clone();
    let Some(version) = target.view.current else {
        return Err(Error::new(ErrorCode::WrongState, format!("key `{key}` has no current version")));
    };
    let is_current = target.view.id == id && from.version >= version;
    Ok(Move { from, to: (!is_current).then_some(Place { key, version }) })
}

/// Refuses to leave data under a latest version that is withdrawn or awaits destruction: "up to date" would suggest that it
/// is safe.
fn check_retained(planned: &Move, target: &VerifiedKey) -> Result<(), Error> {
    let key = &target.view;
    let name = &target.view.name;
    let Some(version) = key.version(planned.from.version).filter(|_| planned.to.is_none()) else { return Ok(()) };
    let VersionView { number, state, .. } = *version;
    match state {
        KeyState::Active | KeyState::Pending => Ok(()),
        KeyState::Suspended | KeyState::Rotated | KeyState::Expired => {
            deletion::check_resumable(key)?;
            let mut steps = [None, Some(number)].into_iter().flat_map(|only| deletion::scheduled_steps(key, only));
            let Some(step) = steps.next() else { return Ok(()) };
            let at = rfc3339(step.at_ms);
            let message =
                format!("version {number} of key `{name}` is {state}, and a destruction is scheduled for {at}");
            let hint = format!("cancel that first with `symbolon key schedule {name} --cancel {}`", step.number);
            Err(Error::new(ErrorCode::WrongState, message).with_hint(hint))
        }
        KeyState::Revoked | KeyState::Destroying | KeyState::Destroyed | KeyState::Failed => {
            Err(unusable(target, version))
        }
    }
}

fn unusable(key: &VerifiedKey, version: &VersionView) -> Error {
    let name = &key.view.name;
    let number = version.number;
    let state = version.state;
    let hint = match state {
        KeyState::Suspended => format!("resume the key first with `symbolon key resume {name}`"),
        KeyState::Revoked => format!(
            "run `symbolon key reopen {name} --version {number}`; if there is no later version, also rotate the key or use --to"
        ),
        _ if deletion::is_pending(version, key.time_ms) => format!(
            "run `symbolon key undelete {name} --version {number}` first, without --version if the whole key was deleted"
        ),
        _ => "only a restore from a backup can bring the version back".to_owned(),
    };
    Error::new(ErrorCode::WrongState, format!("version {number} of key `{name}` is {state}")).with_hint(hint)
}
