//! Has the cluster sign a document, waits for approvals, and writes the result.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use symbolon_client::{Client, Error, Name, RsaScheme, Signed, VerifiedKey, VerifyingKey, now_ms};
use symbolon_files::is_stdio;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, KeyVersion};
use symbolon_protocol::payload::{ContentRule, Pattern, Patterns};
use symbolon_protocol::state::proposals::ProposalState;

use super::json;
use super::read::read_list;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::keys::{self, key_id};
use crate::cli::common::out::{Done, fail, usage};
use crate::cli::common::outputs::Output;
use crate::cli::common::parse;
use crate::cli::common::payload::signs;
use crate::cli::signing::rsa::RsaOptions;
use crate::cli::signing::sign;

/// Certificates start this long ago, for verifiers whose clocks are behind.
pub(super) const BACKDATE_S: u64 = 60;
/// The end of the year 9999, the last date that X.509 can express.
const LATEST_S: u64 = 253_402_300_799;
const APPROVAL_POLL: Duration = Duration::from_secs(1);

/// What every issuing command takes.
#[derive(Debug, clap::Args)]
pub(super) struct Common {
    /// Name of the key that signs
    #[arg(value_parser = parse::name)]
    pub(super) key: Name,
    /// Write to a file [default: standard output]
    #[arg(long, value_name = "FILE")]
    pub(super) out: Option<PathBuf>,
    /// If the key needs approvals, wait this long for them, such as 30m
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    wait: Option<Duration>,
    /// Also write the bytes to be signed, for approvers to check with `approval show --file`
    #[arg(long, value_name = "FILE")]
    payload_out: Option<PathBuf>,
    #[command(flatten)]
    rsa: RsaOptions,
}

/// The key version that a document names as its signer.
pub(super) struct Issuer<'a> {
    pub(super) context: &'a Context,
    pub(super) args: &'a Common,
    pub(super) client: Client,
    pub(super) key: VerifiedKey,
    pub(super) version: KeyVersion,
    pub(super) public_key: VerifyingKey,
    /// Set for an RSA key.
    pub(super) scheme: Option<RsaScheme>,
    pub(super) rule: ContentRule,
    pub(super) now_s: u64,
    pub(super) out: Option<Output>,
    payload_out: Option<Output>,
}

impl<'a> Issuer<'a> {
    /// Checks the outputs against `inputs`, and looks up the key, whose suite must be able to sign `payload_type`.
    pub(super) async fn new(
        context: &'a Context,
        args: &'a Common,
        payload_type: &str,
        inputs: &[&Path],
    ) -> Done<Self> {
        check_nothing_is_lost(args, |_| false)?;
        Self::replacing(context, args, payload_type, inputs).await
    }

    /// Like [`Self::new`], for a command whose output may replace a revocation list.
    pub(super) async fn replacing(
        context: &'a Context,
        args: &'a Common,
        payload_type: &str,
        inputs: &[&Path],
    ) -> Done<Self> {
        if inputs.iter().filter(|path| is_stdio(path)).count() > 1 {
            return usage("standard input (-) can be read only once", "give the other inputs as files");
        }
        let mut outputs = context.outputs().reading(inputs);
        let out = outputs.optional(args.out.as_deref().filter(|path| !is_stdio(path)))?;
        let payload_out = args.payload_out.as_deref().map(|path| outputs.state("--payload-out", path)).transpose()?;
        let client = context.client(DEADLINE).await?;
        let key = client.show_key(&args.key).await?;
        keys::check_signs(&key)?;
        key.suite().check_signs(payload_type)?;
        let Some(current) = key.any_current() else {
            return fail(ErrorCode::WrongState, format!("key `{}` has no active version", args.key));
        };
        let version = current.core.version;
        let public_key = current.public_key.clone();
        let rule = key.view.policy.content.clone();
        let (client, scheme) = args.rsa.apply(client, key.suite(), payload_type)?;
        let now_s = now_ms() / 1000;
        Ok(Self { context, args, client, key, version, public_key, scheme, rule, now_s, out, payload_out })
    }

    /// Switches to the newest version whose public key is wanted, if that is an earlier one.
    pub(super) fn with_version(mut self, is_wanted: impl Fn(&VerifyingKey) -> bool) -> Self {
        let mut versions =
            self.key.view.versions.iter().rev().map(|version| version.number).filter(|number| *number <= self.version);
        let found = versions
            .find_map(|number| Some((number, self.key.verifying_key(number).filter(|key| is_wanted(key))?.clone())));
        if let Some((version, public_key)) = found.filter(|(version, _)| *version != self.version) {
            self.client = self.client.with_signing_version(version);
            self.version = version;
            self.public_key = public_key;
        }
        self
    }

    /// The `kid` of this version in `key export-public --format jwks`.
    pub(super) fn key_id(&self) -> String {
        key_id(&self.args.key, self.version)
    }

