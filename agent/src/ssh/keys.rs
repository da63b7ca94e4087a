//! The cluster's keys as SSH keys. Every listing asks the cluster, so rotations and new grants need no restart.

use std::fmt;

use ssh_key::Signature;
use ssh_key::public::KeyData;
use symbolon_client::format::any::{to_ssh, to_ssh_signature};
use symbolon_client::{Client, Error, Name, VerifiedKey};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::payload::PayloadRule;
use symbolon_protocol::suite::KeySuite;

/// Keys offered at most; the list must fit into one agent message.
const MAX_KEYS: usize = 1024;
const PAGE: u32 = 100;

/// The active version of a key.
pub(super) struct Offered {
    name: Name,
    version: KeyVersion,
    can_log_in: bool,
    pub(super) public: KeyData,
    suite: KeySuite,
}

impl Offered {
    fn of(key: &VerifiedKey) -> Result<Self, String> {
        if key.purpose().protects_data() {
            return Err(format!("it has purpose `{}`, and does not sign", key.purpose()));
        }
        let can_log_in = match key.view.payload_rule() {
            PayloadRule::Raw | PayloadRule::SshUserauth(_) => true,
            PayloadRule::Sshsig(_) | PayloadRule::SshCertificate(_) => false,
            other => return Err(format!("it signs only {}", other.name())),
        };
        let state = || key.view.latest().map_or("not active", |version| version.state.name());
        let active = key.any_active().ok_or_else(|| format!("it is {}", state()))?;
        let public = to_ssh(&active.public_key).map_err(|error| error.to_string())?;
        Ok(Self { name: key.view.name.clone(), version: active.core.version, can_log_in, public, suite: key.suite() })
    }
}

impl fmt::Display for Offered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.name, self.version)
    }
}

/// The keys that one identity may sign with.
pub(crate) struct Keys {
    client: Client,
    /// The names given with `--key`; empty for all.
    only: Vec<Name>,
}

impl Keys {
    pub(crate) fn new(client: Client, only: Vec<Name>) -> Self {
        Self { client, only }
    }

    /// Logs what is offered at the start, so that a mistake shows before the first use.
    pub(crate) async fn announce(&self) {
        match self.list().await {
            Ok(keys) if keys.is_empty() => {
                tracing::warn!("no keys to offer: the identity may sign with no active SSH key")
            }
            Ok(keys) => {
                tracing::info!("offering {}", keys.iter().map(Offered::to_string).collect::<Vec<_>>().join(", "))
            }
            Err(error) => super::log_refusal(&error),
        }
    }

    pub(super) async fn list(&self) -> Result<Vec<Offered>, Error> {
        if self.only.is_empty() {
            return self.list_all().await;
        }
        let mut offered = Vec::new();
        for name in &self.only {
            match self.find(name).await?.as_ref().map(Offered::of) {
                Some(Ok(key)) => offered.push(key),
                Some(Err(why)) => tracing::warn!("key `{name}` is not offered: {why}"),
                None => tracing::warn!(
                    "key `{name}` is not offered: it does not exist, or the identity may not sign with it"
                ),
            }
        }
        Ok(offered)
    }

    async fn list_all(&self) -> Result<Vec<Offered>, Error> {
        let (mut offered, mut next) = (Vec::new(), Some(String::new()));
        while let Some(after) = next {
            let page = self.client.list_signing_keys(&after, PAGE).await?;
            offered.extend(page.keys.iter().filter_map(|key| Offered::of(key).ok()));
            next = page.next;
            if offered.len() > MAX_KEYS {
                tracing::warn!("only the first {MAX_KEYS} keys are offered: choose some with --key");
                offered.truncate(MAX_KEYS);
                break;
            }
        }
        // ssh tries keys in order, and sshd allows six tries.
        offered.sort_by_key(|key| !key.can_log_in);
        Ok(offered)
    }

    /// Lists from just before a name, because only a listing says whether the identity may sign.
    async fn find(&self, name: &Name) -> Result<Option<VerifiedKey>, Error> {
        let mut before = name.to_string();
        before.pop();
        let mut next = Some(before);
        while let Some(after) = next.filter(|after| after.as_str() < name.as_str()) {
            let page = self.client.list_signing_keys(&after, PAGE).await?;
            if let Some(key) = page.keys.into_iter().find(|key| key.view.name == *name) {
                return Ok(Some(key));
            }
            next = page.next;
        }
        // The listing leaves out keys of another purpose. Such a key is returned, so that the warning can say why.
        Ok(self.client.peek_key(name).await.ok().filter(|key| key.purpose().protects_data()))
    }

    pub(super) async fn sign(&self, key: &Offered, data: &[u8]) -> Result<Signature, Error> {
        let client = self.client.with_deadline_for(key.suite);
        // Only a file signature is the same when it is tried again, so only there can an approval help.
        let signed = if data.starts_with(b"SSHSIG") {
            client.sign_any_approved(&key.name, vec![data.to_vec()]).await?
        } else {
            client.sign_any(&key.name, vec![data.to_vec()]).await?
        };
        let Some(signature) = signed.signatures.first().filter(|_| signed.version == key.version) else {
            return Err(Error::new(
                ErrorCode::WrongState,
                format!("{key} was rotated: version {} signs now", signed.version),
            ));
        };
        tracing::info!(request = %signed.request_id, "signed with {key}");
        to_ssh_signature(&signed.public_key, signature)
            .map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))
    }
}
