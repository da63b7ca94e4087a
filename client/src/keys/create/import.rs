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

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use rand_core::OsRng;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::generate::Ceremony;
use symbolon_protocol::id::{Digest, Epoch, KeyId, KeyVersion, Name, NodeId, Threshold};
use symbolon_protocol::identity::tagged_hash;
use symbolon_protocol::internal::import::{Delivery, ImportRecord, Offer, PROOF_ATTRIBUTE, proof_message};
use symbolon_protocol::kind::KeyOrigin;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::payload;
use symbolon_protocol::request::{Action, Command, ImportCommand, MessageDigest, RosterPlan, VersionSelector};
use symbolon_protocol::state::degraded;
use symbolon_protocol::state::proposals::ProposalState;
use symbolon_protocol::state::records::Trigger;
use symbolon_protocol::state::view::VersionView;
use symbolon_protocol::suite::{KeySuite, RsaSize};
use symbolon_protocol::wire::encode;
use tokio::time::{sleep, timeout};

use crate::access::approvals::Proposal;
use crate::base::error::{Error, waits};
pub use crate::format::private_key::{Passphrase, PrivateKey};
use crate::keys::create::generation::{CreateOptions, NewKey, RotateOptions};
use crate::keys::shares::failures::suggest_degraded;
use crate::transport::call::unconfirmed::Unconfirmed;
use crate::transport::client::Client;
use crate::trust::{Trust, VerifiedKey, bad};

/// A key, and its version that is imported.
type Target = (KeyId, KeyVersion);

/// The pause before a step is repeated.
const PAUSE: Duration = Duration::from_millis(200);
/// How long an import waits for its first refresh. The cluster completes that by itself.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

/// A key that was imported.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Imported {
    /// The key.
    pub key: VerifiedKey,
    /// The version that was imported. It is certified.
    pub version: KeyVersion,
    /// False if an earlier call had imported it already.
    pub is_new: bool,
    /// Whether the shares that this client dealt have been replaced.
    pub is_refreshed: bool,
    /// A message that names the cluster and the key.
    pub message: Vec<u8>,
    /// The cluster's signature of `message`, which was verified under the public key of the imported file.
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

impl<'a> Terms<'a> {
    /// `options` are encoded, and `client` has the attributes of the request.
    fn new(client: &Client, private: &'a PrivateKey, plan: &RosterPlan, options: &[Vec<u8>]) -> Result<Self, Error> {
        let mut attributes = client.context().clone();
        let absent = degraded::declared(&attributes)?.unwrap_or_default();
        attributes.remove(degraded::ABSENT);
        let input = [encode(private.public_key()), encode(&plan.threshold), options.concat(), encode(&attributes)];
        Ok(Self {
            private,
            token: tagged_hash("symbolon/import/token/v1", &input.concat()),
            holders: plan.roster.iter().copied().filter(|node| !absent.contains(node)).collect(),
            threshold: plan.threshold,
        })
    }

    fn has_holders(&self, roster: &[NodeId]) -> bool {
        roster.len() == self.holders.len() && self.holders.iter().all(|holder| roster.contains(holder))
    }

    fn accepts(&self, ceremony: &Ceremony, record: &ImportRecord, (name, (id, version)): (&Name, Target)) -> bool {
        (&ceremony.name, ceremony.key, ceremony.version, ceremony.threshold) == (name, id, version, self.threshold)
            && self.has_holders(&ceremony.roster)
            && (record.token, &record.public_key) == (self.token, self.private.public_key())
    }
}

