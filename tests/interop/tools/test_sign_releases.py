"""Follows docs/releases.md, with one generated RSA key. No tool is given a server to call."""

import getpass
import hashlib
import os
import re
import shlex
import shutil
import struct
import zipfile
from base64 import b64decode, b64encode
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from email.utils import formatdate
from pathlib import Path

import hvac
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, load_der_public_key

from harness import BIN, ROOT, Process, run, wait_for

pytestmark = pytest.mark.long

GUIDE = (ROOT / "docs/releases.md").read_text()
MODULE = BIN / "libsymbolon_pkcs11.so"
GENERATION_SECONDS = 900
# Every sample contains this, uncompressed.
CONTENT = b"the released code"


def blocks(heading):
    """The `bash` blocks of a section."""
    section = GUIDE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"```bash\n(.*?)```", section.replace(f"/usr/lib/{MODULE.name}", str(MODULE)), re.DOTALL)


class Shell:
    """Runs blocks in one directory. Each sees the variables that earlier ones exported."""

    def __init__(self, directory, env, exports=""):
        self.directory, self.env, self.exports = directory, env, exports

    def command(self, block):
        script = f"cd {shlex.quote(str(self.directory))}\n{self.exports}{block}"
        self.exports += "".join(re.findall(r"^export .*\n", block, re.MULTILINE))
        return ["bash", "-euo", "pipefail", "-c", script]

    def run(self, block, **options):
        return run(*self.command(block), env=self.env, **options)

    def refusal(self, block):
        """The output of a block that must fail."""
        done = self.run(block, check=False)
        assert done.returncode != 0, done.stdout
        return done.stdout + done.stderr

    def start(self, block):
        """Runs a block whose last line starts an agent in the background."""
        *preparation, agent = block.removesuffix(" &\n").split("\n")
        self.run("".join(f"{line}\n" for line in preparation))
        log = self.directory / "agent.log"
        log.unlink(missing_ok=True)
        process = Process(self.command(f"exec {agent}"), log, self.env)
        process.wait_for("the agent", lambda: "listening" in process.log())
        return process

    def elsewhere(self, directory, *files):
        """The same shell in another directory, with copies of some files."""
        for file in files:
            shutil.copy(self.directory / file, directory)
        exports = self.exports.replace("$PWD", shlex.quote(str(self.directory)))
        return Shell(directory, self.env | {"HOME": str(directory)}, exports)


@pytest.fixture(scope="module")
def builder(cluster, tmp_path_factory, require):
    """The build machine, with its agent and `release.crt`."""
    # scripts/setup-tests.sh installs OpenSSL's engine with it.
    require("osslsigncode")
    env = cluster.env() | {"PATH": f"{BIN}:{os.environ['PATH']}", "LC_ALL": "C"}
    shell = Shell(tmp_path_factory.mktemp("builder"), env)
    create, start, certify, restart = blocks("Create the key")
    shell.run(create, timeout=GENERATION_SECONDS)
    # From here on, a command that names no identity fails.
    del env["SYMBOLON_IDENTITY"]
    with shell.start(start):
        shell.run(certify)
    with shell.start(restart):
        yield shell


@pytest.fixture
def shell(builder, tmp_path):
    return builder.elsewhere(tmp_path, "release.crt")


def tamper(file, old=CONTENT):
    content = file.read_bytes()
    assert old in content
    file.write_bytes(content.replace(old, old.upper()))


def test_the_key_was_never_whole_and_the_builder_can_only_sign_with_it(builder, cluster, name):
    assert "never whole" in cluster.cli("key", "show", "release")
    exported = cluster.cli("key", "export-public", "release")
    assert builder.run("openssl x509 -in release.crt -noout -pubkey").stdout == exported
    cluster.cli("key", "create", name)
    for command in (f"sign {name} release.crt", "key suspend release"):
        assert "permission_denied" in builder.refusal(f"symbolon --identity builder -o json {command}")


