"""libsymbolon_pkcs11.so in unmodified programs."""

import getpass
import hashlib
import os
import re
import shutil
import socket
import ssl
import struct
import sys
import tempfile
import time
import zipfile
from pathlib import Path

import pytest

from harness import BIN, ROOT, Process, free_ports, run
from suite_support import MESSAGE, RsaKey, symbolon, written

MODULE = BIN / "libsymbolon_pkcs11.so"


class Tokens:
    """An agent for the keys `PREFIX/*`, of which `ec` and `rsa` were imported and have certificates."""

    def __init__(self, cluster, directory):
        self.cluster, self.directory, self.socket = cluster, directory, directory / "socket"
        self.root, self.leaf, self.chain = (directory / name for name in ("root.crt", "leaf.crt", "chain.crt"))
        self.env = {"SYMBOLON_PKCS11_SOCKET": str(self.socket), "PKCS11_MODULE_PATH": str(MODULE)}
        run("openssl", "ecparam", "-name", "prime256v1", "-genkey", "-out", directory / "key")
        cluster.cli("cluster", "settings", "--enable", "key-import")
        symbolon(cluster, "key", "import", "p11/ec", directory / "key")
        cluster.cli("key", "create", "p11/another")
        cluster.cli("key", "create", "p11/ed")
        cluster.cli("key", "create", "p11/schnorr", "--suite", "bip340")
        cluster.cli("key", "create", "p11-ca", "--suite", "ecdsa-p256")
        symbolon(cluster, "x509", "root", "p11-ca", "--subject", "CN=Root", "--out", self.root)
        names = ["--subject-key", "p11/ec", "--subject", "CN=Leaf", "--ip", "127.0.0.1"]
        usage = ["--usage", "server,code-signing"]
        symbolon(cluster, "x509", "issue", "p11-ca", "--issuer", self.root, *names, *usage, "--out", self.leaf)
        self.rsa, names[1] = RsaKey(cluster, "p11/rsa"), "p11/rsa"
        rsa_leaf = symbolon(cluster, "x509", "issue", "p11-ca", "--issuer", self.root, *names, *usage).stdout
        self.chain.write_text(self.leaf.read_text() + rsa_leaf + self.root.read_text())
        digests = [("digest-signer", key) for key in ("p11/ec", "p11/rsa")]
        self.identity = cluster.identity("p11", ("signer", "p11/*"), *digests)

    def agent(self, path, *args, identity=None):
        command = [BIN / "symbolon-agent", "--pkcs11", path, *args]
        agent = Process(command, Path(f"{path}.log"), self.cluster.env(identity or self.identity))
        agent.wait_for("its socket", path.exists)
        return agent

    def run(self, *command, **options):
        return run(*command, env=self.env | options.pop("env", {}), **options)

    def tool(self, *args, **options):
        return self.run("pkcs11-tool", "--module", MODULE, *args, **options)

    def id_of(self, key):
        der = ssl.PEM_cert_to_DER_cert(self.public_key(key).read_text().replace("PUBLIC KEY", "CERTIFICATE"))
        return hashlib.sha256(der).hexdigest()[:40]

    def public_key(self, key):
        return written(self.directory / "public.pem", self.cluster.cli("key", "export-public", key))


@pytest.fixture(scope="module")
def tokens(cluster, tmp_path_factory, require):
    require("pkcs11-tool")
    tokens = Tokens(cluster, tmp_path_factory.mktemp("p11"))
    with tokens.agent(tokens.socket, "--cert", tokens.chain, "--pkcs11-group"):
        assert tokens.socket.stat().st_mode & 0o777 == 0o660
        yield tokens


URIS = {"p11/ec": "pkcs11:token=ecdsa-p256;object=p11%2Fec", "p11/rsa": "pkcs11:token=rsa;object=p11%2Frsa"}


