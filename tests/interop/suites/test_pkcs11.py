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
from concurrent.futures import ThreadPoolExecutor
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


def test_a_token_announces_a_login_only_on_request(tokens):
    for value, count in (("0", 0), ("1", 3)):
        listed = tokens.tool("--list-slots", env={"SYMBOLON_PKCS11_ANNOUNCE_LOGIN": value})
        assert listed.stdout.count("login required") == count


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


@pytest.mark.parametrize(
    ("mechanism", "size"),
    [("ECDSA-SHA256", 10), ("ECDSA-SHA256", 100_000), ("ECDSA-SHA256", 3 << 20), ("ECDSA-SHA512", 10), ("EDDSA", 10)],
)
def test_pkcs11_tool_signs_and_verifies_messages(tokens, tmp_path, mechanism, size):
    message, signature = written(tmp_path / "message", os.urandom(size)), tmp_path / "signature"
    token, key = ("ed25519", "p11/ed") if mechanism == "EDDSA" else ("ecdsa-p256", "p11/ec")
    use = ["--token-label", token, "--id", tokens.id_of(key), "--mechanism", mechanism, "--input-file", message]
    tokens.tool(*use, "--sign", "--output-file", signature, "--signature-format", "openssl")
    digest = ["-digest", mechanism.removeprefix("ECDSA-")] if token != "ed25519" else []
    run("openssl", "pkeyutl", "-verify", "-pubin", "-inkey", tokens.public_key(key), "-rawin", "-in", message,
        "-sigfile", signature, *digest)  # fmt: skip
    tokens.tool(*use, "--sign", "--output-file", signature)
    assert "Signature is valid" in tokens.tool(*use, "--verify", "--signature-file", signature).stdout
    message.write_bytes(os.urandom(size))
    assert "Invalid signature" in tokens.tool(*use, "--verify", "--signature-file", signature).stdout


@pytest.mark.parametrize("mechanism", ["SHA256-RSA-PKCS", "SHA384-RSA-PKCS", "SHA512-RSA-PKCS", "SHA384-RSA-PKCS-PSS"])
def test_rsa_signs_and_verifies_a_long_message(tokens, tmp_path, mechanism):
    message, signature = written(tmp_path / "message", os.urandom(3 << 20)), tmp_path / "signature"
    use = ["--token-label", "rsa", "--mechanism", mechanism, "--input-file", message]
    tokens.tool(*use, "--sign", "--output-file", signature)
    options = [f"-{mechanism[:6].lower()}", *(["-sigopt", "rsa_padding_mode:pss"] if "PSS" in mechanism else [])]
    run("openssl", "dgst", "-verify", tokens.public_key("p11/rsa"), *options, "-signature", signature, message)
    assert "Signature is valid" in tokens.tool(*use, "--verify", "--signature-file", signature).stdout


def test_digests_and_random_numbers(tokens, tmp_path):
    message, output = written(tmp_path / "message", os.urandom(100_000)), tmp_path / "output"
    for name in ("SHA224", "SHA256", "SHA384", "SHA512"):
        tokens.tool("--hash", "--mechanism", name, "--input-file", message, "--output-file", output)
        assert output.read_bytes() == hashlib.new(name, message.read_bytes()).digest()
    drawn = set()
    for _ in range(2):
        tokens.tool("--generate-random", "32", "--output-file", output)
        drawn.add(output.read_bytes())
    assert list(map(len, drawn)) == [32, 32]


def test_nothing_is_written_unless_the_agent_allows_it(tokens):
    deletion = ["--token-label", "ecdsa-p256", "--delete-object", "--type", "privkey", "--label", "p11/ec"]
    assert "WRITE_PROTECTED" in tokens.tool(*deletion, check=False).stderr
    assert "generate" not in tokens.tool("--token-label", "ecdsa-p256", "--list-mechanisms").stdout
    # Request 6 destroys an object. The module would not send it.
    assert b"without --pkcs11-generate" in send(tokens.socket, b"\x06\x10private p11/ed 1")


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


def send(path, request):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(path))
        connection.sendall(b"\x01" + request)
        connection.shutdown(socket.SHUT_WR)
        return connection.makefile("rb").read()


