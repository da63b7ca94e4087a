"""A key of any suite stays the same key when its shares change."""

from suite_support import MESSAGE, USAGE, Key, assert_refused, symbolon, written


def assert_unchanged(key, signature, directory):
    assert bytes.fromhex(key.export("hex")) == key.public
    key.cluster.cli("verify", key.name, written(directory / "message", MESSAGE), written(directory / "sig", signature))


def assert_survives(key, directory, *change):
    """Returns the signers after a change."""
    before, _ = key.sign()
    key.cluster.cli("key", *change, key.name)
    assert_unchanged(key, before, directory)
    after, signers = key.sign()
    assert key.verifies(before) and key.verifies(after)
    return signers


def test_bip340_signs_across_a_refresh_and_a_resharing(cluster, name, tmp_path):
    key = Key(cluster, name, "bip340")
    assert len(assert_survives(key, tmp_path, "refresh")) == 2
    assert assert_survives(key, tmp_path, "reshare", "--threshold", "3") == {1, 2, 3}
    assert assert_survives(key, tmp_path, "reshare", "--roster", "node2,node3", "--threshold", "2") == {2, 3}


def test_a_hybrid_key_is_refreshed_but_not_reshared(cluster, name, tmp_path):
    assert_survives(Key(cluster, name, "ed25519-mldsa65"), tmp_path, "refresh")
    done = symbolon(cluster, "key", "reshare", name, "--threshold", "3", check=False)
    assert_refused(done, USAGE, "cannot be reshared: use `symbolon key rotate")


def test_ecdsa_signs_across_a_refresh_and_a_resharing(cluster, name, tmp_path):
    key = Key(cluster, name, "ecdsa-secp256k1")
    assert len(assert_survives(key, tmp_path, "refresh")) == 2
    assert assert_survives(key, tmp_path, "reshare", "--threshold", "3") == {1, 2, 3}
    assert assert_survives(key, tmp_path, "reshare", "--roster", "node2,node3", "--threshold", "2") == {2, 3}
