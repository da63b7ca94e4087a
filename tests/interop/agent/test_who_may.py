"""`policy check` and the console name exactly those whose calls succeed."""

import html
import json
import re

import hvac
import pytest
import requests

from harness import BIN, PATIENCE_SECONDS, Agent, Cluster, run
from owners import Owner

CLIENTS = {
    "app": [("signer", "release"), ("secret-reader", "shop/*")],
    "paused": [("signer", "*"), ("secret-reader", "*")],
    "friend": [("auditor", "other")],
    "banned": [("signer,key-admin", "*"), ("secret-reader", "*")],
    "keeper": [("secret-admin", "shop/*"), ("key-admin", "release")],
    "desk": [("auditor", "other")],
    "dana": [("auditor", "other")],
    "broker": [("broker", None)],
    "paused-broker": [("broker", None)],
}
ROLES = {
    "ci": ["--grant=signer=release", "--grant=key-admin=release"],
    "web": ["--grant=secret-reader=shop/*", "--grant=signer=other"],
    "guests": ["--group=friends"],
    "barred": ["--grant=signer=*", "--grant=secret-reader=*", "--grant=key-admin=*", "--group=outsiders"],
    "confined": ["--tenant=team", "--group=friends"],
    "stranded": ["--grant=signer=*", "--grant=secret-reader=*"],
}
POLICY = """
permit (principal in Group::"friends", action in [Action::"sign", Action::"read secret", Action::"show key",
    Action::"show secret"], resource);
forbid (principal in Group::"outsiders", action, resource is Key) when { resource.hasTag("env") };
permit (principal == Client::"friend", action == Action::"check policy", resource);
permit (principal == Client::"desk", action == Action::"add client", resource);
@approval("1 of approvers") forbid (principal == Client::"desk", action == Action::"add client", resource);
"""
# The flags of `policy check`, then the same as a command and as a call of Vault's API.
ACTIONS = {
    "sign": (["--key", "release"], ["sign", "release", "-", "-o", "json"], ("POST", "transit/sign/release")),
    "read-secret": (["--context", "path=shop/db"], ["secret", "get", "shop/db"], ("GET", "secret/data/shop/db")),
    "rotate-key": (["--key", "release"], ["key", "rotate", "release"], ("POST", "transit/keys/release/rotate")),
}


class Site:
    def __init__(self, cluster, directory):
        self.cluster = cluster
        cluster.cli("cluster", "settings", "--enable", "client-suspension")
        cluster.cli("key", "create", "release", "--tag", "env=prod")
        cluster.cli("key", "create", "vault", "--purpose", "encrypt", "--tag", "env=prod")
        cluster.cli("secret", "put", "shop/db", "--key", "vault", input="value")
        cluster.cli("tenant", "add", "team")
        self.identities = {name: cluster.identity(name, *grants) for name, grants in CLIENTS.items()}
        self.owner = Owner(cluster, "platform", grants=[("signer", "release")])
        self.identities |= {"admin": cluster.admin, "platform": self.owner.identity}
        for group, member in (("friends", "friend"), ("outsiders", "banned"), ("approvers", "dana")):
            cluster.cli("group", "add", group, member)
        cluster.cli("policy", "put", "rules", "-", input=POLICY)
        for role, flags in ROLES.items():
            broker = "paused-broker" if role == "stranded" else "broker"
            cluster.cli("login-role", "add", role, "--method", "approle", "--broker", broker, *flags)
            cluster.cli("login-role", "secret-id", role, "job", "--out", directory / role)
        self.directory = directory
        for name in ("paused", "paused-broker"):
            cluster.cli("client", "suspend", name)

    def log_in(self, agent, role):
        login = {"role_id": role, "secret_id": (self.directory / role).read_text().strip()}
        reply = requests.post(f"{agent.vault}/v1/auth/approle/login", json=login, timeout=PATIENCE_SECONDS)
        return reply.json()["auth"]["client_token"] if reply.ok else ""

    def run(self, *args, client="admin"):
        return run(BIN / "symbolon", *args, input="m", env=self.cluster.env(self.identities[client]), check=False)

    def who_may(self, action, *more):
        return self.cluster.json("policy", "check", "--action", action, *ACTIONS[action][0], *more)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    directory = tmp_path_factory.mktemp("site")
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        site = Site(cluster, directory)
        login = f'[login]\nidentity = "{site.identities["broker"]}"\n'
        flags = ["--config", site.owner.config(directory, login), "--console", "127.0.0.1:0"]
        with Agent(cluster, directory / "agent", args=flags) as site.agent:
            with Agent(cluster, directory / "other", site.identities["paused-broker"], ["--broker"]) as other:
                site.tokens = {role: site.log_in(other if role == "stranded" else site.agent, role) for role in ROLES}
            yield site


def permitted(listed):
    return {name for name, decision in listed.items() if decision["permitted"]}


def succeeds(site, token, method, path):
    body = {"input": "aGk="} if "/sign/" in path else None
    url = f"{site.agent.vault}/v1/{path}"
    return requests.request(method, url, json=body, headers={"X-Vault-Token": token}, timeout=PATIENCE_SECONDS).ok


@pytest.mark.parametrize(
    ("action", "clients", "roles"),
    [
        ("sign", {"admin", "app", "friend", "platform"}, {"ci", "guests"}),
        ("read-secret", {"admin", "app", "friend"}, {"web", "guests"}),
        ("rotate-key", {"admin", "keeper"}, {"ci"}),
    ],
)
def test_exactly_those_who_are_listed_succeed(site, action, clients, roles):
    _, command, call = ACTIONS[action]
    answer = site.who_may(action)
    assert answer == site.who_may(action, "--at", "1s"), "the cluster's list and the single questions agree"
    succeeded = {name for name in site.identities if site.run(*command, client=name).returncode == 0}
    assert permitted(answer["clients"]) == succeeded == clients
    succeeded = {role for role, token in site.tokens.items() if succeeds(site, token, *call)}
    assert permitted(answer["login_roles"]) == succeeded == roles
    assert answer["gaps"] == []


