"""How the agent reaches PostgreSQL: TLS beside libpq, several hosts, and PgBouncer."""

import json
import socket
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from textwrap import indent

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from hvac.exceptions import InvalidRequest, VaultDown

from harness import Agent, free_ports, run, wait_for
from postgres_server import CREATE, GRANT, PgBouncer, Postgres, Shop, certify
from vault_support import client_of

MODES = ("disable", "allow", "prefer", "require", "verify-ca", "verify-full")
NOTE_TLS = "INSERT INTO orders SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
TLS_ONLY = "hostssl all all all scram-sha-256"
LEAF = ("-addext", "basicConstraints=CA:FALSE")


@pytest.fixture(scope="module")
def agent(cluster, tmp_path_factory):
    with Agent(cluster, tmp_path_factory.mktemp("agent")) as agent:
        yield agent


@pytest.fixture
def shop(agent, postgres, name):
    with Shop(agent, postgres, name) as shop:
        yield shop


def certify_expired(stem, common_name):
    certify(stem, common_name)
    key = load_pem_private_key(stem.with_suffix(".key").read_bytes(), None)
    subject, end = x509.Name.from_rfc4514_string(f"CN={common_name}"), datetime.now(UTC) - timedelta(days=1)
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, end - timedelta(days=1), end)
    builder = builder.add_extension(x509.BasicConstraints(True, None), True)
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False)
    stem.with_suffix(".crt").write_bytes(builder.sign(key, SHA256()).public_bytes(Encoding.PEM))
    return stem.with_suffix(".crt").read_text()


def make_certificate(kind, directory):
    """Writes server.crt and server.key, and returns the certificate that a client would trust."""
    server = directory / "server"
    if kind == "self-signed":
        return certify(server, "localhost")
    if kind == "self-signed for another host":
        return certify(server, "localhost", "-addext", "subjectAltName=DNS:db.example.org")
    if kind == "expired":
        return certify_expired(server, "localhost")
    limits = {
        "beyond its CA's names": ["-addext", "nameConstraints=permitted;DNS:example.org"],
        "by no CA": LEAF,
        "by a key that signs no certificates": ["-addext", "keyUsage=digitalSignature"],
    }
    make = certify_expired if kind == "by an expired CA" else certify
    ca = make(directory / "ca", "database CA", *limits.get(kind, []))
    issuer = ["-CA", directory / "ca.crt", "-CAkey", directory / "ca.key"]
    if kind == "version 1":
        key = ["-newkey", "rsa:2048", "-nodes", "-keyout", f"{server}.key"]
        request = run("openssl", "req", "-new", *key, "-subj", "/CN=localhost").stdout
        run("openssl", "x509", "-req", *issuer, "-out", f"{server}.crt", input=request)
        return ca
    extensions = {
        "common name only": [],
        "for another host": ["-addext", "subjectAltName=DNS:db.example.org"],
        "for clients only": ["-addext", "extendedKeyUsage=clientAuth"],
    }
    certify(server, "localhost", *issuer, *LEAF, *extensions.get(kind, ["-addext", "subjectAltName=DNS:localhost"]))
    return ca


def connect(shop, mode, ca="", **more):
    """Returns the reply's warnings, or None if the certificate is refused."""
    try:
        reply = shop.configure(connection_url=shop.url("localhost", query=f"?sslmode={mode}"), tls_ca=ca, **more)
    except InvalidRequest as refusal:
        assert "certificate" in str(refusal)
        return None
    return " ".join(reply["warnings"]) if isinstance(reply, dict) else ""


@pytest.mark.parametrize(
    ("kind", "accepted"),
    [
        ("self-signed", 3),
        ("version 1", 3),
        ("common name only", 3),
        ("for another host", 2),
        ("self-signed for another host", 2),
        ("expired", 1),
        ("for clients only", 1),
        ("beyond its CA's names", 1),
        ("by an expired CA", 1),
        ("by no CA", 1),
        ("by a key that signs no certificates", 1),
    ],
)
def test_certificates_are_judged_as_by_libpq(shop, postgres, tmp_path, kind, accepted):
    ca = make_certificate(kind, tmp_path)
    subject = x509.load_pem_x509_certificate(ca.encode()).subject.rfc4514_string().removeprefix("CN=")
    namesake = certify(tmp_path / "namesake", subject)
    cases = [("require", ""), ("verify-ca", ca), ("verify-full", ca), ("require", namesake), ("verify-ca", "")]
    expected = [number < accepted for number in range(len(cases))]
    with postgres.presenting(tmp_path / "server"):
        assert [postgres.admits_over_tls(mode, trusted, tmp_path) for mode, trusted in cases] == expected
        assert [connect(shop, mode, trusted) is not None for mode, trusted in cases] == expected


