//! What a key signs: `--payload TYPE` with the constraints of that type.

use std::mem::take;
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use symbolon_client::{KeyPolicy, millis};
use symbolon_protocol::payload::{
    CertificateKind, Checkpoint, ContentRule, Dsse, IpNetwork, Jws, Pattern, Patterns, SshCertificate, SshUserauth,
    Sshsig, TLS13_SERVER, TYPES, X509,
};

use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, usage};
use crate::cli::common::parse;

/// Type of tokens where none is named.
const TOKEN: &str = "JWT";

/// Set on each flag: `next_help_heading` would also apply to the flags that follow these in a command.
const HEADING: &str = "Allowed payloads";

/// What a key signs.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct PayloadOptions {
    /// Sign only this payload type, which every holder validates; the default, raw, allows any bytes. The options below
    /// that take names may be repeated and accept * wildcards
    #[arg(long, value_name = "TYPE", help_heading = HEADING)]
    #[arg(value_parser = PossibleValuesParser::new(TYPES.into_iter().chain([TLS13_SERVER])))]
    payload: Option<String>,
    /// sshsig: allowed namespaces, such as git or file
    #[arg(long = "namespace", value_name = "NAME", value_parser = pattern, help_heading = HEADING)]
    namespaces: Vec<Pattern>,
    /// ssh-userauth: allowed login names
    #[arg(long = "user", value_name = "NAME", value_parser = pattern, help_heading = HEADING)]
    users: Vec<Pattern>,
    /// ssh-certificate: certificate type, user or host
    #[arg(long, value_name = "user|host", value_parser = kind, help_heading = HEADING)]
    certificate: Option<CertificateKind>,
    /// ssh-certificate: allowed user or host names
    #[arg(long = "principal", value_name = "NAME", value_parser = pattern, help_heading = HEADING)]
    principals: Vec<Pattern>,
    /// ssh-certificate: allow certificates without principals; OpenSSH 10.3 and later rejects them, and older releases
    /// can accept them for any principal
    #[arg(long, help_heading = HEADING)]
    any_principal: bool,
    /// ssh-certificate: allowed critical options and extensions, such as permit-pty
    #[arg(long = "option", value_name = "NAME", value_parser = pattern, help_heading = HEADING)]
    options: Vec<Pattern>,
    /// x509: allowed subject attributes, such as O=Example or CN=*.example.org
    #[arg(long = "subject", value_name = "TYPE=VALUE", value_parser = pattern, help_heading = HEADING)]
    subjects: Vec<Pattern>,
    /// x509: allowed DNS names
    #[arg(long = "dns", value_name = "NAME", value_parser = pattern, help_heading = HEADING)]
    dns_names: Vec<Pattern>,
    /// x509: allowed IP addresses, or networks such as 10.0.0.0/8
    #[arg(long = "ip", value_name = "NETWORK", value_parser = network, help_heading = HEADING)]
    networks: Vec<Pattern>,
    /// x509: allowed URIs, such as spiffe://example.org/*
    #[arg(long = "uri", value_name = "URI", value_parser = uri, help_heading = HEADING)]
    uris: Vec<Pattern>,
    /// x509: allow revocation lists
    #[arg(long, help_heading = HEADING)]
    allow_crl: bool,
    /// x509: allow certificate requests for the key itself
    #[arg(long, help_heading = HEADING)]
    allow_csr: bool,
    /// x509: allow CA certificates, revocation lists and requests. The owner of a CA certificate can issue certificates
    /// without these constraints
    #[arg(long, help_heading = HEADING)]
    authority: bool,
    /// jws: allowed token types [default: JWT]
    #[arg(long = "token-type", value_name = "TYPE", value_parser = pattern, help_heading = HEADING)]
    token_types: Vec<Pattern>,
    /// jws: also allow tokens without a `typ` header
    #[arg(long, help_heading = HEADING)]
    allow_untyped: bool,
    /// jws: allow fractions of a second in `exp`, `nbf` and `iat`
    #[arg(long, help_heading = HEADING)]
    allow_fractional_time: bool,
    /// jws: allowed issuers
    #[arg(long = "issuer", value_name = "NAME", value_parser = pattern, help_heading = HEADING)]
    issuers: Vec<Pattern>,
    /// jws: allowed audiences
    #[arg(long = "audience", value_name = "NAME", value_parser = pattern, help_heading = HEADING)]
    audiences: Vec<Pattern>,
    /// dsse: allowed payload types, such as application/vnd.in-toto+json
    #[arg(long = "payload-type", value_name = "TYPE", value_parser = pattern, help_heading = HEADING)]
    payload_types: Vec<Pattern>,
    /// dsse: allowed predicate types of in-toto statements
    #[arg(long = "predicate-type", value_name = "URI", value_parser = pattern, help_heading = HEADING)]
    predicate_types: Vec<Pattern>,
    /// checkpoint: allowed log names
    #[arg(long = "origin", value_name = "NAME", value_parser = pattern, help_heading = HEADING)]
    origins: Vec<Pattern>,
    /// ssh-certificate, x509, jws: maximum validity, such as 90d
    #[arg(long, value_name = "TIME", value_parser = parse::duration, help_heading = HEADING)]
    max_validity: Option<Duration>,
}

