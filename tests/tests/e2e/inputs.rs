//! Files and arguments as people save and type them.

mod guards;
mod secret_files;

use symbolon_tests::{Cluster, Shell};

const INIT: &str = "symbolond init --name n --peer 127.0.0.1:1 --client 127.0.0.1:2";

/// Filters that do to a file what editors, Windows and copying do.
pub(crate) const VARIANTS: [&str; 7] = [
    r"sed '1s/^/\xef\xbb\xbf/'",
    r"sed 's/$/\r/' | iconv -f UTF-8 -t UTF-16",
    r"sed 's/$/\r/'",
    r"sed 's/$/ /'",
    r"sed '1s/^/\n/'",
    r"sed '$s/$/\n/'",
    r"head -c -1",
];

/// A command that reads `f` must print the same for every variant of a file.
#[track_caller]
fn assert_reads_variants(sh: &Shell, file: &str, command: &str) {
    let run = |filter: &str| sh.ok(&format!("umask 077; cat {file} | {filter} >f; {command}")).text();
    let expected = run("cat");
    for filter in VARIANTS {
        assert_eq!(run(filter), expected, "{file} through {filter}");
    }
}

#[test]
fn the_client_reads_every_file_as_editors_save_it() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok(r#"symbolon key create k; symbolon audit init; echo message >m
        for form in pem ssh jwk jwks; do symbolon key export-public k --format $form >$form; done
        symbolon key export-public k --format raw | basenc --base16 >hex
        openssl pkey -pubin -in pem -text >described; ssh-keygen -e -f ssh >rfc4716
        echo "ssh-admin@example.org namespaces=\"git, file\" $(cat ssh)" >signers
        symbolon sign k m >sig; symbolon sign k m --format sshsig >sshsig; tr -d = <sig | tr +/ -_ >url
        ssh-keygen -q -t ed25519 -N '' -f openssh; openssl genpkey -algorithm ed25519 -out pkcs8
        symbolon revocations --out none; symbolon key create r; symbolon key revoke r --reason lost; symbolon revocations --out some
        symbolon audit key >log; symbolon audit prove 1 >proof; symbolon audit checkpoint >note; symbolon audit export >export
        symbolon x509 root k --subject CN=Root >crt; openssl req -new -key pkcs8 -subj /CN=a >csr; echo '{}' >claims
        printf 'forbid (principal, action == Action::"sign", resource)\nwhen { context.messages > 60 };\n' >cedar"#);
    for (files, command) in [
        ("pem ssh jwk jwks hex described rfc4716 signers", "verify k m sig --public-key f"),
        ("sig sshsig url", "verify k m f --public-key pem"),
        ("$SYMBOLON_IDENTITY openssh pkcs8", "identity show --file f"),
        ("$SYMBOLON_GENESIS", "--genesis f key export-public k"),
        ("none some", "revocations --verify f --log-key log"),
        ("proof note export", "audit verify f --log-key log"),
        ("log", "audit verify proof --log-key f"),
        ("note", "audit checkpoint --since f | sed -n 1p"),
        ("csr", "x509 issue k f --issuer crt | openssl verify -CAfile crt"),
        ("crt", "x509 issue k csr --issuer f | openssl verify -CAfile crt"),
        ("ssh rfc4716", "ssh-cert issue k f --principal a | ssh-keygen -l -f -"),
        ("claims", "jwt sign k f | cut -d. -f1"),
        ("cedar", "policy put p f; symbolon policy show p >shown; symbolon policy put p shown"),
    ] {
        files.split(' ').for_each(|file| assert_reads_variants(&sh, file, &format!("symbolon {command}")));
    }
    sh.fails(6, "not those that were signed", "sed s/lost/found/ some | symbolon revocations --verify -");
    sh.fails(6, "does not verify", r"sed 's/$/\r/' m | symbolon verify k - sig");
    sh.fails(6, "does not verify", &format!("symbolon verify k m -{}", "A".repeat(85)));
    sh.ok("umask 077; fold -w 40 openssh >narrow; symbolon identity show --file narrow");
    sh.fails(2, "line 1 is not UTF-8", r"printf '// caf\xe9' | symbolon policy put p -");

    sh.ok(r#"field() { grep -o "\"$1\":\"[^\"]*" | cut -d'"' -f4; }
        # An OpenSSH identity has no ML-DSA key.
        if [ "$STRICT" ]; then symbolon identity new --file second >&2; else cp openssh second; cp openssh.pub second.pub; fi
        symbolon client add second --public-key second.pub --role auditor --key '*'
        plan=$(symbolon ceremony plan c --participant admin=node1,node2,node3 --participant second -o json | field digest)
        symbolon --identity second ceremony confirm $plan; check=$(symbolon ceremony run $plan -o json | field check_value)
        for k in 1 2 3; do symbolon ceremony attest c --node node$k --check "$check"; done
        symbolon ceremony record c --out record; echo >>record"#);
    assert_reads_variants(&sh, "record", "symbolon ceremony verify f");

    let peer = cluster.free_address();
    let client = cluster.free_address();
    sh.ok(&format!(
        "symbolond init $STRICT --dir n --name n --peer {peer} --client {client} --peer-bind {peer} --client-bind {client} |
           iconv -t UTF-16 | symbolon member add - --id 9 --learner --ticket n/ticket
         cp $SYMBOLON_GENESIS n/genesis; cp -r n saved"
    ));
    for file in ["symbolond.toml", "genesis", "identity", "ticket"] {
        assert_reads_variants(
            &sh,
            &format!("saved/{file}"),
            &format!("cp f n/{file}; symbolond check --config n/*.toml"),
        );
    }
}

#[test]
fn ordinary_forms_of_arguments_are_taken_and_doubtful_ones_get_a_warning() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create a --expires 1y --timeout 30s --roster 'node1, node2'
           symbolon key create b --expires 9999-12-31T23:59:59Z; symbolon audit init");
    assert!(sh.ok("symbolon key show b").text().contains("expires 9999-12-31T23:59:59Z"));
    sh.ok(r#"printf '[[expect]]\nclient="admin"\naction="status"\npermitted=true\nat = 2027-01-04T09:30:00Z\n' >t.toml
             symbolon policy test t.toml"#);
    sh.ok("symbolon key create c --tag env=prod,team=a").says("`env=prod,team=a` is one value");
    assert_eq!(cluster.cli().json(&["key", "show", "c"])["tags"]["env"], "prod,team=a");
    sh.ok("symbolon key policy c --payload ssh-certificate --certificate user --principal a,b --max-validity 1h")
        .says("`a,b` is one value")
        .says("no terminal");
    sh.ok("symbolon key policy c --payload ssh-certificate --certificate user --principal a --max-validity 1h \
           --option force-command=ls")
        .says("cannot require an option");
    sh.ok("symbolon key policy c --payload jws --issuer i --audience a --max-validity 1d --grace 1m")
        .says("--grace 1m is shorter");
    sh.ok("symbolon --context a=1 --context a=2 key list").says("only the last value");
    sh.fails(
        2,
        "is a URL: host:port is expected",
        &format!("symbolon status --endpoints https://{}", cluster.endpoint(1)),
    );
    sh.fails(2, "without spaces", "symbolon audit witness --state w --name 'my witness'");
    assert!(sh.ok("symbolon audit checkpoint --since 0").text().starts_with("old 0\n\n"));
    let continued = sh.ok("symbolon audit checkpoint >old; symbolon key create d >&2
                           symbolon audit checkpoint --since $(sed -n 2p old) | symbolon audit verify old -");
    assert_eq!(continued.stderr.matches("no file says").count(), 0, "{continued}");
}

#[test]
fn openssh_and_pkcs8_keys_serve_as_identity_and_second_factor() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok(r#"ssh-keygen -q -t ed25519 -N '' -f ssh; ssh-keygen -q -t ed25519 -N sesame -f locked; ssh-keygen -q -t ecdsa -N '' -f ec
        openssl genpkey -algorithm ed25519 -out pkcs8
        openssl pkey -in pkcs8 -pubout | symbolon client add c --public-key - --role signer --key k
        symbolon key create k; symbolon --identity pkcs8 sign k ssh.pub
        symbolon client credential add admin --public-key ssh.pub
        echo '@second_factor("required") forbid (principal, action in Action::"rules", resource);' | symbolon policy put p -"#);
    sh.run("symbolon policy remove p").exits(3);
    sh.ok("symbolon policy remove p --second-factor ssh");
    for (file, cause) in
        [(".", "a directory"), ("ssh.pub", "a public key"), ("locked", "passphrase"), ("ec", "Ed25519")]
    {
        assert!(!sh.fails(1, cause, &format!("symbolon --identity {file} status")).stderr.contains("chmod"));
    }
    sh.fails(1, "chmod 600 'my key'", "install -m 644 ssh 'my key'; symbolon --identity 'my key' status");
}

#[test]
fn profiles_replace_the_variables_and_never_mix_with_them() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let bare = |command: &str| sh.run(&format!("unset ${{!SYMBOLON_*}}; cd /; {command}"));
    let other = sh.ok("symbolon identity new --file other").text();
    sh.ok("symbolon profile add main; symbolon profile add other --identity other");
    sh.fails(5, "--force", "symbolon profile add main --identity other");
    sh.fails(1, "missing", "symbolon profile add broken --genesis missing").says("another genesis file");
    bare("symbolon key create k").exits(0);
    assert_eq!(bare("SYMBOLON_PROFILE=other symbolon identity show").text(), other);
    assert_eq!(sh.ok("symbolon identity show --profile other").text(), other, "the flag overrides the variables");
    assert_eq!(sh.ok("symbolon --profile main identity show --identity other").text(), other);
    bare("symbolon profile use other; symbolon key show k").exits(3);
    sh.ok("symbolon key show k");
    sh.fails(1, "symbolon/identity", "unset SYMBOLON_IDENTITY; symbolon identity show");
    sh.fails(2, "different genesis files", "SYMBOLON_PROFILE=main SYMBOLON_GENESIS=other symbolon status");
    bare("symbolon-agent --ssh x --profile typo").exits(2).says("no profile `typo`");
    let left = bare("symbolon profile remove other -o json").json();
    assert!(left["default"].is_null() && left["profiles"].as_object().unwrap().keys().eq(["main"]), "{left}");
}

#[test]
fn text_of_users_stays_on_its_line() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok(r#"text=$'x\nforged\xe2\x80\xae\e[2J'; echo >m; symbolon audit init
             symbolon key create k --tag "t=$text"; symbolon sign k m >sig; symbolon key revoke k --reason "$text""#);
    for command in
        ["verify k m sig", "key show k", "key list", "events", "audit log", "revocations", r"key show $'x\nforged'"]
    {
        let shown = sh.run(&format!("symbolon {command} 2>&1")).text();
        assert!(shown.contains("forged") && !shown.contains(['\u{202e}', '\u{1b}']), "{command}: {shown}");
        assert!(shown.lines().all(|line| !line.trim_start().starts_with("forged")), "{command}: {shown}");
    }
    sh.ok(
        r#"eval "$(symbolond dev init --nodes 3 --dir 'my $x')"; test "$SYMBOLON_GENESIS" -ef 'my $x/admin/genesis'"#,
    );
}

#[test]
fn mistakes_in_setting_up_a_node_are_named_before_anything_is_created() {
    let sh = Shell::offline();
    sh.fails(1, "--peer-bind", &format!("{INIT} --dir n --peer-bind localhost:1"));
    sh.fails(1, "--zone", &format!("{INIT} --dir n --zone {}", "z".repeat(100)));
    sh.fails(1, "--hosts", "symbolond dev init --nodes 3 --dir n --hosts 'd,a$x,b;c'");
    assert!(!sh.path("n").exists());
    sh.ok("symbolond init --dir n --name n --peer '[::1]:1' --client 127.0.0.1:2 | iconv -t UTF-16 >line
           symbolon identity new --file a; ssh-keygen -q -t ed25519 -N '' -f b");
    assert!(sh.read("n/symbolond.toml").contains(r#"peer_bind = "[::1]:1""#));
    let genesis = "symbolond genesis --name c --out g --enrolment line --admin a=a.pub";
    sh.fails(1, "`a` is given twice", &format!("{genesis} --admin a=b.pub"));
    sh.fails(1, "n33", &format!("{genesis} --learner n33"));
    sh.fails(1, "private key", &format!("{genesis} --admin b=b"));
    sh.ok(&format!("{genesis} --admin b=b.pub"));

    for (setting, cause) in [
        ("log_filter = info", "line 1, key `log_filter`: text must be in quotes"),
        (r#"max_requests = "1024""#, "line 1, key `max_requests`"),
        (r#"log_filter = "warning""#, "`warning` is not a level"),
    ] {
        let key = setting.split(' ').next().unwrap();
        sh.run(&format!("(echo '{setting}'; grep -v ^{key} n/symbolond.toml) >n/c; symbolond check --config n/c"))
            .says(cause);
    }
}

#[test]
fn stray_bytes_in_a_passphrase_are_named_and_still_count() {
    let sh = Shell::offline();
    let slot = symbolon_tests::Slot::take();
    let binds = format!("--peer-bind 127.0.0.1:{} --client-bind 127.0.0.1:{}", slot.ports(1), slot.ports(1));
    sh.ok(&format!(r"umask 077; printf '\xef\xbb\xbfwords\n' >pw; {INIT} {binds} --dir n --passphrase-file pw"))
        .says("byte order mark");
    let check = "symbolond check --config n/symbolond.toml";
    sh.ok(&format!(
        "symbolond genesis --name c --admin a=$(symbolon identity new) --enrolment n/enrolment --out n/genesis; {check}"
    ));
    for (text, cause) in
        [("words", "byte order mark"), ("words ", "has a trailing blank"), (r"words\n\n", "has an extra line break")]
    {
        assert!(!sh.fails(1, cause, &format!("printf '{text}' >pw; {check}")).stderr.contains("backup"));
    }
}

#[test]
fn oversized_files_are_refused_by_their_limit() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon audit init; symbolon key create k; truncate -s 3G big");
    for command in [
        "symbolond check --config big",
        "symbolond genesis --name c --admin a=big --enrolment x --out g",
        "symbolond genesis --name c --admin a=$(symbolon identity show) --enrolment /dev/zero --out g",
        "symbolon --genesis /dev/zero status",
        "symbolon --identity big status",
        "symbolon audit verify big",
        "symbolon revocations --verify big",
        "symbolon blame verify big",
        "symbolon ceremony verify big",
        "symbolon policy put p big",
        "symbolon policy test big",
        "symbolon jwt sign k big",
    ] {
        assert_ne!(sh.run(&format!("ulimit -v 2000000; {command}")).says("size limit of").code, 0);
    }
    let nested = sh.fails(2, "line 1", r"head -c 200000 /dev/zero | tr '\0' '[' >deep; symbolon policy test deep");
    assert!(nested.stderr.len() < 1000, "{nested}");
}
