//! The search of all uses: its rows, names, tokens, exports and rights. `membership::search` has it with nodes that come and go.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use symbolon_client::secrets::SecretPath;
use symbolon_client::{Client, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::RequestId;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::request::{
    Action, Command, MessageDigest, NewSession, RequestBody, SessionKey, SignedRequest, UsageCommand, VersionSelector,
};
use symbolon_protocol::usage::UsageRecord;
use symbolon_protocol::wire::{decode, encode};
use symbolon_tests::tamper::Tampered;
use symbolon_tests::{Cli, Cluster, Raw, Shell, body, strictness};
use tokio::runtime::Runtime;

/// Some fields of each use that a complete search finds.
#[track_caller]
fn found(cli: &Cli, filter: &[&str], fields: &[&str]) -> Value {
    let result = cli.json(&[&["audit", "search"], filter].concat());
    assert_eq!(result["coverage"]["complete"], true, "{result}");
    let uses = result["uses"].as_array().unwrap();
    uses.iter().map(|one| Value::from_iter(fields.iter().map(|field| one[field].clone()))).collect()
}

/// The arguments of a command that are separated by spaces.
fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn a_row_says_what_was_used_and_who_its_client_was_then() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let sh = Shell::new(cli);
    sh.ok("symbolon key create release; symbolon key create data --purpose encrypt; symbolon key create root --purpose derive
           for path in app/db app/mail other; do echo value | symbolon secret put $path --key data; done
           for file in first second; do symbolon identity new --file $file; done
           add() { symbolon client add $1 --public-key $2.pub --role signer --key release; }
           sign() { printf $2 | symbolon sign release - --out /dev/null --format raw --identity $1; }
           add anna first; sign first one
           symbolon client remove anna; add berta first; sign first two
           symbolon client set-identity berta --public-key second.pub; sign second three
           symbolon client remove berta; add clara first; sign first four
           symbolon secret get app/db --identity first && exit 1
           symbolon client remove clara
           symbolon secret get app/db; symbolon secret get other
           symbolon derive root '=HYPERLINK(\"x\");@b' >/dev/null
           echo text | symbolon encrypt data --context $'note=\\e[2J\\n=1' --out sealed");

    let digest = |message: &str| [MessageDigest::of(message.as_bytes()).digest.to_string()];
    let signed = [("anna", "one"), ("berta", "two"), ("berta", "three"), ("clara", "four")];
    let signed = signed.map(|(client, message)| json!([client, digest(message)]));
    assert_eq!(found(cli, &words("--key release"), &["client", "digests"]), json!(signed));
    assert_eq!(found(cli, &words("--client anna"), &["client", "digests"]), json!(signed[..1]));
    assert_eq!(found(cli, &words("--client berta"), &["client", "digests"]), json!(signed[1..3]));
    let by_hand = sh.ok(r"{ printf '\0\0\0\023symbolon/message/v1'; printf one; } | sha256sum").text();
    assert!(by_hand.starts_with(&digest("one")[0]), "the guide's formula");

    let reads =
        found(cli, &words("--secret app/* --action read-secret --client admin"), &["secret", "secret_version", "key"]);
    assert_eq!(reads, json!([["app/db", 1, "data"]]));
    let uses = found(cli, &words("--secret other"), &["action", "request_id", "time"]);
    assert_eq!([&uses[0][0], &uses[1][0]], ["seal secret", "read secret"]);
    let [id, time] = [1, 2].map(|field| uses[1][field].as_str().unwrap());
    assert_eq!(found(cli, &["--request", id], &["secret"]), json!([["other"]]));
    assert_eq!(found(cli, &["--secret", "other", "--since", time], &["action"]), json!([["read secret"]]));
    assert_eq!(found(cli, &["--secret", "other", "--until", time], &["action"]), json!([["seal secret"]]));
    assert_eq!(found(cli, &words("--action encrypt"), &["context"]), json!([[{"note": "\u{1b}[2J\n=1"}]]));

    let csv = cli.ok(&words("audit search --csv")).prints(r#","'=HYPERLINK(""x"");'@b","#).text();
    let table = cli.ok(&words("audit search")).prints("app/db, version 1").says("the search is complete").text();
    assert_eq!(csv.lines().count(), table.lines().count());
    assert!(!csv.contains('\u{1b}') && !table.contains('\u{1b}'));
    cli.ok(&words("audit follow --once")).prints(r#""secret":"app/db","secret_version":1"#);
    cli.ok(&words("audit log --client berta")).says("symbolon audit search --client berta");
    cli.ok(&words("client changes berta")).says("symbolon audit search --client berta");
    cli.refused(5, "not_found", &words("audit search --client bertha"));
    cli.refused(5, "not_found", &words("audit search --key releases"));
    cli.refused(2, "invalid_argument", &words("audit search --action read"));
}

#[test]
fn the_history_names_a_client_only_by_a_change_that_took_effect() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.release_key(2).0;
    let (approver, _) = cluster.new_client("approver", "auditor", "*");
    let rule = r#"@approval("1 of approvers") forbid (principal, action == Action::"add client", resource);"#;
    cli.ok(&words("group add approvers approver"));
    cli.ok(&["policy", "put", "two", &cluster.write("rule", rule)]);
    let (path, identity) = cluster.new_identity("user");
    let propose = |name: &str| {
        let add = format!("client add {name} --public-key {} --role signer --key *", identity.public());
        cli.refused(5, "approval_needed", &words(&add)).error()["details"]["proposal"].as_str().unwrap().to_owned()
    };
    for name in ["anna", "berta"] {
        let proposal = propose(name);
        propose(&format!("not-{name}"));
        approver.ok(&["approval", "approve", &proposal]);
        cli.identity(&path).sign("release", b"x").exits(0);
        cli.ok(&["client", "remove", name]);
    }
    assert_eq!(found(&cli, &words("--key release"), &["client"]), json!([["anna"], ["berta"]]));

    // One node's word does not pass for a majority's.
    [2, 3].into_iter().for_each(|node| cluster.stop(node));
    let alone = cli.call(&words("audit search --timeout 3s -o json")).exits(4).json();
    assert_eq!(alone["coverage"]["doubts"], json!(["unconfirmed_history"]), "{alone}");
}

#[test]
fn a_token_is_found_with_its_descendants_and_no_other() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    Shell::new(cli).ok("symbolon key create data --purpose encrypt
         for path in parent child grandchild sibling login; do echo value | symbolon secret put $path --key data; done
         symbolon login-role add jobs --method approle --broker admin --grant secret-reader=login");
    let shop = cluster.new_client("shop", "secret-reader", "*").0;
    let identity = |seed| strictness().identity(&[seed; 32]);
    let hour = Duration::from_secs(3_600);
    let read =
        async |client: &Client, path| drop(client.get_secret(&SecretPath::new(path).unwrap(), None).await.unwrap());
    let open = async |parent: &Client, seed, path| {
        parent.open_child_session(SessionKey::of(&identity(seed)), hour, hour).await.unwrap();
        let session = parent.with_identity(identity(seed));
        read(&session, path).await;
        session
    };
    Runtime::new().unwrap().block_on(async {
        let shop = shop.library().await;
        let parent = open(&shop, 1, "parent").await;
        open(&open(&parent, 2, "child").await, 3, "grandchild").await;
        open(&shop, 4, "sibling").await;
        parent.end_session().await.unwrap();
        let admin = cli.library().await;
        let role = admin.login_role(&Name::new("jobs").unwrap()).await.unwrap();
        admin.open_sessions(&role, vec![NewSession::new("nightly", SessionKey::of(&identity(5)))]).await.unwrap();
        read(&admin.with_identity(identity(5)), "login").await;
    });

    let accessor = |seed| identity(seed).public().to_string();
    let family =
        [(1, "parent"), (2, "child"), (3, "grandchild")].map(|(seed, path)| json!(["shop", accessor(seed), path]));
    assert_eq!(found(cli, &["--token", &accessor(1)], &["client", "token", "secret"]), json!(family));
    assert_eq!(found(cli, &["--token", &accessor(2)], &["client", "token", "secret"]), json!(family[1..]));
    assert_eq!(
        found(cli, &words("--client shop"), &["secret"]),
        json!([["parent"], ["child"], ["grandchild"], ["sibling"]])
    );
    for subject in ["jobs:nightly", "jobs:", "nightly"] {
        assert_eq!(found(cli, &["--subject", subject], &["subject", "secret"]), json!([["jobs:nightly", "login"]]));
    }
}

#[test]
fn only_an_auditor_of_the_whole_cluster_searches() {
    let cluster = Cluster::start(3);
    let cli = cluster.release_key(2).0;
    cli.ok(&words("tenant add acme"));
    let (path, tenant) = cluster.new_identity("tenant");
    let public = tenant.public().to_string();
    cli.ok(&words(&format!("client add tenant --public-key {public} --role auditor --key * --tenant acme")));
    let others = [cluster.new_client("ci", "signer", "*"), cluster.new_client("narrow", "auditor", "release")];
    let mut raw = Raw::connect(cluster.genesis(), &cluster.endpoint(1));
    let mut ask = |identity: &Identity, command: &UsageCommand| {
        let template =
            RequestBody { version: VersionSelector::All, ..body(cluster.genesis(), identity, Action::Status) };
        let template = SignedRequest::sign(&template, identity).unverified_body().unwrap();
        let request = RequestBody { action: Command::Usage(command.clone()), ..template };
        raw.query(&SignedRequest::sign_command(&request, identity)).err().map(|refusal| refusal.code)
    };
    let commands = [
        UsageCommand::Search { from: 0, filter: Box::default() },
        UsageCommand::Identify { identities: [tenant.public()].into(), keys: [].into() },
    ];
    for (outsider, identity) in others.into_iter().chain([(cli.identity(&path), tenant)]) {
        assert_eq!(outsider.refused(3, "permission_denied", &words("audit search")).text(), "");
        assert_eq!(commands.each_ref().map(|command| ask(&identity, command)), [Some(ErrorCode::PermissionDenied); 2]);
    }
    let (auditor, identity) = cluster.new_client("auditor", "auditor", "*");
    assert_eq!(commands.each_ref().map(|command| ask(&identity, command)), [None; 2]);
    let refused = found(&auditor, &words("--client ci"), &["granted", "refusal"]);
    assert_eq!(refused[0], json!([false, "permission_denied"]));
}

#[test]
fn an_altered_log_or_archive_is_reported_and_invents_nothing() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.release_key(3).0;
    for message in ["one", "two", "three"] {
        cli.sign("release", message.as_bytes()).exits(0);
    }
    let honest = found(&cli, &words("--key release"), &["request_id"]);
    let archive = cluster.scratch("archive").to_str().unwrap().to_owned();
    cli.ok(&["audit", "archive", "create", "--node", "node1", "--out", &archive]);
    assert_eq!(found(&cli, &["--key", "release", "--archive", &archive], &["request_id"]), honest);
    let text = fs::read_to_string(&archive).unwrap();
    let cut = cluster.write("cut", text.trim_end().rsplit_once('\n').unwrap().0);
    cli.call(&["audit", "search", "--archive", &cut]).exits(6).says("cut: it ends before the node's signature");

    cluster.stop(2);
    let store = Tampered::open(&cluster.node_directory(2));
    let (key, encoded) = store.rows("usage", b"u").pop().unwrap();
    let mut record: UsageRecord = decode(&encoded).unwrap();
    let invented = RequestBody { request_id: RequestId::from_bytes([9; 16]), ..record.command().unwrap() };
    record.request.body = encode(&invented).into();
    store.put("usage", &key, &encode(&record));
    drop(store);
    cluster.rejoin(2);
    let result = cli.call(&words("audit search --key release -o json")).exits(6).json();
    assert_eq!(
        Value::from_iter(result["uses"].as_array().unwrap().iter().map(|one| json!([one["request_id"]]))),
        honest
    );
    let gap = &result["coverage"]["gaps"][0];
    assert_eq!([&gap["node"], &gap["cause"]], ["node2", "unverified"], "{result}");

    // Without a majority the search still runs, and says what it is worth.
    cluster.kill(2);
    cluster.kill(3);
    let alone = cli.call(&words("audit search --key release")).exits(4).says("uses may be missing at any time");
    assert_eq!(alone.text().matches(" admin ").count(), 3, "{alone}");
}

#[test]
fn no_name_hides_a_use_or_a_change_and_an_unknown_one_is_not_nobody() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let sh = Shell::new(cli);
    let digits = "a".repeat(64);
    sh.ok(&format!(
        "symbolon key create release
         for file in bob new mole; do symbolon identity new --file $file; done
         symbolon client add bob --public-key bob.pub --role admin
         symbolon client add {digits} --public-key mole.pub --role signer --key release --identity bob
         echo m | symbolon sign release - --out /dev/null --identity mole --context 'note=p;=q'
         symbolon client remove bob
         symbolon client add bob --public-key new.pub --role auditor --key '*'
         symbolon client add zed --public-key bob.pub --role auditor --key '*'"
    ));
    assert_eq!(found(cli, &["--client", &digits], &["action"]), json!([["sign"]]));
    sh.ok("symbolon client changes bob").prints(&digits);
    sh.ok("symbolon audit search --key release --csv").prints(r"p\u003b=q");
    let unknown = Identity::from_seed(&[9; 32]).public();
    sh.fails(5, "known only to that agent", &format!("symbolon audit search --token {unknown}"));
    sh.fails(5, "no client is known", &format!("symbolon audit search --client {unknown}"));
    sh.ok("symbolon audit search --subject nosuch").says("mistyped subject");
    sh.ok("symbolon audit search --key release --without node1").says("node1 recorded at any time").prints(&digits);
    sh.fails(4, "two or more nodes have a gap", "symbolon audit search --without node1,node2");
}
