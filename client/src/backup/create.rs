//! Creates a backup file: certificates, then dealings from the holders, then the voters' signatures.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::time::Duration;

use symbolon_protocol::backup::archive::{Archive, Manifest, Part, Receipt, SignedManifest};
use symbolon_protocol::backup::snapshot::{Origin, Snapshot};
use symbolon_protocol::backup::{BATCH, BackupFile, OMITTED, VersionId};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, Name};
use symbolon_protocol::identity::{PublicKey, Signature};
use symbolon_protocol::internal::backup::{DealingsReceipt, Format, Increment};
use symbolon_protocol::internal::seats::dealers_needed;
use symbolon_protocol::internal::strict::{SetSummary, StrictCommand, Vouchers};
use symbolon_protocol::request::{BackupCommand, Command, ServiceCommand};
use symbolon_protocol::state::backups::view::CertificatePage;
use symbolon_protocol::wire::Wire;

use super::Progress;
use super::attest::{Attestable, Voters};
use super::collect::Collection;
use crate::base::error::Error;
use crate::transport::client::Client;
use crate::trust::bad;

/// Rounds without a new dealing after which the remaining versions are given up.
const TRIES: u32 = 4;
/// Lets a refresh finish, or a lagging node catch up.
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// The most versions for which a backup says how many dealings they lack.
const EXPLAINED: usize = 5;

/// How a backup is collected.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct BackupOptions {
    /// The proposal of an earlier call that needed approvals and has them now.
    pub approved: Option<Digest>,
    /// Holders that must not deal.
    pub without: Vec<Name>,
    /// Whether keys that need approvals are left out instead of holding up the backup. Needs state version 3.
    pub unattended: bool,
}

/// A backup that was collected.
#[derive(Debug)]
#[non_exhaustive]
pub struct CreatedBackup {
    /// The backup, which is good once every custodian has verified it. Its manifest lists the versions that too few
    /// holders dealt.
    pub archive: Archive,
    /// Why holders did not deal.
    pub failures: Vec<String>,
}

/// A backup file that was collected.
#[derive(Debug)]
#[non_exhaustive]
pub struct CreatedFile {
    /// The backup file, which is good once every custodian has verified it. Its manifest lists the versions that too
    /// few holders dealt.
    pub file: BackupFile,
    /// Why holders did not deal.
    pub failures: Vec<String>,
}

/// The state in a backup file of one format.
trait FileState: Wire + Send {
    fn page(format: Format, backup: Digest, page: u8) -> Command;
    fn state_digest(&self) -> Digest;
}

impl FileState for Snapshot {
    fn page(_: Format, backup: Digest, page: u8) -> Command {
        BackupCommand::Snapshot { backup, page }.into()
    }

    fn state_digest(&self) -> Digest {
        self.digest()
    }
}

impl FileState for Increment {
    fn page(format: Format, backup: Digest, page: u8) -> Command {
        format.read(backup, None, page).into()
    }

    fn state_digest(&self) -> Digest {
        self.digest()
    }
}

/// What a backup file is made of.
struct Collected<S> {
    signed: SignedManifest,
    vouchers: Vouchers,
    state: S,
    parts: Vec<Part>,
    failures: Vec<String>,
}

/// The snapshot of a backup file, whose manifest also commits to the dealings.
struct FileSnapshot<S> {
    format: Format,
    backup: Digest,
    contents: Digest,
    parts: Digest,
    omitted: BTreeSet<VersionId>,
    state: PhantomData<fn() -> S>,
}

impl<S: FileState> Attestable for FileSnapshot<S> {
    type Content = S;
    type Manifest = Manifest;

    fn page(&self, page: u8) -> Command {
        S::page(self.format, self.backup, page)
    }

    fn manifest(&self, state: &S, origin: Origin, membership: u64) -> Manifest {
        let Self { backup, contents, parts, .. } = *self;
        let snapshot = state.state_digest();
        let omitted = self.omitted.clone();
        Manifest { backup, origin, membership, snapshot, contents, parts, omitted }
    }

    fn attest(&self, manifest: &Manifest) -> Command {
        BackupCommand::Attest(manifest.clone()).into()
    }

    fn is_signed(manifest: &Manifest, voter: &PublicKey, signature: &Signature) -> bool {
        manifest.is_signed_by(voter, signature)
    }
}

