//! The compliance report (`docs/operating/reports.md`), and the inventory of keys that other reports read too.
//!
//! `evidence` is read from the cluster, `checks` judge it, and `standards` say which clauses they bear on.

mod access;
mod checks;
pub mod dual_control;
mod evidence;
pub mod inventory;
mod standards;

use serde::Serialize;

pub use self::access::Access;
use self::checks::{Check, PROCEDURE};
pub use self::checks::{Finding, Periods, Status};
use self::evidence::Evidence;
pub use self::standards::Standard;
use crate::base::error::Error;
use crate::transport::client::Client;

const NOTICE: &str = "This report is evidence for an assessment, not a certification. Symbolon is not FIPS validated. It covers the \
                      cluster alone, as its nodes describe it.";

#[derive(Serialize)]
pub struct Report {
    pub standard: Standard,
    pub notice: &'static str,
    pub cryptoperiod_days: u64,
    pub retention_days: u64,
    pub controls: Vec<Control>,
}

#[derive(Serialize)]
pub struct Control {
    pub clause: &'static str,
    pub title: &'static str,
    pub check: &'static str,
    pub verifies: &'static str,
    pub status: Status,
    pub findings: Vec<Finding>,
}

impl Report {
    pub async fn read(client: &Client, access: &Access, standard: Standard, periods: Periods) -> Result<Self, Error> {
        let evidence = Evidence::gather(client, access).await?;
        let judge = |&(clause, title, check): &(_, _, Check)| {
            let (name, verifies) = check.describe();
            let findings = check.run(&evidence, periods);
            let status = findings.iter().map(|finding| finding.status).max().unwrap_or(Status::Met);
            Control { clause, title, check: name, verifies, status, findings }
        };
        let Periods { cryptoperiod_days, retention_days } = periods;
        let controls = standard.controls().iter().map(judge).collect();
        Ok(Self { standard, notice: NOTICE, cryptoperiod_days, retention_days, controls })
    }

    /// The worst status of the controls that the cluster can check.
    pub fn status(&self) -> Status {
        let checked = self.controls.iter().filter(|control| control.check != PROCEDURE);
        checked.map(|control| control.status).max().unwrap_or(Status::Met)
    }

    pub fn summary(&self) -> String {
        let count = |status| self.controls.iter().filter(|control| control.status == status).count();
        let [met, not_met, open] = [Status::Met, Status::NotMet, Status::NeedsEvidence].map(count);
        format!("{met} met, {not_met} not met, {open} need outside evidence")
    }
}
