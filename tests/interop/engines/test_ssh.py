"""The SSH engine: its guide with a real sshd, `vault login -method=oidc`, a comparison with Vault, and rights."""

import getpass
import json
import os
import re
import time
from base64 import urlsafe_b64decode, urlsafe_b64encode
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urlsplit

import hvac
import pytest
import requests
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519

from engine_support import BROKER, Api, Issuer, assert_same, guide_blocks, open_site, shell
from harness import PATIENCE_SECONDS, Process, free_ports, run
from vault_support import DevVault

USERS = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "ann,deploy", "ttl": "1h", "max_ttl": "2h"}
REDIRECT = "http://localhost:8250/oidc/callback"


def line_of(key):
    return key.public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH).decode()


PUBLIC_KEY = line_of(ed25519.Ed25519PrivateKey.generate().public_key())


def parse(text):
    certificate = serialization.load_ssh_public_identity(text.strip().encode())
    certificate.verify_cert_signature()
    return certificate


def sign(api, role="users", **more):
    return parse(
        api.write(f"sign/{role}", **{"public_key": PUBLIC_KEY, "valid_principals": "ann"} | more)["signed_key"]
    )


def trusted(api):
    return " ".join(api.ok("GET", "public_key").text.split()[:2])


class Provider(Issuer):
    """Whoever signs in is an engineer with the name of the account that runs the tests."""

    def claims(self, **changes):
        return super().claims(groups=["staff", "engineers"], preferred_username=getpass.getuser(), **changes)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with open_site(tmp_path_factory) as site:
        site.set_custodians(tmp_path_factory.mktemp("custodians"))
        yield site


@pytest.fixture(scope="module")
def provider():
    with Provider() as provider:
        yield provider


@pytest.fixture
def ca(site, name):
    """A mount with the role `users`. `key` is the name of its key."""
    ca = site.admin.enable("ssh", name)
    ca.key = ca.write("config/ca", generate_signing_key=True, key_type="ed25519")["key_name"]
    ca.write("roles/users", **USERS)
    return ca


@pytest.fixture
def ssh(require, tmp_path):
    """A command that reaches an sshd. That reads `sshd_config.d`, and the client has its key in `.ssh`."""
    require("/usr/sbin/sshd")
    if os.geteuid() == 0:
        Path("/run/sshd").mkdir(exist_ok=True)
    for directory in (".ssh", "sshd_config.d"):
        (tmp_path / directory).mkdir()
    for key in ("host", ".ssh/id_ed25519"):
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / key)
    server = [f"HostKey {tmp_path}/host", "AuthorizedKeysFile none", f"Include {tmp_path}/sshd_config.d/*"]
    client = [
        f"ProxyCommand /usr/sbin/sshd -i -f {tmp_path}/sshd_config -E {tmp_path}/sshd.log",
        f"UserKnownHostsFile {tmp_path}/known",
        f"IdentityFile {tmp_path}/.ssh/id_ed25519",
        "IdentityAgent none",
        "BatchMode yes",
    ]
    (tmp_path / "sshd_config").write_text("\n".join(server))
    (tmp_path / "ssh_config").write_text("\n".join(client))
    (tmp_path / "known").write_text("server.example.org " + (tmp_path / "host.pub").read_text())
    return f"ssh -F {tmp_path}/ssh_config server.example.org"


