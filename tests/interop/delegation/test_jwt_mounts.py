"""An owner's JWT and OIDC mounts beside Vault's, and the servers that they may name."""

import hmac
import json
import re
import secrets
import time
from base64 import urlsafe_b64decode
from hashlib import sha256
from urllib.parse import parse_qsl, urlencode, urlsplit

import hvac
import jwt
import pytest
import requests
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from auth_support import (
    BOTH,
    ELSEWHERE,
    NEITHER,
    ONLY_VAULT,
    alias_templates,
    at_once,
    beside_vault,
    deployment,
    differences,
    may_read,
    surprises,
    warnings_of,
)
from harness import BIN, Process, free_ports, run
from logins.issuer import AUDIENCE, PERSON, Issuer, b64url

CLIENT = {"oidc_client_id": "console", "oidc_client_secret": "the-secret-of-the-console"}
BEARER = "the-token-for-the-keys"
REDIRECT = "http://localhost:8250/oidc/callback"
JOBS = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": [AUDIENCE]}
PEOPLE = {"user_claim": "sub", "allowed_redirect_uris": [REDIRECT]}


class Provider(Issuer):
    """Has what Vault requires of a sign-in, and records its requests. `changes` alters claims, or has `user_info`."""

    def __init__(self, algorithm):
        super().__init__(algorithm)
        self.requests = []
        self.changes = {}

    def answer(self, path, given):
        self.requests.append((path, given))
        if path == "/userinfo":
            return 200, {"sub": PERSON} | self.changes.get("user_info", {})
        if path != "/token_endpoint":
            status, answer = super().answer(path, given)
            return status, answer | {"userinfo_endpoint": f"{self.url}/userinfo"} if "well-known" in path else answer
        asked = self.codes.pop(given["code"], None)
        if not asked or urlsafe_digest(given["code_verifier"]) != asked["code_challenge"]:
            return 400, {"error": "invalid_grant"}
        claims = {"sub": PERSON, "aud": asked["client_id"], "nonce": asked["nonce"], "iat": int(time.time())}
        return 200, {"id_token": self.token(**claims | self.changes), "access_token": "a", "token_type": "Bearer"}


def urlsafe_digest(text):
    return b64url(sha256(text.encode()).digest())


@pytest.fixture(scope="module")
def issuer():
    with Provider("RS256") as issuer:
        yield issuer


@pytest.fixture(scope="module")
def elliptic():
    with Provider("ES256") as issuer:
        yield issuer


@pytest.fixture(scope="module")
def running(issuer, elliptic, tmp_path_factory):
    directory = tmp_path_factory.mktemp("jwt")
    for name, text in (("secret", CLIENT["oidc_client_secret"]), ("bearer", BEARER)):
        (directory / name).touch(0o600)
        (directory / name).write_text(text)
    application = f'client_id = "console"\nclient_secret_file = "{directory}/secret"\n'
    issuers = f'[[client.issuer]]\nurl = "{issuer.url}"\nkeys_url = "{issuer.jwks_uri}"\n{application}'
    issuers += f'[[client.issuer]]\nurl = "{elliptic.url}"\n{application}'
    issuers += f'[[client.issuer]]\nurl = "{elliptic.url}/private"\ntoken_file = "{directory}/bearer"\n'
    with deployment(directory, issuers) as running:
        yield running


def pem(issuer):
    return issuer.key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()


