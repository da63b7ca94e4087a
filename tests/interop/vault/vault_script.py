"""The calls that test_differential.py sends to both Vault and the agent. Each function gets a mount of its own."""

from vault_differences import (
    AMBIGUOUS,
    CALLERS_FAULT,
    CONTEXT_BOUND,
    KV_HISTORY,
    KV_ONE_STATE,
    KV_PATHS,
    KV_UNWRITTEN,
    KV_VERSION_1,
    KV_VERSION_LIMIT,
    NEWEST_ONLY,
    NO_WHOLE_KEY,
    NO_WRAPPING,
    NOT_DERIVABLE,
    OWN_KDF,
    OWN_MAC,
    RANDOM_LIMIT,
    RENEWAL,
    TOO_LARGE,
)
from vault_support import b64

TEXT, OTHER, BAD = b64(b"card 4242"), b64(b"\x00\xff other"), "not base64!"


def keys(transit):
    transit.list("keys")
    transit.get("keys/k")
    transit.delete("keys/k", says="not found")
    for action in ("config", "rotate", "trim"):
        transit.post(f"keys/k/{action}", min_available_version=1)
    transit.post("keys/k")
    transit.post("keys/k")
    transit.post("keys/k", type="ed25519")
    transit.put("keys/Sign_1.a-b", type="ed25519", auto_rotate_period="36h", differs=NOT_DERIVABLE)
    transit.get("keys/Sign_1.a-b", differs=NOT_DERIVABLE)
    transit.post("keys/mac", type="hmac", key_size=32)
    transit.post("keys/derived", derived=True, differs=OWN_KDF)
    transit.post("keys/chacha", type="chacha20-poly1305")
    for name in ("k", "mac", "chacha"):
        transit.get(f"keys/{name}")
    transit.list("keys")
    transit.list("keys/")
    transit.get("keys?list=true")
    transit.get("keys?list=maybe")
    transit.get("keys")
    transit.get("keys/k/")
    transit.post("keys/k/")
    transit.get("config/keys")
    transit.post("config/keys", disable_upsert=False)

    transit.post("keys/bad", type="rot13")
    transit.post("keys/bad", type=7)
    transit.post("keys/bad", derived="maybe")
    transit.post("keys/bad", convergent_encryption=True)
    transit.post("keys/bad", key_size=32)
    transit.post("keys/bad", type="hmac", key_size=16)
    transit.post("keys/bad", type="hmac", key_size=32, derived=True, differs=CALLERS_FAULT)
    transit.post("keys/long", type="hmac", key_size=64, differs=OWN_MAC)
    for period in ("59m", "soon", -1):
        transit.post("keys/bad", auto_rotate_period=period)
    transit.get("keys/bad")
    for name in ("-k", "k.", "a%20b", "a/b"):
        transit.post(f"keys/{name}")

    transit.post("keys/open", exportable=True, allow_plaintext_backup=True, differs=NO_WHOLE_KEY)
    transit.get("export/encryption-key/open", differs=NO_WHOLE_KEY)
    transit.get("backup/open", differs=NO_WHOLE_KEY)
    transit.get("export/encryption-key/k")
    transit.get("export/public-key/Sign_1.a-b")
    transit.get("export/public-key/Sign_1.a-b/latest")
    transit.get("export/public-key/Sign_1.a-b/v1")
    transit.get("export/public-key/Sign_1.a-b/2")
    transit.get("export/public-key/k", differs=CALLERS_FAULT)
    transit.get("export/public-key/absent")