def test_a_person_follows_the_guide_to_a_real_sshd(site, provider, ssh, tool, tmp_path):
    *setup, logging_in = guide_blocks("ssh.md")
    env, user = site.shell_env(tool) | {"HOME": str(tmp_path)}, getpass.getuser()
    shell("".join(setup).replace("https://login.example.org", provider.url).replace("/etc/ssh", str(tmp_path)), env)

    assert {key["name"]: key["included"] for key in site.cluster.json("backup", "status")["keys"]}["ssh/ca"]

    script = logging_in.replace("role=people", f"role=people port={free_ports()} skip_browser=true")
    script = "unset VAULT_TOKEN\n" + script.replace("ssh server.example.org", f"{ssh} 'echo I am $USER'")
    with Process(["bash", "-euc", script], tmp_path / "login.log", env) as person:
        url = person.wait_for("the link", lambda: re.search(rf"({provider.url}\S+)\n", person.log()))[1]
        assert requests.get(url, timeout=PATIENCE_SECONDS).ok
        assert person.process.wait(PATIENCE_SECONDS) == 0, person.log()
    assert f"I am {user}\n" in person.log()
    file = tmp_path / ".ssh/id_ed25519-cert.pub"
    certificate = parse(file.read_text())
    assert (certificate.valid_principals, certificate.extensions) == ([user.encode()], {b"permit-pty": b""})
    assert certificate.valid_before - certificate.valid_after in range(3600, 3631)
    assert certificate.valid_before <= time.time() + 3600
    assert f"people:{user}" in (tmp_path / "sshd.log").read_text()

    person = Api(site.agent.vault, (tmp_path / ".vault-token").read_text(), "ssh")
    own_key = {"public_key": (tmp_path / ".ssh/id_ed25519.pub").read_text()}
    person.refuses(400, "valid_principals", "sign/people", valid_principals="nobody", **own_key)
    person.refuses(400, "ttl", "sign/people", ttl="2h", **own_key)
    site.admin.refuses(400, "subject", "/ssh/sign/people", **own_key)
    colleague = site.log_in("colleague", "signer=ssh/roles/people", subject="someone-else")
    file.write_text(colleague.write("/ssh/sign/people", **own_key)["signed_key"])
    assert "Permission denied" in shell(f"{ssh} true", env, check=False).stderr
    assert "not a listed principal" in (tmp_path / "sshd.log").read_text()


def test_a_sign_in_is_bound_to_its_client(site, provider, name):
    method = ["--method=oidc", f"--issuer={provider.url}", "--audience=symbolon", "--claim=groups=engineers"]
    site.cluster.cli("login-role", "add", name, "--broker", BROKER, "--grant=signer=nothing", *method)
    oidc = site.public.at("auth/oidc/oidc")

    def answer():
        url = oidc.write("auth_url", role=name, redirect_uri=REDIRECT, client_nonce="mine")["auth_url"]
        location = requests.get(url, allow_redirects=False, timeout=PATIENCE_SECONDS).headers["location"]
        assert location.startswith(f"{REDIRECT}?")
        return dict(parse_qsl(urlsplit(location).query)) | {"client_nonce": "mine"}

    def finish(query):
        return oidc.call("GET", f"callback?{urlencode(query)}")

    def prolonged(state):
        text = urlsafe_b64decode(state + "==").replace(b'"expires_ms":1', b'"expires_ms":2')
        return urlsafe_b64encode(text).decode().rstrip("=")

    for field, change in (
        ("client_nonce", lambda _: "theirs"),
        ("client_nonce", lambda _: ""),
        ("state", prolonged),
        ("state", lambda state: state[:-4]),
        ("state", lambda _: answer()["state"]),
        ("code", lambda _: "guess"),
    ):
        query = answer()
        reply = finish(query | {field: change(query[field])})
        assert reply.status_code in (400, 403), f"{field}: {reply.text}"
    query = answer()
    assert finish(query).json()["auth"]["client_token"]
    assert finish(query).status_code in (400, 403)
    for foreign in ("https://example.com/", "http://localhost.example.com/", "http://localhost@example.com/", ""):
        oidc.refuses(400, "redirect_uri", "auth_url", role=name, redirect_uri=foreign)
    oidc.refuses(400, "", "auth_url", role="unknown", redirect_uri=REDIRECT)


@pytest.mark.parametrize("kind", ["ed25519", "rsa"])
def test_openssh_trusts_hosts_and_users_of_an_imported_key(site, name, ssh, tmp_path, kind):
    run("ssh-keygen", "-q", "-t", kind, "-b", "2048", "-N", "", "-f", tmp_path / "ca")
    site.cluster.cli("cluster", "settings", "--enable", "key-import")
    site.cluster.cli("key", "import", f"{name}/ca", tmp_path / "ca")
    ca = site.admin.enable("ssh", name)
    ca.write("config/ca", key_ref=f"{name}/ca")
    ca.write("roles/all", **USERS | HOSTS | {"allowed_users": "*", "allow_subdomains": True})
    for key, cert_type, principal in (
        ("host", "host", "server.example.org"),
        (".ssh/id_ed25519", "user", getpass.getuser()),
    ):
        asked = {"public_key": (tmp_path / f"{key}.pub").read_text(), "valid_principals": principal}
        (tmp_path / f"{key}-cert.pub").write_text(ca.write("sign/all", cert_type=cert_type, **asked)["signed_key"])
    (tmp_path / "known").write_text(f"@cert-authority *.example.org {trusted(ca)}")
    settings = f"HostCertificate {tmp_path}/host-cert.pub\nTrustedUserCAKeys {tmp_path}/ca.pub"
    (tmp_path / "sshd_config.d/ca.conf").write_text(settings)
    assert shell(f"{ssh} echo in", {}).stdout == "in\n"