@pytest.fixture(scope="module")
def twins(running, issuer, elliptic, tool, tmp_path_factory):
    configs = {
        "jwt": {"oidc_discovery_url": issuer.url, "default_role": "job"},
        "renamed": {"oidc_discovery_url": issuer.url, "bound_issuer": "other"},
        "jwks": {"jwks_url": issuer.jwks_uri, "bound_issuer": issuer.url},
        "static": {"jwt_validation_pubkeys": [pem(issuer), pem(elliptic)]},
        "only-ec": {"jwt_validation_pubkeys": [pem(issuer), pem(elliptic)], "jwt_supported_algs": ["ES256"]},
        "oidc": {"oidc_discovery_url": issuer.url, "default_role": "staff", **CLIENT},
        "oidc-too": {"oidc_discovery_url": issuer.url, **CLIENT},
        "oidc-ec": {"oidc_discovery_url": elliptic.url, **CLIENT},
        "oidc-ec-allowed": {"oidc_discovery_url": elliptic.url, "jwt_supported_algs": ["ES256"], **CLIENT},
    }

    def set_up(mount):
        is_oidc = mount.startswith("oidc")
        twins.write(f"sys/auth/{mount}", type="oidc" if is_oidc else "jwt")
        twins.write(f"auth/{mount}/config", **configs[mount])
        twins.write(f"auth/{mount}/role/{'staff' if is_oidc else 'job'}", **PEOPLE if is_oidc else JOBS)

    with beside_vault(tool("vault"), tmp_path_factory.mktemp("vault"), running.api) as twins:
        at_once(set_up, configs)
        yield twins


def token_of(issuer, **changes):
    return issuer.token(**{"iat": int(time.time())} | changes)


def test_replies_are_those_of_vault(twins, issuer):
    role = JOBS | {"bound_claims": {"team": ["a", "b"]}, "claim_mappings": {"team": "group"}, "token_ttl": 600}
    twins.write("auth/jwt/role/mapped", **role)
    found = {
        path: differences(*twins.each(lambda api, path=path: api.read(f"auth/{path}")))
        for path in ("jwt/role/mapped", "oidc/role/staff", "static/config", "oidc/config")
    }
    granted = twins.write("auth/jwt/login", role="mapped", jwt=token_of(issuer, team="b"))
    found["login"] = differences(*granted, "client_token accessor entity_id")
    assert {name: one for name, one in found.items() if one} == {}


@pytest.mark.ordinary
def test_keys_and_registered_claims_are_checked_as_in_vault(twins, issuer, elliptic):
    now = int(time.time())
    stranger = Issuer("RS256")
    stranger.server_close()
    stranger.key_id = issuer.key_id
    unsigned = jwt.encode(issuer.claims(iat=now), None, "none")

    def signed(**changes):
        """Also with claims of a type that the library would refuse."""
        claims = json.dumps(issuer.claims(**{"iat": now} | changes)).encode()
        return jwt.api_jws.encode(claims, issuer.key, "RS256", {"kid": issuer.key_id})

    cases = {
        "by discovery": (BOTH, "jwt", signed()),
        "by a key set": (BOTH, "jwks", signed()),
        "by static keys": (BOTH, "static", signed()),
        "by the second static key": (BOTH, "static", token_of(elliptic)),
        "an algorithm that is not listed": (NEITHER, "only-ec", signed()),
        "another key": (NEITHER, "jwt", token_of(stranger, iss=issuer.url)),
        "no static key": (NEITHER, "static", token_of(stranger)),
        "no signature": (NEITHER, "static", unsigned),
        "another issuer": (NEITHER, "jwks", signed(iss="other")),
        "no issuer": (NEITHER, "jwks", signed(iss=None)),
        "a list of issuers": (NEITHER, "jwks", signed(iss=[issuer.url])),
        "not the discovered issuer": (ONLY_VAULT, "jwt", signed(iss="other")),
        "the bound issuer": (BOTH, "renamed", signed(iss="other")),
        "not the bound issuer": (NEITHER, "renamed", signed()),
        "several audiences": (BOTH, "jwt", signed(aud=["other", AUDIENCE])),
        "another audience": (NEITHER, "jwt", signed(aud="other")),
        "no audience": (NEITHER, "jwt", signed(aud=None)),
        "a number among the audiences": (NEITHER, "jwt", signed(aud=[AUDIENCE, 1])),
        "expired": (NEITHER, "static", signed(iat=now - 900, exp=now - 300)),
        "not yet valid": (NEITHER, "static", signed(nbf=now + 300)),
        "issued later": (NEITHER, "static", signed(iat=now + 300)),
        "no expiry": (ONLY_VAULT, "static", signed(exp=None)),
        "only a near expiry": (BOTH, "static", signed(iat=None, exp=now + 120)),
        "only a far expiry": (NEITHER, "static", signed(iat=None)),
        "issued in 1970": (NEITHER, "static", signed(iat=0)),
        "a time as text": (NEITHER, "static", signed(iat=str(now))),
        "a number as its id": (NEITHER, "static", signed(jti=1)),
        "no user": (NEITHER, "static", signed(sub=None)),
        "an empty user": (NEITHER, "static", signed(sub="")),
    }

    def decide(mount, token):
        return twins.accept(lambda api: api.log_in(mount, role="job", jwt=token))

    assert surprises(cases, decide) == {}


