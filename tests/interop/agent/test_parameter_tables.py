"""The agent's parameter tables against the services' own descriptions, the handlers, and the manual."""

import json
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from itertools import product
from typing import NamedTuple

import pytest
import requests
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from google.cloud import kms

import aws_client
from harness import BIN, ROOT, run
from owners import Owner
from vault_support import DevVault

SERVICES = {"Vault", "AWS KMS", "AWS STS", "Google Cloud KMS", "Kubernetes KMS v2"}
AUTH_METHODS = ("approle", "jwt", "oidc", "kubernetes")
# Vault's OpenAPI document does not describe these.
UNDESCRIBED = re.compile(r".* of every call|\S+ (auth/symbolon/.*|sys/config/administration)")
# Nor does it describe what these objects hold. These are the fields that Vault's code reads.
ENCRYPTED_ITEM = "context nonce reference"
SIGNED_ITEM = "input context signature_context reference"
VAULT_OBJECTS = {
    "transit/encrypt/{name}": {"batch_input": f"{ENCRYPTED_ITEM} plaintext associated_data key_version"},
    "transit/decrypt/{name}": {"batch_input": f"{ENCRYPTED_ITEM} ciphertext associated_data"},
    "transit/rewrap/{name}": {"batch_input": f"{ENCRYPTED_ITEM} ciphertext key_version"},
    "transit/sign/{name}": {"batch_input": SIGNED_ITEM},
    "transit/verify/{name}": {"batch_input": f"{SIGNED_ITEM} signature hmac cmac"},
    "transit/hmac/{name}": {"batch_input": "input reference"},
}


class Endpoint(NamedTuple):
    name: str
    section: str
    parameters: dict

    def unclassified(self, names):
        """The fields of an object need no row if the whole object is refused or inert."""

        def is_covered(name):
            outer = name.rpartition(".")[0]
            if outer in self.parameters:
                return self.parameters[outer]["treatment"] != "applied"
            return bool(outer) and is_covered(outer)

        return [
            f"{self.name}: {name}" for name in sorted(names) if name not in self.parameters and not is_covered(name)
        ]

    def having(self, treatment):
        return [name for name, parameter in self.parameters.items() if parameter["treatment"] == treatment]


@pytest.fixture(scope="module")
def endpoints():
    """By service."""
    found = {}
    for table in json.loads(run(BIN / "symbolon-agent", "--parameters").stdout)["tables"]:
        own = (Endpoint(name, table["section"], table["parameters"]) for name in table["endpoints"])
        found.setdefault(table["service"], []).extend(own)
    assert found.keys() <= SERVICES, "a service is compared with no description"
    return found


@pytest.fixture(scope="module")
def openapi(tool, tmp_path_factory):
    with DevVault(tool("vault"), tmp_path_factory.mktemp("vault")) as vault:
        for engine in ("transit", "pki", "ssh", "database"):
            vault.mount(engine, engine)
        for method in AUTH_METHODS:
            vault.client.sys.enable_auth_method(method)
        return vault.client.adapter.get("/v1/sys/internal/specs/openapi")


@cache
def matcher(path):
    """The document has more paths than `re` keeps patterns."""
    return re.compile(re.sub(r"\{\w+}", "[^/]+", path.strip("/")))


def vault_templates(openapi, pattern):
    """The paths of the document that one of ours stands for."""
    found = set()
    for count in range(0 if pattern.endswith("..}") else 1, 3):
        example = re.sub(r"\{\w+}", "x", re.sub(r"/\{\w+\.\.}", "/x" * count, pattern))
        matching = [path for path in openapi["paths"] if matcher(path).fullmatch(example)]
        fewest = min((path.count("{") for path in matching), default=0)
        found.update(path for path in matching if path.count("{") == fewest)
    return found


def vault_parameters(openapi, path, method):
    item = openapi["paths"][path]
    operation = item.get("get" if method == "LIST" else method.lower(), {})
    listed = item.get("parameters", []) + operation.get("parameters", [])
    names = {parameter["name"] for parameter in listed if parameter["in"] == "query"} - {"list"}
    for content in operation.get("requestBody", {}).get("content", {}).values():
        names.update(openapi["components"]["schemas"][content["schema"]["$ref"].split("/")[-1]].get("properties", {}))
    for outer, fields in VAULT_OBJECTS.get(path.strip("/"), {}).items():
        names.update(f"{outer}.{field}" for field in fields.split())
    if path in ("/sys/mounts/{path}", "/sys/auth/{path}") and method == "POST":
        tuned = vault_parameters(openapi, f"{path}/tune", method) - {"description", "options"}
        names.update(f"config.{name}" for name in tuned)
    return names


