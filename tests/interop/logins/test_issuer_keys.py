"""How the agent gets and reads an issuer's keys."""

import json
from base64 import b64encode

import jwt
import pytest
from hvac.exceptions import InvalidRequest, VaultDown

from harness import BIN, run, wait_for
from issuer import ALGORITHM, AUDIENCE, NEW_KEY, Issuer, b64url
from login_support import accepts, log_in, try_login
from strict_provider import DISCOVERY, Provider, Proxy


@pytest.fixture
def configured(broker_with):
    """Starts a broker with an entry for each URL, and the same settings in all."""

    def start(settings, *urls):
        return broker_with("".join(f'[[login.issuer]]\nurl = "{url}"\n{settings}\n' for url in urls))

    return start


def test_the_issuers_keys_follow_a_rotation_and_outlast_an_outage(broker, add_role):
    with Issuer() as issuer:
        role, old = add_role(issuer=issuer), issuer.token()
        for _ in range(3):
            log_in(broker, role, old)
        assert issuer.key_fetches == 1
        issuer.rotate()
        wait_for("the new key", lambda: accepts(broker, role, issuer.token()), interval=0.5)
        with pytest.raises(InvalidRequest, match="no key of the issuer"):
            log_in(broker, role, old)
    assert log_in(broker, role, issuer.token()).is_authenticated()

    # During the outage nobody can tell whether an unknown key is the issuer's.
    current = issuer.token()
    forged = jwt.encode(issuer.claims(), NEW_KEY[ALGORITHM](), ALGORITHM, {"kid": issuer.key_id})
    issuer.rotate()
    wait_for("the next fetch", lambda: try_login(broker, role, issuer.token()).status_code == 503, interval=0.5)
    with pytest.raises(InvalidRequest, match="no key of the issuer"):
        log_in(broker, role, forged)
    assert accepts(broker, role, current)


def test_keys_come_from_a_file(broker, add_role, configured, tmp_path):
    with Issuer() as issuer:
        role = add_role(issuer=issuer)
    with pytest.raises(VaultDown, match="issuer's keys"):
        log_in(broker, role, issuer.token())
    (tmp_path / "keys.json").write_text(json.dumps(issuer.key_set()))
    agent = configured('keys_file = "keys.json"', issuer.url)
    assert log_in(agent, role, issuer.token()).is_authenticated()
    issuer.rotate()
    (tmp_path / "keys.json").write_text(json.dumps(issuer.key_set()))
    wait_for("the new key", lambda: accepts(agent, role, issuer.token()), interval=0.5)


def test_an_entry_may_have_a_final_slash_and_an_unused_one_is_logged(add_role, configured, tmp_path):
    with Issuer() as issuer:
        role = add_role(issuer=issuer)
    (tmp_path / "keys.json").write_text(json.dumps(issuer.key_set()))
    agent = configured('keys_file = "keys.json"', f"{issuer.url}/", f"{issuer.url}/typo")
    assert accepts(agent, role, issuer.token())
    assert not accepts(agent, role, issuer.token(iss=f"{issuer.url}/"))
    assert agent.log().count("is not used") == 1 and f"{issuer.url}/typo is not used" in agent.log()


def test_keys_with_slips_are_read_and_unused_ones_are_logged(broker, add_role):
    with Issuer("RS256") as issuer:
        (good,) = issuer.key_set()["keys"]
        modulus = issuer.key.public_key().public_numbers().n.to_bytes(256)
        usable = {
            "zero": {"n": b64url(b"\0" + modulus)},
            "padded": {"n": b64encode(modulus).decode()},
            "spiffe": {"use": "jwt-svid"},
            "empty": {"use": ""},
            "chain": {"x5c": "text"},
        }
        unused = {
            "for-encryption": ({"use": "enc"}, "its `use`"),
            "for-wrapping": ({"key_ops": ["wrapKey"]}, "its `key_ops`"),
            "short": ({"n": b64url(modulus[:128])}, "an RSA key must have 2048"),
            "damaged": ({"n": "!"}, "its `n` is missing, or not base64"),
            "shared": ({"kty": "oct", "k": "aHVudGVyMg"}, "its `kty`"),
            "koblitz": ({"kty": "EC", "crv": "secp256k1"}, "its `crv`"),
        }
        changes = usable | {kid: change for kid, (change, _) in unused.items()}
        issuer.key_set = lambda: {"keys": [good | change | {"kid": kid} for kid, change in changes.items()]}
        role = add_role(issuer=issuer)
        tokens = {kid: jwt.encode(issuer.claims(), issuer.key, "RS256", {"kid": kid}) for kid in changes}
        assert {kid for kid, token in tokens.items() if accepts(broker, role, token)} == set(usable)
    for kid, (_, reason) in unused.items():
        assert broker.log().count(f"issuer {issuer.url}: key `{kid}` is not used: {reason}") == 1
    assert "aHVudGVyMg" not in broker.log()


