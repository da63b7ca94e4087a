//! Moves an existing private key into the cluster (`docs/import.md`). Unlike a generated key, it was once whole.
//!
//! ```no_run
//! use symbolon_client::import::PrivateKey;
//! use symbolon_client::{Client, CreateOptions, Name, NewKey, PlanOptions};
//!
//! # async fn example(client: &Client, passphrase: Vec<u8>) -> Result<(), Box<dyn std::error::Error>> {
//! let private = PrivateKey::parse(&std::fs::read("ca.key")?, || Ok(passphrase.into()))?;
//! let name = Name::new("ca")?;
//! let key = NewKey::new(client.plan(&name, &PlanOptions::default()).await?);
//! let imported = client.import_key(&name, &private, key, CreateOptions::default()).await?;
//! assert!(private.public_key().verifies(&imported.message, &imported.signature));
//! # Ok(())
//! # }
//! ```

mod private_key;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use rand_core::OsRng;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::generate::Ceremony;
use symbolon_protocol::id::{Digest, Epoch, KeyId, KeyVersion, Name, NodeId, Threshold};
use symbolon_protocol::identity::tagged_hash;
use symbolon_protocol::internal::import::{ImportRecord, Offer, PROOF_ATTRIBUTE, proof_message};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::payload;
use symbolon_protocol::request::{Action, Command, ImportCommand, MessageDigest, Suite, VersionSelector};
use symbolon_protocol::state::degraded;
use symbolon_protocol::state::proposals::ProposalState;
use symbolon_protocol::state::records::Trigger;
use symbolon_protocol::state::view::VersionView;
use symbolon_protocol::wire::encode;
use tokio::time::{sleep, timeout};

pub use self::private_key::{Passphrase, PrivateKey};
use crate::client::Client;
use crate::error::{Error, waits};
use crate::keys::{CreateOptions, NewKey};
use crate::trust::{VerifiedKey, bad};
use crate::{KeyOrigin, Proposal};

/// The version that an import creates.
const VERSION: KeyVersion = KeyVersion::FIRST;
/// The pause before a step is repeated.
const PAUSE: Duration = Duration::from_millis(200);
/// How long an import waits for its first refresh. The cluster completes that by itself.
const REFRESH_PATIENCE: Duration = Duration::from_secs(10);

/// A key that was imported.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Imported {
    /// The key. Its first version is certified.
    pub key: VerifiedKey,
    /// False if an earlier call had imported it already.
    pub is_new: bool,
    /// Whether the shares that this client dealt have been replaced.
    pub is_refreshed: bool,
    /// A message that names the cluster and the key.
    pub message: Vec<u8>,
    /// The cluster's signature of it, which was verified under the old public key.
    pub signature: Vec<u8>,
}

/// What an import asks for. A share is dealt only after every holder has signed the same.
struct Terms<'a> {
    private: &'a PrivateKey,
    /// A hash of the public key and of the options that do not vary between repetitions.
    token: Digest,
    holders: BTreeSet<NodeId>,
    threshold: Threshold,
}

impl Terms<'_> {
    fn has_holders(&self, roster: &[NodeId]) -> bool {
        roster.len() == self.holders.len() && self.holders.iter().all(|holder| roster.contains(holder))
    }

    fn accepts(&self, ceremony: &Ceremony, record: &ImportRecord, (name, id): (&Name, KeyId)) -> bool {
        (&ceremony.name, ceremony.key, ceremony.version, ceremony.threshold) == (name, id, VERSION, self.threshold)
            && self.has_holders(&ceremony.roster)
            && (record.token, &record.public_key) == (self.token, self.private.public_key())
    }
}

