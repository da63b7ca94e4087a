//! `symbolon approval review`: shows each proposal that waits for this client's vote, and asks what to do.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _};

use rustix::termios::{QueueSelector, tcflush};
use symbolon_client::{Client, Error};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Digest;
use symbolon_protocol::state::proposals::ProposalState;
use tokio::sync::mpsc;

use super::{Proposal, Word, present, say, suggest_comparing_files};
use crate::cli::common::context::{Context, is_outage};
use crate::cli::common::enforcement::BARRIER_DEADLINE;
use crate::cli::common::out::{Done, Stop, usage};

/// The longest answer that is read.
const ANSWER_BYTES: u64 = 256;
/// The most lines that are read before their question.
const TYPED_AHEAD_LINES: usize = 1024;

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
        return usage("`approval review` is interactive, and has no JSON output", hint);
    }
    // The last approval may withdraw a right.
    let client = context.client(BARRIER_DEADLINE).await?;
    let awaiting = awaiting_vote(&client).await?;
    if awaiting.is_empty() {
        return context.out.line("nothing waits for your vote");
    }
    let mut answers = Answers::start();
    let mut result = Ok(());
    for (number, digest) in (1..).zip(&awaiting) {
        context.out.line(&format!("proposal {number} of {}", awaiting.len()))?;
        match review(context, &client, digest, &mut answers).await {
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

async fn review(context: &Context, client: &Client, digest: &Digest, answers: &mut Answers) -> Done<Answer> {
    // Read again, since others vote meanwhile.
    let proposal = client.any_proposal(&digest.to_string()).await?;
    if proposal.view.state != ProposalState::Waiting {
        context.out.line(&format!("{} is {} by now", proposal.body.action.name(), proposal.view.state.name()))?;
        return Ok(Answer::Skip);
    }
    present(context, client, &proposal).await?;
    suggest_comparing_files(context, &proposal);
    let answer = answers.ask(context).await?;
    if let Answer::Vote(word) = answer {
        say(context, client, &proposal, word).await?;
    }
    Ok(answer)
}

/// The lines of standard input. A thread reads them, so that the connections stay alive while a person thinks.
struct Answers(mpsc::Receiver<io::Result<String>>);

impl Answers {
    fn start() -> Self {
        let (sender, receiver) = mpsc::channel(TYPED_AHEAD_LINES);
        std::thread::spawn(move || std::iter::from_fn(read_line).try_for_each(|line| sender.blocking_send(line)));
        Self(receiver)
    }

    /// Asks until the answer is understood. The end of the input means to quit.
    async fn ask(&mut self, context: &Context) -> Done<Answer> {
        // What a person typed before the question must not approve something unread.
        if io::stdin().is_terminal() {
            tcflush(io::stdin(), QueueSelector::IFlush).map_err(|error| unreadable(&error.into()))?;
            while self.0.try_recv().is_ok() {}
        }
        loop {
            context.out.prompt("[a]pprove, [r]eject, [s]kip or [q]uit? (default: skip)");
            let Some(line) = self.0.recv().await else { return Ok(Answer::Quit) };
            let line = line.map_err(|error| unreadable(&error))?;
            if let Some(answer) = Answer::parse(&line) {
                return Ok(answer);
            }
        }
    }
}

fn unreadable(error: &io::Error) -> Error {
    Error::new(ErrorCode::LocalFile, format!("cannot read an answer: {error}"))
}

fn read_line() -> Option<io::Result<String>> {
    let mut line = String::new();
    match io::stdin().lock().take(ANSWER_BYTES).read_line(&mut line).map(|bytes| bytes as u64) {
        Ok(0) => None,
        Ok(ANSWER_BYTES) => Some(Err(io::Error::other(format!("it has {ANSWER_BYTES} bytes or more")))),
        read => Some(read.map(|_| line)),
    }
}
