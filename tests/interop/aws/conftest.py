import pytest

from aws_client import ED25519, HMAC_256, connect, create


@pytest.fixture(scope="session")
def kms(agent):
    return connect(agent)


@pytest.fixture
def own_key(kms):
    """For a test that changes it. The other keys are shared."""
    return create(kms)


@pytest.fixture(scope="session")
def key(kms):
    return create(kms)


@pytest.fixture(scope="session")
def other_key(kms):
    return create(kms)


@pytest.fixture(scope="session")
def signing_key(kms):
    return create(kms, **ED25519)


@pytest.fixture(scope="session")
def mac_key(kms):
    return create(kms, **HMAC_256)