def versions(transit):
    def config(**fields):
        transit.post("keys/k/config", **fields)

    ciphertexts = [transit.post("encrypt/k", plaintext=TEXT)["ciphertext"]]
    for _ in range(2):
        transit.post("keys/k/rotate")
        ciphertexts.append(transit.post("encrypt/k", plaintext=TEXT)["ciphertext"])
    first, second, _ = ciphertexts
    for version in (0, 3, "3", 4, -1, "new"):
        transit.post("encrypt/k", plaintext=TEXT, key_version=version)
    transit.post("encrypt/k", plaintext=TEXT, key_version=2, differs=NEWEST_ONLY)
    transit.post("decrypt/k", ciphertext=transit.post("rewrap/k", ciphertext=first)["ciphertext"])

    config()
    config(min_decryption_version=4)
    config(min_encryption_version=4)
    config(min_decryption_version=-1)
    config(min_encryption_version=-1)
    config(min_decryption_version=3, min_encryption_version=2)
    config(auto_rotate_period="30m")
    for period in ("30d", 7200, "1.5h", "1h30m", "0"):
        config(auto_rotate_period=period)
    transit.post("keys/k/trim", min_available_version=1)
    config(min_decryption_version="2")
    transit.post("decrypt/k", ciphertext=first, says="too old")
    transit.post("rewrap/k", ciphertext=first, says="too old")
    transit.post("decrypt/k", ciphertext=second)
    config(min_decryption_version=0)
    transit.post("decrypt/k", ciphertext=first)

    config(min_decryption_version=2, min_encryption_version=3)
    transit.post("encrypt/k", plaintext=TEXT, key_version=2)
    transit.post("keys/k/trim")
    for version in (3, 0, -1, 2, 2, 1):
        transit.post("keys/k/trim", min_available_version=version)
    config(min_decryption_version=1)
    config(min_encryption_version=0)
    transit.get("keys/k")
    transit.post("decrypt/k", ciphertext=first, says="too old")
    transit.post("decrypt/k", ciphertext=second)


def deletion(transit):
    for _ in range(2):
        ciphertext = transit.post("encrypt/k", plaintext=TEXT)["ciphertext"]
        mac = transit.post("hmac/k", input=TEXT)["hmac"]
        transit.post("keys/k/rotate")
        transit.delete("keys/k", says="deletion is not allowed")
        transit.post("keys/k/config", deletion_allowed=True)
        transit.delete("keys/k")
        transit.delete("keys/k")
        transit.get("keys/k")
        transit.list("keys")
        transit.post("decrypt/k", ciphertext=ciphertext, says="encryption key not found")
        transit.post("keys/k")
        transit.list("keys")
        transit.post("decrypt/k", ciphertext=ciphertext, says="message authentication failed")
        transit.post("verify/k", input=TEXT, hmac=mac)


def encryption(transit):
    transit.post("decrypt/k", ciphertext="vault:v1:AAAA", says="encryption key not found")
    transit.post("rewrap/k", ciphertext="vault:v1:AAAA", says="encryption key not found")
    transit.post("encrypt/k", says="missing plaintext")
    transit.post("encrypt/k", plaintext=TEXT, type="ed25519")
    transit.post("encrypt/k", plaintext=TEXT, type="rot13")
    transit.get("keys/k")
    for plaintext in (TEXT, OTHER, "", TEXT + "\n", b64(bytes(100_000))):
        transit.post("decrypt/k", ciphertext=transit.post("encrypt/k", plaintext=plaintext)["ciphertext"])
    for plaintext in (BAD, "QQ", "-_-_", 7, [TEXT]):
        transit.post("encrypt/k", plaintext=plaintext)
    transit.post("encrypt/k", plaintext=None, differs=AMBIGUOUS)
    transit.post("encrypt/k", plaintext=TEXT, nonce=b64(bytes(12)))
    transit.post("encrypt/k", plaintext=TEXT, nonce="", context="", associated_data="", batch_input=None)
    transit.post("encrypt/k", plaintext=TEXT, plaintxt=TEXT, says="unrecognized parameters: [plaintxt]")

    ciphertext = transit.post("encrypt/k", plaintext=TEXT)["ciphertext"]
    payload = ciphertext.removeprefix("vault:v1:")
    altered = payload[:-8] + ("B" if payload[-8] == "A" else "A") + payload[-7:]
    transit.post("decrypt/k", ciphertext=f"vault:v1:{altered}", says="message authentication failed")
    transit.post("decrypt/k", ciphertext=f"vault:v2:{payload}", says="version is too new")
    transit.post("decrypt/k", ciphertext=payload, says="no prefix")
    transit.post("decrypt/k", ciphertext=ciphertext + "\n")
    for broken in ("", "vault:v1", "vault:v1:", "vault:v1:AAAA", f"vault:v1:{BAD}", f"vault:vx:{payload}"):
        transit.post("decrypt/k", ciphertext=broken)
        transit.post("rewrap/k", ciphertext=broken)
    transit.post("decrypt/k")
    transit.post("encrypt/other", plaintext=TEXT)
    transit.post("decrypt/other", ciphertext=ciphertext, says="message authentication failed")

    transit.post("keys/signs", type="ed25519", differs=NOT_DERIVABLE)
    transit.post("encrypt/signs", plaintext=TEXT)
    transit.post("decrypt/signs", ciphertext=ciphertext)
    transit.post("datakey/plaintext/signs")


