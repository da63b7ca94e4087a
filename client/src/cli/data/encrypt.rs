//! `symbolon encrypt`.

use std::path::PathBuf;

use symbolon_client::Name;
use symbolon_client::file::Encoding;
use symbolon_files::secret::SecretFile;

use super::ciphertext::{TimeLock, encrypt_options};
use super::json;
use crate::cli::common::context::Context;
use crate::cli::common::names::versioned;
use crate::cli::common::out::{Done, usage};
use crate::cli::common::transfer::{self, Failed};
use crate::cli::common::{files, meter, parse};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of a key with purpose `encrypt`, or `agree` to encrypt locally to its public key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// File to encrypt; - for standard input
    #[arg(default_value = "-")]
    file: SecretFile,
    /// Write to a file [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Write text (PEM) instead of binary
    #[arg(long, short)]
    armor: bool,
    #[command(flatten)]
    lock: TimeLock,
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    let options = encrypt_options(context, &args.lock)?;
    let path = args.file.existing()?;
    let input = files::open(path)?;
    let out = context.outputs().reading([path]).or_stdout(args.out.as_deref())?;
    if out.is_terminal() && !args.armor {
        return usage(
            "refusing to write binary output to a terminal",
            "write it to a file with --out FILE, or use --armor",
        );
    }
    let encryptor = context.encrypting_client().await?.file_encryptor(&args.key, &options).await?;
    let version = encryptor.version();
    let encoding = if args.armor { Encoding::Armor } else { Encoding::Binary };

    let input = meter::reading(context, input);
    let encrypt = move |output: &mut transfer::Spool| {
        let mut writer = encryptor.writer(output, encoding)?;
        let bytes = transfer::copy(input, &mut writer)?;
        writer.finish().map(|_| bytes)
    };
    let filled = transfer::fill(out.open()?, encrypt).await?;
    let bytes = filled.map_err(|failed| match failed {
        Failed::Input(error) => files::unreadable(path, &error),
        Failed::Output(error) => out.failed(&error),
    })?;

    let not_before = options.not_before_ms.map(parse::exact);
    if context.out.is_json() {
        let key = args.key.to_string();
        let out = out.path.display().to_string();
        let version = version.get();
        return context.out.json(&json::Encrypted { key, version, context: options.context, not_before, out, bytes });
    }
    let lock = not_before.map(|time| format!("; locked until {time}")).unwrap_or_default();
    context.out.note(&format!("encrypted {bytes} bytes with {}{lock}", versioned(&args.key, version)));
    Ok(())
}
