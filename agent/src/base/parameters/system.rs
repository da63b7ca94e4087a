//! Vault's `sys/` apart from leases and tools, and what Vault takes on every path.

use super::table::Row::{self, Applied, AppliedWhen, Inert, Kept, Nested, Only, Refused, Shared};
use super::table::Table;

const NO_SNAPSHOTS: &str = "the agent loads no snapshots; see `symbolon backup`";

/// The names are in lower case. The token and the namespace are read with the path.
pub(crate) const HEADERS: Table = Table {
    endpoints: &["Headers of every call"],
    rows: &[
        Applied("x-vault-token x-vault-namespace"),
        Refused("x-vault-wrap-ttl", "response wrapping needs state, and the agent keeps none; use a short `ttl`"),
        Only("x-vault-recover-snapshot-id x-vault-recover-source-path", &[], NO_SNAPSHOTS),
        Inert("x-vault-wrap-format", "only for response wrapping"),
        Inert("x-vault-mfa x-vault-policy-override", "they can only lift a refusal, and lift none here"),
        Inert(
            "x-vault-index x-vault-inconsistent x-vault-forward x-vault-no-request-forwarding",
            "they choose among Vault's replicas; here the key's holders decide each use",
        ),
        Inert("x-vault-request", "it guards against requests from web pages, which are always refused"),
    ],
};

/// With these, Vault does something else than the method says.
pub(crate) const QUERY: Table = Table {
    endpoints: &["Query of every call"],
    rows: &[
        Only("help", &[], "the agent has no help pages; see Vault's documentation"),
        Only("read_snapshot_id recover_snapshot_id", &[], NO_SNAPSHOTS),
    ],
};

pub(crate) const HEALTH: Table = Table {
    endpoints: &["GET sys/health", "GET sys/seal-status", "GET sys/init", "GET sys/leader"],
    rows: &[
        AppliedWhen("activecode sealedcode", "at `sys/health`, in the state that they name"),
        Inert(
            "standbyok perfstandbyok standbycode performancestandbycode drsecondarycode uninitcode removedcode haunhealthycode",
            "the agent is never in these states",
        ),
    ],
};

const LEASES: &str = "default_lease_ttl max_lease_ttl";
const FOR_AUTH_MOUNTS: &str = "token_type user_lockout_config";
const OPTIONS: Row = Nested("options", &[Applied("version")]);
pub(super) const PLUGIN: Row = Inert("plugin_name plugin_version", "the engines are built in");
pub(super) const TUNING: &[Row] = &[
    PLUGIN,
    Inert("audit_non_hmac_request_keys audit_non_hmac_response_keys", "they would put values into the audit log"),
    Inert(
        "passthrough_request_headers allowed_response_headers allowed_managed_keys delegated_auth_accessors identity_token_key",
        "they give a plugin access to more, and there are no plugins",
    ),
    Inert("listing_visibility", "no mount is listed without a token"),
    Inert("force_no_cache", "the agent holds no key, and the holders decide each use"),
    Inert("trim_request_trailing_slashes", "a write to a path that ends in a slash stays refused"),
];

const PATHS: &[Row] = &[
    Applied("paths"),
    AppliedWhen("path", "without `paths`"),
    Only("namespace", &[], "give it in the header X-Vault-Namespace"),
];

pub(super) const TABLES: &[Table] = &[
    HEADERS,
    QUERY,
    HEALTH,
    Table {
        endpoints: &["POST sys/mounts/{path..}/tune"],
        rows: &[
            Applied(LEASES),
            Applied("description"),
            OPTIONS,
            Refused(FOR_AUTH_MOUNTS, "it is for auth mounts"),
            Shared(TUNING),
        ],
    },
    Table {
        endpoints: &["POST sys/mounts/{path..}"],
        rows: &[
            Applied("type"),
            OPTIONS,
            AppliedWhen("description", "if the mount is recorded"),
            Nested(
                "config",
                &[
                    AppliedWhen(LEASES, "for PKI, SSH and database mounts; KV and Transit have no leases"),
                    Inert(FOR_AUTH_MOUNTS, "only for auth mounts"),
                    Shared(TUNING),
                ],
            ),
            Kept("local", "no mount is replicated to another cluster"),
            Kept(
                "seal_wrap external_entropy_access",
                "as in Vault without an HSM; a node's own configuration decides how its shares are sealed",
            ),
            PLUGIN,
        ],
    },
    Table {
        endpoints: &["POST sys/capabilities-self"],
        rows: &[Shared(PATHS), Inert("token", "Vault too answers for the caller's own token")],
    },
    Table { endpoints: &["POST sys/capabilities"], rows: &[Shared(PATHS), Applied("token")] },
    Table { endpoints: &["POST sys/capabilities-accessor"], rows: &[Shared(PATHS), Applied("accessor")] },
    Table {
        endpoints: &[
            "GET sys/mounts/{path..}/tune",
            "GET|DELETE sys/mounts/{path..}",
            "GET sys/internal/ui/mounts/{path..}",
            "GET sys/namespaces/{name}",
        ],
        rows: &[],
    },
];
