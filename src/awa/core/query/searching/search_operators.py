"""Recognise the operators of other query languages.

A search takes them for text. `NOT tag:vip` would select the jobs that it should spare, so it is
refused. `tag:50%` can be just what was meant, so it only gets a warning.
"""

import re
from typing import Final

_EXCLUDE: Final = "to exclude jobs, put a minus before the term, as in -tag:vip"
_EITHER: Final = "to match either value, write tag:a,b or kind:a,b"
_BOTH: Final = "leave it out, because a job must match all terms"
_PATTERN: Final = "the only pattern is a * at the end of a kind or tag, as in kind:send_*"
_PLAIN: Final = "write each term as field:value, without brackets, and use double quotes"

NEGATIONS: Final = ("not", "no", "except", "without", "exclude", "excluding", "minus", "unless")
_CONNECTIVES: Final = {"or": _EITHER, "xor": _EITHER, "and": _BOTH}
_WORDS: Final = {
    **_CONNECTIVES,
    **dict.fromkeys((*NEGATIONS, "but", "nor", "neither", "andnot", "isnt", "ne"), _EXCLUDE),
    **dict.fromkeys(("either", "in"), _EITHER),
    **dict.fromkeys(("where", "with"), _BOTH),
    **dict.fromkeys(("like", "ilike"), _PATTERN),
    **dict.fromkeys(("is", "between", "null", "to"), _PLAIN),
}
_NAMING_TERMS: Final = frozenset({"queue", "kind", "tag", "key"})
_DASHES: Final = r"\-\u2010-\u2015\u2212"
_QUOTES: Final = r"'`\u2018-\u201f\u00ab\u00bb"
_IN_ERRORS: Final = (
    (re.compile(r"^[!¬]"), _EXCLUDE),
    (re.compile(r"\|"), _EITHER),
    (re.compile(r"^[~*%^]|\*$"), _PATTERN),
)
_IN_NAMES: Final = (
    (re.compile(rf"^[!¬]|!=|^[{_DASHES}](?!\d)|^(?:NOT$|not[:(])"), _EXCLUDE),
    (re.compile(r"[|;]|^OR$"), _EITHER),
    (re.compile(r"&&|^[&+](?!\d)|^AND$"), _BOTH),
    (re.compile(r"^[~%^]|[%?$]$|^/.*/$"), _PATTERN),
    (re.compile(rf"^[(\[{{={_QUOTES}]|[<=]$|^[^(\[{{<]*[)\]}}>]$"), _PLAIN),
)
_IN_FREE_TEXT: Final = (
    (re.compile(rf"^[{_DASHES}~]|^(?i:not)(?:\(|\W.*:)"), _EXCLUDE),
    *_IN_NAMES,
    (re.compile(r","), _EITHER),
    (re.compile(r"&"), _BOTH),
    (re.compile(rf"^[^\w@#/.]|[(){{}}\[\]\\~\uff1a{_QUOTES}]"), _PLAIN),
)


def refusal_of_word(word: str) -> str | None:
    """Return what to write instead, if a word without a field negates or connects terms."""
    advice = advice_for_word(word)
    connects = word.lower() in _CONNECTIVES or not any(map(str.isalnum, word))
    return advice if connects or advice == _EXCLUDE else None


def refusal_of_value(term: str, value: str) -> str | None:
    """Return what to write instead, if an unquoted value negates, or hides tags to exclude."""
    advice = advice_for_name(value) if term.lstrip("-") in _NAMING_TERMS else None
    if advice == _EXCLUDE or (term.startswith("-") and advice in {_EITHER, _PLAIN}):
        return advice
    return _EXCLUDE if advice_for_error(value) == _EXCLUDE else None


def refusal_of_path(term: str, path: str) -> str | None:
    """Return what to write instead, if a path is followed by another comparison than `=`."""
    if not path.endswith(("!", "<", ">")):
        return None
    if term == "in":
        return 'for other comparisons, write match:"$.n != 17"'
    return f"the only comparison is =, and -{term}:n=17 excludes a value"


def advice_for_word(word: str) -> str | None:
    """Return what to write instead, if a word without a field looks like an operator."""
    return _WORDS.get(word.lower()) or _advice(_IN_FREE_TEXT, word)


def advice_for_name(value: str) -> str | None:
    """As `advice_for_word`, for an unquoted queue, kind or tag."""
    return _advice(_IN_NAMES, value)


def advice_for_error(value: str) -> str | None:
    """As `advice_for_word`, for an unquoted part of an error, which often has punctuation."""
    return _advice(_IN_ERRORS, value)


def _advice(signs: tuple[tuple[re.Pattern[str], str], ...], text: str) -> str | None:
    return next((advice for pattern, advice in signs if pattern.search(text)), None)
