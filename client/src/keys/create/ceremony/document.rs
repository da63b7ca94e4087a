//! The file of a ceremony: what was signed, and the same for people to read.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use symbolon_protocol::ceremony::{Anchor, Facts, Record};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::{Name, NodeId};
use symbolon_protocol::internal::strict::{Vouchers, chain_on_curve};
use symbolon_protocol::membership::{Followed, Link};
use symbolon_protocol::request::{Action, AsCommand as _};
use symbolon_protocol::state::ceremonies::Spoken;
use symbolon_protocol::wire::{Wire, decode, encode};

use super::{body_of, spoken};
use crate::base::error::Error;

const FORMAT: &str = "symbolon-ceremony-v1";

/// The complete record of a ceremony, which can be verified offline.
#[derive(Debug, Clone)]
pub struct CeremonyFile {
    /// The signed plan, confirmations and attestations, and the key's certificate.
    pub record: Record,
    /// The proof that the record's digest is in the history; `None` until the ceremony is closed.
    pub anchor: Option<Anchor>,
    /// How the members changed since genesis.
    pub links: Vec<Link>,
}

/// What the file says for people. Everything in it follows from the evidence at its end.
#[derive(Debug, Serialize)]
pub(super) struct Document {
    format: &'static str,
    pub(super) cluster: String,
    pub(super) cluster_id: String,
    pub(super) key: String,
    /// The id of the key is the digest of the plan.
    pub(super) key_id: String,
    pub(super) algorithm: String,
    pub(super) public_key: String,
    pub(super) check_value: String,
    pub(super) threshold: usize,
    pub(super) release: String,
    pub(super) planned_by: String,
    pub(super) planned: String,
    pub(super) expires: Option<String>,
    pub(super) tags: BTreeMap<String, String>,
    pub(super) participants: Vec<Person>,
    pub(super) holders: Vec<Holder>,
    /// Hash of everything that the nodes said to each other when the key was made.
    pub(super) transcript: String,
    /// Digest of what the holders certified.
    pub(super) certificate: String,
    /// Index of the entry that made the key active.
    pub(super) active_at_entry: u64,
    pub(super) record_digest: String,
    /// Index of the entry that has this digest; null before the ceremony was closed.
    pub(super) recorded_at_entry: Option<u64>,
}

/// Somebody who took part.
#[derive(Debug, Serialize)]
pub(super) struct Person {
    pub(super) name: String,
    pub(super) identity: String,
    pub(super) confirmed: String,
    pub(super) answers_for: Vec<String>,
}

/// A node that holds a share.
#[derive(Debug, Serialize)]
pub(super) struct Holder {
    pub(super) node: String,
    pub(super) identity: String,
    pub(super) attested_by: String,
    pub(super) attested: String,
}

/// The whole file.
#[derive(Debug, Serialize)]
struct Whole {
    ceremony: Document,
    evidence: Evidence,
}

/// The evidence, as it stands in the file.
#[derive(Debug, Serialize, Deserialize)]
struct Evidence {
    record: String,
    anchor: Option<String>,
    links: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    vouchers: Option<String>,
}

fn rfc3339(ms: u64) -> String {
    let stamp = i64::try_from(ms / 1000).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    stamp.map_or_else(|| format!("{ms} ms"), |stamp| stamp.to_string())
}

fn to_hex(value: &impl Wire) -> String {
    hex::encode(encode(value))
}

fn from_hex<T: Wire>(text: &str) -> Result<T, String> {
    let bytes = hex::decode(text).map_err(|error| error.to_string())?;
    decode(&bytes).map_err(|error| error.to_string())
}

fn failed(message: String) -> Error {
    Error::new(ErrorCode::VerificationFailed, message)
        .with_hint("this record proves nothing: ask its sender for another copy")
}

impl CeremonyFile {
    /// Parses a file and verifies all of it, with only the genesis file. A readable field that contradicts the signed
    /// evidence is an error too.
    ///
    /// # Errors
    /// `verification_failed`, naming the check that failed.
    pub fn parse(text: &str, genesis: &Genesis) -> Result<Self, Error> {
        let parsed = VouchedCeremony::parse(text, genesis)?;
        if !parsed.vouchers.is_empty() {
            let error = Error::new(
                ErrorCode::Unsupported,
                "this type has no room for the vouchers of a strict cluster's record",
            );
            return Err(error.with_hint("use `symbolon ceremony verify`"));
        }
        Ok(parsed.file)
    }

    /// Encodes the record as a JSON file.
    ///
    /// # Errors
    /// `verification_failed` if it does not verify.
    pub fn to_json(&self, genesis: &Genesis) -> Result<String, Error> {
        VouchedCeremony::from(self.clone()).to_json(genesis)
    }

    /// Verifies every signature. Returns the proved facts, and the history entry with the record's digest if the
    /// ceremony was closed.
    ///
    /// # Errors
    /// A message that names the check that failed.
    pub fn verify(&self, genesis: &Genesis) -> Result<(Facts, Option<u64>), String> {
        VouchedCeremony::from(self.clone()).verify(genesis)
    }
}

/// A ceremony's file with the vouchers of its closing request, which a strict cluster's history covers. Any release may
/// change this.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct VouchedCeremony {
    pub(super) file: CeremonyFile,
    pub(super) vouchers: Vouchers,
}

impl From<CeremonyFile> for VouchedCeremony {
    fn from(file: CeremonyFile) -> Self {
        Self { file, vouchers: Vouchers::default() }
    }
}

impl std::ops::Deref for VouchedCeremony {
    type Target = CeremonyFile;

