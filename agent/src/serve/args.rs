//! The command line.

use std::path::PathBuf;

use clap::builder::FalseyValueParser;
use clap::{ArgGroup, Parser};
use symbolon_client::Name;
use symbolon_client::bootstrap::{self, RequestedRole};
use symbolon_client::connection::ConnectionArgs;
use symbolon_files::secret::SecretFile;
use symbolon_protocol::id::ClusterId;

use super::init;
use crate::api::pkcs11;

/// Lets ssh, git, TLS servers, PKCS#11 programs, Kubernetes, and clients of Vault, AWS KMS and Google Cloud KMS use the keys of a Symbolon cluster.
///
/// Runs in the foreground until SIGINT or SIGTERM, and on SIGHUP reloads credentials and certificates and reopens the audit log. Logs the reason for each
/// refusal, and each SSH or PKCS#11 signature, to standard error.
#[derive(Debug, Parser)]
#[command(name = "symbolon-agent", version, arg_required_else_help = true)]
#[command(help_template = symbolon_files::usage::with_example(&[
    "symbolon-agent --init kms",
    "symbolon-agent --config kms/agent.toml --vault 127.0.0.1:8200",
]))]
#[command(group = ArgGroup::new("task").required(true).multiple(true))]
#[command(group = ArgGroup::new("certified").args(["tls", "pkcs11"]))]
// clap waives `requires = "init"` beside an option that conflicts with --init.
#[command(group = ArgGroup::new("setup").multiple(true).args(["connect", "cluster", "name", "roles", "owner"])
    .conflicts_with_all(["ssh", "pkcs11", "vault", "aws", "gcp", "console", "kubernetes", "tls", "parameters"]))]