def context(transit):
    plain = transit.post("encrypt/plain", plaintext=TEXT, associated_data=OTHER)["ciphertext"]
    for data in (OTHER, TEXT, ""):
        transit.post("decrypt/plain", ciphertext=plain, associated_data=data)
    transit.post("rewrap/plain", ciphertext=plain)
    transit.post("encrypt/plain", plaintext=TEXT, associated_data=BAD, differs=CALLERS_FAULT)
    transit.post("encrypt/plain", plaintext=TEXT, context=BAD)
    plain = transit.post("encrypt/plain", plaintext=TEXT, context=TEXT)["ciphertext"]
    transit.post("decrypt/plain", ciphertext=plain, context=TEXT)
    transit.post("decrypt/plain", ciphertext=plain, differs=CONTEXT_BOUND)

    for value in (TEXT, OTHER, b64(b"long" * 5000)):
        derived = transit.post("encrypt/derived", plaintext=TEXT, context=value)["ciphertext"]
        derived = transit.post("rewrap/derived", ciphertext=derived, context=value)["ciphertext"]
        transit.post("decrypt/derived", ciphertext=derived, context=value)
        transit.post("decrypt/derived", ciphertext=derived, context=b64(b"x"), says="message authentication failed")
    transit.get("keys/derived", differs=OWN_KDF)
    transit.post("decrypt/derived", ciphertext=derived, says="missing 'context'")
    transit.post("encrypt/derived", plaintext=TEXT, says="missing 'context'")
    transit.post("datakey/wrapped/derived", says="missing 'context'")
    wrapped = transit.post("datakey/wrapped/derived", context=TEXT)["ciphertext"]
    transit.post("decrypt/derived", ciphertext=wrapped, context=TEXT, random="plaintext")
    transit.post("keys/same", derived=True, convergent_encryption=True, differs=NO_WHOLE_KEY)
    transit.post("keys/signs", derived=True, type="ed25519", differs=NO_WHOLE_KEY)


def data_keys(transit):
    transit.post("datakey/plaintext/k", says="encryption key not found")
    transit.post("keys/k")
    for bits in (128, 256, "512", 64, 0):
        transit.post("datakey/plaintext/k", bits=bits, random="plaintext")
    transit.post("datakey/wrapped/k")
    transit.post("datakey/wrapped/k", key_version=2)
    transit.post("datakey/other/k")
    key = transit.post("datakey/plaintext/k", random="plaintext")
    assert transit.post("decrypt/k", ciphertext=key["ciphertext"], random="plaintext")["plaintext"] == key["plaintext"]


