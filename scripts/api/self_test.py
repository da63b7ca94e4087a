"""Fails unless the check judges new paths and each change in cases.txt rightly, with this compiler."""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from check import breaks, format_listing, parse_listing, unexplained_paths
from facts import facts_of
from rustdoc import Libraries


def document(modules: list[str]) -> Libraries:
    source = "\n".join(f"pub mod case{number} {{ {module} }}" for number, module in enumerate(modules))
    flags = ["-Zunstable-options", "--output-format=json", "--document-hidden-items", "--cap-lints=allow"]
    with tempfile.TemporaryDirectory() as directory:
        command = ["rustdoc", "-", "--edition=2024", "--crate-name=cases", f"--out-dir={directory}", *flags]
        subprocess.run(command, input=source, text=True, check=True, env=os.environ | {"RUSTC_BOOTSTRAP": "1"})
        return Libraries([Path(directory, "cases.json")])


def check_new_paths() -> None:
    before = "pub struct Old; impl Old { pub fn old() {} }"
    released = facts_of(document([before]), set())
    additions = "impl Old { pub const fn new() {} } pub mod more { pub struct New; } #[doc(hidden)] pub fn hidden() {}"
    current = facts_of(document([f"{before} {additions}"]), set())
    more, new = "cases::case0::more", "cases::case0::Old::new"
    for reasons, reported in [
        ({}, [new, more, f"{more}::New"]),
        ({more: "why", new: ""}, [new]),
        ({more: "why", new: "why", "cases::case0::Old::old": "why"}, ["cases::case0::Old::old"]),
    ]:
        found = re.findall(r"cases::case0[:\w]*", " ".join(unexplained_paths([released], current, "cases", reasons)))
        if found != reported:
            sys.exit(f"the API check reports {found} as new paths, given the reasons {reasons}")


def main() -> None:
    check_new_paths()
    lines = Path(__file__).with_name("cases.txt").read_text().splitlines()
    cases = [line.split("|") for line in lines if line and not line.startswith("#")]
    listing = "\n".join(format_listing(facts_of(document([before for _, before, _ in cases]), set())))
    found = list(breaks(parse_listing(listing), document([after for _, _, after in cases])))
    for number, case in enumerate(cases):
        paths = [f"cases::case{number}:", *(f"cases::_::{name}:" for name in re.findall(r"struct (\w+)", case[1]))]
        is_reported = any(line.startswith(path) for line in found for path in paths)
        if is_reported != (case[0].strip() == "breaks"):
            sys.exit(f"the API check misjudges: {'|'.join(case)}")


if __name__ == "__main__":
    main()
