//! The error type of every call: a code, a message, a hint and details.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::Path;

use symbolon_files::secret::{Missing, show_path};
use symbolon_protocol::certainty::Certainty;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::id::{Digest, Name, RequestId};
use symbolon_protocol::internal::{NEEDS_SETTING, RequiredVersion, SUSPENDED};

/// The detail of an error that names what waits for approvals.
pub(crate) const PROPOSAL: &str = "proposal";
/// The detail that marks a report, or an error, about an answer which too few voters have confirmed.
#[doc(hidden)]
pub const UNCONFIRMED: &str = "unconfirmed";
/// The detail that marks a report about a call which is still under way: the seconds that it has waited.
#[doc(hidden)]
pub const WAITING: &str = "waiting";
/// The detail that marks a report about a switch to strictness which the client has followed without a pin: that pin.
#[doc(hidden)]
pub const UNPINNED: &str = "unpinned";
/// The detail that marks an error about a pin which no node's chain has.
pub(crate) const WRONG_PIN: &str = "wrong_pin";
/// The detail that marks a report about a proposal which has not taken this client's justification: its digest.
#[doc(hidden)]
pub const UNJUSTIFIED: &str = "unjustified";

const UNKNOWN_HINT: &str =
    "the request may still take effect: check before you repeat it (`symbolon key show`, `client list`, `member list`)";
const UPGRADE_HINT: &str = "install this release on every node, raise the state version, and repeat the command";
const SETTING_HINT: &str = "only an administrator changes settings; `symbolon cluster settings` shows them";
const PIN_HINT: &str = "the pin comes from --strict-pin, SYMBOLON_STRICT_PIN or the profile";
const TOO_FEW_HINT: &str =
    "let this machine reach the other voters, at their own addresses or with --endpoints; see --require-majority";
const SUSPENDED_HINT: &str = "no role helps a suspended client: an administrator ends the suspension with `symbolon client resume NAME`, \
    which may wait for approvals";
const COMMITTED_HINT: &str = "the change stays in effect: do not repeat it before you have checked the current state";

/// The refusal which says that a request waits for approvals as `proposal`.
pub(crate) fn waits(proposal: Digest) -> Refusal {
    let message = format!("this waits for approvals, as proposal {proposal}");
    Refusal::new(ErrorCode::ApprovalNeeded, message).with(PROPOSAL, Detail::Text(proposal.to_string()))
}

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    refusal: Refusal,
    request: Option<RequestId>,
    hint: Option<String>,
}

