"""Rotation, renewal and cross-signing as four verifiers see them, also from a CA that Vault made."""

import hashlib
import itertools
import re
import shlex
from base64 import b64decode
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import pkcs7

from engine_support import Api, guide_blocks, open_site, shell
from harness import BIN, ROOT, run, wait_for
from pki_support import WEB, crl_of, issue, new_root, serials
from pki_verifiers import ALL, Verifiers, lint
from vault_support import DevVault
from x509_support import CA_USAGES, USAGES, WWW, OutsideRoot, extensions_of, key_usage, parse, request

ED25519 = {"key_type": "ed25519"}
PEM = serialization.Encoding.PEM
# Vault puts the values of one attribute into one part of the name.
OLD_NAME = {"common_name": "Old Root", "organization": ["Example", "Söhne & Co"], "country": "DE"}


def slow(*values):
    return pytest.param(*values, marks=pytest.mark.long)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with open_site(tmp_path_factory) as site:
        site.cluster.cli("cluster", "settings", "--enable", "key-import")
        yield site


@pytest.fixture(scope="module")
def vault(tool, tmp_path_factory):
    with DevVault(tool("vault"), tmp_path_factory.mktemp("vault")) as vault:
        yield Api(vault.url, vault.token)


@pytest.fixture(scope="module")
def verifiers(require, tmp_path_factory):
    require("openssl", "certtool", "java", "javac")
    with closing(Verifiers(tmp_path_factory.mktemp("verifiers"))) as verifiers:
        yield verifiers


def refusal_of(site, *arguments):
    done = run(BIN / "symbolon", *arguments, env=site.cluster.env(), check=False)
    assert done.returncode != 0 and not done.stdout
    return done.stderr


def issued_by(ca):
    return ca.write("issue/web", common_name=WWW)


def root_in(api, mount, kind, key_type):
    """A mount with a root of OLD_NAME, and the reply that made it."""
    ca = api.enable("pki", mount)
    made = ca.write(f"root/generate/{kind}", **OLD_NAME, key_type=key_type, ttl="8760h", exclude_cn_from_sans=True)
    ca.root = made["certificate"]
    ca.write("roles/web", **WEB)
    return ca, made


def move_in(site, mount, certificate, private_key, directory):
    (directory / "ca.key").write_text(private_key)
    rule = ["--payload=x509", "--subject=*", "--dns=*", "--authority", "--max-validity=20y"]
    site.cluster.cli("key", "import", f"{mount}/ca", directory / "ca.key", *rule)
    ca = site.admin.enable("pki", mount)
    ca.write("config/ca", key_ref=f"{mount}/ca", pem_bundle=certificate)
    ca.write("roles/web", **WEB)
    ca.root = certificate
    return ca


@pytest.fixture
def old(site, name, maker, key_type, request, tmp_path):
    """A mount with a root of OLD_NAME. `earlier` is a certificate from whoever made that."""
    if maker == "agent":
        ca = first = root_in(site.admin, name, "internal", key_type)[0]
    else:
        first, made = root_in(request.getfixturevalue("vault"), name, "exported", key_type)
        ca = move_in(site, name, first.root, made["private_key"], tmp_path)
    ca.earlier = issued_by(first)
    return ca


ORIGINS = pytest.mark.parametrize(
    ("maker", "key_type"),
    [("vault", "ed25519"), slow("agent", "ed25519"), slow("agent", "ec"), slow("vault", "ec"), slow("vault", "rsa")],
)


def mount_below(site, mount, key_type="ed25519"):
    """A mount that waits for the certificate for its `csr`."""
    below = site.admin.enable("pki", mount)
    below.csr = below.write("intermediate/generate/internal", common_name="Issuing", key_type=key_type)["csr"]
    below.write("roles/web", **WEB)
    return below


def certify(parent, below, **more):
    bundle = parent.write("root/sign-intermediate", csr=below.csr, format="pem_bundle", **{"ttl": "100h"} | more)
    below.write("intermediate/set-signed", certificate=bundle["certificate"])


def rotate(ca, label="new", **more):
    body = {"common_name": label, "issuer_name": label, "key_name": label, "ttl": "8760h"} | ED25519 | more
    return ca.write("root/rotate/internal", **body)["certificate"]


