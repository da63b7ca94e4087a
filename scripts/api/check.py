"""Compares the API in rustdoc's JSON with the listings of the releases. Run it through scripts/api.sh.

A listing has the path of each item, and indented below it the facts that a program can rely on. Each must stay true.
"""

import argparse
import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from facts import Facts, facts_of
from rustdoc import Libraries

RELEASED = Path("tests/fixtures/released")
EXCEPTIONS = RELEASED / "api-exceptions.txt"
ADDITIONS = RELEASED / "api-additions.txt"
INDENT = "  "
# The library that gains no path without a reason.
CLOSED = "protocol"
# A fact that gives its item a path of its own: a method or an associated constant.
MEMBER = re.compile(r"(?:(?:const|async|unsafe) )*fn (\w+)[(<]|const (\w+):")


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


def current_facts(released: Facts, libraries: Libraries) -> Facts:
    """Today's facts. An item that has gained a path keeps the one by which the release knew it."""
    defined = {path for path, facts in released.items() if not all(fact.startswith("same as ") for fact in facts)}
    return facts_of(libraries, defined)


def breaks(released: Facts, libraries: Libraries) -> Iterator[str]:
    current = current_facts(released, libraries)
    for path, facts in released.items():
        yield from (f"{path}: {fact}" for fact in facts if not still_holds(fact, current.get(path, set())))


def paths_of(listing: Facts) -> set[str]:
    members = ((path, MEMBER.match(fact)) for path, facts in listing.items() for fact in facts)
    return set(listing) | {f"{path}::{member[1] or member[2]}" for path, member in members if member}


def is_within(path: str, outer: str) -> bool:
    return f"{path}::".startswith(f"{outer}::")


def unexplained_paths(listings: list[Facts], current: Facts, library: str, reasons: dict[str, str]) -> Iterator[str]:
    """The library's new paths that have no reason, and the reasons that no path needs."""
    new = {path for path in paths_of(current).difference(*map(paths_of, listings)) if is_within(path, library)}
    for path in sorted(new):
        if not any(reason and is_within(path, outer) for outer, reason in reasons.items()):
            yield f"a new public path: {path}; move it to {library}::internal, or give its reason in {ADDITIONS}"
    yield from (f"not new, so remove it from {ADDITIONS}: {path}" for path in sorted(reasons.keys() - new))


def entries(file: Path) -> list[str]:
    return [line for line in file.read_text().splitlines() if line and not line.startswith("#")]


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
    newest = listings[max(listings, key=lambda name: [int(part) for part in re.findall(r"\d+", name)])]
    found = {line for listing in listings.values() for line in breaks(listing, libraries)}
    accepted = set(entries(EXCEPTIONS))
    problems = [f"released, and no longer true: {line}" for line in sorted(found - accepted)]
    problems += [f"true again, so remove it from {EXCEPTIONS}: {line}" for line in sorted(accepted - found)]
    reasons = {path: reason.strip() for path, _, reason in (line.partition(": ") for line in entries(ADDITIONS))}
    problems += unexplained_paths(list(listings.values()), current_facts(newest, libraries), CLOSED, reasons)
    if problems:
        sys.exit("\n".join([*problems, "`scripts/api.sh --list` prints today's API"]))
    print(f"the API of {', '.join(listings)} is kept, with {len(found)} exceptions and {len(reasons)} additions")


if __name__ == "__main__":
    main()
