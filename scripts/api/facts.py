"""States what a program can rely on about each item, so that a compatible change only adds facts."""

from collections import defaultdict
from collections.abc import Iterator

from rustdoc import Definition, Item, Json, Libraries, is_hidden, variant_of
from syntax import Syntax

# By the path of their item.
Facts = dict[str, set[str]]

# Stands for the modules of an item that has no public path.
UNNAMED = "::_::"
STANDARD_LIBRARY = {"std", "core", "alloc"}
# No stable program can name these, and compilers differ in them.
UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin", "StructuralPartialEq", "TrivialClone"}


def facts_of(libraries: Libraries, preferred_paths: set[str]) -> Facts:
    """An item's facts stand under one of its paths: a preferred one, or else the shortest."""
    pending = list(libraries.paths)
    seen = set(pending)

    def name_of(definition: Definition) -> str:
        crate = definition.path[0]
        name = definition.path[-1]
        if definition not in libraries.items:
            # Other crates move their items between private modules.
            return name if crate in STANDARD_LIBRARY else f"{crate}::{name}"
        # A program can use a type that a signature mentions, even if it cannot name it. A hidden type promises nothing.
        if definition not in seen and definition not in libraries.hidden:
            seen.add(definition)
            pending.append(definition)
        unnamed = crate.removeprefix("symbolon_") + UNNAMED + name
        paths = libraries.paths.get(definition, set())
        candidates = paths & preferred_paths or {unnamed} & preferred_paths or paths or {unnamed}
        return min(candidates, key=lambda path: (not path.startswith("protocol"), len(path), path))

    facts: Facts = defaultdict(set)
    while pending:
        definition = pending.pop()
        name = name_of(definition)
        for path in libraries.paths.get(definition, set()) - {name}:
            facts[path].add("mod" if definition.kind == "module" else f"same as {name}")
        if item := libraries.items.get(definition):
            facts[name].update(Describer(item, Syntax(item.crate, name_of)).facts())
    return facts


