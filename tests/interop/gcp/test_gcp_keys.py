"""Key rings and keys: creating, listing and updating."""

import uuid
from datetime import UTC, datetime, timedelta

import pytest

from gcp_client import ED25519, LOCATION, SYMMETRIC, create, create_ring, decrypt, encrypt, refused, version


def update(client, key, **fields):
    """A field that is None is cleared."""
    return client.update_crypto_key(crypto_key={"name": key, **fields}, update_mask={"paths": list(fields)})


def in_days(days):
    return datetime.now(UTC).replace(microsecond=0) + timedelta(days)


def test_a_ring_is_created_once(client, name):
    ring = f"{LOCATION}/keyRings/{name}"
    for method, request in [
        (client.get_key_ring, {"name": ring}),
        (client.list_crypto_keys, {"parent": ring}),
        (client.create_crypto_key, {"parent": ring, "crypto_key_id": "key", "crypto_key": SYMMETRIC}),
    ]:
        with refused("NOT_FOUND", f"KeyRing {ring} not found"):
            method(request)
    made = client.create_key_ring(parent=LOCATION, key_ring_id=name, key_ring={})
    assert made.name == ring and made.create_time and client.get_key_ring(name=ring) == made
    assert made in client.list_key_rings(parent=LOCATION)
    assert list(client.list_crypto_keys(parent=ring)) == []
    with refused("ALREADY_EXISTS"):
        create_ring(client, name)


def test_ids_are_checked(client, ring):
    for invalid in "", "a.b", "a/b", "x" * 64:
        with refused("INVALID_ARGUMENT"):
            create_ring(client, invalid)
        with refused("INVALID_ARGUMENT"):
            create(client, ring, invalid)


def test_a_new_key_is_described_as_google_does(client, ring, name):
    made = client.create_crypto_key(parent=ring, crypto_key_id=name, crypto_key=SYMMETRIC | {"labels": {"env": "ci"}})
    assert made == client.get_crypto_key(name=f"{ring}/cryptoKeys/{name}")
    assert (made.purpose.name, made.labels) == ("ENCRYPT_DECRYPT", {"env": "ci"})
    assert (made.primary.name, made.primary.state.name) == (version(made.name), "ENABLED")
    assert made.version_template.algorithm.name == made.primary.algorithm.name == "GOOGLE_SYMMETRIC_ENCRYPTION"
    assert made.destroy_scheduled_duration == timedelta(30)
    assert "create_time" in made and "rotation_period" not in made and "next_rotation_time" not in made
    with refused("ALREADY_EXISTS"):
        create(client, ring, name, ED25519)


def test_what_cannot_be_honoured_creates_no_key(client, ring, name):
    def template(purpose, **fields):
        return {"purpose": purpose, "version_template": fields}

    for reason, settings in [
        ("purpose", {}),
        ("purpose", template("ASYMMETRIC_SIGN")),
        ("purpose", template("ENCRYPT_DECRYPT", algorithm="HMAC_SHA256")),
        ("purpose", template("RAW_ENCRYPT_DECRYPT", algorithm="AES_256_GCM")),
        ("algorithm", template("ASYMMETRIC_SIGN", algorithm="EC_SIGN_P384_SHA384")),
        ("algorithm", template("MAC", algorithm="HMAC_SHA1")),
        ("protectionLevel", template("ENCRYPT_DECRYPT", protection_level="HSM")),
        ("key import", SYMMETRIC | {"import_only": True}),
        ("not be enforced", SYMMETRIC | {"key_access_justifications_policy": {}}),
        ("rotationPeriod", SYMMETRIC | {"rotation_period": timedelta(hours=23)}),
        ("rotate", ED25519 | {"rotation_period": timedelta(30), "next_rotation_time": in_days(1)}),
        ("destroyScheduledDuration", SYMMETRIC | {"destroy_scheduled_duration": timedelta(121)}),
        ("labels", SYMMETRIC | {"labels": {"Upper": "case"}}),
        ("labels", SYMMETRIC | {"labels": {f"l{number}": "" for number in range(65)}}),
    ]:
        with refused("INVALID_ARGUMENT", reason):
            create(client, ring, name, settings)
    for flag, reason in ("skip_initial_version_creation", "key import"), ("trusted_wrapping_enabled", "exported"):
        with refused("INVALID_ARGUMENT", reason):
            client.create_crypto_key({"parent": ring, "crypto_key_id": name, "crypto_key": SYMMETRIC, flag: True})
    with refused("NOT_FOUND"):
        client.get_crypto_key(name=f"{ring}/cryptoKeys/{name}")


