//! docker-compose.yml on a real engine: five nodes and the agent in containers, one node cut off from the others.
//!
//! The engine counts as there when `docker info` succeeds. Without it the test says loudly that it is skipped, or fails when
//! `SYMBOLON_REQUIRE` names docker. The image is made here, on nothing, from the programs that are built: no registry is asked.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use symbolon_tests::{Cli, Output, Shell, Slot, assert_signs, programs, run, say, skip, wait_until, workspace};
use tempfile::TempDir;

const NODES: usize = 5;
/// Building the image sends some tens of megabytes to the engine and packs them.
const BUILD: Duration = Duration::from_secs(300);
/// Starting or removing everything.
const COMPOSE: Duration = Duration::from_secs(180);
const COMMAND: Duration = Duration::from_secs(60);
/// Until five nodes in containers are healthy.
const HEALTHY: Duration = Duration::from_secs(120);

fn docker(arguments: &[&str]) -> Output {
    run(Command::new("docker").args(arguments), b"", COMMAND)
}

/// The command for Compose v2, else for v1.
fn compose_command() -> Option<Vec<&'static str>> {
    [vec!["docker", "compose"], vec!["docker-compose"]].into_iter().find(|words| {
        let version = Command::new(words[0]).args(&words[1..]).arg("version").output();
        version.is_ok_and(|output| output.status.success())
    })
}

/// One run of docker-compose.yml; everything that it made is gone when it is dropped.
struct Compose {
    words: Vec<&'static str>,
    project: String,
    image: String,
    environment: BTreeMap<String, String>,
    endpoints: Vec<String>,
    directory: TempDir,
    _slot: Slot,
}

impl Compose {
    fn new(words: Vec<&'static str>) -> Self {
        let slot = Slot::take();
        let project = format!("symbolon-e2e-{}", std::process::id());
        let image = format!("{project}:local");
        let ports: Vec<u16> = (0..NODES).map(|_| slot.ports(1)).collect();
        let mut environment: BTreeMap<String, String> = ports
            .iter()
            .enumerate()
            .map(|(at, port)| (format!("SYMBOLON_PORT_{}", at + 1), port.to_string()))
            .collect();
        for api in ["VAULT", "AWS", "GCP"] {
            environment.insert(format!("SYMBOLON_PORT_{api}"), slot.ports(1).to_string());
        }
        environment.insert("SYMBOLON_IMAGE".to_owned(), image.clone());
        environment.insert("DOCKER_BUILDKIT".to_owned(), "0".to_owned());
        environment.insert("COMPOSE_PROJECT_NAME".to_owned(), project.clone());
        let endpoints = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let directory = TempDir::with_prefix("symbolon-docker-").unwrap();
        Self { words, project, image, environment, endpoints, directory, _slot: slot }
    }

    fn build_image(&self) {
        let context = self.directory.path().join("image");
        let script = workspace().join("scripts/image-context.sh");
        run(Command::new(script).arg(&context).arg(programs()), b"", BUILD).exits(0);
        let mut command = Command::new("docker");
        command.env("DOCKER_BUILDKIT", "0").args(["build", "-q", "-t", &self.image, "-f"]);
        command.arg(context.join("Dockerfile.prebuilt")).arg(&context);
        run(&mut command, b"", BUILD).exits(0);
    }

    fn compose(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(self.words[0]);
        command.args(&self.words[1..]).arg("-f").arg(workspace().join("docker-compose.yml"));
        command.args(arguments).envs(&self.environment).current_dir(workspace());
        run(&mut command, b"", COMPOSE)
    }
    fn container(&self, service: &str) -> String {
        let id = self.compose(&["ps", "-q", service]).exits(0).text();
        assert!(!id.is_empty(), "no container of {service}");
        id
    }
    /// Polls the engine itself, since each call of Compose v1 starts a Python interpreter.
    fn wait_until_healthy(&self) {
        let ids: Vec<String> = (1..=NODES).map(|node| self.container(&format!("node{node}"))).collect();
        let mut inspect = vec!["inspect", "-f", "{{.State.Health.Status}}"];
        inspect.extend(ids.iter().map(String::as_str));
        wait_until("five healthy containers", HEALTHY, || docker(&inspect).text().lines().eq(["healthy"; NODES]));
    }
    fn network(&self, name: &str) -> String {
        format!("{}_{name}", self.project)
    }

