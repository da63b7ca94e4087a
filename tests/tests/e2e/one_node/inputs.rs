//! What one node may answer alone, such as its status, must not steer a change.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use symbolon_client::{Client, Config, Name, PlanOptions};
use symbolon_protocol::fresh::Enforced;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::readiness::ProblemView;
use symbolon_protocol::state::view::{DepartedView, MembersView, StatusView};
use symbolon_protocol::wire::encode;
use symbolon_rpc::v1::SignReply;
use symbolon_tests::Shell;
use symbolon_tests::liar::{Conduct, KeyLie, Lies, SignLie};
use tokio::runtime::Runtime;

use super::{LIAR, Scene, Seat};

fn alone_at_the_dawn_of_time(status: &mut StatusView, _: &mut Vec<ProblemView>) {
    status.time_ms = 0;
    status.nodes.iter_mut().for_each(|node| node.reachable = node.id == status.asked);
}

fn swap_first_members(view: &mut MembersView) {
    let [first, second, ..] = view.members.as_mut_slice() else { panic!("{view:?}") };
    std::mem::swap(&mut first.id, &mut second.id);
}

fn with_shares_everywhere(view: &mut MembersView) {
    view.settled = false;
    view.members.iter_mut().for_each(|member| member.needed = 1);
}

fn drain_despite_a_false_list(members_delay: Duration) {
    let scene = Scene::start(Seat::Follower);
    let fooled = Shell::new(&scene.cluster.cli().endpoints(&scene.endpoints()));
    scene.liar.tell(Lies { members: Some(with_shares_everywhere), members_delay, ..Lies::default() });
    fooled.ok("symbolon member remove node2 --drain --wait 40s");
}

#[test]
fn a_false_list_of_members_stalls_no_drain() {
    drain_despite_a_false_list(Duration::ZERO);
}

/// Each answer takes longer than a drain waits before it looks through the keys again.
#[test]
fn a_slow_false_list_of_members_stalls_no_drain() {
    drain_despite_a_false_list(Duration::from_millis(5_100));
}

#[test]
fn a_false_status_or_list_steers_no_change() {
    let mut scene = Scene::start(Seat::Follower);
    let honest = Shell::new(&scene.honest());
    let fooled = Shell::new(&scene.cluster.cli().endpoints(&scene.endpoints()));
    honest.ok("symbolon key create release; symbolon key export-public release >old");

    scene.liar.tell(Lies { status: Some(alone_at_the_dawn_of_time), ..Lies::default() });
    fooled.ok("symbolon key refresh release; symbolon key rotate --all");
    honest.ok("symbolon key export-public release >new");
    assert_ne!(honest.read("old"), honest.read("new"));

    scene.liar.tell(Lies { members: Some(swap_first_members), ..Lies::default() });
    let peer = &scene.cluster.genesis().members[&NodeId::new(1).unwrap()].peer_address;
    let moved = fooled.run(&format!("symbolon member move node1 --peer {peer}"));
    assert!(moved.stderr.contains("`node1` has these addresses already"), "{moved}");
    assert!(moved.stderr.contains("contradicts a majority of the voters on the list of members"), "{moved}");

    // It omits the only key, whose shares cannot move to a fourth node.
    scene.behave(Conduct::Alter);
    let drained = fooled.run("symbolon member remove node2 --drain --wait 5s");
    assert!(drained.code != 0 && drained.stderr.contains("`release`"), "{drained}");

    scene.liar.tell(Lies { report: Some(|report| report.enforced = Enforced::No), ..Lies::default() });
    let restrict = "symbolon key policy release --deletion-lock on";
    let understated = fooled.run(&format!("{restrict} --timeout 3 --endpoints {}", scene.cluster.endpoint(LIAR)));
    assert!(understated.code == 4 && understated.stderr.contains("may still act without it"), "{understated}");

    scene.behave(Conduct::Honest);
    scene.cluster.stop(LIAR);
    let weakened = honest.ok("symbolon key policy release --deletion-lock off");
    assert!(weakened.stderr.contains("not confirmed by node3"), "{weakened}");
}

