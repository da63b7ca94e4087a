"""The PKI engine: its guide, a comparison with Vault, real clients, rights, and what happens to its key."""

import ipaddress
import json
import re
from base64 import b64decode
from datetime import UTC, datetime, timedelta
from functools import partial

import hvac
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from engine_support import BROKER, Api, Issuer, assert_same, guide_blocks, open_site, refusal, shell
from harness import BIN, Agent, Cluster, Process, run, wait_for
from pki_support import WEB, crl_of, issue, minutes_left, names_of, new_root, number_of, serials
from vault_support import DevVault, b64
from x509_support import WWW, OutsideRoot, extensions_of, key_usage, parse, request


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with open_site(tmp_path_factory) as site:
        yield site


@pytest.fixture(scope="module")
def ca(site):
    """For tests that leave its issuer and the role `web` as they are. Transit can name its key."""
    rule = ["--payload=x509", "--subject=CN=*", "--dns=*", "--authority", "--allow-crl", "--max-validity=2y"]
    site.cluster.cli("key", "create", "kshared-ca", *rule)
    return new_root(site.admin, "kshared", key_ref="kshared-ca")


@pytest.fixture
def own_ca(site, name):
    return new_root(site.admin, name)


@pytest.fixture
def ecdsa_site(tmp_path_factory):
    with open_site(tmp_path_factory) as site:
        yield site


@pytest.mark.long
def test_the_guide_with_keys_of_p256(ecdsa_site, tool, verify, tmp_path, monkeypatch):
    site = ecdsa_site
    monkeypatch.chdir(tmp_path)
    site.set_custodians(tmp_path)
    *blocks, revoking = guide_blocks("pki.md")
    assert "www.crt: OK" in shell("".join(blocks), site.shell_env(tool)).stdout
    revoked = shell(revoking, site.shell_env(tool), check=False)
    assert "certificate revoked" in revoked.stderr

    root, issued = (tmp_path / "root.crt").read_text(), json.loads((tmp_path / "www.json").read_text())["data"]
    assert parse(root).public_key().curve.name == "secp256r1"
    assert verify(root, issued["certificate"], crl=(tmp_path / "pki.crl").read_text()) == "OK"
    default = site.admin.ok("GET", "/pki/config/issuers").json()["data"]["default"]
    [point] = parse(issued["certificate"]).extensions.get_extension_for_class(x509.CRLDistributionPoints).value
    assert point.full_name[0].value == f"{site.agent.vault}/v1/pki/issuer/{default}/crl/der"

    tls = site.admin.at("tls")
    tls.write("roles/web", allow_any_name=True, key_type="ec")
    below = tls.write("issue/web", common_name=WWW)
    assert verify(root, below["certificate"], below["ca_chain"], tls.ok("GET", "crl/pem").text) == "OK"
    tls.refuses(400, "do not permit", "issue/web", common_name="www.example.com")
    tls.refuses(403, "signs only", "issue/web", common_name="example.org")
    assert [key["included"] for key in site.cluster.json("backup", "status")["keys"]] == [True, True]


# The comparison with Vault

SUBDOMAINS = {"allow_subdomains": True}
ROLES = {
    "plain": {},
    "bare": {"allow_bare_domains": True},
    "below": SUBDOMAINS,
    "no-wildcards": SUBDOMAINS | {"allow_wildcard_certificates": False},
    "no-localhost": SUBDOMAINS | {"allow_localhost": False},
    "no-hostnames": SUBDOMAINS | {"enforce_hostnames": False},
    "no-emails": SUBDOMAINS | {"cn_validations": "hostname"},
    "globs": {"allow_glob_domains": True},
    "any": {"allow_any_name": True},
    "anything": {"allow_any_name": True, "enforce_hostnames": False},
}
NAMES = (
    "example.org", WWW, "a.b.example.org", "WWW.Example.ORG", "*.example.org", "*.b.example.org", "w*.example.org",
    "a.*.example.org", "badexample.org", "example.org.test", "www.example.org.", ".example.org", "a..example.org",
    "-a.example.org", "a_b.example.org", "a b.example.org", "xn--bcher-kva.example.org", "bücher.example.org",
    "localhost", "a.localhost", "*.localhost", "localdomain", "a-db.test", "a.b-db.test", "*-db.test", "db.test",
    "ann@example.org", "ann@www.example.org", "10.0.0.1", "*",
)  # fmt: skip
URI = "spiffe://example.org/web"
ADDRESS = x509.IPAddress(ipaddress.ip_address("10.0.0.1"))
AS_CA = x509.BasicConstraints(True, None)
# Settings of a role beside WEB, its call, and the call's parameters beside a common name.
CALLS = {
    "defaults": ({}, "issue", {}),
    "names": ({}, "issue", {"alt_names": f"a.example.org, {WWW}", "ip_sans": "10.0.0.1,::1"}),
    "foreign name": ({}, "issue", {"alt_names": "example.com"}),
    "excluded common name": ({}, "issue", {"alt_names": "a.example.org", "exclude_cn_from_sans": True}),
    "no common name": ({}, "issue", {"common_name": "", "alt_names": WWW}),
    "optional common name": ({"require_cn": False}, "issue", {"common_name": "", "alt_names": WWW}),
    "free common name": ({"cn_validations": "disabled"}, "issue", {"common_name": "Ann Lee"}),
    "default validations": ({"cn_validations": []}, "issue", {}),
    "without the root": ({}, "issue", {"remove_roots_from_chain": True}),
    "no addresses": ({"allow_ip_sans": False}, "issue", {"ip_sans": "10.0.0.1"}),
    "bad address": ({}, "issue", {"ip_sans": "10.0.0"}),
    "no URIs": ({}, "issue", {"uri_sans": URI}),
    "URI": ({"allowed_uri_sans": "spiffe://example.org/*"}, "issue", {"uri_sans": URI}),
    "foreign URI": ({"allowed_uri_sans": "spiffe://example.com/*"}, "issue", {"uri_sans": URI}),
    "email": ({}, "issue", {"alt_names": f"ann@{WWW}"}),
    "ttl": ({}, "issue", {"ttl": "2d"}),
    "ttl in seconds": ({}, "issue", {"ttl": 600}),
    "ttl above the role's": ({"max_ttl": "2h"}, "issue", {"ttl": "3h"}),
    "ttl of the mount": ({"ttl": 0}, "issue", {}),
    "ttl beyond the CA": ({"max_ttl": 0}, "issue", {"ttl": "9000h"}),
    "attributes": ({"organization": "Example", "ou": "Shop", "country": "DE", "locality": "Köln"}, "issue", {}),
    "client": ({"server_flag": False, "key_usage": "DigitalSignature"}, "issue", {}),
    "usages": ({"code_signing_flag": True, "ext_key_usage": "TimeStamping", "key_usage": []}, "issue", {}),
    "P-384": ({"key_bits": 384}, "issue", {}),
    "Ed25519": ({"key_type": "ed25519"}, "issue", {}),
    "any key": ({"key_type": "any"}, "issue", {}),
    "PKCS#8": ({}, "issue", {"private_key_format": "pkcs8"}),
    "DER": ({}, "issue", {"format": "der"}),
    "bundle": ({}, "issue", {"format": "pem_bundle"}),
    "bad format": ({}, "issue", {"format": "text"}),
    "request": ({}, "sign", {"csr": request("a.example.org", x509.DNSName("b.example.org"), ADDRESS)}),
    "request and names": ({}, "sign", {"csr": request(), "alt_names": "a.example.org", "ip_sans": "10.0.0.2"}),
    "request without a name": ({}, "sign", {"csr": request(None)}),
    "request for a foreign name": ({}, "sign", {"csr": request(WWW, x509.DNSName("example.com"))}),
    "request for a CA": ({}, "sign", {"csr": request(extensions=[AS_CA])}),
    "request with another key": ({"key_type": "rsa"}, "sign", {"csr": request()}),
    "request with a short key": ({"key_bits": 384}, "sign", {"csr": request()}),
    "ignored request": (
        {"use_csr_common_name": False, "use_csr_sans": False},
        "sign",
        {"csr": request("example.com", x509.DNSName("example.com")), "alt_names": "a.example.org"},
    ),
    "no request": ({}, "sign", {}),
    "verbatim": ({}, "sign-verbatim", {"csr": request("example.com", x509.DNSName("a.example.com"), ADDRESS)}),
    "verbatim usages": (
        {},
        "sign-verbatim",
        {"csr": request(extensions=[x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.CLIENT_AUTH])])},
    ),
}
DIFFERENCES = {
    # No email address is an alternative name.
    r".*: ann@.*": [],
    "email": 400,
    # A DNS name is ASCII, has no final dot, and has a wildcard only as a whole label.
    r".*: (w\*.*|\*-db.test|\*|.*\.)": 400,
    r"(?!anything|no-hostnames).*: bücher.*": 400,
    r"(anything|no-hostnames): bücher.*": [],
    r"(anything|no-hostnames): a_b.*": ["a_b.example.org"],
    r"(any|anything): 10.0.0.1": [],
    r"(plain|bare|globs): \*.localhost": 400,
    r".*: WWW.Example.ORG": ["WWW.Example.ORG"],
    # A certificate always has a key usage.
    "usages: KeyUsage": (True, x509.KeyUsage(True, *[False] * 8)),
    # It has none that its key cannot have.
    r"(?!usages|Ed25519).*: KeyUsage": (True, key_usage("digital_signature", "key_agreement")),
    "Ed25519: KeyUsage": (True, key_usage("digital_signature")),
    "intermediate: fields: authority_key_id": True,
    # It may be of a certificate that was not stored.
    "revoke an unknown serial": (200, None, "revoked", None),
}


