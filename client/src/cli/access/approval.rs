//! `symbolon approval`.

mod review;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Subcommand;
use symbolon_client::describe::names::names;
use symbolon_client::describe::proposal::{
    difference, headline, justification, key_told, marked_requester, needed, requester, side_effects, status_lines,
    what,
};
use symbolon_client::{Client, Error, Said};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Name;
use symbolon_protocol::internal::approval::{ApprovalCommand, ProposalDetails};
use symbolon_protocol::membership::SEAT_ONLY;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{self, Action, AsCommand as _, MessageDigest};
use symbolon_protocol::state::proposals::ProposalState;

use super::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::{BARRIER_DEADLINE, enforced};
use crate::cli::common::out::{Done, usage};
use crate::cli::common::{self, parse};
use crate::cli::signing::sign;

pub(super) type Proposal = symbolon_client::Proposal<request::Command>;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List pending approval requests that concern this client
    List {
        /// Include closed requests
        #[arg(long)]
        all: bool,
    },
    /// Review each change that waits for your vote, and approve, reject or skip it
    Review,
    /// Show exactly what a change will do and who has approved it
    Show(Show),
    /// Approve a change; the final approval applies it
    Approve(Target),
    /// Reject a change; it is dropped once it has as many rejections as it needs approvals
    Reject(Target),
    /// Withdraw a change that this client requested
    Withdraw(Target),
    /// Tell the approvers why this client requested a change, if it was requested without --justification
    Justify {
        #[command(flatten)]
        target: Target,
        /// The reason, up to 512 bytes. It cannot be changed afterwards
        #[arg(value_parser = parse::justification)]
        text: String,
    },
}

/// Whoever asks can make two proposals whose digests begin alike, and have the one approved for the other: not with so many digits.
const SAFE_DIGITS: usize = 32;

#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    /// Digest of the change, which approvers sign. A unique prefix of 8 digits is enough, but approving requires 32
    #[arg(value_parser = parse::digest_start)]
    digest: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Show {
    #[command(flatten)]
    target: Target,
    /// Check that the request signs exactly these files; may be repeated. Exit 6 if a file is not in the request or the
    /// request includes anything else
    #[arg(long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Namespace of the SSH signatures, such as file or git [default: file]
    #[arg(long, value_name = "NS", requires = "files")]
    namespace: Option<String>,
}

/// What is said about a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Word {
    Approve,
    Reject,
    Withdraw,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::List { all } => list(context, all).await,
        Command::Review => review::run(context).await,
        Command::Justify { target, text } => justify(context, &target.digest, &text).await,
        Command::Show(args) => show(context, args).await,
        Command::Approve(Target { digest }) => speak(context, &digest, Word::Approve).await,
        Command::Reject(Target { digest }) => speak(context, &digest, Word::Reject).await,
        Command::Withdraw(Target { digest }) => speak(context, &digest, Word::Withdraw).await,
    }
}

/// Approves a change, whatever it is.
pub(crate) async fn approve(context: &Context, digest: &str) -> Done {
    speak(context, digest, Word::Approve).await
}

/// Who has to approve it after this client.
fn lacks(missing: &BTreeMap<Name, u8>) -> String {
    let groups: Vec<String> = missing.iter().map(|(group, more)| format!("{more} more of {group}")).collect();
    match missing.values().map(|more| u32::from(*more)).sum::<u32>() {
        // Participants of a ceremony are in no group.
        0 => "`symbolon approval show` lists who else has voted".to_owned(),
        1 => format!("{} is needed", groups.concat()),
        _ => format!("{} are needed", groups.join(" and ")),
    }
}

async fn list(context: &Context, ended_too: bool) -> Done {
    let client = context.client(DEADLINE).await?;
    let (mut proposals, details) = tokio::try_join!(client.all_proposals(), client.proposal_details())?;
    proposals.retain(|proposal| ended_too || proposal.view.state == ProposalState::Waiting);
    let details_of = |proposal: &Proposal| details.get(&proposal.digest).cloned().unwrap_or_default();
    if context.out.is_json() {
        let document = |proposal: &Proposal| json::Proposal::new(proposal, None, details_of(proposal));
        return context.out.json(&json::Proposals { proposals: proposals.iter().map(document).collect() });
    }
    let rows = proposals.iter().map(|proposal| {
        let view = &proposal.view;
        let details = details_of(proposal);
        let detail = Some(json::Proposal::detail(&proposal.body)).filter(|detail| !detail.is_empty());
        vec![
            proposal.digest.to_string(),
            proposal.body.action.name().to_owned(),
            key_told(proposal),
            marked_requester(proposal, Some(&details)),
            view.state.name().to_owned(),
            needed(&view.approvals),
            names(&view.approved),
            parse::rfc3339(view.expires_ms),
            detail.unwrap_or_else(|| headline(&client, proposal)),
            details.justification.map(|text| format!("{text:?}")).unwrap_or_default(),
        ]
    });
    let headings =
        ["DIGEST", "ACTION", "KEY", "ASKED BY", "STATE", "NEEDS", "APPROVED BY", "UNTIL", "DETAIL", "JUSTIFICATION"];
    context.out.table(&headings, rows.collect())
}

