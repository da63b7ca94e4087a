"""Writes rustdoc's types, bounds and signatures much as Rust does. An unknown construct is an error."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from rustdoc import Crate, Definition, Json, variant_of


def enclosed(opening: str, parts: Iterable[str], closing: str) -> str:
    text = ", ".join(parts)
    return f"{opening}{text}{closing}" if text else ""


@dataclass(frozen=True)
class Syntax:
    crate: Crate
    name_of: Callable[[Definition], str]

    def type(self, type_: Json) -> str:
        kind, inner = variant_of(type_)
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic" | "primitive":
                return str(inner)
            case "tuple":
                return "(" + ", ".join(map(self.type, inner)) + (",)" if len(inner) == 1 else ")")
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                lifetime = f"{inner['lifetime']} " if inner["lifetime"] else ""
                return f"&{lifetime}{'mut ' if inner['is_mutable'] else ''}{self.type(inner['type'])}"
            case "raw_pointer":
                return f"*{'mut' if inner['is_mutable'] else 'const'} {self.type(inner['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                traits = sorted(self.path(bound["trait"]) for bound in inner["traits"])
                return "dyn " + " + ".join(filter(None, [*traits, inner["lifetime"]]))
            case "function_pointer":
                return f"fn{self.signature(inner['sig'])}"
            case "qualified_path":
                return f"<{self.type(inner['self_type'])}>::{inner['name']}{self.arguments(inner['args'])}"
        raise ValueError(f"unknown type: {type_}")

    def path(self, path: Json) -> str:
        return self.name_of(self.crate.definition(path["id"])) + self.arguments(path["args"])

    def arguments(self, arguments: Json) -> str:
        if arguments is None:
            return ""
        kind, inner = variant_of(arguments)
        if kind == "parenthesized":
            return "(" + ", ".join(map(self.type, inner["inputs"])) + ")" + self.result(inner["output"])
        return enclosed("<", [*map(self.term, inner["args"]), *map(self.constraint, inner["constraints"])], ">")

    def term(self, term: Json) -> str:
        kind, inner = variant_of(term)
        if kind == "type":
            return self.type(inner)
        return str(inner if kind == "lifetime" else inner["expr"])

    def constraint(self, constraint: Json) -> str:
        kind, inner = variant_of(constraint["binding"])
        return str(constraint["name"]) + (f" = {self.term(inner)}" if kind == "equality" else f": {self.bounds(inner)}")

    def bounds(self, bounds: Json) -> str:
        return " + ".join(sorted(map(self.bound, bounds)))

    def bound(self, bound: Json) -> str:
        kind, inner = variant_of(bound)
        match kind:
            case "trait_bound":
                return ("?" if inner["modifier"] == "maybe" else "") + self.path(inner["trait"])
            case "outlives":
                return str(inner)
            case "use":
                return "use<" + ", ".join(variant_of(captured)[1] for captured in inner) + ">"
        raise ValueError(f"unknown bound: {bound}")

    def parameters(self, generics: Json) -> str:
        """The generic parameters. Their bounds are in `where`, wherever the source has them."""
        parameters = []
        for parameter in generics["params"]:
            kind, inner = variant_of(parameter["kind"])
            if kind == "const":
                parameters.append(f"const {parameter['name']}: {self.type(inner['type'])}")
            elif kind == "lifetime":
                parameters.append(parameter["name"])
            elif not inner["is_synthetic"]:
                parameters.append(parameter["name"] + (f" = {self.type(inner['default'])}" if inner["default"] else ""))
        return enclosed("<", parameters, ">")

    def where(self, generics: Json) -> str:
        predicates: set[str] = set()
        for parameter in generics["params"]:
            kind, inner = variant_of(parameter["kind"])
            if kind == "lifetime":
                predicates.update(f"{parameter['name']}: {other}" for other in inner["outlives"])
            elif kind == "type" and not inner["is_synthetic"]:
                predicates.update(f"{parameter['name']}: {self.bound(bound)}" for bound in inner["bounds"])
        for kind, inner in map(variant_of, generics["where_predicates"]):
            if kind == "lifetime_predicate":
                predicates.update(f"{inner['lifetime']}: {other}" for other in inner["outlives"])
            else:
                predicates.update(f"{self.type(inner['type'])}: {self.bound(bound)}" for bound in inner["bounds"])
        return enclosed(" where ", sorted(predicates), "")

    def signature(self, signature: Json) -> str:
        """Without the names of the parameters, which no caller depends on."""
        inputs = [
            self.type(type_).replace("Self", "self") if name == "self" else self.type(type_)
            for name, type_ in signature["inputs"]
        ]
        return f"({', '.join(inputs)}){self.result(signature['output'])}"

    def result(self, type_: Json) -> str:
        return f" -> {self.type(type_)}" if type_ else ""

    def function(self, name: str, function: Json) -> str:
        qualifiers = "".join(f"{word} " for word in ("async", "unsafe") if function["header"][f"is_{word}"])
        generics = function["generics"]
        signature = self.signature(function["sig"])
        return f"{qualifiers}fn {name}{self.parameters(generics)}{signature}{self.where(generics)}"
