//! After random uses with nodes down, replaced and archived, a search finds exactly the uses that were made, or names its gap.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::thread::scope;

use symbolon_client::audit::search::{Coverage, Use, UseFilter};
use symbolon_client::encryption::EncryptOptions;
use symbolon_client::secrets::SecretPath;
use symbolon_client::{Client, Name};
use symbolon_protocol::identity::Identity;
use symbolon_tests::{Cluster, PATIENCE, Random, Shell, now_ms, strictness, wait_until};
use tokio::runtime::Runtime;

use super::{Newcomer, member, wait_member};

const SECRETS: [&str; 2] = ["app/db", "app/mail"];
/// The attribute that numbers the uses.
const NUMBER: &str = "number";

/// A use that succeeded.
#[derive(Debug)]
struct Made {
    client: String,
    action: &'static str,
    key: &'static str,
    secret: Option<&'static str>,
    during_ms: RangeInclusive<u64>,
}

impl Made {
    fn matches(&self, filter: &UseFilter) -> bool {
        filter.client.as_ref().is_none_or(|client| client.as_str() == self.client)
            && filter.key.as_ref().is_none_or(|key| key.as_str() == self.key)
            && filter.secret.as_deref().is_none_or(|secret| Some(secret) == self.secret)
    }
}

struct Scene {
    cluster: Cluster,
    runtime: Runtime,
    admin: Client,
    random: Random,
    /// The present name of each user. Its identity has its position as the seed.
    users: Vec<String>,
    made: Vec<Made>,
    /// With the name of their node.
    archives: Vec<(String, PathBuf)>,
    down: Option<usize>,
    newcomer: Option<Newcomer>,
}