def described(text):
    """What two issuers must agree on."""
    one = parse(text) if "-----" in text else x509.load_der_x509_certificate(b64decode(text))
    own = (x509.SubjectKeyIdentifier, x509.AuthorityKeyIdentifier, x509.SubjectAlternativeName)
    return {
        "blocks": re.findall("BEGIN ([A-Z ]+)", text),
        "subject": one.subject.rfc4514_string(),
        "issuer": one.issuer.rfc4514_string(),
        "names": names_of(one),
        "minutes": (one.not_valid_after_utc - one.not_valid_before_utc + timedelta(seconds=10)) // timedelta(minutes=1),
        "key": (type(one.public_key()).__name__, getattr(one.public_key(), "key_size", None)),
    } | {
        type(extension.value).__name__: (
            extension.critical,
            None if isinstance(extension.value, own) else extension.value,
        )
        for extension in one.extensions
        # Vault leaves it out of a leaf.
        if extension.value != x509.BasicConstraints(False, None)
    }


def outcome(reply):
    if not reply.ok:
        return reply.status_code
    data = reply.json()["data"]
    return {
        "fields": dict.fromkeys(data, True),
        "issuers": [described(one)["subject"] for one in [data["issuing_ca"], *data.get("ca_chain", [])]],
        "private key": (data.get("private_key_type"), re.findall("BEGIN ([A-Z ]+)", data.get("private_key", ""))),
    } | described(data["certificate"])


def script(api):
    seen, root, ca = {}, api.enable("pki", "kroot"), api.enable("pki", "kissuing")

    def note(step, reply):
        seen[step] = outcome(reply)
        return reply.json().get("data") or pytest.fail(f"{step}: {reply.text}")

    of_a_ca = {"exclude_cn_from_sans": True}
    ed25519 = of_a_ca | {"key_type": "ed25519"}
    made = note("root", root.call("POST", "root/generate/internal", common_name="Root", ttl="87000h", **ed25519))
    csr = ca.write("intermediate/generate/internal", common_name="Issuing", **ed25519)["csr"]
    asked = of_a_ca | {"csr": csr, "common_name": "Issuing", "ttl": "8760h", "max_path_length": 0}
    signed = note("intermediate", root.call("POST", "root/sign-intermediate", **asked))
    ca.write("intermediate/set-signed", certificate=f"{signed['certificate']}\n{made['certificate']}")

    for role, settings in ROLES.items():
        ca.write(f"roles/{role}", allowed_domains="example.org,*-db.test", key_type="ec", **settings)
        for name in NAMES:
            reply = ca.call("POST", f"issue/{role}", common_name=name)
            seen[f"{role}: {name}"] = (
                names_of(parse(reply.json()["data"]["certificate"])) if reply.ok else reply.status_code
            )
    ca.write("config/urls", issuing_certificates="http://ca.test/ca", crl_distribution_points="http://ca.test/crl")
    for step, (settings, call, parameters) in CALLS.items():
        ca.write("roles/web", **WEB | settings)
        seen[step] = outcome(ca.call("POST", f"{call}/web", **{"common_name": WWW} | parameters))

    role = ca.ok("PATCH", "roles/web", ttl="2h").json()["data"]
    seen |= {f"role: {field}": role[field] for field in [*WEB, "key_bits", "key_usage", "not_before_duration"]}
    first, second = (ca.write("issue/web", common_name=WWW) for _ in range(2))
    for step, (method, path, body) in {
        "roles": ("LIST", "roles", {}),
        "unknown role": ("POST", "issue/none", {"common_name": WWW}),
        "read an unknown role": ("GET", "roles/none", {}),
        "delete a role": ("DELETE", "roles/any", {}),
        "delete it again": ("DELETE", "roles/any", {}),
        "ttl above max_ttl": ("POST", "roles/bad", {"ttl": "2h", "max_ttl": "1h"}),
        "bad key type": ("POST", "roles/bad", {"key_type": "dsa"}),
        "short keys": ("POST", "roles/bad", {"key_bits": 1024}),
        "no revocations": ("LIST", "certs/revoked", {}),
        "revoke nothing": ("POST", "revoke", {"serial_number": ""}),
        "revoke by serial": ("POST", "revoke", {"serial_number": first["serial_number"]}),
        "revoke again": ("POST", "revoke", {"serial_number": first["serial_number"].replace(":", "-")}),
        "revoke a certificate": ("POST", "revoke", {"certificate": second["certificate"]}),
        "revoke a foreign one": ("POST", "revoke", {"certificate": made["certificate"]}),
        "revoke an unknown serial": ("POST", "/kroot/revoke", {"serial_number": "01:02"}),
        "rotate the list": ("GET", "crl/rotate", {}),
        "stored certificate": ("GET", f"cert/{first['serial_number']}", {}),
    }.items():
        reply = ca.call(method, path, **body)
        data = reply.json()["data"] if reply.status_code == 200 else {}
        seen[step] = reply.status_code, data.get("keys"), data.get("state"), data.get("success")
    assert sorted(ca.ok("LIST", "certs/revoked").json()["data"]["keys"]) == sorted(
        one["serial_number"] for one in (first, second)
    )

    public = Api(api.url, mount=ca.mount)
    assert serials(public) == {parse(one["certificate"]).serial_number for one in (first, second)}
    assert crl_of(public).is_signature_valid(parse(signed["certificate"]).public_key())
    paths = ["ca", "ca/pem", "ca_chain", "cert/ca", "cert/ca_chain", "cert/crl", "crl", "crl/pem", "roles/web"]
    for path in paths + [f"issuer/default/{end}" for end in ("json", "pem", "der", "crl", "crl/pem", "crl/der")]:
        reply = public.call("GET", path)
        text = reply.text
        if reply.ok and "json" in reply.headers["content-type"]:
            text = reply.json()["data"].get("certificate") or reply.json()["data"]["crl"]
        seen[f"public {path}"] = reply.status_code, reply.headers["content-type"], re.findall("BEGIN ([\\w ]+)", text)
    return seen


