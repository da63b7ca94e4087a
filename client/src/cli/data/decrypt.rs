//! `symbolon decrypt`.

use std::io::{self, Cursor, Read};
use std::path::PathBuf;

use symbolon_client::agreement::{HpkeAead, HpkeOptions};
use symbolon_client::encryption::PLAINTEXT_BYTES;
use symbolon_client::file::EncryptedFile;
use symbolon_client::{Error, Name};
use symbolon_files::input;
use symbolon_protocol::error::ErrorCode;
use zeroize::Zeroizing;

use super::ciphertext::{about, decrypt_options, unreadable};
use super::json;
use crate::cli::common::context::Context;
use crate::cli::common::names::versioned;
use crate::cli::common::out::{Done, usage};
use crate::cli::common::outputs::Output;
use crate::cli::common::transfer::{self, Failed};
use crate::cli::common::{files, meter, parse};

/// The longest text that is shown on a terminal, bytes.
const SHOWN_BYTES: usize = 64 << 10;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// File to decrypt, binary or armored; - for standard input
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Write to a file, with mode 600 [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Accept only this key; required for a key with purpose `agree`
    #[arg(long, value_parser = parse::name)]
    key: Option<Name>,
    /// Read an RFC 9180 base-mode message with this cipher: the encapsulated X25519 key, then the ciphertext
    #[arg(long, value_enum, value_name = "CIPHER", requires = "key", help_heading = "HPKE")]
    hpke: Option<HpkeAead>,
    /// The sender's `info` parameter, as text
    #[arg(long, value_name = "TEXT", requires = "hpke", help_heading = "HPKE")]
    info: Option<String>,
    /// The sender's `info` parameter, in hexadecimal
    #[arg(long, value_name = "HEX", value_parser = bytes, requires = "hpke", conflicts_with = "info", help_heading = "HPKE")]
    info_hex: Option<Box<[u8]>>,
    /// The sender's associated data, as text
    #[arg(long, value_name = "TEXT", requires = "hpke", help_heading = "HPKE")]
    aad: Option<String>,
    /// The sender's associated data, in hexadecimal
    #[arg(long, value_name = "HEX", value_parser = bytes, requires = "hpke", conflicts_with = "aad", help_heading = "HPKE")]
    aad_hex: Option<Box<[u8]>>,
}

fn bytes(text: &str) -> Result<Box<[u8]>, &'static str> {
    hex::decode(text).map(Vec::into_boxed_slice).map_err(|_| "pairs of hexadecimal digits are expected")
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    let expected = decrypt_options(context, args.key.clone())?;
    let input = files::open(&args.file)?;
    let out = context.outputs().reading([&args.file]).or_stdout(args.out.as_deref())?;
    let client = context.encrypting_client().await?;

    let (plaintext, (key, key_id, version, request_id)): (Box<dyn Read + Send>, _) = match args
        .hpke
        .zip(args.key.as_ref())
    {
        Some(_) if !expected.context.is_empty() => {
            return usage("an HPKE message has no encryption context", "use --info or --aad instead of --context");
        }
        Some((aead, key)) => {
            let message = input::read_open(&input, PLAINTEXT_BYTES);
            let message = message.map_err(files::refused(ErrorCode::TooLarge, &args.file))?;
            let either = |text: &Option<String>, bytes: &Option<Box<[u8]>>| {
                text.as_deref().map(str::as_bytes).or(bytes.as_deref()).unwrap_or_default().to_vec()
            };
            let info = either(&args.info, &args.info_hex);
            let aad = either(&args.aad, &args.aad_hex);
            let options = HpkeOptions::new(aead).with_info(info).with_aad(aad);
            let opened = client.open_hpke(key, &message, &options).await.map_err(about(&args.file))?;
            (Box::new(Cursor::new(opened.plaintext)), (opened.key, opened.key_id, opened.version, opened.request_id))
        }
        None => {
            let unreadable = |error| unreadable(&args.file, &error);
            let file = EncryptedFile::open(meter::reading(context, input)).map_err(unreadable)?;
            let key = client.unlock_file(file.header(), &expected).await.map_err(about(&args.file))?;
            (Box::new(file.decrypt(&key).map_err(unreadable)?), (key.key, key.key_id, key.version, key.request_id))
        }
    };
    let plaintext = if out.is_terminal() { shown(plaintext, &args)? } else { plaintext };
    let bytes = write(plaintext, &args, &out).await?;

    if context.out.is_json() {
        return context.out.json(&json::Decrypted {
            key: key.to_string(),
            key_id: key_id.to_string(),
            version: version.get(),
            request_id: request_id.to_string(),
            out: out.path.display().to_string(),
            bytes,
        });
    }
    context.out.note(&format!("decrypted {bytes} bytes with {}; request {request_id}", versioned(&key, version)));
    Ok(())
}

async fn write(plaintext: Box<dyn Read + Send>, args: &Args, out: &Output) -> Done<u64> {
    let copy = move |output: &mut transfer::Spool| transfer::copy(plaintext, output);
    let filled = transfer::fill(out.open_private()?, copy).await?;
    filled.map_err(|failed| match failed {
        Failed::Input(error) => unreadable(&args.file, &error).into(),
        Failed::Output(error) => out.failed(&error),
    })
}

/// A terminal gets only a short text that is authentic to its end and cannot act on the terminal.
fn shown(plaintext: Box<dyn Read + Send>, args: &Args) -> Done<Box<dyn Read + Send>> {
    let mut start = Zeroizing::new(Vec::with_capacity(SHOWN_BYTES + 1));
    let read: io::Result<_> = plaintext.take(SHOWN_BYTES as u64 + 1).read_to_end(&mut start);
    let length = read.map_err(|error| unreadable(&args.file, &error))?;
    let is_plain = |text: &str| {
        *Zeroizing::new(symbolon_files::escape::block(text)) == *Zeroizing::new(text.replace("\r\n", "\n"))
    };
    if length <= SHOWN_BYTES && str::from_utf8(&start).is_ok_and(is_plain) {
        return Ok(Box::new(Cursor::new(start)));
    }
    let error = Error::new(ErrorCode::InvalidArgument, "refusing to write binary or long output to a terminal");
    Err(error.with_hint("write it to a file with --out FILE, or to a pipe").into())
}
