//! What the attributes that a program gives may ask for. One that would restrict a private key is never ignored.

#[allow(clippy::wildcard_imports, reason = "the names of the standard")]
use cryptoki_sys::*;
use symbolon_client::KeySuite;
use symbolon_pkcs11::wire::{Attributes, Object, Refusal};
use symbolon_protocol::suite::{RsaSize, VerifyingKey};
use x509_cert::der::Decode as _;
use x509_cert::der::asn1::OctetString;

use super::objects::{Kind, session_object};

/// What a program chooses freely, and may change.
pub(super) const NAMES: [CK_ATTRIBUTE_TYPE; 3] = [CKA_LABEL, CKA_ID, CKA_SUBJECT];
const NAME_BYTES: usize = 512;
/// An object that lacks what these ask for, or is better protected, allows nothing more. There is no login, so nothing is private.
const WISHES: [CK_ATTRIBUTE_TYPE; 13] = [
    CKA_DECRYPT,
    CKA_ENCRYPT,
    CKA_WRAP,
    CKA_UNWRAP,
    CKA_DERIVE,
    CKA_SIGN_RECOVER,
    CKA_VERIFY_RECOVER,
    CKA_VERIFY,
    CKA_SENSITIVE,
    CKA_COPYABLE,
    CKA_WRAP_WITH_TRUSTED,
    CKA_PRIVATE,
    CKA_CERTIFICATE_CATEGORY,
];
const P256: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
const SECP256K1: &[u8] = b"\x06\x05\x2b\x81\x04\x00\x0a";
/// The standard's name and object identifier, and the identifier of GnuPG, which OpenSC has used.
const ED25519: [&[u8]; 3] =
    [b"\x13\x0cedwards25519", b"\x06\x03\x2b\x65\x70", b"\x06\x09\x2b\x06\x01\x04\x01\xda\x47\x0f\x01"];

pub(super) fn refuse<T>(code: CK_RV, message: impl Into<String>) -> Result<T, Refusal> {
    let message = message.into();
    tracing::warn!("refused: {message}");
    Err(Refusal { code, message })
}

fn is_number(value: &[u8], number: CK_ULONG) -> bool {
    value == number.to_ne_bytes()
}

/// Returns the names in a template. `check_own` judges what is particular to the class, and says whether it knew the attribute.
fn names(
    template: &Attributes,
    class: CK_OBJECT_CLASS,
    check_own: impl Fn(CK_ATTRIBUTE_TYPE, &[u8]) -> Result<bool, Refusal>,
) -> Result<Attributes, Refusal> {
    for (&kind, value) in template {
        let is_on = value.iter().any(|byte| *byte != 0);
        let problem = match kind {
            _ if NAMES.contains(&kind) => {
                (value.len() > NAME_BYTES).then_some("a label, id or subject has at most 512 bytes")
            }
            _ if WISHES.contains(&kind) || check_own(kind, value)? => None,
            CKA_CLASS => (!is_number(value, class)).then_some("the template is of another class"),
            CKA_TOKEN => {
                (!is_on && class != CKO_PUBLIC_KEY).then_some("session objects are not supported: set CKA_TOKEN")
            }
            CKA_MODIFIABLE | CKA_DESTROYABLE => {
                (!is_on).then_some("unmodifiable objects are not supported: lock a key with `symbolon key policy`")
            }
            CKA_START_DATE | CKA_END_DATE => is_on.then_some("start and end dates are not supported"),
            CKA_TRUSTED => is_on.then_some("CKA_TRUSTED is not supported"),
            _ => return refuse(CKR_ATTRIBUTE_TYPE_INVALID, format!("attribute {kind:#x} cannot be set")),
        };
        problem.map_or(Ok(()), |problem| refuse(CKR_ATTRIBUTE_VALUE_INVALID, problem))?;
    }
    Ok(template.iter().filter(|(kind, _)| NAMES.contains(kind)).map(|(kind, value)| (*kind, value.clone())).collect())
}

/// The names in the template of a new public or private key.
pub(super) fn of_key(
    template: &Attributes,
    class: CK_OBJECT_CLASS,
    suite: KeySuite,
    kind: &Kind,
) -> Result<Attributes, Refusal> {
    if class == CKO_PUBLIC_KEY && suite == KeySuite::EcdsaP256 && !template.contains_key(&CKA_EC_PARAMS) {
        return refuse(CKR_TEMPLATE_INCOMPLETE, "the public key's template names no curve");
    }
    names(template, class, |attribute, value| {
        let is_on = value.iter().any(|byte| *byte != 0);
        let problem = match attribute {
            CKA_EC_PARAMS => {
                let is_own = match suite {
                    KeySuite::Ed25519 => ED25519.contains(&value),
                    KeySuite::EcdsaP256 => value == P256,
                    KeySuite::EcdsaSecp256k1 => value == SECP256K1,
                    _ => false,
                };
                return if is_own {
                    Ok(true)
                } else {
                    refuse(CKR_CURVE_NOT_SUPPORTED, format!("this token has only {suite} keys"))
                };
            }
            CKA_KEY_TYPE => (!is_number(value, kind.key_type)).then_some("the template is of another type of key"),
            CKA_SIGN => (!is_on && class == CKO_PRIVATE_KEY).then_some("a key of this token only signs"),
            CKA_EXTRACTABLE => is_on.then_some("the private key exists only as shares, so it cannot be extracted"),
            CKA_ALWAYS_AUTHENTICATE => {
                is_on.then_some("CKA_ALWAYS_AUTHENTICATE is not supported, because the token has no PIN")
            }
            _ => return Ok(false),
        };
        problem.map_or(Ok(true), |problem| refuse(CKR_ATTRIBUTE_VALUE_INVALID, problem))
    })
}

