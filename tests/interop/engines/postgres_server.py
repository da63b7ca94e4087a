"""Debian's PostgreSQL server and PgBouncer on loopback, and a database in it that the agent serves."""

import json
import os
import secrets
import shutil
import signal
import subprocess
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path

from harness import PATIENCE_SECONDS, Process, free_ports, run, wait_for
from vault_support import client_of

VERSIONS = sorted(Path("/usr/lib/postgresql").glob("*/bin/postgres"), key=lambda path: float(path.parts[-3]))
PROGRAMS = VERSIONS[-1].parent if VERSIONS else Path("/usr/lib/postgresql/VERSION/bin")
# The server refuses to run as root.
UNPRIVILEGED = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"] if os.geteuid() == 0 else []
PSQL = [PROGRAMS / "psql", "--no-psqlrc", "--no-password", "--quiet", "-At", "-vON_ERROR_STOP=1"]
PGBOUNCER = "/usr/sbin/pgbouncer"
SUPERUSER = {"username": "postgres", "password": "of-the-superuser"}
PLUGIN = "postgresql-database-plugin"
CREATE = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"""
GRANT = 'GRANT SELECT ON orders TO "{{name}}"; GRANT CREATE ON SCHEMA public TO "{{name}}"'


def identifier(text):
    return '"' + text.replace('"', '""') + '"'


def literal(text):
    return "'" + text.replace("'", "''") + "'"


def certify(stem, subject, *more):
    """Writes STEM.key and STEM.crt, and returns the certificate."""
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{stem}.key"]
    run("openssl", "req", "-x509", *key, "-subj", f"/CN={subject}", "-out", f"{stem}.crt", *more)
    return Path(f"{stem}.crt").read_text()


class Postgres:
    """Asks everybody for a password, and logs every statement. It offers TLS as `localhost`, certified by `ca`.

    With `primary`, it is a hot standby of that server.
    """

    def __init__(self, directory, require, primary=None):
        require(str(PROGRAMS / "postgres"))
        self._log, self._server, self.port = directory / "postgres.log", None, free_ports()
        # Only their owner can enter pytest's directories.
        self.home = home = Path(tempfile.mkdtemp(prefix="postgres."))
        try:
            self.ca = certify(home / "ca", "database CA")
            leaf = ["-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=CA:FALSE"]
            certify(home / "server", "localhost", "-CA", home / "ca.crt", "-CAkey", home / "ca.key", *leaf)
            (home / "password").write_text(SUPERUSER["password"])
            if UNPRIVILEGED:
                run("chown", "-R", "nobody", home)
            if primary:
                copy = [PROGRAMS / "pg_basebackup", "--no-sync", "--checkpoint=fast", "--write-recovery-conf"]
                run(*UNPRIVILEGED, *copy, f"--pgdata={home}/data", env=primary._env(SUPERUSER, "postgres"))
            else:
                access = ["--username=postgres", f"--pwfile={home}/password", "--auth=scram-sha-256"]
                run(*UNPRIVILEGED, PROGRAMS / "initdb", "--no-sync", "--no-locale", "-EUTF8", *access, home / "data")
            self.start()
        except BaseException:
            self.__exit__()
            raise

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()
        shutil.rmtree(self.home)

    def start(self, *more):
        settings = [
            *("--listen_addresses=127.0.0.1", f"--port={self.port}", "--unix_socket_directories="),
            *("--ssl=on", f"--ssl_cert_file={self.home}/server.crt", f"--ssl_key_file={self.home}/server.key"),
            *("--fsync=off", "--autovacuum=off", "--shared_buffers=16MB", "--log_statement=all"),
            *more,
        ]
        self._server = Process([*UNPRIVILEGED, PROGRAMS / "postgres", "-D", self.home / "data", *settings], self._log)
        self._server.wait_for("PostgreSQL", lambda: self.admits(SUPERUSER))

    def stop(self):
        if self._server:
            # After SIGTERM it would wait for its clients.
            self._server.process.send_signal(signal.SIGINT)
            self._server.process.wait(PATIENCE_SECONDS)
            self._server.kill()

    @contextmanager
    def restarted(self, *settings):
        """Runs with other settings for a while."""
        self.stop()
        try:
            self.start(*settings)
            yield
        finally:
            self.stop()
            self.start()

    def presenting(self, stem, *settings):
        """The same with the certificate STEM.crt."""
        copies = [shutil.copy(stem.with_suffix(suffix), self.home / f"other{suffix}") for suffix in (".crt", ".key")]
        if UNPRIVILEGED:
            run("chown", "nobody", *copies)
        return self.restarted(f"--ssl_cert_file={copies[0]}", f"--ssl_key_file={copies[1]}", *settings)

    def admits_over_tls(self, mode, ca, directory):
        """Whether libpq connects to `localhost`. `ca` may be empty."""
        (directory / "root.crt").write_text(ca)
        tls = {
            "PGHOST": "localhost",
            "PGSSLMODE": mode,
            "PGSSLROOTCERT": str(directory / ("root.crt" if ca else "none")),
        }
        return run(*PSQL, env=self._env(SUPERUSER, "postgres") | tls, check=False).returncode == 0

    def log(self):
        return self._server.log()

    def _env(self, user, database):
        address = {"PGHOST": "127.0.0.1", "PGHOSTADDR": "127.0.0.1", "PGPORT": str(self.port), "PGSSLMODE": "disable"}
        # The superuser's statements set passwords, which tests then look for in the log.
        options = "-c log_statement=none" if user is SUPERUSER else ""
        login = {"PGUSER": user["username"], "PGPASSWORD": user["password"], "PGDATABASE": database}
        return {**address, **login, "PGOPTIONS": options, "PGCLIENTENCODING": "UTF8"}

    def sql(self, statements, user=SUPERUSER, database="postgres"):
        """Returns the rows."""
        return run(*PSQL, input=statements, env=self._env(user, database)).stdout.splitlines()

    def admits(self, user):
        return run(*PSQL, env=self._env(user, "postgres"), check=False).returncode == 0

    def add_database(self, name, owner, attribute="CREATEROLE"):
        """With a new owner, and its table `orders` of one row."""
        role = identifier(owner["username"])
        self.sql(f"""CREATE ROLE {role} LOGIN {attribute} PASSWORD {literal(owner["password"])};
                     CREATE DATABASE {name} OWNER {role}""")
        self.sql("CREATE TABLE orders AS SELECT 'tea' AS item", owner, name)

    @contextmanager
    def connection(self, user, database, statements=""):
        """Stays open after its statements. Yields a function that sends more, and tells whether it answers."""

        def answers(statements=""):
            with suppress(BrokenPipeError):
                psql.stdin.write(f"{statements};\nSELECT 'answered';\n".encode())
            return b"answered\n" in psql.stdout

        env = os.environ | self._env(user, database)
        with subprocess.Popen(PSQL, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=env, bufsize=0) as psql:
            assert answers(statements)
            yield answers


class PgBouncer:
    """Takes passwords from the server. In transaction mode, it gives each transaction another connection if it can."""

    def __init__(self, directory, require, server, mode, pool_size=20):
        require(PGBOUNCER)
        self._pool_size = pool_size
        self._server, self._mode, self.port = server, mode, free_ports()
        self._home = Path(tempfile.mkdtemp(prefix="pgbouncer."))
        self._home.chmod(0o755)
        self._write_users()
        self._configure()
        self._process = Process([*UNPRIVILEGED, PGBOUNCER, self._home / "ini"], directory / "pgbouncer.log")
        self._process.wait_for("PgBouncer", lambda: "process up" in self._process.log())

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._process.kill()
        shutil.rmtree(self._home)

    def _configure(self):
        lines = [
            *("[databases]", f"* = host=127.0.0.1 port={self._server.port}", "[pgbouncer]"),
            *("listen_addr = 127.0.0.1", f"listen_port = {self.port}", "unix_socket_dir =", "admin_users = postgres"),
            *("auth_type = scram-sha-256", f"auth_file = {self._home}/users", "auth_user = postgres"),
            *(f"pool_mode = {self._mode}", "server_round_robin = 1", f"default_pool_size = {self._pool_size}"),
            # A connection that it opens during a rotation can fail, and by default it then opens none for 15 seconds.
            "server_login_retry = 0",
        ]
        (self._home / "ini").write_text("\n".join(lines) + "\n")

    def _write_users(self, *users):
        lines = (f"{identifier(user['username'])} {identifier(user['password'])}\n" for user in (SUPERUSER, *users))
        (self._home / "users").write_text("".join(lines))

    def copy_password(self, user):
        """Puts it into `auth_file`."""
        self._write_users(user)
        self.sql("RELOAD", SUPERUSER, "pgbouncer")

    def lead_to(self, server):
        """Its clients stay connected."""
        self._server = server
        self._configure()
        self.sql("RELOAD; WAIT_CLOSE;", SUPERUSER, "pgbouncer")

    def sql(self, statements, user, database):
        env = self._server._env(user, database) | {"PGPORT": str(self.port), "PGOPTIONS": ""}
        return run(*PSQL, input=statements, env=env).stdout.splitlines()


class Lease(dict):
    """A user's name and password."""

    def __init__(self, reply):
        super().__init__(reply["data"])
        self.id, self.seconds = reply["lease_id"], reply["lease_duration"]