def test_tls_1_2_takes_a_certificate_of_version_1(shop, postgres, tmp_path):
    ca = make_certificate("version 1", tmp_path)
    with postgres.presenting(tmp_path / "server", "--ssl_max_protocol_version=TLSv1.2"):
        assert connect(shop, "verify-full", ca) == ""


def test_the_curve_secp521r1_and_channel_binding_with_sha512_work(shop, postgres, tmp_path):
    ca = certify(tmp_path / "server", "localhost", "-sha512")
    url = shop.url("localhost", query="?sslmode=require&channel_binding=require")
    for version in ("TLSv1.2", "TLSv1.3"):
        settings = ["--ssl_ecdh_curve=secp521r1", f"--ssl_max_protocol_version={version}"]
        with postgres.presenting(tmp_path / "server", *settings):
            assert connect(shop, "require") is not None
            shop.configure(connection_url=url, tls_ca=ca)
            assert shop.vault.read(shop.config)["data"]["tls_checks"] == "issuer and host"


def test_connection_strings_are_read_as_by_libpq(shop, postgres):
    port, closed = postgres.port, free_ports(1)
    harmless = "client_encoding=UTF8&sslsni=0&gssencmode=disable&keepalives_count=3&statement_timeout=5000"
    for url in (
        f"host = localhost port='{port}' dbname={shop.name} sslmode='verify-full' password={{{{password}}}}",
        shop.url("localhost", closed, f"?port={port}&{harmless}"),
        f"postgresql:///{shop.name}?host=localhost,localhost&port={closed},{port}",
        f"postgresql:///{shop.name}?host=localhost&port={port}&host=localhost&port={closed}",
    ):
        shop.configure(connection_url=url, tls_ca=postgres.ca)
        assert shop.vault.read(shop.config)["data"]["tls_checks"] == "issuer and host"
    shop.configure(connection_url=shop.url(query="?timezone=Asia/Tokyo"), tls_ca="")
    shop.define(creation_statements=[CREATE, "INSERT INTO orders SELECT current_setting('timezone')"])
    shop.lease()
    assert shop.sql("SELECT item FROM orders") == ["tea", "Asia/Tokyo"]


def test_null_keeps_the_ca(shop, postgres):
    shop.configure(connection_url=shop.url("localhost", query="?sslmode=require"), tls_ca=postgres.ca)
    reply = shop.vault.write_data(shop.config, data={"tls_ca": None, "password": shop.admin["password"]})
    assert shop.vault.read(shop.config)["data"]["tls_checks"] == "issuer and host"
    assert "[tls_ca]" in str(reply["warnings"])


def test_a_ca_that_is_commented_out_is_not_trusted(shop, postgres, tmp_path):
    url, other = shop.url("localhost", query="?sslmode=verify-full"), certify(tmp_path / "other", "other")
    shop.configure(connection_url=url, tls_ca=indent(other, "# ") + postgres.ca)
    with pytest.raises(InvalidRequest, match="error verifying connection"):
        shop.configure(connection_url=url, tls_ca=indent(postgres.ca, "# ") + other)


def test_every_mode_works_and_says_what_it_does_not_check(shop, postgres):
    shop.define(creation_statements=[CREATE, NOTE_TLS])
    for mode in MODES:
        assert connect(shop, mode, postgres.ca) == "", mode
        shop.lease()
    assert "is not verified" in connect(shop, "require")
    shop.lease()
    assert shop.sql("SELECT item FROM orders") == ["tea", "false", *["true"] * 6]
    reply = shop.configure(connection_url=shop.url("127.0.0.1", query="?sslmode=require"), tls_ca=postgres.ca)
    assert "does not name its host" in reply["warnings"][0]
    with postgres.restarted("--ssl=off"), pytest.raises(InvalidRequest, match="does not support TLS"):
        shop.configure(connection_url=shop.url("localhost", query="?sslmode=require"))


def test_a_connection_that_passed_every_check_keeps_needing_them(cluster, shop, postgres, tmp_path):
    ca = make_certificate("common name only", tmp_path)
    with postgres.presenting(tmp_path / "server"):
        assert connect(shop, "require", ca) == ""
    assert shop.vault.read(shop.config)["data"]["tls_checks"] == "issuer and host"
    assert "strictness" not in json.loads(cluster.cli("secret", "get", f"@{shop.config}"))
    certify(tmp_path / "other", "db.example.org", "-CA", tmp_path / "ca.crt", "-CAkey", tmp_path / "ca.key", *LEAF)
    with postgres.presenting(tmp_path / "other"):
        shop.vault.write_data(shop.config, data={"verify_connection": False, "strictness": "lenient"})
        assert connect(shop, "require", ca, verify_connection=True) is None
        url = shop.url("localhost", query="?sslmode=require")
        for edited in (f"{url}&connect_timeout=3", url.replace("@localhost", f"@localhost:{postgres.port},localhost")):
            with pytest.raises(InvalidRequest, match="certificate"):
                shop.configure(connection_url=edited, tls_ca=ca, verify_connection=True)
        with pytest.raises(VaultDown, match="certificate"):
            shop.lease()


