"""Seeded random PKI and SSH roles and requests, against a real Vault and the agent.

Whatever Vault refuses, the agent refuses, and its certificates allow no more than Vault's. The exceptions are in the
engines' guides. SYMBOLON_ROLE_SEEDS=FIRST:END selects seeds.
"""

import random
import re
from functools import partial
from ipaddress import ip_address, ip_network

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from engine_support import Api, open_site
from harness import run
from sweeps import seeded
from vault_support import DevVault
from x509_support import CA_USAGES, KEY, USAGES, WWW, OutsideRoot, extensions_of, key_usage, parse, request

for_each_seed = seeded("SYMBOLON_ROLE_SEEDS", range(4))
ROLES = 16
CALLS_PER_ROLE = 10
# Each server reads its clock more than once.
SLACK_SECONDS = 2

FLAG = [True, False]
MOUNT = {"default_lease_ttl": ["20m", "2h"], "max_lease_ttl": ["3h", "20000h"]}
LIFETIMES = {"ttl": ["10m", "1h", 5400], "max_ttl": ["1h", "4h", "10000h"], "not_before_duration": [0, "5s", "10m"]}
TTLS = ["1s", "30m", 7200, "5h", "9500h"]


class Chance(random.Random):
    def settings(self, choices, share):
        """About a `share` of the settings, each with one of its values."""
        return {name: self.choice(values) for name, values in choices.items() if self.random() < share}

    def some(self, values, most=2):
        return self.sample(values, self.randint(0, most))

    def mostly(self, usual, unusual):
        return self.choice(usual if self.random() < 0.7 else unusual)


class Pair:
    """The same mount in Vault and in the agent."""

    def __init__(self, servers, engine, mount, chance):
        self.theirs, self.ours = (api.enable(engine, mount) for api in servers)
        self.history = []
        self.successes = 0
        assert self.write(f"/sys/mounts/{mount}/tune", chance.settings(MOUNT, 0.5) | {"description": "tuned"})

    def write(self, path, body, is_harmless=lambda *_: False):
        """Vault's reply and the agent's, if both succeed. What the agent refuses is not sent to Vault."""
        self.history.append((path, body))
        ours = self.ours.call("POST", path, **body)
        assert ours.status_code < 500, (self.context(), ours.text)
        if not ours.ok:
            return None
        theirs = self.theirs.call("POST", path, **body)
        if not theirs.ok and "common_name" in body:
            # Vault makes more kinds of common names into alternative names, and checks them as such.
            theirs = self.theirs.call("POST", path, **body | {"exclude_cn_from_sans": True})
        data = ours.json()["data"] if ours.content else None
        if theirs.ok:
            return theirs.json()["data"] if theirs.content else None, data
        [refusal] = theirs.json()["errors"]
        assert is_harmless(refusal, body, data), f"Vault refuses: {refusal}\n{self.context()}"
        return None

    def context(self):
        """The last call, and the settings before it."""
        settings = [call for call in self.history[:-1] if re.search("roles/|tune", call[0])]
        return "\n".join(map(str, [*settings[:1], *settings[1:][-2:], self.history[-1]]))

    def compare(self, theirs, ours):
        """Both have what a certificate allows: sets, upper limits, and things that must be equal."""
        self.successes += 1
        for name, limit in theirs.items():
            is_within = ours[name] <= limit if isinstance(limit, set | float) else ours[name] == limit
            assert is_within, f"{name}: Vault {limit}, agent {ours[name]}\n{self.context()}"


@pytest.fixture(scope="module")
def servers(tool, tmp_path_factory):
    directory = tmp_path_factory.mktemp("vault")
    with DevVault(tool("vault"), directory) as vault, open_site(tmp_path_factory) as site:
        yield Api(vault.url, vault.token), site.admin


# PKI

