//! Follows `docs/operating/incidents.md` against a thief who has an administrator's identity.

use symbolon_client::encryption::EncryptOptions;
use symbolon_client::{Client, Config, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_tests::liar::{Liar, Lies};
use symbolon_tests::{Cluster, PATIENCE, Shell, eventually, wait_until, workspace};
use tokio::runtime::Runtime;

const SET_UP: &str = r#"
    for name in bob dana app backdoor; do symbolon identity new --file $name; done
    symbolon client add bob --public-key bob.pub --role admin
    symbolon client add dana --public-key dana.pub --role auditor --key '*'
    symbolon client add app --public-key app.pub --role signer,encrypter --key '*'
    symbolon group add approvers admin bob dana
    for name in one two thief1 thief2; do symbolon custodian new $name; done
    symbolon custodian set --threshold 2 one.custodian two.custodian
    symbolon key create release
    symbolon key create orders --purpose encrypt --backup --min-deletion-wait 7d
    echo order | symbolon secret put shop/db --key orders"#;

/// What the thief does before dual control begins.
const BREAK_IN: &str = "
    export SYMBOLON_IDENTITY=bob
    symbolon client add backdoor --public-key backdoor.pub --role decrypter --key orders
    symbolon custodian set --threshold 2 thief1.custodian thief2.custodian
    symbolon key create spare --min-deletion-wait 7d
    symbolon key delete spare --confirm spare";

/// Runs a command that waits for an approval, and returns its proposal.
fn proposed(sh: &Shell, command: &str) -> String {
    let refused = sh.fails(5, "approval_needed", &format!("{command} -o json"));
    refused.stderr.split(r#""proposal":""#).nth(1).unwrap()[..64].to_owned()
}

fn shutting_out(sh: &Shell) -> String {
    let report = sh.run("symbolon doctor --production -o json").json();
    let checks = report["production"]["checks"].as_array().unwrap();
    checks.iter().find(|check| check["name"] == "shutting_out").unwrap().to_string()
}

#[test]
fn the_others_shut_a_stolen_administrator_out_and_see_what_it_did() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok(SET_UP);
    sh.ok(BREAK_IN);
    sh.ok("symbolon status").says("other custodians can restore");
    sh.fails(5, "--enable client-suspension", "symbolon client suspend bob");
    sh.ok("symbolon report compliance --print-policy | symbolon policy put dual-control -");
    assert!(shutting_out(&sh).contains("could veto its own removal"));
    let setting = proposed(&sh, "symbolon cluster settings --enable client-suspension");
    sh.ok(&format!("symbolon --identity dana approval approve {setting}"));
    sh.ok(r"symbolon config show | sed '/^\[custodians/,/^$/d' >cluster.toml");
    assert!(shutting_out(&sh).contains("the others can remove each"));

    // The thief strikes first.
    let uses = [
        "echo m | symbolon --identity app sign release - -o json",
        "echo m | symbolon --identity app encrypt orders -o json --out c",
    ];
    sh.ok(&format!("{}; rm c", uses.join("\n")));
    let revenge = proposed(&sh, "symbolon --identity bob client remove dana");
    sh.ok("for name in admin dana app; do symbolon --identity bob client suspend $name; done").prints("enforced: yes");
    for refused in uses.into_iter().chain(["symbolon key list"]) {
        sh.fails(3, "is suspended, by `bob`", refused);
    }

    sh.ok("symbolon client suspend bob");
    sh.fails(3, "is suspended, by `admin`", "symbolon --identity bob secret get shop/db");
    sh.ok("symbolon --identity dana approval list").prints("bob (suspended)").prints("remove client `dana`");
    sh.ok(&format!("symbolon --identity dana approval show {revenge}")).says("`bob` asked for this, and is suspended");
    let removal = proposed(&sh, "symbolon client remove bob");
    sh.fails(3, "is suspended", &format!("symbolon --identity bob approval reject {removal}"));
    sh.ok(&format!("symbolon --identity dana approval approve {removal}")).says("symbolon client changes bob");
    let resumption = proposed(&sh, "symbolon client resume --by bob");
    sh.ok(&format!("symbolon --identity dana approval approve {resumption}")).prints("`admin`, `app`, `dana`");
    wait_until("the application", PATIENCE, || sh.run(uses[0]).code == 0);

    let changes = sh.ok("symbolon client changes bob --since 1h").prints("suspend client").prints("proposed");
    let undo = Vec::from_iter(changes.text().lines().filter(|line| line.contains("  # ")).map(str::to_owned));
    let commands = Vec::from_iter(undo.iter().map(|line| line.split('#').next().unwrap().trim()));
    assert_eq!(
        commands,
        ["symbolon key undelete spare", "symbolon custodian cancel", "symbolon client remove backdoor"]
    );
    sh.ok(&undo.join("\n"));
    assert!(!sh.ok("symbolon client changes bob").text().contains("Still in effect"));
    sh.ok("symbolon audit log --client bob").prints("bob").says("this shows only changes");

    sh.ok("symbolon client list --removed").prints(&sh.public_key("bob.pub"));
    // A strict cluster takes an administrator only with all of its public file.
    sh.ok(r#"for file in bob.pub backdoor.pub; do sed -i "s/$(head -n 1 $file)/$(xargs <$file)/" cluster.toml; done"#);
    sh.fails(2, "identities that were removed from the cluster: backdoor, bob", "symbolon config apply cluster.toml")
        .says("which admin removed at");
    sh.fails(2, "the cluster: bob", "symbolon config apply cluster.toml --readmit backdoor");
    sh.fails(5, "the thief still has it", "symbolon client add other --public-key bob.pub --role admin");
    assert!(shutting_out(&sh).contains("cannot be removed without its own help"));
}

#[test]
fn holders_refuse_a_suspended_client_that_asks_no_node_first() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let (_, identity) = cluster.new_client("app", "signer,encrypter", "*");
    sh.ok("symbolon cluster settings --enable client-suspension
           symbolon key create release; symbolon key create orders --purpose encrypt");
    let [release, orders] = ["release", "orders"].map(|name| Name::new(name).unwrap());
    Runtime::new().unwrap().block_on(async {
        let client = Client::connect(Config::new(cluster.genesis().clone(), identity)).await.unwrap();
        // After the first uses, the client knows both keys and the holders know its permissions.
        let uses = async || {
            let signed = client.sign(&release, b"message").await.map(drop);
            let encrypted = client.encrypt(&orders, b"order", &EncryptOptions::default()).await.map(drop);
            [signed, encrypted].map(|result| result.map_err(|error| error.code()))
        };
        let administrator = Config::new(cluster.genesis().clone(), cluster.administrator());
        let administrator = Client::connect(administrator).await.unwrap();
        let users = async || {
            Vec::from_iter(administrator.key_users(&release).await.unwrap().users.into_iter().map(|user| user.label))
        };
        assert_eq!(uses().await, [Ok(()); 2]);
        sh.ok("symbolon login-role add jobs --method approle --broker app --grant signer=release");
        assert_eq!(users().await, ["jobs:*", "admin", "app"]);
        sh.ok("symbolon client suspend app");
        assert_eq!(uses().await, [Err(ErrorCode::PermissionDenied); 2]);
        assert_eq!(users().await, ["admin"]);
    });
}

#[test]
fn the_changes_of_a_client_are_confirmed_and_each_kind_can_be_undone() {
    let mut cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok(SET_UP);
    sh.ok("symbolon key policy orders --deletion-lock on; symbolon cluster settings --enable client-suspension
           export SYMBOLON_IDENTITY=bob
           for value in forged again; do echo $value | symbolon secret put shop/db; done
           symbolon key policy orders --deletion-lock off; symbolon backup exclude orders; symbolon client remove app
           symbolon cluster settings --enable key-import; symbolon key create planted
           symbolon client add backdoor --public-key backdoor.pub --role decrypter --key orders");
    sh.ok("symbolon client suspend bob");
    sh.fails(5, "not a suspended client: typo", "symbolon client resume bob typo");

    cluster.stop(3);
    let liar = Liar::start(cluster.genesis(), &cluster.identity(3), &cluster.endpoint(1));
    liar.tell(Lies { history: Some(|page| page.lines.clear()), ..Lies::default() });
    let endpoints = [3, 1, 2].map(|node| cluster.endpoint(node)).join(",");
    let changes = eventually("the liar to be asked", PATIENCE, || {
        let changes = sh.ok(&format!("symbolon --endpoints {endpoints} client changes bob")).text();
        assert!(changes.lines().any(|row| row.contains("  backdoor  ") && row.ends_with("done")), "{changes}");
        (liar.told() > 0).then_some(changes)
    });
    let undo = Vec::from_iter(changes.lines().filter_map(|line| Some(line.split_once("  # ")?.0.trim())));
    let readmit = format!("symbolon client add app --public-key {} --role EARLIER_ROLE", sh.public_key("app.pub"));
    let expected = [
        "symbolon client remove backdoor",
        "symbolon key suspend planted",
        "symbolon cluster settings --disable key-import",
        &readmit,
        "symbolon backup include orders",
        "symbolon key policy orders --deletion-lock on",
        "symbolon secret rollback shop/db --version 1 --grace 0s",
    ];
    assert_eq!(undo, expected);
    drop(liar);
    cluster.rejoin(3);
    sh.ok(&undo.join("\n").replace("EARLIER_ROLE", "signer --key release"));
    assert_eq!(sh.ok("symbolon secret get shop/db").text(), "order");
    assert!(!sh.ok("symbolon client changes bob").text().contains("Still in effect"));
}

#[test]
fn the_commands_for_a_stolen_node_make_its_shares_useless() {
    let cluster = Cluster::start(4);
    let sh = Shell::new(&cluster.cli().endpoints(&[1, 2, 3].map(|node| cluster.endpoint(node))));
    sh.ok("symbolon audit init; symbolon key create release --roster node2,node3,node4 --threshold 2
           echo text >text; symbolon sign release text --out before");
    let page = std::fs::read_to_string(workspace().join("docs/operating/incidents.md")).unwrap();
    let (_, section) = page.split_once("## A stolen node").unwrap();
    let commands = Vec::from_iter(section.lines().filter(|line| line.starts_with("symbolon ")));
    sh.ok(&commands.join("\n")).prints("release").says("did not see what node4 recorded");
    // Only the log key is left.
    wait_until("the old shares to be erased", PATIENCE, || {
        let former = sh.ok("symbolon member list -o json").json()["departed"][0].clone();
        former["leaked"] == 2 && former["open"] == 1
    });
    sh.ok("symbolon verify release text before; symbolon sign release text --out after");
}
