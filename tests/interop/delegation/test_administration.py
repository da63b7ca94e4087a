"""An owner's consent to administration by policy, the warnings about policies, their names, and external groups."""

import hvac
import pytest

from acl_support import EVERYTHING, Caller, hcl, in_parallel
from auth_support import deployment, output, vault_command

CONSENT = "sys/config/administration"
OPT_IN = f"vault write {CONSENT} by_policy=true"
SECRET_ID = "auth/approle/role/app/secret-id"


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with deployment(tmp_path_factory.mktemp("administration")) as running:
        running.api.write("sys/auth/approle", type="approle")
        running.api.write("auth/approle/role/app", token_ttl=60)
        yield running


@pytest.fixture
def root(running):
    return Caller(running.api.url, running.api.token)


def warnings(root, name, rules):
    written = root.ok("PUT", f"sys/policies/acl/{name}", {"policy": hcl(rules)}) or {"warnings": None}
    assert root.ok("GET", f"sys/policies/acl/{name}")["warnings"] == written["warnings"]
    return " ".join(written["warnings"] or [])


def test_policies_grant_administration_only_while_the_owner_consents(running, root):
    rules = {SECRET_ID: "update", "sys/policy": "read", "auth/token/create": "update sudo", CONSENT: EVERYTHING}
    assert SECRET_ID in warnings(root, "pipeline", rules) and OPT_IN in warnings(root, "admin", {"*": EVERYTHING})
    assert warnings(root, "unserved", {"auth/userpass/users/*": "update", "sys/audit": "read sudo"}) == ""
    created = root.ok("POST", "auth/token/create", {"policies": ["pipeline"], "display_name": "ci"})
    pipeline = root._replace(token=created["auth"]["client_token"])

    def assert_without_effect():
        for answer in (pipeline.call("POST", SECRET_ID), pipeline.call("GET", "sys/policy")):
            assert answer.status == 403 and OPT_IN in answer.text
        assert list(root.capabilities(pipeline, list(rules)).values()) == [["deny"], ["deny"], ["update"], ["deny"]]

    assert_without_effect()
    assert root.ok("GET", CONSENT)["data"] == {"by_policy": False, "policies": ["admin", "pipeline"]}
    assert "from its file" in root.child([], has_default=True).call("POST", CONSENT, {"by_policy": True}).text
    assert root.ok("POST", CONSENT, {"by_policy": True})["data"] == root.ok("GET", CONSENT)["data"]
    assert root.ok("GET", CONSENT)["data"] == {"by_policy": True, "policies": ["admin", "pipeline"]}

    assert warnings(root, "pipeline", rules) == ""
    assert root.capabilities(pipeline, [SECRET_ID, CONSENT]) == {SECRET_ID: ["update"], CONSENT: ["deny"]}
    accessor = pipeline.ok("POST", SECRET_ID)["data"]["secret_id_accessor"]
    assert [pipeline.call("POST", CONSENT, {"by_policy": False}).status, pipeline.call("GET", CONSENT).status] == [
        403
    ] * 2
    assert pipeline.call("POST", "auth/approle/role/app", {"token_policies": "admin"}).status == 403
    shown = running.cluster.json("owner", "show", "platform")
    assert shown["administration_by_policy"]
    assert shown["authors"] == [{"record": f"{SECRET_ID}/{accessor}", "subjects": ["ci"]}]

    root.ok("POST", CONSENT, {"by_policy": False})
    assert_without_effect()


def test_a_rule_that_cannot_match_draws_a_warning(root):
    assert "only at the end" in warnings(root, "middle", {"secret/data/*/admin": "deny"})
    gone = "secret/data/{{identity.entity.aliases.auth_jwt_00000000.name}}"
    assert 'accessor "auth_jwt_00000000"' in warnings(root, "gone", {gone: "read"})
    for group in ("names.typo", "ids.typo"):
        rules = {f"secret/data/{{{{identity.groups.{group}.id}}}}": "deny"}
        assert 'name or id "typo"' in warnings(root, "gone", rules)
    assert "policy=@FILE" in root.call("PUT", "sys/policies/acl/a", {"policy": "policy.hcl"}).text


