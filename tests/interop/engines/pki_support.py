"""What the tests of the PKI engine share."""

from datetime import UTC, datetime

from cryptography import x509

from x509_support import WWW

WEB = {"allowed_domains": "example.org", "allow_subdomains": True, "key_type": "ec", "ttl": "1h", "max_ttl": "2160h"}


def names_of(certificate):
    found = [one.value for one in certificate.extensions if isinstance(one.value, x509.SubjectAlternativeName)]
    return sorted(str(name.value) for names in found for name in names)


def minutes_left(certificate):
    return round((certificate.not_valid_after_utc - datetime.now(UTC)).total_seconds() / 60)


def crl_of(api):
    return x509.load_der_x509_crl(api.ok("GET", "crl").content)


def number_of(crl):
    return crl.extensions.get_extension_for_class(x509.CRLNumber).value.crl_number


def serials(api):
    return {entry.serial_number for entry in crl_of(api)}


def new_root(api, mount, **settings):
    """A mount with the role `web`. `root` is its certificate, and `key` the name of its key."""
    ca = api.enable("pki", mount)
    kind = "existing" if "key_ref" in settings else "internal"
    made = ca.write(f"root/generate/{kind}", common_name="Root", ttl="8760h", key_type="ed25519", **settings)
    ca.root, ca.key = made["certificate"], made["key_name"]
    ca.write("roles/web", **WEB)
    return ca


def issue(api):
    return api.write("issue/web", common_name=WWW)["certificate"]