def test_a_token_that_names_its_key_needs_a_key_with_that_id(twins, elliptic, monkeypatch):
    (key,) = elliptic.key_set()["keys"]
    monkeypatch.setattr(elliptic, "key_set", lambda: {"keys": [{name: key[name] for name in key.keys() - {"kid"}}]})
    twins.write("sys/auth/nameless", type="jwt")
    twins.write("auth/nameless/config", oidc_discovery_url=elliptic.url)
    twins.write("auth/nameless/role/job", **JOBS)
    assert twins.accept(lambda api: api.log_in("nameless", role="job", jwt=token_of(elliptic))) == NEITHER


def test_a_login_names_a_role_of_type_jwt_or_takes_the_default(twins, issuer):
    token = token_of(issuer)
    cases = {
        "the default": (BOTH, "jwt", {"jwt": token}),
        "no default": (NEITHER, "jwks", {"jwt": token}),
        "another case": (BOTH, "jwks", {"role": "JOB", "jwt": token}),
        "an unknown role": (NEITHER, "jwt", {"role": "absent", "jwt": token}),
        "a role for people": (NEITHER, "oidc", {"role": "staff", "jwt": token_of(issuer, aud="console")}),
        "another method's parameters": (NEITHER, "jwt", {"role_id": "job", "secret_id": token}),
    }
    assert surprises(cases, lambda mount, body: twins.accept(lambda api: api.log_in(mount, **body))) == {}


