//! `symbolon sign`.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::ValueEnum as _;
use symbolon_client::format::any::to_sshsig;
use symbolon_client::format::sshsig::{self, SshsigHasher};
use symbolon_client::format::{FormatError, SignatureFormat};
use symbolon_client::verify::ml_dsa_digest;
use symbolon_client::{Client, Error, KeyClass, Name, Signed, TaprootTweak};
use symbolon_files::{input, is_stdio};
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::MessageDigest;
use symbolon_protocol::state::view::KeyView;
use symbolon_protocol::{limits, payload};

use super::digests::{DigestFile, Hashing};
use super::json;
use super::ml_dsa::ContextOptions;
use super::rsa::RsaOptions;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::names::node_names;
use crate::cli::common::out::{Done, Stop, fail, is_terminal, usage};
use crate::cli::common::outputs::Output;
use crate::cli::common::{files, keys, parse};

/// Namespace of SSH signatures over files, as ssh-keygen's manual has it.
pub(crate) const NAMESPACE: &str = "file";

#[derive(Debug, clap::Args)]
#[command(
    override_usage = "symbolon sign [OPTIONS] <KEY> <FILE>...\n       symbolon sign [OPTIONS] [--class <CLASS>] [--tag <NAME=VALUE>]... <FILE>"
)]
pub(crate) struct Args {
    /// Name of the key; omit it with --tag or --class
    key: PathBuf,
    /// Files to sign; - for standard input. Files over 1 MiB require the sshsig format or --prehash. With several files, each
    /// signature is written to FILE.sig
    #[arg(value_name = "FILE", required_unless_present_any = ["tags", "class"], conflicts_with_all = ["tags", "class"])]
    files: Vec<PathBuf>,
    /// Select the only active key with this tag; may be repeated
    #[arg(long = "tag", value_name = "NAME=VALUE", value_parser = parse::tag)]
    tags: Vec<(String, String)>,
    /// Select the only active key with this class and any given tags
    #[arg(long, value_parser = parse::class)]
    class: Option<KeyClass>,
    /// Signature format: over the file's bytes (base64, raw), or compatible with ssh-keygen (sshsig)
    #[arg(long, value_enum, default_value_t = SignatureFormat::Base64)]
    format: SignatureFormat,
    /// Namespace of an SSH signature, such as file or git [default: file]
    #[arg(long, value_name = "NS")]
    namespace: Option<String>,
    /// FILE holds a digest, raw or in hexadecimal: of SHA-256, the hash of --rsa-scheme, or for ML-DSA the μ of
    /// --version. For ECDSA, RSA and ML-DSA keys without a payload rule; requires the role digest-signer
    #[arg(long, conflicts_with = "namespace")]
    digest: bool,
    /// As --digest, but compute the digest of FILE, which may be of any size. The signature is an ordinary one of FILE
    #[arg(long, conflicts_with_all = ["digest", "namespace", "taproot"])]
    prehash: bool,
    /// Sign with this version and no other; an earlier one needs the key's --earlier-versions-sign [default: the active one]
    #[arg(long, value_parser = parse::version)]
    version: Option<KeyVersion>,
    /// Sign for the Taproot output key of a bip340 key: `bip86`, or the Merkle root of its scripts in hexadecimal
    #[arg(long, value_name = "TWEAK", value_parser = parse::taproot, conflicts_with = "digest")]
    taproot: Option<TaprootTweak>,
    #[command(flatten)]
    rsa: RsaOptions,
    #[command(flatten)]
    ml_dsa: ContextOptions,
    /// Write the signature to a file
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

impl Args {
    fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or(NAMESPACE)
    }

    const fn signs_digests(&self) -> bool {
        self.digest || self.prehash
    }
}

