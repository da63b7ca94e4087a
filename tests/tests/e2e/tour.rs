//! `docs/tour.md` and the README's transcript: every command is run, and prints what the page shows.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use symbolon_tests::{PATIENCE, Slot, binary, lock, wait_until, workspace};

/// Stands behind the output of each command.
const END: &str = "=== end";

struct Step {
    command: String,
    said: Vec<String>,
}

/// What is typed, and what comes of it, in the blocks of a page.
fn steps(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for block in page.split("```console\n").skip(1) {
        for line in block.split("```").next().unwrap().lines() {
            match (line.strip_prefix("$ "), steps.last_mut()) {
                (Some(command), _) => steps.push(Step { command: command.to_owned(), said: Vec::new() }),
                (None, Some(step)) => step.said.push(line.to_owned()),
                (None, None) => panic!("output before the first command: {line}"),
            }
        }
    }
    steps
}

/// A line without what differs from session to session: numbers, keys, signatures, and which nodes are named.
fn shape(line: &str) -> String {
    let mut words: Vec<String> = Vec::new();
    for word in line.split_whitespace() {
        let core = word.trim_matches(|c: char| !c.is_ascii_alphanumeric());
        let is_node = core.strip_prefix("node").is_some_and(|number| number.parse::<u8>().is_ok());
        let is_long = word.len() >= 30;
        let shape = match word {
            _ if is_node => "NODE".to_owned(),
            _ if is_long => "LONG".to_owned(),
            // Right after the start some have not heard of their leader yet.
            "leader" | "follower" | "waiting" => "ROLE".to_owned(),
            _ => word.replace(|c: char| c.is_ascii_digit(), "0").replace("00", "0").replace("00", "0"),
        };
        // However many nodes are named in a row.
        if shape != "NODE" || words.last() != Some(&shape) {
            words.push(shape);
        }
    }
    // On a busy machine a signature may take a second attempt.
    words.join(" ").replace(" attempt 0; request", " request")
}

/// Compares what was said with what the page says; `...` stands for the rest.
fn compare(step: &Step, said: &[String]) {
    let shapes = |lines: &[String]| lines.iter().map(|line| shape(line)).collect::<Vec<_>>();
    let expected = shapes(&step.said);
    let mut got = shapes(said);
    // What takes longer than a moment shows its progress.
    got.retain(|line| !line.contains(", attempt "));
    // A busy machine looks like a slow network.
    got.retain(|line| {
        !["warning: round trips take", "warning: a majority answers in"].iter().any(|slow| line.starts_with(slow))
    });
    // Standard output and standard error have no order between them.
    let (mut expected, mut got) = match expected.iter().position(|line| line == "...") {
        Some(cut) => (expected[..cut].to_vec(), got[..cut.min(got.len())].to_vec()),
        None => (expected, got),
    };
    expected.sort();
    got.sort();
    assert!(expected == got, "$ {}\n{}\n\nbut the page says\n{}", step.command, said.join("\n"), step.said.join("\n"));
}

/// A shell like that of the reader. What it started ends with it.
struct Shell {
    bash: Child,
    said: BufReader<ChildStdout>,
    directory: PathBuf,
}

impl Shell {
    fn new(directory: &Path) -> Self {
        let mut command = Command::new("bash");
        command.args(["--noprofile", "--norc"]).current_dir(directory).process_group(0).env("HOME", directory);
        for name in ["SYMBOLON_GENESIS", "SYMBOLON_IDENTITY", "SYMBOLON_ENDPOINTS", "XDG_CONFIG_HOME", "XDG_STATE_HOME"]
        {
            command.env_remove(name);
        }
        let mut bash = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("bash");
        let said = BufReader::new(bash.stdout.take().unwrap());
        let mut shell = Self { bash, said, directory: directory.to_owned() };
        shell.run("exec 2>&1");
        shell
    }

    fn run(&mut self, command: &str) -> Vec<String> {
        // Commands that run on must not hold the reader of this one.
        writeln!(self.bash.stdin.as_mut().unwrap(), "{command}\nprintf '\\n{END}\\n'").unwrap();
        let mut lines: Vec<String> = Vec::new();
        for line in self.said.by_ref().lines() {
            let line = line.unwrap();
            if line == END {
                break;
            }
            lines.push(line);
        }
        // The empty line in front of the mark, and that between outputs of which one had no end of line.
        while lines.last().is_some_and(String::is_empty) {
            lines.pop();
        }
        lines
    }

    /// What the first terminal is for.
    fn run_beside(&mut self, command: &str) -> Vec<String> {
        let log = self.directory.join("first-terminal");
        File::create(&log).unwrap();
        self.run(&format!("{command} >first-terminal 2>&1 &"));
        let read = || fs::read_to_string(&log).unwrap();
        let began = std::time::Instant::now();
        wait_until("the cluster to be ready", 2 * PATIENCE, || {
            assert!(began.elapsed() < PATIENCE, "the cluster is not ready:\n{}", read());
            read().lines().any(|line| line == "ready")
        });
        read().lines().map(str::to_owned).collect()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let group = Pid::from_raw(i32::try_from(self.bash.id()).unwrap());
        let _ = killpg(group, Signal::SIGKILL);
        let _ = self.bash.wait();
    }
}

fn steps_of(page: &str) -> Vec<Step> {
    steps(&fs::read_to_string(workspace().join(page)).unwrap())
}

#[test]
fn the_tour_holds_from_its_first_to_its_last_command() {
    let steps = steps_of("docs/tour.md");
    assert!(steps.len() > 20, "{} commands", steps.len());
    follow(&steps);
}

#[test]
fn the_readme_shows_real_output() {
    // The tour's first steps start the cluster, and end with a wait for all nodes.
    let mut steps = steps_of("docs/tour.md");
    steps.truncate(1 + steps.iter().position(|step| step.command == "symbolon status").unwrap());
    steps.push(Step { command: "echo hello >message".to_owned(), said: Vec::new() });
    let readme = steps_of("README.md");
    assert!(readme.iter().any(|step| step.command.starts_with("kill")));
    steps.extend(readme);
    follow(&steps);
}

fn follow(steps: &[Step]) {
    let _ports = lock("default-ports");
    // The nodes of the previous test were killed, but may not have ended yet.
    wait_until("the tour's ports to be free", PATIENCE, || {
        (25_000..25_100).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok())
    });
    let _slot = Slot::take();
    let directory = tempfile::TempDir::with_prefix("symbolon-tour-").unwrap();
    let target = directory.path().join("target");
    fs::create_dir(&target).unwrap();
    std::os::unix::fs::symlink(binary("symbolon").parent().unwrap(), target.join("debug")).unwrap();

    let mut shell = Shell::new(directory.path());
    for step in steps {
        if step.command == "symbolon status" {
            // Right after the start a node has not heard from all others.
            wait_until("all to have said how they are", PATIENCE, || {
                !shell.run("symbolon status").join("").contains("unknown")
            });
        }
        let said = if step.command.starts_with("symbolond dev") {
            shell.run_beside(&step.command)
        } else {
            shell.run(&step.command)
        };
        compare(step, &said);
        if step.command.starts_with("for k in") {
            // "A moment later" all are there.
            wait_until("the nodes to be back", PATIENCE, || {
                shell.run("symbolon status -o json").join("").matches("\"reachable\":true").count() == 5
            });
        }
    }
}
