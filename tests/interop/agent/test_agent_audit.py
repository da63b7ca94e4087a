"""`--audit-log`: a line for each call, which joins with the cluster's records and holds no secret."""

import json
import os
import resource
import secrets
import socket
import ssl
import stat
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from types import SimpleNamespace

import grpc
import hvac
import pytest
import requests

from applications import APPLICATIONS, Vault, outcome, round_trip
from harness import BIN, PATIENCE_SECONDS, Agent, Process, run, wait_for


def lines(file):
    return [json.loads(line) for line in file.read_text().splitlines()]


def ids(entries):
    return {request for entry in entries for request in entry["request_ids"]}


def records(cluster, **wanted):
    """The usage records of all nodes that have these values."""
    every = map(json.loads, cluster.cli("audit", "follow", "--once").splitlines())
    return [record for record in every if wanted.items() <= record.items()]


def recorded_ids(cluster, **wanted):
    return {record["request_id"] for record in records(cluster, **wanted)}


def call(url, token, method, path, **arguments):
    headers = {"X-Vault-Token": token, **arguments.pop("headers", {})}
    return requests.request(method, f"{url}/v1/{path}", headers=headers, timeout=PATIENCE_SECONDS, **arguments)


@pytest.fixture
def log(tmp_path):
    return tmp_path / "audit.jsonl"


@pytest.fixture
def start(cluster, start_agent, log):
    return lambda *args, identity=None: start_agent(cluster, identity, [*args, "--audit-log", log])


def test_each_http_api_writes_a_line_for_each_call(cluster, start, log, shared_key, name):
    agent = start("--console", "127.0.0.1:0", identity=cluster.identity(name, ("encrypter,decrypter", shared_key)))
    accessor = hvac.Client(agent.vault, agent.token).auth.token.lookup_self()["data"]["accessor"]
    assert f"line 1 of {agent.directory}/token has the accessor {accessor}" in agent.log()
    stranger = SimpleNamespace(token="unknown", access_key="UNKNOWN", secret_key="unknown")
    for application in APPLICATIONS:
        assert round_trip(application(agent), shared_key)
        assert outcome(application(agent, stranger).encrypt, shared_key, b"x") == application.UNAUTHENTICATED
    requests.get(f"{agent.address('console')}/keys?from=a", auth=("", agent.token), timeout=PATIENCE_SECONDS)
    assert call(agent.vault, "", "GET", "sys/health").ok

    entries = lines(log)[1:]
    google = f"/v1/projects/p/locations/global/keyRings/default/cryptoKeys/{shared_key}"
    shown = [(one["api"], one["accessor"], one["operation"], one.get("keys", one["path"])) for one in entries]
    assert shown == [
        ("vault", accessor, "update", f"/v1/transit/encrypt/{shared_key}"),
        ("vault", accessor, "update", f"/v1/transit/decrypt/{shared_key}"),
        ("vault", None, "update", f"/v1/transit/encrypt/{shared_key}"),
        ("aws", agent.access_key, "Encrypt", [shared_key]),
        ("aws", agent.access_key, "Decrypt", [shared_key]),
        ("aws", None, "Encrypt", "/"),
        ("gcp", accessor, "Encrypt", google),
        ("gcp", accessor, "Decrypt", google),
        ("gcp", None, "POST", f"{google}:encrypt"),
        ("console", accessor, "GET", "/keys"),
    ]
    assert [one["outcome"] for one in entries] == ["ok", "ok", "refused"] * 3 + ["ok"]
    refusals = [(one["status"], one.get("error")) for one in entries if one["outcome"] == "refused"]
    assert refusals == [(403, None), (400, "UnrecognizedClientException"), (401, "UNAUTHENTICATED")]
    assert {one["address"] for one in entries} == {"127.0.0.1"}
    assert [len(one["request_ids"]) for one in entries[:-1]] == [1, 1, 0] * 3
    assert ids(entries[:-1]) == recorded_ids(cluster, client=name, granted=True)
    assert stat.S_IMODE(log.stat().st_mode) == 0o600