class Describer:
    def __init__(self, item: Item, syntax: Syntax) -> None:
        self.item = item.json
        self.crate = item.crate
        self.syntax = syntax

    def facts(self) -> Iterator[str]:
        kind, inner = variant_of(self.item["inner"])
        syntax = self.syntax
        if kind in {"struct", "enum", "trait", "type_alias"}:
            yield f"{kind}{syntax.parameters(inner['generics'])}{syntax.where(inner['generics'])}"
        match kind:
            case "module":
                yield "mod"
            case "macro":
                yield "macro"
            case "function":
                yield from self.function("", inner)
            case "constant" | "static":
                yield f"{kind}: {syntax.type(inner['type'])}"
            case "type_alias":
                yield f"= {syntax.type(inner['type'])}"
            case "struct":
                yield from self.fields(self.item, inner["kind"])
                yield from self.implementations(inner["impls"])
            case "enum":
                yield from self.variants(inner["variants"])
                yield from self.implementations(inner["impls"])
            case "trait":
                yield from self.trait(inner)
            case _:
                raise ValueError(f"unknown kind of item: {kind} {self.item['name']}")

    def function(self, name: str, function: Json) -> Iterator[str]:
        yield self.syntax.function(name, function)
        if function["header"]["is_const"]:
            yield f"const fn {name}".rstrip()

    def fields(self, owner: Json, layout: Json) -> Iterator[str]:
        """Of a struct or a variant. If a program can write all of them out, there must never be more."""
        kind, inner = variant_of(layout)
        if inner is None:
            ids = []
        elif kind == "tuple":
            ids = inner
        else:
            ids = inner["fields"] + [None] * inner["has_stripped_fields"]
        fields = [self.crate.item(field_id) for field_id in ids if field_id is not None]
        types = {field["name"]: field["inner"]["struct_field"] for field in fields if not is_hidden(field)}
        written = [f"{name}: {self.syntax.type(type_)}" for name, type_ in sorted(types.items())]
        yield from (f"field {field}" for field in written)
        if len(types) == len(ids) and "non_exhaustive" not in owner["attrs"]:
            names = " ".join(sorted(types))
            yield "unit" if inner is None else f"exhaustive ({names})" if kind == "tuple" else f"exhaustive {{{names}}}"

    def variants(self, ids: list[int]) -> Iterator[str]:
        variants = list(map(self.crate.item, ids))
        if "non_exhaustive" not in self.item["attrs"]:
            # In their order, which casts and derived comparisons show.
            yield "exhaustive " + " ".join(variant["name"] for variant in variants)
        for variant in variants:
            if not is_hidden(variant):
                facts = list(self.fields(variant, variant["inner"]["variant"]["kind"]))
                if "non_exhaustive" in variant["attrs"] or not facts:
                    yield f"variant {variant['name']}"
                yield from (f"variant {variant['name']} {fact}" for fact in facts)

    def trait(self, trait: Json) -> Iterator[str]:
        supertraits = self.syntax.bounds(trait["bounds"])
        yield f"supertraits {supertraits}".rstrip()
        yield "unsafe to implement" if trait["is_unsafe"] else "safe to implement"
        if trait["is_dyn_compatible"]:
            yield "dyn compatible"
        members = list(map(self.crate.item, trait["items"]))
        # No program implements a trait whose supertrait it cannot name.
        if UNNAMED not in supertraits:
            yield " ".join(["requires", *sorted(member["name"] for member in members if not has_default(member))])
        for member in members:
            yield from self.member(member)
        # Those for the libraries' own types stand with the type.
        for implementation in map(self.crate.item, trait["implementations"]):
            kind, target = variant_of(implementation["inner"]["impl"]["for"])
            if kind != "resolved_path" or str(target["id"]) not in self.crate.document["index"]:
                yield from self.implementations([implementation["id"]])

    def member(self, member: Json) -> Iterator[str]:
        if is_hidden(member):
            return
        kind, inner = variant_of(member["inner"])
        if kind == "function":
            yield from self.function(member["name"], inner)
        elif kind == "assoc_const":
            yield f"const {member['name']}: {self.syntax.type(inner['type'])}"
        elif inner["type"]:
            yield f"type {member['name']} = {self.syntax.type(inner['type'])}"
        else:
            yield f"type {member['name']}: {self.syntax.bounds(inner['bounds'])}".rstrip()

    def implementations(self, ids: list[int]) -> Iterator[str]:
        syntax = self.syntax
        for item in map(self.crate.item, ids):
            block = item["inner"]["impl"]
            if is_hidden(item) or block["blanket_impl"] or block["is_negative"]:
                continue
            members = list(map(self.crate.item, block["items"]))
            target = block["for"].get("resolved_path", {})
            condition = syntax.where(block["generics"])
            is_plain = target.get("id") == self.item["id"] and not condition and has_only_parameters(target)
            scope = "" if is_plain else f" for {syntax.type(block['for'])}{condition}"
            if block["trait"] is None:
                yield from (fact + scope for member in members for fact in self.member(member))
                continue
            trait = syntax.path(block["trait"])
            if trait in UNSTABLE_TRAITS:
                continue
            yield f"is {trait}" if is_plain and " " not in trait else f"impl {trait}{scope}"
            for member in members:
                if "assoc_type" in member["inner"]:
                    yield from (f"impl {trait}{scope} has {fact}" for fact in self.member(member))


def has_default(member: Json) -> bool:
    kind, inner = variant_of(member["inner"])
    return bool(inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]])


def has_only_parameters(path: Json) -> bool:
    """Whether a type such as `Set<T>` stands for all of its instances, unlike `Set<u8>`."""
    arguments = path["args"]["angle_bracketed"]["args"] if path["args"] else []
    return all(
        argument.get("lifetime", "'static") != "'static" or "generic" in argument.get("type", {})
        for argument in arguments
    )
