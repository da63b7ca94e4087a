//! The refusals of the listener itself, which are the same for every API.

use crate::base::audit::Unwritable;

/// Why the listener refuses a request.
#[derive(Debug)]
pub(crate) enum Rejection {
    Forbidden(&'static str),
    /// The body exceeds this many bytes.
    TooLarge(usize),
    Incomplete,
    /// The body's compression is damaged or not supported.
    Encoding(&'static str),
    /// Other large bodies take all the memory.
    Busy,
    Unaudited(Unwritable),
}

impl std::fmt::Display for Rejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Forbidden(reason) | Self::Encoding(reason) => f.write_str(reason),
            Self::TooLarge(limit) => write!(f, "the request body is too large: the limit is {limit} bytes"),
            Self::Incomplete => f.write_str("the request body did not arrive in full"),
            Self::Busy => f.write_str("too many large requests are under way"),
            Self::Unaudited(unwritable) => unwritable.fmt(f),
        }
    }
}
