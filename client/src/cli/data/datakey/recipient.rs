//! `symbolon datakey keygen` and `open`: the side of whoever receives a data key. Neither needs a cluster.

use std::io;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use symbolon_client::datakey::{self, Kek};
use symbolon_client::format::kem::{Kem, PrivateKey};
use symbolon_client::{Error, keyfile};
use symbolon_files::output::{PRIVATE, create_new};
use symbolon_files::secret::SecretFile;
use symbolon_files::{is_stdio, text};
use zeroize::Zeroizing;

use super::plaintext::{claim_raw, deliver, print};
use crate::cli::common::context::Context;
use crate::cli::common::files;
use crate::cli::common::out::{Done, usage};
use crate::cli::data::ciphertext::about;
use crate::cli::data::json;

#[derive(Debug, clap::Args)]
pub(crate) struct KeygenArgs {
    /// New file for the private key; the public key goes to FILE.pub
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Key encapsulation mechanism
    #[arg(long, value_enum, default_value = "x-wing")]
    kem: Kem,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("with").required(true))]
pub(crate) struct OpenArgs {
    /// The wrapped data key, raw or in base64; - for standard input
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Private key that matches the --recipient of `datakey new` or `datakey unwrap`
    #[arg(long, value_name = "FILE", group = "with")]
    private_key: Option<SecretFile>,
    /// AES key that the data key was wrapped with
    #[arg(long, value_name = "FILE", group = "with")]
    kek: Option<SecretFile>,
    /// Write the data key to a file, as raw bytes with mode 600 [default: print it in base64]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// A public key in hexadecimal looks like a secret one, so only its file's name tells.
pub(super) fn is_public(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "pub")
}

/// Reads a file that holds a secret key.
pub(super) fn load_secret<T>(file: &SecretFile, parse: fn(&[u8]) -> Result<T, Error>) -> Done<T> {
    let path = file.existing()?;
    if is_public(path) {
        return usage(format!("{} is named like a public key", path.display()), "name the file with the secret key");
    }
    Ok(parse(&Zeroizing::new(files::read_small(path)?)).map_err(about(path))?)
}

pub(super) fn keygen(context: &Context, args: &KeygenArgs) -> Done {
    if is_stdio(&args.out) {
        return usage("a private key is not written to standard output", "name a file");
    }
    let key = PrivateKey::generate(args.kem);
    let public_path = keyfile::public_path(&args.out);
    let public_out = context.outputs().claim(&public_path)?;
    create_new(&args.out, PRIVATE, key.to_pem().as_bytes()).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => Error::file("create", &args.out, &error).with_hint("name a new file"),
        _ => Error::file("create", &args.out, &error),
    })?;
    let public_key = key.public().to_pem();
    public_out.write(public_key.as_bytes())?;
    let [private_key_file, public_key_file] = [&args.out, &public_path].map(|path| path.display().to_string());
    if context.out.is_json() {
        return context.out.json(&json::RecipientKey {
            kem: args.kem.name(),
            private_key_file,
            public_key_file,
            public_key,
        });
    }
    context.out.line(&format!("keep {private_key_file} secret; senders pass {public_key_file} to --recipient"))
}

pub(super) fn open(context: &Context, args: &OpenArgs) -> Done {
    let inputs = args.private_key.iter().chain(&args.kek).map(SecretFile::expose).chain([args.file.as_path()]);
    let out = claim_raw(&mut context.outputs().reading(inputs), args.out.as_deref())?;
    let bytes = files::read_small(&args.file)?;
    let decoded =
        text::decode(&bytes).ok().and_then(|text| STANDARD.decode(text.split_whitespace().collect::<String>()).ok());
    let wrapped = decoded.unwrap_or(bytes);
    let key = match (&args.private_key, &args.kek) {
        (Some(file), _) => datakey::open(&wrapped, &load_secret(file, PrivateKey::parse)?),
        (_, Some(file)) => load_secret(file, Kek::parse)?.unwrap(&wrapped),
        (None, None) => return usage("the key to open it with is missing", "give --private-key or --kek"),
    };
    let key = key.map_err(about(&args.file))?;
    let printed = deliver(&key, out.as_ref())?;
    if context.out.is_json() {
        return context.out.json(&json::Opened { bytes: key.len(), plaintext: printed.as_deref().map(String::as_str) });
    }
    printed.map_or(Ok(()), |printed| print(context, &printed))
}