pub(crate) async fn run(context: &Context, mut args: Args) -> Done {
    args.out.take_if(|path| is_stdio(path) && args.files.len() <= 1);
    let (named, files) = target(&args)?;
    let bare = args.out.is_none() && !context.out.is_json();
    check(&args, files, bare)?;
    let (files, left_out) = without_signatures(files);
    if left_out > 0 {
        context.out.note(&format!("skipped {left_out} signature files that belong to other inputs"));
    }
    let mut outputs = context.outputs().reading(&files);
    let out = outputs.optional(args.out.as_deref())?;
    let several = if args.files.len() > 1 { files.as_slice() } else { &[] };
    let several = several.iter().map(|file| Ok((*file, outputs.claim(&beside(file))?))).collect::<Done<Vec<_>>>()?;
    // Digests depend on the key, so they are read after it.
    let plain = if args.signs_digests() { &[] } else { files.as_slice() };
    let mut messages = plain.iter().map(|file| message(&args, file)).collect::<Done<Vec<_>>>()?;
    let is_hex_digest = |message: &Vec<u8>| hex::decode(message.trim_ascii()).is_ok_and(|bytes| bytes.len() == 32);
    if args.taproot.is_some() && messages.iter().any(is_hex_digest) {
        context.out.warn("the input is signed as text; a transaction needs its signature hash as 32 raw bytes");
    }
    let mut client = context.client(DEADLINE).await?;
    let key = match named {
        Some(name) => name,
        None => meant(&client, args.tags.clone(), args.class).await?,
    };
    if let Some(version) = args.version {
        client = client.with_signing_version(version);
    }
    if let Some(tweak) = args.taproot {
        client = client.with_taproot(tweak);
    }
    let suite = client.suite_of(&key).await?;
    let payload_type = if args.format == SignatureFormat::Sshsig { "sshsig" } else { payload::RAW };
    suite.check_signs(payload_type)?;
    args.ml_dsa.context().check_for(suite, payload_type)?;
    (client, _) = args.rsa.apply(client, suite, payload_type)?;
    if !args.signs_digests() {
        if let Some(context) = args.ml_dsa.given() {
            client = client.with_ml_dsa_context(context);
        }
    } else if suite.is_ml_dsa() {
        (client, messages) = ml_dsa_digests(client, &args, &key, &files).await?;
    } else {
        // Before a large file is read in vain.
        suite.check_signs(payload::DIGEST)?;
        messages = files.iter().map(|file| sha2_digest(&args, file)).collect::<Done<_>>()?;
    }
    if !several.is_empty() {
        return each(context, &client, &args, &key, (&several, messages)).await;
    }
    let signed = sign(&client, &args, &key, messages).await?;
    let Some(signature) = signed.signatures.first() else {
        return fail(ErrorCode::Internal, "the cluster's reply contains no signature");
    };
    let bytes = encode(&args, &signed, signature)?;
    if let Some(out) = out {
        out.write(&bytes)?;
    }
    if context.out.is_json() {
        return context.out.json(&document(&client, (&key, &args), &signed, signature, &bytes));
    }
    if bare {
        context.out.raw(&bytes)?;
    }
    context.out.note(&receipt(&client, &key, &signed));
    Ok(())
}

async fn sign(client: &Client, args: &Args, key: &Name, messages: Vec<Vec<u8>>) -> Result<Signed, Error> {
    if args.signs_digests() {
        client.sign_digests(key, messages).await
    } else {
        client.sign_any_approved(key, messages).await
    }
}

/// Signs several files, in as few requests as they fit into, and writes each signature beside its file.
async fn each(
    context: &Context,
    client: &Client,
    args: &Args,
    key: &Name,
    (files, messages): (&[(&PathBuf, Output)], Vec<Vec<u8>>),
) -> Done {
    let mut files = files.iter();
    let mut documents = Vec::new();
    for request in client.in_requests_for(key, messages).await? {
        let signed = sign(client, args, key, request).await?;
        for (signature, (file, out)) in signed.signatures.iter().zip(&mut files) {
            let bytes = encode(args, &signed, signature)?;
            out.write(&bytes)?;
            let out = out.path.display().to_string();
            if context.out.is_json() {
                let signed = document(client, (key, args), &signed, signature, &bytes);
                documents.push(json::SignedFile { file: file.display().to_string(), out, signed });
            } else {
                context.out.line(&out)?;
            }
        }
        context.out.note(&receipt(client, key, &signed));
    }
    if context.out.is_json() { context.out.json(&documents) } else { Ok(()) }
}