impl Client {
    /// Splits a private key among the holders of a new key, has the shares refreshed, and proves the import with a signature. It needs
    /// the cluster setting `key-import`, and the rights `import key` and `create key`.
    ///
    /// After an error, such as `approval_needed`, the same call resumes. The expiry of the first call then stands.
    ///
    /// # Errors
    /// As [`Client::create_key_with`].
    pub async fn import_key(
        &self,
        name: &Name,
        private: &PrivateKey,
        key: NewKey,
        options: CreateOptions,
    ) -> Result<Imported, Error> {
        let started = Instant::now();
        let client = if options.allow_degraded { self.for_generation(&key.plan, None).await? } else { self.twin() };
        let (terms, command) = client.import_terms(name, private, key, options)?;
        let (id, is_new) = match self.find_import(name, &terms).await? {
            Some(found) => found,
            None => (client.begin_import(name, &terms, command).await?, true),
        };
        let finish = async {
            if is_new {
                self.deal_until_done((name, id), &terms, started).await?;
            }
            let key = self.await_certified(name, (id, VERSION), None, (None, started)).await?;
            let refreshed = timeout(REFRESH_PATIENCE, self.await_first_refresh(name, id)).await.ok();
            let (message, signature) = self.prove_import(name, id, private).await.map_err(|error| {
                let message = format!("key `{name}` is imported, but did not sign the proof: {}", error.message());
                error.with_message(message)
            })?;
            Ok(Imported {
                is_refreshed: refreshed.is_some(),
                key: refreshed.unwrap_or(key),
                is_new,
                message,
                signature,
            })
        };
        finish.await.map_err(|error: Error| {
            let first = if error.has_own_hint() { error.hint() } else { "remove the cause" };
            let hint = format!("{first}; keep the key file, and repeat the import");
            error.with_hint(hint)
        })
    }

    /// Gives up an import that waits for its shares, which frees the key's name. It needs the right `import key`.
    ///
    /// # Errors
    /// `wrong_state` if none waits, and what the table has for ordered requests.
    pub async fn cancel_import(&self, name: &Name) -> Result<(), Error> {
        let id = self.peek_key(name).await?.view.id;
        let request = self.prepare_for(ImportCommand::Cancel(VERSION), id, VersionSelector::All)?;
        self.order(request, Some(id), None).await.map(drop)
    }

