"""Recognise dicts, create thousands of objects at once, and replace an attribute for a while."""

import builtins
import gc
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any, Final

# `frozendict` is new in Python 3.15, and isn't a subclass of `dict`.
FROZEN_DICTS: Final[tuple[type[Any], ...]] = (
    (vars(builtins)["frozendict"],) if "frozendict" in vars(builtins) else ()
)
DICTS: Final[tuple[type[Any], ...]] = (dict, *FROZEN_DICTS)


def create_all[T](objects: Iterable[T]) -> list[T]:
    """Return the objects as a list, with the garbage collector paused.

    It would otherwise run after every few hundred objects, although none of them is garbage. That
    costs a tenth of a busy worker's time.
    """
    return without_collections(list, objects)


def without_collections[A, T](function: Callable[[A], T], argument: A) -> T:
    """Call a function that creates many lasting objects, with the garbage collector paused."""
    # Only a caller that will turn it on may turn it off, because another thread's pause can end.
    if not gc.isenabled():
        return function(argument)
    gc.disable()
    try:
        return function(argument)
    finally:
        gc.enable()


@contextmanager
def replaced(owner: object, name: str, value: object) -> Iterator[None]:
    """Give an object another attribute during the block."""
    is_own = name in vars(owner)
    before = vars(owner).get(name)
    setattr(owner, name, value)
    try:
        yield
    finally:
        if is_own:
            setattr(owner, name, before)
        else:  # it came from the class
            delattr(owner, name)
