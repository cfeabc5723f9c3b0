"""Find the objects that a function can reach without creating them.

Only the garbage collector knows the contents of some objects, such as the cache of a function. If
it stops reporting them, the search returns None or marks its result as partial.
"""

import gc
import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from functools import cache, lru_cache
from inspect import iscoroutinefunction
from types import (
    AsyncGeneratorType,
    BuiltinFunctionType,
    CodeType,
    CoroutineType,
    FrameType,
    FunctionType,
    GeneratorType,
    ModuleType,
    TracebackType,
)
from typing import Any, Final, NamedTuple

from awa.core.interpreter.bytecode import has_import

SEARCHED_MAX_OBJECTS: Final = 2_000
MEMBERS_MAX_OBJECTS: Final = 10_000
CACHED_MAX_FUNCTIONS: Final = 2_048
_SCALARS: Final = frozenset({str, int, float, bool, bytes, type(None)})
_DEFINITIONS: Final = (FunctionType, BuiltinFunctionType, type)
# These lead to the variables of running code.
_RUNNING: Final = (FrameType, CoroutineType, GeneratorType, AsyncGeneratorType, TracebackType)
_RUNTIME_PACKAGES: Final = frozenset({"awa", "asyncio", "_asyncio", "uvloop", "logging"})
_LOOKUPS: Final = frozenset({"getattr", "globals", "vars", "import_module", "import_string"})


class Names(NamedTuple):
    """The identifiers and the strings that code can reach."""

    definitions: set[str]  # of the functions and classes that it has or imports
    identifiers: set[str]
    texts: set[str]
    is_partial: bool  # it may find more at run time


def reachable_from(function: Any) -> dict[int, object] | None:
    """Return, by their ids, the nearest objects behind a function's globals and closure.

    The search follows the names in the application's code, and the data of other objects.
    """
    if not _reports_caches():
        return None
    home = package_of(function)
    reached = _search(function, lambda value: _parts(value, home))
    return {key: value for key, value in reached.items() if type(value) is not str}


def names_behind(function: Any, arguments: object) -> Names:
    """Return the names in a function, and in all that it reaches with these arguments."""
    home = package_of(function)
    definitions = set[str]()

    def parts(value: Any) -> Iterable[object]:
        kind = type(value)
        if issubclass(kind, _DEFINITIONS):
            definitions.add(value.__name__)
        if kind is FunctionType:
            package = package_of(value)
            is_helper = iscoroutinefunction(value) and package not in _RUNTIME_PACKAGES
            if is_helper or is_application(package, home):
                return [value.__code__, *_parts(value, package)]
        elif kind is CodeType:
            definitions.update([value.co_name], value.co_names if has_import(value) else ())
            return [*value.co_consts]
        elif package_of(kind) == "awa":  # a task, or `awa.step`, with its options
            definitions.update(str(getattr(value, option, "")) for option in ("_step", "_name"))
            return [getattr(value, "__wrapped__", None)]
        return _parts(value, home)

    reached = _search([function, arguments], parts).values()
    codes = [value for value in reached if type(value) is CodeType]
    identifiers = {name for code in codes for name in code.co_names}
    is_partial = len(reached) > SEARCHED_MAX_OBJECTS or not _LOOKUPS.isdisjoint(identifiers)
    return Names(
        definitions,
        identifiers,
        {value for value in reached if type(value) is str},
        is_partial or any(map(has_import, codes)) or not _reports_caches(),
    )


def _search(root: object, parts: Callable[[Any], Iterable[object]]) -> dict[int, object]:
    reached = {id(root): root}
    pending = deque([root])
    for _ in range(SEARCHED_MAX_OBJECTS):
        if not pending:
            break
        for part in parts(pending.popleft()):
            if type(part) is str:
                reached[id(part)] = part
            elif type(part) not in _SCALARS and id(part) not in reached:
                reached[id(part)] = part
                pending.append(part)
    return reached


def package_of(definition: object) -> str:
    """Return the top-level package of a class or a function."""
    return str(getattr(definition, "__module__", "")).partition(".")[0]


def is_application(package: str, home: str) -> bool:
    """Return whether a package is `home`, or is neither Python's nor an installed library."""
    if package == "awa" or package in sys.stdlib_module_names:
        return package == home
    path = str(getattr(sys.modules.get(package), "__file__", ""))
    return package == home or not ("site-packages" in path or "dist-packages" in path)


def _parts(value: Any, home: str) -> Iterable[object]:
    kind = type(value)  # `isinstance` would evaluate a lazy proxy
    if kind is FunctionType:
        attached = [
            *(value.__closure__ or ()),
            value.__defaults__,
            value.__kwdefaults__,
            vars(value),
        ]
        return (
            [*attached, *_named_by(value)] if is_application(package_of(value), home) else attached
        )
    if issubclass(kind, type):
        is_own = is_application(package_of(value), home)
        return [*vars(value).values(), *value.__bases__] if is_own else ()
    if kind is ContextVar:
        return [value.get(None)]
    if issubclass(kind, (ModuleType, *_RUNNING)) or package_of(kind) in _RUNTIME_PACKAGES:
        return ()
    if kind in (dict, list, set) and len(value) > MEMBERS_MAX_OBJECTS:
        return ()
    return gc.get_referents(value)[:MEMBERS_MAX_OBJECTS]


def _named_by(function: FunctionType) -> Iterator[object]:
    """Yield the globals that a function names, also the globals of the modules that it names."""
    names = _names_in(function.__code__)
    scopes = [function.__globals__, sys.modules]
    seen = set()
    for scope in scopes:
        for value in (scope.get(name) for name in names):
            if not issubclass(type(value), ModuleType):
                yield value
            elif id(value) not in seen:
                seen.add(id(value))
                scopes.append(vars(value))


@lru_cache(CACHED_MAX_FUNCTIONS)
def _names_in(code: CodeType) -> frozenset[str]:
    inner = (_names_in(constant) for constant in code.co_consts if type(constant) is CodeType)
    return frozenset(code.co_names).union(*inner)


@cache
def _reports_caches() -> bool:
    cached = cache(object)
    value = cached()
    return any(part is value for part in gc.get_referents(*gc.get_referents(cached)))
