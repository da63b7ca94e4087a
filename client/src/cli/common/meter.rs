//! Progress through counted steps: a bar on a terminal, otherwise a line for each quarter. And through a large file.

use std::fs::File;
use std::io::{IsTerminal as _, Read, stderr};
use std::sync::{Arc, Mutex, PoisonError};

use indicatif::{ProgressBar, ProgressStyle};

use super::context::Context;
use super::out::Out;

/// Steps with fewer items are only reported when they are done.
const FEW: usize = 100;

/// Smaller files get no bar.
const LARGE_BYTES: u64 = 16 << 20;

/// Wraps a file so that reading it moves a bar, if it is large and somebody watches.
pub(crate) fn reading(context: &Context, file: File) -> impl Read + Send + 'static {
    let bytes = file.metadata().map_or(0, |metadata| metadata.len());
    let style = ProgressStyle::with_template("[{bar:24}] {bytes}/{total_bytes}, {bytes_per_sec}, {eta} left").ok();
    let style = style.filter(|_| bytes >= LARGE_BYTES && !context.out.is_json() && stderr().is_terminal());
    style.map_or_else(ProgressBar::hidden, |style| ProgressBar::new(bytes).with_style(style)).wrap_read(file)
}

pub(crate) struct Meter {
    out: Arc<Out>,
    bar: Option<ProgressBar>,
    /// The step and quarter that were reported last.
    last: Mutex<(&'static str, usize)>,
}

impl Meter {
    pub(crate) fn new(context: &Context) -> Self {
        let style = ProgressStyle::with_template("{msg} [{bar:24}] {pos}/{len}, {elapsed}").ok();
        let style = style.filter(|_| !context.out.is_json() && stderr().is_terminal());
        let bar = style.map(|style| ProgressBar::new(0).with_style(style));
        Self { out: Arc::clone(&context.out), bar, last: Mutex::default() }
    }

    pub(crate) fn show(&self, step: &'static str, done: usize, due: usize) {
        if let Some(bar) = &self.bar {
            bar.set_message(step);
            bar.set_length(due as u64);
            return bar.set_position(done as u64);
        }
        let now = (step, (4 * done).checked_div(due).unwrap_or_default());
        let is_due = now.1 == 4 || (due >= FEW && now.1 > 0);
        if is_due && std::mem::replace(&mut *self.last.lock().unwrap_or_else(PoisonError::into_inner), now) != now {
            self.out.note(&format!("{step}: {done} of {due}"));
        }
    }

    /// Hides the bar while something else is printed.
    pub(crate) fn suspend<R>(&self, print: impl FnOnce() -> R) -> R {
        match &self.bar {
            Some(bar) => bar.suspend(print),
            None => print(),
        }
    }

    /// A callback that counts one item of a step for each call.
    pub(crate) fn counter(&self, step: &'static str, due: usize) -> impl FnMut() {
        let mut done = 0;
        move || {
            done += 1;
            self.show(step, done, due);
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.bar.iter().for_each(ProgressBar::finish_and_clear);
    }
}
