"""The logs name who used a delegated token, and hold no credential."""

import json
import re
import secrets
from base64 import b64encode
from types import SimpleNamespace

import pytest

from delegated_tokens import (
    EVERYTHING,
    add_app_role,
    add_jwt_role,
    allowing,
    child_of,
    encrypt,
    issue,
    jwt_of,
    log_in,
    try_login,
)
from engine_support import Api, Issuer
from harness import Cluster
from owner_site import serving

LABELS = {
    "person": "platform/jwt/staff:alice@example.com",
    "application": "platform/approle/shop:shop",
    "created": "platform/token:deploy",
}


class TalkativeCluster(Cluster):
    def start(self, *nodes):
        for config in map(self.config, nodes):
            assert 'log_filter = "info"' in config.read_text()
            config.write_text(config.read_text().replace('log_filter = "info"', 'log_filter = "info,symbolon=trace"'))
        super().start(*nodes)


def misuse(root, app, jwt, token):
    """Gives each credential where another belongs, as a mistaken script would."""
    for credential in app["secret_id"], jwt, token:
        assert not try_login(root, "approle", role_id=credential, secret_id=credential).ok
        assert not try_login(root, "approle", role_id=app["role_id"], secret_id=f"{credential}x").ok
        assert not try_login(root, "jwt", role=credential, jwt=credential).ok
        assert not try_login(root, "jwt", role="staff", jwt=f"{credential}x").ok
        assert not try_login(root, "missing", role="staff", jwt=credential).ok
        assert not encrypt(Api(root.url, f"{credential}x"), "person").ok
        assert not root.call("POST", "/auth/token/lookup-accessor", accessor=credential).ok
        lookup = "/auth/approle/role/shop/secret-id-accessor/lookup"
        assert not root.call("POST", lookup, secret_id_accessor=credential).ok


@pytest.fixture(scope="module")
def used(tmp_path_factory):
    """A cluster in which each kind of token has used and rotated the key named after it."""
    with TalkativeCluster(tmp_path_factory.mktemp("cluster")) as cluster, Issuer() as issuer:
        cluster.cli("audit", "init")
        with serving(cluster, "platform", tmp_path_factory.mktemp("owner"), allowing(issuer)) as owner:
            root, jwt, chosen = owner.root, jwt_of(issuer, sub="alice@example.com"), secrets.token_hex(20)
            app = add_app_role(root, "approle", "shop", everything=EVERYTHING)
            add_jwt_role(root, "jwt", "staff", issuer, everything=EVERYTHING)
            counted = issue(root, "approle", "shop", num_uses=1)
            root.write("/auth/approle/role/shop/custom-secret-id", secret_id=chosen)
            person = log_in(root, "jwt", role="staff", jwt=jwt)
            tokens = {
                # A child acts for the subject of its parent, whatever it calls itself.
                "person": child_of(person, display_name="bob"),
                "application": log_in(root, "approle", **app),
                "created": child_of(root, "everything", display_name="deploy"),
            }
            for key, api in tokens.items():
                cluster.cli("key", "create", key, "--purpose", "encrypt")
                assert encrypt(api, key).ok
                api.write(f"/transit/keys/{key}/rotate")
            others = [person, child_of(root), log_in(root, "approle", **counted)]
            others.append(log_in(root, "approle", **app | {"secret_id": chosen}))
            misuse(root, app, jwt, person.token)
            for action in "lookup", "destroy":
                root.ok("POST", f"/auth/approle/role/shop/secret-id/{action}", secret_id=chosen)
            for action in "lookup", "renew", "revoke":
                root.ok("POST", f"/auth/token/{action}", token=others[-1].token)

            credentials = [app["secret_id"], counted["secret_id"], chosen, *jwt.split(".")[1:]]
            credentials += [api.token for api in (root, *tokens.values(), *others)]
            yield SimpleNamespace(cluster=cluster, agent=owner.served, credentials=credentials)


def test_usage_records_name_the_subject(used):
    uses = map(json.loads, used.cluster.cli("audit", "follow", "--once").splitlines())
    assert {(use["key"], use["client"]) for use in uses if use["key"] in LABELS} == set(LABELS.items())


@pytest.mark.parametrize("key", LABELS)
def test_the_audit_log_names_the_subject(used, key):
    def rotators(*filters):
        return re.findall(r"login/\S+", used.cluster.cli("audit", "log", "--action", "rotate-key", *filters))

    name = "login/" + LABELS[key].replace(":", "/").replace("@", "-")
    assert rotators("--key", key) == rotators("--client", LABELS[key]) == [name]
    assert name in rotators("--client", "platform")
    assert LABELS[key].split(":")[1] in used.cluster.cli("audit", "log", "--action", "open-delegated-session")


def spellings(credential):
    """As text, and within hexadecimal or base64 at any offset."""
    data = credential.encode()[-24:]
    return [data.decode(), data.hex(), *(b64encode(data[offset : offset + 21]).decode() for offset in range(3))]


def test_no_log_holds_a_credential(used):
    cluster = used.cluster
    texts = {f"node{node}": cluster.log(node) for node in Cluster.NODES} | {
        "agent": used.agent.log(),
        "export": cluster.cli("audit", "export"),
        "history": cluster.cli("audit", "log", "--all", "--limit", "0", "-o", "json"),
        "usage": cluster.cli("audit", "follow", "--once"),
    }
    # The search does find what a request holds.
    assert any(spelling in texts["export"] for spelling in spellings(EVERYTHING))
    assert "alice@example.com logged in" in texts["agent"]
    for place, text in texts.items():
        found = [one for one in used.credentials if any(spelling in text for spelling in spellings(one))]
        assert not found, place