def test_a_key_set_that_cannot_be_read_is_explained(broker, cluster, broker_identity, issuer, add_role, tmp_path):
    (key,) = issuer.key_set()["keys"]
    with_comma = f'{{"keys": [\n{json.dumps(key)},\n]}}'
    config = tmp_path / "agent.toml"
    config.write_text(f'[[login.issuer]]\nurl = "{issuer.url}"\nkeys_file = "keys.json"\n')
    for text, reason in (
        (with_comma, "trailing comma at line 3"),
        (json.dumps(key), '{"keys": [KEY, ...]}'),
        ("-----BEGIN PUBLIC KEY-----\n", "it is PEM"),
        (json.dumps({"keys": [key | {"use": "enc"}]}), f"key `{issuer.key_id}` is not used: its `use`"),
    ):
        (tmp_path / "keys.json").write_text(text)
        command = [BIN / "symbolon-agent", "--config", config, "--vault", "127.0.0.1:0"]
        assert reason in run(*command, env=cluster.env(broker_identity), check=False).stderr

    with Issuer() as careless:
        careless.key_set = with_comma.encode
        assert try_login(broker, add_role(issuer=careless), careless.token()).status_code == 503
    assert f"{careless.jwks_uri}: the answer is not JSON: trailing comma at line 3" in broker.log()


@pytest.mark.parametrize(("path", "fetches_elsewhere"), [("/jwks_uri", 1), ("/openid/v1/jwks", 0)])
def test_the_token_for_fetching_keys_stays_with_the_issuer(add_role, configured, tmp_path, path, fetches_elsewhere):
    (tmp_path / "token").touch(0o600)
    (tmp_path / "token").write_text("of-the-agent\n")
    with Issuer() as issuer, Issuer() as elsewhere:
        issuer.jwks_uri = elsewhere.url + path
        elsewhere.key_set = issuer.key_set
        role = add_role(issuer=issuer)
        assert accepts(configured('token_file = "token"', issuer.url), role, issuer.token())
    assert issuer.authorizations == {"Bearer of-the-agent"}
    assert elsewhere.authorizations <= {None} and elsewhere.key_fetches == fetches_elsewhere


def test_keys_follow_a_few_redirects_without_the_token(add_role, configured, tmp_path):
    (tmp_path / "token").touch(0o600)
    (tmp_path / "token").write_text("of-the-agent\n")
    with Provider().with_tls(tmp_path) as issuer, Provider().with_tls(tmp_path) as mirror, Issuer() as plain:
        role = add_role(issuer=issuer)
        mirror.key_set = plain.key_set = issuer.key_set
        issuer.canned = {DISCOVERY: (302, "/moved"), "/moved": issuer.answer(DISCOVERY, {})}

        def status_and_log(location):
            issuer.canned["/jwks_uri"] = 302, location
            with configured('token_file = "token"\nca_file = "tls.crt"', issuer.url) as broker:
                return try_login(broker, role, issuer.token()).status_code, broker.log()

        assert status_and_log(mirror.jwks_uri)[0] == 200
        for location, reason in (plain.jwks_uri, "missing or not safe"), ("/jwks_uri", "more than 3 redirects"):
            status, log = status_and_log(location)
            assert status == 503 and reason in log
    assert issuer.authorizations == {"Bearer of-the-agent"}
    assert mirror.authorizations == {None} and not plain.authorizations