def test_every_parameter_of_vault_is_classified(endpoints, openapi):
    missing = []
    for endpoint in endpoints["Vault"]:
        if UNDESCRIBED.fullmatch(endpoint.name):
            continue
        methods, pattern = endpoint.name.split()
        paths = vault_templates(openapi, pattern)
        missing += [] if paths else [f"{endpoint.name}: Vault has no such path"]
        for method in methods.split("|"):
            missing += endpoint.unclassified(
                {name for path in paths for name in vault_parameters(openapi, path, method)}
            )
    assert not missing, "\n".join(missing)


def aws_members(shape):
    shape = shape.member if shape.type_name == "list" else shape
    for name, member in shape.members.items() if shape.type_name == "structure" else ():
        yield name
        yield from (f"{name}.{inner}" for inner in aws_members(member))


@pytest.mark.parametrize("service", ["kms", "sts"])
def test_every_parameter_of_aws_is_classified(endpoints, service):
    model = (
        aws_client.session()
        .client(service, region_name=aws_client.REGION, aws_access_key_id="a", aws_secret_access_key="b")
        .meta.service_model
    )
    missing = []
    for endpoint in endpoints.get(f"AWS {service.upper()}", []):
        missing += endpoint.unclassified(aws_members(model.operation_model(endpoint.name).input_shape))
    assert not missing, "\n".join(missing)


def google_fields(message):
    for field in message.fields:
        yield field.json_name
        inner = field.message_type
        if inner and inner.full_name.startswith("google.cloud.") and not inner.GetOptions().map_entry:
            yield from (f"{field.json_name}.{name}" for name in google_fields(inner))


def test_every_parameter_of_google_is_classified(endpoints):
    missing = []
    for endpoint in endpoints["Google Cloud KMS"]:
        missing += endpoint.unclassified(google_fields(getattr(kms, f"{endpoint.name}Request").pb().DESCRIPTOR))
    assert not missing, "\n".join(missing)


def test_the_messages_of_kubernetes_have_the_applied_fields(endpoints):
    messages = re.findall(r"message (\w+)Request \{(.*?)}", (ROOT / "agent/proto/kms.proto").read_text(), re.DOTALL)
    fields = {name: set(re.findall(r"(\w+) = \d+;", body)) for name, body in messages}
    assert {one.name: set(one.having("applied")) for one in endpoints["Kubernetes KMS v2"]} == fields


def test_a_handler_names_every_applied_parameter(endpoints):
    """The agent reports one that a call sets and no handler reads. This also finds those that no test sets."""
    files = (file for file in (ROOT / "agent/src").rglob("*.rs") if "parameters" not in (file.parent.name, file.stem))
    source = "".join(file.read_text().partition("#[cfg(test)]")[0] for file in files)
    # In a string, or as a field of a record.
    named = set(re.findall(r'(?<=")[\w-]+(?=")|(?<= )\w+(?=: )', source))
    # The handlers put these together from parts.
    composed = re.compile(
        r"(Source|Destination)?Encryption(Context|Algorithm)|SourceKeyId|\w+Crc32c|additionalAuthenticatedData|sha\d+"
        r"|(permitted|excluded)_(dns_domains|ip_ranges|email_addresses|uri_domains)"
    )
    applied = {name.split(".")[-1] for own in endpoints.values() for one in own for name in one.having("applied")}
    assert not {name for name in applied - named if not composed.fullmatch(name)}


def nested(name, value):
    outer, _, inner = name.partition(".")
    return {outer: nested(inner, value) if inner else value}


