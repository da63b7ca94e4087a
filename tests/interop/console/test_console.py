"""`symbolon-agent --console`, in Chromium."""

import base64
import csv
import json
import re
import secrets
import shlex
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlencode

import hvac
import pytest
import requests

from browser import Browser
from harness import BIN, PATIENCE_SECONDS, Agent, Cluster, Process, run, wait_for
from owners import Owner

CONSOLE = ["--console", "127.0.0.1:0"]
PAGES = ["/", "/keys", "/key?name=release", "/backups", "/events", "/audit", "/audit?node=node1"]
ACCESS_PAGES = ["/clients", "/client?name=admin", "/policies", "/sessions", "/owners"]
PAGES += ["/uses"]
PAGES += [*ACCESS_PAGES, "/approvals", "/settings", "/secrets", "/compliance"]
DENIED = "You lack the right to see this"
MARKUP = "\"'><img src=x onerror=alert(1)></td><b>&amp;"
OVERRIDE = "\u202e"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Not the shared one, whose keys would fill the pages. The last test kills its nodes."""
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        cluster.cli("key", "create", "release")
        yield cluster


@pytest.fixture(scope="module")
def console(cluster, tmp_path_factory):
    auditor = cluster.identity("console", ("auditor", "*"))
    with Agent(cluster, tmp_path_factory.mktemp("agent"), auditor, CONSOLE) as agent:
        agent.url = agent.address("console")
        yield agent


@pytest.fixture(scope="module")
def chromium(require, tmp_path_factory):
    require("chromium")
    with Browser(tmp_path_factory.mktemp("chromium")) as browser:
        yield browser


@pytest.fixture
def browser(chromium, console):
    """Shows the overview to an auditor."""
    chromium.log_in(console.url, console.token)
    chromium.events.clear()
    yield chromium
    assert not chromium.reported("Runtime.exceptionThrown") and not chromium.reported("Page.javascriptDialogOpening")


def ask(console, path="/", method="GET", authorization=None):
    headers = {"Authorization": authorization}
    return requests.request(method, console.url + path, headers=headers, timeout=PATIENCE_SECONDS)


def basic(user, password):
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


def sign(cluster, key, identity=None):
    """Whether the signature was made."""
    command = [BIN / "symbolon", "sign", key, "-", "--format", "raw", "--out", "/dev/null"]
    return run(*command, input="message", env=cluster.env(identity), check=False).returncode == 0


def margin(browser, key):
    return next(row["Margin"] for row in browser.rows() if row["Key"] == key)


def fits(browser):
    """Whether nothing has to be scrolled sideways."""
    boxes = "[...document.querySelectorAll('html, section')]"
    return browser.evaluate(f"{boxes}.every(box => box.scrollWidth <= box.clientWidth)")


def put_policy(cluster, name, text):
    file = cluster.directory / f"{name}.cedar"
    file.write_text(text)
    return run(BIN / "symbolon", "policy", "put", name, file, env=cluster.env(), check=False)


def pages(browser, column, **fields):
    """The column on each page of a search."""
    browser.search(**fields)
    found = [browser.column(column)]
    while "Next page" in browser.texts("a"):
        browser.click("Next page")
        found.append(browser.column(column))
    return found


def test_every_page_needs_a_token(console):
    token = console.token
    wrong = [None, "Bearer wrong", "Bearer", f"Bearer {token[:-1]}", "Basic !", token, basic("viewer", "wrong")]
    wrong += [basic("viewer", ""), basic(token, "")]
    for path in PAGES:
        for authorization in wrong:
            answer = ask(console, path, authorization=authorization)
            assert answer.status_code == 401 and "release" not in answer.text, (path, authorization)
            assert answer.headers["WWW-Authenticate"].startswith("Basic ")
        for authorization in (f"Bearer {token}", basic("", token), basic("viewer", token)):
            assert ask(console, path, authorization=authorization).status_code == 200
    assert ask(console, "/nothing", authorization=f"Bearer {token}").status_code == 404
    assert token not in console.log()


@pytest.mark.parametrize("method", ["POST", "PUT", "PATCH", "DELETE"])
def test_nothing_can_be_changed(console, method):
    answer = ask(console, "/key?name=release", method, f"Bearer {console.token}")
    assert (answer.status_code, answer.headers["Allow"]) == (405, "GET, HEAD")


def test_pages_have_a_strict_policy_and_name_no_other_origin(console):
    for path in [*PAGES, "/console.css", "/console.js", "/icon.svg", "/nothing"]:
        answer = ask(console, path, authorization=f"Bearer {console.token}")
        policy = dict(rule.split(maxsplit=1) for rule in answer.headers["Content-Security-Policy"].split(";"))
        assert set(policy.values()) == {"'none'", "'self'"}
        assert policy["default-src"] == policy["frame-ancestors"] == policy["base-uri"] == "'none'"
        assert (answer.headers["X-Content-Type-Options"], answer.headers["Cache-Control"]) == ("nosniff", "no-store")
        assert not re.search(r"""[:"'(]//""", answer.text.replace('xmlns="http://www.w3.org/2000/svg"', "")), path