# The comparison with Vault

HOSTS = {"allow_host_certificates": True, "allowed_domains": "example.org"}
FORCED = {"default_critical_options": {"force-command": "date"}}
ROLES = {
    "listed": {},
    "default": {"default_user": "ann"},
    "unlisted-default": {"default_user": "bob"},
    "anybody": {"allowed_users": "*"},
    "nobody": {"allowed_users": ""},
    "glob": {"allowed_users": "a*"},
    "hosts": HOSTS | {"allow_user_certificates": False},
    "bare": HOSTS | {"allow_bare_domains": True},
    "below": HOSTS | {"allow_subdomains": True},
    "any-host": HOSTS | {"allowed_domains": "*"},
}
PRINCIPALS = {
    "user": ("", "ann", "Ann", "bob", "deploy, ann,ann", "ann,root", "*"),
    "host": ("", "example.org", "a.b.example.org", "*.example.org", "badexample.org", "ann"),
}
# Settings of a role beside USERS, and parameters of the call.
CALLS = {
    "defaults": ({}, {}),
    "ttl": ({}, {"ttl": "10m"}),
    "long ttl": ({}, {"ttl": "3h"}),
    "ttl of the mount": ({"ttl": 0, "max_ttl": 0}, {}),
    "backdated": ({"not_before_duration": "10m"}, {}),
    "own key id": ({}, {"key_id": "mine"}),
    "allowed key id": ({"allow_user_key_ids": True}, {"key_id": "mine"}),
    "key id format": ({"key_id_format": "{{role_name}}/{{public_key_hash}}"}, {}),
    "default extensions": ({"default_extensions": {"permit-pty": "", "login@example.org": "ann"}}, {}),
    "unlisted extension": ({}, {"extensions": {"permit-pty": ""}}),
    "listed extension": (
        {"allowed_extensions": "permit-pty,permit-user-rc", "default_extensions": {"permit-user-rc": ""}},
        {"extensions": {"permit-pty": ""}},
    ),
    "any extension": ({"allowed_extensions": "*"}, {"extensions": {"permit-X11-forwarding": ""}}),
    "option": ({}, {"critical_options": {"source-address": "10.0.0.0/8"}}),
    "unlisted option": ({"allowed_critical_options": "source-address"}, {"critical_options": {"force-command": "id"}}),
    "forced command": (FORCED, {}),
    "replaced command": (FORCED, {"critical_options": {"force-command": "id"}}),
    "star as an option": (FORCED | {"allowed_critical_options": "*"}, {"critical_options": {"force-command": "id"}}),
    "star among extensions": ({"allowed_extensions": "permit-pty,*"}, {"extensions": {"permit-user-rc": ""}}),
    "defaults as lists": (
        {"default_extensions": [{"permit-pty": ""}], "default_critical_options": [{"force-command": "date"}]},
        {},
    ),
    "requests as lists": (
        {"allowed_extensions": "*"},
        {"extensions": [{"permit-pty": ""}, {"permit-user-rc": ""}], "critical_options": [{"verify-required": ""}]},
    ),
    "P-256": ({}, {"public_key": line_of(ec.generate_private_key(ec.SECP256R1()).public_key()) + " ann@laptop\n"}),
    "key without its type": ({}, {"public_key": PUBLIC_KEY.split()[1]}),
    "bad key": ({}, {"public_key": "ssh-ed25519 AAAA"}),
    "no key": ({}, {"public_key": ""}),
    "bad type": ({}, {"cert_type": "robot"}),
}
DIFFERENCES = {
    # As the guide says.
    r".*: (user|host) \*.*": 400,
    "replaced command": 400,
    "key without its type": 400,
    "issue": 404,
    # The reply warns that the key stays.
    "delete the CA": 200,
    # Vault answers 500.
    "sign without it": 400,
}


