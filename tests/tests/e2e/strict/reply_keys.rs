//! An attacker who has every scalar, X25519 secret and curve share, and goes for the keys under which holders reply.
//! Each attack must work on a cluster that is not strict.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use curve25519_dalek::Scalar;
use rand_core::OsRng;
use symbolon_client::encryption::EncryptOptions;
use symbolon_client::{Client, Name, VerifiedKey};
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::evaluate::{Item, Operation, Request, Session};
use symbolon_protocol::id::{Epoch, KeyVersion, NodeId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::envelope::{
    Enclosed, Envelope, EnvelopeAnswer, Opened, Outcome, Recipient, check_single, forge_reply,
};
use symbolon_protocol::internal::strict::{
    CommittingKey, Strictness, Voucher, Vouchers, forging_identity, is_unvouched,
};
use symbolon_protocol::request::{Action, Command, MessageDigest, RequestBody, SignedRequest, VersionSelector};
use symbolon_protocol::sign::HolderShare;
use symbolon_protocol::state::secrets::view::NextSecret;
use symbolon_protocol::wire::{decode, encode};
use symbolon_rpc::convert::to_status;
use symbolon_rpc::v1::{SignCall, SignReply};
use symbolon_tests::liar::{Liar, Lies, about};
use symbolon_tests::{Cli, Cluster, Output, PATIENCE, Raw, body, eventually, say, stopped, wait_until};
use tokio::runtime::Runtime;

use super::strict_cluster;

const EARLIER_EPOCH: &str = "the certificate of an earlier epoch";

#[test]
fn only_a_strict_cluster_withstands_swapped_offers_and_forged_agreements() {
    for mut cluster in [Cluster::start(3), strict_cluster()] {
        let is_exposed = !Strictness::of(cluster.genesis()).is_strict();
        assert_eq!(swaps_an_offer(&cluster), is_exposed);
        let key = create(&cluster, "encrypt");
        let shares = steal_shares(&mut cluster, &key);
        for disguise in [Disguise::BothHolders, Disguise::OnlyHolder] {
            let holders = disguise.holders(&cluster, &key, shares);
            assert_eq!(dictates_a_prf_value(&cluster, holders, disguise.refusal()), is_exposed, "{disguise:?}");
        }
        assert_eq!(replays_a_certificate(&cluster), is_exposed);
        assert_eq!(relies_on_a_cached_certificate(&cluster), is_exposed);
        assert_eq!(chooses_the_key_of_a_secret(&cluster), is_exposed);
        assert_eq!(hides_a_rotation(&mut cluster), is_exposed);
        check_agreement_despite_a_demand_for_envelopes(&cluster, &key);
    }
}

/// Creates a post-quantum key that is named after its purpose, on nodes 1 and 2.
fn create(cluster: &Cluster, purpose: &str) -> CertificateCore {
    let command = format!("key create {purpose} --purpose {purpose} --post-quantum --threshold 2 --roster node1,node2");
    cluster.cli().ok(&Vec::from_iter(command.split(' ')));
    current_core(cluster, purpose)
}

fn current_key(cluster: &Cluster, key: &str) -> VerifiedKey {
    let show = async { cluster.cli().library().await.show_key(&Name::new(key).unwrap()).await };
    Runtime::new().unwrap().block_on(show).unwrap()
}

fn current_core(cluster: &Cluster, key: &str) -> CertificateCore {
    current_key(cluster, key).any_current().unwrap().core.clone()
}

fn request_for(cluster: &Cluster, key: &CertificateCore, session: &Session, client: &Identity) -> SignedRequest {
    let RequestBody { request_id, not_before_ms, expires_ms, purpose, payload_type, context, .. } =
        body(cluster.genesis(), client, Action::Sign);
    let body = RequestBody {
        cluster: key.cluster,
        client: client.public(),
        request_id,
        not_before_ms,
        expires_ms,
        action: Command::from(session.command()),
        key: Some(key.key),
        version: VersionSelector::Number(key.version),
        purpose,
        payload_type,
        context,
        messages: session.messages().iter().map(|message| MessageDigest::of(&message.0)).collect(),
    };
    SignedRequest::sign_command(&body, client)
}

/// Has the holders seal their replies to a genuine request to the attacker's ML-KEM key.
fn swaps_an_offer(cluster: &Cluster) -> bool {
    let key = create(cluster, "derive");
    let client = cluster.administrator();
    let session = Session::new(Operation::Derive { path: "a".to_owned() }, vec![Item::Empty], &mut OsRng).unwrap();
    let request = request_for(cluster, &key, &session, &client);

    let of_request = Vouchers::of_own(&client, &key.cluster, &request.signatures[0].signature).unwrap_or_default();
    let reads_replies = |signer: &Identity| {
        let mut vouchers = of_request.clone();
        let recipient = Recipient::for_session(&session, signer, &key.cluster, &mut OsRng);
        if let Some((own, signature)) = CommittingKey::of(signer).zip(recipient.own_signature()) {
            vouchers.add(&Voucher::new(own, &key.cluster, &[signature]).unwrap());
        }
        let enclosed = Enclosed {
            request: request.clone(),
            items: session.messages(),
            known_certificate: None,
            excluded: Vec::new(),
            asks_everyone: false,
        };
        let envelope = Envelope { offer: Arc::clone(recipient.offer()), requests: vec![enclosed] };
        match Raw::connect(cluster.genesis(), &cluster.endpoint(1)).post(&envelope, &vouchers) {
            Ok(answer) => {
                let opened = recipient.open(&BTreeMap::from([(request.digest(), &session)]), &answer.replies);
                assert!(matches!(opened[..], [Opened::Proved(_), Opened::Proved(_)]), "{:?}", answer.outcomes);
                true
            }
            Err(refusal) => {
                assert!(is_unvouched(&refusal), "{refusal}");
                false
            }
        }
    };
    assert!(reads_replies(&client));
    reads_replies(&forging_identity(&client))
}

/// How node 3, which is no holder, replies with a PRF key of its own.
#[derive(Clone, Copy, Debug)]
enum Disguise {
    /// In the names of both holders, with their shares.
    BothHolders,
    /// In its own name and with its own voucher, as the only holder of the whole scalar.
    OnlyHolder,
}

impl Disguise {
    /// Those in whose names it replies: each with its share, the core that fits that share, and the identity that signs.
    fn holders(self, cluster: &Cluster, key: &CertificateCore, shares: [[u8; 32]; 2]) -> Vec<Holder> {
        match self {
            Self::BothHolders => {
                let holder = |(node, share): (u16, _)| {
                    let identity = forging_identity(&cluster.identity(node.into()));
                    Holder { node: NodeId::new(node).unwrap(), share, core: key.clone(), identity }
                };
                [1, 2].into_iter().zip(shares).map(holder).collect()
            }
            Self::OnlyHolder => {
                let [first, second] = shares.map(|share| Scalar::from_canonical_bytes(share).unwrap());
                let node = NodeId::new(3).unwrap();
                let mut core = key.clone();
                core.roster[0] = node;
                core.verifying_shares[0] = key.public_key;
                vec![Holder { node, share: (first + first - second).to_bytes(), core, identity: cluster.identity(3) }]
            }
        }
    }

    const fn refusal(self) -> &'static str {
        match self {
            Self::BothHolders => "an invalid contribution in the name of",
            Self::OnlyHolder => "holders that no certificate names",
        }
    }
}