@pytest.mark.long
def test_one_script_gets_the_same_from_vault(site, tool, tmp_path):
    with DevVault(tool("vault"), tmp_path) as vault:
        of_vault = script(Api(vault.url, vault.token))
    assert_same(of_vault, script(site.admin), DIFFERENCES)


# Clients


def test_the_calls_of_cert_manager(site, ca, name, verify):
    issuing = site.admin.enable("pki", name)
    csr = issuing.write("intermediate/generate/internal", common_name="Issuing", key_type="ed25519")["csr"]
    signed = ca.write("root/sign-intermediate", csr=csr, ttl="4380h")["certificate"]
    issuing.write("intermediate/set-signed", certificate=f"{signed}\n{ca.root}")
    issuing.write("roles/web", **WEB | {"key_type": "any", "require_cn": False, "allowed_uri_sans": "spiffe://*"})

    health = site.public.ok("GET", "/sys/health").json()
    assert (health["initialized"], health["sealed"]) == (True, False)
    with Issuer() as kubernetes:
        audience = "vault://shop/symbolon"
        method = ["--method=kubernetes", f"--issuer={kubernetes.url}", f"--audience={audience}"]
        rights = ["--service-account=shop/issuer", f"--grant=signer={name}/roles/web"]
        site.cluster.cli("login-role", "add", name, "--broker", BROKER, *method, *rights)
        token = kubernetes.token(sub="system:serviceaccount:shop:issuer", aud=[audience])
        login = site.public.ok("POST", "/auth/kubernetes/login", role=name, jwt=token).json()
    manager, key = Api(site.agent.vault, login["auth"]["client_token"], name), rsa.generate_private_key(65537, 2048)

    more = {"ip_sans": "10.0.0.1", "uri_sans": URI}
    for common_name, others, given in ((WWW, [ADDRESS, x509.UniformResourceIdentifier(URI)], more), ("", [], {})):
        csr = request(common_name, x509.DNSName("a.example.org"), *others, key=key)
        fixed = {"alt_names": "a.example.org", "ttl": "2160h0m0s", "exclude_cn_from_sans": "true"}
        body = {"common_name": common_name, "csr": csr, "ip_sans": "", "uri_sans": ""} | fixed | given
        reply = manager.ok("POST", "sign/web", **body).json()
        data, leaf = reply["data"], parse(reply["data"]["certificate"])
        assert not reply["warnings"]
        assert (data["issuing_ca"], data["ca_chain"]) == (signed, [signed, ca.root])
        assert (names_of(leaf), minutes_left(leaf)) == (sorted(["a.example.org", *given.values()]), 2160 * 60)
        assert leaf.public_key() == key.public_key()
        assert verify(ca.root, data["certificate"], data["ca_chain"]) == "OK"
        # Vault's library, which reads the reply, links a chain by these.
        above = parse(signed).extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest
        assert leaf.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier == above


def test_hvac(site, name, verify):
    client, at = hvac.Client(site.agent.vault, site.admin.token), {"mount_point": name}
    client.sys.enable_secrets_engine("pki", name)
    pki = client.secrets.pki
    root = pki.generate_root("internal", "Root", {"key_type": "ed25519"}, **at)["data"]["certificate"]
    assert parse(pki.read_ca_certificate(**at)) == parse(pki.read_ca_certificate_chain(**at)) == parse(root)
    pki.set_urls({"crl_distribution_points": ["http://ca.test/crl"]}, **at)
    assert pki.read_urls(**at)["data"]["crl_distribution_points"] == ["http://ca.test/crl"]
    pki.create_or_update_role("web", WEB, **at)
    assert pki.list_roles(**at)["data"]["keys"] == ["web"]
    assert pki.read_role("web", **at)["data"]["allowed_domains"] == ["example.org"]
    issued = pki.generate_certificate("web", WWW, **at)["data"]
    signed = pki.sign_certificate("web", request(), WWW, **at)["data"]
    verbatim = pki.sign_verbatim(request("example.com"), extra_params={"ttl": "1h"}, **at)["data"]
    assert parse(verbatim["certificate"]).subject.rfc4514_string() == "CN=example.com"
    pki.revoke_certificate(issued["serial_number"], **at)
    assert pki.rotate_crl(**at)["data"]["success"]
    results = [verify(root, one["certificate"], crl=pki.read_crl(**at)) for one in (issued, signed)]
    assert results == ["certificate revoked", "OK"]
    pki.set_crl_configuration(expiry="48h", **at)
    assert pki.read_crl_configuration(**at)["data"]["expiry"] == "48h"
    pki.delete_role("web", **at)
    pki.delete_root(**at)


