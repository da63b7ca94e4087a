//! Runs the steps of a move concurrently, repeats those that fail, and records how they end.

use std::cell::RefCell;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::Args;
use super::api::{Called, Server, Target};
use super::report::{Cause, Fault, Outcome, Report};
use crate::cli::common::context::Context;
use crate::cli::common::meter::Meter;
use crate::cli::common::out::Done;

/// Before each repetition of a step.
const PAUSES: [Duration; 3] = [Duration::from_millis(250), Duration::from_secs(1), Duration::from_secs(3)];

pub(super) struct Mover<'a> {
    pub(super) args: &'a Args,
    pub(super) source: Server,
    pub(super) target: Target,
    meter: Meter,
    report: RefCell<Report>,
}

impl<'a> Mover<'a> {
    pub(super) fn new(context: &Context, args: &'a Args, source: Server, target: Target) -> Self {
        Self { args, source, target, meter: Meter::new(context), report: RefCell::new(Report::new(args.dry_run)) }
    }

    pub(super) fn into_report(self) -> Report {
        self.report.into_inner()
    }

    pub(super) fn leave(&self, kind: &'static str, name: &str, cause: Cause, reason: impl Into<String>) {
        self.report.borrow_mut().leave(kind, name, Fault::new(cause, reason));
    }

    /// Runs a step that is safe to repeat. If it fails, its item is left behind.
    pub(super) async fn attempt<T>(
        &self,
        kind: &'static str,
        name: &str,
        step: impl AsyncFn() -> Called<T>,
    ) -> Done<Option<T>> {
        let mut pauses = PAUSES.into_iter();
        loop {
            let fault = match step().await {
                Ok(result) => return Ok(Some(result)),
                Err(fault) => fault,
            };
            match (fault.cause, pauses.next()) {
                (Cause::Failed | Cause::Unreachable, Some(pause)) => tokio::time::sleep(pause).await,
                (Cause::Unreachable, None) => return Err(fault.stop("repeat the command: it keeps what was copied")),
                _ => {
                    self.report.borrow_mut().leave(kind, name, fault);
                    return Ok(None);
                }
            }
        }
    }

    /// Runs a step that copies an item, and returns whether the item is carried over.
    pub(super) async fn carry(
        &self,
        kind: &'static str,
        name: &str,
        step: impl AsyncFn() -> Called<Outcome>,
    ) -> Done<bool> {
        let outcome = self.attempt(kind, name, step).await?;
        Ok(outcome.map(|outcome| self.report.borrow_mut().count(kind, outcome)).is_some())
    }

    /// Works on all items, and returns the results in any order.
    pub(super) async fn each<I, T>(
        &self,
        label: Option<&'static str>,
        items: &[I],
        work: impl AsyncFn(&I) -> Done<T>,
    ) -> Done<Vec<T>> {
        let mut count = label.map(|label| self.meter.counter(label, items.len()));
        let results = stream::iter(items).map(|item| work(item)).buffer_unordered(self.args.parallel.into());
        results.inspect(|_| count.iter_mut().for_each(|count| count())).try_collect().await
    }

    /// Refuses to replace something in the target, unless that was asked for.
    pub(super) fn may_replace(&self, what: &str) -> Called {
        if !self.args.overwrite {
            return Err(Fault::new(Cause::Differs, format!("the target has {what}; --overwrite replaces that")));
        }
        Ok(())
    }

    /// What is left behind must not be in force at `path` in the target, with other settings. `effect` says what that means.
    pub(super) async fn check_absent(&self, step: Called<Outcome>, path: &str, effect: &str) -> Called<Outcome> {
        match step {
            Err(fault) if fault.cause.is_acceptable() && self.target.read(path).await?.is_some() => {
                Err(Fault::new(Cause::Differs, format!("{}, yet the target {effect}", fault.reason)))
            }
            step => step,
        }
    }

    pub(super) fn note_replaced(&self, kind: &'static str, name: &str) {
        self.report.borrow_mut().replace(kind, name);
    }

    /// Lists the target's warnings about an item, since any may name something that will not work as in the source.
    pub(super) fn warn(&self, kind: &'static str, name: &str, warnings: Vec<String>) {
        for warning in warnings {
            self.leave(kind, name, Cause::Partial, format!("the target warns: {warning}"));
        }
    }

    pub(super) async fn write(&self, kind: &'static str, name: &str, path: &str, body: String) -> Called {
        self.warn(kind, name, self.target.write(path, body).await?);
        Ok(())
    }
}