def cross_sign(ca, label="new", by="default", ttl="4000h"):
    csr = ca.write("intermediate/cross-sign", key_ref=label)["csr"]
    cross = ca.write(f"issuer/{by}/sign-intermediate", csr=csr, use_csr_values=True, ttl=ttl)["certificate"]
    ca.write("issuers/import/cert", pem_bundle=cross)
    return cross


def has_expired(certificate):
    return parse(certificate).not_valid_after_utc + timedelta(seconds=1) < datetime.now(UTC)


@ORIGINS
def test_a_renewed_root_covers_earlier_certificates(old, verifiers):
    reply = old.ok("POST", "root/generate/existing", **OLD_NAME, ttl="87600h").json()
    renewed = reply["data"]["certificate"]
    assert "no longer covers" not in str(reply["warnings"])
    assert parse(renewed).subject.public_bytes() == parse(old.root).subject.public_bytes()
    assert parse(renewed).not_valid_after_utc > datetime.now(UTC) + timedelta(days=3600)
    for root, issued in itertools.product((old.root, renewed), (old.earlier, issued_by(old))):
        assert not verifiers.refusals(root, issued | {"ca_chain": []})
    assert not old.warnings("revoke", certificate=old.earlier["certificate"])
    assert verifiers.see_revoked(renewed, old.earlier, old.ok("GET", "crl/pem").text)