def test_vault_agent_renders_certificates(site, ca, name, tool, verify, tmp_path):
    site.log_in(name, f"signer={ca.mount}/roles/web")
    (tmp_path / "role-id").write_text(name)
    files = {
        "role_id_file_path": tmp_path / "role-id",
        "secret_id_file_path": site.cluster.directory / f"{name}.secret-id",
    }
    call = f'"{ca.mount}/issue/web" "common_name={WWW}"'
    templates = {
        "by-pki-cert": "{{ with pkiCert " + call + " }}{{ .Cert }}{{ .CA }}{{ .Key }}{{ end }}",
        "by-secret": "{{ with secret " + call + " }}{{ .Data.certificate }}\n{{ .Data.private_key }}{{ end }}",
    }
    config = {
        "vault": {"address": site.agent.vault},
        "auto_auth": {"method": [{"type": "approle", "config": files}]},
        "template": [{"contents": text, "destination": tmp_path / file} for file, text in templates.items()],
    }
    (tmp_path / "agent.json").write_text(json.dumps(config, default=str))
    command = [tool("vault"), "agent", f"-config={tmp_path}/agent.json"]
    with Process(command, tmp_path / "log", {"DBUS_SESSION_BUS_ADDRESS": "disabled:"}) as running:
        running.wait_for("the certificates", lambda: all((tmp_path / file).exists() for file in templates))
    for text in ((tmp_path / file).read_text() for file in templates):
        assert verify(ca.root, text) == "OK"
        assert serialization.load_pem_private_key(text.encode(), None).public_key() == parse(text).public_key()


@pytest.mark.parametrize(("kind", "bits"), [("ec", 256), ("ec", 384), ("ec", 521), ("ed25519", 0), ("rsa", 2048)])
def test_openssl_reads_each_private_key(ca, kind, bits, tmp_path):
    ca.write("roles/keys", **WEB | {"key_type": kind, "key_bits": bits})
    for form, syntax in (("pem", "der"), ("der", "pkcs8")):
        data = ca.write("issue/keys", common_name=WWW, format=form, private_key_format=syntax)
        for field in ("private_key", "certificate"):
            (tmp_path / field).write_bytes(b64decode(data[field]) if form == "der" else data[field].encode())
        public = run("openssl", "pkey", "-inform", form, "-in", tmp_path / "private_key", "-pubout").stdout
        assert (
            public
            == run("openssl", "x509", "-inform", form, "-in", tmp_path / "certificate", "-pubkey", "-noout").stdout
        )
        assert data["private_key_type"] == kind


def test_an_rsa_ca_signs_with_the_hash_that_is_asked_for(site, name, verify, tmp_path):
    run("openssl", "genrsa", "-out", tmp_path / "key", "2048")
    site.cluster.cli("cluster", "settings", "--enable", "key-import")
    rule = ["--payload=x509", "--subject=CN=*", "--dns=*", "--authority", "--max-validity=2y"]
    site.cluster.cli("key", "import", f"{name}/ca", tmp_path / "key", *rule)
    ca = site.admin.enable("pki", name)
    of_root = {"key_ref": f"{name}/ca", "common_name": "Root"}
    for other in ({"key_type": "ec"}, {"key_type": "rsa", "key_bits": 4096}):
        ca.refuses(400, "does not match", "root/generate/existing", **of_root, **other)
    root = ca.write("root/generate/existing", **of_root, ttl="8760h", signature_bits=512)["certificate"]
    csr = ca.write("intermediate/generate/existing", **of_root, signature_bits=384)["csr"]
    asked = x509.load_pem_x509_csr(csr.encode())
    assert (asked.is_signature_valid, asked.signature_hash_algorithm.name) == (True, "sha384")
    assert ca.write("roles/web", **WEB, signature_bits=384)["signature_bits"] == 384
    others = [
        ca.write(path, csr=request(), **more)["certificate"]
        for path, more in (
            ("sign/web", {}),
            ("sign-verbatim", {}),
            ("sign-verbatim/web", {"signature_bits": 512}),
            ("root/sign-intermediate", {"signature_bits": 384}),
        )
    ]
    assert verify(root, issue(ca)) == "OK"
    for text, bits in zip([root, issue(ca), *others], [512, 384, 384, 256, 512, 384], strict=True):
        parse(text).verify_directly_issued_by(parse(root))
        assert parse(text).signature_hash_algorithm.name == f"sha{bits}"


def test_an_imported_rsa_ca(site, name, verify, tmp_path):
    key, root = tmp_path / "ca.key", tmp_path / "ca.crt"
    flags = ["-subj", "/CN=Old Root", "-addext", "keyUsage=critical,keyCertSign,cRLSign", "-keyout", key, "-out", root]
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *flags)
    site.cluster.cli("cluster", "settings", "--enable", "key-import")
    site.cluster.cli("key", "import", f"{name}-rsa", key)
    ca = site.admin.enable("pki", name)
    ca.refuses(400, "key_ref", "config/ca", pem_bundle=root.read_text() + key.read_text())
    ca.write("config/ca", key_ref=f"{name}-rsa", pem_bundle=root.read_text())
    ca.write("roles/web", **WEB)
    kept, revoked = issue(ca), issue(ca)
    ca.write("revoke", certificate=revoked)
    crl = ca.ok("GET", "crl/pem").text
    assert [verify(root.read_text(), one, crl=crl) for one in (kept, revoked)] == ["OK", "certificate revoked"]
    ca.refuses(400, "payload rule", "sign-verbatim", csr=request())
    assert "other software" in ca.warnings("revoke", serial_number="01" + "ab" * 15)

    # Serial numbers that RFC 5280 forbids, and older CAs have issued.
    for serial in (f"0x{'f1' * 20}", "-4660"):
        flags = ["-subj", f"/CN={WWW}", "-key", key, "-CA", root, "-CAkey", key, "-set_serial", serial]
        old = run("openssl", "req", "-x509", "-addext", "basicConstraints=CA:false", *flags).stdout
        ca.write("revoke", certificate=old)
        assert verify(root.read_text(), old, crl=ca.ok("GET", "crl/pem").text) == "certificate revoked"


# Limits of CAs

TEAM = x509.NameConstraints([x509.DNSName("team.example.org")], None)
SERVERS = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH])
UNKNOWN = x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3"), b"\x05\x00")