def test_a_templated_rule_on_groups_is_checked_like_any_other(root):
    assert warnings(root, "as-default", {"identity/entity/id/{{identity.entity.id}}": "read"}) == ""
    assert "no identity store" in warnings(root, "dead", {"identity/group/name/{{identity.entity.name}}": "read"})
    misspelt = hcl({"identity/{{identity.entity.aliases.a.name}}": "raed"})
    assert "invalid capability" in root.call("PUT", "sys/policies/acl/a", {"policy": misspelt}).text


def test_simultaneous_writes_give_one_group_a_name(root):
    bodies = [{"name": name, "type": "external"} for name in ("twin", "Twin", "TWIN")]
    assert any(answer.ok for answer in in_parallel(lambda body: root.call("POST", "identity/group", body), bodies))
    assert [name.lower() for name in root.ok("LIST", "identity/group/name")["data"]["keys"]] == ["twin"]
    assert len(root.ok("LIST", "identity/group/id")["data"]["keys"]) == 1
    assert "24576 bytes" in root.call("POST", "identity/group/name/twin", {"metadata": {"a": "x" * 30_000}}).text
    root.ok("DELETE", "identity/group/name/twin")


def test_an_empty_value_drops_no_bound_by_accident(root):
    role, bound = "auth/approle/role/bound", ["10.0.0.0/8"]
    root.ok("POST", role, {"secret_id_bound_cidrs": None, "bound_cidr_list": bound})
    assert root.call("POST", f"{role}/secret-id-bound-cidrs", {"secret_id_bound_cidrs": ""}).status == 400
    assert root.call("DELETE", "sys/auth/approle/tune").status == 405
    root.ok("POST", role, {"policies": ["admin"], "token_policies": []})
    assert [root.ok("GET", role)["data"][name] for name in ("secret_id_bound_cidrs", "token_policies")] == [bound, []]


def test_destroying_a_secret_id_fails_where_it_fails_in_vault(root):
    root.ok("POST", "auth/approle/role/other", {})
    made = root.ok("POST", SECRET_ID)["data"]
    by_accessor = {"secret_id_accessor": made["secret_id_accessor"]}
    for path, body, cause in [
        ("absent/secret-id", {"secret_id": made["secret_id"]}, "does not exist"),
        ("absent/secret-id-accessor", by_accessor, "does not exist"),
        ("other/secret-id-accessor", by_accessor, "failed to find accessor"),
    ]:
        for last in ("lookup", "destroy"):
            answer = root.call("POST", f"auth/approle/role/{path}/{last}", body)
            assert answer.status == 404 and cause in answer.text, path
    assert [root.call("POST", f"{SECRET_ID}-accessor/destroy", by_accessor).status for _ in range(2)] == [204, 404]
    assert "32 to 1024 bytes" in root.call("POST", "auth/approle/role/app/custom-secret-id", {"secret_id": "a"}).text


def test_one_setting_of_a_role_is_written_and_reset_at_its_own_path(root):
    role = "auth/approle/role/parts"
    root.ok("POST", role, {"token_ttl": 60})
    root.ok("POST", f"{role}/policies", {"policies": "default", "token_ttl": 5})
    root.ok("POST", f"{role}/secret-id-num-uses", {"secret_id_num_uses": 3})
    assert root.ok("GET", f"{role}/policies")["data"] == {"token_policies": ["default"]}
    root.ok("DELETE", f"{role}/policies")
    shown = root.ok("GET", role)["data"]
    assert [shown["token_policies"], shown["token_ttl"], shown["secret_id_num_uses"]] == [[], 60, 3]
    assert root.call("POST", f"{role}/token-ttl", {}).status == 400
    assert root.call("POST", "auth/approle/role/absent/token-ttl", {"token_ttl": 5}).status == 404