class Shop:
    """A database, and a connection and a role in the mount `db`, all called `name`.

    The name and password of its administrator need quoting. Leaving its `with` block removes database and connection.
    """

    def __init__(self, agent, postgres, name, attribute="CREATEROLE", port=None):
        self.vault, self.postgres, self.name = client_of(agent), postgres, name
        self.admin = {"username": f"""{name} "O'Hara"; --@\\""", "password": f"""{name}@:/?#&='"\\ %41 é"""}
        self.config, self.prefix = f"db/config/{name}", f"db/creds/{name}"
        postgres.add_database(name, self.admin, attribute)
        self.vault.sys.enable_secrets_engine("database", "db")
        self.configure(connection_url=self.url(port=port))
        self.define()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.vault.sys.revoke_force(self.prefix)
        self.vault.delete(self.config)
        # Its files are quicker to remove before they reach the disk.
        self.postgres.sql(f"DROP DATABASE {self.name} (FORCE)")

    def url(self, host="127.0.0.1", port=None, query=""):
        return "postgresql://{{username}}:{{password}}@" + f"{host}:{port or self.postgres.port}/{self.name}{query}"

    def settings(self, **changes):
        return {"plugin_name": PLUGIN, "connection_url": self.url(), "allowed_roles": "*", **self.admin, **changes}

    def configure(self, **changes):
        return self.vault.write_data(self.config, data=self.settings(**changes))

    def define(self, role=None, **changes):
        settings = {"db_name": self.name, "creation_statements": [CREATE, GRANT], "default_ttl": "1h", **changes}
        return self.vault.write_data(f"db/roles/{role or self.name}", data=settings)

    def lease(self, vault=None):
        return Lease((vault or self.vault).read(self.prefix))

    def rotate(self):
        self.vault.write_data(f"db/rotate-root/{self.name}")

    def add_stray(self, role=None, mount="db", until="infinity"):
        """A user as a lost lease leaves it. With `mount` None, it has no comment."""
        role = role or self.name
        number = secrets.token_hex(16)
        user = {"username": f"v-{role}-{number}", "password": number}
        statements = f"{CREATE}; {GRANT}".replace("{{password}}", number).replace("{{expiration}}", until)
        if mount:
            statements += f"""; COMMENT ON ROLE "{{{{name}}}}" IS 'Symbolon lease in {mount}'"""
        self.sql(statements.replace("{{name}}", user["username"]), self.admin)
        return Lease({"data": user, "lease_id": f"db/creds/{role}/{number}", "lease_duration": 0})

    def expire(self, lease, vault=None):
        """Leaves it one second, so that no test races with a short lifetime."""
        (vault or self.vault).sys.renew_lease(lease.id, 1)

    def leases(self):
        listed = self.vault.list(f"sys/leases/lookup/{self.prefix}")
        return {f"{self.prefix}/{key}" for key in listed["data"]["keys"]} if listed else set()

    def users(self):
        return set(self.sql(f"SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-{self.name}-%'"))

    def holds(self, *leases):
        """Whether exactly these leases and their users exist."""
        return self.leases() == {one.id for one in leases} and self.users() == {one["username"] for one in leases}

    def wait_until_it_holds(self, *leases):
        wait_for(f"all but {len(leases)} leases to end", lambda: self.holds(*leases), interval=0.1)

    def valid_until(self, lease):
        query = f"SELECT extract(epoch FROM rolvaliduntil) FROM pg_roles WHERE rolname = '{lease['username']}'"
        return float(*self.sql(query))

    def sql(self, statements, user=SUPERUSER):
        return self.postgres.sql(statements, user, self.name)

    def connection(self, user, statements=""):
        return self.postgres.connection(user, self.name, statements)

    def stored(self, cluster):
        """The administrator's passwords in the cluster."""
        secret = json.loads(cluster.cli("secret", "get", f"@{self.config}"))
        return [secret[field] for field in ("password", "next_password") if field in secret]

    def admits_admin(self, password):
        return self.postgres.admits(self.admin | {"password": password})
