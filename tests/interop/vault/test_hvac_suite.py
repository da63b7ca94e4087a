"""hvac's own Transit tests, unmodified."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

SUITE = "tests/integration_tests/api/secrets_engines/test_transit.py"


@pytest.mark.long
def test_hvacs_transit_suite_passes(agent, hvac_suite):
    env = os.environ | {"VAULT_ADDR": agent.vault, "VAULT_TOKEN": agent.token, "PYTHONPATH": str(Path(__file__).parent)}
    # The suite's own options need pytest-xdist.
    command = [sys.executable, "-m", "pytest", "-o", "addopts=", "-p", "hvac_suite_plugin", "--tb=short", SUITE]
    done = subprocess.run(command, cwd=hvac_suite, env=env, capture_output=True, text=True, timeout=900, check=False)
    assert done.returncode == 0 and " 40 passed, 7 xfailed" in done.stdout, done.stdout + done.stderr
