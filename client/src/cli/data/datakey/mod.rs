//! `symbolon datakey new` and `unwrap`.

mod plaintext;
mod recipient;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use symbolon_client::datakey::{self, DataKey, Kek, LENGTHS};
use symbolon_client::file::Encoding;
use symbolon_client::format::kem::PublicKey;
use symbolon_client::wrapped::{PREFIX, WrappedKey};
use symbolon_client::{Error, Name};
use symbolon_files::secret::SecretFile;
use symbolon_files::{is_stdio, text};
use symbolon_protocol::error::ErrorCode;
use zeroize::Zeroizing;

use self::plaintext::{claim_raw, deliver, print};
use super::ciphertext::{TimeLock, about, decrypt_options, encrypt_options};
use super::json;
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, usage};
use crate::cli::common::outputs::Outputs;
use crate::cli::common::{files, parse};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Generate a random data key and its ciphertext
    ///
    /// Each is printed unless you name a file for it; the data key is printed in base64. --context is the encryption
    /// context.
    New(NewArgs),
    /// Decrypt a data key
    ///
    /// --context must be exactly the context that it was created with.
    Unwrap(UnwrapArgs),
    /// Create a key pair for --recipient, offline
    Keygen(recipient::KeygenArgs),
    /// Decrypt a data key that was wrapped with --recipient or --kek, offline
    Open(recipient::OpenArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct NewArgs {
    /// Name of a key with purpose `encrypt`
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Length of the data key: 16, 32 or 64
    #[arg(long, default_value_t = 32, value_parser = length)]
    bytes: usize,
    /// Write the ciphertext to a file
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Write the data key to a file, as raw bytes with mode 600
    #[arg(long, value_name = "FILE")]
    key_out: Option<PathBuf>,
    /// Output only the ciphertext
    #[arg(long, conflicts_with_all = ["key_out", "recipient", "kek"])]
    no_plaintext: bool,
    #[command(flatten)]
    wrapping: WrappingArgs,
    #[command(flatten)]
    lock: TimeLock,
}

fn length(text: &str) -> Result<usize, &'static str> {
    text.parse().ok().filter(|bytes| LENGTHS.contains(bytes)).ok_or("a data key has 16, 32 or 64 bytes")
}

#[derive(Debug, clap::Args)]
pub(crate) struct UnwrapArgs {
    /// The ciphertext, or a file containing it; - for standard input
    #[arg(default_value = "-")]
    ciphertext: PathBuf,
    /// Accept only this key
    #[arg(long, value_parser = parse::name)]
    key: Option<Name>,
    /// Write the data key to a file, as raw bytes with mode 600 [default: print it in base64]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    wrapping: WrappingArgs,
}

#[derive(Debug, clap::Args)]
struct WrappingArgs {
    /// Output the data key encrypted with HPKE to the X25519 or X-Wing public key in this file
    #[arg(long, value_name = "FILE", conflicts_with = "kek")]
    recipient: Option<PathBuf>,
    /// Output the data key wrapped with AES-KW (RFC 3394) under the key in this file
    #[arg(long, value_name = "FILE")]
    kek: Option<SecretFile>,
}

/// The form in which the data key is given.
enum Wrapping {
    None,
    Hpke(PublicKey),
    AesKw(Kek),
}

impl WrappingArgs {
    fn outputs<'a>(&self, context: &'a Context) -> Outputs<'a> {
        context.outputs().reading(&self.recipient).reading(self.kek.as_ref().map(SecretFile::expose))
    }

    fn load(&self) -> Done<Wrapping> {
        Ok(match (&self.recipient, &self.kek) {
            (Some(path), _) => {
                let inline = path.to_str().filter(|text| text.starts_with("age1") && !path.exists());
                let bytes = inline.map_or_else(|| files::read_small(path), |text| Ok(text.into()))?;
                let text = symbolon_files::text::decode(&bytes).unwrap_or_default();
                let (key, _) = symbolon_files::public_key::split_opening(&text);
                if recipient::is_public(path) && hex::decode(key).is_ok_and(|key| key.len() == 32) {
                    let message = format!("{} looks like a client's identity, which only signs", path.display());
                    return usage(message, "have the receiver run `symbolon datakey keygen`");
                }
                Wrapping::Hpke(PublicKey::parse(&bytes).map_err(about(path))?)
            }
            (_, Some(file)) => Wrapping::AesKw(recipient::load_secret(file, Kek::parse)?),
            (None, None) => Wrapping::None,
        })
    }
}

