//! The signed part of SSH certificates (OpenSSH, `PROTOCOL.certkeys`): everything but the signature.

use super::pattern::{allow, require_patterns};
use super::{Checked, Patterns, Signer, Typed, Violation, require_max_validity, ssh};
use crate::base::wire::{Reader, Wire as _};

/// Whether a certificate is for a user or a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateKind {
    /// A user who logs in.
    User,
    /// A server.
    Host,
}
crate::wire_enum!(CertificateKind { 1 => User, 2 => Host });

impl_name!(CertificateKind { User => "user", Host => "host" });

impl CertificateKind {
    fn of(number: u32) -> Checked<Self> {
        match number {
            1 => Ok(Self::User),
            2 => Ok(Self::Host),
            _ => Err(Violation::from("it is for neither a user nor a host")),
        }
    }
}

/// Constraints of SSH certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SshCertificate {
    /// The allowed kind of certificate.
    pub kind: CertificateKind,
    /// Allowed principals: names of users or of hosts.
    pub principals: Patterns,
    /// Whether a certificate may have no principals. OpenSSH before 10.3 can treat that as matching every principal;
    /// later releases reject it.
    pub any_principal: bool,
    /// Longest validity, milliseconds.
    pub max_validity_ms: u64,
    /// Allowed names of critical options and extensions.
    pub options: Patterns,
}
crate::wire_struct!(SshCertificate { kind, principals, any_principal, max_validity_ms, options });

/// A field of a public key.
enum Field {
    /// A positive `mpint`.
    Number,
    /// A string of this many bytes.
    Bytes(usize),
    /// This curve name, then an uncompressed point of this many bytes.
    Point(&'static str, usize),
    /// The application string of a FIDO security key.
    Application,
}

/// Types of certificates, with the fields of the public key in them.
const KEYS: [(&str, &[Field]); 10] = [
    ("ssh-ed25519-cert-v01@openssh.com", &[Field::Bytes(32)]),
    ("ssh-rsa-cert-v01@openssh.com", &[Field::Number, Field::Number]),
    ("ssh-dss-cert-v01@openssh.com", &[Field::Number, Field::Number, Field::Number, Field::Number]),
    ("ecdsa-sha2-nistp256-cert-v01@openssh.com", &[Field::Point("nistp256", 65)]),
    ("ecdsa-sha2-nistp384-cert-v01@openssh.com", &[Field::Point("nistp384", 97)]),
    ("ecdsa-sha2-nistp521-cert-v01@openssh.com", &[Field::Point("nistp521", 133)]),
    ("sk-ssh-ed25519-cert-v01@openssh.com", &[Field::Bytes(32), Field::Application]),
    ("sk-ecdsa-sha2-nistp256-cert-v01@openssh.com", &[Field::Point("nistp256", 65), Field::Application]),
    // An ML-DSA-44 key followed by an Ed25519 key, under both names that OpenSSH has given it.
    ("ssh-mldsa44-ed25519-cert-v01@openssh.com", &[Field::Bytes(1312 + 32)]),
    ("ssh-mldsa44-ed25519-cert", &[Field::Bytes(1312 + 32)]),
];

impl Field {
    fn read(&self, r: &mut Reader<'_>) -> Checked {
        const WHAT: &str = "the certified key";
        let good = match self {
            Self::Number => return ssh::positive(r, WHAT).map(drop),
            Self::Application => return ssh::text(r, WHAT).map(|_| ()),
            Self::Bytes(count) => r.bytes(WHAT)?.len() == *count,
            Self::Point(curve, count) => {
                ssh::expect(r, "the curve", curve)?;
                let point = r.bytes(WHAT)?;
                point.len() == *count && point.starts_with(&[4])
            }
        };
        if good { Ok(()) } else { Err(Violation::from("the certified key does not match its type")) }
    }
}

/// The fields of a certificate that the rule constrains.
struct Certificate<'a> {
    kind: CertificateKind,
    principals: Vec<&'a str>,
    /// The start (inclusive) and end (exclusive) of the validity, seconds since 1970.
    valid_s: (u64, u64),
    /// Names of the critical options, then of the extensions.
    options: Vec<&'a str>,
}

impl<'a> Certificate<'a> {
    fn read(signer: &Signer<'_>, payload: &'a [u8]) -> Checked<Self> {
        let mut r = Reader::new(payload);
        let name = ssh::text(&mut r, "the type of the certificate")?;
        let Some((_, fields)) = KEYS.iter().find(|(known, _)| *known == name) else {
            return Err(Violation::from("it does not begin with a type of SSH certificates"));
        };
        r.bytes("the nonce")?;
        for field in *fields {
            field.read(&mut r)?;
        }
        let _serial = u64::take(&mut r)?;
        let kind = CertificateKind::of(u32::take(&mut r)?)?;
        ssh::text(&mut r, "the key id")?;
        let principals = principals(&mut r)?;
        let valid_s = (u64::take(&mut r)?, u64::take(&mut r)?);
        let mut options = options(&mut r, "the critical options")?;
        options.extend(self::options(&mut r, "the extensions")?);
        ssh::expect(&mut r, "the reserved field", "")?;
        ssh::own_key(&mut r, "the signature key", signer)?;
        r.finish()?;
        Ok(Self { kind, principals, valid_s, options })
    }
}

fn principals<'a>(r: &mut Reader<'a>) -> Checked<Vec<&'a str>> {
    let mut list = Reader::new(r.bytes("the principals")?);
    let mut names = Vec::new();
    while !list.is_empty() {
        names.push(ssh::text(&mut list, "a principal")?);
    }
    // `sshd` treats a comma as a separator when it matches principals against `authorized_keys`.
    if names.iter().any(|name| name.is_empty() || name.contains(',')) {
        return Err(Violation::from("the name of a principal is empty, or holds a comma"));
    }
    Ok(names)
}

/// Reads a list of options and returns their names, which must be strictly ascending.
fn options<'a>(r: &mut Reader<'a>, what: &'static str) -> Checked<Vec<&'a str>> {
    let mut list = Reader::new(r.bytes(what)?);
    let mut names: Vec<&str> = Vec::new();
    while !list.is_empty() {
        let name = ssh::text(&mut list, what)?;
        list.bytes(what)?;
        if names.last().is_some_and(|last| *last >= name) {
            return Err(Violation::from(format!("{what} are not in order, or one occurs twice")));
        }
        names.push(name);
    }
    Ok(names)
}

impl Typed for SshCertificate {
    fn name(&self) -> &'static str {
        "ssh-certificate"
    }
    fn check(&self) -> Checked {
        require_max_validity(self.max_validity_ms)?;
        if self.any_principal { Ok(()) } else { require_patterns(&self.principals, "principal") }
    }
    fn admit(&self, signer: &Signer<'_>, payload: &[u8]) -> Checked {
        let Certificate { kind, principals, valid_s: (from_s, until_s), options } = Certificate::read(signer, payload)?;
        if kind != self.kind {
            return Err(Violation::from(format!("it is for a {}; allowed: {}", kind.name(), self.kind.name())));
        }
        if principals.is_empty() && !self.any_principal {
            return Err(Violation::from("it names no principal, and so would be valid for every principal"));
        }
        for principal in principals {
            allow(&self.principals, "principal", principal)?;
        }
        for option in options {
            allow(&self.options, "option", option)?;
        }
        signer.check_validity(self.max_validity_ms, Some(from_s), until_s)
    }
}
