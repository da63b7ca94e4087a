//! What the scenarios about data share: keys and clients for it, and an archive of results that must stay valid.

use std::collections::BTreeMap;
use std::time::Duration;

use symbolon_protocol::evaluate::{Ciphertext, EncryptionContext, x25519_public_key};
use symbolon_protocol::group::{Ed25519, Group as _};
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, NodeId};
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::request::{
    Action, Command, DataGrant, DataRole, GrantCommand, KeyCommand, KeyPolicy, RosterPlan, SecretPath, Setting,
    SettingsCommand, SignedRequest, Suite, VersionSelector,
};
use symbolon_protocol::state::secrets::DEFAULT_KEY;
use symbolon_protocol::state::view::KeyView;
use symbolon_protocol::wire::{Wire, decode};
use tokio::time::{Instant, sleep};

use super::keys::{is_resharing, numbered_version_on};
use super::world::World;
use crate::level_b::client::{AGAIN, Client, plan};
use crate::level_b::cluster::{TIMEOUT, name};
use crate::level_b::environment::SharedRng;
use crate::level_b::evaluation::checks::{Bug, DECRYPTS, NODES_BLIND, PRF_SEALED, READS_BACK, SAME_OUTPUT};
use crate::level_b::evaluation::{Failure, Library, Route, User};
use crate::level_b::heard::Heard;
use crate::level_b::wiretap::Secrets;

/// How often a resharing is requested before the run fails.
const RESHARE_TRIES: usize = 3;

pub(super) const DERIVE_KEY: &str = "tokens";
const AGREE_KEY: &str = "inbox";
/// The names of an archive's keys, in the order of [`Archive::keys`].
pub(super) const KEY_NAMES: [&str; 3] = [DEFAULT_KEY, DERIVE_KEY, AGREE_KEY];

/// A world whose clients evaluate.
pub(super) type DataWorld = World<Library>;

pub(super) fn path(text: &str) -> Result<SecretPath, String> {
    SecretPath::new(text).map_err(|e| e.to_string())
}

pub(super) fn tenant(name: &str) -> EncryptionContext {
    [("tenant".to_owned(), name.to_owned())].into()
}

impl World {
    /// Starts the wiretap, and then the nodes.
    pub(super) async fn start_for_data(self, bug: Option<Bug>) -> Result<DataWorld, String> {
        self.cluster.trace.wiretap.start();
        let World { cluster, client, chance, .. } = self.start().await?;
        let library = Library::new(SharedRng::new(chance.bytes()), bug);
        Ok(World { cluster, client, chance, key: library })
    }
}

impl DataWorld {
    pub(super) const fn library(&self) -> &Library {
        &self.key
    }

    pub(super) const fn user<'a>(&'a self, client: &'a Client) -> User<'a> {
        User { library: self.library(), client, route: Route::Any }
    }

