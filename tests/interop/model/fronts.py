"""The same operations on a key through the command line and each HTTP API.

`write` returns a record. Its `read` gives the bytes that it stands for, or raises.
"""

import base64
import json
from contextlib import suppress
from dataclasses import dataclass, field

import requests
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from world import Refused, Unknown


def b64(data):
    return base64.b64encode(data).decode()


def call(method, url, **more):
    try:
        answer = requests.request(method, url, timeout=60, **more)
    except requests.RequestException as error:
        raise Unknown(error) from error
    if not answer.ok:
        raise (Unknown if answer.status_code >= 500 else Refused)(answer.text.strip())
    return answer.json() if answer.content else {}


def confirm(is_valid, message):
    if not is_valid:
        raise Refused("the MAC does not verify")
    return message


@dataclass(eq=False)
class Record:
    """Something that was acknowledged."""

    # The key that protects it in the cluster; a secret has none, since nothing may destroy its key.
    key: str | None
    version: int
    expected: bytes
    read: object
    stored: object = None
    is_ciphertext: bool = False
    # The deletions that were asked for since, and not cancelled: of its "key" or its "version".
    deletions: set = field(default_factory=set)
    is_backed_up: bool = False
    may_be_lost: bool = False


class Key:
    """A key for encryption or, with `for_macs`, for derivation and MACs. What its API lacks, an administrator does."""

    def __init__(self, world, name, for_macs=False):
        self.world, self.name, self.for_macs = world, name, for_macs
        self.create()

    def __repr__(self):
        return f"{type(self).__name__} {self.name}"

    def names(self):
        """Its keys in the cluster: the one in use, and a companion that it may have."""
        return [self.name]

    def current(self):
        return self.world.json("key", "show", self.names()[0])["current"]

    def administer(self, command, *args):
        self.world.cli("key", command, self.names()[0], *args)

    def create_again(self):
        raise Refused("its name is never used again")

    def rotate(self):
        self.administer("rotate")

    def suspend(self):
        self.administer("suspend")

    def resume(self):
        self.administer("resume")

    def delete(self, wait="1h"):
        self.administer("delete", "--confirm", self.name, "--in", wait)

    def cancel(self):
        self.administer("undelete")

    def trim(self, version, wait="1h"):
        """Deletes a version, and perhaps those before it."""
        self.administer("delete", "--confirm", self.names()[0], "--version", version, "--in", wait)

    def trimmed(self, version):
        return {version}


class Cli(Key):
    def create(self):
        self.world.cli("key", "create", self.name, "--purpose", "derive" if self.for_macs else "encrypt", "--backup")

    def write(self, data):
        cli, version = self.world.cli, self.current()
        if self.for_macs:

            def derive(_=None):
                return cli("derive", self.name, data.decode(), "--version", version).encode()

            return Record(self.name, version, derive(), derive)
        file = self.world.path(data.decode(), "age")
        cli("encrypt", self.name, "--out", file, input=data.decode())
        return Record(self.name, version, data, lambda file: cli("decrypt", file).encode(), file, is_ciphertext=True)

    def rewrap(self, record):
        self.world.cli("rewrap", record.stored)
        return record.stored


class Secrets(Cli):
    """The key `secrets`. Some secrets are written through Vault's KV."""

    def __init__(self, world):
        super().__init__(world, "secrets")

    def put(self, path, data, through_vault):
        if through_vault:
            url, headers = f"{self.world.agent.vault}/v1/secret/data/{path}", {"X-Vault-Token": self.world.agent.token}
            version = call("POST", url, headers=headers, json={"data": {"v": data.decode()}})["data"]["version"]
        else:
            version = self.world.json("secret", "put", path, input=data.decode())["version"]

        def read(path):
            value = self.world.cli("secret", "get", path, "--version", version)
            return (json.loads(value)["v"] if through_vault else value).encode()

        return Record(None, version, data, read, path)


class Vault(Key):
    """Every key encrypts, and its companion makes the MACs. It can be created again under its name."""

    def _call(self, method, endpoint, name=None, rest="", **body):
        # A successor is `NAME/ID` in the cluster, which is also the key ID in the mount NAME.
        mount, _, key = (name or self.name).rpartition("/")
        url = f"{self.world.agent.vault}/v1/{mount or 'transit'}/{endpoint}/{key}{rest}"
        return call(method, url, headers={"X-Vault-Token": self._token(name or self.name)}, json=body).get("data")

    def _token(self, _name):
        return self.world.agent.token

    def names(self):
        targets = {entry["name"]: entry["target"] for entry in self.world.json("catalog", "list")["entries"]}
        name = targets.get(self.name) or self.name
        return [name, f"{name}/hmac"]

    def create(self):
        self._call("POST", "keys")

    create_again = create

    def write(self, data):
        if self.for_macs and data[-1] % 2:
            mac, (name, companion) = self._call("POST", "hmac", input=b64(data))["hmac"], self.names()

            def verify(mac):
                return confirm(self._call("POST", "verify", name, input=b64(data), hmac=mac)["valid"], data)

            return Record(companion, int(mac.split(":")[1][1:]), data, verify, mac)
        sealed, name = self._call("POST", "encrypt", plaintext=b64(data)), self.names()[0]

        def decrypt(ciphertext):
            return base64.b64decode(self._call("POST", "decrypt", name, ciphertext=ciphertext)["plaintext"])

        return Record(name, sealed["key_version"], data, decrypt, sealed["ciphertext"], is_ciphertext=True)

    def rewrap(self, record):
        return self._call("POST", "rewrap", ciphertext=record.stored)["ciphertext"]

    def rotate(self):
        self._call("POST", "keys", rest="/rotate")

    def resume(self):
        super().resume()
        with suppress(Refused):
            self.world.cli("key", "resume", self.names()[1])

    def delete(self):
        self._call("POST", "keys", rest="/config", deletion_allowed=True)
        self._call("DELETE", "keys")

    def trim(self, version):
        lowest = version + 1
        self._call("POST", "keys", rest="/config", min_decryption_version=lowest, min_encryption_version=lowest)
        self._call("POST", "keys", rest="/trim", min_available_version=lowest)

    def trimmed(self, version):
        return range(version + 1)


