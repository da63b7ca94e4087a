"""An owner's calls of Vault's API, and the tokens that come of them. Each takes an `Api` with the caller's token."""

import re
import time
from concurrent.futures import ThreadPoolExecutor

from engine_support import Api
from vault_support import b64

TEXT = b64(b"card 4242")
EVERYTHING = 'path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"] }'


def side_by_side(*calls):
    """Each change of an owner takes a second."""
    with ThreadPoolExecutor(len(calls)) as pool:
        return list(pool.map(lambda call: call(), calls))


def put_policies(root, **texts):
    def put(name):
        return lambda: root.write(f"/sys/policies/acl/{name}", policy=texts[name])

    side_by_side(*map(put, texts))


def encrypting(*keys):
    """The text of a policy."""
    return "\n".join(f'path "transit/encrypt/{key}" {{ capabilities = ["update"] }}' for key in keys)


def encrypt(api, key):
    return api.call("POST", f"/transit/encrypt/{key}", plaintext=TEXT)


def granted(api, reply):
    assert reply.ok, f"{reply.status_code} {reply.text}"
    return Api(api.url, reply.json()["auth"]["client_token"])


def child_of(parent, *policies, **more):
    """Without policies, it has its parent's."""
    return granted(parent, parent.call("POST", "/auth/token/create", policies=policies, **more))


def try_login(api, mount, **credentials):
    return Api(api.url).call("POST", f"/auth/{mount}/login", **credentials)


def log_in(api, mount, **credentials):
    return granted(api, try_login(api, mount, **credentials))


def issue(root, mount, role, **more):
    """A new secret id, as the parameters of a login."""
    path = f"/auth/{mount}/role/{role}"
    role_id = root.ok("GET", f"{path}/role-id").json()["data"]["role_id"]
    return {"role_id": role_id, "secret_id": root.write(f"{path}/secret-id", **more)["secret_id"]}


def add_app_role(root, mount, role, **policies):
    """Writes the policies, and a new mount with one role that has them. Returns the parameters of a login."""
    side_by_side(lambda: put_policies(root, **policies), lambda: root.write(f"/sys/auth/{mount}", type="approle"))
    root.write(f"/auth/{mount}/role/{role}", token_policies=list(policies))
    return issue(root, mount, role)


def add_jwt_role(root, mount, role, issuer, **policies):
    """The same for the tokens of an issuer, which the agent's configuration must allow."""
    side_by_side(lambda: put_policies(root, **policies), lambda: root.write(f"/sys/auth/{mount}", type="jwt"))
    root.write(f"/auth/{mount}/config", oidc_discovery_url=issuer.url)
    rules = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": issuer.claims()["aud"]}
    root.write(f"/auth/{mount}/role/{role}", token_policies=list(policies), **rules)


def jwt_of(issuer, **claims):
    """Without `iat`, a role takes only a token that is about to expire."""
    return issuer.token(iat=int(time.time()), **claims)


def allowing(issuer):
    """What follows an owner's table in the agent's configuration."""
    return f'[[client.issuer]]\nurl = "{issuer.url}"\n'


def listed(api, path):
    reply = api.call("LIST", path)
    assert reply.status_code in (200, 404), f"{path}: {reply.status_code} {reply.text}"
    return set(reply.json()["data"]["keys"]) if reply.ok else set()


def records(root):
    """All that an owner has stored, as its API shows it, by path."""

    def read(path):
        return root.ok("GET", path).json()["data"]

    found = {}
    for name in listed(root, "/sys/policies/acl") - {"default", "root"}:
        found[f"policy/{name}"] = read(f"/sys/policies/acl/{name}")["policy"]
    for mount, shown in read("/sys/auth").items():
        if mount == "token/":
            continue
        found[mount] = {field: shown[field] for field in ("type", "description", "config")}
        if shown["type"] != "approle" and (config := root.call("GET", f"/auth/{mount}config")).status_code == 200:
            found[f"{mount}config"] = config.json()["data"]
        for role in listed(root, f"/auth/{mount}role"):
            path = f"/auth/{mount}role/{role}"
            found[mount + role] = read(path)
            if shown["type"] == "approle":
                found[mount + role] |= read(f"{path}/role-id") | {"secret_ids": listed(root, f"{path}/secret-id")}
    return found


def proposal_of(reply):
    """The digest in the answer to a call that waits for approvals."""
    digest = re.search("[0-9a-f]{64}", reply.text)
    assert reply.status_code == 403 and digest, f"{reply.status_code} {reply.text}"
    return digest[0]
