//! The JSON API of AWS KMS (`docs/compatibility.md`).
//!
//! A key id is the name of a key, except that the UUID of a key that was created here stands for `aws/UUID`. For a tenant's
//! credentials, all names are relative to the tenant.

mod account;
mod aliases;
mod crypto;
mod error;
mod keys;
mod metadata;
mod policy;
mod signer;
mod sigv4;
mod sts;
mod tags;

use std::ops::RangeInclusive;

use base64::Engine as _;
use hyper::header::HeaderValue;
use serde_json::{Value, json};
use symbolon_client::{Name, now_ms};
use symbolon_files::escape::excerpt;

use self::account::Account;
use self::error::{Error, invalid, unsupported};
use self::signer::Signer;
use crate::backend::{Age, Backend, Key};
use crate::base::fields::{Bytes, Fields, URL_SAFE, decode, extend};
use crate::base::parameters::{self, AWS};
use crate::base::random::random_uuid;
use crate::http::{self, Access, Request, Response};

const BODY_BYTES: usize = 128 * 1024;
/// What the names of keys and aliases that are created here start with.
const PREFIX: &str = "aws/";

type Result<T> = std::result::Result<T, Error>;

pub(crate) struct Api;

impl http::Api for Api {
    type Error = Error;

    async fn handle(&self, Access { credentials, .. }: &Access, request: &mut Request) -> Result<Response> {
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
        let target = request.header("x-amz-target").filter(|_| request.method() == "POST").unwrap_or_default();
        let operation = target.strip_prefix("TrentService.").unwrap_or_default();
        let admitted = parameters::admit(AWS, operation, &[], Fields::parse(&body)?).map_err(Error::refused)?;
        // That one works while the cluster is down.
        let root = if operation == "GenerateRandom" { String::new() } else { backend.root().await? };
        let call = Call { backend, root, fields: admitted.fields.clone(), account, arn: account.kms_prefix() };
        let result = dispatch(&call, operation).await?;
        admitted.finish();
        Ok(respond(200, &result))
    }

    fn adapt_error(request: &Request, error: &Error) -> Option<Response> {
        sts::is_used_by(request).then(|| sts::error_response(error))
    }
}

fn respond(status: u16, body: &Value) -> Response {
    let mut response = http::respond(status, "application/x-amz-json-1.1", body.to_string());
    response.headers_mut().extend(
        HeaderValue::try_from(random_uuid())
            .ok()
            .map(|id| (hyper::header::HeaderName::from_static("x-amzn-requestid"), id)),
    );
    response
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

/// An authenticated request.
struct Call<'a> {
    backend: &'a Backend,
    /// What the names of its keys start with: its tenant and a slash, or nothing.
    root: String,
    fields: Fields,
    account: Account<'a>,
    /// What ARNs start with.
    arn: String,
}

/// A key, and what the request calls it.
struct Target {
    key: Key,
    arn: String,
}

fn is_uuid(text: &str) -> bool {
    text.len() == uuid::fmt::Hyphenated::LENGTH && uuid::Uuid::try_parse(text).is_ok()
}

