"""Login roles for the service accounts of Kubernetes clusters."""

from base64 import b64encode

import jwt
import pytest
import requests
from botocore.exceptions import ClientError

from control_plane import ApiServer, Etcd
from harness import wait_for
from issuer import AUDIENCE, Issuer
from login_support import BROKER, Person, sts_login

# No test reaches it: every entry says where the keys are.
DEFAULT_ISSUER = "https://kubernetes.default.svc.cluster.local"
LEGACY_ISSUER = "kubernetes/serviceaccount"
ACCOUNT = "system:serviceaccount:default:web"
NAMESPACE = "/api/v1/namespaces/default"


@pytest.fixture
def add_account_role(cluster, broker_identity, name):
    def add(suffix, issuer, audience=AUDIENCE):
        rule = ["--issuer", issuer, "--audience", audience, "--service-account", "default/web"]
        cluster.cli("login-role", "add", f"{name}-{suffix}", "--broker", BROKER, "--method", "kubernetes", *rule)
        return f"{name}-{suffix}"

    return add


def log_in(broker, role, token, mount="kubernetes"):
    return requests.post(f"{broker.vault}/v1/auth/{mount}/login", json={"role": role, "jwt": token}, timeout=60)


def test_two_clusters_with_one_issuer_keep_their_roles(add_account_role, broker_with, tmp_path):
    names = "prod", "staging", "stray", "both"
    prod, staging, stray, both = (add_account_role(suffix, DEFAULT_ISSUER) for suffix in names)

    def entry(server, role, mount):
        return (
            f'[[login.issuer]]\nurl = "{DEFAULT_ISSUER}"\nkeys_url = "{server.jwks_uri}"\n'
            f'roles = ["{role}*", "{both}"]\nmount = "{mount}"\ndefault_role = "{role}"\n'
        )

    with Issuer() as of_prod, Issuer() as of_staging:
        of_staging.key_id = of_prod.key_id
        prod_pod, staging_pod = (server.token(iss=DEFAULT_ISSUER, sub=ACCOUNT) for server in (of_prod, of_staging))
        broker = broker_with(entry(of_prod, prod, "k8s/prod") + entry(of_staging, staging, "staging"))
        for role, token, mount in (prod, prod_pod, "k8s/prod"), (staging, staging_pod, "staging"):
            for asked in role, "":
                assert role in log_in(broker, asked, token, mount).json()["auth"]["metadata"].values()
        for role, token, mount, reason in (
            (prod, staging_pod, "k8s/prod", "no key of the issuer"),
            ("", staging_pod, "k8s/prod", "no key of the issuer"),
            (prod, staging_pod, "staging", "logs in at auth/k8s/prod"),
            (prod, prod_pod, "kubernetes", "logs in at auth/k8s/prod"),
            ("", prod_pod, "kubernetes", "missing role"),
            (stray, prod_pod, "k8s/prod", "exactly one [[login.issuer]]"),
            (both, prod_pod, "k8s/prod", "exactly one [[login.issuer]]"),
        ):
            refused = log_in(broker, role, token, mount)
            assert not refused.ok and reason in refused.text, (role, mount)

        # These two have no mount.
        assert sts_login(broker, prod, prod_pod)["SubjectFromWebIdentityToken"] == ACCOUNT
        with pytest.raises(ClientError, match="no key of the issuer"):
            sts_login(broker, prod, staging_pod)
        person, command = Person(tmp_path, broker), ["login", "--role", prod, "--token-file", "-"]
        assert "no key of the issuer" in person.run(*command, input=staging_pod, check=False).stderr
        person.run(*command, input=prod_pod)


