//! The flags that choose a seal, for `symbolond init` and `symbolond seal migrate`.

use std::path::{Path, PathBuf};

use symbolon_files::secret::SecretFile;

use super::pkcs11::DEFAULT_KEY_LABEL;
use super::tpm::DEFAULT_TCTI;
use super::{PassphraseSource, Pkcs11, Seal, Tpm};

/// The help heading of the sealing flags. It is set on each flag: `next_help_heading` would also apply to the flags
/// that follow these in a command.
const HEADING: &str = "Sealing";
/// The most PCRs in one policy, which is a limit of tpm2-tools.
const MAX_PCRS: usize = 8;
const RESETTABLE_PCRS: [u8; 2] = [16, 23];

/// At most one method, with its settings.
#[derive(Debug, clap::Args)]
pub struct SealArgs {
    /// Seal with a key file in the node's directory (the default of init)
    #[arg(long, group = "method", help_heading = HEADING)]
    key_file: bool,
    /// Seal with the passphrase in this file
    #[arg(long, value_name = "FILE", group = "method", help_heading = HEADING)]
    passphrase_file: Option<SecretFile>,
    /// Seal with a passphrase entered at the terminal, now and at every start
    #[arg(long, group = "method", help_heading = HEADING)]
    passphrase: bool,
    /// Seal with a PKCS#11 token, through this shared library
    #[arg(long, value_name = "MODULE", group = "method", requires = "pkcs11_token", help_heading = HEADING)]
    pkcs11: Option<PathBuf>,
    /// Label of the token
    #[arg(long, value_name = "LABEL", help_heading = HEADING)]
    pkcs11_token: Option<String>,
    /// Label of the token's AES key, which is generated if it is missing [default: symbolon-seal]
    #[arg(long, value_name = "LABEL", help_heading = HEADING)]
    pkcs11_key: Option<String>,
    /// File with the token's user PIN [default: ask at the terminal, now and at every start]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pin_file: Option<SecretFile>,
    /// Seal with this machine's TPM 2.0; needs tpm2-tools
    #[arg(long, group = "method", help_heading = HEADING)]
    tpm: bool,
    /// TCTI string that selects the TPM [default: device:/dev/tpmrm0]
    #[arg(long, value_name = "TCTI", help_heading = HEADING)]
    tpm_tcti: Option<String>,
    /// Unseal only while these PCRs have their present values, such as 7 for the Secure Boot state; at most 8
    #[arg(long, value_name = "N,...", value_delimiter = ',', help_heading = HEADING)]
    #[arg(value_parser = clap::value_parser!(u8).range(..24))]
    tpm_pcrs: Vec<u8>,
}

impl SealArgs {
    /// Returns the seal that the flags select, if any. Likely mistakes are reported to `warn`.
    ///
    /// # Errors
    /// When a flag belongs to another method, or a secret was given instead of the path of its file.
    pub fn seal(self, warn: impl Fn(&str)) -> Result<Option<Seal>, String> {
        if self.pkcs11.is_none()
            && (self.pkcs11_token.is_some() || self.pkcs11_key.is_some() || self.pin_file.is_some())
        {
            return Err("--pkcs11-token, --pkcs11-key and --pin-file need --pkcs11 MODULE".to_owned());
        }
        if !self.tpm && (self.tpm_tcti.is_some() || !self.tpm_pcrs.is_empty()) {
            return Err("--tpm-tcti and --tpm-pcrs need --tpm".to_owned());
        }
        if self.tpm_pcrs.contains(&10) {
            return Err("--tpm-pcrs: Linux keeps extending PCR 10, so the node would never unseal again".to_owned());
        }
        Ok(if let Some(file) = &self.passphrase_file {
            let source = PassphraseSource::File(secret_file("--passphrase-file", file)?);
            if let Some(stray) = source.stray_bytes() {
                warn(&format!("{stray}; the passphrase will not unseal this node without them"));
            }
            Some(Seal::Passphrase(source))
        } else if let Some(module) = &self.pkcs11 {
            Some(Seal::Pkcs11(Pkcs11 {
                module: absolute(module),
                token: self.pkcs11_token.unwrap_or_default(),
                key: self.pkcs11_key.unwrap_or_else(|| DEFAULT_KEY_LABEL.to_owned()),
                pin_file: self.pin_file.map(|file| secret_file("--pin-file", &file)).transpose()?,
            }))
        } else if self.tpm {
            let tcti = self.tpm_tcti.unwrap_or_else(|| DEFAULT_TCTI.to_owned());
            let tpm = Tpm { tcti, pcrs: self.tpm_pcrs.into_iter().collect() };
            if tpm.pcrs.len() > MAX_PCRS {
                return Err(format!("--tpm-pcrs: a seal can be bound to at most {MAX_PCRS} PCRs"));
            }
            for pcr in RESETTABLE_PCRS.iter().filter(|pcr| tpm.pcrs.contains(pcr)) {
                warn(&format!("any program can reset PCR {pcr}, so binding to it protects nothing"));
            }
            for pcr in tpm.unmeasured_pcrs().iter().filter(|pcr| !RESETTABLE_PCRS.contains(pcr)) {
                warn(&format!("nothing was measured into PCR {pcr}, so binding to it protects nothing"));
            }
            Some(Seal::Tpm(tpm))
        } else if self.passphrase {
            Some(Seal::Passphrase(PassphraseSource::Terminal))
        } else {
            self.key_file.then_some(Seal::KeyFile)
        })
    }
}

fn secret_file(flag: &str, file: &SecretFile) -> Result<SecretFile, String> {
    Ok(SecretFile::new(flag, absolute(file.existing()?)))
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