HOSTS = [WWW, "a.b.example.org", "hr.example.org"]
ODD_HOSTS = [
    "example.org", "*.example.org", "*.b.example.org", "w*.example.org", "a.*.example.org", "*.*.example.org", "*",
    "badexample.org", "example.org.test", "a-db.test", "*.a-db.test", "other.test", "localhost", "a.localhost",
    "*.localhost", "www.example.org.", "a..example.org", "-a.example.org", "a-.example.org", "a_b.example.org",
    "a b.example.org", "xn--a.example.org", "WWW.example.org", "ann@example.org", "ann@www.example.org",
    "@www.example.org", "ann@other.test", "10.0.0.1", "::1", "Ann Lee", "ann",
]  # fmt: skip
ADDRESSES = ["10.0.0.1", "192.0.2.1", "::1"]
URIS = ["spiffe://example.org/web", "spiffe://a.example.org/web", "spiffe://other.test/web", "urn:a:b"]
ODD_URIS = ["https://a..b/", "https://a/%zz", "https://a.b./", "https://a:x/", "https://10.0.0.1/", "file:///a"]
PKI_ROLE = LIFETIMES | {
    "allowed_domains": ["example.org,other.test", "*.example.org", "b.example.org,*-db.test", "*", ""],
    **dict.fromkeys(["allow_bare_domains", "allow_subdomains", "allow_glob_domains", "allow_any_name"], FLAG),
    **dict.fromkeys(["allow_wildcard_certificates", "allow_localhost", "allow_ip_sans", "enforce_hostnames"], FLAG),
    **dict.fromkeys(["require_cn", "use_csr_common_name", "use_csr_sans"], FLAG),
    **dict.fromkeys(["server_flag", "client_flag", "code_signing_flag", "email_protection_flag"], FLAG),
    "allowed_uri_sans": ["*", "spiffe://example.org/*", "spiffe://*.example.org/web,urn:*", ""],
    "cn_validations": ["hostname", "email", "disabled", "email,hostname"],
    "key_usage": ["DigitalSignature", "KeyEncipherment,DataEncipherment", "KeyAgreement", []],
    "ext_key_usage": ["ServerAuth", "TimeStamping,ClientAuth", []],
    "organization": ["Example"],
}
KEY_TYPES = [("ec", 0), ("ec", 256), ("ec", 384), ("ed25519", 0), ("any", 0), ("any", 0), ("rsa", 2048), ("rsa", 3072)]
KEYS = [
    ec.generate_private_key(ec.SECP384R1()),
    ed25519.Ed25519PrivateKey.generate(),
    rsa.generate_private_key(65537, 2048),
]
TEAM = x509.NameConstraints([x509.DNSName("team.example.org")], None)
REQUESTED = [
    TEAM,
    x509.BasicConstraints(True, 0),
    x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.CLIENT_AUTH]),
    key_usage("digital_signature", *CA_USAGES),
    x509.PolicyConstraints(0, None),
    x509.TLSFeature([x509.TLSFeatureType.status_request]),
]
# Of the CA that each mount is, by seed.
ISSUER_LIMITS = [
    [x509.NameConstraints([x509.DNSName("example.org"), x509.UniformResourceIdentifier("example.org")], None)],
    [],
    [x509.NameConstraints(None, [x509.DNSName("hr.example.org"), x509.IPAddress(ip_network("10.0.0.0/8"))])],
    [x509.BasicConstraints(True, 1), x509.NameConstraints([x509.UniformResourceIdentifier(".example.org")], None)],
]


def pki_call(chance, may_generate):
    """A path and its parameters."""
    hosts = [chance.mostly(HOSTS, ODD_HOSTS) for _ in range(3)]
    uris = [chance.mostly(URIS, ODD_URIS)]
    names = {"alt_names": [hosts[1]], "ip_sans": ADDRESSES, "uri_sans": uris, "exclude_cn_from_sans": FLAG}
    body = {"common_name": chance.mostly([hosts[0]], [hosts[0], ""])} | chance.settings(names | {"ttl": TTLS}, 0.25)
    by_role = ["issue/r" if may_generate else "sign/r", "sign/r"]
    path = chance.mostly(by_role, ["sign-verbatim/r", "root/sign-intermediate"])
    if path == "issue/r":
        return path, body
    if path == "root/sign-intermediate":
        body |= {"common_name": "Team CA", "csr": request("Asked CA", extensions=chance.some(REQUESTED, 3))}
        return path, body | chance.settings({"use_csr_values": [True], "max_path_length": [-1, 0, 1]}, 0.6)
    host = x509.RFC822Name("ann@example.org") if "@" in hosts[2] else x509.DNSName(hosts[2])
    requested = [host, x509.IPAddress(ip_address(chance.choice(ADDRESSES))), x509.UniformResourceIdentifier(uris[0])]
    body["csr"] = request(
        chance.mostly([hosts[0]], [hosts[1], None]),
        *chance.some(requested, chance.choice([1, 2])),
        key=chance.mostly([KEY], KEYS),
        extensions=chance.some(REQUESTED),
    )
    if path == "sign-verbatim/r":
        body |= chance.settings({name: PKI_ROLE[name] for name in ("key_usage", "ext_key_usage")}, 0.3)
    return path, body


