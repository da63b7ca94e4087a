"""The published voucher, against a model of its specification and OpenSSL's ML-DSA."""

import sys

from harness import ROOT, run


def test_an_independent_implementation_agrees_with_the_vector():
    checked = run(sys.executable, "-B", ROOT / "protocol/tests/vectors/check_voucher.py")
    assert "a voucher for 2 signatures agrees" in checked.stdout
