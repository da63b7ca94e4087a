//! The login and tenant commands: `login` here, and `login-role`, `session`, `tenant`, `owner` and `move-in` in their
//! files.
//!
//! A session's private key is made here, and only its public key goes to the agent.

mod browser;
mod fields;
mod json;
pub(super) mod move_in;
pub(super) mod owner;
pub(super) mod role;
pub(super) mod session;
pub(super) mod tenant;

use std::path::{Path, PathBuf};

use rand_core::OsRng;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use symbolon_client::connection::Connection;
use symbolon_client::logins::SessionKey;
use symbolon_client::oidc::{DEFAULT_SCOPE, Discovery, SignIn, Web, nonce_for};
use symbolon_client::profiles::Profiles;
use symbolon_client::{Error, Name, keyfile, load_genesis};
use symbolon_files::escape::excerpt;
use symbolon_files::output::Output;
use symbolon_files::secret::SecretFile;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::strict::Strictness;
use symbolon_protocol::wire::encode;
use zeroize::Zeroizing;

use crate::cli::common::context::{Context, LOGINS};
use crate::cli::common::out::{Done, fail, usage};
use crate::cli::common::{files, parse};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Address of the agent's Vault API, such as `https://kms.example.com:8200`
    #[arg(long, value_name = "URL", env = "SYMBOLON_AGENT", hide_env_values = true)]
    agent: String,
    /// Name of the login role
    #[arg(long, value_parser = parse::name)]
    role: Name,
    /// Log in with the token or secret id in this file, or - for standard input [default: sign in with a browser]
    #[arg(long, value_name = "FILE", conflicts_with_all = ["device", "no_browser", "port", "scope", "client_secret_file"])]
    token_file: Option<SecretFile>,
    /// Sign in on another device, by entering a code
    #[arg(long, conflicts_with_all = ["no_browser", "port"])]
    device: bool,
    /// Print the address of the sign-in page without opening it
    #[arg(long)]
    no_browser: bool,
    /// Port of the redirect URI, http://localhost:PORT/oidc/callback; 0 takes any free one
    #[arg(long, default_value_t = 8250)]
    port: u16,
    /// OIDC scopes, separated by spaces
    #[arg(long, default_value = DEFAULT_SCOPE)]
    scope: String,
    /// File with the OIDC client secret, for issuers that require one
    #[arg(long, value_name = "FILE")]
    client_secret_file: Option<SecretFile>,
    /// CA certificates of the agent, in place of the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// CA certificates of the issuer, in place of the system's
    #[arg(long, value_name = "FILE")]
    issuer_ca_file: Option<PathBuf>,
    /// HTTP proxy through which the issuer is reached, such as http://proxy:3128
    #[arg(long, value_name = "URL")]
    issuer_proxy: Option<String>,
    /// Name of the profile to save; the first profile becomes the default [default: the login role's]
    #[arg(long, value_name = "PROFILE", value_parser = parse::name)]
    save_as: Option<Name>,
}

/// What the agent tells anybody about a role.
#[derive(Deserialize)]
struct SignInDetails {
    issuer: String,
    client_id: String,
}

#[derive(Deserialize)]
struct Opened {
    genesis: String,
    #[serde(default)]
    strict: bool,
    /// The pin of a cluster that has switched. Like the genesis file, it is believed unless another is known.
    strict_pin: Option<String>,
}

pub(crate) async fn run(context: &Context, args: Args) -> Done {
    let profile = args.save_as.as_ref().unwrap_or(&args.role).to_string();
    let mut connection = connection_for(context, &profile)?;
    let expected = expected_cluster(context, &connection)?;
    let strictness = match &expected {
        Some(genesis) if Strictness::of(genesis).is_strict() => Strictness::Strict,
        _ if connection.strict_pin.is_some() => Strictness::Strict,
        _ => strictness_behind_agent(&args).await,
    };
    let expected = expected.map(|genesis| genesis.cluster_id());
    let identity = strictness.generate(&mut OsRng);
    let credential = match &args.token_file {
        Some(file) => read_secret(file)?,
        None => sign_in(context, &args, &nonce_for(&identity.public())).await?,
    };
    let key = hex::encode(encode(&SessionKey::of(&identity)));
    let body = json!({"role": args.role.as_str(), "credential": *credential, "session_key": key});
    let opened: Opened = ask_agent(&args, "login", Some(body)).await?;
    let Ok(genesis) = Genesis::parse_file(&opened.genesis) else {
        return fail(ErrorCode::VerificationFailed, "the agent sent no genesis file");
    };
    if let Some(expected) = expected.filter(|expected| *expected != genesis.cluster_id()) {
        let message = format!("the agent serves cluster {}, not {expected}", genesis.cluster_id());
        let hint = "check --agent; for another cluster, give its --genesis or choose another profile with --save-as";
        return Err(Error::new(ErrorCode::WrongCluster, message).with_hint(hint).into());
    }
    if opened.strict && !strictness.is_strict() {
        let message = "the agent serves a strict cluster, whose sessions need another kind of identity";
        let hint = "log in again";
        return Err(Error::new(ErrorCode::InvalidArgument, message).with_hint(hint).into());
    }
    connection.strict_pin = connection.strict_pin.or(opened.strict_pin);
    let profiles = save(&profile, &connection, (&identity, &genesis))?;
    session::show(context, &connection.connect(connection.load()?).await?).await?;
    if profiles.default.as_ref() != Some(&profile) || context.names_genesis() {
        context.out.note(&format!("add `--profile {profile}` to commands to use this session"));
    }
    Ok(())
}

/// Whether the agent's cluster is strict. An agent that is too old to say serves none that is, and the login itself
/// reports any other failure.
async fn strictness_behind_agent(args: &Args) -> Strictness {
    Strictness::from_flag(ask_agent::<Opened>(args, "genesis", None).await.is_ok_and(|answer| answer.strict))
}

