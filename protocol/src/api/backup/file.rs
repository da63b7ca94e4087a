//! The format of files that people exchange: a header line that names the kind, the canonical encoding, and its
//! SHA-256.
//!
//! Small kinds are Base64 text, so that they survive mail and chat. The checksum detects accidental damage, not
//! forgery.

use crate::format::v5::vouched::Vouched;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest as _, Sha256};

use super::archive::{Archive, Part};
use super::backup_file::BackupFile;
use super::folder::{Dealings, Receipts, StateFile};
use super::handover::{Handover, Invitation};
use crate::api::attestation::Attestation;
use crate::base::wire::{Wire, decode, encode};
use crate::format::v2::backup::Receipt;
use crate::sharing::escrow::custodian::Custodian;
use crate::state::backup::increment::Increment;

/// The largest file of a binary kind, in bytes.
pub const LARGE_BYTES: usize = 2 << 30;
/// The largest file of a text kind, in bytes.
pub const SMALL_BYTES: usize = 1 << 20;

const LINE_CHARS: usize = 64;
const FIRST: &str = "v1";
/// The format of files that have the additions of state version 4.
const SECOND: &str = "v2";
/// The format of files that have something of state version 5.
const THIRD: &str = "v3";
/// The format of files that have what a strict cluster adds.
const FOURTH: &str = "v4";

/// A kind of file.
pub trait File: Wire {
    /// The kind's name in the first line of a file, and in errors.
    const KIND: &'static str;
    /// Whether files of this kind are Base64 text.
    const IS_TEXT: bool;
    /// The formats that files of this kind can be read from.
    const FORMATS: &'static [&'static str] = &[FIRST];

    /// The format that the first line of this file names.
    fn format(&self) -> &'static str {
        FIRST
    }

    /// The bytes of the file.
    fn to_file(&self) -> Vec<u8> {
        let mut body = encode(self);
        body.extend(Sha256::digest(&body));
        let mut file = format!("symbolon {} {}\n", Self::KIND, self.format()).into_bytes();
        if Self::IS_TEXT {
            file.extend(STANDARD.encode(body).as_bytes().chunks(LINE_CHARS).flat_map(|line| [line, b"\n"].concat()));
        } else {
            file.append(&mut body);
        }
        file
    }

    /// Checks the first line of a file, and returns what follows it. `file` may be only the beginning of the file.
    ///
    /// # Errors
    /// As [`File::from_file`], if it is of another kind or format.
    fn body_of(file: &[u8]) -> Result<&[u8], String> {
        let kind = Self::KIND;
        match split_header(file).ok_or_else(|| format!("is not a Symbolon {kind} file"))? {
            ((found, _), _) if found != kind => Err(format!("is a {found} file; a {kind} file is needed")),
            ((_, format), body) if Self::FORMATS.contains(&format) => Ok(body),
            _ => Err("has a newer format: install a newer release".to_owned()),
        }
    }

    /// Reads a file.
    ///
    /// # Errors
    /// What is wrong with it, as a sentence whose subject is the file.
    fn from_file(file: &[u8]) -> Result<Self, String> {
        let body = Self::body_of(file)?;
        let damaged = || "is damaged or incomplete: its checksum does not match".to_owned();
        let decoded;
        let body = if Self::IS_TEXT {
            let text: Vec<u8> = body.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
            decoded = STANDARD.decode(text).map_err(|_| damaged())?;
            &decoded
        } else {
            body
        };
        let value =
            body.split_last_chunk::<32>().filter(|(value, checksum)| Sha256::digest(value).as_slice() == *checksum);
        decode(value.ok_or_else(damaged)?.0).map_err(|error| format!("is malformed: {error}"))
    }
}

/// The kind and format in the first line, and the rest.
fn split_header(file: &[u8]) -> Option<((&str, &str), &[u8])> {
    let (line, rest) = file.split_at_checked(file.iter().take(LINE_CHARS).position(|byte| *byte == b'\n')? + 1)?;
    let (kind, format) = std::str::from_utf8(line).ok()?.trim().strip_prefix("symbolon ")?.rsplit_once(' ')?;
    KINDS.contains(&kind).then_some(((kind, format), rest))
}

/// The format of a file with these parts, and with a state if that has the additions.
fn format_of(extended_state: Option<&Increment>, parts: &[Part]) -> &'static str {
    let has_later_part = parts.iter().any(|part| part.certificate.core.needs_third_format());
    if has_later_part || extended_state.is_some_and(Increment::needs_third_format) {
        return THIRD;
    }
    extended_state.map_or(FIRST, |_| SECOND)
}

impl<F: File, P: Wire> File for Vouched<F, P> {
    const KIND: &'static str = F::KIND;
    const IS_TEXT: bool = F::IS_TEXT;
    const FORMATS: &'static [&'static str] = if F::FORMATS.len() == 1 { &[FIRST, FOURTH] } else { F::FORMATS };

    fn format(&self) -> &'static str {
        if self.proof.is_some() { FOURTH } else { self.value.format() }
    }
}

macro_rules! files {
    ($($type:ty => $kind:literal, $is_text:literal $(, $format:expr)?;)*) => {
        $(
        impl File for $type {
            const KIND: &'static str = $kind;
            const IS_TEXT: bool = $is_text;
            $(
            const FORMATS: &'static [&'static str] = &[FIRST, SECOND, THIRD, FOURTH];

            fn format(&self) -> &'static str {
                let format: fn(&Self) -> &'static str = $format;
                format(self)
            }
            )?
        }
        )*
        const KINDS: &[&str] = &[$($kind),*];
    };
}

files! {
    Attestation => "key attestation", true;
    Custodian => "custodian", true;
    Archive => "backup", false;
    BackupFile => "backup", false, |file| {
        if file.has_vouchers() { FOURTH } else { format_of(file.increment(), &file.contents().parts) }
    };
    Receipt => "backup receipt", true;
    Invitation => "restore invitation", true;
    Handover => "restore handover", false;
    StateFile => "backup state", false, |file| {
        let extended = file.increment.additions.is_some().then_some(&file.increment);
        if file.vouchers.is_empty() { format_of(extended, &[]) } else { FOURTH }
    };
    Dealings => "backup dealings", false, |file| format_of(None, std::slice::from_ref(&file.part));
    Receipts => "backup folder receipt", false;
}
