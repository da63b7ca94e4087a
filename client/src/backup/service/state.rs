//! Writes full snapshots and parts.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use symbolon_protocol::backup::custodian::Custody;
use symbolon_protocol::backup::snapshot::Origin;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{ClusterId, Digest, KeyId};
use symbolon_protocol::identity::{PublicKey, Signature};
use symbolon_protocol::internal::backup::{
    Additions, Changes, Format, Increment, IncrementManifest, KeyEntry, StateFile,
};
use symbolon_protocol::internal::strict::{Votes, Vouchers, chain_vouchers};
use symbolon_protocol::membership::Followed;
use symbolon_protocol::request::{Command, ServiceCommand};

use super::{KnownKey, Service};
use crate::backup::attest::{Attestable, Voters};
use crate::backup::folder;
use crate::base::clock::{millis, now_ms};
use crate::base::error::Error;

/// A full snapshot follows this many bytes of parts, which bounds the work of a restore.
const CHAIN_BYTES: u64 = 32 << 20;
/// The pause after a part with secrets or leases, so that a stream of writes does not make a file each.
const PART_INTERVAL: Duration = Duration::from_secs(1);
/// How often the service looks whether every file is still there.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The end of the newest chain of files.
pub(super) struct Cursor {
    pub(super) index: u64,
    /// The root of the history at `index`.
    pub(super) root: Digest,
    /// State time at `index`.
    pub(super) time_ms: u64,
    /// When the chain's full snapshot was taken, in state time.
    full_ms: u64,
    /// The chain's full snapshot, then its parts.
    files: Vec<PathBuf>,
    part_bytes: u64,
    /// The changes of membership that its last file proves.
    pub(super) links: usize,
    /// Whether a file is missing, or a failed write may have left one after it. Only a full snapshot can then follow.
    is_broken: bool,
    next_part: Instant,
    /// Whether every file has the additions of state version 4.
    has_additions: bool,
    /// In a strict cluster, the vouchers of its links, which later parts need not repeat.
    link_vouchers: Option<Vouchers>,
}

struct IncrementRequest {
    session: Digest,
    since: Option<u64>,
    format: Format,
}

impl Attestable for IncrementRequest {
    type Content = Increment;
    type Manifest = IncrementManifest;

    fn page(&self, page: u8) -> Command {
        self.format.read(self.session, self.since, page).into()
    }

    fn manifest(&self, increment: &Increment, origin: Origin, membership: u64) -> IncrementManifest {
        IncrementManifest { since: self.since, origin, membership, increment: increment.digest() }
    }

    fn attest(&self, manifest: &IncrementManifest) -> Command {
        ServiceCommand::Attest { session: self.session, manifest: manifest.clone() }.into()
    }

    fn is_signed(manifest: &IncrementManifest, voter: &PublicKey, signature: &Signature) -> bool {
        manifest.is_signed_by(voter, signature)
    }
}

fn vouchers_if_strict(followed: &Followed) -> Option<Vouchers> {
    followed.voucher_scope().map(|_| chain_vouchers(followed))
}

