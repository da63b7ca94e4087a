//! Reads and checks a policy file.

use std::collections::BTreeSet;
use std::path::Path;

use symbolon_client::Error;
use symbolon_files::{escape, input};
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::limits;
use symbolon_protocol::policy::{self, Approval};

use crate::cli::common::files;
use crate::cli::common::out::{Done, Stop};

/// Reads a policy from a file, and tells what is wrong with it before anybody is asked. Also gives the approvals that it
/// takes.
pub(super) fn read_policy(file: &Path) -> Done<(String, BTreeSet<Approval>)> {
    // The limit is on the decoded text; UTF-16 and CRLF make the file longer.
    let text = match input::read_text(file, input::SMALL_BYTES) {
        Ok(text) if text.len() <= limits::POLICY_BYTES => text,
        Err(error) if error.kind() != std::io::ErrorKind::FileTooLarge => {
            return Err(files::refused(ErrorCode::InvalidArgument, file)(error));
        }
        _ => {
            let message = format!("{} exceeds the size limit of {} bytes", file.display(), limits::POLICY_BYTES);
            return Err(Error::new(ErrorCode::TooLarge, message).with_hint("split it into several policies").into());
        }
    };
    let checked = policy::check(&text).map_err(|fault| Error::new(ErrorCode::Internal, fault.to_string()))?;
    let approvals = checked.map_err(|fault| {
        let message = format!("{}:{}:{}: {}", file.display(), fault.line, fault.column, escape::excerpt(&fault.reason));
        let number = |n: usize| Detail::Number(u64::try_from(n).unwrap_or(u64::MAX));
        let refusal = Refusal::new(ErrorCode::InvalidArgument, message)
            .with("line", number(fault.line))
            .with("column", number(fault.column))
            .with("reason", Detail::Text(fault.reason));
        Stop::from(
            Error::from(refusal)
                .with_hint("see docs/spec/policy.md for the available entities, actions and attributes"),
        )
    })?;
    Ok((text, approvals))
}
