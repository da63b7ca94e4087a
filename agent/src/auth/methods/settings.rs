//! What every auth mount and role stores. Fields have the names of Vault's parameters, and times are seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use symbolon_client::delegation::{Entity, NewToken, TokenDetails, TokenKind};
use symbolon_client::logins::SessionKey;
use symbolon_client::{Error, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits::{SESSION_MS, TOKEN_DETAILS_BYTES};
use symbolon_protocol::wire::encode;

use super::lifetime::Lifetime;

/// The lifetime of a token that nothing else limits, which is Vault's too.
pub(crate) const LONGEST_S: u64 = SESSION_MS / 1_000;

/// Reads stored settings. It refuses a field that it does not know: a later release may have added a restriction.
pub(crate) fn parse<T: Serialize + DeserializeOwned>(stored: &str) -> Result<T, Error> {
    let parse = || {
        let given: Value = serde_json::from_str(stored).ok()?;
        let parsed = T::deserialize(&given).ok()?;
        let known = serde_json::to_value(&parsed).ok()?;
        given.as_object()?.keys().all(|name| known.get(name).is_some()).then_some(parsed)
    };
    parse().ok_or_else(|| Error::new(ErrorCode::Unsupported, "this agent cannot read the stored settings"))
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MountSettings {
    pub(crate) description: String,
    pub(crate) default_lease_ttl: u64,
    pub(crate) max_lease_ttl: u64,
    pub(crate) listing_visibility: String,
    pub(crate) local: bool,
    pub(crate) seal_wrap: bool,
    /// The method's configuration, once it is written.
    pub(crate) method_config: Option<String>,
}

impl MountSettings {
    pub(crate) fn config<T: Serialize + DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        self.method_config.as_deref().map(parse).transpose()
    }
}

/// The settings of a role's tokens.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TokenSettings {
    pub(crate) token_ttl: u64,
    pub(crate) token_max_ttl: u64,
    pub(crate) token_explicit_max_ttl: u64,
    pub(crate) token_period: u64,
    pub(crate) token_policies: Vec<String>,
    pub(crate) token_no_default_policy: bool,
    pub(crate) token_bound_cidrs: Vec<String>,
    pub(crate) token_type: String,
}

impl TokenSettings {
    fn details(&self, subject: &Subject) -> TokenDetails {
        let mut details = TokenDetails::default();
        details.networks = BTreeSet::from_iter(self.token_bound_cidrs.iter().cloned());
        details.kind = match self.token_type.as_str() {
            "batch" => TokenKind::Batch,
            _ if self.token_period > 0 => TokenKind::Periodic,
            _ => TokenKind::Renewable,
        };
        details.is_orphan = true;
        details.display_name.clone_from(&subject.display_name);
        details.metadata.clone_from(&subject.metadata);
        details
    }

    /// Refuses settings under which the cluster would refuse the token of this subject.
    pub(crate) fn check_size(&self, subject: &Subject) -> Result<(), Error> {
        let size = encode(&self.details(subject)).len();
        if size <= TOKEN_DETAILS_BYTES {
            return Ok(());
        }
        let message = format!(
            "no login would succeed: `token_bound_cidrs` and the metadata of a token would have {size} bytes, and \
             {TOKEN_DETAILS_BYTES} are allowed"
        );
        Err(Error::new(ErrorCode::InvalidArgument, message))
    }

    pub(super) fn token(&self, lifetime: &Lifetime, identity: SessionKey, subject: &Subject) -> NewToken {
        let details = self.details(subject);
        let ttl_s = lifetime.first_s();
        let max_ttl_s = if details.kind == TokenKind::Batch { ttl_s } else { lifetime.limit_s().unwrap_or(LONGEST_S) };
        let subject = subject.name.clone();
        NewToken { identity, subject, ttl_ms: ttl_s * 1_000, max_ttl_ms: max_ttl_s * 1_000, details }
    }
}

/// The subject of a login, for whom a token is issued.
pub(crate) struct Subject {
    /// The subject's name, as records and approvers see it.
    pub(crate) name: String,
    pub(crate) display_name: String,
    pub(crate) metadata: BTreeMap<String, String>,
    /// The entity, with the name and metadata that Vault gives its alias, and no groups yet.
    pub(crate) entity: Entity,
    /// The values of the subject's groups claim.
    pub(crate) claimed_groups: BTreeSet<String>,
}

/// What the display name of a token that has logged in at a mount starts with.
pub(crate) fn display_prefix(mount: &Name) -> String {
    mount.as_str().replace('/', "-")
}

/// A network in CIDR notation, or one address.
pub(crate) fn network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

/// Whether `peer` lies in one of `networks`. An empty list admits every address.
pub(crate) fn admits<'a>(networks: impl IntoIterator<Item = &'a String>, peer: IpAddr) -> bool {
    let mut networks = networks.into_iter().peekable();
    networks.peek().is_none()
        || networks.any(|text| network(text).is_some_and(|net| net.contains(&peer.to_canonical())))
}

/// Whether each of `networks` lies in one of the `outer` networks. An empty `outer` allows all.
pub(crate) fn lie_within(networks: &[String], outer: &[String]) -> bool {
    outer.is_empty() || networks.iter().all(|inner| outer.iter().any(|outer| is_subnet(inner, outer)))
}

fn is_subnet(inner: &str, outer: &str) -> bool {
    network(outer).zip(network(inner)).is_some_and(|(outer, inner)| outer.contains(&inner))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn settings_with_an_unknown_restriction_are_not_used() {
        assert_eq!(parse::<TokenSettings>(r#"{"token_ttl": 5}"#).unwrap().token_ttl, 5);
        assert!(parse::<TokenSettings>(r#"{"token_ttl": 5, "token_num_uses": 1}"#).is_err());
    }

    #[test]
    fn a_network_that_cannot_be_read_admits_nobody() {
        let peer = "::ffff:10.0.0.7".parse().unwrap();
        for (networks, is_admitted) in [
            (&[][..], true),
            (&["10.0.0.0/24"], true),
            (&["10.0.0.7"], true),
            (&["10.0.1.0/24", "::/0"], false),
            (&["x"], false),
        ] {
            let networks = Vec::from_iter(networks.iter().map(ToString::to_string));
            assert_eq!(admits(&networks, peer), is_admitted, "{networks:?}");
        }
    }
}
