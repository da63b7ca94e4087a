"""Which credentials open a session, and which do not."""

import hmac
import json
import time
from concurrent.futures import ThreadPoolExecutor

import hvac
import jwt
import pytest
import requests
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from hvac.exceptions import Forbidden, InvalidRequest

import gcp_client
from harness import STRICT
from issuer import ALGORITHM, AUDIENCE, NEW_KEY, Issuer, b64url
from login_support import BROKER, KEY, TEXT, accepts, decrypt, encrypt, log_in, sessions


@pytest.mark.parametrize("algorithm", [name for name in NEW_KEY if not STRICT or name.startswith(("RS", "PS"))])
def test_a_token_gives_the_rights_of_the_role(broker, cluster, add_role, algorithm):
    with Issuer(algorithm) as issuer:
        role = add_role("--ttl", "10m", issuer=issuer)
        vault = log_in(broker, role, issuer.token(aud=["other", AUDIENCE]))
    assert (vault.granted["lease_duration"], vault.granted["renewable"]) == (600, True)
    assert decrypt(vault, encrypt(vault)) == TEXT
    with pytest.raises(Forbidden):
        vault.secrets.transit.rotate_key(KEY)
    assert [(one["id"], one["subject"]) for one in sessions(cluster, role)] == [(vault.granted["accessor"], "job-1")]


def test_concurrent_logins_share_log_entries_but_not_their_roles_or_subjects(broker, cluster, issuer, role):
    other = f"{role}x"
    cluster.cli("login-role", "add", other, "--broker", BROKER, "--method", "approle")
    secret_id = cluster.cli("login-role", "secret-id", other, "host", "--out", "-").strip()

    def session_of(number):
        if number % 4:
            return log_in(broker, role, issuer.token(sub=f"job-{number}")).granted["accessor"], f"job-{number}"
        return hvac.Client(broker.vault).auth.approle.login(other, secret_id)["auth"]["accessor"], "host"

    with ThreadPoolExecutor(20) as pool:
        opened = dict(pool.map(session_of, range(60)))
    assert {one["id"]: one["subject"] for one in sessions(cluster, role) + sessions(cluster, other)} == opened
    assert {one["subject"] for one in sessions(cluster, other)} == {"host"}
    entries = cluster.json("audit", "log", "--action", "open-session")["entries"]
    details = [entry["detail"] for entry in entries if f"`{role}`" in entry["detail"]]
    assert len(details) < 45 and all(one["id"] in "".join(details) for one in sessions(cluster, role))


def test_no_other_token_opens_a_session_or_reaches_a_log(broker, cluster, issuer, role):
    def unsigned(algorithm):
        parts = {"alg": algorithm, "kid": issuer.key_id}, issuer.claims()
        return ".".join(b64url(json.dumps(part).encode()) for part in parts)

    public_key = issuer.key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    confused = f"{unsigned('HS256')}.{b64url(hmac.digest(public_key, unsigned('HS256').encode(), 'sha256'))}"
    now, signature = int(time.time()), issuer.token(sub="stranger").rpartition(".")[2]
    refusals = {
        "has expired": [issuer.token(exp=now - 60)],
        "not valid yet": [issuer.token(nbf=now + 600)],
        "another issuer": [issuer.token(iss=f"{issuer.url}/")],
        "another audience": [issuer.token(aud="other"), issuer.token(aud=[])],
        "no valid claim": [issuer.token(**{claim: None}) for claim in ("iss", "aud", "exp")],
        "claim `sub`": [issuer.token(sub="stranger"), issuer.token(sub=None)],
        "algorithm is none": [f"{unsigned('none')}."],
        "algorithm is HS256": [confused],
        "not a JSON Web Token": ["hunter2-hunter2"],
        "no key of the issuer": [
            jwt.encode(issuer.claims(), NEW_KEY[ALGORITHM](), ALGORITHM, {"kid": issuer.key_id}),
            f"{unsigned(ALGORITHM)}.{signature}",
            f"{unsigned(ALGORITHM)}.",
        ],
    }
    for reason, tokens in refusals.items():
        for token in tokens:
            with pytest.raises(InvalidRequest, match=reason):
                log_in(broker, role, token)
            assert token[-30:] not in broker.log()
    assert broker.log().count(f"a login as {role} from 127.0.0.1 failed") == sum(map(len, refusals.values()))
    assert sessions(cluster, role) == []

    token = issuer.token()
    session_token = log_in(broker, role, token).token
    logs = broker.log() + "".join(map(cluster.log, cluster.NODES))
    assert token[-30:] not in logs and session_token not in logs