def test_pages_load_without_complaints_and_only_from_the_agent(browser, console):
    for path in PAGES:
        browser.open(path)
        assert "Not available" not in browser.text() and DENIED not in browser.text(), path
        assert browser.evaluate("document.styleSheets[0].cssRules.length")
        with browser.screen(360, 740):
            assert fits(browser), path
    assert not browser.reported("Log.entryAdded")
    urls = [sent["request"]["url"] for sent in browser.reported("Network.requestWillBeSent")]
    # Chromium draws the icon of a date field from a data URL.
    urls = [url for url in urls if not url.startswith("data:image/")]
    assert {re.sub(r"//[^/]*@", "//", url).startswith(f"{console.url}/") for url in urls} == {True}


def test_markup_and_bidirectional_characters_stay_text(browser, cluster, name):
    def assert_harmless():
        assert MARKUP in browser.text() and OVERRIDE not in browser.text()
        assert not browser.texts("img, b")

    cluster.cli("key", "create", name, "--tag", f"note={MARKUP}{OVERRIDE}")
    cluster.cli("key", "revoke", name, "--reason", MARKUP + OVERRIDE)
    for path in (f"/keys?from={name}", f"/audit?key={name}", f"/events?key={name}", f"/key?name={name}"):
        browser.open(path)
        assert_harmless()
    assert MARKUP in browser.column("Tags", "Rules")[0] and MARKUP in browser.column("State", "Versions")[0]

    forms = ["/keys?", "/events?", "/audit?", "/clients?", "/client?name=admin&", "/sessions?"]
    for path in [*forms, "/secrets?", "/compliance?"]:
        browser.open(path)
        for field in browser.evaluate("[...document.querySelectorAll('label > *')].map(input => input.name)"):
            browser.open(path + urlencode({field: OVERRIDE + MARKUP}))
            assert browser.evaluate(f"document.getElementsByName('{field}')[0].value") == OVERRIDE + MARKUP
            assert not browser.texts("img, b") and OVERRIDE not in browser.text(), (path, field)


def test_a_link_leads_to_a_keys_versions_and_usage(browser, cluster):
    key = "shop/v1.2/orders.eu"
    cluster.cli("key", "create", key)
    assert sign(cluster, key) and sign(cluster, key)
    cluster.cli("key", "rotate", key)
    assert sign(cluster, key)
    assert not sign(cluster, key, cluster.identity("onlooker", ("auditor", key)))

    browser.click("Keys")
    browser.click(key)
    assert browser.texts("h1") == [f"Key {key}"]
    newer, older = browser.rows("Versions")
    assert (newer["Version"], newer["State"], newer["Margin"], older["Version"]) == ("2", "active", "+1", "1")
    assert sorted(newer["Holders"].split(", ")) == ["node1", "node2", "node3"]
    browser.reload_until(f"/key?name={key}", "3 granted, 1 refused")
    for bars in (".granted", ".refused"):
        assert browser.evaluate(f"[...document.querySelectorAll('{bars}')].some(bar => bar.getBBox().height > 0)")
    uses = {row["Client"]: (row["Last day"], row["Last 30 days"]) for row in browser.rows("Usage")}
    assert uses == {"admin": ("3", "3"), "onlooker": ("0, and 1 refused",) * 2}
    assert browser.column("Client or login role", "Who may use it") == ["admin"]
    assert f"symbolon backup include {key}" in browser.texts("code")
    for _ in range(2):
        cluster.cli("key", "rotate", key)
    browser.open(f"/key?name={key}")
    assert browser.column("Version", "Versions") == ["4", "1\u20133"]
    browser.click("Audit records")
    assert set(browser.column("On")) == {key}