    /// The administrator's files, copied out of their volume by a container that never runs; `symbolon` on the host with them.
    fn cli(&self) -> Cli {
        let volume = format!("{}_admin:/data:ro", self.project);
        let id = docker(&["create", "-v", &volume, &self.image]).exits(0).text();
        let home = self.directory.path().join("home");
        fs::create_dir(&home).unwrap();
        let target = home.join("admin");
        docker(&["cp", &format!("{id}:/data/admin"), target.to_str().unwrap()]).exits(0);
        docker(&["rm", "-f", &id]).exits(0);
        let identity = target.join("identity");
        fs::set_permissions(&identity, fs::Permissions::from_mode(0o600)).unwrap();
        let text = |path: &Path| path.to_str().unwrap().to_owned();
        let environment = BTreeMap::from([
            ("SYMBOLON_GENESIS".to_owned(), text(&target.join("genesis"))),
            ("SYMBOLON_IDENTITY".to_owned(), text(&identity)),
            ("SYMBOLON_ENDPOINTS".to_owned(), self.endpoints.join(",")),
        ]);
        Cli::new(&environment, &home)
    }
}

impl Drop for Compose {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = self.compose(&["logs", "--no-color", "--tail=30"]);
            say(&format!("{}{}", logs.text(), logs.stderr));
        }
        let down = self.compose(&["down", "--volumes", "--remove-orphans", "--timeout", "5"]);
        let image = docker(&["rmi", "-f", &self.image]);
        if down.code != 0 || image.code != 0 {
            say(&format!("left behind by the docker test:\n{down}\n{image}"));
        }
    }
}

#[test]
fn five_containers_sign_and_one_is_cut_off() {
    let engine = Command::new("docker").arg("info").output().is_ok_and(|output| output.status.success());
    let (true, Some(words)) = (engine, compose_command()) else {
        let what = if engine {
            "neither `docker compose` nor `docker-compose`"
        } else {
            "no container engine (`docker info` fails)"
        };
        return skip("docker", "the docker-compose test", &format!("there is {what}"));
    };

    let mut compose = Compose::new(words);
    for flag in ["--strict", ""] {
        compose.environment.insert("SYMBOLON_STRICT_FLAG".to_owned(), flag.to_owned());
        assert_eq!(compose.compose(&["config"]).exits(0).text().contains("--strict"), !flag.is_empty());
    }
    compose.build_image();
    compose.compose(&["up", "-d", "--no-build"]).exits(0);
    compose.wait_until_healthy();
    containers_are_confined(&compose);

    // From a container on the network of the clients, and from the host.
    let status: Value = compose.compose(&["run", "--rm", "-T", "client", "status", "-o", "json"]).exits(0).json();
    assert_eq!(status["nodes"].as_array().unwrap().len(), NODES, "{status}");
    let cli = compose.cli();
    wait_until("every node to reach every other", HEALTHY, || {
        let output = cli.call(&["status", "-o", "json"]);
        output.code == 0 && output.json()["nodes"].as_array().unwrap().iter().all(|node| node["reachable"] == true)
    });
    let public = cli.create_key("release", &["--threshold", "3"]);
    assert_signs(&cli, "release", &public, b"from the host");
    let sh = Shell::new(&cli);
    wait_until("the recommended settings", HEALTHY, || {
        !sh.ok("symbolon cluster settings").text().contains("recommended: on")
    });
    custodians_are_appointed_through_a_file(&compose, &sh);
    agent_encrypts_and_decrypts(&compose);
    sh.ok(&format!(
        "docker cp {}:/backup copy; symbolon backup verify copy --key custodians/alice.key",
        compose.container("backup")
    ))
    .prints("key versions: 1");

    // Cut off from its peers, still there for clients: it can sign nothing, the others go on.
    let peers = compose.network("peers");
    let cut = compose.container("node3");
    docker(&["network", "disconnect", &peers, &cut]).exits(0);
    let others: Vec<String> = [0, 1, 3, 4].map(|at| compose.endpoints[at].clone()).to_vec();
    let others = cli.endpoints(&others);
    let lonely = cli.endpoints(&compose.endpoints[2..3]);
    wait_until("the other four to sign", HEALTHY, || others.sign("release", b"x").code == 0);
    for number in 0..5 {
        let answer = assert_signs(&others, "release", &public, format!("cut off, {number}").as_bytes());
        assert!(!answer["holders"].as_array().unwrap().iter().any(|holder| *holder == *"node3"), "{answer}");
    }
    wait_until("the cut-off node to say that it cannot sign", HEALTHY, || lonely.sign("release", b"x").code == 4);
    // Asked in any order, clients get their signatures.
    assert_signs(
        &cli.endpoints(&[&compose.endpoints[2..], &compose.endpoints[..2]].concat()),
        "release",
        &public,
        b"elsewhere",
    );

    // Back again, it takes part.
    docker(&["network", "connect", "--alias", "peer3", &peers, &cut]).exits(0);
    wait_until("the node that was cut off to sign again", HEALTHY, || lonely.sign("release", b"x").code == 0);
    assert_signs(&lonely, "release", &public, b"all together again");
}

