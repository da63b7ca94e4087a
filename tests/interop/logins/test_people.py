"""`symbolon login`, and signing in to the console."""

import re
from contextlib import ExitStack
from urllib.parse import parse_qsl, urlsplit

import pytest
import requests

from browser import Browser
from harness import BIN, PATIENCE_SECONDS, Process, free_ports, run
from issuer import PERSON
from login_support import KEY, Person, for_people, prompt


@pytest.fixture
def person(broker, tmp_path):
    return Person(tmp_path, broker)


@pytest.fixture(scope="module")
def provider(tool, tmp_path_factory):
    """An independent OpenID provider, which takes any client secret."""
    port, log = free_ports(), tmp_path_factory.mktemp("provider") / "log"
    with Process([tool("oidc-provider-mock"), "--port", str(port), "--require-nonce", "true"], log) as server:
        server.wait_for("the provider", lambda: "Uvicorn running" in server.log())
        yield f"http://127.0.0.1:{port}"


@pytest.fixture(scope="module")
def browser(require, tmp_path_factory):
    require("chromium")
    with Browser(tmp_path_factory.mktemp("chromium")) as browser:
        yield browser


def test_a_job_logs_in_with_its_token_and_out_again(person, cluster, issuer, role):
    refused = person.run("login", "--role", role, "--token-file", "-", input=issuer.token(aud="x"), check=False)
    assert refused.returncode != 0 and "another audience" in refused.stderr
    assert not list(person.home.rglob("identity"))

    for subject in ("job-1", "job-2"):
        person.run("login", "--role", role, "--token-file", "-", input=issuer.token(sub=subject))
        assert person.name() == f"{role}:{subject}"
    assert [file.stat().st_mode & 0o077 for file in person.home.rglob("identity")] == [0]
    plain, sealed = person.home / "plain", person.home / "sealed"
    plain.write_text("card 4242")
    person.run("encrypt", KEY, plain, "--out", sealed)
    assert person.run("decrypt", sealed).stdout == "card 4242"
    person.run("session", "renew")
    person.run("session", "end")
    ended = person.run("decrypt", sealed, check=False)
    assert ended.returncode != 0 and "symbolon login" in ended.stderr


def test_a_session_changes_no_access_and_approves_nothing(person, cluster, issuer, add_role, name):
    key, policy = f"{name}/release", person.home / "policy.cedar"
    cluster.cli("key", "create", key)
    role = add_role(grants=[f"key-admin={name}/*"])
    policy.write_text(f'permit (principal in Group::"symbolon/login/{role}", action, resource);')
    cluster.cli("policy", "put", name, policy)
    person.run("login", "--role", role, "--token-file", "-", input=issuer.token())
    person.run("key", "suspend", key)
    for command in (
        ["login-role", "remove", role],
        ["policy", "remove", name],
        ["tenant", "add", name],
        ["client", "remove", "login-broker"],
    ):
        assert "permission_denied" in person.run(*command, "-o", "json", check=False).stderr, command
    cluster.cli("policy", "remove", name)


def test_the_browser_flow_proves_its_verifier_and_ignores_strangers(person, issuer, add_role):
    role = add_role(method=for_people(issuer.url))
    with person.start_login(role, "--no-browser", "--port", "0") as login:
        redirect = requests.get(prompt(login, r"sign in at (\S+)\n"), allow_redirects=False, timeout=60)
        callback = redirect.headers["location"].replace("localhost", "127.0.0.1")
        assert requests.get(re.sub("state=.*", "state=other", callback), timeout=60).status_code == 404
        requests.get(callback, timeout=60).raise_for_status()
        assert login.process.wait(PATIENCE_SECONDS) == 0, login.log()
    assert person.name() == f"{role}:{PERSON}"


def test_an_id_token_of_one_login_opens_no_other_session(broker, issuer, role):
    body = {"role": role, "jwt": issuer.token(nonce="symbolon.of-another-key")}
    assert "another login" in requests.post(f"{broker.vault}/v1/auth/jwt/login", json=body, timeout=60).text


