//! Google Cloud KMS. A table has the fields of a method's request message, which REST spreads over path, query and body.

use super::table::Row::{self, Applied, AppliedWhen, Inert, Nested, Only, Refused, Shared};
use super::table::Table;

const IN_PATH: &str = "over REST it is the path";
const NAME: Row = AppliedWhen("name", IN_PATH);
const PARENT: Row = AppliedWhen("parent", IN_PATH);
const OUTPUT_ONLY: &str = "Google too only returns it";
const UNMASKED: &str = "it changes only if `updateMask` names it, and such a mask is refused";
const GENERATED: &str = "a key starts with a version that the cluster generates; see `symbolon key import`";
const NO_WRAPPING: Row = Refused("trustedWrappingEnabled", "no key can be exported; see `symbolon backup`");
const ATTESTATION: &str = "it adds attestations, and there are none";
const DATA: Row = Applied("data dataCrc32c");
const ASSOCIATED_DATA: Row = Applied("additionalAuthenticatedData additionalAuthenticatedDataCrc32c");

const UNFILTERED_LIST: &[Row] = &[
    PARENT,
    Applied("pageSize pageToken"),
    Only("filter", &[], "only versions can be filtered"),
    Only("orderBy", &["name"], "only versions have another order than by name"),
];
const VERSION_OUTPUT: Row = Inert(
    "protectionLevel algorithm attestation createTime generateTime destroyTime destroyEventTime importJob importTime
    importFailureReason generationFailureReason externalDestructionFailureReason reimportEligible hsmTrusted",
    OUTPUT_ONLY,
);

pub(super) const TABLES: &[Table] = &[
    Table { endpoints: &["CreateKeyRing"], rows: &[PARENT, Applied("keyRingId"), Inert("keyRing", OUTPUT_ONLY)] },
    Table { endpoints: &["ListKeyRings"], rows: UNFILTERED_LIST },
    Table {
        endpoints: &["CreateCryptoKey"],
        rows: &[
            PARENT,
            Applied("cryptoKeyId"),
            Refused("skipInitialVersionCreation", GENERATED),
            NO_WRAPPING,
            Nested(
                "cryptoKey",
                &[
                    Applied("purpose labels rotationPeriod nextRotationTime destroyScheduledDuration"),
                    Nested("versionTemplate", &[Applied("algorithm protectionLevel")]),
                    Refused("importOnly cryptoKeyBackend", GENERATED),
                    // Even an empty one is a rule: it refuses every use.
                    Only(
                        "keyAccessJustificationsPolicy",
                        &[],
                        "access justifications would not be enforced; use `symbolon policy`",
                    ),
                    Inert("name primary createTime", OUTPUT_ONLY),
                ],
            ),
        ],
    },
    Table { endpoints: &["ListCryptoKeys"], rows: &[Shared(UNFILTERED_LIST), Inert("versionView", ATTESTATION)] },
    Table {
        endpoints: &["UpdateCryptoKey"],
        rows: &[
            Applied("updateMask"),
            Nested(
                "cryptoKey",
                &[
                    NAME,
                    AppliedWhen("labels rotationPeriod nextRotationTime", "if `updateMask` names it"),
                    Inert(
                        "purpose versionTemplate destroyScheduledDuration importOnly cryptoKeyBackend keyAccessJustificationsPolicy",
                        UNMASKED,
                    ),
                    Inert("primary createTime", OUTPUT_ONLY),
                ],
            ),
        ],
    },
    Table { endpoints: &["UpdateCryptoKeyPrimaryVersion"], rows: &[NAME, Applied("cryptoKeyVersionId")] },
    Table {
        endpoints: &["CreateCryptoKeyVersion"],
        rows: &[
            PARENT,
            Nested(
                "cryptoKeyVersion",
                &[
                    Applied("state"),
                    Only("externalProtectionLevelOptions", &[], "the cluster is the only key store"),
                    NO_WRAPPING,
                    Inert("name", OUTPUT_ONLY),
                    VERSION_OUTPUT,
                ],
            ),
        ],
    },
    Table {
        endpoints: &["ListCryptoKeyVersions"],
        rows: &[PARENT, Applied("pageSize pageToken filter orderBy"), Inert("view", ATTESTATION)],
    },
    Table {
        endpoints: &["UpdateCryptoKeyVersion"],
        rows: &[
            Applied("updateMask"),
            Nested(
                "cryptoKeyVersion",
                &[
                    NAME,
                    Applied("state"),
                    Inert("externalProtectionLevelOptions trustedWrappingEnabled", UNMASKED),
                    VERSION_OUTPUT,
                ],
            ),
        ],
    },
    Table {
        endpoints: &[
            "GetKeyRing",
            "GetCryptoKey",
            "GetCryptoKeyVersion",
            "DestroyCryptoKeyVersion",
            "RestoreCryptoKeyVersion",
        ],
        rows: &[NAME],
    },
    Table { endpoints: &["GetPublicKey"], rows: &[NAME, Applied("publicKeyFormat")] },
    Table { endpoints: &["Encrypt"], rows: &[NAME, Applied("plaintext plaintextCrc32c"), ASSOCIATED_DATA] },
    Table { endpoints: &["Decrypt"], rows: &[NAME, Applied("ciphertext ciphertextCrc32c"), ASSOCIATED_DATA] },
    Table {
        endpoints: &["AsymmetricSign"],
        rows: &[
            NAME,
            Applied("data"),
            Nested(
                "digest",
                &[AppliedWhen("sha256 sha384 sha512 externalMu", "the one that the key's algorithm takes")],
            ),
            AppliedWhen("dataCrc32c digestCrc32c", "with the field that it checks"),
        ],
    },
    Table { endpoints: &["MacSign"], rows: &[NAME, DATA] },
    Table { endpoints: &["MacVerify"], rows: &[NAME, DATA, Applied("mac macCrc32c")] },
    Table {
        endpoints: &["GenerateRandomBytes"],
        rows: &[
            AppliedWhen("location", IN_PATH),
            Applied("lengthBytes"),
            Inert(
                "protectionLevel",
                "Google takes only `HSM`, so it is no choice; the bytes come from the agent's operating system",
            ),
        ],
    },
];
