"""Change how pydantic reads a type: `Iterable[T]` as a list, and unknown arguments as they are.

Pydantic reads an `Iterable` as an iterator that works once. It even prefers that for the text in
`str | Iterable[Part]`, which the message types of LLM clients have.

Inside models, this needs the private parameter `_use_prebuilt`. If a version refuses it, the fields
of models may stay iterators.
"""

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from typing import Any, Final, NewType

import pydantic
from pydantic_core import SchemaSerializer, SchemaValidator, core_schema

# These keys of a schema hold the application's values, and no further schemas.
_VALUES: Final = frozenset({"default", "expected", "members", "metadata", "config"})
_NO_SCHEMAS: Final = ("default", "expected", "members", "metadata", "serialization")

# For `Annotated[a TypedDict, …]`. A configuration would also apply to the types inside it.
KEEPS_UNKNOWN: Final = pydantic.GetPydanticSchema(
    lambda hint, handler: _keeping_unknown(handler.resolve_ref_schema(handler(hint)))
)


def _keeping_unknown(schema: Any) -> Any:
    return {key: part for key, part in schema.items() if key != "ref"} | {"extra_behavior": "allow"}


def nodes_of(schema: Any, *, stop_at: Iterable[str] = ()) -> Iterator[dict[str, Any]]:
    """Yield the schemas in a schema of pydantic."""
    if isinstance(schema, list | tuple):
        for part in schema:
            yield from nodes_of(part, stop_at=stop_at)
    elif type(schema) is dict:
        if is_schema := type(schema.get("type")) is str:
            yield schema
        if not is_schema or schema["type"] not in stop_at:
            parts = [
                part for key, part in schema.items() if not is_schema or key not in _NO_SCHEMAS
            ]
            yield from nodes_of(parts, stop_at=stop_at)


def has_iterable(adapter: pydantic.TypeAdapter[Any]) -> bool:
    """Return whether there is an `Iterable` anywhere in the adapter's type."""
    return "'type': 'generator'" in repr(adapter.core_schema)


def may_be_partial(adapter: pydantic.TypeAdapter[Any]) -> bool:
    """Return whether the adapter's type may contain a model with unset or forbidden fields."""
    schema = repr(adapter.core_schema)
    may_forbid = "'type': 'computed-field'" in schema and "'forbid'" in schema
    return "'type': 'model'" in schema and ("'type': 'default'" in schema or may_forbid)


def adapter_of(hint: Any, config: pydantic.ConfigDict | None = None) -> pydantic.TypeAdapter[Any]:
    """Return an adapter, also while a test has replaced the classes that pydantic knows."""
    try:
        return pydantic.TypeAdapter(hint, config=config)
    except pydantic.PydanticSchemaGenerationError as problem:
        if not any(repr(cls) in str(problem) for cls in _time_classes()):
            raise
    lenient: Any = {**(config or {}), "arbitrary_types_allowed": True}
    named = NewType("named", hint)  # type: ignore[valid-newtype]  # a class takes no configuration
    return _rewritten(pydantic.TypeAdapter(named, config=lenient), config)


def _time_classes() -> dict[type, str]:
    """Return date and datetime, and the subclasses that take their place, with pydantic's names."""
    bases: list[Any] = [base for base in datetime.__mro__ if base.__module__ == "datetime"]
    return {
        cls: base.__name__
        for base in bases
        for cls in (base, *base.__subclasses__())
        if isinstance(base.min, cls)
    }


def with_lists(
    adapter: pydantic.TypeAdapter[Any], config: pydantic.ConfigDict | None = None
) -> pydantic.TypeAdapter[Any]:
    """Make an adapter treat each `Iterable[T]` as a `list[T]`, and return it."""
    return _rewritten(adapter, config) if has_iterable(adapter) else adapter


def _rewritten(adapter: pydantic.TypeAdapter[Any], config: Any) -> pydantic.TypeAdapter[Any]:
    adapter.core_schema = schema = _rewrite(adapter.core_schema)
    adapter.serializer = SchemaSerializer(schema, config)
    try:  # Only this parameter keeps pydantic from reusing the validators of models.
        adapter.validator = SchemaValidator(schema, config, _use_prebuilt=False)
    except TypeError:  # older versions: iterators stay in models, and enqueueing refuses text
        adapter.validator = SchemaValidator(schema, config)
    return adapter


def _rewrite(node: Any, *, is_choice: bool = False) -> Any:
    if type(node) in (list, tuple):
        return type(node)(_rewrite(part, is_choice=is_choice) for part in node)
    if type(node) is not dict:
        return node
    kind = node.get("type")  # without a text here, the keys are the names of fields
    if kind == "is-instance" and isinstance(cls := node["cls"], type):
        return {"type": name} if (name := _time_classes().get(cls)) else node
    value_keys = _VALUES if isinstance(kind, str) else ()
    copy: Any = {
        key: part if key in value_keys else _rewrite(part, is_choice=kind == "union")
        for key, part in node.items()
    }
    if kind != "generator":
        return copy
    copy |= {"type": "list", "strict": False}
    if is_choice or "ref" in copy:
        return copy
    from_python = core_schema.no_info_before_validator_function(_items, copy)
    return core_schema.json_or_python_schema(copy, from_python)


def _items(value: object) -> object:
    """Convert the iterables that pydantic doesn't accept for a list."""
    return list(value) if isinstance(value, str | bytes | bytearray | Mapping) else value