def sign_with_a_stale_handle(path):
    """Asks for a signature of version 1 of `p11/ed` under another public key, as a module would encode that."""
    return send(path, b"\x01\x06p11/ed\x01\x20" + bytes(32) + b"\x40\xd7\x20\x01m")


def test_a_half_written_certificate_file_changes_nothing(tokens, tmp_path):
    path, chain = tmp_path / "socket", written(tmp_path / "chain", tokens.chain.read_text())
    with tokens.agent(path, "--cert", chain):
        chain.write_text(tokens.leaf.read_text()[:100])
        assert "CN=Root" in tokens.tool("--list-objects", env={"SYMBOLON_PKCS11_SOCKET": str(path)}).stdout


def test_the_holders_rules_apply(tokens, tmp_path):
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


def test_a_stopped_agent_is_an_empty_slot_that_hides_no_other_token(tokens, tmp_path, require):
    require("p11-kit", "softhsm2-util")
    env = {"SYMBOLON_PKCS11_SOCKET": str(tmp_path / "socket"), "SOFTHSM2_CONF": str(tmp_path / "softhsm.conf")}
    assert tokens.tool("--list-slots", env=env).stdout.count("(empty)") == 4
    written(tmp_path / "softhsm.conf", f"directories.tokendir = {tmp_path}\n")
    run("softhsm2-util", "--init-token", "--free", "--label", "other", "--pin", "1234", "--so-pin", "1234", env=env)
    # p11-kit reads a user's modules only if that is not root.
    modules = tmp_path / "modules"
    modules.mkdir()
    written(modules / "symbolon.module", f"module: {MODULE}\n")
    written(modules / "other.module", "module: /usr/lib/softhsm/libsofthsm2.so\n")
    proxy = next(Path("/usr/lib").glob("*/p11-kit-proxy.so"))
    script = f"mount --bind {modules} /usr/share/p11-kit/modules && pkcs11-tool --module {proxy} --list-slots"
    listed = tokens.run("unshare", "--map-root-user", "--mount", "sh", "-c", script, env=env).stdout
    assert "does not answer" in listed and re.search("token label +: other", listed)


def test_the_c_interface_under_misuse_threads_and_forks(tokens, tmp_path):
    tokens.cluster.cli("key", "create", "p11/c")
    try:
        tokens.run(sys.executable, ROOT / "tests/interop/suites/pkcs11_caller.py", MODULE, "p11/c")
    finally:
        tokens.cluster.cli("key", "revoke", "p11/c", "--reason", "tested")


# Programs that make their own keys


class Workshop:
    """An agent whose programs may generate keys below `NAME/`."""

    def __init__(self, tokens, directory, name):
        self.tokens, self.prefix, self.socket = tokens, f"{name}/", directory / "socket"
        roles = [("key-admin,signer,digest-signer", pattern) for pattern in (f"{name}/*", f"{name}-outside")]
        self.identity = tokens.cluster.identity(name, *roles)

    def agent(self):
        return self.tokens.agent(self.socket, "--pkcs11-generate", self.prefix, identity=self.identity)

    def run(self, *command, **options):
        env = {"SYMBOLON_PKCS11_SOCKET": str(self.socket), "GNUTLS_PIN": "none"}
        return self.tokens.run(*command, env=env, **options)

    def tool(self, token, *args, **options):
        return self.run("pkcs11-tool", "--module", MODULE, "--token-label", token, *args, **options)

    def labels(self, token):
        return re.findall(r"label: +(.*)", self.tool(token, "--list-objects").stdout)

    def states(self):
        """Those of its keys, by name."""
        keys = self.tokens.cluster.json("key", "list")["keys"]
        return {key["name"]: key["versions"][-1]["state"] for key in keys if key["name"].startswith(self.prefix)}


@pytest.fixture
def workshop(tokens, tmp_path, name):
    workshop = Workshop(tokens, tmp_path, name)
    with workshop.agent():
        yield workshop


