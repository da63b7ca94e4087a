//! The account and region that a request is made in, which ARNs repeat.

use symbolon_client::Name;
use symbolon_protocol::identity::PublicKey;

/// The partitions other than `aws`, by what their regions start with.
const PARTITIONS: [(&str, &str); 7] = [
    ("cn-", "aws-cn"),
    ("eu-isoe-", "aws-iso-e"),
    ("eusc-", "aws-eusc"),
    ("us-gov-", "aws-us-gov"),
    ("us-iso-", "aws-iso"),
    ("us-isob-", "aws-iso-b"),
    ("us-isof-", "aws-iso-f"),
];

/// The access key's account, in the signature's region.
#[derive(Clone, Copy)]
pub(super) struct Account<'a> {
    pub(super) id: &'a str,
    pub(super) region: &'a str,
}

impl Account<'_> {
    fn partition(self) -> &'static str {
        PARTITIONS.into_iter().find(|(start, _)| self.region.starts_with(start)).map_or("aws", |(_, name)| name)
    }

    /// What the ARNs of keys and aliases start with.
    pub(super) fn kms_prefix(self) -> String {
        format!("arn:{}:kms:{}:{}:", self.partition(), self.region, self.id)
    }

    pub(super) fn session_arn(self, role: &Name, session: &PublicKey) -> String {
        format!("arn:{}:sts::{}:assumed-role/{role}/{session}", self.partition(), self.id)
    }

    pub(super) fn iam_arn(self, resource: &str) -> String {
        format!("arn:{}:iam::{}:{resource}", self.partition(), self.id)
    }
}