/// Says how many dealings a version has, and how many it needs.
fn shortfall(part: &Part) -> String {
    let core = &part.certificate.core;
    let rule = match dealers_needed(core) {
        needed if needed == core.holders.len() && needed > core.threshold.get() => {
            format!("it has seats, so all {needed} must")
        }
        needed => format!("{needed} must"),
    };
    format!(
        "version {} of key `{}` was dealt by {} of its holders, and {rule}",
        core.version,
        core.name,
        part.dealings.len()
    )
}

/// # Creating backups
impl Client {
    /// Creates a backup: the holders reshare every included key to the custodians, and no share is readable in transit.
    /// From state version 4, the file has every rule and lease of the cluster.
    ///
    /// # Errors
    /// `approval_needed` if included keys demand approvals: call again with [`BackupOptions::approved`].
    /// `below_threshold` if too many versions cannot be dealt, `no_quorum` if too few voters sign, and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn create_backup_file(
        &self,
        options: &BackupOptions,
        progress: Progress<'_>,
    ) -> Result<CreatedFile, Error> {
        let format = self.backup_format().await?;
        if format == Format::First {
            let CreatedBackup { archive, failures } = self.create_backup(options, progress).await?;
            return Ok(CreatedFile { file: archive.into(), failures });
        }
        let Collected { signed, mut vouchers, state, parts, failures } =
            self.collect_file(format, options, progress).await?;
        let (lineage, of_links) = self.lineage();
        vouchers.merge(&of_links);
        let file = BackupFile::new(lineage, signed, state, parts)?.with_vouchers(vouchers);
        file.verify(&mut checking(progress, file.contents()))?;
        Ok(CreatedFile { file, failures })
    }

    /// Like [`Client::create_backup_file`], always in the first format. That lacks tenants, login roles, the subjects of
    /// clients, mounts, leases, settings, deletion rules and the rules of secrets.
    ///
    /// # Errors
    /// `unsupported` in a strict cluster, and as [`Client::create_backup_file`].
    pub async fn create_backup(&self, options: &BackupOptions, progress: Progress<'_>) -> Result<CreatedBackup, Error> {
        if self.trust().is_strict() {
            let error = Error::new(
                ErrorCode::Unsupported,
                "the first format of backups has no room for a strict cluster's vouchers",
            );
            return Err(error.with_hint("use `create_backup_file`"));
        }
        let Collected { signed, state, parts, failures, .. } =
            self.collect_file(Format::First, options, progress).await?;
        let archive = Archive { lineage: self.lineage().0, signed, snapshot: state, parts };
        archive.verify(&mut checking(progress, &archive))?;
        Ok(CreatedBackup { archive, failures })
    }

    async fn collect_file<S: FileState>(
        &self,
        format: Format,
        options: &BackupOptions,
        progress: Progress<'_>,
    ) -> Result<Collected<S>, Error> {
        self.list_members().await?;
        let custody = self.custody().await?;
        let mut excluded = self.member_ids(&options.without)?;
        excluded.extend(self.trust().membership().departed.keys());
        let backup = match options.approved {
            Some(proposal) => proposal,
            None if options.unattended => self.commit_command(BackupCommand::BeginUnattended).await?,
            None => self.commit_command(BackupCommand::Begin).await?,
        };
        let down = self.unreachable_members().await?;
        let mut collection = Collection::new(backup, custody.threshold, dealers_needed);
        collection.failed = down.iter().map(|node| (*node, "it cannot be reached".to_owned())).collect();
        collection.excluded = excluded;
        self.collect(&mut collection, progress).await?;

        let mut failures: Vec<String> =
            collection.failed.iter().map(|(node, why)| format!("{}: {why}", self.node_name(*node))).collect();
        let mut parts = Vec::new();
        let mut omitted = BTreeSet::new();
        let mut incomplete = Vec::new();
        for (id, part) in std::mem::take(&mut collection.parts) {
            match part {
                Some(part) if !collection.is_complete(&part) => {
                    incomplete.push(part);
                    omitted.insert(id);
                }
                Some(part) if part.is_spoiled(&custody) => {
                    failures.push(format!("key `{}`: {}", part.certificate.core.name, super::SPOILED));
                    omitted.insert(id);
                }
                Some(part) => parts.push(part),
                None => drop(omitted.insert(id)),
            }
        }
        failures.extend(incomplete.iter().take(EXPLAINED).map(shortfall));
        if parts.is_empty() || omitted.len() > OMITTED {
            let causes: String = failures.iter().map(|failure| format!("; {failure}")).collect();
            let message = format!("too few holders dealt {} key versions{causes}", omitted.len());
            return Err(Error::new(ErrorCode::BelowThreshold, message));
        }
        // One node has supplied the certificates. The manifest covers the dealings, so the voters are asked only
        // about those, with any digest for the sets.
        for batch in parts.chunks(BATCH) {
            let summary = |part: &Part| SetSummary::new(&part.certificate.core, backup);
            self.prove_sets(backup, batch.iter().map(summary).collect())
                .await
                .map_err(|error| error.with_hint("if a key was reshared meanwhile, create the backup again"))?;
        }
        let contents = Manifest::contents_of(&parts.iter().map(Part::id).collect());
        let kind =
            FileSnapshot { format, backup, contents, parts: Manifest::parts_of(&parts), omitted, state: PhantomData };
        let (state, manifest, votes) = self.attested(&kind, &Voters { backup, at_least: 0, down: &down }).await?;
        Ok(Collected {
            signed: SignedManifest { manifest, signatures: votes.signatures },
            vouchers: votes.vouchers,
            state,
            parts,
            failures,
        })
    }

    async fn collect(&self, collection: &mut Collection, progress: Progress<'_>) -> Result<(), Error> {
        let mut idle = 0;
        while idle < TRIES {
            self.update_certificates(collection).await?;
            let before = collection.complete();
            self.deal_round(collection, progress).await;
            if collection.complete() == collection.parts.len() {
                break;
            }
            idle = if collection.complete() > before { 0 } else { idle + 1 };
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    /// Reads the certificates anew, since a refresh may have replaced them.
    async fn update_certificates(&self, collection: &mut Collection) -> Result<(), Error> {
        let followed = self.trust().followed();
        let mut after = None;
        loop {
            let request = self.prepare(BackupCommand::Certificates { backup: collection.backup, after })?;
            let (page, next): CertificatePage = self.query_one("page of certificates", request).await?.for_check();
            page.into_iter().for_each(|(id, certificate)| collection.offer(id, certificate, &followed));
            match next {
                None => return Ok(()),
                Some(_) if next > after => after = next,
                Some(_) => return Err(bad("returned a page of certificates that does not advance the list").into()),
            }
        }
    }

    /// Records a custodian's receipt. A backup is good once it has those of all its custodians.
    ///
    /// # Errors
    /// `bad_signature`, also in a strict cluster, which needs the receipt's voucher. `not_found` for a forgotten backup,
    /// and the [general errors](Client#the-error-table) of a change.
    pub async fn confirm_backup(&self, receipt: Receipt) -> Result<(), Error> {
        self.commit_command(BackupCommand::Confirm(receipt)).await.map(drop)
    }

    /// Like [`Client::confirm_backup`], with the vouchers of the receipt's file.
    #[doc(hidden)]
    pub async fn confirm_vouched(&self, receipt: Receipt, vouchers: &Vouchers) -> Result<(), Error> {
        let Some(vouchers) = voucher_of_receipt(&receipt.signature, vouchers) else {
            return self.confirm_backup(receipt).await;
        };
        self.commit_command(StrictCommand::ConfirmFile(receipt, vouchers)).await.map(drop)
    }

    /// Records a batch of a custodian's receipt for a backup folder.
    #[doc(hidden)]
    pub async fn confirm_dealings(&self, receipt: DealingsReceipt, vouchers: &Vouchers) -> Result<(), Error> {
        let command: Command = match voucher_of_receipt(&receipt.signature, vouchers) {
            Some(vouchers) => StrictCommand::ConfirmDealings(receipt, vouchers).into(),
            None => ServiceCommand::Confirm(receipt).into(),
        };
        self.commit_command(command).await.map(drop)
    }
}

fn voucher_of_receipt(signature: &Signature, vouchers: &Vouchers) -> Option<Vouchers> {
    Some(vouchers.listing([signature])).filter(|listing| !listing.is_empty())
}

/// Counts the parts of a file as they are checked.
fn checking<'a>(progress: Progress<'a>, archive: &'a Archive) -> impl FnMut() + 'a {
    let mut checked = 0;
    move || {
        checked += 1;
        progress("checking", checked, archive.parts.len());
    }
}
