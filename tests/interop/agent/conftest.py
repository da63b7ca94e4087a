import pytest

from applications import APPLICATIONS


@pytest.fixture(params=APPLICATIONS, ids=lambda application: application.__name__.lower())
def application(request):
    """Runs a test once for each protocol."""
    return request.param


@pytest.fixture(scope="session")
def shared_key(cluster):
    """An encryption key that no test changes."""
    cluster.cli("key", "create", "shared-key", "--purpose", "encrypt")
    return "shared-key"