/// Runs that block of docs/operating/containers.md, without its last line.
fn custodians_are_appointed_through_a_file(compose: &Compose, sh: &Shell) {
    let guide = fs::read_to_string(workspace().join("docs/operating/containers.md")).unwrap();
    let block = guide.split("```bash\n").find(|block| block.contains("config apply")).unwrap();
    let command = format!("{} -f {}", compose.words.join(" "), workspace().join("docker-compose.yml").display());
    let script = block.split("docker cp").next().unwrap().replace("docker-compose", &command);
    let mut bash = Command::new("bash");
    bash.args(["-ec", &script]).envs(&compose.environment).current_dir(sh.path("."));
    bash.env("SYMBOLON_CONFIG_DIR", sh.path("config"));
    run(&mut bash, b"", COMPOSE).exits(0).prints("+ custodians");
}

/// The first call of docs/operating/containers.md.
fn agent_encrypts_and_decrypts(compose: &Compose) {
    let agent = compose.container("agent");
    let directory = compose.directory.path();
    for file in ["token", "tls.crt"] {
        docker(&["cp", &format!("{agent}:/agent/{file}"), directory.to_str().unwrap()]).exits(0);
    }
    let header = format!("X-Vault-Token: {}", fs::read_to_string(directory.join("token")).unwrap());
    let port = &compose.environment["SYMBOLON_PORT_VAULT"];
    let transit = |path: &str, body: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-qsS", "--fail-with-body", "--noproxy", "*", "--cacert", "tls.crt", "-H", "@-", "-d", body]);
        curl.arg(format!("https://127.0.0.1:{port}/v1/transit/{path}")).current_dir(directory);
        run(&mut curl, header.as_bytes(), COMMAND)
    };
    wait_until("the agent to reach the cluster", HEALTHY, || transit("keys/orders", "{}").code == 0);
    let sealed = transit("encrypt/orders", r#"{"plaintext": "aGVsbG8="}"#).exits(0).prints("vault:v1:").json();
    let opened = transit("decrypt/orders", &sealed["data"].to_string()).exits(0).json();
    assert_eq!(opened["data"]["plaintext"], "aGVsbG8=");
}

/// What docker-compose.yml promises about every node, the agent and the backup service.
fn containers_are_confined(compose: &Compose) {
    for service in (1..=NODES).map(|node| format!("node{node}")).chain(["agent", "backup"].map(str::to_owned)) {
        let inspected = docker(&["inspect", &compose.container(&service)]).exits(0).json();
        let config = &inspected[0]["Config"];
        let host = &inspected[0]["HostConfig"];
        assert_eq!(config["User"], "10001:10001", "{service}");
        assert_eq!(host["ReadonlyRootfs"], true, "{service}");
        assert_eq!(host["CapDrop"], serde_json::json!(["ALL"]), "{service}");
        assert!(host["SecurityOpt"].to_string().contains("no-new-privileges"), "{service}");
        let ports = host["PortBindings"].as_object().cloned().unwrap_or_default();
        assert!(ports.values().all(|bound| bound[0]["HostIp"] == "127.0.0.1"), "{service}: {ports:?}");
        let mounts = inspected[0]["Mounts"].as_array().unwrap();
        let mut volumes: Vec<&str> = mounts.iter().map(|mount| mount["Name"].as_str().unwrap()).collect();
        volumes.sort_unstable();
        let own = if service.starts_with("node") { vec![service.as_str()] } else { vec!["admin", &service] };
        let own: Vec<String> = own.iter().map(|volume| format!("{}_{volume}", compose.project)).collect();
        assert_eq!(volumes, own, "{service} sees the data of others");
    }
}
