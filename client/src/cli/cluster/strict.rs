//! `symbolon cluster strict`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use clap::Subcommand;
use symbolon_client::{Client, Error, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::strict::{Blocker, NodeKey, Switch};
use symbolon_protocol::membership::Membership;

use super::json;
use super::member::wait::Limit;
use crate::cli::common::clients::GivenKey;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::BARRIER_DEADLINE;
use crate::cli::common::out::{Done, fail, first_of, usage};
use crate::cli::common::{files, parse};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List what keeps the cluster from becoming strict, with the step for each; once it is strict, show its pin
    Status {
        /// Exit 5 unless the cluster is strict on every member
        #[arg(long)]
        check: bool,
    },
    /// Tell the cluster that registered identities or second factors have an ML-DSA key
    Declare {
        /// The .pub files of identities from `identity new --strict` [default: your identity and second factor]
        #[arg(value_name = "FILE")]
        files: Vec<String>,
    },
    /// Make the cluster strict (preview); this cannot be undone, and needs the approvals of `member add`
    Switch(Args),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// For every member, the line that `symbolond strict-key` prints on its machine, or a file with such lines
    #[arg(required = true, value_name = "LINE|FILE")]
    keys: Vec<String>,
    /// Clients that may stop working until they get new identities
    #[arg(long, value_name = "CLIENT,...", value_delimiter = ',', value_parser = parse::name)]
    lock_out: Vec<Name>,
    /// Accept that all sessions and tokens end
    #[arg(long)]
    end_sessions: bool,
    /// Accept that logins with ECDSA or EdDSA tokens stop working
    #[arg(long)]
    end_curve_logins: bool,
    /// How long to wait for every member to apply the switch
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse::duration)]
    wait: Duration,
}

pub(super) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Status { check } => status(context, check).await,
        Command::Declare { files } => declare(context, &files).await,
        Command::Switch(args) => switch(context, args).await,
    }
}

/// The way to remove a blocker.
fn step(blocker: &Blocker, membership: &Membership) -> String {
    let is_administrator =
        matches!(blocker, Blocker::Identity { client, .. } if membership.administrators.contains_key(client));
    let who = match (is_administrator, membership.administrators.len()) {
        (false, _) => "an administrator",
        (true, 1) => "a second administrator, whom you must add first,",
        (true, _) => "another administrator",
    };
    match blocker {
        Blocker::Identity { client, is_essential } => format!(
            "run `symbolon cluster strict declare FILE.pub`. If its identity was not made with --strict, first create one \
             with `symbolon identity new --strict --file FILE`, and have {who} run `symbolon client set-identity \
             {client} --public-key FILE.pub --overlap 1h`{}",
            lock_out(client, *is_essential)
        ),
        Blocker::Factor { client, is_essential, .. } => format!(
            "replace it by one from `symbolon identity new --strict` with `symbolon client credential`, then run \
             `symbolon cluster strict declare FILE.pub`{}",
            lock_out(client, *is_essential)
        ),
        Blocker::Custodian(name) => format!(
            "if `symbolon custodian list` shows the new files as pending, wait; otherwise have the custodian run \
             `symbolon custodian new {name} --strict --existing --key FILE --out NEW`, and run `symbolon custodian set`"
        ),
        Blocker::Overlap(client) => format!(
            "wait for the end of the overlap; or, once nothing uses that identity, switch with --lock-out {client}, which \
             leaves its declared identity working"
        ),
        Blocker::Sessions(_) => "switch with --end-sessions, and have their users log in again".to_owned(),
        Blocker::Restore => "run `symbolon restore confirm`".to_owned(),
        Blocker::Members => "wait; `symbolon member list` shows what it waits for".to_owned(),
        Blocker::LoginRole(_) | Blocker::AuthMount { .. } => {
            "check that its issuer signs with RSA, then switch with --end-curve-logins".to_owned()
        }
    }
}

fn lock_out(client: &Name, is_essential: bool) -> String {
    if is_essential { String::new() } else { format!(". Or skip all this, and switch with --lock-out {client}") }
}

async fn document(client: &Client) -> Done<json::Strictness> {
    let readiness = client.strict_readiness().await?;
    client.list_members().await?;
    let waiting = if readiness.is_strict { client.members_before_switch().await } else { Vec::new() };
    let blocker =
        |blocker: &Blocker| json::Blocker { what: blocker.to_string(), step: step(blocker, &client.members()) };
    Ok(json::Strictness {
        strict: readiness.is_strict,
        pin: client.trust().followed().pin().map(|pin| pin.to_string()),
        waiting_for: waiting.iter().map(Name::to_string).collect(),
        blockers: readiness.blockers.iter().map(blocker).collect(),
    })
}

fn show(context: &Context, document: &json::Strictness) -> Done {
    let out = &context.out;
    if out.is_json() {
        return out.json(document);
    }
    out.line(match (document.strict, document.blockers.is_empty()) {
        (true, _) => "the cluster is strict",
        (false, true) => "the cluster is not strict, and ready for `symbolon cluster strict switch`",
        (false, false) => "the cluster is not strict, and these things block the switch:",
    })?;
    for json::Blocker { what, step } in &document.blockers {
        out.line(&format!("- {what}"))?;
        out.line(&format!("  {step}"))?;
    }
    if let Some(pin) = &document.pin {
        out.line(&format!("pin {pin}"))?;
        out.note("keep the pin with the cluster id: new clients and nodes, custodians and restores need it");
    }
    if !document.waiting_for.is_empty() {
        out.warn(&format!("no confirmation of that from {}", first_of(document.waiting_for.iter())));
    }
    Ok(())
}

