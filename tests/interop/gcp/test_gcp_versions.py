"""Key versions: rotating, disabling, destroying and restoring."""

from datetime import UTC, datetime, timedelta

import pytest
from cryptography.hazmat.primitives.serialization import load_pem_public_key

from gcp_client import ED25519, HMAC_SHA256, add_version, create, decrypt, encrypt, refused, version
from harness import wait_for


def set_state(client, name, state):
    changed = client.update_crypto_key_version(
        crypto_key_version={"name": name, "state": state}, update_mask={"paths": ["state"]}
    )
    assert changed.state.name == state


def states(client, key):
    return [one.state.name for one in client.list_crypto_key_versions(parent=key)]


def check_states(client, key, ciphertexts, expected):
    """Checks that exactly the versions that show as enabled decrypt."""
    assert states(client, key) == expected
    for ciphertext, state in zip(ciphertexts, expected, strict=True):
        if state == "ENABLED":
            assert decrypt(client, key, ciphertext) == b"data"
        else:
            with refused("FAILED_PRECONDITION"):
                decrypt(client, key, ciphertext)


def rotated(client, key, count):
    """Gives a key so many versions, and returns a ciphertext of each."""
    ciphertexts = [encrypt(client, key)]
    while len(ciphertexts) < count:
        ciphertexts.append(encrypt(client, add_version(client, key)))
    return ciphertexts


def test_a_new_version_is_primary_at_once(client, own_key):
    old, new = rotated(client, own_key, 2)
    assert client.encrypt(name=own_key, plaintext=b"data").name == version(own_key, 2)
    assert [client.decrypt(name=own_key, ciphertext=one).used_primary for one in (old, new)] == [False, True]
    key = client.update_crypto_key_primary_version(name=own_key, crypto_key_version_id="2")
    assert key.primary.name == version(own_key, 2)
    with refused("FAILED_PRECONDITION", "newest"):
        client.update_crypto_key_primary_version(name=own_key, crypto_key_version_id="1")
    with refused("FAILED_PRECONDITION", "newest"):
        encrypt(client, version(own_key))
    for missing in 0, 3, "latest":
        with refused("NOT_FOUND"):
            client.get_crypto_key_version(name=version(own_key, missing))


def test_versions_are_paged_ordered_and_filtered(client, own_key):
    def numbers(**request):
        pages = client.list_crypto_key_versions({"parent": own_key, "page_size": 2, **request}).pages
        return [[int(one.name.rpartition("/")[2]) for one in page.crypto_key_versions] for page in pages]

    rotated(client, own_key, 3)
    set_state(client, version(own_key), "DISABLED")
    assert (numbers(), numbers(order_by="name desc")) == ([[1, 2], [3]], [[3, 2], [1]])
    assert (numbers(filter="state=ENABLED"), numbers(filter="state = DESTROYED")) == ([[2, 3]], [[]])


def test_versions_are_disabled_from_the_oldest_and_enabled_from_the_newest(client, own_key):
    ciphertexts, expected = rotated(client, own_key, 3), ["ENABLED"] * 3
    for state, order, hint in ("DISABLED", [1, 2, 3], "older"), ("ENABLED", [3, 2, 1], "newer"):
        with refused("FAILED_PRECONDITION", hint):
            set_state(client, version(own_key, 2), state)
        for number in order:
            set_state(client, version(own_key, number), state)
            expected[number - 1] = state
            check_states(client, own_key, ciphertexts, expected)


def test_a_version_is_destroyed_after_a_wait_and_restored_as_disabled(client, ring, name):
    key = create(client, ring, name, destroy_scheduled_duration=timedelta(3))
    ciphertexts, only = rotated(client, key, 1), version(key)
    with refused("FAILED_PRECONDITION"):
        client.restore_crypto_key_version(name=only)
    scheduled = client.destroy_crypto_key_version(name=only)
    assert round((scheduled.destroy_time - datetime.now(UTC)) / timedelta(1)) == 3
    check_states(client, key, ciphertexts, ["DESTROY_SCHEDULED"])
    with refused("FAILED_PRECONDITION"):
        encrypt(client, key)
    with refused("FAILED_PRECONDITION"):
        client.destroy_crypto_key_version(name=only)
    with refused("FAILED_PRECONDITION"):
        set_state(client, only, "ENABLED")

    assert "destroy_time" not in client.restore_crypto_key_version(name=only)
    check_states(client, key, ciphertexts, ["DISABLED"])
    with refused("INVALID_ARGUMENT"):
        set_state(client, only, "DESTROYED")
    set_state(client, only, "ENABLED")
    check_states(client, key, ciphertexts, ["ENABLED"])


