//! `symbolon verify`: the cluster is asked for the certified public keys only; the rest is arithmetic.

use std::fs::File;
use std::path::{Path, PathBuf};

use symbolon_client::format::FormatError;
use symbolon_client::format::any::{
    AnySignature, from_spki_der, has_ml_dsa_length, parse_any_public, parse_any_signature,
};
use symbolon_client::verify::{
    any_digest_signer, any_signed_bytes, any_signer, ml_dsa_digest, ml_dsa_signer, taproot_signer, verifies,
    verifies_any_digest,
};
use symbolon_client::{Error, KeySuite, Name, TaprootTweak, VerifiedKey, VerifyingKey};
use symbolon_files::input;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::Algorithm;
use symbolon_protocol::{limits, payload};

use super::digests::{DigestFile, Hashing};
use super::json;
use super::ml_dsa::ContextOptions;
use super::sign::NAMESPACE;
use crate::cli::common::clients::read_public_key;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::names::versioned;
use crate::cli::common::out::{Done, fail, usage};
use crate::cli::common::{files, keys, parse};

/// The largest signature file: a hybrid signature of 15 holders, in hexadecimal.
pub(crate) const SIGNATURE_BYTES: usize = 256 * 1024;
const SHORTEST_RSA_BYTES: usize = 256;

type Signer = symbolon_client::verify::Signer<VerifyingKey>;

/// A public key on the command line.
#[derive(Debug, clap::Args)]
pub(crate) struct GivenKey {
    /// Verify offline with this public key: hexadecimal digits or a file
    #[arg(long, value_name = "KEY|FILE")]
    public_key: Option<String>,
    /// Suite of a --public-key that is hexadecimal or raw [default: ed25519, or ML-DSA by its length]
    #[arg(long, requires = "public_key", value_parser = parse::suite)]
    suite: Option<KeySuite>,
}

impl GivenKey {
    /// The key, if one is given. Without --suite, bare bytes are a key of `default`.
    pub(crate) fn read_as(&self, default: KeySuite) -> Done<Option<VerifyingKey>> {
        let read = |text: &str| {
            read_public_key(text, |bytes| {
                if let Some(key) = self.bare_ml_dsa(bytes) {
                    return key;
                }
                let is_bare = hex::decode(bytes.trim_ascii()).is_ok() && self.suite.is_none();
                let advice =
                    if is_bare { format!("; it is read as {default} unless --suite is given") } else { String::new() };
                parse_any_public(bytes, self.suite.unwrap_or(default))
                    .map_err(|error| format!("{}{advice}", unusable(&error)))
            })
        };
        self.public_key.as_deref().map(read).transpose()
    }

    /// Reads hexadecimal or raw bytes as an ML-DSA key, if their length or --suite says so.
    fn bare_ml_dsa(&self, input: &[u8]) -> Option<Result<VerifyingKey, String>> {
        let bytes = match symbolon_files::text::decode(input) {
            Ok(text) => hex::decode(String::from_iter(text.split_whitespace())).ok()?,
            Err(_) => input.to_vec(),
        };
        let mut suites = KeySuite::KNOWN.iter().filter(|suite| suite.is_ml_dsa());
        match (suites.find_map(|suite| VerifyingKey::from_bytes(*suite, &bytes).ok()), self.suite) {
            (Some(key), Some(suite)) if key.suite() != suite => {
                Some(Err(format!("it has the length of a key of {}, and not of {suite}", key.suite())))
            }
            (Some(key), _) => Some(Ok(key)),
            (None, Some(suite))
                if let Algorithm::MlDsa(level) = suite.spec().algorithm
                    && from_spki_der(input).is_none() =>
            {
                Some(Err(format!(
                    "it has {} bytes, and a key of {suite} has {}",
                    bytes.len(),
                    level.public_key_bytes()
                )))
            }
            (None, _) => None,
        }
    }
}

