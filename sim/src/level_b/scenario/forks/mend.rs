//! One history again: the Byzantine node is stopped for good, whoever has the history that is not kept takes over the
//! other one, and the Byzantine node is replaced.

use std::time::Duration;

use symbolon_protocol::fresh::Enforced;
use tokio::time::sleep;

use super::Run;
use crate::level_b::scenario::churn;
use crate::level_b::scenario::world::World;

/// Long enough for everybody to have said where it is, and to have synced that before.
const SAID: Duration = Duration::from_secs(2);

impl Run<'_> {
    pub(super) async fn mend(&self, halves: bool) -> Result<(), String> {
        let World { client, cluster, chance, .. } = self.world;
        let (some, others) = &self.sides;
        drop(cluster.crash(self.leader).await?);
        cluster.recover().await?;
        sleep(SAID).await;

        // Of two halves the operators may keep either.
        let (kept, given_up) = if halves && chance.between(0, 1) == 1 { (others, some) } else { (some, others) };
        let honest = cluster.others(&[self.leader]);
        let mut left = cluster.crash_all(&honest).await?;
        let from = chance.pick(kept)?;
        let file = cluster.export_history(from, left.get(&from).ok_or("a node left nothing behind")?)?;
        for me in given_up {
            let remains = left.get_mut(me).ok_or("a node left nothing behind")?;
            let difference = cluster.adopt_history(*me, remains, &file).await?;
            let names_revocation = difference.dropped.iter().any(|request| request.contains("revoke key `revoked`"));
            if names_revocation != (given_up == some) {
                return Err(format!("node {me} is told that it loses {difference}"));
            }
        }
        for (me, remains) in left {
            cluster.restart(me, remains).await?;
        }

        cluster.recover().await?;
        cluster.compare_histories()?;
        for on in &honest {
            client.sign(*on, &self.world.key, b"with one history again").await?;
            let signs = client.try_sign(*on, &self.revoked, b"as the history that is kept says").await?;
            if signs.is_ok() != (given_up == some) {
                return Err(format!("through node {on} the revoked key gives {signs:?}"));
            }
        }
        churn::replace(self.world, self.leader).await?;
        let on = chance.pick(&honest)?;
        let checked = client.revoke(on, &self.world.key).await?;
        if checked.enforced != Enforced::Byzantine {
            return Err(format!("all voters have one history, and the report is {checked:?}"));
        }
        for on in cluster.members() {
            let proofs = cluster.core(on)?.lease_view().equivocations;
            if proofs.iter().any(|proof| proof.node() != self.leader) {
                return Err(format!("node {on} accuses somebody who took over a history: {proofs:?}"));
            }
        }
        Ok(())
    }
}