def test_keys_and_reviews_go_through_a_proxy(add_role, configured, tmp_path):
    (tmp_path / "token").touch(0o600)
    (tmp_path / "token").write_text("of-the-agent\n")
    with Provider().with_tls(tmp_path) as issuer, Proxy(issuer.server_port) as proxy:
        role, reviews = add_role(issuer=issuer), "/apis/authentication.k8s.io/v1/tokenreviews"
        issuer.canned[reviews] = 201, {"status": {"authenticated": True, "audiences": [AUDIENCE]}}
        way = f'proxy = "{proxy.url}"\nca_file = "tls.crt"\n'
        settings = f'{way}[login.issuer.token_review]\n{way}url = "{issuer.url}"\ntoken_file = "token"'
        assert accepts(configured(settings, issuer.url), role, issuer.token())
        assert issuer.paths == [DISCOVERY, "/jwks_uri", reviews] and proxy.tunnels == 3

        def assert_down(settings, reason):
            with configured(settings, issuer.url) as broker:
                assert try_login(broker, role, issuer.token()).status_code == 503 and reason in broker.log()

        assert_down(f'proxy = "{proxy.url}"', "TLS: invalid peer certificate")
        proxy.port_behind = None
        assert_down(way, "the proxy did not open a tunnel: status 403")
        assert len(issuer.paths) == 3


@pytest.mark.parametrize(
    ("entries", "reason"),
    [
        (['proxy = "http://user:hunter2@127.0.0.1:1"'], "issuer 1 has a `proxy` that is not http://HOST:PORT"),
        (['proxy = "https://127.0.0.1:1"'], "has a `proxy`"),
        (['proxy = "127.0.0.1:1"'], "has a `proxy`"),
        (['scope = "groups"'], "`scope` without openid"),
        (['client_auth = "private_key_jwt"'], "client_auth"),
        (['client_id = "app"'], "which for a login role is its audience"),
        (['roles = [""]'], "invalid pattern in `roles`"),
        (['mount = "auth/staging"'], "invalid `mount`"),
        (['mount = "staging/"'], "invalid `mount`"),
        (['default_role = "no name"'], "`default_role` that is not a valid name"),
        (["", ""], "issuer 2 has the `url` of an earlier one"),
        (["", 'roles = ["a"]\nkeys_url = "http://127.0.0.1:1/a"'], "issuer 1 shares its `url` with another server"),
        (['default_role = "a"', 'roles = ["b"]\ndefault_role = "b"'], "issuer 2 has a second `default_role`"),
    ],
)
def test_a_mistake_in_an_entry_stops_the_agent(cluster, broker_identity, tmp_path, entries, reason):
    config = tmp_path / "agent.toml"
    config.write_text("".join(f'[[login.issuer]]\nurl = "http://127.0.0.1:1"\n{entry}\n' for entry in entries))
    command = [BIN / "symbolon-agent", "--config", config, "--vault", "127.0.0.1:0"]
    told = run(*command, env=cluster.env(broker_identity), check=False).stderr
    assert reason in told and "hunter2" not in told


def test_a_token_logs_in_only_if_its_review_confirms_it(issuer, add_role, configured, tmp_path):
    (tmp_path / "token").touch(0o600)
    (tmp_path / "token").write_text("of-the-agent\n")
    role = add_role()
    with Issuer() as api_server:
        broker = configured(f'token_review = {{ url = "{api_server.url}", token_file = "token" }}', issuer.url)
        assert try_login(broker, role, issuer.token(aud="other")).status_code == 400
        assert not api_server.authorizations
        for review, status in (
            ((201, {"status": {"authenticated": True, "audiences": [AUDIENCE]}}), 200),
            ((201, {"status": {"authenticated": True, "audiences": ["other"]}}), 400),
            ((201, {"status": {"authenticated": True}}), 400),
            ((201, {"status": {"error": "the pod is gone"}}), 400),
            ((200, b"<html>"), 503),
            ((403, {"status": "Failure"}), 503),
        ):
            api_server.answer = lambda *_, review=review: review
            assert try_login(broker, role, issuer.token()).status_code == status
    assert api_server.authorizations == {"Bearer of-the-agent"}
    assert "system:auth-delegator" in broker.log() and "the pod is gone" in broker.log()
    with Issuer() as unlisted:
        refused = try_login(broker, add_role("--replace", issuer=unlisted), unlisted.token(**{"kubernetes.io": {}}))
    assert refused.status_code == 503 and "no [[login.issuer]] whose `url`" in refused.text


def test_an_issuer_without_discovery_gets_a_warning(cluster, broker_identity, issuer, name):
    add = [BIN / "symbolon", "login-role", "add", "--broker=login-broker", "--method=jwt", "--audience=a"]
    for number, url in enumerate(("http://issuer.test", "issuer.test", "https://issuer.test", issuer.url)):
        told = run(*add, f"{name}{number}", "--claim=sub=a", "--issuer", url, env=cluster.env()).stderr
        assert ("cannot be discovered" in told) == (number < 2), url