/// Why a public key cannot be used. The library's words for these errors are about Ed25519.
fn unusable(error: &FormatError) -> String {
    let what = match error {
        FormatError::UnknownPublicKey { length } => format!("these {length} bytes are no public key in a known form"),
        FormatError::NotEd25519 { found } => {
            format!("it is cut short, damaged, or of no suite of Symbolon (it reads as {found})")
        }
        other => return other.to_string(),
    };
    format!(
        "{what}; give a whole file as `symbolon key export-public` writes it, with its --suite if it is hexadecimal or raw"
    )
}

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the key; with --public-key, any name will do
    #[arg(value_parser = parse::name)]
    key: Name,
    /// File that was signed; - for standard input
    file: PathBuf,
    /// Signature: a file (raw, base64, base64url, hexadecimal or an SSH signature), - for standard input, or the text itself
    #[arg(allow_hyphen_values = true)]
    signature: String,
    /// Accept signatures from versions that are revoked, destroyed or past their rotation grace period
    #[arg(long, conflicts_with = "public_key")]
    allow_revoked: bool,
    /// Required namespace of an SSH signature [default: file]
    #[arg(long, value_name = "NS")]
    namespace: Option<String>,
    /// FILE holds the digest that an ECDSA, RSA or ML-DSA key signed, raw or in hexadecimal
    #[arg(long, conflicts_with_all = ["namespace", "taproot"])]
    digest: bool,
    /// Verify under the Taproot output key of a bip340 key: `bip86`, or the Merkle root of its scripts in hexadecimal
    #[arg(long, value_name = "TWEAK", value_parser = parse::taproot)]
    taproot: Option<TaprootTweak>,
    #[command(flatten)]
    ml_dsa: ContextOptions,
    #[command(flatten)]
    given: GivenKey,
}

pub(crate) async fn run(context: &Context, args: Args) -> Done {
    check_input(&args)?;
    let parsed = signature(&args.signature)?;
    check_namespace(&parsed, args.namespace.as_deref())?;
    let input = read_input(&args, &parsed)?;
    if let Some(key) = args.given.read_as(if args.taproot.is_some() { KeySuite::Bip340 } else { KeySuite::Ed25519 })? {
        let key = args.taproot.map_or(Ok(key.clone()), |tweak| tweak.output_key(&key))?;
        check_named(&parsed, &key)?;
        let is_valid = match input.content(&args, key.suite(), &parsed)? {
            Content::Unread(file) => ml_dsa_digest(&key, &args.ml_dsa.context(), file)
                .map_err(|error| files::unreadable(&args.file, &error))?
                .is_some_and(|mu| verifies_any_digest(&key, &mu, &parsed.bytes)),
            Content::Message(message) => verifies(&key, &message, &parsed.bytes),
            Content::Digests(all) => all.iter().any(|digest| verifies_any_digest(&key, digest, &parsed.bytes)),
        };
        if !is_valid {
            return no_match(
                &args,
                &format!("the given public key, read as {}{}", key.suite(), advice(&args, key.suite())),
            );
        }
        return print_verdict(context, &args, &parsed, &key, None);
    }
    let key = context.client(DEADLINE).await?.show_key(&args.key).await?;
    keys::check_signs(&key)?;
    if let Some((tweak, current)) = args.taproot.zip(key.any_current()) {
        tweak.output_key(&current.public_key)?;
    }
    let signer = match (input.content(&args, key.suite(), &parsed)?, args.taproot) {
        (Content::Message(message), Some(tweak)) => taproot_signer(&key, tweak, &message, &parsed.bytes),
        (Content::Unread(file), _) => ml_dsa_signer(&key, &args.ml_dsa.context(), file, &parsed.bytes)
            .map_err(|error| files::unreadable(&args.file, &error))?,
        (Content::Message(message), None) => any_signer(&key, &message, &parsed.bytes),
        (Content::Digests(all), _) => all.iter().find_map(|digest| any_digest_signer(&key, digest, &parsed.bytes)),
    };
    let Some(signer) = signer else {
        let advice = advice(&args, key.suite());
        return no_match(&args, &format!("any certified version of key `{}`{advice}", args.key));
    };
    check_named(&parsed, &signer.public_key)?;
    if !signer.counts() && !args.allow_revoked {
        return withdrawn(&args.key, &signer);
    }
    print_verdict(context, &args, &parsed, &signer.public_key, Some((&key, &signer)))
}

/// What else a signature of this suite depends on.
const fn advice(args: &Args, suite: KeySuite) -> &'static str {
    match suite {
        KeySuite::Bip340 => "; --taproot must be as it was for `sign`",
        _ if suite.is_ml_dsa() && !args.digest => "; --ml-dsa-context must be as it was for `sign`",
        _ => "",
    }
}

fn no_match(args: &Args, under: &str) -> Done {
    let message = format!("the signature over {} does not verify under {under}", args.file.display());
    fail(ErrorCode::VerificationFailed, message)
}

fn withdrawn(key: &Name, signer: &Signer) -> Done {
    let reason = signer.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
    let what = versioned(key, signer.version);
    let state = if signer.is_too_old { "rotated out, and its grace is over" } else { signer.state.name() };
    let message = format!("the signature verifies, but {what} is {state}{reason}");
    let hint = "do not trust it, unless you know that it was made before: --allow-revoked";
    Err(Error::new(ErrorCode::WrongState, message).with_hint(hint).into())
}