impl Service<'_> {
    /// Continues the folder's newest chain, if it is intact.
    pub(super) fn read_state(&mut self) -> Result<(), Error> {
        let Some((cursor, state)) = self.intact_chain()? else { return Ok(()) };
        self.cursor = Some(cursor);
        state.keys.into_iter().for_each(|(id, entry)| self.remember(id, &entry));
        Ok(())
    }

    fn intact_chain(&self) -> Result<Option<(Cursor, Increment)>, Error> {
        let mut cluster = None;
        let mut full_ms = None;
        let chain = self.folder.chain(u64::MAX, |file| {
            cluster.get_or_insert(file.manifest.origin.cluster);
            full_ms.get_or_insert(file.manifest.origin.time_ms);
        });
        cluster.map_or(Ok(()), |cluster| self.check_cluster(cluster))?;
        let chain = match chain {
            Ok(chain) => chain,
            Err(error) if error.code() == ErrorCode::NotFound => return Ok(None),
            Err(error) => {
                self.warn(format!("{}; a new full snapshot is written", error.message()));
                return Ok(None);
            }
        };
        let files: Vec<PathBuf> = self.folder.chain_paths(u64::MAX)?.into_iter().map(|state| state.path).collect();
        let cursor = Cursor {
            index: chain.origin.index,
            root: chain.origin.root,
            time_ms: chain.origin.time_ms,
            full_ms: full_ms.unwrap_or_default(),
            part_bytes: files
                .iter()
                .skip(1)
                .filter_map(|part| part.metadata().ok())
                .map(|metadata| metadata.len())
                .sum(),
            files,
            links: chain.lineage.links.len(),
            is_broken: false,
            next_part: Instant::now(),
            has_additions: chain.state.additions.is_some(),
            link_vouchers: vouchers_if_strict(&chain.followed),
        };
        Ok(Some((cursor, chain.state)))
    }

    /// Makes the next file a full snapshot, because the cluster does not know that the chain was written: the service
    /// was killed before its report, or the nodes were rolled back. One node's claim is enough for that. The voters
    /// sign the snapshot, and only that can close the folder.
    pub(super) fn forget_chain(&mut self) {
        self.cursor = None;
        self.reported_index = None;
    }

    /// A version that has other key material than its dealings in the folder was made again after a rollback.
    fn check_same_history(&self, increment: &Increment) -> Result<(), Error> {
        for (id, key) in &increment.keys {
            for (number, version) in key.live_versions() {
                if self.stored.get(&(*id, number)).into_iter().flatten().any(|set| set.public_key != version.public_key)
                {
                    let folder = self.folder.root().display();
                    let name = &key.saved.record.name;
                    let message = format!("{folder} has another version {number} of key `{name}` than the cluster");
                    return Err(self.folder.close_after_rollback(message));
                }
            }
        }
        Ok(())
    }

    pub(super) fn check_cluster(&self, found: ClusterId) -> Result<(), Error> {
        if found == self.client.trust().cluster() {
            return Ok(());
        }
        let message = format!("{} holds backups of cluster {found}", self.folder.root().display());
        Err(Error::new(ErrorCode::WrongCluster, message)
            .with_hint("give each cluster a folder of its own, also a restored one"))
    }

    /// Writes a file if the state has changed or a full snapshot is due. Returns the custodians of the session.
    pub(super) async fn write_state(&mut self, session: Digest, opened_at: u64) -> Result<Custody, Error> {
        self.folder.repair()?;
        self.check_files();
        let full_every_ms = millis(self.options.full_every);
        // A clock that was set back must not postpone the next one.
        let continues = |cursor: &&Cursor| {
            !cursor.is_broken && cursor.part_bytes < CHAIN_BYTES && now_ms().abs_diff(cursor.full_ms) < full_every_ms
        };
        let mut since = self.cursor.as_ref().filter(continues).map(|cursor| cursor.index);
        let known = self.custody.clone().filter(|(of, _)| *of == session).map(|(_, custody)| custody);
        let is_early = self.cursor.as_ref().is_some_and(|cursor| Instant::now() < cursor.next_part);
        if self.cursor.is_some() {
            let unchanged = known.as_ref().filter(|_| since.is_some() && self.has_every_link());
            match (self.poll(session).await?, unchanged) {
                (Changes::None, Some(custody)) => return Ok(custody.clone()),
                (Changes::Part, Some(custody)) if is_early => return Ok(custody.clone()),
                (Changes::None | Changes::Part, _) => {}
                (Changes::Full, _) => since = None,
                (Changes::Unreported, _) => {
                    self.forget_chain();
                    since = None;
                }
            }
        }
        let had_additions = self.cursor.as_ref().is_some_and(|cursor| cursor.has_additions);
        let format = self.client.backup_format().await?.max(if had_additions { Format::Second } else { Format::First });
        // A part of the third format can follow one of the second, because it adds only to the rules.
        since = since.filter(|_| had_additions == (format != Format::First));
        let earlier = self.cursor.as_ref().and_then(|cursor| cursor.link_vouchers.clone());
        since = since.filter(|_| earlier.is_some() == self.client.trust().is_strict());
        let earlier = earlier.filter(|_| since.is_some()).unwrap_or_default();
        let down = self.unreachable(session).await;
        let voters = Voters { backup: session, at_least: opened_at.max(self.index()), down: &down };
        let (increment, manifest, Votes { signatures, mut vouchers, .. }) =
            self.client.attested(&IncrementRequest { session, since, format }, &voters).await?;
        if since.is_some() && self.poll(session).await? == Changes::Unreported {
            self.forget_chain();
            return Err(Error::new(ErrorCode::WrongState, "the cluster no longer knows of the service's last report"));
        }
        let (lineage, of_links) = self.client.lineage();
        vouchers.merge(&of_links.iter().filter(|one| !earlier.iter().any(|known| known == *one)).collect());
        let file = StateFile { lineage, manifest, signatures, increment, vouchers };
        // Opening a session counts as a change of the rules, so its first file names its custodians.
        let named = file.increment.rules.as_ref().and_then(|rules| rules.snapshot.custody.clone());
        let Some(custody) = named.or(known) else {
            self.cursor = None;
            return Err(Error::new(ErrorCode::Internal, "the state names no custodians"));
        };
        if file.manifest.origin.index > self.index() {
            self.store(&file, &earlier)?;
        }
        let before = self.custody.replace((session, custody.clone())).map(|(_, before)| before);
        // The vouchers of a set may need links that this client has only just fetched.
        let has_new_links = self.client.trust().is_strict() && self.links_at_reading < self.client.members().version;
        if since.is_none() || before.as_ref() != Some(&custody) || has_new_links {
            // Every full snapshot checks the folder for damage. At the start, that has just been done.
            let checked = if before.is_some() || has_new_links { self.read_dealings() } else { Ok(()) };
            self.unreported = Vec::new();
            self.needs_reconciling = true;
            self.keys.keys().copied().collect::<Vec<_>>().iter().for_each(|id| self.plan(id, custody.digest()));
            checked?;
        } else {
            file.increment.keys.keys().for_each(|id| self.plan(id, custody.digest()));
        }
        Ok(custody)
    }

    /// Notices files that somebody has removed: the ends of the chain at every step, and all others now and then.
    fn check_files(&mut self) {
        let is_due = self.files_checked.elapsed() >= CHECK_INTERVAL;
        if is_due {
            self.files_checked = Instant::now();
        }
        let Some(Cursor { files, is_broken: false, .. }) = &self.cursor else { return };
        let dealings = self.stored.values().flatten().map(|set| self.folder.dealings_path(&set.report));
        let mut all = files.iter().cloned().chain(dealings).take(if is_due { usize::MAX } else { 0 });
        let mut ends = files.first().into_iter().chain(files.last()).cloned();
        if let Some(path) = ends.find(|path| !path.exists()).or_else(|| all.find(|path| !path.exists())) {
            self.warn(format!("{} is gone; the present state is written again", path.display()));
            self.cursor.iter_mut().for_each(|cursor| cursor.is_broken = true);
        }
    }

    fn store(&mut self, file: &StateFile, earlier: &Vouchers) -> Result<(), Error> {
        let link_vouchers = vouchers_if_strict(&file.verify(earlier)?);
        let is_of_chain = |cursor: &Cursor| cursor.link_vouchers.is_some() == link_vouchers.is_some();
        if file.manifest.since.is_some() && !self.cursor.as_ref().is_some_and(is_of_chain) {
            return Err(Error::new(ErrorCode::WrongState, "the cluster has just become strict"));
        }
        self.check_same_history(&file.increment)?;
        if file.manifest.since.is_none() {
            self.set_strays_aside(file.manifest.origin.index)?;
        }
        self.cursor.iter_mut().for_each(|cursor| cursor.is_broken = true);
        let (path, bytes) = self.folder.write_state(file)?;
        let Origin { index, root, time_ms, .. } = file.manifest.origin;
        let (full_ms, mut files, part_bytes) = match self.cursor.take().filter(|_| file.manifest.since.is_some()) {
            Some(cursor) => (cursor.full_ms, cursor.files, cursor.part_bytes + bytes),
            None => {
                self.keys.retain(|id, _| file.increment.keys.contains_key(id));
                let keys = file.increment.keys.len();
                let secrets = file.increment.secrets.len();
                self.info(format!("wrote a full snapshot of entry {index}: {keys} keys, {secrets} secrets"));
                // State time lags behind by up to a minute.
                (time_ms.max(now_ms()), Vec::new(), 0)
            }
        };
        files.push(path);
        let additions = file.increment.additions.as_ref();
        let may_stream = !file.increment.secrets.is_empty() || additions.is_some_and(Additions::has_leases);
        let pause = if may_stream { PART_INTERVAL } else { Duration::ZERO };
        let has_additions = additions.is_some();
        let links = file.lineage.links.len();
        let next_part = Instant::now() + pause;
        self.cursor = Some(Cursor {
            index,
            root,
            time_ms,
            full_ms,
            files,
            part_bytes,
            links,
            is_broken: false,
            next_part,
            has_additions,
            link_vouchers,
        });
        file.increment.keys.iter().for_each(|(id, entry)| self.remember(*id, entry));
        Ok(())
    }

    /// Renames the files that claim to be later than the cluster's state, because a restore would prefer them. A genuine one
    /// may be the only record of later keys, so it stops the service instead.
    fn set_strays_aside(&self, index: u64) -> Result<(), Error> {
        for stray in self.folder.state_paths()?.iter().filter(|state| state.index > index) {
            match stray.read_verified(self.client.trust().cluster(), &self.client.lineage().1) {
                Ok(_) => {
                    let message = format!("{} is later than the cluster's entry {index}", stray.path.display());
                    return Err(self.folder.close_after_rollback(message));
                }
                Err(error) if error.code() == ErrorCode::LocalFile => return Err(error),
                Err(_) => {}
            }
            self.warn(format!("a stray file is now {}", folder::set_aside(&stray.path)?.display()));
        }
        Ok(())
    }

    fn remember(&mut self, id: KeyId, entry: &KeyEntry) {
        let key = KnownKey {
            name: entry.saved.record.name.clone(),
            lacks_inclusion: id.purpose().protects_data()
                && entry.included_from_ms.is_none()
                && !entry.extras.is_excluded,
            included_from_ms: entry.included_from_ms,
            versions: entry.live_versions().map(|(number, version)| (number, version.created_ms)).collect(),
        };
        if key.lacks_inclusion
            && !key.versions.is_empty()
            && self.keys.get(&id).is_none_or(|known| !known.lacks_inclusion)
        {
            self.warn(format!("key `{}` is not included in backups: see `symbolon backup include`", key.name));
        }
        self.keys.insert(id, key);
    }

    /// Whether the folder can verify a certificate of today's members.
    pub(super) fn has_every_link(&self) -> bool {
        self.cursor.as_ref().is_some_and(|cursor| cursor.links >= self.client.trust().followed().links().len())
    }
}
