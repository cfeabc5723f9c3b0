"""The filter fields that take a list: `args_in`, `context_in`, `metadata_in`, `ids_in`.

A long list is stored once, in `awa.lists`, and filters refer to it by its name. See
docs/internals/operations.md#lists.
"""

import re
from collections.abc import Mapping
from decimal import Decimal
from functools import cached_property
from hashlib import sha256
from typing import Any, Final
from uuid import UUID

import orjson

from awa.core.pydantic_errors import refused
from awa.core.query.paths import INTERNAL_REFUSAL, NESTED, is_internal
from awa.core.query.redaction.masking import is_placeholder

LIST_MAX_COUNT: Final = 100_000
# These lists stay in the filter, which every chunk of an operation reads.
METADATA_MAX_VALUES: Final = 1_000
# As in `awa.is_filter_value`.
METADATA_MAX_PATHS: Final = 20
# More ids are stored as a list, and shown by its name. `awa.take_list` has the same number.
SHOWN_IDS_MAX_COUNT: Final = 1_000
VALUE_MAX_CHARS: Final = 500
PATH_MAX_CHARS: Final = 200
FLOAT_EXACT_MAX: Final = 2**53
NAME_PATTERN: Final = r"^[0-9]{1,6}-[0-9a-f]{24}$"
"""The name of a stored list: its length, and a digest of its path and values."""
EXAMPLE: Final = '{"path": "order_id", "values": [17, "A-18"]}'
SCHEMA: Final = {
    "type": "object",
    "required": ["path"],
    "additionalProperties": False,
    "properties": {
        "path": {"type": "string", "maxLength": PATH_MAX_CHARS},
        "values": {
            "type": "array",
            "items": {"type": ["string", "number"]},
            "maxItems": LIST_MAX_COUNT,
        },
        "list": {"type": "string", "pattern": NAME_PATTERN},
    },
}
_ONE_PATH_SCHEMA: Final = {
    "type": "object",
    "required": ["path", "values"],
    "additionalProperties": False,
    "properties": {
        "path": {"type": "string", "maxLength": PATH_MAX_CHARS},
        "values": {
            "type": "array",
            "items": {"type": ["string", "number"]},
            "maxItems": METADATA_MAX_VALUES,
        },
    },
}
METADATA_SCHEMA: Final = {
    "anyOf": [
        _ONE_PATH_SCHEMA,
        {"type": "array", "items": _ONE_PATH_SCHEMA, "minItems": 1, "maxItems": METADATA_MAX_PATHS},
    ]
}

_WHOLE: Final = re.compile(r"-?(0|[1-9][0-9]*)\.0+")
_GROUPED: Final = re.compile(r"-?[1-9][0-9]{0,2}\.000")
_ROUNDED: Final = re.compile(r"-?\d(?:[.,]\d+)?E\+\d+")
_PATH: Final = re.compile(r"(?:[^.=\[\]*\x00-\x1f\ud800-\udfff]+(?:\.(?!$)|$))+")
_UNSTORABLE: Final = re.compile(r"[\x00\ud800-\udfff]")


class ArgsIn(dict[str, Any]):
    """A checked `path`, and either `values` or the name of a stored `list`."""

    @cached_property
    def listed(self) -> list[str]:
        """The distinct values as they are compared, in their order. Empty for a stored list."""
        return list(dict.fromkeys(map(key_of, self.get("values", ()))))

    @cached_property
    def as_keys(self) -> str:
        """The values as the keys of a JSON object, which PostgreSQL finds by a binary search."""
        return orjson.dumps(dict.fromkeys(self.listed)).decode()

    @property
    def count(self) -> int:
        """The number of distinct values."""
        return length_of(self["list"]) if "list" in self else len(self.listed)


def length_of(name: str) -> int:
    """Return the number of values in a stored list."""
    return int(name.partition("-")[0])


def with_named_ids(stored: Any) -> Any:
    """Return the filter of an operation as it is shown: with the name of a long list of ids."""
    ids = stored.get("ids") if isinstance(stored, dict) else None
    if not isinstance(ids, list) or len(ids) <= SHOWN_IDS_MAX_COUNT or "ids_in" in stored:
        return stored
    keys = sorted(set(map(str, ids)))
    digest = sha256(f'{{"",{",".join(keys)}}}'.encode()).hexdigest()  # as awa.list_name
    rest = {name: value for name, value in stored.items() if name != "ids"}
    return rest | {"ids_in": f"{len(keys)}-{digest[:24]}"}


