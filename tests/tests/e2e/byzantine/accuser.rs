//! A holder that says of every other one that it dealt it something false.

use serde_json::{Value, json};
use symbolon_protocol::entry::{Payload, Witness};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::generate::{Base, Ceremony};
use symbolon_protocol::id::{KeyVersion, Name};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::redistribute::DealingVote;
use symbolon_protocol::request::{Action, RequestBody, SignedRequest};
use symbolon_protocol::state::view::KeyView;
use symbolon_protocol::wire::decode;
use symbolon_tests::hostile::Hostile;
use symbolon_tests::{Cluster, PATIENCE, Raw, assert_signs, body, eventually, wait_until};

use super::node;

const ACCUSER: u16 = 4;

/// The key as a node shows it.
fn shown(cluster: &Cluster, raw: &mut Raw) -> KeyView {
    let admin = cluster.administrator();
    let name = Name::new("release").unwrap();
    let ask = body(cluster.genesis(), &admin, Action::ShowKey { name });
    decode(&raw.show_key(&SignedRequest::sign(&ask, &admin)).unwrap().key).unwrap()
}

/// The attempt that runs, as its votes name it.
fn attempt(cluster: &Cluster, key: &KeyView) -> Option<Ceremony> {
    let version = key.version(KeyVersion::FIRST)?;
    let running = version.running.as_ref()?;
    let core = &version.certificate.as_ref()?.core;
    let mut dealers = core.holders.clone();
    dealers.sort_unstable();
    Some(Ceremony {
        cluster: cluster.genesis().cluster_id(),
        operation: running.id,
        key: key.id,
        name: key.name.clone(),
        version: version.number,
        suite: key.suite,
        roster: core.roster.clone(),
        holders: core.roster.clone(),
        threshold: core.threshold,
        membership: core.membership,
        epoch: running.epoch,
        base: Some(Base { core: core.digest(), dealers }),
    })
}

/// Everybody has what a holder said when it activated its share. Said again it could hide that the holder lost it since, or fill the log.
fn old_words(cluster: &Cluster, hostile: &Hostile, key: &KeyView) {
    let certificate = key.version(KeyVersion::FIRST).and_then(|version| version.certificate.as_ref()).unwrap();
    let again = |of: u16| {
        let activated = certificate.activated.get(&node(of)).copied();
        let core = &certificate.core;
        assert!(activated.is_some(), "node {of} said it");
        let key = core.key;
        let version = core.version;
        let epoch = core.epoch;
        let said = Payload::Witness(Witness { key, version, epoch, node: node(of), activated, head: None });
        let leader = node(u16::try_from(cluster.leader()).unwrap());
        match hostile.work(leader, &WorkCall::Propose(said)) {
            Ok(WorkAnswer::Refused(refusal)) | Err(refusal) => Err(refusal.code),
            Ok(answer) => Ok(format!("{answer:?}")),
        }
    };
    assert_eq!(again(1), Err(ErrorCode::PermissionDenied), "the word of another");
    assert_eq!(again(ACCUSER), Err(ErrorCode::WrongState), "its own");
}

#[test]
fn whoever_accuses_everybody_is_blamed_alone() {
    let mut cluster = Cluster::start(4);
    let (cli, public) = cluster.release_key(2);
    let mut raw = Raw::connect(cluster.genesis(), &cluster.endpoint(1));
    wait_until("every holder to have activated its share", PATIENCE, || {
        let key = shown(&cluster, &mut raw);
        let shares = key.version(KeyVersion::FIRST).and_then(|version| version.shares.clone());
        shares.is_some_and(|shares| shares.activated.len() == 4)
    });
    let me = cluster.identity(usize::from(ACCUSER));
    cluster.stop(usize::from(ACCUSER));
    cluster.wait_ready();
    let hostile = Hostile::new(cluster.genesis(), &me, 1_000_000);

    // Nobody is left out, the accuser neither.
    let admin = cluster.administrator();
    let key = shown(&cluster, &mut raw);
    old_words(&cluster, &hostile, &key);
    let refresh = body(cluster.genesis(), &admin, Action::RefreshKey { absent: Vec::new() });
    let refresh = RequestBody { key: Some(key.id), ..refresh };
    raw.order(&SignedRequest::sign(&refresh, &admin)).unwrap();
    let ceremony = eventually("the refresh to begin", PATIENCE, || attempt(&cluster, &shown(&cluster, &mut raw)));

    let honest = vec![node(1), node(2), node(3)];
    let vote = DealingVote::acknowledged(&ceremony, node(ACCUSER), Vec::new(), honest, &me);
    wait_until("the others to have dealt, and the accusation to be in the log", PATIENCE, || {
        let leader = node(u16::try_from(cluster.leader()).unwrap());
        let answer = hostile.work(leader, &WorkCall::Propose(Payload::Deal(vote.clone())));
        matches!(answer, Ok(WorkAnswer::Proposed { outcome: Outcome::Advanced { .. }, .. }))
    });

    // The next attempt does without it, and everybody can see why.
    let attempts = eventually("the refresh to be through", PATIENCE, || {
        let ended = cli.json(&["operation", "show", "release"])["ended"].as_array().unwrap().clone();
        (ended.len() > 2).then_some(ended)
    });
    let told = |at: usize| -> [Value; 3] { ["trigger", "committed", "culprits"].map(|of| attempts[at][of].clone()) };
    assert_eq!(told(1), [json!("refresh"), json!(false), json!(["node4"])], "{attempts:?}");
    assert_eq!(told(2), [json!("refresh"), json!(true), json!([])], "{attempts:?}");
    for command in [["operation", "show", "release"], ["key", "show", "release"]] {
        let text = cli.ok(&command).text();
        assert!(text.contains("unresponsive (node4)"), "{text}");
    }
    assert_signs(&cli, "release", &public, b"with the new shares");
}
