//! When a mount's CA and revocation lists expire.

use symbolon_client::mounts::Mount;

use super::issuers::Issuers;
use super::records::{CRL_SIGNING, DEFAULT};
use super::state::Signed;
use crate::backend::Age;
use crate::base::metrics::{MountFigures, Validity};
use crate::engines::error::Result;
use crate::engines::lifetimes::now_s;
use crate::engines::state::Engines;

/// The CA is the default issuer. Of the lists, the one that expires first counts, among those that this agent has served and
/// should go on serving. Each is renewed if that is due, so it nears its expiry only if signing fails.
pub(crate) async fn figures(engines: &Engines, mount: &Mount) -> Result<MountFigures> {
    let issuers = Issuers::of(engines, mount, Age::Recent).await?;
    let path = issuers.path(issuers.find(DEFAULT)?);
    let ca = Validity::earliest(path.into_iter().map(|entry| &entry.certificate.parsed));
    let mut lists = Vec::new();
    for entry in issuers.all().filter(|entry| entry.key.is_some() && entry.record.settings.allows(CRL_SIGNING)) {
        if entry.has_expired() && !issuers.is_default(entry) {
            continue;
        }
        let slot = || engines.pki.lists.lock((mount.path.clone(), entry.id.clone()));
        let is_due = slot().await.signed.as_ref().is_some_and(|list| list.renewal_s <= now_s());
        if is_due {
            // A failure is logged, and shows as the earlier list's expiry.
            let _ = issuers.revocation_list(engines, entry, Age::Recent).await;
        }
        let validity = |list: &Signed| Validity { expiry_s: list.expiry_s, lifetime_s: list.lifetime_s };
        lists.extend(slot().await.signed.as_ref().map(validity));
    }
    Ok(MountFigures { ca, crl: lists.into_iter().min_by_key(|list| list.expiry_s), ..MountFigures::default() })
}
