//! The client or session behind the identity that signed a request, at a given time.

use crate::base::id::Name;

/// Who made a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Actor {
    /// A registered client.
    Client(Name),
    /// A session, whose identity is the accessor of its token.
    Session {
        /// The client whose rights the session has, unless it has those of a login role.
        client: Option<Name>,
        /// The session's `ROLE:SUBJECT`, unless a client opened the session for itself.
        subject: Option<String>,
    },
}
crate::wire_enum!(Actor { 1 => Client(name), 2 => Session { client, subject } });

impl Actor {
    /// The client that the actor is, or acts for.
    #[must_use]
    pub const fn client(&self) -> Option<&Name> {
        match self {
            Self::Client(name) => Some(name),
            Self::Session { client, .. } => client.as_ref(),
        }
    }

    /// The `ROLE:SUBJECT` of a session that a login opened.
    #[must_use]
    pub fn subject(&self) -> Option<&str> {
        match self {
            Self::Client(_) => None,
            Self::Session { subject, .. } => subject.as_deref(),
        }
    }
}

/// A period in which an identity belonged to one actor. Both ends are inclusive, in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tenure {
    /// The actor that the identity belonged to.
    pub actor: Actor,
    /// The start of the period.
    pub from_ms: u64,
    /// The end of the period.
    pub until_ms: u64,
}
crate::wire_struct!(Tenure { actor, from_ms, until_ms });

/// The actor of the first tenure that includes a time.
#[must_use]
pub fn actor_at(tenures: &[Tenure], time_ms: u64) -> Option<&Actor> {
    tenures.iter().find(|tenure| (tenure.from_ms..=tenure.until_ms).contains(&time_ms)).map(|tenure| &tenure.actor)
}
