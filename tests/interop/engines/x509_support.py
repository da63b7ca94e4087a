"""Certificate requests, and CAs outside the cluster, for the tests of the PKI engine."""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.asymmetric.types import CertificateIssuerPrivateKeyTypes

from engine_support import Api

WWW = "www.example.org"
KEY = ec.generate_private_key(ec.SECP256R1())
USAGES = ("digital_signature", "content_commitment", "key_encipherment", "data_encipherment", "key_agreement")
CA_USAGES = ("key_cert_sign", "crl_sign")


def key_usage(*names: str) -> x509.KeyUsage:
    return x509.KeyUsage(**{name: name in names for name in (*USAGES, *CA_USAGES, "encipher_only", "decipher_only")})


def subject(common_name: str | None) -> x509.Name:
    return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)] if common_name else [])


def request(
    common_name: str | None = WWW,
    *names: x509.GeneralName,
    key: CertificateIssuerPrivateKeyTypes = KEY,
    extensions: Iterable[x509.ExtensionType] = (),
    critical: bool = False,
) -> str:
    builder = x509.CertificateSigningRequestBuilder().subject_name(subject(common_name))
    for extension in [*extensions, *([x509.SubjectAlternativeName(names)] if names else [])]:
        builder = builder.add_extension(extension, critical)
    digest = None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return builder.sign(key, digest).public_bytes(serialization.Encoding.PEM).decode()


def parse(text: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(text.encode())


def extensions_of(certificate: x509.Certificate) -> dict[type, x509.ExtensionType]:
    return {type(one.value): one.value for one in certificate.extensions}


class OutsideRoot:
    """A root with a key of its own. All of them have one name. `pem` is its certificate."""

    def __init__(self, *extensions: x509.ExtensionType) -> None:
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.pem = self.certify(request("Outside Root", key=self.key), x509.BasicConstraints(True, None), *extensions)

    def certify(self, csr: str, *extensions: x509.ExtensionType) -> str:
        """The certificate of a CA, for a year. Of two extensions of one type, the later counts."""
        asked = x509.load_pem_x509_csr(csr.encode())
        start = datetime.now(UTC) - timedelta(days=1)
        builder = x509.CertificateBuilder(
            subject("Outside Root"), asked.subject, asked.public_key(), x509.random_serial_number(),
            start, start + timedelta(days=366),
        )  # fmt: skip
        builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(asked.public_key()), False)
        authority = x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())
        builder = builder.add_extension(authority, False)
        standard = (x509.BasicConstraints(True, None), key_usage(*CA_USAGES))
        for extension in {type(one): one for one in (*standard, *extensions)}.values():
            builder = builder.add_extension(extension, True)
        return builder.sign(self.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()

    def install(self, mount: Api, *extensions: x509.ExtensionType, key_ref: str = "", others: str = "") -> None:
        """Makes a mount an intermediate below this root. `others` are certificates in the bundle before the root's."""
        kind, key = ("existing", {"key_ref": key_ref}) if key_ref else ("internal", {"key_type": "ed25519"})
        csr = mount.write(f"intermediate/generate/{kind}", common_name="Issuing", **key)["csr"]
        mount.write("intermediate/set-signed", certificate=self.certify(csr, *extensions) + others + self.pem)