def test_other_audiences_count_only_for_the_roles_of_their_entry(add_account_role, broker_with, issuer):
    wide, narrow = add_account_role("wide", issuer.url), add_account_role("narrow", issuer.url)
    broker = broker_with(
        f'[[login.issuer]]\nurl = "{issuer.url}"\n'
        f'[[login.issuer]]\nurl = "{issuer.url}"\nroles = ["{wide}"]\nother_audiences = ["vault"]\n'
    )
    for role, admitted in (wide, [AUDIENCE, "vault"]), (narrow, [AUDIENCE]):
        audiences = AUDIENCE, "vault", "other", None
        assert [one for one in audiences if log_in(broker, role, issuer.token(sub=ACCOUNT, aud=one)).ok] == admitted


@pytest.mark.long
def test_a_real_api_server_ends_the_tokens_of_pods_and_secrets(add_account_role, broker_with, tool, tmp_path):
    def create(kind, body):
        response = server.request("POST", f"{NAMESPACE}/{kind}", body)
        assert response.ok, response.text
        return response.json()

    with Etcd(tool, tmp_path) as etcd, ApiServer(tool, tmp_path, etcd) as server:
        server.wait_for("kube-apiserver", server.is_ready)
        server.wait_for("the namespace", lambda: server.request("GET", NAMESPACE).ok)
        uid = create("serviceaccounts", {"metadata": {"name": "web"}})["metadata"]["uid"]
        spec = {"serviceAccountName": "web", "containers": [{"name": "web", "image": "none"}]}
        create("pods", {"metadata": {"name": "web"}, "spec": spec})
        # What the kubelet asks for, for the token that every pod gets.
        request = {"expirationSeconds": 3607, "boundObjectRef": {"kind": "Pod", "name": "web"}}
        of_pod = create("serviceaccounts/web/token", {"spec": request})["status"]["token"]

        # What the controller manager writes into a Secret of this type.
        private = {"namespace": "default", "secret.name": "web", "service-account.name": "web"}
        private["service-account.uid"] = uid
        claims = {f"kubernetes.io/serviceaccount/{name}": value for name, value in private.items()}
        claims |= {"iss": LEGACY_ISSUER, "sub": ACCOUNT}
        legacy = jwt.encode(claims, server.token_key.read_text(), "RS256")
        metadata = {"name": "web", "annotations": {"kubernetes.io/service-account.name": "web"}}
        data = {"token": b64encode(legacy.encode()).decode()}
        create("secrets", {"metadata": metadata, "type": "kubernetes.io/service-account-token", "data": data})

        for_pods = add_account_role("pod", server.url)
        for_secrets = add_account_role("secret", LEGACY_ISSUER, server.url)
        for_another_audience = add_account_role("other", LEGACY_ISSUER)
        (tmp_path / "api-token").write_text(server.token)
        access = 'ca_file = "tls.crt"\ntoken_file = "api-token"\n'
        review = f'[login.issuer.token_review]\nurl = "{server.url}"\n{access}'
        entries = [
            f'[[login.issuer]]\nurl = "{server.url}"\nother_audiences = ["{server.url}"]\n{access}',
            f'[[login.issuer]]\nurl = "{LEGACY_ISSUER}"\nkeys_url = "{server.url}/openid/v1/jwks"\n{access}',
        ]
        assert "no valid claim" in log_in(broker_with("".join(entries)), for_secrets, legacy).text

        broker = broker_with("".join(entry + review for entry in entries))
        logins = (for_pods, of_pod), (for_secrets, legacy)
        for role, token in logins:
            assert log_in(broker, role, token).json()["auth"]["metadata"]["subject"] == ACCOUNT
        assert "no longer accepts" in log_in(broker, for_another_audience, legacy).text

        for path in "pods/web?gracePeriodSeconds=0", "secrets/web":
            server.request("DELETE", f"{NAMESPACE}/{path}").raise_for_status()
        # The API server remembers a good token for ten seconds.
        wait_for("the refusals", lambda: all("no longer" in log_in(broker, *one).text for one in logins), interval=1)
        server.kill()
        assert log_in(broker, for_pods, of_pod).status_code == 503
