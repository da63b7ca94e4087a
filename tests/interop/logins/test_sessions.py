"""The lifetimes of tokens, and everything that ends a session."""

import hvac
import pytest
from hvac.exceptions import Forbidden, InvalidRequest

from harness import BIN, run, wait_for
from login_support import KEY, TEXT, assert_denied, child_of, decrypt, encrypt, log_in


@pytest.fixture
def vault(broker, issuer, role):
    return log_in(broker, role, issuer.token())


def test_a_renewal_extends_a_token_up_to_its_limit(broker, issuer, add_role):
    vault = log_in(broker, add_role("--ttl", "10m", "--max-ttl", "1h"), issuer.token())
    shown = vault.auth.token.lookup_self()["data"]
    assert 480 < shown["ttl"] <= 600 == shown["creation_ttl"] and shown["meta"]["subject"] == "job-1"
    assert shown["renewable"]
    child = child_of(vault).granted
    assert (child["policies"], child["metadata"], child["orphan"]) == (["default"], shown["meta"], False)
    assert 1080 < vault.auth.token.renew_self("20m")["auth"]["lease_duration"] <= 1200
    assert 3480 < vault.auth.token.renew_self("9h")["auth"]["lease_duration"] <= 3600
    assert child_of(vault, ttl="9h").granted["lease_duration"] <= 3600


def test_an_expired_token_opens_nothing_and_neither_does_its_child(broker, cluster, issuer, role, vault):
    ciphertext, brief = encrypt(vault), child_of(vault, ttl="5s")
    child = child_of(brief, ttl="1h")
    wait_for("the token to expire", lambda: not brief.is_authenticated(), interval=0.2)
    assert_denied(ciphertext, brief, child)
    with pytest.raises(Forbidden):
        brief.auth.token.renew_self()
    assert [one["id"] for one in cluster.json("session", "list", "--role", role)["sessions"]] == [
        vault.granted["accessor"]
    ]


@pytest.mark.parametrize("how", ["logout", "token", "id", "subject", "role", "narrower", "requirements", "removal"])
def test_a_withdrawal_ends_a_session_and_its_children_at_once(broker, cluster, issuer, role, add_role, vault, how):
    ciphertext, child = encrypt(vault), child_of(vault)
    bystander = log_in(broker, role, issuer.token(sub="job-2"))
    assert {decrypt(one, ciphertext) for one in (vault, child, bystander)} == {TEXT}
    {
        "logout": vault.auth.token.revoke_self,
        "token": lambda: bystander.auth.token.revoke(vault.token),
        "id": lambda: cluster.cli("session", "revoke", vault.granted["accessor"]),
        "subject": lambda: cluster.cli("session", "revoke", "--role", role, "--subject", "job-1"),
        "role": lambda: cluster.cli("session", "revoke", "--role", role),
        "narrower": lambda: add_role("--replace", grants=[f"encrypter={KEY}"]),
        "requirements": lambda: add_role("--replace", "--claim", "ref=main"),
        "removal": lambda: (cluster.cli("login-role", "remove", role), add_role()),
    }[how]()
    assert_denied(ciphertext, vault, child)
    if how in ("logout", "token", "id", "subject"):
        assert decrypt(bystander, ciphertext) == TEXT
    else:
        assert_denied(ciphertext, bystander)
    assert encrypt(log_in(broker, role, issuer.token(ref="main")))


def test_removing_a_broker_ends_its_sessions(broker, cluster, issuer, name, add_role, start_agent):
    stolen = start_agent(cluster, cluster.identity(name, ("broker", None)), ["--broker"])
    role = add_role("--broker", name)
    theirs, ours = (log_in(agent, role, issuer.token()) for agent in (stolen, broker))
    ciphertext = encrypt(theirs)
    cluster.cli("client", "remove", name)
    assert_denied(ciphertext, theirs)
    assert decrypt(ours, ciphertext) == TEXT


def test_the_child_of_a_token_from_a_file_has_its_rights_and_ends_with_it(cluster, broker_identity, name, start_agent):
    agent = start_agent(cluster, cluster.identity(name, ("encrypter", KEY)))
    parent = hvac.Client(agent.vault, agent.token)
    child = child_of(parent, ttl="20m")
    assert 1080 < child.granted["lease_duration"] <= 1200
    assert_denied(encrypt(child), child)
    for wider in ({"policies": ["root"]}, {"no_parent": True}, {"period": "1h"}, {"num_uses": 1}):
        with pytest.raises(InvalidRequest, match="not supported"):
            child_of(parent, **wider)
    assert agent.reload() == "reloaded" and child.is_authenticated()
    (agent.directory / "token").write_text("another-token-of-some-length\n")
    assert agent.reload() == "reloaded" and not child.is_authenticated()


def test_records_show_the_subject(cluster, role, vault):
    decrypt(vault, encrypt(vault))
    vault.auth.token.revoke_self()

    def uses(*wanted):
        logs = (cluster.json("audit", "log", "--node", f"node{node}", *wanted) for node in cluster.NODES)
        return {entry["client"] for log in logs for entry in log["entries"]}

    wait_for("the record", lambda: f"{role}:job-1" in uses("--key", KEY))
    assert uses("--client", f"{role}:job-1") == {f"{role}:job-1"}
    assert uses("--client", f"{role}:job-2") == set()
    mistyped = run(BIN / "symbolon", "audit", "log", "--client", "typo:job-1", env=cluster.env())
    assert "there is no login role `typo`" in mistyped.stderr
    assert len(cluster.json("audit", "log", "--client", f"{role}:job-1")["entries"]) == 1


def test_the_records_of_a_client_include_its_child_tokens(cluster, broker_identity, name, start_agent):
    agent = start_agent(cluster, cluster.identity(name, ("auditor", "*")))
    child_of(hvac.Client(agent.vault, agent.token)).auth.token.revoke_self()
    assert len(cluster.json("audit", "log", "--client", name)["entries"]) == 2


def test_capabilities_follow_the_role(broker, issuer, add_role):
    vault = log_in(broker, add_role(grants=[f"encrypter={KEY}", "secret-reader=shop/*"]), issuer.token())
    expected = {
        f"transit/encrypt/{KEY}": ["create", "update"],
        f"transit/decrypt/{KEY}": ["deny"],
        f"transit/keys/{KEY}": ["read"],
        "secret/data/shop/db": ["read"],
        "secret/data/bank/db": ["deny"],
    }
    assert vault.sys.get_capabilities(list(expected))["data"] == expected