/// Where the signature of one file among several goes: where ssh-keygen puts it.
fn beside(file: &Path) -> PathBuf {
    let mut path = file.as_os_str().to_owned();
    path.push(".sig");
    path.into()
}

/// The files without what an earlier call wrote beside them, so that `dist/*` can be signed again; and how many are left out.
fn without_signatures(files: &[PathBuf]) -> (Vec<&PathBuf>, usize) {
    let written: BTreeSet<PathBuf> = files.iter().map(|file| beside(file)).collect();
    let signed: Vec<&PathBuf> = files.iter().filter(|file| !written.contains(*file)).collect();
    let left_out = files.len() - signed.len();
    (signed, left_out)
}

/// Refuses what makes no sense before a signature is made that nobody could keep.
fn check(args: &Args, files: &[PathBuf], bare: bool) -> Done {
    if args.namespace.is_some() && args.format != SignatureFormat::Sshsig {
        return usage("only SSH signatures have a namespace", "add --format sshsig, or leave --namespace out");
    }
    if args.signs_digests() && args.format == SignatureFormat::Sshsig {
        return usage("an SSH signature cannot be made from a digest", "sign the file itself");
    }
    if files.len() > 1 {
        if args.out.is_some() {
            return usage("--out takes one signature", "omit --out: each signature is written to FILE.sig");
        }
        if files.iter().any(|file| file.as_os_str() == "-") {
            return usage("standard input cannot be signed together with other files", "sign it separately");
        }
        return Ok(());
    }
    if let Some(parent) = args.out.as_deref().and_then(Path::parent)
        && !parent.as_os_str().is_empty()
        && !parent.is_dir()
    {
        return usage(
            format!("--out: there is no directory {}", parent.display()),
            "create the directory or choose another path",
        );
    }
    if args.format == SignatureFormat::Raw && bare && is_terminal() {
        let hint = "write it to a file with --out FILE, or use --format base64";
        return usage("refusing to write a raw signature to a terminal", hint);
    }
    Ok(())
}

/// The key, where one is named, and the files.
fn target(args: &Args) -> Done<(Option<Name>, &[PathBuf])> {
    if args.files.is_empty() {
        return Ok((None, std::slice::from_ref(&args.key)));
    }
    match args.key.to_str().map(parse::name) {
        Some(Ok(name)) => Ok((Some(name), &args.files)),
        Some(Err(wrong)) => usage(wrong, "the name of the key comes first, then the file"),
        None => usage("the key name is not valid UTF-8", "the name of the key comes first, then the file"),
    }
}

/// The one active signing key with all of these tags, of this class.
async fn meant(client: &Client, tags: Vec<(String, String)>, class: Option<KeyClass>) -> Done<Name> {
    let tags = parse::tag_map(tags)?;
    let mut found = keys::all(&client.with_confirmed_lists(), &tags, class).await?;
    found.retain(|key| !key.purpose().protects_data());
    let state = |key: &KeyView| key.current.and_then(|number| key.version(number)).map(|version| version.state);
    Ok(only(found.into_iter().filter_map(|key| Some((state(&key.view)?, key.view.name))).collect())?)
}

/// The one that is active. An error names all that were meant.
fn only(found: Vec<(KeyState, Name)>) -> Result<Name, Error> {
    let mut active = found.iter().filter(|(state, _)| *state == KeyState::Active);
    if let (Some((_, name)), None) = (active.next(), active.next()) {
        return Ok(name.clone());
    }
    let is_any = found.iter().any(|(state, _)| *state == KeyState::Active);
    let listed: Vec<String> = found.iter().map(|(state, name)| format!("{name} ({state})")).collect();
    let (code, what) = match (is_any, listed.is_empty()) {
        (true, _) => (ErrorCode::InvalidArgument, "more than one active key has these tags and class"),
        (false, false) => (ErrorCode::WrongState, "no key with these tags and class is active"),
        (false, true) => (ErrorCode::NotFound, "no key has these tags and class"),
    };
    let message = if listed.is_empty() { what.to_owned() } else { format!("{what}: {}", listed.join(", ")) };
    let refusal = Refusal::new(code, message).with("keys", Detail::List(listed));
    Err(Error::from(refusal)
        .with_hint("name the key, or give tags that one active key has: `symbolon key list --tag NAME=VALUE`"))
}

