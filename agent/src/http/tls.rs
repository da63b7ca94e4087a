//! The listeners' TLS configuration.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use symbolon_client::Error;
use symbolon_files::secret::show_path;
use symbolon_protocol::error::ErrorCode;

use crate::base::config::Tls;
use crate::base::files::{read_chain, read_private_key};
use crate::base::metrics::{METRICS, Validity};

pub(crate) fn server_config(Tls { certificate, key }: &Tls) -> Result<ServerConfig, Error> {
    let unusable = |problem: String| {
        Error::new(ErrorCode::LocalFile, problem)
            .with_hint("[tls] takes a PEM certificate chain and its unencrypted PEM key")
    };
    let chain = read_chain(certificate)?;
    let key = key.existing()?;
    let private = read_private_key(key)?;
    let validity = Validity::of_chain(&chain);
    ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, private))
        .inspect(|_| METRICS.set_certificate("listeners", validity))
        .map_err(|error| {
            unusable(format!("{} and {} cannot be used together: {error}", show_path(certificate), show_path(key)))
        })
}