def key_of(value: str | float) -> str:
    """Return the text that is compared: "17" for 17, "17", 17.0 and "17.0". As `awa.list_key`.

    Other texts stay as they are, because 007 and the version 1.10 aren't numbers.
    """
    if isinstance(value, str):
        return value.partition(".")[0] if "." in value and _WHOLE.fullmatch(value) else value
    return str(int(value)) if value == int(value) else format(Decimal(repr(value)), "f")


def key_of_json(number: str) -> str:
    """Return the text that is compared for a JSON number with a fraction."""
    return number if "e" in number.lower() else number.rstrip("0").removesuffix(".")


def doubt_about(text: str) -> str | None:
    """Return why a value from a file or a search can't be used as it is, without repeating it."""
    if _GROUPED.fullmatch(text):
        return "a number such as 17.000 can mean 17 or 17000; write it without the point"
    if _ROUNDED.fullmatch(text):
        return "a spreadsheet has rounded this number; format the column as text, and fill it again"
    if is_placeholder(text):
        return "this value was hidden when it was written"
    if len(text) > VALUE_MAX_CHARS or "\n" in text:
        return f"a value has several lines, or more than {VALUE_MAX_CHARS} characters"
    return None


def check_args_in(args_in: object) -> ArgsIn:
    """Check the value of `args_in` for pydantic. Errors never repeat a value of the list."""
    if isinstance(args_in, ArgsIn):
        return args_in
    if not isinstance(args_in, Mapping) or set(args_in) not in (
        {"path", "values"},
        {"path", "list"},
    ):
        raise refused(f"expected an object such as {EXAMPLE}")
    path = _path(args_in["path"], "the name of an argument, such as order_id or customer.id")
    if "values" in args_in:
        return ArgsIn(path=path, values=_values(args_in["values"], LIST_MAX_COUNT))
    if not (isinstance(args_in["list"], str) and re.fullmatch(NAME_PATTERN, args_in["list"])):
        raise refused("list: expected the name of a stored list; pass your own list as values")
    return ArgsIn(path=path, list=args_in["list"])


def check_metadata_in(source: str, given: object) -> ArgsIn | list[ArgsIn]:
    """As `check_args_in`, for the source "context" or "meta": no stored list, but several paths.

    A single path is never returned in a list, so that a filter has only one stored form.
    """
    if not isinstance(given, list | tuple):
        return _one_path(source, given)
    if not 0 < len(given) <= METADATA_MAX_PATHS:
        raise refused(f"expected 1 to {METADATA_MAX_PATHS} paths, got {len(given):,}")
    conditions = [_one_path(source, part) for part in given]
    paths = [listed["path"] for listed in conditions]
    if repeated := [path for path in paths if paths.count(path) > 1]:
        raise refused(f"the path {repeated[0]} is repeated; list all of its values in one object")
    return conditions if len(conditions) > 1 else conditions[0]


def _one_path(source: str, given: object) -> ArgsIn:
    if not isinstance(given, Mapping) or set(given) - {NESTED} != {"path", "values"}:
        raise refused('expected an object such as {"path": "tenant", "values": ["acme"]}')
    path = _path(given["path"], "a name, such as tenant or user.id")
    if is_internal(source, path):
        raise refused(INTERNAL_REFUSAL)
    listed = ArgsIn(path=path, values=_values(given["values"], METADATA_MAX_VALUES))
    return ArgsIn(listed | {NESTED: True}) if NESTED in given else listed


def _path(given: object, expected: str) -> str:
    path = given.removeprefix("$.") if isinstance(given, str) else ""
    if len(path) > PATH_MAX_CHARS or not _PATH.fullmatch(path):
        raise refused(f"path: expected {expected}")
    return path


def _values(values: object, max_count: int) -> list[str | float]:
    if not isinstance(values, list | tuple | set | frozenset | range):
        raise refused(f"values: expected a list, got {type(values).__name__}")
    if len(values) > max_count:
        raise refused(f"at most {max_count:,} values, got {len(values):,}; split the list")
    return [_value(value, at) for at, value in enumerate(values)]


def _value(value: object, at: int) -> str | float:
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, str):
        if 0 < len(value) <= VALUE_MAX_CHARS and not _UNSTORABLE.search(value):
            return value
        raise refused(f"values[{at}]: expected 1 to {VALUE_MAX_CHARS} characters, without NUL")
    if isinstance(value, bool):
        raise refused(f'values[{at}]: pass a boolean as the string "true" or "false"')
    if not isinstance(value, int | float):
        raise refused(f"values[{at}]: expected a string or a number, got {type(value).__name__}")
    if abs(value) < FLOAT_EXACT_MAX:
        return value
    if not (isinstance(value, int) and abs(value) < 10 ** (VALUE_MAX_CHARS - 1)):
        raise refused(f"values[{at}]: the number is too large to be exact; pass it as a string")
    return str(value)  # some JSON parsers would round it
