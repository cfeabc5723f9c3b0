"""Find where the arguments of a job don't fit what `core/tasks/parameters.py` has described."""

from collections.abc import Iterator
from typing import Any, Final, Literal, NamedTuple, TypeAlias

from pydantic import TypeAdapter
from pydantic_core import SchemaValidator

from awa.core.tasks.parameters import SCALARS, Accepted

Path: TypeAlias = tuple[str, ...]

_WORDS: Final = {
    "NoneType": "null",
    "bool": "true or false",
    "int": "a whole number",
    "float": "a number",
    "str": "a text",
    "Decimal": "a decimal number",
    "UUID": "a UUID",
    "datetime": "a time",
    "date": "a date",
    "choice": "one of its choices",
    "list": "a list",
    "dict": "an object",
    "object": "an object",
}
_TYPES: Final = {scalar.__name__: scalar for scalar in SCALARS}
_validators: dict[str, SchemaValidator] = {}


class ArgumentMismatch(NamedTuple):
    """An argument that the task ignores, or that makes the call fail."""

    how: Literal["ignored", "refused", "missing", "invalid"]
    path: Path
    expected: str = ""


class CallForm(NamedTuple):
    """How a Celery message has passed its arguments. Any program can write this metadata."""

    positional: object
    rest: object
    is_opaque: bool | None


def misfits_of_call(accepted: Accepted, args: Any, form: CallForm) -> list[ArgumentMismatch]:
    """Return the misfits of a job's arguments."""
    if "positional" not in accepted or not isinstance(args, dict):
        return list(_misfits(accepted, args, ()))
    if form.is_opaque:
        return []
    named = {name: value for name, value in args.items() if name != "secret_canvas"}
    passed = _take_positional(named, form)
    names = accepted["positional"][: len(passed)]
    surplus = [] if accepted["has_rest"] else passed[len(names) :]
    twice = [name for name in names if name in named]
    misfits = [ArgumentMismatch("refused", (name,)) for name in dict.fromkeys([*surplus, *twice])]
    return misfits + list(_misfits(accepted, dict.fromkeys(names) | named, ()))


def _take_positional(named: dict[str, Any], form: CallForm) -> list[str]:
    """Remove the arguments that Celery's worker passes by position, and return their names."""
    passed: list[str] = []
    names = form.positional
    rest = form.rest
    for name in map(str, names) if isinstance(names, list) else ():
        if name not in named:
            return passed
        del named[name]
        passed.append(name)
    if isinstance(rest, str) and isinstance(named.get(rest), list):
        passed += [rest] * len(named.pop(rest))
    return passed


def _misfits(accepted: Accepted, value: Any, path: Path) -> Iterator[ArgumentMismatch]:
    match accepted["type"], value:
        case "object", dict():
            fields = accepted["fields"]
            for name, inner in value.items():
                if name in fields:
                    yield from _misfits(fields[name], inner, (*path, name))
                elif accepted["extra"] != "allow":
                    is_refused = accepted["extra"] == "forbid"
                    yield ArgumentMismatch("refused" if is_refused else "ignored", (*path, name))
            missing = [name for name in accepted["required"] if name not in value]
            yield from (ArgumentMismatch("missing", (*path, name)) for name in missing)
        case ("dict", dict()) | ("list", list()):
            if accepted["items"]["type"] != "any":
                for name, inner in value.items() if isinstance(value, dict) else enumerate(value):
                    yield from _misfits(accepted["items"], inner, (*path, str(name)))
        case "union", _:
            yield from _of_union(accepted["members"], value, path)
        case name, _ if name in _WORDS and not _is_scalar_of(accepted, value):
            yield ArgumentMismatch("invalid", path, _WORDS[name])


def _of_union(members: list[Accepted], value: Any, path: Path) -> list[ArgumentMismatch]:
    """Return the misfits of the member that fits best."""
    results = [list(_misfits(member, value, path)) for member in members]
    inside = [result for result in results if all(misfit.path != path for misfit in result)]
    if inside:
        return min(
            inside,
            key=lambda misfits: (sum(misfit.how != "ignored" for misfit in misfits), len(misfits)),
        )
    expected = dict.fromkeys(result[0].expected for result in results)
    return [ArgumentMismatch("invalid", path, " or ".join(expected))]


def _is_scalar_of(accepted: Accepted, value: Any) -> bool:
    """Decide as the worker's pydantic does, which also reads the text "17" as a number."""
    name = accepted["type"]
    if name not in _TYPES:
        return value in accepted.get("choices", ())
    if type(value) is _TYPES[name]:
        return True
    if name not in _validators:
        _validators[name] = SchemaValidator(TypeAdapter(_TYPES[name]).core_schema)
    return _validators[name].isinstance_python(value)


def names_at(accepted: Accepted, path: Path) -> list[str]:
    """Return the names that a task knows inside the object at a path."""
    if members := accepted.get("members"):
        return [name for member in members for name in names_at(member, path)]
    if not path:
        return list(accepted.get("fields", ()))
    inner = accepted.get("items") or accepted.get("fields", {}).get(path[0])
    return names_at(inner, path[1:]) if inner else []
