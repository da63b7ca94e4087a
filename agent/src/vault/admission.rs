//! Passes a call through its parameter table, and adds Vault's warning about ignored parameters to the reply.

use symbolon_files::escape::excerpt;

use super::{Call, NO_CONTENT, Reply, Result, Verb};
use crate::fields::Malformed;
use crate::parameters::{Admitted, Table, VAULT, report_defect};

/// A call with only the parameters that its table applies.
pub(super) struct Admission<'a> {
    pub(super) call: Call<'a>,
    /// `None` for a path without a table, where the handler only chooses the error.
    admitted: Option<Admitted>,
}

impl<'a> Admission<'a> {
    /// `path` is as the tables have it: an engine is mounted at its usual name.
    pub(super) fn new(call: &Call<'a>, path: &[&str]) -> Result<Self> {
        let method = match call.verb {
            Verb::Read => "GET",
            Verb::List => "LIST",
            Verb::Write => "POST",
            Verb::Patch => "PATCH",
            Verb::Delete => "DELETE",
        };
        let admitted = Table::find(VAULT, method, path).map(|table| table.admit(call.fields.clone()));
        let mut admitted = admitted.transpose().map_err(Malformed::from)?;
        if let (Verb::List, Some(admitted)) = (call.verb, &mut admitted) {
            admitted.unknown.retain(|name| name != "list");
        }
        let fields = admitted.as_ref().map_or(&call.fields, |admitted| &admitted.fields).clone();
        Ok(Self { call: Call { fields, ..*call }, admitted })
    }

    /// The reply of a handler that succeeded. A write with an empty reply gets a body for its warning.
    pub(super) fn finish(&self, mut reply: Reply) -> Reply {
        let Some(admitted) = &self.admitted else {
            report_defect("an endpoint of Vault's API has no table");
            return reply;
        };
        let warning = warning(admitted);
        if warning.is_some() && reply.status == NO_CONTENT && self.call.verb == Verb::Write {
            reply.status = 200;
        }
        reply.warnings.extend(warning);
        reply
    }
}

/// Finishes a call that succeeded, and returns the warning about what it ignored.
pub(super) fn warning(admitted: &Admitted) -> Option<String> {
    let ignored = [admitted.unknown.clone(), admitted.finish()].concat().join(" ");
    (!ignored.is_empty()).then(|| format!("Endpoint ignored these unrecognized parameters: [{}]", excerpt(&ignored)))
}