@ORIGINS
def test_after_the_guide_every_verifier_may_trust_either_root(
    site, old, name, key_type, verifiers, tool, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    new_type = "ed25519" if key_type == "ed25519" else "ec"
    script = "".join(guide_blocks("pki-issuers.md")).replace("key_type=ec ", f"key_type={new_type} ")
    shell(script.replace("pki/", f"{name}/"), site.shell_env(tool))
    new, cross = ((tmp_path / file).read_text().strip() for file in ("root2.crt", "cross.crt"))
    below = mount_below(site, f"{name}-below", new_type)
    certify(old, below)
    by_command = site.admin.enable("pki", f"{name}-command")
    by_command.write("roles/web", **WEB)
    command = f"vault pki issue {name}/issuer/new {by_command.mount} common_name=Issuing key_type={new_type}"
    shell(command, site.shell_env(tool))
    for one in (below, by_command):
        assert one.ok("GET", "issuer/default").json()["data"]["manual_chain"] is None
        assert len(one.ok("LIST", "issuers").json()["data"]["keys"]) == 4
    for issued in map(issued_by, (old, below, by_command)):
        assert issued["ca_chain"][-2:] == [cross, old.root]
        assert [verifiers.refusals(root, issued) for root in (old.root, new)] == [{}, {}]
    assert verifiers.refusals(new, old.earlier).keys() == ALL
    old.write("revoke", certificate=old.earlier["certificate"])
    assert verifiers.see_revoked(old.root, old.earlier, old.ok("GET", "issuer/old/crl/pem").text)


@pytest.mark.parametrize("key_type", ["ed25519", slow("ec")])
def test_vault_cross_signs_a_root_of_the_cluster(site, vault, name, key_type, verifiers):
    """So a CA moves in whose key Vault does not export."""
    theirs, _ = root_in(vault, name, "internal", key_type)
    ca = site.admin.enable("pki", name)
    ca.write("roles/web", **WEB)
    new = rotate(ca, organization="Example", key_type=key_type)
    csr = ca.write("intermediate/cross-sign")["csr"]
    bundle = theirs.write("root/sign-intermediate", csr=csr, use_csr_values=True, ttl="100h")["ca_chain"]
    assert "cross-sign" not in ca.warnings("intermediate/set-signed", certificate="\n".join(bundle))
    issued = issued_by(ca)
    assert issued["ca_chain"] == bundle
    assert [verifiers.refusals(root, issued) for root in (theirs.root, new)] == [{}, {}]


def test_an_intermediate_of_vault_is_renewed_under_its_own_name(site, vault, name, verifiers, tmp_path):
    ca, theirs = new_root(site.admin, name), vault.enable("pki", name)
    made = theirs.write("intermediate/generate/exported", **OLD_NAME, **ED25519, exclude_cn_from_sans=True)
    first = ca.write("root/sign-intermediate", csr=made["csr"], **OLD_NAME)["certificate"]
    assert parse(first).subject.public_bytes() == x509.load_pem_x509_csr(made["csr"].encode()).subject.public_bytes()
    theirs.write("intermediate/set-signed", certificate=first)
    theirs.write("roles/web", **WEB)
    below = move_in(site, f"{name}-below", f"{first}\n{ca.root}", made["private_key"], tmp_path)
    below.csr = below.write("intermediate/generate/existing", **OLD_NAME)["csr"]
    certify(ca, below, **OLD_NAME)
    chain = issued_by(below)["ca_chain"]
    assert chain[0] != first and not verifiers.refusals(ca.root, issued_by(theirs) | {"ca_chain": chain})


def test_a_root_keeps_its_utf8_name_and_its_key_id(site, name, verifiers, tmp_path):
    """Release 0.4.0 wrote every name as UTF8String, and other CAs derive key ids in other ways."""
    key, subject = ed25519.Ed25519PrivateKey.generate(), x509.Name.from_rfc4514_string("CN=Root")
    key_id = x509.SubjectKeyIdentifier(hashlib.sha256(key.public_key().public_bytes_raw()).digest()[:20])
    start = datetime.now(UTC) - timedelta(days=1)
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, start, start + timedelta(days=30))
    builder = builder.add_extension(x509.BasicConstraints(True, None), True).add_extension(key_id, False)
    root = builder.add_extension(key_usage(*CA_USAGES), True).sign(key, None).public_bytes(PEM).decode()
    private = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()
    ca = move_in(site, name, root, private, tmp_path)
    earlier = issued_by(ca)
    renewed = ca.write("root/generate/existing", common_name="Root")["certificate"]
    assert not verifiers.refusals(renewed, earlier | {"ca_chain": []})
    ca.refuses(400, "self-signed", "sign-verbatim", csr=request("root"))

    other = new_root(site.admin, f"{name}-other")
    csr = ca.write("intermediate/cross-sign")["csr"]
    for body, words in (({}, "two subject key identifiers"), ({"common_name": "ROOT"}, "encoded in two ways")):
        unfit = other.write("root/sign-intermediate", csr=csr, **body)["certificate"]
        assert words in ca.warnings("issuers/import/cert", pem_bundle=unfit)
    cross = other.write("root/sign-intermediate", csr=csr, use_csr_values=True)["ca_chain"]
    assert not verifiers.refusals(other.root, earlier | {"ca_chain": cross})

    reply = ca.ok("POST", "root/generate/existing", common_name="ROOT").json()
    assert re.search("encoded in two ways.*stays the default", str(reply["warnings"]))
    ca.write("config/issuers", default=reply["data"]["issuer_id"])
    assert "and not `crl`" in ca.warnings("revoke", certificate=earlier["certificate"])


@pytest.mark.parametrize("requested", [{"common_name": "Issuing"}, {}])
def test_an_intermediate_keeps_a_utf8_name_that_its_parent_completes(site, name, requested, verifiers, tmp_path):
    """Release 0.4.0 certified such names."""
    ca, key = new_root(site.admin, name), ed25519.Ed25519PrivateKey.generate()
    subject = x509.Name.from_rfc4514_string("CN=Issuing,O=Example,C=DE")
    csr = x509.CertificateSigningRequestBuilder(subject).sign(key, None).public_bytes(PEM).decode()
    first = ca.write("root/sign-intermediate", csr=csr, use_csr_values=True, ttl="50h")["certificate"]
    private = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()
    below = move_in(site, f"{name}-below", f"{first}\n{ca.root}", private, tmp_path)
    earlier, completed = issued_by(below), {"common_name": "Issuing", "organization": "Example", "country": "DE"}
    below.csr = below.write("intermediate/generate/existing", **requested)["csr"]
    certify(ca, below, **completed)
    chain = issued_by(below)["ca_chain"]
    assert chain[0] != first and not verifiers.refusals(ca.root, earlier | {"ca_chain": chain})

    printable = x509.NameAttribute(x509.NameOID.COMMON_NAME, "Issuing", x509.name._ASN1Type.PrintableString)
    csr = x509.CertificateSigningRequestBuilder(x509.Name([printable])).sign(key, None).public_bytes(PEM).decode()
    reencoded = ca.write("root/sign-intermediate", csr=csr, **completed, ttl="200h")["certificate"]
    assert "stays the default" in below.warnings("intermediate/set-signed", certificate=reencoded)
    assert issued_by(below)["ca_chain"] == chain
    below.write("revoke", certificate=earlier["certificate"])
    assert crl_of(below).issuer.public_bytes() == parse(earlier["certificate"]).issuer.public_bytes()


