#!/usr/bin/env python3
"""Writes a bill of materials in CycloneDX, and the licence texts of the crates in it. Neither has a path or a time.

    scripts/sbom.py DIRECTORY CARGO-ARGUMENTS

It asks `cargo tree`, because `cargo metadata` and the tools that read it include whatever the tests' features add.
"""

import json
import re
import subprocess
import sys
import tomllib
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

LICENCE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)


@dataclass(frozen=True, order=True)
class Crate:
    name: str
    version: str

    @property
    def purl(self) -> str:
        return f"pkg:cargo/{self.name}@{quote(self.version)}"


def output(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def dependencies(selection: list[str]) -> dict[Crate, set[Crate]]:
    """Each crate that is linked into a program, with its direct dependencies."""
    graph: dict[Crate, set[Crate]] = {}
    ancestors: list[Crate] = []
    tree = output(
        "cargo", "tree", "--edges", "normal,no-proc-macro", "--prefix", "depth", "--format", " {p}", *selection
    )
    for depth, name, version in re.findall(r"^(\d+) (\S+) v(\S+)", tree, re.MULTILINE):
        crate = Crate(name, version)
        graph.setdefault(crate, set())
        del ancestors[int(depth) :]
        if ancestors:
            graph[ancestors[-1]].add(crate)
        ancestors.append(crate)
    return graph


def bill(graph: dict[Crate, set[Crate]], packages: dict[Crate, Any]) -> dict[str, Any]:
    locked = tomllib.loads(Path("Cargo.lock").read_text())["package"]
    checksums = {Crate(entry["name"], entry["version"]): entry.get("checksum") for entry in locked}

    def component(crate: Crate) -> dict[str, Any]:
        described: dict[str, Any] = {
            "type": "library",
            "bom-ref": crate.purl,
            "name": crate.name,
            "version": crate.version,
        }
        if checksum := checksums[crate]:
            described |= {"purl": crate.purl, "hashes": [{"alg": "SHA-256", "content": checksum}]}
        if licence := packages[crate]["license"]:
            # Older crates write `MIT/Apache-2.0`.
            described["licenses"] = [{"expression": re.sub(r"\s*/\s*", " OR ", licence)}]
        return described

    ours = sorted(crate for crate in graph if not checksums[crate])
    product = {"type": "application", "bom-ref": "symbolon", "name": "symbolon", "version": ours[0].version}
    compiler = {"type": "application", "name": "rustc", "version": output("rustc", "--version").split()[1]}
    edges = {"symbolon": ours} | {crate.purl: sorted(graph[crate]) for crate in sorted(graph)}
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": product, "tools": {"components": [compiler]}},
        "components": [component(crate) for crate in sorted(graph)],
        "dependencies": [{"ref": ref, "dependsOn": [crate.purl for crate in used]} for ref, used in edges.items()],
    }


def licence_texts(package: Any) -> list[str]:
    # A crate that links a C library has that library's licence in a folder.
    patterns = ["*", "*/*"] if package["links"] else ["*"]
    paths = sorted(path for pattern in patterns for path in Path(package["manifest_path"]).parent.glob(pattern))
    texts = [
        path.read_text("utf-8", "replace").strip() for path in paths if LICENCE_FILE.match(path.name) and path.is_file()
    ]
    return texts or [f"Licensed under {package['license']}. The crate contains no licence file."]


def notices(graph: dict[Crate, set[Crate]], packages: dict[Crate, Any]) -> str:
    users: dict[str, list[str]] = defaultdict(list)
    for crate in sorted(crate for crate in graph if packages[crate]["source"]):
        for text in dict.fromkeys(licence_texts(packages[crate])):
            users[text].append(f"{crate.name} {crate.version}")
    sections = [f"{'=' * 80}\n{', '.join(crates)}\n\n{text}\n" for text, crates in users.items()]
    return "\n".join(["Symbolon's programs contain these crates. Some offer a choice of licences.\n", *sections])


def main(directory: Path, selection: list[str]) -> None:
    graph = dependencies(selection)
    host = output("rustc", "--print", "host-tuple").strip()
    metadata = output(
        "cargo", "metadata", "--locked", "--all-features", "--format-version=1", "--filter-platform", host
    )
    packages = {Crate(package["name"], package["version"]): package for package in json.loads(metadata)["packages"]}
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "sbom.cdx.json").write_text(json.dumps(bill(graph, packages), indent=1) + "\n", "utf-8")
    (directory / "THIRD-PARTY-LICENSES").write_text(notices(graph, packages), "utf-8")


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    main(Path(sys.argv[1]), sys.argv[2:])
