//! AWS KMS.

use super::table::Row::{self, Applied, AppliedWhen, Inert, Nested, Only, Refused, Shared};
use super::table::Table;

const GRANTS: Row = Refused("GrantTokens", "there are no grants, since roles and policies decide");
const RECIPIENT: Row = Refused("Recipient", "the agent cannot encrypt a result for an enclave; run it inside that");
const KEY_STORE: Row = Refused("CustomKeyStoreId XksKeyId", "the cluster is the only key store");
const LOCKOUT: Row =
    Inert("BypassPolicyLockoutSafetyCheck", "only the default policy is accepted, which locks nobody out");
const TAGS: Row = Nested("Tags", &[Applied("TagKey TagValue")]);
const PAGING: Row = Applied("Limit Marker");
const DRY_RUN_MODIFIERS: Row = AppliedWhen("DryRunModifiers", "refused with `DryRun`, and without meaning otherwise");
/// What every use of a named key has.
const USE: &[Row] = &[Applied("KeyId DryRun"), GRANTS];

pub(super) const TABLES: &[Table] = &[
    Table {
        endpoints: &["CreateKey"],
        rows: &[
            Applied("KeySpec CustomerMasterKeySpec KeyUsage Description Policy"),
            TAGS,
            Only("Origin", &["AWS_KMS"], "the cluster generates the key; see `symbolon key import`"),
            Refused("MultiRegion", "a key is not replicated, and works with any region's name"),
            KEY_STORE,
            LOCKOUT,
        ],
    },
    Table { endpoints: &["DescribeKey", "GetPublicKey"], rows: &[Applied("KeyId"), GRANTS] },
    Table {
        endpoints: &[
            "EnableKey",
            "DisableKey",
            "CancelKeyDeletion",
            "DisableKeyRotation",
            "GetKeyRotationStatus",
            "RotateKeyOnDemand",
        ],
        rows: &[Applied("KeyId")],
    },
    Table { endpoints: &["UpdateKeyDescription"], rows: &[Applied("KeyId Description")] },
    Table { endpoints: &["ScheduleKeyDeletion"], rows: &[Applied("KeyId PendingWindowInDays")] },
    Table { endpoints: &["EnableKeyRotation"], rows: &[Applied("KeyId RotationPeriodInDays")] },
    Table { endpoints: &["ListKeyRotations"], rows: &[Applied("KeyId IncludeKeyMaterial"), PAGING] },
    Table { endpoints: &["ListKeys"], rows: &[Applied("ResourceOwners"), PAGING] },
    Table { endpoints: &["ListAliases", "ListResourceTags"], rows: &[Applied("KeyId"), PAGING] },
    Table { endpoints: &["CreateAlias", "UpdateAlias"], rows: &[Applied("AliasName TargetKeyId")] },
    Table { endpoints: &["DeleteAlias"], rows: &[Applied("AliasName")] },
    Table { endpoints: &["TagResource"], rows: &[Applied("KeyId"), TAGS] },
    Table { endpoints: &["UntagResource"], rows: &[Applied("KeyId TagKeys")] },
    Table { endpoints: &["GetKeyPolicy"], rows: &[Applied("KeyId PolicyName")] },
    Table { endpoints: &["PutKeyPolicy"], rows: &[Applied("KeyId PolicyName Policy"), LOCKOUT] },
    Table {
        endpoints: &["ListKeyPolicies"],
        rows: &[Applied("KeyId"), Inert("Limit Marker", "the list has one item")],
    },
    Table { endpoints: &["Encrypt"], rows: &[Shared(USE), Applied("Plaintext EncryptionContext EncryptionAlgorithm")] },
    Table {
        endpoints: &["Decrypt"],
        rows: &[
            Shared(USE),
            Applied("CiphertextBlob EncryptionContext EncryptionAlgorithm"),
            RECIPIENT,
            DRY_RUN_MODIFIERS,
        ],
    },
    Table {
        endpoints: &["ReEncrypt"],
        rows: &[
            Applied("CiphertextBlob DryRun SourceKeyId SourceEncryptionContext SourceEncryptionAlgorithm"),
            Applied("DestinationKeyId DestinationEncryptionContext DestinationEncryptionAlgorithm"),
            GRANTS,
            DRY_RUN_MODIFIERS,
        ],
    },
    Table {
        endpoints: &["GenerateDataKey", "GenerateDataKeyWithoutPlaintext"],
        rows: &[Shared(USE), Applied("KeySpec NumberOfBytes EncryptionContext"), RECIPIENT],
    },
    Table { endpoints: &["Sign"], rows: &[Shared(USE), Applied("Message MessageType SigningAlgorithm")] },
    Table { endpoints: &["Verify"], rows: &[Shared(USE), Applied("Message MessageType SigningAlgorithm Signature")] },
    Table { endpoints: &["GenerateMac"], rows: &[Shared(USE), Applied("Message MacAlgorithm")] },
    Table { endpoints: &["VerifyMac"], rows: &[Shared(USE), Applied("Message MacAlgorithm Mac")] },
    Table { endpoints: &["GenerateRandom"], rows: &[Applied("NumberOfBytes"), KEY_STORE, RECIPIENT] },
];
