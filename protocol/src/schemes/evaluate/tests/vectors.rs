//! The published vectors are what this code computes. `SYMBOLON_RECORD=1` writes them; `check_evaluation.py` verifies them independently.

use curve25519_dalek_5::{EdwardsPoint, Scalar};
use hex::encode as hex;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::*;
use crate::schemes::sign::arithmetic::testing::core_of;
use crate::testing::node;

/// A 2-of-3 key. Holders 1 and 3 answer.
struct Key {
    secret: Scalar,
    scalars: [Scalar; 3],
    core: CertificateCore,
}

impl Key {
    fn new(purpose: KeyPurpose, seed: u8) -> Self {
        let [secret, slope] = [seed, seed + 1].map(|byte| Scalar::from_bytes_mod_order_wide(&[byte; 64]));
        let scalars = [1_u8, 2, 3].map(|x| secret + slope * Scalar::from(x));
        let public = |scalar: &Scalar| EdwardsPoint::mul_base(scalar).compress().0;
        let verifying: Vec<_> = (1..).map(node).zip(scalars.iter().map(public)).collect();
        let key = purpose.key_id(&Digest::from_bytes([seed; 32]));
        Self { secret, scalars, core: CertificateCore { key, ..core_of(public(&secret), 2, &verifying) } }
    }

    fn describe(&self) -> Value {
        let shares: Vec<String> = self.scalars.iter().map(|share| hex(share.as_bytes())).collect();
        json!({ "id": self.core.key.to_string(), "secret": hex(self.secret.as_bytes()), "public_key": hex(self.core.public_key), "shares": shares })
    }

    /// The output for one item, and the exchange that gave it.
    fn evaluate(&self, operation: Operation, item: Item, rng: &mut ChaCha20Rng) -> (Output, Value) {
        let mut reply_seed = [0; 32];
        rng.clone().fill_bytes(&mut reply_seed);
        let session = Session::new(operation, vec![item], rng).unwrap();
        let body = RequestBody {
            key: Some(self.core.key),
            version: VersionSelector::Number(KeyVersion::FIRST),
            context: logged_context(session.items()),
            messages: session.messages().iter().map(|message| MessageDigest::of(&message.0)).collect(),
            ..RequestBody::for_test(self.core.cluster, identity(ROOT).public(), 0, Command::from(session.command()))
        };
        let verified = SignedRequest::sign_command(&body, &identity(ROOT)).verify_command(&body.cluster).unwrap();
        let request = Request::new(verified, &session.messages()).unwrap();
        let contributions = [1, 3].map(|number: u16| {
            let share =
                HolderShare::new(node(number), self.scalars[usize::from(number - 1)].to_bytes().into(), &self.core);
            contribute(&share.unwrap(), &identity(number), &request).unwrap()
        });
        let output = session.finish(&self.core, &request.digest(), &contributions).unwrap().remove(0);
        let sealed = contributions.map(|one| json!({ "node": one.node.get(), "sealed": hex(one.sealed.0) }));
        let exchange = json!({
            "request_digest": request.digest().to_string(),
            "reply_key_seed": hex(reply_seed),
            "contributions": sealed,
            "output": hex(output.expose()),
        });
        (output, exchange)
    }

    fn seal(
        &self,
        operation: Operation,
        plaintext: &[u8],
        (context, not_before_ms): (&EncryptionContext, u64),
        rng: &mut ChaCha20Rng,
    ) -> Value {
        let mut seed = [0; 32];
        rng.clone().fill_bytes(&mut seed);
        let body = Seed::generate(rng).encrypt(plaintext).unwrap();
        let (output, exchange) = self.evaluate(operation, body.item(context.clone(), not_before_ms), rng);
        let ciphertext = body.wrap_seed((self.core.key, KeyVersion::FIRST), not_before_ms, &output);
        json!({
            "plaintext": hex(plaintext),
            "context": context,
            "not_before_ms": not_before_ms,
            "seed": hex(seed),
            "exchange": exchange,
            "ciphertext": hex(ciphertext.to_bytes()),
        })
    }
}

fn vectors() -> Value {
    let rng = &mut ChaCha20Rng::seed_from_u64(0);
    let [encrypt, derive, agree] = [(KeyPurpose::Encrypt, 1), (KeyPurpose::Derive, 3), (KeyPurpose::Agree, 5)]
        .map(|(purpose, seed)| Key::new(purpose, seed));
    let pairs =
        [("tenant", "acme"), ("Zone", ""), ("größe", "大")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    let none = EncryptionContext::new();
    let some = EncryptionContext::from(pairs);
    let encryptions = [(&b""[..], &none, 0), (PLAINTEXT, &some, 0), (PLAINTEXT, &none, 1_800_000_000_000)]
        .map(|(plaintext, context, lock_ms)| encrypt.seal(Operation::Encrypt, plaintext, (context, lock_ms), rng));

    let id = SecretId { path: SecretPath::new("shop/db").unwrap(), generation: 2, version: 3 };
    let mut secret = encrypt.seal(Operation::SealSecret(id.clone()), b"hunter2", (&none, 0), rng);
    secret["secret"] = json!({ "path": id.path.as_str(), "generation": id.generation, "version": id.version });

    let derivations = [("tenants/acme", 32), ("tenants/acme", 16), ("x", 100)].map(|(path, length)| {
        let (output, exchange) = derive.evaluate(Operation::Derive { path: path.to_owned() }, Item::Empty, rng);
        json!({ "path": path, "length": length, "exchange": exchange, "key": hex(derive::expand(&output, length).unwrap()) })
    });
    let macs = [&b""[..], PLAINTEXT].map(|message| {
        let (hiding, key_exchange) = derive.evaluate(Operation::MacKey, Item::Empty, rng);
        let (_, exchange) =
            derive.evaluate(Operation::Mac, derive::mac_item(&hiding, &Sha256::digest(message).into()), rng);
        json!({ "message": hex(message), "key_exchange": key_exchange, "exchange": exchange })
    });
    let sender_secret = [7; 32];
    let sender = EdwardsPoint::mul_base_clamped(sender_secret).to_montgomery().0;
    let agreement = json!({
        "x25519_public_key": hex(x25519_public_key(&agree.core.public_key).unwrap()),
        "sender_secret": hex(sender_secret),
        "exchange": agree.evaluate(Operation::Agree, Item::Value(sender), rng).1,
    });
    json!({
        "keys": { "encrypt": encrypt.describe(), "derive": derive.describe(), "agree": agree.describe() },
        "encryptions": encryptions,
        "secrets": [secret],
        "derivations": derivations,
        "macs": macs,
        "agreements": [agreement],
    })
}

#[test]
fn the_published_vectors_are_reproduced() {
    let vectors = vectors();
    assert_eq!(crate::testing::published_vector("evaluation.json", &vectors), vectors);
}
