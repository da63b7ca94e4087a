//! The switch, by which an existing cluster becomes strict (`docs/spec/strict.md`, The switch).

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{ClusterId, Digest, Name, NodeId};
use crate::base::identity::committing::{CommittingKey, vouching_identity};
use crate::base::identity::scope::VoucherScope;
use crate::base::identity::{Identity, PublicKey, Signature, tagged_hash};
use crate::base::wire::{Wire as _, WireError, decode, encode, joined};
use crate::crypto::merkle::Head;
use crate::format::v1::genesis::Member;

const BINDING: &str = "symbolon/binding/v1";
const LINE_PREFIX: &str = "symbolon-strict-node1:";

/// The committing key that a node's seed expands to. The node's signature only guards against a mistake, which would
/// shut that node out for good: it is the operator who vouches, by reading the key on the node's machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeKey {
    commitment: PublicKey,
    signature: Signature,
}
crate::wire_struct!(NodeKey { commitment, signature });

impl NodeKey {
    /// The key of the node with this identity.
    #[must_use]
    pub fn of(node: &Identity, cluster: &ClusterId) -> Self {
        let commitment =
            CommittingKey::of(&vouching_identity(node)).map_or_else(|| node.public(), |key| key.commitment());
        Self { commitment, signature: node.sign_tagged(BINDING, cluster, commitment.as_bytes()) }
    }

    /// The key that commits to the node's ML-DSA key.
    #[must_use]
    pub const fn commitment(&self) -> PublicKey {
        self.commitment
    }

    /// Whether the node with this identity has signed it.
    #[must_use]
    pub fn is_of(&self, node: &PublicKey, cluster: &ClusterId) -> bool {
        node.verifies_tagged(BINDING, cluster, self.commitment.as_bytes(), &self.signature)
    }
}

impl_fmt!(Display for NodeKey, |this| "{LINE_PREFIX}{}", hex::encode(encode(this)));

impl FromStr for NodeKey {
    type Err = WireError;

    fn from_str(line: &str) -> Result<Self, WireError> {
        let bytes = line.trim().strip_prefix(LINE_PREFIX).and_then(|digits| hex::decode(digits).ok());
        let key = bytes.and_then(|bytes| decode(&bytes).ok());
        key.ok_or(WireError::Invalid("a line with a node's key"))
    }
}

/// The request to make a cluster strict.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Switch {
    /// The key of every member.
    pub nodes: BTreeMap<NodeId, NodeKey>,
    /// The clients that may be locked out.
    pub locked_out: BTreeSet<Name>,
    /// Whether open sessions may end.
    pub ends_sessions: bool,
    /// Whether logins with tokens that are signed on a curve may stop working.
    pub ends_curve_logins: bool,
}
crate::wire_struct!(Switch { nodes, locked_out, ends_sessions, ends_curve_logins });

impl Switch {
    /// Whose vouchers count after the switch.
    ///
    /// # Errors
    /// `invalid_argument` unless it has the key of each member, and no other.
    pub(crate) fn scope(
        &self,
        cluster: ClusterId,
        members: &BTreeMap<NodeId, Member>,
    ) -> Result<VoucherScope, Refusal> {
        let invalid = |message| Refusal::new(ErrorCode::InvalidArgument, message);
        if let Some(node) = self.nodes.keys().find(|node| !members.contains_key(node)) {
            return Err(invalid(format!("the switch has a key for node {node}, which is not a member")));
        }
        let mut bound = BTreeMap::new();
        for (node, member) in members {
            let key = self.nodes.get(node).filter(|key| key.is_of(&member.key, &cluster));
            let key = key.ok_or_else(|| invalid(format!("the switch lacks the key of node `{}`", member.name)))?;
            bound.insert(member.key, key.commitment);
        }
        Ok(VoucherScope::switched(cluster, bound))
    }
}

/// Names the link that made a cluster strict, and the links before it. Those are signed only on the curve, so whoever
/// meets the cluster later must be told its pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pin {
    version: u64,
    digest: Digest,
}
crate::wire_struct!(Pin { version, digest });

impl Pin {
    /// The pin of a chain whose links have these heads. The last is that of the switch.
    pub(crate) fn of(cluster: &ClusterId, heads: Vec<Head>) -> Self {
        Self { version: heads.len() as u64, digest: tagged_hash("symbolon/switch/v1", &joined!(cluster, heads)) }
    }

    /// The membership version that the switch created.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.version
    }
}

impl_fmt!(Display for Pin, |this| "{}-{}", this.version, this.digest);

impl FromStr for Pin {
    type Err = WireError;

    fn from_str(text: &str) -> Result<Self, WireError> {
        // It may have been dictated in groups.
        let text = String::from_iter(text.split_whitespace()).to_ascii_lowercase();
        let parts = text.split_once('-').and_then(|(version, digest)| version.parse().ok().zip(digest.parse().ok()));
        let pin = parts.filter(|(version, _)| *version > 0).map(|(version, digest)| Self { version, digest });
        pin.ok_or(WireError::Invalid("the pin, which is a number, a hyphen and 64 hexadecimal digits,"))
    }
}
