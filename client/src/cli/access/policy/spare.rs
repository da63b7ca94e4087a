//! Warns of approvals that nobody could give once a single client is lost.

use std::collections::BTreeSet;

use symbolon_client::{Client, Name};
use symbolon_protocol::policy::Approval;

use crate::cli::common::context::Context;

/// Warns of each group that has enough members, but none to spare. Not every client may list groups.
pub(crate) async fn warn_if_no_spare(context: &Context, client: &Client, approvals: &BTreeSet<Approval>) {
    if approvals.is_empty() {
        return;
    }
    let Ok(groups) = client.groups().await else { return };
    client.refresh_members().await;
    let administrators = BTreeSet::from_iter(client.members().administrators.keys().cloned());
    let tight = approvals.iter().filter(|approval| {
        groups.get(&approval.group).is_some_and(|members| has_no_spare(approval, members, &administrators))
    });
    for group in BTreeSet::from_iter(tight.map(|approval| &approval.group)) {
        context.out.warn(&format!(
            "group `{group}` has no spare approver: if one of its clients is lost, requests may never be approved; add \
             one with `symbolon group add {group} CLIENT`"
        ));
    }
}

/// If every administrator is an approver, the one who asks to refill the group is missing from its approvers.
fn has_no_spare(approval: &Approval, members: &BTreeSet<Name>, administrators: &BTreeSet<Name>) -> bool {
    let needed = usize::from(approval.needed);
    let requester = usize::from(!approval.requester_counts && administrators.is_subset(members));
    (needed..=needed + requester).contains(&members.len())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_requester_is_no_spare_for_its_own_request() {
        let names = |text: &str| BTreeSet::from_iter(text.split(' ').map(|name| Name::new(name).unwrap()));
        for (rule, members, is_tight) in [
            ("1 of staff", "dana", true),
            ("1 of staff", "alice bob", true),
            ("1 of staff", "alice dana", false),
            ("1 of staff", "alice bob dana", false),
            ("1 of staff, requester counts", "alice bob", false),
            ("2 of staff", "alice bob dana", true),
            // Too small a group has a warning of its own.
            ("2 of staff", "dana", false),
        ] {
            let found = has_no_spare(&Approval::parse(rule).unwrap(), &names(members), &names("alice bob"));
            assert_eq!(found, is_tight, "{rule}: {members}");
        }
    }
}
