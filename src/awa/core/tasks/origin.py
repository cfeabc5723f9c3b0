"""Find a task's function again in another process, with exactly the wrappers that it has here.

Its name isn't enough: the name may belong to the function without its wrappers, or to a later
function. So a process of the pool repeats the import that has registered the task.
"""

import sys
from collections import defaultdict
from collections.abc import Callable
from importlib import import_module
from pkgutil import resolve_name
from types import FrameType, FunctionType, MethodType
from typing import Any, Final, NamedTuple

from awa.core.arguments.wrappers import layers
from awa.core.errors import ValidationError, invalid_field
from awa.core.support.caller import find_caller

_HINT: Final = (
    "define the function, and register it with its wrappers, at the top level of a module"
)

# The functions that the import of a module has registered for a kind, in order.
_registered: Final[defaultdict[tuple[str, str], list[Any]]] = defaultdict(list)


class Address(NamedTuple):
    """Where another process finds a function."""

    label: str
    fingerprint: tuple[str, ...]
    name: str | None  # "module:qualname", if that is the function or a wrapper of it
    registration: tuple[str, str, int] | None  # module, kind, and position in `_registered`

    def module(self) -> str | None:
        """Return the module that `find` imports."""
        if self.name is not None:
            return self.name.partition(":")[0]
        return self.registration[0] if self.registration else None

    def find(self) -> Callable[..., Any]:
        """Import the function. Raises ValidationError if that gives another one."""
        candidates = _named(self.name) if self.name else []
        if self.registration is not None:
            module, kind, position = self.registration
            if self.name is None:
                import_module(module)
            candidates = _registered[module, kind][position : position + 1] + candidates
        for function in candidates:
            if _fingerprint(function) == self.fingerprint:
                return function  # type: ignore[no-any-return]
        raise invalid_field(
            "executor", f"importing {self.label} doesn't give the registered function", hint=_HINT
        )


class Origin:
    """The function of a process task, and the import that has registered it."""

    def __init__(self, function: Callable[..., Any], kind: str) -> None:
        """Raises ValidationError if no other process could find the function."""
        self._function = function
        self._kind = kind
        self._label: str = getattr(function, "__qualname__", f"the function of {kind}")
        has_name = hasattr(function, "__qualname__") and not isinstance(function, MethodType)
        has_name = has_name and "<" not in self._label
        self._name = f"{_module_of(function)}:{self._label}" if has_name else None
        self._module = _importing_module(function, has_name)
        self._position = 0
        if self._module is None and not self._is_named():
            raise invalid_field(
                "executor", f"another process can't import {self._label}", hint=_HINT
            )

    def register(self) -> None:
        """Make the function available to `Address.find`."""
        if self._module is not None:
            earlier = _registered[self._module, self._kind]
            self._position = len(earlier)
            earlier.append(self._function)

    def address(self) -> Address:
        """Return the address. Call it after the import, when the function's name is bound."""
        return Address(
            self._label,
            _fingerprint(self._function),
            self._name if self._is_named() else None,
            None if self._module is None else (self._module, self._kind, self._position),
        )

    def _is_named(self) -> bool:
        if self._name is None or self._name.partition(":")[0] not in sys.modules:
            return False
        return any(layer is self._function for layer in _named(self._name))


class Portable:
    """A lifespan or synchronous middleware that the process pool may need to import."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function
        self._origin: Origin | ValidationError
        try:
            self._origin = Origin(function, "@client")  # no kind has this name
            self._origin.register()
        except ValidationError as problem:
            self._origin = problem

    def address(self) -> Address:
        """Return the address. Raises ValidationError if no other process can find the function."""
        if isinstance(self._origin, ValidationError):
            raise self._origin.with_traceback(None)
        return self._origin.address()


def _named(name: str) -> list[Any]:
    try:
        return layers(resolve_name(name))
    except AttributeError:
        return []


def _fingerprint(function: object) -> tuple[str, ...]:
    """Return the true names of the layers, which `functools.wraps` doesn't replace."""
    return tuple(
        layer.__code__.co_qualname if type(layer) is FunctionType else type(layer).__qualname__
        for layer in layers(function)
    )


def _module_of(function: object) -> str:
    return _normal(getattr(function, "__module__", None))


def _normal(module: object) -> str:
    """Return the name of a module. A process of the pool runs the script as `__mp_main__`."""
    return "__main__" if module == "__mp_main__" else str(module)


def _importing_module(function: object, has_name: bool) -> str | None:
    """Return the module whose import is registering the function, or None if there is none."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    if frame is None or (caller := find_caller()) is None:
        return None
    module = _normal(frame.f_globals.get("__name__"))
    if module != "__main__":
        return module if module in sys.modules else None
    # A script is on the stack as long as it runs, so only its own code counts.
    if caller.module is frame.f_globals:
        return module if has_name or caller.line == frame.f_lineno else None
    return module if has_name and _module_of(function) == module else None