def batches(transit):
    def batch(path, *items, **fields):
        return transit.post(path, batch_input=items, **fields).get("batch_results")

    def ciphertexts(results):
        return [{"ciphertext": result["ciphertext"]} for result in results]

    good, bad = {"plaintext": TEXT, "reference": "good"}, {"plaintext": BAD, "reference": "bad"}
    sealed = ciphertexts(batch("encrypt/k", good, {"plaintext": OTHER}, {"plaintext": ""}))
    batch("encrypt/k", good, plaintext=BAD)
    batch("encrypt/k", good, bad, good)
    batch("encrypt/k", good, bad, partial_failure_response_code=207)
    batch("encrypt/k", bad, bad, partial_failure_response_code=207)
    batch("encrypt/k", good, {}, differs=CALLERS_FAULT)
    batch("encrypt/k", good, {"plaintext": 7}, differs=CALLERS_FAULT)
    batch("encrypt/k", good, good | {"key_version": 2})
    batch("encrypt/k", good, good | {"context": TEXT})
    batch("decrypt/k", *sealed)
    batch("decrypt/k", *ciphertexts(batch("rewrap/k", *sealed)))
    for path in ("decrypt/k", "rewrap/k"):
        batch(path, sealed[0] | {"reference": "good"}, {"ciphertext": "vault:v1:AAAA", "reference": "bad"})
        batch(path, sealed[0], sealed[0] | {"context": TEXT})
        batch(path, {"ciphertext": "x"})
    batch("decrypt/k", sealed[0], {"ciphertext": "x"}, partial_failure_response_code=200)
    many = batch("encrypt/k", *({"plaintext": b64(b"%d" % number)} for number in range(150)))
    batch("decrypt/k", *ciphertexts(many))

    one, two = ciphertexts(batch("encrypt/derived", good | {"context": TEXT}, good | {"context": OTHER}))
    batch("decrypt/derived", one | {"context": TEXT}, two | {"context": TEXT}, two | {"context": OTHER})

    transit.post("keys/s", type="ed25519", differs=NOT_DERIVABLE)
    inputs = [{"input": TEXT, "reference": "good"}, {"input": BAD, "reference": "bad"}, {}, {"input": ""}]
    for action, field in (("sign", "signature"), ("hmac", "hmac")):
        proof = {field: batch(f"{action}/s", *inputs)[0][field]}
        batch(f"{action}/s", {"input": BAD})
        batch("verify/s", *(item | proof for item in inputs), {"input": TEXT, field: "vault:v9:AAAA"})
        batch("verify/s", inputs[0] | proof, inputs[0])
    batch("verify/s", {"input": TEXT, "signature": "vault:v1:AAAA"}, {"input": TEXT, "hmac": "vault:v1:AAAA"})
    for path in ("encrypt/k", "decrypt/k", "rewrap/k", "sign/s", "hmac/s", "verify/s"):
        batch(path)
    transit.post("encrypt/k", batch_input="text", differs=CALLERS_FAULT)


def signatures(transit):
    transit.post("sign/s", input=TEXT, says="signing key not found")
    transit.post("verify/s", input=TEXT, signature="vault:v1:AAAA", says="key not found")
    transit.post("keys/s", type="ed25519", differs=NOT_DERIVABLE)
    first = transit.post("sign/s", input=TEXT)["signature"]
    for message in (TEXT, OTHER, "", BAD):
        transit.post("verify/s", input=message, signature=first)
    transit.post("verify/s", signature=transit.post("sign/s")["signature"])
    transit.post("sign/s", input=BAD)
    for path in ("sign/s/sha2-512", "sign/s/sha1", "sign/s/none", "sign/s/md5", "sign/s/sha2-256/more"):
        transit.post(path, input=TEXT)
    transit.post("sign/s", input=TEXT, hash_algorithm="sha3-256", signature_algorithm="pss", salt_length="auto")
    transit.post("sign/s", input=TEXT, hash_algorithm="md5")
    transit.post("sign/s", input=TEXT, marshaling_algorithm="xml")
    transit.post("sign/s", input=TEXT, prehashed=False, context=TEXT)
    transit.post("sign/s", input=TEXT, prehashed=True)
    transit.post("sign/s/sha2-512", input=b64(bytes(64)), prehashed=True)
    transit.post("sign/s", input=TEXT, signature_context=TEXT)
    jws = transit.post("sign/s", input=TEXT, marshaling_algorithm="jws")["signature"]
    transit.post("verify/s", input=TEXT, signature=jws, marshaling_algorithm="jws")
    transit.post("verify/s", input=TEXT, signature=jws)
    for broken in ("", "x", "vault:v1", "vault:v1:", "vault:v1:AAAA", f"vault:v1:{BAD}", "vault:vx:AAAA"):
        transit.post("verify/s", input=TEXT, signature=broken)
    transit.post("verify/s", input=TEXT, signature=first, hmac=first, differs=AMBIGUOUS)
    relabelled = first.replace(":v1:", ":v2:")
    transit.post("verify/s", input=TEXT, signature=relabelled, says="version is too new")

    transit.post("keys/s/rotate", differs=NOT_DERIVABLE)
    for signature in (first, relabelled, transit.post("sign/s", input=TEXT, key_version="0")["signature"]):
        transit.post("verify/s", input=TEXT, signature=signature)
    transit.post("sign/s", input=TEXT, key_version=1, differs=NEWEST_ONLY)
    transit.post("sign/s", input=TEXT, key_version=3, differs=CALLERS_FAULT)
    transit.post("keys/s/config", min_decryption_version=2, min_encryption_version=2, differs=NOT_DERIVABLE)
    transit.post("verify/s", input=TEXT, signature=first, says="too old")
    transit.post("keys/s/trim", min_available_version=2, differs=NOT_DERIVABLE)
    transit.get("export/public-key/s")

    transit.post("keys/k")
    transit.post("sign/k", input=TEXT, says="does not support signing")
    transit.post("verify/k", input=TEXT, signature=first)


