//! What protects each kind of signature in a strict cluster (`docs/spec/strict.md`, Kinds of signature).

use self::Protection::{Direct, Unprotected, Vouched};

/// How a strict cluster treats a kind of signature, which an attacker who breaks the curve can forge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protection {
    /// It counts only with a voucher.
    Vouched,
    /// It counts only from its signer's own connection.
    Direct,
    /// A forgery harms nothing that a strict cluster protects.
    Unprotected,
}

/// Every domain in which an identity signs.
pub(crate) const KINDS: &[(&str, Protection)] = &[
    ("symbolon/request/v1", Vouched),
    ("symbolon/second-factor/v1", Vouched),
    ("symbolon/start/v1", Vouched),
    ("symbolon/ready/v1", Vouched),
    ("symbolon/activated/v1", Vouched),
    ("symbolon/fault/v1", Vouched),
    ("symbolon/dealing/v1", Vouched),
    ("symbolon/acknowledged/v1", Vouched),
    ("symbolon/erased/v1", Vouched),
    ("symbolon/need/v1", Vouched),
    ("symbolon/supports/v1", Vouched),
    ("symbolon/anchor/v1", Vouched),
    ("symbolon/serials/v1", Vouched),
    ("symbolon/head/v1", Vouched),
    ("symbolon/position/v1", Vouched),
    ("symbolon/ballot/v1", Vouched),
    ("symbolon/connection/v1", Vouched),
    ("symbolon/evaluate/offer/v1", Vouched),
    ("symbolon/evaluate/agreement/v1", Vouched),
    ("symbolon/restore-key/v1", Vouched),
    ("symbolon/handover-index/v1", Vouched),
    ("symbolon/backup-manifest/v1", Vouched),
    ("symbolon/backup-receipt/v1", Vouched),
    ("symbolon/increment-manifest/v1", Vouched),
    ("symbolon/dealings-receipt/v1", Vouched),
    ("symbolon/voters/v1", Vouched),
    ("symbolon/import/offer/v1", Direct),
    ("symbolon/generate/v1", Direct),
    ("symbolon/subshare/v1", Direct),
    ("symbolon/commitment/v1", Unprotected),
    ("symbolon/package/v1", Unprotected),
    ("symbolon/lot/v1", Unprotected),
    ("symbolon/evaluate/contribution/v1", Unprotected),
    ("symbolon/enrolment/v1", Unprotected),
    ("symbolon/session-key/v1", Unprotected),
    ("symbolon/attestation/v1", Unprotected),
    ("symbolon/binding/v1", Unprotected),
    ("symbolon/handover/v1", Unprotected),
];

pub(super) fn protection_of(tag: &str) -> Option<Protection> {
    KINDS.iter().find(|(known, _)| *known == tag).map(|(_, protection)| *protection)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const SPECIFICATION: &str = include_str!("../../../../docs/spec/strict.md");

    /// Signing in a domain that is not in the table panics in every test, so this also covers new domains.
    #[test]
    fn the_specification_has_every_kind_as_the_table_does() {
        let mut specified = BTreeSet::new();
        for protection in [Vouched, Direct, Unprotected] {
            let rows = SPECIFICATION.lines().filter_map(|line| line.strip_prefix(&format!("| {protection:?} |")));
            let domains =
                rows.filter_map(|row| row.split('|').next()).flat_map(|cell| cell.split('`').skip(1).step_by(2));
            specified.extend(domains.map(|domain| format!("symbolon/{domain}/v1 {protection:?}")));
        }
        assert_eq!(specified, KINDS.iter().map(|(tag, protection)| format!("{tag} {protection:?}")).collect());
    }
}
