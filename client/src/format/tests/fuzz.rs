//! Fuzz targets for key and signature files. OpenSSL and OpenSSH make the seeds.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ed25519_dalek::SigningKey;
use sha2::{Digest as _, Sha256};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::suite::KeySuite;

use crate::base::error::Error;
use crate::format::any::{parse_any_public, parse_any_signature, to_jwk, to_pem};
use crate::format::private_key::PrivateKey;
use crate::format::security_key::Touched;
use crate::format::testing::Scratch;
use crate::format::x509::request;
use crate::format::{SecurityKey, kem, parse_public, parse_signature};

const OPENSSL_KEYS: [&str; 4] = ["ed25519", "p256", "secp256k1", "rsa"];
const OPENSSH_KEYS: [&str; 3] = ["ssh-ed25519", "ssh-ecdsa", "ssh-rsa"];

fn run(scratch: &Scratch, command: &str) -> Vec<u8> {
    let (program, arguments) = command.split_once(' ').unwrap();
    scratch.run(program, &Vec::from_iter(arguments.split(' ')), None)
}

fn keys() -> Scratch {
    let scratch = Scratch::new("fuzz");
    let algorithms = ["ed25519", "EC -pkeyopt group:P-256", "EC -pkeyopt group:secp256k1", "RSA"];
    for (name, algorithm) in OPENSSL_KEYS.into_iter().zip(algorithms) {
        run(&scratch, &format!("openssl genpkey -out {name} -algorithm {algorithm}"));
    }
    for (name, kind) in OPENSSH_KEYS.into_iter().zip(["ed25519", "ecdsa", "rsa -b 2048"]) {
        run(&scratch, &format!("ssh-keygen -q -N  -f {name} -t {kind}"));
    }
    scratch
}

/// A mutation of base64 rarely decodes, so the input is also read as the content of a PEM block.
fn armored(label: &str, bytes: &[u8]) -> Vec<u8> {
    pem::encode(&pem::Pem::new(label, bytes)).into_bytes()
}

fn content(armored: &[u8]) -> Vec<u8> {
    pem::parse(armored).unwrap().into_contents()
}

#[test]
fn fuzz_private_key() {
    let scratch = keys();
    let key = SigningKey::from_bytes(&Sha256::digest("seed").into());
    let [d, x] = [key.to_bytes(), key.verifying_key().to_bytes()].map(|bytes| URL_SAFE_NO_PAD.encode(bytes));
    let mut seeds = vec![
        format!(r#"{{"kty": "OKP", "crv": "Ed25519", "d": "{d}", "x": "{x}"}}"#).into_bytes(),
        run(&scratch, "openssl ec -in p256 -aes128 -passout pass:sesame"),
        run(&scratch, "openssl ec -in p256 -outform DER"),
        run(&scratch, "openssl rsa -in rsa -traditional -outform DER"),
        content(&run(&scratch, "openssl genpkey -algorithm X25519")),
    ];
    for name in OPENSSL_KEYS.into_iter().chain(OPENSSH_KEYS) {
        seeds.extend([scratch.read(name), content(&scratch.read(name))]);
    }
    drop(scratch);
    symbolon_fuzz::run(seeds, |bytes| {
        // The other formats choose how long their key derivation takes.
        let passphrase = || match str::from_utf8(bytes) {
            Ok(text) if text.contains("DEK-Info") && !text.contains("OPENSSH") => Ok(b"sesame".to_vec().into()),
            _ => Err(Error::new(ErrorCode::LocalFile, "no passphrase")),
        };
        [
            PrivateKey::parse(bytes, passphrase).is_ok(),
            PrivateKey::parse(&armored("OPENSSH PRIVATE KEY", bytes), passphrase).is_ok(),
            kem::PrivateKey::parse(bytes).map(|key| key.public()).is_ok(),
        ]
        .contains(&true)
    });
}

/// Public keys, signatures and certificate requests.
#[test]
fn fuzz_public_key() {
    let scratch = keys();
    let mut seeds = vec![kem::PrivateKey::generate(kem::Kem::X25519).public().to_der()];
    for name in OPENSSL_KEYS {
        let pem = run(&scratch, &format!("openssl pkey -pubout -in {name}"));
        let jwk = to_jwk(&parse_any_public(&pem, KeySuite::Ed25519).unwrap(), name).unwrap();
        seeds.extend([content(&pem), pem, jwk.into_bytes()]);
    }
    seeds.push(run(&scratch, "openssl req -new -key p256 -subj /CN=a -addext subjectAltName=DNS:a.test -outform DER"));
    for name in OPENSSH_KEYS {
        let signature = scratch.run("ssh-keygen", &["-Y", "sign", "-n", "file", "-f", name], None);
        seeds.extend([scratch.read(&format!("{name}.pub")), content(&signature), signature]);
    }
    drop(scratch);
    symbolon_fuzz::run(seeds, |bytes| {
        let key = parse_any_public(bytes, KeySuite::Ed25519);
        if let Ok(key) = &key {
            assert_eq!(&parse_any_public(to_pem(key).as_bytes(), key.suite()).unwrap(), key);
        }
        let signature = armored("SSH SIGNATURE", bytes);
        [
            key.is_ok(),
            parse_public(bytes).is_ok(),
            kem::PublicKey::parse(bytes).is_ok(),
            SecurityKey::parse(bytes).is_ok(),
            request::parse(bytes).is_ok(),
            parse_signature(bytes).is_ok(),
            parse_any_signature(bytes).is_ok(),
            parse_any_signature(&signature).is_ok(),
            Touched::decode(&signature).is_ok(),
        ]
        .contains(&true)
    });
}