fn pattern(text: &str) -> Result<Pattern, String> {
    Pattern::new(text).map_err(|error| error.to_string())
}

fn network(text: &str) -> Result<Pattern, String> {
    text.parse::<IpNetwork>()?;
    pattern(&format!("{}{text}", X509::IP))
}

/// A wildcard before the path would also match other hosts, such as `https://evil.test/.example.org`.
fn uri(text: &str) -> Result<Pattern, String> {
    let fixed = text.split('*').next().unwrap_or_default();
    let is_in_host =
        fixed != text && fixed.split_once("://").is_some_and(|(_, rest)| !rest.is_empty() && !rest.contains('/'));
    let is_suffix_of_host = text.split_once("://*").is_some_and(|(_, rest)| !rest.is_empty());
    if text != "*" && (!fixed.contains(':') || is_in_host || is_suffix_of_host) {
        return Err("a URI is expected, with * only in its path, such as spiffe://example.org/*".to_owned());
    }
    pattern(&format!("{}{text}", X509::URI))
}

fn kind(text: &str) -> Result<CertificateKind, String> {
    let kinds = [CertificateKind::User, CertificateKind::Host];
    kinds.into_iter().find(|kind| kind.name() == text).ok_or_else(|| "expected `user` or `host`".to_owned())
}

fn set(list: &mut Vec<Pattern>) -> Patterns {
    take(list).into_iter().collect()
}

impl PayloadOptions {
    /// The rule; none where nothing is said about it.
    pub(crate) fn rule(mut self) -> Done<Option<ContentRule>> {
        let Some(name) = self.payload.take() else {
            if self == Self::default() {
                return Ok(None);
            }
            return usage("constraints require a payload type", "add --payload TYPE");
        };
        let rule = match name.as_str() {
            "sshsig" => ContentRule::Sshsig(Sshsig { namespaces: set(&mut self.namespaces) }),
            "ssh-userauth" => ContentRule::SshUserauth(SshUserauth { users: set(&mut self.users) }),
            "ssh-certificate" => ContentRule::SshCertificate(self.ssh_certificate()?),
            "x509" => ContentRule::X509(self.x509()),
            TLS13_SERVER => ContentRule::tls13_server(),
            "jws" => ContentRule::Jws(self.jws()),
            "dsse" => ContentRule::Dsse(Dsse {
                payload_types: set(&mut self.payload_types),
                predicate_types: set(&mut self.predicate_types),
            }),
            "checkpoint" => ContentRule::Checkpoint(Checkpoint { origins: set(&mut self.origins) }),
            _ => ContentRule::Raw,
        };
        // Whatever belongs to the type was taken.
        if self != Self::default() {
            let hint = "`symbolon help key create` lists the constraints of each payload type";
            return usage(format!("`{name}` keys do not support all of these constraints"), hint);
        }
        rule.check()?;
        // Checked here: `ContentRule::check` is part of state version 1 and must accept what it always did.
        let is_useless = |dsse: &Dsse| !dsse.predicate_types.is_empty() && !dsse.allows_statements();
        if name == "dsse" && matches!(&rule, ContentRule::Dsse(dsse) if is_useless(dsse)) {
            let hint = "add --payload-type application/vnd.in-toto+json, or leave --predicate-type out";
            return usage("--predicate-type can never apply: no --payload-type is an in-toto statement", hint);
        }
        Ok(Some(rule))
    }

    fn ssh_certificate(&mut self) -> Done<SshCertificate> {
        let Some(kind) = self.certificate.take() else {
            return usage("the certificate type is missing", "add --certificate user, or --certificate host");
        };
        Ok(SshCertificate {
            kind,
            principals: set(&mut self.principals),
            any_principal: take(&mut self.any_principal),
            max_validity_ms: self.max_validity_ms(),
            options: set(&mut self.options),
        })
    }

    fn x509(&mut self) -> X509 {
        for (flag, entry) in [(&mut self.allow_crl, X509::CRL), (&mut self.allow_csr, X509::CSR)] {
            if take(flag) {
                self.subjects.extend(Pattern::new(entry));
            }
        }
        X509 {
            subjects: set(&mut self.subjects),
            dns_names: [&mut self.dns_names, &mut self.networks, &mut self.uris].into_iter().flat_map(take).collect(),
            authority: take(&mut self.authority),
            max_validity_ms: self.max_validity_ms(),
        }
    }