impl Error {
    /// An error without details.
    #[must_use]
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Refusal::new(code, message).into()
    }
    /// A local file that cannot be used; `verb` is what was tried, such as `read`.
    #[must_use]
    pub fn file(verb: &str, path: &Path, error: &io::Error) -> Self {
        Self::new(ErrorCode::LocalFile, format!("cannot {verb} {}: {error}", show_path(path)))
    }
    /// Replaces the error code's default hint.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
    /// The digest of the proposal, if the call failed because it waits for approvals.
    #[must_use]
    pub fn proposal(&self) -> Option<Digest> {
        match self.details().get(PROPOSAL) {
            Some(Detail::Text(digest)) if self.code() == ErrorCode::ApprovalNeeded => digest.parse().ok(),
            _ => None,
        }
    }
    /// With another message.
    #[must_use]
    pub(crate) fn with_message(mut self, message: String) -> Self {
        self.refusal.message = message;
        self
    }
    /// Prefixes the message with the node that it is about.
    #[must_use]
    pub(crate) fn at_node(self, node: &Name) -> Self {
        let message = format!("{node}: {}", self.message());
        self.with_message(message)
    }
    /// As the error of a request.
    #[must_use]
    pub(crate) fn of_request(mut self, id: RequestId) -> Self {
        self.request = Some(id);
        self
    }
    /// The error's code, for programs to branch on.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        self.refusal.code
    }
    /// The error's message, for people.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.refusal.message
    }
    /// A hint on what to do next.
    #[must_use]
    pub fn hint(&self) -> &str {
        match (Certainty::of(&self.refusal), &self.hint) {
            // Any other advice assumes that the request failed.
            (Some(Certainty::Unknown), _) => UNKNOWN_HINT,
            // A command's own advice for this code is about rights.
            _ if self.is_about_suspended_client() && !self.may_take_effect() => SUSPENDED_HINT,
            (_, Some(hint)) => hint,
            (Some(Certainty::Committed), None) => COMMITTED_HINT,
            _ if self.needs_upgrade() => UPGRADE_HINT,
            _ if self.needs_setting() => SETTING_HINT,
            _ if self.refusal.details.contains_key(WRONG_PIN) => PIN_HINT,
            _ if self.refusal.details.contains_key(UNCONFIRMED) => TOO_FEW_HINT,
            _ => self.code().row().hint,
        }
    }
    /// Whether a later state version would not refuse this. Nodes up to release 0.4.0 say so only in the message.
    fn needs_upgrade(&self) -> bool {
        RequiredVersion::of(&self.refusal).is_some() || self.message().contains("`symbolon cluster upgrade")
    }
    /// Whether a setting would lift this refusal. That of an import says so only in the message, since its details are
    /// part of released histories.
    fn needs_setting(&self) -> bool {
        self.refusal.details.contains_key(NEEDS_SETTING) || self.message().contains("--enable key-import`")
    }
    /// Whether a client is refused because it is suspended.
    fn is_about_suspended_client(&self) -> bool {
        self.refusal.details.contains_key(SUSPENDED)
    }
    /// Whether [`Error::hint`] is specific to this error, and not the default hint for its code.
    #[must_use]
    pub fn has_own_hint(&self) -> bool {
        self.hint.is_some() || self.may_take_effect()
    }
    /// The error's details, for rewriting on the client's side.
    pub(crate) fn details_mut(&mut self) -> &mut BTreeMap<String, Detail> {
        &mut self.refusal.details
    }
    /// Machine-readable details of the error.
    #[must_use]
    pub fn details(&self) -> &BTreeMap<String, Detail> {
        &self.refusal.details
    }
    /// The request that failed, where one was sent; `symbolon request explain` asks the nodes about it.
    #[must_use]
    pub fn request_id(&self) -> Option<RequestId> {
        self.request
    }
    /// Whether a change may be in effect despite this error, now or later: its outcome is unknown, or it was committed
    /// and a later step failed. The detail `outcome` says which. Check the state before you repeat such a call.
    #[must_use]
    pub fn may_take_effect(&self) -> bool {
        matches!(Certainty::of(&self.refusal), Some(Certainty::Unknown | Certainty::Committed))
    }
    /// Marks this as the error of a step after the commit of `request`. Does nothing if [`Error::may_take_effect`]
    /// already.
    #[must_use]
    pub fn after_commit(self, request: RequestId) -> Self {
        if self.may_take_effect() {
            return self;
        }
        let message = format!("{}; request {request} was committed before this error", self.refusal.message);
        let refusal = Certainty::Committed.mark(Refusal { message, ..self.refusal });
        Self { refusal, request: self.request.or(Some(request)), hint: self.hint }
    }
    /// As the error of a repeated request whose first attempt may have taken effect.
    pub(crate) fn of_repetition(self) -> Self {
        match Certainty::of(&self.refusal) {
            Some(_) => self,
            None => Self { refusal: Certainty::Unknown.mark(self.refusal), ..self },
        }
    }
    /// Whether the same call may succeed later without a change.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.code().row().retryable
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let error = Self { refusal, request: None, hint: None };
        match error.proposal() {
            Some(proposal) => error.with_hint(format!(
                "an approver reviews it with `symbolon approval show {proposal}` and approves it with `symbolon \
                 approval approve {proposal}`"
            )),
            None => error,
        }
    }
}

impl From<Missing> for Error {
    fn from(missing: Missing) -> Self {
        Self::new(ErrorCode::LocalFile, missing).with_hint("save the secret in a file with mode 600, and give its path")
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message())
    }
}

impl std::error::Error for Error {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_to_upgrade_follows_the_mark_or_the_words_of_an_earlier_node() {
        let refusal = |message| Refusal::new(ErrorCode::InvalidArgument, message);
        let marked = RequiredVersion(5).mark(refusal("not yet"));
        let earlier = refusal("run `symbolon cluster upgrade --to 4`");
        let hints = [marked, earlier, refusal("not yet")].map(|refusal| Error::from(refusal).hint() == UPGRADE_HINT);
        assert_eq!(hints, [true, true, false]);
    }

    #[test]
    fn a_repetition_may_take_effect_unless_the_cluster_knows_its_outcome() {
        let refusal = Refusal::new(ErrorCode::NoQuorum, "no leader");
        assert!(!Error::from(refusal.clone()).may_take_effect());
        assert!(Error::from(refusal.clone()).of_repetition().may_take_effect());
        assert!(!Error::from(Certainty::Recorded.mark(refusal)).of_repetition().may_take_effect());
    }
}
