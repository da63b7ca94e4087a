"""Calls a PKCS#11 module directly, in a process of its own: pkcs11_caller.py MODULE ED25519-KEY [DESTROY...].

With DESTROY, a command that destroys the private key with the id 01, it also makes keys of its own.
"""

import ctypes
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from ctypes import POINTER, byref, c_ulong, c_void_p, cast, create_string_buffer

from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, utils
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

# Positions in CK_FUNCTION_LIST, after its version.
INITIALIZE, FINALIZE, OPEN, ATTRIBUTES, FIND_INIT, FIND, FIND_FINAL = 0, 1, 12, 24, 26, 27, 28
DESTROY, ENCRYPT_INIT, SIGN_INIT, SIGN, GENERATE_PAIR = 22, 29, 42, 43, 59
OK, SLOT_INVALID, ARGUMENTS_BAD, SENSITIVE, DATA_LEN_RANGE, NOT_SUPPORTED = 0, 3, 7, 0x11, 0x21, 0x54
KEY_INVALID, MECHANISM_INVALID, ACTIVE, NOT_BEGUN, SESSION_INVALID = 0x60, 0x70, 0x90, 0x91, 0xB3
TOO_SMALL, NOT_INITIALIZED, ALREADY_INITIALIZED = 0x150, 0x190, 0x191
CKA_LABEL, CKA_VALUE, CKA_SIGN, CKM_ECDSA, CKM_EDDSA, SERIAL, SLOT = 3, 0x11, 0x108, 0x1041, 0x1057, 4, 3
CKA_ID, CKM_EDWARDS_PAIR, WRITABLE = 0x102, 0x1055, 2
CLOSE, CREATE, SET_ATTRIBUTES, VERIFY_INIT, VERIFY = 13, 20, 25, 48, 49
CKA_CLASS, CKA_TOKEN, CKA_EC_POINT, CKO_PUBLIC_KEY = 0, 1, 0x181, bytes(c_ulong(2))
CKA_VERIFY, CKA_MODULUS, CKA_EXPONENT, CKA_EC_PARAMS = 0x10A, 0x120, 0x122, 0x180
CKM_SHA256_RSA, CKM_ECDSA_SHA256, P256 = 0x40, 0x1044, bytes.fromhex("06082a8648ce3d030107")
VALUE_INVALID, PROHIBITED, NOT_PERMITTED, OBJECT_INVALID, SIGNATURE_INVALID = 0x13, 0x1B, 0x68, 0x82, 0xC0

functions = POINTER(c_void_p)()
assert ctypes.CDLL(sys.argv[1]).C_GetFunctionList(byref(functions)) == OK


def call(position, *arguments):
    function = ctypes.CFUNCTYPE(c_ulong, *[c_void_p] * len(arguments))(functions[position + 1])
    return function(*arguments)


def triples(*rows):
    """An array of CK_ATTRIBUTE or CK_MECHANISM, from pairs of a type and a buffer."""
    words = [word for kind, value in rows for word in (kind, cast(value, c_void_p).value or 0, len(value or b""))]
    return (c_ulong * len(words))(*words)


def open_key():
    session, key, count, label = c_ulong(), c_ulong(), c_ulong(), sys.argv[2].encode()
    assert call(OPEN, SLOT, SERIAL, None, None, byref(session)) == OK
    assert call(FIND_INIT, session.value, triples((CKA_LABEL, label), (CKA_SIGN, b"\x01")), 2) == OK
    assert call(FIND, session.value, byref(key), 1, byref(count)) == OK and count.value == 1
    assert call(FIND_FINAL, session.value) == OK
    return session.value, key.value


def sign(session, key, data=b"data"):
    assert call(SIGN_INIT, session, triples((CKM_EDDSA, None)), key) == OK
    return call(SIGN, session, data, len(data), create_string_buffer(64), byref(c_ulong(64)))


