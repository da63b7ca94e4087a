//! What each endpoint does with each parameter of the original service (`docs/reference/parameters.md`).
//!
//! A request passes through its endpoint's [`Table`] before the handler runs. The handler then sees only the parameters that
//! the table applies, and [`Admitted::finish`] reports those that it did not read. Each part of a service has a file of tables.

mod administration;
mod auth_methods;
mod aws;
mod database;
mod google;
mod kubernetes;
mod kv;
mod leases;
pub(crate) mod logins;
mod null;
mod pki;
mod ssh;
pub(crate) mod sts;
pub(crate) mod system;
mod table;
#[cfg(test)]
mod tests;
mod tokens;
pub(crate) mod transit;

use serde_json::{Map, Value, json};

use self::null::Null;
pub(crate) use self::table::{Admitted, Refusal, Table};
use self::table::{describe_rows, matches};
use super::fields::{Fields, extend, pairs};

/// The tables of one part of a service.
struct Section {
    service: &'static str,
    /// Empty if the service has only one part.
    title: &'static str,
    tables: &'static [Table],
}

pub(crate) const VAULT: &str = "Vault";
pub(crate) const AWS: &str = "AWS KMS";
pub(crate) const GOOGLE: &str = "Google Cloud KMS";

const SECTIONS: &[Section] = &[
    Section { service: VAULT, title: "System", tables: system::TABLES },
    Section { service: VAULT, title: "Transit", tables: transit::TABLES },
    Section { service: VAULT, title: "KV version 2", tables: kv::TABLES },
    Section { service: VAULT, title: "Tokens", tables: tokens::TABLES },
    Section { service: VAULT, title: "Logins", tables: logins::TABLES },
    Section { service: VAULT, title: "Policies and auth methods", tables: auth_methods::TABLES },
    Section { service: VAULT, title: "Administration and groups", tables: administration::TABLES },
    Section { service: VAULT, title: "PKI", tables: pki::TABLES },
    Section { service: VAULT, title: "SSH", tables: ssh::TABLES },
    Section { service: VAULT, title: "Database", tables: database::TABLES },
    Section { service: VAULT, title: "Leases", tables: leases::TABLES },
    Section { service: AWS, title: "", tables: aws::TABLES },
    Section { service: "AWS STS", title: "", tables: sts::TABLES },
    Section { service: GOOGLE, title: "", tables: google::TABLES },
    Section { service: "Kubernetes KMS v2", title: "", tables: kubernetes::TABLES },
];

fn find(service: &str, method: &str, path: &[&str]) -> Option<&'static Table> {
    let mut tables = SECTIONS.iter().filter(|section| section.service == service).flat_map(|section| section.tables);
    tables.find(|table| table.endpoints.iter().any(|endpoint| matches(endpoint, method, path)))
}

/// Whether a table is that of a write to settings in Vault's API, which are what can be read back. Only there has `null`
/// something to withdraw.
fn has_settings(service: &str, table: &Table) -> bool {
    let is_readable = |path: &str| find(VAULT, "GET", &Vec::from_iter(path.split('/'))).is_some();
    let mut endpoints = table.endpoints.iter().filter_map(|endpoint| endpoint.split_once(' '));
    service == VAULT
        && endpoints.any(|(methods, path)| {
            (methods.contains("POST") || methods.contains("PATCH"))
                && (is_readable(path) || path.ends_with("/config") || path == "identity/group")
        })
}

/// Passes a request through the first table of its service that has its method and path, or its operation as the method.
pub(crate) fn admit(service: &str, method: &str, path: &[&str], fields: Fields) -> Result<Admitted, Refusal> {
    let Some(table) = find(service, method, path) else {
        return Ok(Admitted { endpoint: None, fields, unknown: Vec::new(), kept: Vec::new() });
    };
    let mut values = fields.into_values();
    let has_null_settings = values.values().any(Value::is_null) && has_settings(service, table);
    let kept = if has_null_settings { null::resolve(table, &mut values) } else { Vec::new() };
    // The `vault` command sends a mount's options as `options=version=2`.
    if let Some(options) = values.get_mut("options").filter(|_| service == VAULT)
        && let Some(pairs) = pairs(options)
    {
        *options = pairs.into_iter().collect();
    }
    Ok(Admitted { kept, ..table.admit(values.into())? })
}

fn described(service: &str, table: &Table) -> Map<String, Value> {
    let mut parameters = Map::new();
    describe_rows(table.rows, "", &mut parameters);
    let has_settings = has_settings(service, table);
    for (name, description) in parameters.iter_mut().filter(|(name, _)| has_settings && table.passes_on(name)) {
        extend(description, json!({"null": if Null::of(name) == Null::Keeps { "keeps" } else { "empties" }}));
    }
    parameters
}

/// All tables, for `--parameters`.
pub(crate) fn describe() -> Value {
    let tables = SECTIONS.iter().flat_map(|section| {
        section.tables.iter().map(move |table| {
            let parameters = described(section.service, table);
            json!({"service": section.service, "section": section.title, "endpoints": table.endpoints, "parameters": parameters})
        })
    });
    json!({"tables": Vec::from_iter(tables)})
}