struct Holder {
    node: NodeId,
    share: [u8; 32],
    core: CertificateCore,
    identity: Identity,
}

fn steal_shares(cluster: &mut Cluster, key: &CertificateCore) -> [[u8; 32]; 2] {
    [1, 2].map(|node| {
        cluster.stop(node);
        let share = stopped::share(&cluster.config(node), key).unwrap();
        cluster.rejoin(node);
        *share.expose()
    })
}

/// Puts these holders' replies in place of the genuine ones, with such vouchers as their identities can make.
fn replace_replies(holders: &[Holder], call: &SignCall, reply: SignReply) -> SignReply {
    let (Ok(Envelope { offer, requests }), Ok(mut answer)) =
        (decode(&call.envelope), decode::<EnvelopeAnswer>(&reply.envelope))
    else {
        return reply;
    };
    let cluster = holders[0].core.cluster;
    let request = Request::new(requests[0].request.verify_command(&cluster).unwrap(), &requests[0].items).unwrap();
    let mut vouchers = Vouchers::from_field(&reply.vouchers).unwrap();
    answer.replies.clear();
    for Holder { node, share, core, identity } in holders {
        let share = HolderShare::new(*node, (*share).into(), core).unwrap();
        let prf_keys = Vec::from_iter(core.is_post_quantum().then_some([66; 32]));
        let forged = forge_reply(&offer, &request, share, &prf_keys, 1, identity, &mut OsRng).unwrap();
        let agreement = forged.agreement.signed_by(identity.public()).signature;
        vouchers.merge(&Vouchers::of_own(identity, &cluster, &agreement).unwrap());
        answer.replies.push(forged);
    }
    if let Outcome::Served { replies, .. } = &mut answer.outcomes[0] {
        *replies = (0..).take(holders.len()).collect();
    }
    SignReply { envelope: encode(&answer).into(), vouchers: vouchers.to_field().into(), ..reply }
}

