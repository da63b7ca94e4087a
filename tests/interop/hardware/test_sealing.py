"""Sealing with SoftHSM and swtpm, and moving between seals."""

import itertools
import re
import shutil
import tarfile

import pytest

from devices import MODULE, PIN, Token, private_file, snapshot, symbolond
from harness import BIN, ROOT, eventually, run

ADDRESSES = ["--name", "one", "--peer", "127.0.0.1:1", "--client", "127.0.0.1:2"]


@pytest.fixture
def config(own_cluster):
    """That of a stopped node with a share of `all`, which needs every node."""
    own_cluster.cli("key", "create", "all", "--threshold", "3", "--holders", "3")
    own_cluster.kill(1)
    return own_cluster.config(1)


def migrate(config, *flags, check=True):
    return symbolond("seal", "migrate", "--config", config, *flags, check=check)


def refuses(cause, directory, *args):
    before = snapshot(directory)
    done = symbolond(*args, check=False)
    assert done.returncode == 1 and cause in done.stderr, done.stderr
    assert PIN not in done.stderr
    after = snapshot(directory)
    assert all(after.get(name) == before.get(name) for name in {*before, *after} if "pin-refused" not in name)


def test_a_node_signs_under_every_seal_in_turn(own_cluster, config, token, start_tpm, tmp_path):
    node, tpm = config.parent, start_tpm()
    seed = (node / "identity").read_text().split()[1]
    config.write_text(f"# rack 7\n{config.read_text()}\n[audit]\nevery_seconds = 61\n")
    passphrase = ["--passphrase-file", private_file(tmp_path / "passphrase", "correct horse")]
    seals = [
        ("seal.pkcs11", token.flags),
        ("seal.pkcs11", [*token.flags, "--pkcs11-key", "second"]),
        ("seal.tpm", [*tpm.flags, "--tpm-pcrs", "0,7"]),
        ("seal.params", passphrase),
        ("seal.tpm", tpm.flags),
        ("seal.key", ["--key-file"]),
        ("seal.key", ["--key-file"]),
    ]
    for file, flags in seals:
        before = snapshot(node)
        migrate(config, *flags)
        after = snapshot(node)
        assert [name for name in after if name.startswith("seal") or "migrating" in name] == [file]
        assert after[file] != before.get(file)
        assert (seed in after["identity"].decode()) == (file == "seal.key")
        assert "# rack 7" in config.read_text() and "every_seconds = 61" in config.read_text()
        own_cluster.start(1)
        eventually(lambda: own_cluster.cli("sign", "all", "-", input="message"), despite=AssertionError)
        assert "stop the node first" in migrate(config, "--key-file", check=False).stderr
        own_cluster.kill(1)


def test_the_old_seal_key_opens_nothing_afterwards(config, token, tmp_path):
    old = shutil.copytree(config.parent, tmp_path / "old", ignore=shutil.ignore_patterns("*.sock*"))
    migrate(config, *token.flags)
    shutil.copy(config.with_name("slots"), old)
    refuses("sealed under another seal key", old, "check", "--config", old / config.name)


def test_a_seal_key_that_lies_elsewhere_is_left_alone(config, token, tmp_path):
    shared = config.with_name("seal.key").rename(tmp_path / "shared.key")
    key = shared.read_bytes()
    config.write_text(config.read_text().replace('"seal.key"', f'"{shared}"'))
    assert str(shared) in migrate(config, *token.flags).stdout
    assert shared.read_bytes() == key


def test_a_missing_token_or_wrong_pin_changes_nothing(config, token, tmp_path):
    node, command = config.parent, ["seal", "migrate", "--config", config]
    wrong = private_file(tmp_path / "wrong", "another")
    for cause, flags in [
        ("wrong PIN for token `seals`", [*token.flags[:-1], wrong]),
        ("no token `other`; present: `seals`", ["--pkcs11", MODULE, "--pkcs11-token", "other"]),
        ("cannot load the PKCS#11 module", ["--pkcs11", tmp_path / "none.so", *token.flags[2:]]),
        ("value hidden", [*token.flags[:-1], PIN]),
        ("name the new seal", []),
    ]:
        refuses(cause, node, *command, *flags)

    migrate(config, *token.flags)
    private_file(token.pin_file, "another")
    refuses("wrong PIN", node, "run", "--config", config)
    private_file(token.pin_file, f"\ufeff{PIN} \r\n\n")
    symbolond("check", "--config", config)
    token.directory.rename(tmp_path / "unplugged")
    token.directory.mkdir()
    refuses("no token `seals`; present: none", node, "run", "--config", config)
    refuses("no token `seals`", node, *command, "--key-file")


def test_a_tpm_seal_needs_that_tpm_and_its_pcrs(config, start_tpm):
    node, tpm, check = config.parent, start_tpm(), ["check", "--store", "--config", config]
    refuses("is not a TCTI", node, "seal", "migrate", "--config", config, "--tpm", "--tpm-tcti", "cmd:true")
    migrate(config, *tpm.flags, "--tpm-pcrs", "7")
    tpm.run("pcrextend", f"8:sha256={'1' * 64}")
    symbolond(*check)
    tpm.run("pcrextend", f"7:sha256={'1' * 64}")
    refuses("bound to PCRs sha256:7", node, *check)
    tpm.stop()
    refuses("cannot use the TPM", node, *check)
    tpm.start()
    symbolond(*check)
    config.write_text(config.read_text().replace(tpm.tcti, start_tpm("other").tcti))
    refuses("this TPM did not seal the node", node, *check)


