"""A pytest plugin that points hvac's integration tests at an agent, in place of the Vault that they would start."""

import os
import secrets
from types import SimpleNamespace

import hvac
import pytest
from hvac.exceptions import InvalidRequest
from tests import utils
from tests.utils.hvac_integration_test_case import HvacIntegrationTestCase

# These make a key exportable. A threshold key never is.
NEED_A_WHOLE_KEY = {
    "test_backup_key_0_success",
    "test_backup_key_1_allow_plaintext_backup_false",
    "test_export_key_0_success",
    "test_export_key_1_invalid_key_type",
    "test_restore_key_0_success",
    "test_restore_key_1_success_with_force",
    "test_restore_key_2_existing_key_without_force",
}


def pytest_configure():
    client = hvac.Client(os.environ["VAULT_ADDR"], os.environ["VAULT_TOKEN"])
    version = client.sys.read_seal_status()["version"]
    utils.get_vault_version_string = lambda: version
    # The suite unmounts to get rid of its keys. Here each test has a mount of its own.
    client.sys.disable_secrets_engine = lambda path: None
    HvacIntegrationTestCase.manager = SimpleNamespace(client=client, root_token=client.token, stop=lambda: None)
    HvacIntegrationTestCase.setUpClass = classmethod(lambda _: None)


def pytest_runtest_setup(item):
    item.cls.TEST_MOUNT_POINT = f"hvac-{secrets.token_hex(6)}"


def pytest_collection_modifyitems(items):
    for item in items:
        if item.name in NEED_A_WHOLE_KEY:
            item.add_marker(pytest.mark.xfail(reason="no key can be exported", raises=InvalidRequest, strict=True))
