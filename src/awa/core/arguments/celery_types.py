"""Store Celery's UUIDs, decimals, dates and times as plain text, for searches and edits.

kombu wraps such a value in an object with its type. Here the types are kept apart, in the shape of
the arguments: a name for a value, an object for some keys or positions, and a list with one item
for all items of a list.
"""

from collections.abc import Callable
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from awa.core.errors import invalid_field

_PARSERS: Final[dict[str, Callable[[str], object]]] = {
    "uuid": UUID,
    "decimal": Decimal,
    "datetime": datetime.fromisoformat,
    "date": date.fromisoformat,
    "time": time.fromisoformat,
}


def without_types(value: Any) -> tuple[Any, Any]:
    """Return a JSON value with text in place of kombu's objects, and their types or None."""
    if isinstance(value, list):
        pairs = [without_types(item) for item in value]
        shapes = [shape for _, shape in pairs]
        if shapes and shapes[0] and shapes.count(shapes[0]) == len(shapes):
            return [item for item, _ in pairs], shapes[:1]
        return [item for item, _ in pairs], {str(n): s for n, s in enumerate(shapes) if s} or None
    if not isinstance(value, dict):
        return value, None
    if value.keys() != {"__type__", "__value__"}:
        named = {name: without_types(item) for name, item in value.items()}
        types = {name: shape for name, (_, shape) in named.items() if shape}
        return {name: item for name, (item, _) in named.items()}, types or None
    match value["__type__"], value["__value__"]:
        case "uuid", {"hex": str(digits)}:
            return str(UUID(digits)), "uuid"
        case str(name), str(text) if name in _PARSERS:
            return text, name
        case _:
            return value, None


def with_types(value: Any, shape: Any, path: str = "args") -> Any:
    """Return a value with its types restored. Raises ValidationError if an edit prevents that."""
    if value is None or not shape:
        return value
    if isinstance(shape, str):
        try:
            return _PARSERS[shape](str(value))
        except ValueError, ArithmeticError:
            pass  # the error would show the value, which may be masked
        raise invalid_field(path, f"must be a {shape}, as it was when the task was published")
    if isinstance(value, list):
        shapes = [shape[0] if type(shape) is list else shape.get(str(n)) for n in range(len(value))]
        return [with_types(item, shapes[n], f"{path}.{n}") for n, item in enumerate(value)]
    if isinstance(value, dict) and isinstance(shape, dict):
        return {k: with_types(item, shape.get(k), f"{path}.{k}") for k, item in value.items()}
    return value
