"""Find the keys of stored arguments that a type would drop or refuse, at any depth.

The search follows pydantic's schema of the type. It stops at a validator that gets the input first,
because that may read any key.
"""

from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple, TypeAlias

from awa.core.arguments.schemas import nodes_of
from awa.core.filled_defaults import ANY_ITEM, is_filled

Path: TypeAlias = tuple[str, ...]

_CLASSES: Final = ("model-fields", "dataclass-args", "typed-dict")
_LISTS: Final = ("list", "set", "frozenset", "generator", "tuple")
_DICTS: Final = ("dict", "frozendict")
_OPEN: Final = ("any", "call", "function-before", "function-wrap", "function-plain", "chain")
# By the type of a schema that only wraps another: the key of the inner one.
_WRAPPERS: Final = {
    **dict.fromkeys(("definitions", "default", "nullable", "function-after"), "schema"),
    **dict.fromkeys(("model", "dataclass", "custom-error"), "schema"),
    "json-or-python": "json_schema",
    "lax-or-strict": "strict_schema",
}
_CONTAINERS: Final = (dict, list)


class _Fields(NamedTuple):
    """The keys of a class: each with the name and the schema of its field, if it has one."""

    by_key: dict[str, tuple[str, Any] | None]
    tags: dict[str, list[Any]]  # the values of its `Literal` fields
    allows_others: bool  # it keeps other keys, or says explicitly that it ignores them


class Part(NamedTuple):
    """A field of a class, or the items of a collection."""

    key: str
    schema: Any
    is_of_dataclass: bool = False


class KnownKeys:
    """The keys that the classes in a schema read or write."""

    def __init__(self, schema: Any) -> None:
        nodes = list(nodes_of(schema))
        self.schema = schema
        self._by_ref = {node["ref"]: node for node in nodes if "ref" in node}
        self._fields: dict[int, _Fields] = {}  # by the identity of their schema
        self.is_flat = sum(node["type"] in (*_CLASSES, "definition-ref") for node in nodes) <= 1
        top = self._unwrapped(schema, {})[0]
        self._top = {*_fields_of(top, {}).by_key} if top["type"] in _CLASSES else set()
        # orjson writes the values that a dataclass has cached.
        classes = [
            base for node in nodes if node["type"] == "dataclass" for base in node["cls"].mro()
        ]
        members = (member for base in classes for member in vars(base).items())
        self._cached = {name for name, member in members if type(member) is cached_property}

    def unknown(self, document: Any, details: object, filled: object = None) -> list[str]:
        """Return the paths of the unknown keys, without the defaults that nobody has passed."""
        if type(document) is not dict or (self.is_flat and self._top.issuperset(document)):
            return []
        return sorted(
            ".".join(path)
            for path in self._search(self.schema, document, details, ())
            if path[-1] not in self._cached and not is_filled(filled, path, _at(document, path))
        )

    def parts_of(self, schema: Any) -> Iterator[Part]:
        """Yield the parts that a value of this schema can have."""
        node, config = self._unwrapped(schema, {})
        if "choices" in node:
            for member in _members(node):
                yield from self.parts_of(member)
        elif node["type"] in _CLASSES:
            for key, field in self._fields_in(node, config).by_key.items():
                if field is not None:
                    yield Part(key, field[1], node["type"] == "dataclass-args")
        elif items := node.get("items_schema") or node.get("values_schema"):
            for item in items if type(items) is list else [items]:
                yield Part(ANY_ITEM, item)

    def _unwrapped(self, node: Any, config: Any) -> tuple[Any, Any]:
        """Return the schema that reads a value, and the configuration of its class."""
        while not node.get("custom_init"):
            config = node.get("config", config)
            if node["type"] == "definition-ref":
                node = self._by_ref.get(node["schema_ref"], {"type": "any"})
            elif node["type"] in _WRAPPERS:
                node = node[_WRAPPERS[node["type"]]]
            else:
                return node, config
        return {"type": "any"}, config

    def _search(self, schema: Any, value: Any, details: Any, path: Path) -> Iterator[Path]:
        node, config = self._unwrapped(schema, {})
        parts = _parts(details)
        if "choices" in node:
            fitting = [member for member in _members(node) if self._may_read(member, value)]
            searches = (list(self._search(member, value, details, path)) for member in fitting)
            yield from min(searches, key=len, default=[])
        elif node["type"] in _CLASSES and type(value) is dict:
            fields = self._fields_in(node, config)
            for key, part in value.items():
                if key not in fields.by_key:
                    if not (fields.allows_others or _is_unset(key, details)):
                        yield (*path, key)
                elif type(part) in _CONTAINERS and (field := fields.by_key[key]):
                    inner = parts.get(field[0]) or parts.get(key)
                    yield from self._search(field[1], part, inner, (*path, key))
        else:
            parts = _parts(parts.get("root")) or parts  # of a RootModel
            for key, inner, part in _items(node, value):
                if type(part) in _CONTAINERS:
                    yield from self._search(inner, part, parts.get(key), (*path, key))

    def _may_read(self, schema: Any, value: Any) -> bool:
        """Return whether a member of a union may be the one that reads a value."""
        node, config = self._unwrapped(schema, {})
        if node["type"] in _OPEN or "choices" in node:
            return True
        if type(value) is list:
            return node["type"] in _LISTS
        if node["type"] not in _CLASSES:
            return node["type"] in _DICTS
        tags = self._fields_in(node, config).tags
        return all(value[key] in expected for key, expected in tags.items() if key in value)

    def _fields_in(self, node: Any, config: Any) -> _Fields:
        if (fields := self._fields.get(id(node))) is None:
            fields = self._fields[id(node)] = _fields_of(node, config)
        return fields


