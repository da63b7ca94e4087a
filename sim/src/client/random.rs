//! The random workload: which request a client makes next.

use std::collections::BTreeMap;

use symbolon_protocol::id::{KeyId, Name, NodeId, Threshold};
use symbolon_protocol::limits;
use symbolon_protocol::request::{Action, Grant, KeyPolicy, Role, RosterPlan, Suite, VersionSelector};
use symbolon_protocol::wire::Bytes;

use super::{Clients, Goal, Who, Wish};

/// Keys per thousand that sign in two rounds.
pub(super) const TWO_ROUNDS: u32 = 150;
/// Keys per thousand that expire, and the range of their lifetimes in milliseconds.
const EXPIRES: u32 = 150;
const LIVES_MS: (u64, u64) = (4_000, 20_000);
/// Rate and usage limits, low enough for a run to reach them.
const LIMITS: [(Option<u32>, Option<u64>); 4] =
    [(Some(2), None), (Some(3), Some(20)), (None, Some(3)), (None, Some(8))];
/// The largest roster, including spares.
const LARGEST: usize = 7;
/// The most keys that are created at random.
const KEYS: u32 = 5;

impl Clients {
    /// Draws the next request.
    pub(crate) fn next_wish(&mut self, now_ms: u64) -> Option<Wish> {
        self.dates = Some(now_ms);
        let wish = self.some_wish();
        self.dates = None;
        wish
    }

    fn some_wish(&mut self) -> Option<Wish> {
        if !self.registered {
            self.registered = true;
            return self.register();
        }
        let keys: Vec<KeyId> = self.keys.keys().copied().collect();
        let key = self.draw.pick(&keys);
        let choice = self.draw.below(115);
        let Some(key) = key else { return self.make_key() };
        match choice {
            0..25 if self.named < KEYS => self.make_key(),
            0..56 => Some(self.signing(Goal::Sign, Who::Signer, key)),
            56..63 => Some(self.change(Goal::Move, key, Action::RefreshKey { absent: Vec::new() })),
            63..66 => self.reshare(key),
            66..70 => Some(self.signing(Goal::Forbidden, Who::Stranger, key)),
            70..78 => {
                let plan = self.plan()?;
                Some(self.change(Goal::Make, key, Action::RotateKey { plan, expires_ms: None }))
            }
            78..84 => Some(self.change(Goal::Change, key, Action::SuspendKey)),
            84..89 => Some(self.change(Goal::Change, key, Action::ResumeKey)),
            89..93 => {
                self.revoked.push(key);
                Some(self.change(Goal::Change, key, Action::RevokeKey { reason: "lost".to_owned() }))
            }
            93..98 => {
                let revoked = self.draw.pick(&self.revoked);
                let key = revoked.filter(|_| self.draw.chance(800)).unwrap_or(key);
                let confirm = self.keys.get(&key)?.clone();
                let wait_ms = if self.draw.chance(500) { 0 } else { 2_500 };
                Some(self.change(Goal::Change, key, Action::DestroyKey { confirm, wait_ms }))
            }
            98..100 => Some(self.change(Goal::Change, key, Action::CancelDestroyKey)),
            100..104 => Some(self.change_policy(key)),
            _ => self.guest(key),
        }
    }

    pub(super) fn register(&self) -> Option<Wish> {
        let grant = Grant { role: Role::Signer, keys: "*".to_owned() };
        let action = Action::AddClient { name: Name::new("signer").ok()?, key: self.signer.public(), grant };
        let goal = Goal::Register;
        let version = VersionSelector::Active;
        Some(Wish { goal, who: Who::Admin, action, key: None, version, messages: Vec::new(), first: None })
    }

    fn make_key(&mut self) -> Option<Wish> {
        let plan = self.plan()?;
        self.make(Goal::Make, plan)
    }