def test_pkcs11_tool_lists_keys_with_their_origin_and_certificates(tokens, tmp_path):
    assert re.findall(r"token label +: (\S+)", tokens.tool("--list-slots").stdout) == ["rsa", "ecdsa-p256", "ed25519"]
    imported = tokens.tool("--token-label", "ecdsa-p256", "--list-objects").stdout
    assert re.findall(r"label: +(\S+)", imported) == ["p11/ec", "p11/ec", "p11/ec", "CN=Root"]
    assert re.search(r"Access: +sensitive\n", imported)
    generated = tokens.tool("--token-label", "ed25519", "--list-objects").stdout
    assert "sensitive, always sensitive, never extractable, local" in generated
    certificate = ["--token-label", "ecdsa-p256", "--type", "cert", "--label", "p11/ec"]
    tokens.tool("--read-object", *certificate, "--output-file", tmp_path / "der")
    assert (tmp_path / "der").read_bytes() == ssl.PEM_cert_to_DER_cert(tokens.leaf.read_text())


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become another user")
@pytest.mark.parametrize(("options", "is_member", "is_served"), [(["--pkcs11-group"], True, True),
    (["--pkcs11-group"], False, False), ([], True, False)])  # fmt: skip
def test_another_user_needs_the_option_and_the_group(tokens, options, is_member, is_served):
    with tempfile.TemporaryDirectory() as name:
        directory, nobody = Path(name), 65534
        directory.chmod(0o755)
        module = shutil.copy(MODULE, directory)
        user = ["setpriv", f"--reuid={nobody}", f"--regid={os.getegid() if is_member else nobody}", "--clear-groups"]
        with tokens.agent(directory / "socket", *options):
            env = {"SYMBOLON_PKCS11_SOCKET": str(directory / "socket")}
            listed = tokens.run(*user, "pkcs11-tool", "--module", module, "--list-slots", env=env, check=False)
    assert ("ed25519" in listed.stdout) == is_served


@pytest.mark.parametrize(("mechanism", "size"), [("ECDSA-SHA256", 10), ("ECDSA-SHA256", 100_000), ("EDDSA", 10)])
def test_pkcs11_tool_signs_messages(tokens, tmp_path, mechanism, size):
    message, signature = written(tmp_path / "message", os.urandom(size)), tmp_path / "signature"
    token, key = ("ed25519", "p11/ed") if mechanism == "EDDSA" else ("ecdsa-p256", "p11/ec")
    files = ["--input-file", message, "--output-file", signature, "--signature-format", "openssl"]
    tokens.tool("--token-label", token, "--id", tokens.id_of(key), "--sign", "--mechanism", mechanism, *files)
    run("openssl", "pkeyutl", "-verify", "-pubin", "-inkey", tokens.public_key(key), "-rawin", "-in", message,
        "-sigfile", signature)  # fmt: skip


@pytest.mark.parametrize(("is_pss", "bits"), [(False, 256), (False, 512), (True, 256), (True, 384)])
def test_pkcs11_tool_signs_with_rsa(tokens, tmp_path, is_pss, bits):
    files = ["--input-file", written(tmp_path / "message", MESSAGE), "--output-file", tmp_path / "signature"]
    mechanism = f"SHA{bits}-RSA-PKCS{'-PSS' if is_pss else ''}"
    tokens.tool("--token-label", "rsa", "--sign", "--mechanism", mechanism, *files)
    tokens.rsa.check((tmp_path / "signature").read_bytes(), is_pss, bits)


@pytest.mark.parametrize(
    ("mechanism", "error"),
    [
        (["RSA-PKCS"], "CKR_DATA_LEN_RANGE"),
        (["RSA-X-509"], "CKR_MECHANISM_INVALID"),
        (["SHA1-RSA-PKCS"], "CKR_MECHANISM_INVALID"),
        (["SHA256-RSA-PKCS-PSS", "--salt-len", "20"], "CKR_MECHANISM_PARAM_INVALID"),
    ],
)
def test_rsa_signs_no_bare_number_and_no_other_scheme(tokens, tmp_path, mechanism, error):
    sign = ["--token-label", "rsa", "--sign", "--input-file", written(tmp_path / "message", bytes(32))]
    assert error in tokens.tool(*sign, "--mechanism", *mechanism, check=False).stderr


@pytest.mark.parametrize(
    ("key", "options"),
    [
        *(("p11/ec", [f"-sha{bits}"]) for bits in (224, 256, 384, 512)),
        ("p11/rsa", ["-sha384"]),
        ("p11/rsa", ["-sigopt", "rsa_padding_mode:pss", "-sigopt", "rsa_pss_saltlen:digest"]),
    ],
)
def test_openssl_signs_through_its_engine(tokens, key, options):
    engine = ["-engine", "pkcs11", "-keyform", "engine", "-key", URIS[key]]
    request = tokens.run("openssl", "req", "-new", *options, "-subj", "/CN=a", *engine).stdout
    checked = run("openssl", "req", "-verify", "-noout", "-pubkey", input=request)
    assert "verify OK" in checked.stderr and checked.stdout == tokens.public_key(key).read_text()