def test_an_intermediate_keeps_the_limits_of_its_request(ca, verify, tmp_path):
    key = rsa.generate_private_key(65537, 2048)
    limits = [TEAM, SERVERS, x509.BasicConstraints(True, 0), x509.InhibitAnyPolicy(0), key_usage("key_cert_sign")]
    csr = request("Team", key=key, extensions=limits, critical=True)
    signed = ca.ok("POST", "root/sign-intermediate", csr=csr, use_csr_values=True, max_path_length=3).json()
    team = signed["data"]["certificate"]
    assert ["lacks cRLSign" in warning for warning in signed["warnings"]] == [True]
    assert [extensions_of(parse(team))[type(limit)] for limit in limits] == limits

    (tmp_path / "team.crt").write_text(team)
    forms = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    (tmp_path / "team.key").write_bytes(key.private_bytes(*forms))
    for host, verdict in (("a.team.example.org", "OK"), ("other.test", "permitted subtree violation")):
        flags = ["-CA", tmp_path / "team.crt", "-CAkey", tmp_path / "team.key", "-key", tmp_path / "team.key"]
        flags += ["-subj", "/CN=leaf", "-addext", "basicConstraints=CA:false", "-addext", f"subjectAltName=DNS:{host}"]
        assert verify(ca.root, run("openssl", "req", "-x509", *flags).stdout, [team]) == verdict

    assert "use_csr_values=true" in ca.warnings("root/sign-intermediate", csr=csr)
    for path in ("root/sign-intermediate", "sign-verbatim"):
        assert "not copied: [1.2.3]" in ca.warnings(path, csr=request(extensions=[UNKNOWN]), use_csr_values=True)
        critical = request(extensions=[UNKNOWN], critical=True)
        ca.refuses(400, "critical extension 1.2.3", path, csr=critical, use_csr_values=True)


def test_sign_verbatim_refuses_the_request_of_a_ca(ca):
    responder = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.OCSP_SIGNING])
    for extension in (AS_CA, key_usage("key_cert_sign"), key_usage("crl_sign"), responder, TEAM):
        ca.refuses(400, "root/sign-intermediate", "sign-verbatim", csr=request(extensions=[extension]))
    leafs = request("Team", extensions=[key_usage("digital_signature")], critical=True)
    assert "lacks keyCertSign" in ca.warnings("root/sign-intermediate", csr=leafs, use_csr_values=True)
    stapling = x509.TLSFeature([x509.TLSFeatureType.status_request])
    leaf = ca.write("sign-verbatim", csr=request(extensions=[stapling]))["certificate"]
    assert extensions_of(parse(leaf))[x509.TLSFeature] == stapling


def test_the_constraints_of_the_root_that_signed_bound_every_kind_of_name(site, name, verify):
    hosts = [x509.DNSName("example.org"), x509.UniformResourceIdentifier("example.org")]
    root = OutsideRoot(x509.NameConstraints(hosts, [x509.DNSName("hr.example.org")]))
    ca = site.admin.enable("pki", name)
    root.install(ca, others=OutsideRoot().pem)
    ca.write("roles/web", allow_any_name=True, enforce_hostnames=False, allowed_uri_sans="*", key_type="ec")
    bare = {"exclude_cn_from_sans": True}
    beside_a_host = bare | {"common_name": "a.test", "alt_names": WWW}
    for body in ({"uri_sans": URI}, bare, {"common_name": "Ann Lee"}, beside_a_host):
        issued = ca.write("issue/web", **{"common_name": WWW} | body)
        assert parse(issued["ca_chain"][-1]) == parse(root.pem)
        assert verify(root.pem, issued["certificate"], issued["ca_chain"]) == "OK"
    for body, words in (
        ({"uri_sans": "spiffe://other.test/web"}, "URI:spiffe://other.test/web"),
        ({"uri_sans": "urn:a:b"}, "URI:urn:a:b"),
        (bare | {"common_name": "other.test"}, "DNS:other.test"),
        ({"common_name": "10.0.0.1"}, "DNS:10.0.0.1"),
        ({"alt_names": "*.example.org"}, r"DNS:\*.example.org"),
    ):
        ca.refuses(400, f"do not permit {words}", "issue/web", **{"common_name": WWW} | body)


def test_a_parameter_that_is_not_used_draws_a_warning(ca, site, name):
    csr = request(WWW, x509.DNSName("a.example.org"), extensions=[SERVERS])
    other_names = {"common_name": "b.example.org", "alt_names": "b.example.org", "ip_sans": "10.0.0.1", "uri_sans": URI}
    for path, body, unused in (
        ("sign/web", {"common_name": WWW, "alt_names": f"{WWW},a.example.org"}, {}),
        ("sign/web", {}, other_names),
        ("sign-verbatim", {"key_usage": "KeyAgreement"}, other_names | {"ext_key_usage": "ClientAuth"}),
        ("root/sign-intermediate", {"use_csr_values": True}, {"common_name": "Other", "ou": "Shop"}),
    ):
        warnings = ca.warnings(path, csr=csr, **body, **unused)
        assert set(re.findall(r"the (\w+) field was provided but not used", warnings)) == set(unused)
    assert "[key_usage]" in ca.warnings("sign/web", csr=csr, key_usage="KeyAgreement")
    assert "`key_bits` were not used" in ca.warnings("issue/web", common_name=WWW, key_bits=384)
    assert "applies to RSA" in ca.warnings("sign-verbatim", csr=csr, signature_bits=384)

    own = new_root(site.admin, name)
    own.write("roles/any", allow_any_name=True, key_type="ec")
    assert "is an IP address" in own.warnings("issue/any", common_name="10.0.0.1")
    assert not own.warnings("issue/any", common_name="10.0.0.1", ip_sans="10.0.0.1")


# Revocation lists


def test_a_mistyped_serial_is_not_reported_as_revoked(own_ca):
    serial = own_ca.write("issue/web", common_name=WWW)["serial_number"]
    number = int(serial.replace(":", ""), 16)
    own_ca.refuses(400, "decimal", "revoke", serial_number=str(number))
    for damaged in (serial[:-3], serial[:-1], serial[:6] + serial[9:], f"{serial}:00"):
        own_ca.refuses(400, "digits missing or added", "revoke", serial_number=damaged)
    assert serials(own_ca) == set()
    assert "revokes nothing unless other software" in own_ca.warnings("revoke", serial_number="a7" * 16)
    assert not own_ca.warnings("revoke", serial_number=f"{number:X}")
    assert number in serials(own_ca)


def test_a_renewed_root_undoes_no_revocation(own_ca, verify):
    def renew(common_name="Root", **more):
        return own_ca.warnings("root/generate/existing", key_ref=own_ca.key, common_name=common_name, **more)

    own_ca.ok("PATCH", "roles/web", no_store=True)
    lasting = own_ca.write("issue/web", common_name=WWW)
    assert "no longer covers" not in renew(ttl=2, max_path_length=1)
    own_ca.write("revoke", serial_number=lasting["serial_number"])
    assert "has the path length 1, and the new one allows more" in renew()
    # When this has expired, so has the brief root.
    brief = own_ca.write("issue/web", common_name=WWW, ttl=2)["certificate"]
    number = parse(brief).serial_number
    own_ca.write("revoke", certificate=brief)
    own_ca.write("revoke", serial_number=f"{number:#x}")
    tidy = {"tidy_revoked_certs": True, "safety_buffer": 1}
    wait_for("the expiry", lambda: own_ca.write("tidy", **tidy) and number not in serials(own_ca), 0.3)
    assert verify(own_ca.root, lasting["certificate"], crl=own_ca.ok("GET", "crl/pem").text) == "certificate revoked"

    assert "name was `CN=Root`, so `crl` no longer covers" in renew("Other")
    for issuer, details in own_ca.ok("LIST", "issuers").json()["data"]["key_info"].items():
        if not details["is_default"]:
            own_ca.write("revoke", certificate=lasting["certificate"])
            own_ca.ok("DELETE", f"issuer/{issuer}")
    own_ca.refuses(400, "does not cover it", "revoke", certificate=lasting["certificate"])