def test_the_bounds_of_a_role_are_checked_as_in_vault(twins, issuer):
    def bound(value, kind="string", name="c"):
        return {"bound_claims": {name: value}, "bound_claims_type": kind}

    groups, mapped = {"groups_claim": "c"}, {"claim_mappings": {"c": "key"}}
    cases = {
        "the subject": (BOTH, {"bound_subject": "job-1"}, {}),
        "another subject": (NEITHER, {"bound_subject": "job-*"}, {}),
        "an audience that is not bound": (NEITHER, {"bound_subject": "job-1", "bound_audiences": []}, {}),
        "no audience at all": (BOTH, {"bound_subject": "job-1", "bound_audiences": []}, {"aud": None}),
        "a value": (BOTH, bound("a"), {"c": "a"}),
        "another case": (NEITHER, bound("a"), {"c": "A"}),
        "a missing claim": (NEITHER, bound("a"), {}),
        "two lists": (BOTH, bound(["a", "b"]), {"c": ["b", "c"]}),
        "an empty list": (NEITHER, bound([]), {"c": []}),
        "one of two claims": (NEITHER, {"bound_claims": {"c": "a", "d": "b"}}, {"c": "a"}),
        "a star that is no glob": (NEITHER, bound("a*"), {"c": "ab"}),
        "a glob": (BOTH, bound("repo:*:main", "glob"), {"c": "repo:a/b:main"}),
        "beside a glob": (NEITHER, bound("repo:*:main", "glob"), {"c": "repo:a:main2"}),
        "a question mark in a glob": (BOTH, bound("a?c*", "glob"), {"c": "a?cd"}),
        "a question mark as a wildcard": (NEITHER, bound("a?c*", "glob"), {"c": "abcd"}),
        "a long glob": (BOTH, bound("a" * 300 + "*", "glob"), {"c": "a" * 301}),
        "an unverified address": (BOTH, bound("a@x", name="email"), {"email": "a@x", "email_verified": False}),
        "a domain in another case": (NEITHER, bound("a@x", name="email"), {"email": "a@X"}),
        "a glob and a number": (NEITHER, bound("*", "glob"), {"c": 1}),
        "a boolean": (BOTH, bound(True), {"c": True}),
        "a boolean as text": (NEITHER, bound("true"), {"c": True}),
        "a number": (BOTH, bound(42), {"c": 42}),
        "a number as text": (NEITHER, bound("42"), {"c": 42}),
        "a number in a list": (NEITHER, bound(42), {"c": [42]}),
        "a list of numbers": (BOTH, bound([41, 42]), {"c": 42}),
        "a fraction": (NEITHER, bound(1.5), {"c": 1.5}),
        "a pointer": (BOTH, bound("a", name="/c/d"), {"c": {"d": "a"}}),
        "a pointer to the user": (BOTH, {"user_claim": "/c/d", "user_claim_json_pointer": True}, {"c": {"d": "a"}}),
        "a number as the user": (NEITHER, {"user_claim": "c"}, {"c": 1}),
        "groups": (BOTH, groups, {"c": ["a"]}),
        "one group": (BOTH, groups, {"c": "a"}),
        "no groups": (NEITHER, groups, {}),
        "a number as a group": (NEITHER, groups, {"c": [1]}),
        "an object as groups": (NEITHER, groups, {"c": {"a": "b"}}),
        "nothing to map": (BOTH, mapped, {}),
        "a number to map": (NEITHER, mapped, {"c": 1}),
        "a boolean to map": (NEITHER, mapped, {"c": True}),
        "a list to map": (NEITHER, mapped, {"c": ["a"]}),
        "an object to map": (NEITHER, mapped, {"c": {"a": "b"}}),
        "another network": (NEITHER, {"token_bound_cidrs": ELSEWHERE}, {}),
        "a wide skew": (BOTH, {"clock_skew_leeway": 900}, {"nbf": int(time.time()) + 300}),
        "a wide lead": (BOTH, {"not_before_leeway": 900}, {"iat": None}),
    }

    def decide(role, claims):
        name, token = secrets.token_hex(6), token_of(issuer, **claims)
        twins.write(f"auth/jwt/role/{name}", **JOBS | role)
        return twins.accept(lambda api: api.log_in("jwt", role=name, jwt=token))

    assert surprises(cases, decide) == {}


def test_leeways_are_those_of_vault(twins, issuer):
    """Times are relative to the login."""
    past = {"iat": -900}
    cases = {
        "the usual skew": (BOTH, {}, {"nbf": 55}),
        "beyond the usual skew": (NEITHER, {}, past | {"exp": -65}),
        "no skew": (BOTH, {"clock_skew_leeway": -1}, past),
        "expired without skew": (NEITHER, {"clock_skew_leeway": -1}, past | {"exp": -3}),
        "no skew, as a duration": (NEITHER, {"clock_skew_leeway": "-1m"}, past | {"exp": -3}),
        "no lead": (NEITHER, {"not_before_leeway": "-1"}, {"exp": 140}),
        "no lead, within the skew": (BOTH, {"not_before_leeway": -1}, {"exp": 55}),
        "no leeway for a missing expiry": (BOTH, {"expiration_leeway": -1}, past),
    }

    def decide(role, times):
        name = secrets.token_hex(6)
        twins.write(f"auth/static/role/{name}", **JOBS | role)
        twins.write(f"auth/static/role/{name}", role_type="jwt")
        assert differences(*twins.each(lambda api: api.read(f"auth/static/role/{name}"))) == {}
        token = issuer.token(**{claim: int(time.time()) + seconds for claim, seconds in times.items()})
        return twins.accept(lambda api: api.log_in("static", role=name, jwt=token))

    assert surprises(cases, decide) == {}