def test_a_key_shows_its_public_key_and_what_protects_it_from_deletion(browser, cluster, name):
    def exported(key, form):
        return cluster.cli("key", "export-public", key, "--format", form).strip()

    cluster.cli("key", "create", name, "--min-deletion-wait", "7d", "--deletion-lock", "on", "--no-backup")
    browser.open(f"/key?name={name}")
    forms = {"PEM": "pem", "OpenSSH": "ssh", "JWK": "jwk", "Hexadecimal": "hex"}
    expected = {label: exported(name, form) for label, form in forms.items()}
    assert browser.facts() == expected | {"Deletion lock": "locked", "Waiting time": "7d"}
    copied = "getSelection().selectAllChildren(document.querySelector('dd .code')); getSelection().toString()"
    assert browser.evaluate(copied).strip() == expected["PEM"]

    inbox = f"{name}-inbox"
    cluster.cli("key", "create", inbox, "--purpose", "agree", "--no-backup")
    browser.open(f"/key?name={inbox}")
    facts = browser.facts()
    assert [facts["PEM"], facts["age"]] == [exported(inbox, "pem"), exported(inbox, "age")]
    assert (facts["Deletion lock"], facts["Waiting time"][:4]) == ("not locked", "none")
    cluster.cli("key", "delete", inbox, "--confirm", inbox, "--in", "1d")
    browser.open(f"/key?name={inbox}")
    assert "Pending deletion: version 1." in browser.text()
    cluster.cli("key", "undelete", inbox)
    cluster.cli("key", "resume", inbox)


def test_secrets_are_shown_without_values_and_only_to_who_may_list_them(chromium, cluster, start_agent, name):
    value = secrets.token_hex(16)
    cluster.cli("key", "create", name, "--purpose", "encrypt", "--no-backup")
    for path in ("own/db", "own/db", "other/db"):
        cluster.cli("secret", "put", f"{name}/{path}", "--key", name, input=value)
    reader = cluster.identity(name, ("secret-reader", f"{name}/own/*"))
    administrator, limited = (start_agent(cluster, identity, CONSOLE) for identity in (None, reader))
    vault = hvac.Client(administrator.vault, administrator.token)
    vault.secrets.kv.v2.update_metadata(f"{name}/own/db", max_versions=3, custom_metadata={"team": MARKUP})

    chromium.log_in(administrator.address("console"), administrator.token)
    chromium.click("Secrets")
    assert pages(chromium, "Path", prefix=name) == [[f"{name}/other/db", f"{name}/own/db"]]
    chromium.log_in(limited.address("console"), limited.token)
    chromium.click("Secrets")
    assert [(row["Path"], row["Version"]) for row in chromium.rows()] == [(f"{name}/own/db", "2")]
    assert value not in chromium.text()
    chromium.click(f"{name}/own/db")
    assert (chromium.facts()["Labels"], chromium.facts()["Versions kept"]) == (f"team={MARKUP}", "3")
    versions = [(row["Version"], row["Bytes"], row["By"], row["Key"]) for row in chromium.rows("Versions")]
    assert versions == [(number, "32", "admin", f"{name}/1") for number in "21"]
    assert value not in chromium.text() and not chromium.texts("img, b")
    chromium.open(f"/secret?path={name}/other/db")
    assert DENIED in chromium.text() and not chromium.texts("td, dd")
    assert cluster.json("audit", "search", "--key", name, "--action", "read-secret")["uses"] == []


