//! The table of error codes. Each has a responsible party, a gRPC status, an exit code and a hint.

use std::collections::BTreeMap;
use std::fmt;

use super::wire::{Reader, Wire, WireError, Writer};

/// The detail of a refused read which says that the node could not catch up first, so its state may lack a recent
/// grant.
pub const STALE: &str = "stale";
/// The detail of a refused authorisation which says that the action is permitted with approvals.
pub const NEEDS_APPROVALS: &str = "needs_approvals";
/// The detail of a refused authorisation which says that the action takes approvals as well as a second factor.
pub const ALSO_APPROVALS: &str = "also_approvals";

/// The party responsible for an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The request is invalid or not allowed.
    Caller,
    /// A named node misbehaved.
    Peer,
    /// The environment, such as a node outage, a network partition or a full disk.
    Environment,
    /// A bug in Symbolon.
    Bug,
}

/// One row of the table of error codes.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    /// The code.
    pub code: ErrorCode,
    /// The code's name on the wire and in JSON.
    pub name: &'static str,
    /// The default message.
    pub words: &'static str,
    /// The responsible party.
    pub fault: Fault,
    /// The gRPC status code (number of google.rpc.Code).
    pub grpc: i32,
    /// Exit code of the command line.
    pub exit: u8,
    /// Whether the same request may succeed later without a change.
    pub retryable: bool,
    /// What to do next.
    pub hint: &'static str,
}