    fn deref(&self) -> &CeremonyFile {
        &self.file
    }
}

impl VouchedCeremony {
    /// As [`CeremonyFile::parse`].
    pub fn parse(text: &str, genesis: &Genesis) -> Result<Self, Error> {
        let whole: Value =
            serde_json::from_str(text).map_err(|error| failed(format!("this is not a ceremony record: {error}")))?;
        let evidence = whole.get("evidence").unwrap_or(&Value::Null);
        let evidence = Evidence::deserialize(evidence)
            .map_err(|error| failed(format!("this is not a ceremony record: {error}")))?;
        let read = || -> Result<Self, String> {
            let file = CeremonyFile {
                record: from_hex(&evidence.record)?,
                anchor: evidence.anchor.as_deref().map(from_hex).transpose()?,
                links: from_hex(&evidence.links)?,
            };
            Ok(Self { file, vouchers: evidence.vouchers.as_deref().map(from_hex).transpose()?.unwrap_or_default() })
        };
        let file = read().map_err(|what| failed(format!("the evidence is damaged: {what}")))?;
        let again = serde_json::to_value(file.whole(genesis)?).map_err(|error| failed(error.to_string()))?;
        if again == whole {
            return Ok(file);
        }
        Err(failed("the record differs from what was signed".to_owned()))
    }

    /// As [`CeremonyFile::to_json`].
    pub fn to_json(&self, genesis: &Genesis) -> Result<String, Error> {
        let text = serde_json::to_string_pretty(&self.whole(genesis)?).map_err(|error| failed(error.to_string()))?;
        Ok(text + "\n")
    }

    fn whole(&self, genesis: &Genesis) -> Result<Whole, Error> {
        let evidence = Evidence {
            record: to_hex(&self.record),
            anchor: self.anchor.as_ref().map(to_hex),
            links: to_hex(&self.links),
            vouchers: (!self.vouchers.is_empty()).then(|| to_hex(&self.vouchers)),
        };
        Ok(Whole { ceremony: self.document(genesis)?, evidence })
    }

    /// As [`CeremonyFile::verify`].
    pub fn verify(&self, genesis: &Genesis) -> Result<(Facts, Option<u64>), String> {
        let followed = self.followed(genesis)?;
        let facts = self.record.verify(&followed)?;
        let anchor = self
            .anchor
            .as_ref()
            .map(|anchor| anchor.verify_vouched(&followed, &facts, &self.record.digest(), &self.vouchers));
        Ok((facts, anchor.transpose()?))
    }

    fn followed(&self, genesis: &Genesis) -> Result<Followed, String> {
        let mut followed = chain_on_curve(genesis);
        followed.take_all(self.links.iter().cloned()).map_err(|error| error.to_string())?;
        Ok(followed)
    }

    pub(super) fn document(&self, genesis: &Genesis) -> Result<Document, Error> {
        let (facts, recorded_at_entry) = self.verify(genesis).map_err(failed)?;
        let followed = self.followed(genesis).map_err(failed)?;
        let member = |node: &NodeId| followed.member(*node);
        let node_name = |node: &NodeId| member(node).map_or_else(|| node.to_string(), |member| member.name.to_string());
        let identities: BTreeMap<_, &Name> =
            facts.ceremony.participants.iter().map(|(name, one)| (one.identity, name)).collect();
        let name_of = |spoken: &Spoken| -> Result<String, Error> {
            Ok(identities.get(&body_of(spoken)?.client).map(ToString::to_string).unwrap_or_default())
        };
        let person = |(name, one): (&Name, &symbolon_protocol::request::Participant)| {
            let spoken = self.record.confirmations.get(name);
            Person {
                name: name.to_string(),
                identity: one.identity.to_string(),
                confirmed: spoken.map(|spoken| rfc3339(spoken.time_ms)).unwrap_or_default(),
                answers_for: one.nodes.iter().map(node_name).collect(),
            }
        };
        let holder = |(node, spoken): (&NodeId, &Spoken)| -> Result<Holder, Error> {
            let identity = member(node).map(|member| member.key.to_string());
            let attested = rfc3339(spoken.time_ms);
            let node = node_name(node);
            let identity = identity.unwrap_or_default();
            Ok(Holder { node, identity, attested_by: name_of(spoken)?, attested })
        };
        let core = &self.record.certificate.core;
        let head = &self.record.certificate.activation.head;
        let Some(Action::CreateKey { expires_ms, tags, .. }) = body_of(&self.record.plan)?.action.as_action().cloned()
        else {
            return Err(failed("the plan is not a request for a key".to_owned()));
        };
        Ok(Document {
            format: FORMAT,
            cluster: genesis.name.to_string(),
            cluster_id: genesis.cluster_id().to_string(),
            key: facts.name.to_string(),
            key_id: facts.key.to_string(),
            algorithm: core.key.suite().to_string(),
            public_key: core.verifying_key().map_or_else(|| hex::encode(facts.public_key), |key| key.to_string()),
            check_value: spoken(&facts.check),
            threshold: facts.plan.threshold.get(),
            release: facts.ceremony.release.clone(),
            planned_by: name_of(&self.record.plan)?,
            planned: rfc3339(self.record.plan.time_ms),
            expires: expires_ms.map(rfc3339),
            tags,
            participants: facts.ceremony.participants.iter().map(person).collect(),
            holders: self.record.attestations.iter().map(holder).collect::<Result<_, _>>()?,
            transcript: core.transcript.to_string(),
            certificate: core.digest().to_string(),
            active_at_entry: head.index,
            record_digest: self.record.digest().to_string(),
            recorded_at_entry,
        })
    }
}