/// # Importing keys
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
        let client = if options.allow_degraded { self.for_generation(&key.plan, None).await? } else { self.twin() };
        let (terms, command) = client.import_terms(name, private, key, options)?;
        self.run_import(name, &terms, (&client, command, None)).await
    }

    /// Rotates an RSA key that was imported: imports another private key as its next version. It needs the setting
    /// `key-import`, and the rights `import key` and `rotate key`. Like [`Client::import_key`], the same call resumes.
    ///
    /// No barrier confirms that the earlier version has stopped signing. A holder that is cut off stops when its lease ends.
    ///
    /// # Errors
    /// As [`Client::rotate_key_with`]; `already_exists` if the key has had this public key.
    pub async fn import_key_version(
        &self,
        name: &Name,
        private: &PrivateKey,
        plan: RosterPlan,
        options @ RotateOptions { expires_ms, allow_degraded, rsa_size, .. }: RotateOptions,
    ) -> Result<Imported, Error> {
        let key = self.show_key(name).await?;
        refuse_size(rsa_size)?;
        if options.asks_post_quantum() || key.suite() != KeySuite::Rsa || key.suite() != private.public_key().suite() {
            let has = key.suite();
            let given = private.public_key().suite();
            let message = format!("key `{name}` has suite {has}, and the file {given}: only RSA keys rotate by import");
            let first = if has == KeySuite::Rsa { "give an RSA key" } else { "rotate it without a file" };
            let hint = format!("{first}, or import the file under another name");
            return Err(Error::new(ErrorCode::InvalidArgument, message).with_hint(hint));
        }
        let client = if allow_degraded { self.for_generation(&plan, None).await? } else { self.twin() };
        let terms = Terms::new(&client, private, &plan, &[encode(&expires_ms.is_some())])?;
        let public_key = private.public_key().clone();
        let action = Action::RotateKey { plan, expires_ms };
        let command = ImportCommand::Rotate { public_key, token: terms.token, action };
        self.run_import(name, &terms, (&client, command, Some(Trust::certified_id(&key)?))).await
    }

    /// Resumes an import, or has a handle begin it with a command, which may be about an existing key.
    async fn run_import(
        &self,
        name: &Name,
        terms: &Terms<'_>,
        (handle, command, existing): (&Self, ImportCommand, Option<KeyId>),
    ) -> Result<Imported, Error> {
        let started = Instant::now();
        let (target, is_new) = match self.find_import(name, terms, existing.is_some()).await? {
            Some(found) => found,
            None => (handle.begin_import(name, terms, (command, existing)).await?, true),
        };
        let finish = async {
            if is_new {
                self.deal_until_done((name, target), terms, started).await?;
            }
            let key = self.await_certified(name, target, None, (None, started)).await?;
            let refreshed = timeout(REFRESH_TIMEOUT, self.await_first_refresh(name, target)).await.ok();
            let (message, signature) = self.prove_import(name, target, terms.private).await.map_err(|error| {
                let message = format!("key `{name}` is imported, but did not sign the proof: {}", error.message());
                error.with_message(message)
            })?;
            Ok(Imported {
                is_refreshed: refreshed.is_some(),
                key: refreshed.unwrap_or(key),
                version: target.1,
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

    /// Cancels an import that waits for its shares. That frees the name of a new key. It needs the right `import key`.
    ///
    /// # Errors
    /// `wrong_state` if none waits, and the [general errors](Client#the-error-table) of a change.
    pub async fn cancel_import(&self, name: &Name) -> Result<(), Error> {
        let view = self.peek_key(name).await?.view;
        let id = view.id;
        let version = view.latest().map_or(KeyVersion::FIRST, |latest| latest.number);
        let request = self.prepare_for(ImportCommand::Cancel(version), id, VersionSelector::All)?;
        self.commit(request, Some(id), None).await.map(drop)
    }

    fn import_terms<'a>(
        &self,
        name: &Name,
        private: &'a PrivateKey,
        key: NewKey,
        options @ CreateOptions { deletion: rules, no_backup, parent, rsa_size, .. }: CreateOptions,
    ) -> Result<(Terms<'a>, ImportCommand), Error> {
        refuse_size(rsa_size)?;
        if options.asks_post_quantum() || parent.is_some() {
            return Err(Error::new(
                ErrorCode::InvalidArgument,
                "an imported key is not post-quantum, and has no parent",
            ));
        }
        let NewKey { plan, tags, expires_ms, policy, .. } = &key;
        let options = [encode(&expires_ms.is_some()), encode(tags), encode(policy), encode(&(rules, no_backup))];
        let terms = Terms::new(self, private, plan, &options)?;
        let public_key = private.public_key().clone();
        let token = terms.token;
        let action = key.into_action(name);
        Ok((terms, ImportCommand::Begin { public_key, token, rules, no_backup, action }))
    }

    /// An earlier import with these terms, and whether it still waits for shares.
    async fn find_import(
        &self,
        name: &Name,
        terms: &Terms<'_>,
        rotates: bool,
    ) -> Result<Option<(Target, bool)>, Error> {
        let view = match self.peek_key(name).await {
            Ok(key) if key.view.id.origin() == KeyOrigin::Imported => key.view,
            Err(error) if error.code() != ErrorCode::NotFound => return Err(error),
            Ok(_) | Err(_) => return Ok(None),
        };
        let Some(version) = (if rotates { view.latest() } else { view.version(KeyVersion::FIRST) }) else {
            return Ok(None);
        };
        let is_waiting = waits_for_shares(version);
        let can_resume = match version.state {
            _ if is_waiting => terms.has_holders(&version.roster),
            state => matches!(state, KeyState::Pending | KeyState::Active),
        };
        let request = self.prepare_for(ImportCommand::Show(version.number), view.id, VersionSelector::All)?;
        let is_same =
            can_resume && self.query_majority::<Option<Digest>>("import", request).await? == Some(terms.token);
        Ok(is_same.then_some(((view.id, version.number), is_waiting)))
    }

    async fn begin_import(
        &self,
        name: &Name,
        terms: &Terms<'_>,
        (command, existing): (ImportCommand, Option<KeyId>),
    ) -> Result<Target, Error> {
        let is_same = |Proposal { body, view, .. }: &Proposal<Command>| {
            let (token, plan) =
                match &body.action {
                    Command::Import(ImportCommand::Begin {
                        token,
                        action: Action::CreateKey { name: named, plan, .. },
                        ..
                    }) if named == name => (token, plan),
                    Command::Import(ImportCommand::Rotate {
                        token, action: Action::RotateKey { plan, .. }, ..
                    }) if body.key == existing => (token, plan),
                    _ => return false,
                };
            let absent = degraded::declared(&body.context).ok().flatten().unwrap_or_default();
            let roster = Vec::from_iter(plan.roster.iter().copied().filter(|node| !absent.contains(node)));
            (view.state, body.client, *token) == (ProposalState::Waiting, self.identity(), terms.token)
                && terms.has_holders(&roster)
        };
        let repeat = |error: Error| match error.proposal() {
            Some(digest) => error.with_hint(format!(
                "approvers run `symbolon approval approve {digest}`; repeat the import within a day after that"
            )),
            None if error.code() == ErrorCode::AlreadyExists => error.with_hint(format!(
                "nothing was changed: `symbolon key show {name}` shows that key's origin, public key and rules"
            )),
            None => suggest_degraded(error),
        };
        if let Some(waiting) = self.all_proposals().await?.into_iter().find(is_same) {
            self.justify_earlier(waiting.digest).await;
            return Err(repeat(waits(waiting.digest).into()));
        }
        let request = self.prepare_as(payload::RAW, command, existing, VersionSelector::Active, Vec::new())?;
        let id =
            existing.or(request.new_key).ok_or_else(|| Error::new(ErrorCode::Internal, "the request names no key"))?;
        let outcome = self.commit(request, Some(id), None).await.map_err(repeat)?.outcome;
        self.key_cache().remove(name);
        match outcome {
            Outcome::Generating { version, .. } => Ok((id, version)),
            _ => Err(bad("answers with an outcome that is not an import").into()),
        }
    }

    async fn deal_until_done(&self, key: (&Name, Target), terms: &Terms<'_>, started: Instant) -> Result<(), Error> {
        let (name, (id, version)) = key;
        loop {
            let Err(error) = self.deal(key, terms).await else { return Ok(()) };
            // The last vote may have counted although its reply was lost.
            let is_over = |seen: VerifiedKey| seen.view.version(version).is_some_and(|one| !waits_for_shares(one));
            if self.peek_key(name).await.is_ok_and(|seen| seen.view.id == id && is_over(seen)) {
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
    async fn deal(&self, (name, (id, version)): (&Name, Target), terms: &Terms<'_>) -> Result<(), Error> {
        let client = self.with_deadline(self.deadline() / 2);
        let request = |command| client.prepare_for(command, id, VersionSelector::All);
        let offer_of = async |holder: NodeId| {
            let member = self.find_member_by_id(holder).await?;
            let offer = client.query_node(&member.name, "offer", request(ImportCommand::Offer(version))?, Vec::new());
            let offer: Offer = offer.await.map_err(|error| error.at_node(&member.name))?.for_check();
            let is_genuine = offer.ceremony.cluster == self.trust().cluster() && offer.is_signed_by(&member.key);
            if !is_genuine || !terms.accepts(&offer.ceremony, &offer.record, (name, (id, version))) {
                return Err(Error::from(bad(format!(
                    "{} made an invalid offer, or one for a different import",
                    member.name
                ))));
            }
            Ok((holder, member.name, offer))
        };
        let offers = try_join_all(terms.holders.iter().copied().map(offer_of)).await?;
        if offers.iter().zip(offers.iter().skip(1)).any(|((.., one), (.., next))| one.ceremony != next.ceremony) {
            return Err(bad("the holders disagree on the import").into());
        }
        let keys = Vec::from_iter(offers.iter().map(|(holder, _, offer)| (*holder, &offer.key)));
        let deliveries =
            offers.first().and_then(|(.., offer)| terms.private.0.deal(&offer.ceremony, &keys, &mut OsRng));
        let deliveries = deliveries.ok_or_else(|| Error::new(ErrorCode::Internal, "the key cannot be split"))?;
        let deliver = async |((_, node, _), delivery): ((NodeId, Name, Offer), Delivery)| {
            let bytes = encode(&delivery);
            let command = ImportCommand::Deliver { version, attachment: MessageDigest::of(&bytes).digest };
            client
                .query_node::<()>(&node, "receipt", request(command)?, bytes)
                .await
                .map(Unconfirmed::for_check)
                .map_err(|error| error.at_node(&node))
        };
        join_all(offers.into_iter().zip(deliveries).map(deliver)).await.into_iter().collect()
    }

    async fn await_first_refresh(&self, name: &Name, (id, version): Target) -> VerifiedKey {
        let is_refreshed = |key: &VerifiedKey| {
            let is_later = key.any_certified(version).is_some_and(|certified| certified.core.epoch > Epoch::FIRST);
            key.view.id == id && is_later && key.is_settled(version)
        };
        loop {
            match self.peek_settled(name).await {
                Ok(key) if is_refreshed(&key) => return key,
                Ok(_) | Err(_) => sleep(PAUSE).await,
            }
        }
    }

    async fn prove_import(
        &self,
        name: &Name,
        (id, version): Target,
        private: &PrivateKey,
    ) -> Result<(Vec<u8>, Vec<u8>), Error> {
        let message = proof_message(&self.trust().cluster(), &id, version);
        let mut attributes = self.context().clone();
        attributes.insert(PROOF_ATTRIBUTE.to_owned(), String::new());
        let client = self.twin_with(attributes).with_deadline_for(id.suite()).with_signing_version(version);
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

fn refuse_size(size: Option<RsaSize>) -> Result<(), Error> {
    size.map_or(Ok(()), |_| Err(Error::new(ErrorCode::InvalidArgument, "an imported key has the size of its file")))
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
    use symbolon_protocol::request::Suite;

    use super::*;

    #[test]
    fn shares_are_dealt_only_on_the_terms_that_were_asked_for() {
        let [private, other] =
            [5, 6].map(|filler| PrivateKey(WholeKey::new(KeySuite::Ed25519, &[filler; 32]).unwrap()));
        let nodes = |numbers: &[u16]| Vec::from_iter(numbers.iter().filter_map(|number| NodeId::new(*number)));
        let name = Name::new("ca").unwrap();
        let key = KeyId::from_bytes([1; 32]);
        let token = Digest::from_bytes([2; 32]);
        let [two, three] = [2, 3].map(|threshold| Threshold::new(threshold, 3).unwrap());
        let terms =
            Terms { private: &private, token, holders: nodes(&[1, 2, 3]).into_iter().collect(), threshold: three };
        let ceremony = Ceremony {
            cluster: ClusterId::from_bytes([3; 32]),
            operation: OperationId::from_bytes([4; 32]),
            key,
            name: name.clone(),
            version: KeyVersion::FIRST,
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
        assert!(terms.accepts(&ceremony, &record, (&name, (key, KeyVersion::FIRST))));
        for changed in [
            Ceremony { threshold: two, ..ceremony.clone() },
            Ceremony { roster: nodes(&[1, 2, 4]), ..ceremony.clone() },
            Ceremony { roster: nodes(&[1, 2, 3, 4]), ..ceremony.clone() },
            Ceremony { key: KeyId::from_bytes([9; 32]), ..ceremony.clone() },
        ] {
            assert!(!terms.accepts(&changed, &record, (&name, (key, KeyVersion::FIRST))), "{changed:?}");
        }
        for changed in [
            ImportRecord { token: Digest::from_bytes([9; 32]), ..record.clone() },
            ImportRecord { public_key: other.public_key().clone(), ..record.clone() },
        ] {
            assert!(!terms.accepts(&ceremony, &changed, (&name, (key, KeyVersion::FIRST))), "{changed:?}");
        }
    }
}