@pytest.mark.parametrize(
    ("token", "curve", "mechanism"),
    [("ecdsa-p256", "prime256v1", "ECDSA-SHA256"), ("ed25519", "edwards25519", "EDDSA")],
)
def test_pkcs11_tool_generates_a_key_whose_destruction_can_be_undone(workshop, tmp_path, token, curve, mechanism):
    workshop.tool(token, "--keypairgen", "--key-type", f"EC:{curve}", "--label", "My key", "--id", "0a")
    [key] = workshop.states()
    message, signature = written(tmp_path / "message", MESSAGE), tmp_path / "signature"
    workshop.tool(token, "--set-id", "0b", "--id", "0a", "--type", "privkey")
    sign = ["--sign", "--id", "0b", "--mechanism", mechanism, "--input-file", message, "--output-file", signature]
    workshop.tool(token, *sign, "--signature-format", "openssl")
    public_key = workshop.tokens.public_key(key)
    run(
        "openssl", "pkeyutl", "-verify", "-pubin", "-inkey", public_key, "-rawin", "-in", message, "-sigfile", signature
    )

    workshop.tool(token, "--delete-object", "--type", "pubkey", "--label", "My key")
    assert (workshop.labels(token), workshop.states()) == (["My key"], {key: "active"})
    workshop.tool(token, "--delete-object", "--type", "privkey", "--label", "My key")
    assert workshop.labels(token) == []
    for command in ("undelete", "resume"):
        workshop.tokens.cluster.cli("key", command, key)
    assert workshop.labels(token) == ["My key"] * 2
    workshop.tool(token, *sign)


def test_what_cannot_be_generated_or_changed_is_refused(workshop, name, tmp_path):
    for token, options, error in (
        ("ecdsa-p256", ["--key-type", "EC:secp384r1"], "CURVE_NOT_SUPPORTED|0x140"),
        ("ecdsa-p256", ["--key-type", "EC:prime256v1", "--extractable"], "ATTRIBUTE_VALUE_INVALID"),
        ("ecdsa-p256", ["--key-type", "EC:prime256v1", "--always-auth"], "ATTRIBUTE_VALUE_INVALID"),
        ("ed25519", ["--key-type", "EC:prime256v1", "--mechanism", "0x1040"], "MECHANISM_INVALID"),
        ("rsa", ["--key-type", "rsa:2560"], "KEY_SIZE_RANGE"),
        ("rsa", ["--key-type", "rsa:2048", "--extractable"], "ATTRIBUTE_VALUE_INVALID"),
    ):
        assert re.search(error, workshop.tool(token, "--keypairgen", *options, check=False).stderr), options
    run("openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-outform", "der", "-out", tmp_path / "key")
    assert workshop.tool("ecdsa-p256", "--write-object", tmp_path / "key", "--type", "privkey", check=False).returncode
    assert not workshop.states()

    cluster, outside = workshop.tokens.cluster, f"{name}-outside"
    cluster.cli("key", "create", outside)
    assert workshop.tool("ed25519", "--delete-object", "--type", "privkey", "--label", outside, check=False).returncode
    unique_id = f"private {outside} 1".encode()
    assert b"only objects below" in send(workshop.socket, bytes([6, len(unique_id)]) + unique_id)
    generate = ["ed25519", "--keypairgen", "--key-type", "EC:edwards25519", "--label"]
    assert "ATTRIBUTE_VALUE_INVALID" in workshop.tool(*generate, outside, check=False).stderr
    assert workshop.labels("ed25519") == [outside] * 2


def test_an_empty_rsa_token_comes_last_and_an_imported_rsa_key_cannot_be_changed(workshop):
    slots = workshop.run("pkcs11-tool", "--module", MODULE, "--list-slots").stdout
    assert re.findall(r"token label +: (\S+)", slots) == ["ecdsa-p256", "ed25519", "rsa"]
    key = RsaKey(workshop.tokens.cluster, f"{workshop.prefix}old").name
    assert workshop.tool("rsa", "--delete-object", "--type", "privkey", "--label", key, check=False).returncode
    unique_id = f"private {key} 1".encode()
    assert b"does not exist" in send(workshop.socket, bytes([6, len(unique_id)]) + unique_id)
    assert workshop.states() == {key: "active"}


def test_a_locked_key_stays_whole_and_a_rotated_one_loses_its_names(workshop):
    workshop.tool("ed25519", "--keypairgen", "--key-type", "EC:edwards25519", "--label", "mine")
    cluster, [key] = workshop.tokens.cluster, workshop.states()
    cluster.cli("key", "policy", key, "--deletion-lock", "on")
    for kind in ("pubkey", "privkey"):
        assert workshop.tool("ed25519", "--delete-object", "--type", kind, "--label", "mine", check=False).returncode
    assert workshop.labels("ed25519") == ["mine"] * 2
    cluster.cli("key", "rotate", key)
    assert workshop.labels("ed25519") == [key] * 2
    earlier = f"private {key} 1".encode()
    assert b"was rotated" in send(workshop.socket, bytes([6, len(earlier)]) + earlier)


