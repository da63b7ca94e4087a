//! Commands that open, renew and revoke sessions.

use std::collections::BTreeSet;

use super::login::check_lifetime;
use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, Description, Path, Role};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Name};
use crate::base::identity::PublicKey;
use crate::base::limits::LOGINS_PER_REQUEST;
use crate::model::event_kind::Kind;
use crate::model::login::{NewSession, SessionKey, check_subject};

const MAX_ACTIONS: usize = 8;
const OPEN: &str = "open session";

/// Selects sessions. The children of a session end with it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionSelector {
    /// The session with this identity.
    One(PublicKey),
    /// The sessions of a subject under a login role.
    Subject(Name, String),
    /// The sessions of a login role.
    Role(Name),
}
crate::wire_enum!(SessionSelector { 1 => One(identity), 2 => Subject(role, subject), 3 => Role(role) });

/// A command about sessions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionCommand {
    /// A broker opens sessions for subjects whose credentials it has checked: all of them, or none.
    Open {
        /// The login role.
        role: Name,
        /// The digest of the requirements that the broker checked, which must still be the role's.
        checked: Digest,
        /// One new session for each login.
        sessions: Vec<NewSession>,
    },
    /// A client or session opens a session that has no more rights than itself, and ends with it.
    OpenChild {
        /// The key that signs the child's requests.
        identity: SessionKey,
        /// How long the child lasts unless it is renewed, in milliseconds.
        ttl_ms: u64,
        /// How long the child lasts with renewals, in milliseconds.
        max_ttl_ms: u64,
    },
    /// A session extends its own life to this many milliseconds from now, within its limits. It is never shortened.
    Renew(u64),
    /// A session revokes itself.
    End,
    /// Revokes sessions.
    Revoke(SessionSelector),
    /// Asks for a page of live sessions. A delegated one appears as its owner's own, which release 0.3.0 can decode.
    List {
        /// List only the sessions of this login role.
        role: Option<Name>,
        /// List the sessions after this identity.
        after: Option<PublicKey>,
    },
    /// Asks who the requester is.
    ShowOwn,
    /// Asks which actions the requester may take on a key or a secret. The answer is advisory.
    CheckOwn {
        /// The names of the actions in policies.
        actions: BTreeSet<String>,
        /// A key's name or a secret's path.
        target: String,
    },
    /// Asks whom the requester acts for, and is refused unless it may take an action without approvals or a second
    /// factor. An agent asks a majority of the voters, before it takes that action on the requester's behalf.
    Authorise {
        /// The name of the action in policies.
        action: String,
        /// A key's name or a secret's path, which need not exist.
        target: String,
    },
    /// Asks for a page of all live sessions after an identity, with delegated sessions shown as such. From state
    /// version 4.
    ListAll(Option<PublicKey>),
}
crate::wire_enum!(SessionCommand {
    1 => Open { role, checked, sessions },
    2 => OpenChild { identity, ttl_ms, max_ttl_ms },
    3 => Renew(ttl_ms),
    4 => End,
    5 => Revoke(selector),
    6 => List { role, after },
    7 => ShowOwn,
    8 => CheckOwn { actions, target },
    9 => Authorise { action, target },
    10 => ListAll(after),
});

impl Area for SessionCommand {
    fn properties(&self) -> Properties {
        use Effect::{Neutral, Withdraws};
        use Path::{Ordered, Read};
        let row = |name, path, effect, access| row(name, path, About::Cluster, effect, access);
        match self {
            Self::Open { .. } => row(OPEN, Ordered, Neutral, Access::Session),
            Self::OpenChild { .. } => row("open child session", Ordered, Neutral, Access::Session).decided_as(OPEN),
            Self::Renew(_) => row("renew session", Ordered, Neutral, Access::Session),
            Self::End => row("end session", Ordered, Withdraws, Access::Session),
            Self::Revoke(_) => row("revoke sessions", Ordered, Withdraws, Access::Roles(&[])),
            Self::List { .. } | Self::ListAll(_) => {
                row("list sessions", Read, Neutral, Access::Roles(&[Role::Auditor])).decided_as("list clients")
            }
            Self::ShowOwn => row("show own identity", Read, Neutral, Access::Always),
            Self::CheckOwn { .. } | Self::Authorise { .. } => {
                row("check own permissions", Read, Neutral, Access::Always)
            }
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::Open { sessions, .. } if !(1..=LOGINS_PER_REQUEST).contains(&sessions.len()) => Err(Refusal::new(
                ErrorCode::InvalidArgument,
                format!("a request opens 1 to {LOGINS_PER_REQUEST} sessions"),
            )),
            Self::Open { sessions, .. } => sessions.iter().try_for_each(|NewSession { subject, limit_ms, .. }| {
                check_subject(subject).and(limit_ms.map_or(Ok(()), check_lifetime))
            }),
            Self::OpenChild { ttl_ms, max_ttl_ms, .. } => check_lifetime(*ttl_ms).and(check_lifetime(*max_ttl_ms)),
            Self::Renew(ttl_ms) => check_lifetime(*ttl_ms),
            Self::Revoke(SessionSelector::Subject(_, subject)) => check_subject(subject),
            Self::CheckOwn { actions, .. } if actions.len() > MAX_ACTIONS => {
                Err(Refusal::new(ErrorCode::TooLarge, format!("at most {MAX_ACTIONS} actions are checked at once")))
            }
            Self::End | Self::Revoke(_) | Self::List { .. } | Self::ListAll(_) | Self::ShowOwn => Ok(()),
            Self::CheckOwn { .. } | Self::Authorise { .. } => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        match self {
            Self::Open { role, sessions, .. } => {
                let one = |new: &NewSession| format!("session {} for subject {:?}", new.identity.public, new.subject);
                let all: Vec<String> = sessions.iter().map(one).collect();
                Description::new(format!("{} of login role `{role}`", all.join(", "))).naming(role)
            }
            Self::OpenChild { identity: SessionKey { public: identity, .. }, .. }
            | Self::Revoke(SessionSelector::One(identity)) => Description::new(format!("session {identity}")),
            Self::Renew(ttl_ms) => Description::new(format!("for {} s", ttl_ms / 1_000)),
            Self::Revoke(SessionSelector::Subject(role, subject)) => {
                Description::new(format!("subject {subject:?} of login role `{role}`")).naming(role)
            }
            Self::Revoke(SessionSelector::Role(role)) => Description::new(format!("login role `{role}`")).naming(role),
            Self::End
            | Self::List { .. }
            | Self::ListAll(_)
            | Self::ShowOwn
            | Self::CheckOwn { .. }
            | Self::Authorise { .. } => Description::default(),
        }
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::End | Self::Revoke(_) => Some(Kind::ClientChanged),
            Self::Open { .. } | Self::OpenChild { .. } | Self::Renew(_) => None,
            Self::List { .. } | Self::ListAll(_) | Self::ShowOwn | Self::CheckOwn { .. } | Self::Authorise { .. } => {
                None
            }
        }
    }
}
