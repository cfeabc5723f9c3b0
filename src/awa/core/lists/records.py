"""Find the values of a list in JSON, or in the lists and dictionaries that Python prints."""

import json
import re
from collections.abc import Callable, Iterator
from typing import Any, Final

from awa.core.formats.files import File
from awa.core.query.listed import key_of_json

START: Final = re.compile(r'\s*(\[\s*([-\d"{\[\]]|true|false|null)|\{\s*")')
_JSON: Final = json.JSONDecoder(parse_int=str, parse_float=key_of_json)
_WORD: Final = re.compile(r"\S")

Items = list[tuple[int, Any]]
"""Values, each with the line in which its document begins."""


def check_count(file: File, count: int, max_count: int) -> None:
    """Raise ValidationError if a list has too many values or records."""
    if count > max_count:
        raise file.error(f"it has more than {max_count:,} items", hint=file.size_hint)


def documents(file: File, text: str, max_count: int, line: int = 1) -> Items:
    """Return the JSON documents of a text. Numbers become strings. Raises ValidationError."""
    parsed = Items()
    start = 0
    end = 0
    while word := _WORD.search(text, end):
        line = line + text.count("\n", start, word.start())
        start = word.start()
        try:
            value, end = _JSON.raw_decode(text, start)
        except json.JSONDecodeError as error:
            line += text.count("\n", start, error.pos)
            is_cut = not _WORD.search(text, error.pos)
            problem = "it is not valid JSON" + (", because it ends too early" if is_cut else "")
            raise file.error(problem, line=line) from None
        except RecursionError:
            raise file.error("it is nested too deeply", line=line) from None
        parsed.append((line, value))
        check_count(file, len(parsed), max_count)
    return parsed


def items_of(file: File, parsed: Items, has_key: Callable[[Items], bool], max_count: int) -> Items:
    """Return the values or records of documents. Raises ValidationError.

    If no record has the wanted key, the document counts as an envelope such as `{"items": […]}`.
    """
    check_count(file, sum(len(_listed(value)) for _, value in parsed), max_count)
    items = [(line, item) for line, value in parsed for item in _listed(value)]
    if has_key(items) or not any(isinstance(value, dict) for _, value in parsed):
        return items
    inside: dict[str, Items] = {}
    count = 0
    for line, value in parsed:
        for key, content in value.items() if isinstance(value, dict) else ():
            if isinstance(content, list):
                check_count(file, count := count + len(content), max_count)
                inside.setdefault(key, []).extend((line, item) for item in content)
    keys = [key for key, content in inside.items() if has_key(content)]
    if len(keys) > 1:
        example = file.option("column", f"{keys[0][:40]}.NAME")
        hint = f"choose one with {file.option('column')}, such as {example}"
        raise file.error(f"{len(keys)} of its lists have the expected key", hint=hint)
    return inside.get(keys[0] if keys else "items", items)


def keys_of(items: Items, nested: str | None) -> list[str]:
    """Return the keys of the records, and the path `nested` if one of them has it."""
    keys = [key for _, item in items if isinstance(item, dict) for key in item]
    if nested and any(value_at(item, nested) for _, item in items):
        keys.append(nested)
    return list(dict.fromkeys(keys))


def value_at(item: Any, path: str) -> Any:
    """Return the value at a path such as `customer.id`. A list on the way gives a list."""
    if not isinstance(item, dict):
        return None
    if path in item or "." not in path:
        return item.get(path)
    first, _, rest = path.partition(".")
    inner = item.get(first)
    return (
        [value_at(element, rest) for element in inner]
        if isinstance(inner, list)
        else value_at(inner, rest)
    )


def texts(file: File, line: int, value: Any) -> Iterator[tuple[int, str]]:
    """Yield a value, or the values of a list, as text. Raises ValidationError."""
    if isinstance(value, dict) and value and all(map(str.isdecimal, value)):
        value = list(value.values())  # a column of pandas, by the numbers of its rows
    for item in _listed(value) or [None]:
        yield line, text_of(file, line, item)


def text_of(file: File, line: int, value: Any) -> str:
    """Return a single value as text. Raises ValidationError."""
    if isinstance(value, float):  # only NaN and Infinity
        return ""
    if not isinstance(value, str | bool | None):
        raise file.error("expected strings, numbers or booleans as values", line=line)
    return str(value).lower() if isinstance(value, bool) else value or ""


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]
