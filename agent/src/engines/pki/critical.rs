//! Critical settings: those that restrict a mount, so that an agent must refuse the mount if it does not know one of them.
//!
//! A stored record lists them in its field `critical`. Release 0.3.0 does not read that field, so it is also given marks that it
//! cannot parse. No later release learns anything from a mark.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use symbolon_files::escape::excerpt;

use crate::base::fields::extend;
use crate::engines::catalog::Labels;
use crate::engines::error::{Result, bad};

/// For release 0.3.0, starts the label of a mount's settings if one of them is critical.
pub(super) const SETTINGS_MARK: &str = "critical ";
/// For release 0.3.0, starts the default issuer's chain if that issuer has critical settings, or the chain hides a restriction.
pub(super) const CHAIN_MARK: &str = "-----BEGIN CRITICAL SETTINGS-----\n-----END CRITICAL SETTINGS-----\n";

/// The critical settings that this release applies.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Critical {
    /// The mount's URLs have variables to fill in.
    TemplatedUrls,
    /// An issuer may not sign certificates, or may not sign revocation lists.
    RestrictedUsage,
    /// An issuer has URLs that replace the mount's.
    IssuerUrls,
}

/// Adds the field `critical` to a record that is about to be stored, unless the list is empty.
pub(super) fn with_list(mut record: Value, critical: &[Critical]) -> Value {
    if !critical.is_empty() {
        extend(&mut record, json!({"critical": critical}));
    }
    record
}

/// Refuses a mount's labels if one lists a critical setting of a later release. Other damage is left to each record's parser.
pub(super) fn check_known(labels: &Labels) -> Result<()> {
    #[derive(Deserialize)]
    struct Listed {
        critical: Vec<Value>,
    }
    let records =
        labels.values().filter_map(|text| serde_json::from_str::<Listed>(text.trim_start_matches(SETTINGS_MARK)).ok());
    match records.flat_map(|record| record.critical).find(|name| Critical::deserialize(name).is_err()) {
        Some(name) => bad(format!(
            "the mount has the setting {}, which this agent cannot apply: upgrade the agent",
            excerpt(&name.to_string())
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::collections::BTreeSet;

    use symbolon_client::mounts::{Engine, Mount};

    use super::super::issuers::Issuers;
    use super::*;

    fn read_mount(label: &str, text: &str) -> Result<Issuers> {
        let mount = Mount::new("pki".parse().unwrap(), Engine::Pki);
        Issuers::parse(mount, [(label.to_owned(), text.to_owned())].into(), BTreeSet::new())
    }

    #[test]
    fn a_mount_is_refused_if_any_of_its_records_has_a_critical_setting_of_a_later_release() {
        for (label, mark) in
            [("vault.urls", SETTINGS_MARK), ("vault.defaults", ""), ("vault.key:pki/ca", ""), ("vault.later", "")]
        {
            for known in ["{}", r#"{"critical": ["templated_urls"]}"#] {
                assert!(read_mount(label, &format!("{mark}{known}")).is_ok(), "{label} {known}");
            }
            let refusal =
                read_mount(label, &format!(r#"{mark}{{"critical": ["issuer_urls", "later"]}}"#)).err().unwrap();
            assert!(refusal.message.contains(r#""later", which this agent cannot apply"#), "{}", refusal.message);
        }
    }
}