impl Wrapping {
    fn name(&self) -> Option<String> {
        match self {
            Self::None => None,
            Self::Hpke(recipient) => Some(format!("hpke-{}", recipient.kem().name())),
            Self::AesKw(_) => Some("aes-kw".to_owned()),
        }
    }

    fn apply(&self, key: &[u8]) -> Done<Zeroizing<Vec<u8>>> {
        Ok(Zeroizing::new(match self {
            Self::None => key.to_vec(),
            Self::Hpke(recipient) => datakey::seal(key, recipient)?,
            Self::AesKw(kek) => kek.wrap(key)?,
        }))
    }
}

pub(super) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::New(args) => new(context, args).await,
        Command::Unwrap(args) => unwrap(context, args).await,
        Command::Keygen(args) => recipient::keygen(context, &args),
        Command::Open(args) => recipient::open(context, &args),
    }
}

async fn new(context: &Context, mut args: NewArgs) -> Done {
    let options = encrypt_options(context, &args.lock)?;
    let wrapping = args.wrapping.load()?;
    args.out.take_if(|path| is_stdio(path));
    let mut outputs = args.wrapping.outputs(context);
    let out = outputs.optional(args.out.as_deref())?;
    let key_out = claim_raw(&mut outputs, args.key_out.as_deref())?;
    let is_new = args.out.as_deref().is_some_and(|path| path.symlink_metadata().is_err());
    let key = context.encrypting_client().await?.new_data_key(&args.key, args.bytes, &options).await?;
    let given = wrapping.apply(&key.plaintext)?;

    // The ciphertext first: a data key without it could not be got again.
    let ciphertext = key.wrapped.to_string();
    if let Some(out) = &out {
        let line = format!("{ciphertext}\n");
        // Another run may have stored its key there meanwhile.
        if is_new { out.create(line.as_bytes()) } else { out.write(line.as_bytes()) }?;
    }
    let printed = if args.no_plaintext { None } else { deliver(&given, key_out.as_ref())? };
    if context.out.is_json() {
        return context.out.json(&document(&key, &wrapping, printed.as_deref().map(String::as_str)));
    }
    match (out, printed) {
        (None, Some(printed)) => {
            context.out.line(&format!("ciphertext  {ciphertext}"))?;
            context.out.raw(if wrapping.name().is_some() { b"wrapped     " } else { b"plaintext   " })?;
            print(context, &printed)
        }
        (None, None) => context.out.line(&ciphertext),
        (Some(_), printed) => printed.map_or(Ok(()), |printed| print(context, &printed)),
    }
}

async fn unwrap(context: &Context, args: UnwrapArgs) -> Done {
    let expected = decrypt_options(context, args.key)?;
    let wrapping = args.wrapping.load()?;
    let (text, source) = match args.ciphertext.to_str().filter(|text| text.starts_with(PREFIX)) {
        Some(text) => (text.to_owned(), Path::new("the argument")),
        None => {
            let bytes = files::read_small(&args.ciphertext)?;
            let Some(text) = text::decode(&bytes).ok().filter(|_| Encoding::of(&bytes).is_none()) else {
                let error = Error::new(ErrorCode::VerificationFailed, "it is not a wrapped data key").with_hint(
                    "`symbolon decrypt` opens files, and `symbolon datakey open` the output of --recipient or --kek",
                );
                return Err(about(&args.ciphertext)(error).into());
            };
            (text::tidy(&text), args.ciphertext.as_path())
        }
    };
    let wrapped: WrappedKey = text.parse().map_err(about(source))?;
    let out = claim_raw(&mut args.wrapping.outputs(context).reading([&args.ciphertext]), args.out.as_deref())?;
    let key = context.encrypting_client().await?.unwrap_data_key(&wrapped, &expected).await.map_err(about(source))?;
    let printed = deliver(&wrapping.apply(&key.plaintext)?, out.as_ref())?;
    if context.out.is_json() {
        return context.out.json(&document(&key, &wrapping, printed.as_deref().map(String::as_str)));
    }
    printed.map_or(Ok(()), |printed| print(context, &printed))
}

fn document<'a>(key: &DataKey, wrapping: &Wrapping, printed: Option<&'a str>) -> json::DataKey<'a> {
    let options = key.wrapped.options();
    let wrapping = wrapping.name();
    json::DataKey {
        key: key.wrapped.key.to_string(),
        version: key.wrapped.version().get(),
        not_before: options.not_before_ms.map(parse::exact),
        context: options.context,
        bytes: key.plaintext.len(),
        ciphertext: key.wrapped.to_string(),
        plaintext: printed.filter(|_| wrapping.is_none()),
        wrapped: printed.filter(|_| wrapping.is_some()),
        wrapping,
    }
}
