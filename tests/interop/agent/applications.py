"""The same small application, written with each service's real client. None of them retries."""

from base64 import b64decode, b64encode
from contextlib import contextmanager
from functools import cache

import boto3
import botocore.config
import botocore.exceptions
import hvac
from google.api_core.exceptions import GoogleAPICallError
from google.auth.exceptions import RefreshError
from google.cloud import kms
from google.oauth2.credentials import Credentials

TIMEOUT = 60


class Refused(Exception):
    """`kind` is the client's name for the error."""

    def __init__(self, kind, error):
        super().__init__(f"{kind}: {error}")
        self.kind = kind


def encoded(data):
    return b64encode(data).decode()


class Vault:
    UNAUTHENTICATED = DENIED = "Forbidden"
    UNAUTHENTIC = "InvalidRequest"
    UNAVAILABLE = "VaultDown"

    def __init__(self, agent, credentials=None):
        self.client = hvac.Client(agent.vault, (credentials or agent).token, timeout=TIMEOUT)

    @contextmanager
    def _transit(self):
        try:
            yield self.client.secrets.transit
        except hvac.exceptions.VaultError as error:
            raise Refused(type(error).__name__, error) from error

    def encrypt(self, key, plaintext, context="test"):
        with self._transit() as transit:
            reply = transit.encrypt_data(key, encoded(plaintext), context=encoded(context.encode()))
        return reply["data"]["ciphertext"]

    def decrypt(self, key, ciphertext, context="test"):
        with self._transit() as transit:
            reply = transit.decrypt_data(key, ciphertext, context=encoded(context.encode()))
        return b64decode(reply["data"]["plaintext"])

    def sign(self, key, message):
        with self._transit() as transit:
            return b64decode(transit.sign_data(key, encoded(message))["data"]["signature"].split(":")[2])

    @staticmethod
    def altered(ciphertext):
        prefix, _, payload = ciphertext.rpartition(":")
        return f"{prefix}:{encoded(Aws.altered(b64decode(payload)))}"


class Aws:
    UNAUTHENTICATED = "UnrecognizedClientException"
    DENIED = "AccessDeniedException"
    UNAUTHENTIC = "InvalidCiphertextException"
    UNAVAILABLE = "DependencyTimeoutException"
    # It caches the service's model, which is slow to load.
    session = staticmethod(cache(boto3.Session))

    def __init__(self, agent, credentials=None):
        self.client = self.session().client(
            "kms",
            endpoint_url=agent.aws,
            region_name="us-east-1",
            aws_access_key_id=(credentials or agent).access_key,
            aws_secret_access_key=(credentials or agent).secret_key,
            config=botocore.config.Config(retries={"total_max_attempts": 1}),
        )

    @contextmanager
    def _kms(self):
        try:
            yield self.client
        except botocore.exceptions.ClientError as error:
            raise Refused(error.response["Error"]["Code"], error) from error

    def encrypt(self, key, plaintext, context="test"):
        with self._kms() as client:
            reply = client.encrypt(KeyId=key, Plaintext=plaintext, EncryptionContext={"context": context})
        return reply["CiphertextBlob"]

    def decrypt(self, key, ciphertext, context="test"):
        with self._kms() as client:
            reply = client.decrypt(KeyId=key, CiphertextBlob=ciphertext, EncryptionContext={"context": context})
        return reply["Plaintext"]

    def sign(self, key, message):
        with self._kms() as client:
            return client.sign(KeyId=key, Message=message, SigningAlgorithm="ED25519_SHA_512")["Signature"]

    @staticmethod
    def altered(ciphertext):
        return ciphertext[:-1] + bytes([ciphertext[-1] ^ 1])


class Gcp:
    # The client answers a 401 by trying to refresh its token.
    UNAUTHENTICATED = "RefreshError"
    DENIED = "Forbidden"
    UNAUTHENTIC = "BadRequest"
    UNAVAILABLE = "ServiceUnavailable"
    KEYS = "projects/p/locations/global/keyRings/default/cryptoKeys"

    def __init__(self, agent, credentials=None):
        self.client = kms.KeyManagementServiceClient(
            credentials=Credentials((credentials or agent).token),
            transport="rest",
            client_options={"api_endpoint": agent.gcp},
        )

    def _call(self, method, resource, **request):
        try:
            return method({"name": f"{self.KEYS}/{resource}", **request}, retry=None, timeout=TIMEOUT)
        except (GoogleAPICallError, RefreshError) as error:
            raise Refused(type(error).__name__, error) from error

    def encrypt(self, key, plaintext, context="test"):
        aad = context.encode()
        return self._call(self.client.encrypt, key, plaintext=plaintext, additional_authenticated_data=aad).ciphertext

    def decrypt(self, key, ciphertext, context="test"):
        aad = context.encode()
        return self._call(self.client.decrypt, key, ciphertext=ciphertext, additional_authenticated_data=aad).plaintext

    def sign(self, key, message):
        return self._call(self.client.asymmetric_sign, f"{key}/cryptoKeyVersions/1", data=message).signature

    altered = staticmethod(Aws.altered)


APPLICATIONS = [Vault, Aws, Gcp]


def outcome(call, *args):
    """The result of a call, or the kind of its error."""
    try:
        return call(*args)
    except Refused as refused:
        return refused.kind


def round_trip(application, key):
    return application.decrypt(key, application.encrypt(key, b"card number")) == b"card number"