pub(crate) struct Args {
    /// Serve the SSH agent protocol on this Unix socket, created with mode 0600
    #[arg(long, value_name = "SOCKET", group = "task")]
    pub(super) ssh: Option<PathBuf>,
    /// Serve libsymbolon_pkcs11.so on this Unix socket, created with mode 0600
    #[arg(long, value_name = "SOCKET", group = "task", conflicts_with = "kubernetes")]
    pub(super) pkcs11: Option<PathBuf>,
    /// Create the socket of --pkcs11 with mode 0660, so that members of the agent's group can sign
    #[arg(long, requires = "pkcs11")]
    pub(super) pkcs11_group: bool,
    /// Let --pkcs11 programs generate and destroy keys and store certificates, under this name prefix, such as dnssec/
    #[arg(long, value_name = "PREFIX/", requires = "pkcs11", conflicts_with = "keys", value_parser = pkcs11::parse_prefix)]
    pub(super) pkcs11_generate: Option<String>,
    /// Serve Vault's Transit, KV, PKI, SSH and database engines on this HOST:PORT
    #[arg(long, value_name = "ADDR", group = "task")]
    pub(super) vault: Option<String>,
    /// Serve the AWS KMS API on this HOST:PORT
    #[arg(long, value_name = "ADDR", group = "task")]
    pub(super) aws: Option<String>,
    /// Serve Google Cloud KMS, over REST and gRPC, on this HOST:PORT
    #[arg(long, value_name = "ADDR", group = "task")]
    pub(super) gcp: Option<String>,
    /// Serve a read-only web console on this HOST:PORT; a browser gives a token as the password
    #[arg(long, value_name = "ADDR", group = "task")]
    pub(super) console: Option<String>,
    /// Serve Kubernetes KMS v2 on this Unix socket, created with mode 0600
    #[arg(long, value_name = "SOCKET", group = "task", requires = "keys", conflicts_with = "ssh")]
    pub(super) kubernetes: Option<PathBuf>,
    /// Terminate TLS 1.3 on this HOST:PORT, with a key of the cluster
    #[arg(long, value_name = "ADDR", group = "task", requires_all = ["keys", "upstream", "cert"], conflicts_with_all = ["ssh", "kubernetes"])]
    pub(super) tls: Option<String>,
    /// The HOST:PORT to which --tls relays connections, unencrypted
    #[arg(long, value_name = "ADDR", requires = "tls")]
    pub(super) upstream: Option<String>,
    /// PEM file: for --tls, its certificate followed by the intermediates; for --pkcs11, the certificates of the keys
    /// and of their issuers
    #[arg(long, value_name = "FILE", requires = "certified")]
    pub(super) cert: Option<PathBuf>,
    /// For browsers: use --key and --cert as a CA, which certifies a short-lived local key for these DNS names or
    /// addresses
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', requires = "tls")]
    pub(super) leaf: Vec<String>,
    /// The lifetime of a --leaf certificate, which is renewed halfway
    #[arg(long, value_name = "SECONDS", requires = "leaf", default_value_t = 3600, value_parser = clap::value_parser!(u64).range(20..=90 * 86_400))]
    pub(super) leaf_seconds: u64,
    /// The key that --kubernetes or --tls uses. For --ssh and --pkcs11, offer only these keys, in this order [default:
    /// every key that the identity may sign with]
    #[arg(long = "key", value_name = "KEY,...", value_delimiter = ',', value_parser = |text: &str| Name::new(text.trim()))]
    pub(super) keys: Vec<Name>,
    /// Serve metrics for Prometheus on this HOST:PORT, without TLS or authentication
    #[arg(long, value_name = "ADDR", conflicts_with_all = ["init", "parameters"])]
    pub(super) metrics: Option<String>,
    /// Append a JSON line for each call to this file; - is standard output. Calls are refused while it cannot be
    /// written
    #[arg(long, value_name = "FILE", conflicts_with_all = ["init", "parameters"])]
    pub(crate) audit_log: Option<PathBuf>,
    /// Tokens that --vault, --gcp and --console accept, one on each line
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<SecretFile>,
    /// Access keys that --aws accepts, in the format of ~/.aws/credentials
    #[arg(long, value_name = "FILE")]
    pub(super) aws_credentials: Option<SecretFile>,
    /// Serve logins, for the login roles that name the agent's identity as their broker
    #[arg(long)]
    pub(super) broker: bool,
    /// TOML file with TLS settings, and with credentials for further identities
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Write a token, an access key, a TLS certificate and agent.toml into this directory, unless they exist, and exit
    #[arg(long, value_name = "DIR", group = "task", conflicts_with_all = ["ssh", "pkcs11", "vault", "aws", "gcp", "console", "kubernetes", "tls"])]
    pub(crate) init: Option<PathBuf>,
    /// Additional DNS name or IP address for the certificate that --init writes
    #[arg(long = "host", value_name = "NAME", requires = "init", value_delimiter = ',', value_parser = init::host)]
    pub(crate) hosts: Vec<String>,
    /// With --init: also fetch the genesis file from this node, create an identity, and print the lines that register it
    #[arg(long, value_name = "HOST[:PORT]", requires_all = ["init", "cluster"], value_parser = bootstrap::parse_host)]
    pub(super) connect: Option<String>,
    /// For --connect, the full cluster id. Get it from a trusted source: nothing else authenticates the cluster
    #[arg(long, value_name = "ID", requires = "connect", value_parser = bootstrap::parse_cluster_id)]
    pub(super) cluster: Option<ClusterId>,
    /// For --connect, the client name to ask for
    #[arg(long, requires = "connect", default_value = "agent", value_parser = |text: &str| Name::new(text.trim()))]
    pub(super) name: Name,
    /// For --connect, the roles to ask for, separated by commas, such as 'encrypter=app-*,decrypter=app-*'
    #[arg(long = "role", value_name = "ROLE[=PATTERN]", requires = "connect", value_delimiter = ',')]
    pub(super) roles: Vec<RequestedRole>,
    /// User who will own the directory of --init and run the agent; needs root [default: the current user]
    #[arg(long, value_name = "USER", requires = "init")]
    pub(super) owner: Option<String>,
    /// Print as JSON which parameters of Vault, AWS and Google Cloud KMS each endpoint applies, refuses or ignores, and exit
    #[arg(long, group = "task", conflicts_with_all = ["ssh", "pkcs11", "vault", "aws", "gcp", "console", "kubernetes", "tls", "init"])]
    pub(crate) parameters: bool,
    /// Try the endpoints in a random order, so that agents with the same list spread over the nodes
    #[arg(long, env = "SYMBOLON_SHUFFLE_ENDPOINTS", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub(crate) shuffle_endpoints: bool,
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
}