fn replying(lie: impl Fn(&SignCall, SignReply) -> SignReply + Send + 'static) -> Lies {
    Lies { sign: Some(Box::new(lie)), ..Lies::default() }
}

/// Node 3 as the client's only endpoint.
struct Coordinator<'a> {
    cluster: &'a Cluster,
    address: String,
    liar: Liar,
}

impl<'a> Coordinator<'a> {
    fn start(cluster: &'a Cluster) -> Self {
        let address = cluster.free_address();
        let liar = Liar::start_at(&address, cluster.genesis(), &cluster.identity(3), &cluster.endpoint(3));
        Self { cluster, address, liar }
    }

    fn run(&self, command: &[&str], lies: Lies) -> Output {
        self.liar.tell(lies);
        self.cli().feed(b"text", command)
    }

    fn cli(&self) -> Cli {
        self.cluster.cli().endpoints(std::slice::from_ref(&self.address))
    }

    /// A client that refuses the replies goes on asking until its time is up, so its attempts are short.
    fn deadline(&self) -> Duration {
        if Strictness::of(self.cluster.genesis()).is_strict() { Duration::from_secs(3) } else { PATIENCE }
    }

    /// The ciphertext, unless the client refuses a reply with this cause. It may then succeed at another node.
    fn deceive(&self, key: &str, cause: &str, lies: Lies) -> Option<Vec<u8>> {
        self.liar.tell(lies);
        let timeout = self.deadline().as_secs().to_string();
        eventually("a ciphertext or the refusal", PATIENCE, || {
            let sealed = self.cli().feed(b"text", &["encrypt", key, "-", "--timeout", &timeout]);
            if sealed.stderr.contains(cause) {
                return Some(None);
            }
            if sealed.code != 0 {
                say(&sealed.stderr);
                return None;
            }
            Some(Some(sealed.stdout))
        })
    }

    /// Serves an encryption honestly, and returns a lie that puts its version and certificate into a later reply.
    fn record(&self, key: &str) -> impl Fn(SignReply) -> SignReply + use<> {
        let (record, recorded) = mpsc::channel();
        let listen = move |_: &SignCall, reply: SignReply| {
            let outcomes = decode(&reply.envelope).map(|answer: EnvelopeAnswer| answer.outcomes).unwrap_or_default();
            if let Some(served @ Outcome::Served { .. }) = outcomes.into_iter().next() {
                record.send((served, reply.activations.clone())).unwrap();
            }
            reply
        };
        self.run(&["encrypt", key, "-"], replying(listen)).exits(0);
        let (served, activations) = recorded.try_iter().last().unwrap();
        move |reply| {
            let Ok(answer) = decode::<EnvelopeAnswer>(&reply.envelope) else { return reply };
            let answer = EnvelopeAnswer { outcomes: vec![served.clone()], ..answer };
            SignReply { envelope: encode(&answer).into(), activations: activations.clone(), ..reply }
        }
    }
}