fn integer(bytes: Vec<u8>) -> Vec<u8> {
    bytes.into_iter().skip_while(|byte| *byte == 0).collect()
}

/// Takes the size and the exponent of a new RSA key out of its templates. Some programs state them in both.
pub(super) fn take_rsa_size(public: &mut Attributes, private: &mut Attributes) -> Result<RsaSize, Refusal> {
    let exponents = [public.remove(&CKA_PUBLIC_EXPONENT), private.remove(&CKA_PUBLIC_EXPONENT)];
    if exponents.into_iter().flatten().any(|exponent| integer(exponent) != VerifyingKey::RSA_EXPONENT) {
        return refuse(CKR_ATTRIBUTE_VALUE_INVALID, "the public exponent of an RSA key must be 65537");
    }
    let Some(bits) = public.remove(&CKA_MODULUS_BITS) else {
        return refuse(CKR_TEMPLATE_INCOMPLETE, "the public key's template has no CKA_MODULUS_BITS");
    };
    if private.remove(&CKA_MODULUS_BITS).is_some_and(|other| other != bits) {
        return refuse(CKR_TEMPLATE_INCONSISTENT, "the templates differ in CKA_MODULUS_BITS");
    }
    match RsaSize::ALL.iter().find(|size| is_number(&bits, size.bits().into())) {
        Some(size) => Ok(*size),
        None => refuse(CKR_KEY_SIZE_RANGE, "an RSA key is generated with 2048, 3072 or 4096 bits"),
    }
}

/// The public key that a program gives in order to verify with it.
pub(super) fn session_key(slot: CK_SLOT_ID, mut template: Attributes) -> Result<Object, Refusal> {
    let Some((suite, kind)) = Kind::all().find(|(_, kind)| kind.slot == slot) else {
        return refuse(CKR_SLOT_ID_INVALID, format!("slot {slot} has no token"));
    };
    // The key implies its size, and cannot be changed.
    template.retain(|attribute, _| ![CKA_MODULUS_BITS, CKA_MODIFIABLE].contains(attribute));
    let needed: &[_] = if suite == KeySuite::Rsa { &[CKA_MODULUS, CKA_PUBLIC_EXPONENT] } else { &[CKA_EC_POINT] };
    let is_complete = needed.iter().all(|attribute| template.contains_key(attribute));
    let mut take = |attribute| template.remove(&attribute).unwrap_or_default();
    let modulus = integer(take(CKA_MODULUS));
    let exponent = integer(take(CKA_PUBLIC_EXPONENT));
    let point = take(CKA_EC_POINT);
    let mut own = of_key(&template, CKO_PUBLIC_KEY, suite, &kind)?;
    own.extend(template.remove_entry(&CKA_VERIFY));
    let read = |bytes: &[u8]| VerifyingKey::from_bytes(suite, bytes).ok();
    let key = match suite {
        KeySuite::Rsa => read(&modulus).filter(|_| exponent == VerifyingKey::RSA_EXPONENT),
        // Programs give a point with or without its DER header.
        _ => OctetString::from_der(&point).ok().and_then(|inner| read(inner.as_bytes())).or_else(|| read(&point)),
    };
    match key.and_then(|key| session_object(&key, own)) {
        Some(object) => Ok(object),
        None => {
            let code = if is_complete { CKR_ATTRIBUTE_VALUE_INVALID } else { CKR_TEMPLATE_INCOMPLETE };
            refuse(code, format!("the template holds no public key of suite {suite}"))
        }
    }
}