assert call(FIND_FINAL, 1) == NOT_INITIALIZED
assert [call(INITIALIZE, None), call(INITIALIZE, None)] == [OK, ALREADY_INITIALIZED]
assert call(OPEN, 99, SERIAL, None, None, byref(c_ulong())) == SLOT_INVALID
assert call(OPEN, SLOT, SERIAL, None, None, None) == ARGUMENTS_BAD
session, key = open_key()
eddsa, length, buffer = triples((CKM_EDDSA, None)), c_ulong(), create_string_buffer(64)
assert call(ENCRYPT_INIT, session, eddsa, key) == NOT_SUPPORTED
assert [call(FIND_INIT, session, None, 1), call(SIGN_INIT, session, None, key)] == [ARGUMENTS_BAD] * 2
assert [call(SIGN_INIT, 0, eddsa, key), call(SIGN_INIT, session, eddsa, 0)] == [SESSION_INVALID, KEY_INVALID]
assert call(SIGN_INIT, session, triples((CKM_ECDSA, None)), key) == MECHANISM_INVALID

wanted = triples((CKA_VALUE, buffer), (CKA_LABEL, buffer))
assert call(ATTRIBUTES, session, key, wanted, 2) == SENSITIVE
assert (wanted[2], buffer.raw[: wanted[5]]) == (c_ulong(-1).value, sys.argv[2].encode())

assert [call(SIGN_INIT, session, eddsa, key), call(SIGN_INIT, session, eddsa, key)] == [OK, ACTIVE]
assert (call(SIGN, session, b"m", 1, None, byref(length)), length.value) == (OK, 64)
assert call(SIGN, session, b"m", 1, buffer, byref(c_ulong(63))) == TOO_SMALL
assert [call(SIGN, session, b"m", 1, buffer, byref(length)) for _ in range(2)] == [OK, NOT_BEGUN]
assert [sign(session, key, bytes(size)) for size in (0, 1 << 20, (1 << 20) + 1)] == [OK, OK, DATA_LEN_RANGE]


def create_public_key(session, *attributes):
    template, handle = [(CKA_CLASS, CKO_PUBLIC_KEY), *attributes], c_ulong()
    return call(CREATE, session, triples(*template), len(template), byref(handle)), handle.value


def verify(session, mechanism, key, signature):
    begun = call(VERIFY_INIT, session, triples((mechanism, None)), key)
    return begun or call(VERIFY, session, b"m", 1, signature, len(signature))


def session_objects():
    found, count = (c_ulong * 8)(), c_ulong()
    assert call(FIND_INIT, session, triples((CKA_TOKEN, b"\x00")), 1) == OK
    assert [call(FIND, session, found, 8, byref(count)), call(FIND_FINAL, session)] == [OK, OK]
    return found[: count.value]


# A read-only session takes a point with or without its DER header. Other sessions use the key until that one ends.
foreign, owner = ed25519.Ed25519PrivateKey.generate(), open_key()[0]
point, signed = foreign.public_key().public_bytes_raw(), foreign.sign(b"m")
codes, given = zip(
    *(create_public_key(owner, (CKA_EC_POINT, one)) for one in (point, b"\x04\x20" + point)), strict=True
)
assert (codes, session_objects()) == ((OK, OK), list(given))
for one in given:
    assert [verify(session, CKM_EDDSA, one, signature) for signature in (signed, buffer.raw)] == [OK, SIGNATURE_INVALID]
assert create_public_key(owner, (CKA_EC_POINT, point[1:])) == (VALUE_INVALID, 0)
assert create_public_key(owner, (CKA_EC_POINT, point), (CKA_TOKEN, b"\x01"))[0] != OK
unusable = create_public_key(owner, (CKA_EC_POINT, point), (CKA_VERIFY, b"\x00"))[1]
assert verify(session, CKM_EDDSA, unusable, signed) == NOT_PERMITTED
assert call(SET_ATTRIBUTES, session, unusable, triples((CKA_VERIFY, b"\x01")), 1) == PROHIBITED
assert [call(DESTROY, session, given[0]) for _ in range(2)] == [OK, OBJECT_INVALID]
assert [verify(session, CKM_EDDSA, one, signed) for one in given] == [KEY_INVALID, OK]
assert (call(CLOSE, owner), verify(session, CKM_EDDSA, given[1], signed), session_objects()) == (OK, KEY_INVALID, [])