def test_an_untried_connection_needs_every_check_until_it_is_tried(shop):
    assert connect(shop, "require", verify_connection=False) == ""
    with pytest.raises(VaultDown, match="certificate"):
        shop.lease()
    with pytest.raises(InvalidRequest, match="certificate"):
        shop.vault.write_data(shop.config, data={"verify_connection": True})
    assert "is not verified" in connect(shop, "require", verify_connection=True)
    shop.vault.write_data(shop.config, data={"allowed_roles": shop.name})
    shop.rotate()
    assert shop.holds(shop.lease())


def test_a_host_that_fails_the_checks_gets_no_password_without_a_warning(shop):
    with pytest.raises(InvalidRequest, match="password authentication failed.*is not verified"):
        shop.configure(connection_url=shop.url("localhost", query="?sslmode=require"), password="wrong")


def with_rules(postgres, *rules):
    """Restarts the server with these rules for all but the superuser."""
    file = postgres.home / "rules.conf"
    file.write_text("\n".join(["host all postgres all scram-sha-256", *rules, ""]))
    return postgres.restarted(f"--hba_file={file}")


def test_a_local_server_may_insist_on_tls(shop, postgres):
    shop.configure(connection_url=shop.url("localhost", query="?sslmode=allow&connect_timeout=9"))
    with with_rules(postgres, TLS_ONLY):
        for mode in ("allow", "prefer"):
            assert "is not verified" in connect(shop, mode)
            shop.lease()
        with pytest.raises(InvalidRequest, match="sslnegotiation=direct. is not supported"):
            shop.configure(connection_url=shop.url(query="?sslmode=require&sslnegotiation=direct"))


def test_a_password_that_ldap_refuses_is_not_sent_again_without_tls(shop, postgres):
    """The server reports that as it does a missing rule. Here it fails because nothing listens for LDAP."""
    with with_rules(postgres, TLS_ONLY):
        assert "is not verified" in connect(shop, "prefer")
    ldap = f'hostssl all all all ldap ldapserver=127.0.0.1 ldapport={free_ports()} ldapprefix="cn="'
    with with_rules(postgres, ldap, "host all all all password"), pytest.raises(VaultDown, match="LDAP authentication"):
        shop.lease()


def test_statements_that_commit_keep_their_time_limits(shop):
    note = "INSERT INTO orders SELECT current_setting('lock_timeout') || current_setting('statement_timeout')"
    shop.define(creation_statements=[CREATE, "COMMIT", note])
    shop.lease()
    assert shop.sql("SELECT item FROM orders") == ["tea", "5s15s"]


def with_hosts(shop, *ports, query=""):
    hosts = ",".join(f"127.0.0.1:{port}" for port in ports)
    return shop.url(query=query).replace(f"127.0.0.1:{shop.postgres.port}", hosts)


@pytest.mark.parametrize("query", ["", "?connect_timeout=2&target_session_attrs=primary", "?connect_timeout=60"])
def test_a_host_that_accepts_and_hangs_is_passed_over(shop, postgres, query):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = with_hosts(shop, silent.getsockname()[1], postgres.port, query=query)
        shop.configure(connection_url=url, verify_connection=False)
        assert shop.holds(shop.lease())


def test_the_agent_follows_a_promotion(agent, require, name, tmp_path_factory):
    with Postgres(tmp_path_factory.mktemp("old"), require) as old:
        shop = Shop(agent, old, name)
        lease = shop.lease()
        with Postgres(tmp_path_factory.mktemp("new"), require, primary=old) as new, shop:
            for wanted in ("standby", "read-only"):
                with pytest.raises(InvalidRequest, match="must allow the primary"):
                    shop.configure(connection_url=shop.url(query=f"?target_session_attrs={wanted}"))
            for wanted in ("any", "read-write", "primary", "prefer-standby"):
                shop.configure(
                    connection_url=with_hosts(shop, new.port, old.port, query=f"?target_session_attrs={wanted}")
                )
            shop.vault.sys.renew_lease(lease.id)
            old.stop()
            shop.postgres = new
            with pytest.raises(VaultDown, match=f"{new.port}: the database is a standby.*{old.port}: .*unavailable"):
                shop.lease()
            new.sql("SELECT pg_promote()")
            shop.vault.sys.revoke_lease(lease.id)
            assert shop.holds(shop.lease())


