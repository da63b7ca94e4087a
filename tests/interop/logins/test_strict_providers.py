"""Signing in at providers that are particular about client secrets, scopes and claims."""

import secrets
from urllib.parse import parse_qsl, urlsplit

import pytest
import requests

from harness import PATIENCE_SECONDS, Process, free_ports
from issuer import PERSON
from login_support import Person, for_people, prompt
from strict_provider import BASIC, POST, SECRET, Provider, Proxy

WITH_SECRET = 'client_secret_file = "secret"\n'


@pytest.fixture(autouse=True)
def secret_file(tmp_path):
    file = tmp_path / "secret"
    file.touch(0o600)
    file.write_text(f"{SECRET}\n")
    return file


def entry(provider, settings=""):
    return f'[[login.issuer]]\nurl = "{provider.url}"\n{settings}\n'


def redirect(url, **more):
    return requests.get(url, allow_redirects=False, timeout=60, **more).headers["location"]


def sign_in(broker, role, mount="oidc", **more):
    """The calls of `vault login -method=oidc`. Returns the response to the last one, or to one that fails."""
    url, nonce = f"{broker.vault}/v1/auth/{mount}/oidc", {"client_nonce": secrets.token_hex()}
    body = {"role": role, "redirect_uri": "http://localhost:8250/oidc/callback"} | nonce
    begun = requests.post(f"{url}/auth_url", json=body, timeout=60)
    if not begun.ok:
        return begun
    answer = dict(parse_qsl(urlsplit(redirect(begun.json()["data"]["auth_url"], **more)).query))
    return requests.get(f"{url}/callback", params=answer | nonce, timeout=60)


def subject(response):
    assert response.ok, response.text
    return response.json()["auth"]["metadata"]["subject"]


def log_in_by_browser(person, role, *flags, **more):
    with person.start_login(role, "--no-browser", "--port", "0", *flags) as login:
        callback = redirect(prompt(login, r"sign in at (\S+)\n"), **more)
        requests.get(callback.replace("localhost", "127.0.0.1"), timeout=60)
        login.process.wait(PATIENCE_SECONDS)
        return login.log()


@pytest.mark.parametrize(
    ("takes", "offers", "setting"),
    [
        (BASIC, None, ""),
        (BASIC, [POST, BASIC], ""),
        (POST, [POST, "private_key_jwt"], ""),
        (POST, [POST, BASIC], f'client_auth = "{POST}"'),
        (BASIC, [POST], f'client_auth = "{BASIC}"'),
    ],
)
def test_the_agent_sends_its_secret_in_one_way(add_role, broker_with, takes, offers, setting):
    with Provider(takes, offers) as provider:
        role = add_role(method=for_people(provider.url))
        assert subject(sign_in(broker_with(entry(provider, WITH_SECRET + setting)), role)) == PERSON


@pytest.mark.parametrize(("takes", "reads_form"), [(BASIC, False), (BASIC, True), (POST, False)])
def test_the_command_sends_its_secret_in_one_way(broker, add_role, secret_file, tmp_path, takes, reads_form):
    person, flags = Person(tmp_path, broker), ["--client-secret-file", secret_file]
    with Provider(takes, [takes]) as provider:
        provider.reads_device_client_from_form = reads_form
        role = add_role(method=for_people(provider.url))
        assert f"{role}:{PERSON}" in log_in_by_browser(person, role, *flags)
        with person.start_login(role, "--device", *flags) as login:
            provider.devices[prompt(login, r"enter the code (\S+) at")] = None
            assert login.process.wait(PATIENCE_SECONDS) == 0, login.log()


def test_a_refusal_has_the_providers_words_but_not_the_secret(add_role, broker_with, secret_file, tmp_path):
    words = f"invalid_client: No client has the secret (hidden) by {BASIC}. It was sent as (hidden)."
    with Provider(POST) as provider:
        role, broker = add_role(method=for_people(provider.url)), broker_with(entry(provider, WITH_SECRET))
        refused = sign_in(broker, role)
        assert refused.status_code == 403 and words in refused.text and words in broker.log()
        assert words in log_in_by_browser(Person(tmp_path, broker), role, "--client-secret-file", secret_file)

        provider.canned["/token_endpoint"] = 400, {"error": "x", "error_description": "a\nforged line" + "!" * 5000}
        assert len(sign_in(broker, role).text) < 1000
    assert "forged line" in broker.log() and "\nforged line" not in broker.log()


