//! `symbolon member`.

mod drain;
mod lost;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod testing;
pub(super) mod wait;

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use symbolon_client::{Client, Departure, Error, MembershipChange, Name, Proposal, roster};
use symbolon_files::{config, escape, is_stdio};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::genesis::{Enrolment, MemberRole};
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::internal::approval::ApprovalCommand;
use symbolon_protocol::internal::strict::{parse_enrolment, ticket_file};
use symbolon_protocol::request;
use symbolon_protocol::state::view::{MemberView, MembersView};

use self::drain::Drain;
use self::lost::{Successor, check_loss};
use self::wait::{Limit, leave};
use super::json;
use crate::cli::access::approvers;
use crate::cli::common::context::{Context, DEADLINE, KEY_DEADLINE};
use crate::cli::common::names::counted;
use crate::cli::common::out::{Done, fail, usage};
use crate::cli::common::outputs::Output;
use crate::cli::common::{self, enforcement, files, parse, post_quantum};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add a node from its enrolment line and print its join ticket
    Add(Add),
    /// Remove a node
    Remove(Remove),
    /// Replace a node and reshare its keys to the new one; run again to resume
    Replace(Replace),
    /// Change a node's addresses
    Move(Relocate),
    /// Let a node that was banned for failing an ECDSA signing check sign again
    Unban {
        /// Name or number of the node
        #[arg(value_parser = parse::name)]
        node: Name,
    },
    /// List current and former members
    List,
}