    fn import_terms<'a>(
        &self,
        name: &Name,
        private: &'a PrivateKey,
        NewKey { plan, tags, expires_ms, policy, ceremony }: NewKey,
        CreateOptions { deletion: rules, no_backup, post_quantum, parent, .. }: CreateOptions,
    ) -> Result<(Terms<'a>, ImportCommand), Error> {
        if post_quantum || parent.is_some() {
            return Err(Error::new(
                ErrorCode::InvalidArgument,
                "an imported key is not post-quantum, and has no parent",
            ));
        }
        let (public_key, threshold, mut attributes) =
            (private.public_key().clone(), plan.threshold, self.context().clone());
        let absent = degraded::declared(&attributes)?.unwrap_or_default();
        attributes.remove(degraded::ABSENT);
        let options = [
            encode(&public_key),
            encode(&(threshold, expires_ms.is_some())),
            encode(&tags),
            encode(&policy),
            encode(&(rules, no_backup)),
            encode(&attributes),
        ];
        let token = tagged_hash("symbolon/import/token/v1", &options.concat());
        let holders = plan.roster.iter().copied().filter(|node| !absent.contains(node)).collect();
        let action =
            Action::CreateKey { name: name.clone(), suite: Suite::Ed25519, plan, tags, expires_ms, policy, ceremony };
        Ok((
            Terms { private, token, holders, threshold },
            ImportCommand::Begin { public_key, token, rules, no_backup, action },
        ))
    }

    /// The id of an earlier import with these terms, and whether it still waits for shares.
    async fn find_import(&self, name: &Name, terms: &Terms<'_>) -> Result<Option<(KeyId, bool)>, Error> {
        let view = match self.peek_key(name).await {
            Ok(key) if key.view.id.origin() == KeyOrigin::Imported => key.view,
            Err(error) if error.code() != ErrorCode::NotFound => return Err(error),
            Ok(_) | Err(_) => return Ok(None),
        };
        let Some(version) = view.version(VERSION) else { return Ok(None) };
        let is_waiting = waits_for_shares(version);
        let can_resume = match version.state {
            _ if is_waiting => terms.has_holders(&version.roster),
            state => matches!(state, KeyState::Pending | KeyState::Active),
        };
        let request = self.prepare_for(ImportCommand::Show(VERSION), view.id, VersionSelector::All)?;
        let is_same = can_resume && self.query_any::<Option<Digest>>("import", request).await? == Some(terms.token);
        Ok(is_same.then_some((view.id, is_waiting)))
    }

    async fn begin_import(&self, name: &Name, terms: &Terms<'_>, command: ImportCommand) -> Result<KeyId, Error> {
        let is_same = |Proposal { body, view, .. }: &Proposal<Command>| {
            let Command::Import(ImportCommand::Begin { token, action, .. }) = &body.action else { return false };
            let Action::CreateKey { name: named, plan, .. } = action else { return false };
            let absent = degraded::declared(&body.context).ok().flatten().unwrap_or_default();
            let roster = Vec::from_iter(plan.roster.iter().copied().filter(|node| !absent.contains(node)));
            (view.state, body.client, named, *token) == (ProposalState::Waiting, self.identity(), name, terms.token)
                && terms.has_holders(&roster)
        };
        let repeat = |error: Error| match error.proposal() {
            Some(digest) => error.with_hint(format!(
                "approvers run `symbolon approval approve {digest}`; repeat the import within a day after that"
            )),
            None if error.code() == ErrorCode::AlreadyExists => error.with_hint(format!(
                "nothing was changed: `symbolon key show {name}` shows that key's origin, public key and rules"
            )),
            None => crate::degraded::suggest(error),
        };
        if let Some(waiting) = self.all_proposals().await?.into_iter().find(is_same) {
            return Err(repeat(waits(waiting.digest).into()));
        }
        let request = self.prepare_as(payload::RAW, command, None, VersionSelector::Active, Vec::new())?;
        let id = request.new_key.ok_or_else(|| Error::new(ErrorCode::Internal, "the request creates no key"))?;
        self.order(request, Some(id), None).await.map_err(repeat)?;
        self.key_cache().remove(name);
        Ok(id)
    }

    async fn deal_until_done(&self, key: (&Name, KeyId), terms: &Terms<'_>, started: Instant) -> Result<(), Error> {
        loop {
            let Err(error) = self.deal(key, terms).await else { return Ok(()) };
            // The last vote may have counted although its reply was lost.
            let is_over = |seen: VerifiedKey| seen.view.version(VERSION).is_some_and(|one| !waits_for_shares(one));
            if self.peek_key(key.0).await.is_ok_and(|seen| seen.view.id == key.1 && is_over(seen)) {
                return Ok(());
            }
            if !(error.is_retryable() || error.code() == ErrorCode::NotFound)
                || started.elapsed() >= self.deadline() / 2
            {
                return Err(error);
            }
            sleep(PAUSE).await;
        }
    }

    /// Collects every holder's offer, and then delivers the shares.
    async fn deal(&self, (name, id): (&Name, KeyId), terms: &Terms<'_>) -> Result<(), Error> {
        let client = self.with_deadline(self.deadline() / 2);
        let request = |command| client.prepare_for(command, id, VersionSelector::All);
        let offer_of = async |holder: NodeId| {
            let member = self.trust().membership().members.get(&holder).cloned();
            let member =
                member.ok_or_else(|| Error::new(ErrorCode::InvalidArgument, format!("node {holder} is no member")))?;
            let offer: Offer =
                client.query_node(&member.name, "offer", request(ImportCommand::Offer(VERSION))?, Vec::new()).await?;
            let is_genuine = offer.ceremony.cluster == self.trust().cluster() && offer.is_signed_by(&member.key);
            if !is_genuine || !terms.accepts(&offer.ceremony, &offer.record, (name, id)) {
                return Err(Error::from(bad(format!("{} offers to hold another import than this one", member.name))));
            }
            Ok((holder, member.name, offer))
        };
        let offers = try_join_all(terms.holders.iter().copied().map(offer_of)).await?;
        if offers.iter().zip(offers.iter().skip(1)).any(|((.., one), (.., next))| one.ceremony != next.ceremony) {
            return Err(bad("the holders disagree on the import").into());
        }
        let deliver = async |(holder, node, offer): (NodeId, Name, Offer)| {
            let delivery = terms.private.0.deal(&offer.ceremony, (holder, &offer.key), &mut OsRng);
            let bytes = encode(&delivery.ok_or_else(|| Error::new(ErrorCode::Internal, "the key cannot be split"))?);
            let command = ImportCommand::Deliver { version: VERSION, attachment: MessageDigest::of(&bytes).digest };
            client.query_node::<()>(&node, "receipt", request(command)?, bytes).await
        };
        join_all(offers.into_iter().map(deliver)).await.into_iter().collect()
    }

    async fn await_first_refresh(&self, name: &Name, id: KeyId) -> VerifiedKey {
        let is_refreshed = |key: &VerifiedKey| {
            let is_later = key.any_certified(VERSION).is_some_and(|certified| certified.core.epoch > Epoch::FIRST);
            key.view.id == id && is_later && key.is_settled(VERSION)
        };
        loop {
            match self.peek_settled(name).await {
                Ok(key) if is_refreshed(&key) => return key,
                Ok(_) | Err(_) => sleep(PAUSE).await,
            }
        }
    }

    async fn prove_import(&self, name: &Name, id: KeyId, private: &PrivateKey) -> Result<(Vec<u8>, Vec<u8>), Error> {
        let message = proof_message(&self.trust().cluster(), &id, VERSION);
        let mut attributes = self.context().clone();
        attributes.insert(PROOF_ATTRIBUTE.to_owned(), String::new());
        let client = self.twin_with(attributes).with_deadline_for(id.suite()).with_signing_version(VERSION);
        self.key_cache().remove(name);
        let signature = client.sign_any(name, vec![message.clone()]).await?.signatures.concat();
        if !private.public_key().verifies(&message, &signature) {
            return Err(Error::new(
                ErrorCode::VerificationFailed,
                format!("key `{name}` signs under another public key"),
            ));
        }
        Ok((message, signature))
    }
}

