"""Restrict the SQL/JSON path predicates of the filter field `args_match`.

A predicate has to name every key that it reads, so that filters on masked fields can be refused.
PostgreSQL checks the grammar. This module rejects wildcards, and everything that could disguise a
key: comments, and escapes that JSON doesn't have.

It also rejects what multiplies the work for one job. PostgreSQL keeps all intermediate values of a
predicate in memory, without a limit, so a short one could otherwise exhaust the server's memory.
"""

import json
import re
from typing import Final

from awa.core.errors import ValidationError, invalid_field

_STRING: Final = r'"(?:[^"\\\x00-\x1f]|\\["\\/bfnrt]|\\u[0-9a-fA-F]{4})*"'
_SPACE: Final = r"[ \t\r\n]"
_TOKEN: Final = re.compile(
    rf"""(?P<wildcard>\.{_SPACE}*(?:\*+|(?i:keyvalue){_SPACE}*\(\)?))
    | \.{_SPACE}*\w+{_SPACE}*\(  # a method, such as .size()
    | \.{_SPACE}*(?P<key>\w+|{_STRING})
    | {_STRING} | [0-9]+\.[0-9]+ | \w+ | {_SPACE}
    | \$(?![\w"]) | /(?!\*) | [-+*%@?()\[\],<>=!&|]""",
    re.VERBOSE,
)
_COSTLY: Final = {
    r"\[(?!(?:[\s0-9*-]|last|to)*\])": "expected one index or range, as in [0], [1 to last] or [*]",
    r"\b[0-9][0-9_.]*e[-+]?[0-9]": "write numbers without an exponent",
    r"\.\s*(?:number|decimal)\s*\(": "use .double() to convert a string to a number",
}


def keys_named(predicate: str) -> frozenset[str]:
    """Return all keys that a predicate reads. Raises ValidationError if it could read others."""
    keys = set()
    at = 0
    while at < len(predicate):
        token = _TOKEN.match(predicate, at)
        if token is None:
            raise _refused(
                f"unexpected {predicate[at]!r} at character {at + 1}; write strings in double "
                "quotes as in JSON, and use no variables or comments"
            )
        if token["wildcard"]:
            raise _refused(f"{token[0]} is not allowed; name each key, as in $.items[*].price > 5")
        if key := token["key"]:
            keys.add(json.loads(key) if key.startswith('"') else key)
        at = token.end()
    return frozenset(keys)


def check_predicate(predicate: str) -> str:
    """Return a predicate that names all its keys and is cheap enough. Raises ValidationError."""
    keys_named(predicate)
    code = re.sub(_STRING, '""', predicate)
    for pattern, problem in _COSTLY.items():
        if re.search(pattern, code, re.IGNORECASE):
            raise _refused(problem)
    depth = 0  # of parentheses, counted from the outermost filter
    for mark in re.findall(r"\?\s*\(|[()$]", code):
        if mark == "$" and depth:
            raise _refused("$ is not allowed inside ? (…); use @ for the current item")
        if depth or mark.startswith("?"):
            depth += -1 if mark == ")" else 1
    return predicate


def _refused(problem: str) -> ValidationError:
    return invalid_field("args_match", problem)