def macs(transit):
    transit.post("hmac/k", input=TEXT, says="key not found")
    transit.post("verify/k", input=TEXT, hmac="vault:v1:AAAA", says="key not found")
    transit.post("keys/k")
    transit.post("keys/mac", type="hmac", key_size=32)
    for key in ("k", "mac"):
        transit.post(f"verify/{key}", input=TEXT, hmac="vault:v1:AAAA")
        first = transit.post(f"hmac/{key}", input=TEXT)["hmac"]
        assert transit.post(f"hmac/{key}/sha2-256", input=TEXT)["hmac"] == first
        transit.post(f"verify/{key}", input=OTHER, hmac=first)
        transit.post(f"verify/{key}", input=TEXT, hmac=first.replace(":v1:", ":v2:"), says="version is too new")
        transit.post(f"keys/{key}/rotate")
        transit.post(f"verify/{key}", input=TEXT, hmac=first)
        transit.post(f"verify/{key}", input=TEXT, hmac=transit.post(f"hmac/{key}", input=TEXT)["hmac"])
        assert transit.post(f"hmac/{key}", input=TEXT, key_version=1)["hmac"] == first
        for version in (3, -1):
            transit.post(f"hmac/{key}", input=TEXT, key_version=version)
        transit.post(f"keys/{key}/config", min_encryption_version=2)
        transit.post(f"hmac/{key}", input=TEXT, key_version=1)
        transit.post(f"verify/{key}", input=TEXT, hmac=first)
        transit.post(f"keys/{key}/config", min_decryption_version=2)
        transit.post(f"verify/{key}", input=TEXT, hmac=first, says="too old")
    for algorithm in ("sha2-224", "sha2-384", "sha2-512", "sha3-256"):
        mac = transit.post("hmac/k", input=TEXT, algorithm=algorithm)["hmac"]
        transit.post(f"verify/k/{algorithm}", input=TEXT, hmac=mac)
        transit.post("verify/k", input=TEXT, hmac=mac, algorithm=algorithm)
        transit.post("verify/k", input=TEXT, hmac=mac, hash_algorithm=algorithm)
        transit.post("verify/k", input=TEXT, hmac=mac)
    transit.post("verify/k", hmac=transit.post("hmac/k", input="")["hmac"])
    transit.post("hmac/k")
    transit.post("hmac/k", input=BAD)
    transit.post("hmac/k/md5", input=TEXT)
    for broken in ("x", "vault:v2", f"vault:v2:{BAD}"):
        transit.post("verify/k", input=TEXT, hmac=broken)
    transit.post("encrypt/mac", plaintext=TEXT)
    transit.list("keys")


def tools(transit):
    for path in ("random", "random/1", "random/platform", "random/all/48", "random/131072", "/sys/tools/random/8"):
        transit.post(path)
    for path in ("random/0", "random/moon", "random/moon/8", "random/platform/many"):
        transit.post(path)
    transit.post("random/131073", differs=RANDOM_LIMIT)
    transit.post("random", bytes=5, format="hex")
    transit.post("random/7", bytes=5)
    transit.post("random", bytes=-1)
    transit.post("random", format="octal")
    for bits in (224, 256, 384, 512):
        transit.post(f"hash/sha2-{bits}", input=TEXT)
        transit.post("hash", input=OTHER, algorithm=f"sha3-{bits}", format="base64")
    transit.post("/sys/tools/hash", input=TEXT)
    transit.post("hash", input="")
    transit.post("hash")
    transit.post("hash", input=BAD)
    transit.post("hash/md5", input=TEXT)
    transit.post("hash", input=TEXT, format="octal")


