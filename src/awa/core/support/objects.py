"""Create thousands of objects at once, and replace an attribute for a while."""

import gc
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import TypeVar

T = TypeVar("T")


def create_all(objects: Iterable[T]) -> list[T]:
    """Return the objects as a list, with the garbage collector paused.

    It would otherwise run after every few hundred objects, although none of them is garbage. That
    costs a tenth of a busy worker's time.
    """
    was_on = gc.isenabled()
    gc.disable()
    try:
        return list(objects)
    finally:
        if was_on:
            gc.enable()


@contextmanager
def replaced(owner: object, name: str, value: object) -> Iterator[None]:
    """Give an object another attribute during the block."""
    is_own, before = name in vars(owner), vars(owner).get(name)
    setattr(owner, name, value)
    try:
        yield
    finally:
        if is_own:
            setattr(owner, name, before)
        else:  # it came from the class
            delattr(owner, name)