def test_an_old_root_bounds_names_while_it_is_in_the_chain(site, name, verifiers):
    ca = new_root(site.admin, name, permitted_dns_domains="example.org")
    new, cross = rotate(ca), cross_sign(ca)
    ca.write("root/replace", default="new")
    below = mount_below(site, f"{name}-below")
    certify(ca, below)
    for one in (ca, below):
        assert not verifiers.refusals(ca.root, issued_by(one))
        one.write("roles/any", **WEB, allow_any_name=True)
        one.refuses(400, "do not permit DNS:www.other.test.*manual_chain", "issue/any", common_name="www.other.test")
    ca.ok("PATCH", "issuer/new", manual_chain=["self"])
    below.ok("DELETE", f"issuer/{below.write('issuers/import/cert', pem_bundle=cross)['existing_issuers'][0]}")
    for one in (ca, below):
        assert one.write("issue/any", common_name="www.other.test")["ca_chain"][-1] == new


def test_roots_that_succeed_and_cross_sign_each_other_give_one_path(site, name, verifiers):
    ca = new_root(site.admin, name, issuer_name="first", key_name="first")
    roots = [ca.root, rotate(ca, "second"), rotate(ca, "third")]
    links = [cross_sign(ca, "third", "second"), cross_sign(ca, "second", "first")]
    back = cross_sign(ca, "first", "second")
    ca.write("root/replace", default="third")
    issued = issued_by(ca)
    assert issued["ca_chain"] == [*links, ca.root]
    # GnuTLS takes only the last cross-certificate for a root that it trusts.
    assert [set(verifiers.refusals(root, issued)) - {"GnuTLS"} for root in roots] == [set()] * 3
    assert [verifiers.refusals(root, issued) for root in roots[:2]] == [{}, {}]
    assert ca.write("issuer/first/issue/web", common_name=WWW)["ca_chain"] == [back, roots[1]]
    ca.ok("DELETE", f"issuer/{ca.write('issuers/import/cert', pem_bundle=links[1])['existing_issuers'][0]}")
    assert [verifiers.refusals(root, issued_by(ca)) for root in roots[1:]] == [{}, {}]


def test_a_cross_certificate_that_does_not_match_its_root_draws_a_warning(site, name):
    ca = new_root(site.admin, name, max_path_length=1)
    rotate(ca, organization="Example")
    csr = ca.write("intermediate/cross-sign", key_ref="new")["csr"]
    reply = ca.ok("POST", "root/sign-intermediate", csr=csr).json()
    imported = ca.warnings("intermediate/set-signed", certificate=reply["data"]["certificate"])
    for warnings in (str(reply["warnings"]), imported):
        assert "does not cross-sign issuer `new`" in warnings and "allows 0 levels" in warnings
    assert "lacks attributes of its CSR" in str(reply["warnings"])
    assert "does not cross-sign" not in ca.warnings("root/sign-intermediate", csr=csr, use_csr_values=True)


