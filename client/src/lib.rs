//! The client of a Symbolon cluster: signs, encrypts, keeps secrets and manages keys.
//!
//! It verifies signatures, public keys, the membership and every change. A majority of the voters confirms reads and refusals; only long
//! lists and diagnostics are one node's answer.
//!
//! # What an application calls
//!
//! | Call | What it does |
//! |---|---|
//! | [`Config::load`], [`Client::connect`] | Make a client from the genesis file and an identity. Share it between tasks |
//! | [`Client::sign_any`] | Signs messages with a key of any suite |
//! | [`BatchSigner::sign`](batch::BatchSigner::sign) | Signs for many concurrent callers, in shared requests |
//! | [`Client::show_key`] | Reads a key, with its verified public keys |
//! | [`verify::any_signer`] | Verifies a signature, and finds the version that made it |
//! | [`Client::encrypt`], [`Client::decrypt`] | Encrypt a value in this process, and decrypt it |
//! | [`Client::new_data_key`], [`Client::unwrap_data_key`] | Make a key for your own cipher, and get it back |
//! | [`Client::file_encryptor`], [`Client::unlock_file`] | Encrypt a stream of any size, and decrypt it |
//! | [`Client::put_secret`], [`Client::get_secret`] | Store a small value in the cluster, and read it |
//! | [`Client::derive`], [`Client::mac`] | Derive a key, or compute a MAC |
//! | [`Client::plan`], [`Client::create_key_for`] | Choose the holders of a new key, and generate it |
//! | [`Client::with_deadline`] | Returns a handle with another time limit than 10 seconds |
//!
//! ```no_run
//! use symbolon_client::encryption::{EncryptOptions, EncryptionContext};
//! use symbolon_client::{Client, Config, Name};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(Config::load("genesis".as_ref(), "identity".as_ref())?).await?;
//!
//! let signed = client.sign_any(&Name::new("release")?, vec![b"a message".to_vec()]).await?;
//! assert!(signed.public_key.verifies(b"a message", &signed.signatures[0]));
//!
//! let ciphertext = client.encrypt(&Name::new("orders")?, b"card number", &EncryptOptions::default()).await?;
//! let decrypted = client.decrypt(&ciphertext, &EncryptionContext::new()).await?;
//! assert_eq!(*decrypted.plaintext, b"card number");
//! # Ok(())
//! # }
//! ```
//!
//! [`Client`](Client#methods-by-task) lists all of its methods by task. `docs/library.md` is a guide, and `examples/sign.rs` a whole
//! program.
//!
//! # What every call does
//!
//! - Every key comes with a certificate, which is checked against the members of the genesis file; every signature is
//!   verified under the certified key before it is returned. A node that shows something else is reported and left.
//! - Every call is one signed request. It goes to the next node, the same, until a node answers well or the deadline is over;
//!   a refusal counts once a majority of the voters gives it.
//! - A change whose outcome is unknown is never reported as refused: see [`Error::may_take_effect`].
//!
//! # Features
//!
//! The default feature `cli` builds the programs. Without it (`default-features = false`) the library behaves the same and has
//! fewer dependencies. The feature `clap`, which `cli` includes, adds `connection::ConnectionArgs` and clap's traits.
//!
//! # Layers
//!
//! The source is arranged in layers. Each imports only from those before it in this table, which is also the reading order:
//!
//! | Folder | Contents | Public modules |
//! |---|---|---|
//! | `base` | Errors, the clock and the identity's file | [`error`], [`keyfile`] |
//! | `format` | Keys, signatures and certificates as other tools write them | [`format`](mod@format) |
//! | `trust` | What is believed, and why | [`trust`] |
//! | `transport` | The [`Client`]: links, failover and batching | [`connection`], [`profiles`], [`factor`], [`barrier`] |
//! | `cluster` | Status, members and settings | [`settings`] |
//! | `access` | Clients, policies, logins and approvals | [`logins`], [`tenants`], [`mounts`], [`leases`] |
//! | `keys` | Creating and managing keys | [`catalog`], [`roster`], [`import`], [`ceremony`], [`migration`], [`deletion`], [`attestation`], [`degraded`] |
//! | `signing` | Making and verifying signatures | [`batch`], [`verify`], [`tls`] |
//! | `data` | Encryption, secrets and derivation | [`encryption`], [`datakey`], [`file`](mod@file), [`wrapped`], [`rewrap`], [`secrets`], [`derivation`], [`agreement`] |
//! | `audit` | What was done, and proofs of it | [`audit`] |
//! | `backup` | Custodians, backups and restores | [`backup`] |
//! | `describe` | Requests, rules, reports and times in words, for the command line and the console | |