/// Checks that these files are what is to be signed, and all of it.
fn compare(messages: &[MessageDigest], files: &[PathBuf], namespace: &str) -> Done {
    let differs = |message: String, hint: &str| -> Done {
        Err(Error::new(ErrorCode::VerificationFailed, message).with_hint(hint).into())
    };
    let mut left = messages.to_vec();
    for file in files {
        let found = sign::digests(file, namespace)?;
        if !messages.iter().any(|message| found.contains(message)) {
            let hint =
                "the file has changed or is signed in another format; for SSH signatures, --namespace must also match";
            return differs(format!("{} is not among the files to be signed", file.display()), hint);
        }
        left.retain(|message| !found.contains(message));
    }
    let Some(first) = left.first() else { return Ok(()) };
    let message = format!("{} more to be signed than these files; the first has digest {}", left.len(), first.digest);
    differs(message, "get all the files from the requester and pass each with --file")
}

async fn warn_of_side_effects(context: &Context, client: &Client, proposal: &Proposal, details: &ProposalDetails) {
    side_effects(client, proposal, details).await.iter().for_each(|warning| context.out.warn(warning));
    if let Some(Action::AddClient { key, .. }) = proposal.body.action.as_action() {
        super::client::warn_if_removed(context, client, *key).await;
    }
}

/// Prints all that an approver needs to know.
async fn present(context: &Context, client: &Client, proposal: &Proposal) -> Done {
    let (what, details) = tokio::try_join!(what(client, proposal), client.details_of(&proposal.digest))?;
    let out = &context.out;
    out.difference(&what)?;
    if let Some(difference) = difference(client, proposal).await {
        out.difference(&difference.to_string())?;
    }
    warn_of_side_effects(context, client, proposal, &details).await;
    details.justification.iter().try_for_each(|text| out.line(&justification(text)))?;
    status_lines(proposal).iter().try_for_each(|line| out.line(line))
}

/// An approver sees only the digests of what is to be signed.
fn suggest_comparing_files(context: &Context, Proposal { digest, body, .. }: &Proposal) {
    if !body.messages.is_empty() && !body.key.is_some_and(|key| key.purpose().protects_data()) {
        let command = format!("symbolon approval show {digest} --file FILE");
        context.out.note(&format!("compare your files with this request using `{command}`"));
    }
}

async fn justify(context: &Context, digest: &str, text: &str) -> Done {
    let client = context.client(DEADLINE).await?;
    let proposal = client.any_proposal(digest).await?;
    client.justify(proposal.digest, text).await?;
    if context.out.is_json() {
        let details = client.details_of(&proposal.digest).await?;
        return context.out.json(&json::Proposal::new(&proposal, None, details));
    }
    context.out.line(&format!("proposal {} has its justification", proposal.digest))
}

async fn show(context: &Context, args: Show) -> Done {
    let Show { target: Target { digest }, files, namespace } = args;
    let client = context.client(DEADLINE).await?;
    let proposal = client.any_proposal(&digest).await?;
    let is_to_sign = !proposal.body.key.is_some_and(|key| key.purpose().protects_data());
    if !files.is_empty() && !is_to_sign {
        return usage("--file checks what is to be signed, and this request signs nothing", "leave it out");
    }
    if !files.is_empty() {
        compare(&proposal.body.messages, &files, namespace.as_deref().unwrap_or(sign::NAMESPACE))?;
    }
    if context.out.is_json() {
        let (what, details) = tokio::try_join!(what(&client, &proposal), client.details_of(&proposal.digest))?;
        warn_of_side_effects(context, &client, &proposal, &details).await;
        return context.out.json(&json::Proposal::new(&proposal, Some(what), details));
    }
    present(context, &client, &proposal).await?;
    if files.is_empty() {
        suggest_comparing_files(context, &proposal);
        return Ok(());
    }
    let files: Vec<String> = files.iter().map(|file| file.display().to_string()).collect();
    context.out.line(&format!("this and nothing else is to be signed: {}", files.join(", ")))
}

