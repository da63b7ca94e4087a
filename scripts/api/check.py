"""Compares the API in rustdoc's JSON with the listings of the releases. Run it through scripts/api.sh.

A listing has the path of each item, and indented below it the facts that a program can rely on. Each must stay true.
"""

import argparse
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from facts import Facts, facts_of
from rustdoc import Libraries

RELEASED = Path("tests/fixtures/released")
EXCEPTIONS = RELEASED / "api-exceptions.txt"
INDENT = "  "


def format_listing(listing: Facts) -> Iterator[str]:
    for path, facts in sorted(listing.items()):
        yield path
        # Most facts are plain trait implementations, so they share a line.
        traits = {fact for fact in facts if fact.startswith("is ")}
        yield from (INDENT + fact for fact in sorted(facts - traits))
        if traits:
            yield INDENT + "is " + " ".join(sorted(fact.removeprefix("is ") for fact in traits))


def parse_listing(text: str) -> Facts:
    listing: Facts = defaultdict(set)
    path = ""
    for line in text.splitlines():
        if not line.startswith(INDENT):
            path = line
        elif line.startswith(INDENT + "is "):
            listing[path].update(f"is {name}" for name in line.split()[1:])
        else:
            listing[path].add(line.removeprefix(INDENT))
    return listing


def still_holds(fact: str, current: set[str]) -> bool:
    # A trait may come to require less.
    if fact.startswith("requires"):
        return any(now.startswith("requires") and set(now.split()) <= set(fact.split()) for now in current)
    return fact in current


def breaks(released: Facts, libraries: Libraries) -> Iterator[str]:
    # An item that has gained a path keeps the one by which the release knew it.
    defined = {path for path, facts in released.items() if not all(fact.startswith("same as ") for fact in facts)}
    current = facts_of(libraries, defined)
    for path, facts in released.items():
        yield from (f"{path}: {fact}" for fact in facts if not still_holds(fact, current.get(path, set())))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--list", action="store_true", help="print today's listing")
    parser.add_argument("documents", nargs="+", type=Path, help="rustdoc's JSON of each library")
    arguments = parser.parse_args()
    libraries = Libraries(arguments.documents)
    if arguments.list:
        print("\n".join(format_listing(facts_of(libraries, set()))))
        return

    listings = {file.name: parse_listing(file.read_text()) for file in sorted(RELEASED.glob("api-[0-9]*.txt"))}
    if not listings or not all(listings.values()):
        sys.exit(f"a listing is missing from {RELEASED}, or is empty")
    found = {line for listing in listings.values() for line in breaks(listing, libraries)}
    accepted = {line for line in EXCEPTIONS.read_text().splitlines() if line and not line.startswith("#")}
    problems = [f"released, and no longer true: {line}" for line in sorted(found - accepted)]
    problems += [f"true again, so remove it from {EXCEPTIONS}: {line}" for line in sorted(accepted - found)]
    if problems:
        sys.exit("\n".join([*problems, "`scripts/api.sh --list` prints today's API"]))
    print(f"the API of {', '.join(listings)} is kept, with {len(found)} exceptions")


if __name__ == "__main__":
    main()