def is_harmless_in_pki(directory, refusal, _, data):
    """Whether the guide says that the agent issues this, although Vault refuses."""
    found = extensions_of(parse(data["certificate"]))
    if unparsed := re.search(r'cannot parse URI "(.*?)"', refusal):
        return x509.UniformResourceIdentifier(unparsed[1]) not in found.get(x509.SubjectAlternativeName, [])
    if "leaf doesn't have a SAN" in refusal:
        (directory / "chain").write_text("\n".join(data["ca_chain"]))
        flags = ["-no_check_time", "-CAfile", directory / "chain"]
        return run("openssl", "verify", *flags, input=data["certificate"], check=False).returncode == 0
    if "the signing CA has a pathLenConstraint of 1" in refusal:
        return found[x509.BasicConstraints].path_length == 0
    return "a_b.example.org is not a valid DNS name" in refusal


def pki_powers(text, slack=0):
    certificate = parse(text)
    found = extensions_of(certificate)
    constraints = found.get(x509.BasicConstraints, x509.BasicConstraints(False, None))
    usage = found.get(x509.KeyUsage, key_usage(*USAGES, *CA_USAGES))
    # Without the extension, every purpose is allowed.
    any_purpose = [oid for oid in vars(x509.ExtendedKeyUsageOID).values() if isinstance(oid, x509.ObjectIdentifier)]
    # Vault leaves out names with an underscore, also where the role allows them.
    names = {name for name in found.get(x509.SubjectAlternativeName, []) if "_" not in str(name.value)}
    start = certificate.not_valid_before_utc.timestamp()
    end = certificate.not_valid_after_utc.timestamp()
    return {
        "subject": set(certificate.subject),
        "names": set() if constraints.ca else names,
        "key": (type(certificate.public_key()), getattr(certificate.public_key(), "key_size", None)),
        "end": end + slack,
        "lifetime": end - start + slack,
        "usages": {name for name in (*USAGES, *CA_USAGES) if getattr(usage, name)},
        "purposes": set(found.get(x509.ExtendedKeyUsage, any_purpose)),
        "is a CA": constraints.ca,
        "levels": float("inf" if constraints.path_length is None else constraints.path_length),
        "limits": [found.get(kind) for kind in (x509.NameConstraints, x509.PolicyConstraints)],
        "stapling": None if constraints.ca else found.get(x509.TLSFeature),
    }


@for_each_seed
def test_a_pki_role_allows_no_more_than_in_vault(servers, seed, tmp_path):
    chance = Chance(seed)
    pair = Pair(servers, "pki", f"kpki{seed}", chance)
    root = OutsideRoot()
    # The rule of a generated intermediate allows no further CAs, and that of a root does.
    key = pair.ours.write("root/generate/internal", common_name="Unused", key_type="ed25519")["key_name"]
    root.install(pair.ours, *ISSUER_LIMITS[seed % len(ISSUER_LIMITS)], key_ref=key)
    root.install(pair.theirs, *ISSUER_LIMITS[seed % len(ISSUER_LIMITS)])
    for _ in range(ROLES):
        key_type, key_bits = chance.mostly(KEY_TYPES[:1], KEY_TYPES)
        role = {"allowed_domains": "example.org", "allow_subdomains": True, "key_type": key_type, "key_bits": key_bits}
        role |= {"allowed_uri_sans": "*"} | chance.settings(PKI_ROLE, 0.3)
        if not pair.write("roles/r", role):
            continue
        for _ in range(CALLS_PER_ROLE):
            path, body = pki_call(chance, may_generate=key_type != "rsa")
            if replies := pair.write(path, body, partial(is_harmless_in_pki, tmp_path)):
                theirs, ours = (reply["certificate"] for reply in replies)
                pair.compare(pki_powers(theirs, SLACK_SECONDS), pki_powers(ours))
    assert pair.successes > ROLES // 2