    /// The end of validity in seconds since 1970: as asked, or else the default within what the key allows.
    pub(super) fn expiry_s(&self, asked: Option<Duration>, default: Duration) -> Done<u64> {
        let allowed_ms = match &self.rule {
            ContentRule::SshCertificate(rule) => rule.max_validity_ms,
            ContentRule::X509(rule) => rule.max_validity_ms,
            ContentRule::Jws(rule) => rule.max_validity_ms,
            _ => u64::MAX,
        };
        let validity = asked.unwrap_or(default.min(Duration::from_millis(allowed_ms)));
        match self.now_s.saturating_add(validity.as_secs()) {
            end if end > self.now_s && end <= LATEST_S => Ok(end),
            _ => usage("--valid-for is out of range", "give at least 1s, ending before the year 10000"),
        }
    }

    /// Signs, after waiting for approvals if asked to, but not beyond the document's expiry.
    pub(super) async fn sign(&self, payload: &[u8], expiry_s: Option<u64>) -> Done<(Signed, Vec<u8>)> {
        self.payload_out.iter().try_for_each(|out| out.write(payload))?;
        let client = &self.client;
        let key = &self.args.key;
        let mut result = match self.args.wait {
            Some(_) => client.sign_any_approved(key, vec![payload.to_vec()]).await,
            None => client.sign_any(key, vec![payload.to_vec()]).await,
        };
        if let Some(proposal) = result.as_ref().err().and_then(Error::proposal) {
            let lifetime = Duration::from_secs(expiry_s.unwrap_or(u64::MAX).saturating_sub(now_ms() / 1000));
            self.await_approval(proposal, self.args.wait.unwrap_or_default().min(lifetime)).await?;
            result = client.sign_any(key, vec![payload.to_vec()]).await;
        }
        let signed = result.map_err(|error| match error.code() {
            // A second run would have another serial number and time, which the approval does not cover.
            ErrorCode::ApprovalNeeded => error.with_hint("add --wait 30m to request approval and wait for it"),
            ErrorCode::PayloadRefused => error.with_hint(format!("key `{key}` {}", signs(&self.rule))),
            ErrorCode::TooLarge => error.with_hint("shorten the document"),
            _ => error,
        })?;
        match signed.signatures.first().cloned() {
            Some(signature) if signed.public_key == self.public_key => Ok((signed, signature)),
            _ => fail(ErrorCode::EpochChanged, format!("key `{key}` was rotated meanwhile: run the command again")),
        }
    }

    async fn await_approval(&self, digest: Digest, mut limit: Duration) -> Done {
        let mut interrupt = std::pin::pin!(tokio::signal::ctrl_c());
        self.context.out.note(&format!("waiting for approval: symbolon approval approve {digest}"));
        let started = Instant::now();
        loop {
            let found = self.client.proposals().await?.into_iter().find(|proposal| proposal.digest == digest);
            match found.map(|proposal| (proposal.view.state, proposal)) {
                Some((ProposalState::Executed, _)) => return Ok(()),
                None | Some((ProposalState::Waiting, _)) if started.elapsed() < limit => {
                    if tokio::time::timeout(APPROVAL_POLL, &mut interrupt).await.is_ok() {
                        limit = Duration::ZERO;
                    }
                }
                Some((ProposalState::Waiting, proposal)) => {
                    self.client.withdraw(&proposal).await?;
                    let error = Error::new(ErrorCode::ApprovalNeeded, "not approved in time; the request is withdrawn");
                    return Err(error
                        .with_hint("run the command again with a longer --wait; the wait counts against --valid-for")
                        .into());
                }
                _ => return fail(ErrorCode::PermissionDenied, format!("proposal {digest} was not approved")),
            }
        }
    }

    /// Writes the finished document.
    pub(super) fn deliver(&self, signed: &Signed, issued: json::Document) -> Done {
        let out = &self.context.out;
        let text = format!("{}\n", issued.document);
        match &self.out {
            Some(file) => file.write(text.as_bytes())?,
            None if out.is_json() => {}
            None => out.raw(text.as_bytes())?,
        }
        if out.is_json() {
            return out.json(&json::Issued::new(&self.args.key, signed, issued));
        }
        out.note(&sign::receipt(&self.client, &self.args.key, signed));
        Ok(())
    }
}

/// The value to use by default, where a key's rule allows only one.
pub(super) fn only_allowed(patterns: &Patterns) -> Option<&str> {
    patterns.first().map(Pattern::as_str).filter(|only| patterns.len() == 1 && !only.contains('*'))
}

/// Refuses an `--out` that holds a revocation list, unless the new document keeps all its serial numbers.
pub(super) fn check_nothing_is_lost(args: &Common, is_kept: impl Fn(&[u8]) -> bool) -> Done {
    let Some(path) = args.out.as_deref().filter(|path| !is_stdio(path) && path.is_file()) else { return Ok(()) };
    let entries =
        read_list(path).ok().and_then(|(list, _)| list.tbs_cert_list.revoked_certificates).unwrap_or_default();
    if entries.iter().all(|entry| is_kept(entry.serial_number.as_bytes())) {
        return Ok(());
    }
    usage(
        format!("{} lists revocations that would be lost", path.display()),
        "name another file, or pass this one to `x509 crl --previous`",
    )
}
