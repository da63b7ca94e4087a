//! Every command of the protocol meets the liar. The list comes from the table of their properties, so none can be left out.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use symbolon_client::audit::search::UseFilter;
use symbolon_client::delegation::Delegations;
use symbolon_client::pki::PkiMount;
use symbolon_client::secrets::SecretPath;
use symbolon_client::{Client, Config, Question};
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::Name;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::delegation::{Delegation, DelegationCommand, RecordId};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Command, RequestBody};
use symbolon_tests::liar::{Conduct, OUTCOMES};
use symbolon_tests::{Random, Shell, strictness, workspace};
use tokio::runtime::Runtime;

use super::{Scale, Scene, Seat};
use crate::released::log::replay_all;

/// Uses of keys, whose results the client verifies. `byzantine` has their liars.
const USES: [&str; 8] = ["sign", "encrypt", "decrypt", "agree", "derive", "prepare mac", "mac", "seal secret"];
/// Begins the names of requests for approval of a use, which only that use sends. `tasks` has their liar.
const PLANNED_USE: &str = "allow ";
/// Confirmed reads that the library makes only within a longer task.
const INNER_READS: [&str; 2] = ["show import", "show dealings"];

/// The name of every command: the texts in the functions that state their properties, without the names for policies.
fn all_names() -> BTreeSet<String> {
    let files = Shell::offline().ok(&format!("find '{}/protocol/src/command' -name '*.rs'", workspace().display()));
    let mut names = BTreeSet::new();
    for source in files.text().lines().map(|file| fs::read_to_string(file).unwrap()) {
        let Some((_, rest)) = source.split_once("fn properties(&self) -> Properties {") else { continue };
        let code = rest.split("\n    }\n").next().unwrap().lines().filter(|line| !line.trim().starts_with("//"));
        for parts in code.map(|line| Vec::from_iter(line.split('"'))) {
            let texts = parts.chunks_exact(2).filter(|pair| !pair[0].ends_with("decided_as("));
            names.extend(texts.map(|pair| pair[1].to_owned()));
        }
    }
    assert!(names.len() > 150, "{names:?}");
    names
}

