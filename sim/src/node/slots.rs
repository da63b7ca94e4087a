//! Shares as they lie on the simulated disk: each sealed under a key of its own, which lies in a slot that is overwritten in place.
//! Without the slot every copy of the record is noise, as in the real node.

use rand_core::RngCore as _;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::dealing::ShareId;
use symbolon_protocol::entry::{Payload, Witness};
use symbolon_protocol::generate::ShareSecret;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::identity::{Domain, tagged_hash};
use symbolon_protocol::schema::private;
use symbolon_protocol::table::read;
use symbolon_protocol::wire::{decode, encode};

use super::{Env, Halt, Node, PROPOSE_MS, Seen};
use crate::bugs::Bug;
use crate::count::situation;
use crate::disk::{Column, Disk, Slots};

/// A share as it lies on the disk.
struct ShareRecord {
    /// Digest of the certificate core that it belongs to.
    core: Digest,
    /// The share, sealed.
    sealed: [u8; 32],
    /// What tells a slot that fits from others.
    tag: Digest,
}
symbolon_protocol::wire_struct!(ShareRecord { core, sealed, tag });

/// The other side of a seal, which is its own inverse.
fn mask(slot: &[u8; 32], text: &[u8; 32]) -> [u8; 32] {
    let pad = tagged_hash("symbolon/sim/seal", slot);
    let mut masked = *text;
    masked.iter_mut().zip(pad.as_bytes()).for_each(|(byte, pad)| *byte ^= pad);
    masked
}

fn tag(slot: &[u8; 32], secret: &[u8; 32]) -> Digest {
    tagged_hash("symbolon/sim/tag", &[&slot[..], &secret[..]].concat())
}

impl ShareRecord {
    fn seal(core: &CertificateCore, secret: &[u8; 32], slot: &[u8; 32]) -> Self {
        Self { core: core.digest(), sealed: mask(slot, secret), tag: tag(slot, secret) }
    }

    fn open(&self, slot: &[u8; 32]) -> Option<[u8; 32]> {
        let secret = mask(slot, &self.sealed);
        (tag(slot, &secret) == self.tag).then_some(secret)
    }
}

/// Whether one of some slots opens a share record.
pub(crate) fn opens(record: &[u8], slots: &Slots) -> bool {
    let record = decode::<ShareRecord>(record);
    record.is_ok_and(|record| slots.values().any(|slot| record.open(slot).is_some()))
}

/// The share for a certificate core that lies on a disk, where a crash cannot take it, when it is the certified one.
pub(crate) fn usable_share(disk: &Disk, node: NodeId, core: &CertificateCore) -> Option<ShareSecret> {
    let name = private::share(&core.key, core.version, core.epoch);
    let record: ShareRecord = decode(disk.durable(Column::Private).get(&name)?).ok()?;
    let secret = ShareSecret::new(&record.open(disk.slots().get(&name)?)?);
    let certified = secret.verifying_share().as_ref() == core.verifying_share(node);
    (record.core == core.digest() && certified).then_some(secret)
}

impl Node {
    /// The share for a certificate core; none when it is not there or another one.
    pub(super) fn read_share(&self, core: &CertificateCore) -> Result<Option<ShareSecret>, Halt> {
        let name = private::share(&core.key, core.version, core.epoch);
        let record: Option<ShareRecord> = read(self.disk.live(Column::Private), &name)?;
        let record = record.filter(|record| record.core == core.digest());
        let slot = self.disk.slots().get(&name);
        Ok(record.zip(slot).and_then(|(record, slot)| Some(ShareSecret::new(&record.open(slot)?))))
    }

    /// Stores a share, durable before this returns; gives it back as re-read from the store.
    pub(super) fn stage(
        &mut self,
        env: &mut Env<'_>,
        core: &CertificateCore,
        secret: &ShareSecret,
        sync: bool,
    ) -> Result<ShareSecret, Halt> {
        let name = private::share(&core.key, core.version, core.epoch);
        let mut slot = [0; 32];
        self.rng.fill_bytes(&mut slot);
        if self.disk.live(Column::Private).contains_key(&name) {
            self.persist(env, vec![(Column::Private, name.clone(), None)], true)?;
        }
        // The slot first: a slot without a record is erased at the next start, a record without a slot is a lost share.
        self.disk.write_slot(&name, slot);
        env.crash_point(situation::SLOT_WRITTEN)?;
        let record = ShareRecord::seal(core, secret.expose(), &slot);
        let mut batch = vec![(Column::Private, name.clone(), Some(encode(&record)))];
        if env.has(Bug::Unsealed) {
            batch.push((Column::Private, [b"~plain", &name[..]].concat(), Some(secret.expose().to_vec())));
        }
        self.persist(env, batch, sync)?;
        let key = core.key;
        let version = core.version;
        let epoch = core.epoch;
        self.frost.share_stored((key, version, epoch));
        env.saw(Seen::Staged { key, version, epoch, share: *secret.expose() });
        env.crash_point(situation::STAGED)?;
        if env.has(Bug::ActivatedEarly) {
            let activated = self.identity.sign(Domain::Activated, &core.cluster, core.digest().as_bytes());
            let witness = Witness { key, version, epoch, node: self.me, activated: Some(activated), head: None };
            self.propose(env, &Payload::Witness(witness), PROPOSE_MS);
        }
        let staged = self.read_share(core)?;
        staged.ok_or_else(|| Halt::Fault("a share that was just stored is not there".to_owned()))
    }

    /// Erases a share for good: the intent first, so that it is clear after any crash what was meant, then the slot, then the record.
    pub(super) fn erase_share(&mut self, env: &mut Env<'_>, share: ShareId) -> Result<(), Halt> {
        let name = share.record_key();
        if env.has(Bug::KeepCopy) {
            let record: Option<ShareRecord> = read(self.disk.live(Column::Private), &name)?;
            let secret = record.zip(self.disk.slots().get(&name)).and_then(|(record, slot)| record.open(slot));
            let copy = secret.map(|secret| (Column::Private, [b"~copy", &name[..]].concat(), Some(secret.to_vec())));
            self.disk.write(copy.into_iter().collect());
        }
        let intent = private::erase_intent(&tagged_hash("symbolon/share-record/v1", &name));
        self.persist(env, vec![(Column::Private, intent.clone(), Some(name.clone()))], true)?;
        self.frost.unload(None);
        if !env.has(Bug::KeepSlot) {
            self.disk.wipe_slot(&name);
            env.crash_point(situation::SLOT_WIPED)?;
        }
        self.persist(env, vec![(Column::Private, name, None), (Column::Private, intent, None)], true)
    }
}
