//! What nobody may do alone, and the policy that says so. An action is named only from the state version that has it.

/// The dual-control policy. Its first paragraph is for state version 1, its second for version 2, and so on.
const POLICY: &str = include_str!("../../../templates/dual-control.cedar");

/// The actions on a key that each state version adds.
const KEY_ACTIONS: [&[&str]; 2] =
    [&["destroy key", "revoke key", "reshare key", "rotate key", "set key policy"], &["exclude from backups"]];
/// The actions on the cluster that need dual control, because they could undo it for the keys.
const CLUSTER_ACTIONS: [&[&str]; 3] = [
    &[
        "put policy",
        "remove policy",
        "add to group",
        "remove from group",
        "set class",
        "add client",
        "appoint",
        "dismiss",
        "add credential",
        "add member",
        "remove member",
        "replace member",
        "move member",
    ],
    &["set custodians", "trim usage log"],
    &["change settings", "promote staged version"],
];

pub(super) fn key_actions(state_version: u32) -> Vec<&'static str> {
    up_to(state_version, KEY_ACTIONS).concat()
}

pub(super) fn cluster_actions(state_version: u32) -> Vec<&'static str> {
    up_to(state_version, CLUSTER_ACTIONS).concat()
}

/// A policy that a cluster at this state version accepts, and that covers all of its actions above.
pub fn policy(state_version: u32) -> String {
    format!("{}\n", up_to(state_version, POLICY.trim_end().split("\n\n")).join("\n\n"))
}

fn up_to<T>(state_version: u32, by_version: impl IntoIterator<Item = T>) -> Vec<T> {
    (1..=state_version).zip(by_version).map(|(_, added)| added).collect()
}

#[cfg(test)]
mod tests {
    use symbolon_protocol::state::records::STATE_VERSION;

    use super::*;

    #[test]
    fn the_policy_names_a_later_action_exactly_when_the_check_asks_about_it() {
        let actions = |version| [key_actions(version), cluster_actions(version)].concat();
        let later = Vec::from_iter(actions(STATE_VERSION).into_iter().filter(|action| !actions(1).contains(action)));
        assert_eq!(later.len(), 5);
        for version in 1..=STATE_VERSION {
            for action in &later {
                let is_named = policy(version).contains(&format!("Action::\"{action}\""));
                assert_eq!(is_named, actions(version).contains(action), "{action} at state version {version}");
            }
        }
        assert_eq!(policy(STATE_VERSION), POLICY);
    }
}