def test_names_are_shown_as_they_were_given(running, root):
    names = ["jane@example.com", "team:dev", "teamx3adev"]
    in_parallel(lambda name: root.put_policy(name.upper(), hcl({f"secret/data/{name}": "read"})), names)
    assert set(names) <= set(root.ok("LIST", "sys/policies/acl")["data"]["keys"])
    assert root.ok("GET", "sys/policy/team:dev")["data"]["name"] == "team:dev"
    assert root.call("POST", "auth/approle/role/_shop", {"token_policies": names[:2]}).status == 204
    assert "_shop" in root.ok("LIST", "auth/approle/role")["data"]["keys"]
    login = root.ok("GET", "auth/approle/role/_shop/role-id")["data"]
    login["secret_id"] = root.ok("POST", "auth/approle/role/_shop/secret-id")["data"]["secret_id"]
    granted = root.ok("POST", "auth/approle/login", login)["auth"]
    token = root._replace(token=granted["client_token"])
    assert (
        granted["policies"] == token.ok("GET", "auth/token/lookup-self")["data"]["policies"] == ["default", *names[:2]]
    )
    assert granted["metadata"] == {"role_name": "_shop"}
    assert list(root.capabilities(token, [f"secret/data/{name}" for name in names]).values()) == [
        ["read"],
        ["read"],
        ["deny"],
    ]
    shown = running.cluster.json("owner", "show", "platform")
    assert {"name": "_shop", "policies": ["default", *names[:2]]} in shown["auth_mounts"][0]["roles"]
    assert "secret/data/team:dev" in running.cluster.cli("owner", "policy", "platform", "team:dev")


def test_hvac_and_the_vault_command_keep_external_groups(running, root, tool):
    def vault(words):
        return output(vault_command(tool("vault"), running.api, words))

    identity = hvac.Client(root.url, root.token).secrets.identity
    vault("auth enable -path=people jwt")
    accessor = vault("read -field=accessor sys/auth/people")
    group = vault("write -field=id identity/group name=Staff type=external policies=default metadata=floor=2")
    alias = identity.create_or_update_group_alias("staff", mount_accessor=accessor, canonical_id=group)["data"]["id"]
    identity.update_group_alias(alias, "all-staff", mount_accessor=accessor, canonical_id=group)
    identity.update_group(group, "Everybody", group_type="external")
    shown = identity.read_group_by_name("everybody")["data"]
    assert [shown[name] for name in ("id", "policies", "metadata")] == [group, ["default"], {"floor": "2"}]
    assert shown["alias"] == identity.read_group_alias(alias)["data"] and shown["alias"]["mount_path"] == "auth/people/"
    assert identity.lookup_group(alias_name="ALL-STAFF", alias_mount_accessor=accessor)["data"] == shown
    assert "Everybody" in running.cluster.cli("owner", "show", "platform")
    for path, body, cause in [
        ("group", {"name": "inner"}, "type=external"),
        ("group", {"type": "external", "member_entity_ids": ["a"]}, "come from its alias"),
        ("group", {"type": "external", "policies": "root"}, "cannot contain root"),
        ("group-alias", {"name": "All-Staff", "mount_accessor": accessor}, "already in use"),
        ("group-alias", {"name": "a", "mount_accessor": "auth_jwt_0"}, "invalid mount accessor"),
        ("entity", {"name": "a"}, "no identity store"),
    ]:
        assert cause in running.api.refusal(f"identity/{path}", **body)
    root.ok("POST", f"identity/group/id/{group}", {"policies": None})
    identity.delete_group_alias(alias)
    assert [identity.read_group(group)["data"][name] for name in ("alias", "policies")] == [{}, []]
    identity.delete_group(group)
    assert root.call("LIST", "identity/group/id").status == 404
