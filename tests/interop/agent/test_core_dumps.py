"""A program that crashes leaves no key or plaintext in a core file."""

import fcntl
import os
import resource
import signal
import subprocess
import termios
from pathlib import Path

import pytest

from harness import BIN, wait_for


def dumps_core(command, env, directory):
    """Aborts a program while it reads its standard input."""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, env=env, cwd=directory) as program:
        _, most = resource.getrlimit(resource.RLIMIT_CORE)
        resource.prlimit(program.pid, resource.RLIMIT_CORE, (most, most))
        os.write(program.stdin.fileno(), b"-")
        wait_for("it to read", lambda: fcntl.ioctl(program.stdin, termios.FIONREAD, bytes(4)) == bytes(4))
        program.send_signal(signal.SIGABRT)
        ended = os.waitid(os.P_PID, program.pid, os.WEXITED | os.WNOWAIT)
    assert ended.si_status == signal.SIGABRT
    return ended.si_code == os.CLD_DUMPED


@pytest.mark.parametrize("program", ["symbolon", "age-plugin-symbolon", "symbolon-agent"])
def test_a_program_that_handles_plaintexts_dumps_no_core(cluster, shared_key, tmp_path, program):
    # Any other pattern would put the control's core file outside this directory.
    if "/" in Path("/proc/sys/kernel/core_pattern").read_text() or not dumps_core(["cat"], None, tmp_path):
        pytest.skip("this machine writes no core files into the working directory")
    arguments = {
        "symbolon": ["encrypt", shared_key],
        "age-plugin-symbolon": ["--age-plugin=identity-v1"],
        "symbolon-agent": ["--vault", "127.0.0.1:0", "--token-file", "/dev/stdin"],
    }
    assert not dumps_core([BIN / program, *arguments[program]], os.environ | cluster.env(), tmp_path)