@pytest.mark.parametrize("answer", [None, "access_denied"])
def test_the_device_flow_waits_for_the_persons_answer(person, issuer, add_role, answer):
    role = add_role(method=for_people(issuer.url))
    with person.start_login(role, "--device") as login:
        issuer.devices[prompt(login, r"enter the code (\S+) at")] = answer
        assert (login.process.wait(PATIENCE_SECONDS) == 0) == (answer is None), login.log()
        assert (answer or f"{role}:{PERSON}") in login.log()


def test_the_console_stops_asking_an_issuer_that_refuses_its_codes(
    cluster, broker_identity, issuer, add_role, start_agent, tmp_path
):
    role, address = add_role(method=for_people(issuer.url)), f"127.0.0.1:{free_ports()}"
    (tmp_path / "agent.toml").write_text(f'[login.console]\nrole = "{role}"\nurl = "http://{address}"\n')
    start_agent(cluster, broker_identity, ["--config", tmp_path / "agent.toml", "--console", address]).address(
        "console"
    )
    with requests.Session() as visitor:
        sent_to = visitor.get(f"http://{address}", allow_redirects=False, timeout=60).headers["location"]
        answer = {"code": "guess", "state": dict(parse_qsl(urlsplit(sent_to).query))["state"]}
        before = issuer.exchanges
        statuses = [
            visitor.get(f"http://{address}/oidc/callback", params=answer, timeout=60).status_code for _ in range(100)
        ]
    assert 429 not in statuses[:20] and statuses.count(429) > 40
    assert issuer.exchanges - before == len(statuses) - statuses.count(429)


def test_a_subject_that_was_copied_with_its_role_gets_a_warning(cluster, role, name):
    cluster.identity(name, ("auditor", "*"))
    for subject, is_copied in ((f"{role}:job-1", True), (f"login/{role}/job-1", True), ("repo:acme/shop", False)):
        told = run(BIN / "symbolon", "client", "subjects", name, subject, env=cluster.env()).stderr
        assert ("matches nobody" in told) == is_copied


def test_a_person_signs_in_with_chromium(person, provider, browser, add_role):
    role, secret = add_role(method=for_people(provider)), person.home / "client-secret"
    secret.write_text("anything\n")
    with person.start_login(role, "--no-browser", "--port", "0", "--client-secret-file", secret) as login:
        browser.visit(prompt(login, r"sign in at (\S+)\n"))
        browser.search(sub=PERSON)
        assert "close this page" in browser.text()
        assert login.process.wait(PATIENCE_SECONDS) == 0, login.log()
    assert person.name() == f"{role}:{PERSON}"


def test_the_console_takes_the_same_sign_in(
    cluster, broker_identity, provider, browser, add_role, start_agent, tmp_path
):
    role, address = add_role(method=for_people(provider), grants=["auditor=*"]), f"127.0.0.1:{free_ports()}"
    url, config = f"http://{address}", tmp_path / "agent.toml"
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text("anything\n")
    config.write_text(f'[login.console]\nrole = "{role}"\nurl = "{url}"\nclient_secret_file = "secret"\n')
    with ExitStack() as stack:
        agent = start_agent(cluster, broker_identity, ["--config", config, "--console", address])
        agent.address("console")
        stack.callback(browser.call, "Network.clearBrowserCookies")
        browser.visit(url)
        browser.search(sub="mallory@example.org")
        assert "claim `sub`" in browser.text()
        browser.visit(url)
        browser.search(sub=PERSON)
        assert PERSON in browser.text()
        (cookie,) = [one for one in browser.call("Network.getCookies")["cookies"] if one["name"] == "symbolon-session"]
        assert cookie["httpOnly"]

        def status(url, **more):
            return requests.get(url, allow_redirects=False, timeout=60, **more).status_code

        cookies = {cookie["name"]: cookie["value"]}
        assert status(f"{url}/keys", cookies=cookies) == 200
        assert status(f"{url}/oidc/callback?code=x&state=y") == 400
        assert status(f"{agent.vault}/v1/sys/mounts", headers={"X-Vault-Token": cookie["value"]}) == 403
        browser.click("Sign out")
        assert cluster.json("session", "list", "--role", role)["sessions"] == []