class Delegated(Vault):
    """The same with an application's delegated token, in an `OwnerWorld`."""

    def _token(self, name):
        # Such a token may not name a successor.
        return self.world.session.token if name == self.name else super()._token(name)


class Aws(Key):
    def _call(self, action, **body):
        agent, headers = self.world.agent, {"Content-Type": "application/x-amz-json-1.1"}
        data = json.dumps(body).encode()
        request = AWSRequest("POST", f"{agent.aws}/", headers | {"X-Amz-Target": f"TrentService.{action}"}, data)
        SigV4Auth(Credentials(agent.access_key, agent.secret_key), "kms", "us-east-1").add_auth(request)
        return call("POST", request.url, headers=dict(request.headers), data=data)

    def create(self):
        kind = {"KeySpec": "HMAC_256", "KeyUsage": "GENERATE_VERIFY_MAC"} if self.for_macs else {}
        self.id = self._call("CreateKey", **kind)["KeyMetadata"]["KeyId"]
        self.name = f"aws/{self.id}"

    def write(self, data):
        if self.for_macs:
            about = {"KeyId": self.id, "Message": b64(data), "MacAlgorithm": "HMAC_SHA_256"}
            mac = self._call("GenerateMac", **about)["Mac"]

            def verify(mac):
                return confirm(self._call("VerifyMac", Mac=mac, **about)["MacValid"], data)

            return Record(self.name, self.current(), data, verify, mac)
        blob = self._call("Encrypt", KeyId=self.id, Plaintext=b64(data))["CiphertextBlob"]

        def decrypt(blob):
            return base64.b64decode(self._call("Decrypt", CiphertextBlob=blob)["Plaintext"])

        return Record(self.name, self.current(), data, decrypt, blob, is_ciphertext=True)

    def rewrap(self, record):
        return self._call("ReEncrypt", CiphertextBlob=record.stored, DestinationKeyId=self.id)["CiphertextBlob"]

    def rotate(self):
        self._call("RotateKeyOnDemand", KeyId=self.id)

    def suspend(self):
        self._call("DisableKey", KeyId=self.id)

    def resume(self):
        self._call("EnableKey", KeyId=self.id)

    def delete(self):
        self._call("ScheduleKeyDeletion", KeyId=self.id, PendingWindowInDays=7)

    def cancel(self):
        self._call("CancelKeyDeletion", KeyId=self.id)


class Google(Key):
    def _call(self, method, rest, **body):
        url = f"{self.world.agent.gcp}/v1/projects/p/locations/global/keyRings/default/cryptoKeys{rest}"
        return call(method, url, headers={"Authorization": f"Bearer {self.world.agent.token}"}, json=body)

    def _version(self, method, version, rest, **body):
        return self._call(method, f"/{self.name}/cryptoKeyVersions/{version}{rest}", **body)

    def create(self):
        kind = {"purpose": "MAC", "versionTemplate": {"algorithm": "HMAC_SHA256"}}
        self._call("POST", f"?cryptoKeyId={self.name}", **kind if self.for_macs else {"purpose": "ENCRYPT_DECRYPT"})

    def write(self, data):
        if self.for_macs:
            version = self.current()
            mac = self._version("POST", version, ":macSign", data=b64(data))["mac"]

            def verify(mac):
                answer = self._version("POST", version, ":macVerify", data=b64(data), mac=mac)
                return confirm(answer.get("success"), data)

            return Record(self.name, version, data, verify, mac)
        sealed = self._call("POST", f"/{self.name}:encrypt", plaintext=b64(data))

        def decrypt(ciphertext):
            return base64.b64decode(self._call("POST", f"/{self.name}:decrypt", ciphertext=ciphertext)["plaintext"])

        version = int(sealed["name"].rpartition("/")[2])
        return Record(self.name, version, data, decrypt, sealed["ciphertext"])

    def rotate(self):
        self._call("POST", f"/{self.name}/cryptoKeyVersions")

    def suspend(self):
        self._version("PATCH", self.current(), "?updateMask=state", state="DISABLED")

    def resume(self):
        self._version("PATCH", self.current(), "?updateMask=state", state="ENABLED")

    def trim(self, version):
        self._version("POST", version, ":destroy")

    def restore_version(self, version):
        self._version("POST", version, ":restore")
