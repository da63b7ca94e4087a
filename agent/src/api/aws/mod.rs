//! The JSON API of AWS KMS (`docs/reference/compatibility.md`).
//!
//! A key id is the name of a key, except that the UUID of a key that was created here stands for `aws/UUID`. For a tenant's
//! credentials, all names are relative to the tenant.

mod account;
mod aliases;
mod call;
mod crypto;
mod error;
mod keys;
mod metadata;
mod policy;
mod response;
mod signer;
mod sigv4;
mod sts;
mod tags;

use serde_json::Value;
use symbolon_client::now_ms;
use symbolon_files::escape::excerpt;

use self::account::Account;
use self::call::Call;
use self::error::{Error, Result, unsupported};
use self::response::respond;
use self::signer::Signer;
use crate::backend::Age;
use crate::base::audit;
use crate::base::fields::Fields;
use crate::base::parameters::{self, AWS};
use crate::http::{self, Access, Request, Response};

const BODY_BYTES: usize = 128 * 1024;

pub(crate) struct Api;

impl http::Api for Api {
    type Error = Error;

    async fn handle(&self, Access { credentials, .. }: &Access, request: &mut Request) -> Result<Response> {
        audit::note(|entry| entry.operation = operation(request).map(str::to_owned));
        let service = if sts::is_used_by(request) { sigv4::STS } else { sigv4::KMS };
        if service == sigv4::STS && request.header("authorization").is_none() {
            return Box::pin(sts::assume_role(credentials, request)).await;
        }
        let claim = sigv4::Claim::of(request, service)?;
        let signer = Signer::of(credentials, request, &claim.access_key).await?;
        let body = request.body(BODY_BYTES).await?;
        claim.verify(request, &body, &signer.credentials, now_ms())?;
        let account = Account { id: &signer.account, region: &claim.region };
        let backend = &*signer.backend;
        if service == sigv4::STS {
            return Box::pin(sts::handle(credentials, request, &body, (account, &signer))).await;
        }
        let operation = operation(request).unwrap_or_default();
        let admitted = parameters::admit(AWS, operation, &[], Fields::parse(&body)?).map_err(Error::refused)?;
        // That one works while the cluster is down.
        let root = if operation == "GenerateRandom" { String::new() } else { backend.root().await? };
        let invocation = request.header("amz-sdk-invocation-id");
        let call =
            Call { backend, root, fields: admitted.fields.clone(), account, arn: account.kms_prefix(), invocation };
        let result = dispatch(&call, operation).await?;
        admitted.finish();
        Ok(respond(200, &result))
    }

    fn adapt_error(request: &Request, error: &Error) -> Option<Response> {
        sts::is_used_by(request).then(|| sts::error_response(error))
    }
}

fn operation(request: &Request) -> Option<&str> {
    request.header("x-amz-target").filter(|_| request.method() == "POST")?.strip_prefix("TrentService.")
}

async fn dispatch(call: &Call<'_>, operation: &str) -> Result<Value> {
    let is_dry_run = call.fields.flag("DryRun")? == Some(true);
    if is_dry_run && call.fields.is_set("DryRunModifiers") {
        return unsupported("`DryRunModifiers` is not supported: the holders decide only about a real ciphertext");
    }
    let result = match operation {
        "Encrypt" => Box::pin(crypto::encrypt(call)).await?,
        "Decrypt" => Box::pin(crypto::decrypt(call)).await?,
        "ReEncrypt" => Box::pin(crypto::re_encrypt(call)).await?,
        "GenerateDataKey" => Box::pin(crypto::data_key(call, true)).await?,
        "GenerateDataKeyWithoutPlaintext" => Box::pin(crypto::data_key(call, false)).await?,
        "Sign" => Box::pin(crypto::sign(call)).await?,
        "Verify" => Box::pin(crypto::verify(call)).await?,
        "GenerateMac" => Box::pin(crypto::generate_mac(call)).await?,
        "VerifyMac" => Box::pin(crypto::verify_mac(call)).await?,
        _ => return Box::pin(manage(call, operation)).await,
    };
    // Only the holders can tell whether a use would succeed, so a dry run is a use whose result is dropped.
    if is_dry_run {
        return Err(Error::new(
            "DryRunOperationException",
            "The request would have succeeded, but the DryRun option is set.",
        ));
    }
    Ok(result)
}

async fn manage(call: &Call<'_>, operation: &str) -> Result<Value> {
    match operation {
        "GenerateRandom" => crypto::random_bytes(call),
        "GetPublicKey" => metadata::public_key(call).await,
        "DescribeKey" => metadata::describe(call, &call.key("KeyId", Age::Fresh).await?).await,
        "ListKeys" => metadata::list(call).await,
        "GetKeyRotationStatus" => metadata::rotation_status(call).await,
        "ListKeyRotations" => metadata::rotations(call).await,
        "CreateKey" => keys::create(call).await,
        "UpdateKeyDescription" => keys::set_description(call).await,
        "EnableKey" | "DisableKey" => keys::set_enabled(call, operation == "EnableKey").await,
        "ScheduleKeyDeletion" => keys::schedule_deletion(call).await,
        "CancelKeyDeletion" => keys::cancel_deletion(call).await,
        "EnableKeyRotation" | "DisableKeyRotation" => keys::set_rotation(call, operation == "EnableKeyRotation").await,
        "RotateKeyOnDemand" => keys::rotate(call).await,
        "CreateAlias" | "UpdateAlias" => aliases::set(call, operation == "UpdateAlias").await,
        "DeleteAlias" => aliases::delete(call).await,
        "ListAliases" => aliases::list(call).await,
        "TagResource" => tags::add(call).await,
        "UntagResource" => tags::remove(call).await,
        "ListResourceTags" => tags::list(call).await,
        "GetKeyPolicy" => policy::get(call).await,
        "PutKeyPolicy" => policy::put(call).await,
        "ListKeyPolicies" => policy::list(call).await,
        "GetParametersForImport" | "ImportKeyMaterial" | "DeleteImportedKeyMaterial" => {
            unsupported("no key can be imported through the agent: see `symbolon key import`")
        }
        _ if operation.contains("Grant") => {
            unsupported("grants would not be enforced: use `symbolon policy` and `symbolon client add`")
        }
        "GenerateDataKeyPair"
        | "GenerateDataKeyPairWithoutPlaintext"
        | "DeriveSharedSecret"
        | "Encapsulate"
        | "Decapsulate"
        | "ReplicateKey"
        | "UpdatePrimaryRegion"
        | "GetKeyLastUsage" => unsupported(format!("{operation} is not supported")),
        _ if operation.contains("CustomKeyStore") => unsupported("custom key stores are not supported"),
        _ => Err(Error::new("UnknownOperationException", format!("there is no operation `{}`", excerpt(operation)))),
    }
}
