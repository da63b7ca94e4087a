"""No sequence of ordinary operations loses data, or gives a delegated token other rights than its policies do.

SYMBOLON_MODEL_SEEDS=FIRST:END selects the seeds. Even ones run the backup service, and odd ones make backup files.
"""

import os
import random
from contextlib import contextmanager

import pytest

from fronts import Aws, Cli, Vault
from harness import eventually
from model import Loss, Model
from owner_model import OwnerModel, OwnerWorld
from sweeps import seeded
from world import Refused, World

# Before and after the loss of every node.
STEPS = 40
# `make compat` sets this for a release that has the faults below.
FINDS_LOSS = bool(os.environ.get("SYMBOLON_MODEL_FINDS_LOSS"))


@seeded("SYMBOLON_MODEL_SEEDS", range(2), quick=1)
def test_random_operations_lose_nothing(seed, tmp_path):
    with OwnerWorld(tmp_path, service=seed % 2 == 0) as world:
        model = OwnerModel(world, random.Random(seed))
        for front in model.fronts:
            model.write(model.create(front=front))
        model.back_up()
        for step in range(2 * STEPS):
            if step == STEPS:
                model.lose_every_node()
            model.step()
        assert model.check_ledger() >= len(model.fronts)
        print(dict(model.done), dict(model.access.done))
        assert len(model.done) >= 8, "most operations were refused"
        assert model.access.done["allowed"] and model.access.done["denied"]


@pytest.fixture
def case(tmp_path):
    """Checks the ledger after some operations, which must have lost data in the way named if FINDS_LOSS."""

    @contextmanager
    def run(loss):
        with World(tmp_path, service=False) as world:
            model = Model(world, random.Random(0))
            yield model
            if FINDS_LOSS:
                with pytest.raises(Loss, match=loss):
                    model.check_ledger()
            else:
                assert model.check_ledger() >= 2

    return run


@pytest.mark.long
def test_case_a_deleted_key_is_resumed_and_used(case):
    with case("nobody asked for") as model:
        key = model.create(front=Vault, for_macs=False)
        for operation in model.write, model.delete, model.resume:
            model.run(operation, key)
        model.world.agent.stop()
        model.world.start_agent()
        model.run(model.write, key)


@pytest.mark.long
def test_case_the_approval_of_a_deletion_is_rejected(case):
    with case("nobody asked for") as model:
        key = model.create(front=Aws, for_macs=False)
        model.write(key)
        with model.approval_rejected("suspend key"):
            model.run(model.delete, key)


@pytest.mark.long
@pytest.mark.parametrize("front", [Cli, Vault, Aws])
def test_case_data_is_rewrapped_after_its_backup(case, front):
    with case("is lost") as model:
        key = model.create(front=front, for_macs=False)
        for operation in model.write, model.back_up, model.rotate, model.rewrap:
            model.run(operation, key)
        model.lose_every_node()


@pytest.mark.long
def test_case_a_key_is_rotated_before_and_after_a_restore(case):
    with case("other bytes") as model:
        key = model.create(front=Cli, for_macs=True)
        for operation in model.write, model.back_up, model.rotate, model.write:
            operation(key)
        model.lose_every_node()
        # The refresh that follows a restore may begin late, and holds off a rotation.
        eventually(lambda: model.rotate(key), Refused)