def test_a_token_that_cannot_be_read_is_told_why(broker, issuer, role):
    def with_header(**members):
        return f"{b64url(json.dumps(members).encode())}.{issuer.token().partition('.')[2]}"

    def signed(claims, **members):
        return jwt.api_jws.encode(claims.encode(), issuer.key, ALGORITHM, members)

    for token, reason in (
        (with_header(alg="ES256K"), "algorithm is ES256K"),
        (with_header(alg="hunter2"), "algorithm is unknown"),
        (f"Bearer {issuer.token()}", "starts with `Bearer`"),
        (f'"{issuer.token()}"', "a quote"),
        (with_header(alg="RSA-OAEP", enc="A256GCM") + ".a.b", "is encrypted"),
        (issuer.token(padding="x" * 30_000), "at most 32768 bytes"),
        (with_header(alg=ALGORITHM, kid=7), "header has the wrong type"),
        (signed(json.dumps(issuer.claims()), crit=["x"], x=1), "extension"),
        (signed("text"), "not a JSON object"),
    ):
        with pytest.raises(InvalidRequest, match=reason):
            log_in(broker, role, token)


@pytest.mark.ordinary
def test_es512_is_checked_like_any_other_algorithm(broker, add_role):
    with Issuer("ES512") as issuer:
        role, message = add_role(issuer=issuer), issuer.token().rpartition(".")[0]
        for token, reason in (
            (issuer.token(exp=int(time.time()) - 60), "has expired"),
            (issuer.token(aud="other"), "another audience"),
            (issuer.token(iss="other"), "another issuer"),
            (jwt.encode(issuer.claims(), issuer.key, "ES512", {"crit": ["x"], "x": 1}), "extension"),
            (jwt.encode(issuer.claims(), NEW_KEY["ES512"](), "ES512"), "no key of the issuer"),
            (f"{message}.{issuer.token(sub='stranger').rpartition('.')[2]}", "no key of the issuer"),
            (f"{message}.", "no key of the issuer"),
        ):
            with pytest.raises(InvalidRequest, match=reason):
                log_in(broker, role, token)


def test_a_token_from_the_future_is_refused(broker, issuer, role):
    now = int(time.time())
    for issued, reason in (now + 86_400, "`iat` lies in the future"), ("soon", "no valid claim `iat`"):
        with pytest.raises(InvalidRequest, match=reason):
            log_in(broker, role, issuer.token(iat=issued))
    for issued in now + 10, now - 0.5, None:
        assert log_in(broker, role, issuer.token(iat=issued)).is_authenticated()


def test_a_pods_token_ends_when_kubernetes_has_replaced_it(broker, issuer, add_role):
    def token(warnafter, uid="first"):
        private = {"serviceaccount": {"name": "web", "uid": uid}, "warnafter": warnafter}
        return issuer.token(sub="system:serviceaccount:shop:web", exp=now + 365 * 86_400, **{"kubernetes.io": private})

    now = int(time.time())
    method = ["kubernetes", "--issuer", issuer.url, "--audience", AUDIENCE, "--service-account", "shop/web"]
    role = add_role("--claim", "/kubernetes.io/serviceaccount/uid=first", method=method)
    kubernetes = hvac.Client(broker.vault).auth.kubernetes
    assert kubernetes.login(role, token(now + 600))["auth"]["metadata"]["subject"] == "system:serviceaccount:shop:web"
    for refused, reason in (
        (token(now - 60), "expired by its `warnafter`"),
        (token("never"), "no valid claim `warnafter`"),
        (token(now + 600, uid="second"), "serviceaccount/uid"),
    ):
        with pytest.raises(InvalidRequest, match=reason):
            kubernetes.login(role, refused)


def test_the_id_token_of_another_application_is_refused(broker, issuer, add_role):
    role = add_role(method=["oidc", "--issuer", issuer.url, "--audience", AUDIENCE, "--claim", "sub=job-*"])
    foreign = issuer.token(aud=[AUDIENCE, "wiki"], azp="wiki")
    with pytest.raises(InvalidRequest, match="another application"):
        log_in(broker, role, foreign)
    assert accepts(broker, role, issuer.token(aud=[AUDIENCE, "wiki"], azp=AUDIENCE))
    assert accepts(broker, role, issuer.token(azp="a service account"))
    add_role("--replace", "--claim", "azp=wiki")
    assert accepts(broker, role, foreign)


def test_an_email_address_that_nobody_has_verified(broker, issuer, add_role):
    def token(verified):
        return issuer.token(email="alice@example.com", email_verified=verified)

    role = add_role("--subject-claim", "email")
    warning = f"login role {role} trusts `email` in a token without `email_verified`"
    assert [accepts(broker, role, token(given)) for given in (True, "true", False, [False])] == [1, 1, 0, 0]
    assert warning not in broker.log()
    assert accepts(broker, role, token(None)) and accepts(broker, role, token(None))
    assert broker.log().count(warning) == 1
    add_role("--replace", "--subject-claim", "email", "--claim", "email_verified=true")
    assert [accepts(broker, role, token(given)) for given in (None, True)] == [False, True]