/// The genesis file that was given, or else that of the profile's last login.
fn expected_cluster(context: &Context, profile: &Connection) -> Done<Option<Genesis>> {
    let path = match context.names_genesis() {
        true => context.connection()?.genesis.clone(),
        false => profile.genesis.clone().filter(|path| path.exists()),
    };
    Ok(path.as_deref().map(load_genesis).transpose()?)
}

/// The files of a login's profile. It never replaces a profile that has a client's identity.
fn connection_for(context: &Context, profile: &str) -> Done<Connection> {
    if profile.contains('/') {
        return usage("the name of this profile cannot have a slash", "choose another with --save-as");
    }
    let directory = Profiles::path()?.with_file_name(LOGINS).join(profile);
    let mut connection = Connection::default();
    connection.genesis = Some(directory.join("genesis"));
    connection.identity = Some(directory.join("identity"));
    let saved = Profiles::load()?.profiles.remove(profile);
    connection.require_majority =
        context.given_connection().require_majority || saved.as_ref().is_some_and(|saved| saved.require_majority);
    let given_pin = context.given_connection().strict_pin.clone().filter(|pin| !pin.trim().is_empty());
    connection.strict_pin = given_pin.or_else(|| saved.as_ref()?.strict_pin.clone());
    if context.names_genesis() {
        connection.endpoints.clone_from(&context.connection()?.endpoints);
    } else if let Some(saved) = &saved {
        connection.endpoints.clone_from(&saved.endpoints);
    }
    if saved.is_some_and(|saved| saved.identity != connection.identity) {
        let error = Error::new(
            ErrorCode::AlreadyExists,
            format!("profile `{profile}` exists, and `symbolon login` did not create it"),
        );
        return Err(error.with_hint("choose another name with --save-as").into());
    }
    Ok(connection)
}

fn save(profile: &str, connection: &Connection, (identity, genesis): (&Identity, &Genesis)) -> Result<Profiles, Error> {
    Profiles::update(|all| {
        let path = connection.identity_path()?;
        let genesis_path = connection.genesis_path()?;
        // Renamed into place, so that a running command finds one session or the other.
        let new = path.with_extension("new");
        let remove = |path: &Path| drop(std::fs::remove_file(path));
        [&new, &keyfile::public_path(&new)].into_iter().for_each(|path| remove(path));
        keyfile::create(&new, identity)?;
        remove(&keyfile::public_path(&new));
        let written = Output::new(&genesis_path).and_then(|file| file.write(genesis.to_file().as_bytes()));
        written.and_then(|()| std::fs::rename(&new, &path)).map_err(|error| Error::file("write", &path, &error))?;
        if all.profiles.is_empty() {
            all.default = Some(profile.to_owned());
        }
        all.profiles.insert(profile.to_owned(), connection.clone());
        Ok(())
    })
}

fn read_secret(file: &SecretFile) -> Done<Zeroizing<String>> {
    match Zeroizing::new(files::read_lines(file.existing()?, ErrorCode::LocalFile)?).trim() {
        secret if secret.is_empty() || secret.contains('\n') => {
            usage(format!("{file} does not hold exactly one line"), "give a file with only the credential")
        }
        secret => Ok(Zeroizing::new(secret.to_owned())),
    }
}

async fn sign_in(context: &Context, args: &Args, nonce: &str) -> Done<Zeroizing<String>> {
    let secret = args.client_secret_file.as_ref().map(read_secret).transpose()?;
    let SignInDetails { issuer, client_id } = ask_agent(args, &format!("role/{}", args.role), None).await?;
    let web = Web { proxy: args.issuer_proxy.clone(), ..Web::trusting(args.issuer_ca_file.as_deref()) };
    let discovery = Discovery::fetch(&web, &issuer).await?;
    let issuer = SignIn::new(web, discovery, (&client_id, secret.as_ref().map(|secret| secret.as_str())), &args.scope);
    if !args.device {
        return browser::sign_in(context, &issuer, nonce, args.port, !args.no_browser).await;
    }
    let code = issuer.device_code().await?;
    context.out.prompt(&format!("enter the code {} at {}", excerpt(&code.user_code), code.verification_uri));
    Ok(issuer.await_device(&code).await?)
}

async fn ask_agent<T: DeserializeOwned>(args: &Args, path: &str, body: Option<Value>) -> Result<T, Error> {
    let url = format!("{}/v1/auth/symbolon/{path}", args.agent.trim_end_matches('/'));
    let body = body.map(|body| ("application/json", body.to_string()));
    let hint = "check that --agent is the https:// address of a running agent (http:// on loopback), and --ca-file";
    let web = Web::trusting(args.ca_file.as_deref());
    let (status, answer) = web.call(&url, body).await.map_err(|error| error.with_hint(hint))?;
    if let Some(Ok(data)) = answer.get("data").filter(|_| status == 200).map(T::deserialize) {
        return Ok(data);
    }
    let (code, hint) = match (status, answer.pointer("/errors/0")) {
        (400 | 403, Some(_)) => (ErrorCode::PermissionDenied, "check the role's name, its brokers and the credential"),
        (429, _) => (ErrorCode::RateLimited, "wait a moment, and try again"),
        (500.., _) => (ErrorCode::Unreachable, "the agent's log has the cause"),
        _ => (ErrorCode::InvalidArgument, "give the address of an agent's --vault listener that has --broker"),
    };
    let why =
        answer.pointer("/errors/0").and_then(Value::as_str).map_or_else(|| format!("status {status}"), str::to_owned);
    Err(Error::new(code, format!("the agent refused the login: {why}")).with_hint(hint))
}