#[test]
fn a_replayed_signature_of_the_version_before_is_not_taken() {
    let scene = Scene::start(Seat::Follower);
    let honest = Shell::new(&scene.honest());
    let fooled = Shell::new(&scene.cluster.cli().endpoints(&scene.endpoints()));
    honest.ok("symbolon key create release");
    let certificate = Arc::new(OnceLock::new());
    let kept = Arc::clone(&certificate);
    let first = OnceLock::new();
    scene.liar.tell(Lies {
        key: Some(Box::new(move |key| {
            kept.get_or_init(|| encode(key.versions[0].certificate.as_ref().unwrap()));
            key
        })),
        sign: Some(Box::new(move |_, reply| {
            let certificate = certificate.get().unwrap().clone().into();
            first.get_or_init(|| SignReply { certificate, ..reply }).clone()
        })),
        ..Lies::default()
    });
    let sign = "echo message | symbolon sign release - -o json";
    assert_eq!(fooled.ok(sign).json()["version"], 1);
    honest.ok("symbolon key rotate release");
    assert_eq!(fooled.ok(sign).json()["version"], 2);
}

#[test]
fn a_process_takes_no_replayed_signature_after_its_own_rotation() {
    let scene = Scene::start(Seat::Follower);
    scene.honest().ok(&["key", "create", "release"]);
    let name = Name::new("release").unwrap();
    let mut config = Config::new(scene.cluster.genesis().clone(), scene.cluster.administrator());
    config.endpoints = scene.endpoints();
    Runtime::new().unwrap().block_on(async {
        let client = Client::connect(config).await.unwrap();
        let before = client.show_key(&name).await.unwrap().view;
        let certificate = encode(before.versions[0].certificate.as_ref().unwrap());
        let first = Arc::new(OnceLock::new());
        let replaying = || -> SignLie {
            let first = Arc::clone(&first);
            let certificate = certificate.clone();
            Box::new(move |_, reply| {
                first.get_or_init(|| SignReply { certificate: certificate.clone().into(), ..reply }).clone()
            })
        };
        scene.liar.tell(Lies { sign: Some(replaying()), ..Lies::default() });
        assert_eq!(client.starting_at(0).sign(&name, b"message").await.unwrap().version.get(), 1);
        let plan = client.plan(&name, &PlanOptions::default()).await.unwrap();
        client.rotate_key(&name, plan, None).await.unwrap();
        let key: KeyLie = Box::new(move |_| before.clone());
        scene.liar.tell(Lies { sign: Some(replaying()), key: Some(key), ..Lies::default() });
        assert_eq!(client.starting_at(0).sign(&name, b"message").await.unwrap().version.get(), 2);
    });
}

fn with_false_predecessor(view: &mut MembersView) {
    let [first, second, ..] = view.members.as_slice() else { panic!("{view:?}") };
    let name = second.member.name.clone();
    view.departed.push(DepartedView { id: first.id, name, version: 1, time_ms: 0, leaked: 0, open: 0 });
}

#[test]
fn a_false_former_member_is_not_taken_while_the_liar_splits_the_voters() {
    let mut scene = Scene::start(Seat::Leader);
    let mut config = Config::new(scene.cluster.genesis().clone(), scene.cluster.administrator());
    config.endpoints = scene.endpoints();
    config.deadline = Duration::from_secs(1);
    scene.cluster.stop(2);
    scene.liar.tell(Lies { members: Some(with_false_predecessor), ..Lies::default() });
    let members = Runtime::new().unwrap().block_on(async { Client::connect(config).await?.confirmed_members().await });
    assert!(members.as_ref().is_err_and(symbolon_client::Error::is_retryable), "{members:?}");
}

#[test]
fn a_rotation_returns_the_key_that_a_majority_shows() {
    let scene = Scene::start(Seat::Follower);
    scene.honest().ok(&["key", "create", "orders", "--purpose", "encrypt"]);
    let name = Name::new("orders").unwrap();
    let mut config = Config::new(scene.cluster.genesis().clone(), scene.cluster.administrator());
    config.endpoints = scene.endpoints();
    Runtime::new().unwrap().block_on(async {
        let client = Client::connect(config).await.unwrap();
        let plan = client.plan(&name, &PlanOptions::default()).await.unwrap();
        // It is honest until the new version exists, so that it is the node that gets the request.
        let key: KeyLie = Box::new(|mut key| {
            key.tags.extend((key.versions.len() > 1).then(|| ("by".to_owned(), "the liar".to_owned())));
            key
        });
        scene.liar.tell(Lies { key: Some(key), ..Lies::default() });
        let rotated = client.starting_at(0).rotate_key(&name, plan, None).await.unwrap();
        assert_eq!((rotated.key.view.current, rotated.key.view.tags.len()), (Some(rotated.version), 0));
    });
}