async fn status(context: &Context, check: bool) -> Done {
    let document = document(&context.client(DEADLINE).await?).await?;
    show(context, &document)?;
    if check && !(document.strict && document.waiting_for.is_empty()) {
        return fail(ErrorCode::WrongState, "the cluster is not strict on every member");
    }
    Ok(())
}

async fn declare(context: &Context, files: &[String]) -> Done {
    const HINT: &str = "`symbolon identity new --strict` creates an identity that has one, and its .pub file";
    let mut openings = Vec::new();
    for (position, file) in (1..).zip(files) {
        let Some(opening) = GivenKey::read(file)?.opening else {
            return usage(
                format!("public key {position} is cut short, or has no ML-DSA key: nothing was declared"),
                HINT,
            );
        };
        openings.push(opening);
    }
    let client = context.client(DEADLINE).await?;
    if files.is_empty() {
        openings = client.own_openings();
    }
    if openings.is_empty() {
        return usage("your identity has no ML-DSA key", HINT);
    }
    let mut declared = Vec::new();
    for opening in &openings {
        client.declare(opening).await?;
        declared.extend(opening.commitment().map(|key| key.to_string()));
    }
    if context.out.is_json() {
        return context.out.json(&json::Declared { declared });
    }
    declared.iter().try_for_each(|key| context.out.line(&format!("identity {key} has an ML-DSA key")))
}

fn read_keys(arguments: &[String]) -> Done<Vec<NodeKey>> {
    const HINT: &str = "run `sudo symbolond strict-key --config FILE` on each node's machine";
    let mut keys = Vec::new();
    for (position, argument) in (1..).zip(arguments) {
        let text = if argument.trim_start().starts_with("symbolon-") && argument.contains(':') {
            argument.clone()
        } else {
            files::read_lines(Path::new(argument), ErrorCode::InvalidArgument).map_err(|stop| stop.with_hint(HINT))?
        };
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let invalid = |error| {
                Error::new(ErrorCode::InvalidArgument, format!("key argument {position}: {error}")).with_hint(HINT)
            };
            keys.push(line.parse().map_err(invalid)?);
        }
    }
    Ok(keys)
}

/// Finds the member of each key. The cluster checks that none is left out.
fn by_member(client: &Client, keys: Vec<NodeKey>) -> Done<BTreeMap<NodeId, NodeKey>> {
    let cluster = client.trust().cluster();
    let membership = client.members();
    let mut nodes = BTreeMap::new();
    for key in keys {
        let Some((node, _)) = membership.members.iter().find(|(_, member)| key.is_of(&member.key, &cluster)) else {
            let message = format!("the key {} is not from a member of this cluster", key.commitment());
            return usage(message, "nothing was changed; `symbolon member list` names the nodes");
        };
        nodes.insert(*node, key);
    }
    Ok(nodes)
}

async fn switch(context: &Context, args: Args) -> Done {
    let keys = read_keys(&args.keys)?;
    let client = context.client(BARRIER_DEADLINE).await?;
    client.list_members().await?;
    let nodes = by_member(&client, keys)?;
    // A second run only checks and waits.
    if !client.trust().strictness().is_strict() {
        let switch = Switch {
            nodes: nodes.clone(),
            locked_out: args.lock_out.into_iter().collect(),
            ends_sessions: args.end_sessions,
            ends_curve_logins: args.end_curve_logins,
        };
        client.switch_to_strict(switch).await.map_err(|error| match error.code() {
            ErrorCode::WrongState => {
                error.with_hint("`symbolon cluster strict status` lists everything, with the steps")
            }
            ErrorCode::PermissionDenied if !client.members().administrators.values().any(|key| *key == client.identity()) => error.with_hint(
                "an identity that was replaced cannot switch, even during its overlap: use the new one; if this is the new \
                 one, have its `symbolon client set-identity` run again",
            ),
            _ => error,
        })?;
    }
    check_bound(&client, &nodes)?;
    let limit = Limit::new(args.wait);
    loop {
        let waiting = client.members_before_switch().await;
        if waiting.is_empty() {
            return show(context, &document(&client).await?);
        }
        let names = first_of(waiting.iter());
        limit
            .pause(&format!(
                "the cluster is strict, but the switch is not yet applied on {names}: start or remove what is down"
            ))
            .await?;
    }
}

/// Checks that the switch has bound the keys which the operator has read on the machines.
fn check_bound(client: &Client, nodes: &BTreeMap<NodeId, NodeKey>) -> Done {
    let followed = client.trust().followed();
    for (node, key) in nodes {
        let bound = followed
            .voucher_scope()
            .zip(followed.member(*node))
            .map(|(scope, member)| scope.commitment_of(&member.key));
        if bound != Some(key.commitment()) {
            let message = format!("the cluster has switched with another key for {}", client.node_name(*node));
            return fail(ErrorCode::VerificationFailed, message);
        }
    }
    Ok(())
}
