"""Find the fields of a signal's payload that its type would leave out."""

from collections.abc import Iterator, Mapping
from typing import Any

from awa.core.arguments.decorators import decorators_of
from awa.core.support.objects import DICTS


def unknown_keys(document: Any, value: Any) -> Iterator[str]:
    """Yield the keys in JSON that have no place in the value that was read from it."""
    if isinstance(document, list) and isinstance(value, list | tuple):
        for pair in zip(document, value, strict=False):
            yield from unknown_keys(*pair)
    elif isinstance(document, dict) and isinstance(value, DICTS) and len(document) == len(value):
        for (key, item), converted in zip(document.items(), value.values(), strict=True):
            yield from unknown_keys(item, value.get(key, converted))
    elif isinstance(document, dict) and (fields := fields_by_key(value)) is not None:
        for key, item in document.items():
            yield from unknown_keys(item, fields[key]) if key in fields else [key]


def fields_by_key(value: Any) -> Mapping[str, Any] | None:
    """Return the fields by their keys in JSON. None if the type has its own rule for other keys."""
    kind = type(value)
    if isinstance(value, DICTS):
        return dict(value)
    config = getattr(kind, "model_config", None) or getattr(kind, "__pydantic_config__", {})
    if config.get("extra") or decorators_of(kind).reshapes:
        return None
    if (fields := getattr(kind, "__pydantic_fields__", None)) is None:
        names = getattr(kind, "__dataclass_fields__", None)
        return None if names is None else {name: getattr(value, name, None) for name in names}
    computed = getattr(kind, "__pydantic_computed_fields__", {})
    by_key = dict.fromkeys(
        [*computed, *(field.alias for field in computed.values() if field.alias)]
    )
    for name, field in fields.items():
        alias = field.validation_alias or name
        for choice in (name, *getattr(alias, "choices", [alias])):
            is_path = not isinstance(choice, str)
            by_key[choice.path[0] if is_path else choice] = (
                None if is_path else getattr(value, name, None)
            )
    return by_key