def test_a_partial_write_resets_what_vault_resets(twins, issuer):
    path, token = "auth/jwt/role/whole", token_of(issuer, c="ab", groups=[])
    role = JOBS | PEOPLE | {"bound_claims": {"c": "a*"}, "bound_claims_type": "glob", "bound_subject": "job-1"}
    role |= {
        "groups_claim": "groups",
        "claim_mappings": {"c": "c"},
        "user_claim_json_pointer": True,
        "oidc_scopes": "a",
    }
    role |= {"clock_skew_leeway": 5, "expiration_leeway": 6, "not_before_leeway": 7, "token_type": "service"}
    role |= {"token_max_ttl": 600, "token_explicit_max_ttl": 700, "token_period": 50, "token_policies": "default"}
    role |= {"token_no_default_policy": True, "token_bound_cidrs": "127.0.0.0/8"}
    for change, admitted, warning in [
        ({"role_type": "jwt", "bound_claims_type": "glob"}, BOTH, ""),
        ({"role_type": "jwt"}, NEITHER, "bound_claims_type=glob"),
        ({"bound_claims_type": "glob"}, NEITHER, "role_type=jwt"),
    ]:
        twins.write(path, **role)
        twins.vault.write(path, **change)
        warnings = warnings_of(twins.agent.call("POST", path, **change))
        assert [warning in text for text in warnings] == [True] * bool(warning), warnings
        assert differences(*twins.each(lambda api: api.read(path))) == {}
        assert twins.accept(lambda api: api.log_in("jwt", role="whole", jwt=token)) == admitted, change


def test_a_bound_that_cannot_match_is_told_at_the_write(twins):
    cases = {
        "bound_subject": {"bound_subject": "repo:*"},
        "bound_audiences": {"bound_audiences": "*"},
        "has no value": {"bound_claims": {"c": []}},
        "not an integer": {"bound_claims": {"c": 1.5}},
    }

    def warnings(role):
        return warnings_of(twins.agent.call("POST", f"auth/jwt/role/{secrets.token_hex(6)}", **JOBS | role))

    for part, found in zip(cases, at_once(warnings, cases.values()), strict=True):
        assert len(found) == 1 and part in found[0], found
    mappings = {f"claim{number}": f"{number:040}" for number in range(50)}
    assert "no login would succeed" in twins.agent.refusal("auth/jwt/role/large", **JOBS, claim_mappings=mappings)


def test_hvac_creates_a_role_without_a_warning(twins):
    def create(api):
        methods = hvac.Client(api.url, api.token).auth
        return methods.jwt.create_role("by-hvac", "sub", [REDIRECT], bound_audiences=[AUDIENCE]).status_code

    assert twins.each(create) == (204, 204)


def test_the_alias_is_the_user_claim_with_the_mapped_claims(twins, issuer):
    policy, _ = twins.each(lambda api: alias_templates(api, "jwks", "name", "metadata.role", "metadata.unit"))
    role = {"user_claim": "login", "claim_mappings": {"team": "unit"}, "token_policies": policy}
    twins.write("auth/jwks/role/aliased", **JOBS | role)
    granted = twins.write("auth/jwks/login", role="Aliased", jwt=token_of(issuer, login="Ann", team="shop"))
    paths = ("name/Ann", "metadata.role/aliased", "metadata.unit/shop", "name/job-1")
    for api, one in zip(twins, granted, strict=True):
        assert may_read(api.using(one), *paths) == [True, True, True, False]


def add_group(api, mount, alias, policy):
    """Its members get one policy, which has the name of the alias."""
    accessor = api.read("sys/auth")[f"{mount}/"]["accessor"]
    api.write(f"sys/policies/acl/{alias}", policy=policy)
    group = api.write("identity/group", name=f"{mount}-{alias}", type="external", policies=[alias])["id"]
    api.write("identity/group-alias", name=alias, mount_accessor=accessor, canonical_id=group)


