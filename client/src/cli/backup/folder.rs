//! What custodians do offline with the folder of a backup service: inspect it, verify it, and deal from it.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use rand_core::OsRng;
use symbolon_client::backup::folder::{self, Folder, in_file};
use symbolon_client::secrets::SecretPath;
use symbolon_client::{Error, Name};
use symbolon_protocol::backup::VersionId;
use symbolon_protocol::backup::file::File as _;
use symbolon_protocol::backup::handover::Invitation;
use symbolon_protocol::backup::snapshot::Origin;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::id::{ClusterId, KeyId, KeyVersion, NodeId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::backup::{
    Chain, CustodianKey, Dealer, Dealings, DealingsFile, Dealt, HandoverWriter, INDEX_BYTES, LaterChanges, Seat,
    StateFile, handover_header,
};
use symbolon_protocol::internal::seats::TooFewSeats;
use symbolon_protocol::internal::strict::{Assurance, Strictness, Vouched, Vouchers, chain_vouchers};
use symbolon_protocol::suite::KeySuite;

use super::archive::{as_listed, needs_digest};
use super::json;
use crate::cli::common::context::Context;
use crate::cli::common::meter::Meter;
use crate::cli::common::names::{counted, versioned};
use crate::cli::common::out::{Done, Stop, first_of};
use crate::cli::common::outputs::Output;
use crate::cli::common::parse;

/// A folder with its verified state.
pub(super) struct Opened<'a> {
    context: &'a Context,
    folder: Folder,
    chain: Chain,
    /// Whether the user chose the entry.
    is_chosen: bool,
    /// The files of dealings that are damaged, or that a holder dealt wrongly.
    faults: Vec<String>,
    culprits: BTreeSet<String>,
}

impl<'a> Opened<'a> {
    /// Verifies the state up to an entry. `inspect` is given each file of it.
    pub(super) fn new(
        context: &'a Context,
        path: &Path,
        as_of: Option<u64>,
        inspect: impl FnMut(&StateFile),
    ) -> Done<Self> {
        let folder = Folder::open(path)?;
        let chain = folder.chain(as_of.unwrap_or(u64::MAX), inspect)?;
        let faults = Vec::new();
        let culprits = BTreeSet::new();
        Ok(Self { context, folder, chain, is_chosen: as_of.is_some(), faults, culprits })
    }

    pub(super) const fn cluster(&self) -> ClusterId {
        self.chain.origin.cluster
    }

    pub(super) fn assurance(&self) -> Assurance {
        self.chain.assurance()
    }

    /// The files with dealings of the versions that are not destroyed.
    fn live_paths(&self) -> Done<Vec<(VersionId, PathBuf)>> {
        let live: BTreeSet<VersionId> = (self.chain.state.keys.iter())
            .flat_map(|(id, key)| key.live_versions().map(|(number, _)| (*id, number)))
            .collect();
        let mut paths = self.folder.dealings_paths()?;
        paths.retain(|(id, _)| live.contains(id));
        Ok(paths)
    }