def test_suspended_clients_and_brokers_are_marked(site):
    answer = site.who_may("sign")
    assert [name for name, decision in answer["clients"].items() if decision.get("suspended")] == ["paused"]
    brokers = {name: (role["brokers"], role["suspended_brokers"]) for name, role in answer["login_roles"].items()}
    assert brokers == {"ci": (["broker"], []), "guests": (["broker"], []), "stranded": (["paused-broker"],) * 2}
    alone = site.run("policy", "check", "--client", "paused", "--action", "sign", "--key", "release")
    assert alone.returncode == 3 and "denied while it is suspended" in alone.stdout


def test_a_viewer_who_may_not_list_clients_is_told_what_is_missing(site):
    def ask(action):
        return site.run("policy", "check", "--action", action, *ACTIONS[action][0], "-o", "json", client="friend")

    partial, whole = json.loads(ask("sign").stdout), site.who_may("sign")
    assert partial["clients"].keys() == whole["clients"].keys()
    assert partial["login_roles"].keys() == whole["login_roles"].keys()
    assert [gap.split(":")[0] for gap in partial["gaps"]] == [
        "brokers and suspensions are not shown",
        "login roles, owners and who could grant it may be missing",
    ]
    # The cluster has no list for this action, and an empty answer would say that nobody may.
    refused = ask("rotate-key")
    assert (refused.returncode, refused.stdout) == (3, "") and "list clients" in refused.stderr


def test_an_owner_is_listed_with_the_policies_that_its_tokens_can_have(site):
    api = hvac.Client(site.agent.vault, site.owner.token)
    api.write("sys/policies/acl/signing", policy='path "transit/sign/release" { capabilities = ["update"] }')
    api.write("sys/auth/apps", type="approle")
    api.write("auth/apps/role/build", token_policies="signing")
    token = api.auth.token.create(policies=["signing"])["auth"]["client_token"]
    assert succeeds(site, token, "POST", "transit/sign/release")
    delegated = {"policies": ["signing"], "auth_roles": {"apps/build": ["default", "signing"]}}
    delegated |= {"groups": {}, "administration_by_policy": False, "authors": []}
    assert site.who_may("sign")["owners"] == {"platform": delegated}
    assert site.who_may("read-secret")["owners"] == {}

    api.write("sys/config/administration", by_policy=True)
    api.write_data("identity/group/name/Releasers", data={"type": "external", "policies": "signing"})
    api.write("sys/policies/acl/team:ci", policy='path "auth/apps/role/build" { capabilities = ["update"] }')
    pipeline = api.auth.token.create(policies=["team:ci"], display_name="ci")["auth"]["client_token"]
    hvac.Client(site.agent.vault, pipeline).write("auth/apps/role/build", token_ttl=60)
    delegated |= {"policies": ["signing", "team:ci"], "groups": {"Releasers": ["signing"]}}
    delegated |= {"administration_by_policy": True, "authors": ["ci"]}
    assert site.who_may("sign")["owners"] == {"platform": delegated}
    url = f"{site.agent.address('console')}/owner?name=platform"
    page = requests.get(url, auth=("", site.agent.token), timeout=PATIENCE_SECONDS).text
    assert all(text in page for text in ("also by policy", "Releasers", "team:ci", "auth/apps/role/build"))


def test_the_console_gives_the_answer_of_the_command_line(site):
    url = f"{site.agent.address('console')}/key?name=release"
    page = html.unescape(requests.get(url, auth=("", site.agent.token), timeout=PATIENCE_SECONDS).text)
    table = site.cluster.cli("policy", "check", "--action", "sign", "--key", "release").split("\n\n")[0]
    labels = [re.split(r"\s{2,}", row)[0] for row in table.splitlines()[1:]]
    assert re.findall(r'data-column="Client or login role"><a [^>]*>([^<]*)', page) == labels
    assert {"paused (suspended)", "ci:*"} <= set(labels)
    for text in ("its brokers: paused-broker (suspended)", "add client with approval by 1 of approvers", "has dana"):
        assert text in page


def test_grantors_can_grant_it_with_the_approvals_that_are_named(site):
    answer = site.who_may("read-secret")
    needs = {name: {action: one["approvals"] for action, one in by.items()} for name, by in answer["grantors"].items()}
    assert needs == {"desk": {"add client": ["1 of approvers"]}, "keeper": {"share secret": []}}
    assert answer["approvers"] == {"approvers": ["dana"]}

    def grant(client):
        role = ["--public-key", f"{site.identities[client]}.pub", "--role", "secret-reader", "--secret", "shop/db"]
        return site.run("client", "add", client, *role, "-o", "json", client=client)

    assert grant("dana").returncode == 3
    proposal = re.search(r'"proposal":"(\w{64})"', grant("desk").stderr)[1]
    assert site.run("approval", "approve", proposal, client="dana").returncode == 0
    assert site.run("secret", "share", "shop/db", "--with", "dana", "--for", "1h", client="keeper").returncode == 0
    after = json.loads(site.run("policy", "check", "--action=read-secret", "--context=path=shop/db", "-ojson").stdout)
    for client in ("desk", "dana"):
        assert site.run("secret", "get", "shop/db", client=client).returncode == 0
        assert client in permitted(after["clients"])
