"""Find where the arguments of a job don't fit what `parameters.py` has described."""

from collections.abc import Iterator
from typing import Any, Final, Literal, NamedTuple, TypeAlias

from pydantic import TypeAdapter
from pydantic_core import SchemaValidator

from awa.core.arguments.known_keys import is_default
from awa.core.arguments.positions import take_leading
from awa.core.django_calls import filled_names, is_runnable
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
_BY_EXTRA: Final[dict[str, Literal["ignored", "dropped", "refused"]]] = {
    "ignore": "ignored",
    "drop": "dropped",
    "forbid": "refused",
}
HARMLESS: Final = ("ignored", "dropped")  # the call doesn't fail
UNKNOWN: Final = ("ignored", "refused")  # the job waits for a worker that knows the argument
_TYPES: Final = {scalar.__name__: scalar for scalar in SCALARS}
_validators: dict[str, SchemaValidator] = {}


class ArgumentMismatch(NamedTuple):
    """An argument that the task ignores or misreads, or that makes the call fail."""

    how: Literal["ignored", "dropped", "refused", "missing", "invalid", "moved", "twice", "keyword"]
    path: Path
    expected: str = ""


class CallForm(NamedTuple):
    """The form of a call, as recorded in its job's metadata. Any program can write it.

    `shape` belongs to Awa's own tasks, and the other fields to a Celery message.
    """

    positional: object
    rest: object
    is_opaque: bool | None
    types: object = None
    shape: object = None


def misfits_of_call(accepted: Accepted, args: Any, form: CallForm) -> list[ArgumentMismatch]:
    """Return the misfits of a job's arguments."""
    if isinstance(args, dict) and "django" in accepted:
        return _of_django_call(accepted["django"], args)
    if isinstance(args, dict) and "positional" in accepted:
        return [] if form.is_opaque else _of_celery_call(accepted, args, form)
    return list(_misfits(accepted, args, ()))


def obstacles(accepted: Accepted, args: Any, shape: object) -> list[ArgumentMismatch]:
    """Return the misfits that keep a call from running, without the arguments that a worker drops.

    Celery's and Django's tasks have none, because they keep the rules of their frameworks.
    """
    if accepted.get("type") != "object" or "positional" in accepted:
        return []
    return [
        misfit
        for misfit in _misfits(accepted, args, ())
        if misfit.how != "dropped"
        and not (misfit.how == "ignored" and accepted.get("drops_unknown"))
        and not (misfit.how in UNKNOWN and is_default(shape, args, misfit.path))
    ]


def in_words(misfit: ArgumentMismatch) -> str:
    """Describe one of the `obstacles`, without its value."""
    words = {"missing": "the parameter {} is missing", "invalid": "{} has another type"}
    return words.get(misfit.how, "the argument {} is unknown").format(".".join(misfit.path))


class Rename(NamedTuple):
    """The path of an unknown argument, and of the required parameter that can take its value."""

    old: str
    new: str

    def predicate(self) -> str:
        """Return the `args_match` of the jobs in which the rename replaces no value."""
        return f"exists($.{self.old}) && !exists($.{self.new})"


def evident_rename(accepted: Accepted, args: Any, shape: object) -> Rename | None:
    """Return the rename that makes a call fit its task, unless there is another candidate.

    A parameter with a default is no evidence of a rename, because it may have been added.
    """
    misfits = obstacles(accepted, args, shape)
    unknown = [misfit.path for misfit in misfits if misfit.how in UNKNOWN]
    missing = [misfit.path for misfit in misfits if misfit.how == "missing"]
    if (len(misfits), len(unknown), len(missing)) != (2, 1, 1):
        return None
    (old,), (new,) = unknown, missing
    if old[:-1] != new[:-1] or not all(map(str.isidentifier, (*old, *new))):
        return None
    if obstacles(accepted, _renamed(args, old, new[-1]), shape):
        return None
    return Rename(".".join(old), ".".join(new))


def _renamed(args: dict[str, Any], path: Path, name: str) -> dict[str, Any]:
    first, *rest = path
    if rest:
        return args | {first: _renamed(args[first], tuple(rest), name)}
    return {name if key == first else key: value for key, value in args.items()}


def _of_django_call(accepted: Accepted, args: dict[str, Any]) -> list[ArgumentMismatch]:
    if not is_runnable(args):
        return [ArgumentMismatch("invalid", (), 'the form {"kwargs": {…}}')]
    if not isinstance(values := args.get("args", []), list):
        return [ArgumentMismatch("invalid", ("args",), _WORDS["list"])]
    if "positional" not in accepted:  # the function has no signature
        return []
    named = dict(args.get("kwargs", {}))
    for name in filled_names(args) - accepted["fields"].keys():  # a worker leaves them out
        del named[name]
    rest: list[Path] = [("args",)] * len(values)
    return list(_of_binding(accepted, named, args.get("positional"), rest, ("kwargs",)))


def _of_celery_call(
    accepted: Accepted, args: dict[str, Any], form: CallForm
) -> list[ArgumentMismatch]:
    named = {name: value for name, value in args.items() if name != "secret_canvas"}
    rest: list[Path] = []
    if isinstance(form.rest, str) and isinstance(named.get(form.rest), list):
        rest = [(form.rest,)] * len(named.pop(form.rest))
    return list(_of_binding(accepted, named, form.positional, rest, ()))


def _of_binding(
    accepted: Accepted, named: dict[str, Any], positional: object, rest: list[Path], parent: Path
) -> Iterator[ArgumentMismatch]:
    """Bind a call as `core/arguments/positions.py` does.

    `named` has the arguments below `parent`, and `rest` a path for each value without a name.
    """
    stored = [str(name) for name in positional] if isinstance(positional, list) else []
    leading = stored[: len(take_leading(named, stored))]
    has_gap = len(leading) < len(stored)
    filled = accepted["positional"][: len(leading) if has_gap else len(leading) + len(rest)]
    if not accepted["has_rest"]:
        passed = [(*parent, name) for name in leading] + rest
        for path in dict.fromkeys(passed[len(filled) :]):
            yield ArgumentMismatch("refused", path)
    for name, parameter in zip(leading, filled, strict=False):
        if name != parameter and name in accepted["fields"]:
            yield ArgumentMismatch("moved", (*parent, name), parameter)
    for name in named:
        is_positional_only = name in accepted.get("positional_only", ())
        if name in filled:
            if not (is_positional_only and accepted["extra"] == "allow"):
                yield ArgumentMismatch("twice", (*parent, name))
        elif is_positional_only and not has_gap:
            yield ArgumentMismatch("keyword", (*parent, name))
    yield from _misfits(accepted, dict.fromkeys(filled) | named, parent)


def _misfits(accepted: Accepted, value: Any, path: Path) -> Iterator[ArgumentMismatch]:
    match accepted["type"], value:
        case "object", dict():
            fields = accepted["fields"]
            for name, inner in value.items():
                if name in fields:
                    yield from _misfits(fields[name], inner, (*path, name))
                elif accepted["extra"] != "allow":
                    yield ArgumentMismatch(_BY_EXTRA[accepted["extra"]], (*path, name))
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
            key=lambda misfits: (sum(it.how not in HARMLESS for it in misfits), len(misfits)),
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
    if "django" in accepted and path[:1] == ("kwargs",):
        return names_at(accepted["django"], path[1:])
    if members := accepted.get("members"):
        return [name for member in members for name in names_at(member, path)]
    if not path:
        return list(accepted.get("fields", ()))
    inner = accepted.get("items") or accepted.get("fields", {}).get(path[0])
    return names_at(inner, path[1:]) if inner else []
