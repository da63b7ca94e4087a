//! Encryption, derivation, key agreement and secrets, in the steps that the client library takes.

use symbolon_protocol::error::Refusal;
use symbolon_protocol::evaluate::{Ciphertext, EncryptionContext, Item, Operation, Seed, derive};
use symbolon_protocol::id::{KeyId, KeyVersion, NodeId};
use symbolon_protocol::request::{SecretCommand, SecretPath, VersionSelector};
use symbolon_protocol::state::secrets::CONFLICT;
use symbolon_protocol::state::secrets::view::{NextSecret, SealedSecret};
use symbolon_protocol::wire::{Wire, decode};
use tokio::time::sleep;

use super::checks::Bug;
use super::{Failure, Question, Route, User};
use crate::level_b::client::AGAIN;

/// How often an operation on a secret starts over because a node's view of it is out of date.
const CONFLICT_RETRIES: usize = 16;
/// How long a replaced version of a secret stays readable: longer than any run.
const GRACE_MS: u64 = 3_600_000;

impl Question {
    /// The question whose output opens a ciphertext, if the operation and the context are right.
    pub(crate) fn about(ciphertext: &Ciphertext, operation: Operation, context: &EncryptionContext) -> Self {
        let header = &ciphertext.header;
        let ciphertext = operation.decrypts().then(|| ciphertext.clone());
        Self { ciphertext, ..Self::new(header.key, Some(header.version), operation, header.item(context.clone())) }
    }
}

