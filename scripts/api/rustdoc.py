"""Reads rustdoc's JSON, and finds every path by which a program can name each item of the libraries."""

import json
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

# The format of the compiler that Cargo.toml names. Another one could be misread so that a break goes unnoticed.
FORMAT_VERSION = 57

Json = Any


def variant_of(value: Json) -> tuple[str, Json]:
    """The name and the content of a Rust enum's variant, as serde writes it."""
    if isinstance(value, str):
        return value, None
    [(name, content)] = value.items()
    return name, content


def is_hidden(item: Json) -> bool:
    return {"other": "#[doc(hidden)]"} in item["attrs"]


@dataclass(frozen=True)
class Definition:
    """Where an item is defined. Unlike its id, this is the same in the document of every crate."""

    path: tuple[str, ...]
    kind: str


@dataclass(frozen=True)
class Crate:
    document: Json = field(repr=False)

    def item(self, item_id: int) -> Json:
        return self.document["index"][str(item_id)]

    def definition(self, item_id: int) -> Definition:
        summary = self.document["paths"][str(item_id)]
        return Definition(tuple(summary["path"]), summary["kind"])


@dataclass(frozen=True)
class Item:
    crate: Crate
    json: Json


@dataclass(frozen=True)
class Export:
    path: str
    definition: Definition
    is_hidden: bool


class Libraries:
    """Several crates as one API, so that an item may move between them and be re-exported."""

    def __init__(self, documents: list[Path]) -> None:
        crates = [Crate(json.loads(document.read_text())) for document in documents]
        self.items: dict[Definition, Item] = {}
        self.paths: dict[Definition, set[str]] = defaultdict(set)
        # What is exported under `#[doc(hidden)]`.
        self.hidden: set[Definition] = set()
        for crate in crates:
            version = crate.document["format_version"]
            if version != FORMAT_VERSION:
                sys.exit(
                    f"the API is not checked: this compiler's rustdoc writes format {version}, and {__file__} reads "
                    f"{FORMAT_VERSION}. Adapt it: the crate rustdoc-types has a changelog."
                )
            for item in crate.document["index"].values():
                if item["crate_id"] == 0 and str(item["id"]) in crate.document["paths"]:
                    self.items[crate.definition(item["id"])] = Item(crate, item)
        for crate in crates:
            root = crate.definition(crate.document["root"])
            self._export(Export(root.path[0].removeprefix("symbolon_"), root, is_hidden=False), frozenset())

    def _export(self, export: Export, parents: frozenset[Definition]) -> None:
        definition = export.definition
        if definition in parents:
            return
        item = self.items.get(definition)
        hides = export.is_hidden or (item is not None and is_hidden(item.json))
        if hides:
            self.hidden.add(definition)
        else:
            self.paths[definition].add(export.path)
        if item and definition.kind == "module":
            for member in exports_of(item, export.path, hides):
                self._export(member, parents | {definition})


def exports_of(module: Item, path: str, in_hidden: bool) -> Iterator[Export]:
    crate = module.crate
    for member in map(crate.item, module.json["inner"]["module"]["items"]):
        kind, inner = variant_of(member["inner"])
        hides = in_hidden or is_hidden(member)
        if kind == "impl" or (kind == "module" and inner["is_stripped"]):
            continue
        if kind != "use":
            yield Export(f"{path}::{member['name']}", crate.definition(member["id"]), hides)
        elif inner["is_glob"]:
            yield from exports_of(Item(crate, crate.item(inner["id"])), path, hides)
        else:
            yield Export(f"{path}::{inner['name']}", crate.definition(inner["id"]), hides)
