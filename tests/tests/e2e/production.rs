//! The pages on deployment and production, as written, with a home directory for each machine.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Instant;

use symbolon_tests::{Background, PATIENCE, Shell, Slot, wait_until, workspace};

use crate::guides::blocks;

const PRODUCTION: &str = "docs/production.md";

/// Stands in for systemd: it notes the request, and the test then runs the unit's commands.
const SYSTEMCTL: &str = "#!/bin/sh\necho \"$*\" >\"$HOME/systemctl\"\n";

/// A command of a page, and the machine that the comment above it names.
#[derive(Debug)]
struct Typed {
    machine: String,
    command: String,
}

fn typed(page: &str) -> Vec<Typed> {
    let mut commands = Vec::new();
    let mut machine = String::new();
    for line in blocks(Path::new(page), "bash").replace("\\\n", " ").lines() {
        if let Some(name) = line.strip_prefix("# on ") {
            machine = name.split('\'').next().unwrap().to_lowercase();
        } else if !line.is_empty() {
            assert!(!line.contains([';', '&', '`', '(']), "more than one command: {line}");
            commands.push(Typed { machine: machine.clone(), command: line.to_owned() });
        }
    }
    commands
}

fn word(text: &str, prefix: &str) -> String {
    text.split_whitespace().find(|word| word.starts_with(prefix)).unwrap_or_else(|| panic!("{text}")).to_owned()
}

struct Machines {
    services: Vec<Background>,
    sh: Shell,
    /// What differs on loopback, and later what people paste.
    replaced: Vec<(String, String)>,
    _slot: Slot,
}

impl Machines {
    fn new() -> Self {
        let sh = Shell::offline();
        let slot = Slot::take();
        fs::write(sh.path("systemctl"), SYSTEMCTL).unwrap();
        fs::set_permissions(sh.path("systemctl"), fs::Permissions::from_mode(0o755)).unwrap();
        let fixed = [
            ("sudo ", ""),
            ("--owner symbolon-agent", "--owner symbolon"),
            ("--owner symbolon-backup", "--owner symbolon"),
            ("--owner symbolon", "--owner $(id -un)"),
            ("/var/lib/", "$HOME/lib/"),
            ("/etc/", "$HOME/etc/"),
            ("/usr/local/bin/", ""),
        ];
        let mut replaced = fixed.map(|(from, to)| (from.to_owned(), to.to_owned())).to_vec();
        replaced.push(("/usr/share/doc/symbolon".to_owned(), workspace().join("deploy").display().to_string()));
        let nodes = (1..=3).flat_map(|node| [7400, 7401].map(|port| format!("node{node}.example.net:{port}")));
        let addresses = nodes.chain(["127.0.0.1:8200".to_owned()]);
        // The agent's address goes first, or it could match one that has been put in.
        replaced.extend(addresses.rev().map(|address| (address, format!("127.0.0.1:{}", slot.ports(1)))));
        Self { services: Vec::new(), sh, replaced, _slot: slot }
    }

    fn fill_in(&self, text: &str) -> String {
        self.replaced.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
    }

    fn script(&self, machine: &str, command: &str) -> String {
        let home = format!("export PATH=$PWD:$PATH HOME=$PWD/{machine} USER={machine}; unset XDG_CONFIG_HOME");
        format!("{home}; mkdir -p ~/etc/default; cd; {}", self.fill_in(command))
    }

    /// Runs the unit that was enabled last, with its environment, and restarts it.
    fn start_unit(&mut self, machine: &str) {
        let request = self.sh.read(&format!("{machine}/systemctl"));
        let unit = request.trim().strip_prefix("enable --now ").unwrap();
        let unit = fs::read_to_string(workspace().join(format!("deploy/{unit}.service"))).unwrap();
        let lines = unit.lines().filter_map(|line| match line.split_once('=')? {
            ("Environment", values) => Some(values.to_owned()),
            ("EnvironmentFile", path) => Some(format!("test ! -e {0} || . {0}", path.trim_start_matches('-'))),
            ("StateDirectory", name) => Some(format!("mkdir -p /var/lib/{name}")),
            ("WorkingDirectory", path) => Some(format!("cd {path}")),
            _ => None,
        });
        let commands =
            unit.lines().filter(|line| line.starts_with("ExecStart")).filter_map(|line| line.split_once('='));
        let commands = Vec::from_iter(commands.map(|(_, command)| command)).join(" && ");
        let prepare = Vec::from_iter(lines).join("; ");
        let script = format!("exec &>log; set -a +u; {prepare}; until {commands}; do sleep 0.3; done");
        self.services.push(self.sh.spawn(&self.script(machine, &script)));
    }

