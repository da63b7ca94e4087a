//! One node cannot make a client believe anything (`docs/spec/answers.md`). The liar is a real node behind a proxy with its identity.

mod commands;
mod cut_off;
mod inputs;
mod tasks;

use std::time::Duration;

use symbolon_protocol::error::ErrorCode;
use symbolon_tests::liar::{Conduct, Liar, Lies, OUTCOMES};
use symbolon_tests::{Cli, Cluster, Random};

/// The node that lies. Of equal followers, a leader that stops hands over to the last.
const LIAR: usize = 3;

/// How much of a sweep runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scale {
    Seeded,
    Full,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Seat {
    Leader,
    Follower,
}

struct Scene {
    liar: Liar,
    cluster: Cluster,
}

impl Scene {
    fn start(seat: Seat) -> Self {
        let mut cluster = Cluster::made(3);
        let real = cluster.listen_elsewhere(LIAR, &cluster.endpoint(LIAR));
        let liar = Liar::start(cluster.genesis(), &cluster.identity(LIAR), &real);
        cluster.start_all();
        while (cluster.leader() == LIAR) != (seat == Seat::Leader) {
            cluster.restart(cluster.leader());
        }
        Self { liar, cluster }
    }

    fn behave(&self, conduct: Conduct) {
        self.liar.tell(Lies { conduct, ..Lies::default() });
    }

    /// The endpoints, the liar's first.
    fn endpoints(&self) -> Vec<String> {
        [LIAR, 1, 2].map(|node| self.cluster.endpoint(node)).into()
    }

    fn honest(&self) -> Cli {
        self.cluster.cli().endpoints(&[1, 2].map(|node| self.cluster.endpoint(node)))
    }
}

/// One conduct of each kind, or with [`Scale::Full`] every one.
fn conducts(scale: Scale, random: &mut Random) -> Vec<Conduct> {
    let drawn = usize::try_from(random.below(OUTCOMES as u64)).unwrap();
    let swallowing = (0..OUTCOMES).filter(|number| scale == Scale::Full || *number == drawn).map(Conduct::Swallow);
    let mut all = Vec::from_iter(swallowing);
    all.extend([Conduct::Refuse(ErrorCode::NotFound, Duration::ZERO), Conduct::Deny, Conduct::Replay, Conduct::Alter]);
    if scale == Scale::Full {
        let codes = [ErrorCode::PermissionDenied, ErrorCode::UnknownClient, ErrorCode::AlreadyExists];
        all.extend(codes.map(|code| Conduct::Refuse(code, Duration::ZERO)));
        all.push(SLOW_REFUSAL);
    }
    all
}

const SLOW_REFUSAL: Conduct = Conduct::Refuse(ErrorCode::NotFound, Duration::from_millis(2_200));
