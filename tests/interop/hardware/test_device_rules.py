"""The rules of real HSMs, imposed on SoftHSM by shim.c, and the limits of TPMs."""

import json
import os
import tarfile
from pathlib import Path

import pytest

from devices import MODULE, PIN, Token, private_file, symbolond
from harness import ROOT, run

ADDRESSES = ["--name", "one", "--peer", "127.0.0.1:1", "--client", "127.0.0.1:2"]


@pytest.fixture
def shim(token, tmp_path, monkeypatch):
    """Gives the flags of a token with these rules."""
    module, defines = tmp_path / "shim.so", [f'-DMODULE="{MODULE}"', f'-DPIN="{PIN}"']
    source = Path(__file__).with_name("shim.c")
    run("cc", "-std=gnu17", "-Wall", "-Werror", "-shared", "-fPIC", *defines, "-o", module, source, "-ldl")
    module.chmod(0o755)
    monkeypatch.setenv("SHIM_LOGINS", str(tmp_path / "logins"))

    def with_rules(rules):
        monkeypatch.setenv("SHIM_RULES", rules)
        return ["--pkcs11", module, *token.flags[2:]]

    return with_rules


def init(node, flags, check=True):
    return symbolond("init", "--dir", node, *ADDRESSES, *flags, check=check)


def unseal(node):
    return symbolond("seal", "migrate", "--config", node / "symbolond.toml", "--key-file", check=False)


@pytest.mark.parametrize(
    ("rules", "mechanism", "iv_bytes"),
    [
        ("no-read-only zeroed-iv", "aes-gcm", 12),
        ("appended-iv", "aes-gcm", 16),
        ("no-gcm", "aes-cbc", 16),
        ("zeroed-iv keeps-zeros", "aes-cbc", 16),
        ("broken-card logged-in", "aes-gcm", 12),
        ("pin-pad", "aes-gcm", 12),
    ],
)
def test_a_token_with_rules_seals_and_unseals(shim, tmp_path, rules, mechanism, iv_bytes):
    node, flags = tmp_path / "node", shim(rules)
    init(node, flags[:-2] if rules == "pin-pad" else flags)
    wrapped = json.loads((node / "seal.pkcs11").read_text())["key"]
    iv = bytes.fromhex(wrapped["nonce"])
    assert (wrapped["mechanism"], len(iv), any(iv)) == (mechanism, iv_bytes, True)
    assert unseal(node).returncode == 0


def test_a_write_protected_token_still_unseals(shim, tmp_path):
    init(tmp_path / "node", shim(""))
    shim("write-protected")
    assert unseal(tmp_path / "node").returncode == 0


@pytest.mark.parametrize(
    ("rules", "cause"),
    [("no-gcm no-cbc", "neither AES-GCM nor AES-CBC"), ("no-cbc zeroed-iv keeps-zeros", "cannot encrypt")],
)
def test_an_unfit_token_is_left_without_a_key(shim, token, tmp_path, rules, cause):
    before = set(token.directory.rglob("*.object"))
    assert cause in init(tmp_path / "node", shim(rules), check=False).stderr
    assert set(token.directory.rglob("*.object")) == before


def test_a_refused_pin_is_tried_once(shim, token, own_cluster, tmp_path):
    own_cluster.kill(1)
    config, logins = own_cluster.config(1), tmp_path / "logins"
    symbolond("seal", "migrate", "--config", config, *shim(""))
    logins.unlink()
    for pin in ["outdated", "mistyped"] * 3:
        private_file(token.pin_file, pin)
        for command in ("check", "run"):
            done = symbolond(command, "--config", config, check=False)
            assert done.returncode == 1 and "wrong PIN" in done.stderr
    assert logins.read_text().count("login") == 2
    private_file(token.pin_file, PIN)
    symbolond("check", "--config", config)
    assert not list(config.parent.glob("pin-refused*"))


def test_an_imported_key_is_refused(token, tmp_path):
    (tmp_path / "aes").write_bytes(os.urandom(32))
    where = ["--token", "seals", "--pin", PIN, "--label", "symbolon-seal", "--id", "01"]
    run("softhsm2-util", "--import", tmp_path / "aes", "--aes", *where)
    assert "was imported or was once extractable" in init(tmp_path / "node", token.flags, check=False).stderr


def test_a_frozen_cbc_seal_opens_unless_it_is_altered(softhsm, tmp_path):
    with tarfile.open(ROOT / "tests/fixtures/seal-cbc-v1.tar.gz") as archive:
        archive.extractall(tmp_path)
    Token(tmp_path)
    file = tmp_path / "node/seal.pkcs11"
    intact = file.read_text()
    file.write_text(intact.replace(json.loads(intact)["key"]["nonce"], "01" * 16))
    assert "does not decrypt" in unseal(file.parent).stderr
    file.write_text(intact)
    assert unseal(file.parent).returncode == 0


def test_pcrs_that_protect_nothing_are_warned_about(start_tpm, tmp_path):
    tpm = start_tpm()
    assert "at most 8" in init(tmp_path / "n", [*tpm.flags, "--tpm-pcrs", "0,1,2,3,4,5,6,7,8"], check=False).stderr
    tpm.run("pcrextend", f"7:sha256={'1' * 64}")
    warnings = init(tmp_path / "n", [*tpm.flags, "--tpm-pcrs", "4,7,16"]).stderr
    assert "measured into PCR 4," in warnings and "reset PCR 16" in warnings and "PCR 7" not in warnings


def test_leaked_sessions_and_a_hierarchy_password_are_told_apart(start_tpm, tmp_path):
    tpm = start_tpm()
    for number in range(64):
        tpm.run("startauthsession", "--session", tmp_path / f"session{number}")
    init(tmp_path / "node", tpm.flags)
    tpm.run("changeauth", "--object-context", "owner", "password")
    assert "hierarchy must have no password" in unseal(tmp_path / "node").stderr