def test_only_the_domain_of_an_email_address_may_have_another_case(broker, issuer, add_role):
    role = add_role("--claim", "email=alice@example.com", "--claim", "email=*@example.org", "--subject-claim", "email")
    for email in "alice@Example.COM", "Bob@Example.org":
        assert log_in(broker, role, issuer.token(email=email)).granted["metadata"]["subject"] == email
    # Unicode has further capitals, and those make another domain.
    for email in "Alice@example.com", "bob@Example.org.test", "bob@\N{CYRILLIC CAPITAL LETTER IE}xample.org":
        assert not accepts(broker, role, issuer.token(email=email)), email
    assert not accepts(broker, role, issuer.token(email="alice@example.com", sub="JOB-1"))


def test_a_numeric_subject_is_exact_or_refused(broker, issuer, add_role):
    role = add_role("--subject-claim", "id")
    assert log_in(broker, role, issuer.token(id=2**64 - 1)).granted["metadata"]["subject"] == str(2**64 - 1)
    for number in 108234567890123456789, 2**64, -(2**63) - 1:
        with pytest.raises(InvalidRequest, match="cannot be read exactly"):
            log_in(broker, role, issuer.token(id=number))


def test_a_login_warns_of_parameters_that_it_ignores(broker, issuer, role):
    reply = hvac.Client(broker.vault).write("auth/jwt/login", role=role, jwt=issuer.token(), ttl="5s", policies="none")
    assert reply["warnings"] == ["Endpoint ignored these unrecognized parameters: [policies ttl]"]


def test_failed_logins_are_limited_for_each_role(broker, cluster, issuer, role):
    def attempt(role):
        return requests.post(f"{broker.vault}/v1/auth/jwt/login", json={"role": role, "jwt": "guess"}, timeout=60)

    statuses = [attempt(role).status_code for _ in range(200)]
    assert 429 not in statuses[:20] and statuses.count(429) > 100
    assert attempt(f"{role}x").status_code != 429
    assert log_in(broker, role, issuer.token()).is_authenticated()
    assert broker.log().count(f"a login as {role} from 127.0.0.1 failed") == statuses.count(400)


def test_a_secret_id_logs_in_until_it_is_replaced_or_removed(broker, cluster, add_role):
    def log_in_with(secret_id):
        vault = hvac.Client(broker.vault)
        assert vault.auth.approle.login(role, secret_id)["auth"]["metadata"]["subject"] == "web1"
        return vault

    role = add_role(method=["approle"])
    first, second = (cluster.cli("login-role", "secret-id", role, "web1", "--out", "-").strip() for _ in range(2))
    vault = log_in_with(second)
    ciphertext = encrypt(vault)
    for wrong in (first, second[:-1], "web1"):
        with pytest.raises(InvalidRequest, match="invalid role or secret ID"):
            log_in_with(wrong)
    assert second not in cluster.cli("login-role", "show", role) + cluster.cli("audit", "log", "-o", "json")
    cluster.cli("login-role", "secret-id", role, "web1", "--remove")
    with pytest.raises(Forbidden):
        decrypt(vault, ciphertext)
    for secret_id in (first, second):
        with pytest.raises(InvalidRequest, match="invalid role or secret ID"):
            log_in_with(secret_id)
    with pytest.raises(InvalidRequest):
        hvac.Client(broker.vault).auth.approle.login(second, role)
    assert second not in broker.log() + "".join(map(cluster.log, cluster.NODES))


def test_only_a_named_broker_serves_a_role_and_it_uses_no_key(agent, broker, cluster, issuer, role, start_agent):
    with pytest.raises(InvalidRequest, match="--broker"):
        log_in(agent, role, issuer.token())
    other = start_agent(cluster, cluster.identity(f"{role}-broker", ("broker", None)), ["--broker"])
    with pytest.raises(InvalidRequest, match="not its broker"):
        log_in(other, role, issuer.token())
    vault = log_in(broker, role, issuer.token())
    assert not hvac.Client(other.vault, vault.token).is_authenticated()
    with pytest.raises(InvalidRequest, match="did not issue"):
        hvac.Client(other.vault, other.token).auth.token.revoke(vault.token)
    with pytest.raises(Forbidden):
        decrypt(hvac.Client(broker.vault, broker.token), encrypt(vault))
    assert cluster.json("login-role", "show", role)["brokers"] == [BROKER]


def test_a_token_works_with_every_agent_of_the_broker_and_with_google(
    broker, cluster, broker_identity, issuer, role, start_agent
):
    token, twin = log_in(broker, role, issuer.token()).token, start_agent(cluster, broker_identity, ["--broker"])
    assert encrypt(hvac.Client(twin.vault, token))
    google, key = gcp_client.connect(twin, token), f"{gcp_client.LOCATION}/keyRings/default/cryptoKeys/{KEY}"
    assert gcp_client.decrypt(google, key, gcp_client.encrypt(google, key)) == b"data"
    for place in (4, 20, len(token) - 2):
        changed = token[:place] + ("A" if token[place] != "A" else "B") + token[place + 1 :]
        assert not hvac.Client(twin.vault, changed).is_authenticated()
