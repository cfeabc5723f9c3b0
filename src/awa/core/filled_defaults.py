"""Tell the defaults in a job's stored arguments from the values that somebody has passed.

A producer records a checksum for each default that it may have filled in, under a path such as
`verbose` or `lines.*.note`. A worker whose task lacks such an argument can leave it out if it still
has that checksum, so a value that an operator has set counts as passed.

A dataclass doesn't know which of its fields were passed, so there a value that equals the default
counts as filled in. Models do know: see `unset` in arguments/details.py.
"""

import json
from collections.abc import Sequence
from typing import Final, TypeAlias
from zlib import crc32

Filled: TypeAlias = dict[str, int]

ANY_ITEM: Final = "*"


def checksum(value: object) -> int:
    """Return the checksum of a JSON value. The order of keys and `1.0` for `1` don't change it."""
    normal = json.loads(json.dumps(value), parse_float=_number)
    return crc32(json.dumps(normal, sort_keys=True).encode())


def _number(text: str) -> float:
    number = float(text)
    return int(number) if number.is_integer() else number


def is_filled(filled: object, path: Sequence[str], value: object) -> bool:
    """Return whether the value at a path is a default that its producer has recorded."""
    if not isinstance(filled, dict):  # any program can write metadata
        return False
    return any(
        _matches(pattern.split("."), path) and recorded == checksum(value)
        for pattern, recorded in filled.items()
    )


def _matches(pattern: list[str], path: Sequence[str]) -> bool:
    return len(pattern) == len(path) and all(
        part in (ANY_ITEM, key) for part, key in zip(pattern, path, strict=True)
    )
