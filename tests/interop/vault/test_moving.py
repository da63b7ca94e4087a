"""Runs the examples of docs/moving.md."""

import os
import re
import sqlite3
from contextlib import closing
from pathlib import Path

import boto3
import hvac
import pytest
from google.cloud import kms
from google.oauth2.credentials import Credentials
from hvac.exceptions import InvalidRequest

from furnished_vault import Api, answers, furnish
from harness import BIN, ROOT, run
from owners import Owner
from vault_support import DevVault, StoredVault

pytestmark = pytest.mark.long

GUIDE = (ROOT / "docs/moving.md").read_text()
# More than one page of the script's query.
CARDS = [b"card %d" % number for number in range(105)]


def block(language, containing):
    [found] = [text for text in re.findall(rf"```{language}\n(.*?)```", GUIDE, re.DOTALL) if containing in text]
    return found


def example(containing):
    """Runs a Python block after the one that defines `move`, and returns what they define."""
    names = {}
    exec(block("python", "def move") + block("python", containing), names)  # noqa: S102
    return names


@pytest.fixture
def db(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with closing(sqlite3.connect("shop.db", isolation_level=None)) as db:
        db.execute("CREATE TABLE cards (id INTEGER PRIMARY KEY, old, new)")
        yield db


@pytest.fixture
def vault(tool, agent, tmp_path, monkeypatch):
    with DevVault(tool("vault"), tmp_path) as vault:
        for side, url, token in (("OLD", vault.url, vault.token), ("AGENT", agent.vault, agent.token)):
            monkeypatch.setenv(f"{side}_ADDR", url)
            monkeypatch.setenv(f"{side}_TOKEN", token)
        yield vault


def fill(db, old, cards):
    db.executemany("INSERT INTO cards (old) VALUES (?)", [[old.encrypt(card)] for card in cards])


def column(db, name):
    return [value for (value,) in db.execute(f"SELECT {name} FROM cards WHERE {name} IS NOT NULL ORDER BY id")]


def test_a_move_from_vault_resumes_after_an_error(vault, db):
    vault.mount("transit", "transit")
    names = example("class Transit")
    old, new = names["old"], names["new"]
    fill(db, old, CARDS)
    db.execute("UPDATE cards SET old = old || '!' WHERE id = 3")
    with pytest.raises(InvalidRequest):
        example("class Transit")
    moved = column(db, "new")
    assert len(moved) == 2

    db.execute("UPDATE cards SET old = rtrim(old, '!')")
    example("class Transit")
    assert column(db, "new")[:2] == moved
    assert list(map(new.decrypt, column(db, "new"))) == CARDS

    for service, foreign in ((old, moved[0]), (new, column(db, "old")[0])):
        assert foreign.startswith("vault:v1:")
        with pytest.raises(InvalidRequest, match="message authentication failed"):
            service.decrypt(foreign)


def test_a_move_keeps_what_the_application_writes_meanwhile(vault, db):
    vault.mount("transit", "transit")
    names = example("class Transit")
    old, new = names["old"], names["new"]
    fill(db, old, [b"stale"])

    def decrypt_during_a_write(ciphertext, decrypt=old.decrypt):
        db.execute("UPDATE cards SET old = NULL, new = ?", [new.encrypt(b"fresh")])
        return decrypt(ciphertext)

    old.decrypt = decrypt_during_a_write
    names["move"](db, old, new)
    assert list(map(new.decrypt, column(db, "new"))) == [b"fresh"]


def test_a_move_of_a_whole_vault_and_the_way_back(tool, cluster, vault, name, tmp_path):
    owner = Owner(cluster, name, tenant=name)
    old = vault.client.secrets.kv.v2
    old.create_or_update_secret("shop/db", {"user": "ann", "ports": [5432]})
    source = Api(vault.url, vault.token)
    furnish(source)
    expected = answers(source)
    vault.client.write("auth/approle/role/shop", token_ttl="1h")
    (tmp_path / "move-in.hcl").write_text(block("hcl", "sys/mounts"))
    with owner.agent(tmp_path) as agent:
        path = f"{BIN}:{Path(tool('vault')).parent}:{os.environ['PATH']}"
        env = {"PATH": path, "AGENT_ADDR": agent.vault, "AGENT_TOKEN": owner.token}
        steps = f"cd {tmp_path}\n" + block("bash", "by_policy=true") + block("bash", "--dry-run")
        moved = run("bash", "-ec", steps, env=env, check=False)
        assert moved.returncode == 0 and "Nothing else is left behind" in moved.stdout, moved
        assert answers(Api(agent.vault, owner.token), name) == expected
        new = hvac.Client(agent.vault, owner.token)
        assert "move-in" not in new.sys.list_acl_policies()["data"]["keys"]
        assert new.read("secret/data/shop/db")["data"]["data"] == {"user": "ann", "ports": [5432]}

        new.secrets.kv.v2.create_or_update_secret("shop/db", {"user": "<bob>", "host": "db"})
        new.write("sys/mounts/plain", type="kv")
        new.write("plain/a", b="c")
        new.sys.create_or_update_policy("later", 'path "plain/*" { capabilities = ["read"] }')
        new.write("auth/approle/role/shop", token_policies="later")
        new.write("sys/auth/more", type="approle", config={"max_lease_ttl": "2h"})
        target = Api(agent.vault, owner.token)
        accessor = target.get("sys/auth/more")["accessor"]
        target.put_policy("templated", {f"secret/{{{{identity.entity.aliases.{accessor}.name}}}}": "deny"})
        target.put_group("later", "later", target.get("sys/auth/staff")["accessor"], policies="templated")
        back = run("bash", "-c", block("bash", "--overwrite"), env=env, check=False)
    assert back.returncode == 5 and "transit" in back.stdout and "token role" not in back.stdout, back
    current = vault.client.read("secret/data/shop/db")["data"]
    assert (current["data"], current["metadata"]["version"]) == ({"user": "<bob>", "host": "db"}, 2)
    assert vault.client.read("plain/a")["data"] == {"b": "c"}
    assert vault.client.read("auth/approle/role/shop")["data"]["token_policies"] == ["later"]
    assert vault.client.read("sys/auth/more/tune")["data"]["max_lease_ttl"] == 7200
    assert source.get("sys/auth/more")["accessor"] in source.get("sys/policies/acl/templated")["policy"]
    assert source.get("identity/group/name/later")["alias"]["mount_path"] == "auth/staff/"
    assert answers(source)["contractor"] == expected["contractor"]


def test_the_seal_block_unseals_vault(tool, cluster, agent, tmp_path):
    """test_auto_unseal.py has the migrations."""
    cluster.cli("key", "create", "unseal", "--purpose", "encrypt")
    (tmp_path / "seal.hcl").write_text(re.sub(r'http://[^"]+', agent.vault, block("hcl", "seal")))
    with StoredVault(tool("vault"), tmp_path, env={"VAULT_TOKEN": agent.token}) as vault:
        token = hvac.Client(vault.url).sys.initialize(recovery_shares=1, recovery_threshold=1)["root_token"]
        assert vault.unsealed(token).sys.read_seal_status()["type"] == "transit"


def test_a_move_from_aws(agent, own_cluster, start_agent, db, tmp_path, monkeypatch):
    """An agent of another cluster stands in for AWS."""
    profiles = {"old": start_agent(own_cluster), "agent": agent}
    (tmp_path / "config").write_text(
        "".join(
            f"[profile {profile}]\nregion = us-east-1\nendpoint_url = {one.aws}\n"
            f"aws_access_key_id = {one.access_key}\naws_secret_access_key = {one.secret_key}\n"
            for profile, one in profiles.items()
        )
    )
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    for profile, one in profiles.items():
        api = boto3.Session(profile_name=profile).client("kms")
        assert api.meta.endpoint_url == one.aws
        api.create_alias(AliasName="alias/payments", TargetKeyId=api.create_key()["KeyMetadata"]["KeyId"])
    service = example("class AwsKms")["AwsKms"]
    fill(db, service("old", "alias/payments"), CARDS[:3])
    example("class AwsKms")
    assert list(map(service("agent", "alias/payments").decrypt, column(db, "new"))) == CARDS[:3]


def test_a_move_from_google(agent, db, name):
    """Another key of the agent stands in for Google's."""
    options = {"api_endpoint": agent.gcp}
    api = kms.KeyManagementServiceClient(credentials=Credentials(agent.token), transport="rest", client_options=options)
    ring = api.create_key_ring(parent="projects/shop/locations/global", key_ring_id=name, key_ring={}).name
    names = example("class GoogleKms")
    key = {"purpose": "ENCRYPT_DECRYPT"}
    old, new = (
        names["GoogleKms"](api, api.create_crypto_key(parent=ring, crypto_key_id=side, crypto_key=key).name)
        for side in ("old", "new")
    )
    fill(db, old, CARDS[:3])
    names["move"](db, old, new)
    assert list(map(new.decrypt, column(db, "new"))) == CARDS[:3]
