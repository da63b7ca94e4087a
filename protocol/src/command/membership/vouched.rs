//! Chains and join tickets whose links come with vouchers, as in a strict cluster (`docs/spec/strict.md`).

use std::collections::BTreeMap;

use super::{ChainError, Followed, JoinTicket, Link, parse_ticket_file};
use crate::base::id::NodeId;
use crate::base::identity::PublicKey;
use crate::base::identity::scope::VoucherScope;
use crate::base::identity::voucher::{Signed, Vouchers};
use crate::command::vouched::{VOUCHED_TICKET_BYTES, signatures_of_request};
use crate::format::v1::genesis::{Genesis, hex_lines};
use crate::format::v5::switch::Pin;

const TICKET_HEAD: &str = "symbolon-ticket-v2";

/// Whether the links of a strict cluster count only with their vouchers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Demand {
    Vouchers,
    Signatures,
}

impl Followed {
    /// Whose vouchers count, if the cluster is strict. Any release may change this.
    #[doc(hidden)]
    #[must_use]
    pub const fn voucher_scope(&self) -> Option<&VoucherScope> {
        self.scope.as_ref()
    }

    /// The pin of the switch, if a link has made the cluster strict. Any release may change this.
    #[doc(hidden)]
    #[must_use]
    pub const fn pin(&self) -> Option<Pin> {
        self.pin
    }

    /// The first membership version under which a strict cluster's signatures have vouchers.
    pub(crate) fn first_strict_version(&self) -> u64 {
        self.pin.map_or(0, |pin| pin.version())
    }
}

/// The vouchers of all links of a chain.
#[must_use]
pub fn chain_vouchers(followed: &Followed) -> Vouchers {
    followed.vouchers.iter().flat_map(|of_link| of_link.iter()).collect()
}

/// Drops the heads of a link that lack a voucher. Returns the vouchers for its requester and for the remaining heads.
pub(super) fn retain_vouched_heads(
    link: &mut Link,
    scope: &VoucherScope,
    voters: &BTreeMap<NodeId, PublicKey>,
    offered: &Vouchers,
) -> Result<Vouchers, ChainError> {
    let requester = Vec::from_iter(signatures_of_request(&link.request).take(1));
    let mut kept = offered.select(scope, &requester).map_err(ChainError::Request)?;
    link.heads.retain(|node, &mut signature| {
        let voucher = voters.get(node).and_then(|&signer| offered.find(scope, &Signed { signer, signature }));
        voucher.inspect(|voucher| kept.add(voucher)).is_some()
    });
    Ok(kept)
}

/// Does what [`Followed::take_all`] does, for links that may need vouchers.
///
/// # Errors
/// [`ChainError`] for the first invalid link. The links before it stay appended.
pub fn take_links(
    followed: &mut Followed,
    links: impl IntoIterator<Item = Link>,
    vouchers: &Vouchers,
) -> Result<usize, ChainError> {
    let mut appended = 0;
    for link in links {
        if link.place.head.membership > followed.version() {
            followed.take_vouched(link, vouchers)?;
            appended += 1;
        }
    }
    Ok(appended)
}

/// The start of a chain that needs no vouchers, even in a strict cluster. It serves files that have none, and proves
/// something only to somebody who trusts the curve.
#[must_use]
pub fn chain_on_curve(genesis: &Genesis) -> Followed {
    Followed { demand: Demand::Signatures, ..Followed::genesis(genesis) }
}

/// Follows the links of a ticket from [`chain_on_curve`].
///
/// # Errors
/// As [`JoinTicket::follow`].
pub fn follow_on_curve(ticket: JoinTicket, genesis: &Genesis) -> Result<Followed, String> {
    ticket.extend(chain_on_curve(genesis), &Vouchers::default())
}

/// The join ticket with every link of a chain, as a file.
#[must_use]
pub fn ticket_file(followed: &Followed) -> String {
    let ticket = JoinTicket::of(followed);
    if followed.scope.is_none() {
        return ticket.to_file();
    }
    let comment = format!("# cluster {} membership {}", ticket.cluster, ticket.version);
    format!("{TICKET_HEAD}\n{comment}\n{}", hex_lines(&(ticket, chain_vouchers(followed))))
}

/// Parses what [`ticket_file`] wrote, and verifies its links from genesis.
///
/// # Errors
/// A message if the text is no ticket, and as [`JoinTicket::follow`].
pub fn follow_ticket_file(text: &str, genesis: &Genesis) -> Result<Followed, String> {
    let parsed = if text.starts_with(TICKET_HEAD) {
        parse_ticket_file(text, TICKET_HEAD, VOUCHED_TICKET_BYTES)
    } else {
        JoinTicket::parse_file(text).map(|ticket| (ticket, Vouchers::default()))
    };
    let (ticket, vouchers): (JoinTicket, Vouchers) = parsed.map_err(|error| error.to_string())?;
    ticket.extend(Followed::genesis(genesis), &vouchers)
}
