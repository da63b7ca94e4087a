"""Fixtures of the database tests. Each file has its own servers."""

import pytest

from harness import Cluster
from postgres_server import Postgres


@pytest.fixture(scope="module")
def postgres(tmp_path_factory, require):
    with Postgres(tmp_path_factory.mktemp("postgres"), require) as postgres:
        yield postgres


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """The agents of a shared cluster would keep watching these mounts."""
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster
