//! `symbolon secret run`: reads every secret, then replaces this process with the command.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::time::Duration;

use clap::ArgGroup;
use futures::stream::{self, StreamExt as _};
use symbolon_client::secret_names::{Position, decode};
use symbolon_client::secrets::{Secret, SecretPath};
use symbolon_client::{Client, Error};
use symbolon_protocol::error::ErrorCode;
use tokio::io::AsyncWriteExt as _;
use zeroize::Zeroizing;

use super::{arguments, field, list};
use crate::cli::access::approvers::repeat_when_approved;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, Stop, fail, usage};

/// Secrets for one command.
pub(super) const MAX_VARIABLES: usize = 1_024;
/// Secrets that are read at the same time.
const AT_ONCE: usize = 16;
/// The variables that say who this client is and where its cluster is.
const OWN: &str = "SYMBOLON_";
/// Starts of variables that make common programs load code. Whoever may write below a prefix must not get to set them.
const LOADS_CODE: [&str; 11] = [
    "LD_",
    "DYLD_",
    "GCONV_PATH",
    "BASH_ENV",
    "NODE_OPTIONS",
    "PYTHON",
    "PERL5",
    "RUBYOPT",
    "RUBYLIB",
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
];
/// A shell's exit codes for a command that cannot be started.
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("secrets").required(true).multiple(true).args(["variables", "prefixes", "stdin"])))]
pub(crate) struct Args {
    /// Set a variable to the value of a secret, or with PATH#FIELD to one of its fields; may be repeated
    #[arg(long = "env", value_name = "NAME=PATH", value_parser = variable)]
    variables: Vec<(String, Source)>,
    /// Set a variable for each secret under a prefix: with shop/, shop/db-password becomes DB_PASSWORD, and with
    /// APP_=shop/ it becomes APP_DB_PASSWORD; may be repeated
    #[arg(long = "env-prefix", value_name = "[NAME=]PREFIX", value_parser = prefix)]
    prefixes: Vec<Prefix>,
    /// Pass this secret on the command's standard input; the value may be binary
    #[arg(long, value_name = "PATH", value_parser = source)]
    stdin: Option<Source>,
    /// Use this field of every secret for which PATH#FIELD names none
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// A secret, or one of its fields.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Source {
    path: SecretPath,
    field: Option<String>,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path)?;
        self.field.iter().try_for_each(|field| write!(f, "#{field}"))
    }
}

impl Source {
    fn select(&self, secret: &Secret, default_field: Option<&str>) -> Result<Zeroizing<Vec<u8>>, Error> {
        let field = self.field.as_deref().or(default_field);
        field.map_or_else(|| Ok(secret.value.clone()), |name| field::select(&self.path, &secret.value, name))
    }
}

fn source(text: &str) -> Result<Source, &'static str> {
    let (path, field) = text.split_once('#').map_or((text, None), |(path, field)| (path, Some(field.to_owned())));
    Ok(Source { path: arguments::path(path)?, field })
}

#[derive(Debug, Clone)]
struct Prefix {
    of_names: String,
    of_paths: String,
}

pub(super) fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| !c.is_ascii_digit()) && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

const NAME_FORM: &str = "a variable's name has letters, digits and _, and does not start with a digit";

fn variable(text: &str) -> Result<(String, Source), &'static str> {
    let (name, path) = text.split_once('=').ok_or("NAME=PATH is expected")?;
    if is_name(name) { Ok((name.to_owned(), source(path)?)) } else { Err(NAME_FORM) }
}

fn prefix(text: &str) -> Result<Prefix, &'static str> {
    let (of_names, of_paths) = text.split_once('=').unwrap_or(("", text));
    if !of_names.is_empty() && !is_name(of_names) {
        return Err(NAME_FORM);
    }
    Ok(Prefix { of_names: of_names.to_owned(), of_paths: arguments::folder(of_paths)? })
}

impl Prefix {
    fn name_of(&self, path: &SecretPath) -> String {
        let rest = path.as_str().strip_prefix(&self.of_paths).unwrap_or_default();
        let rest =
            decode(rest, Position::Inner).replace(|c: char| !c.is_ascii_alphanumeric(), "_").to_ascii_uppercase();
        format!("{}{rest}", self.of_names)
    }
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    let Some((program, arguments)) = args.command.split_first() else {
        return usage("no command was given", "put it after --");
    };
    let client = context.client(DEADLINE).await?;
    let variables = variables(&client, &args).await?;
    let secrets =
        read_all(context, &client, variables.values().chain(&args.stdin).map(|source| &source.path).collect()).await?;

