//! What an owner administers: Vault's ACL policies, `sys/auth`, and the configuration and roles of each auth method.

use super::system::{PLUGIN, TUNING};
use super::table::Row::{self, Applied, AppliedWhen, Inert, Kept, Nested, Only, Pem, Refused, Shared};
use super::table::Table;
use crate::base::pem::Content;

const IN_PATH: &str = "as in Vault, the path names the role";
const FORMER_NAME: &str = "as the earlier name of a parameter that is not given";

const MOUNT_TUNING: &[Row] = &[
    Applied("default_lease_ttl max_lease_ttl"),
    Kept("listing_visibility", "no mount is listed without a token"),
    Only("token_type", &["default-service", "default"], "set `token_type` in each role"),
    Refused("user_lockout_config", "failed logins are limited for each address and role, and lock nobody out"),
    Shared(TUNING),
];

const TOKEN: &[Row] = &[
    Applied("token_ttl token_max_ttl token_explicit_max_ttl token_period token_type"),
    Applied("token_policies token_no_default_policy token_bound_cidrs"),
    AppliedWhen("policies period", FORMER_NAME),
    Refused("token_num_uses", "a token's uses are not counted; give a short `token_ttl`"),
    Inert("alias_metadata", "it is an alias's custom metadata, which no template can name"),
];

const FORMER_TOKEN: &[Row] = &[
    AppliedWhen("ttl max_ttl bound_cidrs", FORMER_NAME),
    Refused("num_uses", "a token's uses are not counted; give a short `token_ttl`"),
];

const SECRET_ID: &[Row] = &[Applied("metadata cidr_list token_bound_cidrs ttl num_uses")];

