//! What a key signs, as part of its policy.

use serde::Serialize;
use symbolon_protocol::payload::{
    Checkpoint, ContentRule, Dsse, Jws, Pattern, Patterns, SshCertificate, SshUserauth, Sshsig, X509,
};

/// The type of payloads, `type`, and its constraints. In lists of names `*` stands for any run of characters.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub(crate) enum Payload {
    Raw,
    SshUserauth {
        users: Vec<String>,
    },
    SshCertificate {
        /// `user` or `host`.
        certificate: &'static str,
        principals: Vec<String>,
        any_principal: bool,
        options: Vec<String>,
        max_validity_ms: u64,
    },
    Sshsig {
        namespaces: Vec<String>,
    },
    X509 {
        subjects: Vec<String>,
        dns_names: Vec<String>,
        ip_addresses: Vec<String>,
        uris: Vec<String>,
        crl: bool,
        csr: bool,
        authority: bool,
        max_validity_ms: u64,
    },
    Jws {
        types: Vec<String>,
        issuers: Vec<String>,
        audiences: Vec<String>,
        max_validity_ms: u64,
    },
    Dsse {
        payload_types: Vec<String>,
        predicate_types: Vec<String>,
    },
    Checkpoint {
        origins: Vec<String>,
    },
    Tls13Server,
}

fn list(patterns: &Patterns) -> Vec<String> {
    patterns.iter().map(Pattern::to_string).collect()
}

impl From<&ContentRule> for Payload {
    fn from(rule: &ContentRule) -> Self {
        match rule {
            ContentRule::Raw => Self::Raw,
            ContentRule::SshUserauth(SshUserauth { users }) => Self::SshUserauth { users: list(users) },
            ContentRule::SshCertificate(rule) => {
                let SshCertificate { kind, principals, any_principal, max_validity_ms, options } = rule;
                Self::SshCertificate {
                    certificate: kind.name(),
                    principals: list(principals),
                    any_principal: *any_principal,
                    options: list(options),
                    max_validity_ms: *max_validity_ms,
                }
            }
            ContentRule::Sshsig(Sshsig { namespaces }) => Self::Sshsig { namespaces: list(namespaces) },
            ContentRule::X509(rule) => Self::X509 {
                subjects: list(&rule.subjects)
                    .into_iter()
                    .filter(|entry| entry != X509::CRL && entry != X509::CSR)
                    .collect(),
                dns_names: rule.host_names().map(str::to_owned).collect(),
                ip_addresses: rule.alternative_names(X509::IP).map(str::to_owned).collect(),
                uris: rule.alternative_names(X509::URI).map(str::to_owned).collect(),
                crl: rule.allows(X509::CRL),
                csr: rule.allows(X509::CSR),
                authority: rule.authority,
                max_validity_ms: rule.max_validity_ms,
            },
            _ if rule.is_tls13_server() => Self::Tls13Server,
            ContentRule::Jws(Jws { types, issuers, audiences, max_validity_ms }) => Self::Jws {
                types: list(types),
                issuers: list(issuers),
                audiences: list(audiences),
                max_validity_ms: *max_validity_ms,
            },
            ContentRule::Dsse(Dsse { payload_types, predicate_types }) => {
                Self::Dsse { payload_types: list(payload_types), predicate_types: list(predicate_types) }
            }
            ContentRule::Checkpoint(Checkpoint { origins }) => Self::Checkpoint { origins: list(origins) },
        }
    }
}