/// The names in the template of a new certificate. What else describes it is read from the certificate itself.
pub(super) fn of_certificate(template: &Attributes) -> Result<Attributes, Refusal> {
    let has = |kind, number| template.get(&kind).is_some_and(|value| is_number(value, number));
    if !has(CKA_CLASS, CKO_CERTIFICATE) || !has(CKA_CERTIFICATE_TYPE, CKC_X_509) {
        return refuse(
            CKR_ATTRIBUTE_VALUE_INVALID,
            "only X.509 certificates are stored; for a key, see `symbolon key import`",
        );
    }
    let own = [
        CKA_CERTIFICATE_TYPE,
        CKA_VALUE,
        CKA_ISSUER,
        CKA_SERIAL_NUMBER,
        CKA_NAME_HASH_ALGORITHM,
        CKA_HASH_OF_SUBJECT_PUBLIC_KEY,
        CKA_HASH_OF_ISSUER_PUBLIC_KEY,
        CKA_JAVA_MIDP_SECURITY_DOMAIN,
    ];
    names(template, CKO_CERTIFICATE, |kind, _| Ok(own.contains(&kind)))
}

/// Checks the template of a change.
pub(super) fn check_change(template: &Attributes) -> Result<(), Refusal> {
    match template.keys().find(|kind| !NAMES.contains(kind)) {
        Some(kind) => refuse(CKR_ATTRIBUTE_READ_ONLY, format!("attribute {kind:#x} cannot be changed")),
        None => names(template, CKO_DATA, |_, _| Ok(false)).map(drop),
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_wish_that_restricts_a_private_key_is_refused_and_any_other_is_ignored() {
        let verdict = |kind, value: u8| {
            let template = Attributes::from([(kind, vec![value]), (CKA_LABEL, b"a".to_vec())]);
            let names = of_key(&template, CKO_PRIVATE_KEY, KeySuite::Ed25519, &Kind::of(KeySuite::Ed25519).unwrap());
            names.map(|names| Vec::from_iter(names.into_keys())).map_err(|refusal| refusal.code)
        };
        for (kind, refused) in [
            (CKA_TOKEN, 0),
            (CKA_SIGN, 0),
            (CKA_DESTROYABLE, 0),
            (CKA_MODIFIABLE, 0),
            (CKA_EXTRACTABLE, 1),
            (CKA_ALWAYS_AUTHENTICATE, 1),
        ] {
            assert_eq!(verdict(kind, refused), Err(CKR_ATTRIBUTE_VALUE_INVALID), "{kind:#x}");
            assert_eq!(verdict(kind, 1 - refused), Ok(vec![CKA_LABEL]), "{kind:#x}");
        }
        assert_eq!(verdict(CKA_END_DATE, b'2'), Err(CKR_ATTRIBUTE_VALUE_INVALID));
        assert_eq!(verdict(CKA_ALLOWED_MECHANISMS, 1), Err(CKR_ATTRIBUTE_TYPE_INVALID));
        assert_eq!(verdict(CKA_DERIVE, 1), Ok(vec![CKA_LABEL]));
    }

    #[test]
    fn a_new_rsa_key_has_a_known_size_and_the_exponent_65537() {
        let size = |bits: CK_ULONG, exponent: &[u8]| {
            let mut public = Attributes::from([(CKA_MODULUS_BITS, bits.to_ne_bytes().into())]);
            let mut private = Attributes::from([(CKA_PUBLIC_EXPONENT, exponent.into())]);
            take_rsa_size(&mut public, &mut private).map_err(|refusal| refusal.code)
        };
        assert_eq!(size(3072, &[0, 1, 0, 1]), Ok(RsaSize::Bits3072));
        assert_eq!(size(3072, &[3]), Err(CKR_ATTRIBUTE_VALUE_INVALID));
        assert_eq!(size(1024, &[1, 0, 1]), Err(CKR_KEY_SIZE_RANGE));
    }

    #[test]
    fn a_session_key_is_the_one_that_was_given_or_is_refused() {
        let modulus = [0xff; 256];
        let rsa = |slot, exponent: &[u8]| {
            let template = Attributes::from([
                (CKA_KEY_TYPE, CKK_RSA.to_ne_bytes().into()),
                (CKA_MODULUS, [&[0][..], &modulus].concat()),
                (CKA_PUBLIC_EXPONENT, exponent.into()),
                (CKA_ENCRYPT, vec![CK_TRUE]),
            ]);
            let object = session_key(slot, template).map_err(|refusal| refusal.code)?;
            Ok([CKA_MODULUS, CKA_ENCRYPT, CKA_ID].map(|kind| object.attributes.get(&kind).unwrap().clone()))
        };
        assert_eq!(rsa(0, &[0, 1, 0, 1]), Ok([modulus.into(), vec![CK_FALSE], Vec::new()]));
        assert_eq!(rsa(0, &[3]), Err(CKR_ATTRIBUTE_VALUE_INVALID));
        assert_eq!(rsa(3, &[1, 0, 1]), Err(CKR_ATTRIBUTE_VALUE_INVALID));
        let without_point = |curve: &[u8]| session_key(2, Attributes::from([(CKA_EC_PARAMS, curve.into())]));
        assert_eq!(without_point(P256).unwrap_err().code, CKR_CURVE_NOT_SUPPORTED);
        assert_eq!(without_point(SECP256K1).unwrap_err().code, CKR_TEMPLATE_INCOMPLETE);
    }
}