/// What is signed for a file.
fn message(args: &Args, file: &Path) -> Done<Vec<u8>> {
    match args.format {
        SignatureFormat::Sshsig => hashed(file, args.namespace()),
        SignatureFormat::Base64 | SignatureFormat::Raw => whole(file),
    }
}

/// What an ECDSA or RSA key signs for a file, with --digest or --prehash.
fn sha2_digest(args: &Args, file: &Path) -> Done<Vec<u8>> {
    let length = [args.rsa.rsa_scheme.unwrap_or_default().digest_bytes()];
    if args.digest {
        return DigestFile::read(file)?.sha2(&length);
    }
    let digests =
        Hashing::new(files::open(file)?, &length).finish().map_err(|error| files::unreadable(file, &error))?;
    Ok(digests.concat())
}

/// μ for each file, with --digest or --prehash, and a handle that signs only with the version whose public key is in μ.
/// Any other version would sign it too, and the signature would verify for no file.
async fn ml_dsa_digests(client: Client, args: &Args, name: &Name, files: &[&PathBuf]) -> Done<(Client, Vec<Vec<u8>>)> {
    if args.digest {
        let digests = files.iter().map(|file| DigestFile::read(file)?.mu()).collect::<Done<_>>()?;
        if args.version.is_none() {
            let hint = "name that version with --version, or give the file itself with --prehash";
            return usage("μ is computed from the public key of one version", hint);
        }
        return Ok((client, digests));
    }
    let key = client.show_key(name).await?;
    let version = args.version.or(key.view.current).unwrap_or(KeyVersion::FIRST);
    let Some(public_key) = key.verifying_key(version) else {
        return fail(ErrorCode::NotFound, format!("key `{name}` has no certified version {version}"));
    };
    let mut digests = Vec::new();
    for file in files {
        let mu = ml_dsa_digest(public_key, &args.ml_dsa.context(), files::open(file)?);
        digests.extend(mu.map_err(|error| files::unreadable(file, &error))?.map(Vec::from));
    }
    Ok((client.with_signing_version(version), digests))
}

/// The bytes of a file that is signed as it is.
fn whole(file: &Path) -> Done<Vec<u8>> {
    input::read(file, limits::MESSAGE_BYTES).map_err(|error| match error.kind() {
        std::io::ErrorKind::FileTooLarge => {
            let hint = "add --prehash for an ECDSA, RSA or ML-DSA key, or use --format sshsig";
            Error::new(ErrorCode::TooLarge, format!("{}: {error}", file.display())).with_hint(hint).into()
        }
        _ => files::unreadable(file, &error),
    })
}

/// What is signed for an SSH signature: a hash of the file, which may be of any size.
fn hashed(file: &Path, namespace: &str) -> Done<Vec<u8>> {
    let hash = SshsigHasher::hash_reader(files::open(file)?).map_err(|error| files::unreadable(file, &error))?;
    sshsig::signed_data(namespace, &hash).map_err(|error| malformed(&error))
}

/// What requests may call a file that is to be signed: by its own bytes, and by those that an SSH signature over it is for.
pub(crate) fn digests(file: &Path, namespace: &str) -> Done<Vec<MessageDigest>> {
    let unreadable = |error: std::io::Error| files::unreadable(file, &error);
    let mut source = files::open(file)?;
    let mut head = Vec::new();
    let most = u64::try_from(limits::MESSAGE_BYTES).unwrap_or(u64::MAX).saturating_add(1);
    source.by_ref().take(most).read_to_end(&mut head).map_err(unreadable)?;
    let hash = SshsigHasher::hash_reader(head.as_slice().chain(source)).map_err(unreadable)?;
    let signed = sshsig::signed_data(namespace, &hash).map_err(|error| malformed(&error))?;
    let whole = (head.len() <= limits::MESSAGE_BYTES).then_some(head);
    Ok(whole.into_iter().chain([signed]).map(|message| MessageDigest::of(&message)).collect())
}

/// A format that the user asked for and that cannot be.
fn malformed(error: &FormatError) -> Stop {
    Error::new(ErrorCode::InvalidArgument, error.to_string()).into()
}