@pytest.mark.parametrize("ring_id", ["{}", pytest.param("_{}-" + "r" * 25, marks=pytest.mark.long)])
def test_keys_with_long_ids_are_listed_in_pages(client, ring_id):
    ring = create_ring(client, ring_id.format(uuid.uuid4()))
    keys = [create(client, ring, key_id) for key_id in (str(uuid.uuid4()), "k" * 62 + "a", "k" * 62 + "b")]
    assert all(key.startswith(f"{ring}/cryptoKeys/") for key in keys)
    pages = [page.crypto_keys for page in client.list_crypto_keys({"parent": ring, "page_size": 2}).pages]
    assert [len(page) for page in pages] == [2, 1]
    assert sorted(key.name for page in pages for key in page) == sorted(keys)
    assert client.list_crypto_keys(parent=ring).total_size == 3
    assert decrypt(client, keys[1], encrypt(client, keys[1])) == b"data"
    with refused("INVALID_ARGUMENT"):
        decrypt(client, keys[2], encrypt(client, keys[1]))
    assert ring in [one.name for one in client.list_key_rings(parent=LOCATION)]


def test_pages_of_rings_add_up(client, ring, name):
    create_ring(client, name)
    whole = client.list_key_rings(parent=LOCATION)
    pages = list(client.list_key_rings({"parent": LOCATION, "page_size": 1}).pages)
    assert [ring for page in pages for ring in page.key_rings] == list(whole)
    assert len(pages) == whole.total_size >= 2


def test_bad_list_requests(client, ring, key):
    lists = (client.list_key_rings, LOCATION), (client.list_crypto_keys, ring), (client.list_crypto_key_versions, key)
    for method, parent in lists:
        for wrong in {"page_token": "!"}, {"page_size": -1}, {"filter": "labels.a=b"}, {"order_by": "purpose"}:
            with refused("INVALID_ARGUMENT"):
                method({"parent": parent, **wrong})


def test_an_update_changes_only_the_fields_of_its_mask(client, own_key):
    update(client, own_key, labels={"env": "test", "größe": ""})
    unmasked = {"name": own_key, "labels": {"env": "prod"}, "rotation_period": timedelta(hours=1)}
    changed = client.update_crypto_key(crypto_key=unmasked, update_mask={"paths": ["labels"]})
    assert changed.labels == {"env": "prod"} and "rotation_period" not in changed
    assert update(client, own_key, labels=None).labels == {}
    for fields in {}, {"purpose": "MAC"}:
        with refused("INVALID_ARGUMENT"):
            update(client, own_key, **fields)


def test_a_rotation_schedule_is_set_moved_and_removed(client, ring, name):
    first, later = in_days(1), in_days(2)
    key = create(client, ring, name, rotation_period=timedelta(30), next_rotation_time=first)
    shown = client.get_crypto_key(name=key)
    assert (shown.rotation_period, shown.next_rotation_time) == (timedelta(30), first)
    shown = update(client, key, rotation_period=timedelta(7), next_rotation_time=later)
    assert (shown.rotation_period, shown.next_rotation_time) == (timedelta(7), later)
    shown = update(client, key, rotation_period=None, next_rotation_time=None)
    assert "rotation_period" not in shown and "next_rotation_time" not in shown


def test_all_projects_and_locations_have_the_same_keys(client, key):
    elsewhere = key.replace(LOCATION, "projects/example.org:other/locations/europe-west1")
    assert client.get_crypto_key(name=elsewhere).name == elsewhere
    assert decrypt(client, elsewhere, encrypt(client, key)) == b"data"
