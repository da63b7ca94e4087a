//! A client that goes by a script.

use symbolon_protocol::id::{NodeId, Threshold};
use symbolon_protocol::request::{Action, RosterPlan};

use super::{Clients, Goal, Who, Wish};

impl Clients {
    /// The next step of a script that knows every share operation; none when it is over.
    pub(crate) fn scripted(&mut self, step: u32) -> Option<Wish> {
        let all = self.nodes.clone();
        let fewer = all.get(..all.len().saturating_sub(1)).unwrap_or_default().to_vec();
        let plan = |roster: &[NodeId], threshold| RosterPlan { roster: roster.to_vec(), spares: Vec::new(), threshold };
        let usual = Threshold::default_for(all.len())?;
        let higher = Threshold::new(usual.get() + 1, all.len())?;
        let key = self.keys.keys().next().copied();
        let reshare = |plan| Action::ReshareKey { plan, absent: Vec::new() };
        match step {
            0 => self.register(),
            1 => self.make(Goal::Make, plan(&all, usual)),
            2 | 4 | 6 | 8 | 10 | 12 | 14 => Some(self.signing(Goal::Sign, Who::Signer, key?)),
            3 => Some(self.change(Goal::Move, key?, Action::RefreshKey { absent: Vec::new() })),
            5 => Some(self.change(Goal::Move, key?, reshare(plan(&fewer, Threshold::default_for(fewer.len())?)))),
            7 => Some(self.change(Goal::Move, key?, reshare(plan(&all, higher)))),
            9 => Some(self.change(Goal::Make, key?, Action::RotateKey { plan: plan(&all, higher), expires_ms: None })),
            11 => Some(self.change(Goal::Move, key?, reshare(plan(&all, usual)))),
            13 => {
                // The last node gets no share and asks for one, where the others are enough to go on without it.
                let absent = all.get(usual.get() + 1..).unwrap_or_default().last().copied();
                Some(self.change(Goal::Move, key?, Action::RefreshKey { absent: absent.into_iter().collect() }))
            }
            15 => Some(self.end(key?, Action::RevokeKey { reason: "lost".to_owned() })),
            16 => {
                let confirm = self.keys.get(&key?)?.clone();
                Some(self.end(key?, Action::DestroyKey { confirm, wait_ms: 0 }))
            }
            _ => None,
        }
    }
}