    pub(super) const fn admin(&self) -> User<'_> {
        self.user(&self.client)
    }

    /// A request of the administrator about a key.
    pub(super) fn about(&self, command: impl Into<Command>, key: KeyId, version: VersionSelector) -> SignedRequest {
        self.client.signed(command.into(), Some(key), version, &[], BTreeMap::new())
    }

    /// Registers a client with roles on a pattern.
    pub(super) async fn add_client(&self, client: &str, roles: &[DataRole], pattern: &str) -> Result<Client, String> {
        let added = self.client.stranger();
        for role in roles {
            let grant = DataGrant { role: *role, pattern: pattern.to_owned() };
            let add = GrantCommand::Add { name: name(client)?, key: added.public(), grant };
            self.client.change_by(self.any_member()?, "add client", || self.client.command(add.clone().into())).await?;
        }
        Ok(added)
    }

    /// Creates a key that all members hold.
    pub(super) async fn create_data_key(
        &self,
        (key, purpose): (&str, KeyPurpose),
        threshold: usize,
        (policy, expires_ms): (KeyPolicy, Option<u64>),
    ) -> Result<KeyId, String> {
        let name = name(key)?;
        let plan = plan(self.cluster.members(), threshold)?;
        let tags = BTreeMap::new();
        let action = Action::CreateKey { name, suite: Suite::Ed25519, plan, tags, expires_ms, policy, ceremony: None };
        let on = self.any_member()?;
        let command = Command::from(KeyCommand::Create { purpose, action });
        let view = self.client.generate(on, key, || self.client.command(command.clone())).await?;
        self.certify(on, &view).await?;
        Ok(view.id)
    }

    pub(super) async fn rotate(&self, key: KeyId, threshold: usize) -> Result<(), String> {
        let on = self.any_member()?;
        let rotate = Action::RotateKey { plan: plan(self.cluster.members(), threshold)?, expires_ms: None };
        let view =
            self.client.generate(on, &key.to_string(), || self.client.request(rotate.clone(), Some(key), &[])).await?;
        self.certify(on, &view).await
    }

    /// Verifies the certificate of the current version, for all clients.
    pub(super) async fn certify(&self, on: NodeId, view: &KeyView) -> Result<(), String> {
        let version = view.current.ok_or("a new key has no current version")?;
        let certificate = self.client.certified_version(on, view, version).await?;
        self.library().certified.borrow_mut().insert((view.id, version), certificate.core);
        Ok(())
    }

    /// Verifies the certificates of a key's versions, up to its current one.
    pub(super) async fn certify_all(&self, key: &str) -> Result<(), String> {
        let certify = async || {
            let on = self.any_member()?;
            let request = self.client.request(Action::ShowKey { name: name(key)? }, None, &[]);
            let shown = self.cluster.served(on, "a key", async |core| core.show_key(&request, Duration::ZERO).await);
            let (_, view) = shown.await?.map_err(|refusal| refusal.to_string())?;
            for version in view.versions.iter().filter(|version| Some(version.number) <= view.current) {
                let certificate = self.client.certified_version(on, &view, version.number).await?;
                self.library().certified.borrow_mut().insert((view.id, version.number), certificate.core);
            }
            Ok(())
        };
        self.cluster.settle().await?;
        eventually(certify).await
    }

    /// Has the administrator commit a command that must not be refused, and returns the digest of its request.
    pub(super) async fn commit(&self, command: impl Into<Command>, key: Option<KeyId>) -> Result<Digest, String> {
        let request = self.client.signed(command.into(), key, VersionSelector::All, &[], BTreeMap::new());
        self.client.change_by(self.chance.pick(&self.cluster.running())?, "a command", || request.clone()).await?;
        Ok(request.digest())
    }

    pub(super) async fn set(&self, setting: Setting, is_enabled: bool) -> Result<(), String> {
        let chosen = [setting].into();
        let none = [].into();
        let (enable, disable) = if is_enabled { (chosen, none) } else { (none, chosen) };
        self.commit(SettingsCommand::Change { enable, disable }, None).await.map(drop)
    }

    /// One node's answer to a read.
    pub(super) async fn query<T: Wire>(
        &self,
        on: NodeId,
        command: impl Into<Command>,
        attachment: &[u8],
    ) -> Result<T, String> {
        let request = self.client.command(command.into());
        let answer = self.cluster.served(on, "a read", async |core| core.query(&request, attachment).await).await?;
        decode(&answer.map_err(|refusal| format!("node {on}: {refusal}"))?).map_err(|e| e.to_string())
    }

    /// Every version of every key.
    pub(super) fn versions(&self) -> Vec<(KeyId, KeyVersion)> {
        self.library().certified.borrow().keys().copied().collect()
    }

    /// Requests a refresh or resharing of one version.
    pub(super) async fn begin(
        &self,
        on: NodeId,
        action: &Action,
        (key, version): (KeyId, KeyVersion),
    ) -> Result<(), String> {
        let request = || self.about(action.clone(), key, VersionSelector::Number(version));
        self.client.change_by(on, action.name(), request).await.map(drop)
    }

    pub(super) async fn until_reshared(&self, on: NodeId, (key, version): (KeyId, KeyVersion)) -> Result<(), String> {
        self.cluster.until("the resharing to end", |cluster| Ok(!is_resharing(cluster, on, &key, version)?)).await
    }

    /// Gives every version of every key a new epoch, in which the whole roster has shares.
    pub(super) async fn reshare_all(&self, plan: &RosterPlan) -> Result<(), String> {
        for version in self.versions() {
            self.reshare(version, plan).await?;
        }
        self.cluster.settle().await
    }

    async fn reshare(&self, version: (KeyId, KeyVersion), plan: &RosterPlan) -> Result<(), String> {
        let on = self.any_member()?;
        let action = Action::ReshareKey { plan: plan.clone(), absent: Vec::new() };
        let record = || numbered_version_on(&self.cluster, on, &version.0, version.1);
        for _ in 0..RESHARE_TRIES {
            let before = record()?.core().map(|core| core.epoch);
            self.begin(on, &action, version).await?;
            self.until_reshared(on, version).await?;
            if record()?.core().is_some_and(|core| Some(core.epoch) > before && core.holders == plan.roster) {
                return Ok(());
            }
        }
        Err(format!("version {} of key {} was not reshared: {:?}", version.1, version.0, record()?.attempts))
    }

    /// Ends a run: no node may have sent, stored or logged what only clients may know.
    pub(super) async fn report(&self, logs: Option<&Heard>) -> Result<String, String> {
        self.cluster.recover().await?;
        self.cluster.compare_histories()?;
        let mut prf_keys = Secrets::default();
        self.cluster.prf_keys()?.iter().for_each(|key| prf_keys.add("a PRF key", key));
        if let Some(found) = self.cluster.trace.wiretap.search_disks(&prf_keys) {
            return Err(format!("{PRF_SEALED}: found {found} on a disk"));
        }
        match self.cluster.trace.wiretap.search(&self.library().secrets.borrow(), logs)? {
            Some(found) => Err(format!("{NODES_BLIND}: found {found}")),
            None => self.cluster.report(),
        }
    }
}

