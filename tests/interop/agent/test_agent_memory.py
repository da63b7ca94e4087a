"""An agent that has gone idle holds nothing of what it served."""

import os
from base64 import b64decode

import grpc
import pytest
import requests

from harness import Agent, Cluster
from residue import CONNECTION_SECONDS, WIPING_SECONDS, Served
from test_kms_plugin import DecryptRequest, EncryptRequest, EncryptResponse

VALUES = 20


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        cluster.cli("key", "create", "secrets", "--purpose", "encrypt")
        cluster.cli("key", "create", "data", "--purpose", "encrypt")
        cluster.cli("key", "create", "quantum", "--purpose", "encrypt", "--post-quantum")
        with Agent(cluster, tmp_path_factory.mktemp("setup")) as agent, requests.Session() as session:
            vault = caller(agent, session)
            vault("sys/mounts/pki", type="pki")
            vault("pki/root/generate/internal", common_name="Root", key_type="ed25519")
            for kind in "ec", "ed25519", "rsa":
                vault(f"pki/roles/{kind}", allow_any_name=True, key_type=kind, ttl="1h")
        yield cluster


def caller(agent, session):
    def call(path, method="POST", **body):
        headers = {"X-Vault-Token": agent.token}
        reply = session.request(method, f"{agent.vault}/v1/{path}", json=body or None, headers=headers, verify=agent.ca)
        assert reply.ok, reply.text
        return reply.json()["data"] if reply.content else None

    return call


def serve_vault(vault, served):
    for number in range(VALUES):
        key = ("data", "quantum")[number % 2]
        sealed = vault(f"transit/encrypt/{key}", plaintext=served.base64("plaintext", os.urandom(48)))
        vault(f"transit/decrypt/{key}", ciphertext=sealed["ciphertext"])
        served.base64("data key", b64decode(vault(f"transit/datakey/plaintext/{key}")["plaintext"]))
        vault(f"secret/data/{number}", data={"password": served.base64("secret", os.urandom(24))})
        vault(f"secret/data/{number}", "GET")
        kind = "rsa" if number % 10 == 0 else ("ec", "ed25519")[number % 2]
        served.private_key(vault(f"pki/issue/{kind}", common_name="www.example.org")["private_key"])


def serve_google(agent, session, served):
    url = f"{agent.gcp}/v1/projects/p/locations/global/keyRings/default/cryptoKeys/data"
    options = {"headers": {"Authorization": f"Bearer {agent.token}"}, "verify": agent.ca}
    for _ in range(VALUES):
        plaintext = served.base64("plaintext of Google's API", os.urandom(32))
        sealed = session.post(f"{url}:encrypt", json={"plaintext": plaintext}, **options).json()["ciphertext"]
        assert session.post(f"{url}:decrypt", json={"ciphertext": sealed}, **options).json()["plaintext"] == plaintext


def serve_kubernetes(channel, served):
    def call(method, request):
        return channel.unary_unary(f"/v2.KeyManagementService/{method}")(type(request).serialize(request), timeout=60)

    for _ in range(VALUES):
        seed = os.urandom(32)
        served.add("seed", seed)
        sealed = EncryptResponse.deserialize(call("Encrypt", EncryptRequest(plaintext=seed)))
        assert seed in call("Decrypt", DecryptRequest(ciphertext=sealed.ciphertext, key_id=sealed.key_id))


@pytest.mark.parametrize(
    ("has_tls", "hangs_up"),
    [(True, True), *(pytest.param(*case, marks=pytest.mark.long) for case in [(False, True), (True, False)])],
)
def test_an_idle_agent_holds_nothing_that_it_served(cluster, tmp_path, has_tls, hangs_up):
    served = Served()
    args = ["--kubernetes", tmp_path / "kms.sock", "--key", "data"]
    with (
        Agent(cluster, tmp_path, args=args + (["--config", tmp_path / "agent.toml"] if has_tls else [])) as agent,
        requests.Session() as session,
        grpc.insecure_channel(agent.address("kubernetes"), [("grpc.default_authority", "localhost")]) as channel,
    ):
        serve_vault(caller(agent, session), served)
        serve_google(agent, session, served)
        serve_kubernetes(channel, served)
        # The control: an open connection has its last call in its buffers.
        assert served.found_in(agent.process)
        if hangs_up:
            session.close()
            channel.close()
        served.assert_gone(agent.process, WIPING_SECONDS + (0 if hangs_up else CONNECTION_SECONDS))
        if not hangs_up:
            serve_kubernetes(channel, served)
