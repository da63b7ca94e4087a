//! Data keys, their wrappings and their cache, and HPKE messages to an `agree` key.

use std::time::Duration;

use symbolon_client::Name;
use symbolon_client::datakey::{CacheLimits, DataKeyCache};
use symbolon_client::encryption::EncryptOptions;
use symbolon_client::wrapped::DecryptOptions;
use symbolon_protocol::error::ErrorCode;

use super::start;

#[tokio::test]
async fn a_data_key_reaches_only_those_it_is_meant_for() {
    let (cluster, sh) = start();
    let made = sh.ok("symbolon datakey new data --bytes 64 --context tenant=a -o json").json();
    let ciphertext = made["ciphertext"].as_str().unwrap();
    let plaintext = made["plaintext"].as_str().unwrap();
    assert_eq!(sh.ok(&format!("symbolon datakey unwrap {ciphertext} --context tenant=a")).text(), plaintext);
    sh.fails(6, "another context", &format!("symbolon datakey unwrap {ciphertext}"));
    sh.fails(
        6,
        "names key `other`",
        &format!("symbolon datakey unwrap {} --context tenant=a", ciphertext.replace(":data:", ":other:")),
    );
    assert!(sh.ok("symbolon datakey new data --no-plaintext -o json").json()["plaintext"].is_null());

    sh.ok("symbolon datakey new data --out wrapped --key-out key; test $(stat -c %a.%s key) = 600.32
        for kem in x25519 x-wing; do
          symbolon datakey keygen --kem $kem --out $kem
          symbolon datakey unwrap wrapped --recipient $kem.pub | symbolon datakey open --private-key $kem --out - | cmp - key
        done
        openssl rand -hex 32 >kek
        symbolon datakey unwrap wrapped --kek kek --out kw
        openssl enc -d -id-aes256-wrap -K $(cat kek) -iv A6A6A6A6A6A6A6A6 -in kw | cmp - key
        symbolon datakey open kw --kek kek --out - | cmp - key");
    sh.fails(6, "does not open", "symbolon datakey open kw --private-key x25519");
    sh.fails(2, "also an input", "symbolon datakey unwrap wrapped --kek kek --out kek");
    sh.fails(2, "would be lost", "symbolon datakey new data --out wrapped");
    sh.fails(2, "would be lost", "cp wrapped copy; symbolon datakey unwrap wrapped --out copy");
    sh.fails(2, "public key", "symbolon identity new --file app; symbolon datakey unwrap wrapped --kek app.pub");
    sh.fails(2, "identity", "symbolon datakey unwrap wrapped --recipient app.pub");
    sh.fails(6, "not a wrapped data key", "symbolon datakey unwrap kw");
    sh.fails(1, "exists", "symbolon datakey keygen --out x25519");

    // The hpke crate seals to each exported form of an `agree` key, and the holders open it after a rotation.
    let open = "symbolon decrypt --key inbox --hpke chacha20-poly1305 --info symbolon/datakey/v1";
    sh.ok(&format!(
        "for form in pem der jwk hex raw age; do
          symbolon key export-public inbox --format $form --out inbox.$form
          symbolon datakey unwrap wrapped --recipient inbox.$form --out sealed; {open} sealed | cmp - key
        done
        openssl pkey -pubin -in inbox.pem -text -noout | grep X25519
        symbolon key rotate inbox; {open} sealed | cmp - key"
    ));
    sh.fails(6, "no version of key `inbox` opens", &format!("{open} sealed --aad other"));
    sh.fails(6, "prime order", &format!("head -c 80 /dev/zero | {open}"));
    sh.fails(5, "no public key to encrypt to", "symbolon key export-public data");
    sh.fails(5, "no OpenSSH form", "symbolon key export-public inbox --format ssh");

    // A cache serves its uses even after a suspension, and no more.
    let client = cluster.cli().library().await;
    let key = Name::new("data").unwrap();
    let cache = DataKeyCache::new(&client, CacheLimits::new(Duration::from_secs(3600), 2));
    let unbound = EncryptOptions::default();
    let tenant = [("tenant".to_owned(), "a".to_owned())];
    let expected = DecryptOptions::default();
    let other = DecryptOptions::default().with_context(tenant.clone().into());
    let first = cache.new_data_key(&key, 32, &unbound).await.unwrap();
    let bound = cache.new_data_key(&key, 32, &unbound.clone().with_context(tenant.into())).await.unwrap();
    assert_ne!(first.plaintext, bound.plaintext);
    cache.unwrap_data_key(&first.wrapped, &expected).await.unwrap();
    sh.ok("symbolon key suspend data");
    assert_eq!(cache.unwrap_data_key(&first.wrapped, &other).await.unwrap_err().code(), ErrorCode::VerificationFailed);
    assert_eq!(cache.unwrap_data_key(&bound.wrapped, &other).await.unwrap_err().code(), ErrorCode::WrongState);
    assert_eq!(cache.new_data_key(&key, 32, &unbound).await.unwrap().plaintext, first.plaintext);
    assert_eq!(cache.unwrap_data_key(&first.wrapped, &expected).await.unwrap().plaintext, first.plaintext);
    assert_eq!(cache.new_data_key(&key, 32, &unbound).await.unwrap_err().code(), ErrorCode::WrongState);
    assert_eq!(cache.unwrap_data_key(&first.wrapped, &expected).await.unwrap_err().code(), ErrorCode::WrongState);
}
