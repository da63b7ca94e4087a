//! Taking a node out of the keys that need it, so that it can leave: `member remove --drain` and `member replace`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeFrom;
use std::time::{Duration, Instant};

use symbolon_client::degraded::awaited;
use symbolon_client::roster::{self, Holders};
use symbolon_client::{Client, Error, MembershipChange, Name, PlanOptions, Proposal, ShareMove, deletion};
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::genesis::Member;
use symbolon_protocol::id::{KeyVersion, NodeId, Threshold};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::seats::SeatHistory;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::request::{Action, RosterPlan, VersionSelector};
use symbolon_protocol::state::log_key::LOG_KEY;
use symbolon_protocol::state::members::KEYS_NAMED;
use symbolon_protocol::state::proposals::ProposalState;
use symbolon_protocol::state::view::VersionView;

use super::wait::{Limit, leave};
use crate::cli::access::approvers;
use crate::cli::common::context::Context;
use crate::cli::common::keys;
use crate::cli::common::names::{counted, node_names, versioned};
use crate::cli::common::out::{Done, NAMED, Stop, first_of};

/// All keys are looked through again after so long: one may have been made with the node meanwhile.
const AGAIN: Duration = Duration::from_secs(5);

/// A node that leaves, and who gets its shares.
pub(super) struct Drain<'a> {
    pub(super) context: &'a Context,
    pub(super) client: &'a Client,
    pub(super) limit: &'a Limit,
    pub(super) from: NodeId,
    /// Who takes its place, where that is possible; else the next in the order of each key.
    pub(super) to: Option<NodeId>,
    /// Former members whose keys move too. They do not keep the node from leaving.
    pub(super) predecessors: &'a [NodeId],
}

/// The key versions that were not reshared, each with the reason.
type Unfinished = Vec<(String, Error)>;