    fn jws(&mut self) -> Jws {
        if self.token_types.is_empty() {
            self.token_types.extend(Pattern::new(TOKEN));
        }
        for (flag, entry) in
            [(&mut self.allow_untyped, Jws::UNTYPED), (&mut self.allow_fractional_time, Jws::FRACTIONAL_TIME)]
        {
            if take(flag) {
                self.token_types.extend(Pattern::new(entry));
            }
        }
        Jws {
            types: set(&mut self.token_types),
            issuers: set(&mut self.issuers),
            audiences: set(&mut self.audiences),
            max_validity_ms: self.max_validity_ms(),
        }
    }

    /// Zero where nothing is said: the rule itself refuses that.
    fn max_validity_ms(&mut self) -> u64 {
        self.max_validity.take().map_or(0, millis)
    }
}

/// Warns of rules that are valid but hardly what their author meant.
pub(super) fn warn_of_pitfalls(context: &Context, policy: &KeyPolicy) {
    if let ContentRule::SshCertificate(rule) = &policy.content {
        if rule.options.iter().any(|option| option.as_str().contains('=')) {
            context.out.warn("--option NAME=VALUE has no effect: a rule cannot require an option or fix its value");
        }
        if rule.any_principal {
            context.out.warn("--any-principal: OpenSSH 10.3 and later rejects certificates without principals");
        }
        if rule.kind == CertificateKind::User && rule.options.is_empty() {
            context.out.warn("without --option permit-pty, this key's certificates get no terminal");
        }
    }
    // A rotated version leaves the JWKS when its grace ends, even if tokens that it signed are still valid.
    if let (ContentRule::Jws(rule), Some(grace_ms)) = (&policy.content, policy.grace_ms)
        && grace_ms < rule.max_validity_ms
    {
        let grace = parse::format_duration(grace_ms);
        let validity = parse::format_duration(rule.max_validity_ms);
        context.out.warn(&format!(
            "--grace {grace} is shorter than --max-validity {validity}: after a rotation, unexpired tokens stop verifying"
        ));
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::cli::common::payload::signs;

    fn patterns(texts: &[&str]) -> Vec<Pattern> {
        texts.iter().map(|text| pattern(text).unwrap()).collect()
    }

    #[test]
    fn a_rule_takes_the_constraints_of_its_type_and_no_others() {
        let payload = |name: &str| Some(name.to_owned());
        let none = PayloadOptions::default();
        assert!(none.clone().rule().unwrap().is_none());
        let raw = PayloadOptions { payload: payload("raw"), ..none.clone() };
        assert_eq!(raw.rule().unwrap(), Some(ContentRule::Raw));
        let git = PayloadOptions { namespaces: patterns(&["git", "file"]), ..none.clone() };
        assert!(git.clone().rule().is_err(), "of no type");
        let sshsig = PayloadOptions { payload: payload("sshsig"), ..git.clone() }.rule().unwrap().unwrap();
        assert_eq!(signs(&sshsig), r#"signs only sshsig: namespaces "file", "git""#);
        assert!(PayloadOptions { payload: payload("sshsig"), ..none.clone() }.rule().is_err(), "without a namespace");
        assert!(PayloadOptions { payload: payload("checkpoint"), ..git }.rule().is_err(), "of another type");
        let day = Some(Duration::from_secs(86_400));
        let tokens = PayloadOptions {
            payload: payload("jws"),
            issuers: patterns(&["me"]),
            audiences: patterns(&["*"]),
            max_validity: day,
            ..none
        };
        let said = signs(&tokens.rule().unwrap().unwrap());
        assert_eq!(said, r#"signs only jws: types "JWT"; issuers "me"; audiences "*"; max validity 1d"#);
    }

    #[test]
    fn a_wildcard_in_a_uri_cannot_reach_another_host() {
        for good in ["*", "spiffe://*", "spiffe://example.org/*", "urn:uuid:*", "https://example.org"] {
            assert!(uri(good).is_ok(), "{good}");
        }
        for bad in ["https://*.example.org", "https://example.org*", "*://example.org/", "example.org"] {
            assert!(uri(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn every_type_can_be_asked_for() {
        let everything = |name: &str| PayloadOptions { payload: Some(name.to_owned()), ..PayloadOptions::default() };
        for name in TYPES.into_iter().filter(|name| *name != "raw") {
            // Refused for what is missing, and not taken for something else.
            assert!(everything(name).rule().is_err(), "{name}");
        }
    }
}