def purpose_of(running, token):
    """The purpose of a token that has no root token among its ancestors, as docs/spec/logins.md derives it."""

    def sized(data):
        return len(data).to_bytes(4) + data

    def mac(key, *parts):
        return hmac.digest(key, b"\1" + len(parts).to_bytes(4) + b"".join(map(sized, parts)), "sha256")

    seed = bytes.fromhex(running.owner.identity.read_text().split()[1])
    genesis = "".join(line for line in running.cluster.genesis.read_text().splitlines()[1:] if not line.startswith("#"))
    cluster = sha256(sized(b"symbolon/genesis/v1") + bytes.fromhex(genesis)).digest()
    key = mac(sha256(sized(b"symbolon/agent-tokens/v1") + seed).digest(), cluster, b"orphans")
    raw = urlsafe_b64decode(token.removeprefix("sym."))
    (purpose,) = (one for one in (b"delegated", b"group member") if mac(key, b"tag", one, raw[8:28])[:17] == raw[28:])
    return purpose.decode()


def test_a_member_and_its_children_have_the_policies_of_its_groups(running, twins, issuer):
    policy = (
        'path "secret/data/dev" { capabilities = ["read"] }\npath "auth/token/create" { capabilities = ["update"] }'
    )
    twins.each(lambda api: add_group(api, "jwt", "dev", policy))
    at_once(lambda mount: twins.write(f"auth/{mount}/role/member", **JOBS, groups_claim="groups"), ["jwt", "jwks"])

    def log_in(mount, *groups):
        return twins.write(f"auth/{mount}/login", role="member", jwt=token_of(issuer, groups=groups))

    # Groups that are no alias take no room in the session.
    granted = log_in("jwt", "DEV", *(f"group-{number:020}" for number in range(400)))
    members = [api.using(one) for api, one in zip(twins, granted, strict=True)]
    varying = "id accessor entity_id creation_time expire_time issue_time ttl explicit_max_ttl"
    assert differences(*(member.read("auth/token/lookup-self") for member in members), varying) == {}
    children = [member.write("auth/token/create", ttl=600) for member in members]
    renewed = [member.write("auth/token/renew-self", increment=0) for member in members]
    for replies in (granted, children, renewed):
        assert differences(*replies, "client_token accessor entity_id lease_duration") == {}
        assert purpose_of(running, replies[1]["client_token"]) == "group member"
        assert [one["entity_id"] for one in replies] == [one["entity_id"] for one in granted]
        assert [may_read(api.using(one), "dev") for api, one in zip(twins, replies, strict=True)] == [[True]] * 2
    for replies in (log_in("jwks", "dev"), log_in("jwt", "other")):
        assert differences(*replies, "client_token accessor entity_id") == {}
        assert purpose_of(running, replies[1]["client_token"]) == "delegated"
        assert [may_read(api.using(one), "dev") for api, one in zip(twins, replies, strict=True)] == [[False]] * 2


def sign_in(api, mount, role="staff", redirect=REDIRECT, callback_mount=None, **changes):
    """What `vault login -method=oidc` and a browser do. Returns the last reply."""
    api = api._replace(token="")
    begun = api.call("POST", f"auth/{mount}/oidc/auth_url", role=role, redirect_uri=redirect, client_nonce="mine")
    if not begun.ok or not begun.json()["data"]["auth_url"]:
        return api.call("GET", f"auth/{mount}/oidc/callback")
    location = requests.get(begun.json()["data"]["auth_url"], allow_redirects=False, timeout=60).headers["location"]
    query = dict(parse_qsl(urlsplit(location).query)) | {"client_nonce": "mine"} | changes
    return api.call("GET", f"auth/{callback_mount or mount}/oidc/callback?{urlencode(query)}")


