"""What the tests of logins share."""

import json
import re

import hvac
import pytest
import requests
from botocore.config import Config
from hvac.exceptions import Forbidden

from aws_client import REGION, connect, session
from harness import BIN, Process, run
from issuer import AUDIENCE
from vault_support import b64

BROKER = "login-broker"
KEY = "login-key"
TEXT = b64(b"card 4242")


class Person:
    """Has a home of their own, and no genesis file or identity."""

    def __init__(self, home, agent):
        self.home, self.env = home, {"HOME": str(home), "SYMBOLON_AGENT": agent.vault}

    def run(self, *args, check=True, **more):
        return run(BIN / "symbolon", *args, env=self.env, check=check, **more)

    def start_login(self, role, *flags):
        return Process([BIN / "symbolon", "login", "--role", role, *flags], self.home / "login.log", self.env)

    def name(self):
        return json.loads(self.run("session", "show", "-o", "json").stdout)["name"]


def prompt(login, pattern):
    return login.wait_for("the prompt", lambda: re.search(pattern, login.log()))[1]


def for_people(issuer_url):
    return ["oidc", "--issuer", issuer_url, "--audience", AUDIENCE, "--claim", "sub=*@example.com"]


def log_in(agent, role, token):
    """A Vault client with the session's token, and the login's answer as `granted`."""
    vault = hvac.Client(agent.vault)
    vault.granted = vault.auth.jwt.jwt_login(role, token)["auth"]
    return vault


def try_login(agent, role, token):
    return requests.post(f"{agent.vault}/v1/auth/jwt/login", json={"role": role, "jwt": token}, timeout=60)


def accepts(agent, role, token):
    return try_login(agent, role, token).ok


def sessions(cluster, role):
    return cluster.json("session", "list", "--role", role)["sessions"]


def child_of(vault, **settings):
    granted = vault.auth.token.create(**settings)["auth"]
    child = hvac.Client(vault.url, granted["client_token"])
    child.granted = granted
    return child


def encrypt(vault, key=KEY):
    return vault.secrets.transit.encrypt_data(key, TEXT)["data"]["ciphertext"]


def decrypt(vault, ciphertext, key=KEY):
    return vault.secrets.transit.decrypt_data(key, ciphertext)["data"]["plaintext"]


def assert_denied(ciphertext, *clients):
    """At the first attempt: the holders refuse, whatever an agent has cached."""
    for vault in clients:
        with pytest.raises(Forbidden):
            decrypt(vault, ciphertext)


def role_arn(role):
    return f"arn:aws:iam::123456789012:role/{role}"


def sts_login(agent, role, token, **more):
    """Returns the answer of AssumeRoleWithWebIdentity."""
    config = Config(retries={"total_max_attempts": 1})
    sts = session().client("sts", endpoint_url=agent.aws, region_name=REGION, config=config)
    parameters = {"RoleArn": role_arn(role), "RoleSessionName": "test", "WebIdentityToken": token} | more
    return sts.assume_role_with_web_identity(**parameters)


def assume_role(agent, role, token, **more):
    """Returns the settings of a boto3 client."""
    keys = sts_login(agent, role, token, **more)["Credentials"]
    return {
        "aws_access_key_id": keys["AccessKeyId"],
        "aws_secret_access_key": keys["SecretAccessKey"],
        "aws_session_token": keys["SessionToken"],
    }


def kms_as(agent, role, token):
    return connect(agent, **assume_role(agent, role, token))
