"""Logins through AWS's STS."""

import json
import time
from datetime import datetime

import hvac
import pytest
import requests
from botocore.exceptions import ClientError

import aws_client
from harness import run, wait_for
from issuer import AUDIENCE, Issuer
from login_support import KEY, assume_role, kms_as, role_arn, sessions, sts_login

CLAIM = "https://aws.amazon.com/"


def refused(code, words=""):
    return pytest.raises(ClientError, match=rf"\({code}\).*{words}")


def minutes_left(answer):
    return round((answer["Credentials"]["Expiration"].timestamp() - time.time()) / 60)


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
    others = assume_role(broker, role, issuer.token())["aws_secret_access_key"]
    for guess in ("guess", others):
        with aws_client.refused("InvalidSignature"):
            aws_client.decrypt(aws_client.connect(broker, **keys | {"aws_secret_access_key": guess}), blob)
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


def test_credentials_last_no_longer_than_the_role_says(broker, cluster, issuer, add_role):
    def minutes(**asked):
        return minutes_left(sts_login(broker, role, issuer.token(), **asked))

    role = add_role("--ttl", "15m", "--max-ttl", "2h")
    assert minutes() == 15
    (session,) = sessions(cluster, role)
    assert round((datetime.fromisoformat(session["ends"]).timestamp() - time.time()) / 60) == 15
    assert minutes(DurationSeconds=7200) == 120
    with refused("ValidationError", "exceeds the login role's 7200 seconds"):
        minutes(DurationSeconds=7201)
    assert len(sessions(cluster, role)) == 2

    add_role("--replace", "--ttl", "8h")
    wait_for("the new role", lambda: minutes() == 60)
    # Some clients always ask for an hour.
    add_role("--replace", "--max-ttl", "10m")
    wait_for("the new role", lambda: minutes(DurationSeconds=3600) == 10)


def test_an_issuer_restricts_its_token_with_the_claims_of_aws(broker, issuer, role):
    def log_in(claim, value, **asked):
        return sts_login(broker, role, issuer.token(**{CLAIM + claim: value}), **asked)

    other = role_arn("other")
    for roles in [other, role_arn(role)], f"{other};{role_arn(role)}":
        assert log_in("roles", roles)["SubjectFromWebIdentityToken"] == "job-1"
    assert [minutes_left(log_in("session_duration", seconds)) for seconds in (900, "1200", 7200)] == [15, 20, 60]
    for claim, value in ("roles", [other]), ("roles", other), ("roles", []), ("session_duration", 60):
        with refused("InvalidIdentityToken", claim):
            log_in(claim, value)
    log_in("role_session_name", "build-7", RoleSessionName="build-7")
    with refused("ValidationError", "RoleSessionName"):
        log_in("role_session_name", "build-7", RoleSessionName="build-8")


def test_the_answer_and_the_log_say_who_logged_in(broker, cluster, issuer, role):
    answer = sts_login(broker, role, issuer.token(), RoleSessionName="build-7")
    assert (answer["Audience"], answer["Provider"]) == (AUDIENCE, issuer.url)
    (session,) = sessions(cluster, role)
    assert f"job-1 logged in as {role} from 127.0.0.1: session {session['id']}, named build-7" in broker.log()


def test_refusals_have_the_codes_of_aws(broker, issuer, add_role):
    role = add_role()
    with refused("ExpiredTokenException"):
        sts_login(broker, role, issuer.token(exp=int(time.time()) - 60))
    with refused("ValidationError", "`PolicyArns` is not supported"):
        sts_login(broker, role, issuer.token(), PolicyArns=[{"arn": "arn:aws:iam::aws:policy/ReadOnlyAccess"}])
    with Issuer() as gone:
        add_role("--replace", issuer=gone)
    with refused("IDPCommunicationError"):
        sts_login(broker, role, gone.token())


def test_a_secret_id_is_no_web_identity(broker, cluster, add_role):
    role = add_role(method=["approle"])
    secret_id = cluster.cli("login-role", "secret-id", role, "web1", "--out", "-").strip()
    with refused("InvalidIdentityToken", "takes a secret id"):
        sts_login(broker, role, secret_id)


def test_parameters_in_the_query_count_too(broker, cluster, issuer, role):
    def post(query, form):
        return requests.post(broker.aws, params=query, data=form, timeout=60)

    login = {"Action": "AssumeRoleWithWebIdentity", "RoleArn": role_arn(role), "WebIdentityToken": issuer.token()}
    assert "`Policy` is not supported" in post({"Policy": "{}"}, login).text
    assert "given twice" in post({"Policy": "{}"}, login | {"Policy": ""}).text
    assert sessions(cluster, role) == []
    assert "<SessionToken>" in post(login, None).text
    assert login["WebIdentityToken"][-30:] not in broker.log()