def test_a_ca_that_may_sign_no_list_revokes_nothing(site, name):
    ca = site.admin.enable("pki", name)
    OutsideRoot().install(ca, key_usage("key_cert_sign"))
    ca.write("roles/web", **WEB)
    ca.refuses(400, "cRLSign", "revoke", certificate=issue(ca))


def test_the_list_renews_itself_and_reaches_other_agents(site, own_ca, name, start_agent):
    other = start_agent(site.cluster, site.cluster.identity(name, ("signer", f"{name}/*")))
    public = Api(other.vault, mount=name)
    assert serials(public) == set()
    revoked = issue(own_ca)
    own_ca.write("revoke", certificate=revoked)
    assert serials(own_ca) == {parse(revoked).serial_number}
    assert wait_for("the revocation", lambda: serials(public)) == serials(own_ca)

    own_ca.write("config/crl", expiry="2s")
    first = crl_of(own_ca)
    assert first.next_update_utc <= datetime.now(UTC) + timedelta(seconds=2)
    wait_for("another list", lambda: crl_of(own_ca) != first, 0.2)
    second = crl_of(own_ca)
    assert second.next_update_utc > first.next_update_utc
    assert [entry.serial_number for entry in second] == [parse(revoked).serial_number]
    assert number_of(first) < number_of(second)


def test_a_list_that_lacks_a_revocation_has_a_lower_number_on_any_agent(site, own_ca, name, start_agent):
    other = start_agent(site.cluster, site.cluster.identity(name, ("signer", f"{name}/*")))
    public, acknowledged, seen = Api(other.vault, mount=name), {}, set()
    # The other agent then signs every second, also from revocations that it read a while ago.
    own_ca.write("config/crl", expiry="2s")

    def has_listed(serial):
        crl = crl_of(public)
        seen.add((number_of(crl), frozenset(entry.serial_number for entry in crl)))
        return crl.get_revoked_certificate_by_serial_number(serial) is not None

    for serial in range(0x10, 0x14):
        own_ca.write("revoke", serial_number=f"{serial:x}")
        acknowledged[serial] = number_of(crl_of(own_ca))
        wait_for("the revocation", partial(has_listed, serial))
    lacking = [(number, serial) for number, listed in seen for serial in acknowledged.keys() - listed]
    assert lacking and all(number < acknowledged[serial] for number, serial in lacking)


def test_capabilities_follow_the_rights(site, ca, name):
    app = site.log_in(name, f"signer={ca.mount}/roles/web").at(ca.mount)
    paths = ("issue/web", "issuer/default/sign/web", "sign/other", "sign-verbatim", "revoke", "config/crl", "crl")
    assert app.capabilities(*paths) == ["update", "update", "deny", "deny", "deny", "deny", "read"]
    assert ca.capabilities(*paths) == [*["update"] * 5, "read update", "read"]


@pytest.mark.parametrize("visible", ["issuer", "revoked/00"])
def test_an_agent_that_cannot_see_all_revocations_signs_no_list(site, own_ca, name, start_agent, visible):
    own_ca.write("revoke", serial_number="01:05")
    rights = [("signer", pattern) for pattern in {own_ca.key, f"{name}/issuer", f"{name}/{visible}"}]
    public = Api(start_agent(site.cluster, site.cluster.identity(name, *rights)).vault, mount=name)
    assert parse(public.ok("GET", "ca/pem").text) == parse(own_ca.root)
    public.refuses(403, "agent's own identity", "crl", "GET")


def test_tidy_forgets_only_expired_certificates(own_ca):
    brief, lasting = own_ca.write("issue/web", common_name=WWW, ttl=1)["certificate"], issue(own_ca)
    for certificate in (brief, lasting):
        own_ca.write("revoke", certificate=certificate)
    tidy = {"tidy_revocation_list": True, "safety_buffer": 1}
    assert wait_for("the expiry", lambda: own_ca.write("tidy", **tidy)["revoked_cert_deleted_count"], 0.3) == 1
    assert serials(own_ca) == {parse(lasting).serial_number}


# Rights


def test_a_role_gives_nothing_else(site, ca, name):
    ca.write("roles/other", **WEB)
    app = site.log_in(name, f"signer={ca.mount}/roles/web").at(ca.mount)
    issued = app.write("issue/web", common_name=WWW)
    for method, path, body in (
        ("POST", "issue/other", {"common_name": WWW}),
        ("POST", "sign/other", {"csr": request()}),
        ("POST", "issue/none", {"common_name": WWW}),
        ("POST", "sign-verbatim", {"csr": request()}),
        ("POST", "sign-verbatim/web", {"csr": request()}),
        ("POST", "root/sign-intermediate", {"csr": request()}),
        ("POST", "roles/web", {"allow_any_name": True}),
        ("PATCH", "roles/web", {"allow_any_name": True}),
        ("DELETE", "roles/web", {}),
        ("POST", "revoke", {"serial_number": issued["serial_number"]}),
        ("POST", "revoke-with-key", {"serial_number": issued["serial_number"]}),
        ("POST", "revoke-with-key", {field: issued[field] for field in ("certificate", "private_key")}),
        ("POST", "tidy", {"tidy_revoked_certs": True}),
        ("GET", "crl/rotate", {}),
        ("POST", "config/urls", {"crl_distribution_points": "http://other.test/"}),
        ("POST", "config/crl", {"expiry": "1h"}),
        ("DELETE", "root", {}),
        ("POST", "root/rotate/internal", {"common_name": "Next", "key_type": "ed25519"}),
        ("POST", "config/issuers", {"default": "default"}),
        ("POST", "issuers/import/cert", {"pem_bundle": OutsideRoot().pem}),
        ("POST", "issuer/default/revoke", {}),
        ("PATCH", "issuer/default", {"usage": "read-only"}),
        ("DELETE", "issuer/default", {}),
        ("LIST", "certs", {}),
        ("LIST", "keys", {}),
    ):
        app.refuses(403, "denied", path, method, **body)
    app.refuses(403, "may not", f"/transit/sign/{ca.key}", input=b64(b"anything"))
    assert not ca.ok("GET", "roles/web").json()["data"]["allow_any_name"] and serials(ca) == set()
    site.public.at(ca.mount).refuses(403, "", "issue/web", common_name=WWW)


