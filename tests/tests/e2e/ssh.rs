//! Unmodified OpenSSH and git against `symbolon-agent` and `symbolon ssh-cert`.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;

use symbolon_tests::{Background, Cli, Cluster, PATIENCE, Shell, skip, wait_until};

const SSHD: &str = "/usr/sbin/sshd";

fn shell(cli: &Cli) -> Shell {
    Shell::new(&cli.with("SSH_AUTH_SOCK", "agent.sock"))
}

fn start_agent(sh: &Shell, arguments: &str) -> Background {
    let agent = sh.spawn(&format!("exec symbolon-agent --ssh agent.sock {arguments} 2>agent.log"));
    wait_until("the agent to listen", PATIENCE, || UnixStream::connect(sh.path("agent.sock")).is_ok());
    agent
}

/// Sets up a real sshd that `ssh -F config server` starts over a pipe, so that it listens on no port.
fn with_sshd(sh: &Shell) -> bool {
    if !Path::new(SSHD).exists() {
        skip("interop", "SSH logins", "openssh-server is not installed");
        return false;
    }
    sh.ok(&format!(
        r#"((EUID != 0)) || mkdir -p /run/sshd
           ssh-keygen -q -t ed25519 -N '' -f host; echo "server $(cat host.pub)" >known_hosts
           printf '%s\n' "HostKey $PWD/host" "AuthorizedKeysFile $PWD/authorized" "TrustedUserCAKeys $PWD/ca.pub" \
             'StrictModes no' 'AuthenticationMethods publickey' >sshd_config
           printf '%s\n' "ProxyCommand {SSHD} -i -f $PWD/sshd_config" "UserKnownHostsFile $PWD/known_hosts" \
             'BatchMode yes' 'IdentityFile none' >config"#
    ));
    true
}

