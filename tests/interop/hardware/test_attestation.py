"""`key attest` with a swtpm on each holder."""

import base64
import hashlib
import json

import pytest

from devices import symbolond
from harness import BIN, eventually, run


def seal(cluster, node, tpm):
    """Returns the flag that pins the node's TPM."""
    cluster.kill(node)
    symbolond("seal", "migrate", "--config", cluster.config(node), *tpm.flags)
    cluster.start(node)
    shown = symbolond("seal", "show", "--config", cluster.config(node)).stdout
    return f"--tpm-key=node{node}={shown.split()[-1]}"


def test_an_attestation_verifies_offline_and_only_as_it_was_made(own_cluster, start_tpm, tmp_path):
    cluster, file = own_cluster, tmp_path / "attestation"
    cluster.cli("key", "create", "root", "--threshold", "2", "--holders", "3")
    attest = ["key", "attest", "root", "--challenge", "audit 7", "--out", file]

    def verify(*flags, key="root", challenge="audit 7"):
        command = ["key", "verify-attestation", file, "--key", key, "--challenge", challenge, *flags]
        return run(BIN / "symbolon", *command, "--genesis", cluster.genesis, check=False)

    def fails(cause, *flags, **changed):
        done = verify(*flags, **changed)
        assert done.returncode != 0 and cause in done.stderr, done.stderr

    tpms = [start_tpm(f"tpm{node}") for node in cluster.NODES]
    pins = [seal(cluster, 1, tpms[0])]
    refused = run(BIN / "symbolon", *attest, env=cluster.env(), check=False)
    assert "not sealed with a TPM" in refused.stderr and not file.exists()
    eventually(lambda: cluster.cli(*attest, "--partial"), despite=AssertionError)
    fails("node2 has no --tpm-key", *pins)
    assert verify(*pins, "--partial").stdout.count("not attested") == 2

    pins += [seal(cluster, node, tpms[node - 1]) for node in (2, 3)]
    fails("node2 gave no quote", *pins)
    tpms[2].run("pcrextend", f"9:sha256={'ab' * 32}")
    eventually(lambda: cluster.cli(*attest), despite=AssertionError)
    run("openssl", "genrsa", "-out", tmp_path / "rsa")
    cluster.cli("cluster", "settings", "--enable", "key-import")
    cluster.cli("key", "import", "rsa", tmp_path / "rsa")
    assert cluster.json("key", "attest", "rsa", "--out", tmp_path / "imported")["origin"] == "imported"
    cluster.kill(*cluster.NODES)

    holders = json.loads(verify(*pins, "-o", "json").stdout)["holders"]
    extended = hashlib.sha256(bytes(32) + b"\xab" * 32).hexdigest()
    assert {holder["node"]: holder["pcrs"]["9"] for holder in holders} == {
        "node1": "0" * 64,
        "node2": "0" * 64,
        "node3": extended,
    }
    assert verify(*pins, f"--pcr=7={'0' * 64}").returncode == 0
    fails("node3 does not show the expected value in PCR 9", *pins, f"--pcr=9={'0' * 64}")
    fails("another challenge", *pins, challenge="audit 8")
    fails("about key `root`", *pins, key="other")
    fails("node3 has another TPM", *pins[:2], f"--tpm-key=node3={'1' * 64}")

    header, text = file.read_text().split("\n", 1)
    body = base64.b64decode(text)[:-32]
    for old, new, challenge in [(b"audit 7", b"audit 8", "audit 8"), (bytes.fromhex(extended), bytes(32), "audit 7")]:
        forged = body.replace(old, new)
        file.write_text(f"{header}\n{base64.b64encode(forged + hashlib.sha256(forged).digest()).decode()}\n")
        fails("is invalid", *pins, challenge=challenge)


@pytest.mark.long
def test_an_attestation_says_at_which_threshold_an_rsa_key_was_generated(own_cluster, start_tpm, tmp_path):
    cluster, file = own_cluster, tmp_path / "attestation"
    pins = [seal(cluster, node, start_tpm(f"tpm{node}")) for node in cluster.NODES]
    create = ["key", "create", "root", "--suite", "rsa", "--bits", "2048", "--no-wait"]
    eventually(lambda: cluster.cli(*create), despite=AssertionError)
    run(BIN / "symbolon", "key", "wait", "root", env=cluster.env(), timeout=900)
    cluster.cli("key", "reshare", "root", "--threshold", "3")
    eventually(lambda: cluster.cli("key", "attest", "root", "--challenge", "8", "--out", file), despite=AssertionError)
    verified = cluster.cli("key", "verify-attestation", file, "--key", "root", "--challenge", "8", *pins)
    assert "threshold 3, epoch" in verified and "at threshold 2: the private key was never whole" in verified