def _members(union: Any) -> list[Any]:
    choices = union["choices"]
    members = choices.values() if type(choices) is dict else choices
    return [member[0] if type(member) is tuple else member for member in members]


def _fields_of(node: Any, config: Any) -> _Fields:
    fields = node["fields"]
    if type(fields) is list:
        fields = {field["name"]: field for field in fields}
    by_key: dict[str, tuple[str, Any] | None] = {
        field.get("alias") or field["property_name"]: None
        for field in node.get("computed_fields", ())
    }
    tags = {}
    for name, field in fields.items():
        schema = field["schema"]
        key = field.get("serialization_alias") or name
        by_key[key] = name, schema
        for first, *rest in _input_paths(name, field, config):
            by_key[first] = None if rest else (name, schema)
        if "expected" in (inner := schema["schema"] if schema["type"] == "default" else schema):
            tags[key] = [getattr(value, "value", value) for value in inner["expected"]]
    extra = node.get("extra_behavior") or config.get("extra_fields_behavior")
    # The schema of a TypedDict says "ignore" even if its class doesn't.
    is_ignored = extra == config.get("extra_fields_behavior") == "ignore"
    return _Fields(by_key, tags, extra == "allow" or is_ignored)


def _input_paths(name: str, field: Any, config: Any) -> list[list[Any]]:
    """Return the paths in JSON from which a field is read."""
    alias = field.get("validation_alias", name)
    paths = [[alias]] if type(alias) is str else alias if type(alias[0]) is list else [alias]
    return [*paths, [name]] if config.get("validate_by_name") else paths


def _parts(details: object) -> dict[str, Any]:
    parts = details.get("parts") if type(details) is dict else None
    return parts if type(parts) is dict else {}  # any program can write metadata


def _at(document: Any, path: Sequence[str]) -> Any:
    for key in path:
        document = document[int(key) if type(document) is list else key]
    return document


def is_default(shape: object, document: Any, path: Sequence[str]) -> bool:
    """Return whether the shape of a call says that nobody has passed the value at a path."""
    if type(shape) is not dict:
        return False
    details = shape.get("details")
    for key in path[:-1]:
        details = _parts(details).get(key)
    return _is_unset(path[-1], details) or is_filled(shape.get("filled"), path, _at(document, path))


def remove_key(document: Any, path: Sequence[str]) -> None:
    """Remove the key at a path from parsed JSON."""
    del _at(document, path[:-1])[path[-1]]


def _is_unset(key: str, details: object) -> bool:
    """Return whether the details of a model say that a key has the default of its field."""
    lists = [details.get("unset"), details.get("aliases")] if type(details) is dict else []
    return any(type(keys) is list and key in keys for keys in lists)


def _items(node: Any, value: Any) -> Iterator[tuple[str, Any, Any]]:
    """Yield the key, the schema and the value of each item of a collection."""
    if node["type"] in _DICTS and type(value) is dict and "values_schema" in node:
        yield from ((key, node["values_schema"], item) for key, item in value.items())
    elif node["type"] in _LISTS and type(value) is list and (schemas := node.get("items_schema")):
        schemas = schemas if type(schemas) is list else [schemas]  # a tuple has one for each item
        for index, item in enumerate(value):
            yield str(index), schemas[min(index, len(schemas) - 1)], item
