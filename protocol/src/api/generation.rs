//! What a node tells a client about the generation of an RSA version.

use crate::base::identity::voucher::Vouchers;
use crate::holder::fresh::Report;
use crate::model::suite::RsaSize;
use crate::state::keys::rsa_jobs::RsaGeneration;

/// A node's answer to `ShowGeneration`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GenerationStatus {
    /// None of the others: the version is unknown, failed, is being imported, or is the first and is active.
    Other,
    /// The job waits or runs.
    Running(RsaGeneration),
    /// The job is done, and a version of this size waits for its backup.
    Staged(RsaSize),
    /// The version has replaced an earlier one. The report is that of the activation's barrier, and comes with its
    /// vouchers in a strict cluster.
    Activated(Report, Vouchers),
}
crate::wire_enum!(GenerationStatus { 0 => Other, 1 => Running(job), 2 => Staged(size), 3 => Activated(report, vouchers) });
