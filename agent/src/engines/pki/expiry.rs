//! When a mount's CA and revocation list expire.

use std::sync::PoisonError;

use symbolon_client::mounts::Mount;

use super::issuer::Issuer;
use super::state::Signed;
use crate::backend::Age;
use crate::base::metrics::{MountFigures, Validity};
use crate::engines::error::Result;
use crate::engines::lifetimes::now_s;
use crate::engines::state::Engines;

/// Only a list that this agent has served counts. It is renewed if that is due, so it nears its expiry only if signing fails.
pub(crate) async fn figures(engines: &Engines, mount: &Mount) -> Result<MountFigures> {
    let issuer = Issuer::of(engines, mount, Age::Recent).await?;
    let mut figures = MountFigures { ca: Validity::earliest(&issuer.chain), ..MountFigures::default() };
    let slot = engines.pki.lists.slots.lock().unwrap_or_else(PoisonError::into_inner).get(&mount.path).cloned();
    let Some(slot) = slot else { return Ok(figures) };
    let is_due = slot.lock().await.signed.as_ref().is_some_and(|list| list.renewal_s <= now_s());
    if is_due {
        // A failure is logged, and shows as the earlier list's expiry.
        let _ = engines.revocation_list(mount, &issuer, Age::Recent).await;
    }
    let validity = |list: &Signed| Validity { expiry_s: list.expiry_s, lifetime_s: list.lifetime_s };
    figures.crl = slot.lock().await.signed.as_ref().map(validity);
    Ok(figures)
}
