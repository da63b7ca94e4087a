//! `symbolon secret import`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use symbolon_client::secrets::{PutOptions, SecretPath};
use symbolon_client::{Client, Error, Name};
use symbolon_files::input;
use symbolon_files::secret::{SecretFile, show_path};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits;
use zeroize::Zeroizing;

use super::json::Imported;
use super::run::MAX_VARIABLES;
use super::{arguments, dotenv, list, put};
use crate::cli::access::approvers::repeat_when_approved;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, usage};
use crate::cli::common::{files, parse};

const FILE_BYTES: usize = 1 << 20;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Folder for the secrets: with shop/, DB_PASSWORD becomes shop/DB_PASSWORD
    #[arg(value_parser = arguments::folder)]
    prefix: String,
    /// The .env file, or - for standard input
    #[arg(long, value_name = "FILE")]
    from: SecretFile,
    /// Key that protects the values [default: that of a secret's current version, or `secrets`]
    #[arg(long, value_parser = parse::name)]
    key: Option<Name>,
    /// Give existing secrets a new version
    #[arg(long)]
    overwrite: bool,
}

type Values = Vec<(SecretPath, Zeroizing<String>)>;

pub(super) async fn run(context: &Context, args: Args) -> Done {
    let mut values = read(context, args.from.existing()?, &args.prefix)?;
    let mut client = context.client(DEADLINE).await?;
    let mut imported = Imported::default();
    if !args.overwrite {
        let unchanged = find_unchanged(&client, &args.prefix, &values).await?;
        values.retain(|(path, _)| !unchanged.contains(path));
        imported.unchanged = unchanged.iter().map(SecretPath::to_string).collect();
    }
    let mut options = PutOptions::default();
    options.key = args.key;
    options.if_latest = (!args.overwrite).then_some(0);
    for (path, value) in &values {
        let (_, created_key) =
            put::write(context, &mut client, path, value.as_bytes(), &options).await.inspect_err(|_| {
                let done = imported.written.len();
                let all = values.len();
                context.out.warn(&format!(
                    "stopped at `{path}`, after {done} of {all} secrets: repeat the command to continue"
                ));
            })?;
        imported.created_key = imported.created_key.or(created_key);
        imported.written.push(path.to_string());
    }
    if context.out.is_json() {
        return context.out.json(&imported);
    }
    imported.written.iter().try_for_each(|path| context.out.line(&format!("wrote secret {path}")))?;
    imported.unchanged.iter().try_for_each(|path| context.out.line(&format!("secret {path} is unchanged")))?;
    context.out.note(&format!(
        "`symbolon secret run --env-prefix {} -- COMMAND` sets the variables; the file still holds their values",
        args.prefix
    ));
    Ok(())
}

fn read(context: &Context, file: &Path, prefix: &str) -> Done<Values> {
    let text = Zeroizing::new(input::read_text(file, FILE_BYTES).map_err(|error| files::unreadable(file, &error))?);
    let refused =
        |problem: &str| usage(format!("{}: {problem}", show_path(file)), "nothing was written; correct the file");
    let variables = match dotenv::parse(&text) {
        Ok(variables) if variables.is_empty() => return refused("it sets no variable"),
        Ok(variables) if variables.len() > MAX_VARIABLES => {
            return refused(&format!("it sets more than {MAX_VARIABLES} variables"));
        }
        Ok(variables) => variables,
        Err(problem) => return refused(&problem),
    };
    let mut values = Values::new();
    let mut lines = BTreeMap::new();
    for (name, dotenv::Variable { line, value }) in variables {
        let Ok(path) = SecretPath::new(&format!("{prefix}{name}")) else {
            return refused(&format!("the name on line {line} makes the path too long"));
        };
        if value.len() > limits::SECRET_BYTES {
            return refused(&format!("the value of line {line} has more than {} bytes", limits::SECRET_BYTES));
        }
        if let Some(other) = lines.insert(name.to_ascii_uppercase(), line) {
            let first = other.min(line);
            let second = other.max(line);
            context.out.warn(&format!(
                "the names of lines {first} and {second} differ only in case, so `secret run --env-prefix` refuses them"
            ));
        }
        if name.contains(|letter: char| letter.is_ascii_lowercase()) {
            context.out.warn(&format!(
                "the name of line {line} has lower case, which `secret run --env-prefix` turns into upper case"
            ));
        }
        values.push((path, value));
    }
    Ok(values)
}

/// The secrets that have their value already. Refuses any that exists with another.
async fn find_unchanged(client: &Client, prefix: &str, values: &Values) -> Result<BTreeSet<SecretPath>, Error> {
    const HINT: &str = "nothing was written; --overwrite gives existing secrets a new version";
    let existing: BTreeSet<_> = list::all(client, prefix).await?.into_iter().map(|secret| secret.record.path).collect();
    let mut unchanged = BTreeSet::new();
    for (path, value) in values.iter().filter(|(path, _)| existing.contains(path)) {
        let problem = match client.get_secret(path, None).await {
            Ok(secret) if secret.value.as_slice() == value.as_bytes() => {
                unchanged.insert(path.clone());
                continue;
            }
            Ok(_) => "with another value".to_owned(),
            Err(error) if error.is_retryable() || error.proposal().is_some() => {
                return Err(repeat_when_approved(error));
            }
            Err(error) => format!("and cannot be compared: {}", error.message()),
        };
        return Err(Error::new(ErrorCode::AlreadyExists, format!("secret `{path}` exists {problem}")).with_hint(HINT));
    }
    Ok(unchanged)
}