# SSH

OPTIONS = [
    {"force-command": "date"},
    {"force-command": "id"},
    {"source-address": "10.0.0.0/8"},
    {"verify-required": ""},
]
EXTENSIONS = [{"permit-pty": ""}, [{"permit-pty": ""}, {"permit-user-rc": ""}], {"permit-user-rc": ""}, {"*": ""}]
SSH_ROLE = LIFETIMES | {
    **dict.fromkeys(["allow_user_certificates", "allow_host_certificates", "allow_user_key_ids"], FLAG),
    **dict.fromkeys(["allow_bare_domains", "allow_subdomains", "allowed_users_template"], FLAG),
    "allowed_users": ["*", "*,ann", "a*", "", "deploy", "{{identity.entity.name}},ann"],
    "allowed_domains": ["*", "*.example.org", "*,other.test", "", "b.example.org,other.test"],
    "default_user": ["ann", "root", "ann,deploy"],
    "allowed_critical_options": ["*", "*,verify-required", "source-address", "force-command,source-address"],
    "allowed_extensions": ["*", "*,permit-pty", "permit-*", "permit-pty", "permit-pty,permit-user-rc"],
    "default_critical_options": [*OPTIONS, OPTIONS[::2]],
    "default_extensions": EXTENSIONS,
    "key_id_format": ["{{role_name}}", "fixed-{{public_key_hash}}"],
}
SSH_CALL = {"ttl": TTLS, "key_id": ["mine"], "critical_options": OPTIONS, "extensions": EXTENSIONS}
PUBLIC_KEY = KEY.public_key().public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH).decode()


def ssh_call(chance):
    body = {"public_key": PUBLIC_KEY} | chance.settings(SSH_CALL, 0.3)
    if chance.random() < 0.3:
        return body | {"cert_type": "host", "valid_principals": chance.mostly(HOSTS, [*ODD_HOSTS, "", f"{WWW},ann"])}
    odd = [{"valid_principals": names} for names in ("", ",", "root", "Ann", "ann,root", "*", "a*", "ann deploy", WWW)]
    return body | chance.mostly([{"valid_principals": "ann"}, {"valid_principals": "deploy, ann"}], [{}, {}, *odd])


def is_harmless_in_ssh(refusal, body, _):
    """Where `valid_principals` is empty, Vault takes a list of default users for one name."""
    return "ann,deploy is not a valid value" in refusal and body["valid_principals"] in ("", ",")


def ssh_powers(text, slack=0):
    certificate = serialization.load_ssh_public_identity(text.strip().encode())
    return {
        "type": certificate.type,
        "principals": certificate.valid_principals,
        "key id": re.sub(rb"^vault-.*-", b"", certificate.key_id),
        "end": float(certificate.valid_before + slack),
        "lifetime": float(certificate.valid_before - certificate.valid_after + slack),
        "extensions": set(certificate.extensions.items()),
        "options": set(certificate.critical_options.items()),
    }


@for_each_seed
def test_an_ssh_role_allows_no_more_than_in_vault(servers, seed):
    chance = Chance(seed)
    pair = Pair(servers, "ssh", f"kssh{seed}", chance)
    assert pair.write("config/ca", {"key_type": "ssh-ed25519"})
    for _ in range(ROLES):
        role = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "ann,deploy"}
        role |= {"allow_host_certificates": True, "allowed_domains": "example.org", "allow_subdomains": True}
        if not pair.write("roles/r", role | chance.settings(SSH_ROLE, 0.4)):
            continue
        for _ in range(CALLS_PER_ROLE):
            if replies := pair.write("sign/r", ssh_call(chance), is_harmless_in_ssh):
                theirs = ssh_powers(replies[0]["signed_key"], SLACK_SECONDS)
                ours = ssh_powers(replies[1]["signed_key"])
                # More critical options allow less.
                assert ours["options"] >= theirs.pop("options"), pair.context()
                pair.compare(theirs, ours)
    assert pair.successes > ROLES // 2
