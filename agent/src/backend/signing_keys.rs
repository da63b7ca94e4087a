//! The keys that a local socket offers. Every listing asks the cluster, so rotations and new grants need no restart.

use symbolon_client::trust::AnyCertified;
use symbolon_client::{Client, Error, Name, VerifiedKey};
use symbolon_files::escape;

/// Keys offered at most; the list must fit into one message.
pub(crate) const MAX_KEYS: usize = 1024;
const PAGE: u32 = 100;

/// Describes the active version of a key for one protocol, or says why it cannot be offered.
pub(crate) type Describe<T> = fn(&VerifiedKey, &AnyCertified) -> Result<T, String>;

/// The keys that one identity may sign with.
pub(crate) struct SigningKeys {
    pub(crate) client: Client,
    /// The names given with `--key`; empty for all.
    only: Vec<Name>,
}

impl SigningKeys {
    pub(crate) fn new(client: &Client, only: Vec<Name>) -> Self {
        Self { client: client.with_deadline(client.deadline()), only }
    }

    /// Whether `--key` gives the keys and their order.
    pub(crate) const fn is_restricted(&self) -> bool {
        !self.only.is_empty()
    }

    /// Whether `--key` allows a name.
    pub(crate) fn allows(&self, name: &Name) -> bool {
        !self.is_restricted() || self.only.contains(name)
    }

    pub(crate) async fn list<T>(&self, describe: Describe<T>) -> Result<Vec<T>, Error> {
        if !self.is_restricted() {
            return self.list_all(describe).await;
        }
        let mut offered = Vec::new();
        for name in &self.only {
            match self.find(name).await?.map(|key| offer(&key, describe)) {
                Some(Ok(key)) => offered.push(key),
                Some(Err(why)) => tracing::warn!("key `{name}` is not offered: {why}"),
                None => tracing::warn!(
                    "key `{name}` is not offered: it does not exist, or the identity may not sign with it"
                ),
            }
        }
        Ok(offered)
    }

    async fn list_all<T>(&self, describe: Describe<T>) -> Result<Vec<T>, Error> {
        let mut offered = Vec::new();
        let mut next = Some(String::new());
        while let Some(after) = next {
            let page = self.client.with_confirmed_lists().list_signing_keys(&after, PAGE).await?;
            offered.extend(page.keys.iter().filter_map(|key| offer(key, describe).ok()));
            next = page.next;
            if offered.len() > MAX_KEYS {
                tracing::warn!("only the first {MAX_KEYS} keys are offered: choose some with --key");
                offered.truncate(MAX_KEYS);
                break;
            }
        }
        Ok(offered)
    }

    /// Lists from just before a name, because only a listing says whether the identity may sign.
    async fn find(&self, name: &Name) -> Result<Option<VerifiedKey>, Error> {
        let mut before = name.to_string();
        before.pop();
        let mut next = Some(before);
        while let Some(after) = next.filter(|after| after.as_str() < name.as_str()) {
            let page = self.client.with_confirmed_lists().list_signing_keys(&after, PAGE).await?;
            if let Some(key) = page.keys.into_iter().find(|key| key.view.name == *name) {
                return Ok(Some(key));
            }
            next = page.next;
        }
        // The listing leaves out keys of another purpose. Such a key is returned, so that the warning can say why.
        Ok(self.client.peek_key(name).await.ok().filter(|key| key.purpose().protects_data()))
    }
}

fn offer<T>(key: &VerifiedKey, describe: Describe<T>) -> Result<T, String> {
    if key.purpose().protects_data() {
        return Err(format!("it has purpose `{}`, and does not sign", key.purpose()));
    }
    let state = || key.view.latest().map_or("not active", |version| version.state.name());
    describe(key, key.any_active().ok_or_else(|| format!("it is {}", state()))?)
}

/// Logs the reason for a refusal, because SSH and PKCS#11 have no field for it.
pub(crate) fn log_refusal(error: &Error) {
    let request = error.request_id().map(tracing::field::display);
    tracing::warn!(code = %error.code(), request, "refused: {}", escape::line(error.message()));
}
