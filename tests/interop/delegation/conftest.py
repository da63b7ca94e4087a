"""A cluster at an earlier state version."""

import fcntl
import os
import tarfile
import tempfile
from pathlib import Path

import pytest

from harness import ROOT, Cluster


class FirstRelease(Cluster):
    """The frozen nodes of release 0.1.0, at state version 1. A new cluster would start at the newest."""

    def __init__(self, directory):
        with tarfile.open(ROOT / "tests/fixtures/store-v3.tar.gz") as archive:
            archive.extractall(directory)
        self.directory, self._nodes = directory, {}
        self.genesis, self.admin = directory / "admin/genesis", directory / "admin/identity"


@pytest.fixture
def cluster_of_version_3(tmp_path_factory):
    # Its genesis fixes the ports, which an end-to-end test takes under the same lock.
    lock = Path(tempfile.gettempdir(), "symbolon-tests-store-v3-ports.lock")
    with open(os.open(lock, os.O_RDONLY | os.O_CREAT, 0o644)) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        with FirstRelease(tmp_path_factory.mktemp("frozen")) as cluster:
            cluster.start(*Cluster.NODES)
            for version in "2", "3":
                cluster.cli("cluster", "upgrade", "--to", version, "--wait", "1m")
            yield cluster