def check_session_key(slot, mechanism, signature, *attributes):
    own = c_ulong()
    assert call(OPEN, slot, SERIAL, None, None, byref(own)) == OK
    code, public = create_public_key(own.value, *attributes)
    verdicts = [verify(own.value, mechanism, public, one) for one in (signature, signature[::-1])]
    assert [code, *verdicts] == [OK, OK, SIGNATURE_INVALID]


if not sys.argv[3:]:
    foreign = rsa.generate_private_key(65537, 2048)
    numbers = (CKA_MODULUS, foreign.public_key().public_numbers().n.to_bytes(256)), (CKA_EXPONENT, b"\x01\x00\x01")
    check_session_key(0, CKM_SHA256_RSA, foreign.sign(b"m", padding.PKCS1v15(), SHA256()), *numbers)
    foreign = ec.generate_private_key(ec.SECP256R1())
    point = foreign.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
    signed = b"".join(half.to_bytes(32) for half in utils.decode_dss_signature(foreign.sign(b"m", ec.ECDSA(SHA256()))))
    check_session_key(1, CKM_ECDSA_SHA256, signed, (CKA_EC_PARAMS, P256), (CKA_EC_POINT, b"\x04\x41" + point))


def in_child(work):
    if (child := os.fork()) == 0:
        signal.alarm(100)
        try:
            os._exit(0 if work() else 1)
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0


in_child(lambda: sign(session, key) == OK)

# Another thread is often inside the module when this one forks.
done = threading.Event()
results = []


def keep_busy():
    own = open_key()
    results.append(sign(*own))
    while not done.is_set():
        call(FIND_INIT, own[0], None, 0)
        call(FIND_FINAL, own[0])


threads = [threading.Thread(target=keep_busy, daemon=True) for _ in range(3)]
for thread in threads:
    thread.start()
for _ in range(20):
    in_child(lambda: call(INITIALIZE, None) == OK and sign(*open_key()) == OK)
done.set()
for thread in threads:
    thread.join()
assert results == [OK] * 3


def find(session, key_id):
    found, count = c_ulong(), c_ulong()
    assert call(FIND_INIT, session, triples((CKA_ID, key_id), (CKA_SIGN, b"\x01")), 2) == OK
    assert [call(FIND, session, byref(found), 1, byref(count)), call(FIND_FINAL, session)] == [OK, OK]
    return found.value if count.value else None


def generate(key_id):
    own, private = c_ulong(), c_ulong()
    assert call(OPEN, SLOT, SERIAL | WRITABLE, None, None, byref(own)) == OK
    templates = (None, 0, triples((CKA_ID, key_id)), 1)
    pair = (byref(c_ulong()), byref(private))
    assert call(GENERATE_PAIR, own.value, triples((CKM_EDWARDS_PAIR, None)), *templates, *pair) == OK
    assert find(own.value, key_id) == private.value
    return own.value, private.value


def generate_and_destroy(number):
    """The searches of the other threads list the token meanwhile."""
    key_id = f"key {number}".encode()
    own, private = generate(key_id)
    assert (call(DESTROY, own, private), find(own, key_id)) == (OK, None)


if sys.argv[3:]:
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(generate_and_destroy, range(12)))
    own, _ = generate(b"\x01")
    subprocess.run(sys.argv[3:], check=True)
    signal.alarm(100)
    while find(own, b"\x01"):
        pass
assert [sign(session, key), call(FINALIZE, None), call(FINALIZE, None)] == [OK, OK, NOT_INITIALIZED]