@pytest.mark.long
def test_the_compliance_report_is_that_of_the_command_line(browser, cluster):
    browser.click("Compliance")
    standards = browser.evaluate("[...document.querySelectorAll('option')].map(option => option.value)")[1:]
    assert standards == ["pci-dss", "fips-140", "gdpr", "hipaa"]
    browser.search(standard="pci-dss", cryptoperiod="90")
    command = [BIN / "symbolon", "report", "compliance", "--standard", "pci-dss", "--cryptoperiod-days", "90"]
    controls = json.loads(run(*command, "-o", "json", env=cluster.env(), check=False).stdout)["controls"]
    for row, control in zip(browser.rows("Controls"), controls, strict=True):
        assert (row["Clause"], row["Status"]) == (control["clause"], control["status"].replace("_", " "))
        assert all(finding["reason"] in row["Findings"] for finding in control["findings"])
    assert "more than 90 days" in browser.text()
    assert not browser.texts("script"), "a report is too costly to repeat every few seconds"
    with browser.screen(360, 740):
        assert fits(browser)
    browser.search(standard="gdpr", retention="0")
    assert "is not a number of days" in browser.text()


def test_the_command_of_a_pending_approval_approves_it(browser, cluster, name):
    approver = cluster.identity("approver", ("auditor", "*"))
    cluster.cli("group", "add", "custodians", "approver")
    cluster.cli("key", "create", name, "--class", "master")
    assert not sign(cluster, name)

    browser.open("/")
    [row] = browser.rows("Pending approvals")
    assert (row["Action"], row["Key"], row["Still needs"]) == ("allow signatures", name, "1 of custodians")
    browser.click("allow signatures")
    program, *words = shlex.split(browser.facts()["Approve"])
    assert browser.texts("pre") == [cluster.cli("approval", "show", words[-1], identity=approver)]
    run(BIN / program, *words, env=cluster.env(approver))
    assert sign(cluster, name)
    browser.reload_until("/", "Nothing waits for approval")
    browser.click("Approvals")
    [row] = browser.rows("Recently closed")
    assert (row["State"], row["Approved by"]) == ("executed", "approver")
    browser.click("allow signatures")
    assert "approved by approver" in browser.text() and not browser.facts()
    browser.open(f"/approval?digest={words[-1][:32]}")
    assert "is not a digest" in browser.text()


@pytest.mark.long
def test_a_client_shows_its_roles_its_policies_and_what_the_cluster_would_decide(browser, cluster, name):
    other, group = f"{name}-other", f"{name}-group"
    cluster.cli("key", "create", name)
    cluster.identity(name, ("signer", name), ("secret-reader", "shop/*"))
    cluster.identity(other, ("signer", name))
    cluster.cli("group", "add", group, name)
    policy = f'// {MARKUP}\n@approval("1 of reviewers")\nforbid (principal in Group::"{group}",\n'
    policy += '  action == Action::"sign", resource);\n'
    assert put_policy(cluster, name, policy).returncode == 0

    browser.click("Clients")
    assert pages(browser, "Client", name=name) == [[name, other]]
    assert pages(browser, "Client", name=name, role="secret-reader") == [[name]]
    assert pages(browser, "Roles", group=group) == [[f"signer on {name}\nsecret-reader on shop/*"]]
    browser.click(name)
    assert browser.column("Allows", "Roles") == ["Sign with these keys", "Read these secrets"]
    assert browser.rows("Policies") == [{"Policy": name, "Effect": "may restrict"}]
    browser.search(action="sign", key=name)
    assert browser.facts()["Allowed"] == "Only with approval by 1 of reviewers"

    browser.click(name)
    assert browser.texts("pre") == [policy] and not browser.texts("img, b")
    assert browser.column("Client", "Clients in its scope") == [name]
    browser.open(f"/client?name={other}")
    assert browser.rows("Policies") == []
    for key, answer in ((name, "Yes"), ("release", "No")):
        browser.search(action="sign", key=key)
        assert browser.facts()["Allowed"] == answer
    cluster.cli("key", "suspend", name)
    browser.search(action="sign", key=name)
    assert "is suspended: it cannot sign" in browser.text()
    cluster.cli("key", "resume", name)
    browser.search(action="derive", key=name)
    assert "takes a path" in browser.text()

    cluster.cli("key", "create", f"{name}-secrets", "--purpose", "encrypt", "--no-backup")
    run(BIN / "symbolon", "secret", "put", f"shop/{name}", "--key", f"{name}-secrets", env=cluster.env(), input="x")
    browser.open(f"/client?name={name}&action=read-secret&path=shop/{name}")
    assert browser.facts()["Allowed"] == "Yes"
    cluster.identity(f"{name}-job", ("backup", None))
    browser.open(f"/client?name={name}-job")
    assert browser.column("Role", "Roles") == ["backup"]
    browser.click("Clients")
    assert pages(browser, "Client", name=name, role="auditor") == [[f"{name}-job"]]
    browser.open("/client?name=nobody")
    assert "there is no client nobody" in browser.text()


