#!/usr/bin/env python3
"""Fails if a Rust test is run by no target, or the reviewer's guide names the wrong target for a test.

    cargo nextest list --message-format json | scripts/unrun-tests.py

Runs in the root of the workspace, and compares the tests in its source files with those in the executables.
"""

import json
import os
import re
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

LONG_TESTS = Path(".config/long-tests.txt")
ORDINARY_TESTS = Path(".config/ordinary-tests.txt")
GUIDE = Path("docs/reviewing.md")
# A test in the last cell of a row, and the target that the guide names for it, unless that is `make test`.
CITED_TEST = re.compile(r"`(\w+)`(?: \(make ([-a-z]+)\))?")
LONG_PYTHON_TEST = re.compile(r"^@pytest\.mark\.long\n(?:[@ )].*\n)*def (\w+)", re.MULTILINE)
# Also `#[tokio::test]`. The tests in `proptest!` have the plain attribute.
TEST_FUNCTION = re.compile(r"^[ \t$(]*#\[(?:\w+::)*test\b.*?\bfn\s+(\$?\w+)", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True)
class Function:
    """A function's name within its package. Modules are left out, because only the compiler knows a file's module."""

    package: Path
    name: str


@dataclass(frozen=True)
class CompiledTest:
    function: Function
    path: str
    is_ignored: bool

    @property
    def modules(self) -> list[str]:
        return self.path.split("::")[:-1]


def source_files() -> Iterator[Path]:
    for directory, subdirectories, files in os.walk("."):
        subdirectories[:] = sorted(name for name in subdirectories if not name.startswith("."))
        if directory == "." and "target" in subdirectories:
            subdirectories.remove("target")
        yield from (Path(directory, name) for name in sorted(files) if name.endswith(".rs"))


def written_tests() -> dict[Function, list[str]]:
    """The files of each test function."""
    places = defaultdict(list)
    for file in source_files():
        package = next(parent for parent in file.parents if (parent / "Cargo.toml").exists()).resolve()
        for name in TEST_FUNCTION.findall(file.read_text()):
            places[Function(package, name)].append(str(file))
    return places


def compiled_tests() -> Iterator[CompiledTest]:
    for suite in json.load(sys.stdin)["rust-suites"].values():
        for path, case in suite["testcases"].items():
            function = Function(Path(suite["cwd"]).resolve(), path.rpartition("::")[2])
            yield CompiledTest(function, path, case["ignored"])


def patterns(file: Path) -> list[str]:
    return [line for line in file.read_text().splitlines() if line and not line.startswith("#")]


def target_of(test: CompiledTest) -> str:
    if "constant_time" in test.modules:
        return "constant-time"
    return "long" if any(re.fullmatch(pattern, test.path) for pattern in patterns(LONG_TESTS)) else "test"


def wrong_citations(compiled: list[CompiledTest]) -> Iterator[str]:
    rows = (line for line in GUIDE.read_text().splitlines() if "](threat-model.md#" in line and line.startswith("|"))
    sources = (file.read_text() for file in Path("tests/interop").rglob("test_*.py"))
    long_python_tests = {name for source in sources for name in LONG_PYTHON_TEST.findall(source)}
    for name, stated in (cited for row in rows for cited in CITED_TEST.findall(row.split("|")[-2])):
        in_python = "long" if name in long_python_tests else "test"
        targets = {target_of(test) for test in compiled if test.function.name == name} or {in_python}
        if targets != {stated or "test"}:
            yield f"{GUIDE}: `{name}` runs in `make {min(targets)}`, not in `make {stated or 'test'}`"


def problems(written: dict[Function, list[str]], compiled: list[CompiledTest]) -> Iterator[str]:
    counts = Counter(test.function for test in compiled)
    for function, places in written.items():
        if function.name.startswith("$"):
            # A macro names these tests, so only their module can be looked for.
            modules = {part for test in compiled if test.function.package == function.package for part in test.modules}
            is_compiled = all(Path(place.removesuffix("/mod.rs")).stem in modules for place in places)
        else:
            is_compiled = counts[function] >= len(places)
        if not is_compiled:
            yield (
                f"{' or '.join(places)}: `{function.name}` is in no test executable; "
                "look for `test = false`, a missing `mod` or a `cfg`"
            )

    for file in (LONG_TESTS, ORDINARY_TESTS):
        for pattern in patterns(file):
            if not any(re.fullmatch(pattern, test.path) for test in compiled):
                yield f"{file}: `{pattern}` matches no test"
    for test in compiled:
        if test.is_ignored and target_of(test) == "test":
            yield f"`{test.path}` has `#[ignore]`, so it runs only if {LONG_TESTS} names it"


def main() -> None:
    written = written_tests()
    compiled = list(compiled_tests())
    found = [*problems(written, compiled), *wrong_citations(compiled)]
    if found:
        sys.exit("\n".join(found))
    print(f"all {sum(map(len, written.values()))} test functions run")


if __name__ == "__main__":
    main()