/// A version that waits for its backup is pending too, and may be in a refresh.
fn waits_for_shares(version: &VersionView) -> bool {
    version.running.as_ref().is_some_and(|running| running.trigger == Trigger::Generate)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::id::{ClusterId, OperationId};
    use symbolon_protocol::identity::Identity;
    use symbolon_protocol::internal::import::WholeKey;
    use symbolon_protocol::suite::KeySuite;

    use super::*;

    #[test]
    fn shares_are_dealt_only_on_the_terms_that_were_asked_for() {
        let [private, other] =
            [5, 6].map(|filler| PrivateKey(WholeKey::new(KeySuite::Ed25519, &[filler; 32]).unwrap()));
        let nodes = |numbers: &[u16]| Vec::from_iter(numbers.iter().filter_map(|number| NodeId::new(*number)));
        let (name, key, token) = (Name::new("ca").unwrap(), KeyId::from_bytes([1; 32]), Digest::from_bytes([2; 32]));
        let [two, three] = [2, 3].map(|threshold| Threshold::new(threshold, 3).unwrap());
        let terms =
            Terms { private: &private, token, holders: nodes(&[1, 2, 3]).into_iter().collect(), threshold: three };
        let ceremony = Ceremony {
            cluster: ClusterId::from_bytes([3; 32]),
            operation: OperationId::from_bytes([4; 32]),
            key,
            name: name.clone(),
            version: VERSION,
            suite: Suite::Ed25519,
            roster: nodes(&[3, 1, 2]),
            holders: nodes(&[3, 1, 2]),
            threshold: three,
            membership: 0,
            epoch: Epoch::FIRST,
            base: None,
        };
        let importer = Identity::from_seed(&[7; 32]).public();
        let record = ImportRecord { importer, public_key: private.public_key().clone(), token };
        assert!(terms.accepts(&ceremony, &record, (&name, key)));
        for changed in [
            Ceremony { threshold: two, ..ceremony.clone() },
            Ceremony { roster: nodes(&[1, 2, 4]), ..ceremony.clone() },
            Ceremony { roster: nodes(&[1, 2, 3, 4]), ..ceremony.clone() },
            Ceremony { key: KeyId::from_bytes([9; 32]), ..ceremony.clone() },
        ] {
            assert!(!terms.accepts(&changed, &record, (&name, key)), "{changed:?}");
        }
        for changed in [
            ImportRecord { token: Digest::from_bytes([9; 32]), ..record.clone() },
            ImportRecord { public_key: other.public_key().clone(), ..record.clone() },
        ] {
            assert!(!terms.accepts(&ceremony, &changed, (&name, key)), "{changed:?}");
        }
    }
}
