"""An owner's Kubernetes mounts beside Vault's, in front of two real API servers."""

from contextlib import ExitStack

import pytest

from auth_support import (
    BOTH,
    ELSEWHERE,
    NEITHER,
    ONLY_VAULT,
    alias_templates,
    at_once,
    beside_vault,
    deployment,
    differences,
    may_read,
    output,
    surprises,
    vault_command,
)
from control_plane import DEFAULT, ApiServer, Etcd
from harness import wait_for

pytestmark = pytest.mark.long

# Nobody fetches anything from it: it is the `iss` of every cluster that keeps kubeadm's default.
DEFAULT_ISSUER = "https://kubernetes.default.svc.cluster.local"
WEB = {"bound_service_account_names": "web", "bound_service_account_namespaces": "default"}


def prepare(server):
    """Adds accounts, of which only `reviewer` may have tokens reviewed."""
    server.wait_for("kube-apiserver", server.is_ready)
    server.wait_for("the namespace", lambda: server.request("GET", DEFAULT).ok)
    for account in ("reviewer", "web", "batch"):
        server.create("serviceaccounts", account)
    binding = {
        "metadata": {"name": "reviewer"},
        "roleRef": {"kind": "ClusterRole", "name": "system:auth-delegator"},
        "subjects": [{"kind": "ServiceAccount", "name": "reviewer", "namespace": "default"}],
    }
    server.request("POST", "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding).raise_for_status()
    server.reviewer = server.certificate.with_name("reviewer")
    server.reviewer.touch(0o600)
    server.reviewer.write_text(server.token_of("reviewer"))


@pytest.fixture(scope="module")
def servers(tool, tmp_path_factory):
    with ExitStack() as stack:
        servers = {}
        for name in ("east", "west"):
            directory = tmp_path_factory.mktemp(name)
            etcd = stack.enter_context(Etcd(tool, directory))
            servers[name] = ApiServer(tool, directory, etcd, issuer=DEFAULT_ISSUER, more=["--authorization-mode=RBAC"])
            stack.callback(servers[name].kill)
        at_once(prepare, servers.values())
        yield servers


def config_of(server):
    return {
        "kubernetes_host": server.url,
        "kubernetes_ca_cert": server.certificate.read_text(),
        "token_reviewer_jwt": server.reviewer.read_text(),
    }


@pytest.fixture(scope="module")
def running(servers, tmp_path_factory):
    issuers = "".join(
        f'[[client.issuer]]\nurl = "{one.url}"\nca_file = "{one.certificate}"\ntoken_file = "{one.reviewer}"\n'
        for one in servers.values()
    )
    with deployment(tmp_path_factory.mktemp("kubernetes"), issuers) as running:
        yield running


@pytest.fixture(scope="module")
def twins(running, servers, tool, tmp_path_factory):
    def set_up(name):
        twins.write(f"sys/auth/{name}", type="kubernetes")
        twins.write(f"auth/{name}/config", **config_of(servers[name]))
        twins.write(f"auth/{name}/role/web", **WEB, token_policies=name)

    with beside_vault(tool("vault"), tmp_path_factory.mktemp("vault"), running.api) as twins:
        at_once(set_up, servers)
        yield twins


def test_the_vault_command_sets_up_a_mount_at_which_a_deleted_pod_no_longer_logs_in(running, servers, tool):
    def vault(*words, token=running.api.token, input=""):
        return output(vault_command(tool("vault"), running.api._replace(token=token), *words, input=input))

    server = servers["east"]
    vault("kv put secret/shop/db password=hunter2")
    vault("policy write shop -", input='path "secret/data/shop/*" { capabilities = ["read"] }')
    vault("auth enable kubernetes")
    files = [f"token_reviewer_jwt=@{server.reviewer}", f"kubernetes_ca_cert=@{server.certificate}"]
    vault(f"write auth/kubernetes/config kubernetes_host={server.url}", *files)
    vault("write auth/kubernetes/role/shop policies=shop ttl=1h", *(f"{name}={value}" for name, value in WEB.items()))

    deleted, kept = server.start_pod("deleted", "web"), server.start_pod("kept", "web")
    token = vault("write -field=token auth/kubernetes/login role=shop jwt=-", token="", input=deleted)
    assert vault("kv get -field=password secret/shop/db", token=token) == "hunter2"

    server.request("DELETE", f"{DEFAULT}/pods/deleted").raise_for_status()
    # The API server remembers a good token for ten seconds.
    wait_for("the refusal", lambda: running.api.log_in("kubernetes", role="shop", jwt=deleted).status_code == 403, 1)
    assert running.api.log_in("kubernetes", role="shop", jwt=kept).ok
    assert not any(secret in running.agent.log() for secret in (deleted, server.reviewer.read_text()))


def test_the_pods_of_one_cluster_cannot_take_the_roles_of_another(twins, servers):
    for home, server in servers.items():
        token = server.start_pod("twin", "web")
        for mount in servers:
            replies = [api.log_in(mount, role="web", jwt=token) for api in twins]
            assert [reply.status_code for reply in replies] == [200 if mount == home else 403] * 2, (home, mount)


def test_replies_are_those_of_vault(twins, servers):
    granted = twins.write("auth/east/login", role="web", jwt=servers["east"].token_of("web"))
    assert differences(*granted, "client_token accessor entity_id") == {}
    assert differences(*twins.each(lambda api: api.read("auth/east/config"))) == {}


def test_the_alias_is_the_account_as_the_role_names_it(twins, servers):
    fields = ("name", "metadata.service_account_name", "metadata.service_account_namespace", "metadata.role")
    policy, _ = twins.each(lambda api: alias_templates(api, "east", *fields))
    token = servers["east"].token_of("web")
    for source, has_uid in (("serviceaccount_uid", True), ("serviceaccount_name", False)):
        twins.write("auth/east/role/aliased", **WEB, token_policies=policy, alias_name_source=source)
        for api in twins:
            granted = api.write("auth/east/login", role="aliased", jwt=token)
            values = (granted["metadata"]["service_account_uid"], "web", "default", "aliased")
            paths = (f"{field}/{value}" for field, value in zip(fields, values, strict=True))
            assert may_read(api.using(granted), *paths) == [has_uid, True, True, False], (api.url, source)


def test_logins_are_decided_as_in_vault(twins, servers):
    east = servers["east"]
    web, for_shop = east.token_of("web"), east.token_of("web", audiences=["shop"])
    cases = {
        "another account": (NEITHER, {}, east.token_of("batch")),
        "another namespace": (NEITHER, {"bound_service_account_namespaces": "shop"}, web),
        "patterns": (BOTH, {"bound_service_account_names": "w*", "bound_service_account_namespaces": "*"}, web),
        "a star in the middle": (BOTH, {"bound_service_account_names": "w*b"}, web),
        "a user's token": (NEITHER, dict.fromkeys(WEB, "*"), east.token),
        "the audience": (BOTH, {"audience": "shop"}, for_shop),
        "another audience": (NEITHER, {"audience": "shop"}, web),
        "an audience that the role does not name": (ONLY_VAULT, {}, for_shop),
        "another network": (NEITHER, {"token_bound_cidrs": ELSEWHERE}, web),
    }

    def decide(role, token):
        name = f"r{id(role)}"
        twins.write(f"auth/east/role/{name}", **WEB | role)
        return twins.accept(lambda api: api.log_in("east", role=name, jwt=token))

    assert surprises(cases, decide) == {}
    twins.write("sys/auth/strict", type="kubernetes")
    twins.write("auth/strict/role/web", **WEB)
    for issuer, expected in (("", BOTH), ("other", NEITHER), (DEFAULT_ISSUER, BOTH)):
        twins.write("auth/strict/config", **config_of(east), disable_iss_validation=False, issuer=issuer)
        assert twins.accept(lambda api: api.log_in("strict", role="web", jwt=web)) == expected, issuer
