"""How `symbolon` shows owners, and states them in the cluster's file."""

import re
import tomllib

import hvac

from auth_support import Api, output, vault_command
from harness import BIN, Cluster, run
from owners import Owner

POLICY = '# \x1b[2J\u202e\npath "secret/*" {\n\tcapabilities = ["read"]\n}'


def attempt(cluster, *args, identity=None):
    return run(BIN / "symbolon", *args, env=cluster.env(identity), check=False)


def test_an_owner_is_shown_with_its_policies_roles_and_sessions(cluster, name, tmp_path):
    owner = Owner(cluster, name, tenant=name)
    with owner.agent(tmp_path) as agent:
        api = hvac.Client(agent.vault, owner.token, namespace=name)
        api.write("sys/policies/acl/shop", policy=POLICY)
        api.write("sys/auth/ci", type="approle")
        api.write("auth/ci/role/build", token_policies="shop", role_id="chosen")
        secret_id = api.write("auth/ci/role/build/secret-id")["data"]["secret_id"]
        login = api.write("auth/ci/login", role_id="chosen", secret_id=secret_id)["auth"]
        created = api.write("auth/token/create", policies=["shop"], no_default_policy=True)["auth"]

    entry = {"name": name, "tenant": name, "policies": 1, "auth_mounts": 1, "sessions": 2}
    assert entry in cluster.json("owner", "list")["owners"]
    assert re.search(rf"^{name} +{name} +1 +1 +2$", cluster.cli("owner", "list"), re.MULTILINE)
    shown = cluster.json("owner", "show", name)
    roles = [{"name": "build", "policies": ["default", "shop"]}]
    assert (shown["policies"], shown["auth_mounts"]) == (
        ["shop"],
        [{"path": "ci", "method": "approle", "roles": roles}],
    )
    assert re.search(r"^ci +approle +build +default, shop$", cluster.cli("owner", "show", name), re.MULTILINE)
    assert cluster.cli("owner", "policy", name, "shop") == POLICY
    assert cluster.json("owner", "policy", name, "shop") == {"owner": name, "name": "shop", "text": POLICY}

    sessions = {one["id"]: one for one in cluster.json("session", "list")["sessions"]}
    first, second = sessions[login["accessor"]], sessions[created["accessor"]]
    assert shown["sessions"] == [first, second]
    assert (first["subject"], first["login_role"]) == (f"{name}/ci/build:build", None)
    delegated = {
        "owner": name,
        "auth_mount": "ci",
        "role": "build",
        "subject": "build",
        "policies": ["default", "shop"],
    }
    assert first["delegated"] == delegated
    assert (second["delegated"]["role"], second["delegated"]["policies"]) == (None, ["shop"])
    assert re.search(rf"{name}/ci/build:build .* default, shop$", cluster.cli("session", "list"), re.MULTILINE)
    assert re.search(rf"^{name} .*, delegator, only in tenant {name}$", cluster.cli("client", "list"), re.MULTILINE)
    assert re.search(r"delegator(,|$)", cluster.cli("session", "show", identity=owner.identity), re.MULTILINE)

    cluster.cli("session", "revoke", login["accessor"])
    assert cluster.json("owner", "show", name)["sessions"] == [second]
    for args in (("show", "admin"), ("policy", name, "absent")):
        assert attempt(cluster, "owner", *args).returncode == 5
    stranger = cluster.identity(f"{name}-other", ("signer", name))
    for args in (("list",), ("show", name), ("policy", name, "shop")):
        assert attempt(cluster, "owner", *args, identity=stranger).returncode == 3


def test_the_commands_that_client_changes_prints_undo_what_an_owner_wrote(cluster, name, tool, tmp_path):
    owner = Owner(cluster, name, tenant=name)
    with owner.agent(tmp_path) as agent:
        api = Api(agent.vault, owner.token, name)
        api.write("sys/policies/acl/wide", policy=POLICY)
        api.write("sys/auth/ci", type="approle")
        api.write("auth/ci/role/build", token_policies="wide", role_id="chosen")
        secret_id = api.write("auth/ci/role/build/secret-id")["secret_id"]
        changes = cluster.cli("client", "changes", name)
        destroy, *others = re.findall(r"^ *vault (.*?) +#", changes, re.MULTILINE)
        assert others == ["delete auth/ci/role/build", "auth disable ci", "policy delete wide"]
        assert api.log_in("ci", role_id="chosen", secret_id=secret_id).ok
        output(vault_command(tool("vault"), api, destroy))
        assert not api.log_in("ci", role_id="chosen", secret_id=secret_id).ok
        for command in others:
            output(vault_command(tool("vault"), api, command))
    assert "Still in effect" not in cluster.cli("client", "changes", name)


