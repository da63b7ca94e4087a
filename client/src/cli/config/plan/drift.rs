//! States between what the cluster has and what the file states, and whether they give more than either.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::tenants::Tenant;
use symbolon_protocol::internal::config::AccessState;
use symbolon_protocol::internal::widening::{AccessRules, Gain, Grantee};

use crate::cli::config::source::{Checked, Place};

/// The gains of each grantee.
pub(super) type Gains = BTreeMap<Grantee, BTreeSet<Gain>>;

/// What the file states, and all that only the cluster has.
pub(super) fn with_drift(stated: &AccessState, present: &AccessState) -> AccessState {
    let mut state = stated.clone();
    state.tenants.extend(present.tenants.iter().cloned());
    for (name, text) in &present.policies {
        state.policies.entry(name.clone()).or_insert_with(|| text.clone());
    }
    for (name, old) in &present.clients {
        let access = &mut state.clients.entry(name.clone()).or_insert_with(|| old.clone()).access;
        let has_tenant = Tenant::of_groups(&access.groups).next().is_some();
        let groups = old.access.groups.iter().filter(|group| !has_tenant || Tenant::of_group(group).is_none());
        access.groups.extend(groups.cloned());
        access.grants.extend(old.access.grants.iter().cloned());
        access.data_grants.extend(old.access.data_grants.iter().cloned());
        access.subjects.extend(old.access.subjects.iter().cloned());
    }
    for (name, old) in &present.login_roles {
        let role = state.login_roles.entry(name.clone()).or_insert_with(|| old.clone());
        role.tenant = role.tenant.take().or_else(|| old.tenant.clone());
        role.brokers.extend(old.brokers.iter().cloned());
        role.groups.extend(old.groups.iter().cloned());
        role.grants.extend(old.grants.iter().cloned());
        role.data_grants.extend(old.data_grants.iter().cloned());
    }
    state
}

/// What those who exist in both states gain in the second. It may name a gain that is none, and misses none.
pub(super) fn gains(before: &AccessState, after: &AccessState) -> Checked<Gains> {
    let widened = AccessRules::from(before).widened_in(&AccessRules::from(after));
    let mut gains = Gains::new();
    for (gain, grantees) in Place::of("policies").check(widened.map_err(|fault| fault.0))? {
        grantees.into_iter().for_each(|grantee| _ = gains.entry(grantee).or_default().insert(gain.clone()));
    }
    for (name, role) in &after.login_roles {
        // A broker can act as any subject.
        if before.login_roles.get(name).is_some_and(|old| !role.brokers.is_subset(&old.brokers)) {
            gains.entry(Grantee::LoginRole(name.clone())).or_default().insert(Gain::MoreLogins);
        }
    }
    Ok(gains)
}

/// The grantees who may have a right in `interim` that neither of the other states gives them, with the reasons.
///
/// The roles of both states together give nothing new. A role of one under the policies, tenant or logins of the other may.
pub(super) fn overreach(present: &AccessState, stated: &AccessState, interim: &AccessState) -> Checked<Gains> {
    let over_present = gains(present, interim)?;
    let over_stated = gains(stated, interim)?;
    let mut found = Gains::new();
    for (grantee, gains) in over_present.iter().chain(&over_stated) {
        if exceeds(grantee, present, &over_present) && exceeds(grantee, stated, &over_stated) {
            let combined = gains.iter().filter(|gain| arises_from_combination(gain));
            found.entry(grantee.clone()).or_default().extend(combined.cloned());
        }
    }
    found.retain(|_, gains| !gains.is_empty());
    Ok(found)
}

/// Whether `grantee` has more in the interim state than in `state`: it has gains over `state`, or is absent from it.
fn exceeds(grantee: &Grantee, state: &AccessState, gains_over_state: &Gains) -> bool {
    gains_over_state.contains_key(grantee)
        || match grantee {
            Grantee::Client(name) => !state.clients.contains_key(name),
            Grantee::LoginRole(name) => !state.login_roles.contains_key(name),
        }
}

/// Whether a gain can be new to both states. A role or a right to approve always comes from one of them.
const fn arises_from_combination(gain: &Gain) -> bool {
    !matches!(gain, Gain::Role { .. } | Gain::ApprovesSubject(_) | Gain::ApprovesRole(_))
}
