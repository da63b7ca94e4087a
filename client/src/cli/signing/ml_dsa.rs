//! The options that give an ML-DSA signature a context.

use symbolon_client::MlDsaContext;

#[derive(Debug, Clone, Default, clap::Args)]
#[group(multiple = false)]
pub(super) struct ContextOptions {
    /// For an ML-DSA key: the signature's context, of at most 255 bytes [default: empty]
    #[arg(long, value_name = "TEXT", value_parser = from_text, conflicts_with_all = ["digest", "taproot"])]
    ml_dsa_context: Option<MlDsaContext>,
    /// The same, in hexadecimal
    #[arg(long, value_name = "HEX", value_parser = from_hex, conflicts_with_all = ["digest", "taproot"])]
    ml_dsa_context_hex: Option<MlDsaContext>,
}

fn from_text(text: &str) -> Result<MlDsaContext, String> {
    MlDsaContext::new(text.as_bytes()).map_err(|refusal| refusal.message)
}

fn from_hex(text: &str) -> Result<MlDsaContext, String> {
    let bytes = hex::decode(text).map_err(|_| "an even number of hexadecimal digits is expected")?;
    MlDsaContext::new(&bytes).map_err(|refusal| refusal.message)
}

impl ContextOptions {
    /// The context that is given, or else the empty one.
    pub(super) fn context(&self) -> MlDsaContext {
        self.given().cloned().unwrap_or_default()
    }

    pub(super) fn given(&self) -> Option<&MlDsaContext> {
        self.ml_dsa_context.as_ref().or(self.ml_dsa_context_hex.as_ref())
    }
}