/// Standard input can be read once.
fn check_input(args: &Args) -> Done {
    let is_input = |text: &str| text == "-";
    let named = [
        ("FILE", args.file.to_str().is_some_and(is_input)),
        ("SIGNATURE", is_input(&args.signature)),
        ("--public-key", args.given.public_key.as_deref().is_some_and(is_input)),
    ];
    let both: Vec<&str> = named.iter().filter(|(_, is_input)| *is_input).map(|(name, _)| *name).collect();
    if both.len() < 2 {
        return Ok(());
    }
    let message = format!("standard input (-) can be read only once, but {} use it", both.join(" and "));
    usage(message, "give all but one of them as files")
}

/// Reads the signature from a file, or takes the text for it.
fn signature(text: &str) -> Done<AnySignature> {
    let path = Path::new(text);
    let is_text = [86, 88, 128].contains(&text.trim().len()) || parse_any_signature(text.as_bytes()).is_ok();
    let read = || input::read(path, SIGNATURE_BYTES).map_err(files::refused(ErrorCode::LocalFile, path));
    let bytes = if path.exists() || !is_text { read()? } else { text.as_bytes().to_vec() };
    match parse_any_signature(&bytes) {
        Ok(parsed) => Ok(parsed),
        Err(error) => fail(ErrorCode::VerificationFailed, error.to_string()),
    }
}

/// A signature for another purpose is none for this one.
fn check_namespace(parsed: &AnySignature, namespace: Option<&str>) -> Done {
    let expected = namespace.unwrap_or(NAMESPACE);
    match &parsed.ssh {
        None if namespace.is_some() => {
            fail(ErrorCode::VerificationFailed, "the signature is not an SSH signature: it has no namespace")
        }
        Some(sshsig) if sshsig.namespace != expected => {
            let message = format!("the SSH signature is for `{}`, not for `{expected}`", sshsig.namespace);
            let hint = "set the expected namespace with --namespace";
            Err(Error::new(ErrorCode::VerificationFailed, message).with_hint(hint).into())
        }
        _ => Ok(()),
    }
}

fn check_named(parsed: &AnySignature, key: &VerifyingKey) -> Done {
    match &parsed.ssh {
        Some(sshsig) if sshsig.public != key.as_bytes() => {
            fail(ErrorCode::VerificationFailed, "the SSH signature names a different key from the one that verifies it")
        }
        _ => Ok(()),
    }
}

/// What the signature has to be over.
enum Content {
    Message(Vec<u8>),
    /// The message's digest under each hash that may have been used.
    Digests(Vec<Vec<u8>>),
    /// The file of an ML-DSA signature, whose digest depends on the public key.
    Unread(File),
}

enum Input {
    Read(Content),
    /// A file that is too large to be a message. The rest is read only for a suite that signs its digest.
    Large(Hashing),
}

impl Input {
    fn content(self, args: &Args, suite: KeySuite, parsed: &AnySignature) -> Done<Content> {
        args.ml_dsa.context().check_for(suite, payload::RAW)?;
        if let Algorithm::MlDsa(level) = suite.spec().algorithm
            && parsed.bytes.len() != level.signature_bytes()
        {
            let found = parsed.bytes.len();
            let message =
                format!("the signature has {found} bytes, and those of {suite} have {}", level.signature_bytes());
            return fail(ErrorCode::VerificationFailed, message);
        }
        match self {
            Self::Read(Content::Digests(_)) if !suite.spec().signs_digests => {
                usage(format!("a key of suite {suite} signs no digests"), "give the signed file, without --digest")
            }
            Self::Read(content) => Ok(content),
            Self::Large(rest) if suite.spec().signs_digests => {
                Ok(Content::Digests(rest.finish().map_err(|error| files::unreadable(&args.file, &error))?))
            }
            Self::Large(_) => {
                let message = format!("the file has more than {} bytes", limits::MESSAGE_BYTES);
                fail(
                    ErrorCode::VerificationFailed,
                    format!("{message}: only SSH, ECDSA, RSA and ML-DSA signatures support files this large"),
                )
            }
        }
    }
}

