"""What an annotation does to a value on its way through JSON."""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

import pydantic

from awa.core.arguments.changed_values import are_equal, is_table
from awa.core.arguments.details import fields_of, is_model
from awa.core.arguments.factories import is_computed
from awa.core.arguments.schemas import nodes_of
from awa.core.json import plain_value
from awa.workflows.values.exact import JSON, is_same

_CLASSES: Final = ("model", "dataclass", "enum")
_CONSTANT_FACTORIES: Final = (None, list, dict, set, tuple, frozenset)
_ITEMS: Final = {
    **dict.fromkeys(("list", "set", "frozenset"), "items"),
    **dict.fromkeys(("dict", "frozendict"), "values"),
}
_SEQUENCES: Final = (list, tuple, deque)


class Annotation:
    """The facts about a schema of pydantic."""

    def __init__(self, schema: Any) -> None:
        nodes = list(nodes_of(schema))
        self.names = {node["cls"].__name__ for node in nodes if node["type"] in _CLASSES}
        self.has_models = any(node["type"] == "model" for node in nodes)
        self.has_base_model = any(node.get("cls") is pydantic.BaseModel for node in nodes)
        self.field_names = {name for node in nodes for name in _field_names(node)}
        self.has_private = any(
            getattr(node.get("cls"), name, None)
            for node in nodes
            for name in ("__private_attributes__", "__post_init__")
        )
        self.has_factories = self.has_private or any(
            node.get("default_factory") not in _CONSTANT_FACTORIES for node in nodes
        )
        self.has_any = any(
            node["type"] == "any"
            or (node["type"] in _ITEMS and f"{_ITEMS[node['type']]}_schema" not in node)
            for node in nodes
        )
        self.has_tables = any(is_table(node.get("cls")) for node in nodes)
        self._by_ref = {node["ref"]: node for node in nodes if "ref" in node}
        self._unions = [
            {name.lower() for name in self._members(node["choices"])}
            for node in nodes
            if node["type"] == "union"
        ]

    def _members(self, choices: Any) -> Iterator[str]:
        for inner in nodes_of(choices, stop_at=(*_CLASSES, "typed-dict")):
            node = self._by_ref.get(inner.get("schema_ref"), inner)
            yield from (type(value).__name__ for value in node.get("expected", ()))
            yield node["cls"].__name__ if "cls" in node else node["type"].removeprefix("typed-")

    def accepts(self, original: Any, read: Any) -> bool:
        """Return whether a value has come back equal, or converted as the annotation asks for.

        A value that has lost something, or has become another member of a union, hasn't.
        """
        kind = type(original)
        fields = fields_of(original)
        if kind is not type(read):
            if kind is int and type(read) is float and original == read:
                return True
            if type(plain := plain_value(original)) is type(read) and is_same(plain, read):
                return True
            pair = {kind.__name__.lower(), type(read).__name__.lower()}
            is_lost = fields is not None or kind.__name__.startswith("Secret")
            if is_lost or any(pair <= union for union in self._unions):
                return False
        if fields is not None:
            is_equal = not self._unions and are_equal(original, read)
            return is_equal or self.accepts(
                fields | _validated_defaults(original, read), fields_of(read)
            )
        if isinstance(original, _SEQUENCES) and isinstance(read, _SEQUENCES):
            return len(original) == len(read) and all(
                map(self.accepts, original, read, strict=True)
            )
        if isinstance(original, Mapping) and isinstance(read, Mapping):
            return self._accepts_mapping(original, read)
        if isinstance(original, set | frozenset) and isinstance(
            read, set | frozenset | list | tuple
        ):
            return len(original) == len(read) and self._accepts_members(original, read)
        if kind is type(read):
            return is_same(original, read) or are_equal(original, read)
        return are_equal(original, read) or type(read) not in JSON or not self.has_any

    def _accepts_mapping(self, original: Mapping[Any, Any], read: Mapping[Any, Any]) -> bool:
        values: Iterable[bool]
        if all(key in original for key in read):  # a TypedDict drops other keys
            keys = [key for key in original if key in read]
            values = (self.accepts(original[key], read[key]) for key in keys)
        else:
            keys = list(original)
            values = map(self.accepts, original.values(), read.values(), strict=True)
        return len(keys) == len(read) and self._accepts_members(keys, read) and all(values)

    def _accepts_members(self, original: Iterable[Any], read: Iterable[Any]) -> bool:
        equal = {}
        with suppress(TypeError):  # tuples have become lists
            equal = {member: member for member in read}
        may_convert = not self.has_any and not self._unions
        return all(
            self.accepts(member, equal[member])
            if member in equal
            else may_convert and fields_of(member) is None
            for member in original
        )


def _field_names(node: Mapping[str, Any]) -> Iterable[str]:
    if node["type"] in ("model-fields", "dataclass", "typed-dict"):
        return list(node["fields"])
    return ["root"] if node.get("root_model") else []


def _validated_defaults(original: Any, read: Any) -> dict[str, Any]:
    """Return the computed defaults of a model that its validators have changed, and not JSON."""
    if not is_model(original):
        return {}
    model = type(original)
    validated = {}
    for name, field in model.model_fields.items():
        if name in original.model_fields_set or not is_computed(field):
            continue
        default = getattr(original, name, None)
        arrived = getattr(read, name, None)
        if not are_equal(default, arrived):
            with suppress(Exception):  # from a validator; the caller then reports the change
                copy = original.model_copy(deep=True)
                model.__pydantic_validator__.validate_assignment(copy, name, default)
                if is_same(getattr(copy, name), arrived):
                    validated[name] = arrived
    return validated
