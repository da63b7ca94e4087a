//! What every command needs: the output and, when it asks for one, a client.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use symbolon_client::connection::{Connection, ConnectionArgs};
use symbolon_client::encryption::EncryptionContext;
use symbolon_client::profiles::Profiles;
use symbolon_client::trust::Trust;
use symbolon_client::{Client, Error, Name, UNCONFIRMED, UNJUSTIFIED, UNPINNED, WAITING, load_genesis, roster};
use symbolon_files::escape::excerpt;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::evaluate::Label;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::strict::Strictness;
use symbolon_protocol::multiparty::PROGRESS;

use super::out::{Done, Out, Stop, Style, usage};
use super::outputs::Outputs;
use super::parse;

/// Deadline of most calls.
pub(crate) const DEADLINE: Duration = Duration::from_secs(10);
/// Deadline where a key is made or shares are moved.
pub(crate) const KEY_DEADLINE: Duration = Duration::from_secs(60);

/// Below the directory of the profiles, where each login has a directory.
pub(crate) const LOGINS: &str = "logins";

/// Options common to all commands. Flags override environment variables.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Global {
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    /// Timeout of each call, in seconds or as a duration such as 30s [default: 10; 30 to withdraw a permission; 60 to
    /// generate, refresh or reshare a key; none to generate an RSA key]
    #[arg(long, global = true, value_name = "SECONDS", value_parser = parse::seconds, help_heading = "Common options")]
    pub(crate) timeout: Option<Duration>,
    /// Request attribute for policies, or the encryption context where a command has one; may be repeated
    #[arg(long, global = true, value_name = "NAME=VALUE", value_parser = parse::tag, help_heading = "Common options")]
    pub(crate) context: Vec<(String, String)>,
    /// Tell approvers why, if the command needs their approval; up to 512 bytes
    #[arg(long, global = true, value_name = "TEXT", value_parser = parse::justification, help_heading = "Common options")]
    pub(crate) justification: Option<String>,
    /// Output format
    #[arg(
        short = 'o',
        long = "output",
        global = true,
        value_enum,
        default_value_t = Style::Table,
        value_name = "FORM",
        help_heading = "Common options"
    )]
    pub(crate) output: Style,
}

/// Prints what the library reports while a call goes on.
struct Reporter {
    out: Arc<Out>,
    /// The notes that were printed. None is repeated.
    noted: Mutex<BTreeSet<String>>,
}

impl Reporter {
    fn report(&self, Refusal { code, message, details, .. }: &Refusal) {
        if let Some(progress) = details.get(PROGRESS) {
            self.note_once(&format!("preparing for ECDSA: {progress}"));
        } else if details.contains_key(WAITING) {
            self.note_once(&format!("still waiting: {message}; `symbolon status` shows which are missing"));
        } else if [UNCONFIRMED, UNJUSTIFIED, UNPINNED].iter().any(|mark| details.contains_key(*mark)) {
            self.out.warn(message);
        } else {
            self.out.warn(&format!("{code}: {message}; trying another node"));
        }
    }

    fn note_once(&self, text: &str) {
        if self.noted.lock().unwrap_or_else(PoisonError::into_inner).insert(text.to_owned()) {
            self.out.note(text);
        }
    }
}

/// What every command needs.
pub(crate) struct Context {
    /// Where results and errors go.
    pub(crate) out: Arc<Out>,
    /// An error here concerns only the commands that connect.
    connection: Result<Connection, Error>,
    global: Global,
    /// The latest client of the command.
    client: Mutex<Option<Client>>,
}

impl Context {
    pub(crate) fn new(connection: Result<Connection, Error>, global: Global) -> Self {
        Self { out: Arc::new(Out::new(global.output)), connection, global, client: Mutex::default() }
    }

    /// A client with this deadline, unless the user set one.
    pub(crate) async fn client(&self, deadline: Duration) -> Done<Client> {
        let mut config = self.connection()?.load()?;
        config.deadline = self.deadline(deadline);
        config.context = self.attributes();
        let reporter = Reporter { out: Arc::clone(&self.out), noted: Mutex::default() };
        config.report = Some(Arc::new(move |refusal: &Refusal| reporter.report(refusal)));
        let mut client = self.connection()?.connect(config).await?.reporting_waits();
        if self.global.timeout.is_none() {
            client = client.outlasting_generations();
        }
        if let Some(text) = &self.global.justification {
            client = client.with_justification(text).await?;
        }
        *self.client.lock().unwrap_or_else(PoisonError::into_inner) = Some(client.with_deadline(client.deadline()));
        Ok(client)
    }