@pytest.mark.ordinary
def test_sign_ins_are_decided_as_in_vault(twins, issuer):
    twins.write("auth/oidc/role/admins", **PEOPLE, bound_claims={"groups": "admins"})
    twins.write("auth/oidc/role/mail", **PEOPLE | {"user_claim": "email"})
    cases = {
        "plain": (BOTH, {}, {}),
        "another port": (BOTH, {"redirect": REDIRECT.replace("8250", "8251")}, {}),
        "another path": (NEITHER, {"redirect": f"{REDIRECT}/x"}, {}),
        "another host": (NEITHER, {"redirect": REDIRECT.replace("localhost", "127.0.0.1")}, {}),
        "another client's nonce": (NEITHER, {"client_nonce": "theirs"}, {}),
        "another mount": (NEITHER, {"callback_mount": "oidc-too"}, {}),
        "another nonce": (NEITHER, {}, {"nonce": "other"}),
        "another issuer": (NEITHER, {}, {"iss": "other"}),
        "another audience": (NEITHER, {}, {"aud": "other"}),
        "two audiences": (NEITHER, {}, {"aud": ["console", "other"]}),
        "two audiences and the party": (BOTH, {}, {"aud": ["console", "other"], "azp": "console"}),
        "another party": (NEITHER, {}, {"azp": "other"}),
        "the hash of the access token": (BOTH, {}, {"at_hash": b64url(sha256(b"a").digest()[:16])}),
        "no time of issue": (BOTH, {}, {"iat": None}),
        "no subject": (NEITHER, {"role": "mail"}, {"sub": None, "email": PERSON}),
        "an address as the user": (BOTH, {"role": "mail"}, {"email": PERSON}),
        "a member by UserInfo": (BOTH, {"role": "admins"}, {"user_info": {"groups": ["admins"]}}),
        "no member by UserInfo": (NEITHER, {"role": "admins"}, {"groups": ["admins"], "user_info": {"groups": []}}),
        "another's UserInfo": (NEITHER, {"role": "admins"}, {"user_info": {"sub": "bob", "groups": ["admins"]}}),
        "a member": (BOTH, {"role": "admins"}, {"groups": ["admins"]}),
        "no member": (NEITHER, {"role": "admins"}, {"groups": ["staff"]}),
        "an algorithm that is not listed": (NEITHER, {"mount": "oidc-ec"}, {}),
        "a listed algorithm": (BOTH, {"mount": "oidc-ec-allowed"}, {}),
    }
    found = {}
    try:
        for name, (_, how, issuer.changes) in cases.items():
            found[name] = twins.accept(lambda api, how=how: sign_in(api, **{"mount": "oidc"} | how))
    finally:
        issuer.changes = {}
    assert {name: decided for name, decided in found.items() if decided != cases[name][0]} == {}


def test_groups_are_those_of_user_info_as_in_vault(twins, issuer, monkeypatch):
    twins.each(lambda api: add_group(api, "oidc", "ops", 'path "secret/data/ops" { capabilities = ["read"] }'))
    twins.write("auth/oidc/role/grouped", **PEOPLE, groups_claim="groups")
    for signed, told in ((["ops"], []), ([], ["ops"])):
        monkeypatch.setattr(issuer, "changes", {"groups": signed, "user_info": {"groups": told}})
        for api in twins:
            assert may_read(api.using(sign_in(api, "oidc", "grouped").json()["auth"]), "ops") == [bool(told)]


def test_an_id_token_with_the_hash_of_another_access_token_is_refused(twins, issuer, monkeypatch):
    monkeypatch.setattr(issuer, "changes", {"at_hash": b64url(sha256(b"other").digest()[:16])})
    assert twins.accept(lambda api: sign_in(api, "oidc")) == NEITHER
    monkeypatch.setattr(issuer, "changes", {"at_hash": b64url(sha256(b"a").digest()[:16])})
    assert twins.accept(lambda api: sign_in(api, "oidc")) == BOTH


def test_the_vault_command_signs_in_with_the_scopes_of_the_default_role(twins, running, issuer, tool, tmp_path):
    twins.agent.write("auth/oidc/role/staff", oidc_scopes="email,groups", token_policies="staff")
    flags = ["-method=oidc", "-no-store", "-format=json", "skip_browser=true", f"port={free_ports()}"]
    env = {"VAULT_ADDR": twins.agent.url, "DBUS_SESSION_BUS_ADDRESS": "disabled:"}
    with Process([tool("vault"), "login", *flags], tmp_path / "log", env) as login:
        url = login.wait_for("the URL", lambda: re.search(rf"({issuer.url}\S+)\n", login.log()))[1]
        assert dict(parse_qsl(urlsplit(url).query))["scope"] == "openid email groups"
        # The command may exit before it has sent all of its page.
        with requests.get(url, stream=True, timeout=60) as page:
            assert page.ok
        assert login.process.wait(60) == 0, login.log()
    granted = json.loads(login.log()[login.log().index("{") :])["auth"]
    shown = twins.agent.using(granted).read("auth/token/lookup-self")
    assert (shown["display_name"], shown["policies"]) == (f"oidc-{PERSON}", ["default", "staff"])
    twins.agent.write("auth/oidc/role/staff", oidc_scopes="", token_policies="")
    assert CLIENT["oidc_client_secret"] not in running.agent.log() + json.dumps(twins.agent.read("auth/oidc/config"))


