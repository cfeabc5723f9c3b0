"""Cheap tests of whether the text of a JSON document can hold a value, without parsing it.

JSON has many spellings for a value. So the patterns leave out the characters that have short
escapes, and documents pass if a Unicode escape or an exponent may disguise the value.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

Bind = Callable[[Any], str]
"""Adds a parameter to a statement, and returns its placeholder."""

# Patterns are cut, because PostgreSQL recurses for each wildcard.
PATTERN_MAX_CHARS: Final = 100
# With more values, parsing the arguments is faster than searching their text for each.
SEARCHED_MAX_VALUES: Final = 4

# Conditions on the arguments of a job `j`. Parsing plain ones as json raises no error, and as jsonb
# only for a huge exponent. See awa.args_are_unchecked.
_IS_SHORT: Final = "pg_column_size(j.args) <= 4096 AND pg_column_compression(j.args) IS NULL"
IS_PLAIN: Final = rf"{_IS_SHORT} AND strpos(j.args::text, E'\\u') = 0"
HAS_HUGE_NUMBER: Final = "j.args::text ~ '[eE][-+]?[0-9]{5}'"
IS_ENCODED: Final = """j.args::text ^@ '{"secret_body":'"""
MAY_BE_UNREADABLE: Final = f"NOT ({_IS_SHORT}) OR {IS_ENCODED} OR {HAS_HUGE_NUMBER}"

_ESCAPED: Final = r'\x00-\x1f"\\/%'
# `anywhere` reads %40 as @, and \n as a space. The lower case of these letters depends on the
# locale or on their neighbours, or is shared with a letter outside of ASCII.
_LOOSELY_READ: Final = r" @IiKk\u03a3\u03c2\u03c3\u0307"
_NUMBER: Final = re.compile(r"-?[0-9]+(\.[0-9]+)?")
_ANY_ESCAPE: Final = r"\\u"
_ASCII_ESCAPE: Final = r"\\u00[2-7]"
_EXPONENT: Final = r'[0-9][eE][-+]?[0-9]+([^0-9A-Za-z"-]|$)'
_ENCODED_BY_CELERY: Final = "%secret_body%"


@dataclass(frozen=True, slots=True)
class TextHint:
    """Two conditions that every document with one of the values meets."""

    values: Sequence[str]
    bind: Bind
    as_word: bool = False
    """True for the way in which `anywhere` reads: in any case, and also in encoded texts."""

    def rough(self, text: str) -> str:
        """Return the cheaper condition for an SQL expression."""
        values = list(self.values)
        if self._has_number:  # 4321 may be written 43.21e2, and 4000 as 4e3
            text = f"replace({text}, '.', '')"
            values = [value.replace(".", "").lstrip("-").strip("0") for value in values]
        return self._like(text, values, f"%{_ANY_ESCAPE}%")

    def fine(self, text: str) -> str:
        """Return the condition for the documents that have passed the rough one."""
        disguises = [_ASCII_ESCAPE if self._is_ascii else _ANY_ESCAPE]
        if self._has_number:
            disguises.append(_EXPONENT)
        return f"({self._like(text, self.values)} OR {text} ~ {self.bind('|'.join(disguises))})"

    def both(self, text: str) -> str:
        """Return both conditions as one."""
        return f"CASE WHEN {self.rough(text)} THEN {self.fine(text)} ELSE false END"

    @property
    def _has_number(self) -> bool:
        return any(map(_NUMBER.fullmatch, self.values))

    @property
    def _is_ascii(self) -> bool:
        return all(value.isascii() for value in self.values)

    def _like(self, text: str, values: Sequence[str], *more: str) -> str:
        unsure = _ESCAPED + _LOOSELY_READ if self.as_word else _ESCAPED
        patterns = [re.sub(f"[{unsure}]+", "%", f"%{v[:PATTERN_MAX_CHARS]}%") for v in values]
        if not self.as_word:
            return f"{text} LIKE ANY ({self.bind([*patterns, *more])}::text[])"
        collation = 'COLLATE "C"' if self._is_ascii else 'COLLATE "default"'  # C is much faster
        bound = self.bind([*patterns, *more, _ENCODED_BY_CELERY])
        lowered = f"ARRAY(SELECT lower(p {collation}) FROM unnest({bound}::text[]) p)"
        return f"lower({text} {collation}) LIKE ANY ({lowered})"
