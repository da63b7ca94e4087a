//! What was copied and what was left behind. This is also the JSON view.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use symbolon_client::Error;
use symbolon_protocol::error::ErrorCode;

use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, Out, Stop};

/// Why something is left behind. The greatest in a report decides the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// The agent has no such thing, or Vault does not give it out.
    Unsupported,
    /// The item was copied without this.
    Partial,
    Refused,
    /// A role would have more access than it had, or secrets would last longer.
    Held,
    Denied,
    Differs,
    Failed,
    /// A server cannot be reached, which ends the run.
    Unreachable,
}

impl Cause {
    const fn name(self) -> &'static str {
        match self {
            Self::Unsupported => "unsupported",
            Self::Partial => "partial",
            Self::Refused => "refused",
            Self::Held => "held",
            Self::Denied => "denied",
            Self::Differs => "differs",
            Self::Failed | Self::Unreachable => "failed",
        }
    }

    /// A failure, a denial or a difference may hide anything, so `--accept` takes none of them.
    pub(super) fn is_acceptable(self) -> bool {
        self <= Self::Held
    }

    const fn code(self) -> ErrorCode {
        match self {
            Self::Unsupported | Self::Partial | Self::Refused | Self::Held => ErrorCode::WrongState,
            Self::Denied => ErrorCode::PermissionDenied,
            Self::Differs => ErrorCode::VerificationFailed,
            Self::Failed | Self::Unreachable => ErrorCode::Unreachable,
        }
    }
}

impl Serialize for Cause {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Fault {
    pub(super) cause: Cause,
    /// The reason. It never holds a secret's value, or the name of one of its fields.
    pub(super) reason: String,
}

impl Fault {
    pub(super) fn new(cause: Cause, reason: impl Into<String>) -> Self {
        Self { cause, reason: reason.into() }
    }

    /// Ends the run. Exit code 5 is kept for one that has come to its end.
    pub(super) fn stop(self, hint: &str) -> Stop {
        let code = if self.cause.is_acceptable() { ErrorCode::InvalidArgument } else { self.cause.code() };
        Error::new(code, self.reason).with_hint(hint).into()
    }
}

/// What became of an item that is now the same on both sides, or would be after a dry run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Unchanged,
    Copied,
}

#[derive(Debug, Default, Serialize)]
struct Count {
    copied: usize,
    unchanged: usize,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Left {
    kind: &'static str,
    name: String,
    #[serde(flatten)]
    fault: Fault,
}

impl Left {
    /// Whether it is `KIND` or `KIND:NAME`. The tables spell a kind with blanks.
    fn is_named(&self, given: &str) -> bool {
        let (kind, name) = given.split_once(':').unwrap_or((given, self.name.as_str()));
        kind.replace(' ', "_") == self.kind && name == self.name
    }
}

fn print_left(out: &Out, title: &str, items: &BTreeSet<Left>) -> Done {
    if items.is_empty() {
        return Ok(());
    }
    out.block(&format!("\n{title}:"))?;
    let rows = items.iter().map(|Left { kind, name, fault }| {
        vec![kind.replace('_', " "), name.clone(), fault.cause.name().to_owned(), fault.reason.clone()]
    });
    out.table(&["KIND", "NAME", "CAUSE", "REASON"], rows.collect())
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Replaced {
    kind: &'static str,
    name: String,
}

#[derive(Debug, Serialize)]
pub(super) struct Report {
    dry_run: bool,
    /// By kind.
    carried: BTreeMap<&'static str, Count>,
    /// What `--overwrite` applies to.
    replaced: BTreeSet<Replaced>,
    left_behind: BTreeSet<Left>,
    /// What `--accept` has taken out of `left_behind`.
    accepted: BTreeSet<Left>,
}

pub(super) const KV_MOUNT: &str = "kv_mount";
pub(super) const SECRET: &str = "secret";
pub(super) const POLICY: &str = "policy";
pub(super) const AUTH_MOUNT: &str = "auth_mount";
pub(super) const GROUP: &str = "group";
pub(super) const ROLE: &str = "role";

impl Report {
    pub(super) fn new(dry_run: bool) -> Self {
        let carried = [KV_MOUNT, SECRET, POLICY, AUTH_MOUNT, GROUP, ROLE].map(|kind| (kind, Count::default()));
        Self {
            dry_run,
            carried: carried.into(),
            replaced: BTreeSet::new(),
            left_behind: BTreeSet::new(),
            accepted: BTreeSet::new(),
        }
    }

    pub(super) fn count(&mut self, kind: &'static str, outcome: Outcome) {
        let count = self.carried.entry(kind).or_default();
        match outcome {
            Outcome::Copied => count.copied += 1,
            Outcome::Unchanged => count.unchanged += 1,
        }
    }

    pub(super) fn replace(&mut self, kind: &'static str, name: &str) {
        self.replaced.insert(Replaced { kind, name: name.to_owned() });
    }

    pub(super) fn leave(&mut self, kind: &'static str, name: &str, fault: Fault) {
        self.left_behind.insert(Left { kind, name: name.to_owned(), fault });
    }

    /// Sets aside what is named.
    pub(super) fn accepting(self, named: &[String]) -> Self {
        let is_accepted = |left: &Left| left.fault.cause.is_acceptable() && named.iter().any(|one| left.is_named(one));
        let (accepted, left_behind) = self.left_behind.into_iter().partition(is_accepted);
        Self { left_behind, accepted, ..self }
    }

    pub(super) fn print(&self, context: &Context) -> Done {
        match context.out.is_json() {
            true => context.out.json(self)?,
            false => self.print_tables(context)?,
        }
        let worst = self.left_behind.iter().map(|left| left.fault.cause).max();
        worst.map_or(Ok(()), |cause| Err(Stop::Told(cause.code().row().exit)))
    }

    fn print_tables(&self, context: &Context) -> Done {
        let out = &context.out;
        let rows = (self.carried.iter())
            .map(|(kind, count)| vec![kind.replace('_', " "), count.copied.to_string(), count.unchanged.to_string()]);
        out.table(&["KIND", if self.dry_run { "TO COPY" } else { "COPIED" }, "UNCHANGED"], rows.collect())?;
        if !self.replaced.is_empty() {
            out.block(if self.dry_run { "\nTo replace:" } else { "\nReplaced:" })?;
            let rows = self.replaced.iter().map(|Replaced { kind, name }| vec![kind.replace('_', " "), name.clone()]);
            out.table(&["KIND", "NAME"], rows.collect())?;
        }
        print_left(out, "Left behind, as accepted", &self.accepted)?;
        print_left(out, "Left behind", &self.left_behind)?;
        if self.left_behind.is_empty() {
            out.block(if self.accepted.is_empty() {
                "\nNothing is left behind."
            } else {
                "\nNothing else is left behind."
            })?;
        }
        if self.dry_run {
            out.note(
                "nothing was written; the target may refuse more, such as an issuer that it is not configured for",
            );
        }
        Ok(())
    }
}
