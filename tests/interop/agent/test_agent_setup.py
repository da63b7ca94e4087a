"""`--init`, TLS, the configuration file, and what stops the agent from starting."""

import secrets
import ssl
import stat
from types import SimpleNamespace
from urllib.request import urlopen

import botocore.exceptions
import pytest
import requests
from cryptography import x509

from applications import APPLICATIONS, outcome, round_trip
from harness import BIN, STRICT, Process, run, wait_for

AGENT = BIN / "symbolon-agent"


def contents(directory):
    return {file.name: file.read_bytes() for file in directory.iterdir()}


def credentials_for(directory, name):
    """Writes NAME.token and NAME.aws, and returns what they hold."""
    new = SimpleNamespace(token=secrets.token_hex(), access_key=name.upper(), secret_key=secrets.token_hex())
    (directory / f"{name}.token").write_text(f"# for {name}\n{new.token}\n")
    (directory / f"{name}.aws").write_text(
        f"[{name}]\naws_access_key_id = {new.access_key}\naws_secret_access_key = {new.secret_key}\n"
    )
    return new


def test_init_writes_private_secrets_and_keeps_what_exists(tmp_path):
    directory = tmp_path / "new/agent"
    done = run(AGENT, "--init", directory, "--host", "kms.example")
    first = contents(directory)
    assert sorted(first) == ["agent.toml", "aws-credentials", "tls.crt", "tls.key", "token"]
    for private in (".", "token", "aws-credentials", "tls.key"):
        assert stat.S_IMODE((directory / private).stat().st_mode) & 0o077 == 0, private
    assert first["token"].decode().strip() not in done.stdout + done.stderr
    extensions = x509.load_pem_x509_certificate(first["tls.crt"]).extensions
    names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert {str(name.value) for name in names} == {"localhost", "127.0.0.1", "::1", "kms.example"}

    (directory / "token").unlink()
    run(AGENT, "--init", directory)
    second = contents(directory)
    assert [name for name in first if first[name] != second[name]] == ["token"]


def test_clients_that_trust_the_certificate_of_init_work_over_tls(application, tls_agent, shared_key, monkeypatch):
    with pytest.raises((requests.exceptions.SSLError, botocore.exceptions.SSLError)):
        application(tls_agent).encrypt(shared_key, b"x")
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", tls_agent.ca)
    assert round_trip(application(tls_agent), shared_key)


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=lambda version: version.name)
def test_the_certificate_of_init_passes_the_strict_checks_of_python_3_13(tls_agent, version):
    context = ssl.create_default_context(cafile=tls_agent.ca)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.minimum_version = context.maximum_version = version
    with urlopen(f"{tls_agent.vault}/v1/sys/health", context=context, timeout=60) as response:
        assert response.status == 200


def test_the_vault_command_accepts_the_certificate_of_init(tls_agent, shared_key, tool):
    env = {"VAULT_ADDR": tls_agent.vault, "VAULT_TOKEN": tls_agent.token, "VAULT_CACERT": tls_agent.ca}
    assert run(tool("vault"), "read", "-field=name", f"transit/keys/{shared_key}", env=env).stdout == shared_key


def test_a_tls_listener_answers_no_plain_http(tls_agent):
    plain = requests.get(tls_agent.vault.replace("https:", "http:") + "/v1/sys/health", timeout=60)
    assert (plain.status_code, plain.text) == (400, "this port needs TLS: use https://\n")
    assert requests.get(f"{tls_agent.vault}/v1/sys/health", verify=tls_agent.ca, timeout=60).ok


def test_each_credential_has_the_rights_of_its_identity(cluster, name, shared_key, start_agent, tmp_path):
    config, credentials = "", {}
    for role in ("encrypter", "decrypter"):
        identity = cluster.identity(f"{name}-{role}", (role, shared_key))
        credentials[role] = credentials_for(tmp_path, role)
        config += f"[[client]]\nidentity = '{identity}'\ntoken_file = '{role}.token'\naws_credentials = '{role}.aws'\n"
    (tmp_path / "agent.toml").write_text(config)
    unlisted = credentials_for(tmp_path, "unlisted")
    cluster.cli("key", "create", name, "--purpose", "encrypt")
    agent = start_agent(cluster, args=["--config", tmp_path / "agent.toml"])

    for application in APPLICATIONS:
        writer, reader = (application(agent, credentials[role]) for role in ("encrypter", "decrypter"))
        ciphertext = writer.encrypt(shared_key, b"card number")
        assert reader.decrypt(shared_key, ciphertext) == b"card number"
        assert outcome(writer.decrypt, shared_key, ciphertext) == application.DENIED
        assert outcome(reader.encrypt, shared_key, b"x") == application.DENIED
        # Right after the administrator's use, which leaves the key in the agent's caches.
        assert round_trip(application(agent), name)
        assert outcome(writer.encrypt, name, b"x") == application.DENIED
        assert outcome(application(agent, unlisted).encrypt, shared_key, b"x") == application.UNAUTHENTICATED

    cluster.cli("client", "remove", f"{name}-encrypter")
    for application in APPLICATIONS:
        assert outcome(application(agent, credentials["encrypter"]).encrypt, shared_key, b"x") == application.DENIED


TWO_IDENTITIES = "[[client]]\ntoken_file = 'token'\n[[client]]\nidentity = 'other'\ntoken_file = 'token'"