def test_tokens_of_one_identity_are_told_apart(cluster, start, log, shared_key, name, tmp_path):
    file = tmp_path / "tokens"
    first, second = (secrets.token_hex(16) for _ in range(2))
    file.write_text(f"{first}\n{second}\n")
    for path in ("first", "second", "child", "denied"):
        cluster.cli("secret", "put", f"{name}/{path}", "--key", shared_key, input="value")
    grants = [("secret-reader", f"{name}/{path}") for path in ("first", "second", "child")]
    url = start("--token-file", file, identity=cluster.identity(name, *grants)).vault
    child = call(url, first, "POST", "auth/token/create").json()["auth"]
    tokens = {"first": first, "second": second, "child": child["client_token"]}
    accessors = {}
    for path, token in tokens.items():
        assert call(url, token, "GET", f"secret/data/{name}/{path}").ok
        found = call(url, second, "POST", "auth/token/lookup", json={"token": token})
        accessors[path] = found.json()["data"]["accessor"]
    assert call(url, first, "GET", f"secret/data/{name}/denied").status_code == 403
    cluster.cli("session", "revoke", child["accessor"])
    wait_for("the revocation", lambda: not call(url, tokens["child"], "GET", "auth/token/lookup-self").ok)

    creation, *entries = lines(log)
    assert len(set(accessors.values())) == 3
    assert (creation["accessor"], creation["issued"]) == (accessors["first"], accessors["child"])
    assert ids([creation]) <= {entry["request_id"] for entry in cluster.json("audit", "log")["entries"]}
    assert {one["accessor"] for one in entries if one["path"].endswith("/lookup")} == {accessors["second"]}
    for path, accessor in [*accessors.items(), ("denied", accessors["first"])]:
        [read] = [one for one in entries if one["path"] == f"/v1/secret/data/{name}/{path}"]
        assert read["accessor"] == accessor
        joined = [record for record in records(cluster, client=name) if record["request_id"] in read["request_ids"]]
        assert joined and all(f"{name}/{path}" in record["reason"] for record in joined)
    assert (entries[-1]["accessor"], entries[-1]["outcome"]) == (accessors["child"], "refused")


def test_calls_that_share_a_request_each_have_its_id(cluster, start, log, name):
    cluster.cli("key", "create", name, "--purpose", "encrypt")
    agent = start()

    def has_shared():
        with ThreadPoolExecutor(16) as pool:
            list(pool.map(lambda _: Vault(agent).encrypt(name, b"x"), range(32)))
        return max(Counter(request for one in lines(log) for request in one["request_ids"]).values()) > 1

    wait_for("a shared request", has_shared)
    assert {len(one["request_ids"]) for one in lines(log)} == {1}
    assert ids(lines(log)) == recorded_ids(cluster, key=name, granted=True)


def test_no_line_has_a_value_or_a_credential(cluster, start, log, shared_key, name, tmp_path):
    cluster.cli("login-role", "add", name, "--method", "approle", "--broker", "admin", "--grant", f"signer={name}")
    cluster.cli("login-role", "secret-id", name, "web", "--out", tmp_path / "id")
    secret_id = (tmp_path / "id").read_text().strip()
    agent = start("--broker")
    url, value = agent.vault, "hunter2"
    session = call(url, "", "POST", "auth/approle/login", json={"role_id": name, "secret_id": secret_id}).json()["auth"]
    assert call(url, session["client_token"], "GET", "auth/token/lookup-self").ok
    login, lookup = lines(log)
    assert (login["issued"], lookup["accessor"], lookup["subject"]) == (*[session["accessor"]] * 2, f"{name}:web")

    hidden = [agent.token, session["client_token"], secret_id]
    for text in hidden:
        for path in (f"auth/token/lookup/{text}", f"secret/data/{text}", f"x?token={text}", f"{text}/auth/a/login"):
            call(url, agent.token, "GET", path)
        call(url, text, "GET", "secret/data/a", headers={"X-Vault-Namespace": text})
        call(url, "", "POST", "auth/approle/login", json={"role_id": text, "secret_id": text})
        requests.post(agent.aws, headers={"X-Amz-Target": f"TrentService.{text}"}, timeout=PATIENCE_SECONDS)
        requests.post(agent.aws, data={"Action": text, "WebIdentityToken": text}, timeout=PATIENCE_SECONDS)
    for token in hidden[:2]:
        assert call(url, agent.token, "DELETE", f"secret/metadata/{token}").ok
    call(url, agent.token, "POST", f"auth/approle/role/web/secret-id/{value}")
    assert value in call(url, agent.token, "POST", "sys/tools/hash", json={"input": "", "algorithm": value}).text
    call(url, agent.token, "POST", f"transit/encrypt/{shared_key}", json={"plaintext": value})
    assert len(lines(log)) == 2 + 8 * len(hidden) + 5
    assert [text for text in [*hidden, value] if text in log.read_text()] == []


