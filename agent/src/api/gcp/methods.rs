//! The methods that are served, and how REST spreads the request message of each over path, query and body.

/// A kind of resource, as the number of segments in its name.
type Depth = usize;
const LOCATION: Depth = 4;
const RING: Depth = 6;
const KEY: Depth = 8;
const VERSION: Depth = 10;

const KEY_BODY: Option<&str> = Some("cryptoKey");
const VERSION_BODY: Option<&str> = Some("cryptoKeyVersion");

/// The REST form of a method.
pub(super) struct Binding {
    pub(super) rpc: &'static str,
    pub(super) method: &'static str,
    /// The kinds of resource that the request may name.
    pub(super) targets: &'static [Depth],
    /// The collection below that resource.
    pub(super) collection: Option<&'static str>,
    /// What follows the resource and a colon. With one, the body is the whole request.
    pub(super) verb: &'static str,
    /// The field that the body is.
    pub(super) body: Option<&'static str>,
}

const fn on(rpc: &'static str, method: &'static str, targets: &'static [Depth], verb: &'static str) -> Binding {
    Binding { rpc, method, targets, collection: None, verb, body: None }
}

const fn below(
    rpc: &'static str,
    method: &'static str,
    targets: &'static [Depth],
    collection: &'static str,
) -> Binding {
    Binding { collection: Some(collection), ..on(rpc, method, targets, "") }
}

const BINDINGS: &[Binding] = &[
    on("GenerateRandomBytes", "POST", &[LOCATION], "generateRandomBytes"),
    below("CreateKeyRing", "POST", &[LOCATION], "keyRings"),
    below("ListKeyRings", "GET", &[LOCATION], "keyRings"),
    on("GetKeyRing", "GET", &[RING], ""),
    Binding { body: KEY_BODY, ..below("CreateCryptoKey", "POST", &[RING], "cryptoKeys") },
    below("ListCryptoKeys", "GET", &[RING], "cryptoKeys"),
    on("GetCryptoKey", "GET", &[KEY], ""),
    Binding { body: KEY_BODY, ..on("UpdateCryptoKey", "PATCH", &[KEY], "") },
    on("UpdateCryptoKeyPrimaryVersion", "POST", &[KEY], "updatePrimaryVersion"),
    on("Encrypt", "POST", &[KEY, VERSION], "encrypt"),
    on("Decrypt", "POST", &[KEY], "decrypt"),
    Binding { body: VERSION_BODY, ..below("CreateCryptoKeyVersion", "POST", &[KEY], "cryptoKeyVersions") },
    below("ListCryptoKeyVersions", "GET", &[KEY], "cryptoKeyVersions"),
    on("GetCryptoKeyVersion", "GET", &[VERSION], ""),
    Binding { body: VERSION_BODY, ..on("UpdateCryptoKeyVersion", "PATCH", &[VERSION], "") },
    on("DestroyCryptoKeyVersion", "POST", &[VERSION], "destroy"),
    on("RestoreCryptoKeyVersion", "POST", &[VERSION], "restore"),
    below("GetPublicKey", "GET", &[VERSION], "publicKey"),
    on("AsymmetricSign", "POST", &[VERSION], "asymmetricSign"),
    on("MacSign", "POST", &[VERSION], "macSign"),
    on("MacVerify", "POST", &[VERSION], "macVerify"),
];

impl Binding {
    pub(super) fn named(rpc: &str) -> Option<&'static Self> {
        BINDINGS.iter().find(|binding| binding.rpc == rpc)
    }

    pub(super) fn of_rest(method: &str, segments: &[&str], verb: &str) -> Option<&'static Self> {
        BINDINGS.iter().find(|binding| {
            let target = binding.collection.map_or(Some(segments), |collection| segments.strip_suffix(&[collection]));
            binding.method == method
                && binding.verb == verb
                && target.is_some_and(|target| binding.targets.contains(&target.len()))
        })
    }
}
