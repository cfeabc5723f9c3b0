"""Distinguish default factories that return a constant from factories that compute a value.

Reading a stored value must not call the second kind, which may have side effects or need a request.
"""

from collections import Counter, OrderedDict, deque
from types import CodeType, FunctionType
from typing import Any, Final, get_origin

_EMPTY: Final = (list, dict, set, frozenset, tuple, deque, OrderedDict, Counter, str, int, float)


def is_computed(field: Any) -> bool:
    """Return whether a field has a factory other than `list`, `lambda: [1]` and the like."""
    if (factory := field.default_factory) is None:
        return False
    if type(factory) is not FunctionType:
        return (get_origin(factory) or factory) not in _EMPTY
    code = factory.__code__
    uses_names = code.co_names or code.co_freevars or code.co_varnames
    return bool(uses_names) or CodeType in map(type, code.co_consts)