impl Call<'_> {
    fn key_id<'n>(&self, name: &'n Name) -> &'n str {
        let own = name.as_str().strip_prefix(&self.root).unwrap_or(name.as_str());
        own.strip_prefix(PREFIX).filter(|id| is_uuid(id)).unwrap_or(own)
    }

    /// The name of a key, from one that is relative to the tenant.
    fn name(&self, own: &str) -> Option<Name> {
        Name::new(&format!("{}{own}", self.root)).ok()
    }

    fn text(&self, name: &str) -> Result<&str> {
        self.fields.text(name)?.filter(|text| !text.is_empty()).ok_or_else(|| Error::missing(name))
    }

    fn blob(&self, name: &str, lengths: RangeInclusive<usize>) -> Result<Bytes> {
        let blob = self.fields.bytes(name)?.ok_or_else(|| Error::missing(name))?;
        if lengths.contains(&blob.len()) {
            Ok(blob)
        } else {
            invalid(format!("`{name}` has {} to {} bytes", lengths.start(), lengths.end()))
        }
    }

    fn number(&self, name: &str, range: RangeInclusive<usize>) -> Result<Option<usize>> {
        match self.fields.integer(name)?.map(usize::try_from) {
            None => Ok(None),
            Some(Ok(number)) if range.contains(&number) => Ok(Some(number)),
            Some(_) => invalid(format!("`{name}` is {} to {}", range.start(), range.end())),
        }
    }

    /// What the page before ended with.
    fn marker(&self) -> Result<String> {
        let Some(marker) = self.fields.text("Marker")? else { return Ok(String::new()) };
        let text = decode(&URL_SAFE, marker).and_then(|bytes| String::from_utf8(bytes.to_vec()).ok());
        let last = text.and_then(|text| text.strip_prefix(':').map(str::to_owned));
        last.ok_or_else(|| Error::new("InvalidMarkerException", "the marker is not one that was returned"))
    }

    fn target(&self, key: Key) -> Target {
        Target { arn: format!("{}key/{}", self.arn, self.key_id(key.name())), key }
    }

    /// The key that a field names by id, alias or the ARN of either. An ARN's region and account are repeated, and otherwise ignored.
    async fn key(&self, field: &str, age: Age) -> Result<Target> {
        let given = self.text(field)?;
        let (arn, resource) = match given.splitn(6, ':').collect::<Vec<_>>().as_slice() {
            ["arn", _, "kms", _, _, resource] if resource.starts_with("key/") || resource.starts_with("alias/") => {
                (given.strip_suffix(resource).unwrap_or_default(), resource.strip_prefix("key/").unwrap_or(resource))
            }
            ["arn", ..] => return Err(Error::new("InvalidArnException", format!("Invalid arn {}", excerpt(given)))),
            _ => (self.arn.as_str(), given),
        };
        let name = match resource.strip_prefix("alias/") {
            Some(own) => {
                self.backend.alias(&aliases::entry_name(self, resource)?, age).await?.or_else(|| self.name(own))
            }
            None if is_uuid(resource) => self.name(&format!("{PREFIX}{resource}")),
            None => self.name(resource),
        };
        let missing = || Error::new("NotFoundException", format!("Key '{}' does not exist", excerpt(given)));
        let key = self
            .backend
            .key(&name.ok_or_else(missing)?, age)
            .await?
            .filter(|key| !key.is_destroyed())
            .ok_or_else(missing)?;
        Ok(Target { arn: format!("{arn}key/{}", self.key_id(key.name())), key })
    }

    /// The same for operations that take no alias.
    async fn managed_key(&self, field: &str) -> Result<Target> {
        let given = self.text(field)?;
        if given.starts_with("alias/") || given.contains(":alias/") {
            return Err(Error::new("InvalidArnException", "Key Aliases are not supported for this operation."));
        }
        self.key(field, Age::Fresh).await
    }
}

impl Target {
    fn check_not_deleted(&self) -> Result<()> {
        if self.key.is_deleted() {
            Err(Error::new("KMSInvalidStateException", format!("{} is pending deletion.", self.arn)))
        } else {
            Ok(())
        }
    }

    fn check_enabled(&self) -> Result<()> {
        self.check_not_deleted()?;
        if self.key.is_enabled() {
            Ok(())
        } else {
            Err(Error::new("DisabledException", format!("{} is disabled.", self.arn)))
        }
    }
}

/// A page of a list. `last` is what the next one continues after.
fn page(name: &str, items: Vec<Value>, last: Option<String>) -> Value {
    let mut page = json!({name: items, "Truncated": last.is_some()});
    if let Some(last) = last {
        extend(&mut page, json!({"NextMarker": URL_SAFE.encode(format!(":{last}"))}));
    }
    page
}

/// A page of a list that is at hand in full, and sorted by its keys.
fn page_of(call: &Call<'_>, name: &str, limit: usize, all: impl Iterator<Item = (String, Value)>) -> Result<Value> {
    let after = call.marker()?;
    let mut rest = all.filter(|(key, _)| *key > after);
    let (keys, items): (Vec<_>, Vec<_>) = rest.by_ref().take(limit).unzip();
    Ok(page(name, items, rest.next().and(keys.last().cloned())))
}

/// Seconds since 1970.
fn timestamp(time_ms: u64) -> Value {
    json!(std::time::Duration::from_millis(time_ms).as_secs_f64())
}