macro_rules! error_table {
    ($($(#[doc = $doc:literal])* $variant:ident = $tag:literal, $name:literal, $fault:ident, $grpc:literal, $exit:literal, $retry:literal, $hint:literal;)*) => {
        /// What went wrong. `symbolon help errors` prints the whole table.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ErrorCode { $($(#[doc = $doc])* $variant,)* }

        /// Every row, in the order of the codes.
        pub const TABLE: &[Row] = &[$(Row {
            code: ErrorCode::$variant, name: $name, words: concat!($($doc),*), fault: Fault::$fault, grpc: $grpc, exit: $exit, retryable: $retry, hint: $hint,
        },)*];

        impl ErrorCode {
            /// The row of this code.
            #[must_use]
            pub const fn row(self) -> Row {
                match self { $(Self::$variant => Row {
                    code: Self::$variant, name: $name, words: concat!($($doc),*), fault: Fault::$fault, grpc: $grpc, exit: $exit, retryable: $retry, hint: $hint,
                },)* }
            }
        }

        impl Wire for ErrorCode {
            fn put(&self, w: &mut Writer) {
                let tag: u8 = match self { $(Self::$variant => $tag,)* };
                tag.put(w);
            }
            fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
                match u8::take(r)? {
                    $($tag => Ok(Self::$variant),)*
                    _ => Err(WireError::Invalid("an error code")),
                }
            }
        }
    };
}

// gRPC: 3 INVALID_ARGUMENT, 4 DEADLINE_EXCEEDED, 5 NOT_FOUND, 6 ALREADY_EXISTS, 7 PERMISSION_DENIED,
// 8 RESOURCE_EXHAUSTED, 9 FAILED_PRECONDITION, 12 UNIMPLEMENTED, 13 INTERNAL, 14 UNAVAILABLE, 15 DATA_LOSS,
// 16 UNAUTHENTICATED.
error_table! {
    /// The request or one of its arguments is invalid.
    InvalidArgument = 1, "invalid_argument", Caller, 3, 2, false, "correct the argument that the message names";
    /// The request needs a feature that this release does not support.
    Unsupported = 2, "unsupported", Caller, 12, 2, false, "use a feature that this release supports, or upgrade the cluster";
    /// The request or a message exceeds its size limit.
    TooLarge = 3, "too_large", Caller, 3, 2, false, "sign a large file with --format sshsig, which hashes it first";
    /// The request was made for another cluster.
    WrongCluster = 4, "wrong_cluster", Caller, 7, 3, false, "use the genesis file of this cluster (SYMBOLON_GENESIS)";
    /// The client's identity is not registered with the cluster.
    UnknownClient = 5, "unknown_client", Caller, 16, 3, false, "ask an administrator to run `symbolon client add NAME --public-key KEY --role ROLE`, unless this identity was replaced";
    /// The signature on the request does not verify.
    BadSignature = 6, "bad_signature", Caller, 16, 3, false, "sign the request with the identity that it names";
    /// The client is not permitted to do this.
    PermissionDenied = 7, "permission_denied", Caller, 7, 3, false, "ask an administrator about the role, group or policy that the message names";
    /// The request has expired.
    RequestExpired = 8, "request_expired", Caller, 7, 3, false, "send a new request; check that the clocks of client and nodes agree";
    /// The request is not valid yet.
    RequestNotYetValid = 9, "request_not_yet_valid", Caller, 7, 3, false, "check that the clocks of client and nodes agree";
    /// The request id was already used for a different request.
    RequestReplayed = 10, "request_replayed", Caller, 7, 3, false, "choose a new random request id for every request";
    /// The key, version, client or other item does not exist.
    NotFound = 11, "not_found", Caller, 5, 5, false, "check what the message names; most kinds have a `list` command, such as `symbolon key list`";
    /// The item to be created already exists.
    AlreadyExists = 12, "already_exists", Caller, 6, 5, false, "there is nothing to do if this is what you wanted; otherwise choose a value that is not in use";
    /// The current state of the key or other item does not allow this.
    WrongState = 13, "wrong_state", Caller, 9, 5, false, "look at the state of what the message names: `symbolon key show KEY` for a key, `symbolon approval list --all` for a proposal";
    /// The change would leave no administrator who can change policies.
    LastAdministrator = 14, "last_administrator", Caller, 9, 5, false, "keep one administrator who can change policies: register another, narrow the rule, or add clients to the approving group";
    /// Another operation on this key's shares is still running.
    OperationRunning = 15, "operation_running", Environment, 9, 5, true, "wait until the operation ends; `symbolon key show KEY` shows its phase";
    /// Key generation failed, and no key was created.
    GenerationFailed = 16, "generation_failed", Environment, 9, 4, false, "repeat the command once the nodes named in the message are healthy";
    /// Fewer holders can be reached than the key's threshold requires.
    BelowThreshold = 17, "below_threshold", Environment, 14, 4, true, "bring back enough holders; if they are lost for good, see `symbolon restore --help`";
    /// Some nodes of the key's roster cannot be reached.
    RosterUnreachable = 18, "roster_unreachable", Environment, 14, 4, true, "bring the named nodes back, or name another roster";
    /// A majority of the voters cannot be reached, or has not confirmed the result.
    NoQuorum = 19, "no_quorum", Environment, 14, 4, true, "bring back a majority of the voters; if they are lost for good, see `symbolon restore --help`";
    /// The node cannot confirm that its state is up to date.
    NotFresh = 20, "not_fresh", Environment, 14, 4, true, "ask another node; this one is cut off from the majority or still catching up";
    /// The node or the client is overloaded.
    Overloaded = 21, "overloaded", Environment, 8, 4, true, "try again a little later";
    /// No answer arrived before the deadline.
    DeadlineExceeded = 22, "deadline_exceeded", Environment, 4, 4, true, "try again; `symbolon status` shows which nodes are reachable";
    /// No node could be reached at all.
    Unreachable = 23, "unreachable", Environment, 14, 4, true, "check the endpoints (SYMBOLON_ENDPOINTS or the profile) and that the nodes are running";
    /// A node's answer failed verification.
    BadCertificate = 24, "bad_certificate", Peer, 15, 6, true, "a node returned a key that the cluster did not certify: take the node out of service and investigate";
    /// The signature, ciphertext or proof does not verify.
    VerificationFailed = 25, "verification_failed", Caller, 3, 6, false, "check that the file, the signature and the key belong together";
    /// A node or this program does not support the required version.
    VersionUnknown = 26, "version_unknown", Environment, 9, 4, false, "upgrade the program to the release that the message names";
    /// The node cannot read or write its storage.
    StorageFailed = 27, "storage_failed", Environment, 14, 4, false, "check the disk and the usage log of the node named in the message";
    /// The node is quarantined, because its store was rolled back, replaced or cloned.
    Quarantined = 28, "quarantined", Environment, 9, 4, false, "the node's store is older than what its peers saw: re-enrol it under a new identity";
    /// An internal error occurred.
    Internal = 29, "internal", Bug, 13, 1, false, "this is a bug: please report it with the request id and the nodes' logs";
    /// A node violated the protocol.
    PeerMisbehaved = 30, "peer_misbehaved", Peer, 13, 4, true, "investigate the node named in the message";
    /// A local file cannot be read or written, or has the wrong content.
    LocalFile = 31, "local_file", Caller, 9, 1, false, "check the file's path, permissions and content";
    /// The key's shares have just changed, and the nodes are not yet on the same epoch.
    EpochChanged = 32, "epoch_changed", Environment, 14, 4, true, "try again: the key's shares have just changed and some nodes are still catching up";
    /// The node cannot leave, because keys still need its shares.
    StillNeeded = 33, "still_needed", Caller, 9, 5, false, "reshare its keys first with `symbolon member remove NODE --drain`, or give up its shares with --lost";
    /// The key's payload rule does not allow this payload.
    PayloadRefused = 34, "payload_refused", Caller, 7, 3, false, "`symbolon key show KEY` shows the allowed payloads";
    /// The request needs approvals before it can take effect.
    ApprovalNeeded = 35, "approval_needed", Caller, 9, 5, false, "`symbolon approval list` shows pending changes and the approvals they need";
    /// The client has reached the key's limit of uses per minute.
    RateLimited = 36, "rate_limited", Caller, 8, 4, true, "try again after the delay given in the error; `symbolon key show KEY` shows the rate limit";
    /// The key version has reached its usage limit.
    UsesSpent = 37, "uses_spent", Caller, 9, 5, false, "create the next version with `symbolon key rotate KEY`, or raise the limit with `symbolon key policy KEY --uses`";
    /// A holder refused the serial numbers that count uses towards the key's usage limit.
    SerialsRefused = 38, "serials_refused", Environment, 14, 4, true, "try again: the coordinator will obtain new serial numbers";
    /// A policy requires the client's second factor for this request.
    SecondFactorNeeded = 44, "second_factor_needed", Caller, 7, 3, false, "pass a second credential with --second-factor; an administrator registers one with `symbolon client credential add`";
    /// The check value does not match the key that the cluster certified.
    WrongCheckValue = 45, "wrong_check_value", Caller, 9, 6, false, "read the value from the node again; if it still differs, the node is Byzantine or the connection is being intercepted";
}

impl_fmt!(Display for ErrorCode, |this| "{}", this.row().name);

impl ErrorCode {
    /// The code with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        TABLE.iter().find(|row| row.name == name).map(|row| row.code)
    }
}