def with_brief_link(site, mount, link, key_type, seconds):
    """Rotates a root, and adds intermediates. Returns the mounts, the new root, and the link that soon expires."""
    ca, made = root_in(site.admin, mount, "internal", key_type)
    new = rotate(ca, key_type=key_type)
    below, pinned = (mount_below(site, f"{mount}-{part}", key_type) for part in ("below", "pinned"))
    brief = cross_sign(ca, ttl=seconds if link == "cross-certificate" else "4000h")
    ca.write("root/replace", default="new")
    if link != "cross-certificate":
        subject = (
            {"key_ref": made["key_id"]} | OLD_NAME if link == "old root" else {"key_ref": "new", "common_name": "new"}
        )
        brief = ca.write("root/rotate/existing", **subject, ttl=seconds)["certificate"]
    if link == "old root":
        ca.ok("DELETE", f"issuer/{made['issuer_id']}")
    for one in (below, pinned):
        certify(ca, one)
    # Release 0.4.0 stored this at the import.
    issuers = pinned.ok("LIST", "issuers").json()["data"]["keys"]
    ids = {pinned.ok("GET", f"issuer/{one}/pem").text.strip(): one for one in issuers}
    if link != "new root":
        pinned.ok("PATCH", "issuer/default", manual_chain=[ids[one] for one in issued_by(pinned)["ca_chain"]])
    return (ca, below, pinned), new, brief


@pytest.mark.parametrize(
    ("link", "key_type"),
    [
        ("cross-certificate", "ed25519"),
        slow("old root", "ed25519"),
        slow("new root", "ed25519"),
        slow("cross-certificate", "ec"),
    ],
)
def test_no_chain_has_a_link_that_has_expired(site, name, link, key_type, verifiers):
    """The brief `new root` is one of two certificates of that CA."""
    for seconds in (4, 16, 64):
        mounts, new, brief = with_brief_link(site, f"{name}-{seconds}", link, key_type, seconds)
        before = list(map(issued_by, mounts))
        if parse(brief).not_valid_after_utc > datetime.now(UTC):
            break
    assert link == "new root" or all(brief in issued["ca_chain"] for issued in before)
    wait_for("the expiry", lambda: has_expired(brief), 0.2)
    for ca, earlier in zip(mounts, before, strict=True):
        wait_for("the shorter chain", lambda ca=ca: brief not in issued_by(ca)["ca_chain"], 0.2)
        issued = issued_by(ca)
        assert [verifiers.refusals(new, one) for one in (earlier, issued)] == [{}, {}]
        assert not verifiers.refusals(issued["ca_chain"][-1], issued)
        assert (issued["ca_chain"][-1] == new) == (link != "new root")


@pytest.mark.parametrize(("maker", "key_type"), [("vault", "ed25519"), slow("agent", "ec"), slow("vault", "rsa")])
def test_pkilint_finds_nothing(site, old, name, maker, tool, tmp_path):
    old.write(
        "config/urls",
        issuing_certificates="http://ca.example.org/ca",
        crl_distribution_points="http://ca.example.org/crl",
    )
    renewed = old.write("root/generate/existing", **OLD_NAME, ttl="8760h")["certificate"]
    new, below = rotate(old), mount_below(site, f"{name}-below")
    certify(old, below, permitted_dns_domains="example.org")
    pairs = [(new, new), (renewed, renewed), (renewed, cross_sign(old)), (renewed, below.ok("GET", "ca/pem").text)]
    old.write("roles/web", **WEB | {"key_type": "any"})
    for key, usages in (
        (rsa.generate_private_key(65537, 2048), ["key_encipherment"]),
        (ec.generate_private_key(ec.SECP256R1()), ["key_agreement"]),
        (ed25519.Ed25519PrivateKey.generate(), []),
    ):
        asks_for_all = request(WWW, x509.DNSName(WWW), key=key, extensions=[key_usage(*USAGES[::2])], critical=True)
        for path, csr in (("sign/web", request(key=key)), ("sign-verbatim/web", asks_for_all)):
            leaf = old.write(path, csr=csr)["certificate"]
            assert extensions_of(parse(leaf))[x509.KeyUsage] == key_usage("digital_signature", *usages)
            pairs.append((renewed, leaf))
    lists = [old.ok("GET", "crl/pem").text]
    at_s = old.write("revoke", certificate=leaf)["revocation_time"]
    crl = crl_of(old)
    assert at_s == crl[0].revocation_date_utc.timestamp() <= crl.last_update_utc.timestamp()
    lists.append(crl.public_bytes(PEM).decode())
    documents = [*pairs, *(certificate for _, certificate in pairs), *lists]
    # Vault's grouping of the name is copied, as it must be.
    assert lint(tool("lint_crl"), tmp_path, documents) == (
        {"pkix.rdn_contains_duplicate_attribute_types"} if maker == "vault" else set()
    )