    pub(super) fn make(&mut self, goal: Goal, plan: RosterPlan) -> Option<Wish> {
        self.named += 1;
        let name = Name::new(&format!("key{}", self.named)).ok()?;
        let every = if goal == Goal::Make && self.draw.chance(200) { Some(limits::REFRESH_EVERY_MS) } else { None };
        let max_staleness_ms = if goal == Goal::Make { self.staleness_ms() } else { limits::STALENESS_MS };
        let two_rounds = goal == Goal::Make && self.draw.chance(TWO_ROUNDS);
        let mut policy = KeyPolicy { refresh_every_ms: every, max_staleness_ms, two_rounds, ..KeyPolicy::default() };
        if goal == Goal::Make && self.limited > 0 && self.draw.chance(self.limited) {
            (policy.rate, policy.uses) = self.draw.pick(&LIMITS)?;
        }
        self.policies.insert(name.clone(), policy.clone());
        let expires_ms = self.dates.filter(|_| goal == Goal::Make && self.draw.chance(EXPIRES)).map(|now_ms| {
            let (least, most) = LIVES_MS;
            now_ms + self.draw.between(least, most)
        });
        let suite = Suite::Ed25519;
        let tags = BTreeMap::new();
        let action = Action::CreateKey { name, suite, plan, tags, expires_ms, policy, ceremony: None };
        let version = VersionSelector::Active;
        Some(Wish { goal, who: Who::Admin, action, key: None, version, messages: Vec::new(), first: None })
    }

    /// Creates a key on honest nodes only, if there are enough.
    pub(crate) fn make_honest_key(&mut self) -> Option<Wish> {
        let honest = self.nodes.iter().copied().filter(|node| !self.byzantine.contains(node));
        let roster: Vec<NodeId> = honest.take(LARGEST).collect();
        let threshold = Threshold::default_for(roster.len())?;
        self.make(Goal::ProveMakes, RosterPlan { roster, spares: Vec::new(), threshold })
    }

    /// Moves shares to another roster, in which fewer than t nodes are Byzantine too.
    fn reshare(&mut self, key: KeyId) -> Option<Wish> {
        let plan = RosterPlan { spares: Vec::new(), ..self.plan()? };
        let byzantine = plan.roster.iter().filter(|node| self.byzantine.contains(node)).count();
        (byzantine < plan.threshold.get())
            .then(|| self.change(Goal::Move, key, Action::ReshareKey { plan, absent: Vec::new() }))
    }

    /// A random roster in which fewer than t nodes are Byzantine, spares counted; honest nodes alone now and then.
    fn plan(&mut self) -> Option<RosterPlan> {
        let mut roster = self.nodes.clone();
        if self.draw.chance(350) {
            roster.retain(|node| !self.byzantine.contains(node));
        }
        self.draw.shuffle(&mut roster);
        roster.truncate(LARGEST);
        let size = usize::try_from(self.draw.between(2, roster.len() as u64)).ok()?;
        let mut spares = roster.split_off(size.min(roster.len()));
        if self.draw.chance(500) {
            spares.clear();
        }
        let byzantine = roster.iter().chain(&spares).filter(|node| self.byzantine.contains(node)).count();
        let least = (byzantine + 1).max(2);
        if least > roster.len() {
            return None;
        }
        let t = usize::try_from(self.draw.between(least as u64, roster.len() as u64)).ok()?;
        Some(RosterPlan { threshold: Threshold::new(t, roster.len())?, roster, spares })
    }

    pub(super) fn change(&mut self, goal: Goal, key: KeyId, action: Action) -> Wish {
        let version = match action {
            Action::RevokeKey { .. } | Action::DestroyKey { .. } if self.draw.chance(600) => VersionSelector::All,
            _ => VersionSelector::Active,
        };
        Wish { goal, who: Who::Admin, action, key: Some(key), version, messages: Vec::new(), first: None }
    }

    /// Applies an action to all versions of a key.
    pub(super) fn end(&mut self, key: KeyId, action: Action) -> Wish {
        Wish { version: VersionSelector::All, ..self.change(Goal::Change, key, action) }
    }

    /// A request for signatures over messages that were never asked before.
    pub(crate) fn signing(&mut self, goal: Goal, who: Who, key: KeyId) -> Wish {
        let count = if self.draw.chance(250) { 2 } else { 1 };
        let mut messages = Vec::new();
        for _ in 0..count {
            self.said += 1;
            messages.push(Bytes(format!("message {}", self.said).into_bytes()));
        }
        let action = Action::Sign;
        let version = VersionSelector::Active;
        Wish { goal, who, action, key: Some(key), version, messages, first: None }
    }
}
