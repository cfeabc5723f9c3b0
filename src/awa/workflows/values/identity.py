"""Describe the functions of inline steps, and tell them apart in all processes and deploys."""

import inspect
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from datetime import date
from decimal import Decimal
from enum import Enum
from functools import lru_cache, partial
from pathlib import PurePath
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final, NamedTuple
from uuid import UUID

from awa.core.job import Job
from awa.core.tasks.task import is_async
from awa.workflows.definition import Workflow
from awa.workflows.journal import Entry
from awa.workflows.values.storing import (
    CACHED_MAX_FUNCTIONS,
    Reader,
    describe,
    digest_of,
    is_opaque,
    unwrapped,
)
from awa.workflows.values.unavailable import Unavailable

# Precedes the digest that distinguishes closures or objects. It may differ between replays.
STATE: Final = "@"
_LOCALS: Final = "<locals>."
_CONSTANTS: Final = (str, int, bytes, Enum)
_VALUES: Final = (str, int, UUID, Decimal, date, PurePath)
_OUTSIDE: Final = (type, ModuleType, Job, Unavailable)
HELD_MAX_LEVELS: Final = 2
HELD_MAX_PARTS: Final = 50
LAMBDA_DIGEST_CHARS: Final = 6


class StepFunction(NamedTuple):
    """The facts about the function of an inline step."""

    name: str
    identity: str
    reader: Reader
    takes_transaction: bool
    is_async: bool


class IdentityParts(NamedTuple):
    """The parts of an identity that replays compare."""

    name: str  # qualified, and without any digest
    arguments: str  # the digest of a partial's arguments, or empty
    without_state: str  # all that is the same in every replay


def parse_identity(identity: str) -> IdentityParts:
    """Split an identity, which journals store as `name:code(arguments)@state`.

    The parts after the name are optional digests: of a lambda's code, of a partial's arguments,
    and of the constants in a closure or an object. `with_objects` may add a second `@state`.
    """
    without_state, _, _ = identity.partition(STATE)
    name_and_code, _, arguments = without_state.partition("(")
    name, _, _ = name_and_code.partition(":")
    return IdentityParts(name, arguments.removesuffix(")"), without_state)


def name_of(function: Any) -> str:
    """Return the name by which a function's calls are counted."""
    inner = unwrapped(function)
    return str(getattr(inner, "__name__", type(inner).__name__))


def step_function(function: Callable[..., Any], workflow: Workflow) -> StepFunction:
    """Describe a function. Raises ValueError."""
    own_module = workflow.signature.function.__module__
    info = StepFunction(
        name_of(function),
        _identity(function, own_module),
        *describe(function, workflow),
        is_async(function),
    )
    if type(function) is FunctionType and _LOCALS not in function.__qualname__:
        if len(workflow.functions) >= CACHED_MAX_FUNCTIONS:
            workflow.functions.clear()
        workflow.functions[function] = info
    return info


def _identity(function: Any, own_module: str | None) -> str:
    """Return the qualified name, with digests of a partial's arguments and of a lambda's code.

    The module is left out if it is the module of the workflow, which may run as `__main__`.
    """
    inner = unwrapped(function)
    owner = getattr(inner, "__self__", None)
    if owner is not None and not isinstance(owner, ModuleType):
        named = owner if isinstance(owner, type) else type(owner)
        name = f"{named.__qualname__}.{inner.__name__}"
    else:
        owner = None if hasattr(inner, "__qualname__") else inner
        named = inner if owner is None else type(inner)
        name = named.__qualname__
    module = getattr(named, "__module__", None) or own_module
    name = name.rpartition(_LOCALS)[2]
    if module != own_module and str(module).partition(".")[0] not in sys.stdlib_module_names:
        name = f"{module}.{name}"
    if name.endswith("<lambda>"):
        name += f":{_code_digest(inner.__code__)}"
    if inner is not function and (bound := _bound_arguments(function)):
        name += f"({digest_of(bound).hex()})"
    state = _state(inner, owner)
    return f"{name}{STATE}{digest_of(state).hex()}" if state else name


def with_objects(identity: str, arguments: Iterable[object]) -> str:
    """Add the state of those arguments to an identity that their digest leaves out."""
    state = [_state(None, arg) for arg in arguments if hasattr(arg, "__dict__") and is_opaque(arg)]
    return f"{identity}{STATE}{digest_of(state).hex()}" if any(state) else identity


def held_values(function: Any, arguments: Iterable[object]) -> str | None:
    """Return a digest of the hidden state that distinguishes the calls in a loop.

    It covers the numbers, ids and records in a closure, in a method's object, or in an argument
    that has no JSON form.
    """
    inner = unwrapped(function)
    held = [arg for arg in arguments if type(arg) not in (dict, list) and is_opaque(arg)]
    if type(inner) is not FunctionType:
        held.append(getattr(inner, "__self__", inner))
    elif _LOCALS in inner.__qualname__:
        held += _captured(inner)
    values = [part for value in held for part in _values_in(value, HELD_MAX_LEVELS)]
    return digest_of(values).hex() if values else None


