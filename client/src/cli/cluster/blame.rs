//! `symbolon blame`: what proves that a node broke the rules, to take along and to check elsewhere.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use symbolon_client::{Client, Error, Name};
use symbolon_files::input::read_lines;
use symbolon_protocol::blame::Proofs;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits::MESSAGE_BYTES;
use symbolon_protocol::wire::{decode, encode};

use super::json;
use crate::cli::common::context::{Context, DEADLINE, named_nodes};
use crate::cli::common::out::{Done, fail};
use crate::cli::common::{files, parse};

/// Longest file of proofs, bytes: hexadecimal of a message and of what is signed around it.
const FILE_BYTES: usize = 2 * (MESSAGE_BYTES + 256 * 1024);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show each node's evidence against a given node
    Show {
        /// Name or number of the accused node
        #[arg(value_parser = parse::name)]
        node: Name,
        /// Number of the blame record [default: the latest]
        #[arg(long, value_name = "N")]
        number: Option<u64>,
        /// Write the proofs from the first node that has any to a file
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Verify a file of proofs offline
    Verify {
        /// File of proofs; - for standard input
        file: PathBuf,
    },
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    let client = context.client(DEADLINE).await?;
    match command {
        Command::Show { node, number, out } => show(context, &client, node, number, out.as_deref()).await,
        Command::Verify { file } => verify(context, &client, &file),
    }
}

async fn show(context: &Context, client: &Client, node: Name, number: Option<u64>, out: Option<&Path>) -> Done {
    let out = context.outputs().optional(out)?;
    let named = named_nodes(client, &[node]).await?;
    let Some(accused) = named.first().copied() else { return fail(ErrorCode::NotFound, "no node was given") };
    let told = client.show_blame(accused, number).await?;
    let all: Vec<(String, Proofs)> =
        told.iter().filter_map(|one| Some((one.node.clone(), one.result.as_ref().ok()?.clone()))).collect();
    let Some((_, first)) = all.first() else {
        let why = told.into_iter().find_map(|one| one.result.err());
        return Err(why.unwrap_or_else(|| Error::new(ErrorCode::Unreachable, "no node answers")).into());
    };
    if let Some(out) = out {
        out.write(format!("{}\n", hex::encode(encode(first))).as_bytes())?;
    }
    print(context, client, &all)
}

fn verify(context: &Context, client: &Client, path: &Path) -> Done {
    let text = read_lines(path, FILE_BYTES).map_err(files::refused(ErrorCode::VerificationFailed, path))?;
    let digits: String = text.split_whitespace().collect();
    let proofs = hex::decode(digits).ok().and_then(|bytes| decode::<Proofs>(&bytes).ok());
    let Some(proofs) = proofs else {
        return fail(ErrorCode::VerificationFailed, format!("{} contains no proofs", path.display()));
    };
    if !client.holds(&proofs) {
        let message = format!("nothing is proved against {}", client.node_name(proofs.accused));
        return fail(ErrorCode::VerificationFailed, message);
    }
    print(context, client, &[(path.display().to_string(), proofs)])
}

fn print(context: &Context, client: &Client, all: &[(String, Proofs)]) -> Done {
    let proofs: Vec<json::Proof> = all.iter().flat_map(|(by, proofs)| json::Proof::all(client, by, proofs)).collect();
    if context.out.is_json() {
        return context.out.json(&json::Blames { proofs });
    }
    let dash = || "-".to_owned();
    let rows = proofs.into_iter().map(|proof| {
        let number = proof.number.map_or_else(dash, |number| format!("{number} of {}", proof.count));
        vec![proof.node, proof.by, proof.kind.to_owned(), number, proof.time.unwrap_or_else(dash)]
    });
    context.out.table(&["NODE", "BY", "PROVED", "NUMBER", "TIME"], rows.collect())
}
