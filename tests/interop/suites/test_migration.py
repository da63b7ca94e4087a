"""`key migrate` and `key verify-migration`."""

import base64
import json

import pytest

from suite_support import (
    CURVES,
    DENIED,
    NOT_VERIFIED,
    USAGE,
    Key,
    assert_refused,
    der_of,
    offline,
    symbolon,
    verifies,
    written,
)


class Migration:
    """Migrates a key, and checks the result."""

    def __init__(self, old, suite, directory):
        self.old, self.successor, self.file = old, f"{old.name}-{suite}", directory / "migration.json"
        symbolon(old.cluster, "key", "migrate", old.name, "--suite", suite, "--out", self.file)
        self.document = json.loads(self.file.read_text())
        export = ["key", "export-public", self.successor, "--format"]
        self.public = bytes.fromhex(old.cluster.cli(*export, "hex"))
        statement, by_old, by_new = map(base64.b64decode, [self.document["statement"], *self.document["signatures"]])
        if suite in CURVES:
            by_new = der_of(by_new)
        assert old.public in statement and self.public in statement
        assert old.verifies(by_old, statement) and verifies(suite, self.public, by_new, statement)
        done = self.verify(self.file)
        assert (done.returncode, done.stdout) == (0, old.cluster.cli(*export, "pem")), done.stderr

    def verify(self, file, trusted=None):
        return offline("key", "verify-migration", file, "--public-key", (trusted or self.old).public.hex())


@pytest.fixture
def migration(cluster, name, tmp_path):
    return Migration(Key(cluster, name, "ed25519"), "ed25519-mldsa65", tmp_path)


def test_both_keys_sign_during_the_overlap(cluster, migration):
    assert migration.old.verifies(migration.old.sign()[0])
    signature = base64.b64decode(cluster.cli("sign", migration.successor, "-", input="new"))
    assert verifies("ed25519-mldsa65", migration.public, signature, b"new")


def test_a_second_run_signs_the_same_statement_and_schedules_nothing_more(cluster, migration):
    name = migration.old.name
    again = json.loads(cluster.cli("key", "migrate", name, "--suite", "ed25519-mldsa65"))
    assert again["statement"] == migration.document["statement"]
    assert cluster.cli("key", "schedule", name).count("suspend") == 1


def test_a_changed_file_or_another_old_key_is_refused(cluster, migration, name, tmp_path):
    def flipped(text):
        data = base64.b64decode(text)
        return base64.b64encode(data[:-1] + bytes([data[-1] ^ 1])).decode()

    document, stranger = migration.document, Key(cluster, f"{name}-other", "ed25519")
    by_old, by_new = document["signatures"]
    assert migration.verify(written(tmp_path / "same", json.dumps(document))).returncode == 0
    for change in [
        {"statement": flipped(document["statement"])},
        {"signatures": [flipped(by_old), by_new]},
        {"signatures": [by_old, flipped(by_new)]},
        {"signatures": [by_old, by_old]},
        {"to": document["to"] | {"public_key": stranger.public.hex()}},
        {"overlap_ends": "2099-01-01T00:00:00Z"},
    ]:
        done = migration.verify(written(tmp_path / "changed", json.dumps(document | change)))
        assert_refused(done, NOT_VERIFIED, "was changed")
        assert not done.stdout
    assert_refused(migration.verify(migration.file, stranger), NOT_VERIFIED, "another old key")


def test_a_plain_signer_cannot_name_a_successor(cluster, migration, name, tmp_path):
    signer = cluster.identity(name, ("signer", f"{name}*"))
    assert migration.old.verifies(migration.old.sign(identity=signer)[0])
    # The first key's successor exists, so there only the statement's signatures are at stake.
    cluster.cli("key", "create", f"{name}-other")
    for key, suite in (name, "ed25519-mldsa65"), (f"{name}-other", "bip340"):
        done = symbolon(cluster, "key", "migrate", key, "--suite", suite, identity=signer, check=False)
        assert done.returncode == DENIED and not done.stdout, done.stderr
    statement = written(tmp_path / "statement", base64.b64decode(migration.document["statement"]))
    assert_refused(symbolon(cluster, "sign", name, statement, identity=signer, check=False), DENIED, "migration")


def test_a_suite_must_fit_the_payload_rule(cluster, name):
    Key(cluster, name, "ed25519", "--payload", "sshsig", "--namespace", "file")
    assert_refused(symbolon(cluster, "key", "migrate", name, "--suite", "bip340", check=False), USAGE, "sshsig")


@pytest.mark.long
def test_a_ca_migrates_to_ecdsa_and_keeps_its_rule(cluster, name, tmp_path):
    rule = ["--payload", "x509", "--subject", "CN=Root", "--authority", "--max-validity", "1y"]
    successor = Migration(Key(cluster, name, "ed25519", *rule), "ecdsa-p256", tmp_path).successor
    for key in name, successor:
        assert_refused(symbolon(cluster, "sign", key, "-", input="x", check=False), DENIED, "signs only `x509`")
        done = symbolon(cluster, "x509", "root", key, "--subject", "CN=Other", check=False)
        assert_refused(done, DENIED, "CN=Other")