# GnuPG


def processes_in(home):
    """The command lines of the daemons of a GnuPG directory."""
    lines = []
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            lines.append(file.read_bytes().split(b"\0"))
    return [line for line in lines if bytes(home) in line]


@contextmanager
def smart_card(shell):
    """Sets GnuPG up in the shell's directory, and stops its daemons afterwards."""
    home = shell.directory / "gnupg"
    try:
        shell.run(blocks("Set up GnuPG")[0])
        (home / "gpg.conf").write_text("disable-dirmngr\n")
        assert len(processes_in(home)) == 2
        yield
    finally:
        run("gpgconf", "--homedir", home, "--kill", "gpg-agent")
        wait_for("gpg-agent and gnupg-pkcs11-scd to end", lambda: not processes_in(home))
        run("gpgconf", "--homedir", home, "--remove-socketdir", check=False)


@pytest.fixture(scope="module")
def gnupg(builder, tmp_path_factory, require):
    """The build machine on which the key got its OpenPGP name."""
    require("gpg", "gpg-agent", "gnupg-pkcs11-scd")
    shell = builder.elsewhere(tmp_path_factory.mktemp("gpg"))
    with smart_card(shell):
        shell.run(blocks("Set up GnuPG")[1])
        yield shell


def write_repository(directory):
    """A flat repository with the package `app`."""
    source = directory.with_name("source")
    control = "Package: app\nVersion: 1\nArchitecture: all\nMaintainer: release@example.org\nDescription: App\n"
    (source / "DEBIAN").mkdir(parents=True)
    (source / "DEBIAN").chmod(0o755)
    (source / "DEBIAN/control").write_text(control)
    (source / "app").write_bytes(CONTENT)
    directory.mkdir()
    run("dpkg-deb", "-Znone", "--build", source, directory / "app.deb")
    package = (directory / "app.deb").read_bytes()
    index = f"{control}Filename: ./app.deb\nSize: {len(package)}\nSHA256: {hashlib.sha256(package).hexdigest()}\n"
    (directory / "Packages").write_text(index)
    listed = f" {hashlib.sha256(index.encode()).hexdigest()} {len(index)} Packages"
    (directory / "Release").write_text(f"Origin: example\nDate: {formatdate(usegmt=True)}\nSHA256:\n{listed}\n")


def apt_user(signer, root, repository):
    """A shell whose apt has its configuration and state below `root`, and the guide's source as its only one."""
    for directory in ("etc/apt/keyrings", "etc/apt/apt.conf.d", "var/lib/apt/lists", "var/cache/apt"):
        (root / directory).mkdir(parents=True)
    shutil.copy(signer.directory / "release.asc", root / "etc/apt/keyrings")
    source = re.search(r"^deb .*\n", GUIDE, re.MULTILINE)[0].replace("/etc/", f"{root}/etc/")
    source, count = re.subn(r"https://\S+", f"file:{repository}", source)
    assert count == 1
    (root / "etc/apt/sources.list").write_text(source)
    # Only this user can read the test's directory.
    (root / "apt.conf").write_text(f'Dir "{root}";\nAPT::Sandbox::User "{getpass.getuser()}";\n')
    return Shell(root, {"APT_CONFIG": str(root / "apt.conf"), "LC_ALL": "C"})


@pytest.mark.parametrize(("signed", "removed"), [("InRelease", "Release.gpg"), ("Release", "InRelease")])
def test_apt_accepts_the_repository_until_it_is_changed(gnupg, tmp_path, require, signed, removed):
    require("apt-get", "dpkg-deb")
    repository = tmp_path / "repo"
    write_repository(repository)
    gnupg.elsewhere(tmp_path).run(*blocks("Sign an apt repository"))
    (repository / removed).unlink()
    user = apt_user(gnupg, tmp_path / "first", repository)
    user.run("apt-get update --error-on=any && apt-get download app")
    assert CONTENT in (user.directory / "app_1_all.deb").read_bytes()

    tamper(repository / signed, b"example")
    assert "BADSIG" in apt_user(gnupg, tmp_path / "second", repository).refusal("apt-get update")


