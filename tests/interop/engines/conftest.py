"""Fixtures of the engines' tests. Each file has its own servers."""

import re

import pytest

from harness import Cluster, run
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


@pytest.fixture
def verify(tmp_path):
    """What OpenSSL says about a certificate."""

    def check(root, certificate, chain=(), crl=None):
        files = {"root": root, "leaf": "\n".join([certificate, *chain]), "crl": crl or ""}
        for file, text in files.items():
            (tmp_path / file).write_text(text + "\n")
        flags = ["-x509_strict", "-purpose", "sslserver", "-CAfile", tmp_path / "root", "-untrusted", tmp_path / "leaf"]
        flags += ["-crl_check", "-CRLfile", tmp_path / "crl"] if crl else []
        done = run("openssl", "verify", *flags, tmp_path / "leaf", check=False)
        return "OK" if done.returncode == 0 else re.search(r"lookup: ?(.*)|$", done.stderr)[1] or done.stderr

    return check