def protocol(transit):
    transit.post("keys/k")
    for token in ("wrong", ""):
        transit.get("keys/k", token=token, says="permission denied")
        transit.get("/auth/token/lookup-self", token=token, says="permission denied")
    transit.get("keys/k", token="", headers={"Authorization": f"Bearer {transit.token}"})
    transit.get("keys/k", headers={"X-Vault-Wrap-TTL": "60"}, differs=NO_WRAPPING)
    for body in (b"[]", b'"text"', b"\xff", b"null", b""):
        transit.post("hash", body=body)
    for body in (b"{", b'{"input": }'):
        transit.post("hash", body=body, differs=CALLERS_FAULT)
    transit.post("hash", body=b'{"input": ""}', headers={"Content-Type": "application/x-www-form-urlencoded"})
    transit.post("hash", body=b'{"input": "%s"}' % (b"A" * (33 << 20)), differs=TOO_LARGE)
    for path in ("encrypt/k", "random", "keys/k/rotate", "keys/k/config", "datakey/plaintext/k", "sign/k/sha2-256"):
        transit.get(path)
    transit.delete("encrypt/k")
    transit.list("keys/k")
    transit.call("TRACE", "keys/k")
    for path in ("nothing", "encrypt", "keys/k/nothing", "/nothing/here"):
        transit.post(path)


def system(transit):
    for page in ("health", "health?activecode=299", "health?activecode=x", "seal-status", "init", "leader"):
        transit.get(f"/sys/{page}", token="")
    transit.call("HEAD", "/sys/health", token="")
    transit.get("/auth/token/lookup-self")
    transit.post("/auth/token/renew-self", differs=RENEWAL)
    transit.get("/sys/internal/ui/mounts/secret/a/b")
    transit.get("/sys/nothing")


def kv_data(kv):
    kv.get("data/app")
    kv.post("data/app", data={"user": "ann"}, options={"cas": 1}, says="check-and-set")
    kv.post("data/app", data={"user": "ann"}, options={"cas": 0})
    kv.post("data/app", data={"user": "bob"}, options={"cas": 0}, says="check-and-set")
    kv.put("data/app", data={"user": "zoë", "n": 2**40, "deep": {"a": [1, None], "b": 0.5}}, options={"cas": "1"})
    for query in ("", "?version=0", "?version=1", "?version=3", "?version=-1", "?version=x"):
        kv.get(f"data/app{query}")
    kv.post("data/app", data={}, options={})
    kv.get("data/app?versoin=1", says="unrecognized parameters: [versoin]")
    for path in ("/secret/app/config", "/secret/keys/stripe"):
        kv.post(path, password="x", differs=KV_VERSION_1)
        kv.get(path, differs=KV_VERSION_1)
    kv.get("data/app")
    kv.post("data/app", says="no data provided")
    kv.post("data/app", user="ann", says="no data provided")
    kv.post("data/app", data="text")
    kv.post("data/app", data={}, options={"cas": "x"})
    kv.post("data/", data={})
    kv.post("data/app/", data={})
    kv.get("data/app/")
    kv.delete("metadata/app/", differs=AMBIGUOUS)

    kv.patch("data/patched", data={"a": 1})
    kv.post("data/patched", data={"a": 1, "b": {"c": 2, "d": 3}, "e": [4]})
    kv.patch("data/patched", data={"a": None, "b": {"c": None, "f": 5}, "e": [6]})
    kv.patch("data/patched", data={"a": 7}, options={"cas": 1}, says="check-and-set")
    kv.patch("data/patched", data={"a": 8}, options={"cas": 2})
    kv.patch("data/patched")
    kv.patch("data/patched", data={"a": 9}, headers={"Content-Type": "application/json"})
    kv.get("data/patched")
    for query in ("", "?depth=1", "?version=1", "?version=9"):
        kv.get(f"subkeys/patched{query}")
    kv.get("subkeys/absent")


