//! What the client service does in a strict cluster: it checks the vouchers of calls, and proves the certificates in
//! replies (`docs/spec/strict.md`).

use prost::bytes::Bytes;
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::history::Leaf;
use symbolon_protocol::internal::strict::{Signed, Vouchers, activation_leaf, is_unvouched, signatures_of_request};
use symbolon_protocol::membership::Link;
use symbolon_protocol::request::SignedRequest;
use symbolon_protocol::state::view::KeyView;
use symbolon_protocol::wire::decode;
use symbolon_rpc::anonymous::Account;
use symbolon_rpc::convert::to_status;
use symbolon_rpc::dispatch::run_on;
use symbolon_rpc::serve::PeerInfo;
use symbolon_rpc::v1::Call;
use tonic::{Request, Status};

use super::{ClientService, take_request};
use crate::core::types::{Environment, NodeTypes, Transport};
use crate::store::Store;

const TOO_OLD: &str = "this cluster is strict, and this client is too old for that: install release 0.5.0 or later, and \
                       register an identity from `symbolon identity new --strict`";

/// The most vouchers of a call: one by the client's identity, and one by its second factor.
const CALL_VOUCHERS: usize = 2;

fn decode_vouchers(field: &[u8]) -> Result<Vouchers, Refusal> {
    match Vouchers::from_field(field)? {
        vouchers if vouchers.len() <= CALL_VOUCHERS => Ok(vouchers),
        _ => Err(Refusal::new(ErrorCode::TooLarge, format!("a call has at most {CALL_VOUCHERS} vouchers"))),
    }
}

impl<C: NodeTypes, T: Transport, S: Store, E: Environment> ClientService<C, T, S, E> {
    /// The account of a call's connection. A strict cluster serves signed requests only where the client has checked
    /// that it talks to this node.
    pub(super) fn account_of<M>(&self, call: &Request<M>) -> Result<Account, Status> {
        let connection = call.extensions().get::<PeerInfo>();
        if self.core.is_strict() && connection.is_none_or(|connection| !connection.is_vouched) {
            return Err(to_status(&Refusal::new(ErrorCode::Unsupported, TOO_OLD)));
        }
        Ok(connection.map(|connection| connection.account.clone()).unwrap_or_default())
    }

    /// The request of a call, with its checked vouchers.
    pub(super) fn take_vouched(&self, call: Call) -> Result<(SignedRequest, Vouchers), Status> {
        let offered = call.vouchers.clone();
        let request = take_request(call)?;
        let vouchers = self.accept_vouchers(|| signatures_of_request(&request).collect(), &offered)?;
        Ok((request, vouchers))
    }

    /// Checks the vouchers of a call. They must be kept until it is answered.
    pub(super) fn accept_vouchers(
        &self,
        signatures: impl FnOnce() -> Vec<Signed>,
        offered: &[u8],
    ) -> Result<Vouchers, Status> {
        if !self.core.is_strict() {
            return Ok(Vouchers::default());
        }
        let accepted = decode_vouchers(offered).and_then(|offered| self.core.accept_vouchers(&signatures(), &offered));
        accepted.map_err(|mut refusal| {
            if offered.is_empty() && is_unvouched(&refusal) {
                refusal.message.push_str(": use an identity from `symbolon identity new --strict`");
            }
            tracing::info!(code = %refusal.code, message = %refusal.message, "request refused");
            to_status(&refusal)
        })
    }

    pub(super) fn vouchers_of(&self, links: &[Link]) -> Result<Vouchers, Status> {
        self.core.vouchers_of_links(links).map_err(|refusal| to_status(&refusal))
    }

    /// The proof for the certificates of keys.
    pub(super) async fn prove_keys(&self, keys: &[KeyView]) -> Result<Bytes, Status> {
        let versions = keys.iter().filter(|_| self.core.is_strict()).flat_map(|key| &key.versions);
        let leaves = versions.filter_map(|version| version.certificate.as_ref()).map(activation_leaf).collect();
        self.prove(leaves).await
    }

    /// The proof for the encoded certificates beside a result. Without a majority there is none, and the result still
    /// serves a client that has seen them proved.
    pub(super) async fn prove_encoded(&self, certificates: impl IntoIterator<Item = &[u8]>) -> Bytes {
        let decoded = certificates.into_iter().filter(|_| self.core.is_strict()).map(decode::<KeyCertificate>);
        let leaves = decoded.flatten().map(|certificate| activation_leaf(&certificate)).collect();
        self.prove(leaves).await.unwrap_or_default()
    }

    async fn prove(&self, mut leaves: Vec<Leaf>) -> Result<Bytes, Status> {
        if leaves.is_empty() {
            return Ok(Bytes::new());
        }
        leaves.dedup();
        let core = self.core.clone();
        let proof = run_on(&self.control, Box::pin(async move { core.prove_activations(&leaves).await })).await;
        proof.map(Bytes::from).map_err(|refusal| to_status(&refusal))
    }
}
