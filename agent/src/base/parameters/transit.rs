//! Vault's Transit engine.

use super::table::Row::{self, Applied, AppliedWhen, Inert, Kept, Nested, Refused, Shared};
use super::table::Table;

const WITHOUT_BATCH: &str = "without `batch_input`";
const UNEXPORTABLE: Row =
    Refused("exportable allow_plaintext_backup", "no whole key exists in the cluster: see `symbolon backup`");
const MANAGED_KEY: Row = Inert("managed_key_id managed_key_name", "only for managed keys, which cannot be created");
const NONCE: Row = Refused("nonce", "provided nonce not allowed for this key, so leave it out");
const PADDING: &str = "only for RSA keys, which do not encrypt here";
const PARTIAL_FAILURE: Row = AppliedWhen("partial_failure_response_code", "with `batch_input`");

/// What binds a ciphertext.
const CONTEXT: &[Row] = &[
    AppliedWhen("context associated_data", "without `batch_input`; with it, refused unless every item has its own"),
    PARTIAL_FAILURE,
];
/// An item that fails is not read to its end.
const ITEM: &str = "in each item";
const CONVERGENT_NONCE: Row = Inert("nonce", "only for convergent keys, which cannot be created");

const SIGNING_INPUT: &[Row] = &[
    Inert("context", "only for derived signing keys, which cannot be created"),
    Refused(
        "signature_context",
        "only Pure Ed25519 signatures supported, so put the context into the message, or for ML-DSA into μ",
    ),
];
const SIGNATURE: &[Row] = &[
    AppliedWhen("input", WITHOUT_BATCH),
    AppliedWhen("hash_algorithm", "unless the path names one"),
    AppliedWhen("marshaling_algorithm prehashed", "for signatures"),
    AppliedWhen("signature_algorithm salt_length", "for RSA keys"),
    Shared(SIGNING_INPUT),
    PARTIAL_FAILURE,
];
const CMAC: &[Row] =
    &[Refused("cmac", "use `hmac`"), Inert("mac_length", "only for CMACs; an HMAC is compared in full")];

pub(crate) const CREATE_KEY: Table = Table {
    endpoints: &["POST transit/keys/{name}"],
    rows: &[
        Applied("type derived auto_rotate_period"),
        Kept("key_size", "it is only checked; every MAC key has 32 bytes, which is beyond any search"),
        UNEXPORTABLE,
        Refused(
            "convergent_encryption",
            "it would let whoever encrypts also test guesses at plaintexts; to look values up, store their `hmac`",
        ),
        MANAGED_KEY,
        Inert("parameter_set hybrid_key_type_ec hybrid_key_type_pqc", "only for key types that are refused"),
        Inert("context", "it only selects the public key that is shown of a derived signing key"),
    ],
};

pub(crate) const CONFIGURE_KEY: Table = Table {
    endpoints: &["POST transit/keys/{name}/config"],
    rows: &[Applied("min_decryption_version min_encryption_version deletion_allowed auto_rotate_period"), UNEXPORTABLE],
};

pub(super) const TABLES: &[Table] = &[
    CREATE_KEY,
    CONFIGURE_KEY,
    Table { endpoints: &["POST transit/keys/{name}/rotate"], rows: &[MANAGED_KEY] },
    Table { endpoints: &["POST transit/keys/{name}/trim"], rows: &[Applied("min_available_version")] },
    Table {
        endpoints: &["POST transit/config/keys"],
        rows: &[Refused("disable_upsert", "an identity without the role `key-admin` never creates a key")],
    },
    Table {
        endpoints: &["POST transit/encrypt/{name}"],
        rows: &[
            AppliedWhen("plaintext key_version", WITHOUT_BATCH),
            Shared(CONTEXT),
            Nested(
                "batch_input",
                &[AppliedWhen("plaintext context associated_data key_version reference", ITEM), NONCE],
            ),
            AppliedWhen(
                "type auto_rotate_period key_size convergent_encryption exportable allow_plaintext_backup",
                "if the call creates the key, these are treated as at `keys/{name}`",
            ),
            NONCE,
            Inert("iv", "only for AES-CBC keys, which cannot be created"),
            Inert("padding_scheme", PADDING),
        ],
    },
    Table {
        endpoints: &["POST transit/decrypt/{name}"],
        rows: &[
            AppliedWhen("ciphertext", WITHOUT_BATCH),
            Shared(CONTEXT),
            Nested(
                "batch_input",
                &[AppliedWhen("ciphertext context associated_data reference", ITEM), CONVERGENT_NONCE],
            ),
            CONVERGENT_NONCE,
            Inert("padding_scheme", PADDING),
        ],
    },
    Table {
        endpoints: &["POST transit/rewrap/{name}"],
        rows: &[
            AppliedWhen("ciphertext key_version", WITHOUT_BATCH),
            Shared(CONTEXT),
            Nested(
                "batch_input",
                &[AppliedWhen("ciphertext context associated_data key_version reference", ITEM), NONCE],
            ),
            NONCE,
            Inert("decrypt_padding_scheme encrypt_padding_scheme", PADDING),
        ],
    },
    Table {
        endpoints: &["POST transit/datakey/{plaintext}/{name}"],
        rows: &[Applied("bits context associated_data key_version"), NONCE, Inert("padding_scheme", PADDING)],
    },
    Table {
        endpoints: &["POST transit/sign/{name}/{algorithm..}"],
        rows: &[
            Applied("key_version"),
            Shared(SIGNATURE),
            Nested("batch_input", &[AppliedWhen("input reference", ITEM), Shared(SIGNING_INPUT)]),
            Inert("algorithm", "Vault too signs with `hash_algorithm` or its default"),
        ],
    },
    Table {
        endpoints: &["POST transit/hmac/{name}/{algorithm..}"],
        rows: &[
            Applied("key_version"),
            AppliedWhen("input", WITHOUT_BATCH),
            AppliedWhen("algorithm", "unless the path names one"),
            Nested("batch_input", &[AppliedWhen("input reference", ITEM)]),
            PARTIAL_FAILURE,
        ],
    },
    Table {
        endpoints: &["POST transit/verify/{name}/{algorithm..}"],
        rows: &[
            AppliedWhen("signature hmac", WITHOUT_BATCH),
            AppliedWhen("algorithm", "for MACs, unless the path or `hash_algorithm` names one"),
            Shared(SIGNATURE),
            Shared(CMAC),
            Nested(
                "batch_input",
                &[AppliedWhen("input signature hmac reference", ITEM), Shared(SIGNING_INPUT), Shared(CMAC)],
            ),
        ],
    },
    Table {
        endpoints: &["POST transit/random/{source..}", "POST sys/tools/random/{source..}"],
        rows: &[
            Applied("format"),
            AppliedWhen("bytes", "unless the path has a number"),
            Inert("source", "Vault too takes it only from the path"),
            Inert("drbg", "it trades fresh entropy for speed; every byte comes from the operating system"),
        ],
    },
    Table {
        endpoints: &["POST transit/hash/{algorithm..}", "POST sys/tools/hash/{algorithm..}"],
        rows: &[Applied("input format"), AppliedWhen("algorithm", "unless the path names one")],
    },
    // This parameter is OpenBao's.
    Table { endpoints: &["GET transit/export/public-key/{name}/{version..}"], rows: &[Applied("format")] },
    Table { endpoints: &["LIST transit/keys", "GET|DELETE transit/keys/{name}", "GET transit/config/keys"], rows: &[] },
];