def test_sessions_are_listed_until_they_are_revoked(browser, cluster, start_agent, name, tmp_path):
    agent = start_agent(cluster, cluster.identity(name, ("broker", None)), ["--broker"])
    cluster.cli("login-role", "add", name, "--method", "approle", "--broker", name, "--grant", f"signer={name}")
    cluster.cli("login-role", "secret-id", name, "web1", "--out", tmp_path / "id")
    login = {"role_id": name, "secret_id": (tmp_path / "id").read_text().strip()}
    requests.post(f"{agent.vault}/v1/auth/approle/login", json=login, timeout=PATIENCE_SECONDS).raise_for_status()

    browser.reload_until(f"/sessions?role={name}", "web1")
    [session], [role] = browser.rows("Valid sessions"), browser.rows("Login roles")
    assert (session["Subject"], session["Login role"]) == ("web1", name)
    assert re.fullmatch(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d", session["Ends"])
    assert (role["Accepts"], role["Roles"], role["Brokers"]) == ("approle", f"signer on {name}", name)
    browser.open(f"/client?name={name}")
    assert browser.rows("Broker of") == [{"Login role": name, "Roles": f"signer on {name}"}]
    cluster.cli("session", "revoke", session["Id"])
    browser.open(f"/sessions?role={name}")
    assert browser.rows("Valid sessions") == []


@pytest.mark.long
def test_an_owner_is_shown_with_its_policies_roles_and_sessions(browser, cluster, name, tmp_path):
    owner = Owner(cluster, name, tenant=name)
    policy = f'# {MARKUP}{OVERRIDE}\npath "secret/*" {{ capabilities = ["read"] }}'
    with owner.agent(tmp_path) as agent:
        api = hvac.Client(agent.vault, owner.token, namespace=name)
        api.write("sys/policies/acl/shop", policy=policy)
        api.write("sys/auth/ci", type="approle")
        api.write("auth/ci/role/build", token_policies="shop", role_id="chosen")
        api.write(
            "auth/ci/login", role_id="chosen", secret_id=api.write("auth/ci/role/build/secret-id")["data"]["secret_id"]
        )

    browser.reload_until(f"/owner?name={name}", "ci/build")
    browser.click("Owners")
    assert {"Owner": name, "Tenant": name} in browser.rows()
    browser.click(name)
    role = {"Mount": "ci", "Method": "approle", "Role": "build", "Policies": "default, shop"}
    assert browser.rows("Auth mounts and roles") == [role]
    [session] = browser.rows("Delegated sessions")
    assert (session["Subject"], session["Role"], session["Policies"]) == ("build", "ci/build", "default, shop")
    with browser.screen(360, 740):
        assert fits(browser)
    browser.click("shop")
    assert MARKUP in browser.text() and OVERRIDE not in browser.text() and not browser.texts("img, b")

    browser.click("Sessions")
    browser.click(f"{name}/ci/build:build")
    browser.click(name)
    assert {"Role": "delegator", "On": "-"}.items() <= browser.rows("Roles")[-1].items()
    browser.click("What it has delegated")
    assert browser.column("Policy", "ACL policies") == ["shop"]
    browser.click("Clients")
    assert pages(browser, "Client", name=name, role="delegator") == [[name]]
    assert browser.column("Roles")[0].endswith("\ndelegator")
    for path, problem in (("/owner?name=admin", "no client admin"), (f"/acl-policy?name={name}&policy=x", "stored no")):
        browser.open(path)
        assert problem in browser.text()


@pytest.mark.long
def test_clients_sessions_and_login_roles_come_in_pages(browser, own_cluster, start_agent):
    agent = start_agent(own_cluster, args=CONSOLE)
    names = [f"app{number:03}" for number in range(101)]

    def add(name):
        own_cluster.identity(name, ("signer", name))
        headers = {"X-Vault-Token": agent.token}
        url = f"{agent.vault}/v1/auth/token/create"
        requests.post(url, headers=headers, json={}, timeout=PATIENCE_SECONDS).raise_for_status()

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(add, names))
    for name in names[:31]:
        own_cluster.cli("login-role", "add", name, "--method", "approle", "--broker", name, "--grant", "signer=x")

    browser.log_in(agent.address("console"), agent.token)
    browser.click("Clients")
    assert pages(browser, "Client", role="signer") == [names[:100], names[100:]]
    browser.click("Sessions")
    first, second = pages(browser, "Id")
    assert len(first) == 100
    assert first + second == sorted(one["id"] for one in own_cluster.json("session", "list")["sessions"])
    assert browser.column("Login role", "Login roles") == names[:30]
    browser.click("More login roles")
    assert browser.column("Login role", "Login roles") == names[30:31]


