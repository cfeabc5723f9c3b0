"""Turn pydantic's errors into field errors: the field, what was expected, and what was received."""

from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from typing import Any, Final

from pydantic import AfterValidator
from pydantic_core import PydanticCustomError

from awa.core.errors import FieldProblem, ValidationError, nearest, shortened

VALUE_MAX_CHARS: Final = 60

# Suffixes of lower and upper bounds. Suggesting one bound for the other would reverse the
# meaning.
_SIDES: Final = (
    ("_lt", {"before", "until", "till", "to", "max", "below", "under", "lt", "lte", "le"}),
    ("_gte", {"after", "since", "from", "min", "above", "over", "gt", "gte", "ge"}),
)

PROBLEMS_MAX_COUNT: Final = 50
_SUFFIXES: Final = tuple(suffix for suffix, _ in _SIDES)

_EXPECTED: Final = {
    "string_type": "a string",
    "int_type": "a whole number",
    "int_parsing": "a whole number",
    "list_type": "a list",
    "bool_type": "true or false",
    "dict_type": "an object",
    "model_attributes_type": "an object",
    "float_type": "a number",
}


def refused(message: str) -> PydanticCustomError:
    """Return the error of a validator, whose message is shown as it is."""
    return PydanticCustomError("awa", "{message}", {"message": message})


def checked_by(check: Callable[[Any], object]) -> AfterValidator:
    """Validate a field with a function of `awa.core.checks`, and report its message."""

    def validate(value: Any) -> object:
        try:
            return check(value)
        except ValidationError as error:
            raise refused(error.fields[0].message) from None

    return AfterValidator(validate)


def field_problems(
    errors: Iterable[Mapping[str, Any]],
    valid_names: Iterable[str] = (),
    *,
    show_values: bool = True,
) -> list[FieldProblem]:
    """Return a `FieldProblem` for the first errors, in order. `valid_names` are for hints.

    Without `show_values`, messages omit the received values, which may be secrets.
    """
    names = list(valid_names)
    return [_problem_of(error, names, show_values) for error in islice(errors, PROBLEMS_MAX_COUNT)]


def unknown_field(name: str, valid_names: Iterable[str]) -> FieldProblem:
    """Return the error for an unknown field, with the most similar known name."""
    name = name[:200]
    names = list(valid_names)
    meant = _similar_name(name, names)
    hint = f"did you mean {meant}?" if meant else f"expected one of {', '.join(names)}"
    return FieldProblem(name, f"unknown field {name!r}" + (f"; {hint}" if names else ""))


def _similar_name(name: str, valid_names: list[str]) -> str | None:
    """Return the most similar name, or both bounds if the name could mean either."""
    words = name.lower().split("_")
    for suffix, meaning in _SIDES:
        bounds = {_stem(field): field for field in valid_names if field.endswith(suffix)}
        if meaning.intersection(words) and bounds:
            stem = "_".join(word for word in words if word not in {*meaning, "at"})
            near = nearest(stem, bounds)
            return repr(bounds[near]) if near else None
    close = nearest(name, valid_names)
    if not close:
        return None
    sides = [
        field for field in valid_names if _stem(field) == _stem(close) and field.endswith(_SUFFIXES)
    ]
    return " or ".join(repr(field) for field in sides) if close in sides else repr(close)


def _stem(bound: str) -> str:
    """Return the name without its comparison suffix: created for created_at_lt."""
    for ending in (*_SUFFIXES, "_at"):
        bound = bound.removesuffix(ending)
    return bound


def _problem_of(error: Mapping[str, Any], valid_names: list[str], show_value: bool) -> FieldProblem:
    path = _path(error["loc"])
    kind = error["type"]
    context = error.get("ctx") or {}
    if kind == "extra_forbidden":
        return unknown_field(path, valid_names)
    if kind == "missing":
        return FieldProblem(path, "is required")
    if kind == "awa_bounds":
        return FieldProblem(str(context["field"]), error["msg"])
    received = f", got {_described(error['input'])}" if show_value else ""
    if kind in _EXPECTED:
        return FieldProblem(path, f"expected {_EXPECTED[kind]}{received}")
    return FieldProblem(path, _sentence(kind, context, error, received))


def _sentence(kind: str, context: dict[str, Any], error: Mapping[str, Any], received: str) -> str:
    match kind:
        case "greater_than_equal":
            return f"must be at least {context['ge']}{received}"
        case "less_than_equal":
            return f"must be at most {context['le']}{received}"
        case "string_too_long":
            return f"at most {context['max_length']} characters, got {len(str(error['input']))}"
        case "too_short":
            return "must not be an empty list; leave the field out"
        case "too_long":
            return f"at most {context['max_length']} entries"
        case "enum" | "literal_error":
            return f"expected {context['expected']}{received}"
        case _:
            return str(error["msg"]).removeprefix("Value error, ")


def _path(location: tuple[int | str, ...]) -> str:
    """Return the path of a field: ids[2] for ('ids', 2)."""
    path = ""
    for step in location:
        if isinstance(step, int):
            path += f"[{step}]"
        else:
            path += f".{step}" if path else str(step)
    return path


def _described(value: object) -> str:
    shown = shortened(repr(value), VALUE_MAX_CHARS)
    return "null" if value is None else f"{type(value).__name__} {shown}"
