//! Events: a stream that misses nothing when nodes die, and webhooks that arrive, signed, at a receiver that fails at first.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ed25519_dalek::{Signature, VerifyingKey};
use serde_json::Value;
use symbolon_tests::{Cli, Cluster, PATIENCE, date_in, eventually, run, wait_until};

/// What a receiver was sent.
#[derive(Debug, Clone)]
struct Post {
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
    /// What it answered.
    status: u16,
}

impl Post {
    fn event(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }
    /// What Standard Webhooks has signed.
    fn content(&self) -> Vec<u8> {
        let start = format!("{}.{}.", self.headers["webhook-id"], self.headers["webhook-timestamp"]);
        [start.as_bytes(), &self.body].concat()
    }
    fn signature(&self, kind: &str) -> Vec<u8> {
        let header = &self.headers["webhook-signature"];
        let found = header.split(' ').find_map(|one| one.strip_prefix(kind)?.strip_prefix(','));
        STANDARD.decode(found.unwrap_or_else(|| panic!("no {kind} in {header}"))).unwrap()
    }
}

/// A small HTTP server that refuses the first few requests.
fn receiver(failures: usize) -> (u16, Arc<Mutex<Vec<Post>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let posts = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&posts);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let status = if seen.lock().unwrap().len() < failures { 503 } else { 204 };
            // A node that was killed in the middle of a request sent nothing.
            if let Some(post) = answer(stream, status) {
                seen.lock().unwrap().push(post);
            }
        }
    });
    (port, posts)
}

fn answer(stream: TcpStream, status: u16) -> Option<Post> {
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    assert_eq!(line, "POST /hook?token=t0psecret HTTP/1.1\r\n");
    let mut headers = BTreeMap::new();
    loop {
        line.clear();
        reader.read_line(&mut line).ok()?;
        let Some((name, value)) = line.trim_end().split_once(": ") else { break };
        headers.insert(name.to_lowercase(), value.to_owned());
    }
    let mut body = vec![0; headers.get("content-length")?.parse().ok()?];
    reader.read_exact(&mut body).ok()?;
    write!(reader.get_mut(), "HTTP/1.1 {status} x\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").ok()?;
    Some(Post { headers, body, status })
}

/// OpenSSL's opinion of what a secret gives.
fn hmac(secret: &[u8], content: &[u8]) -> Vec<u8> {
    let mut command = Command::new("openssl");
    let key = format!("hexkey:{}", hex::encode(secret));
    command.args(["dgst", "-sha256", "-mac", "HMAC", "-macopt", &key, "-binary"]);
    run(&mut command, content, PATIENCE).exits(0).stdout
}

/// A stream that goes on until it is dropped.
struct Followed(Child, std::path::PathBuf);

