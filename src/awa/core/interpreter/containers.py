"""List the items of many lists and dicts without a loop in Python.

The garbage collector does that faster, but doesn't promise to report every item.
"""

import gc
from collections.abc import Callable
from typing import Any


def _items_by_loop(*values: object) -> list[Any]:
    items: list[Any] = []
    for value in values:
        if isinstance(value, dict):
            items += [*value, *value.values()]
        elif isinstance(value, list | tuple):
            items += value
    return items


def _fastest() -> Callable[..., list[Any]]:
    example = ([b"in a list"], {b"a key": b"in a dict"}, (b"in a tuple",), "text", 1)
    reported = gc.get_referents(*example)
    is_complete = all(item in reported for item in _items_by_loop(*example))
    return gc.get_referents if is_complete else _items_by_loop


items_of = _fastest()
"""Return the items of the lists, tuples and dicts among the values. Text keys may be missing."""