mod base;
pub mod format;
pub mod trust;

// In the order of their sections on the page of `Client`, which rustdoc takes from here. Blank lines keep rustfmt from sorting them.
mod transport;

mod signing;

mod data;
mod keys;

mod access;
mod cluster;

pub mod audit;
pub mod backup;

#[doc(hidden)] // shared with the command line and the agent
pub mod describe;

pub use self::access::{leases, logins, mounts, tenants};
pub use self::base::{error, keyfile};
pub use self::cluster::settings;
pub use self::data::{agreement, datakey, derivation, encryption, file, rewrap, secrets, wrapped};
pub use self::keys::create::{ceremony, import, migration, roster};
pub use self::keys::lifecycle::deletion;
pub use self::keys::shares::attestation;
pub use self::keys::{catalog, degraded};
pub use self::signing::{batch, tls, verify};
pub use self::transport::barrier;
pub use self::transport::connect::{connection, factor, profiles};

pub use self::access::approvals::{Proposal, Said};
pub use self::access::clients::ClientPage;
pub use self::access::policies::{AccessChange, Question};
pub use self::audit::events::EventStream;
pub use self::base::clock::now_ms;
pub use self::base::error::Error;
pub use self::cluster::blame::Accusation;
pub use self::cluster::diagnosis::{Examination, NodeExplanation};
pub use self::cluster::members::{Departure, MembershipChange};
pub use self::cluster::readiness::Health;
pub use self::cluster::upgrade::Upgrade;
pub use self::keys::create::generation::{CreateOptions, Created, KeyKind, NewKey, RotateOptions};
pub use self::keys::create::roster::PlanOptions;
pub use self::keys::create::rsa::PendingVersion;
pub use self::keys::lifecycle::states::KeyChange;
pub use self::keys::rules::policy::PolicyChange;
pub use self::keys::shares::reshare::{NewShares, OperationPage, ShareMove};
pub use self::keys::show::KeyPage;
pub use self::signing::many::{ManySigned, in_requests, in_requests_for, verify_many};
pub use self::signing::sign::{SignOutcome, Signed};
pub use self::transport::barrier::Enforcement;
pub use self::transport::client::Client;
pub use self::transport::connect::config::{Config, Report, load_genesis};
pub use self::transport::connect::factor::SecondFactor;
pub use self::trust::VerifiedKey;
pub use symbolon_protocol::id::Name;
pub use symbolon_protocol::internal::rsa_generation::{RsaGeneration, RsaProgress};
pub use symbolon_protocol::kind::KeyOrigin;
pub use symbolon_protocol::purpose::KeyPurpose;
pub use symbolon_protocol::request::{
    ClassRules, DataGrant, DataRole, EarlierSigning, EarlierVersions, KeyClass, KeyPolicy, Planned, Quorum,
};
pub use symbolon_protocol::request::{HoldersNeeded, QuantumThreshold, RemovedClient, Suspension};
pub use symbolon_protocol::suite::{KeySuite, MlDsaContext, RsaScheme, RsaSize, TaprootTweak, VerifyingKey};

// Shared with the command line and the agent. Any release may change these.
#[doc(hidden)]
pub use self::access::registry::Registered;
#[doc(hidden)]
pub use self::access::{delegation, oidc, pki};
#[doc(hidden)]
pub use self::base::STATE_VERSION_5;
#[doc(hidden)]
pub use self::base::clock::millis;
#[doc(hidden)]
pub use self::base::error::{UNCONFIRMED, UNJUSTIFIED, UNPINNED, WAITING};
#[doc(hidden)]
pub use self::base::request_ids::RequestIds;
#[doc(hidden)]
pub use self::base::{json_text, names, secret_names};
#[doc(hidden)]
pub use self::format::{ssh_certificate, x509};
#[doc(hidden)]
pub use self::keys::create::rsa::fit_for_rsa;
#[doc(hidden)]
pub use self::transport::connect::bootstrap;

/// Compiles the code of the library guide.
#[cfg(doctest)]
#[doc = include_str!("../../docs/library.md")]
struct LibraryGuide;