def script(api):
    seen, ca = {}, api.enable("ssh", "kcompared")
    public = Api(api.url, mount=ca.mount)
    seen["no CA"] = ca.call("GET", "config/ca").status_code, public.call("GET", "public_key").status_code
    key = ca.write("config/ca", key_type="ssh-ed25519")["public_key"]
    assert key == ca.ok("GET", "config/ca").json()["data"]["public_key"] == public.ok("GET", "public_key").text
    for role, settings in ROLES.items():
        ca.write(f"roles/{role}", **USERS | settings)
        for kind, names in ((kind, names) for kind, all in PRINCIPALS.items() for names in all):
            reply = ca.call("POST", f"sign/{role}", public_key=PUBLIC_KEY, cert_type=kind, valid_principals=names)
            found = reply.ok and parse(reply.json()["data"]["signed_key"])
            seen[f"{role}: {kind} {names}"] = (found.type.name, found.valid_principals) if found else reply.status_code
    for number, (step, (settings, parameters)) in enumerate(CALLS.items()):
        ca.write(f"roles/r{number}", **USERS | settings)
        reply = ca.call("POST", f"sign/r{number}", **{"public_key": PUBLIC_KEY, "valid_principals": "ann"} | parameters)
        seen[step] = reply.status_code
        if reply.ok:
            data = reply.json()["data"]
            found = parse(data["signed_key"])
            assert (int(data["serial_number"], 16), line_of(found.signature_key())) == (found.serial, key.strip())
            key_id, minutes = re.sub(rb"^vault-.*-", b"", found.key_id), (found.valid_before - found.valid_after) // 60
            seen[step] = (
                sorted(data),
                line_of(found.public_key()),
                key_id,
                minutes,
                found.critical_options,
                found.extensions,
            )
    role = ca.ok("GET", "roles/below").json()["data"]
    seen |= {f"role: {field}": role[field] for field in [*USERS, *HOSTS, *FORCED, "not_before_duration"]}
    listed = ca.ok("LIST", "roles").json()["data"]
    seen |= {"roles": sorted(listed["keys"]), "their types": listed.get("key_info", {}).get("below")}
    for step, (method, path, body) in {
        "second CA": ("POST", "config/ca", {"key_type": "ssh-ed25519"}),
        "write a role": ("POST", "roles/new", USERS),
        "role without a type": ("POST", "roles/bad", {"allow_user_certificates": True}),
        "role for nothing": ("POST", "roles/bad", {"key_type": "ca"}),
        "ttl above max_ttl": ("POST", "roles/bad", USERS | {"ttl": "3h"}),
        "delete a role": ("DELETE", "roles/new", {}),
        "read it": ("GET", "roles/new", {}),
        "use it": ("POST", "sign/new", {"public_key": PUBLIC_KEY}),
        "issue": ("POST", "issue/default", {"key_type": "ed25519"}),
        "delete the CA": ("DELETE", "config/ca", {}),
        "sign without it": ("POST", "sign/default", {"public_key": PUBLIC_KEY}),
    }.items():
        seen[step] = ca.call(method, path, **body).status_code
    return seen


def test_one_script_gets_the_same_from_vault(site, tool, tmp_path):
    with DevVault(tool("vault"), tmp_path) as vault:
        of_vault = script(Api(vault.url, vault.token))
    assert_same(of_vault, script(site.admin), DIFFERENCES)


def test_hvac(site, name):
    client, at = hvac.Client(site.agent.vault, site.admin.token), {"mount_point": name}
    client.sys.enable_secrets_engine("ssh", name)
    ssh = client.secrets.ssh
    key = ssh.submit_ca_information(key_type="ssh-ed25519", **at)["data"]["public_key"]
    assert ssh.read_public_key(**at)["data"]["public_key"] == key
    ssh.create_role("users", **USERS, **at)
    assert ssh.list_roles(**at)["data"]["keys"] == ["users"]
    assert ssh.read_role("users", **at)["data"]["allowed_users"] == "ann,deploy"
    signed = parse(ssh.sign_ssh_key("users", PUBLIC_KEY, valid_principals="deploy", **at)["data"]["signed_key"])
    assert (signed.valid_principals, line_of(signed.signature_key())) == ([b"deploy"], key.strip())
    ssh.delete_role("users", **at)
    ssh.delete_ca_information(**at)


