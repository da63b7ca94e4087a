//! A machine's first contact with a cluster, from a node's address and the cluster id.
//!
//! [`Bootstrap::fetch`] gets the genesis file, `save` stores it beside an identity, and a [`Registration`] is what an
//! administrator needs to add that identity.

mod registration;
mod save;

use std::time::Duration;

use symbolon_files::config::address;
use symbolon_files::escape::excerpt;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::ClusterId;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::strict::Pin;
use symbolon_protocol::limits;
use symbolon_protocol::wire::decode;
use symbolon_rpc::bootstrap::genesis_proof;
use symbolon_rpc::convert::from_status;
use symbolon_rpc::v1::GenesisRequest;
use tonic::Code;

pub use self::registration::{Registration, RequestedRole};
pub use self::save::{ENVIRONMENT_FILE, Saved, unused_by_service};
use crate::base::error::Error;
use crate::transport::link::stub::catch_panic;
use crate::transport::link::{HELLO, Link};

/// The default port on which nodes listen for clients.
const CLIENT_PORT: u16 = 7401;

/// Reads a node's address, whose port may be left out.
///
/// # Errors
/// A message that says what is expected.
pub fn parse_host(text: &str) -> Result<String, String> {
    let text = text.trim();
    let has_port = text.contains(':') && !text.ends_with(']');
    if has_port { address(text) } else { address(&format!("{text}:{CLIENT_PORT}")) }
}

/// Reads a cluster id. A prefix is refused: the id alone authenticates the cluster.
///
/// # Errors
/// A message that says what is expected.
pub fn parse_cluster_id(text: &str) -> Result<ClusterId, &'static str> {
    text.trim().parse().map_err(|_| "the whole cluster id is expected, which has 64 hexadecimal digits")
}

/// A genesis file that has the expected hash, and how to reach its cluster.
#[derive(Debug, Clone)]
pub struct Bootstrap {
    genesis: Genesis,
    /// The endpoints to save; empty if the addresses in the genesis file suffice.
    endpoints: Vec<String>,
    /// The pin that the node shows, if the cluster has switched to strictness. It only serves to find a mistyped one.
    claimed_pin: Option<Pin>,
}

impl Bootstrap {
    /// Asks the node at `host` for the genesis file of a cluster. The node is not authenticated: the file is verified
    /// by its hash, which is the cluster id.
    ///
    /// # Errors
    /// `wrong_cluster` if the node belongs to another cluster, `verification_failed` if it sends something else,
    /// `version_unknown` if its release is too old, and any connection error.
    pub async fn fetch(host: &str, cluster: ClusterId, deadline: Duration) -> Result<Self, Error> {
        let link = Link::to_anybody(host.to_owned(), None)?;
        let fetched = tokio::time::timeout(deadline, Self::ask(&link, cluster)).await.unwrap_or_else(|_| {
            Err(Error::new(ErrorCode::DeadlineExceeded, format!("no answer within {:.1} s", deadline.as_secs_f64())))
        });
        fetched.map_err(|error| {
            let hint = match error.code() {
                ErrorCode::WrongCluster | ErrorCode::VerificationFailed => {
                    "check the address and the id with an administrator, whose `symbolon status` shows the id"
                }
                ErrorCode::VersionUnknown => "name an upgraded node, or copy the genesis file from an administrator",
                _ => "check that this is a node's address for clients and that the node runs, or name another node",
            };
            Error::new(error.code(), format!("{host}: {error}")).with_hint(hint)
        })
    }

    async fn ask(link: &Link, cluster: ClusterId) -> Result<Self, Error> {
        let mut stub = link.stub().max_decoding_message_size(limits::GENESIS_BYTES);
        // Open the connection first: the proof is bound to the identity that the node shows in the TLS handshake.
        let hello = catch_panic(stub.hello(HELLO)).await.map_err(|status| from_status(&status))?.into_inner();
        let node =
            link.proved_identity().ok_or_else(|| Error::new(ErrorCode::Unreachable, "the node proved no identity"))?;
        let request = GenesisRequest { proof: genesis_proof(&cluster, &node).as_bytes().to_vec().into() };
        let reply = match catch_panic(stub.show_genesis(request)).await {
            Ok(reply) => reply.into_inner(),
            Err(status) if status.code() == Code::Unimplemented => {
                let message = format!("this node's release, {}, cannot send the genesis file", excerpt(&hello.release));
                return Err(Error::new(ErrorCode::VersionUnknown, message));
            }
            Err(status) => return Err(from_status(&status).into()),
        };
        let genesis = decode::<Genesis>(&reply.genesis).ok().filter(|genesis| genesis.cluster_id() == cluster);
        let genesis = genesis.ok_or_else(|| {
            Error::new(
                ErrorCode::VerificationFailed,
                format!("its answer is not the genesis file of cluster {cluster}"),
            )
        })?;
        Ok(Self {
            endpoints: endpoints(&genesis, link.address(), node),
            genesis,
            claimed_pin: reply.switch_pin.parse().ok(),
        })
    }

    /// The cluster's genesis file.
    #[must_use]
    pub const fn genesis(&self) -> &Genesis {
        &self.genesis
    }
}

/// The endpoints of a client that has reached `node` at `host`. Saved endpoints outlive their nodes, so there are as
/// few as possible.
fn endpoints(genesis: &Genesis, host: &str, node: PublicKey) -> Vec<String> {
    let founders = || genesis.members.values();
    let mut endpoints = vec![host.to_owned()];
    match founders().find(|member| member.key == node) {
        Some(member) if member.client_address == host => endpoints.clear(),
        // `host` is another address of a founding member. While the membership is unchanged a client tries only its
        // endpoints, so add the other founders.
        Some(_) => endpoints.extend(
            founders()
                .filter(|member| member.key != node && member.client_address != host)
                .map(|member| member.client_address.clone()),
        ),
        // The node joined later, and the founders may be gone. The client learns the current members at its first call.
        None => {}
    }
    endpoints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_without_a_port_gets_the_usual_one() {
        for (text, address) in [("kms1", "kms1:7401"), (" kms1:9 ", "kms1:9"), ("[::1]", "[::1]:7401")] {
            assert_eq!(parse_host(text).as_deref(), Ok(address));
        }
        for text in ["", "kms1:", "kms1:0", "https://kms1", "a b"] {
            assert!(parse_host(text).is_err(), "{text}");
        }
    }
}