def state_of(step: Any, workflow: Workflow) -> object:
    """Return what the function and the arguments of a step hold now."""
    arguments = *step.args, *step.kwargs.values()
    identity = with_objects(step_function(step.function, workflow).identity, arguments)
    return identity, held_values(step.function, arguments)


def _values_in(value: Any, levels: int) -> Iterator[object]:
    """Leave out collections that can grow, and private attributes."""
    if isinstance(value, Enum):  # its value may have no text form
        yield value.name
    elif isinstance(value, _VALUES):
        yield value
    elif levels and not isinstance(value, _OUTSIDE) and not inspect.isroutine(value):
        if isinstance(value, tuple):
            parts = list(value[:HELD_MAX_PARTS])
        else:
            names = [*getattr(value, "__dict__", ()), *getattr(type(value), "__slots__", ())]
            public = [name for name in names[:HELD_MAX_PARTS] if not name.startswith("_")]
            parts = [getattr(value, name, None) for name in sorted(public)]
        for part in parts:
            yield from _values_in(part, levels - 1)


def successor(entry: Entry, identity: str, function: Any, workflow: Workflow) -> str | None:
    """Describe how a function has moved or changed since its entry, or return None if unrelated."""
    recorded = parse_identity(entry.function or "")
    if _has_moved(recorded.without_state, function, workflow.signature.function.__module__):
        return f"{identity}, which was {recorded.without_state}"
    before = entry.noted("lambdas")
    now = lambdas_around(function, workflow)
    if before is None or now is None or recorded.arguments != parse_identity(identity).arguments:
        return None
    # An edit keeps the lambda's place, and no lambda that the workflow had has changed places.
    (old_position, old) = before
    (position, new) = now
    is_edit = (old_position, len(old)) == (position, len(new)) and all(
        old_digest == digest or (old_digest not in new and digest not in old)
        for old_digest, digest in zip(old, new, strict=True)
    )
    return "an edited lambda" if is_edit else None


def lambdas_around(function: Any, workflow: Workflow) -> tuple[int, list[str]] | None:
    """Return the place of a lambda among those in the workflow's function, and their digests."""
    code = getattr(unwrapped(function), "__code__", None)
    if code is None or code.co_name != "<lambda>":
        return None
    lambdas = _lambdas_in(getattr(unwrapped(workflow.signature.function), "__code__", code))
    if code not in lambdas:
        return None
    return lambdas.index(code), [_code_digest(other)[:LAMBDA_DIGEST_CHARS] for other in lambdas]


@lru_cache(CACHED_MAX_FUNCTIONS)
def _lambdas_in(code: CodeType) -> list[CodeType]:
    lambdas = []
    for inner in code.co_consts:
        if type(inner) is CodeType:
            if inner.co_name == "<lambda>":
                lambdas.append(inner)
            lambdas += _lambdas_in(inner)
    return sorted(lambdas, key=lambda inner: inner.co_firstlineno)


def _has_moved(recorded: str, function: Any, own_module: str) -> bool:
    """Return whether a function has left the module in its recorded identity."""
    inner = unwrapped(function)
    name = parse_identity(_identity(function, getattr(inner, "__module__", None))).without_state
    if not f".{recorded}".endswith(f".{name}") or not name.replace(".", "_").isidentifier():
        return False
    former: Any = sys.modules.get(recorded.removesuffix(name).rstrip(".") or own_module)
    for part in name.split("."):
        former = getattr(former, part, None)
    return former is None or unwrapped(former) in (inner, getattr(inner, "__func__", None))


def _bound_arguments(function: Any) -> list[object]:
    bound: list[object] = []
    while isinstance(function := inspect.unwrap(function), partial):
        bound.append((function.args, function.keywords))
        function = function.func
    return bound


@lru_cache(CACHED_MAX_FUNCTIONS)
def _code_digest(code: CodeType) -> str:
    """Return a digest of the parts of the code that rarely depend on the version of Python."""
    texts = sorted({constant for constant in code.co_consts if type(constant) is str})
    used = (code.co_names, code.co_freevars, [text for text in texts if "<" not in text])
    return digest_of(used).hex()


def _state(function: Any, owner: object) -> list[object]:
    """Return the constants that an object or a closure holds."""
    held: list[object] = []
    if owner is not None and not isinstance(owner, type):
        held += [value for value in getattr(owner, "__dict__", {}).values() if type(value) is str]
    elif type(function) is FunctionType and _LOCALS in function.__qualname__:
        held += _captured(function)
    return [value for value in held if isinstance(value, _CONSTANTS)]


def _captured(function: FunctionType) -> list[object]:
    held = list(function.__defaults__ or ())
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # the variable isn't assigned yet
            held.append(cell.cell_contents)
    return held
