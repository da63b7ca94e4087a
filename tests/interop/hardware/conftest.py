from contextlib import ExitStack

import pytest

from devices import Token, Tpm


@pytest.fixture
def softhsm(require, tmp_path, monkeypatch):
    require("softhsm2-util")
    monkeypatch.setenv("SOFTHSM2_CONF", str(tmp_path / "softhsm2.conf"))


@pytest.fixture
def token(softhsm, tmp_path):
    return Token(tmp_path)


@pytest.fixture
def start_tpm(require, tmp_path):
    require("swtpm", "tpm2")
    with ExitStack() as stack:

        def start(name="tpm"):
            tpm = Tpm(tmp_path / name)
            stack.callback(tpm.stop)
            return tpm

        yield start
