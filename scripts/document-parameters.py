#!/usr/bin/env python3
"""Writes the manual's page of parameters from the agent's tables. SYMBOLON_BIN names the directory of the programs."""

import argparse
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
PAGE = "docs/reference/parameters.md"
INTRODUCTION = """# Parameters

What the [agent](../agent.md) does with each parameter of the original service. [Compatibility](compatibility.md) has the other
differences. `symbolon-agent --parameters` prints the same as JSON, and `scripts/document-parameters.py` writes this page from that.

| Treatment | Meaning |
|---|---|
| Applied | It takes effect. A value that the agent cannot honour is refused. |
| Refused | The call fails unless the value is empty or a listed exception. False and zero usually pass too. |
| Inert | It is ignored, which cannot widen a right or weaken a protection. |

`a.b` is the field `b` of the object `a`, or of each item in the list `a`. Vault's engines are shown at their usual mounts, and
`{name..}` stands for several segments. A parameter that is not listed is unknown to the original service too, and is
[ignored](compatibility.md#in-every-api). That page also has the rules for [`null`](compatibility.md#null) and for
[PEM and private keys](compatibility.md#pem-and-private-keys).
"""  # noqa: E501


def code(names: list[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def rows(parameters: dict[str, Any]) -> Iterator[str]:
    """One for all the parameters with the same treatment and note."""
    groups: dict[tuple[str, str], list[str]] = {}
    for name, parameter in sorted(parameters.items()):
        treatment = parameter["treatment"].capitalize()
        if exceptions := parameter.get("except"):
            treatment += f", except {code(exceptions)}"
        groups.setdefault((treatment, parameter.get("note") or parameter.get("pem", "")), []).append(name)
    for (treatment, note), names in sorted(groups.items()):
        yield f"| {code(names)} | {treatment} | {note} |"


def paragraphs(tables: list[dict[str, Any]]) -> Iterator[str]:
    heading = None
    for table in tables:
        if (own := ": ".join(filter(None, [table["service"], table["section"]]))) != heading:
            heading = own
            yield f"## {heading}"
        if table["parameters"]:
            yield f"**{code(table['endpoints'])}**"
            yield "\n".join(["| Parameters | Treatment | Note |", "|---|---|---|", *rows(table["parameters"])])
        else:
            yield f"Without parameters: {code(table['endpoints'])}."


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, default=ROOT / PAGE, help="write this file instead")
    out = parser.parse_args().out
    agent = Path(os.environ.get("SYMBOLON_BIN") or ROOT / "target/debug") / "symbolon-agent"
    tables = json.loads(subprocess.run([agent, "--parameters"], check=True, stdout=subprocess.PIPE).stdout)["tables"]
    out.write_text(INTRODUCTION + "".join(f"\n{paragraph}\n" for paragraph in paragraphs(tables)))


if __name__ == "__main__":
    main()
