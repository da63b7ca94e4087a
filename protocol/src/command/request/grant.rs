//! Roles, and the keys on which a client has them.

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Name, is_name_char};
use crate::base::limits;
use crate::model::payload;

/// What a client may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// May do everything, since an administrator could grant itself any other role.
    Admin,
    /// Creates and manages keys, per key or pattern.
    KeyAdmin,
    /// Uses keys, per key or pattern.
    Signer,
    /// Reads, per key or pattern.
    Auditor,
    /// Manages nodes and shares: membership, refresh and resharing. Cannot create, use or destroy keys.
    Operator,
}
crate::wire_enum!(Role { 1 => Admin, 2 => KeyAdmin, 3 => Signer, 4 => Auditor, 5 => Operator });
impl_names!(Role {
    Admin => "admin",
    KeyAdmin => "key-admin",
    Signer => "signer",
    Auditor => "auditor",
    Operator => "operator",
});

impl Role {
    /// Every role.
    pub const ALL: [Self; 5] = [Self::Admin, Self::KeyAdmin, Self::Signer, Self::Auditor, Self::Operator];
    /// Whether the role is `admin` or `operator`, which makes a client a membership signer. Such a role is granted on
    /// all keys. It is recorded in the membership, because a verifier of the chain must know whose signatures count.
    #[must_use]
    pub const fn is_steward(self) -> bool {
        matches!(self, Self::Admin | Self::Operator)
    }
}

/// A role on the keys whose name matches a pattern.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grant {
    /// The role.
    pub role: Role,
    /// Names of keys; `*` stands for any run of characters.
    pub keys: String,
}
crate::wire_struct!(Grant { role, keys });

impl Grant {
    /// Whether the pattern covers a key name.
    #[must_use]
    pub fn covers(&self, key: &Name) -> bool {
        payload::covers(&self.keys, key.as_str())
    }
    /// Checks the pattern's characters and length.
    ///
    /// # Errors
    /// [`Refusal`] when it could match no name.
    pub fn check(&self) -> Result<(), Refusal> {
        if !self.keys.is_empty()
            && self.keys.len() <= limits::NAME_BYTES
            && self.keys.chars().all(|c| c == '*' || is_name_char(c))
        {
            return Ok(());
        }
        Err(Refusal::new(ErrorCode::InvalidArgument, format!("`{}` is not a valid key name or pattern", self.keys)))
    }
}
