"""Post-quantum versions through the command line and every API, across a restore."""

import random

import pytest

from fronts import Aws, Vault
from model import FRONTS, Model
from world import World


def protection(world, name):
    return [version["post_quantum"] for version in world.json("key", "show", name)["versions"]]


@pytest.mark.long
@pytest.mark.ordinary
def test_every_api_moves_to_post_quantum_versions(tmp_path):
    with World(tmp_path, service=False) as world:
        model = Model(world, random.Random(0))
        keys = [model.create(front=front, for_macs=for_macs) for front in FRONTS for for_macs in (False, True)]
        for key in keys:
            model.write(key)
        world.cli("cluster", "settings", "--enable", "post-quantum")
        for key in keys:
            if isinstance(key, Aws) and key.for_macs:
                # The API rotates no HMAC key.
                key.administer("rotate")
            else:
                key.rotate()
            model.write(key)
            assert protection(world, key.names()[0]) == [False, True], key
        model.rotate(model.secrets)
        for _ in range(4):
            model.put_secret(None)
        model.back_up()
        model.lose_every_node()
        assert model.check_ledger() == len(model.records)


def test_a_transit_key_and_its_mac_companion_stay_together(tmp_path):
    with World(tmp_path, service=False) as world:
        key = Model(world, random.Random(0)).create(front=Vault, for_macs=True)
        before = key.write(b"1")
        world.cli("key", "rotate", key.name, "--post-quantum")
        key.rotate()
        after = key.write(b"3")
        assert [record.read(record.stored) for record in (before, after)] == [b"1", b"3"]
        assert [protection(world, name)[-1] for name in key.names()] == [True, True]


def test_every_api_works_under_a_quantum_threshold(tmp_path):
    with World(tmp_path, service=False) as world:
        model = Model(world, random.Random(0))
        for key in [model.create(front=front, for_macs=for_macs) for front in FRONTS for for_macs in (False, True)]:
            before = key.write(b"1")
            world.cli("key", "rotate", key.names()[0], "--quantum-threshold", "2")
            if not (isinstance(key, Aws) and key.for_macs):
                key.rotate()
            after = key.write(b"3")
            for record in (before, after):
                assert record.read(record.stored) == record.expected, key
            for name in key.names() if key.for_macs else key.names()[:1]:
                newest = world.json("key", "show", name)["versions"][-1]
                assert newest["holders_needed"]["to_attack_without_curve"] == 2, name
