"""Read values in brackets, as SQL, PostgreSQL's arrays and Python write them."""

import re
from collections.abc import Iterator
from typing import Any, Final

from awa.core.formats.files import File
from awa.core.lists.cells import CUT_OFF, ELLIPSES, NO_VALUE, trimmed

TEXT_MAX_CHARS: Final = 32 * 1024 * 1024
TEXT_MAX_TOKENS: Final = 3_000_000
DEPTH_MAX: Final = 50

_CLOSING: Final = {"(": ")", "[": "]", "{": "}"}
_QUOTED: Final = (
    r"""(?:'(?:[^'\\\n]|\\.|'')*+'|"(?:[^"\\\n]|\\.)*+"|`[^`\n]*+`|\u2018[^\u2019\n]*+\u2019)"""
)
_ONLY_QUOTED: Final = re.compile(
    rf"""(?!")(?:{_QUOTED}(?:\s*,\s*{_QUOTED})*+,?|{_QUOTED}(?:[ \t]*\n\s*{_QUOTED})++)"""
)
# What may stand before the bracket: `ids =`, `WHERE id IN`, `ARRAY`, but never `NOT IN`.
_START: Final = re.compile(
    r"""(?ix) (?: (?:(?:where|and)\s+)? (?:(?!not\s)[\w."]+\s+)? in\s* | [\w.]+\s*=\s*(?:any\s*)?
                | values\s* | (?:np\.)?array\s* | (?:frozen)?set | dict_(?:keys|values) | index )?
              (?=[(\[{])"""
)
_TOKEN: Final = re.compile(
    rf"""(?x) [^\S\n]*+ (?: (?P<option>(?:dtype|name|length)=(?:{_QUOTED}|\w+))
        | (?P<open>(?:[A-Za-z_][\w.]*+)?[(\[{{]) | (?P<close>[)\]}}]) | (?P<next>[,\n])
        | [Nbu]?(?P<quoted>{_QUOTED}) (?P<key>\s*:(?!:))? (?:::\w+)?
        | (?P<plain>[^,\n()\[\]{{}}'"][^,\n()\[\]{{}}"]*+) | (?P<other>.) )"""
)
_NUMBERS: Final = re.compile(r"-?\d++(?:\.\d*+)?(?: ++-?\d++(?:\.\d*+)?)*+")
_GROUPED: Final = re.compile(r"(?<![\d.])\d{1,3},(\d{3})(?!\d)")
_OTHER_SEPARATOR: Final = re.compile(r"\d(?:, | *\n *)\d")
_QUOTED_TEXT: Final = re.compile(_QUOTED)
_ESCAPE: Final = re.compile(r"\\(.)")


class _NoLiteral(Exception):
    """The brackets belong to the values, as in `(555) 123-4567`."""


class _Key(str):
    """A key of a dictionary."""

    __slots__ = ()


def read(file: File, text: str) -> list[tuple[int, Any]] | None:
    """Return each outermost list or dictionary with its line, or None if the text isn't made of
    them. Values are strings or None. Raises ValidationError.
    """
    if len(text) > TEXT_MAX_CHARS:
        return None
    line = 1 + text[: len(text) - len(text.lstrip())].count("\n")
    text = trimmed(text)
    if _ONLY_QUOTED.fullmatch(text):
        text = f"[{text}]"
    if not (start := _START.match(text)):
        return None
    text = re.sub(r"(?<=[)\]}])(?:::\w+\[\])? *;?\Z", "", text[start.end() :])
    try:
        groups = _Parser(file, text, line).groups()
    except _NoLiteral:
        return None
    # Lines such as {1f0c…} are values with their brackets.
    if len(groups) > 1 and "," not in text and not isinstance(groups[0][1], dict):
        return None
    plain = _QUOTED_TEXT.sub("_", text)
    ends = _GROUPED.findall(plain)
    if ends and (_OTHER_SEPARATOR.search(plain) or any(end[0] == "0" for end in ends)):
        hint = "write numbers without thousands separators, and a space after each comma"
        raise file.error("a value like 17,000 can be one number or two values", hint=hint)
    if len(groups) > 1 and all(isinstance(group, list) for _, group in groups):
        return [(line, [group for _, group in groups])]  # the rows of a table
    return groups


class _Parser:
    def __init__(self, file: File, text: str, line: int) -> None:
        self._file = file
        self._line = line
        self._tokens = self._counted(text)

    def groups(self) -> list[tuple[int, Any]]:
        groups = []
        for token in self._tokens:
            if token["open"] in _CLOSING:
                groups.append((self._line, self._group(token["open"], 1)))
            elif not token["next"]:
                raise _NoLiteral
        return groups

    def _counted(self, text: str) -> Iterator[re.Match[str]]:
        count = 0
        for token in _TOKEN.finditer(text):
            count += len((token["plain"] or "").split(maxsplit=TEXT_MAX_TOKENS)) or 1
            if count > TEXT_MAX_TOKENS:
                raise self._file.error("it has too many items in brackets", hint="save it as CSV")
            if token["next"] == "\n":
                self._line += 1
            yield token

    def _group(self, opening: str, depth: int) -> Any:
        items: list[Any] = []
        inner = ""
        for token in self._tokens:
            if token["close"] == _CLOSING[opening[-1]]:
                # UUID('…') and ANY (ARRAY[…]) stand for their only item.
                is_wrapper = len(opening) > 1 or (opening == "(" and inner.endswith("["))
                return items[0] if is_wrapper and len(items) == 1 else _as_value(items)
            if token["close"] or token["other"] or depth > DEPTH_MAX:
                break
            if token["open"]:
                items.append(self._group(inner := token["open"], depth + 1))
            elif token["quoted"]:
                text = _unquoted(token["quoted"])
                items.append(_Key(text) if token["key"] else text)
            elif token["plain"]:
                items += self._plain(trimmed(token["plain"]))
        raise _NoLiteral

    def _plain(self, text: str) -> list[str | None]:
        if not ELLIPSES.isdisjoint(text.split()):
            raise self._file.error(CUT_OFF, line=self._line)
        if _NUMBERS.fullmatch(text):  # NumPy separates them by spaces, and writes 17. for 17.0
            return [number.removesuffix(".") for number in text.split()]
        if text in NO_VALUE or text in {"None", "nan"}:
            return [None]
        return [text.lower() if text in {"True", "False"} else text]


def _as_value(items: list[Any]) -> Any:
    if any(isinstance(item, _Key) for item in items):
        keys = items[::2]
        if len(items) % 2 or not all(isinstance(key, _Key) for key in keys):
            raise _NoLiteral
        return dict(zip(keys, items[1::2], strict=True))
    return items


def _unquoted(text: str) -> str:
    inner = text[1:-1].replace("''", "'") if text[0] == "'" else text[1:-1]
    return _ESCAPE.sub(lambda escape: escape[1] if escape[1] in "'\"\\" else escape[0], inner)
