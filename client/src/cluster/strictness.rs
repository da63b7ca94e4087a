//! The way from an existing cluster to a strict one (`docs/spec/strict.md`, The switch).

use futures::future::join_all;
use symbolon_protocol::id::Name;
use symbolon_protocol::internal::strict::{Opening, Readiness, StrictCommand, Switch};

use crate::base::error::Error;
use crate::transport::client::Client;

// These are shared with the command line.
impl Client {
    /// Whether the cluster is strict, and what keeps it from switching.
    #[doc(hidden)]
    pub async fn strict_readiness(&self) -> Result<Readiness, Error> {
        self.query_majority("readiness for strictness", self.prepare(StrictCommand::Show)?).await
    }

    /// Records that a registered key commits to an ML-DSA key.
    #[doc(hidden)]
    pub async fn declare(&self, opening: &Opening) -> Result<(), Error> {
        self.commit_command(StrictCommand::Declare(Box::new(opening.clone()))).await.map(drop)
    }

    /// The openings of this client's identity and second factor, as far as they have any.
    #[must_use]
    #[doc(hidden)]
    pub fn own_openings(&self) -> Vec<Opening> {
        self.committing_keys().map(|key| key.opening().clone()).collect()
    }

    /// Whether this client would work in a strict cluster, and knows of no switch yet.
    #[must_use]
    #[doc(hidden)]
    pub fn awaits_switch(&self) -> bool {
        !self.trust().is_strict() && self.committing_keys().next().is_some()
    }

    /// Makes the cluster strict, and follows the link that says so.
    #[doc(hidden)]
    pub async fn switch_to_strict(&self, switch: Switch) -> Result<(), Error> {
        let was_strict = self.trust().strictness().is_strict();
        let switched = self.for_switch().order_switch(switch).await;
        // A switch that was followed meanwhile may be somebody else's.
        if switched.is_err() && !was_strict {
            self.warn_of_pin();
        }
        switched
    }

    async fn order_switch(&self, switch: Switch) -> Result<(), Error> {
        let change = self.change_membership(StrictCommand::Switch(switch)).await?;
        self.ticket(change.version).await.map(drop)
    }

    /// The members that do not show that they have applied the switch.
    #[doc(hidden)]
    pub async fn members_before_switch(&self) -> Vec<Name> {
        let members = self.members();
        let ask = async |name: &Name| {
            let request = self.prepare(StrictCommand::Show).ok()?;
            let answer = self.query_node::<Readiness>(name, "readiness for strictness", request, Vec::new()).await;
            answer.ok().filter(|_| self.trust().is_strict()).map(|answer| answer.for_check().is_strict)
        };
        let names = Vec::from_iter(members.members.values().map(|member| &member.name));
        let answers = join_all(names.iter().map(|name| ask(name))).await;
        names
            .into_iter()
            .zip(answers)
            .filter(|(_, answer)| *answer != Some(true))
            .map(|(name, _)| name.clone())
            .collect()
    }
}