@pytest.mark.long
def test_events_can_be_searched(browser, cluster, name):
    cluster.cli("key", "create", name)
    cluster.cli("key", "revoke", name, "--reason", "retired")
    browser.click("Events")
    browser.search(key=name)
    everything = browser.rows()
    assert len(everything) > 1 and all(name in row["What"] for row in everything)
    assert everything[0]["Kind"] == "key.revoked"
    browser.search(key=name, kind="key.revoked")
    assert browser.rows() == everything[:1]
    browser.search(key=name, severity="warning")
    assert browser.rows() == [row for row in everything if row["Severity"] != "info"]
    browser.open("/events?severity=loud")
    assert "loud is not info, warning or critical" in browser.text()


@pytest.mark.long
def test_the_uses_on_all_nodes_can_be_searched_and_exported(browser, cluster, name):
    cluster.cli("key", "create", name, "--purpose", "encrypt", "--no-backup")
    cluster.cli("secret", "put", f"{name}/db", "--key", name, input="value")
    cluster.cli("secret", "get", f"{name}/db", "--context", "note=<b>=1")
    browser.click("Uses")
    browser.search(secret=f"{name}/*", action="read secret")
    found = [(row["Who"], row["Key"], row["What"], row["Outcome"]) for row in browser.rows()]
    assert found == [("admin", name, f'{name}/db, version 1, context "note"="<b>=1"', "granted")]
    assert "The search is complete" in browser.text()

    def download(label):
        link = f"[...document.links].find(link => link.textContent == '{label}').getAttribute('href')"
        return browser.evaluate(f"fetch(location.origin + {link}).then(response => response.text())")

    assert [row["secret"] for row in csv.DictReader(download("Download CSV").splitlines())] == [f"{name}/db"]
    assert [use["context"] for use in json.loads(download("Download JSON"))["uses"]] == [{"note": "<b>=1"}]
    browser.open("/uses?client=nobody")
    assert "no client is known to have had the name" in browser.text()


@pytest.mark.long
def test_changes_and_uses_can_be_searched(browser, cluster, name):
    cluster.cli("key", "create", name, "--threshold", "3")
    assert sign(cluster, name, cluster.identity("builder", ("signer", name)))
    browser.click("Audit")
    browser.search(key=name, action="create key")
    assert [(row["Client"], row["On"]) for row in browser.rows()] == [("admin", name)]
    for nothing in ({"client": "builder"}, {"until": "2020-01-01"}, {"since": "2999-01-01"}, {"refused": "yes"}):
        browser.search(key=name, **nothing)
        assert not browser.rows() and "Nothing here matches" in browser.text(), nothing
    browser.open("/audit?since=yesterday")
    assert "yesterday is not a date" in browser.text()

    browser.reload_until(f"/audit?key={name}&node=node2", "builder")
    assert [(row["Client"], row["Action"], row["Key"]) for row in browser.rows("Uses")] == [("builder", "sign", name)]
    browser.open("/audit?node=node9")
    assert "Not available" in browser.text()
    cluster.cli("key", "revoke", name, "--reason", "retired")
    cluster.cli("key", "destroy", name, "--confirm", name)


def test_an_earlier_version_that_signs_is_named(browser, cluster, name):
    cluster.cli("key", "create", name)
    cluster.cli("key", "policy", name, "--earlier-versions-sign", "30d")
    cluster.cli("key", "rotate", name)
    browser.reload_until(f"/key?name={name}", "version 1 signs until")
    assert "version 2 signs" not in browser.text()
    for page in ("audit", "events"):
        browser.open(f"/{page}?key={name}")
        assert "for 30d after their rotation" in browser.text(), page


