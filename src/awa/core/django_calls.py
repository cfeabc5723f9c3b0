"""The form in which a job stores the call of a Django task, for code that runs without Django."""

from collections.abc import Mapping
from typing import Any, Final

from awa.core.filled_defaults import is_filled

ARGUMENT_FIELDS: Final = ("kwargs", "args")
"""The task's arguments by name, and the values for its `*args`."""
OPTION_FIELDS: Final = ("positional", "filled", "backend", "priority", "run_after")
"""The options with which the task was enqueued."""


def is_django_call(args: object) -> bool:
    """Return whether Django's backend has stored these arguments, as `awa.is_django_call` does."""
    match args:
        case {"kwargs": dict(), "args": _, "positional": _, "backend": _}:
            return True
    return False


def is_runnable(args: Mapping[str, Any]) -> bool:
    """Return whether a Django task accepts this form, which other producers can write too."""
    has_form = args.keys() >= {"backend", "kwargs"} or args.keys() <= {"kwargs"}
    return has_form and isinstance(args.get("kwargs", {}), dict)


def filled_names(args: Mapping[str, Any]) -> set[str]:
    """Return the arguments that still have the default which Django's backend has filled in."""
    if not (filled := args.get("filled")):
        return set()
    named = args.get("kwargs", {})
    return {name for name, value in named.items() if is_filled(filled, [name], value)}


def own_arguments(args: Mapping[str, Any]) -> list[tuple[str, Any]]:
    """Return the names and values that the task receives from a call that Django has stored."""
    rest = [("args", args["args"])] if args["args"] else []
    return [*args["kwargs"].items(), *rest]


def is_beside_arguments(path: str, args: object) -> bool:
    """Return whether this is a call that Django has stored, whose task won't receive the path."""
    return is_django_call(args) and path.partition(".")[0] not in ARGUMENT_FIELDS
