//! Signatures that others have to approve first.

use symbolon_protocol::id::{Digest, Name};
use symbolon_protocol::request::{Action, MessageDigest};

use crate::base::error::{Error, waits};
use crate::signing::sign::{SignOutcome, Signed, Wanted};
use crate::transport::client::Client;
use crate::trust::Trust;

/// # Signing with approvals
impl Client {
    /// Like [`Client::sign_batch`], for a key that may need approvals. The first call creates a proposal, and the same
    /// call signs once that is approved.
    ///
    /// # Errors
    /// `approval_needed` while it waits: [`Error::proposal`] is what others approve. Else as [`Client::sign_batch`] and
    /// [`Client::propose_signatures`].
    pub async fn sign_approved(&self, key: &Name, messages: Vec<Vec<u8>>) -> Result<SignOutcome, Error> {
        self.sign_approved_as(Wanted::Ed25519, key, messages).await?.ed25519(key)
    }

    /// Like [`Client::sign_approved`], for a key of any suite.
    ///
    /// # Errors
    /// As [`Client::sign_approved`].
    pub async fn sign_any_approved(&self, key: &Name, messages: Vec<Vec<u8>>) -> Result<Signed, Error> {
        self.sign_approved_as(Wanted::Messages, key, messages).await
    }

    async fn sign_approved_as(&self, wanted: Wanted, key: &Name, messages: Vec<Vec<u8>>) -> Result<Signed, Error> {
        let digests: Vec<MessageDigest> = messages.iter().map(|message| MessageDigest::of(message)).collect();
        match self.sign_as(wanted, key, messages).await {
            Err(error) if self.proposes_after(&error) => {
                Err(waits(self.propose_signatures(key, digests).await?).into())
            }
            result => result,
        }
    }

    /// Proposes signatures over these messages, which approvers see by length and digest. Returns the proposal's
    /// digest, which stays the same for repeated calls while the proposal waits.
    ///
    /// # Errors
    /// `permission_denied` when nobody could approve it or this client may not sign, `wrong_state` when it takes no
    /// approval, and the [general errors](Client#the-error-table) of a change.
    pub async fn propose_signatures(&self, key: &Name, messages: Vec<MessageDigest>) -> Result<Digest, Error> {
        let key = self.look_up(key).await?;
        let id = Trust::certified_id(&key)?;
        let signs = key.view.policy.content.name();
        self.propose_use(signs, Action::AllowSignatures.into(), (id, self.signing_version()), (messages, true)).await
    }
}