def test_a_role_bounds_each_kind_of_alternative_name(own_ca):
    own_ca.write("roles/names", **WEB, allow_ip_sans=False, allowed_uri_sans="spiffe://example.org/*")
    for name in (
        x509.DNSName("www.example.com"),
        x509.IPAddress(ipaddress.ip_address("10.0.0.1")),
        x509.UniformResourceIdentifier("spiffe://example.com/web"),
    ):
        own_ca.refuses(400, "not allowed by this role", "sign/names", csr=request(WWW, name))
    own_ca.refuses(400, "not allowed by this role", "issue/names", common_name=WWW, alt_names="www.example.com")
    allowed = request(WWW, x509.UniformResourceIdentifier("spiffe://example.org/web"))
    assert "spiffe://example.org/web" in names_of(parse(own_ca.write("sign/names", csr=allowed)["certificate"]))


def test_the_usage_record_names_the_caller(site, own_ca, name):
    issue(site.log_in(name, f"signer={name}/roles/web").at(name))
    site.assert_recorded(own_ca.key, f"{name}/roles/web", f"{name}:web1")


def test_a_withdrawn_right_counts_at_the_next_call(site, ca, name):
    right = f"signer={ca.mount}/roles/web"
    app = site.log_in(name, right).at(ca.mount)
    assert issue(app)
    site.add_login(name, "signer=nothing", flags=["--replace"])
    app.refuses(403, "denied", "issue/web", common_name=WWW)
    site.add_login(name, right, flags=["--replace"])
    assert issue(app)
    site.cluster.cli("session", "revoke", "--role", name)
    app.refuses(403, "denied", "issue/web", common_name=WWW)


def test_the_payload_rule_bounds_a_wider_role(site, ca, name):
    rule = ["--payload=x509", "--subject=CN=*.example.org", "--dns=*.example.org", "--max-validity=1d", "--allow-csr"]
    site.cluster.cli("key", "create", f"{name}/ca", *rule)
    bound = site.admin.enable("pki", name)
    csr = bound.write("intermediate/generate/existing", key_ref=f"{name}/ca", common_name="Bound")["csr"]
    bound.write("intermediate/set-signed", certificate=ca.write("root/sign-intermediate", csr=csr)["certificate"])
    bound.write("roles/web", allow_any_name=True, allowed_uri_sans="*", key_type="ec")
    assert minutes_left(parse(issue(bound))) == 24 * 60
    assert names_of(parse(bound.write("sign-verbatim", csr=request(WWW, x509.DNSName(WWW)))["certificate"])) == [WWW]
    for more in ({"alt_names": "example.com"}, {"ip_sans": "10.0.0.1"}, {"uri_sans": URI}, {"ttl": "25h"}):
        bound.refuses(403, "signs only", "issue/web", common_name=WWW, **more)
    bound.refuses(403, "signs only", "sign-verbatim", csr=request("example.com"))
    bound.refuses(403, "signs only", "root/sign-intermediate", csr=request())
    bound.refuses(403, "signs only", "crl", "GET")
    bound.write("root/rotate/internal", common_name="Next", key_type="ed25519")
    assert "allows others" in bound.warnings("root/replace")


def test_backdating_fits_within_the_payload_rule(site, name):
    def assert_backdated(text):
        assert round((datetime.now(UTC) - parse(text).not_valid_before_utc).total_seconds() / 60) == 60

    assert_backdated(new_root(site.admin, name, not_before_duration="1h").root)
    rule = ["--payload=x509", "--subject=CN=*", "--dns=*", "--authority", "--max-validity=1d"]
    site.cluster.cli("key", "create", f"{name}-day/ca", *rule)
    ca = site.admin.enable("pki", f"{name}-day")
    ca.write("root/generate/existing", key_ref=f"{name}-day/ca", common_name="Root")
    ca.write("roles/web", **WEB | {"ttl": 0, "not_before_duration": "1h"})
    assert_backdated(issue(ca))


def test_tenants_stay_apart(site, ca):
    mounts = {}
    for tenant in ("tenant-a", "tenant-b"):
        site.cluster.cli("tenant", "add", tenant)
        mounts[tenant] = new_root(site.log_in(tenant, "key-admin=*", "signer=*", flags=["--tenant", tenant]), "pki")
    for tenant, own in mounts.items():
        parse(issue(own)).verify_directly_issued_by(parse(own.root))
        assert parse(site.public.ok("GET", f"/{tenant}/pki/ca/pem").text) == parse(own.root)
        assert parse(own.ok("GET", "ca/pem").text) == parse(own.root)
    first, second = mounts.values()
    spare = first.enable("pki", "spare")
    for victim, mount in ((second, "tenant-b/pki"), (ca, ca.mount)):
        assert first.call("POST", f"/{mount}/issue/web", common_name=WWW).status_code in (403, 404)
        spare.refuses(403, "outside its tenant", "config/ca", key_ref=victim.key, pem_bundle=victim.root)


# With the rest of the cluster


def test_a_rotated_key_needs_a_new_certificate(site, own_ca, verify):
    site.cluster.cli("key", "rotate", own_ca.key)
    reply = refusal(own_ca, "issue/web", common_name=WWW)
    assert 400 <= reply.status_code < 500 and "certificate" in reply.text, reply.text
    renewed = own_ca.ok("POST", "root/generate/existing", key_ref=own_ca.key, common_name="Root 2").json()
    root = renewed["data"]["certificate"]
    assert "no longer covers the certificates of the key's earlier version" in renewed["warnings"][0]
    assert parse(root).public_key() != parse(own_ca.root).public_key()
    assert verify(root, issue(own_ca), crl=own_ca.ok("GET", "crl/pem").text) == "OK"


def test_a_ca_without_a_rule_or_a_backup_is_warned_of_both(site, name):
    site.cluster.cli("key", "create", f"{name}/ca")
    ca = site.admin.enable("pki", name)
    warning = ca.warnings("root/generate/existing", key_ref=f"{name}/ca", common_name="Root")
    assert f"`symbolon custodian set`, and then `symbolon backup include {name}/ca`" in warning
    rotated = run(BIN / "symbolon", "key", "rotate", f"{name}/ca", env=site.cluster.env())
    assert re.search("warning: version 1 .* can no longer sign CRLs", rotated.stderr)


def test_a_suspended_or_deleted_key_issues_nothing(site, own_ca):
    crl = crl_of(own_ca)
    for withdrawal in (["suspend"], ["delete", "--confirm", own_ca.key]):
        assert issue(own_ca)
        site.cluster.cli("key", withdrawal[0], own_ca.key, *withdrawal[1:])
        own_ca.refuses(400, "suspended|delet", "issue/web", common_name=WWW)
        assert crl_of(own_ca) == crl
        if withdrawal == ["suspend"]:
            site.cluster.cli("key", "resume", own_ca.key)


def test_a_disabled_mount_keeps_its_key_and_revocations(site, own_ca, name):
    revoked = issue(own_ca)
    own_ca.write("revoke", certificate=revoked)
    own_ca.refuses(400, "role", f"/sys/mounts/{name}", "DELETE")
    own_ca.ok("DELETE", "roles/web")
    own_ca.ok("DELETE", f"/sys/mounts/{name}")
    assert own_ca.call("GET", "ca/pem").status_code == 404
    site.admin.enable("pki", name).write("config/ca", key_ref=own_ca.key, pem_bundle=own_ca.root)
    assert serials(own_ca) == {parse(revoked).serial_number}


