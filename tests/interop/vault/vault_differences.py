"""Where the agent is meant to differ from Vault. Any other difference fails test_differential.py."""

from typing import NamedTuple


class Difference(NamedTuple):
    why: str
    status: int | None = None  # The agent's, in place of Vault's.
    field: str | None = None  # Or the name of the one field that differs.


NO_WHOLE_KEY = Difference("export, convergent encryption and derived signing keys need a whole key", status=400)
NEWEST_ONLY = Difference("only the newest version encrypts, and earlier ones sign only by a key's rule", status=400)
CONTEXT_BOUND = Difference("a context is bound to the ciphertext, also if the key is not derived", status=400)
OWN_KDF = Difference("a derived key does not use HKDF", field="kdf")
NOT_DERIVABLE = Difference("a signing key cannot be derived", field="supports_derivation")
OWN_MAC = Difference("a MAC key always has 32 bytes", field="key_size")
NO_WRAPPING = Difference("the agent keeps no wrapped responses", status=400)
RENEWAL = Difference("tokens from files never expire, and clients that renew them must keep working", status=200)
KV_VERSION_LIMIT = Difference("at most 16 versions are kept", status=400)
KV_UNWRITTEN = Difference("a secret is listed from its first version on", status=404)
KV_PATHS = Difference("a secret's stored path has at most 255 bytes", status=400)
KV_HISTORY = Difference("16 versions are kept, not 10", status=200)
KV_ONE_STATE = Difference("a destroyed version no longer counts as deleted", field="deletion_time")
KV_VERSION_1 = Difference("a path of KV version 1 is explained in an error, not in a warning", field="errors")
RANDOM_LIMIT = Difference("at most 128 KiB of random bytes", status=400)
AMBIGUOUS = Difference("Vault guesses what an ambiguous request means", status=400)
CALLERS_FAULT = Difference("Vault answers a caller's mistake with 500, which clients retry", status=400)
TOO_LARGE = Difference("Vault answers an oversized body with 500, which clients retry", status=413)

# Fields that the agent leaves out of every reply.
OMITTED = {
    "who changed a secret is in the audit log": ["created_by", "deleted_by", "last_updated_by"],
    "there are no plugins": ["deprecation_status", "plugin_version", "running_plugin_version", "running_sha256"],
    "a mount has no id": ["uuid"],
}