fn encode(args: &Args, signed: &Signed, signature: &[u8]) -> Done<Vec<u8>> {
    let key = &signed.public_key;
    Ok(match args.format {
        SignatureFormat::Raw => key.suite().signature_to_der(signature),
        SignatureFormat::Base64 => {
            format!("{}\n", STANDARD.encode(key.suite().signature_to_der(signature))).into_bytes()
        }
        SignatureFormat::Sshsig => {
            to_sshsig(key, args.namespace(), signature).map_err(|error| malformed(&error))?.into_bytes()
        }
    })
}

fn document(
    client: &Client,
    (key, args): (&Name, &Args),
    signed: &Signed,
    signature: &[u8],
    bytes: &[u8],
) -> json::Signed {
    let text = match args.format {
        SignatureFormat::Sshsig => String::from_utf8_lossy(bytes).into_owned(),
        SignatureFormat::Base64 | SignatureFormat::Raw => {
            STANDARD.encode(signed.public_key.suite().signature_to_der(signature))
        }
    };
    json::Signed {
        key: key.to_string(),
        key_id: signed.key_id.to_string(),
        version: signed.version.get(),
        algorithm: signed.public_key.suite().to_string(),
        format: args.format.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default(),
        signature: text,
        taproot_output_key: args.taproot.map(|_| signed.public_key.to_string()),
        request_id: signed.request_id.to_string(),
        epoch: signed.epoch.get(),
        coordinator: signed.coordinator.map(|node| client.node_name(node)),
        holders: node_names(client, &signed.holders),
        attempts: signed.attempts,
    }
}

pub(crate) fn receipt(client: &Client, key: &Name, signed: &Signed) -> String {
    let holders = node_names(client, &signed.holders).join(", ");
    let by = signed.coordinator.map(|node| format!(", coordinated by {}", client.node_name(node))).unwrap_or_default();
    let tries = if signed.attempts > 1 { format!(", attempt {}", signed.attempts) } else { String::new() };
    let version = signed.version;
    let epoch = signed.epoch;
    let request = signed.request_id;
    format!("signed with key {key} version {version} epoch {epoch} by {holders}{by}{tries}; request {request}")
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn tags_mean_one_active_key_or_none() {
        let found = |keys: &[(&str, KeyState)]| {
            only(keys.iter().map(|(name, state)| (*state, Name::new(name).unwrap())).collect())
        };
        let active = KeyState::Active;
        let paused = KeyState::Suspended;
        assert_eq!(found(&[("a", paused), ("b", active)]).unwrap().as_str(), "b");
        let many = found(&[("a", active), ("b", active), ("c", paused)]).unwrap_err();
        assert_eq!(many.code(), ErrorCode::InvalidArgument);
        assert!(many.message().ends_with(": a (active), b (active), c (suspended)"), "{}", many.message());
        let none = found(&[("c", paused)]).unwrap_err();
        assert_eq!(none.code(), ErrorCode::WrongState);
        assert!(none.message().ends_with(": c (suspended)"), "{}", none.message());
        assert_eq!(found(&[]).unwrap_err().code(), ErrorCode::NotFound);
    }

    #[test]
    fn signatures_beside_files_are_not_signed() {
        let files = ["a", "a.sig", "a.sig.sig", "b.sig", "c"].map(PathBuf::from);
        let (signed, left_out) = without_signatures(&files);
        assert_eq!((signed, left_out), (vec![&files[0], &files[3], &files[4]], 2));
    }

    #[test]
    fn a_file_is_compared_as_it_is_signed_in_any_format() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        for (bytes, forms) in [(0, 2), (limits::MESSAGE_BYTES, 2), (limits::MESSAGE_BYTES + 1, 1)] {
            std::fs::write(&path, vec![7_u8; bytes]).unwrap();
            let found = digests(&path, "git").unwrap();
            assert_eq!(found.len(), forms, "{bytes}");
            assert_eq!(found.last(), Some(&MessageDigest::of(&hashed(&path, "git").unwrap())));
            if forms == 2 {
                assert_eq!(found.first(), Some(&MessageDigest::of(&whole(&path).unwrap())));
            }
        }
    }
}
