"""Generates an RSA key whose two objects have different labels, which pkcs11-tool cannot do.

Usage: generate_pair.py MODULE PUBLIC-LABEL PRIVATE-LABEL
"""

import ctypes
import sys
from ctypes import byref, c_char_p, c_ulong, c_void_p

CKA_TOKEN, CKA_LABEL, CKA_MODULUS_BITS = 0x1, 0x3, 0x121
CKM_RSA_PKCS_KEY_PAIR_GEN, READ_WRITE_SESSION = 0x0, 0x6
# Places in CK_FUNCTION_LIST, which starts with its version.
INITIALIZE, GET_SLOT_LIST, OPEN_SESSION, GENERATE_KEY_PAIR = 1, 5, 13, 60


class Field(ctypes.Structure):
    """CK_ATTRIBUTE or CK_MECHANISM."""

    _fields_ = (("kind", c_ulong), ("value", c_char_p), ("length", c_ulong))


def template(values):
    fields = [Field(kind, value, len(value)) for kind, value in {CKA_TOKEN: b"\1", **values}.items()]
    return (Field * len(fields))(*fields), c_ulong(len(fields))


def main(module, public_label, private_label):
    def call(place, *args):
        return ctypes.CFUNCTYPE(c_ulong)(functions[place])(*args)

    functions = ctypes.POINTER(c_void_p)()
    ctypes.CDLL(module).C_GetFunctionList(byref(functions))
    slots, count, session = (c_ulong * 16)(), c_ulong(16), c_ulong()
    assert call(INITIALIZE, None) == call(GET_SLOT_LIST, 1, slots, byref(count)) == 0
    public = template({CKA_LABEL: public_label.encode(), CKA_MODULUS_BITS: bytes(c_ulong(2048))})
    private = template({CKA_LABEL: private_label.encode()})
    mechanism = Field(CKM_RSA_PKCS_KEY_PAIR_GEN)
    # Only the token for RSA has the mechanism.
    for slot in slots[: count.value]:
        call(OPEN_SESSION, c_ulong(slot), c_ulong(READ_WRITE_SESSION), None, None, byref(session))
        handles = byref(c_ulong()), byref(c_ulong())
        if call(GENERATE_KEY_PAIR, session, byref(mechanism), *public, *private, *handles) == 0:
            return
    sys.exit("no token has generated the key")


if __name__ == "__main__":
    main(*sys.argv[1:])