def test_ssh_and_pkcs11_calls_name_the_process_and_the_key(cluster, start, log, name, tmp_path, require):
    require("ssh-add", "pkcs11-tool")
    cluster.cli("key", "create", name)
    start("--ssh", tmp_path / "ssh", "--pkcs11", tmp_path / "p11", "--key", name)
    env = {"SSH_AUTH_SOCK": str(tmp_path / "ssh"), "SYMBOLON_PKCS11_SOCKET": str(tmp_path / "p11")}
    (tmp_path / "key.pub").write_text(run("ssh-add", "-L", env=env).stdout)
    run("ssh-add", "-T", tmp_path / "key.pub", env=env)
    sign = ["--sign", "--mechanism", "EDDSA", "--input-file", tmp_path / "key.pub", "--output-file", tmp_path / "out"]
    run("pkcs11-tool", "--module", BIN / "libsymbolon_pkcs11.so", *sign, env=env)
    signatures = [one for one in lines(log) if one["operation"] == "sign"]
    shown = [(one["api"], one["uid"], one["keys"], one["outcome"]) for one in signatures]
    assert shown == [(api, os.getuid(), [name], "ok") for api in ("ssh", "pkcs11")]
    assert ids(signatures) == recorded_ids(cluster, key=name, granted=True)


def test_kubernetes_calls_are_recorded(cluster, start, log, name, tmp_path):
    cluster.cli("key", "create", name, "--purpose", "encrypt")
    agent = start("--kubernetes", tmp_path / "kms", "--key", name)
    agent.wait_for("its own probe", lambda: lines(log))
    with grpc.insecure_channel(agent.address("kubernetes"), [("grpc.default_authority", "localhost")]) as channel:
        channel.unary_unary("/v2.KeyManagementService/Encrypt")(b"\x0a\x01x", timeout=PATIENCE_SECONDS)
        with pytest.raises(grpc.RpcError):
            channel.unary_unary("/v2.KeyManagementService/Decrypt")(b"", timeout=PATIENCE_SECONDS)
    shown = [(one["operation"], one.get("pid"), one["outcome"]) for one in lines(log)]
    assert shown == [("Status", None, "ok"), ("Encrypt", os.getpid(), "ok"), ("Decrypt", os.getpid(), "refused")]
    assert ids(lines(log)) == recorded_ids(cluster, key=name, granted=True)


def test_a_signed_handshake_is_recorded_even_if_its_client_leaves(cluster, start, log, name, tmp_path):
    root, leaf = tmp_path / "root.crt", tmp_path / "www.crt"
    cluster.cli("key", "create", f"{name}-ca")
    cluster.cli("key", "create", name, "--payload", "tls13-server")
    cluster.cli("x509", "root", f"{name}-ca", "--subject", "CN=Root", "--out", root)
    names = ["--subject-key", name, "--subject", "CN=www", "--ip", "127.0.0.1"]
    cluster.cli("x509", "issue", f"{name}-ca", "--issuer", root, *names, "--out", leaf)
    context = ssl.create_default_context(cafile=root)
    with socket.create_server(("127.0.0.1", 0)) as upstream:
        target = f"127.0.0.1:{upstream.getsockname()[1]}"
        agent = start("--tls", "127.0.0.1:0", "--upstream", target, "--cert", leaf, "--key", name)
        address = ("127.0.0.1", int(agent.address("tls").rpartition(":")[2]))
        socket.create_connection(address).close()
        with context.wrap_socket(socket.create_connection(address, PATIENCE_SECONDS), server_hostname="127.0.0.1"):
            agent.wait_for("the handshake", lambda: lines(log))
        hello = ssl.MemoryBIO()
        with pytest.raises(ssl.SSLWantReadError):
            context.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="127.0.0.1").do_handshake()
        with socket.create_connection(address, PATIENCE_SECONDS) as impatient:
            impatient.sendall(hello.read())
            assert impatient.recv(1)
        agent.wait_for("the second handshake", lambda: len(lines(log)) > 1)
    assert [(one["address"], one["outcome"]) for one in lines(log)] == [("127.0.0.1", "ok"), ("127.0.0.1", "abandoned")]
    assert ids(lines(log)) == recorded_ids(cluster, key=name, granted=True)