fn read_input(args: &Args, parsed: &AnySignature) -> Done<Input> {
    if args.digest && parsed.ssh.is_some() {
        return usage("an SSH signature cannot be verified from a digest", "give the signed file, without --digest");
    }
    let is_ml_dsa = parsed.ssh.is_none() && has_ml_dsa_length(&parsed.bytes);
    let lengths: &[usize] = if parsed.bytes.len() >= SHORTEST_RSA_BYTES { &[32, 48, 64] } else { &[32] };
    if args.digest {
        let given = DigestFile::read(&args.file)?;
        let digest = if is_ml_dsa { given.mu()? } else { given.sha2(lengths)? };
        return Ok(Input::Read(Content::Digests(vec![digest])));
    }
    let file = files::open(&args.file)?;
    if is_ml_dsa {
        return Ok(Input::Read(Content::Unread(file)));
    }
    // An SSH signature has its own hash of the file.
    let mut file = Hashing::new(file, if parsed.ssh.is_some() { &[] } else { lengths });
    let read = any_signed_bytes(parsed, &mut file, limits::MESSAGE_BYTES);
    match read.map_err(|error| files::unreadable(&args.file, &error))? {
        Ok(Some(message)) => Ok(Input::Read(Content::Message(message))),
        Ok(None) => Ok(Input::Large(file)),
        Err(error) => fail(ErrorCode::VerificationFailed, error.to_string()),
    }
}

fn print_verdict(
    context: &Context,
    args: &Args,
    parsed: &AnySignature,
    public_key: &VerifyingKey,
    signer: Option<(&VerifiedKey, &Signer)>,
) -> Done {
    if context.out.is_json() {
        let (format, namespace) = match &parsed.ssh {
            None => ("plain", None),
            Some(sshsig) => ("sshsig", Some(sshsig.namespace.clone())),
        };
        return context.out.json(&json::Verified {
            valid: true,
            key: args.key.to_string(),
            key_id: signer.map(|(key, _)| key.view.id.to_string()),
            version: signer.map(|(_, signer)| signer.version.get()),
            state: signer.map(|(_, signer)| signer.state.to_string()),
            reason: signer.and_then(|(_, signer)| signer.reason.clone()),
            public_key: public_key.to_string(),
            format,
            namespace,
        });
    }
    match signer {
        Some((_, signer)) => {
            let what = versioned(&args.key, signer.version);
            context.out.line(&format!("good signature by {what} ({})", signer.state))
        }
        None if public_key.suite().is_ml_dsa() => context
            .out
            .line(&format!("good signature by the key with fingerprint {}", keys::fingerprints(public_key).0)),
        None => context.out.line(&format!("good signature by {public_key}")),
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_client::format::sshsig;

    use super::*;
    use crate::cli::common::out::Stop;

    fn code<T>(result: Done<T>) -> Option<ErrorCode> {
        match result {
            Err(Stop::Error(error)) => Some(error.code()),
            _ => None,
        }
    }

    #[test]
    fn signatures_are_files_or_text() {
        let hex = "ab".repeat(64);
        assert!(matches!(signature(&hex), Ok(AnySignature { ssh: None, .. })));
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("signature");
        std::fs::write(&path, &hex).unwrap();
        assert!(matches!(signature(path.to_str().unwrap()), Ok(AnySignature { ssh: None, .. })));
        std::fs::write(&path, "something else").unwrap();
        assert_eq!(code(signature(path.to_str().unwrap())), Some(ErrorCode::VerificationFailed));
        assert_eq!(code(signature("no-such-file.sig")), Some(ErrorCode::LocalFile));
        assert_eq!(code(signature(&"g".repeat(128))), Some(ErrorCode::VerificationFailed));
    }

    #[test]
    fn standard_input_is_read_once() {
        let args = |file: &str, signature: &str, public_key: Option<&str>| Args {
            digest: false,
            taproot: None,
            ml_dsa: ContextOptions::default(),
            key: Name::new("release").unwrap(),
            file: file.into(),
            signature: signature.to_owned(),
            allow_revoked: false,
            namespace: None,
            given: GivenKey { public_key: public_key.map(str::to_owned), suite: None },
        };
        for once in [args("-", "s", None), args("f", "-", Some("k")), args("f", "s", Some("-"))] {
            assert!(check_input(&once).is_ok());
        }
        for twice in [args("-", "-", None), args("-", "s", Some("-")), args("f", "-", Some("-"))] {
            assert_eq!(code(check_input(&twice)), Some(ErrorCode::InvalidArgument));
        }
    }

    #[test]
    fn a_namespace_has_to_be_the_expected_one() {
        let parsed = parse_any_signature(sshsig::encode(&[1; 32], "git", &[2; 64]).as_bytes()).unwrap();
        assert!(check_namespace(&parsed, Some("git")).is_ok());
        assert_eq!(code(check_namespace(&parsed, None)), Some(ErrorCode::VerificationFailed));
        let plain = parse_any_signature(&[0; 64]).unwrap();
        assert!(check_namespace(&plain, None).is_ok());
        assert_eq!(code(check_namespace(&plain, Some("file"))), Some(ErrorCode::VerificationFailed));
    }
}
