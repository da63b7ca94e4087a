//! The signed list of revoked key versions, online and in a file.

use symbolon_files::text::tidy;
use symbolon_protocol::audit::note::{Note, VerifierKey};
use symbolon_protocol::audit::question::{Question, RevocationsAnswer};
use symbolon_protocol::audit::revocations_head;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{ClusterId, KeyVersion, Name};

use crate::base::clock::now_ms;
use crate::base::error::Error;
use crate::transport::client::Client;
use crate::trust::bad;

/// A list that was just asked for is no older, milliseconds: a client whose clock is further off can ask for nothing.
const LATE_MS: u64 = 300_000;

/// A revoked version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revoked {
    /// The version's public key, in hexadecimal.
    pub public_key: String,
    /// When it was revoked, seconds since 1970.
    pub time_s: u64,
    /// Id of the key, hexadecimal.
    pub key_id: String,
    /// The version.
    pub version: KeyVersion,
    /// Name of the key.
    pub name: Name,
    /// The reason for the revocation.
    pub reason: String,
}

/// A verified list of revoked key versions.
#[derive(Debug, Clone)]
pub struct Revocations {
    /// The number of history entries that the list covers.
    pub size: u64,
    /// When it was signed, seconds since 1970.
    pub time_s: u64,
    /// The revoked versions, ordered by key and version.
    pub revoked: Vec<Revoked>,
    /// The log key that verified the list.
    pub key: VerifierKey,
    /// The signed list as the text of a file.
    pub file: String,
}

fn wrong(what: &str) -> Error {
    Error::new(ErrorCode::VerificationFailed, format!("the revocation list does not verify: {what}"))
}

impl Revocations {
    /// Verifies the text of a revocation list under a log key.
    ///
    /// # Errors
    /// `verification_failed` when the key did not sign it, or it is not a revocation list.
    pub fn verify(file: &str, key: &VerifierKey) -> Result<Self, Error> {
        // A reason may end with a blank, which is signed: blanks are dropped only if the list fails with them.
        Self::verify_exact(file, key)
            .or_else(|_| Self::verify_exact(&format!("{}\n", file.trim_matches('\n')), key))
            .or_else(|_| Self::verify_exact(&tidy(file), key))
    }

    fn verify_exact(file: &str, key: &VerifierKey) -> Result<Self, Error> {
        let (text, rest) = file.split_once("\n\n").ok_or_else(|| wrong("it has no signed head"))?;
        let (signatures, lines) = rest.split_once("\n\n").unwrap_or((rest.trim_end(), ""));
        let note: Note = format!("{text}\n\n{signatures}\n").parse().map_err(|_| wrong("it has no signed head"))?;
        if note.signed_by(key).is_none() {
            return Err(wrong("the log key did not sign it"));
        }
        let cluster: Option<ClusterId> = key.name.strip_prefix("symbolon/").and_then(|id| id.parse().ok());
        let cluster = cluster.ok_or_else(|| wrong("the key is not a log key"))?;
        let number = |line: usize| text.lines().nth(line).and_then(|line| line.parse::<u64>().ok());
        let (size, time_s) = number(1).zip(number(2)).ok_or_else(|| wrong("its head has no size and time"))?;
        if revocations_head(&cluster, size, time_s, lines) != note.text {
            return Err(wrong("its lines are not those that were signed"));
        }
        let revoked = lines.lines().map(parse_line).collect::<Option<_>>().ok_or_else(|| wrong("a line is damaged"))?;
        Ok(Self { size, time_s, revoked, key: key.clone(), file: file.to_owned() })
    }
}

fn parse_line(line: &str) -> Option<Revoked> {
    let mut fields = line.splitn(6, ' ');
    Some(Revoked {
        public_key: fields.next()?.to_owned(),
        time_s: fields.next()?.parse().ok()?,
        key_id: fields.next()?.to_owned(),
        version: fields.next()?.parse().ok().and_then(KeyVersion::new)?,
        name: Name::new(fields.next()?).ok()?,
        reason: fields.next()?.to_owned(),
    })
}

/// # The revocation list
impl Client {
    /// The revocation list as of now, signed by the log key.
    ///
    /// # Errors
    /// `not_found` while the log has no key, and the [general errors](Client#the-error-table) of a read.
    pub async fn revocations(&self) -> Result<Revocations, Error> {
        let check = |answer: RevocationsAnswer| {
            let (note, key) = self.trust().check_note(&answer.signed)?;
            let file = format!("{note}\n{}", answer.lines);
            let list = Revocations::verify(&file, &key).map_err(|error| bad(error.message()))?;
            if now_ms().abs_diff(list.time_s.saturating_mul(1_000)) > LATE_MS {
                return Err(bad(
                    "returned a revocation list that was not signed just now, or this machine's clock is wrong",
                ));
            }
            Ok(list)
        };
        self.ask_audit(Question::Revocations, check).await
    }
}
