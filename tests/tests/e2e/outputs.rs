//! Output never destroys a file that the user needs, and no message repeats a secret.

use symbolon_tests::{Cluster, Shell};

#[test]
fn an_output_is_never_an_input_a_key_or_another_output() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create k; symbolon audit init; symbolon audit checkpoint --out old
           echo document >m; echo second >n; ln -s m soft; ln m hard; ln -s m n.sig
           cp $SYMBOLON_IDENTITY me; cp $SYMBOLON_GENESIS genesis; ssh-keygen -q -t ed25519 -N '' -f ssh
           symbolond init $STRICT --dir new --name new --peer 127.0.0.1:1 --client 127.0.0.1:2 >line
           openssl genpkey -algorithm ed25519 -outform DER -out der
           sha256sum der m me genesis ssh old line new/seal.key >sums");
    for command in [
        "sign k m --out m",
        "sign k m --out ./soft",
        "sign k m --out hard",
        "sign k - --out m <m",
        "sign k m n",
        "--genesis genesis key export-public k --out genesis",
        "audit checkpoint --since old --out old",
        "member add line --id 9 --ticket line",
    ] {
        sh.fails(2, "is also an input", &format!("symbolon {command}"));
    }
    for command in ["sign k m", "key export-public k", "audit export", "audit prove 1", "revocations"] {
        for key in ["me", "der", "ssh", "new/seal.key"] {
            sh.fails(1, "private key", &format!("symbolon --identity me {command} --out {key}"));
        }
    }
    sh.fails(2, "is also another output", "symbolon ceremony record k --out r --page ./r");
    sh.ok("sha256sum --check sums; test ! -e r; test ! -e m.sig");
}

#[test]
fn streams_are_appended_to_and_a_dash_is_standard_output() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create k; symbolon audit init; echo document >m; echo first >all
           symbolon sign k m --out /dev/stdout >>all; symbolon sign k m --out /dev/fd/5 5>>all");
    assert!(sh.read("all").starts_with("first\n") && sh.read("all").lines().count() == 3, "{}", sh.read("all"));
    sh.ok("symbolon sign k m --out - >sig; symbolon key export-public k --out - >pem; symbolon verify k m sig
           openssl pkey -pubin -in pem
           symbolon revocations --out - >list; symbolon revocations --verify list
           symbolon audit export --out - | symbolon audit verify -");
    sh.fails(2, "cannot be standard output", "symbolon audit witness --state -");
    assert!(!sh.path("-").exists());
}

#[test]
fn an_enrolment_line_that_cannot_be_printed_is_not_lost() {
    let sh = Shell::offline();
    let init = "symbolond init --dir n --name n --peer 127.0.0.1:1 --client 127.0.0.1:2";
    sh.fails(1, "enrolment line is in n/enrolment", &format!("{init} >/dev/full"));
    sh.fails(1, "enrolment line is in n/enrolment", init);
    sh.ok("for k in 2 3; do symbolond init --dir n$k --name n$k --peer 127.0.0.$k:1 --client 127.0.0.$k:2; done
           symbolond genesis --name c --admin a=$(symbolon identity new) --enrolment n*/enrolment --out - >n/genesis");
    assert_eq!(symbolon_client::load_genesis(&sh.path("n/genesis")).unwrap().members.len(), 3);
}

#[test]
fn a_secret_in_place_of_a_path_is_never_shown() {
    let cluster = Cluster::made(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon identity new --file id; openssl genpkey -algorithm ed25519 -out pem");
    for file in ["id", "pem"] {
        let secret = sh.read(file).lines().nth(1).unwrap().to_owned();
        let run = |script: &str| {
            let output = sh.run(&script.replace("FILE", file));
            assert!(!output.stderr.contains(&secret) && !output.text().contains(&secret), "{output}");
            output
        };
        for name in ["IDENTITY", "GENESIS", "SECOND_FACTOR", "ENDPOINTS", "LOG_KEY"] {
            for command in ["--help", "help sign", "man", "audit verify --help", "--timeout 1 audit verify id -o json"]
            {
                run(&format!("SYMBOLON_{name}=\"$(cat FILE)\" symbolon {command}"));
            }
        }
        for script in [
            r#"SYMBOLON_IDENTITY="$(cat FILE)" symbolon status"#,
            r#"SYMBOLON_IDENTITY="$(cat FILE)" symbolon identity new"#,
            r#"SYMBOLON_IDENTITY="$(sed -n 2p FILE)" symbolon status"#,
            r#"SYMBOLON_IDENTITY="$(sed -n 2p FILE)" symbolon identity new"#,
            r#"SYMBOLON_IDENTITY="$(base64 FILE)" symbolon status"#,
            r#"symbolon --identity $(cat FILE) status"#,
            r#"symbolon client add c --role signer --public-key "$(cat FILE)""#,
            r#"symbolond check --config "$(cat FILE)""#,
            r#"symbolond init --dir n --name n --peer a:1 --client a:2 --passphrase-file "$(sed -n 2p FILE)""#,
        ] {
            run(script).exits(1).says("path of a file is expected");
        }
    }
}
