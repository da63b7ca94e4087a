"""A pytest plugin that appends each test's seconds to the file that SYMBOLON_TEST_TIMES names.

The lines are those of scripts/timed-test.sh. A test is charged with all that its worker and the worker's
descendants use while it runs, which includes the shared servers.
"""

import os
import time
from collections import defaultdict
from collections.abc import Generator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import pytest

TIMES = os.environ.get("SYMBOLON_TEST_TIMES")
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")


class Seconds(NamedTuple):
    wall: float
    user: float
    system: float


def seconds_so_far() -> Seconds:
    """Of this process and its descendants, running or ended."""
    # By the parent's id: each child's id, user ticks and system ticks. They include those of its ended children.
    children: dict[int, list[tuple[int, int, int]]] = defaultdict(list)
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
            user, system, waited_user, waited_system = map(int, fields[11:15])
            children[int(fields[1])].append((int(pid), user + waited_user, system + waited_system))
    family = [process for process in children[os.getppid()] if process[0] == os.getpid()]
    for process in family:
        family.extend(children[process[0]])
    _, users, systems = zip(*family, strict=True)
    return Seconds(time.monotonic(), sum(users) / TICKS_PER_SECOND, sum(systems) / TICKS_PER_SECOND)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    if TIMES is None:
        return (yield)
    before = seconds_so_far()
    result = yield
    used = " ".join(f"{end - start:.2f}" for start, end in zip(before, seconds_so_far(), strict=True))
    with open(TIMES, "a") as times:
        times.write(f"{used} {item.path.relative_to(Path(__file__).parent)} {item.name}\n")
    return result