/// A machine-readable detail of an error. Scripts can rely on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Detail {
    /// A text.
    Text(String),
    /// A number.
    Number(u64),
    /// A list of texts.
    List(Vec<String>),
}
crate::wire_enum!(Detail { 1 => Text(text), 2 => Number(number), 3 => List(list) });

impl fmt::Display for Detail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Number(number) => number.fmt(f),
            Self::List(list) => f.write_str(&list.join(", ")),
        }
    }
}

/// An error as it appears in outcomes, replies and logs. It never contains a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// What went wrong.
    pub code: ErrorCode,
    /// A description for people, with the relevant names and numbers.
    pub message: String,
    /// Machine-readable details.
    pub details: BTreeMap<String, Detail>,
}
crate::wire_struct!(Refusal { code, message, details });

impl Refusal {
    /// A refusal without details.
    #[must_use]
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), details: BTreeMap::new() }
    }
    /// Fills in an empty message from the code's default message and the details.
    #[must_use]
    pub fn in_words(mut self) -> Self {
        if self.message.is_empty() {
            let mut parts = vec![self.code.row().words.trim().trim_end_matches('.').to_owned()];
            parts.extend(self.details.iter().map(|(name, detail)| format!("{name}: {detail}")));
            self.message = parts.join("; ");
        }
        self
    }
    /// Adds a detail.
    #[must_use]
    pub fn with(mut self, name: &str, detail: Detail) -> Self {
        self.details.insert(name.to_owned(), detail);
        self
    }
}

impl_fmt!(Display for Refusal, |this| "{}: {}", this.code, this.message);

impl std::error::Error for Refusal {}

impl From<WireError> for Refusal {
    fn from(error: WireError) -> Self {
        Self::new(ErrorCode::InvalidArgument, format!("malformed input: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::wire::{decode, encode};
    use std::collections::BTreeSet;

    #[test]
    fn every_code_has_its_own_name_and_tag() {
        let names: BTreeSet<_> = TABLE.iter().map(|row| row.name).collect();
        let tags: BTreeSet<_> = TABLE.iter().map(|row| encode(&row.code)).collect();
        assert_eq!((names.len(), tags.len()), (TABLE.len(), TABLE.len()));
        for row in TABLE {
            assert_eq!(ErrorCode::from_name(row.name), Some(row.code));
            assert_eq!(decode::<ErrorCode>(&encode(&row.code)), Ok(row.code));
            assert!(!row.hint.is_empty() && (1..=6).contains(&row.exit), "{}", row.name);
        }
    }

    #[test]
    fn a_refusal_without_words_is_put_in_those_of_the_table() {
        let bare = Refusal::new(ErrorCode::VersionUnknown, "")
            .with("lacking", Detail::List(vec!["a".to_owned(), "b".to_owned()]))
            .with("to", Detail::Number(2));
        let said = "A node or this program does not support the required version; lacking: a, b; to: 2";
        assert_eq!(bare.in_words().message, said);
        assert_eq!(Refusal::new(ErrorCode::NotFound, "no key").in_words().message, "no key");
        for row in TABLE {
            assert!(row.words.trim().ends_with('.'), "{}", row.name);
        }
    }

    #[test]
    fn exit_codes_follow_the_fault() {
        for row in TABLE.iter().filter(|row| row.grpc == 14) {
            assert_eq!((row.exit, row.fault), (4, Fault::Environment), "{}", row.name);
        }
        assert_eq!(ErrorCode::PermissionDenied.row().exit, 3);
        assert_eq!(ErrorCode::WrongState.row().exit, 5);
        assert_eq!(ErrorCode::VerificationFailed.row().exit, 6);
    }
}