def test_a_signers_token_sees_no_other_key(chromium, cluster, start_agent, name, tmp_path):
    cluster.cli("key", "create", name)
    assert sign(cluster, name)
    identity, token = (cluster.identity("limited", ("signer", "release")), secrets.token_hex(32))
    (tmp_path / "token").touch(0o600)
    (tmp_path / "token").write_text(token)
    (tmp_path / "agent.toml").write_text(f'[[client]]\nidentity = "{identity}"\ntoken_file = "token"\n')
    agent = start_agent(cluster, args=[*CONSOLE, "--config", tmp_path / "agent.toml"])

    chromium.log_in(agent.address("console"), token)
    for path in [*PAGES, "/audit?node=node2", "/audit?node=node3", f"/keys?from={name}"]:
        chromium.open(path)
        assert name not in chromium.text(), path
    for path in [*ACCESS_PAGES, "/compliance?standard=gdpr"]:
        chromium.open(path)
        assert DENIED in chromium.text() and "approver" not in chromium.text(), path
    chromium.open("/keys")
    assert chromium.column("Key") == ["release"]
    chromium.open(f"/key?name={name}")
    assert not chromium.texts("td, rect")
    chromium.log_in(agent.address("console"), agent.token)
    chromium.open("/keys")
    assert name in chromium.column("Key")


def test_a_page_updates_itself_and_says_when_it_cannot(chromium, cluster, start_agent, name):
    agent = start_agent(cluster, args=CONSOLE)
    chromium.log_in(agent.address("console"), agent.token)
    chromium.click("Keys")
    chromium.evaluate("document.querySelector('input').value = 'half typed'")
    cluster.cli("key", "create", name)
    wait_for("the new key", lambda: name in chromium.column("Key"))
    assert chromium.evaluate("document.querySelector('input').value") == "half typed"
    assert "out of date" not in chromium.text()
    agent.kill()
    wait_for("the warning", lambda: "out of date" in chromium.text())
    assert name in chromium.column("Key")


@pytest.mark.long
def test_keys_come_in_pages_without_loss_or_repeats(browser, cluster):
    names = [f"page/{number:02}" for number in range(52)]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda key: cluster.cli("key", "create", key, "--tag", f"paged={key != names[7]}"), names))

    browser.click("Keys")
    first, second = pages(browser, "Key")
    assert len(first) == 50 and first + second == sorted({*first, *second, *names})
    assert pages(browser, "Key", tag="paged=True") == [names[:7] + names[8:51], names[51:]]
    assert pages(browser, "Key", tag="paged=False") == [[names[7]]]
    assert pages(browser, "Key", **{"from": "page/50", "tag": "paged=True"}) == [names[50:]]
    assert pages(browser, "Key", **{"from": "page/"})[0] == names[:50]
    assert pages(browser, "Key", tag="paged=never") == [[]] and "No key matches" in browser.text()