def test_another_build_machine_signs_as_the_same_openpgp_key(builder, gnupg, tmp_path, require):
    require("apt-get", "dpkg-deb")
    other = builder.elsewhere(tmp_path)
    shutil.copy(gnupg.directory / "release.asc", tmp_path)
    write_repository(tmp_path / "repo")
    with smart_card(other):
        other.run(re.search(r"`(gpg --import .*?)`", GUIDE)[1])
        other.run(*blocks("Sign an apt repository"))
    user = apt_user(gnupg, tmp_path / "root", tmp_path / "repo")
    assert "Package: app" in user.run("apt-get update --error-on=any && apt-cache show app").stdout


RPM_SPEC = f"""Name: app
Version: 1
Release: 1
Summary: {CONTENT.decode()}
License: MIT
BuildArch: noarch
%description
%files
"""


def test_rpm_accepts_the_package_until_it_is_changed(gnupg, tmp_path, require):
    require("rpmbuild", "rpmsign", "rpmkeys")
    shell = gnupg.elsewhere(tmp_path, "release.asc")
    # These keep rpm away from the machine's own database.
    macros = {"_dbpath": tmp_path / "db", "_topdir": tmp_path, "_tmppath": tmp_path, "_buildhost": "localhost"}
    (tmp_path / ".rpmmacros").write_text("".join(f"%{name} {value}\n" for name, value in macros.items()))
    assert shell.run("rpm --eval %_dbpath").stdout == f"{tmp_path}/db\n"
    (tmp_path / "app.spec").write_text(RPM_SPEC)
    shell.run("rpmbuild -bb app.spec && mv RPMS/noarch/*.rpm app.rpm")
    sign, verify = blocks("Sign an RPM")
    assert shell.run(verify).stdout == "app.rpm: digests OK\n"
    shell.run(sign)
    assert f"```text\n{shell.run(verify).stdout}```" in GUIDE

    tamper(tmp_path / "app.rpm")
    assert "SIGNATURES NOT OK" in shell.refusal(verify)


# Certificates

WINDOWS_CONSOLE, EFI_APPLICATION = 3, 10


def portable_executable(subsystem):
    """A PE32+ file with one section."""
    dos = b"MZ".ljust(60, b"\0") + struct.pack("<I", 64)
    coff = b"PE\0\0" + struct.pack("<HH12xHH", 0x8664, 1, 240, 0x22)
    optional = struct.pack("<H30xII16xII4xH38xI128x", 0x20B, 4096, 512, 8192, 512, subsystem, 16)
    section = struct.pack("<8sIIII12xI", b".text", 512, 4096, 512, 512, 0x60000020)
    return (dos + coff + optional + section).ljust(512, b"\0") + CONTENT.ljust(512, b"\0")


def test_osslsigncode_accepts_the_windows_program_until_it_is_changed(shell, tmp_path, require):
    require("osslsigncode")
    (tmp_path / "app.exe").write_bytes(portable_executable(WINDOWS_CONSOLE))
    sign, verify = blocks("Sign a Windows program")
    shell.run(sign)
    assert "Signature verification: ok" in shell.run(verify).stdout

    tamper(tmp_path / "signed.exe")
    assert "MISMATCH" in shell.refusal(verify)


def test_sbverify_accepts_the_efi_program_until_it_is_changed(shell, tmp_path, require):
    require("sbsign", "sbverify")
    (tmp_path / "app.efi").write_bytes(portable_executable(EFI_APPLICATION))
    sign, verify = blocks("Sign an EFI program")
    shell.run(sign)
    assert "Signature verification OK" in shell.run(verify).stdout

    tamper(tmp_path / "signed.efi")
    assert "Signature verification failed" in shell.refusal(verify)