def test_a_search_follows_the_changes_of_other_threads_and_processes(workshop):
    key = f"{workshop.prefix}c"
    workshop.tokens.cluster.cli("key", "create", key)
    destroy = ["pkcs11-tool", "--module", MODULE, "--token-label", "ed25519", "-b", "--type", "privkey", "--id", "01"]
    workshop.run(sys.executable, ROOT / "tests/interop/suites/pkcs11_caller.py", MODULE, key, *destroy)


def test_a_destroyed_public_key_outlasts_a_refused_deletion_but_no_proposal_or_rotation(workshop, name, tmp_path):
    workshop.tool("ed25519", "--keypairgen", "--key-type", "EC:edwards25519", "--label", "mine")
    cluster, [key] = workshop.tokens.cluster, workshop.states()
    policy = f'forbid (principal, action == Action::"destroy key", resource == Key::"{key}");'
    cluster.cli("policy", "put", name, written(tmp_path / "policy", policy))
    delete = ["ed25519", "--delete-object", "--label", "mine", "--type"]
    workshop.tool(*delete, "pubkey")
    assert re.search("FUNCTION_REJECTED|0x200", workshop.tool(*delete, "privkey", check=False).stderr)
    assert (workshop.labels("ed25519"), workshop.states()) == (["mine"], {key: "active"})
    # A proposal may yet delete the key, and then both objects must be able to come back.
    cluster.identity(f"{name}-lead", ("auditor", "*"))
    cluster.cli("group", "add", name, f"{name}-lead")
    cluster.cli("policy", "put", name, written(tmp_path / "policy", f'@approval("1 of {name}") {policy}'))
    assert workshop.tool(*delete, "privkey", check=False).returncode
    assert workshop.labels("ed25519") == ["mine"] * 2
    workshop.tool(*delete, "pubkey")
    cluster.cli("key", "rotate", key)
    assert workshop.labels("ed25519") == [key] * 2


def test_simultaneous_certificates_stop_at_the_limit(workshop, tmp_path):
    der = written(tmp_path / "der", ssl.PEM_cert_to_DER_cert(workshop.tokens.root.read_text()))
    workshop.tool("ed25519", "--list-objects")

    def store(_):
        return workshop.tool("ed25519", "--write-object", der, "--type", "cert", "--label", "root", check=False)

    with ThreadPoolExecutor(12) as pool:
        refusals = [done.stderr for done in pool.map(store, range(72)) if done.returncode]
    assert len(refusals) == 8 and all("DEVICE_MEMORY" in refusal for refusal in refusals)
    assert workshop.labels("ed25519") == ["root"] * 64


@pytest.mark.long
def test_simultaneous_generations_stop_at_the_limit(own_cluster, tmp_path):
    path = tmp_path / "socket"
    command = [BIN / "symbolon-agent", "--pkcs11", path, "--pkcs11-generate", "made/"]
    # Generate, on slot 3, with CKM_EC_EDWARDS_KEY_PAIR_GEN and empty templates.
    generate = b"\x03\x03\xd5\x20\x00\x00"
    with Process(command, tmp_path / "log", own_cluster.env()) as agent, ThreadPoolExecutor(16) as pool:
        agent.wait_for("its socket", path.exists)
        refusals = [reply for reply in pool.map(lambda _: send(path, generate), range(520)) if reply[1]]
        assert len(refusals) == 8 and all(b"at most 512 keys" in refusal for refusal in refusals)
        listing = ["pkcs11-tool", "--module", MODULE, "--token-label", "ed25519", "--list-objects"]
        assert run(*listing, env={"SYMBOLON_PKCS11_SOCKET": str(path)}).stdout.count("Private Key Object") == 512


