"""An owner: a client with the role `delegator`, and agents whose configuration marks it."""

import secrets
from collections.abc import Sequence
from pathlib import Path

from harness import Agent, Cluster

KEY_ROLES = ("key-admin", "signer", "digest-signer", "encrypter", "decrypter", "deriver")
SECRET_ROLES = ("secret-reader", "secret-writer", "secret-admin")


class Owner:
    """By default it may do everything with every key and secret, of its tenant if it has one.

    Auth mounts are unique in a tenant, so tests that share a cluster each give their owner a tenant, or their mounts a
    name, of their own.
    """

    def __init__(
        self,
        cluster: Cluster,
        name: str,
        tenant: str | None = None,
        grants: Sequence[tuple[str, str | None]] = ((",".join(KEY_ROLES), "*"), (",".join(SECRET_ROLES), "*")),
    ) -> None:
        self.cluster = cluster
        self.name = name
        self.token = secrets.token_hex(16)
        if tenant and tenant not in cluster.cli("tenant", "list").split():
            cluster.cli("tenant", "add", tenant)
        self.identity = cluster.identity(name, *grants, ("delegator", None), tenant=tenant)

    def config(self, directory: Path, more: str = "") -> Path:
        """Writes an agent's configuration. `more` follows the owner's table, so it may begin with [[client.issuer]]."""
        directory.mkdir(parents=True, exist_ok=True)
        token_file = directory / f"{self.name}.token"
        token_file.touch(0o600)
        token_file.write_text(self.token)
        config = directory / f"{self.name}.toml"
        table = f'[[client]]\nidentity = "{self.identity}"\ntoken_file = "{token_file}"\ndelegator = true\n'
        config.write_text(table + more)
        return config

    def agent(self, directory: Path, more: str = "") -> Agent:
        """Starts an agent. Its own `token` is the administrator's, and `self.token` the owner's."""
        return Agent(self.cluster, directory / "agent", args=["--config", self.config(directory, more)])