def test_an_intermediate_is_cut_to_the_lifetime_of_its_root(site, name):
    ca = new_root(site.admin, name)
    asked = {"csr": request("Issuing"), "ttl": "9000h"}
    reply = ca.ok("POST", "root/sign-intermediate", **asked).json()
    assert parse(reply["data"]["certificate"]).not_valid_after_utc == parse(ca.root).not_valid_after_utc
    assert "truncated" in reply["warnings"][0]
    ca.refuses(400, "beyond the expiration", "root/sign-intermediate", **asked, enforce_leaf_not_after_behavior=True)
    ca.ok("PATCH", "issuer/default", leaf_not_after_behavior="always_enforce_err")
    ca.refuses(400, "beyond the expiration", "root/sign-intermediate", **asked)


def test_a_root_is_renewed_for_longer_unless_its_rule_says_otherwise(site, name):
    ca = new_root(site.admin, name)
    ca.write("root/generate/existing", common_name="Root", ttl="87600h")
    # Release 0.4.0 gave a generated key this rule.
    rule = ["--payload=x509", "--subject=*", "--dns=*", "--authority", "--max-validity=8760h"]
    site.cluster.cli("key", "policy", ca.key, *rule)
    ca.refuses(403, f"symbolon key policy {ca.key}", "root/generate/existing", common_name="Root", ttl="87600h")
    guide = (ROOT / "docs/engines/pki-issuers.md").read_text()
    site.cluster.cli(*shlex.split(re.search("`symbolon (key policy KEY .*)`", guide)[1].replace("KEY", ca.key)))
    ca.write("root/generate/existing", common_name="Root", ttl="87600h")


def test_a_string_type_that_the_rule_refuses_is_not_copied(site, name):
    ca = new_root(site.admin, name)
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "Köln", x509.name._ASN1Type.BMPString)])
    csr = x509.CertificateSigningRequestBuilder(subject).sign(ed25519.Ed25519PrivateKey.generate(), None)
    assert "encoded in two ways" in ca.warnings("root/sign-intermediate", csr=csr.public_bytes(PEM).decode())


@pytest.mark.parametrize(("kind", "syntax"), [("ec", "der"), ("ec", "pkcs8"), ("ed25519", "der"), ("rsa", "der")])
def test_only_its_own_key_revokes_a_certificate(site, name, kind, syntax):
    ca = new_root(site.admin, name)
    ca.write("roles/web", **WEB | {"key_type": kind})
    own, other = (ca.write("issue/web", common_name=WWW, private_key_format=syntax) for _ in range(2))
    for target in ({"serial_number": own["serial_number"]}, {"certificate": own["certificate"]}):
        ca.refuses(400, "does not match", "revoke-with-key", **target, private_key=other["private_key"])
        ca.refuses(400, "one private key", "revoke-with-key", **target, private_key=own["certificate"])
        ca.refuses(400, "missing private_key", "revoke-with-key", **target)
    ca.refuses(400, "no stored certificate", "revoke-with-key", serial_number="01:02", private_key=own["private_key"])
    assert serials(ca) == set()
    for issued, field in ((own, "serial_number"), (other, "certificate")):
        ca.write("revoke-with-key", **{field: issued[field]}, private_key=issued["private_key"])
    assert serials(ca) == {parse(one["certificate"]).serial_number for one in (own, other)}


@pytest.mark.parametrize("label", ["PKCS7", "CERTIFICATE"])
def test_a_chain_in_pkcs7_is_refused_with_its_conversion(site, name, label, tmp_path):
    root, ca = OutsideRoot(), mount_below(site, name)
    chain = [parse(root.certify(ca.csr)), parse(root.pem)]
    bundle = pkcs7.serialize_certificates(chain, PEM).decode().replace("PKCS7", label)
    ca.refuses(400, "openssl pkcs7 -print_certs", "intermediate/set-signed", certificate=bundle)
    converted = run("openssl", "pkcs7", "-print_certs", input=bundle).stdout
    ca.write("intermediate/set-signed", certificate=converted)
    assert list(map(parse, issued_by(ca)["ca_chain"])) == chain

    key = ca.ok("GET", "issuer/default").json()["data"]["key_id"]
    for content in (bundle.encode(), pkcs7.serialize_certificates(chain, serialization.Encoding.DER)):
        (tmp_path / "chain").write_bytes(content)
        assert "openssl pkcs7" in refusal_of(site, "x509", "crl", key, "--first", "--issuer", tmp_path / "chain")