pub(super) const TABLES: &[Table] = &[
    Table { endpoints: &["POST sys/policies/acl/{name..}"], rows: &[Applied("policy")] },
    Table { endpoints: &["POST sys/policy/{name..}"], rows: &[Applied("policy"), AppliedWhen("rules", FORMER_NAME)] },
    Table {
        endpoints: &["POST sys/auth/{path..}/tune"],
        rows: &[Applied("description"), Refused("options", "the methods have none"), Shared(MOUNT_TUNING)],
    },
    Table {
        endpoints: &["POST sys/auth/{path..}"],
        rows: &[
            Applied("type description"),
            Nested("config", MOUNT_TUNING),
            Refused("options", "the methods have none"),
            Kept("local", "no mount is replicated to another cluster"),
            Kept("seal_wrap", "as in Vault without an HSM; a mount holds no secret"),
            Inert("external_entropy_access", "as in Vault without an HSM"),
            PLUGIN,
        ],
    },
    Table {
        endpoints: &["POST auth/approle/role/{name}"],
        rows: &[
            Applied("role_id secret_id_bound_cidrs secret_id_num_uses secret_id_ttl"),
            Inert("role_name", IN_PATH),
            AppliedWhen("bound_cidr_list", FORMER_NAME),
            Only("bind_secret_id", &["true"], "a role id is no secret here, since the cluster's history has it"),
            Refused("local_secret_ids", "no mount is replicated to another cluster"),
            Shared(TOKEN),
        ],
    },
    Table { endpoints: &["POST auth/approle/role/{name}/role-id"], rows: &[Applied("role_id")] },
    Table { endpoints: &["POST auth/approle/role/{name}/secret-id"], rows: SECRET_ID },
    Table {
        endpoints: &["POST auth/approle/role/{name}/custom-secret-id"],
        rows: &[Applied("secret_id"), Shared(SECRET_ID)],
    },
    Table {
        endpoints: &[
            "POST auth/approle/role/{name}/secret-id/lookup",
            "POST|DELETE auth/approle/role/{name}/secret-id/destroy",
        ],
        rows: &[Applied("secret_id")],
    },
    Table {
        endpoints: &[
            "POST auth/approle/role/{name}/secret-id-accessor/lookup",
            "POST|DELETE auth/approle/role/{name}/secret-id-accessor/destroy",
        ],
        rows: &[Applied("secret_id_accessor")],
    },
    Table {
        endpoints: &["POST auth/kubernetes/config"],
        rows: &[
            Applied("kubernetes_host issuer disable_iss_validation"),
            Pem("kubernetes_ca_cert", Content::Certificates),
            Kept(
                "token_reviewer_jwt",
                "the reviewer's token in the agent's configuration is used; without one it is refused",
            ),
            Kept("disable_local_ca_jwt", "the agent reads only the files that its configuration names"),
            Refused("pem_keys", "the API server verifies each token"),
            Refused("use_annotations_as_alias_metadata", "an alias has only the metadata of the login"),
        ],
    },
    Table {
        endpoints: &["POST auth/kubernetes/role/{name}"],
        rows: &[
            Applied("bound_service_account_names bound_service_account_namespaces audience alias_name_source"),
            Refused("bound_service_account_namespace_selector", "list the namespaces, or give a pattern"),
            Inert("name", IN_PATH),
            Shared(TOKEN),
            Shared(FORMER_TOKEN),
        ],
    },
    Table {
        endpoints: &["POST auth/jwt/config", "POST auth/oidc/config"],
        rows: &[
            Applied("oidc_discovery_url jwks_url"),
            Pem("oidc_discovery_ca_pem jwks_ca_pem", Content::Certificates),
            Pem("jwt_validation_pubkeys", Content::PublicKey),
            Applied("oidc_client_id jwt_supported_algs bound_issuer default_role"),
            Kept("oidc_client_secret", "it must be the secret in the agent's configuration, and is not stored"),
            Kept("namespace_in_state", "the namespace comes from the header or the path"),
            Only("oidc_response_mode", &["query"], "only the authorization code flow is served"),
            Only("oidc_response_types", &["code"], "only the authorization code flow is served"),
            Refused("provider_config", "have the provider put groups into the ID token or UserInfo"),
            Refused("jwks_pairs", "enable one mount for each key set"),
            Refused("unsupported_critical_cert_extensions", "use certificates without such extensions"),
        ],
    },
    Table {
        endpoints: &["POST auth/jwt/role/{name}", "POST auth/oidc/role/{name}"],
        rows: &[
            Applied("role_type bound_audiences bound_subject bound_claims bound_claims_type user_claim"),
            Applied("user_claim_json_pointer groups_claim claim_mappings oidc_scopes allowed_redirect_uris"),
            Applied("clock_skew_leeway not_before_leeway"),
            Kept("expiration_leeway", "it replaces a missing `exp`, and a token without one is refused"),
            Refused("max_age", "have the provider limit the age of its sessions"),
            Inert("name", IN_PATH),
            Inert("verbose_oidc_logging", "it would put tokens into the log"),
            Shared(TOKEN),
            Shared(FORMER_TOKEN),
        ],
    },
    Table {
        endpoints: &[
            "GET|LIST|DELETE sys/policies/acl/{name..}",
            "GET|LIST|DELETE sys/policy/{name..}",
            "GET sys/auth/{path..}/tune",
            "GET|DELETE sys/auth/{path..}",
            "GET auth/approle/role/{name}/role-id",
            "LIST auth/approle/role/{name}/secret-id",
            "GET auth/kubernetes/config",
            "GET auth/jwt/config",
            "GET auth/oidc/config",
            "LIST auth/approle/role",
            "LIST auth/kubernetes/role",
            "LIST auth/jwt/role",
            "LIST auth/oidc/role",
            "GET|DELETE auth/approle/role/{name}",
            "GET|DELETE auth/kubernetes/role/{name}",
            "GET|DELETE auth/jwt/role/{name}",
            "GET|DELETE auth/oidc/role/{name}",
        ],
        rows: &[],
    },
];