def write_jar(file, entries):
    with zipfile.ZipFile(file, "w") as archive:
        for name, content in entries.items():
            archive.writestr(name, content)


def test_jarsigner_accepts_the_jar_until_it_is_changed(shell, tmp_path, require):
    require("jarsigner", "keytool")
    jar = tmp_path / "app.jar"
    write_jar(jar, {"Main.class": CONTENT})
    sign, verify = blocks("Sign a JAR")
    shell.run(sign)
    assert "jar verified." in shell.run(verify).stdout
    assert "jar verified." in shell.run("jarsigner -verify app.jar").stdout
    assert "with signer errors" in shell.refusal("jarsigner -verify -strict app.jar")

    with zipfile.ZipFile(jar) as archive:
        entries = {name: archive.read(name) for name in archive.namelist()}
    write_jar(jar, entries | {"Main.class": CONTENT.upper()})
    assert "digest error for Main.class" in shell.refusal(verify)


# Another CA


@rsa.RSAPrivateKey.register
class TransitKey:
    """Makes the calls of a CA that keeps its key in Transit, as OpenBao does with an external key."""

    def __init__(self, vault, name):
        self.vault, self.name = vault, name

    def public_key(self):
        reply = self.vault.adapter.get(f"/v1/transit/export/public-key/{self.name}/1", params={"format": "der"})
        return load_der_public_key(b64decode(reply["data"]["keys"]["1"], validate=True))

    def sign(self, data, _padding, _algorithm):
        digest = b64encode(hashlib.sha256(data).digest()).decode()
        scheme = {"prehashed": True, "hash_algorithm": "sha2-256", "signature_algorithm": "pkcs1v15"}
        reply = self.vault.write_data(f"transit/sign/{self.name}", data={"input": digest, "key_version": 1, **scheme})
        return b64decode(reply["data"]["signature"].removeprefix("vault:v1:"), validate=True)

    def certify(self, subject, public_key):
        """A certificate in DER. That of the subject `root` is the CA's own."""
        now = datetime.now(UTC)
        names = [x509.Name.from_rfc4514_string(f"CN={name}") for name in ("root", subject)]
        validity = [now - timedelta(hours=1), now + timedelta(days=1)]
        builder = x509.CertificateBuilder(*names, public_key, x509.random_serial_number(), *validity)
        builder = builder.add_extension(x509.BasicConstraints(ca=subject == "root", path_length=None), critical=True)
        return builder.sign(self, hashes.SHA256()).public_bytes(Encoding.DER)


def test_openssl_accepts_the_certificates_of_a_ca_behind_transit_until_they_are_changed(shell, cluster, tmp_path):
    [block] = blocks("Keep the root key of another CA")
    # The key that exists stands in for a second one, whose generation would take minutes.
    creation, block = block.replace("root-ca", "release").split("\n", 1)
    assert creation == "symbolon key create release --suite rsa"
    shell.env |= cluster.env()
    with shell.start(block.replace(":8200", ":0")) as agent:
        address = re.search(r"listening: --vault on (\S+)\n", agent.log())[1]
        key = TransitKey(hvac.Client(address, (tmp_path / "transit/token").read_text().strip()), "release")
        (tmp_path / "root.der").write_bytes(key.certify("root", key.public_key()))
        (tmp_path / "leaf.der").write_bytes(key.certify("server", ec.generate_private_key(ec.SECP256R1()).public_key()))
    shell.run("openssl x509 -in root.der -out root.crt")
    verify = "openssl verify -check_ss_sig -trusted root.crt root.crt leaf.der"
    assert shell.run(verify).stdout == "root.crt: OK\nleaf.der: OK\n"

    tamper(tmp_path / "leaf.der", b"server")
    assert "certificate signature failure" in shell.refusal(verify)