def test_a_write_warns_of_what_will_not_work(site, name):
    ca = mount_below(site, name)
    root = OutsideRoot(x509.BasicConstraints(True, 0))
    bundle = root.certify(ca.csr, key_usage("key_cert_sign")) + root.pem
    warnings = ca.warnings("intermediate/set-signed", certificate=bundle)
    assert "lacks cRLSign" in warnings and "path length of `CN=Outside Root`" in warnings
    ca.refuses(400, "cRLSign", "crl/pem", "GET")
    assert issue(ca)
    for path, body, words in (
        ("roles/r", {"allowed_domains": "example.org"}, "allows no name"),
        ("roles/r", {"key_usage": "KeyAgreement"}, "none of these key usages"),
        ("config/urls", {"issuing_certificates": "{{cluster_path}}/ca", "enable_templating": True}, "config/cluster"),
        ("config/cluster", {"aia_path": "http://ca.test"}, "config/cluster"),
        ("issuer/default", {"issuing_certificates": "{{cluster_path}}", "enable_aia_url_templating": True}, "nothing"),
    ):
        assert words in ca.warnings(path, **body), path
    assert not ca.warnings("config/cluster", path="http://ca.test")

    rule = ["--payload=x509", "--subject=CN=*", "--dns=*", "--max-validity=1d", "--allow-csr"]
    site.cluster.cli("key", "create", f"{name}-bound/ca", *rule)
    bound = site.admin.enable("pki", f"{name}-bound")
    csr = bound.write("intermediate/generate/existing", key_ref=f"{name}-bound/ca", common_name="Bound")["csr"]
    assert "--allow-crl" in bound.warnings("intermediate/set-signed", certificate=OutsideRoot().certify(csr))
    assert "O=Example" in bound.warnings("roles/web", **WEB, organization="Example")


def test_no_name_that_verifiers_cannot_read_is_certified(site, name):
    ca = new_root(site.admin, name)
    for path, body, words in (
        ("root/sign-intermediate", {"csr": request("a\0b"), "use_csr_values": True}, "control characters"),
        ("root/sign-intermediate", {"csr": request("a\0b")}, "control characters"),
        ("sign-verbatim", {"csr": request(WWW, x509.RFC822Name("a\0b@example.org"))}, "malformed"),
        ("root/sign-intermediate", {"csr": request(), "permitted_dns_domains": ". example.org"}, "not valid"),
        ("root/sign-intermediate", {"csr": request(), "excluded_email_addresses": "a@.example.org"}, "not valid"),
        ("intermediate/generate/existing", {"common_name": "A", "organization": "a\nb"}, "control characters"),
    ):
        ca.refuses(400, words, path, **body)
    subjects = {"emailAddress=jö@example.org": "ASCII", "serialNumber=a_1": "PrintableString", r"CN=\ff": "valid text"}
    for command, (subject, words) in itertools.product(("root", "csr"), subjects.items()):
        assert words in refusal_of(site, "x509", command, ca.key, "--subject", subject)


def test_transit_exports_a_public_key_in_openbaos_formats(site, name):
    transit = site.admin.at("transit")
    transit.write(f"keys/{name}", type="ed25519")
    default, raw, der, pem = (
        transit.ok("GET", f"export/public-key/{name}/1?format={form}").json()["data"]["keys"]["1"]
        for form in ("", "raw", "der", "pem")
    )
    key = ed25519.Ed25519PublicKey.from_public_bytes(b64decode(raw))
    assert default == raw
    assert key == serialization.load_der_public_key(b64decode(der)) == serialization.load_pem_public_key(pem.encode())
    transit.refuses(400, "`format` must be der or pem", f"export/public-key/{name}?format=jwk", "GET")
