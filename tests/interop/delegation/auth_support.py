"""What the tests of auth methods share: an owner's agent beside a real Vault, and the `vault` command."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any, NamedTuple, TypeVar

import requests

from harness import Agent, Cluster, run
from owners import Owner
from vault_support import DevVault

T = TypeVar("T")
R = TypeVar("R")
Json = dict[str, Any]

# Whether Vault accepts a call, and whether the agent does.
BOTH = (True, True)
NEITHER = (False, False)
ONLY_VAULT = (True, False)
# A network that the tests never call from.
ELSEWHERE = "192.0.2.0/24"


def at_once(call: Callable[[T], R], items: Iterable[T]) -> list[R]:
    """Each change of a policy, mount or role takes a second."""
    with ThreadPoolExecutor(12) as pool:
        return list(pool.map(call, items))


class Api(NamedTuple):
    """Vault's API, of an agent or of Vault, with one token."""

    url: str
    token: str = ""
    namespace: str = ""

    def call(self, method: str, path: str, /, **body: Any) -> requests.Response:
        headers = {"X-Vault-Token": self.token, "X-Vault-Namespace": self.namespace}
        headers = {name: value for name, value in headers.items() if value}
        return requests.request(method, f"{self.url}/v1/{path}", json=body or None, headers=headers, timeout=120)

    def write(self, path: str, /, **body: Any) -> Json:
        """Must succeed. Returns the reply's `auth`, or else its `data`."""
        reply = self.call("POST", path, **body)
        assert reply.ok, (self.url, path, reply.text)
        return (reply.json()["auth"] or reply.json()["data"]) if reply.content else {}

    def read(self, path: str, method: str = "GET") -> Json:
        reply = self.call(method, path)
        assert reply.ok, (self.url, path, reply.text)
        return dict(reply.json()["data"])

    def refusal(self, path: str, /, **body: Any) -> str:
        reply = self.call("POST", path, **body)
        assert 400 <= reply.status_code < 500, (self.url, path, reply.status_code, reply.text)
        return " ".join(reply.json()["errors"])

    def log_in(self, mount: str, /, **body: Any) -> requests.Response:
        return self._replace(token="").call("POST", f"auth/{mount}/login", **body)

    def using(self, granted: Json) -> "Api":
        return self._replace(token=granted["client_token"])

    def is_valid(self) -> bool:
        status = self.call("GET", "auth/token/lookup-self").status_code
        assert status in (200, 403)
        return status == 200


class Deployment(NamedTuple):
    cluster: Cluster
    owner: Owner
    agent: Agent
    api: Api


@contextmanager
def deployment(directory: Path, issuers: str = "") -> Iterator[Deployment]:
    """With a cluster of its own, since the names of roles must differ from those of all login roles."""
    with Cluster(directory / "cluster") as cluster:
        owner = Owner(cluster, "platform")
        with owner.agent(directory, issuers) as agent:
            yield Deployment(cluster, owner, agent, Api(agent.vault, owner.token))


class Twins(NamedTuple):
    vault: Api
    agent: Api

    def each(self, call: Callable[[Api], R]) -> tuple[R, ...]:
        return tuple(at_once(call, self))

    def write(self, path: str, /, **body: Any) -> tuple[Json, ...]:
        return self.each(lambda api: api.write(path, **body))

    def accept(self, call: Callable[[Api], requests.Response]) -> tuple[bool, ...]:
        vault, agent = self.each(call)
        assert agent.status_code < 500, agent.text
        return vault.ok, agent.ok


@contextmanager
def beside_vault(program: str, directory: Path, agent: Api) -> Iterator[Twins]:
    with DevVault(program, directory) as vault:
        yield Twins(Api(vault.url, vault.token), agent)


def differences(vault: Json, agent: Json, varying: str = "") -> Json:
    """The fields of two replies that differ. Those named in `varying` need only have the same type."""

    def view(reply: Json, name: str) -> Any:
        if name not in reply:
            return "(absent)"
        # Vault shows some empty lists as null.
        value = None if reply[name] == [] else reply[name]
        return type(value) if name in varying.split() else value

    pairs = {name: (view(vault, name), view(agent, name)) for name in vault | agent}
    return {name: pair for name, pair in pairs.items() if pair[0] != pair[1]}


def surprises(cases: Mapping[str, tuple[Any, ...]], decide: Callable[..., tuple[bool, ...]]) -> Json:
    """Each case has the expected decisions, and then the arguments of `decide`. Returns the other decisions."""
    found = at_once(lambda case: decide(*case[1:]), cases.values())
    return {name: decided for name, decided in zip(cases, found, strict=True) if decided != cases[name][0]}


def vault_command(program: str, api: Api, words: str, *more: str, input: str = "") -> CompletedProcess[str]:
    env = {"VAULT_ADDR": api.url, "VAULT_TOKEN": api.token, "DBUS_SESSION_BUS_ADDRESS": "disabled:"}
    return run(program, *words.split(), *more, input=input, env=env, check=False)


def output(done: CompletedProcess[str]) -> str:
    assert done.returncode == 0, (done.args[1:3], done.stderr)
    return done.stdout.strip()


def warnings_of(reply: requests.Response) -> list[str]:
    assert reply.ok, reply.text
    return (reply.json()["warnings"] or []) if reply.content else []


def alias_templates(api: Api, mount: str, *fields: str) -> str:
    """Names a new policy that allows reading `secret/data/FIELD/VALUE` for each field of the alias."""
    accessor = api.read("sys/auth")[f"{mount}/"]["accessor"]
    paths = (f"secret/data/{field}/{{{{identity.entity.aliases.{accessor}.{field}}}}}" for field in fields)
    rules = "\n".join(f'path "{path}" {{ capabilities = ["read"] }}' for path in paths)
    api.write(f"sys/policies/acl/alias-{mount}", policy=rules)
    return f"alias-{mount}"


def may_read(api: Api, *paths: str) -> list[bool]:
    """Whether each read of a secret gets past the policies. The secrets need not exist."""
    statuses = [api.call("GET", f"secret/data/{path}").status_code for path in paths]
    assert set(statuses) <= {200, 403, 404}, statuses
    return [status != 403 for status in statuses]
