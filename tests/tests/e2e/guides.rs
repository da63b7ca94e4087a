//! The manual as written: the `sh` blocks of each page run in order against a fresh cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use symbolon_protocol::identity::{Domain, Identity};
use symbolon_protocol::request::RequestBody;
use symbolon_protocol::wire::decode;
use symbolon_tests::{Cluster, Shell, eventually, workspace};

fn pages(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(workspace().join(directory)).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

fn guides() -> Vec<PathBuf> {
    ["", "docs", "docs/operating", "docs/reference"].iter().flat_map(|directory| pages(Path::new(directory))).collect()
}

/// The fenced blocks of one language, as one text.
pub(crate) fn blocks(page: &Path, language: &str) -> String {
    let text = fs::read_to_string(workspace().join(page)).unwrap();
    text.split(&format!("```{language}\n")).skip(1).map(|rest| rest.split("```").next().unwrap()).collect()
}

fn run_page(page: &Path) {
    let script = blocks(page, "sh");
    assert!(!script.is_empty(), "{} has no `sh` block", page.display());
    // Five nodes cost more than twice as much as three, so only `make long` runs every page on them.
    let is_long_run = std::env::var_os("SYMBOLON_SCALE").is_some();
    let needs_five = ["node4", "node5", "--threshold 4", "--threshold 5"].iter().any(|word| script.contains(word));
    let cluster = Cluster::start(if is_long_run || needs_five { 5 } else { 3 });
    let sh = Shell::new(cluster.cli());
    std::os::unix::fs::symlink(workspace().join("docs"), sh.path("docs")).unwrap();
    if page.ends_with("docs/releasing.md") {
        sh.ok("mkdir -p target/packages && cd target/packages && echo 1 >symbolon.deb && sha256sum *.deb >SHA256SUMS");
    }
    let mut running = sh.spawn(&format!("exec &>.transcript; set -x\n{script}"));
    let succeeded = eventually(&page.to_string_lossy(), Duration::from_secs(180), || running.succeeded());
    assert!(succeeded, "{}:\n{}", page.display(), sh.read(".transcript"));
}

/// Gives each page a test of its own, so that they run side by side.
macro_rules! page_tests {
    ($($name:ident: $page:literal,)*) => {
        const LISTED_PAGES: &[&str] = &[$($page),*];

        mod page {
            $(#[test]
            fn $name() {
                super::run_page($page.as_ref());
            })*
        }
    };
}

page_tests! {
    readme: "README.md",
    who_may_do_what: "docs/who-may-do-what.md",
    connecting: "docs/connecting.md",
    derivation: "docs/derivation.md",
    encryption: "docs/encryption.md",
    engines: "docs/engines.md",
    import: "docs/import.md",
    logins: "docs/logins.md",
    ml_dsa: "docs/ml-dsa.md",
    payloads: "docs/payloads.md",
    post_quantum: "docs/post-quantum.md",
    seats: "docs/seats.md",
    releasing: "docs/releasing.md",
    secrets: "docs/secrets.md",
    ssh: "docs/ssh.md",
    suites: "docs/suites.md",
    tenants: "docs/tenants.md",
    tls: "docs/tls.md",
    tokens: "docs/tokens.md",
    x509: "docs/x509.md",
    anomalies: "docs/operating/anomalies.md",
    approvals: "docs/operating/approvals.md",
    audit: "docs/operating/audit.md",
    backup: "docs/operating/backup.md",
    backup_service: "docs/operating/backup-service.md",
    ceremonies: "docs/operating/ceremonies.md",
    config: "docs/operating/config.md",
    console: "docs/operating/console.md",
    deploy: "docs/operating/deploy.md",
    events: "docs/operating/events.md",
    keys: "docs/operating/keys.md",
    membership: "docs/operating/membership.md",
    monitoring: "docs/operating/monitoring.md",
    policies: "docs/operating/policies.md",
    reports: "docs/operating/reports.md",
    settings: "docs/reference/settings.md",
    troubleshooting: "docs/operating/troubleshooting.md",
    upgrade: "docs/operating/upgrade.md",
}

#[test]
fn the_sh_blocks_of_every_other_page_run() {
    let is_listed = |page: &Path| LISTED_PAGES.iter().any(|listed| workspace().join(listed) == page);
    for page in guides().iter().filter(|page| !is_listed(page) && !blocks(page, "sh").is_empty()) {
        run_page(page);
    }
}

/// `bash` blocks need other hosts, root or a failure, so only their commands and flags are checked.
#[test]
fn every_other_command_exists_with_its_flags() {
    let known = fs::read_to_string(workspace().join("tests/fixtures/released/commands.txt")).unwrap();
    let exists = |line: &str| known.lines().any(|known| known == line);
    for page in guides() {
        for line in blocks(&page, "bash").replace("\\\n", " ").lines() {
            let words: Vec<&str> = line.split(['#', '|', ';', '&']).next().unwrap().split_whitespace().collect();
            let words =
                words.strip_prefix(&["sudo", "-u", "symbolon"]).or(words.strip_prefix(&["sudo"])).unwrap_or(&words);
            let Some(program) = words.first().filter(|word| exists(word)) else { continue };
            let extend = |command: String, word: &&str| {
                Some(format!("{command} {word}")).filter(|longer| exists(longer)).unwrap_or(command)
            };
            let command = words.iter().filter(|word| !word.starts_with('-')).fold((*program).to_owned(), extend);
            assert!(command != *program || words[1].starts_with('-'), "{}: {line}", page.display());
            for flag in words.iter().filter(|word| word.starts_with("--")) {
                assert!(
                    exists(&format!("{command} {flag}")) || exists(&format!("{program} {flag}")),
                    "{}: {line}",
                    page.display()
                );
            }
        }
    }
}

#[test]
fn the_request_vectors_of_the_wire_specification_decode_and_verify() {
    let page = fs::read_to_string(workspace().join("docs/spec/wire.md")).unwrap();
    let digits: String = page.split_whitespace().collect();
    let vectors: Vec<&str> = page.split("```\n").filter(|block| block.starts_with("01 0707")).collect();
    assert!(vectors.len() >= 3);
    for vector in vectors {
        // Comments follow two spaces.
        let lines =
            vector.lines().take_while(|line| !line.is_empty()).map(|line| line.trim().split("  ").next().unwrap());
        let body = hex::decode(lines.collect::<String>().replace(' ', "")).unwrap();
        let cluster = decode::<RequestBody>(&body).unwrap().cluster;
        let signature = Identity::from_seed(&[3; 32]).sign(Domain::Request, &cluster, &body);
        assert!(digits.contains(&hex::encode(signature.as_bytes())), "{vector}");
    }
}
