"""`symbolon move-in`, from a real Vault."""

import json
import os
import pty
import re
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import pairwise

import pytest
import requests
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

from furnished_vault import METADATA, PUBLIC_KEY, Api, answers, furnish, signed
from harness import BIN, Agent, free_ports, run
from owners import Owner
from vault_support import DevVault

VALUE = "hunter2-correct-horse"
LONG = "," * 90
READ = 'path "secret/data/*" { capabilities = ["read"] }'
DENY = 'path "secret/data/prod" { capabilities = ["deny"] }'
TEMPLATE = 'path "secret/data/{{identity.entity.name}}" { capabilities = ["deny"] }'


@contextmanager
def proxy(url, intercept=lambda _method, _path, _body: None):
    """Yields its address and the calls that it has seen. `intercept` may return a status, a reply or another body."""
    calls = []

    class Handler(BaseHTTPRequestHandler):
        def forward(self):
            calls.append((self.command, self.path))
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            instead = intercept(self.command, self.path, body)
            if isinstance(instead, int):
                status, content = instead, b'{"errors": ["intercepted"]}'
            elif isinstance(instead, dict):
                status, content = 200, json.dumps(instead).encode()
            else:
                headers = {name: value for name, value in self.headers.items() if name.lower().startswith("x-vault")}
                reply = requests.request(
                    self.command, url + self.path, data=instead or body, headers=headers, timeout=120
                )
                status, content = reply.status_code, reply.content
            self.send_response(status)
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

        do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = forward

        def log_message(self, *_):
            pass

    class Listener(ThreadingHTTPServer):
        request_queue_size = 64

    with Listener(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", calls
        finally:
            server.shutdown()


class Move:
    """A Vault, and the agent of an owner in a tenant of its own."""

    def __init__(self, vault, agent, owner):
        self.vault, self.agent, self.owner = vault, agent, owner
        self.old, self.new = Api(vault.url, vault.token), Api(agent.vault, owner.token)

    def command(self, *flags, source=None, target=None, token=None):
        env = {"SYMBOLON_FROM_TOKEN": token or self.vault.token, "SYMBOLON_TO_TOKEN": self.owner.token}
        sides = ["--from", source or self.vault.url, "--to", target or self.agent.vault]
        done = run(BIN / "symbolon", "move-in", *sides, *flags, env=env, check=False)
        for secret in (VALUE, *env.values()):
            assert secret not in done.stdout + done.stderr + self.agent.log()
        return done

    def run(self, *flags, intercept=lambda *_: None, token=None):
        """Returns the exit code, and the causes by kind and name. Keeps the report, and the writes to the agent."""
        with proxy(self.vault.url) as (source, reads), proxy(self.agent.vault, intercept) as (target, calls):
            done = self.command(*flags, "-o", "json", source=source, target=target, token=token)
        assert {method for method, _ in reads} == {"GET"} and done.stdout, done
        self.writes = [path for method, path in calls if method != "GET"]
        self.report = json.loads(done.stdout)
        return done.returncode, {(one["kind"], one["name"]): one["cause"] for one in self.report["left_behind"]}

    def back(self):
        """Moves from the agent to Vault. Returns the kinds that are left behind."""
        env = {"SYMBOLON_FROM_TOKEN": self.owner.token, "SYMBOLON_TO_TOKEN": self.vault.token}
        sides = ["--from", self.agent.vault, "--to", self.vault.url]
        done = run(BIN / "symbolon", "move-in", *sides, "-o", "json", env=env, check=False)
        return {one["kind"] for one in json.loads(done.stdout)["left_behind"]}

    def reason(self, name):
        return " ".join(one["reason"] for one in self.report["left_behind"] if one["name"] == name)

    def copied(self):
        return {kind: count["copied"] for kind, count in self.report["carried"].items() if count["copied"]}


@pytest.fixture
def vault(tool, tmp_path):
    with DevVault(tool("vault"), tmp_path) as vault:
        yield vault


@pytest.fixture
def move(vault, cluster, name, tmp_path):
    owner = Owner(cluster, name, tenant=name)
    with owner.agent(tmp_path, '[[client.issuer]]\nurl = "https://127.0.0.1:1"\n') as agent:
        yield Move(vault, agent, owner)


def test_a_vault_is_copied_once_and_its_applications_keep_their_access(move):
    old, new = move.old, move.new
    move.vault.mount("team/kv", "kv-v2")
    old.put("team/kv/config", max_versions=5, cas_required=True)
    old.put("team/kv/data/a/b/c+d@e", data={"password": VALUE, "html": "<é>"}, options={"cas": 0})
    old.put("team/kv/metadata/a/b/c+d@e", custom_metadata={"team": "shop"}, max_versions=7)
    old.put("secret/metadata/planned", custom_metadata={"due": "soon"})
    old.put("sys/mounts/plain", type="kv", description="old style", config={"default_lease_ttl": "1h"})
    old.put("plain/x/y", big=123456789012345678901234567890, options=VALUE)
    for path in ("app", "prod"):
        old.put(f"secret/data/{path}", data={"password": VALUE})
    old.put("sys/policies/acl/read", policy=READ)
    old.put("sys/policies/acl/default", policy=old.get("sys/policies/acl/default")["policy"] + DENY)
    old.put("sys/auth/ci/apps", type="approle", description="robots", config={"max_lease_ttl": "2h"})
    old.put("auth/ci/apps/role/shop", policies="read", secret_id_num_uses=1, token_bound_cidrs="127.0.0.1/32")
    old.put("sys/auth/kubernetes", type="kubernetes")
    old.put("auth/kubernetes/config", kubernetes_host="https://127.0.0.1:1", disable_local_ca_jwt=True)
    accounts = {"bound_service_account_names": "shop", "bound_service_account_namespaces": "prod-*"}
    old.put("auth/kubernetes/role/pod", **accounts, audience="vault", ttl="10m")
    for method in ("jwt", "oidc"):
        old.put(f"sys/auth/{method}", type=method)
    old.put("auth/jwt/config", jwt_validation_pubkeys=[PUBLIC_KEY], bound_issuer="ci", default_role="job")
    claims = {"bound_claims": {"ref": ["main", "v*"]}, "bound_claims_type": "glob", "claim_mappings": {"ref": "branch"}}
    old.put("auth/jwt/role/job", role_type="jwt", user_claim="sub", bound_audiences="vault", **claims)
    old.put("auth/oidc/role/staff", user_claim="email", allowed_redirect_uris="http://localhost:8250/oidc/callback")

    everything = {"kv_mount": 3, "secret": 5, "policy": 2, "auth_mount": 4, "role": 4}
    assert move.run("--dry-run") == (0, {}), move.report
    assert (move.copied(), move.writes) == (everything, [])
    assert move.run() == (0, {}), move.report
    assert move.copied() == everything
    assert move.run("--to-namespace", move.owner.name) == (0, {})
    assert (move.copied(), move.writes) == ({}, [])

    assert new.get("plain/x/y") == {"big": 123456789012345678901234567890, "options": VALUE}
    assert new.get("team/kv/data/a/b/c+d@e")["data"] == {"password": VALUE, "html": "<é>"}
    same = {
        "team/kv/config": "max_versions cas_required",
        "team/kv/metadata/a/b/c+d@e": "custom_metadata max_versions current_version",
        "secret/metadata/planned": "custom_metadata current_version",
        "sys/mounts/plain/tune": "description default_lease_ttl",
        "sys/auth/ci/apps/tune": "description default_lease_ttl max_lease_ttl",
        "auth/ci/apps/role/shop": "secret_id_num_uses token_bound_cidrs token_policies",
        "auth/kubernetes/config": "kubernetes_host",
        "auth/kubernetes/role/pod": " ".join([*accounts, "audience token_ttl"]),
        "auth/jwt/config": "jwt_validation_pubkeys bound_issuer default_role",
        "auth/jwt/role/job": " ".join([*claims, "bound_audiences role_type"]),
        "auth/oidc/role/staff": "allowed_redirect_uris role_type",
    }
    for path, fields in same.items():
        for field in fields.split():
            assert new.get(path)[field] == old.get(path)[field], (path, field)
    secret_id = new.put("auth/ci/apps/role/shop/secret-id")["data"]["secret_id"]
    new.session.headers["X-Vault-Namespace"] = move.owner.name
    login = new.put("auth/ci/apps/login", **old.get("auth/ci/apps/role/shop/role-id"), secret_id=secret_id)["auth"]
    app = Api(new.url, login["client_token"])
    assert login["lease_duration"] == 7200
    assert [app.call("GET", f"secret/data/{path}").status_code for path in ("app", "prod")] == [200, 403]


def test_after_the_move_of_a_whole_vault_each_login_gets_the_same_answers(move):
    old, new = move.old, move.new
    furnish(old)
    expected = answers(old)
    assert {who: set(seen["reads"]) for who, seen in expected.items()} == {
        "job": {"default/shop", "default/shop/db"},
        "other job": {"prod/shop"},
        "developer": {"teams/acme-dev/db", "My App/db:5432", "xml"},
        "contractor": {"My App/db:5432", "xml"},
        "guest": set(),
        "pipeline": {"robots/ci"},
        "config server": {"application,prod", "é?#%"},
    }
    credentials = ("--accept", "tokens", "--accept", "secret ids:approle/ci", "--accept", "secret_ids")
    everything = {"kv_mount": 1, "secret": 13, "policy": 6, "auth_mount": 3, "group": 3, "role": 4}
    assert move.run("--dry-run", *credentials) == (0, {}), move.report
    assert (move.copied(), move.writes) == (everything, [])

    assert move.run(*credentials) == (5, {("policy", "pipeline"): "partial"}), move.report
    assert move.copied() == everything and "by_policy=true" in move.reason("pipeline")
    assert [one["name"] for one in move.report["accepted"]] == ["approle/ci", "approle/config-server", "*"]
    assert new.get("sys/config/administration")["by_policy"] is False
    # Wherever this run had ended, no login would have lacked a policy or a group.
    steps = ("sys/auth/", "identity/group$", "acl/no-teams", "acl/team", "identity/group-alias", "/role/")
    found = [[at for at, path in enumerate(move.writes) if re.search(step, path)] for step in steps]
    assert all(max(earlier) < min(later) for earlier, later in pairwise(found)), move.writes

    new.put("sys/config/administration", by_policy=True)
    assert move.run(*credentials) == (0, {}), move.report
    assert (move.copied(), move.writes) == ({}, [])
    assert answers(new, move.owner.name) == expected
    assert move.run(*credentials[2:4])[1].keys() == {("tokens", "*"), ("secret_ids", "approle/config-server")}


def test_no_login_lacks_a_denial_of_its_groups(move):
    old, new = move.old, move.new
    accessor = old.enable("staff", "jwt")
    old.put("auth/staff/role/r", role_type="jwt", user_claim="sub", groups_claim="groups", bound_subject="ann")
    for name, text in {"read": READ, "deny": DENY}.items():
        old.put(f"sys/policies/acl/{name}", policy=text)
        old.put_group(name, name, accessor, policies=name)

    def prod():
        login = {"role": "r", "jwt": signed({"sub": "ann", "groups": ["read", "deny"]})}
        reply = new.call("POST", f"{move.owner.name}/auth/staff/login", login)
        return reply.ok and new.using(reply).call("GET", "secret/data/prod").status_code

    def refusing(path, words):
        return lambda method, called, body: (
            400 if method == "POST" and called.endswith(path) and words in body else None
        )

    held = dict.fromkeys([("group", "read"), ("role", "staff/r")], "held")
    for path in ("identity/group", "identity/group-alias"):
        assert move.run(intercept=refusing(path, b'"deny"')) == (5, held | {("group", "deny"): "refused"}), move.report
        assert prod() is False
    new.put("sys/policies/acl/deny", policy=READ)
    assert move.run() == (6, held | {("policy", "deny"): "differs", ("group", "deny"): "held"}), move.report
    foreign = new.put_group("foreign", "all", new.get("sys/auth/staff")["accessor"], policies="read")
    assert move.run("--overwrite")[1] == held | {("group", "foreign"): "differs", ("group", "deny"): "held"}
    new.call("DELETE", f"identity/group/id/{foreign}")
    assert move.run() == (0, {}), move.report
    assert prod() == 403

    alias = old.get("identity/group/name/deny")["alias"]["id"]
    old.call("DELETE", f"identity/group-alias/id/{alias}")
    old.put("identity/group/name/read", metadata={"floor": "2"})
    old.put("auth/staff/role/new", role_type="jwt", user_claim="sub", groups_claim="groups", bound_subject="ann")
    left = {("group", "deny"): "differs", ("group", "read"): "held", ("role", "staff/r"): "differs"}
    assert move.run()[1] == left | {("role", "staff/new"): "held"}
    assert new.get("auth/staff/role/new") is None
    assert move.run("--overwrite") == (0, {}), move.report
    assert prod() == 404 and new.get("identity/group/name/read")["metadata"] == {"floor": "2"}


def test_a_group_whose_alias_has_moved_to_a_mount_that_stays_behind_restricts_its_former_one(move):
    old = move.old
    group = old.put_group("admins", "admins", old.enable("staff", "jwt"), policies="default")
    assert move.run() == (0, {}), move.report
    old.call("DELETE", "identity/group-alias/id/" + old.get(f"identity/group/id/{group}")["alias"]["id"])
    old.put("identity/group-alias", name="admins", canonical_id=group, mount_accessor=old.enable("people", "userpass"))
    old.put("auth/staff/role/r", role_type="jwt", user_claim="sub", groups_claim="groups", bound_subject="ann")
    assert move.run("--accept", "auth_mount") == (5, {("group", "admins"): "held", ("role", "staff/r"): "held"})
    assert move.new.get("auth/staff/role/r") is None


def test_a_refused_role_or_policy_cannot_be_accepted_while_its_earlier_copy_is_in_force(move):
    old, new = move.old, move.new
    old.enable("jwt", "jwt")
    old.put("auth/jwt/role/r", role_type="jwt", user_claim="sub", bound_subject="ann")
    old.put("sys/policies/acl/app", policy=READ)
    assert move.run() == (0, {}), move.report
    old.put("auth/jwt/role/r", role_type="jwt", user_claim="sub", bound_subject="bob", token_num_uses=5)
    old.put("sys/policies/acl/app", policy=READ + TEMPLATE)
    flags = ("--overwrite", "--accept", "role:jwt/r", "--accept", "policy:app")
    for more in (["--dry-run"], []):
        assert move.run(*flags, *more) == (6, {("role", "jwt/r"): "differs", ("policy", "app"): "differs"})
    assert "token_num_uses" in move.reason("jwt/r") and "admits logins" in move.reason("jwt/r")
    for path in ("auth/jwt/role/r", "sys/policies/acl/app"):
        new.call("DELETE", path)
    assert move.run(*flags) == (0, {}), move.report


def test_a_policy_that_names_a_group_alias_by_its_id_is_refused(move):
    old, new = move.old, move.new
    new.put("sys/config/administration", by_policy=True)
    group = old.put_group("admins", "admins", old.enable("staff", "jwt"))
    alias = old.get(f"identity/group/id/{group}")["alias"]["id"]
    old.put_policy("aliases", {"identity/group-alias/id/*": "read", f"identity/group-alias/id/{alias}": "deny"})
    old.put_policy("groups", {"identity/*": "read", f"identity/+/id/{group}": "deny"})
    assert move.run("--accept", "policy:groups") == (5, {("policy", "aliases"): "refused"}), move.report
    assert new.get("sys/policies/acl/aliases") is None
    copy = new.get("identity/group/name/admins")["id"]
    assert new.child({"policies": ["groups"]}).call("GET", f"identity/group/id/{copy}").status_code == 403


def test_no_mount_is_moved_into_a_tenant_by_its_name(move, cluster, name, tmp_path):
    mounts = [f"{name}/kv", f"{name}/secret"]
    for mount in mounts:
        move.vault.mount(mount, "kv-v2")
        move.old.put(f"{mount}/data/db", data={"v": VALUE})
    left = {("kv_mount", mount): "refused" for mount in mounts} | {("secret", f"{one}/db"): "held" for one in mounts}
    outsider = Owner(cluster, f"{name}-outside")
    with outsider.agent(tmp_path / "outside") as agent:
        for one in (Move(move.vault, agent, outsider), move):
            for flags in (["--dry-run"], []):
                code, found = one.run(*flags)
                assert code >= 5 and left.items() <= found.items(), one.report
    assert [move.new.get(f"{mount}/data/db") for mount in ("kv", "secret")] == [None, None]
    assert move.run("--to-namespace", name) == (0, {}), move.report
    assert move.new.get(f"{name}/{name}/kv/data/db")["data"] == {"v": VALUE}


@pytest.mark.long
def test_a_leading_at_sign_is_carried_both_ways_unless_it_names_a_mount(move, own_cluster, tmp_path):
    old, paths = move.old, ["@types/npm", "@shop", "+40types+@/npm", "@shop/db", "+40shop+@/db"]
    old.put("sys/mounts/shop", type="kv-v2")
    for path in paths:
        old.put(f"secret/data/{path}", data={"at": path})
    outsider = Owner(own_cluster, "outside")
    with outsider.agent(tmp_path / "outside") as agent:
        root = Move(move.vault, agent, outsider)
        for one, count in ((move, 5), (root, 3)):
            left = {("secret", f"secret/{path}"): "refused" for path in paths[count:]}
            assert one.run()[1] == left, one.report
            one.new.put("sys/policies/acl/read", policy=READ)
            token = one.new.child({"policies": ["read"]})
            read = [token.call("GET", f"secret/data/{path}") for path in paths]
            assert [reply.json()["data"]["data"]["at"] for reply in read if reply.ok] == paths[:count]
        assert root.new.get("shop/metadata?list=true") is None
    move.new.put("secret/data/@later/db", data={"v": VALUE})
    move.back()
    assert old.get("secret/data/@later/db")["data"] == {"v": VALUE}


def test_a_template_that_names_what_stays_behind_is_listed_and_still_denies(move):
    old, new = move.old, move.new
    people, late = old.enable("userpass", "userpass"), old.enable("late", "approle")
    old.put_group("of-people", "all", people)
    for name, accessor in {"people": people, "late": late}.items():
        denied = f"secret/data/{name}/{{{{identity.entity.aliases.{accessor}.name}}}}"
        old.put_policy(name, {"secret/data/*": "read", denied: "deny"})
    old.put_policy("by-id", {"secret/data/{{identity.groups.names.of-people.id}}": "deny"})

    left = {("auth_mount", "userpass"): "unsupported", ("group", "of-people"): "held"}
    left |= {("policy", "people"): "partial", ("policy", "by-id"): "refused"}
    assert move.run("--dry-run") == (5, left), move.report
    found = move.run(intercept=lambda method, path, _: 400 if (method, path) == ("POST", "/v1/sys/auth/late") else None)
    assert found == (5, left | {("auth_mount", "late"): "refused", ("policy", "late"): "partial"}), move.report
    token = new.child({"policies": ["people"]})
    assert [token.call("GET", f"secret/data/{path}").status_code for path in ("other", "people/ann")] == [404, 403]
    assert move.run() == (5, left) and people in move.reason("people"), move.report
    assert new.get("sys/auth/late")["accessor"] in new.get("sys/policies/acl/late")["policy"]


def test_the_lifetimes_of_the_server_and_of_created_tokens_are_carried_or_listed(tool, move, tmp_path):
    (tmp_path / "limited").mkdir()
    (tmp_path / "limits.hcl").write_text('default_lease_ttl = "2h"\nmax_lease_ttl = "10h"\n')
    left = {("auth_mount", "token"): "unsupported"}
    move.old.put("sys/auth/token/tune", default_lease_ttl="1h", max_lease_ttl="8h")
    assert move.run() == (5, left) and "1h0m0s by default and 8h0m0s at most" in move.reason("token")

    with DevVault(tool("vault"), tmp_path / "limited", f"-config={tmp_path}/limits.hcl") as vault:
        limited = Move(vault, move.agent, move.owner)
        limited.old.enable("jwt", "jwt")
        for role, ttl in {"usual": 0, "long": "700h"}.items():
            limited.old.put(f"auth/jwt/role/{role}", role_type="jwt", user_claim="sub", bound_subject="s", ttl=ttl)
        assert limited.run() == (5, left | {("role", "jwt/long"): "partial"}), limited.report
        assert "2h0m0s by default and 10h0m0s at most" in limited.reason("token")
    for role, hours in {"usual": 2, "long": 10}.items():
        granted = move.new.put(f"{move.owner.name}/auth/jwt/login", role=role, jwt=signed({"sub": "s"}))["auth"]
        assert granted["lease_duration"] == hours * 3600


def test_mounts_inside_the_default_one_and_half_written_metadata_are_copied(move):
    old, new = move.old, move.new
    old.call("DELETE", "sys/mounts/secret")
    move.vault.mount("secret/team-a", "kv-v2")
    old.put("sys/mounts/secret/team-b", type="kv")
    old.put("secret/team-a/data/@db", data={"v": VALUE})
    old.put("secret/team-a/metadata/@db", custom_metadata=METADATA)
    old.put("secret/team-b/-a b/c=d", xml="<a>" * 4000)

    def half(method, path, _body):
        part = {"custom_metadata": dict(list(METADATA.items())[:32])}
        return json.dumps(part).encode() if method == "POST" and "/metadata/" in path else None

    warned = {("kv_mount", f"secret/team-{letter}"): "partial" for letter in "ab"}
    assert move.run(intercept=half) == (6, warned | {("secret", "secret/team-a/@db"): "differs"}), move.report
    assert "also covers this mount" in move.reason("secret/team-a")
    assert move.run() == (0, {}), move.report
    assert new.get("secret/team-a/data/@db")["data"] == {"v": VALUE}
    assert new.get("secret/team-a/metadata/@db")["custom_metadata"] == METADATA
    assert new.get("secret/team-b/-a b/c=d") == old.get("secret/team-b/-a b/c=d")

    for letter in "ab":
        old.call("DELETE", f"sys/mounts/secret/team-{letter}")
    assert not move.back() & {"kv_mount", "folder", "secret"}
    assert old.get("secret/team-a/data/@db")["data"] == {"v": VALUE}


def test_an_oidc_mount_uses_the_client_secret_of_the_agent(vault, cluster, name, tmp_path):
    def provider(_method, path, _body):
        if path == "/keys":
            return {"keys": [ECAlgorithm.to_jwk(key, as_dict=True) | {"kid": "1"}]}
        endpoints = {"jwks_uri": "keys", "authorization_endpoint": "authorize", "token_endpoint": "token"}
        return {"issuer": url} | {endpoint: f"{url}/{path}" for endpoint, path in endpoints.items()}

    key = ec.generate_private_key(ec.SECP256R1()).public_key()
    owner, redirect = Owner(cluster, name, tenant=name), "http://localhost:8250/oidc/callback"
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text(VALUE)
    with proxy("", provider) as (url, _):
        issuer = f'[[client.issuer]]\nurl = "{url}"\nclient_id = "vault"\nclient_secret_file = "secret"\n'
        with owner.agent(tmp_path, issuer) as agent:
            move = Move(vault, agent, owner)
            move.old.put("sys/auth/oidc", type="oidc")
            client = {"oidc_client_id": "vault", "oidc_client_secret": VALUE, "oidc_response_types": "code"}
            move.old.put("auth/oidc/config", oidc_discovery_url=url, default_role="staff", **client)
            move.old.put("auth/oidc/role/staff", user_claim="email", allowed_redirect_uris=redirect)
            assert move.run() == (0, {}), move.report
            started = move.new.put(f"{name}/auth/oidc/oidc/auth_url", redirect_uri=redirect)
        with owner.agent(tmp_path, f'[[client.issuer]]\nurl = "{url}"\n') as agent:
            assert Move(vault, agent, owner).run() == (5, {("auth_mount", "oidc"): "partial"})
    assert started["data"]["auth_url"].startswith(f"{url}/authorize?")


def test_a_terminal_gets_a_progress_bar(move):
    move.old.put("secret/data/a", data={"v": VALUE})
    env = {"SYMBOLON_FROM_TOKEN": move.vault.token, "SYMBOLON_TO_TOKEN": move.owner.token, "TERM": "xterm"}
    command = [BIN / "symbolon", "move-in", "--dry-run", "--from", move.vault.url, "--to", move.agent.vault]
    screen, terminal = pty.openpty()
    shown = b""
    with subprocess.Popen(command, env=env, stdout=terminal, stderr=terminal), open(screen, "rb", 0) as output:
        os.close(terminal)
        # Linux ends a terminal's output with an error.
        with suppress(OSError):
            while more := output.read(4096):
                shown += more
    assert b"secrets [" in shown and b"Nothing is left behind" in shown, shown


def test_versions_keep_their_numbers(move):
    old, new = move.old, move.new
    old.put("secret/metadata/many", max_versions=30)
    for path, count in (("pruned", 12), ("many", 18), ("holes", 4), ("deleted", 2)):
        for number in range(1, count + 1):
            old.put(f"secret/data/{path}", data={"n": number})
    old.put("secret/destroy/holes", versions=[1])
    old.put("secret/delete/holes", versions=[3])
    old.put("secret/delete/deleted", versions=[2])
    for value in ("x" * 30_000, VALUE):
        old.put("secret/data/shrunk", data={"v": value})
    old.put("secret/metadata/brief", delete_version_after="1h")
    old.put("secret/data/brief", data={"v": VALUE})

    left = {("secret", f"secret/{path}"): "partial" for path in ("many", "holes", "deleted", "shrunk", "brief")}
    for flags in (["--dry-run"], [], []):
        assert move.run(*flags) == (5, left), move.report
    assert move.writes == []
    assert "16 in place of 30" in move.reason("secret/many") and "too old: 1, 2" in move.reason("secret/many")
    for path, count in (("pruned", 12), ("holes", 4), ("deleted", 2)):
        assert new.versions(f"secret/data/{path}", count) == old.versions(f"secret/data/{path}", count)
    assert new.get("secret/data/deleted") is None
    assert new.versions("secret/data/many", 18) == [None, None, *({"n": number} for number in range(3, 19))]
    assert new.versions("secret/data/shrunk", 2) == [None, {"v": VALUE}]
    assert new.get("secret/data/brief")["metadata"]["deletion_time"]


def test_a_repeated_move_catches_up_and_keeps_what_the_target_has_changed(move):
    old, new = move.old, move.new
    old.put("sys/mounts/plain", type="kv")
    old.put("plain/a", v=VALUE)
    paths = ("behind", "ahead", "forked", "deleted", "withdrawn", "rotated")
    for path in paths:
        old.put(f"secret/data/{path}", data={"v": VALUE})
    old.put("sys/policies/acl/app", policy=READ)
    old.put("sys/auth/approle", type="approle")
    old.put("auth/approle/role/app", token_policies="app")
    old.put("auth/approle/role/brief", token_ttl=60)
    assert move.run() == (0, {}), move.report

    for path in ("behind", "forked", "forked", "deleted", "rotated"):
        old.put(f"secret/data/{path}", data={"v": "old"})
    for path in ("ahead", "forked"):
        new.put(f"secret/data/{path}", data={"v": "new"})
    new.put("secret/delete/deleted", versions=[1])
    for path in ("withdrawn", "rotated"):
        old.put(f"secret/destroy/{path}", versions=[1])
    new.put("plain/a", v="new")
    new.put("sys/policies/acl/app", policy=DENY)
    new.put("auth/approle/role/brief", token_ttl=30, token_bound_cidrs="10.0.0.0/8")

    secrets = {("secret", f"secret/{path}"): "differs" for path in paths[1:]}
    others = dict.fromkeys([("secret", "plain/a"), ("policy", "app"), ("role", "approle/brief")], "differs")
    assert move.run() == (6, {**secrets, **others, ("role", "approle/app"): "differs"}), move.report
    assert move.writes == ["/v1/secret/data/behind"] and "admits logins" in move.reason("approle/app")
    move.run("--overwrite", intercept=lambda method, *_: 403 if method == "POST" else None)
    assert move.report["replaced"] == []
    assert move.run("--overwrite") == (6, secrets), move.report
    assert {(one["kind"], one["name"]) for one in move.report["replaced"]} == others.keys()
    assert not any("rotated" in path for path in move.writes)
    assert move.run("--append-versions") == (6, secrets), move.report
    assert new.get("plain/a") == {"v": VALUE} and new.get("sys/policies/acl/app")["policy"] == READ
    assert new.get("auth/approle/role/brief")["token_bound_cidrs"] == []
    current = {path: new.get(f"secret/data/{path}")["data"]["v"] for path in ("behind", "ahead", "forked", "rotated")}
    assert current == {"behind": "old", "ahead": "new", "forked": "new", "rotated": "old"}


@pytest.mark.long
def test_secrets_wait_for_their_lifetime_and_warnings_are_repeated(move):
    old, new = move.old, move.new
    old.put("secret/config", delete_version_after="1h")
    old.put("secret/data/brief", data={"v": VALUE})
    new.put("secret/data/own", data={"v": VALUE})
    old.put("sys/mounts/taken", type="kv")
    new.put("sys/mounts/taken", type="transit")
    old.put("sys/policies/acl/admin", policy='path "sys/policies/*" { capabilities = ["update"] }')
    old.put("sys/auth/approle", type="approle")
    old.put("auth/approle/role/daemon", token_policies="unwritten")
    old.put("sys/auth/jwt", type="jwt")
    old.put("auth/jwt/role/job", role_type="jwt", user_claim="sub", bound_claims={"sub": "repo:acme/*"})
    old.put_policy("dead", {"secret/data/*/admin": "deny"})
    old.put("identity/group", name="staff", type="external", policies="unwritten")
    old.put("taken/a/b", v=VALUE)

    mounts = {("kv_mount", "secret"): "differs", ("folder", "secret/"): "held", ("kv_mount", "taken"): "differs"}
    mounts |= {("secret", "secret/brief"): "held", ("secret", "taken/a/b"): "held", ("group", "staff"): "partial"}
    warned = [("policy", "admin"), ("policy", "dead"), ("role", "approle/daemon"), ("role", "jwt/job")]
    warned = dict.fromkeys(warned, "partial")
    assert move.run("--dry-run") == (6, mounts), move.report
    for _ in range(2):
        assert move.run() == (6, mounts | warned), move.report
    assert move.reason("admin").startswith("the target warns: ")
    assert move.run("--accept", "kv_mount", "--accept", "secret")[0] == 6 and len(move.report["accepted"]) == 2
    assert new.get("secret/data/brief") is None
    move.run("--overwrite")
    assert new.get("secret/data/brief")["metadata"]["deletion_time"]


def test_a_list_that_is_cut_short_is_left_behind(move):
    def cut_short(_method, path, _body):
        listing = {"data": {"keys": ["a"]}, "warnings": ["cut short"]}
        return listing if path.startswith("/v1/secret/metadata/?") else None

    with proxy(move.vault.url, cut_short) as (source, _):
        done = move.command(source=source)
    assert done.returncode == 5 and "cut short" in done.stdout, done


def test_what_cannot_be_carried_is_listed_and_no_role_gains_access(move):
    old, new = move.old, move.new
    for engine in ("transit", "pki"):
        move.vault.mount(engine, engine)
    old.put("secret/data/large", data={"v": VALUE * 2000})
    for path in (f"{LONG}/a", f"{LONG}/b/c"):
        old.put(f"secret/data/{path}", data={"v": VALUE})
    for policy, text in {"read": READ, "templated": TEMPLATE}.items():
        old.put(f"sys/policies/acl/{policy}", policy=text)
    new.put("sys/policies/acl/foreign", policy=READ)
    old.put("sys/auth/userpass", type="userpass")
    old.put("sys/auth/approle", type="approle")
    old.put("sys/auth/batch", type="approle", config={"token_type": "batch"})
    old.put("sys/auth/elsewhere", type="kubernetes")
    old.put("auth/elsewhere/config", kubernetes_host="https://127.0.0.1:2", disable_local_ca_jwt=True)
    old.put("auth/elsewhere/role/pod", bound_service_account_names="a", bound_service_account_namespaces="b")
    old.put("sys/auth/jwt", type="jwt")
    old.put("auth/jwt/role/big", role_type="jwt", user_claim="sub", bound_claims={"id": 10**22 + 1})
    old.put("auth/batch/role/any", token_policies="read")
    roles = {
        "fine": {"token_policies": "read"},
        "narrowed": {"token_policies": "read,templated"},
        "dangling": {"token_policies": "foreign"},
        "counted": {"token_num_uses": 1},
        "open": {"bind_secret_id": False, "token_bound_cidrs": "10.0.0.0/8"},
    }
    for role, settings in roles.items():
        old.put(f"auth/approle/role/{role}", **settings)
    old.put("auth/approle/role/fine/secret-id")
    old.put("auth/token/create")
    old.put("auth/token/roles/nomad")
    old.put("identity/entity", name="ann", policies="read")
    old.put("identity/entity", name="plain")
    old.put("identity/oidc/client/wiki")
    old.put("sys/quotas/rate-limit/all", rate=10_000)
    old.put("identity/group", name="staff")

    causes = {
        "unsupported": "engine:transit engine:pki auth_mount:userpass secret_ids:approle/fine tokens:* "
        "token_role:nomad entity:ann group:staff oidc_client:wiki quota:all",
        "refused": f"secret:secret/large secret:secret/{LONG}/a secret:secret/{LONG}/b/c "
        "policy:templated auth_mount:batch auth_mount:elsewhere role:approle/counted role:approle/open role:jwt/big",
        "held": "role:approle/narrowed role:approle/dangling role:batch/any role:elsewhere/pod",
    }
    left = {tuple(one.split(":")): cause for cause, items in causes.items() for one in items.split()}
    unforeseen = [("auth_mount", "elsewhere"), ("role", "elsewhere/pod")]
    assert move.run("--dry-run") == (5, {item: cause for item, cause in left.items() if item not in unforeseen})
    assert move.run() == (5, left), move.report
    assert "token_num_uses" in move.reason("approle/counted") and "[[client.issuer]]" in move.reason("elsewhere")
    assert new.get("auth/approle/role?list=true") == {"keys": ["fine"]}
    assert [new.get(f"auth/{mount}/role?list=true") for mount in ("batch", "elsewhere", "jwt")] == [None] * 3
    assert new.get("secret/metadata?list=true") is None
    table = move.command()
    assert table.returncode == 5 and "Left behind:" in table.stdout and "roles: 8 of 8" in table.stderr


def test_roles_that_identity_may_restrict_wait_for_a_decision(move):
    old = move.old
    mounts = ("free", "disabled", "member", "nested", "merged", "named", "mfa")
    for mount in mounts:
        old.put(f"sys/auth/{mount}", type="jwt")
        old.put(f"auth/{mount}/role/r", role_type="jwt", user_claim="sub", bound_subject="s")
    accessor = {mount: old.get(f"sys/auth/{mount}")["accessor"] for mount in mounts}

    def aliased(kind, mount, **fields):
        created = old.put(f"identity/{kind}", **fields)["data"]["id"]
        old.put(f"identity/{kind}-alias", name="s", canonical_id=created, mount_accessor=accessor[mount])
        return created

    aliased("entity", "free")
    aliased("entity", "disabled", disabled=True)
    inner = old.put("identity/group", member_entity_ids=[aliased("entity", "member")])["data"]["id"]
    old.put("identity/group", policies="deny", member_group_ids=[inner])
    aliased("group", "free", type="external", policies="default")
    old.put("identity/group", policies="deny", member_group_ids=[aliased("group", "nested", type="external")])
    people = old.enable("userpass", "userpass")
    old.put("identity/entity-alias", name="s", canonical_id=aliased("entity", "merged"), mount_accessor=people)
    old.put("identity/group", name="leads", member_entity_ids=[aliased("entity", "named")])
    variables = [f"identity.entity.aliases.{people}.name", "identity.groups.names.leads.name"]
    old.put_policy("narrowing", {f"secret/data/{{{{{variable}}}}}": "list" for variable in variables})
    method = old.put("identity/mfa/method/totp", issuer="test")["data"]["method_id"]
    old.put("identity/mfa/login-enforcement/all", mfa_method_ids=[method], auth_method_accessors=[accessor["mfa"]])

    def held(*flags):
        return {name for (kind, name), cause in move.run(*flags)[1].items() if (kind, cause) == ("role", "held")}

    assert held() == {f"{mount}/r" for mount in mounts[1:]}
    assert [mount for mount in mounts if move.new.get(f"auth/{mount}/role/r")] == ["free"]
    assert held("--ignore-identity") == set() and move.copied() == {"role": 6, "group": 1}


@pytest.mark.long
def test_what_the_token_cannot_read_is_listed(move):
    old = move.old
    for path in ("open", "closed", "hidden/a"):
        old.put(f"secret/data/{path}", data={"v": VALUE})
    old.put("sys/policies/acl/private", policy=DENY)
    old.put("sys/auth/approle", type="approle")
    old.put("auth/approle/role/app", token_policies="private")
    denied = ("secret/data/closed", "secret/metadata/hidden*", "sys/policies/acl/private")
    rules = {"*": {"capabilities": ["read", "list", "sudo"]}} | {path: {"capabilities": ["deny"]} for path in denied}
    old.put("sys/policies/acl/reader", policy=json.dumps({"path": rules}))
    token = old.put("auth/token/create", policies=["reader"])["auth"]["client_token"]

    left = dict.fromkeys([("secret", "secret/closed"), ("folder", "secret/hidden/"), ("policy", "private")], "denied")
    left |= {("role", "approle/app"): "held", ("policy", "reader"): "partial", ("tokens", "*"): "unsupported"}
    assert move.run(token=token) == (3, left)
    assert move.new.get("secret/metadata?list=true") == {"keys": ["open"]}

    rules["identity/*"] = {"capabilities": ["deny"]}
    old.put("sys/policies/acl/reader", policy=json.dumps({"path": rules}))
    old.put("auth/approle/role/plain", token_ttl=60)
    assert move.run("--dry-run", token=token)[1]["role", "approle/plain"] == "held"


def test_an_interrupted_move_is_finished_and_a_wrong_copy_is_found(move):
    old, new = move.old, move.new
    old.put("sys/mounts/plain", type="kv")
    old.put("plain/a", v=VALUE)
    for path in ("cut", "cut", "flaky", "altered"):
        old.put(f"secret/data/{path}", data={"v": VALUE})
    old.put("secret/destroy/cut", versions=[1])
    old.put("sys/auth/approle", type="approle")
    old.put("auth/approle/role/app", token_ttl=60)
    outages, lost_reads = [503], []

    def intercept(method, path, body):
        if method != "POST":
            return lost_reads.pop() if lost_reads and path.endswith("/role/app") else None
        if path.endswith("/role/app"):
            lost_reads.append(503)
        if path.endswith("/cut") and b'"cas":1' in body:
            return 400
        if path.endswith("/flaky") and outages:
            return outages.pop()
        if path.endswith(("/altered", "/plain/a", "/role/app")):
            return body.replace(VALUE.encode(), b"other").replace(b":60", b":600")
        return None

    wrong = dict.fromkeys([("secret", "secret/altered"), ("secret", "plain/a"), ("role", "approle/app")], "differs")
    assert move.run(intercept=intercept) == (6, {**wrong, ("secret", "secret/cut"): "refused"}), move.report
    assert new.get("auth/approle/role/app") is None and new.get("secret/data/flaky")["data"] == {"v": VALUE}
    new.call("DELETE", "secret/metadata/altered")
    assert move.run("--overwrite") == (0, {}), move.report
    assert new.versions("secret/data/cut", 2) == [None, {"v": VALUE}]


def test_the_default_mount_may_be_of_version_1_and_tokens_and_certificates_come_from_files(
    vault, cluster, name, tmp_path
):
    old, owner = Api(vault.url, vault.token), Owner(cluster, name, tenant=name)
    old.call("DELETE", "sys/mounts/secret")
    old.put("sys/mounts/secret", type="kv")
    old.put("secret/data/a", v=VALUE)
    (tmp_path / "from").write_text(vault.token + "\n")
    tls = '[tls]\ncertificate = "agent/tls.crt"\nkey = "agent/tls.key"\n'
    with Agent(cluster, tmp_path / "agent", args=["--config", owner.config(tmp_path, tls)]) as agent:
        command = [BIN / "symbolon", "move-in", "--from", vault.url, "--from-token-file", tmp_path / "from"]
        command += ["--to", agent.vault, "--to-token-file", tmp_path / f"{name}.token", "--to-ca-file", agent.ca]
        assert agent.vault.startswith("https://") and "Nothing is left behind" in run(*command).stdout
        headers = {"X-Vault-Token": owner.token}
        reply = requests.get(f"{agent.vault}/v1/secret/data/a", headers=headers, verify=agent.ca, timeout=120)
        assert reply.json()["data"] == {"v": VALUE}


def test_the_source_may_be_a_namespace_behind_a_ca_of_its_own(vault, cluster, name, tmp_path):
    owner = Owner(cluster, name, tenant=name)
    tls = '[tls]\ncertificate = "agent/tls.crt"\nkey = "agent/tls.key"\n'
    with Agent(cluster, tmp_path / "agent", args=["--config", owner.config(tmp_path, tls)]) as agent:
        url, headers = f"{agent.vault}/v1/secret/data/a", {"X-Vault-Token": owner.token}
        requests.post(
            url, json={"data": {"v": VALUE}}, headers=headers, verify=agent.ca, timeout=120
        ).raise_for_status()
        env = {"SYMBOLON_FROM_TOKEN": owner.token, "SYMBOLON_TO_TOKEN": vault.token}

        def move(*flags):
            return run(
                BIN / "symbolon", "move-in", "--from", agent.vault, "--to", vault.url, *flags, env=env, check=False
            )

        untrusted = move("--from-namespace", name)
        assert untrusted.returncode == 4 and "the source does not answer" in untrusted.stderr, untrusted
        elsewhere = move("--from-ca-file", agent.ca, "--from-namespace", "other")
        assert elsewhere.returncode == 3 and "not other" in elsewhere.stderr, elsewhere
        target = Api(vault.url, vault.token)
        assert target.get("secret/data/a") is None
        move("--from-ca-file", agent.ca, "--from-namespace", name)
        assert target.get("secret/data/a")["data"] == {"v": VALUE}


def test_wrong_addresses_and_tokens_stop_it_before_any_write(move):
    move.old.put("secret/data/a", data={"v": VALUE})
    for code, said, done in (
        (3, "the source denies sys/mounts", move.command(token="hvs.wrong")),
        (3, "namespace", move.command("--to-namespace", "other")),
        (2, "must be an owner's", move.command("--to-token-file", move.agent.directory / "token")),
        (2, "no token for --from", move.command(token="\t\t")),
        (2, "address cannot be used", move.command(source="127.0.0.1")),
        (4, "the target does not answer", move.command(target=f"http://127.0.0.1:{free_ports()}")),
        (1, "--from-token-file", move.command("--from-token-file", VALUE)),
    ):
        assert done.returncode == code and said in done.stderr and not done.stdout, done
    assert move.new.get("secret/data/a") is None


@pytest.mark.long
def test_many_items_are_copied_concurrently(move):
    def fill(number):
        move.old.put(f"sys/policies/acl/p{number}", policy=READ)
        move.old.put(f"auth/approle/role/r{number}", token_policies=f"p{number}")
        move.old.put(f"secret/data/{number % 7}/{number}", data={"n": number})

    move.old.put("sys/auth/approle", type="approle")
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(fill, range(100)))
    # One after the other, they would take longer than a command may.
    done = move.command()
    assert done.returncode == 0 and "secrets: 50 of 100" in done.stderr, done
    assert move.run() == (0, {}) and move.writes == []
    assert move.report["carried"]["role"] == move.report["carried"]["secret"] == {"copied": 0, "unchanged": 100}