#[test]
fn logins_and_commits_survive_a_rotation_and_a_dead_node() {
    let mut cluster = Cluster::start(3);
    let sh = shell(cluster.cli());
    if !with_sshd(&sh) {
        return;
    }
    sh.ok("symbolon key create login --payload ssh-userauth --user $(id -un)
           symbolon key create commits --payload sshsig --namespace git --namespace file
           symbolon key create ca --payload ssh-certificate --certificate user --principal '*' --option '*' --max-validity 1h
           symbolon key export-public ca --format ssh >ca.pub
           ssh-keygen -q -t ecdsa -N '' -f user; git init -q
           git config user.name dev; git config user.email dev@example.org; git config gpg.format ssh
           git config user.signingKey $PWD/commits.pub; git config gpg.ssh.allowedSignersFile $PWD/signers");
    let _agent = start_agent(&sh, "");
    let everything = r#"symbolon key export-public login --format ssh >authorized
        symbolon key export-public commits --format ssh >commits.pub; echo "dev@example.org $(cat commits.pub)" >signers
        ssh -F config server true
        git commit -q -S --allow-empty -m signed; git verify-commit HEAD
        ssh-keygen -Y sign -n file -f commits.pub <config >sig; symbolon verify commits config sig
        ssh-keygen -Us ca.pub -I id -n $(id -un) -V +1h user.pub; ssh -F config -o IdentityAgent=none -i user server true"#;
    sh.ok(everything);

    sh.ok("symbolon key rotate login; symbolon key rotate commits");
    sh.fails(255, "Permission denied", "ssh -F config server true");
    sh.ok(everything);
    cluster.kill(cluster.leader());
    sh.ok(everything);

    sh.fails(255, "agent refused", "ssh-keygen -Y sign -n email -f commits.pub <config");
    assert!(sh.read("agent.log").contains(r#"the namespace "email" is not allowed"#), "{}", sh.read("agent.log"));
}

#[test]
fn an_imported_rsa_key_logs_in_and_issues_certificates_but_never_with_sha1() {
    let cluster = Cluster::start(3);
    let sh = shell(cluster.cli());
    if !with_sshd(&sh) {
        return;
    }
    sh.ok(r#"symbolon cluster settings --enable key-import; user=$(id -un)
        for key in id ca; do ssh-keygen -q -t rsa -b 2048 -N '' -f $key; done; cp id.pub authorized
        symbolon key import id id --payload ssh-userauth --user "$user"
        symbolon key import ca ca --payload ssh-certificate --certificate user --principal "$user" --option 'permit-*' --max-validity 1h
        rm id ca; echo 'PubkeyAcceptedAlgorithms +ssh-rsa' >>sshd_config
        ssh-keygen -q -t ed25519 -N '' -f person; symbolon ssh-cert issue ca person.pub --principal "$user" --out person-cert.pub
        ssh -F config -i person server true"#);
    let _agent = start_agent(&sh, "--key id");
    let login = |algorithm: &str| format!("ssh -F config -o PubkeyAcceptedAlgorithms={algorithm} server true");
    sh.ok(&[login("rsa-sha2-512"), login("rsa-sha2-256")].join("\n"));
    sh.fails(255, "agent refused", &login("ssh-rsa"));
    assert!(sh.read("agent.log").contains("SHA-1"));
}

#[test]
fn only_keys_that_the_identity_may_sign_with_are_offered() {
    let cluster = Cluster::start(3);
    let sh = shell(cluster.cli());
    sh.ok("symbolon audit init; for key in ci-a ci-b ci-paused other; do symbolon key create $key; done
           symbolon key create ci-log --payload checkpoint --origin x; symbolon key suspend ci-paused
           if [[ $STRICT ]]; then symbolon identity new --file ci; else ssh-keygen -q -t ed25519 -N '' -f ci; fi
           symbolon client add ci --public-key ci.pub --role signer --key 'ci-*'
           symbolon client add ci --public-key ci.pub --role auditor --key '*'");
    for (arguments, expected) in [
        ("", "ci-a/1 ci-b/1 other/1"),
        ("--identity ci", "ci-a/1 ci-b/1"),
        ("--identity ci --key ci-b,other --key ci-paused", "ci-b/1"),
    ] {
        // Each agent is killed, so the next one finds a stale socket.
        let _agent = start_agent(&sh, arguments);
        assert_eq!(sh.ok("ssh-add -L | cut -d' ' -f3 | xargs").text(), expected);
    }
    assert!(sh.read("agent.log").contains("`ci-paused` is not offered: it is suspended"));

    let _agent = start_agent(&sh, "--identity ci --key ci-b");
    sh.ok("for key in ci-a ci-b; do symbolon key export-public $key --format ssh >$key.pub; done; ssh-add -T ci-b.pub");
    sh.fails(1, "agent refused", "ssh-add -T ci-a.pub");
    sh.fails(1, "agent refused", "symbolon client remove ci; ssh-add -T ci-b.pub");
}

#[test]
fn the_socket_is_private_and_bad_messages_harm_nothing() {
    let cluster = Cluster::start(3);
    let sh = shell(cluster.cli());
    sh.ok("symbolon key create k; ssh-keygen -q -t ed25519 -N '' -f local");
    let agent = start_agent(&sh, "");
    assert_eq!(sh.ok("stat -c %a agent.sock").text(), "600");
    sh.fails(1, "another program is listening", "symbolon-agent --ssh agent.sock");
    sh.fails(1, "not a socket", "symbolon-agent --ssh local");
    sh.fails(1, "agent refused", "ssh-add local");

    let mut stream = UnixStream::connect(sh.path("agent.sock")).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let empty = [0, 0, 0, 0];
    let unknown = [0, 0, 0, 1, 99];
    let cut = [0, 0, 0, 2, 13, 0];
    let oversized = [0xff; 4];
    stream.write_all(&[&empty[..], &unknown, &cut, &oversized].concat()).unwrap();
    let mut replies = Vec::new();
    stream.read_to_end(&mut replies).unwrap();
    assert_eq!(replies, [0, 0, 0, 1, 5].repeat(3));

    sh.ok(&format!("ssh-add -L; kill {}", agent.pid()));
    wait_until("the socket to be removed", PATIENCE, || !sh.path("agent.sock").exists());
}

#[test]
fn sshd_accepts_issued_certificates_and_enforces_their_options() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    if !with_sshd(&sh) {
        return;
    }
    sh.ok(r#"symbolon key create ca --payload ssh-certificate --certificate user --principal $(id -un) \
               --option permit-pty --option force-command --max-validity 1h
             symbolon key create hosts; symbolon key export-public ca --format ssh >ca.pub
             symbolon ssh-cert issue hosts host.pub --host --principal 'other, server' --out host-cert.pub
             echo "HostCertificate $PWD/host-cert.pub" >>sshd_config
             echo "@cert-authority * $(symbolon key export-public hosts --format ssh)" >known_hosts"#);
    for kind in ["ed25519", "ecdsa", "rsa"] {
        let login = sh.ok(&format!(
            "ssh-keygen -q -t {kind} -N '' -f {kind}
             symbolon ssh-cert issue ca {kind}.pub --principal $(id -un) --option 'force-command=echo forced' >{kind}-cert.pub
             ssh -F config -i {kind} server echo free"
        ));
        assert!(login.text().ends_with("forced"), "{login}");
    }
    let shown = sh.ok("ssh-keygen -L -f rsa-cert.pub").text();
    assert!(shown.contains("permit-pty") && !shown.contains("forwarding"), "{shown}");
    let issue = "symbolon ssh-cert issue ca --principal $(id -un)";
    sh.fails(3, "principal", &format!("{issue},other rsa.pub"));
    sh.fails(3, "allowed: 3600 s", &format!("{issue} rsa.pub --valid-for 1d"));
    sh.fails(2, "the options are", &format!("{issue} rsa.pub --option force-comand=x"));
    sh.fails(2, "networks such as", &format!("{issue} rsa.pub --option source-address=192.0.2.0/33"));
    sh.fails(2, "critical options", &format!("{issue} rsa.pub --host --option verify-required"));
    sh.fails(2, "private key", &format!("{issue} rsa"));
    sh.fails(2, "also an input", &format!("{issue} rsa.pub --out rsa.pub"));
}