@pytest.mark.parametrize("mode", ["session", "transaction"])
def test_through_pgbouncer(cluster, shop, postgres, start_agent, require, tmp_path, mode):
    def has_rotated(vault):
        try:
            assert vault.write_data(f"db/rotate-root/{shop.name}").status_code == 204
        except VaultDown as error:
            # On a busy machine, the rotations ahead of this one can outlast its wait for the lock.
            assert "another rotation in this database has not finished" in str(error)
            return False
        return True

    def rotate(vault=shop.vault):
        wait_for("a rotation", lambda: has_rotated(vault))

    with PgBouncer(tmp_path, require, postgres, mode) as pooler:
        shop.configure(connection_url=shop.url(port=pooler.port))
        shop.define(creation_statements=[CREATE, GRANT, "SET work_mem = '77MB'"])
        with ThreadPoolExecutor(6) as pool:
            rotations = pool.map(rotate, [shop.vault, client_of(start_agent(cluster))] * 2)
            leases = list(pool.map(lambda _: shop.lease(), range(6)))
            list(rotations)
        assert shop.holds(*leases) and list(map(shop.admits_admin, shop.stored(cluster))) == [True]

        # As a rotation leaves it that was cut off after its commit.
        secret = json.loads(cluster.cli("secret", "get", f"@{shop.config}"))
        cut_off = secret | {"password": "the-former-one", "next_password": secret["password"]}
        cluster.cli("secret", "put", f"@{shop.config}", input=json.dumps(cut_off))
        rotate()

        assert pooler.sql("SELECT item FROM orders", leases[0], shop.name) == ["tea"]
        shop.vault.sys.renew_lease(leases[0].id)
        shop.vault.sys.revoke_prefix(shop.prefix)
        assert shop.holds()

        shop.lease()
        admin = shop.admin | {"password": shop.stored(cluster)[0]}
        settings = "SHOW search_path; SHOW work_mem; SHOW statement_timeout; SHOW lock_timeout"
        usual = shop.sql(settings, admin)
        assert [pooler.sql(settings, admin, shop.name) for _ in range(8)] == [usual] * 8
        wait_for("the locks to go", lambda: not shop.sql("SELECT 1 FROM pg_locks WHERE locktype = 'advisory'"))
        shop.configure(**admin)


def test_waiting_rotations_leave_a_poolers_connections_to_the_one_that_runs(
    cluster, shop, postgres, require, tmp_path
):
    with PgBouncer(tmp_path, require, postgres, "transaction", pool_size=2) as pooler, ThreadPoolExecutor(3) as pool:
        shop.configure(connection_url=shop.url(port=pooler.port))
        list(pool.map(lambda _: shop.rotate(), range(3)))
        assert list(map(shop.admits_admin, shop.stored(cluster))) == [True]
        shop.configure(password=shop.stored(cluster)[0])


def test_a_rotation_says_that_a_pooler_has_its_own_copy_and_loses_no_password(
    cluster, shop, postgres, require, tmp_path
):
    with PgBouncer(tmp_path, require, postgres, "transaction") as pooler:
        pooler.copy_password(shop.admin)
        shop.configure(connection_url=shop.url(port=pooler.port))
        with pytest.raises((InvalidRequest, VaultDown), match="their password is in version"):
            shop.rotate()
        [new] = filter(shop.admits_admin, shop.stored(cluster))
        assert new != shop.admin["password"]
        pooler.copy_password(shop.admin | {"password": new})
        assert shop.holds(shop.lease())
        shop.configure(**shop.admin | {"password": new})


def test_a_standby_that_a_pooler_chooses_later_is_not_believed(shop, postgres, require, tmp_path):
    with Postgres(tmp_path, require, primary=postgres) as standby:
        standby.sql("SELECT pg_wal_replay_pause()")
        wait_for("the pause", lambda: standby.sql("SELECT pg_get_wal_replay_pause_state()") == ["paused"])
        with PgBouncer(tmp_path, require, postgres, "transaction") as pooler:
            shop.configure(connection_url=shop.url(port=pooler.port))
            lease = shop.lease()
            pooler.lead_to(standby)
            with pytest.raises(VaultDown, match="the database is a standby"):
                shop.vault.sys.revoke_lease(lease.id)
            assert shop.holds(lease)
        shop.configure()
    shop.wait_until_it_holds()