/// Repeats an attempt until it succeeds, or the timeout has passed.
pub(super) async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Result<T, String>) -> Result<T, String> {
    let begun = Instant::now();
    loop {
        match attempt().await {
            Err(_) if begun.elapsed() < TIMEOUT => sleep(AGAIN).await,
            result => return result,
        }
    }
}

/// Checks that an operation gave the expected value.
pub(super) fn expect(
    check: &str,
    what: &str,
    result: Result<impl AsRef<[u8]>, Failure>,
    expected: &[u8],
) -> Result<(), String> {
    match result {
        Ok(value) if value.as_ref() == expected => Ok(()),
        Ok(_) => Err(format!("{check}: {what} gave a wrong value")),
        Err(Failure::Refused(refusal)) => Err(format!("{check}: {what} failed: {refusal}")),
        Err(Failure::Fatal(why)) => Err(why),
    }
}

/// One key for each purpose, and everything that was made with them.
pub(super) struct Archive<'a> {
    world: &'a DataWorld,
    /// Also protects the secrets.
    pub(super) encrypt: KeyId,
    pub(super) derive: KeyId,
    pub(super) agree: KeyId,
    /// Each with its context and plaintext.
    ciphertexts: Vec<(Ciphertext, EncryptionContext, [u8; 32])>,
    secrets: BTreeMap<SecretPath, [u8; 32]>,
    /// The message that is authenticated.
    message: [u8; 32],
    /// The derived key and the MAC of each version.
    outputs: BTreeMap<KeyVersion, ([u8; 32], [u8; 32])>,
}

impl<'a> Archive<'a> {
    /// Creates the keys. The first version of the encryption key may have a lifetime.
    pub(super) async fn create(
        world: &'a DataWorld,
        threshold: usize,
        lifetime_ms: Option<u64>,
    ) -> Result<Self, String> {
        let create =
            async |key, expires_ms| world.create_data_key(key, threshold, (KeyPolicy::default(), expires_ms)).await;
        let derive = create((DERIVE_KEY, KeyPurpose::Derive), None).await?;
        let agree = create((AGREE_KEY, KeyPurpose::Agree), None).await?;
        let encrypt =
            create((DEFAULT_KEY, KeyPurpose::Encrypt), lifetime_ms.map(|ms| world.cluster.now_ms() + ms)).await?;
        world.cluster.settle().await?;
        let (ciphertexts, secrets, outputs) = Default::default();
        Ok(Self { world, encrypt, derive, agree, ciphertexts, secrets, message: world.admin().plaintext(), outputs })
    }

