//! The option that chooses how an RSA key signs.

use symbolon_client::{Client, KeySuite, RsaScheme};
use symbolon_protocol::error::Refusal;

use crate::cli::common::out::{Done, usage};

/// The payload types of SSH, which has names for only two schemes.
const SSH_TYPES: [&str; 2] = ["sshsig", "ssh-certificate"];

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct RsaOptions {
    /// For an RSA key: pkcs1-sha256, pkcs1-sha384, pkcs1-sha512, pss-sha256, pss-sha384 or pss-sha512 [default: pkcs1-sha256;
    /// for SSH, pkcs1-sha512]
    #[arg(long, value_name = "SCHEME", value_parser = parse)]
    pub(super) rsa_scheme: Option<RsaScheme>,
}

fn parse(text: &str) -> Result<RsaScheme, String> {
    text.parse().map_err(|refusal: Refusal| refusal.message)
}

impl RsaOptions {
    /// The handle that signs a type of payload with a key of this suite, and its scheme if that is RSA.
    pub(crate) fn apply(
        self,
        client: Client,
        suite: KeySuite,
        payload_type: &str,
    ) -> Done<(Client, Option<RsaScheme>)> {
        let is_ssh = SSH_TYPES.contains(&payload_type);
        let scheme = match self.rsa_scheme {
            None if suite != KeySuite::Rsa => return Ok((client, None)),
            Some(_) if suite != KeySuite::Rsa => {
                return usage(format!("the key has suite {suite}"), "leave --rsa-scheme out");
            }
            None if is_ssh => RsaScheme::Pkcs1Sha512,
            None => RsaScheme::default(),
            Some(scheme @ (RsaScheme::Pkcs1Sha256 | RsaScheme::Pkcs1Sha512)) => scheme,
            Some(scheme) if is_ssh => {
                return usage(format!("SSH does not support {scheme}"), "use pkcs1-sha512 or pkcs1-sha256");
            }
            Some(scheme) => scheme,
        };
        Ok((client.with_rsa_scheme(scheme), Some(scheme)))
    }
}