    /// A client for the commands whose `--context` is an [encryption context](Self::encryption_context), not request attributes.
    pub(crate) async fn encrypting_client(&self) -> Done<Client> {
        Ok(self.client(DEADLINE).await?.with_context(BTreeMap::new()))
    }

    /// `--context` as what a ciphertext is bound to. Dropping a repeated name would bind it to less than the user meant.
    pub(crate) fn encryption_context(&self) -> Done<EncryptionContext> {
        let mut context = EncryptionContext::new();
        for (name, value) in &self.global.context {
            if context.insert(name.clone(), value.clone()).is_some() {
                return usage(format!("--context {} is given twice", excerpt(name)), "give each name once");
            }
        }
        Label::check_context(&context)?;
        Ok(context)
    }

    /// Makes the error of a command say so if the command has committed a change.
    pub(crate) fn mention_commit(&self, stop: Stop) -> Stop {
        let client = self.client.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(request) = client.as_ref().and_then(Client::last_committed) else { return stop };
        match stop {
            // The library knows best what became of the request itself.
            Stop::Error(error) if error.request_id() != Some(request) => error.after_commit(request).into(),
            Stop::Gone => Error::new(ErrorCode::LocalFile, "standard output was closed").after_commit(request).into(),
            other => other,
        }
    }

    /// The founding document, for what needs no cluster.
    pub(crate) fn genesis(&self) -> Done<Genesis> {
        Ok(load_genesis(&self.connection()?.genesis_path()?)?)
    }

    /// What this machine knows of the configured cluster without asking it.
    pub(crate) fn trust(&self) -> Done<Trust> {
        Ok(self.connection()?.trust()?)
    }

    /// The strictness of the configured cluster; off if there is none.
    pub(crate) fn strictness(&self) -> Strictness {
        self.trust().map(|trust| trust.strictness()).unwrap_or_default()
    }

    /// Whether a flag or variable names the genesis file, and not a profile.
    pub(crate) fn names_genesis(&self) -> bool {
        self.global.connection.given.genesis.as_ref().is_some_and(|path| !path.as_os_str().is_empty())
    }

    /// Says how to go on if a session has ended.
    pub(crate) fn explain_ended_session(&self, stop: Stop) -> Stop {
        let is_login = || self.identity_path().is_ok_and(|path| is_login(&path));
        match stop {
            Stop::Error(error) if error.code() == ErrorCode::UnknownClient && is_login() => {
                let ended = Error::new(ErrorCode::UnknownClient, "the session has expired or was revoked");
                ended.with_hint("run `symbolon login` again").into()
            }
            other => other,
        }
    }

    /// Attributes of every request.
    pub(crate) fn attributes(&self) -> BTreeMap<String, String> {
        self.global.context.iter().cloned().collect()
    }

    /// Where a command claims its output files. The files of the connection count as inputs.
    pub(crate) fn outputs(&self) -> Outputs<'_> {
        let files = self.connection.iter().flat_map(|connection| {
            [connection.genesis_path().ok(), connection.identity_path().ok(), connection.second_factor.clone()]
        });
        Outputs::new(&self.out).reading(files.flatten()).reading(Profiles::path())
    }

    /// The connection that flags, variables and the profile name.
    pub(crate) fn connection(&self) -> Done<&Connection> {
        self.connection.as_ref().map_err(|error| error.clone().into())
    }

    /// What flags and variables say of the connection, without any profile.
    pub(crate) const fn given_connection(&self) -> &Connection {
        &self.global.connection.given
    }

    /// This deadline, unless the user set one.
    pub(crate) fn deadline(&self, default: Duration) -> Duration {
        self.global.timeout.unwrap_or(default)
    }

    /// The file of the client's identity.
    pub(crate) fn identity_path(&self) -> Done<PathBuf> {
        Ok(self.connection()?.identity_path()?)
    }
}

/// The members with these names or numbers, in the current membership.
pub(crate) async fn named_nodes(client: &Client, names: &[Name]) -> Done<Vec<NodeId>> {
    client.refresh_members().await;
    Ok(roster::named(&client.members().members, names)?)
}

/// Whether every further request would fail too, each after waiting for its deadline.
pub(crate) fn is_outage(error: &Error) -> bool {
    matches!(error.code(), ErrorCode::Unreachable | ErrorCode::NoQuorum | ErrorCode::UnknownClient)
}

/// Whether an identity's file is one that `login` wrote.
pub(super) fn is_login(identity: &Path) -> bool {
    Profiles::path().is_ok_and(|profiles| identity.starts_with(profiles.with_file_name(LOGINS)))
}