@pytest.mark.parametrize("kind", ["pkcs11", "tpm"])
def test_a_new_node_is_sealed_from_the_start(kind, token, start_tpm, tmp_path):
    node, flags = tmp_path / "node", {"pkcs11": token.flags, "tpm": start_tpm().flags}[kind]
    symbolond("init", "--dir", node, *ADDRESSES, *flags)
    assert (node / "identity").read_text().startswith("symbolon-sealed-identity-v1\n")
    run(BIN / "symbolon", "identity", "new", "--file", tmp_path / "admin")
    founding = ["--name", "c", "--admin", f"a={tmp_path}/admin.pub", "--out", tmp_path / "genesis", "--enrolment"]
    for number in (2, 3):
        addresses = ["--peer", f"127.0.0.1:{number}1", "--client", f"127.0.0.1:{number}2"]
        symbolond("init", "--dir", tmp_path / f"n{number}", "--name", f"n{number}", *addresses)
        founding.append(tmp_path / f"n{number}/enrolment")
    cluster_id = symbolond("genesis", *founding, node / "enrolment").stdout.split()[1]
    assert "node 3" in symbolond("join", "--dir", node, tmp_path / "genesis", "--cluster", cluster_id).stdout
    migrate(node / "symbolond.toml", "--key-file")
    assert (node / "identity").read_text().startswith("symbolon-identity-v1\n")


@pytest.mark.long
@pytest.mark.parametrize("is_sealed", [False, True], ids=["to", "from"])
def test_a_migration_survives_being_killed_at_every_write(is_sealed, config, token, require, tmp_path):
    require("strace")
    # Generates the token's key, so that no kill hits the token's own files.
    migrate(config, *token.flags)
    if not is_sealed:
        migrate(config, "--key-file")
    flags, outcomes = ["--key-file"] if is_sealed else token.flags, set()
    for call in ("fsync", "fdatasync", "rename", "renameat", "renameat2", "unlink", "unlinkat", "pwrite64"):
        for count in itertools.count(1):
            node = shutil.copytree(config.parent, tmp_path / "n", ignore=shutil.ignore_patterns("*.sock*"))
            kill = ["strace", "-o", "/dev/null", "-e", f"inject=?{call}:signal=KILL:when={count}"]
            done = run(*kill, BIN / "symbolond", "seal", "migrate", "--config", node / config.name, *flags, check=False)
            assert done.returncode in (0, -9), done.stderr
            symbolond("check", "--store", "--config", node / config.name)
            left = [name for name in snapshot(node) if re.search(r"^seal|^migration|migrating$", name)]
            assert left in (["seal.key"], ["seal.pkcs11"]), (call, count)
            shutil.rmtree(node)
            if done.returncode == 0:
                break
            outcomes.update(left)
    assert len(outcomes) == 2


def test_recovery_waits_for_a_file_system_that_is_not_mounted(config, token, require, tmp_path):
    require("strace")
    node, volume = config.parent, tmp_path / "volume"
    volume.mkdir()
    (node / "slots").symlink_to((node / "slots").rename(volume / "slots"))
    for count in range(1, 20):
        kill = ["strace", "-o", "/dev/null", "-e", f"inject=fsync:signal=KILL:when={count}"]
        run(*kill, BIN / "symbolond", "seal", "migrate", "--config", config, *token.flags, check=False)
        if (node / "migration.json").exists():
            break
    assert (volume / "slots.migrating").exists()
    volume.rename(tmp_path / "unmounted")
    refuses("Is its file system mounted?", node, "check", "--config", config)
    (tmp_path / "unmounted").rename(volume)
    symbolond("check", "--store", "--config", config)
    assert (node / "slots").is_symlink() and not (node / "seal.key").exists()


def test_a_hard_linked_copy_is_not_overwritten(config, tmp_path):
    (tmp_path / "copy").hardlink_to(config.with_name("seal.key"))
    refuses("hard links", config.parent, "seal", "migrate", "--config", config, "--key-file")


def test_frozen_seals_open(softhsm, start_tpm, tmp_path):
    with tarfile.open(ROOT / "tests/fixtures/seals-v1.tar.gz") as archive:
        archive.extractall(tmp_path)
    Token(tmp_path)
    tcti = start_tpm().tcti
    for node in ("node1", "node2"):
        config = tmp_path / node / "symbolond.toml"
        config.write_text(re.sub(r'swtpm:[^"]*', tcti, config.read_text()))
        migrate(config, "--key-file")
    pins = (tmp_path / "verify").read_text().split()
    verify = ["key", "verify-attestation", tmp_path / "attestation", *pins, "--genesis", tmp_path / "node1/genesis"]
    assert "verified 1 of the 3 holders" in run(BIN / "symbolon", *verify).stdout