@pytest.mark.long
def test_backups_and_proposals_read_as_on_the_command_line(browser, own_cluster, start_agent, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    agent, cli, custodians = (start_agent(own_cluster, args=CONSOLE), own_cluster.cli, ("legal", "security"))
    browser.log_in(agent.address("console"), agent.token)
    browser.click("Backups")
    assert "There are no custodians" in browser.text()

    for custodian in custodians:
        cli("custodian", "new", custodian)
    cli("custodian", "set", "--threshold", "2", *(f"{custodian}.custodian" for custodian in custodians))
    cli("key", "create", "saved", "--backup")
    cli("key", "create", "unsaved")
    cli("backup", "create", "--out", "keys.backup")
    for custodian, awaited in zip(custodians, ("legal, security", "security"), strict=True):
        browser.open("/backups")
        [file] = browser.rows("Backup files")
        assert (file["State"], file["Awaits receipts of"]) == ("not verified", awaited)
        assert "saved" in browser.column("Key", "Keys without a good backup")
        cli("backup", "verify", "keys.backup", "--key", f"{custodian}.key", "--out", f"{custodian}.receipt")
        cli("backup", "confirm", f"{custodian}.receipt")

    browser.open("/backups")
    assert browser.column("State", "Backup files") == ["good"] and "2 of legal, security" in browser.text()
    steps = {row["Key"]: row["Next step"] for row in browser.rows("Keys without a good backup")}
    assert steps == {"unsaved": "symbolon backup include unsaved"}

    def settings():
        browser.click("Settings")
        return {row["Setting"]: row["State"] for row in browser.rows("Cluster settings")}

    assert settings()["backup-require"] == "off (recommended: on)"
    cli("cluster", "settings", "--recommended")
    assert (settings()["backup-require"], settings()["key-import"]) == ("on", "off")

    command = [BIN / "symbolon", "backup", "run", "--dir", "backups"]
    with Process(command, tmp_path / "service.log", own_cluster.env(own_cluster.identity("job", ("backup", None)))):
        cli("key", "create", "orders", "--purpose", "encrypt")
        command = [BIN / "symbolon", "key", "create", "root", "--class", "master", "--backup"]
        assert run(*command, env=own_cluster.env(), check=False).returncode == 5
        browser.reload_until("/backups", "Its backup waits for approval")
        lacking = own_cluster.json("status")["backup"]["keys_without_backup"]
        assert browser.column("Key", "Keys without a good backup") == lacking == ["root", "unsaved"]
        assert "orders" in browser.column("Key", "Written, but not yet verified")
        assert browser.facts()["Last wrote"].startswith("2")
    browser.click("Overview")
    assert "No good backup: root, unsaved" in browser.texts(".verdict p")
    assert browser.column("Key", "Keys that wait for their backup") == ["root"]
    browser.click("Its backup waits for approval")
    assert "key `root` to the custodians" in browser.text()

    own_cluster.identity("approver", ("auditor", "*"))
    cli("group", "add", "custodians", "approver")
    guard = '@approval("1 of custodians")\nforbid (principal, action == Action::"put policy", resource);\n'
    assert put_policy(own_cluster, "guard", guard).returncode == 0
    assert put_policy(own_cluster, "guard", f"// {MARKUP}\n{guard.replace('put', 'remove')}").returncode == 5
    browser.click("Approvals")
    browser.click("put policy")
    shown = run(BIN / "symbolon", "approval", "show", browser.facts()["Approve"].split()[-1], env=own_cluster.env())
    assert browser.texts("pre") == [shown.stdout] and f"\n    // {MARKUP}\n" in shown.stdout
    [warning] = browser.texts("section .warning")
    assert "policy guard may forbid less" in warning and not browser.texts("img, b")
    with browser.screen(360, 740):
        assert fits(browser)

    cli("config", "show", "--out", "cluster.toml")
    with open("cluster.toml", "a") as file:
        file.write("[policies.quiet]\ntext = 'forbid (principal, action == Action::\"sign\", resource);'\n")
    assert run(BIN / "symbolon", "config", "apply", "cluster.toml", env=own_cluster.env(), check=False).returncode == 5
    browser.click("Approvals")
    assert "+ policy quiet" in browser.column("Summary", "Pending")
    browser.click("change access")
    assert 'Action::"sign"' in browser.texts("pre")[0]


@pytest.mark.long
def test_the_verdict_and_margins_follow_the_nodes(browser, cluster):
    browser.reload_until("/", "Healthy")
    assert set(browser.column("Margin", "Margins")) == {"+1"}
    assert browser.column("State", "Nodes") == ["reachable"] * 3

    cluster.kill(1)
    # If it was the leader, nothing is served until the election.
    browser.reload_until("/", "Working, but some keys have no holder to spare")
    assert "Unreachable: node1" in browser.texts(".verdict p")
    assert set(browser.column("Margin", "Margins")) == {"0"}
    assert browser.column("State", "Nodes") == ["unreachable", "reachable", "reachable"]
    browser.open("/keys?from=release")
    assert margin(browser, "release") == "0"

    cluster.kill(2)
    browser.reload_until("/", "Unreachable: node1, node2")
    assert browser.texts("h1") == ["The cluster cannot serve requests"]
    assert set(browser.column("Margin", "Margins")) == {"-1"}
    # A node that cannot catch up lists no keys: it may not know that the caller was removed.
    browser.open("/keys?from=release")
    assert browser.rows() == []
    assert "The node that answers is not ready" in browser.texts("main")[0]

    cluster.kill(3)
    browser.open("/")
    assert browser.texts("h1") == ["No node answers"]
