//! `symbolond dev`: several nodes on one machine, as child processes.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tokio::signal::unix::{SignalKind, signal};

use crate::config::Config;
use crate::serve::health;

/// Runs all nodes under a directory as child processes until a signal comes. Restarts nothing.
///
/// # Errors
/// When a node cannot be started or is not well within half a minute.
pub fn dev_run(directory: &Path, nodes: u16, ready: impl Fn()) -> Result<(), String> {
    let program = std::env::current_exe().map_err(|e| e.to_string())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|e| e.to_string())?;
    runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate()).map_err(|e| e.to_string())?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(|e| e.to_string())?;
        // The nodes only reload when their terminal closes, so they have to be stopped then.
        let hangup = (!is_under_nohup()).then(|| signal(SignalKind::hangup()));
        let mut hangup = hangup.transpose().map_err(|e| e.to_string())?;
        let mut children = Vec::new();
        for number in 1..=nodes {
            children.push(start_child(&program, &directory.join(format!("node{number}")))?);
        }
        let stopped = async {
            let hangup = async { hangup.as_mut()?.recv().await };
            tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {}, Some(()) = hangup => {} }
        };
        let work = async {
            all_well(directory, &mut children).await?;
            ready();
            mourn(directory, &mut children).await;
            Ok(())
        };
        let result = tokio::select! { () = stopped => Ok(()), result = work => result };
        stop_children(&mut children);
        result
    })
}

fn is_under_nohup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    // The lowest bit is SIGHUP.
    ignored.is_some_and(|signals| signals & 1 == 1)
}

fn last_line(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    text.lines().next_back().unwrap_or_default().trim_start_matches("symbolond: ").to_owned()
}

fn start_child(program: &Path, directory: &Path) -> Result<Child, String> {
    let log = directory.join("log");
    let open = std::fs::OpenOptions::new().create(true).append(true).open(&log);
    let log = open.map_err(|e| format!("{}: {e}", log.display()))?;
    let errors = log.try_clone().map_err(|e| e.to_string())?;
    Command::new(program)
        .arg("run")
        .arg("--config")
        .arg(directory.join("symbolond.toml"))
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(errors)
        .spawn()
        .map_err(|e| format!("{}: {e}", program.display()))
}

async fn all_well(directory: &Path, children: &mut [Child]) -> Result<(), String> {
    let begun = Instant::now();
    for (child, number) in children.iter_mut().zip(1..) {
        let node = directory.join(format!("node{number}"));
        let log = node.join("log");
        let config = Config::load(&node.join("symbolond.toml")).map_err(|e| e.to_string())?;
        while let Err(why) = health::ask(&config.health_socket).await {
            if let Ok(Some(status)) = child.try_wait() {
                return Err(format!(
                    "node{number} exited at start-up ({status}): {}; see {}",
                    last_line(&log),
                    log.display()
                ));
            }
            if begun.elapsed() > Duration::from_secs(30) {
                return Err(format!("node{number} is not healthy after 30 s ({why}): see {}", log.display()));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        if let Ok(Some(status)) = child.try_wait() {
            return Err(format!("node{number} is already running, or exited ({status}): see {}", log.display()));
        }
    }
    Ok(())
}

/// Says which nodes end, and how to start them again; returns when none is left.
async fn mourn(directory: &Path, children: &mut [Child]) {
    use std::io::Write as _;
    let mut alive: Vec<(u16, &mut Child)> = (1..).zip(children.iter_mut()).collect();
    while !alive.is_empty() {
        alive.retain_mut(|(number, child)| {
            let Ok(Some(status)) = child.try_wait() else { return true };
            let config = directory.join(format!("node{number}/symbolond.toml"));
            let _ = writeln!(
                std::io::stderr(),
                "node{number} ended ({status}); start it again with `symbolond run --config {}`",
                config.display()
            );
            false
        });
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    // Nodes that were started again by hand are not ours; only a signal ends this.
    std::future::pending::<()>().await;
}

fn stop_children(children: &mut [Child]) {
    for child in children.iter() {
        if let Ok(pid) = i32::try_from(child.id()) {
            // A child that ended already needs no signal.
            let _ = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGTERM);
        }
    }
    for child in children {
        let _ = child.wait();
    }
}
