"""Seeded random token options, against a real Vault and the agent. SYMBOLON_TOKEN_SEEDS=FIRST:END selects seeds.

Whatever Vault refuses or limits, the agent refuses or limits, unless the manual lists it as harmless.
"""

import random
from typing import NamedTuple

import pytest

from harness import ROOT
from sweeps import seeded
from vault_support import DevVault, Server

TOKENS = 60
# Lifetimes differ by minutes, so this much may pass between two calls.
SLACK_SECONDS = 45
SECRET = "secret/data/random-tokens"
POLICY = f"""
path "{SECRET}" {{ capabilities = ["read"] }}
path "auth/token/create" {{ capabilities = ["update"] }}
"""
DURATIONS = ["", "0s", "10m", 1200, "1.5h", "30h", "-5m", "soon"]
OPTIONS = {
    "ttl": DURATIONS,
    "lease": DURATIONS,
    "explicit_max_ttl": DURATIONS,
    "period": ["0s", "10m"],
    "renewable": [True, False, "false", "maybe"],
    "type": ["", "service", "batch", "other"],
    "policies": [[], ["default"], "default", ["app"], ["root"], [""], "0"],
    "no_default_policy": [False, True, "true"],
    "num_uses": [0, 1, "2", -1],
    "no_parent": [False, True],
    "id": ["", "chosen"],
    "entity_alias": ["", "ann"],
    "display_name": ["job"],
    "meta": [{"job": "7"}],
}
# As the documentation words them.
BATCH = "A `batch` token is an ordinary one that cannot be extended"
NO_SHORTENING = "A renewal never shortens a token's life"


class Pair(NamedTuple):
    """A token of each server, made by the same calls."""

    theirs: Server
    ours: Server
    is_batch: bool = False

    def call(self, method, path, body=None):
        return self.theirs.call(method, path, body), self.ours.call(method, path, body)


@pytest.fixture(scope="module")
def vault(tool, tmp_path_factory):
    with DevVault(tool("vault"), tmp_path_factory.mktemp("vault")) as vault:
        vault.client.sys.create_or_update_policy("app", POLICY)
        yield vault


def seconds_left(token):
    reply = token.call("GET", "auth/token/lookup-self")
    return (reply.json()["data"]["ttl"] or float("inf")) if reply.ok else 0


def test_the_harmless_differences_are_documented():
    page = (ROOT / "docs/reference/compatibility.md").read_text()
    assert BATCH in page and NO_SHORTENING in page


@seeded("SYMBOLON_TOKEN_SEEDS", range(6))
def test_a_token_can_do_no_more_than_that_of_vault(vault, agent, seed):
    chance = random.Random(seed)
    roots = Pair(Server(vault.url, vault.token), Server(agent.vault, agent.token))
    assert all(reply.ok for reply in roots.call("POST", SECRET, {"data": {"n": 1}}))
    first = Pair(
        roots.theirs.child({"policies": ["app"], "ttl": "24h"}),
        roots.ours.child({"ttl": "24h"}),
    )
    tokens = [first]
    for _ in range(TOKENS):
        parent = chance.choice([first, chance.choice(tokens)])
        options = {name: chance.choice(OPTIONS[name]) for name in chance.sample(list(OPTIONS), chance.randint(0, 3))}
        theirs, ours = parent.call("POST", "auth/token/create", options)
        assert ours.status_code < 500, (options, ours.text)
        # See BATCH.
        if not ours.ok or (parent.is_batch and not theirs.ok):
            continue
        assert theirs.ok, (options, theirs.text)
        child = Pair(parent.theirs.using(theirs), parent.ours.using(ours), options.get("type") == "batch")
        tokens.append(child)

        # More often than any `num_uses`.
        for _ in range(3):
            theirs, ours = child.call("GET", SECRET)
            assert theirs.ok or not ours.ok, options
        before = seconds_left(child.ours)
        assert before <= seconds_left(child.theirs) + SLACK_SECONDS, options

        renewal = chance.choice([{}, {"increment": "5m"}, {"increment": "2h"}, {"increment": "90h"}])
        child.call("POST", "auth/token/renew-self", renewal)
        # See NO_SHORTENING.
        assert seconds_left(child.ours) <= max(before, seconds_left(child.theirs)) + SLACK_SECONDS, (options, renewal)

    assert len(tokens) > TOKENS // 4
    assert all(reply.ok for reply in first.call("POST", "auth/token/revoke-self"))
    assert not any(token.ours.call("GET", SECRET).ok for token in tokens)
