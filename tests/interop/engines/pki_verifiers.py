"""OpenSSL, GnuTLS, Java and Python's cryptography as TLS clients, and pkilint."""

import re
import subprocess
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptography.x509 import verification

from harness import run
from x509_support import WWW, parse

ALL = {"OpenSSL", "GnuTLS", "Java", "cryptography"}
# One process for all files, since it takes a second to start.
LINT = """
import sys
from pkilint.bin import lint_crl, lint_pkix_cert, lint_pkix_signer_signee_cert_chain
for files in (line.split() for line in sys.stdin):
    if len(files) == 2:
        lint_pkix_signer_signee_cert_chain.main(["lint", "-s", "WARNING", *files])
    elif files[0].endswith(".crl"):
        lint_crl.main(["lint", "-s", "WARNING", "-t", "CRL", "-p", "PKIX", *files])
    else:
        lint_pkix_cert.main(["lint", "-s", "WARNING", *files])
"""


def leads_to(root: x509.Certificate, certificate: x509.Certificate, others: list[x509.Certificate]) -> bool:
    """Whether cryptography links unexpired certificates up to a root."""
    for above in [root, *others] if certificate.not_valid_after_utc > datetime.now(UTC) else []:
        with suppress(ValueError, InvalidSignature):
            certificate.verify_directly_issued_by(above)
            if above == root or leads_to(root, above, [one for one in others if one != above]):
                return True
    return False


def ask_cryptography(root: x509.Certificate, leaf: x509.Certificate, *chain: x509.Certificate) -> str:
    # Its policy for servers is that of the web, which has no Ed25519.
    if any(isinstance(one.public_key(), ed25519.Ed25519PublicKey) for one in (root, *chain)):
        return "OK" if leads_to(root, leaf, list(chain)) else "no path"
    verifier = verification.PolicyBuilder().store(verification.Store([root])).build_server_verifier(x509.DNSName(WWW))
    try:
        verifier.verify(leaf, list(chain))
    except verification.VerificationError as error:
        return str(error)
    return "OK"


class Verifiers:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        frugal = ["-Xshare:auto", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
        command = ["java", *frugal, Path(__file__).with_name("Verifier.java")]
        self.java = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def close(self) -> None:
        self.java.communicate()

    def ask_programs(self, root: str, issued: dict, crl: str = "") -> dict[str, str]:
        """What OpenSSL and GnuTLS say to the reply of `issue`."""
        texts = {"root": root, "chain": "\n".join([issued["certificate"], *issued["ca_chain"]]), "crl": crl}
        for file, text in texts.items():
            (self.directory / file).write_text(text + "\n")
        roots, chain, revoked = (self.directory / file for file in texts)
        openssl = ["openssl", "verify", "-x509_strict", "-purpose", "sslserver", "-CAfile", roots, "-untrusted", chain]
        gnutls = ["certtool", "--verify", "--verify-hostname", WWW, "--load-ca-certificate", roots, "--infile", chain]
        commands = {
            "OpenSSL": [*openssl, *(["-crl_check", "-CRLfile", revoked] if crl else []), chain],
            "GnuTLS": [*gnutls, *(["--load-crl", revoked] if crl else [])],
        }
        results = {program: run(*command, check=False) for program, command in commands.items()}
        return {program: done.stdout + done.stderr if done.returncode else "OK" for program, done in results.items()}

    def refusals(self, root: str, issued: dict) -> dict[str, str]:
        """Of those that trust only `root`, and get the certificate and the `ca_chain` in a reply."""
        verdicts = self.ask_programs(root, issued)
        print(self.directory, file=self.java.stdin, flush=True)
        verdicts["Java"] = self.java.stdout.readline().strip()
        verdicts["cryptography"] = ask_cryptography(*map(parse, [root, issued["certificate"], *issued["ca_chain"]]))
        return {verifier: verdict for verifier, verdict in verdicts.items() if verdict != "OK"}

    def see_revoked(self, root: str, issued: dict, crl: str) -> bool:
        return all("revoked" in verdict for verdict in self.ask_programs(root, issued, crl).values())


def lint(program: str, directory: Path, documents: list[str | tuple[str, str]]) -> set[str]:
    """pkilint's warnings and errors about certificates, lists, and pairs of an issuer and its certificate."""
    lines = []
    for number, document in enumerate(documents):
        texts = [document] if isinstance(document, str) else document
        files = [directory / f"{number}-{at}.{'crl' if 'X509 CRL' in text else 'crt'}" for at, text in enumerate(texts)]
        for file, text in zip(files, texts, strict=True):
            file.write_text(text + "\n")
        lines.append(" ".join(map(str, files)))
    done = run(Path(program).with_name("python"), "-c", LINT, input="\n".join(lines))
    assert "Failed" not in done.stderr, done.stderr
    return set(re.findall(r"(\S+) \((?:WARNING|ERROR|FATAL)\)", done.stdout))
