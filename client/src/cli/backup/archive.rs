//! Reads and checks a backup file, and the other files that custodians handle.

use std::path::Path;

use symbolon_client::Error;
use symbolon_files::{identity, input};
use symbolon_protocol::backup::BackupFile;
use symbolon_protocol::backup::archive::VerifiedArchive;
use symbolon_protocol::backup::custodian::Custodian;
use symbolon_protocol::backup::file::{File, LARGE_BYTES, SMALL_BYTES};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{ClusterId, Digest};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::strict::{Assurance, Pin, committing_identity};

use crate::cli::common::context::Context;
use crate::cli::common::files;
use crate::cli::common::meter::Meter;
use crate::cli::common::out::{Done, Stop, first_of, usage};

pub(super) const FIRST_FORMAT_LACKS: &str = "this file has the first format, which leaves out tenants, login roles, the \
    subjects of clients, owners with their ACL policies and auth methods, mounts, leases, settings, schedules, \
    deletion locks and waiting times, the rule for earlier versions, and the rules and labels of secrets";

pub(super) fn cluster_id(text: &str) -> Result<ClusterId, &'static str> {
    // It may have been dictated in groups.
    let digits = String::from_iter(text.split_whitespace()).to_ascii_lowercase();
    digits.parse().map_err(|_| "a cluster id has 64 hexadecimal digits; `symbolon status` prints it")
}

/// Reads a file of one kind. Text kinds may have passed through an editor or a mail client.
pub(crate) fn load<F: File>(path: &Path) -> Done<F> {
    let invalid = |cause: String| {
        let error = Error::new(ErrorCode::VerificationFailed, format!("{} {cause}", path.display()));
        error.with_hint("check the path, or use another copy of the file")
    };
    if let Some(start) = input::start_if_large(path, LARGE_BYTES).filter(|_| !F::IS_TEXT) {
        F::body_of(&start).map_err(invalid)?;
    }
    let bytes = input::read(path, if F::IS_TEXT { SMALL_BYTES } else { LARGE_BYTES });
    let bytes = zeroize::Zeroizing::new(bytes.map_err(files::refused(ErrorCode::VerificationFailed, path))?);
    let text = F::IS_TEXT.then(|| symbolon_files::text::decode(&bytes).ok()).flatten().map(zeroize::Zeroizing::new);
    F::from_file(text.as_ref().map_or(&bytes, |text| text.trim_start().as_bytes()))
        .map_err(|cause| invalid(cause).into())
}

/// Whether a path is the folder of a backup service, which some options need.
pub(super) fn is_folder(path: &Path, is_needed: bool) -> Done<bool> {
    if is_needed && !path.is_dir() {
        return usage(format!("{} is not a backup folder", path.display()), "leave --as-of and --without out");
    }
    Ok(path.is_dir())
}

pub(super) fn custodian_key(path: &Path) -> Done<Identity> {
    const HINT: &str = "give the private key that `symbolon custodian new` wrote";
    identity::read_any(path).map(|(_, seed)| Identity::from_seed(&seed)).map_err(|error| {
        let hint = error.hint.as_deref().filter(|_| error.is_exposed).unwrap_or(HINT);
        let other = || Error::new(ErrorCode::LocalFile, error.message.clone()).with_hint(hint);
        symbolon_client::keyfile::explain_form(path).unwrap_or_else(other).into()
    })
}

/// The identity under which a backup knows the custodian with this key: the committing one of its seed, if that is listed.
pub(super) fn as_listed(key: Identity, custodians: &[Custodian]) -> Identity {
    let committing = committing_identity(key.expose_seed());
    if custodians.iter().any(|known| known.identity == committing.public()) { committing } else { key }
}

/// The warning for a dealer whose handover a strict cluster will not take by itself.
pub(super) fn needs_digest(state: &Digest) -> String {
    format!(
        "this handover has no vouchers: if you trust your copy of the backup, tell the administrators its state digest, {state}"
    )
}

/// The option that names the switch of a backup's cluster.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct BackupPin {
    /// Pin of the backup's cluster, if that has switched to strictness, obtained from its administrators
    #[arg(long, value_name = "PIN")]
    pub(super) backup_pin: Option<Pin>,
}

impl BackupPin {
    pub(super) fn check(self, path: &Path, assurance: Assurance) -> Done {
        assurance.check_pin(self.backup_pin).map_err(|refusal| {
            let error = Error::new(refusal.code, format!("{}: {}", path.display(), refusal.message));
            error
                .with_hint(
                    "give --backup-pin with the pin that `symbolon cluster strict status` showed in that cluster",
                )
                .into()
        })
    }
}

/// The failure of a check of a backup file.
pub(super) fn invalid(path: &Path) -> impl Fn(Refusal) -> Stop {
    move |refusal| {
        let hint = if refusal.details.contains_key("culprits") {
            "create another backup with `symbolon backup create --without NODE`, and examine that node"
        } else {
            "check that the file and the key belong together: `symbolon backup inspect` names the custodians"
        };
        Error::from(Refusal { message: format!("{}: {}", path.display(), refusal.message), ..refusal })
            .with_hint(hint)
            .into()
    }
}

pub(super) fn verified<'a>(meter: &Meter, path: &Path, file: &'a BackupFile) -> Done<VerifiedArchive<'a>> {
    file.verify(&mut meter.counter("checking", file.contents().parts.len())).map_err(invalid(path))
}

/// Names the versions of secrets whose key version is not `there`.
pub(super) fn warn_unreadable(context: &Context, there: &str, secrets: &[impl ToString]) {
    if !secrets.is_empty() {
        let names = first_of(secrets.iter().map(ToString::to_string));
        context.out.warn(&format!("unreadable, because their key versions are not {there}: {names}"));
    }
}
