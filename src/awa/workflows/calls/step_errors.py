"""Store the TerminalError of a step with its attributes, and build it again."""

import sys
from collections.abc import Sequence
from functools import partial
from typing import Any, NoReturn

from pydantic_core import from_json, to_json

from awa.core import lazy
from awa.core.context import CURRENT_REPLAY
from awa.core.engine.working.results import encode_result
from awa.core.errors import text_of
from awa.core.json import bounded
from awa.core.outcome import TerminalError
from awa.workflows.errors import ERROR_MAX_CHARS, WorkflowError
from awa.workflows.replay.state import RETRY_HINT
from awa.workflows.values.exact import is_same
from awa.workflows.values.typed import typed_if_exact, untyped
from awa.workflows.values.unavailable import Unavailable


def write_error(error: TerminalError) -> bytes:
    """Serialize an error as JSON.

    `attributes` holds its plain values, `typed` holds values that need a class, and `lost` lists
    the attributes that can't be stored.
    """
    kind = type(error)
    text = bounded(text_of(error), ERROR_MAX_CHARS)
    stored: dict[str, Any] = {"kind": kind.__qualname__, "module": kind.__module__, "error": text}
    stored |= {"attributes": {}, "typed": {}, "lost": []}
    slots = [name for base in kind.__mro__ for name in getattr(base, "__slots__", ())]
    fields = {name: getattr(error, name) for name in slots if hasattr(error, name)} | vars(error)
    for name, value in (fields | ({} if error.args == (text,) else {"args": error.args})).items():
        if _round_trips(value, from_json):
            stored["attributes"][name] = value
        elif (typed := typed_if_exact(value)) is not None:
            stored["typed"][name] = typed
        elif name not in ("args", "__weakref__"):
            stored["lost"].append(name)
    return to_json(stored)


def _round_trips(value: object, read: Any) -> bool:
    try:
        return is_same(value, read(encode_result(value)))
    except TerminalError:
        return False


def read_error(text: str | bytes, step: str, users: Sequence[object]) -> TerminalError:
    """Return the error that `write_error` has written. `users` are the functions of the step and
    the workflow. Raises ValueError if a class is gone.
    """
    stored = from_json(text)
    modules = [getattr(user, "__module__", "") for user in users]
    kind = _class_named(stored["kind"], stored["module"], modules)
    error = kind.__new__(kind, stored["error"])
    attributes = stored["attributes"]
    attributes |= {name: untyped(pair) for name, pair in stored.get("typed", {}).items()}
    for name in stored.get("lost", ()):
        attributes[name] = lost(f"the attribute {name} of the error of step {step}")
    for name, value in attributes.items():
        object.__setattr__(error, name, value)
    return error


def _class_named(name: str, module: str, users: Sequence[str]) -> type[TerminalError]:
    """Find a class, which may have moved since, or have been defined in `__main__`."""
    # A replay skips the step, which may be all that triggers a `lazy import` of the class.
    lazy.load_if_declared(module)
    imported = [getattr(sys.modules.get(user), name, None) for user in (module, *users)]
    kinds = [TerminalError]
    for kind in kinds:
        kinds += kind.__subclasses__()
    # Within a module, the latest definition counts.
    by_module = {kind.__module__: kind for kind in kinds if kind.__qualname__ == name}
    if module in by_module:
        return by_module[module]
    fitting = [kind for kind in by_module.values() if kind in imported]
    if len(candidates := fitting or list(by_module.values())) == 1:
        return candidates[0]
    if not candidates:
        raise ValueError(f"no TerminalError is named {name}")
    modules = " and ".join(sorted(kind.__module__ for kind in candidates))
    raise ValueError(f"{module} no longer has {name}, and {modules} each have a class of that name")


def lost(description: str) -> Unavailable:
    """Return a placeholder for a value that couldn't be stored. Using it fails the workflow."""
    return Unavailable(partial(_refuse_lost, description))


def _refuse_lost(description: str) -> NoReturn:
    problem = WorkflowError(
        f"{description} can't be stored",
        hint=f"use JSON values, times, decimals, enums or dataclasses for it; {RETRY_HINT}",
    )
    if (replay := CURRENT_REPLAY.get()) is not None:
        replay.stop(problem)
    raise problem
