//! What a key signs, in the file. Its fields are the payload options of `key create`, and are checked by the same code.

use std::borrow::Cow;
use std::collections::BTreeMap;

use clap::{Arg, ArgAction, CommandFactory as _, Parser};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::json;
use symbolon_client::describe::payload::Payload as Described;
use symbolon_protocol::payload::{ContentRule, Jws};

use super::rules::duration_ms;
use super::source::{Checked, Place};
use crate::cli::common::parse::format_duration;
use crate::cli::keys::payload::PayloadOptions;

/// The field that stands for `--payload`.
const TYPE: &str = "type";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Payload(BTreeMap<String, Value>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a string, a list of strings, true or false")]
enum Value {
    Switch(bool),
    One(String),
    Many(Vec<String>),
}

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct Options {
    #[command(flatten)]
    payload: PayloadOptions,
}

fn field_of(option: &Arg) -> String {
    match option.get_long().unwrap_or_default() {
        "payload" => TYPE.to_owned(),
        long => long.replace('-', "_"),
    }
}

impl Payload {
    pub(super) fn rule(&self, place: &Place) -> Checked<ContentRule> {
        let command = Options::command();
        let mut arguments = Vec::new();
        for (field, value) in &self.0 {
            let Some(option) = command.get_arguments().find(|option| field_of(option) == *field) else {
                let known = Vec::from_iter(command.get_arguments().map(field_of)).join(", ");
                return place.at(field).refuse(format!("unknown field; the fields of a payload are {known}"));
            };
            let flag = format!("--{}", option.get_long().unwrap_or_default());
            match (value, option.get_action()) {
                (Value::Switch(is_on), ArgAction::SetTrue) => arguments.extend(is_on.then_some(flag)),
                (Value::One(text), ArgAction::Set | ArgAction::Append) => arguments.push(format!("{flag}={text}")),
                (Value::Many(texts), ArgAction::Append) => {
                    arguments.extend(texts.iter().map(|text| format!("{flag}={text}")));
                }
                (_, ArgAction::SetTrue) => return place.at(field).refuse("true or false is expected"),
                (_, ArgAction::Append) => return place.at(field).refuse("expected a list of strings"),
                _ => return place.at(field).refuse("expected a single string"),
            }
        }
        let options = Options::try_parse_from(arguments).map_err(|error| {
            place.problem(error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: "))
        })?;
        place.finish(options.payload.rule())?.ok_or_else(|| place.problem("a payload needs a `type`"))
    }

    /// Whether it certainly allows nothing that the other refuses. An empty list can mean none or any.
    pub(super) fn is_within(&self, other: &Self) -> bool {
        self.0.keys().chain(other.0.keys()).all(|field| match (self.0.get(field), other.0.get(field)) {
            (None, Some(Value::Switch(_))) => true,
            (Some(Value::Many(own)), Some(Value::Many(others))) => own.iter().all(|item| others.contains(item)),
            (Some(Value::One(own)), Some(Value::One(others))) if field == "max_validity" => {
                duration_ms(own).ok().zip(duration_ms(others).ok()).is_some_and(|(own, others)| own <= others)
            }
            (own, others) => own == others,
        })
    }

    pub(super) fn of(rule: &ContentRule) -> Self {
        use Value::{Many, One, Switch};
        let mut fields = match Described::from(rule) {
            Described::Raw | Described::Tls13Server => Vec::new(),
            Described::SshUserauth { users } => vec![("user", Many(users))],
            Described::Sshsig { namespaces } => vec![("namespace", Many(namespaces))],
            Described::Checkpoint { origins } => vec![("origin", Many(origins))],
            Described::Dsse { payload_types, predicate_types } => {
                vec![("payload_type", Many(payload_types)), ("predicate_type", Many(predicate_types))]
            }
            Described::SshCertificate { certificate, principals, any_principal, options, max_validity_ms } => vec![
                ("certificate", One(certificate.to_owned())),
                ("principal", Many(principals)),
                ("any_principal", Switch(any_principal)),
                ("option", Many(options)),
                ("max_validity", One(format_duration(max_validity_ms))),
            ],
            Described::X509 { subjects, dns_names, ip_addresses, uris, crl, csr, authority, max_validity_ms } => vec![
                ("subject", Many(subjects)),
                ("dns", Many(dns_names)),
                ("ip", Many(ip_addresses)),
                ("uri", Many(uris)),
                ("allow_crl", Switch(crl)),
                ("allow_csr", Switch(csr)),
                ("authority", Switch(authority)),
                ("max_validity", One(format_duration(max_validity_ms))),
            ],
            Described::Jws { mut types, issuers, audiences, max_validity_ms } => {
                let mut take = |entry: &str| Switch(types.extract_if(.., |one| one == entry).count() > 0);
                vec![
                    ("allow_untyped", take(Jws::UNTYPED)),
                    ("allow_fractional_time", take(Jws::FRACTIONAL_TIME)),
                    ("token_type", Many(types)),
                    ("issuer", Many(issuers)),
                    ("audience", Many(audiences)),
                    ("max_validity", One(format_duration(max_validity_ms))),
                ]
            }
        };
        fields.retain(|(_, value)| ![Switch(false), Many(Vec::new())].contains(value));
        fields.push((TYPE, One(rule.name().to_owned())));
        Self(fields.into_iter().map(|(field, value)| (field.to_owned(), value)).collect())
    }
}

impl JsonSchema for Payload {
    fn schema_name() -> Cow<'static, str> {
        "Payload".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let property = |option: &Arg| {
            let description = option.get_help().map(ToString::to_string).unwrap_or_default();
            let values = Vec::from_iter(option.get_possible_values().iter().map(|value| value.get_name().to_owned()));
            let schema = match option.get_action() {
                ArgAction::SetTrue => json!({ "description": description, "type": "boolean" }),
                ArgAction::Append => {
                    json!({ "description": description, "type": ["array", "string"], "items": { "type": "string" } })
                }
                _ if values.is_empty() => json!({ "description": description, "type": "string" }),
                _ => json!({ "description": description, "enum": values }),
            };
            (field_of(option), schema)
        };
        let properties = serde_json::Map::from_iter(Options::command().get_arguments().map(property));
        json_schema!({ "type": "object", "required": [TYPE], "additionalProperties": false, "properties": properties })
    }
}
