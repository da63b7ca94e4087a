//! Whether a change of a key that comes again shows the right gone.

use super::*;
use crate::base::id::{KeyId, RequestId};
use crate::base::table::{Overlay, write_to};
use crate::command::entry::{Entry, LogEntry, Payload};
use crate::command::request::{Action, RequestBody, SignedRequest, VersionSelector};
use crate::format::v1::outcome::Outcome;
use crate::holder::fresh::Placed;
use crate::state::apply;
use crate::state::cluster::members::tests::World;
use crate::testing::{active_key, plan};

const NOW: u64 = 1_800_000_000_000;
const EXPIRES: u64 = NOW + 60_000;
const KEY: KeyId = KeyId::from_bytes([5; 32]);

/// A cluster with a key that signs.
struct Scene {
    world: World,
    index: u64,
}

impl Scene {
    fn new() -> Self {
        let mut world = World::new(3);
        let (key, version) = active_key(KEY, "release", "alice", &plan(2, 2), NOW);
        world.tables.insert(schema::key_record(&KEY), encode(&key));
        world.tables.insert(schema::version(&KEY, version.number), encode(&version));
        // Behind the start certificate.
        Self { world, index: 1 }
    }

    fn request(&self, id: u8, action: Action) -> SignedRequest {
        let body = RequestBody {
            request_id: RequestId::from_bytes([id; 16]),
            key: Some(KEY),
            version: VersionSelector::Active,
            ..RequestBody::for_test(self.world.genesis.cluster_id(), identity(100).public(), NOW, action)
        };
        SignedRequest::sign(&body, &identity(100))
    }

    /// Orders a request at a time: whether it shows a right gone.
    fn shows(&mut self, time_ms: u64, request: &SignedRequest) -> bool {
        let entry = encode(&Entry { time_ms, payload: Payload::Request(request.clone()) });
        let genesis = &self.world.genesis;
        let tables = &self.world.tables;
        let mut overlay = Overlay::new(tables);
        let applied = apply(&mut overlay, genesis, self.index, LogEntry::Normal(&entry)).unwrap();
        assert!(matches!(applied.outcome, Outcome::KeyChanged { .. }), "{:?}", applied.outcome);
        let writes = overlay.into_writes();
        let cluster = genesis.cluster_id();
        let placed = Placed::of(&cluster, tables, self.index, &entry, &applied.outcome, &writes).unwrap();
        write_to(&mut self.world.tables, writes);
        self.index += 1;
        placed.is_some()
    }
}

#[test]
fn a_suspension_that_comes_again_counts_until_the_key_was_resumed() {
    // While the request is remembered, and when the entry of the repeat itself forgets it.
    for again in [NOW + 2, EXPIRES] {
        let mut scene = Scene::new();
        let suspend = scene.request(1, Action::SuspendKey);
        let resume = scene.request(2, Action::ResumeKey);
        assert!(scene.shows(NOW, &suspend));
        assert!(scene.shows(NOW + 1, &suspend), "it is suspended still");
        assert!(!scene.shows(NOW + 1, &resume), "gives something back");
        assert!(!scene.shows(again, &suspend), "repeated at {again}");
    }
}