@pytest.mark.parametrize("suite", ["ecdsa-p256", "rsa"])
def test_nginx_serves_tls_from_forked_workers_after_a_rotation(tokens, tmp_path, require, name, suite):
    require("/usr/sbin/nginx")
    cluster, leaf, path = tokens.cluster, tmp_path / "leaf.crt", tmp_path / "socket"
    if suite == "rsa":
        RsaKey(cluster, name)
        run("openssl", "genrsa", "-out", tmp_path / "next")
    else:
        cluster.cli("key", "create", name, "--suite", suite)
    cluster.cli("key", "policy", name, "--earlier-versions-sign", "1d")
    names = ["--subject-key", name, "--subject", "CN=www", "--ip", "127.0.0.1"]
    symbolon(cluster, "x509", "issue", "p11-ca", "--issuer", tokens.root, *names, "--out", leaf)
    identity = cluster.identity(name, ("digest-signer", name))
    port = free_ports()
    engine = "openssl_conf = init\n[init]\nengines = engines\n[engines]\npkcs11 = pkcs11\n[pkcs11]\ninit = 1\n"
    paths = "".join(f"{kind}_temp_path {tmp_path};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    config = f"""daemon off; user {getpass.getuser()}; worker_processes 2; pid {tmp_path}/pid; events {{}}
        http {{ access_log off; {paths}
          server {{ listen 127.0.0.1:{port} ssl; ssl_protocols TLSv1.2 TLSv1.3; return 200 hello;
            ssl_certificate {leaf}; ssl_certificate_key "engine:pkcs11:pkcs11:token={suite};object={name}"; }} }}"""
    command = ["/usr/sbin/nginx", "-e", "stderr", "-c", written(tmp_path / "nginx.conf", config)]
    env = tokens.env | {"OPENSSL_CONF": str(written(tmp_path / "openssl.cnf", engine))}
    env["SYMBOLON_PKCS11_SOCKET"] = str(path)
    with tokens.agent(path, identity=identity), Process(command, tmp_path / "log", env) as nginx:
        nginx.wait_for("nginx", (tmp_path / "pid").exists)
        symbolon(cluster, "key", "rotate", name, *(["--import", tmp_path / "next"] if suite == "rsa" else []))
        time.sleep(1)  # The module's list of objects lasts this long.
        for version in ("1.2", "1.3") * 3:
            url = f"https://127.0.0.1:{port}"
            assert run("curl", "-sS", "--tls-max", version, "--cacert", tokens.root, url).stdout == "hello", nginx.log()


@pytest.mark.parametrize("key", URIS)
def test_openssh_logs_in(tokens, tmp_path, require, key):
    require("/usr/sbin/sshd")
    if os.geteuid() == 0:
        Path("/run/sshd").mkdir(exist_ok=True)
    listed = tokens.run("ssh-keygen", "-D", MODULE).stdout
    assert tokens.cluster.cli("key", "export-public", key, "--format", "ssh").split()[1] in listed
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "host")
    authorized = written(tmp_path / "authorized", next(line for line in listed.splitlines() if line.endswith(key)))
    server = written(tmp_path / "sshd", f"HostKey {tmp_path}/host\nAuthorizedKeysFile {authorized}\nStrictModes no\n")
    known = written(tmp_path / "known", "server " + (tmp_path / "host.pub").read_text())
    client = f"ProxyCommand /usr/sbin/sshd -i -f {server}\nUserKnownHostsFile {known}\nIdentityFile none\n"
    ssh = ["ssh", "-F", written(tmp_path / "ssh", client + "PreferredAuthentications publickey\n"), "-I", MODULE]
    assert tokens.run(*ssh, "server", "echo in", env={"SSH_AUTH_SOCK": ""}).stdout == "in\n"


@pytest.mark.parametrize(("key", "slot"), [("p11/ec", 1), ("p11/rsa", 0)])
def test_jarsigner_signs_with_the_whole_chain(tokens, tmp_path, require, key, slot):
    require("jarsigner")
    jar, trusted = tmp_path / "app.jar", ["-keystore", tmp_path / "trusted", "-storepass", "changeit"]
    with zipfile.ZipFile(jar, "w") as archive:
        archive.writestr("Main.class", "code")
    config = written(tmp_path / "pkcs11.cfg", f"name = Symbolon\nlibrary = {MODULE}\nslot = {slot}\n")
    store = ["-keystore", "NONE", "-storetype", "PKCS11", "-storepass", "none"]
    tokens.run("jarsigner", *store, "-addprovider", "SunPKCS11", "-providerArg", config, jar, key)
    run("keytool", "-importcert", "-noprompt", "-file", tokens.root, *trusted)
    verified = run("jarsigner", "-verify", "-verbose", "-certs", *trusted, jar).stdout
    assert "jar verified." in verified and "X.509, CN=Root" in verified and "chain is invalid" not in verified


def empty_windows_program():
    """The headers of a PE32+ file without sections."""
    dos = b"MZ".ljust(60, b"\0") + struct.pack("<I", 64)
    coff = b"PE\0\0" + struct.pack("<HH12xHH", 0x8664, 0, 240, 0x22)
    optional = struct.pack("<H30xII16xII44xI128x", 0x20B, 4096, 512, 4096, 512, 16)
    return (dos + coff + optional).ljust(1024, b"\0")


@pytest.mark.parametrize("uri", URIS.values())
def test_osslsigncode_signs_a_windows_program(tokens, tmp_path, require, uri):
    require("osslsigncode")
    program = written(tmp_path / "app.exe", empty_windows_program())
    engine = next(Path("/usr/lib").glob("*/engines-*/pkcs11.so"))
    key = ["-pkcs11engine", engine, "-pkcs11module", MODULE, "-key", uri, "-pkcs11cert", uri, "-pass", "none"]
    tokens.run("osslsigncode", "sign", *key, "-in", program, "-out", tmp_path / "signed.exe")
    assert "Succeeded" in run("osslsigncode", "verify", "-CAfile", tokens.root, "-in", tmp_path / "signed.exe").stdout


def sign_with_a_stale_handle(path):
    """Asks for a signature of version 1 of `p11/ed` under another public key, as a module would encode that."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(path))
        connection.sendall(b"\x01\x01\x06p11/ed\x01\x20" + bytes(32) + b"\x40\xd7\x20\x01m")
        connection.shutdown(socket.SHUT_WR)
        return connection.makefile("rb").read()


def test_a_half_written_certificate_file_changes_nothing(tokens, tmp_path):
    path, chain = tmp_path / "socket", written(tmp_path / "chain", tokens.chain.read_text())
    with tokens.agent(path, "--cert", chain):
        chain.write_text(tokens.leaf.read_text()[:100])
        assert "CN=Root" in tokens.tool("--list-objects", env={"SYMBOLON_PKCS11_SOCKET": str(path)}).stdout


def test_the_holders_rules_apply_and_a_stopped_agent_is_an_error(tokens, tmp_path):
    rule = ["--payload", "sshsig", "--namespace", "git"]
    tokens.cluster.cli("key", "create", "p11/limited", "--suite", "ecdsa-p256", *rule)
    path, message = tmp_path / "socket", written(tmp_path / "message", bytes(32))
    env = {"SYMBOLON_PKCS11_SOCKET": str(path)}
    sign = ["--sign", "--input-file", message, "--mechanism"]
    with tokens.agent(path, "--key", "p11/limited") as agent:
        assert path.stat().st_mode & 0o777 == 0o600
        for mechanism, reason in [("ECDSA", "digest"), ("ECDSA-SHA256", "signs only `sshsig`")]:
            # It has no name for CKR_FUNCTION_REJECTED.
            assert "(0x200)" in tokens.tool(*sign, mechanism, env=env, check=False).stderr
            assert reason in agent.log()
        assert b"is not offered" in sign_with_a_stale_handle(path)
    assert b"has another public key now" in sign_with_a_stale_handle(tokens.socket)
    tokens.cluster.cli("key", "revoke", "p11/limited", "--reason", "tested")
    assert "CKR_DEVICE_ERROR" in tokens.tool("--list-slots", env=env, check=False).stderr


def test_the_c_interface_under_misuse_threads_and_forks(tokens, tmp_path):
    tokens.cluster.cli("key", "create", "p11/c")
    try:
        tokens.run(sys.executable, ROOT / "tests/interop/suites/pkcs11_caller.py", MODULE, "p11/c")
    finally:
        tokens.cluster.cli("key", "revoke", "p11/c", "--reason", "tested")