def test_the_agent_refuses_what_the_tables_of_vault_refuse(endpoints, agent):
    """Without the logins and engines that need a broker or a mount."""
    headers = {"X-Vault-Token": agent.token, "Content-Type": "application/merge-patch+json"}
    refusals = 0
    for endpoint in endpoints["Vault"]:
        if endpoint.section not in ("System", "Transit", "KV version 2", "Tokens"):
            continue
        for name in endpoint.having("refused"):
            given = nested(name, "7")
            if endpoint.name.endswith("of every call"):
                request = {"method": "DELETE", "url": "secret/metadata/absent", "headers": headers}
                request |= {"headers": headers | given} if endpoint.name.startswith("Headers") else {"params": given}
            else:
                methods, pattern = endpoint.name.split()
                path = re.sub(
                    r"\{.*?}", "absent", pattern.replace("/{algorithm..}", "").replace("{plaintext}", "wrapped")
                )
                request = {"method": methods.split("|")[-1], "url": path, "headers": headers}
                request["params" if methods == "LIST" else "json"] = given
            reply = requests.request(**request | {"url": f"{agent.vault}/v1/{request['url']}"}, timeout=60)
            assert (reply.status_code, f"`{name}` is not supported" in reply.text) == (400, True), (request, reply.text)
            refusals += 1
    assert refusals > 30


@pytest.fixture(scope="module")
def as_owner(cluster, tmp_path_factory):
    """Makes a call in a tenant that has each auth method at its usual path, and an AppRole called `present`."""
    owner = Owner(cluster, "owner-of-tables", "tables")
    with owner.agent(tmp_path_factory.mktemp("owner")) as agent:

        def call(method, path, body=None):
            headers = {"X-Vault-Token": owner.token, "X-Vault-Namespace": "tables"}
            return requests.request(method, f"{agent.vault}/v1/{path}", json=body, headers=headers, timeout=60)

        with ThreadPoolExecutor() as pool:
            assert all(pool.map(lambda method: call("POST", f"sys/auth/{method}", {"type": method}), AUTH_METHODS))
        call("POST", "auth/approle/role/present").raise_for_status()
        yield call


def test_the_agent_refuses_what_the_tables_of_auth_methods_refuse(endpoints, as_owner):
    refusals = 0
    for endpoint in (one for one in endpoints["Vault"] if one.section == "Policies and auth methods"):
        for name in endpoint.having("refused"):
            reply = as_owner("POST", re.sub(r"\{.*?}", "absent", endpoint.name.split()[1]), nested(name, "7"))
            assert (reply.status_code, f"`{name}` is not supported" in reply.text) == (400, True), (name, reply.text)
            refusals += 1
    assert refusals > 25


def test_a_call_of_an_auth_method_that_has_no_table_is_refused(endpoints, openapi, as_owner):
    listed = set()
    for endpoint in (one for one in endpoints["Vault"] if not UNDESCRIBED.fullmatch(one.name)):
        methods, pattern = endpoint.name.split()
        listed.update(product(methods.replace("LIST", "GET").split("|"), vault_templates(openapi, pattern)))
    calls = {
        (method.upper(), path)
        for path, item in openapi["paths"].items()
        for method in item.keys() & {"get", "post", "delete"}
        if path.startswith(("/auth/", "/sys/auth", "/sys/polic"))
    }
    assert len(calls - listed) > 10
    served = [one for one in calls - listed if as_owner(one[0], re.sub(r"\{.*?}", "present", one[1][1:])).ok]
    assert not served


def test_the_agent_refuses_what_the_tables_of_aws_refuse(endpoints, agent):
    signer = SigV4Auth(Credentials(agent.access_key, agent.secret_key), "kms", aws_client.REGION)
    for endpoint in endpoints["AWS KMS"]:
        for name in endpoint.having("refused"):
            headers = {"X-Amz-Target": f"TrentService.{endpoint.name}", "Content-Type": "application/x-amz-json-1.1"}
            request = AWSRequest("POST", f"{agent.aws}/", headers, json.dumps(nested(name, "7")))
            signer.add_auth(request)
            error = requests.post(request.url, request.data, headers=dict(request.headers), timeout=60).json()
            assert (
                error["__type"]
                == f"{'InvalidGrantToken' if name == 'GrantTokens' else 'UnsupportedOperation'}Exception"
            )
            assert f"`{name}` is not supported" in error["message"], endpoint.name


def test_the_page_of_parameters_is_up_to_date(tmp_path):
    run(
        sys.executable,
        ROOT / "scripts/document-parameters.py",
        "--out",
        tmp_path / "page",
        env={"SYMBOLON_BIN": str(BIN)},
    )
    is_current = (tmp_path / "page").read_text() == (ROOT / "docs/reference/parameters.md").read_text()
    assert is_current, "run scripts/document-parameters.py"