def test_a_mount_of_a_strict_cluster_takes_no_token_that_is_signed_on_a_curve(issuer, elliptic, tmp_path, monkeypatch):
    monkeypatch.setattr("harness.STRICT", True)
    with deployment(tmp_path) as strict:
        strict.api.write("sys/auth/jwt", type="jwt")
        strict.api.write("auth/jwt/config", jwt_validation_pubkeys=[pem(issuer), pem(elliptic)])
        strict.api.write("auth/jwt/role/job", **JOBS)
        assert strict.api.log_in("jwt", role="job", jwt=token_of(issuer)).ok
        refusal = strict.api.log_in("jwt", role="job", jwt=token_of(elliptic))
        assert not refusal.ok and "signed on a curve" in refusal.text


def test_an_owner_names_only_the_servers_of_its_configuration(running, issuer, elliptic, tmp_path):
    api = running.api
    at_once(lambda method: api.write(f"sys/auth/named-{method}", type=method), ["jwt", "kubernetes"])
    with Provider("ES256") as other:
        host = urlsplit(other.url).netloc
        urls = [other.url, f"{issuer.url}@{host}", f"{other.url}/{issuer.url}", f"{other.url}#{issuer.url}"]
        urls += [
            f"{issuer.url}/more",
            f"{elliptic.url}/private/..",
            f"{elliptic.url}?/private",
            f"{elliptic.url}#/private",
        ]
        for url in urls:
            for method, name in (("jwt", "oidc_discovery_url"), ("jwt", "jwks_url"), ("kubernetes", "kubernetes_host")):
                assert "may not use" in api.refusal(f"auth/named-{method}/config", **{name: url}), (name, url)
        assert other.requests == []
    assert f"Bearer {BEARER}" not in issuer.authorizations | elliptic.authorizations

    def refusal(**config):
        return api.refusal("auth/named-jwt/config", **{"oidc_discovery_url": issuer.url} | CLIENT | config)

    run(BIN / "symbolon-agent", "--init", tmp_path)
    authority = (tmp_path / "tls.crt").read_text()
    assert "may not use" in refusal(oidc_client_id="another")
    assert "is not stored" in refusal(oidc_client_secret="another")
    assert "not in the `ca_file`" in refusal(oidc_discovery_ca_pem=authority)
    private = {"kubernetes_host": f"{elliptic.url}/private", "kubernetes_ca_cert": authority}
    assert "not in the `ca_file`" in api.refusal("auth/named-kubernetes/config", **private)
    reviewer = {"kubernetes_host": elliptic.url, "token_reviewer_jwt": token_of(elliptic)}
    assert "is not stored" in api.refusal("auth/named-kubernetes/config", **reviewer)


def test_an_agent_calls_no_stored_server_that_its_own_configuration_lacks(twins, running, issuer, tmp_path):
    with running.owner.agent(tmp_path) as other:
        api = twins.agent._replace(url=other.vault)
        before = len(issuer.requests)
        assert "may not use" in api.log_in("jwt", jwt=token_of(issuer)).text
        assert not sign_in(api, "oidc").ok
        assert len(issuer.requests) == before
        assert api.log_in("static", role="job", jwt=token_of(issuer)).ok


def test_a_leeway_has_a_limit(twins):
    assert "clock_skew_leeway" in twins.agent.refusal("auth/jwt/role/lax", **JOBS, clock_skew_leeway=9_999_999_999)