@pytest.mark.long
@pytest.mark.parametrize("number", [1, 2])
def test_destroying_a_version_leaves_the_others(client, own_key, number):
    ciphertexts, expected = rotated(client, own_key, 3), ["ENABLED"] * 3
    for change, state in [
        (client.destroy_crypto_key_version, "DESTROY_SCHEDULED"),
        (client.restore_crypto_key_version, "DISABLED"),
    ]:
        expected[number - 1] = change(name=version(own_key, number)).state.name
        assert expected[number - 1] == state
        check_states(client, own_key, ciphertexts, expected)
    if number == 1:
        set_state(client, version(own_key), "ENABLED")
        check_states(client, own_key, ciphertexts, ["ENABLED"] * 3)
    else:
        # It was revoked, since disabling it would have disabled the older ones too.
        with refused("PERMISSION_DENIED", "approv"):
            set_state(client, version(own_key, number), "ENABLED")


@pytest.mark.long
@pytest.mark.parametrize("state", ["DISABLED", "DESTROY_SCHEDULED"])
def test_a_new_version_replaces_one_that_was_stopped(client, own_key, state):
    old = encrypt(client, own_key)
    if state == "DISABLED":
        set_state(client, version(own_key), state)
    else:
        client.destroy_crypto_key_version(name=version(own_key))
    new = encrypt(client, add_version(client, own_key))
    check_states(client, own_key, [old, new], [state, "ENABLED"])


@pytest.mark.long
def test_the_primary_version_is_destroyed_last(client, own_key):
    ciphertexts = rotated(client, own_key, 2)
    with refused("FAILED_PRECONDITION", "older versions first"):
        client.destroy_crypto_key_version(name=version(own_key, 2))
    check_states(client, own_key, ciphertexts, ["ENABLED"] * 2)
    for number in 1, 2:
        client.destroy_crypto_key_version(name=version(own_key, number))
    check_states(client, own_key, ciphertexts, ["DESTROY_SCHEDULED"] * 2)
    for number in 2, 1:
        set_state(client, client.restore_crypto_key_version(name=version(own_key, number)).name, "ENABLED")
    check_states(client, own_key, ciphertexts, ["ENABLED"] * 2)


@pytest.mark.long
def test_only_the_newest_version_signs(client, ring, name):
    key = create(client, ring, name, ED25519)
    assert "primary" not in client.get_crypto_key(name=key)
    old = client.asymmetric_sign({"name": version(key), "data": b"data"})
    new = client.asymmetric_sign({"name": add_version(client, key), "data": b"data"})
    assert states(client, key) == ["DISABLED", "ENABLED"]
    for signed in old, new:
        load_pem_public_key(client.get_public_key(name=signed.name).pem.encode()).verify(signed.signature, b"data")

    set_state(client, new.name, "DISABLED")
    client.destroy_crypto_key_version(name=old.name)
    for signed in old, new:
        with refused("FAILED_PRECONDITION"):
            client.asymmetric_sign({"name": signed.name, "data": b"data"})
        with refused("FAILED_PRECONDITION"):
            client.get_public_key(name=signed.name)
    set_state(client, new.name, "ENABLED")
    assert client.asymmetric_sign({"name": new.name, "data": b"data"}).name == new.name


@pytest.mark.long
def test_every_enabled_version_has_macs_of_its_own(client, ring, name):
    key = create(client, ring, name, HMAC_SHA256)
    old = client.mac_sign(name=version(key), data=b"data")
    new = client.mac_sign(name=add_version(client, key), data=b"data")
    assert client.mac_sign(name=old.name, data=b"data").mac == old.mac != new.mac
    assert not client.mac_verify(name=new.name, data=b"data", mac=old.mac).success
    set_state(client, old.name, "DISABLED")
    with refused("FAILED_PRECONDITION"):
        client.mac_verify(name=old.name, data=b"data", mac=old.mac)
    assert client.mac_verify(name=new.name, data=b"data", mac=new.mac).success


@pytest.mark.long
def test_a_key_rotates_at_its_next_rotation_time(client, ring, name):
    key = create(client, ring, name, rotation_period=timedelta(30), next_rotation_time=datetime.now(UTC))
    wait_for("the rotation", lambda: client.get_crypto_key(name=key).primary.name == version(key, 2))
    shown = client.get_crypto_key(name=key)
    assert shown.next_rotation_time == shown.primary.create_time + timedelta(30)


def test_a_refused_new_version_leaves_a_disabled_key_as_it_was(cluster, client, ring, name, tmp_path):
    key = create(client, ring, name)
    ciphertexts, own = rotated(client, key, 1), f"{ring.rpartition('/')[2]}/{name}"
    set_state(client, version(key), "DISABLED")
    policy = tmp_path / "keep.cedar"
    policy.write_text(f'forbid (principal, action == Action::"rotate key", resource == Key::"{own}");')
    cluster.cli("policy", "put", name, policy)
    with refused("PERMISSION_DENIED"):
        add_version(client, key)
    cluster.cli("policy", "remove", name)
    check_states(client, key, ciphertexts, ["DISABLED"])
    cluster.cli("key", "resume", own)
    wait_for("the agent to see that", lambda: states(client, key) == ["ENABLED"])
