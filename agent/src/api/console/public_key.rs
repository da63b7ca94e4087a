//! The section of a key's page from which people copy its public key.

use symbolon_client::format::any::encode_public;
use symbolon_client::format::{PublicFormat, kem};
use symbolon_client::{KeyPurpose, KeySuite, VerifiedKey};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;

use super::cell::{Tone, lines, text};
use super::page::Section;

/// `None` unless the current version has a certified public key that others can use.
pub(super) fn section(key: &VerifiedKey) -> Option<Section> {
    let version = key.view.version(key.view.current?)?;
    let forms = forms(key, version.number)?.into_iter();
    let forms = forms.map(|(label, encoded)| (label, lines(encoded.lines()).toned(Tone::Code)));
    let inactive = (version.state != KeyState::Active)
        .then(|| text(format!("This version is {}.", version.state)).toned(Tone::Warning));
    let taproot = (key.suite() == KeySuite::Bip340).then(|| {
        text("Never use it as a Taproot output key: `--taproot` exports one that is safe.").toned(Tone::Warning)
    });
    let advice = format!(
        "This is version {}. A click selects a whole key. `symbolon key export-public {}` verifies it on your own machine.",
        version.number, key.view.name
    );
    Some(Section::facts("Public key", forms).with(inactive).with([text(advice)]).with(taproot))
}

/// As `symbolon key export-public` writes them.
fn forms(key: &VerifiedKey, version: KeyVersion) -> Option<Vec<(&'static str, String)>> {
    if let Some(public) = key.x25519_public_key(version) {
        let pem = kem::PublicKey::x25519(public).to_pem();
        return Some(vec![("PEM", pem), ("age", kem::x25519_to_age(&public)), ("Hexadecimal", hex::encode(public))]);
    }
    let public = key.verifying_key(version).filter(|_| key.purpose() == KeyPurpose::Sign)?;
    let comment = format!("{}/{version}", key.view.name);
    let encode =
        |(label, format)| Some((label, String::from_utf8(encode_public(public, format, &comment).ok()?).ok()?));
    let named = [("PEM", PublicFormat::Pem), ("OpenSSH", PublicFormat::Ssh), ("JWK", PublicFormat::Jwk)];
    Some(named.into_iter().filter_map(encode).chain([("Hexadecimal", public.to_string())]).collect())
}