impl Drain<'_> {
    /// Fails if the node could not leave even after its shares have moved.
    pub(super) async fn check(&self) -> Done {
        self.survey(self.from).await.map(drop)
    }

    /// Warns an operator if the node holds the log key, which only an administrator reshares.
    pub(super) async fn warn_of_log_key(&self) {
        let membership = self.client.members();
        let is_among = |seats: &BTreeMap<Name, PublicKey>| seats.values().any(|key| *key == self.client.identity());
        if is_among(&membership.operators)
            && !is_among(&membership.administrators)
            && let Ok(name) = Name::new(LOG_KEY)
            && let Ok(key) = self.client.show_key(&name).await
            && key.view.versions.iter().any(|version| is_held(key.purpose(), version, self.from))
        {
            self.context.out.warn(&format!(
                "{} holds the log key, which only an administrator can move, and an approval counts only for the client \
                 that asked: let an administrator run this command",
                self.client.node_name(self.from)
            ));
        }
    }

    /// Whether a key version is still to be reshared.
    pub(super) async fn has_shares(&self) -> Done<bool> {
        Ok(!self.survey(self.from).await?.is_empty())
    }

    /// Moves its shares until no key needs the node, and removes it.
    pub(super) async fn leave(&self) -> Done<MembershipChange> {
        let mut told = 0;
        let mut turns = 0..;
        loop {
            let mut left = Unfinished::new();
            self.move_versions(self.from, &mut left).await?;
            if !left.is_empty() {
                self.move_predecessors(&mut left).await?;
                return Err(self.report(&left).await);
            }
            if !self.is_unneeded(&mut told, &mut turns).await? {
                continue;
            }
            match leave(self.client, self.from, false, self.limit).await {
                // A key was made with it in this moment.
                Err(Stop::Error(error)) if error.code() == ErrorCode::StillNeeded => {
                    self.limit.pause(error.message()).await?;
                }
                done => return done,
            }
        }
    }

    /// Reshares every key version whose roster has the node or one of its predecessors. One that fails or waits does not stop
    /// the others.
    pub(super) async fn move_shares(&self) -> Done {
        let mut left = Unfinished::new();
        self.move_versions(self.from, &mut left).await?;
        self.move_predecessors(&mut left).await?;
        if left.is_empty() { Ok(()) } else { Err(self.report(&left).await) }
    }

    async fn move_predecessors(&self, left: &mut Unfinished) -> Done {
        for &predecessor in self.predecessors {
            self.move_versions(predecessor, left).await?;
        }
        Ok(())
    }

    /// The error for the versions that are left. Warns if their proposals lack approvers.
    async fn report(&self, left: &Unfinished) -> Stop {
        let waiting = self.waiting_proposals(self.from).await;
        let approvals = waiting.into_iter().flat_map(|proposal| proposal.view.approvals).collect();
        approvers::warn_of_small_groups(self.context, self.client, &approvals, "this resharing").await;
        unfinished(left).into()
    }

    /// Reshares a holder's key versions, except those in `left`, to which it adds those that fail or wait.
    async fn move_versions(&self, holder: NodeId, left: &mut Unfinished) -> Done {
        let mut versions = self.survey(holder).await?;
        let proposed = self.waiting_proposals(holder).await;
        let failed = BTreeSet::from_iter(left.iter().map(|(version, _)| version));
        versions.retain(|(key, version)| !failed.contains(&versioned(key, *version)));
        for (key, version) in versions {
            let is_about = |proposal: &&Proposal| {
                proposal.view.key.as_ref() == Some(&key) && proposal.body.version == VersionSelector::Number(version)
            };
            let moved = match proposed.iter().find(is_about) {
                Some(proposal) => Err(approvers::still_waiting(self.client, proposal.digest).await.into()),
                None => self.move_version(holder, &key, version).await,
            };
            match moved {
                Err(Stop::Error(error)) if concerns_one_key(error.code()) && !error.may_take_effect() => {
                    left.push((versioned(&key, version), *error));
                }
                done => done?,
            }
        }
        Ok(())
    }

    /// This client's resharings away from a holder that wait for approval, so that a second run does not propose them again.
    async fn waiting_proposals(&self, holder: NodeId) -> Vec<Proposal> {
        let mut proposals = self.client.proposals().await.unwrap_or_default();
        proposals.retain(|Proposal { body, view, .. }| {
            let is_away = matches!(&body.action, Action::ReshareKey { plan, .. } if !plan.roster.contains(&holder));
            is_away && view.state == ProposalState::Waiting && body.client == self.client.identity()
        });
        proposals
    }

    /// The holder's key versions that must be reshared. Fails if the holder could not leave even then.
    async fn survey(&self, holder: NodeId) -> Done<Vec<(Name, KeyVersion)>> {
        let stays = self.client.confirmed_members().await?.members.iter().any(|member| member.id == holder);
        let reachable = self.client.reachable_members().await?;
        let mut held = Vec::new();
        let mut stuck = Vec::new();
        let mut has_data = false;
        let moves_deleted = self.client.supports_deletion().await?;
        for key in keys::all(&self.client.with_confirmed_lists(), &BTreeMap::new(), None).await? {
            let name = &key.view.name;
            let purpose = key.purpose();
            if stays
                && let Some((version, job)) = self.client.rsa_job_of(&key).await?
                && job.generators.contains(&holder)
            {
                let node = self.client.node_name(holder);
                let message = format!("{node} is needed to generate version {version} of RSA key `{name}`");
                let hint = format!("run `symbolon key wait {name}` or `symbolon key cancel {name}`, and repeat this");
                return Err(Error::new(ErrorCode::StillNeeded, message).with_hint(hint).into());
            }
            let seats = self.client.seats(&key).await?;
            for version in &key.view.versions {
                // A signing version that was revoked before its deletion is not moved.
                let is_kept = moves_deleted
                    && deletion::is_pending(version, key.time_ms)
                    && (purpose.protects_data() || version.reason.is_none());
                if is_held(purpose, version, holder) || (is_kept && version.roster.contains(&holder)) {
                    let holders = Holders { roster: version.roster.clone(), threshold: version.threshold };
                    if stays {
                        self.plan(holder, (name, version.number), &holders, seats.get(&version.number), &reachable)?;
                    }
                    held.push((name.clone(), version.number));
                } else if self.replaces_awaited(holder, purpose, version) {
                    held.push((name.clone(), version.number));
                } else if stays
                    && !is_kept
                    && !purpose.redistributes(version.state)
                    && is_stuck(version, holder, key.time_ms)
                {
                    stuck.push(format!("{name} version {} ({})", version.number, version.state));
                    has_data |= purpose.protects_data();
                }
            }
        }
        if stuck.is_empty() { Ok(held) } else { Err(self.held_back(holder, stuck, has_data)) }
    }

    fn held_back(&self, holder: NodeId, mut stuck: Vec<String>, has_data: bool) -> Stop {
        let node = self.client.node_name(holder);
        let message = format!("{node} holds key versions that cannot be reshared: {}", first_of(stuck.iter()));
        stuck.truncate(KEYS_NAMED);
        // A version that protects data is stuck only while it awaits destruction.
        let hint = if has_data {
            "cancel the destruction of these versions so that they can be moved, or wait for it: the data that they \
             protect is then lost. Revoked versions of signing keys must be destroyed"
                .to_owned()
        } else {
            format!(
                "destroy these versions first (`symbolon key destroy KEY --confirm KEY --version N`), or remove the node \
                 with `--lost --confirm {node}`: its shares then count as leaked"
            )
        };
        let refusal = Refusal::new(ErrorCode::StillNeeded, message).with("keys", Detail::List(stuck));
        Error::from(refusal).with_hint(hint).into()
    }

    async fn move_version(&self, holder: NodeId, key: &Name, version: KeyVersion) -> Done {
        loop {
            // Who has the shares is what the holders certified, not what one node says.
            let held = self.client.plan_reshare(key, Some(version), &PlanOptions::default()).await?;
            let shown = self.client.show_version(key, version).await?;
            let seats = self.client.seats(&shown).await?;
            let (purpose, Some(shown)) = (shown.purpose(), shown.view.version(version)) else { return Ok(()) };
            if !held.roster.contains(&holder) && !self.replaces_awaited(holder, purpose, shown) {
                return Ok(());
            }
            let mut reachable = self.client.reachable_members().await?;
            // A predecessor's share must not go to the node that is leaving.
            reachable.remove(&self.from);
            let mut held = Holders { roster: held.roster, threshold: held.threshold };
            if !held.roster.contains(&holder) {
                held.roster.push(holder);
            }
            let plan = self.plan(holder, (key, version), &held, seats.get(&version), &reachable)?;
            let holders = node_names(self.client, &plan.roster).join(", ");
            let begun = match self.reshare(holder, key, shown, plan).await {
                Ok(begun) => begun,
                // Another operation, or votes of the last one, may still be on their way.
                Err(error) if error.code() == ErrorCode::OperationRunning => {
                    self.limit.pause(error.message()).await?;
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            self.client.await_any_shares(&begun, |_| ()).await?;
            self.context.out.note(&format!("key {key} version {version} is held by {holders}"));
            return Ok(());
        }
    }

    /// Whether a degraded version waits for the holder, which gets a successor.
    fn replaces_awaited(&self, holder: NodeId, purpose: KeyPurpose, version: &VersionView) -> bool {
        purpose.redistributes(version.state) && self.to.is_some() && awaited(version).contains(&holder)
    }

    /// Starts the resharing. A degraded version keeps waiting for its other absent nodes.
    async fn reshare(
        &self,
        holder: NodeId,
        key: &Name,
        version: &VersionView,
        plan: RosterPlan,
    ) -> Result<ShareMove, Error> {
        let mut awaited = awaited(version);
        if awaited.is_empty() {
            return self.client.reshare_key(key, Some(version.number), plan, None).await;
        }
        awaited.retain(|node| *node != holder && !plan.roster.contains(node));
        self.client.reshare_key_degraded(key, Some(version.number), plan, &awaited).await
    }

    fn plan(
        &self,
        holder: NodeId,
        (key, version): (&Name, KeyVersion),
        held: &Holders,
        seats: Option<&SeatHistory>,
        reachable: &BTreeSet<NodeId>,
    ) -> Done<RosterPlan> {
        let members = &self.client.trust().membership().members;
        if let Some(plan) = without(key, held, seats, (holder, self.to), members, reachable) {
            return Ok(plan);
        }
        let node = self.client.node_name(holder);
        let what = versioned(key, version);
        let stays = |node: &NodeId| *node != holder && members.contains_key(node);
        let left = held.roster.iter().filter(|node| stays(node)).count();
        let threshold = held.threshold;
        if let Some(seats) = seats {
            let message = format!(
                "no other node can take the seat of {node} in {what}, since none may ever have two: {left} holders \
                 would be left, and it needs {}",
                fewest_holders(threshold, Some(seats))
            );
            let hint = "add a new node first with `symbolon member add`, or rotate the key to other holders, move its data or verifiers, \
                        and destroy this version";
            return Err(Error::new(ErrorCode::WrongState, message).with_hint(hint).into());
        }
        let message = format!(
            "no other node can take the share of {node} in {what}: {left} holders would be left, and the threshold is {threshold}"
        );
        let hint =
            "add a node first with `symbolon member add`, or reduce the key's holders with `symbolon key reshare`";
        Err(Error::new(ErrorCode::WrongState, message).with_hint(hint).into())
    }

    /// Waits for a while until no key needs the node: holders have erased so many of the old shares that they are no key.
    async fn is_unneeded(&self, told: &mut u64, turns: &mut RangeFrom<usize>) -> Done<bool> {
        let begun = Instant::now();
        // Each time at the next endpoint, so that none can prolong the wait.
        while begun.elapsed() < AGAIN {
            let members = self.client.starting_at(turns.next().unwrap_or_default()).list_members().await?.members;
            let needed = members.iter().find(|member| member.id == self.from).map_or(0, |member| member.needed);
            if needed == 0 {
                return Ok(true);
            }
            let node = self.client.node_name(self.from);
            let what =
                format!("waiting until the shares of {node} are obsolete: {} left", counted(needed, "key version"));
            if std::mem::replace(told, needed) != needed {
                self.context.out.note(&what);
            }
            self.limit.pause(&what).await?;
        }
        Ok(false)
    }
}

/// Whether the next key may fare better.
const fn concerns_one_key(code: ErrorCode) -> bool {
    !matches!(code, ErrorCode::Unreachable | ErrorCode::NoQuorum | ErrorCode::DeadlineExceeded)
}

/// The error that lists the versions that were not reshared. A missing permission or approval determines its code.
fn unfinished(left: &[(String, Error)]) -> Error {
    let is_about_rights = |code: &ErrorCode| {
        matches!(code, ErrorCode::ApprovalNeeded | ErrorCode::SecondFactorNeeded | ErrorCode::PermissionDenied)
    };
    let code = left.iter().map(|(_, error)| error.code()).find(is_about_rights).unwrap_or(ErrorCode::RosterUnreachable);
    let proposals = Vec::from_iter(left.iter().filter_map(|(_, error)| error.proposal()));
    let lines = Vec::from_iter(left.iter().map(|(version, error)| format!("{version}: {}", error.message())));
    let (what, step) = match proposals.len() == left.len() {
        true => ("resharing waits for some keys", "have each proposal approved with `symbolon approval approve`,"),
        false => ("resharing failed for some keys", "fix the reported problem"),
    };
    let more = lines.len().checked_sub(NAMED + 1).map(|more| format!("and {} more", more + 1));
    let shown = Vec::from_iter(lines.iter().take(NAMED).cloned().chain(more)).join("; ");
    let refusal = Refusal::new(code, format!("{what}: {shown}")).with("keys", Detail::List(lines));
    let hint = format!("{step} and run the same command again; all other keys are reshared");
    Error::from(approvers::with_proposals(refusal, &proposals)).with_hint(hint)
}

/// Whether a version has shares that can be moved, with a node in its roster.
fn is_held(purpose: KeyPurpose, version: &VersionView, node: NodeId) -> bool {
    version.roster.contains(&node) && purpose.redistributes(version.state)
}

/// Whether a node has a share that counts, and that nobody is about to move or to erase.
fn is_stuck(version: &VersionView, node: NodeId, now_ms: u64) -> bool {
    let waits = match version.state {
        KeyState::Revoked => true,
        _ => deletion::is_pending(version, now_ms),
    };
    let counts = version
        .shares
        .as_ref()
        .is_some_and(|shares| shares.out.iter().any(|set| !shares.is_closed(set) && set.owing().contains(&node)));
    waits && counts
}

/// The size to which a roster may shrink: it can still lose one holder, and with seats it can write.
fn fewest_holders(threshold: Threshold, seats: Option<&SeatHistory>) -> usize {
    threshold.get() + seats.map_or(1, |seats| usize::from(seats.quantum_threshold).saturating_sub(1))
}

/// Replaces `from` and all former members among the holders: first with `to`, then with the next free nodes. If none is
/// free, the roster shrinks. A node whose seat another has taken is not free.
fn without(
    key: &Name,
    held: &Holders,
    seats: Option<&SeatHistory>,
    (from, to): (NodeId, Option<NodeId>),
    members: &BTreeMap<NodeId, Member>,
    reachable: &BTreeSet<NodeId>,
) -> Option<RosterPlan> {
    let is_member = |node: &NodeId| members.contains_key(node);
    let is_free = |node: &NodeId| *node != from && !held.roster.contains(node);
    let to = to.filter(is_free);
    let others = members.iter().filter(|(node, _)| is_free(node) && Some(**node) != to && reachable.contains(node));
    let mut free = to.into_iter().chain(roster::ordered(key, others, reachable));
    let stays = |node: &NodeId| *node != from && is_member(node);
    let mut seated = Vec::from_iter(held.roster.iter().copied().filter(stays));
    let mut successor = || {
        let node = free.find(|node| seats.is_none_or(|seats| seats.admits(*node, &seated)))?;
        seated.push(node);
        Some(node)
    };
    let roster: Vec<NodeId> =
        held.roster.iter().filter_map(|node| if stays(node) { Some(*node) } else { successor() }).collect();
    let threshold = Threshold::new(held.threshold.get(), roster.len())?;
    let are_fewer = roster.len() < held.roster.iter().filter(|node| is_member(node)).count();
    (!are_fewer || roster.len() >= fewest_holders(threshold, seats)).then_some(RosterPlan {
        roster,
        spares: Vec::new(),
        threshold,
    })
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::cli::cluster::member::testing::{members, node, nodes, version};

    /// Who holds the shares when node 1 has left.
    fn after(threshold: usize, roster: &[u16], reachable: &[u16], to: Option<u16>) -> Option<Vec<u16>> {
        let held = Holders { roster: nodes(roster), threshold: Threshold::new(threshold, roster.len()).unwrap() };
        let key = Name::new("release").unwrap();
        let plan = without(&key, &held, None, (node(1), to.map(node)), &members(), &nodes(reachable))?;
        assert_eq!(plan.threshold, held.threshold);
        Some(plan.roster.into_iter().map(NodeId::get).collect())
    }

    #[test]
    fn another_node_takes_the_place_and_the_threshold_stays() {
        assert_eq!(after(2, &[3, 1, 2], &[1, 2, 3, 4], None), Some(vec![3, 4, 2]));
        assert_eq!(after(2, &[3, 1, 2], &[1, 2, 3], Some(9)), Some(vec![3, 9, 2]), "who is named need not be up yet");
        assert_eq!(
            after(2, &[3, 1, 2], &[1, 2, 3, 4], Some(2)),
            Some(vec![3, 4, 2]),
            "who is named has a share already"
        );
        assert_eq!(after(2, &[1, 2], &[1, 2, 3], None), Some(vec![3, 2]), "as many are needed as before");
    }

    #[test]
    fn without_another_node_one_holder_must_be_left_to_spare() {
        assert_eq!(after(2, &[1, 2, 3, 4], &[1, 2, 3, 4], None), Some(vec![2, 3, 4]));
        assert_eq!(after(2, &[1, 2, 3], &[1, 2, 3], None), None);
        assert_eq!(after(3, &[1, 2, 3], &[1, 2, 3], None), None);
    }

    #[test]
    fn a_node_that_had_another_seat_is_passed_over() {
        let after = |seats: &[(u16, u8)], quantum_threshold, reachable: &[u16]| {
            let seats = seats.iter().map(|(number, seat)| (node(*number), *seat)).collect();
            let history = SeatHistory { quantum_threshold, seats, lost: BTreeSet::new(), is_restored: false };
            let held = Holders { roster: nodes(&[1, 2, 3]), threshold: Threshold::new(2, 3).unwrap() };
            let plan = without(
                &Name::new("data").unwrap(),
                &held,
                Some(&history),
                (node(1), None),
                &members(),
                &nodes(reachable),
            );
            plan.map(|plan| plan.roster)
        };
        assert_eq!(
            after(&[(1, 0), (2, 1), (3, 2), (4, 0)], 2, &[2, 3, 4]),
            Some(nodes(&[4, 2, 3])),
            "it gets its own back"
        );
        assert_eq!(after(&[(1, 0), (2, 1), (3, 2), (4, 1)], 2, &[2, 3, 4]), None);
        assert_eq!(after(&[(1, 0), (2, 1), (3, 2), (4, 1)], 2, &[2, 3, 4, 9]), Some(nodes(&[9, 2, 3])));
    }

    #[test]
    fn who_is_no_member_any_more_gives_its_place_up() {
        assert_eq!(after(2, &[3, 12, 1, 2], &[1, 2, 3, 4], Some(9)), Some(vec![3, 9, 4, 2]));
        assert_eq!(after(2, &[3, 12, 1, 2], &[1, 2, 3], Some(9)), Some(vec![3, 9, 2]));
        assert_eq!(after(3, &[3, 12, 1, 2], &[1, 2, 3], Some(9)), Some(vec![3, 9, 2]), "it had as many holders before");
        assert_eq!(after(2, &[3, 12, 1, 2], &[1, 2, 3], None), None);
    }

    #[test]
    fn a_share_that_nobody_moves_or_erases_holds_its_node_back() {
        let stuck = |state, destroy_ms, erased| is_stuck(&version(state, destroy_ms, erased), node(1), 100);
        assert!(stuck(KeyState::Revoked, None, &[]));
        assert!(stuck(KeyState::Revoked, None, &[2]));
        assert!(!stuck(KeyState::Revoked, None, &[1]), "it has erased its own");
        assert!(!stuck(KeyState::Revoked, None, &[1, 2, 3]));
        assert!(stuck(KeyState::Destroying, Some(101), &[]), "in a week, perhaps");
        assert!(!stuck(KeyState::Destroying, Some(99), &[]), "it is being erased");
        assert!(!stuck(KeyState::Active, None, &[]), "it is moved");
        for state in [KeyState::Rotated, KeyState::Expired, KeyState::Revoked] {
            assert!(is_held(KeyPurpose::Encrypt, &version(state, None, &[]), node(1)), "{state}");
        }
        assert!(is_held(KeyPurpose::Sign, &version(KeyState::Rotated, None, &[]), node(1)));
        assert!(!is_held(KeyPurpose::Sign, &version(KeyState::Revoked, None, &[]), node(1)));
        assert!(!is_held(KeyPurpose::Sign, &version(KeyState::Active, None, &[]), node(4)));
    }
}