@pytest.mark.parametrize(
    ("arguments", "config", "cause"),
    [
        # The refusal comes before any bind.
        *((f"--{name} 0.0.0.0:0", None, "needs TLS") for name in ("vault", "aws", "gcp")),
        ("--vault 8200", None, "not HOST:PORT"),
        ("--vault 127.0.0.1:0", "", "needs a token"),
        ("--gcp 127.0.0.1:0", "", "needs a token"),
        ("--aws 127.0.0.1:0", "[[client]]\ntoken_file = 'token'", "needs an access key"),
        ("--aws 127.0.0.1:0", "[[client]]\naws_credentials = 'token'", "token: line 1 is neither"),
        ("--vault 127.0.0.1:0", "[[client]]\ntoken_file = 'aws-credentials'", "aws-credentials: line 1 is not a token"),
        ("--vault 127.0.0.1:0", "[[client]]\ntoken_file = 'absent'", "`token_file` of client 1: no such file"),
        ("--vault 127.0.0.1:0", "[[client]]\ntoken_file = ''", "a path is empty"),
        ("--vault 127.0.0.1:0", "[[client]]\ntoken = 'TOKEN'", "unknown field `token`"),
        ("--vault 127.0.0.1:0", TWO_IDENTITIES, "another identity has one of its tokens"),
        (
            "--vault 127.0.0.1:0 --token-file token",
            "[tls]\ncertificate = 'tls.key'\nkey = 'tls.crt'",
            "tls.key holds no certificate",
        ),
        (
            "--vault 127.0.0.1:0 --token-file token",
            "[tls]\ncertificate = 'tls.crt'\nkey = 'second/tls.key'",
            "cannot be used together",
        ),
    ],
)
def test_a_mistake_stops_the_start_and_is_named(cluster, tmp_path, monkeypatch, arguments, config, cause):
    monkeypatch.chdir(tmp_path)
    run(AGENT, "--init", ".")
    run(AGENT, "--init", "second")
    cluster.cli("identity", "new", "--file", "other")
    token, secret_key = ((tmp_path / file).read_text().split()[-1] for file in ("token", "aws-credentials"))
    if config is None:
        config = "[[client]]\ntoken_file = 'token'\naws_credentials = 'aws-credentials'"
    (tmp_path / "agent.toml").write_text(config.replace("TOKEN", token))

    done = run(AGENT, *arguments.split(), "--config", "agent.toml", env=cluster.env(), check=False)
    assert done.returncode in (1, 2)
    assert cause in done.stderr and "listening" not in done.stderr
    assert token not in done.stderr and secret_key not in done.stderr


def refused_start(env, flag, file):
    """What an agent prints that must not start with this file."""
    listener = "--vault" if flag == "--token-file" else "--aws"
    with Process([AGENT, listener, "127.0.0.1:0", flag, file], file.with_name(f"{file.name}.log"), env) as agent:
        wait_for("the agent to start or stop", lambda: agent.process.poll() is not None or "listening" in agent.log())
        assert agent.process.poll() == 1, agent.log()
        return agent.log()


def test_another_file_is_refused_as_a_token_file(cluster, tmp_path):
    run(AGENT, "--init", tmp_path)
    cluster.cli("identity", "new", "--file", tmp_path / "app.identity")
    token = (tmp_path / "token").read_text().strip()
    (tmp_path / ".env").write_text(f"# Vault\nVAULT_ADDR=http://127.0.0.1:8200\nVAULT_TOKEN={token}\n")
    (tmp_path / "token.json").write_text(f'{{"token":"{token}"}}')
    (tmp_path / "genesis").write_text(cluster.genesis.read_text())
    (tmp_path / "own-key").write_text(f"{token}\n{(tmp_path / 'app.identity.pub').read_text()}")
    for file, line, kind in [
        ("app.identity", 1, "the header of an identity file"),
        # In a strict cluster, the opening follows the key.
        ("app.identity.pub", 2 if STRICT else 1, "a public key"),
        ("own-key", 3 if STRICT else 2, "a public key"),
        (".env", 2, "a setting"),
        ("token.json", 1, "JSON"),
        ("agent.toml", 1, "a section header"),
        ("tls.key", 1, "part of a PEM file"),
        ("genesis", 1, "the header of a genesis file"),
    ]:
        printed = refused_start(cluster.env(tmp_path / "app.identity"), "--token-file", tmp_path / file)
        assert f"{tmp_path / file}: line {line} is not a token: it looks like {kind}" in printed
        assert not [text for text in (tmp_path / file).read_text().split() if len(text) > 16 and text in printed]


def test_a_password_with_punctuation_is_a_token(cluster, start_agent, tmp_path):
    passwords = ["Aeng3ohp=ei4ahTh", "ohSh7e,ae3Quohng"]
    (tmp_path / "token").write_text("\n".join(passwords))
    agent = start_agent(cluster, args=["--token-file", tmp_path / "token"])
    for password in passwords:
        reply = requests.get(f"{agent.vault}/v1/sys/mounts", headers={"X-Vault-Token": password}, timeout=60)
        assert reply.status_code == 200
        assert password not in agent.log()
    assert f"line 1 of {tmp_path / 'token'} is taken as one token, but it may be a setting" in agent.log()


def test_a_second_access_key_in_one_profile_is_refused(cluster, tmp_path):
    file = tmp_path / "credentials"
    pairs = (f"aws_access_key_id = {age}-ID\naws_secret_access_key = {age}-SECRET\n" for age in ("OLD", "NEW"))
    file.write_text("[default]\n" + "".join(pairs))
    printed = refused_start(cluster.env(), "--aws-credentials", file)
    assert f"{file}: line 4 repeats the `aws_access_key_id` of line 2" in printed
    assert "OLD" not in printed and "NEW" not in printed