/// The reads that the threat model leaves to one node. A test of the client keeps that table true.
fn unconfirmed_names() -> BTreeSet<String> {
    let page = fs::read_to_string(workspace().join("docs/threat-model.md")).unwrap();
    let (_, section) = page.split_once("### Reads that one node answers").unwrap();
    let rows = section.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    rows.flat_map(|row| row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

/// One request of each name, from the logs that have every ordered command.
fn changes() -> BTreeMap<&'static str, RequestBody<Command>> {
    let applied = ["log-0.4.0", "log-v5", "strict-v1"]
        .into_iter()
        .flat_map(replay_all)
        .filter(|record| !matches!(record.outcome, Outcome::Refused(_)));
    let body = |payload| if let Payload::Request(request) = payload { request.unverified_body().ok() } else { None };
    let mut bodies = Vec::from_iter(applied.filter_map(|record| body(record.entry()?.payload)));
    // Those logs remove only two kinds of an owner's records.
    let name = Name::new("any").unwrap();
    for id in [RecordId::Policy(name.clone()), RecordId::Mount(name.clone())] {
        let action = DelegationCommand { owner: name.clone(), operation: Delegation::Remove(id) }.into();
        bodies.push(RequestBody { action, key: None, ..bodies[0].clone() });
    }
    bodies.into_iter().map(|body| (body.action.name(), body)).collect()
}

/// A new client that asks these endpoints, with what it has reported.
async fn connect(scene: &Scene, identity: Identity, endpoints: Vec<String>) -> (Client, Arc<Mutex<Vec<String>>>) {
    let reports = Arc::new(Mutex::new(Vec::new()));
    let told = Arc::clone(&reports);
    let mut config = Config::new(scene.cluster.genesis().clone(), identity);
    config.endpoints = endpoints;
    config.report = Some(Arc::new(move |refusal: &Refusal| told.lock().unwrap().push(refusal.message.clone())));
    (Client::connect(config).await.unwrap(), reports)
}

/// The cluster knows no such client, so the truth about each change is that it was not made.
async fn swallow_changes(scene: &Scene, scale: Scale, random: &mut Random) {
    let (stranger, _) = connect(scene, strictness().identity(&[7; 32]), scene.endpoints()).await;
    let mut changes = changes();
    changes.retain(|name, _| !name.starts_with(PLANNED_USE));
    let drawn = BTreeMap::from_iter(changes.keys().map(|name| (*name, random.below(OUTCOMES as u64))));
    for number in 0..OUTCOMES {
        scene.behave(Conduct::Swallow(number));
        let due = changes.iter().filter(|(name, _)| scale == Scale::Full || drawn[*name] == number as u64);
        let order = async |(name, body): (&&str, &RequestBody<Command>)| {
            let client = stranger.starting_at(0).with_deadline(Duration::from_millis(250));
            let told = client.commit_planned(body.action.clone(), body.key).await;
            let is_believed = |error: &symbolon_client::Error| {
                matches!(error.code(), ErrorCode::NotFound | ErrorCode::ApprovalNeeded)
            };
            assert!(told.as_ref().is_err_and(|error| !is_believed(error)), "`{name}`, outcome {number}: {told:?}");
        };
        // A call that a busy machine has ended before the liar was asked is made again.
        let mut due = Vec::from_iter(due);
        for _ in 0..100 {
            futures::stream::iter(due.iter().copied()).for_each_concurrent(16, order).await;
            due.retain(|(name, _)| !scene.liar.lied_about().contains(*name));
        }
        assert!(due.is_empty(), "{due:?}");
    }
}

/// Who has used which key, according to a search.
async fn users_of_keys(client: &Client) -> Result<BTreeSet<(String, Option<Name>)>, symbolon_client::Error> {
    let mut filter = UseFilter::default();
    filter.action = Some("seal secret".to_owned());
    let mut search = client.search_uses(&filter, &[]).await?;
    let mut users = BTreeSet::new();
    while let Some(uses) = search.next_batch().await? {
        users.extend(uses.into_iter().map(|one| (one.who(), one.key)));
    }
    Ok(users)
}

/// The answer to one confirmed read, as text; `None` after the last. The `witness` looks up the keys that reads are about.
async fn read(client: &Client, witness: &Client, number: usize) -> Option<String> {
    macro_rules! reads {
        ($($call:expr,)*) => {{
            let mut numbers = 0..;
            $(if numbers.next() == Some(number) {
                return Some(format!("{:?}", Box::pin($call).await.map_err(|error| error.code())));
            })*
            None
        }};
    }
    let name = |text: &str| Name::new(text).unwrap();
    let [key, data, admin, mount, jobs] = ["release", "data", "admin", "pki", "jobs"].map(name);
    let path = SecretPath::new("shop/db").unwrap();
    let question = Question {
        client: admin.clone(),
        action: "status".into(),
        key: None,
        at_ms: Some(1),
        context: BTreeMap::new(),
    };
    let actions = BTreeSet::from(["sign".to_owned()]);
    let lists = client.with_confirmed_lists();
    let pki = PkiMount::new(client, &mount);
    let no_tags = BTreeMap::new();
    reads! {
        async { client.show_key(&key).await.map(|key| key.view) },
        async { lists.list_keys("", 10, &no_tags).await.map(|page| Vec::from_iter(page.keys.into_iter().map(|key| key.view))) },
        async { client.peek_key_controls(&data).await.map(|view| view.controls) },
        async { client.deletion_status(&witness.show_key(&key).await?).await },
        async { client.earlier_versions(&witness.show_key(&key).await?).await },
        async { client.exposed_versions(&witness.show_key(&data).await?).await },
        async { client.seats(&witness.show_key(&name("seated")).await?).await },
        async { Ok::<_, symbolon_client::Error>(client.find_staged(&key).await) },
        async { client.backups(10).await.map(|overview| overview.keys) },
        async { client.list_clients("", 10).await.map(|page| page.clients) },
        async { client.all_proposals().await },
        async { Delegations::new(client.starting_at(0), admin.clone()).show(BTreeSet::new()).await },
        client.proposal_details(),
        client.classes(),
        client.groups(),
        client.policies(),
        client.check_policy(question),
        client.catalog_entry(&key),
        lists.list_catalog("", ""),
        client.key_users(&key),
        client.overlaps_end_within(&admin, Duration::ZERO),
        client.configuration(),
        client.suspended_clients(),
        client.removed_clients(),
        client.identify_clients(&[client.identity()]),
        client.login_role(&jobs),
        client.login_roles(),
        client.subjects(&admin),
        lists.sessions(None),
        client.mounts(""),
        pki.keys(),
        pki.certificate(b"1"),
        client.leases(&mount, BTreeSet::new()),
        client.restore_steps(),
        client.show_secret(&path),
        client.secret_details(&path),
        lists.list_secrets("", None),
        client.caller(),
        client.permitted(actions, "release"),
        client.settings(),
        client.tenants(),
        users_of_keys(client),
    }
}

async fn falsify_reads(scene: &Scene, conduct: Conduct) {
    let honest = [1, 2].map(|node| scene.cluster.endpoint(node));
    let (witness, _) = connect(scene, scene.cluster.administrator(), honest.into()).await;
    scene.behave(conduct);
    for number in 0.. {
        let Some(truth) = read(&witness, &witness, number).await else { break };
        let (client, reports) = connect(scene, scene.cluster.administrator(), scene.endpoints()).await;
        let told = read(&client, &witness, number).await.unwrap();
        // Time passes, and with it the upkeep of keys.
        assert!(
            told == truth || Some(&told) == read(&witness, &witness, number).await.as_ref(),
            "{conduct:?}: {told}\n{truth}"
        );
        assert!(reports.lock().unwrap().iter().all(|report| report.contains("node3")), "{reports:?}");
    }
}

fn no_command_is_believed(scale: Scale, seat: Seat) {
    let scene = Scene::start(seat);
    let sh = Shell::new(scene.cluster.cli());
    sh.ok("symbolon key create release --payload sshsig --namespace git
           symbolon key create data --purpose encrypt --post-quantum
           symbolon key create seated --purpose derive --quantum-threshold 2
           echo value | symbolon secret put shop/db --key data
           symbolon login-role add jobs --method approle --broker admin --grant signer=release");
    let runtime = Runtime::new().unwrap();
    runtime.block_on(async {
        // What it will replay.
        falsify_reads(&scene, Conduct::Honest).await;
        sh.ok("symbolon key suspend release; echo newer | symbolon secret put shop/db; symbolon group add team admin");
        for conduct in [Conduct::Replay, Conduct::Alter, Conduct::Refuse(ErrorCode::PermissionDenied, Duration::ZERO)] {
            falsify_reads(&scene, conduct).await;
        }
        swallow_changes(&scene, scale, &mut Random::new(91)).await;
    });
    let lied_about = scene.liar.lied_about();
    let unconfirmed = unconfirmed_names();
    let mut left_out = all_names();
    left_out.retain(|name| {
        let name = name.as_str();
        // Policies have these names for reading and writing secrets.
        let is_use = USES.contains(&name) || name.starts_with(PLANNED_USE) || name == "read secret";
        !(lied_about.contains(name) || unconfirmed.contains(name) || is_use || INNER_READS.contains(&name))
    });
    assert_eq!(left_out, BTreeSet::new(), "commands that the liar never saw");
}

#[test]
fn no_command_takes_one_nodes_word() {
    no_command_is_believed(Scale::Seeded, Seat::Follower);
}

#[test]
#[ignore = "long"]
fn no_command_takes_one_nodes_word_at_full_size() {
    no_command_is_believed(Scale::Full, Seat::Leader);
}
