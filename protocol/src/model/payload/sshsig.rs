//! The signed data of an SSH file signature: a namespace and a hash (OpenSSH, `PROTOCOL.sshsig`).

use super::pattern::{allow, require_patterns};
use super::{Checked, Patterns, Signer, Typed, Violation, ssh};
use crate::base::wire::Reader;

const MAGIC: &[u8] = b"SSHSIG";

/// Constraints of SSH signatures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sshsig {
    /// Allowed namespaces, such as `git` or `file`.
    pub namespaces: Patterns,
}
crate::wire_struct!(Sshsig { namespaces });

impl Typed for Sshsig {
    fn name(&self) -> &'static str {
        "sshsig"
    }
    fn check(&self) -> Checked {
        require_patterns(&self.namespaces, "namespace")
    }
    fn admit(&self, _: &Signer<'_>, payload: &[u8]) -> Checked {
        let fields = payload.strip_prefix(MAGIC);
        let mut r = Reader::new(fields.ok_or("it does not begin with SSHSIG: files are signed with --format sshsig")?);
        let namespace = ssh::text(&mut r, "the namespace")?;
        ssh::expect(&mut r, "the reserved field", "")?;
        let bytes = match ssh::text(&mut r, "the name of the hash")? {
            "sha256" => 32,
            "sha512" => 64,
            _ => return Err(Violation::from("its hash is neither sha256 nor sha512")),
        };
        if r.bytes("the hash")?.len() != bytes {
            return Err(Violation::from("the length of its hash does not match the hash's name"));
        }
        r.finish()?;
        allow(&self.namespaces, "namespace", namespace)
    }
}
