//! Who must have sent the partials of a request. A proof shows only that partials fit a verifying share: it does not
//! cover PRF values, and whoever breaks the curve can compute it.

use super::recipient::Proved;
use crate::base::id::NodeId;
use crate::base::identity::PublicKey;
use crate::base::identity::scope::VoucherScope;
use crate::base::identity::voucher::Vouchers;
use crate::format::v1::certificate::CertificateCore;

/// What a client has verified about the nodes of its cluster.
pub struct Senders<'a> {
    /// Whose vouchers count, if the cluster is strict.
    pub scope: Option<&'a VoucherScope>,
    /// Whether a node is a member now.
    pub is_member: &'a dyn Fn(NodeId) -> bool,
    /// The identity of a node that is or was a member.
    pub identity_of: &'a dyn Fn(NodeId) -> Option<PublicKey>,
}

/// Why the senders of partials are not trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SenderFlaw {
    /// A reply names a node that the client does not know.
    Unknown,
    /// Somebody else sealed a reply in the name of this holder.
    Impostor(NodeId),
    /// The certificate does not name the senders as holders, or they are no longer members.
    Uncertified,
}

impl Senders<'_> {
    /// Checks the senders of one request's partials, before they are combined.
    ///
    /// # Errors
    /// The first flaw.
    pub fn check(&self, certified: &CertificateCore, proved: &[Proved], vouchers: &Vouchers) -> Result<(), SenderFlaw> {
        if certified.is_post_quantum() || self.scope.is_some() {
            proved.iter().try_for_each(|one| self.authenticate(certified, one, vouchers))?;
        }
        let are_certified = match certified.seats() {
            Some(_) => Proved::are_seated(certified, self.is_member, proved),
            None => self.scope.is_none() || !Proved::has_uncertified_quorum(certified, self.is_member, proved),
        };
        if are_certified { Ok(()) } else { Err(SenderFlaw::Uncertified) }
    }

    fn authenticate(&self, certified: &CertificateCore, one: &Proved, vouchers: &Vouchers) -> Result<(), SenderFlaw> {
        let holder = (self.identity_of)(one.node).ok_or(SenderFlaw::Unknown)?;
        let lacks_voucher = self.scope.is_some_and(|scope| !one.is_vouched_by(holder, scope, vouchers));
        if lacks_voucher || !one.is_agreed_by(&holder, &certified.cluster) {
            return Err(SenderFlaw::Impostor(one.node));
        }
        Ok(())
    }
}
