//! The published replies open to the published outputs. `SYMBOLON_RECORD=1` writes them; `check_evaluation.py` verifies
//! them independently.

use hex::encode as hex;
use serde_json::{Value, json};

use super::*;
use crate::base::id::ClusterId;
use crate::schemes::sign::arithmetic::testing::core_of;

fn recipient(cluster: &ClusterId) -> Recipient {
    Recipient::generate(&identity(ROOT), cluster, &mut ChaCha20Rng::seed_from_u64(0))
}

fn record() -> Value {
    let mut cluster = Cluster::new();
    let id = cluster.world.genesis.cluster_id();
    let recipient = recipient(&id);
    let classical = cluster.create("classical", KeyPurpose::Derive);
    let post_quantum = cluster.create_post_quantum("post-quantum", KeyPurpose::Derive).unwrap();
    let all = cluster.mixed_under(&recipient, post_quantum, classical);
    let replies = cluster.replies([1, 3], &recipient, &all);
    let mut opened = open(&recipient, &all, &replies);
    let requests = all.iter().map(|Asked { session, request, core, .. }| {
        let outputs = Proved::combine(core, &request.digest(), &take(&mut opened, &request.digest())).unwrap();
        let shares = cluster.shares[&(core.key, core.version)].iter().map(|share| hex(share.secret().as_bytes()));
        let hidden = session
            .items()
            .iter()
            .filter_map(|item| if let Item::Value(value) = item { Some(hex(value)) } else { None });
        json!({
            "digest": request.digest().to_string(),
            "public_key": hex(core.public_key),
            "transcript": hex(core.transcript.as_bytes()),
            "prf_key": cluster.prf_keys.get(&(core.key, core.version)).map(hex),
            "shares": Vec::from_iter(shares),
            "derive_path": session.operation().path(),
            "mac_values": Vec::from_iter(hidden),
            "outputs": Vec::from_iter(values(outputs).iter().map(hex)),
        })
    });
    let requests = Vec::from_iter(requests);
    let replies = replies
        .map(|reply| json!({ "reply_key": hex(recipient.unseal(&reply).unwrap().0), "reply": hex(encode(&reply)) }));
    json!({ "cluster": id.to_string(), "offer": hex(encode(recipient.offer())), "requests": requests, "replies": replies })
}

fn bytes<T: TryFrom<Vec<u8>, Error: std::fmt::Debug>>(value: &Value) -> T {
    hex::decode(value.as_str().unwrap()).unwrap().try_into().unwrap()
}

fn list<T>(value: &Value, read: impl Fn(&Value) -> T) -> Vec<T> {
    value.as_array().unwrap().iter().map(read).collect()
}

#[test]
fn the_published_replies_open() {
    let vectors = crate::testing::published_vector("envelope.json", &record());
    let recipient = recipient(&ClusterId::from_bytes(bytes(&vectors["cluster"])));
    assert_eq!(encode(recipient.offer()), bytes::<Vec<u8>>(&vectors["offer"]));
    let sessions = list(&vectors["requests"], |request| {
        let (operation, items) = match request["derive_path"].as_str() {
            Some(path) => (Operation::Derive { path: path.to_owned() }, vec![Item::Empty]),
            None => (Operation::Mac, list(&request["mac_values"], |value| Item::Value(bytes(value)))),
        };
        (Digest::from_bytes(bytes(&request["digest"])), recipient.session(operation, items).unwrap())
    });
    let replies = list(&vectors["replies"], |one| decode(&bytes::<Vec<u8>>(&one["reply"])).unwrap());
    let mut opened = recipient.open(&sessions.iter().map(|(digest, session)| (*digest, session)).collect(), &replies);
    for (request, (digest, _)) in vectors["requests"].as_array().unwrap().iter().zip(&sessions) {
        // The certificate lists other verifying shares, so those of the replies must interpolate to the public key.
        let public_key = bytes(&request["public_key"]);
        let core = core_of(public_key, 2, &[1, 2, 3].map(|number| (node(number), public_key)));
        let core = CertificateCore {
            key: KeyPurpose::Derive.key_id(digest),
            transcript: Digest::from_bytes(bytes(&request["transcript"])),
            ..core
        };
        let outputs = Proved::combine(&core, digest, &take(&mut opened, digest)).unwrap();
        assert_eq!(values(outputs), list(&request["outputs"], bytes::<[u8; 32]>));
    }
}
