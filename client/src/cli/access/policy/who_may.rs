//! `symbolon policy check` without a client.

use symbolon_client::Client;
use symbolon_client::audit::rights::{Entitled, Inquiry, WhoMay};
use symbolon_client::describe::rights;

use super::DENIED;
use super::question::answer;
use crate::cli::access::json;
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, Out, Stop};

pub(super) async fn run(context: &Context, client: &Client, inquiry: &Inquiry) -> Done {
    let found = client.who_may(inquiry).await?;
    found.gaps.iter().for_each(|gap| context.out.warn(gap));
    if context.out.is_json() {
        context.out.json(&json::WhoMay::from(&found))?;
    } else {
        print(&context.out, &found)?;
    }
    if found.permitted.iter().any(|one| one.principal.can_act()) { Ok(()) } else { Err(Stop::Told(DENIED)) }
}

fn print(out: &Out, found: &WhoMay) -> Done {
    let permitted = |one: &Entitled| {
        let decision = one.actions.values().map(answer).collect();
        vec![rights::label(&one.principal), decision, rights::others(&one.principal).unwrap_or_default()]
    };
    out.table(&["CLIENT", "DECISION", "ALSO"], found.permitted.iter().map(permitted).collect())?;
    if !found.grantors.is_empty() {
        let grantor = |one: &Entitled| vec![rights::label(&one.principal), rights::actions(one).join("; ")];
        out.line("")?;
        out.table(&["COULD GRANT IT", "BY"], found.grantors.iter().map(grantor).collect())?;
    }
    found.approvers.iter().try_for_each(|group| out.line(&rights::approvers(group)))
}