def test_vault_agent_renders_a_certificate(site, ca, name, tool, tmp_path):
    (tmp_path / "token").write_text(site.log_in(name, f"signer={name}/roles/users").token)
    call = f'"{name}/sign/users" "public_key={PUBLIC_KEY}" "valid_principals=deploy"'
    (tmp_path / "template").write_text("{{ with secret " + call + " }}{{ .Data.signed_key }}{{ end }}")
    (tmp_path / "agent.hcl").write_text(f"""
        auto_auth {{ method "token_file" {{ config = {{ token_file_path = "{tmp_path}/token" }} }} }}
        template {{ source = "{tmp_path}/template", destination = "{tmp_path}/rendered" }}
    """)
    env = {"VAULT_ADDR": site.agent.vault, "DBUS_SESSION_BUS_ADDRESS": "disabled:"}
    with Process([tool("vault"), "agent", f"-config={tmp_path}/agent.hcl"], tmp_path / "log", env) as running:
        running.wait_for("the certificate", (tmp_path / "rendered").exists)
    assert parse((tmp_path / "rendered").read_text()).valid_principals == [b"deploy"]


def test_a_role_gives_nothing_else_and_can_be_withdrawn(site, ca, name):
    ca.write("roles/other", **USERS)
    app = site.log_in(name, f"signer={name}/roles/users").at(name)
    assert f"{name}:web1".encode() in sign(app).key_id
    app.refuses(403, "denied", "sign/other", public_key=PUBLIC_KEY, valid_principals="ann")
    app.refuses(403, "denied", "roles/users", **USERS | {"allowed_users": "*"})
    app.refuses(403, "denied", "config/ca", "DELETE")
    paths = ("sign/users", "sign/other", "roles/users", "config/ca", "public_key", "issue/users")
    assert app.capabilities(*paths) == ["update", "deny", "read", "read", "read", "deny"]
    assert ca.capabilities(*paths[1:4]) == ["update", "delete patch read update", "delete read update"]
    site.add_login(name, "signer=nothing", flags=["--replace"])
    app.refuses(403, "denied", "sign/users", public_key=PUBLIC_KEY, valid_principals="ann")


def test_the_usage_record_names_the_caller(site, ca, name):
    sign(site.log_in(name, f"signer={name}/roles/users").at(name))
    site.assert_recorded(ca.key, f"{name}/roles/users", f"{name}:web1")


def test_an_administrator_of_a_mount_cannot_borrow_a_key(site, ca, name):
    other = site.log_in(name, f"key-admin={name}-2/*", f"signer={name}-2/*", f"auditor={ca.key}").enable(
        "ssh", f"{name}-2"
    )
    other.refuses(403, "denied", "config/ca", key_ref=ca.key)
    assert other.call("GET", "public_key").status_code == 404


def test_the_payload_rule_bounds_a_wider_role(site, name):
    rule = ["--payload=ssh-certificate", "--certificate=user", "--principal=ann", "--max-validity=30m"]
    site.cluster.cli("key", "create", f"{name}/ca", *rule)
    ca = site.admin.enable("ssh", name)
    ca.write("config/ca", key_ref=f"{name}/ca")
    ca.write("roles/users", **USERS | HOSTS | {"allowed_users": "*", "allowed_domains": "*", "allowed_extensions": "*"})
    assert round((sign(ca).valid_before - time.time()) / 60) == 30
    for more in (
        {"valid_principals": "root"},
        {"ttl": "1h"},
        {"cert_type": "host"},
        {"extensions": {"permit-pty": ""}},
    ):
        ca.refuses(403, "signs only", "sign/users", **{"public_key": PUBLIC_KEY, "valid_principals": "ann"} | more)


def test_a_key_that_no_backup_holds_draws_a_warning(site, name):
    site.cluster.cli("key", "create", f"{name}/ca")
    ca = site.admin.enable("ssh", name)
    ca.refuses(400, "does not match", "config/ca", key_ref=f"{name}/ca", key_type="ec")
    assert f"run `symbolon backup include {name}/ca`" in ca.warnings("config/ca", key_ref=f"{name}/ca")
    ca.ok("DELETE", "config/ca")
    assert not ca.warnings("config/ca", generate_signing_key=True, key_type="ed25519")


@pytest.mark.parametrize(
    ("engine", "path", "fields"),
    [("ssh", "config/ca", {"generate_signing_key": True}), ("pki", "root/generate/internal", {"common_name": "Root"})],
)
def test_a_generated_ca_key_waits_a_week_before_deletion(site, name, engine, path, fields):
    site.admin.enable(engine, name).write(path, key_type="ed25519", **fields)
    key = re.search(rf"{name}/ca-\w+", site.cluster.cli("key", "list"))[0]
    shown = json.loads(site.cluster.cli("key", "show", key, "-o", "json"))
    assert shown["deletion"]["min_wait_seconds"] == 7 * 86_400