def test_the_plain_vault_command_gets_the_default_role_and_its_scope(add_role, broker_with, tool, tmp_path):
    with Provider() as provider:
        role = add_role("--claim", "groups=ops", method=for_people(provider.url))
        broker = broker_with(entry(provider))
        assert "missing role" in sign_in(broker, "").text
        assert "claim `groups`" in sign_in(broker, role).text

        broker = broker_with(entry(provider, f'scope = "openid groups"\ndefault_role = "{role}"'))
        command = [tool("vault"), "login", "-no-store", "-method=oidc", "skip_browser=true", f"port={free_ports()}"]
        env = {"VAULT_ADDR": broker.vault, "DBUS_SESSION_BUS_ADDRESS": "disabled:"}
        with Process(command, tmp_path / "vault.log", env) as login:
            requests.get(prompt(login, r"(http://\S+authorization_endpoint\S+)\n"), timeout=60).raise_for_status()
            assert login.process.wait(PATIENCE_SECONDS) == 0 and PERSON in login.log(), login.log()


def test_an_entry_for_some_roles_comes_before_that_for_all(add_role, broker_with, name):
    with Provider() as provider:
        role = add_role("--claim", "groups=ops", method=for_people(provider.url))
        for roles, is_admitted in (f"{name[:5]}*", True), ("other", False):
            entries = entry(provider) + entry(provider, f'roles = ["{roles}"]\nscope = "openid groups"')
            assert sign_in(broker_with(entries), role).ok == is_admitted


def test_user_info_adds_claims_of_the_same_person_and_replaces_none(broker, add_role):
    person = {"sub": PERSON, "groups": ["ops"], "email": PERSON, "email_verified": True}
    with Provider() as provider:
        claims = ["--claim", "groups=ops", "--claim", "email_verified=true", "--subject-claim", "email"]
        role = add_role(*claims, method=for_people(provider.url))
        provider.user_info = person
        assert subject(sign_in(broker, role)) == PERSON
        for provider.id_claims, provider.user_info, reason in (
            ({}, person | {"sub": "bob@example.com"}, "does not have a value"),
            ({"groups": ["guests"]}, person, "claim `groups`"),
            ({"email": "root@example.com"}, person, "claim `email_verified`"),
            ({"email_verified": True}, person | {"email_verified": False}, "claim `email_verified`"),
        ):
            assert reason in sign_in(broker, role).text

        provider.id_claims, provider.canned["/userinfo"] = person, (500, {})
        assert subject(sign_in(broker, role)) == PERSON
    assert f"cannot get a user's further claims: {provider.url}/userinfo: status 500" in broker.log()


def test_the_console_takes_the_issuers_settings_and_user_info(add_role, broker_with):
    address = f"127.0.0.1:{free_ports()}"
    with Provider(POST) as provider, requests.Session() as visitor:
        provider.user_info = {"sub": PERSON, "team": "keys"}
        claims = ["--claim", "groups=ops", "--claim", "team=keys"]
        role = add_role(*claims, method=for_people(provider.url), grants=["auditor=*"])
        console = f'[login.console]\nrole = "{role}"\nurl = "http://{address}"\n{WITH_SECRET}'
        settings = entry(provider, f'scope = "openid groups"\nclient_auth = "{POST}"')
        page = visitor.get(broker_with(console + settings, "--console", address).address("console"), timeout=60)
    assert page.ok and PERSON in page.text, page.text


def test_every_call_of_a_sign_in_goes_through_the_proxy(add_role, broker_with, tmp_path):
    with Provider().with_tls(tmp_path) as provider, Proxy(provider.server_port) as proxy:
        provider.user_info = {"sub": PERSON}
        role = add_role(method=for_people(provider.url))
        broker = broker_with(entry(provider, f'proxy = "{proxy.url}"\nca_file = "tls.crt"'))
        assert subject(sign_in(broker, role, verify=provider.ca)) == PERSON
        flags = ["--issuer-proxy", proxy.url, "--issuer-ca-file", provider.ca]
        assert f"{role}:{PERSON}" in log_in_by_browser(Person(tmp_path, broker), role, *flags, verify=provider.ca)
    browsed = provider.paths.count("/authorization_endpoint")
    assert "/userinfo" in provider.paths and proxy.tunnels == len(provider.paths) - browsed
