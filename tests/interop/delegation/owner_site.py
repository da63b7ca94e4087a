"""An owner with its agent, and what an administrator does to it."""

import secrets
from contextlib import contextmanager

from engine_support import Api
from harness import BIN, Agent, run
from owners import Owner


@contextmanager
def serving(cluster, name, directory, more="", **rights):
    """A new owner. Its `root` calls its agent with its own token."""
    owner = Owner(cluster, name, **rights)
    with owner.agent(directory, more) as owner.served:
        owner.root = Api(owner.served.vault, owner.token)
        yield owner


@contextmanager
def marking(cluster, identity, directory):
    """Calls an agent that marks a client as an owner, though it is none."""
    token, file, config = secrets.token_hex(16), directory / "token", directory / "marking.toml"
    file.touch(0o600)
    file.write_text(token)
    config.write_text(f'[[client]]\nidentity = "{identity}"\ntoken_file = "{file}"\ndelegator = true\n')
    with Agent(cluster, directory / "agent", args=["--config", config]) as agent:
        agent.wait_for("its warning", lambda: "`delegator = true` has no effect" in agent.log())
        yield Api(agent.vault, token)


@contextmanager
def cedar_policy(cluster, name, text):
    file = cluster.directory / f"{name}.cedar"
    file.write_text(text)
    cluster.cli("policy", "put", name, file)
    try:
        yield
    finally:
        cluster.cli("policy", "remove", name)


def refusal(cluster, *args, identity=None):
    """The message of a command that must fail."""
    done = run(BIN / "symbolon", *args, env=cluster.env(identity), check=False)
    assert done.returncode != 0 and "Usage:" not in done.stderr, f"{args}: {done.stdout}{done.stderr}"
    return done.stderr
