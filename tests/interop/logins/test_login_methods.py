"""Which credentials open a session, and which do not."""

import hmac
import json
import time
from concurrent.futures import ThreadPoolExecutor

import hvac
import jwt
import pytest
import requests
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from hvac.exceptions import Forbidden, InvalidRequest, VaultDown

import aws_client
import gcp_client
from harness import run, wait_for
from issuer import AUDIENCE, NEW_KEY, Issuer, b64url
from login_support import BROKER, KEY, TEXT, assume_role, decrypt, encrypt, kms_as, log_in


def accepts(agent, role, token):
    return requests.post(f"{agent.vault}/v1/auth/jwt/login", json={"role": role, "jwt": token}, timeout=60).ok


def sessions(cluster, role):
    return cluster.json("session", "list", "--role", role)["sessions"]


@pytest.mark.parametrize("algorithm", NEW_KEY)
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
        "no token with a public-key signature": [f"{unsigned('none')}.", confused, "hunter2-hunter2"],
        "no key of the issuer": [
            jwt.encode(issuer.claims(), NEW_KEY["ES256"](), "ES256", {"kid": issuer.key_id}),
            f"{unsigned('ES256')}.{signature}",
            f"{unsigned('ES256')}.",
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


def test_failed_logins_are_limited_for_each_role(broker, cluster, issuer, role):
    def attempt(role):
        return requests.post(f"{broker.vault}/v1/auth/jwt/login", json={"role": role, "jwt": "guess"}, timeout=60)

    statuses = [attempt(role).status_code for _ in range(200)]
    assert 429 not in statuses[:20] and statuses.count(429) > 100
    assert attempt(f"{role}x").status_code != 429
    assert log_in(broker, role, issuer.token()).is_authenticated()
    assert broker.log().count(f"a login as {role} from 127.0.0.1 failed") == statuses.count(400)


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


def test_keys_come_from_a_file(broker, cluster, broker_identity, add_role, start_agent, tmp_path):
    with Issuer() as issuer:
        role = add_role(issuer=issuer)
    with pytest.raises(VaultDown, match="issuer's keys"):
        log_in(broker, role, issuer.token())
    (tmp_path / "keys.json").write_text(json.dumps(issuer.key_set()))
    (tmp_path / "agent.toml").write_text(f'[[login.issuer]]\nurl = "{issuer.url}"\nkeys_file = "keys.json"\n')
    agent = start_agent(cluster, broker_identity, ["--config", tmp_path / "agent.toml"])
    assert log_in(agent, role, issuer.token()).is_authenticated()
    issuer.rotate()
    (tmp_path / "keys.json").write_text(json.dumps(issuer.key_set()))
    wait_for("the new key", lambda: accepts(agent, role, issuer.token()), interval=0.5)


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


def test_sts_gives_temporary_credentials(broker, cluster, issuer, role):
    keys = assume_role(broker, role, issuer.token(), DurationSeconds=900)
    kms = aws_client.connect(broker, **keys)
    blob = aws_client.encrypt(kms, KEY)
    assert aws_client.decrypt(kms, blob) == b"data"
    sts = aws_client.session().client("sts", endpoint_url=broker.aws, region_name=aws_client.REGION, **keys)
    (session,) = sessions(cluster, role)
    assert sts.get_caller_identity()["Arn"] == f"arn:aws:sts::123456789012:assumed-role/{role}/{session['id']}"

    # A session token travels beside each signature, so it is no credential by itself.
    assert not hvac.Client(broker.vault, keys["aws_session_token"]).is_authenticated()
    with aws_client.refused("InvalidSignature"):
        aws_client.decrypt(aws_client.connect(broker, **keys | {"aws_secret_access_key": "guess"}), blob)
    with pytest.raises(ClientError, match="InvalidIdentityToken"):
        kms_as(broker, role, issuer.token(aud="other"))
    with pytest.raises(ClientError, match="would not be enforced"):
        assume_role(broker, role, issuer.token(), Policy='{"Statement": []}')
    cluster.cli("session", "revoke", session["id"])
    # The holders refuse at once, and the agent itself when its cached view of the session ends.
    with pytest.raises(ClientError, match="AccessDenied|UnrecognizedClient"):
        aws_client.decrypt(kms, blob)


def test_the_aws_command_logs_in_with_a_token_file(broker, issuer, role, tool, tmp_path):
    (tmp_path / "token").write_text(issuer.token())
    env = {
        "AWS_ENDPOINT_URL": broker.aws,
        "AWS_DEFAULT_REGION": aws_client.REGION,
        "AWS_ROLE_ARN": f"arn:aws:iam::123456789012:role/{role}",
        "AWS_WEB_IDENTITY_TOKEN_FILE": str(tmp_path / "token"),
    }
    answer = run(tool("aws"), "kms", "generate-data-key", "--key-id", KEY, "--key-spec", "AES_256", env=env)
    assert json.loads(answer.stdout)["KeyId"] == f"arn:aws:kms:{aws_client.REGION}:123456789012:key/{KEY}"