    fn learn(&mut self, placeholder: &str, text: &str) {
        self.replaced.push((placeholder.to_uppercase(), text.trim().to_owned()));
    }

    fn repeat(&self, Typed { machine, command }: &Typed) {
        let begun = Instant::now();
        wait_until(command, 2 * PATIENCE, || {
            let output = self.sh.run(&self.script(machine, command));
            assert!(output.code == 0 || begun.elapsed() < PATIENCE, "{output}");
            output.code == 0
        });
    }
}

fn deploy(machines: &mut Machines) {
    let commands = typed("docs/operating/deploy.md");
    assert!(commands.len() <= 10, "{commands:#?}");
    for typed @ Typed { machine, command } in &commands {
        if command.starts_with("symbolon doctor") {
            machines.repeat(typed);
        } else if command.contains(" join ") {
            let joined = machines.sh.ok(&machines.script(machine, &format!("{command} <<<y")));
            joined.says("administrator bob").says("(this node)");
            machines.start_unit(machine);
        } else {
            let output = machines.sh.ok(&machines.script(machine, command));
            match command.split(' ').find(|word| ["identity", "init", "genesis"].contains(word)) {
                Some("identity") => machines.learn(&format!("{machine}_KEY"), &output.text()),
                Some("init") => machines.learn(&format!("{machine}_LINE"), &word(&output.text(), "symbolon-node:")),
                _ => machines.learn("GENESIS_LINE", &word(&output.stderr, "symbolon-genesis-v1:")),
            }
        }
    }
    assert_eq!(machines.services.len(), 3);
    assert!(!machines.sh.read("node1/lib/symbolon/symbolond.toml").contains("0.0.0.0"), "it advertises loopback");
    let status = machines.sh.ok(&machines.script("alice", "symbolon status -o json")).json();
    machines.learn("CLUSTER_ID", status["cluster_id"].as_str().unwrap());
}

fn go_to_production(machines: &mut Machines) {
    let commands = typed(PRODUCTION);
    let mut counts = BTreeMap::<&str, usize>::new();
    for typed @ Typed { machine, command } in &commands {
        *counts.entry(machine).or_default() += 1;
        let run = || machines.sh.run(&machines.script(machine, command));
        if command.contains("config plan") {
            run().exits(5).prints("+ client olga").prints("+ key orders");
        } else if command.contains("doctor") {
            machines.repeat(typed);
        } else {
            let printed = run().exits(0).text();
            if command.contains("systemctl") {
                machines.start_unit(machine);
            } else if command.starts_with("cp ") {
                let edited = machines.fill_in(&machines.sh.read("alice/cluster.toml"));
                fs::write(machines.sh.path("alice/cluster.toml"), edited).unwrap();
                machines.sh.ok("cp */*.custodian alice");
            } else if let Some(key) = printed.lines().find_map(|line| line.strip_prefix("public_key = ")) {
                machines.learn(&format!("{machine}_KEY"), key.trim_matches('"'));
            }
        }
    }
    assert!(counts.iter().all(|(machine, count)| *count <= if *machine == "alice" { 5 } else { 3 }), "{counts:?}");
}

#[test]
fn three_empty_hosts_reach_production_as_the_pages_say() {
    assert!(fs::read_to_string(workspace().join(PRODUCTION)).unwrap().split_whitespace().count() < 1_500);
    let mut machines = Machines::new();
    deploy(&mut machines);
    machines.sh.run(&machines.script("alice", "symbolon doctor --production")).exits(4).prints("no custodians");
    go_to_production(&mut machines);
    let examined = machines.sh.ok(&machines.script("alice", "symbolon doctor --production"));
    examined.prints("not counting production steps").prints("still recommended: sealing");

    machines.sh.ok(&machines.script("bob", "symbolon config plan ../alice/cluster.toml"));
    machines.sh.ok(&machines.script("olga", "symbolon member list"));
    let through_agent = r#"call() {
          curl -qfsS --noproxy '*' --cacert /etc/symbolon-agent/tls.crt -H "X-Vault-Token: $(</etc/symbolon-agent/token)" \
            -d @- https://127.0.0.1:8200/v1/transit/$1/orders
        }
        echo '{"plaintext":"c2hvcA=="}' | call encrypt | grep -o '"ciphertext":"[^"]*"' | sed 's/.*/{&}/' | call decrypt | grep c2hvcA=="#;
    machines.repeat(&Typed { machine: "shop".to_owned(), command: through_agent.to_owned() });
}
