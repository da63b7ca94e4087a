"""What the tests of ACL policies share: calls that are sent exactly as they are spelt, and tokens with policies."""

import http.client
import json
import secrets
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any, NamedTuple, TypeVar

from harness import PATIENCE_SECONDS

T = TypeVar("T")
R = TypeVar("R")

EVERYTHING = "create read update patch delete list sudo"


class Answer(NamedTuple):
    status: int
    text: str

    @property
    def ok(self) -> bool:
        return self.status < 300

    @property
    def json(self) -> Any:
        return json.loads(self.text)


def in_parallel(function: Callable[[T], R], items: Iterable[T]) -> list[R]:
    with ThreadPoolExecutor(16) as pool:
        return list(pool.map(function, items))


def hcl(rules: Mapping[str, str]) -> str:
    """A policy with these patterns, each with capabilities that blanks separate."""
    return "".join(f'path "{path}" {{ capabilities = {json.dumps(some.split())} }}\n' for path, some in rules.items())


class Caller(NamedTuple):
    """A token at Vault or an agent."""

    url: str
    token: str

    def call(self, method: str, path: str, body: Any = None, namespace: str = "") -> Answer:
        headers = {"X-Vault-Token": self.token} | ({"X-Vault-Namespace": namespace} if namespace else {})
        headers["Content-Type"] = "application/merge-patch+json" if method == "PATCH" else "application/json"
        # `requests` would tidy the path.
        with closing(http.client.HTTPConnection(self.url.removeprefix("http://"), timeout=PATIENCE_SECONDS)) as server:
            server.request(method, f"/v1/{path}", None if body is None else json.dumps(body), headers)
            reply = server.getresponse()
            return Answer(reply.status, reply.read().decode(errors="replace"))

    def ok(self, method: str, path: str, body: Any = None) -> Any:
        answer = self.call(method, path, body)
        assert answer.ok, f"{method} {path} at {self.url}: {answer}"
        return answer.json if answer.text else None

    def put_policy(self, name: str, text: str) -> None:
        self.ok("PUT", f"sys/policies/acl/{name}", {"policy": text})

    def child(self, policies: Iterable[str], has_default: bool = False) -> "Caller":
        options = {"policies": list(policies), "no_default_policy": not has_default}
        return self._replace(token=self.ok("POST", "auth/token/create", options)["auth"]["client_token"])

    def allowing(self, rules: Mapping[str, str]) -> "Caller":
        """A child whose only policy has these rules."""
        name = secrets.token_hex(8)
        self.put_policy(name, hcl(rules))
        return self.child([name])

    def capabilities(self, of: "Caller", paths: list[str]) -> dict[str, list[str]]:
        found = self.ok("POST", "sys/capabilities", {"token": of.token, "paths": paths})["data"]
        return {path: sorted(found[path]) for path in paths}