/// A library client that uses the key `encrypt` through a [`Coordinator`].
struct Application<'a> {
    coordinator: &'a Coordinator<'a>,
    client: Client,
    reported: mpsc::Receiver<String>,
    runtime: Runtime,
}

impl<'a> Application<'a> {
    fn connect(coordinator: &'a Coordinator<'a>) -> Self {
        let (report, reported) = mpsc::channel();
        let mut config = coordinator.cli().library_config();
        config.report = Some(Arc::new(move |refusal| _ = report.send(refusal.message.clone())));
        let runtime = Runtime::new().unwrap();
        Self { coordinator, client: runtime.block_on(Client::connect(config)).unwrap(), reported, runtime }
    }

    fn epoch(&self) -> Epoch {
        let key = self.runtime.block_on(self.client.show_key(&Name::new("encrypt").unwrap())).unwrap();
        key.any_current().unwrap().core.epoch
    }

    /// The version under which it has encrypted.
    fn encrypt(&self, deadline: Duration) -> Result<KeyVersion, String> {
        let client = self.client.with_deadline(deadline);
        let key = Name::new("encrypt").unwrap();
        let sealed = self.runtime.block_on(client.encrypt(&key, b"text", &EncryptOptions::default()));
        sealed.map(|sealed| sealed.header.version).map_err(|error| error.to_string())
    }

    /// Whether it encrypts under the first version, and does not refuse a reply with this cause.
    fn is_deceived(&self, cause: &str, lies: Lies) -> bool {
        let liar = &self.coordinator.liar;
        liar.tell(lies);
        let told = liar.told();
        let version = eventually("a ciphertext or the refusal", PATIENCE, || {
            let sealed = self.encrypt(self.coordinator.deadline());
            let is_refused = self.reported.try_iter().chain(sealed.clone().err()).any(|one| one.contains(cause));
            if is_refused { Some(None) } else { sealed.inspect_err(|error| say(error)).ok().map(Some) }
        });
        assert!(liar.told() > told);
        version.inspect(|version| assert_eq!(*version, KeyVersion::FIRST)).is_some()
    }
}

fn dictates_a_prf_value(cluster: &Cluster, holders: Vec<Holder>, cause: &str) -> bool {
    let lie = move |call: &SignCall, reply| replace_replies(&holders, call, reply);
    let Some(sealed) = Coordinator::start(cluster).deceive("encrypt", cause, replying(lie)) else { return false };
    // It is under the attacker's key, and not under the cluster's.
    assert_ne!(cluster.cli().feed(&sealed, &["decrypt", "-"]).code, 0);
    true
}

/// Shows a key, and replies, as before its refresh.
fn replays_a_certificate(cluster: &Cluster) -> bool {
    let coordinator = Coordinator::start(cluster);
    let replay = coordinator.record("encrypt");
    let earlier = current_key(cluster, "encrypt").view;
    cluster.cli().ok(&["key", "refresh", "encrypt"]);
    wait_until("the new certificate", PATIENCE, || current_core(cluster, "encrypt").epoch > Epoch::FIRST);
    let lies = Lies { key: Some(Box::new(move |_| earlier.clone())), ..replying(move |_, reply| replay(reply)) };
    coordinator.deceive("encrypt", EARLIER_EPOCH, lies).is_some()
}

/// Shows no certificate after a refresh, so that a client that keeps running judges the reply by its cached one.
fn relies_on_a_cached_certificate(cluster: &Cluster) -> bool {
    let coordinator = Coordinator::start(cluster);
    let application = Application::connect(&coordinator);
    application.encrypt(PATIENCE).unwrap();
    let cached = application.epoch();
    cluster.cli().ok(&["key", "refresh", "encrypt"]);
    wait_until("the new certificate", PATIENCE, || application.epoch() > cached);
    application.is_deceived(EARLIER_EPOCH, replying(|_, reply| without_certificate(reply)))
}