fn identity(user: usize) -> Identity {
    strictness().identity(&[u8::try_from(user).unwrap() + 1; 32])
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

impl Scene {
    fn start(seed: u64) -> Self {
        let cluster = Cluster::start(3);
        Shell::new(cluster.cli()).ok(&format!(
            "symbolon key create release; symbolon key create data --purpose encrypt
             for path in {}; do echo value | symbolon secret put $path --key data; done",
            SECRETS.join(" ")
        ));
        let runtime = Runtime::new().unwrap();
        let admin = runtime.block_on(cluster.cli().library());
        let users = vec!["anna".to_owned(), "bert".to_owned()];
        let random = Random::new(seed);
        let scene = Self {
            cluster,
            runtime,
            admin,
            random,
            users,
            made: Vec::new(),
            archives: Vec::new(),
            down: None,
            newcomer: None,
        };
        (0..scene.users.len()).for_each(|user| scene.register(user));
        scene
    }

    fn choose(&mut self, count: usize) -> usize {
        usize::try_from(self.random.below(count as u64)).unwrap()
    }

    fn register(&self, user: usize) {
        let key = identity(user).public().to_string();
        let roles = "signer,encrypter,secret-reader";
        self.cluster.cli().ok(&[
            "client",
            "add",
            &self.users[user],
            "--public-key",
            &key,
            "--role",
            roles,
            "--key",
            "*",
            "--secret",
            "*",
        ]);
    }

    fn rename(&mut self) {
        let user = self.choose(self.users.len());
        self.cluster.cli().ok(&["client", "remove", &self.users[user]]);
        self.users[user].push('x');
        self.register(user);
    }

    fn use_something(&mut self) {
        let user = self.choose(self.users.len());
        let context = BTreeMap::from([(NUMBER.to_owned(), self.made.len().to_string())]);
        let first_node = self.choose(3);
        let client = self.admin.with_identity(identity(user)).starting_at(first_node);
        let secret = SECRETS[self.choose(SECRETS.len())];
        let kind = self.choose(3);
        let begun_ms = now_ms();
        let (action, key, secret) = self.runtime.block_on(async {
            match kind {
                0 => client.with_context(context).sign(&name("release"), b"x").await.map(|_| ("sign", "release", None)),
                1 => {
                    let options = EncryptOptions::default().with_context(context);
                    client.encrypt(&name("data"), b"x", &options).await.map(|_| ("encrypt", "data", None))
                }
                _ => {
                    let read = client.with_context(context).get_secret(&SecretPath::new(secret).unwrap(), None).await;
                    read.map(|_| ("read secret", "data", Some(secret)))
                }
            }
            .unwrap()
        });
        self.made.push(Made { client: self.users[user].clone(), action, key, secret, during_ms: begun_ms..=now_ms() });
    }

    /// Kills one of the first two nodes, or brings it back.
    fn toggle_node(&mut self) {
        match self.down.take() {
            Some(node) => self.cluster.rejoin(node),
            None => {
                let node = 1 + self.choose(2);
                self.cluster.kill(node);
                self.down = Some(node);
            }
        }
    }

    fn running(&self) -> Vec<String> {
        let nodes = [1, 2, if self.newcomer.is_some() { 4 } else { 3 }];
        nodes.into_iter().filter(|node| Some(*node) != self.down).map(|node| format!("node{node}")).collect()
    }

    fn archive(&mut self, node: String) {
        let path = self.cluster.scratch(&format!("archive{}", self.archives.len()));
        self.cluster.cli().ok(&[
            "audit",
            "archive",
            "create",
            "--node",
            &node,
            "--trim",
            "--out",
            path.to_str().unwrap(),
        ]);
        self.archives.extend(path.exists().then_some((node, path)));
    }

    fn replace_third_node(&mut self) {
        if self.down.is_some() {
            self.toggle_node();
        }
        self.cluster.kill(3);
        let cli = self.cluster.cli();
        wait_until("node3 to count as down", PATIENCE, || {
            cli.status().is_some() && member(cli, "node3").unwrap()["reachable"] == false
        });
        let mut fourth = Newcomer::init(&self.cluster, "node4");
        let ticket = fourth.ticket();
        let line = fourth.line.clone();
        let replace =
            ["member", "replace", "node3", &line, "--id", "4", "--lost", "--ticket", ticket.to_str().unwrap()];
        scope(|scope| {
            let replacing = scope.spawn(|| cli.ok(&replace));
            wait_until("the ticket of the new node", PATIENCE, || ticket.exists() || replacing.is_finished());
            fourth.start(Some(&ticket));
            replacing.join().unwrap();
        });
        wait_member(cli, "node4");
        self.runtime.block_on(self.admin.refresh_members());
        self.newcomer = Some(fourth);
    }

    fn search(&self, filter: &UseFilter, archives: &[PathBuf]) -> (Vec<Use>, Coverage) {
        self.runtime.block_on(async {
            let mut search = self.admin.search_uses(filter, archives).await.unwrap();
            let mut uses = Vec::new();
            while let Some(batch) = search.next_batch().await.unwrap() {
                uses.extend(batch);
            }
            (uses, search.coverage())
        })
    }

    fn random_filter(&mut self) -> UseFilter {
        let mut filter = UseFilter::default();
        let example = self.choose(self.made.len());
        match self.choose(4) {
            0 => filter.client = Some(name(&self.made[example].client)),
            1 => filter.key = Some(name(self.made[example].key)),
            2 => filter.secret = self.made[example].secret.map(str::to_owned),
            _ => {}
        }
        filter
    }

    /// Searches with the archives that `keeps` chooses, and returns how many uses were missed.
    fn check(&mut self, filter: &UseFilter, keeps: fn(&mut Self) -> bool) -> usize {
        let (given, withheld): (Vec<_>, Vec<_>) = self.archives.clone().into_iter().partition(|_| keeps(self));
        let (uses, coverage) = self.search(filter, &Vec::from_iter(given.into_iter().map(|(_, path)| path)));
        let absent = self.down.into_iter().chain(self.newcomer.as_ref().map(|_| 3)).map(|node| format!("node{node}"));
        let unseen = BTreeSet::from_iter(absent.chain(withheld.into_iter().map(|(node, _)| node)));
        assert_eq!(BTreeSet::from_iter(coverage.gaps.iter().map(|gap| gap.node_name.to_string())), unseen);
        assert!(coverage.is_complete() || unseen.len() > 1, "{coverage:?}");
        assert!(uses.is_sorted_by_key(|one| one.time_ms));
        assert_eq!(BTreeSet::from_iter(uses.iter().map(|one| one.request)).len(), uses.len(), "one row a request");

        let mut missed = BTreeMap::from_iter(self.made.iter().enumerate().filter(|(_, made)| made.matches(filter)));
        for one in uses.iter().filter(|one| one.is_granted() && one.action != "seal secret") {
            let number: usize = one.details.context[NUMBER].parse().unwrap();
            let made = &self.made[number];
            let secret = one.details.secret.as_ref().map(SecretPath::as_str);
            assert_eq!((one.who(), one.action, secret), (made.client.clone(), made.action, made.secret), "{one:?}");
            assert!(one.key == Some(name(made.key)) && made.during_ms.contains(&one.time_ms) && made.matches(filter));
            missed.remove(&number);
        }
        for made in missed.values() {
            let is_named = coverage.blind_periods.iter().any(|period| period.contains(*made.during_ms.start()));
            assert!(is_named, "{made:?} is missing without a word: {coverage:?}");
        }
        missed.len()
    }
}

fn finds_every_use_or_names_its_gap(seed: u64, steps: usize) {
    let mut scene = Scene::start(seed);
    let replacement = steps / 3 + scene.choose(steps / 3);
    for step in 0..steps {
        (0..6).for_each(|_| scene.use_something());
        match scene.choose(5) {
            _ if step == replacement => scene.replace_third_node(),
            0 => scene.rename(),
            1 | 2 => scene.toggle_node(),
            _ => {
                let node = scene.choose(scene.running().len());
                scene.archive(scene.running().swap_remove(node));
            }
        }
        let filter = scene.random_filter();
        scene.check(&filter, |_| true);
        scene.check(&filter, |scene| scene.choose(2) == 0);
    }
    if scene.down.is_some() {
        scene.toggle_node();
    }
    scene.running().into_iter().for_each(|node| scene.archive(node));
    assert_eq!(scene.check(&UseFilter::default(), |_| true), 0, "one lost log hides nothing");
    assert_eq!(scene.check(&UseFilter::default(), |_| false), scene.made.len());
}

#[test]
fn a_search_finds_every_use_or_names_its_gap() {
    finds_every_use_or_names_its_gap(92, 10);
}

#[test]
#[ignore = "long"]
fn a_search_finds_every_use_or_names_its_gap_at_full_size() {
    let mut seeds = Random::from_environment("search");
    (0..3).for_each(|_| finds_every_use_or_names_its_gap(seeds.number(), 24));
}
