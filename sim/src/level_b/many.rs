//! Many seeds, each in a process of its own, as many at once as there are processors.

use std::io;
use std::process::{Command, Stdio};

use crate::sweep::in_parallel;

/// Plays seeds and tells of each what became of it as soon as that is known: the hash of its trace, or what went wrong.
///
/// # Errors
/// When this program cannot be started again, or what `tell` says; then no further seed is begun.
pub fn play(
    seeds: impl Iterator<Item = u64> + Send,
    mut tell: impl FnMut(u64, Result<String, String>) -> io::Result<()>,
) -> io::Result<()> {
    let program = std::env::current_exe()?;
    let mut told = Ok(());
    let play = |seed| (seed, play_one(&program, seed));
    in_parallel(seeds, play, |(seed, played)| {
        if told.is_ok() {
            told = played.and_then(|played| tell(seed, played));
        }
        told.is_ok()
    });
    told
}

fn play_one(program: &std::path::Path, seed: u64) -> io::Result<Result<String, String>> {
    let mut command = Command::new(program);
    command.args(["--level", "b", "--seed", &seed.to_string()]).stdin(Stdio::null());
    let output = command.output()?;
    let said = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if output.status.success() && !said.is_empty() {
        return Ok(Ok(said));
    }
    let complained = String::from_utf8_lossy(&output.stderr);
    Ok(Err(format!("{}\n{}", output.status, complained.trim())))
}