    /// The first line of a handover, which only RSA versions and those with seats can change. Dealing reports the files
    /// that cannot be read.
    fn handover_header(&self) -> Done<&'static [u8]> {
        let may_be_later = |key: &KeyId| {
            key.suite() == KeySuite::Rsa || key.suite().is_ml_dsa() || key.purpose().can_be_post_quantum()
        };
        let paths = self.live_paths()?.into_iter().filter(|((key, _), _)| may_be_later(key));
        let dealings = paths.filter_map(|(_, path)| folder::read::<DealingsFile>(&path).ok());
        Ok(handover_header(dealings.map(|file| file.value.part.certificate.core)))
    }

    /// Visits the valid dealings of every version that is not destroyed. `visit` returns the dealers that it blames.
    fn each_set(&mut self, step: &'static str, mut visit: impl FnMut(&Dealings) -> Done<Vec<NodeId>>) -> Done {
        let paths = self.live_paths()?;
        let meter = Meter::new(self.context);
        let mut count = meter.counter(step, paths.len());
        for (_, path) in paths {
            let verify = |file: DealingsFile| {
                // A set from before the switch. Its version counts as missing until the service has dealt it again.
                if file.proof.is_none() && matches!(self.assurance(), Assurance::Switch(_)) {
                    return Ok(None);
                }
                file.verify(&self.chain.followed, &self.chain.state).map_err(|refusal| in_file(&path, refusal))?;
                Ok(Some(file.value))
            };
            match folder::read(&path).and_then(verify) {
                Ok(None) => {}
                Ok(Some(dealings)) => {
                    let core = &dealings.part.certificate.core;
                    for dealer in visit(&dealings)? {
                        let name = self
                            .chain
                            .followed
                            .member(dealer)
                            .map_or_else(|| dealer.to_string(), |member| member.name.to_string());
                        self.faults.push(format!(
                            "{name} dealt an invalid subshare of {}",
                            versioned(&core.name, core.version)
                        ));
                        self.culprits.insert(name);
                    }
                }
                Err(error) => self.faults.push(error.message().to_owned()),
            }
            count();
        }
        Ok(())
    }

    /// Fails if any dealings were invalid. `remedy` is the command that leaves a dealer out.
    fn check_faults(self, done: &str, remedy: &str) -> Done {
        if self.faults.is_empty() {
            return Ok(());
        }
        let refusal = Refusal::new(ErrorCode::VerificationFailed, format!("{}; {done}", first_of(self.faults.iter())));
        let culprits = Vec::from_iter(self.culprits);
        Err(Stop::from(match culprits.join(",") {
            names if names.is_empty() => Error::from(refusal).with_hint("use another copy of the folder"),
            names => Error::from(refusal.with("culprits", Detail::List(culprits)))
                .with_hint(format!("{remedy} --without {names}, and examine that node")),
        }))
    }

    fn no_custodian(&self) -> Stop {
        let custody = self.chain.custody().map(|custody| format!(", which is held by {custody}")).unwrap_or_default();
        let error = Error::new(
            ErrorCode::VerificationFailed,
            format!("this key belongs to no custodian of the backup{custody}"),
        );
        error.with_hint("check that the folder and the key belong together").into()
    }

    /// Verifies every public value, and with a key also that custodian's subshares.
    pub(super) fn verify(mut self, key: Option<Identity>, receipt: Option<Output>) -> Done {
        let identity = key.map(|key| as_listed(key, self.chain.custodians()));
        let key = identity.as_ref().map(CustodianKey::new);
        let custody = self.chain.custody().cloned();
        let seat = key
            .as_ref()
            .map(|key| custody.as_ref().and_then(|custody| key.seat(custody)).ok_or_else(|| self.no_custodian()));
        let custodian = key.as_ref().zip(seat.transpose()?);
        let mut valid = Vec::new();
        let mut dealt = BTreeSet::new();
        let mut complete = BTreeSet::new();
        self.each_set("checking", |dealings| {
            if Some(&dealings.custody) != custody.as_ref() {
                return Ok(Vec::new());
            }
            let bad = custodian.as_ref().map(|(key, seat)| key.bad_dealers(dealings, seat)).unwrap_or_default();
            if bad.is_empty() {
                let report = dealings.report();
                valid.push((report.version, report.digest));
                dealt.insert(report.version);
                complete.extend(report.is_complete.then_some(report.version));
            }
            Ok(bad)
        })?;
        if let Some(((key, seat), out)) = custodian.as_ref().zip(receipt.as_ref()) {
            out.write(&key.receipts(self.cluster(), seat, &valid)?.to_file())?;
        }
        let fulls = self.folder.state_paths()?.into_iter().filter(|path| path.is_full).map(|path| path.index);
        let name = custodian.map(|(_, seat)| seat.name.to_string());
        let document = json::Folder::new(&self.chain, fulls.collect(), (&dealt, &complete), name);
        self.show(&document, receipt.as_ref())?;
        self.check_faults("everything else is valid", "run `symbolon backup run` with")?;
        if document.missing.is_empty() {
            return Ok(());
        }
        let error =
            Error::new(ErrorCode::WrongState, format!("the folder lacks {}", first_of(document.missing.iter())));
        Err(error
            .with_hint("everything else is valid; copy it again once `symbolon backup status --check` passes")
            .into())
    }

    fn show(&self, folder: &json::Folder, receipt: Option<&Output>) -> Done {
        let out = &self.context.out;
        if out.is_json() {
            return out.json(folder);
        }
        out.line(&folder.summary())?;
        out.line(&format!("cluster {} {}, entry {}", folder.cluster_name, folder.cluster, folder.index))?;
        out.line(&folder.basis.summary())?;
        out.line(&format!("full snapshots at the entries {}", first_of(folder.full_snapshots.iter().rev())))?;
        for (versions, what) in [(&folder.degraded, "degraded"), (&folder.not_included, "not included")] {
            if !versions.is_empty() {
                out.warn(&format!("{what}: {}", first_of(versions.iter())));
            }
        }
        match (&folder.custodian, receipt) {
            (Some(name), Some(receipt)) => {
                out.line(&format!("checked the shares of custodian {name}; wrote {}", receipt.path.display()))?;
                out.note("record the receipt with `symbolon backup confirm`");
            }
            (Some(name), None) => {
                out.line(&format!("checked the shares of custodian {name}; --out writes a receipt"))?
            }
            (None, _) => out.note("the encrypted shares were not checked: that takes each custodian's --key"),
        }
        Ok(())
    }

    /// Writes a custodian's handover. `files` are those of the state.
    pub(super) fn deal(
        mut self,
        (invitation, fingerprint): (&Vouched<Invitation>, &ClusterId),
        (identity, without): (Identity, &[Name]),
        seats: TooFewSeats,
        files: Vec<StateFile>,
        out: &Output,
    ) -> Done {
        let accepted = invitation.accept(fingerprint, &self.cluster());
        let accepted = accepted
            .map_err(|refusal| Error::from(refusal).with_hint("ask the new cluster's administrators"))?
            .with_seats(seats);
        accepted.check_source(self.assurance())?;
        let identity = &as_listed(identity, self.chain.custodians());
        let key = CustodianKey::new(identity);
        let without = folder::node_ids(&self.chain.followed, without)?;
        let mut file = out.open()?;
        let mut writer = HandoverWriter::default();
        let mut seat = None::<Seat>;
        let mut write = |bytes: &[u8]| file.write_all(bytes).map_err(|error| out.failed(&error));
        let mut dealt = BTreeSet::new();
        write(self.handover_header()?)?;
        self.each_set("dealing", |dealings| {
            let Some(own) = key.seat(&dealings.custody) else { return Ok(Vec::new()) };
            let own = seat.insert(own);
            let (sharing, share) = match key.share(dealings, own, &without) {
                Ok(opened) => opened,
                Err(bad) => return Ok(bad),
            };
            let old = dealings.part.certificate.core.threshold;
            let (base, dealing) = accepted.deal(sharing, (own.number, &share), old, &mut OsRng)?;
            dealt.insert(dealings.part.id());
            write(&writer.push(&Dealt { dealer: own.number, base, dealing })).map(|()| Vec::new())
        })?;
        let Some(Seat { name, .. }) = seat else {
            let error = self.no_custodian();
            return self.check_faults("nothing was dealt", "").and(Err(error));
        };
        let document =
            json::Dealt { custodian: name.to_string(), versions: writer.versions(), cluster: fingerprint.to_string() };
        let later = self.later_state()?;
        let changes = later.as_ref().map(|later| later.changes.clone());
        let is_listed = self.chain.custodians().iter().any(|known| known.identity == identity.public());
        if Strictness::of(&invitation.value.genesis).is_strict() && !(is_listed && self.assurance().is_vouched()) {
            self.context.out.warn(&needs_digest(&self.chain.state_digest()));
        }
        let dealer = Dealer::Custodian { name, identity: identity.public(), files, later: changes };
        let links = later.as_ref().map(|later| later.link_vouchers.clone()).unwrap_or_default();
        let index = writer.finish(&accepted, dealer, identity, links)?;
        if index.len() as u64 > INDEX_BYTES {
            let message = format!("the state and its later revocations exceed {} MiB", INDEX_BYTES >> 20);
            return Err(Error::new(ErrorCode::TooLarge, message).with_hint("choose a later entry").into());
        }
        write(&index)?;
        file.commit().map_err(|error| out.failed(&error))?;
        show_dealt(self.context, &document, &invitation.value, &out.path)?;
        let Origin { index, time_ms, .. } = self.chain.origin;
        self.context.out.note(&format!("the state is that of entry {index}, {}", parse::rfc3339(time_ms)));
        if let Some(later) = later {
            self.context.out.warn(&later.warning(index));
            later.changes.undone(index).iter().for_each(|warning| self.context.out.warn(warning));
        }
        let missing = json::Folder::new(&self.chain, Vec::new(), (&dealt, &dealt), None).missing;
        if !missing.is_empty() {
            self.context.out.warn(&format!("the folder has too few dealings of {}", first_of(missing.iter())));
            if matches!(self.assurance(), Assurance::Switch(_)) {
                self.context
                    .out
                    .note("dealings from before the cluster became strict need --as-of with an entry before that, and no --backup-pin");
            }
        }
        self.check_faults("the handover has everything else", "have every custodian deal again with")
    }

    /// What `--as-of` leaves behind; `None` without that option.
    fn later_state(&self) -> Done<Option<LaterState>> {
        if !self.is_chosen {
            return Ok(None);
        }
        let Chain { origin, state, .. } = &self.chain;
        let mut later = LaterState { link_vouchers: chain_vouchers(&self.chain.followed), ..LaterState::default() };
        let mut end = origin.index;
        for path in self.folder.state_paths()?.iter().filter(|path| path.index > origin.index) {
            let file = match path.read_verified(origin.cluster, &later.link_vouchers) {
                Ok((file, followed)) if self.assurance().admits_later(Assurance::of(&followed)) => {
                    later.link_vouchers.merge(&chain_vouchers(&followed));
                    file
                }
                Ok(_) => {
                    self.context.out.warn(&format!("{} is not of this strict cluster", path.path.display()));
                    later.changes.is_incomplete = true;
                    continue;
                }
                Err(error) => {
                    self.context.out.warn(error.message());
                    later.changes.is_incomplete = true;
                    continue;
                }
            };
            later.changes.is_incomplete |= file.manifest.since.is_some_and(|since| since != end);
            end = path.index;
            for (id, key) in &file.increment.keys {
                let is_known =
                    |number| state.keys.get(id).is_some_and(|old| old.live_versions().any(|(one, _)| one == number));
                let new = key.live_versions().filter(|(number, _)| !is_known(*number));
                later.versions.extend(new.map(|(number, _)| (key.saved.record.name.clone(), number)));
            }
            let changed =
                file.increment.secrets.iter().filter(|(path, secret)| state.secrets.get(*path) != Some(*secret));
            later.secrets.extend(changed.map(|(path, _)| path.clone()));
            later.changes.add_file(state, file);
        }
        later
            .changes
            .check()
            .map_err(|refusal| in_file(self.folder.root(), refusal).with_hint("choose a later entry"))?;
        Ok(Some(later))
    }
}

/// What a folder holds after the state that is restored.
#[derive(Default)]
struct LaterState {
    changes: LaterChanges,
    /// The vouchers of the links in those files.
    link_vouchers: Vouchers,
    versions: BTreeSet<(Name, KeyVersion)>,
    secrets: BTreeSet<SecretPath>,
}

impl LaterState {
    fn warning(&self, index: u64) -> String {
        let versions = self.versions.iter().map(|(name, number)| versioned(name, *number));
        let lost: Vec<_> =
            versions.chain(self.secrets.iter().map(|path| format!("a change to secret `{path}`"))).collect();
        let named = if lost.is_empty() { String::new() } else { format!(", such as {}", first_of(lost.iter())) };
        format!("everything after entry {index} is left out{named}")
    }
}

pub(super) fn show_dealt(context: &Context, dealt: &json::Dealt, invitation: &Invitation, out: &Path) -> Done {
    if context.out.is_json() {
        return context.out.json(dealt);
    }
    let json::Dealt { custodian, versions, .. } = dealt;
    context.out.line(&format!(
        "custodian {custodian} dealt {} to {}",
        counted(versions, "share"),
        invitation.summary()
    ))?;
    context.out.line(&format!("wrote {}", out.display()))
}