def test_the_clusters_file_keeps_an_owner_and_warns_before_its_records_go(own_cluster, tmp_path):
    cluster, file = own_cluster, tmp_path / "cluster.toml"
    owner = Owner(cluster, "platform", grants=[("secret-reader", "*")])
    with owner.agent(tmp_path) as agent:
        hvac.Client(agent.vault, owner.token).write("sys/policies/acl/shop", policy=POLICY)
    cluster.cli("config", "show", "--out", file)
    stated = file.read_text()
    assert tomllib.loads(stated)["clients"]["platform"]["roles"] == ["secret-reader=*", "delegator"]
    assert "as the file states" in cluster.cli("config", "plan", file)

    def warns(text, *command):
        file.write_text(text)
        done = attempt(cluster, "config", *command, file)
        assert done.returncode == (5 if command[0] == "plan" else 0), done
        return "its ACL policies and auth mounts are deleted" in done.stderr

    without_role = re.sub(r',\s*"delegator"', "", stated)
    without_client = re.sub(r"\[clients\.platform\].*?(\n\n|\Z)", "", stated, flags=re.DOTALL)
    assert not warns(stated.replace("secret-reader=*", "secret-writer=*"), "apply", "--prune")
    assert not warns(without_role, "apply")
    assert cluster.json("owner", "show", "platform")["policies"] == ["shop"]
    assert warns(without_client, "plan", "--prune")
    assert warns(without_role, "apply", "--prune")
    assert cluster.json("owner", "list") == {"owners": []}
    assert not warns(stated, "apply")
    assert cluster.json("owner", "show", "platform")["policies"] == []


def test_approvers_are_warned_when_the_clusters_file_removes_an_owner(own_cluster, tmp_path):
    cluster, file = own_cluster, tmp_path / "cluster.toml"
    owner = Owner(cluster, "platform", grants=[("secret-reader", "*")])
    with owner.agent(tmp_path) as agent:
        hvac.Client(agent.vault, owner.token).write("sys/policies/acl/shop", policy=POLICY)
    approver = cluster.identity("erin", ("auditor", "*"))
    cluster.cli("group", "add", "leads", "erin")
    rule = tmp_path / "careful.cedar"
    rule.write_text('@approval("1 of leads") forbid (principal, action == Action::"remove client", resource);')
    cluster.cli("policy", "put", "careful", rule)
    cluster.cli("config", "show", "--out", file)
    file.write_text(re.sub(r"\[clients\.platform\].*?(\n\n|\Z)", "", file.read_text(), flags=re.DOTALL))

    applied = attempt(cluster, "config", "apply", "--prune", file)
    assert "waits for approvals" in applied.stderr, applied
    (proposal,) = cluster.json("approval", "list")["proposals"]
    shown = attempt(cluster, "approval", "show", proposal["digest"], identity=approver)
    assert "its ACL policies (1) and auth mounts (0) are deleted" in shown.stdout + shown.stderr, shown


def test_a_restore_shows_which_waiting_clients_are_owners(own_cluster, tmp_path):
    old = own_cluster
    Owner(old, "platform", grants=[("signer", "*")])
    old.identity("app", ("signer", "*"))
    keys = [tmp_path / name for name in ("alice", "bob")]
    for key in keys:
        old.cli("custodian", "new", key.name, "--key", key, "--out", f"{key}.pub")
    old.cli("custodian", "set", "--threshold", "2", *(f"{key}.pub" for key in keys))
    old.cli("key", "create", "release", "--backup")
    backup, invitation = tmp_path / "backup", tmp_path / "invitation"
    old.cli("backup", "create", "--out", backup)
    with Cluster(tmp_path / "new") as new:
        begun = new.cli("restore", "begin", "--from", backup, "--out", invitation)
        terms = ("--invitation", invitation, "--fingerprint", begun.split("fingerprint ")[1].split()[0])
        for key in keys:
            new.cli("restore", "deal", backup, "--key", key, *terms, "--out", f"{key}.handover")
        applied = new.cli("restore", "apply", *(f"{key}.handover" for key in keys))
        assert re.search(r"^platform +signer on \*, delegator ", applied, re.MULTILINE), applied
        roles = {client["name"]: client["roles"] for client in new.json("restore", "status")["clients"]}
        assert (roles["platform"], roles["app"]) == (["signer on *", "delegator"], ["signer on *"])