def test_bad_input_is_named(site, ca, name):
    csr = request().splitlines()
    altered = "\n".join([*csr[:-3], csr[-3][::-1], *csr[-2:]])
    for path, body, words in (
        ("sign/web", {"csr": "text"}, "CERTIFICATE REQUEST.*no PEM block"),
        ("sign/web", {"csr": ca.root}, "a block of CERTIFICATE"),
        ("sign/web", {"csr": altered}, "certificate request"),
        ("issue/web", {"common_name": WWW, "ttl": "soon"}, "ttl"),
        ("issue/web", {"common_name": WWW, "ttl": "-1h"}, "ttl"),
        ("issue/web", {"common_name": {"a": 1}}, "common_name"),
        ("issue/web", {"common_name": f"{'a' * 60}.example.org"}, "64|long"),
        ("issue/web", {"common_name": f"a\0.{WWW}"}, "common name"),
        ("issue/web", {"common_name": WWW, "other_sans": "1.2.3;utf8:a"}, "other_sans"),
        ("issue/web", {"common_name": WWW, "alt_names": [f"a{n}.example.org" for n in range(600)]}, "at most"),
        ("issue/web", {"common_name": "a" * (30 << 20)}, "common name .* at most 64"),
        ("issue/web", {"common_name": WWW, "uri_sans": "a" * (1 << 20)}, "`uri_sans` is too long"),
        ("issue/web", {"common_name": WWW, "uri_sans": "https://a..b/"}, "not valid in uri_sans"),
        ("sign-verbatim", {"csr": request(WWW, x509.UniformResourceIdentifier("https://a/%zz"))}, "malformed"),
        ("issue/web", {"common_name": WWW, "issuer_ref": "other"}, "not the issuer of the role"),
        ("issuer/default/roles/bad", {"not_after": "2030-01-01T00:00:00Z"}, "not_after"),
        ("roles/bad", {"allowed_domains": [f"service-{n}.example.org" for n in range(1000)]}, "allowed_domains.*24566"),
        ("roles/bad", {"allowed_ip_sans_cidr": "10.0.0.0/8"}, "allowed_ip_sans_cidr"),
        ("roles/bad", {"not_after_bound": "2030-01-01T00:00:00Z"}, "not_after_bound"),
        ("roles/bad", {"signature_bits": 100}, "signature_bits"),
        ("roles/a+b", WEB, "name"),
        (f"roles/{'a' * 64}", WEB, "at most"),
        ("roles/bad", {"key_usage": "CertSign"}, "CertSign"),
        ("roles/bad", {"allowed_domains_template": True}, "allowed_domains_template"),
        ("roles/bad", {"allow_subdomains": "perhaps"}, "allow_subdomains"),
        ("roles/bad", {"country": "Germany"}, "(?i)country|C="),
        ("revoke", {"serial_number": "xyz"}, "serial"),
        ("revoke", {"certificate": ca.root}, "own certificate"),
        ("config/crl", {"expiry": "1s"}, "expiry"),
        ("config/urls", {"crl_distribution_points": "no url"}, "URI"),
        ("root/sign-intermediate", {"csr": request(), "excluded_dns_domains": "*.a.test"}, "excluded_dns_domains"),
        ("root/sign-intermediate", {"csr": request(), "permitted_ip_ranges": "10.0.0.1"}, "permitted_ip_ranges"),
        ("issuer/default", {"usage": "issuing"}, "unknown `usage`"),
        ("issuer/default", {"issuer_name": "a/b"}, "issuer_name"),
        ("issuer/default", {"manual_chain": "none"}, "unable to find"),
        ("issuer/default/revoke", {"serial_number": "01:02"}, "the issuer itself"),
        ("config/auto-tidy", {"enabled": True}, "scheduled job"),
        ("keys/import", {"pem_bundle": "key"}, "key import"),
        ("root/generate/exported", {"common_name": "Second"}, "export|import"),
        ("intermediate/set-signed", {"certificate": issue(ca)}, "no certificate is for"),
    ):
        ca.refuses(400, words, path, **body)
    assert "alt_name" in ca.ok("POST", "issue/web", common_name=WWW, alt_name="a").json()["warnings"][0]
    empty = site.admin.enable("pki", name)
    empty.write("roles/web", **WEB)
    empty.refuses(400, "issuer", "issue/web", common_name=WWW)
    empty.refuses(400, "3072 or 4096 bits", "root/generate/internal", common_name="Root", key_type="rsa", key_bits=1024)
    empty.refuses(400, "must be 256", "root/generate/internal", common_name="Root", key_type="ec", key_bits=384)
    empty.refuses(400, "generate/existing", "root/generate/internal", common_name="Root", key_ref=ca.key)


def test_each_node_may_be_down(site, own_ca):
    for node in site.cluster.NODES:
        site.cluster.kill(node)
        try:
            own_ca.write("revoke", certificate=issue(own_ca))
            assert len(serials(own_ca)) == node
        finally:
            site.cluster.start(node)


def test_a_backup_folder_restores_the_mount(tmp_path_factory, tmp_path, monkeypatch, verify):
    monkeypatch.chdir(tmp_path)
    with open_site(tmp_path_factory) as old:
        old.set_custodians(tmp_path)
        ca = new_root(old.admin, "pki")
        revoked = issue(ca)
        ca.write("revoke", certificate=revoked)
        ca.write("root/rotate/internal", common_name="Next", key_type="ed25519")
        ca.ok("PATCH", "issuer/next", usage="crl-signing")
        old.cluster.cli("backup", "run", "--dir", "folder", "--once")
    with Cluster(tmp_path_factory.mktemp("cluster")) as new:
        begun = new.cli("restore", "begin", "--from", "folder", "--out", "invitation")
        terms = ["--invitation", "invitation", "--fingerprint", re.search(r"fingerprint (\S+)", begun)[1]]
        for custodian in ("alice", "bob"):
            new.cli("restore", "deal", "folder", "--key", f"{custodian}.key", *terms, "--out", f"{custodian}.handover")
        new.cli("restore", "apply", "alice.handover", "bob.handover")
        new.cli("restore", "confirm", "--all")
        with Agent(new, tmp_path / "agent") as agent:
            restored = Api(agent.vault, agent.token, "pki")
            crl = restored.ok("GET", "crl/pem").text
            assert [verify(ca.root, one, crl=crl) for one in (issue(restored), revoked)] == [
                "OK",
                "certificate revoked",
            ]
            assert restored.ok("GET", "issuer/next/crl")
            restored.refuses(400, "lacks issuing-certificates", "issuer/next/issue/web", common_name=WWW)
