//! The clocks of all nodes are wrong at once.

use std::fs;

use symbolon_tests::{Cluster, PATIENCE, assert_signs, clock_in, skip, wait_until};

use crate::readiness::{assert_not_ready, wait_until_ready};

/// Three nodes whose clocks follow one file.
struct Scene {
    cluster: Cluster,
    environment: Vec<(&'static str, String)>,
}

impl Scene {
    fn start() -> Option<Self> {
        let cluster = Cluster::made(3);
        let Some(environment) = clock_in(&cluster.scratch("clock")) else {
            skip("clock", "clock jumps", "libfaketime is not installed");
            return None;
        };
        let mut scene = Self { cluster, environment };
        scene.start_at("+0");
        wait_until_ready(&scene.cluster);
        Some(scene)
    }

    fn set_clocks(&self, offset: &str) {
        let new = self.cluster.write("clock.new", offset);
        fs::rename(new, self.cluster.scratch("clock")).unwrap();
    }

    fn start_at(&mut self, offset: &str) {
        self.set_clocks(offset);
        (1..=3).for_each(|node| self.cluster.start_node_with(node, &self.environment));
    }
}

#[test]
fn running_nodes_do_not_follow_a_jump() {
    let Some(scene) = Scene::start() else { return };
    let (cluster, cli) = (&scene.cluster, scene.cluster.cli());
    let public = cli.create_key("release", &["--threshold", "2"]);
    cli.create_key("leaked", &["--threshold", "2"]);

    scene.set_clocks("+1y");
    wait_until("every node to notice", PATIENCE, || (1..=3).all(|node| cluster.log(node).contains("clock jumped")));
    assert_not_ready(cluster, 1, "clock_jump");
    cli.feed(b"x", &["sign", "release", "-", "--timeout", "3"]).exits(4).says("clock jumped 365 days ahead");
    assert_eq!(cli.json(&["key", "revoke", "leaked", "--reason", "a test"])["enforced"], "byzantine");

    scene.set_clocks("+0");
    wait_until_ready(cluster);
    assert_signs(cli, "release", &public, b"after the correction");
    cli.create_key("later", &["--threshold", "2"]);
}
