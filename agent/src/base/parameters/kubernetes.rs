//! Kubernetes KMS v2. Its messages are typed: `proto/kms.proto` has the applied fields and no others.

use super::table::Row::{self, Applied, Inert};
use super::table::Table;

const UID: Row = Inert("uid", "it only names the call in logs");

pub(super) const TABLES: &[Table] = &[
    Table { endpoints: &["Encrypt"], rows: &[Applied("plaintext"), UID] },
    Table {
        endpoints: &["Decrypt"],
        rows: &[
            Applied("ciphertext key_id"),
            UID,
            Inert("annotations", "they repeat those of `Encrypt`, which returns none"),
        ],
    },
    Table { endpoints: &["Status"], rows: &[] },
];