@pytest.mark.parametrize(("token", "kind"), [("ecdsa-p256", "ecdsa"), ("ed25519", "ed25519")])
def test_p11tool_generates_signs_stores_and_deletes(workshop, require, token, kind):
    require("p11tool")

    def p11tool(*args, url=""):
        return workshop.run("p11tool", "--provider", MODULE, "--login", "--batch", *args, f"pkcs11:token={token}{url}")

    p11tool("--generate-privkey", kind, "--label", "gnutls", *(["--curve", "secp256r1"] if kind == "ecdsa" else []))
    digest = ["--hash", "SHA512"] if kind == "ed25519" else []
    assert p11tool("--test-sign", *digest, url=";object=gnutls").stderr.count("... ok") == 3
    p11tool("--write", "--load-certificate", workshop.tokens.root, "--label", "gnutls")
    exported = p11tool("--export", url=";object=gnutls;type=cert").stdout
    assert exported.strip() == workshop.tokens.root.read_text().strip()
    p11tool("--delete", url=";object=gnutls")
    assert workshop.labels(token) == [] and "active" not in workshop.states().values()


def test_keytool_generates_a_key_and_stores_its_chain(workshop, tmp_path, require):
    require("keytool")
    config = written(tmp_path / "pkcs11.cfg", f"name = Symbolon\nlibrary = {MODULE}\nslot = 1\n")
    store = ["-keystore", "NONE", "-storetype", "PKCS11", "-storepass", "none"]
    store += ["-addprovider", "SunPKCS11", "-providerArg", config]

    def keytool(*args):
        return workshop.run("keytool", *args, *store).stdout

    keytool("-genkeypair", "-alias", "java", "-keyalg", "EC", "-groupname", "secp256r1", "-dname", "CN=Java")
    keytool("-certreq", "-alias", "java", "-file", tmp_path / "csr")
    tokens, names = workshop.tokens, [tmp_path / "csr", "--usage", "code-signing"]
    leaf = symbolon(tokens.cluster, "x509", "issue", "p11-ca", "--issuer", tokens.root, *names).stdout
    chain = written(tmp_path / "chain", leaf + tokens.root.read_text())
    keytool("-importcert", "-noprompt", "-alias", "java", "-file", chain)
    assert "Certificate chain length: 2" in keytool("-list", "-v", "-alias", "java")
    with zipfile.ZipFile(tmp_path / "app.jar", "w") as archive:
        archive.writestr("Main.class", "code")
    workshop.run("jarsigner", *store, tmp_path / "app.jar", "java")
    assert "jar verified." in run("jarsigner", "-verify", tmp_path / "app.jar").stdout
    keytool("-delete", "-alias", "java")
    assert "0 entries" in keytool("-list") and "active" not in workshop.states().values()


@pytest.mark.parametrize(("token", "algorithm"), [("ecdsa-p256", "ecdsap256sha256"), ("ed25519", "ed25519")])
def test_knot_generates_its_keys_and_signs_a_zone(workshop, tmp_path, require, token, algorithm):
    require("/usr/sbin/keymgr", "kzonesign", "kzonecheck")
    zone = "@ 60 SOA ns admin 1 60 60 60 60\n@ 60 NS ns\nns 60 A 192.0.2.1\n"
    settings = f"""
database:
  storage: {tmp_path}
keystore:
  - id: cluster
    backend: pkcs11
    config: "pkcs11:token={token};pin-value=none {MODULE}"
policy:
  - id: manual
    keystore: cluster
    algorithm: {algorithm}
    manual: on
zone:
  - domain: example.test
    file: {written(tmp_path / "example.test.zone", zone)}
    dnssec-signing: on
    dnssec-policy: manual
"""
    config = ["-c", written(tmp_path / "knot.conf", settings)]
    keymgr = ["/usr/sbin/keymgr", *config, "example.test"]
    roles = (["ksk=yes", "zsk=no"], ["ksk=no", "zsk=yes"])
    ids = [workshop.run(*keymgr, "generate", f"algorithm={algorithm}", *role).stdout.split()[0] for role in roles]
    (tmp_path / "signed").mkdir()
    workshop.run("kzonesign", *config, "--outdir", tmp_path / "signed", "example.test")
    run("kzonecheck", "--dnssec", "on", "--origin", "example.test", tmp_path / "signed/example.test.zone")
    assert "RRSIG" in (tmp_path / "signed/example.test.zone").read_text()
    workshop.run(*keymgr, "delete", ids[1])
    assert list(workshop.states().values()).count("active") == 1 and len(workshop.states()) == 2