impl Followed {
    fn start(cli: &Cli, out: &Path, more: &[&str]) -> Self {
        let mut command = cli.command(&[&["events", "--after", "0", "--follow", "-o", "json"], more].concat());
        Self(command.stdout(File::create(out).unwrap()).spawn().unwrap(), out.to_owned())
    }
    fn events(&self) -> Vec<Value> {
        let text = fs::read_to_string(&self.1).unwrap();
        // The last line may be half there.
        text.split_inclusive('\n')
            .filter(|line| line.ends_with('\n'))
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }
    fn wait_for(&self, kind: &str, over: bool) -> Value {
        let wanted = |event: &Value| event["type"] == kind && event["over"].as_bool().unwrap_or(false) == over;
        eventually(&format!("{kind} in the stream"), PATIENCE, || self.events().into_iter().find(wanted))
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn ids(events: &[Value]) -> Vec<&str> {
    events.iter().map(|event| event["id"].as_str().unwrap()).collect()
}

#[test]
fn what_happens_is_told_once_in_a_stream_and_at_least_once_to_a_webhook() {
    let mut cluster = Cluster::made(3);
    let (port, posts) = receiver(2);
    let secret = [7; 32];
    let file = cluster.node_directory(1).join("hook.secret");
    fs::write(&file, format!("whsec_{}\n", STANDARD.encode(secret))).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let hook = format!(
        "\n[[webhook]]\nname = \"siem\"\nurl = \"http://127.0.0.1:{port}/hook?token=t0psecret\"\n\
         secret_file = \"hook.secret\"\nkinds = [\"key.*\"]\n"
    );
    File::options().append(true).open(cluster.config(1)).unwrap().write_all(hook.as_bytes()).unwrap();
    cluster.start_all();
    let cli = cluster.cli().clone();
    let stream = Followed::start(&cli, &cluster.scratch("stream"), &[]);

    cli.ok(&["key", "create", "release"]);
    cli.ok(&["key", "create", "other"]);
    let arrived = |kind: &str| {
        let posts = posts.lock().unwrap().clone();
        posts.into_iter().find(|post| post.status == 204 && post.event()["type"] == kind)
    };
    let created = eventually("the event to arrive in the third attempt", PATIENCE, || arrived("key.created"));
    let attempts = posts.lock().unwrap()[..3].to_vec();
    let attempts: BTreeSet<_> = attempts.iter().map(|post| (&post.headers["webhook-id"], &post.body)).collect();
    assert_eq!(attempts.len(), 1, "one event, three times: {attempts:?}");
    assert_eq!((&created.event()["keys"][0], &created.event()["node"]), (&"release".into(), &Value::Null));
    assert!(!created.headers.contains_key("symbolon-signature"), "the history is not signed yet");
    signed_by_both(&cluster, &cli, &created, &secret);

    // The node that was asked first dies, and with it the only one that knows of the webhook.
    cluster.kill(1);
    cli.ok(&["key", "revoke", "release", "--reason", "laptop lost"]);
    let revoked = stream.wait_for("key.revoked", false);
    assert_eq!(revoked["details"]["reason"], "laptop lost", "{revoked}");
    let margin = stream.wait_for("key.at-margin", false);
    assert_eq!((&margin["keys"][0], &margin["severity"]), (&"other".into(), &"warning".into()), "{margin}");
    assert!(arrived("key.revoked").is_none());
    cluster.start_node(1);
    let late = eventually("the event that was missed", PATIENCE, || arrived("key.revoked"));
    assert_eq!(late.event()["id"], revoked["id"], "any node gives it the same id");
    stream.wait_for("key.at-margin", true);

    // Whoever goes on after an event is told the rest, and nothing twice.
    let seen = stream.events();
    let all = ids(&seen);
    let distinct = ids(&seen).into_iter().collect::<BTreeSet<_>>();
    assert_eq!(all.len(), distinct.len(), "{all:?}");
    let after = |id: &str| cli.json(&["events", "--after", id, "--kind", "key.created,key.revoked"]);
    let first = seen.iter().find(|event| event["type"] == "key.created").unwrap();
    let rest = after(first["id"].as_str().unwrap());
    let kinds: Vec<&Value> = rest["events"].as_array().unwrap().iter().map(|event| &event["type"]).collect();
    assert_eq!(kinds, ["key.created", "key.revoked"], "{rest}");
    assert!(after(rest["next"].as_str().unwrap())["events"].as_array().unwrap().is_empty());
    cli.refused(2, "invalid_argument", &["events", "--kind", "key.revokd"]);

    // A key's time that comes near, and that is over.
    for (key, seconds, kind) in [("short", 6, "key.expired"), ("long", 86_400, "key.warning")] {
        cli.ok(&["key", "create", key, "--expires", &date_in(Duration::from_secs(seconds))]);
        let told = stream.wait_for(kind, false);
        assert_eq!(told["keys"], serde_json::json!([key]), "{told}");
    }

    // A signer sees what concerns its key.
    let (builder, _) = cluster.new_client("builder", "signer", "other");
    let shown = builder.json(&["events", "--after", "0"]);
    let shown = shown["events"].as_array().unwrap();
    assert!(!shown.is_empty() && shown.iter().all(|event| event["keys"] == serde_json::json!(["other"])), "{shown:?}");
    signed_by_the_cluster(&cluster, &posts);
    wait_until("the warning to be in a log", PATIENCE, || {
        (2..=3).any(|node| cluster.log(node).contains("no holder to spare"))
    });
    assert!((1..=3).all(|node| !cluster.log(node).contains("t0psecret")), "a URL is a secret");
}

/// Whoever has the key of the log believes no single node: with OpenSSL, with `events verify`, and from a stream.
fn signed_by_the_cluster(cluster: &Cluster, posts: &Mutex<Vec<Post>>) {
    let cli = cluster.cli();
    cli.ok(&["audit", "init"]);
    let signed = eventually("a webhook that the cluster signed", 2 * PATIENCE, || {
        // One that would have come late goes without, and so do those of the next minute.
        cli.ok(&["key", "policy", "other", "--warn", "5d"]);
        let is_signed =
            |post: &&Post| post.headers.contains_key("symbolon-signature") && post.event()["keys"][0] == "other";
        posts.lock().unwrap().iter().find(is_signed).cloned()
    });
    let [pem, body, signature, line] = ["log.pem", "said", "said.sig", "line"].map(|file| cluster.scratch(file));
    let header = signed.headers["symbolon-signature"].as_str();
    cli.ok(&["key", "export-public", "audit-log", "--out", pem.to_str().unwrap()]);
    fs::write(&body, &signed.body).unwrap();
    fs::write(&signature, STANDARD.decode(header).unwrap()).unwrap();
    let mut command = Command::new("openssl");
    command.args(["pkeyutl", "-verify", "-pubin", "-inkey"]).arg(&pem).args(["-rawin", "-in"]).arg(&body);
    run(command.arg("-sigfile").arg(&signature), b"", PATIENCE).exits(0);

    let log_key = cli.json(&["audit", "key"])["log"].as_str().unwrap().to_owned();
    // Nobody is asked.
    let offline = cli.endpoints(&["127.0.0.1:1".to_owned()]).with("SYMBOLON_LOG_KEY", &log_key);
    let verify = ["events", "verify", body.to_str().unwrap(), "--cluster-signature", header];
    assert_eq!(offline.json(&verify)["cluster"], true);
    fs::write(&body, String::from_utf8(signed.body).unwrap().replace("other", "another")).unwrap();
    offline.refused(6, "verification_failed", &verify);

    let stream = Followed::start(cli, &cluster.scratch("signed"), &["--signed", "--kind", "key.revoked"]);
    assert!(stream.wait_for("key.revoked", false)["signature"].is_string());
    fs::copy(&stream.1, &line).unwrap();
    assert_eq!(offline.json(&["events", "verify", line.to_str().unwrap()])["cluster"], true);
}

/// Checks both signatures without any code of the nodes, and that `events verify` sees the same.
fn signed_by_both(cluster: &Cluster, cli: &Cli, post: &Post, secret: &[u8]) {
    assert_eq!(post.signature("v1"), hmac(secret, &post.content()));
    let key = VerifyingKey::from_bytes(cluster.identity(1).public().as_bytes()).unwrap();
    let signature = Signature::from_slice(&post.signature("v1a")).unwrap();
    key.verify_strict(&post.content(), &signature).unwrap();
    let verify = |body: &[u8], name: &str| {
        let path = cluster.write(name, body);
        let time = &post.headers["webhook-timestamp"];
        let header = &post.headers["webhook-signature"];
        let secrets = cluster.node_directory(1).join("hook.secret");
        let secrets = secrets.to_str().unwrap();
        cli.call(&[
            "events",
            "verify",
            &path,
            "--timestamp",
            time,
            "--signature",
            header,
            "--secret-file",
            secrets,
            "-o",
            "json",
        ])
    };
    assert_eq!(verify(&post.body, "body").exits(0).json()["node"], "node1");
    let changed = String::from_utf8(post.body.clone()).unwrap().replace("release", "another");
    assert_eq!(verify(changed.as_bytes(), "changed").exits(6).error_code(), "verification_failed");
}
