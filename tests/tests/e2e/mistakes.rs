//! Input that is evidently something else is refused or warned about, with its true cause.

use std::os::unix::fs::MetadataExt as _;

use symbolon_tests::{Cluster, Shell, skip};

const REQUEST: &str = "openssl req -new -newkey ed25519 -nodes -keyout leaf.key -out csr";

#[test]
fn nothing_is_signed_that_verifiers_would_reject_or_misread() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create ca; symbolon x509 root ca --subject CN=Root --out root.pem; ssh-keygen -qt ed25519 -N '' -f id");
    sh.fails(2, "must also start with one", "symbolon x509 root ca --subject C=US/O=Example/CN=Root");
    sh.fails(2, "at most 64", &format!("symbolon x509 root ca --subject CN={}", "n".repeat(65)));
    sh.fails(2, "at most 2,048", &format!("symbolon x509 csr ca --subject CN=a --uri a:{}", "b".repeat(2_047)));
    let issue = "symbolon x509 issue ca csr --issuer root.pem";
    sh.fails(
        2,
        "malformed alternative name",
        &format!("{REQUEST} -subj /CN=a -addext 'subjectAltName=DNS:a b..example'; {issue}"),
    );
    sh.ok(&format!("{issue} --dns a.example"));
    sh.fails(2, "two letters", &format!("{REQUEST} -subj /C=49/CN=a; {issue}"));

    sh.ok("openssl req -x509 -newkey ed25519 -nodes -keyout top.key -out top.pem -subj /CN=Top
           symbolon x509 csr ca --subject CN=Limited --ca >limited.csr
           printf '%s\n' basicConstraints=critical,CA:true extendedKeyUsage=anyExtendedKeyUsage \
             'nameConstraints=critical,permitted;DNS:example.org,excluded;DNS:hr.example.org,permitted;IP:10.0.0.0/255.0.0.0,permitted;URI:example.org' >ext
           openssl x509 -req -in limited.csr -CA top.pem -CAkey top.key -extfile ext -out limited.pem");
    let issue = "symbolon x509 issue ca csr --issuer limited.pem --subject O=Leaf --out leaf.pem";
    sh.ok(&format!("{issue} --dns example.org,A.Example.org --ip 10.1.2.3; openssl verify -CAfile top.pem -untrusted limited.pem leaf.pem"))
        .says("anyExtendedKeyUsage");
    for names in ["--dns badexample.org", "--dns a.hr.example.org", "--ip 11.0.0.1", "--ip ::1", "--uri a://b.test"] {
        sh.fails(2, "name constraints", &format!("{issue} {names}"));
    }
    sh.fails(
        2,
        "name constraints",
        "symbolon x509 issue ca csr --issuer limited.pem --subject CN=b.test --usage client",
    );
    sh.fails(2, "malformed host", &format!("{issue} --uri https://a..b/"));

    let limits = "-addext 'nameConstraints=critical,permitted;DNS:team.example' -addext extendedKeyUsage=clientAuth";
    let issue = "symbolon x509 issue ca csr --issuer root.pem --ca --out team.pem";
    sh.ok(&format!("{REQUEST} -subj /CN=Team {limits}; {issue}; openssl x509 -in team.pem -noout -text"))
        .prints("DNS:team.example")
        .prints("TLS Web Client Authentication");

    let revoke = "symbolon x509 crl ca --issuer root.pem --first --serial";
    sh.fails(2, "looks decimal", &format!("{revoke} {}", u128::MAX));
    sh.fails(2, "digits missing", &format!("{revoke} 01{}", "ab".repeat(15)));
    sh.ok(&format!("{revoke} 1000")).says("revokes nothing unless");
    sh.fails(2, "does not cover it", "symbolon x509 crl ca --issuer limited.pem --first --revoke team.pem");
    sh.ok("symbolon key create unruled; symbolon x509 root unruled --subject CN=Unruled");
    sh.ok("symbolon key rotate unruled").says("can no longer sign CRLs");

    let issue = "symbolon ssh-cert issue ca id.pub --principal";
    sh.fails(2, "host bits", &format!("{issue} a --option source-address=192.0.2.5/24"));
    sh.fails(2, "at most 256", &format!("{issue} $(seq -s, 257)"));
    sh.ok(&format!("{issue} $(seq -s, 256) --option source-address=192.0.2.0/24,::/0,192.0.2.5 | ssh-keygen -Lf -"));

    let claims = r#"{"exp":4102444800.5,"iat":1,"ids":[123456789012345678901234567890],"a":{"x":1.50,"x":2.50}}"#;
    let script = format!(
        "echo '{claims}' >claims; symbolon jwt sign ca claims | cut -d. -f2 | tr -d '\\n' | tr _- /+ | base64 -d || true"
    );
    sh.ok(&script).prints(r#""a":{"x":2.50}"#).prints("4102444800.5").prints("[123456789012345678901234567890]");
}

#[test]
fn data_keys_and_files_name_what_is_wrong_with_them() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create k --purpose encrypt; echo text >m
           symbolon -o json encrypt k m --out /dev/stdout >m.age; symbolon decrypt m.age | cmp - m
           symbolon encrypt k m --armor --out armor; symbolon datakey new k --out a; symbolon datakey new k --out b");
    sh.ok("symbolon encrypt k m --context 'tenant = acme' --out blank").says("spaces");
    sh.run("symbolon decrypt blank --context tenant=acme").says(r#""tenant ""#);
    sh.fails(6, "several wrapped data keys", "cat a b >both; symbolon datakey unwrap both");
    for joiner in [" ", r"\r"] {
        sh.fails(6, "restore the line feeds", &format!(r"tr '\n' '{joiner}' <armor >joined; symbolon decrypt joined"));
    }
    sh.ok("symbolon datakey keygen --kem x-wing --out pq
           sed '/---/d' pq.pub | base64 -d | tail -c 1216 | basenc --base16 -w0 >hex.pub; symbolon datakey unwrap a --recipient hex.pub");
    sh.ok("symbolon audit init; truncate -s 1000M dump");
    sh.fails(6, "not a Symbolon backup file", "ulimit -d 500000; symbolon backup inspect dump");
    sh.fails(2, "not an export", "ulimit -d 500000; symbolon audit verify dump");

    if sh.run("command -v age-keygen").code != 0 {
        return skip("interop", "age identities", "age is not installed");
    }
    sh.ok("age-keygen -o age.key; symbolon datakey unwrap a --recipient $(age-keygen -y age.key) >sealed
           symbolon datakey open sealed --private-key age.key | cmp - <(symbolon datakey unwrap a)
           age -r $(symbolon age recipient k) -r $(age-keygen -y age.key) -o two.age m; symbolon age identity >plugin.key
           SYMBOLON_GENESIS=missing age -d -i plugin.key -i age.key two.age | cmp - m");
}

#[test]
fn a_replaced_file_keeps_its_owner_unless_anyone_could_have_planted_it() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create k; echo value | symbolon secret put pw; mkdir -m 1777 shared; touch sig pw shared/pw linked; chmod 664 sig pw; ln -s ../linked shared/link");
    if sh.run("chown -h 4242:4243 sig pw shared/pw linked shared/link").code != 0 {
        return skip("disk", "owners of outputs", "only root can give a file away");
    }
    sh.ok(
        "umask 077; symbolon sign k pw --out sig; for out in pw shared/pw; do symbolon secret get pw --out $out; done",
    );
    sh.fails(
        1,
        "no secret is written to it",
        "mkfifo shared/pipe; chown 4242 shared/pipe; symbolon secret get pw --out shared/pipe",
    );
    sh.ok("ln -s /dev/stdout shared/log; ln -s .. shared/up; mkdir shared/own; ln -s ../../linked shared/own/link; chown -h 4242 shared/{log,up,own}");
    for out in ["link", "log", "up/linked", "own/link"] {
        assert!(sh.fails(1, "another user's", &format!("symbolon secret get pw --out shared/{out}")).stdout.is_empty());
    }
    sh.fails(1, "another user's link", "symbolon sign k pw --out shared/link");
    sh.ok("test ! -s linked");
    let rights = |name| sh.path(name).metadata().map(|file| (file.uid(), file.gid(), file.mode() & 0o777)).unwrap();
    assert_eq!(["sig", "pw", "shared/pw"].map(rights), [(4242, 4243, 0o664), (4242, 4243, 0o600), (0, 0, 0o600)]);
}

#[test]
fn settings_of_nodes_and_agents_name_what_is_wrong_with_them() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.fails(1, "U+00A0", r"printf 'data =\302\240\x22.\x22\n' >toml; symbolond check --config toml");
    sh.fails(1, "no unit or currency sign", "echo 'usage_log_max_mib = 10M' >toml; symbolond check --config toml");
    let taken = cluster.peer_address(1).rsplit(':').next().unwrap().parse::<u16>().unwrap();
    sh.fails(1, "Address already in use", &format!("symbolond dev --dir dev --nodes 3 --base-port {}", taken - 10));

    sh.fails(2, "without a scheme or port", "symbolon-agent --init kms --host a.example:8200");
    sh.ok(
        "symbolon-agent --init kms --host a.example,b.example; openssl x509 -in kms/tls.crt -noout -ext subjectAltName",
    )
    .prints("DNS:a.example, DNS:b.example");
    let address = cluster.free_address();
    let pasted = sh
        .run(&format!(r#"symbolon-agent --aws {address} --aws-credentials "$(cat kms/aws-credentials)""#))
        .says("value hidden");
    assert!(!pasted.stderr.contains(sh.read("kms/aws-credentials").split_whitespace().last().unwrap()));

    sh.ok("printf '[new_keys]\nholders = 3\nthreshold = 5\n' >>kms/agent.toml");
    let _agent = sh.spawn(&format!("exec symbolon-agent --vault {address} --config kms/agent.toml 2>log"));
    let curl = "curl -qsS --noproxy '*' --retry 20 --retry-connrefused --retry-delay 1 --cacert kms/tls.crt -H \"X-Vault-Token: $(<kms/token)\"";
    sh.ok(&format!("{curl} http://{address}/v1/sys/health")).prints("use https://");
    sh.ok(&format!(
        "{curl} -H 'X-Long: {}' -w '%{{http_code}}' https://{address}/v1/sys/health || true",
        "a".repeat(36_000)
    ))
    .prints("431");
    sh.ok(&format!(r#"{curl} -d '{{"auto_rotate_period":"90days"}}' https://{address}/v1/transit/keys/k"#))
        .prints("not a duration");
    assert!(sh.read("log").contains("`threshold` 5 exceeds `holders` 3"));
}
