//! `symbolon approval review`: shows each proposal that waits for this client's vote, and asks what to do.

use std::io::{self, BufRead as _, Read as _};

use symbolon_client::{Client, Error};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Digest;
use symbolon_protocol::state::proposals::ProposalState;

use super::{Proposal, Word, present, say, suggest_comparing_files};
use crate::cli::common::context::{Context, is_outage};
use crate::cli::common::enforcement::BARRIER_DEADLINE;
use crate::cli::common::out::{Done, Stop, usage};

/// The longest answer that is read.
const ANSWER_BYTES: u64 = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Vote(Word),
    Skip,
    Quit,
}

impl Answer {
    fn parse(line: &str) -> Option<Self> {
        match line.trim().to_lowercase().as_str() {
            "a" | "approve" => Some(Self::Vote(Word::Approve)),
            "r" | "reject" => Some(Self::Vote(Word::Reject)),
            "" | "s" | "skip" => Some(Self::Skip),
            "q" | "quit" => Some(Self::Quit),
            _ => None,
        }
    }
}

pub(super) async fn run(context: &Context) -> Done {
    if context.out.is_json() {
        let hint = "in a script, use `approval list`, `show` and `approve`";
        return usage("`approval review` asks a person, and has no JSON form", hint);
    }
    // The last approval may take a right away.
    let client = context.client(BARRIER_DEADLINE).await?;
    let awaiting = awaiting_vote(&client).await?;
    if awaiting.is_empty() {
        return context.out.line("nothing waits for your vote");
    }
    let mut result = Ok(());
    for (number, digest) in (1..).zip(&awaiting) {
        context.out.line(&format!("proposal {number} of {}", awaiting.len()))?;
        match review(context, &client, digest).await {
            Ok(Answer::Quit) => break,
            Ok(Answer::Vote(_) | Answer::Skip) => {}
            // One proposal that cannot be executed must not hide the others.
            Err(Stop::Error(error)) if !is_outage(&error) && error.code() != ErrorCode::LocalFile => {
                context.out.warn(error.message());
                result = Err(Stop::Told(error.code().row().exit));
            }
            Err(stop) => return Err(stop),
        }
        context.out.line("")?;
    }
    result
}

/// The proposals on which this client can still vote, oldest first. Below state version 5 the cluster does not tell, so these are
/// all that wait.
async fn awaiting_vote(client: &Client) -> Done<Vec<Digest>> {
    let proposals = client.all_proposals().await?;
    let details = client.proposal_details().await?;
    let is_awaited = |Proposal { digest, view, .. }: &&Proposal| {
        details.get(digest).map_or(view.state == ProposalState::Waiting, |details| details.awaits_vote)
    };
    Ok(proposals.iter().filter(is_awaited).map(|proposal| proposal.digest).collect())
}

async fn review(context: &Context, client: &Client, digest: &Digest) -> Done<Answer> {
    // Read again, since others vote meanwhile.
    let proposal = client.any_proposal(&digest.to_string()).await?;
    if proposal.view.state != ProposalState::Waiting {
        context.out.line(&format!("{} is {} by now", proposal.body.action.name(), proposal.view.state.name()))?;
        return Ok(Answer::Skip);
    }
    present(context, client, &proposal).await?;
    suggest_comparing_files(context, &proposal);
    let answer = ask(context).await?;
    if let Answer::Vote(word) = answer {
        say(context, client, &proposal, word).await?;
    }
    Ok(answer)
}

/// Asks until the answer is understood. The end of the input means to quit.
async fn ask(context: &Context) -> Done<Answer> {
    loop {
        context.out.prompt("[a]pprove, [r]eject, [s]kip or [q]uit? (default: skip)");
        // On another thread, so that the connections stay alive while a person thinks.
        let line = tokio::task::spawn_blocking(read_line).await.unwrap_or_else(|error| Err(io::Error::other(error)));
        let line = line.map_err(|error| Error::new(ErrorCode::LocalFile, format!("cannot read an answer: {error}")))?;
        if let Some(answer) = line.as_deref().map_or(Some(Answer::Quit), Answer::parse) {
            return Ok(answer);
        }
    }
}

fn read_line() -> io::Result<Option<String>> {
    let mut line = String::new();
    match io::stdin().lock().take(ANSWER_BYTES).read_line(&mut line)? as u64 {
        0 => Ok(None),
        ANSWER_BYTES => Err(io::Error::other(format!("it has {ANSWER_BYTES} bytes or more"))),
        _ => Ok(Some(line)),
    }
}
