//! Walks all tables.

#![expect(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::base::fields::Malformed;
use crate::base::pem::Content;
use crate::base::pem::tests::{private_keys, sample};

/// A parameter at the top level of an endpoint, which its handler sees.
struct Parameter {
    service: &'static str,
    endpoint: &'static str,
    name: String,
    description: Value,
}

impl Parameter {
    fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for (service, table) in SECTIONS.iter().flat_map(|one| one.tables.iter().map(|table| (one.service, table))) {
            let seen = described(service, table).into_iter().filter(|(name, _)| table.passes_on(name));
            for (name, description) in seen {
                let at = |endpoint| Self { service, endpoint, name: name.clone(), description: description.clone() };
                all.extend(table.endpoints.iter().copied().filter(|one| !one.ends_with("every call")).map(at));
            }
        }
        all
    }

    fn admit(&self, value: Value) -> Result<Admitted, String> {
        let (methods, path) = self.endpoint.split_once(' ').unwrap_or((self.endpoint, ""));
        let path = Vec::from_iter(path.split('/').filter(|segment| !segment.is_empty()));
        let fields = Map::from_iter([(self.name.clone(), value)]).into();
        admit(self.service, methods.rsplit('|').next().unwrap(), &path, fields).map_err(|no| Malformed::from(no).0)
    }

    fn content(&self) -> Option<Content> {
        let is_named = |one: &Content| self.description.get("pem").is_some_and(|name| name == one.describe());
        [Content::Certificates, Content::PublicKey, Content::Request].into_iter().find(is_named)
    }
}

#[test]
fn null_empties_a_setting_or_draws_a_warning() {
    let mut settings = Vec::new();
    for parameter in Parameter::all() {
        let admitted = parameter.admit(Value::Null).unwrap();
        let outcome = (admitted.fields.get(&parameter.name).cloned(), admitted.null_warning().is_some());
        let meaning = parameter.description.get("null").and_then(Value::as_str);
        let expected = (meaning.filter(|one| *one == "empties").map(|_| json!("")), meaning == Some("keeps"));
        assert_eq!(outcome, expected, "{} {}", parameter.endpoint, parameter.name);
        assert!(meaning.is_some() || !parameter.endpoint.contains("PATCH"), "{}", parameter.endpoint);
        assert!(meaning.is_none() || parameter.service == VAULT);
        settings.extend(meaning.map(|meaning| format!("{} {meaning}", parameter.name)));
    }
    for expected in ["token_policies empties", "deletion_allowed empties", "key_name empties", "max_lease_ttl keeps"] {
        assert!(settings.iter().any(|one| one == expected), "{expected}");
    }
    for kept in ["tls_ca", "key_type", "usage", "enforce_hostnames", "verify_connection"] {
        assert!(settings.contains(&format!("{kept} keeps")), "{kept}");
    }
    assert!(!settings.iter().any(|one| one.starts_with("plaintext ") || one.starts_with("csr ")));
}

#[test]
fn only_a_secrets_own_value_may_be_a_private_key() {
    let (line, texts) = private_keys();
    let key = texts.last().unwrap();
    for parameter in Parameter::all() {
        for value in [json!(key), json!([{"a": key}])] {
            let error = parameter.admit(value).err();
            let is_secret = ["data", "password"].contains(&&*parameter.name) || parameter.name.ends_with("Context");
            let is_proof = parameter.endpoint.ends_with("revoke-with-key") && parameter.name == "private_key";
            assert_eq!(error.is_none(), is_secret || is_proof, "{} {}", parameter.endpoint, parameter.name);
            assert!(error.is_none_or(|error| error.contains("holds a private key") && !error.contains(&line)));
        }
    }
}

#[test]
fn a_pem_parameter_is_read_to_its_end() {
    let (line, private_keys) = private_keys();
    let mut count = 0;
    for parameter in Parameter::all() {
        let name = &parameter.name;
        let Some(content) = parameter.content() else {
            let is_pem = ["pem", "pem_bundle", "pem_keys", "certificate", "tls_ca", "_cert", "pubkeys"];
            assert!(name != "csr" && !is_pem.iter().any(|end| name.ends_with(end)), "`{name}` needs a row `Pem`");
            continue;
        };
        count += 1;
        let good = sample(content);
        assert!(parameter.admit(json!(good)).is_ok(), "{name}");
        let has_both = parameter.admit(json!(good.clone() + &sample(content))).is_ok();
        assert_eq!(has_both, content == Content::Certificates, "{name}");
        for key in &private_keys {
            for value in [json!(format!("{good}{key}")), json!(format!("{key}\n{good}")), json!([good, key])] {
                let error = parameter.admit(value).err().unwrap();
                assert!(error.starts_with(&format!("`{name}` ")) && !error.contains(&line), "{error}");
            }
        }
    }
    assert!(count > 15);
}
