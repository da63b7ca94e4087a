"""Software stand-ins for a hardware security module and a TPM."""

import os
import socket
from pathlib import Path

from harness import BIN, Process, free_ports, run

MODULE = "/usr/lib/softhsm/libsofthsm2.so"
PIN = "pin-of-the-test"


def private_file(path, text):
    path.write_text(text)
    path.chmod(0o600)
    return path


def symbolond(*args, check=True):
    return run(BIN / "symbolond", *args, check=check)


def snapshot(directory):
    """The content of every file but the store's."""
    return {path.name: path.read_bytes() for path in directory.iterdir() if path.is_file()}


class Token:
    """A SoftHSM token in `directory`, which SOFTHSM2_CONF must name."""

    def __init__(self, directory: Path):
        self.directory = directory / "tokens"
        Path(os.environ["SOFTHSM2_CONF"]).write_text(f"directories.tokendir = {self.directory}\n")
        self.pin_file = private_file(directory / "pin", f"{PIN}\n")
        self.flags = ["--pkcs11", MODULE, "--pkcs11-token", "seals", "--pin-file", self.pin_file]
        if not self.directory.exists():
            self.directory.mkdir()
            run("softhsm2-util", "--init-token", "--free", "--label", "seals", "--pin", PIN, "--so-pin", "officer")


class Tpm:
    """A swtpm on loopback. Restarting it is a reboot: keys stay, and PCRs are reset."""

    def __init__(self, directory: Path):
        directory.mkdir(exist_ok=True)
        self._directory, self._port = directory, free_ports(2)
        self.tcti = f"swtpm:host=127.0.0.1,port={self._port}"
        self.flags = ["--tpm", "--tpm-tcti", self.tcti]
        self.start()

    def start(self):
        command = ["swtpm", "socket", "--tpm2", "--tpmstate", f"dir={self._directory}"]
        for channel, port in (("--server", self._port), ("--ctrl", self._port + 1)):
            command += [channel, f"type=tcp,port={port},bindaddr=127.0.0.1"]
        self._process = Process([*command, "--flags", "not-need-init,startup-clear"], self._directory / "log")
        self._process.wait_for("swtpm to listen", self._listens)

    def _listens(self):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self._port + 1)) == 0

    def stop(self):
        self._process.kill()

    def run(self, *args):
        return run("tpm2", *args, env={"TPM2TOOLS_TCTI": self.tcti})
