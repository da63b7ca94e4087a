//! What a key signs, as JSON and in words.

use serde::Serialize;
use serde_json::Value;
use symbolon_protocol::payload::{
    Checkpoint, ContentRule, Dsse, Jws, Pattern, Patterns, SshCertificate, SshUserauth, Sshsig, X509,
};

use super::time::format_duration;

/// The type of payloads, `type`, and its constraints. In lists of names `*` stands for any run of characters.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Payload {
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

/// A rule in words.
pub fn signs(rule: &ContentRule) -> String {
    let document = serde_json::to_value(Payload::from(rule)).unwrap_or_default();
    let constraints: Vec<String> =
        document.as_object().into_iter().flatten().filter(|(name, _)| *name != "type").map(constraint).collect();
    match rule {
        ContentRule::Raw => "signs any bytes".to_owned(),
        _ if constraints.is_empty() => format!("signs only {}", rule.name()),
        _ => format!("signs only {}: {}", rule.name(), constraints.join("; ")),
    }
}

fn constraint((name, value): (&String, &Value)) -> String {
    let told = match value {
        Value::Array(list) if list.is_empty() => "none".to_owned(),
        // Quoted: whoever made the rule must not be able to add to what is said of it.
        Value::Array(list) => {
            list.iter().filter_map(Value::as_str).map(|text| format!("{text:?}")).collect::<Vec<_>>().join(", ")
        }
        Value::Bool(yes) => (if *yes { "yes" } else { "no" }).to_owned(),
        Value::Number(ms) => format_duration(ms.as_u64().unwrap_or(u64::MAX)),
        other => other.as_str().unwrap_or_default().to_owned(),
    };
    format!("{} {told}", name.trim_end_matches("_ms").replace('_', " "))
}
