"""SIGHUP: credentials, identities and certificates change, and no call fails."""

import secrets
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
import requests

from applications import APPLICATIONS, outcome, round_trip
from harness import BIN, Agent, run, wait_for


def replace_credentials(agent):
    new = SimpleNamespace(token=secrets.token_hex(), access_key="NEWKEY", secret_key=secrets.token_hex())
    (agent.directory / "token").write_text(new.token)
    (agent.directory / "aws-credentials").write_text(
        f"[default]\naws_access_key_id = {new.access_key}\naws_secret_access_key = {new.secret_key}\n"
    )
    return new


def test_withdrawn_credentials_fail_also_on_an_open_connection(cluster, start_agent, shared_key):
    agent = start_agent(cluster)
    connected = [application(agent) for application in APPLICATIONS]
    assert all(round_trip(client, shared_key) for client in connected)
    new = replace_credentials(agent)
    assert agent.reload() == "reloaded"
    for client in connected:
        assert outcome(client.encrypt, shared_key, b"x") == client.UNAUTHENTICATED
        assert round_trip(type(client)(agent, new), shared_key)


def test_a_token_follows_its_new_identity(cluster, start_agent, shared_key, name, tmp_path):
    identity = tmp_path / "identity"
    shutil.copy(cluster.admin, identity)
    agent = start_agent(cluster, identity)
    shutil.copy(cluster.identity(name, ("decrypter", shared_key)), identity)
    assert agent.reload() == "reloaded"
    for application in APPLICATIONS:
        assert outcome(application(agent).encrypt, shared_key, b"x") == application.DENIED


def test_one_unusable_file_leaves_everything_as_it_was(cluster, start_agent, shared_key, tmp_path):
    config = tmp_path / "agent.toml"
    config.write_text("")
    agent = start_agent(cluster, args=["--config", config])
    new = replace_credentials(agent)
    tls = f"[tls]\ncertificate = '{agent.ca}'\nkey = '{agent.directory}/tls.key'"
    for text, cause in ("[[client]]\ntoken_file = 'absent'", "no such file"), ("[[", "agent.toml"), (tls, "restart"):
        config.write_text(text)
        result = agent.reload()
        assert result.startswith("not reloaded") and cause in result
    for application in APPLICATIONS:
        assert round_trip(application(agent), shared_key)
        assert outcome(application(agent, new).encrypt, shared_key, b"x") == application.UNAUTHENTICATED


def test_new_connections_get_the_new_certificate_and_open_ones_go_on(cluster, tmp_path):
    with Agent(cluster, tmp_path, args=["--config", tmp_path / "agent.toml"]) as agent, requests.Session() as session:
        health, old = f"{agent.vault}/v1/sys/health", str(tmp_path / "old.crt")
        shutil.move(agent.ca, old)
        assert session.get(health, verify=old).ok
        (tmp_path / "tls.key").unlink()
        run(BIN / "symbolon-agent", "--init", tmp_path)
        assert agent.reload() == "reloaded"
        assert session.get(health, verify=old).ok
        assert requests.get(health, verify=agent.ca).ok
        with pytest.raises(requests.exceptions.SSLError):
            requests.get(health, verify=old)


def test_no_call_fails_during_reloads(cluster, start_agent, shared_key):
    agent, done, results = start_agent(cluster), threading.Event(), []

    def keep_calling(client):
        while not done.is_set():
            results.append(round_trip(client, shared_key))

    with ThreadPoolExecutor() as pool:
        callers = [pool.submit(keep_calling, application(agent)) for application in APPLICATIONS]
        try:
            for _ in range(10):
                enough = len(results) + 3
                wait_for("further calls", lambda enough=enough: len(results) >= enough)
                assert agent.reload() == "reloaded"
        finally:
            done.set()
    assert [caller.result() for caller in callers] == [None] * len(callers) and all(results)