/// What the last approval did.
fn done(outcome: &Outcome, proposal: &Proposal) -> String {
    let requester = requester(proposal);
    match outcome {
        _ if matches!(proposal.body.action, request::Command::Approval(ApprovalCommand::PlanReplacement(_))) => {
            format!("no member has changed yet: `{requester}` must repeat `member replace`, within a day")
        }
        Outcome::Allowed { key, until_ms, .. } => {
            let what = if key.purpose().protects_data() { "repeat the command" } else { "have it signed" };
            format!("`{requester}` can {what} now, until {}", parse::rfc3339(*until_ms))
        }
        Outcome::Generating { .. } if matches!(proposal.body.action, request::Command::Import(_)) => {
            format!("`{requester}` can repeat the import now, within a day")
        }
        Outcome::Generating { key, .. } if key.suite() == symbolon_client::KeySuite::Rsa => {
            "its generation is queued, and `symbolon key wait` waits for it".to_owned()
        }
        Outcome::Generating { .. } | Outcome::Redistributing { .. } => {
            "it has begun, and `symbolon key show` tells how far it is".to_owned()
        }
        _ => "it is done".to_owned(),
    }
}

async fn speak(context: &Context, digest: &str, word: Word) -> Done {
    if word == Word::Approve && digest.len() < SAFE_DIGITS {
        let message = format!("an approval requires at least {SAFE_DIGITS} digits of the digest");
        return usage(message, "`symbolon approval show` prints the full digest");
    }
    // The last approval may withdraw a right.
    let client = context.client(if word == Word::Approve { BARRIER_DEADLINE } else { DEADLINE }).await?;
    let proposal = client.any_proposal(digest).await?;
    if word == Word::Approve && !context.out.is_json() {
        context.out.difference(&what(&client, &proposal).await?)?;
    }
    if word == Word::Approve {
        warn_of_side_effects(context, &client, &proposal, &client.details_of(&proposal.digest).await?).await;
    }
    say(context, &client, &proposal, word).await
}

/// Casts a vote, or withdraws, and prints the result.
async fn say(context: &Context, client: &Client, proposal: &Proposal, word: Word) -> Done {
    let (request, said) = match word {
        Word::Approve => client.approve(proposal).await?,
        Word::Reject => client.reject(proposal).await?,
        Word::Withdraw => client.withdraw(proposal).await?,
    };
    let (state, enforcement) = match &said {
        Said::Waits => (ProposalState::Waiting, None),
        Said::Dropped if word == Word::Withdraw => (ProposalState::Withdrawn, None),
        Said::Dropped => (ProposalState::Rejected, None),
        Said::Done { enforcement, .. } => (ProposalState::Executed, enforcement.as_ref()),
    };
    if let (Said::Done { .. }, Some(Action::RemoveClient { name })) = (&said, proposal.body.action.as_action())
        && !proposal.body.context.contains_key(SEAT_ONLY)
    {
        super::client::changes::warn_of_leftovers(context, client, name).await;
    }
    let digest = proposal.digest.to_string();
    let missing = match said {
        // It was said all the same when this fails.
        Said::Waits => client.any_proposal(&digest).await.map(|proposal| proposal.view.missing).unwrap_or_default(),
        _ => BTreeMap::new(),
    };
    if context.out.is_json() {
        context.out.json(&json::Spoken {
            digest,
            state: state.name(),
            still_needs: json::still_needs(&missing),
            request_id: request.to_string(),
            enforcement: common::json::Enforcement::new(client, enforcement),
        })?;
    } else {
        context.out.line(&match &said {
            Said::Waits if word == Word::Approve => format!("approved; {}", lacks(&missing)),
            Said::Waits | Said::Dropped => format!("{} is {}", proposal.body.action.name(), state.name()),
            Said::Done { outcome, .. } => format!("approved: {}", done(outcome, proposal)),
        })?;
    }
    enforced(&context.out, client, enforcement)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn missing_approvals_are_counted_by_group() {
        let lacks = |groups: &[(&str, u8)]| {
            lacks(&groups.iter().map(|(group, more)| (Name::new(group).unwrap(), *more)).collect())
        };
        assert_eq!(lacks(&[("custodians", 1)]), "1 more of custodians is needed");
        assert_eq!(lacks(&[("custodians", 1), ("others", 2)]), "1 more of custodians and 2 more of others are needed");
    }

    #[test]
    fn one_file_of_many_is_not_what_is_to_be_signed() {
        let directory = tempfile::tempdir().unwrap();
        let [one, two, other] = ["one", "two", "other"].map(|text| {
            let path = directory.path().join(text);
            std::fs::write(&path, text).unwrap();
            path
        });
        let messages = ["one", "two"].map(|text| MessageDigest::of(text.as_bytes()));
        let same = |files: &[&PathBuf]| {
            let files: Vec<PathBuf> = files.iter().map(|file| (*file).clone()).collect();
            compare(&messages, &files, sign::NAMESPACE).is_ok()
        };
        assert!(same(&[&one, &two]) && same(&[&two, &one, &two]));
        assert!(!same(&[&one]) && !same(&[&two, &two]), "there is more");
        assert!(!same(&[&one, &two, &other]), "that is not signed");
    }
}