    let mut command = std::process::Command::new(program);
    command.args(arguments);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_bytes().starts_with(OWN.as_bytes())) {
        command.env_remove(name);
    }
    for (path, secret) in &secrets {
        for (name, source) in variables.iter().filter(|(_, source)| source.path == **path) {
            let value = source.select(secret, args.field.as_deref())?;
            if value.contains(&0) {
                let message = format!("secret `{source}` has a NUL byte, which variable {name} cannot hold");
                return usage(message, "pass it with --stdin, or store it in base64");
            }
            if source.field.is_none() && args.field.is_none() && field::is_object(&value) {
                context
                    .out
                    .note(&format!("{name} gets a whole JSON object: `--env {name}={path}#FIELD` selects a field"));
            }
            command.env(name, OsStr::from_bytes(&value));
        }
        if let Some(source) = args.stdin.as_ref().filter(|source| source.path == **path) {
            let failed = |error| Error::new(ErrorCode::LocalFile, format!("cannot fill a pipe with `{path}`: {error}"));
            command.stdin(filled_pipe(&source.select(secret, args.field.as_deref())?).await.map_err(failed)?);
        }
    }
    // Warnings that wait for the end of this command are due now.
    context.out.finish(None);
    let error = command.exec();
    let told = Error::file("run", Path::new(program), &error).with_hint("check the command after --");
    context.out.finish(Some(told.into()));
    Err(Stop::Told(if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE }))
}

/// The secret of each variable. A secret that `--env` names gets no second variable from a prefix.
async fn variables(client: &Client, args: &Args) -> Done<BTreeMap<String, Source>> {
    let mut wanted = args.variables.clone();
    let is_named =
        |path: &SecretPath| args.variables.iter().map(|(_, of)| of).chain(&args.stdin).any(|of| of.path == *path);
    for prefix in &args.prefixes {
        let found = list::all(client, &prefix.of_paths).await?;
        if found.is_empty() {
            return fail(ErrorCode::NotFound, format!("this client sees no secret under `{}`", prefix.of_paths));
        }
        for path in found.into_iter().map(|secret| secret.record.path).filter(|path| !is_named(path)) {
            let name = prefix.name_of(&path);
            if let Some(why) = objection(&name) {
                let hint =
                    format!("name its variable with --env NAME={path}, or use --env-prefix APP_={}", prefix.of_paths);
                return usage(format!("secret `{path}` would set variable {name}, which {why}"), &hint);
            }
            wanted.push((name, Source { path, field: None }));
        }
    }
    if wanted.len() > MAX_VARIABLES {
        return usage(
            format!("a command gets at most {MAX_VARIABLES} variables, not {}", wanted.len()),
            "use a longer prefix",
        );
    }
    let mut variables = BTreeMap::new();
    for (name, path) in wanted {
        if let Some(other) = variables.insert(name.clone(), path.clone()).filter(|other| *other != path) {
            let message = format!("secrets `{other}` and `{path}` would both set variable {name}");
            return usage(message, "give one of them another name with --env NAME=PATH");
        }
    }
    Ok(variables)
}

/// Why a variable whose name comes from a secret's path is refused.
fn objection(name: &str) -> Option<&'static str> {
    if !is_name(name) {
        Some("starts with a digit")
    } else if ["PATH", "ENV"].contains(&name) || LOADS_CODE.iter().chain([&OWN]).any(|start| name.starts_with(start)) {
        Some("controls how programs run")
    } else {
        std::env::var_os(name).map(|_| "is set already")
    }
}

/// Tries every secret, so that one run asks for all the approvals that are needed.
async fn read_all<'a>(
    context: &Context,
    client: &Client,
    paths: BTreeSet<&'a SecretPath>,
) -> Done<Vec<(&'a SecretPath, Secret)>> {
    let reads = stream::iter(paths).map(|path| async move { (path, client.get_secret(path, None).await) });
    let mut reads = reads.buffered(AT_ONCE);
    let mut secrets = Vec::new();
    let mut failure = None;
    while let Some((path, result)) = reads.next().await {
        match result {
            Ok(secret) => secrets.push((path, secret)),
            // The others would only wait for the same outage.
            Err(error) if error.is_retryable() => return Err(error.into()),
            Err(error) => {
                context.out.warn(&format!("cannot read secret `{path}`: {}", error.message()));
                failure.get_or_insert(error);
            }
        }
    }
    failure.map_or(Ok(secrets), |error| Err(repeat_when_approved(error).into()))
}

/// The reading end of a pipe that holds `bytes`. Nothing reads it yet, so they must fit its buffer of normally 64 KiB.
async fn filled_pipe(bytes: &[u8]) -> io::Result<OwnedFd> {
    let (mut sender, receiver) = tokio::net::unix::pipe::pipe()?;
    tokio::time::timeout(Duration::from_secs(5), sender.write_all(bytes)).await??;
    receiver.into_blocking_fd()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_path_becomes_the_name_of_a_variable() {
        let name = |text: &str, path: &str| prefix(text).unwrap().name_of(&SecretPath::new(path).unwrap());
        for text in ["shop", "shop/", "shop/*"] {
            assert_eq!(name(text, "shop/db/pass-word.2"), "DB_PASS_WORD_2");
        }
        assert_eq!(name("APP_=shop/", "shop/ld-preload"), "APP_LD_PRELOAD");
        assert!(["", "/", "*", "1A=shop/", "A B=shop/"].iter().all(|text| prefix(text).is_err()));
        assert!(["A", "=a", "1A=a", "A-B=a", "A="].iter().all(|text| variable(text).is_err()));
    }

    #[test]
    fn a_path_cannot_choose_a_variable_that_runs_code() {
        for name in ["LD_PRELOAD", "PATH", "BASH_ENV", "PYTHONPATH", "SYMBOLON_IDENTITY", "2FA"] {
            assert!(objection(name).is_some(), "{name}");
        }
        assert_eq!(objection("SHOP_DB_PASSWORD"), None);
    }
}