def kv_deletion(kv):
    def show():
        kv.get("metadata/app")
        for version in (0, 1, 2, 3):
            kv.get(f"data/app?version={version}")

    kv.delete("data/app")
    kv.delete("metadata/app")
    for action in ("delete", "undelete", "destroy"):
        kv.post(f"{action}/app", versions=[1])
        kv.post(f"{action}/app")
        kv.post(f"{action}/app", versions=[])
    for number in (1, 2, 3):
        kv.post("data/app", data={"n": number})
    kv.delete("data/app")
    kv.post("delete/app", versions=[1, 9])
    show()
    kv.get("subkeys/app")
    kv.patch("data/app", data={"n": 0})
    kv.post("data/app", data={}, options={"cas": 0})
    kv.list("metadata")
    kv.post("undelete/app", versions=["1", "3"])
    show()
    kv.post("delete/app", versions="1,2")
    show()
    kv.post("undelete/app", versions=1)
    kv.post("undelete/app", versions="2")
    kv.post("destroy/app", versions=[2, 3, 9])
    kv.post("undelete/app", versions=[2, 3])
    kv.post("delete/app", versions=[2, 3])
    show()
    kv.post("data/app", data={"n": 4}, options={"cas": 3})
    show()
    kv.delete("metadata/app")
    show()
    kv.post("data/app", data={"n": 1}, options={"cas": 0})
    show()
    kv.delete("data/app")
    kv.post("destroy/app", versions=[1])
    kv.get("data/app", differs=KV_ONE_STATE)


def kv_metadata(kv):
    kv.list("metadata")
    for path in ("a", "a/b", "a/c/d", "ab", "Z_y.x@w"):
        kv.post(f"data/{path}", data={"path": path})
    for folder in ("", "/", "/a", "/a/", "/a/c", "/a/b", "/absent"):
        kv.list(f"metadata{folder}")
    kv.get("metadata/a?list=true")
    kv.get("metadata/a/c")
    kv.list("data/a")
    kv.get("config")
    kv.post("config", max_versions=0, cas_required=False, delete_version_after="0s")
    kv.post("metadata/a", max_versions=0, delete_version_after="0s")
    kv.patch("metadata/absent", max_versions=0)
    for path in ("application,prod", "My%20App/db:5432", "My%20App/a=%25%23%3F*", "-%C3%A9", "@a", "a,b", "a+2Cb+@"):
        kv.post(f"data/names/{path}", data={"path": path})
        kv.get(f"data/names/{path}")
    kv.list("metadata/names")
    kv.list("metadata/names/My%20App")
    kv.post(f"data/{'a' * 256}", data={}, differs=KV_PATHS)
    for _ in range(10):
        kv.post("data/a", data={})
    kv.get("data/a?version=1", differs=KV_HISTORY)


def kv_settings(kv):
    kv.post("metadata/a", custom_metadata={"owner": "ann", "team": "shop"})
    kv.get("metadata/a")
    kv.get("data/a")
    kv.list("metadata", differs=KV_UNWRITTEN)
    kv.post("metadata/a", cas_required=True, max_versions=2)
    kv.post("data/a", data={}, says="check-and-set")
    for version in range(4):
        kv.post("data/a", data={"n": version}, options={"cas": version})
    kv.patch("metadata/a", custom_metadata={"team": None, "tier": "1"})
    for path in ("data/a", "data/a?version=3", "metadata/a"):
        kv.get(path)
    kv.post("metadata/a", custom_metadata={"only": "this"}, delete_version_after="90m")
    kv.post("data/a", data={}, options={"cas": 4})
    kv.get("metadata/a")
    kv.delete("metadata/a")
    kv.get("metadata/a")
    kv.post("config", cas_required=True, max_versions=3, delete_version_after="1h")
    kv.get("config")
    kv.post("data/b", data={}, says="check-and-set")
    kv.post("data/b", data={}, options={"cas": 0})
    kv.get("metadata/b")
    kv.post("metadata/b", custom_metadata={f"{number:0128}": "v" * 512 for number in range(64)})
    kv.get("metadata/b")
    kv.post("metadata/b", max_versions=17, differs=KV_VERSION_LIMIT)


TRANSIT = [keys, versions, deletion, encryption, context, data_keys, batches, signatures, macs, tools, protocol, system]
KV = [kv_data, kv_deletion, kv_metadata, kv_settings]