    pub(super) const fn keys(&self) -> [KeyId; 3] {
        [self.encrypt, self.derive, self.agree]
    }

    pub(super) async fn add_ciphertext(&mut self, user: User<'_>) -> Result<(), String> {
        let plaintext = user.plaintext();
        let context = tenant(&self.ciphertexts.len().to_string());
        let ciphertext = user.encrypt(self.encrypt, &plaintext, &context, 0).await?;
        self.ciphertexts.push((
            Ciphertext::from_bytes(&ciphertext.to_bytes()).map_err(|e| e.to_string())?,
            context,
            plaintext,
        ));
        Ok(())
    }

    pub(super) async fn put_secret(&mut self, user: User<'_>, path: SecretPath) -> Result<(), String> {
        let value = user.plaintext();
        user.put_secret(&path, &value).await?;
        self.secrets.insert(path, value);
        Ok(())
    }

    /// Checks everything.
    pub(super) async fn check(&mut self, user: User<'_>) -> Result<(), String> {
        self.check_ciphertexts(user, usize::MAX).await?;
        self.check_secrets(user).await?;
        self.check_outputs(user).await
    }

    /// Decrypts so many ciphertexts, the newest first.
    pub(super) async fn check_ciphertexts(&self, user: User<'_>, count: usize) -> Result<(), String> {
        for (ciphertext, context, plaintext) in self.ciphertexts.iter().rev().take(count) {
            let what = format!("decryption under version {}", ciphertext.header.version);
            expect(DECRYPTS, &what, user.decrypt(ciphertext, context).await, plaintext)?;
        }
        Ok(())
    }

    pub(super) async fn check_secrets(&self, user: User<'_>) -> Result<(), String> {
        for (path, value) in &self.secrets {
            expect(READS_BACK, &format!("reading `{path}`"), user.get_secret(path).await, value)?;
        }
        Ok(())
    }

    /// Derives, authenticates and agrees with every version.
    pub(super) async fn check_outputs(&mut self, user: User<'_>) -> Result<(), String> {
        for (key, version) in self.world.versions() {
            if key == self.derive {
                self.check_derivation(user, version).await?;
            } else if key == self.agree {
                self.check_agreement(user, version).await?;
            }
        }
        Ok(())
    }

    /// The first result of each version is the reference for all later ones.
    async fn check_derivation(&mut self, user: User<'_>, version: KeyVersion) -> Result<(), String> {
        let derived = user.derive(self.derive, version, "app/session").await?;
        let mac = user.mac(self.derive, version, &self.message).await?;
        if *self.outputs.entry(version).or_insert((derived, mac)) == (derived, mac) {
            return Ok(());
        }
        Err(format!("{SAME_OUTPUT}: version {version} gave another derived key or MAC than before"))
    }

    /// The sender computes the shared secret from the public key alone.
    async fn check_agreement(&self, user: User<'_>, version: KeyVersion) -> Result<(), String> {
        let public_key = user.library.certified.borrow().get(&(self.agree, version)).map(|core| core.public_key);
        let recipient = public_key.as_ref().and_then(Ed25519::decode).ok_or("the public key is no point")?;
        let ephemeral = Ed25519::reduce(&self.world.chance.bytes());
        let x25519 = |point| x25519_public_key(&Ed25519::encode(&point)).ok_or("a point has no X25519 form");
        let sender = x25519(Ed25519::mul_base(&ephemeral))?;
        let shared = x25519(recipient * ephemeral)?;
        expect(SAME_OUTPUT, "key agreement", user.agree(self.agree, version, sender).await, &shared)
    }
}
