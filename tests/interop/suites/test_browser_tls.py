"""`symbolon-agent --tls` with P-256: a key in the cluster, or a local one under `--leaf`."""

import re
import socket
import ssl
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509

from harness import BIN, PATIENCE_SECONDS, run
from suite_support import DENIED, USAGE, Key, assert_refused, curl, tls_agent

LIFETIME_SECONDS = 20
CHROMIUM = [
    *("chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run"),
    *("--disable-background-networking", "--disable-component-update", "--disable-extensions", "--no-proxy-server"),
    *("--password-store=basic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--dump-dom"),
]


@pytest.fixture
def ca(cluster, name, tmp_path, require):
    """An Ed25519 key, which is fast, with its self-signed certificate, `root`."""
    require("curl")
    names = ["--subject", "CN=Root", "--dns", "www.example.org", "--ip", "127.0.0.1/32"]
    key = Key(cluster, name, "ed25519", "--payload", "x509", *names, "--authority", "--max-validity", "1y")
    key.root = tmp_path / "root.crt"
    cluster.cli("x509", "root", name, "--subject", "CN=Root", "--out", key.root)
    return key


def served(agent, root, host="127.0.0.1"):
    """The agent's certificate, verified."""
    context = ssl.create_default_context(cafile=root)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    plain = socket.create_connection(("127.0.0.1", agent.port), PATIENCE_SECONDS)
    with context.wrap_socket(plain, server_hostname=host) as connection:
        return x509.load_der_x509_certificate(connection.getpeercert(binary_form=True))


def browse(url, home, trusted=None):
    """Has Chromium print a page, with a new profile that trusts one more root if given."""
    database = home / ".pki/nssdb"
    database.mkdir(parents=True)
    run("certutil", "-d", f"sql:{database}", "-N", "--empty-password")
    if trusted:
        run("certutil", "-d", f"sql:{database}", "-A", "-t", "C,,", "-n", "root", "-i", trusted)
    env = {"HOME": str(home), "DBUS_SESSION_BUS_ADDRESS": "disabled:", "DBUS_SYSTEM_BUS_ADDRESS": "disabled:"}
    return run(*CHROMIUM, f"--user-data-dir={home / 'profile'}", url, env=env, check=False)


@pytest.fixture
def keyless(cluster, p256_ca, name, tmp_path, upstream):
    """An agent whose TLS key is a P-256 key of the cluster, certified by `p256_ca`."""
    Key(cluster, name, "ecdsa-p256", "--payload", "tls13-server")
    certificate, names = tmp_path / "www.crt", ["--dns", "www.example.org", "--ip", "127.0.0.1"]
    subject = ["--subject-key", name, "--subject", "CN=www", *names]
    cluster.cli("x509", "issue", p256_ca.name, "--issuer", p256_ca.root, *subject, "--out", certificate)
    with tls_agent(cluster, tmp_path, upstream, name, certificate) as agent:
        yield agent


def test_curl_completes_a_handshake_that_the_cluster_signs(keyless, p256_ca, require):
    require("curl")
    assert curl(keyless, p256_ca.root).stdout == "upstream", keyless.log()


@pytest.mark.long
def test_chromium_completes_a_handshake_that_the_cluster_signs(keyless, p256_ca, tmp_path, require):
    require("chromium", "certutil")
    assert ">upstream<" in browse(keyless.url, tmp_path / "home", p256_ca.root).stdout, keyless.log()


@pytest.mark.long
def test_chromium_loads_a_page_only_if_it_trusts_the_root(cluster, p256_ca, tmp_path, upstream, require):
    require("chromium", "certutil")
    with tls_agent(cluster, tmp_path, upstream, p256_ca.name, p256_ca.root, "--leaf", "127.0.0.1") as agent:
        assert ">upstream<" in browse(agent.url, tmp_path / "trusting", p256_ca.root).stdout
        refused = browse(agent.url, tmp_path / "plain")
        assert "ERR_CERT_AUTHORITY_INVALID" in refused.stderr and ">upstream<" not in refused.stdout


def test_a_leaf_is_a_p256_key_for_the_given_hosts(cluster, ca, tmp_path, upstream):
    with tls_agent(cluster, tmp_path, upstream, ca.name, ca.root, "--leaf", "127.0.0.1,www.example.org") as agent:
        assert curl(agent, ca.root).stdout == "upstream"
        leaf = served(agent, ca.root, "www.example.org")
        assert leaf.public_key().curve.name == "secp256r1"
        assert timedelta(minutes=55) < leaf.not_valid_after_utc - datetime.now(UTC) <= timedelta(hours=1)
        with pytest.raises(ssl.SSLCertVerificationError, match="mismatch"):
            served(agent, ca.root, "other.example.org")


def test_a_host_outside_the_cas_rule_stops_the_agent(cluster, ca, upstream):
    command = [BIN / "symbolon-agent", "--tls", "127.0.0.1:0", "--upstream", upstream, "--key", ca.name]
    command += ["--cert", ca.root, "--leaf"]
    assert_refused(run(*command, "other.example.org", env=cluster.env(), check=False), DENIED, "other.example.org")
    assert_refused(run(*command, "not a host", env=cluster.env(), check=False), USAGE, "neither a DNS name")


@pytest.mark.long
def test_a_leaf_is_renewed_until_the_ca_is_revoked(cluster, ca, tmp_path, upstream):
    options = ["--leaf", "127.0.0.1", "--leaf-seconds", str(LIFETIME_SECONDS)]
    with tls_agent(cluster, tmp_path, upstream, ca.name, ca.root, *options) as agent:
        first = served(agent, ca.root)
        # Each of these handshakes must succeed, so a gap between the certificates fails the test.
        agent.wait_for("a renewal", lambda: served(agent, ca.root) != first)
        cluster.cli("key", "revoke", ca.name, "--reason", "test")
        last = served(agent, ca.root)
        assert last.public_key() != first.public_key() and last.not_valid_after_utc > first.not_valid_after_utc

        agent.wait_for("a refused renewal", lambda: "cannot renew" in agent.log())
        assert served(agent, ca.root) == last
        agent.wait_for("the expiry", lambda: curl(agent, ca.root).returncode and "no valid certificate" in agent.log())
        assert datetime.now(UTC) >= last.not_valid_after_utc
        assert re.search("cannot renew.*revoked", agent.log()), agent.log()
