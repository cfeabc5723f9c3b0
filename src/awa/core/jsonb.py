"""Read a value back from `jsonb` so that it passes the checks that it passed before.

PostgreSQL writes numbers without an exponent. The float 1e21 therefore comes back as an integer
that is longer, and that orjson refuses. For PostgreSQL, both forms are the same number.
"""

import sys
from collections.abc import Callable
from decimal import Decimal
from typing import Any, Final

_ORJSON_INTEGERS: Final = range(-(2**63), 2**64)


def restore_floats(value: Any) -> Any:
    """Replace each integer beyond 64 bits with the float that `jsonb` stores as that integer."""
    return _map_integers(value, lambda n: n if n in _ORJSON_INTEGERS else _as_float(n))


def shortest_form(value: Any) -> Any:
    """Return a value in the form in which to measure it, which storing it doesn't lengthen."""
    return _map_integers(value, lambda n: min(_as_float(n), n, key=lambda form: len(repr(form))))


def _map_integers(value: Any, convert: Callable[[int], float]) -> Any:
    if isinstance(value, dict):
        return {key: _map_integers(item, convert) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_map_integers(item, convert) for item in value]
    return convert(value) if type(value) is int else value


def _as_float(number: int) -> float:
    """Return the float with the same digits, or the integer if there is none."""
    is_exact = abs(number) <= sys.float_info.max and Decimal(repr(float(number))) == number
    return float(number) if is_exact else number
