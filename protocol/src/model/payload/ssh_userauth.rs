//! The data that an SSH client signs for public key authentication (RFC 4252, section 7).

use super::pattern::{allow, require_patterns};
use super::{Checked, Patterns, Signer, Typed, Violation, quoted, ssh};
use crate::base::wire::{Reader, Wire as _};

/// `SSH_MSG_USERAUTH_REQUEST`.
const USERAUTH_REQUEST: u8 = 50;
/// The possible lengths of a session id, which is the key exchange hash, in bytes.
const SESSION_ID: [usize; 4] = [20, 32, 48, 64];
/// The standard method, and its host-bound variant (OpenSSH, `PROTOCOL`, 3.1).
const METHODS: [&str; 2] = ["publickey", "publickey-hostbound-v00@openssh.com"];
/// The characters at which `sshd` ends a user name. The rest is an authentication style or, on Debian, a role.
const USER_DELIMITERS: [char; 2] = [':', '/'];

/// Constraints of SSH logins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SshUserauth {
    /// Allowed user names.
    pub users: Patterns,
}
crate::wire_struct!(SshUserauth { users });

impl Typed for SshUserauth {
    fn name(&self) -> &'static str {
        "ssh-userauth"
    }
    fn check(&self) -> Checked {
        require_patterns(&self.users, "user")
    }
    fn admit(&self, signer: &Signer<'_>, payload: &[u8]) -> Checked {
        let mut r = Reader::new(payload);
        if !SESSION_ID.contains(&r.bytes("the session id")?.len()) {
            return Err(Violation::from("it does not begin with a session id"));
        }
        if u8::take(&mut r)? != USERAUTH_REQUEST {
            return Err(Violation::from("it is not a request for authentication"));
        }
        let user = ssh::text(&mut r, "the user")?;
        if user.contains(USER_DELIMITERS) {
            return Err(Violation::from(format!("the user {} has a style or a role", quoted(user))));
        }
        ssh::expect(&mut r, "the service", "ssh-connection")?;
        let method = ssh::text(&mut r, "the method")?;
        if !METHODS.contains(&method) {
            return Err(Violation::from("its method is not publickey"));
        }
        if !bool::take(&mut r)? {
            return Err(Violation::from("it only asks whether a key is acceptable, and such a query is not signed"));
        }
        ssh::expect_any(&mut r, "the algorithm", ssh::names(signer)?.signatures)?;
        ssh::own_key(&mut r, "the user's key", signer)?;
        if method != "publickey" && r.bytes("the server's key")?.is_empty() {
            return Err(Violation::from("the server's key is empty"));
        }
        r.finish()?;
        allow(&self.users, "user", user)
    }
}