@contextmanager
def limitable_agent(cluster, directory, log):
    """An agent that survives a limit on the size of its files, as it would a full disk."""
    run(BIN / "symbolon-agent", "--init", directory)
    flags = ["--vault", "127.0.0.1:0", "--token-file", directory / "token", "--audit-log", log]
    command = ["sh", "-c", 'trap "" XFSZ; exec "$@"', "sh", BIN / "symbolon-agent", *flags]
    with Process(command, directory / "log", cluster.env()) as agent:
        yield agent, Agent.address(agent, "vault"), (directory / "token").read_text().strip()


def test_no_call_is_served_while_the_log_cannot_be_written(cluster, log, shared_key, name, tmp_path):
    cluster.cli("secret", "put", name, "--key", shared_key, input="hunter2")
    # The limit must leave room for the agent's standard error.
    log.write_text(json.dumps({"time": "earlier" * 10_000}, separators=(",", ":")) + "\n")
    with limitable_agent(cluster, tmp_path / "agent", log) as (agent, url, token):
        before = log.read_text()
        resource.prlimit(agent.process.pid, resource.RLIMIT_FSIZE, (len(before) + 20, resource.RLIM_INFINITY))
        withheld = call(url, token, "GET", f"secret/data/{name}")
        assert withheld.status_code == 503 and "withholds" in withheld.text and "hunter2" not in withheld.text
        assert f'"path":"/v1/secret/data/{name}"' in agent.log()
        assert call(url, token, "DELETE", f"secret/metadata/{name}").status_code == 503
        assert call(url, "", "GET", "sys/health").status_code == 503
        assert log.read_text() == before, "half a line is taken back"

        resource.prlimit(agent.process.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)
        assert "hunter2" in call(url, token, "GET", f"secret/data/{name}").text
    assert [(one["operation"], one["outcome"], one.get("withheld")) for one in lines(log)[1:]] == [
        ("read", "ok", True),
        ("read", "ok", None),
    ]


def test_every_api_refuses_when_the_device_is_full(cluster, start, log, shared_key, tmp_path):
    log.symlink_to("/dev/full")
    agent = start("--ssh", tmp_path / "ssh")
    refusals = [outcome(application(agent).encrypt, shared_key, b"x") for application in APPLICATIONS]
    assert refusals == ["VaultDown", "ServiceUnavailable", "ServiceUnavailable"]
    assert "refused" in run("ssh-add", "-L", env={"SSH_AUTH_SOCK": str(tmp_path / "ssh")}, check=False).stderr
    log.unlink()
    agent.reload()
    assert round_trip(Vault(agent), shared_key)
    assert [one.get("withheld") for one in lines(log)] == [True, None, None]


def test_a_rotation_loses_no_line_and_needs_no_valid_configuration(start, log, shared_key, tmp_path):
    config, rotated = tmp_path / "agent.toml", tmp_path / "audit.1"
    config.write_text("")
    agent = start("--config", config)
    Vault(agent).encrypt(shared_key, b"x")
    log.rename(rotated)
    Vault(agent).encrypt(shared_key, b"x")
    config.write_text("[[")
    assert agent.reload().startswith("not reloaded")
    Vault(agent).encrypt(shared_key, b"x")
    assert (len(lines(rotated)), len(lines(log))) == (2, 1)


def test_it_appends_only_to_an_audit_log(cluster, start, log, shared_key):
    log.write_text("a token\n")
    flags = ["--ssh", log.with_name("ssh"), "--audit-log", log]
    refused = run(BIN / "symbolon-agent", *flags, env=cluster.env(), check=False, timeout=20)
    assert refused.returncode != 0 and "the file is not an audit log" in refused.stderr
    assert log.read_text() == "a token\n"

    log.write_text('{"time":"cut short by a cra')
    Vault(start()).encrypt(shared_key, b"x")
    assert json.loads(log.read_text().splitlines()[1])["outcome"] == "ok"


def test_a_dash_is_standard_output(cluster, start_agent, shared_key):
    agent = start_agent(cluster, args=["--audit-log", "-"])
    Vault(agent).encrypt(shared_key, b"x")
    assert f'"path":"/v1/transit/encrypt/{shared_key}"' in agent.log()