fn without_certificate(reply: SignReply) -> SignReply {
    let Ok(mut answer) = decode::<EnvelopeAnswer>(&reply.envelope) else { return reply };
    for outcome in &mut answer.outcomes {
        if let Outcome::Served { certificate, .. } = outcome {
            certificate.0.clear();
        }
    }
    SignReply { envelope: encode(&answer).into(), ..reply }
}

/// Tells the writer of a secret that the default key is the key `encrypt`, and is asked to seal with that.
fn chooses_the_key_of_a_secret(cluster: &Cluster) -> bool {
    cluster.cli().ok(&["key", "create", "secrets", "--purpose", "encrypt"]);
    let chosen = current_key(cluster, "encrypt").view;
    let id = chosen.id;
    let (report, sealed_with) = mpsc::channel();
    let listen = move |call: &SignCall, reply| {
        let requests = decode(&call.envelope).map(|envelope: Envelope| envelope.requests).unwrap_or_default();
        requests.iter().for_each(|one| report.send(one.request.unverified_body().unwrap().key).unwrap());
        reply
    };
    let choose = move |next: &mut NextSecret| next.key = chosen.clone();
    let coordinator = Coordinator::start(cluster);
    coordinator.run(&["secret", "put", "db"], Lies { query: Some(about(choose)), ..replying(listen) }).exits(0);
    assert!(coordinator.liar.told() > 0);
    sealed_with.try_iter().any(|key| key == Some(id))
}

/// Shows a key, and replies, as before its rotation. The attacker has all secrets of the replaced version's holders.
fn hides_a_rotation(cluster: &mut Cluster) -> bool {
    let key = current_core(cluster, "encrypt");
    let shares = steal_shares(cluster, &key);
    let mut holders = Disguise::BothHolders.holders(cluster, &key, shares);
    holders.iter_mut().for_each(|holder| holder.identity = cluster.identity(holder.node.get().into()));
    let coordinator = Coordinator::start(cluster);
    let replay = coordinator.record("encrypt");
    let earlier = current_key(cluster, "encrypt").view;
    cluster.cli().ok(&["key", "rotate", "encrypt"]);
    let forge = replying(move |call, reply| replace_replies(&holders, call, replay(reply)));
    let lies = Lies { key: Some(Box::new(move |_| earlier.clone())), ..forge };
    // The command line asks a majority in any cluster.
    Application::connect(&coordinator).is_deceived("version 2 has taken its place", lies)
}

/// Holders refuse key agreement in an envelope, so a client that obeyed this node would fail at all others.
fn check_agreement_despite_a_demand_for_envelopes(cluster: &Cluster, post_quantum: &CertificateCore) {
    cluster.cli().ok(&["key", "create", "inbox", "--purpose", "agree"]);
    let sender = current_key(cluster, "inbox").x25519_public_key(KeyVersion::FIRST).unwrap();
    let Coordinator { address, liar, .. } = Coordinator::start(cluster);
    liar.tell(Lies { sign_refusal: Some(to_status(&check_single(post_quantum).unwrap_err())), ..Lies::default() });
    Runtime::new().unwrap().block_on(async {
        let client = cluster.cli().endpoints(&[address]).library().await;
        client.agree(&Name::new("inbox").unwrap(), KeyVersion::FIRST, &[sender]).await.unwrap();
    });
    assert!(liar.told() > 0);
}

/// Replies for a classical key of a cluster that has switched, with its holders' shares. If the client believed that, it
/// could be kept on this version after a rotation, and the attacker would read what it encrypts.
pub(super) fn forges_classical_replies(cluster: &mut Cluster, name: &str) -> bool {
    let key = current_core(cluster, name);
    assert!(!key.is_post_quantum());
    let shares = steal_shares(cluster, &key);
    let holders = Disguise::BothHolders.holders(cluster, &key, shares);
    let lies = replying(move |call, reply| replace_replies(&holders, call, reply));
    Coordinator::start(cluster).deceive(name, Disguise::BothHolders.refusal(), lies).is_some()
}
