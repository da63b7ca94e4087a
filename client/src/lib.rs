//! The client of a Symbolon cluster: signs, encrypts, keeps secrets and manages keys, and believes no single node.
//!
//! - Every key comes with a certificate, which is checked against the members of the genesis file; every signature is
//!   verified under the certified key before it is returned. A node that shows something else is reported and left.
//! - Every call is one signed request. It goes to the next node, the same, until a node answers well or the deadline is over;
//!   a refusal counts once a second node refuses as well (or there is no second one).
//! - A change whose outcome is unknown is never reported as refused: see [`Error::may_take_effect`].
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use symbolon_client::{Client, Config, Name, NewKey, PlanOptions};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let config = Config::load("genesis".as_ref(), "admin/identity".as_ref())?;
//! let client = Client::connect(config).await?;
//!
//! let name = Name::new("release")?;
//! let plan = client.plan(&name, &PlanOptions::default()).await?;
//! let created = client.with_deadline(Duration::from_secs(60)).create_key(&name, NewKey::new(plan)).await?;
//! println!("public key {:?}", created.key.public_key(created.version));
//!
//! let signed = client.sign(&name, b"a message").await?;
//! println!("{} signature by version {}", signed.signatures.len(), signed.version);
//! # Ok(())
//! # }
//! ```
//!
//! `docs/library.md` is a guide, and `examples/sign.rs` a whole program.
//! Reading order: [`Client`] and [`Config`], then [`trust`] (what is believed, and
//! why), [`keyfile`] (the identity's file), [`format`](mod@format) (keys and signatures for other tools), [`factor`] (a second credential), [`verify`]
//! (signatures, offline), [`audit`] (what was done, and proofs of it), [`ceremony`] (keys that are made before witnesses),
//! [`backup`] (custodians, backups and restores). To protect data: [`encryption`], [`file`](mod@file) (the age format), [`datakey`],
//! [`agreement`] (messages from senders without an identity) and [`rewrap`]. For a TLS server: [`tls`].
//! For ECDSA and other suites: [`Client::sign_any`], [`format::any`] and [`migration`].
//!
//! The default feature `cli` builds the programs. Without it (`default-features = false`) the library behaves the same and has
//! fewer dependencies. The feature `clap`, which `cli` includes, adds `connection::ConnectionArgs` and clap's traits.

pub mod audit;
pub mod backup;
pub mod format;
pub mod trust;

mod keys;

mod base;

mod transport;

mod cluster;

mod access;

mod signing;

mod data;

pub use self::access::approvals::{Proposal, Said};
pub use self::access::clients::ClientPage;
pub use self::access::leases;
pub use self::access::logins;
pub use self::access::mounts;
#[doc(hidden)]
pub use self::access::oidc;
pub use self::access::policies::{AccessChange, Question};
pub use self::access::tenants;
pub use self::audit::events::EventStream;
#[doc(hidden)]
pub use self::base::clock::millis;
pub use self::base::clock::now_ms;
pub use self::base::error;
pub use self::base::error::Error;
pub use self::base::keyfile;
#[doc(hidden)]
pub use self::base::names;
pub use self::cluster::blame::Accusation;
pub use self::cluster::diagnosis::{Examination, NodeExplanation};
pub use self::cluster::members::MembershipChange;
pub use self::cluster::readiness::Health;
pub use self::cluster::settings;
pub use self::cluster::upgrade::Upgrade;
pub use self::data::agreement;
pub use self::data::datakey;
pub use self::data::derivation;
pub use self::data::encryption;
pub use self::data::file;
pub use self::data::rewrap;
pub use self::data::secrets;
pub use self::data::wrapped;
#[doc(hidden)]
pub use self::format::ssh_certificate;
#[doc(hidden)]
pub use self::format::x509;
pub use self::keys::catalog;
pub use self::keys::create::ceremony;
pub use self::keys::create::generation::{CreateOptions, Created, KeyKind, NewKey, RotateOptions};
pub use self::keys::create::import;
pub use self::keys::create::migration;
pub use self::keys::create::roster;
pub use self::keys::create::roster::PlanOptions;
pub use self::keys::degraded;
pub use self::keys::lifecycle::deletion;
pub use self::keys::lifecycle::states::KeyChange;
pub use self::keys::rules::policy::PolicyChange;
pub use self::keys::shares::attestation;
pub use self::keys::shares::reshare::{NewShares, OperationPage, ShareMove};
pub use self::keys::show::KeyPage;
pub use self::signing::batch;
pub use self::signing::many::{ManySigned, in_requests, in_requests_for, verify_many};
pub use self::signing::sign::{SignOutcome, Signed};
pub use self::signing::tls;
pub use self::signing::verify;
pub use self::transport::barrier;
pub use self::transport::barrier::Enforcement;
pub use self::transport::client::Client;
pub use self::transport::connect::config::{Config, Report, load_genesis};
pub use self::transport::connect::connection;
pub use self::transport::connect::factor;
pub use self::transport::connect::factor::SecondFactor;
pub use self::transport::connect::profiles;
pub use self::trust::VerifiedKey;
pub use symbolon_protocol::id::Name;
pub use symbolon_protocol::kind::KeyOrigin;
pub use symbolon_protocol::purpose::KeyPurpose;
pub use symbolon_protocol::request::{
    ClassRules, DataGrant, DataRole, EarlierSigning, EarlierVersions, KeyClass, KeyPolicy, Planned, Quorum,
};
pub use symbolon_protocol::suite::{KeySuite, RsaScheme, TaprootTweak, VerifyingKey};

/// Compiles the code of the library guide.
#[cfg(doctest)]
#[doc = include_str!("../../docs/library.md")]
struct LibraryGuide;