/// What a new node is made a member with.
#[derive(Debug, clap::Args)]
pub(crate) struct Entry {
    /// Enrolment line printed by `symbolond init`, or a file containing it
    #[arg(value_name = "LINE|FILE")]
    line: String,
    /// Node number; must never have been used in this cluster
    #[arg(long, value_parser = parse::node)]
    id: NodeId,
    /// Add the node as a learner, which replicates the log but does not vote
    #[arg(long)]
    learner: bool,
    /// Output file for the join ticket [default: standard output]
    #[arg(long, value_name = "FILE")]
    ticket: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Add {
    #[command(flatten)]
    entry: Entry,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Remove {
    /// Name or number of the node
    #[arg(value_parser = parse::name)]
    node: Name,
    /// Reshare the node's keys to other nodes first
    #[arg(long, conflicts_with = "lost")]
    drain: bool,
    /// Treat the node as permanently lost and its shares as leaked
    #[arg(long)]
    lost: bool,
    /// With --lost: repeat the node name to confirm; required if the node still answers, or keys would stop working
    #[arg(long, value_name = "NODE", value_parser = parse::name, requires = "lost")]
    confirm: Option<Name>,
    /// How long to wait for resharing, such as 30m [default: 10m]
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    wait: Option<Duration>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Replace {
    /// Name or number of the node to replace
    #[arg(value_parser = parse::name)]
    node: Name,
    #[command(flatten)]
    entry: Entry,
    /// Treat the old node as permanently lost: remove it immediately and count its shares as leaked
    #[arg(long)]
    lost: bool,
    /// With --lost: repeat the node name to confirm; required if the node is still reachable or keys would be lost
    #[arg(long, value_name = "NODE", value_parser = parse::name, requires = "lost")]
    confirm: Option<Name>,
    /// How long to wait for the new node to start and for resharing, such as 30m [default: 10m]
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    wait: Option<Duration>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Relocate {
    /// Name or number of the node
    #[arg(value_parser = parse::name)]
    node: Name,
    /// New address for peers [default: unchanged]
    #[arg(long, value_name = "HOST:PORT", value_parser = config::address, required_unless_present = "client")]
    peer: Option<String>,
    /// New address for clients [default: unchanged]
    #[arg(long, value_name = "HOST:PORT", value_parser = config::address)]
    client: Option<String>,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Add(args) => add(context, args).await,
        Command::Remove(args) => remove(context, args).await,
        Command::Replace(args) => replace(context, args).await,
        Command::Move(args) => relocate(context, args).await,
        Command::Unban { node } => unban(context, &node).await,
        Command::List => list(context).await,
    }
}

impl Entry {
    /// The node that is to come, once it is certain that its ticket can be written.
    fn enrolment(&self, context: &Context) -> Done<Enrolment> {
        const HINT: &str = "give the line that `symbolond init` printed, or a file containing it";
        let text = if Enrolment::is_line(&self.line) {
            self.line.clone()
        } else {
            files::read_lines(Path::new(&self.line), ErrorCode::InvalidArgument).map_err(|stop| stop.with_hint(HINT))?
        };
        let wrong = |error: symbolon_protocol::wire::WireError| {
            Error::new(ErrorCode::InvalidArgument, format!("invalid enrolment line: {error}")).with_hint(HINT)
        };
        let (enrolment, of_node) = parse_enrolment(&text).map_err(wrong)?;
        if context.strictness().is_strict() && !of_node.is_strict() {
            let message = format!("node `{}` cannot join a strict cluster", enrolment.member.name);
            let hint = "create it again with `symbolond init --strict`";
            return Err(Error::new(ErrorCode::InvalidArgument, message).with_hint(hint).into());
        }
        self.ticket_file(context)?;
        Ok(enrolment)
    }

    fn ticket_file(&self, context: &Context) -> Done<Option<Output>> {
        context.outputs().reading([&self.line]).optional(self.ticket.as_deref().filter(|path| !is_stdio(path)))
    }

    const fn role(&self) -> MemberRole {
        if self.learner { MemberRole::Learner } else { MemberRole::Voter }
    }

    /// Gives the ticket out: to its file, else to standard output. In JSON it stands in the document.
    async fn give_ticket(&self, context: &Context, client: &Client, version: u64) -> Done<String> {
        client.ticket(version).await?;
        let ticket = ticket_file(&client.trust().followed());
        let pin = client.trust().followed().pin().map(|pin| format!(" --strict-pin {pin}")).unwrap_or_default();
        match self.ticket_file(context)? {
            Some(out) => {
                out.write(ticket.as_bytes())?;
                context.out.note(&format!(
                    "unless it is running, start the node with `symbolond join --dir DIR --ticket {}{pin} --start GENESIS`",
                    escape::shell(&out.path)
                ));
            }
            None if context.out.is_json() => {}
            None => context.out.raw(ticket.as_bytes())?,
        }
        Ok(ticket)
    }
}

async fn add(context: &Context, args: Add) -> Done {
    let entry = &args.entry;
    let enrolment = entry.enrolment(context)?;
    let client = context.client(DEADLINE).await?;
    let change = match client.add_member(entry.id, &enrolment, entry.role()).await {
        Err(error) if error.code() == ErrorCode::AlreadyExists => {
            // An earlier run may have added the node and ended before it wrote the ticket.
            let Ok(view) = client.confirmed_members().await else { return Err(error.into()) };
            if !view.members.iter().any(|one| one.id == entry.id && one.member.key == enrolment.member.key) {
                return Err(error.into());
            }
            entry.give_ticket(context, &client, view.version).await?;
            let hint = "this node is a member already; its ticket was written again (with -o json, only to --ticket)";
            return Err(error.with_hint(hint).into());
        }
        added => added?,
    };
    let name = enrolment.member.name.to_string();
    context.out.note(&format!("node {} ({name}) is a member: membership {}", entry.id, change.version));
    let ticket = entry.give_ticket(context, &client, change.version).await;
    let ticket = ticket.map_err(|stop| stop.with_hint("run the same command again to get the ticket"))?;
    done(context, &client, &name, Some(&change), Some(ticket))
}

/// The document of a change, of which people were told already; and how far it is certain that nobody counts on who left. Without
/// a change everything was as it should be.
fn done(
    context: &Context,
    client: &Client,
    node: &str,
    change: Option<&MembershipChange>,
    ticket: Option<String>,
) -> Done {
    let enforcement = change.and_then(|change| change.enforcement.as_ref());
    if context.out.is_json() {
        context.out.json(&json::MemberChanged {
            node: node.to_owned(),
            membership: change.map_or_else(|| client.members().version, |change| change.version),
            request_id: change.map(|change| change.request_id.to_string()),
            ticket,
            enforcement: common::json::Enforcement::new(client, enforcement),
        })?;
    }
    enforcement::enforced(&context.out, client, enforcement)
}

/// A member by name or number, as the cluster has it now.
async fn member(client: &Client, name: &Name) -> Done<MemberView> {
    let view = client.confirmed_members().await?;
    let known = view.members.iter().map(|member| (member.id, member.member.clone())).collect();
    let ids = roster::named(&known, std::slice::from_ref(name))?;
    let found = view.members.into_iter().find(|member| ids.contains(&member.id));
    found.map_or_else(|| fail(ErrorCode::Internal, format!("node `{name}` is missing from the member list")), Ok)
}

async fn remove(context: &Context, args: Remove) -> Done {
    let client = context.client(KEY_DEADLINE).await?;
    let leaving = member(&client, &args.node).await?;
    if args.lost {
        check_loss(&client, &leaving, Successor::None, args.confirm.as_ref()).await?;
    }
    let limit = Limit::of(args.wait);
    let change = if args.drain {
        Drain { context, client: &client, limit: &limit, from: leaving.id, to: None, predecessors: &[] }.leave().await?
    } else {
        leave(&client, leaving.id, args.lost, &limit).await?
    };
    let name = leaving.member.name.to_string();
    context.out.note(&format!("{name} left: membership {}", change.version));
    if args.lost && leaving.needed > 0 {
        let versions = counted(leaving.needed, "key version");
        context.out.warn(&format!("the share of {name} counts as leaked in {versions}, until you reshare"));
    }
    if args.lost {
        post_quantum::warn_of_exposed(context, &client).await;
    }
    done(context, &client, &name, Some(&change), None)
}

async fn relocate(context: &Context, args: Relocate) -> Done {
    let client = context.client(DEADLINE).await?;
    let moving = member(&client, &args.node).await?;
    let peer = args.peer.unwrap_or(moving.member.peer_address);
    let address = args.client.unwrap_or(moving.member.client_address);
    let change = client.move_member(moving.id, &peer, &address).await?;
    let name = moving.member.name.to_string();
    context.out.note(&format!("{name} is at {peer} for peers and at {address} for clients"));
    done(context, &client, &name, Some(&change), None)
}

async fn unban(context: &Context, node: &Name) -> Done {
    let client = context.client(DEADLINE).await?;
    let MemberView { id, member, .. } = member(&client, node).await?;
    client.unban_member(id).await?;
    if context.out.is_json() {
        return context.out.json(&json::Unbanned { node: member.name.to_string() });
    }
    context
        .out
        .line(&format!("any bans of {} are lifted; `symbolon status` shows those that nodes still have", member.name))
}

/// The plan: the new node is a member, its shares are there, the old one leaves. Each step is passed over when it is done.
async fn replace(context: &Context, args: Replace) -> Done {
    let entry = &args.entry;
    let enrolment = entry.enrolment(context)?;
    let client = context.client(KEY_DEADLINE).await?;
    let limit = Limit::of(args.wait);
    let view = client.confirmed_members().await?;
    let old = old_node(&client, &view, &args.node, entry.id)?;
    let leaving = view.members.iter().find(|member| member.id == old);
    let predecessors = &predecessors(&view, old);
    let drain = Drain { context, client: &client, limit: &limit, from: old, to: Some(entry.id), predecessors };
    // What would end in the middle is not begun.
    if !args.lost {
        drain.check().await?;
    } else if let Some(leaving) = leaving {
        check_loss(&client, leaving, Successor::Coming, args.confirm.as_ref()).await?;
    }
    let joined = view.members.iter().find(|member| member.id == entry.id);
    if joined.is_some_and(|joined| joined.member.key != enrolment.member.key) {
        return fail(ErrorCode::AlreadyExists, format!("number {} belongs to another node", entry.id));
    }
    let role = leaving.filter(|_| !entry.learner).map_or(entry.role(), |old| old.member.role);
    let evicts = args.lost && leaving.is_some();
    if joined.is_none() || leaving.is_some() || drain.has_shares().await? {
        // Once the old node has left, a new one joins by a plain addition.
        let lost = evicts || (args.lost && joined.is_some());
        let departure = if lost { Departure::Lost } else { Departure::Drained };
        drain.warn_of_log_key().await;
        let planned = match waiting_plan(&client, old, entry.id, &enrolment, lost).await {
            Some(waiting) => Err(approvers::still_waiting(&client, waiting).await),
            None => client.plan_replacement(old, entry.id, &enrolment, role, departure).await,
        };
        // The remaining steps may need fewer rights, and each is checked by itself.
        if !planned.as_ref().is_err_and(|error| error.code() == ErrorCode::PermissionDenied) {
            planned.map_err(approvers::repeat_when_approved)?;
        }
    }
    let mut last = None;
    if joined.is_none() {
        let change = if evicts {
            client.replace_member(old, entry.id, &enrolment, role, true).await?
        } else {
            client.add_member(entry.id, &enrolment, role).await?
        };
        context.out.note(&format!("node {} is a member: membership {}", entry.id, change.version));
        last = Some(change);
    }
    let version = last.as_ref().map_or_else(|| client.members().version, |change| change.version);
    let ticket = entry.give_ticket(context, &client, version).await?;
    await_member(context, &client, entry.id, &limit).await?;
    if client.confirmed_members().await?.members.iter().any(|member| member.id == old) {
        let left = if args.lost { leave(&client, old, true, &limit).await? } else { drain.leave().await? };
        context.out.note(&format!("{} left", client.node_name(old)));
        last = Some(left);
    }
    if args.lost {
        post_quantum::warn_of_exposed(context, &client).await;
    }
    // The keys of a lost node are reshared only now, by their other holders.
    let moved = drain.move_shares().await;
    if moved.is_ok() {
        context.out.note(&format!("{} has replaced {}", enrolment.member.name, client.node_name(old)));
        context.out.note(&format!(
            "stop the old node (number {old}) if it still runs, erase its data unless you need it as evidence, and update SYMBOLON_ENDPOINTS"
        ));
    }
    moved.and(done(context, &client, enrolment.member.name.as_str(), last.as_ref(), Some(ticket)))
}

/// The proposal that an earlier run has made for this replacement, if it still waits.
async fn waiting_plan(client: &Client, old: NodeId, id: NodeId, enrolment: &Enrolment, lost: bool) -> Option<Digest> {
    let is_same = |proposal: &Proposal<request::Command>| {
        matches!(&proposal.body.action, request::Command::Approval(ApprovalCommand::PlanReplacement(planned))
            if (planned.old, planned.id, planned.member.key, planned.lost) == (old, id, enrolment.member.key, lost))
    };
    approvers::own_waiting(client).await.into_iter().find(is_same).map(|proposal| proposal.digest)
}

/// The node to replace. A name means the member that has it, or else the last to have left. The successor may have the same
/// name.
fn old_node(client: &Client, view: &MembersView, name: &Name, successor: NodeId) -> Done<NodeId> {
    let others = || nodes(view).filter(|(id, _)| *id != successor);
    let named = Vec::from_iter(others().filter(|(_, known)| *known == name).map(|(id, _)| id));
    let number = name.as_str().parse().ok().and_then(NodeId::new);
    let is_member = |id: NodeId| view.members.iter().any(|member| member.id == id);
    let chain = client.trust().followed();
    let joined = |id: NodeId| {
        let has = |version: &u64| chain.at(*version).is_some_and(|membership| membership.members.contains_key(&id));
        (0..=chain.version()).find(has).unwrap_or(u64::MAX)
    };
    match (named.as_slice(), number) {
        // This resumes a replacement, and the member has taken the name since that began.
        (&[member, former, ..], _)
            if is_member(member) && is_member(successor) && joined(member) >= joined(successor) =>
        {
            usage(
                format!("`{name}` is the name of member {member} and of the former member {former}"),
                "give the number of the node to replace",
            )
        }
        (&[latest, ..], _) => Ok(latest),
        ([], Some(number)) if others().any(|(id, _)| id == number) => Ok(number),
        ([], _) => fail(
            ErrorCode::NotFound,
            format!("`{name}` is not a current or former member, apart from the new node {successor}"),
        ),
    }
}

/// The earlier nodes that had the name of this one. Their replacement may be unfinished.
fn predecessors(view: &MembersView, node: NodeId) -> Vec<NodeId> {
    let mut earlier = nodes(view).skip_while(|(id, _)| *id != node);
    let Some((_, name)) = earlier.next() else { return Vec::new() };
    earlier.filter(|(_, known)| *known == name).map(|(id, _)| id).collect()
}

/// The members, then the former members, beginning with the last to have left.
fn nodes(view: &MembersView) -> impl Iterator<Item = (NodeId, &Name)> {
    let mut departed = Vec::from_iter(&view.departed);
    departed.sort_by_key(|gone| Reverse(gone.version));
    let members = view.members.iter().map(|member| (member.id, &member.member.name));
    members.chain(departed.into_iter().map(|gone| (gone.id, &gone.name)))
}

/// Waits until a node is up and, if it votes, Raft has it.
async fn await_member(context: &Context, client: &Client, id: NodeId, limit: &Limit) -> Done {
    let mut turn = 0;
    loop {
        // Each time at the next endpoint, so that none can prolong the wait.
        let view = client.starting_at(turn).list_members().await?;
        let there = view.members.iter().any(|member| member.id == id && member.reachable && member.applied.is_some());
        if there && view.settled {
            return Ok(());
        }
        if turn == 0 {
            context.out.note(&format!("waiting for {} to start and catch up", client.node_name(id)));
        }
        turn += 1;
        limit.pause(&format!("{} has not come up", client.node_name(id))).await?;
    }
}

async fn list(context: &Context) -> Done {
    let client = context.client(DEADLINE).await?;
    let document = json::Members::new(&client.list_members().await?, client.members().version);
    let out = &context.out;
    if out.is_json() {
        return out.json(&document);
    }
    let json::Members { membership, proved, settled, members, departed } = document;
    let state = if settled { "settled" } else { "a change of voters is in progress" };
    out.line(&format!("membership {membership} ({state})"))?;
    if proved < membership {
        out.warn(&format!("the membership is proved only up to version {proved} so far"));
    }
    let rows = members.into_iter().map(|member| {
        vec![
            member.id.to_string(),
            member.name,
            member.role.to_owned(),
            if member.reachable { "yes" } else { "no" }.to_owned(),
            member.raft,
            member.version,
            member.peer_address,
            member.client_address,
            member.needed.to_string(),
        ]
    });
    let headings = ["ID", "NODE", "ROLE", "REACHABLE", "RAFT", "VERSION", "PEERS", "CLIENTS", "SHARES"];
    out.table(&headings, rows.collect())?;
    if departed.is_empty() {
        return Ok(());
    }
    out.line("")?;
    let has_lost_shares = departed.iter().any(|gone| gone.leaked > 0);
    let rows = departed
        .into_iter()
        .map(|gone| vec![gone.id.to_string(), gone.name, gone.when, gone.leaked.to_string(), gone.open.to_string()]);
    out.table(&["ID", "FORMER NODE", "LEFT", "SHARES IT KEPT", "STILL A RISK"], rows.collect())?;
    if has_lost_shares {
        out.note("lost shares of post-quantum and ML-DSA keys stay a risk, whatever STILL A RISK says: `symbolon doctor` names those keys");
    }
    Ok(())
}
