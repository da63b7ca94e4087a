//! `symbolon ceremony`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::cli::common::ml_dsa;
use clap::Subcommand;
use symbolon_client::ceremony::{Ceremony, Shown, VouchedCeremony, is_spoken, spoken};
use symbolon_client::{Client, Error, KeyPurpose, KeySuite, Name, NewKey, RsaSize};
use symbolon_files::input::read_lines;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::request::{
    Action, AsCommand as _, KeyCeremony, KeyClass, Participant, RosterPlan, check_value_of,
};

use super::generation::{self, RsaOptions};
use super::{create, json};
use crate::cli::access::approval;
use crate::cli::common::context::{Context, DEADLINE, KEY_DEADLINE};
use crate::cli::common::names::node_names;
use crate::cli::common::out::{Done, fail, usage};
use crate::cli::common::{clients, files, parse};

/// Longest record of a ceremony, bytes.
const FILE_BYTES: usize = 16 << 20;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Plan the witnessed creation of a signing key
    ///
    /// Prints the digest that the participants confirm. The key's class is master unless --class is given.
    Plan(Plan),
    /// Confirm a plan as a participant
    Confirm(Target),
    /// Generate the key once all other participants have confirmed the plan
    Run(Target),
    /// Show confirmations and attestations, or one node's check value
    Show {
        /// Name of the key
        #[arg(value_parser = parse::name)]
        key: Name,
        /// Query only this node and print its check value for the key
        #[arg(long, value_parser = parse::name)]
        node: Option<Name>,
    },
    /// Attest the check value of a node that you are responsible for
    Attest(Attest),
    /// Write the ceremony record and commit its digest to the history
    Record(Record),
    /// Verify a ceremony record using only the genesis file
    Verify {
        /// Ceremony record
        file: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Plan {
    #[command(flatten)]
    key: create::Create,
    /// Signature suite of the key
    #[arg(long, value_parser = parse::suite, default_value = "ed25519")]
    suite: KeySuite,
    /// Size of an RSA key: 2048, 3072 or 4096 [default: 3072]
    #[arg(long, value_name = "N", value_parser = parse::rsa_size)]
    bits: Option<RsaSize>,
    /// A participant and the nodes they are responsible for; may be repeated. This client must be a participant
    #[arg(long = "participant", value_name = "CLIENT[=NODE,...]", value_parser = participant, required = true)]
    participants: Vec<(Name, Vec<Name>)>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    /// Digest of the plan
    #[arg(value_parser = parse::digest)]
    digest: Digest,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Attest {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Node to attest
    #[arg(long, value_parser = parse::name)]
    node: Name,
    /// Check value that the other participants have (32 digits)
    #[arg(long, value_name = "VALUE")]
    check: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Record {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Output file for the record
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Output file for a printable HTML page
    #[arg(long, value_name = "FILE")]
    page: Option<PathBuf>,
}

/// `alice` or `alice=node1,node2`.
fn participant(text: &str) -> Result<(Name, Vec<Name>), String> {
    let (name, nodes) = text.split_once('=').unwrap_or((text, ""));
    let nodes = nodes.split(',').filter(|node| !node.is_empty()).map(parse::name).collect::<Result<_, _>>()?;
    Ok((parse::name(name)?, nodes))
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Plan(args) => plan(context, args).await,
        Command::Confirm(Target { digest }) => approval::approve(context, &digest.to_string()).await,
        Command::Run(Target { digest }) => make(context, digest).await,
        Command::Show { key, node: None } => show(context, &key).await,
        Command::Show { key, node: Some(node) } => shown(context, &key, &node).await,
        Command::Attest(args) => attest(context, &args).await,
        Command::Record(args) => record(context, &args).await,
        Command::Verify { file } => verify(context, &file),
    }
}

async fn plan(context: &Context, mut args: Plan) -> Done {
    RsaOptions { bits: args.bits, no_wait: false }.check(args.suite)?;
    args.key.policy = args.key.policy.or_class(KeyClass::Master);
    let (client, name, mut key) = create::planned(context, args.key, KeyPurpose::Sign, Some(args.suite)).await?;
    // Who holds shares is confirmed before: nobody steps in.
    key.plan.spares = Vec::new();
    let ceremony = ceremony(&client, &key.plan, args.participants).await?;
    ml_dsa::advise(&context.out, args.suite, key.plan.threshold);
    let key = NewKey { ceremony: Some(ceremony), ..key };
    let digest = match args.bits {
        Some(size) => client.plan_rsa_ceremony(&name, size, key).await?,
        None => client.plan_ceremony_with(&name, args.suite, key).await?,
    };
    if context.out.is_json() {
        return context.out.json(&json::CeremonyPlanned { key: name.to_string(), digest: digest.to_string() });
    }
    context.out.line(&format!("the ceremony of key {name} is planned"))?;
    context.out.line(&format!("digest {digest}"))?;
    context
        .out
        .note(&format!("each participant reviews the plan with `symbolon approval show {digest}`, then confirms it"));
    Ok(())
}

/// Who takes part: the identities under which they are registered, and the release that the holders run.
async fn ceremony(client: &Client, plan: &RosterPlan, named: Vec<(Name, Vec<Name>)>) -> Done<KeyCeremony> {
    let registered = clients::all(client).await?;
    let mut participants = BTreeMap::new();
    for (name, nodes) in named {
        let Some(known) = registered.iter().find(|known| known.name == name) else {
            return fail(ErrorCode::NotFound, format!("there is no client `{name}`"));
        };
        let nodes = nodes.iter().map(|node| client.member_id(node)).collect::<Result<BTreeSet<NodeId>, _>>()?;
        if participants.insert(name.clone(), Participant { identity: known.key, nodes }).is_some() {
            return usage(
                format!("participant `{name}` is named twice"),
                "name its nodes together: --participant NAME=NODE,NODE",
            );
        }
    }
    let status = client.node_status().await?;
    let holders = status.nodes.iter().filter(|node| plan.roster.contains(&node.id));
    let releases: BTreeSet<&str> = holders.map(|node| node.release.as_str()).collect();
    match releases.iter().next() {
        Some(release) if releases.len() == 1 && !release.is_empty() => {
            Ok(KeyCeremony { participants, release: (*release).to_owned() })
        }
        _ => {
            let message = "the holders run different releases, or some are unreachable";
            Err(Error::new(ErrorCode::RosterUnreachable, message)
                .with_hint("`symbolon status` shows each node's release")
                .into())
        }
    }
}

async fn make(context: &Context, digest: Digest) -> Done {
    let client = context.client(KEY_DEADLINE).await?;
    let proposal = client.any_proposal(&digest.to_string()).await?;
    let run = client.run_ceremony(&proposal);
    let created = match proposal.body.action.as_action() {
        Some(Action::CreateKey { name, .. }) if proposal.body.action.new_key_id(&digest).suite() == KeySuite::Rsa => {
            generation::followed(context, &client, name, run).await?
        }
        _ => run.await?,
    };
    let Some(certified) = created.key.any_certified(created.version) else {
        return fail(ErrorCode::Internal, "a key was created without a certificate");
    };
    let name = &created.key.view.name;
    let check = spoken(&check_value_of(&certified.core));
    if context.out.is_json() {
        return context.out.json(&json::CeremonyRun {
            key: name.to_string(),
            key_id: created.key.view.id.to_string(),
            public_key: certified.public_key.to_string(),
            check_value: check,
            request_id: created.request_id.to_string(),
        });
    }
    ml_dsa::advise(&context.out, created.key.suite(), certified.core.threshold);
    context.out.line(&format!("key {name} is made"))?;
    context.out.line(&format!("public key {}", certified.public_key))?;
    context.out.line(&format!("check value {check}"))?;
    context.out.note("read the check value aloud; participants compare it with the value shown by their own nodes");
    Ok(())
}

async fn show(context: &Context, key: &Name) -> Done {
    let client = context.client(DEADLINE).await?;
    let Ceremony { record, certificate } = client.ceremony(key).await?;
    let check = certificate.map(|certificate| spoken(&check_value_of(&certificate.core)));
    let request = record.plan.request.verify_command(&client.trust().cluster())?;
    let id = request.key_id();
    let holders: Vec<NodeId> = match request.body().action.as_action() {
        Some(Action::CreateKey { plan, .. }) => plan.roster.clone(),
        _ => Vec::new(),
    };
    let attested: Vec<NodeId> = record.attestations.keys().copied().collect();
    let missing: Vec<NodeId> = holders.into_iter().filter(|node| !attested.contains(node)).collect();
    let document = json::CeremonyShown {
        key: key.to_string(),
        key_id: id.to_string(),
        check_value: check,
        confirmed: record.confirmations.keys().map(ToString::to_string).collect(),
        attested: node_names(&client, &attested),
        not_attested: node_names(&client, &missing),
        record: record.record.map(|digest| digest.to_string()),
    };
    if context.out.is_json() {
        return context.out.json(&document);
    }
    let list = |names: &[String]| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    context.out.line(&format!("key {key}, plan {}", request.digest()))?;
    context.out.line(&format!("check value {}", document.check_value.as_deref().unwrap_or("not there yet")))?;
    context.out.line(&format!("confirmed by {}", list(&document.confirmed)))?;
    context.out.line(&format!("attested {}; not yet {}", list(&document.attested), list(&document.not_attested)))?;
    context.out.line(&format!("record {}", document.record.as_deref().unwrap_or("not written yet")))
}

async fn shown(context: &Context, key: &Name, node: &Name) -> Done {
    let shown = context.client(DEADLINE).await?.shown_by(node, key).await?;
    print_shown(context, key, node, &shown, None)
}

fn print_shown(context: &Context, key: &Name, node: &Name, shown: &Shown, request: Option<String>) -> Done {
    let check = spoken(&shown.check);
    let release = shown.release.clone();
    if context.out.is_json() {
        let key = key.to_string();
        let node = node.to_string();
        return context.out.json(&json::NodeShows { key, node, check_value: check, release, request_id: request });
    }
    let did = if request.is_some() { "attested: " } else { "" };
    context.out.line(&format!("{did}{node} shows check value {check} for key {key}, and runs release {release}"))
}

async fn attest(context: &Context, args: &Attest) -> Done {
    let client = context.client(DEADLINE).await?;
    let shown = client.shown_by(&args.node, &args.key).await?;
    if !is_spoken(&args.check, &shown.check) {
        let message = format!("{} shows check value {}, not the one that was given", args.node, spoken(&shown.check));
        return fail(ErrorCode::WrongCheckValue, message);
    }
    let request = client.attest(&shown).await?;
    print_shown(context, &args.key, &args.node, &shown, Some(request.to_string()))
}

async fn record(context: &Context, args: &Record) -> Done {
    let mut outputs = context.outputs();
    let out = outputs.state("--out", &args.out)?;
    let page = outputs.optional(args.page.as_deref())?;
    let client = context.client(KEY_DEADLINE).await?;
    let genesis = client.trust().genesis().clone();
    // What was written and not closed, or closed without an answer, is closed once more: with the same digest.
    let mut file = match args.out.try_exists() {
        Ok(true) => read(&args.out, &genesis)?,
        _ => client.ceremony_record(&args.key).await?.into(),
    };
    if file.record.certificate.core.name != args.key {
        let message = format!("{} is the record of another key", args.out.display());
        return Err(Error::new(ErrorCode::LocalFile, message).with_hint("choose another file with --out").into());
    }
    if file.anchor.is_none() {
        // First the file: a digest in the history whose record is lost proves nothing.
        out.write(file.to_json(&genesis)?.as_bytes())?;
        file = client.close_vouched_ceremony((*file).clone()).await?;
        out.write(file.to_json(&genesis)?.as_bytes())?;
    }
    if let Some(page) = page {
        page.write(file.to_html(&genesis)?.as_bytes())?;
    }
    print_record(context, &file, &genesis)
}

fn read(path: &std::path::Path, genesis: &symbolon_protocol::genesis::Genesis) -> Done<VouchedCeremony> {
    let text = read_lines(path, FILE_BYTES).map_err(|error| match error.kind() {
        std::io::ErrorKind::InvalidData => files::refused(ErrorCode::VerificationFailed, path)(error),
        _ => files::unreadable(path, &error),
    })?;
    Ok(VouchedCeremony::parse(&text, genesis)?)
}

fn verify(context: &Context, path: &std::path::Path) -> Done {
    let genesis = context.genesis()?;
    let file = read(path, &genesis)?;
    if file.anchor.is_none() {
        let message = "the record is valid but has no proof of inclusion in the history: the ceremony was not closed";
        let hint = "the participant who planned it must run `symbolon ceremony record` again with this file";
        return Err(Error::new(ErrorCode::VerificationFailed, message).with_hint(hint).into());
    }
    print_record(context, &file, &genesis)?;
    context.out.note(&format!("the record is valid; the key's suite is {}", file.record.certificate.core.key.suite()));
    Ok(())
}

/// What a record proves, in short.
fn print_record(context: &Context, file: &VouchedCeremony, genesis: &symbolon_protocol::genesis::Genesis) -> Done {
    let proved = file.verify(genesis).map_err(|what| Error::new(ErrorCode::VerificationFailed, what))?;
    let (facts, entry) = proved;
    let document = json::CeremonyProved {
        key: facts.name.to_string(),
        key_id: facts.key.to_string(),
        public_key: file
            .record
            .certificate
            .core
            .verifying_key()
            .map_or_else(|| hex::encode(facts.public_key), |key| key.to_string()),
        check_value: spoken(&facts.check),
        participants: facts.ceremony.participants.keys().map(ToString::to_string).collect(),
        record: file.record.digest().to_string(),
        entry,
    };
    if context.out.is_json() {
        return context.out.json(&document);
    }
    context.out.line(&format!("key {} was made before {}", document.key, document.participants.join(", ")))?;
    context.out.line(&format!("public key {}", document.public_key))?;
    context.out.line(&format!("check value {}", document.check_value))?;
    let entry = document.entry.map(|entry| format!(", in the history as entry {entry}")).unwrap_or_default();
    context.out.line(&format!("record {}{entry}", document.record))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn participants_are_named_with_their_nodes() {
        let name = |text: &str| Name::new(text).unwrap();
        assert_eq!(participant("alice"), Ok((name("alice"), vec![])));
        assert_eq!(participant("alice=node1,node2"), Ok((name("alice"), vec![name("node1"), name("node2")])));
        assert!(participant("=node1").is_err() && participant("alice=no de").is_err());
    }
}