impl User<'_> {
    /// A random value that no node may learn.
    pub(crate) fn plaintext(&self) -> [u8; 32] {
        let plaintext = self.library.rng.bytes();
        self.library.keep_secret("a plaintext", &plaintext);
        plaintext
    }

    fn context(&self, context: &EncryptionContext) -> EncryptionContext {
        if self.library.has(Bug::NoContext) { EncryptionContext::new() } else { context.clone() }
    }

    /// `not_before_ms` is 0 for no time lock.
    pub(crate) async fn encrypt(
        &self,
        key: KeyId,
        plaintext: &[u8],
        context: &EncryptionContext,
        not_before_ms: u64,
    ) -> Result<Ciphertext, Failure> {
        self.seal((key, Operation::Encrypt), plaintext, self.context(context), not_before_ms).await
    }

    async fn seal(
        &self,
        (key, operation): (KeyId, Operation),
        plaintext: &[u8],
        context: EncryptionContext,
        not_before_ms: u64,
    ) -> Result<Ciphertext, Failure> {
        let body = Seed::generate(&mut self.library.rng.clone()).encrypt(plaintext)?;
        let (version, output) =
            self.evaluate(&Question::new(key, None, operation, body.item(context, not_before_ms))).await?;
        let ciphertext = body.wrap_seed((key, version), not_before_ms, &output);
        let mut seed = ciphertext.header.wrapped;
        seed.iter_mut().zip(output.expose()).for_each(|(byte, mask)| *byte ^= mask);
        self.library.keep_secret("a seed", &seed);
        Ok(ciphertext)
    }

    pub(crate) async fn decrypt(
        &self,
        ciphertext: &Ciphertext,
        context: &EncryptionContext,
    ) -> Result<Vec<u8>, Failure> {
        self.open(ciphertext, &Question::about(ciphertext, Operation::Decrypt, &self.context(context))).await
    }

    /// Tries to open a ciphertext with the output for any question.
    pub(crate) async fn open(&self, ciphertext: &Ciphertext, question: &Question) -> Result<Vec<u8>, Failure> {
        let (_, output) = self.evaluate(question).await?;
        Ok(ciphertext.clone().unwrap_seed(&output)?.plaintext()?.to_vec())
    }

    pub(crate) async fn derive(&self, key: KeyId, version: KeyVersion, path: &str) -> Result<[u8; 32], Failure> {
        let version = Some(version).filter(|_| !self.library.has(Bug::ForgetsVersion));
        let operation = Operation::Derive { path: path.to_owned() };
        Ok(*self.evaluate(&Question::new(key, version, operation, Item::Empty)).await?.1.expose())
    }

    pub(crate) async fn mac(&self, key: KeyId, version: KeyVersion, digest: &[u8; 32]) -> Result<[u8; 32], Failure> {
        let (_, hiding) = self.evaluate(&Question::new(key, Some(version), Operation::MacKey, Item::Empty)).await?;
        let question = Question::new(key, Some(version), Operation::Mac, derive::mac_item(&hiding, digest));
        Ok(*self.evaluate(&question).await?.1.expose())
    }

    pub(crate) async fn agree(&self, key: KeyId, version: KeyVersion, sender: [u8; 32]) -> Result<[u8; 32], Failure> {
        let question = Question::new(key, Some(version), Operation::Agree, Item::Value(sender));
        Ok(*self.evaluate(&question).await?.1.expose())
    }

    /// Writes the next version of a secret. The one that it replaces stays readable.
    pub(crate) async fn put_secret(&self, path: &SecretPath, value: &[u8]) -> Result<(), Failure> {
        self.despite_conflicts(async |user| {
            let (key, command) = user.seal_secret(path, value, GRACE_MS).await?;
            let request = user.client.signed(command.into(), Some(key), VersionSelector::All, &[], [].into());
            let commit = async |on| user.call(on, async |core| core.commit_request(request.clone()).await).await;
            user.fail_over(commit).await.map(drop)
        })
        .await
    }

    /// The command that stores the next version of a secret, and the key that it is under.
    pub(crate) async fn seal_secret(
        &self,
        path: &SecretPath,
        value: &[u8],
        grace_ms: u64,
    ) -> Result<(KeyId, SecretCommand), Failure> {
        let prepare = SecretCommand::Prepare { path: path.clone(), key: None };
        let next: NextSecret = self.read(async |on| self.query(on, &prepare).await).await?;
        let operation = if self.library.has(Bug::SharedDomain) {
            Operation::Encrypt
        } else {
            Operation::SealSecret(next.id.clone())
        };
        let ciphertext = self.seal((next.key.id, operation), value, EncryptionContext::new(), 0).await?;
        Ok((next.key.id, SecretCommand::Put { secret: next.id, ciphertext, grace_ms, chose_key: false }))
    }

    pub(crate) async fn get_secret(&self, path: &SecretPath) -> Result<Vec<u8>, Failure> {
        let as_current = !self.library.has(Bug::StaleSecret);
        self.despite_conflicts(async |user| user.open_secret(&user.fetch_secret(path).await?, as_current).await).await
    }

    /// The current version of a secret, by one node's word.
    pub(crate) async fn fetch_secret(&self, path: &SecretPath) -> Result<SealedSecret, Failure> {
        let fetch = SecretCommand::Fetch { path: path.clone(), version: None };
        self.read(async |on| {
            let sealed = self.query(on, &fetch).await?;
            Ok(match self.library.byzantine_node(on) {
                Some(byzantine_node) => byzantine_node.falsify_secret(sealed),
                None => sealed,
            })
        })
        .await
    }

    pub(crate) async fn open_secret(&self, sealed: &SealedSecret, as_current: bool) -> Result<Vec<u8>, Failure> {
        let operation = Operation::ReadSecret { secret: sealed.id.clone(), as_current };
        self.open(&sealed.ciphertext, &Question::about(&sealed.ciphertext, operation, &EncryptionContext::new())).await
    }

    async fn query<T: Wire>(&self, on: NodeId, command: &SecretCommand) -> Result<T, Failure> {
        let request = self.client.command(command.clone().into());
        let answer = self.call(on, async |core| core.query(&request, &[]).await).await?;
        Ok(decode(&answer).map_err(Refusal::from)?)
    }

    /// Starts over, through any node, while holders say that the secret has changed.
    async fn despite_conflicts<T>(&self, attempt: impl AsyncFn(Self) -> Result<T, Failure>) -> Result<T, Failure> {
        let mut result = attempt(*self).await;
        for _ in 0..CONFLICT_RETRIES {
            if !matches!(&result, Err(Failure::Refused(refusal)) if refusal.details.contains_key(CONFLICT)) {
                break;
            }
            sleep(AGAIN).await;
            result = attempt(self.by(Route::Any)).await;
        }
        result
    }
}