def test_the_key_is_rotated_suspended_and_deleted(site, ca):
    before, asked = line_of(sign(ca).signature_key()), {"public_key": PUBLIC_KEY, "valid_principals": "ann"}
    site.cluster.cli("key", "rotate", ca.key)
    assert before != line_of(sign(ca).signature_key()) == trusted(ca)
    site.cluster.cli("key", "suspend", ca.key)
    ca.refuses(400, "suspended", "sign/users", **asked)
    site.cluster.cli("key", "resume", ca.key)
    assert sign(ca).valid_principals == [b"ann"]
    site.cluster.cli("key", "delete", ca.key, "--confirm", ca.key)
    ca.refuses(400, "suspended|delet", "sign/users", **asked)


def test_callers_without_a_token_do_not_multiply_requests(site, ca):
    site.cluster.cli("key", "suspend", ca.key)
    public, started, before = site.public.at(ca.mount), time.monotonic(), site.requests_served()
    assert len({trusted(public) for _ in range(200)}) == 1
    assert 0 < site.requests_served() - before < 20 * (time.monotonic() - started + 2)


def test_bad_input_is_named(ca):
    certificate = ca.write("sign/users", public_key=PUBLIC_KEY, valid_principals="ann")["signed_key"]
    asked = {"public_key": PUBLIC_KEY, "valid_principals": "ann"}
    for path, body, words in (
        ("sign/users", asked | {"public_key": certificate}, "public_key"),
        ("sign/users", asked | {"extensions": "permit-pty"}, "extensions"),
        ("sign/users", asked | {"critical_options": {"source-address": "here"}}, "source-address"),
        ("sign/users", asked | {"ttl": "soon"}, "ttl"),
        ("roles/bad", USERS | {"key_type": "otp"}, "one-time"),
        ("roles/bad", USERS | {"allowed_users": "{{identity.entity.id}}", "allowed_users_template": True}, "template"),
        ("roles/bad", USERS | {"allowed_user_key_lengths": {"rsa": 4096}}, "allowed_user_key_lengths"),
        ("roles/bad", USERS | {"algorithm_signer": "ssh-rsa"}, "algorithm_signer"),
        ("config/ca", {"private_key": "secret", "public_key": PUBLIC_KEY}, "key_ref"),
    ):
        ca.refuses(400, words, path, **body)


def test_a_write_warns_of_what_will_not_work(site, ca, name):
    users = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "ann"}
    hosts = {"key_type": "ca", "allow_host_certificates": True, "allowed_domains": "example.org"}
    assert ca.ok("POST", "roles/r", **users).status_code == 204
    for role, words in (
        (users | {"allowed_users": ""}, "no user"),
        (users | {"default_user": "bob"}, "default_user"),
        (users | {"default_extensions": {"permit-pty": "yes"}}, "with a value"),
        (users | {"default_extensions": {"force-command": "date"}}, "only as a critical option"),
        (users | {"default_critical_options": {"force-command": ""}}, "without a value"),
        (users | {"default_critical_options": {"permit-pty": ""}}, "unknown critical option"),
        (hosts, "no host"),
        (hosts | {"default_critical_options": {"force-command": "date"}}, "refuses a host certificate"),
    ):
        assert words in ca.warnings("roles/r", **role), role
    ca.refuses(400, "NUL", "roles/r", **users, default_critical_options={"force-command": "a\0b"})
    ca.refuses(400, "control characters", "roles/r", **users, key_id_format="a\nb")
    ca.write("roles/r", **users, default_user="ann", allowed_extensions="*")
    key = {"public_key": PUBLIC_KEY}
    assert "with a value" in ca.warnings("sign/r", **key, extensions={"permit-pty": "yes"})
    for extensions in ({"a\0b": ""}, {"a@example.org": "\0"}, {"": ""}):
        ca.refuses(400, "NUL", "sign/r", **key, extensions=extensions)

    rule = ["--payload=ssh-certificate", "--certificate=user", "--principal=*", "--max-validity=1h"]
    site.cluster.cli("key", "create", f"{name}-bound/ca", *rule)
    bound = site.admin.enable("ssh", f"{name}-bound")
    bound.write("config/ca", key_ref=f"{name}-bound/ca")
    assert "refuses host certificates" in bound.warnings("roles/r", **hosts)
    assert "refuses the default" in bound.warnings("roles/r", **users, default_extensions={"permit-pty": ""})
