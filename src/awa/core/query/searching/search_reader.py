"""Split a search into terms, and locate invalid ones."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any, Final

from awa.core.errors import nearest, shortened
from awa.core.json import STRICT, LossyJsonError
from awa.core.query.field import Word
from awa.core.query.paths import METADATA_FIELDS
from awa.core.query.searching import search_operators as operators
from awa.core.query.searching.search_words import (
    ALIASES,
    BY_NAME,
    NEARBY,
    RESERVED,
    WORDS,
    is_term,
    quoted,
)
from awa.core.units.times import duration

NO_WILDCARDS: Final = "wildcards only work in kind:, tag: and key:"
_NAME: Final = re.compile(r"(-?[A-Za-z_]+):")
_BLANK: Final = re.compile(r"\s+")
_VALUE: Final = re.compile(r"\S+")
_ITEM: Final = re.compile(r"[^\s,]+")
# `name=` in `in:name="Ada L."`.
_BEFORE_QUOTES: Final = re.compile(r'[^\s,"=!<>~]+=(?=")')
_OPERATOR: Final = re.compile(r">=|<=|>|<")
_NOT_FREE_TEXT: Final = re.compile(r'["*<>=]')
# `not tag:vip` or `!tag:vip`. The group is the term.
_OTHER_NEGATION: Final = re.compile(
    rf"(?:(?:{'|'.join(operators.NEGATIONS)})\s+|[!~\-\u2010-\u2015\u2212]\s*)"
    rf"((?:{'|'.join(name for name in BY_NAME if name[0] != '-')}):[\w:.,-]+)(?!\S)",
    re.IGNORECASE,
)
# `args.order:17`, `queue=mail` or `order==17`.
_OTHER_COMPARISON: Final = re.compile(
    r"(?:args?\.(?P<before_colon>[\w.]+):|(?:args?\.)?(?P<before_equals>[\w.]+)==?)"
    r"(?P<value>[\w@.,-]+)"
)
# A term with something attached before it, such as `(tag:a`.
_FIELD_INSIDE: Final = re.compile(
    rf"(?:^\W*|[^\w./-])(?:{'|'.join(sorted(RESERVED))})(?:[.\[].*)?:", re.IGNORECASE
)
# A shell removes the quotes of error:"timed out".
_WITH_SPACES: Final = frozenset({"error", "anywhere", "-tag"})
# These terms refuse arbitrary text, even in quotes.
_WITH_OWN_SYNTAX: Final = frozenset({"match", "large", "near", "operation"})
_AFTER_TIMES: Final = frozenset({"ago", "am", "pm", "utc"})
# The forms in which commands and pages show a time, so that it can be pasted without quotes.
_SHOWN_TIME: Final = re.compile(
    r"(?:\d{4}-\d\d-\d\d[\sT])?\d?\d:\d\d[\d:.]*(?:\s(?i:UTC)|Z|[+-]\d\d:\d\d)?(?!\S)"
)
# The rest of an unquoted JSON path after its first space: ` > 100` in `$.amount > 100`.
_PATH_REST: Final = re.compile(r'(?:\s+(?:[<>]=?|[=!]=|&&|\|\|)\s*(?:"[^"]*"|\S+))+')


@dataclass(frozen=True, slots=True)
class Value:
    """A value. Quoted text is taken literally; a star after it matches any ending."""

    text: str
    quoted: bool = False
    starred: bool = False


@dataclass(frozen=True, slots=True)
class SearchTerm:
    """A term: its position, name and values."""

    start: int
    end: int
    text: str
    word: Word
    operator: str = ""
    values: tuple[Value, ...] = ()
    json: Any = None
    is_negated: bool = False
    is_bare: bool = False
    """True for free text that is written without `text:`."""


@dataclass(frozen=True, slots=True)
class Problem:
    """An error in the text from `start` to `end`. `instead` is the suggested replacement."""

    start: int
    end: int
    word: str
    message: str
    instead: str | None = None


class Unreadable(Exception):
    """The term is invalid. The rest of the search may be valid."""

    def __init__(self, end: int, message: str, instead: str | None = None) -> None:
        super().__init__(message)
        self.end = end
        self.message = message
        self.instead = instead


def words_of(text: str) -> Iterator[SearchTerm | Problem]:
    """Yield the terms of a search, in order."""
    at = _end_of(_BLANK, text, 0)
    before = None
    while at < len(text):
        try:
            term: SearchTerm | Problem = _apart_from(before, _read_term(text, at))
        except Unreadable as problem:
            written = text[at : problem.end]
            term = Problem(at, problem.end, written, problem.message, problem.instead)
        yield term
        at = _end_of(_BLANK, text, term.end)
        before = term


def _apart_from(before: SearchTerm | Problem | None, term: SearchTerm) -> SearchTerm:
    """Refuse free text that may be the rest of the term before it: `-tag:a, b` or `age:>1h 30m`."""
    if not isinstance(before, SearchTerm) or _NAME.match(word := term.text):
        return term
    is_time = before.word.compared and (word.lower() in _AFTER_TIMES or duration(word))
    excludes_text = before.is_negated and before.word.takes in {"names", "values", "text"}
    is_open = (before.word.name in _WITH_SPACES or excludes_text) and not before.values[-1].quoted
    if is_time or is_open or before.text.endswith(","):
        both = f"{shortened(word, 60)!r} could be free text or part of the {before.word.name} term"
        raise Unreadable(term.end, f"{both}; quote a value with spaces, or put text: before it")
    return term


def _read_term(text: str, start: int) -> SearchTerm:
    """Read the term that begins at `start`. Raises Unreadable."""
    named = _NAME.match(text, start)
    end = _end_of_word(text, start)
    written = text[start:end]
    if named is None:
        return _free_text(text, start, end)
    name = named[1]
    # Some terms, such as -tag, have a definition of their own for the negation.
    if name.startswith("-") and not _find(name) and _find(name.removeprefix("-")):
        return _negated(text, start)
    # `tenant:*` is short for `tag:tenant:*`.
    if written == f"{name.lstrip('-')}:*" and name.lower() not in RESERVED:
        prefix = Value(f"{name}:", starred=True)
        return SearchTerm(start, end, written, BY_NAME["tag"], values=(prefix,))
    word = _known(name, text, start, named.end())
    at = named.end()
    operator = _OPERATOR.match(text, at)
    if operator is not None:
        at = operator.end()
        if not word.compared:
            raise _cannot_compare(word, operator[0], text, at)
    if word.takes == "json":
        document, end = _json(text, at)
        return SearchTerm(start, end, text[start:end], word, json=document)
    if word.takes == "values" and (argument := _BEFORE_QUOTES.match(text, at)):
        (first, *others), end = _values(word, text, argument.end())
        values = (replace(first, text=argument[0] + first.text), *others)
    elif word.takes == "moment" and (pasted_time := _SHOWN_TIME.match(text, at)):
        values = (Value(pasted_time[0]),)
        end = pasted_time.end()
    else:
        values, end = _values(word, text, at)
    if word.name == "match" and not values[0].quoted and (rest := _PATH_REST.match(text, end)):
        raise Unreadable(
            rest.end(),
            f"match: put a predicate with spaces in quotation marks, such as {word.example}",
            f"match:{quoted(text[at : rest.end()])}",
        )
    _check_values(word, values, end)
    return SearchTerm(start, end, text[start:end], word, operator[0] if operator else "", values)


def _free_text(text: str, start: int, end: int) -> SearchTerm:
    """Read a word without a name."""
    written = text[start:end]
    if written.startswith("$.") and (rest := _PATH_REST.match(text, end)):
        meant = f"match:{quoted(text[start : rest.end()])}"
        raise Unreadable(rest.end(), f"to compare arguments, write {meant[:100]}", meant)
    _check_free_text(text, start, end)
    return SearchTerm(start, end, written, BY_NAME["text"], values=(Value(written),), is_bare=True)


def _negated(text: str, start: int) -> SearchTerm:
    """Read the term after a minus."""
    end = _end_of_word(text, start)
    name, _, value = text[start + 1 : end].partition(":")
    if value == "*" and name.lower() not in RESERVED:
        raise _negated_wildcard(name, end)
    try:
        term = _read_term(text, start + 1)
    except Unreadable as problem:
        problem.instead = problem.instead and f"-{problem.instead}"
        raise
    # As text, an operator would exclude nothing. So names are checked like excluded tags.
    if term.word.takes == "names":
        _check_values(replace(term.word, name=f"-{term.word.name}"), term.values, term.end)
    if _has_unsupported_wildcard(term):
        message = f"-{name}: {NO_WILDCARDS}"
        if term.word.name not in _WITH_OWN_SYNTAX:
            message += f'; to exclude the character itself, write -{name}:"…*"'
        raise Unreadable(term.end, message)
    return replace(term, start=start, text=f"-{term.text}", is_negated=True)


def _has_unsupported_wildcard(term: SearchTerm) -> bool:
    if term.word.takes != "text" or term.word.name == "match":
        return False
    value = term.text.partition(":")[2]
    if term.word.name in {"error", "anywhere", "text"}:
        return value == "*"  # Free text can end in asterisks, as a masked card number does.
    return value.endswith("*")


def _negated_wildcard(name: str, end: int) -> Unreadable:
    """Refuse `-key:*`. Without the minus it is the prefix of a tag, which would exclude nothing."""
    problem = f"-{name}:* can mean the term {name}: or a tag"
    for_tags = f"to leave out such tags, write -tag:{name}:*"
    if name.lower() == "key":
        for_keys = "to leave out jobs with a concurrency key, write -is:limited"
        return Unreadable(end, f"{problem}; {for_keys}; {for_tags}", "-is:limited")
    return Unreadable(end, f"{problem}; the term needs a value; {for_tags}")


def _find(name: str) -> Word | None:
    return BY_NAME.get(ALIASES.get(name.lower(), name.lower()))


def _check_free_text(text: str, start: int, end: int) -> None:
    written = text[start:end]
    shown = shortened(text[start:end], 60)
    if negated := _OTHER_NEGATION.match(text, start):
        meant = f"-{negated[1]}"
        raise Unreadable(negated.end(), f"to exclude jobs, write {meant[:100]}", meant)
    if pair := _OTHER_COMPARISON.fullmatch(written):
        name = pair["before_colon"] or pair["before_equals"]
        meant = _meant_term(name, pair["value"], is_argument=written.startswith("arg"))
        raise Unreadable(end, f"{shown!r} is not a term; write {meant[:100]}", meant)
    if written.isdecimal() or re.match(r'-\w|["$]', written):
        raise _without_name(written, end)
    is_no_text = _NOT_FREE_TEXT.search(written) or _FIELD_INSIDE.search(written[:200])
    advise = operators.advice_for_word if is_no_text else operators.refusal_of_word
    if advice := advise(written):
        literal = f"To search for the text itself, write text:{quoted(shown)}"
        raise Unreadable(end, f"{shown!r} looks like an operator; {advice}. {literal}")
    if is_no_text:
        raise _without_name(written, end)


def _meant_term(name: str, value: str, *, is_argument: bool) -> str:
    """Return the term for a comparison such as `queue=mail` or `context.tenant=acme`."""
    source, _, path = name.partition(".")
    if not is_argument and path and source in METADATA_FIELDS.values():
        return f"{source}:{path}={value}"
    if not is_argument and name in BY_NAME and BY_NAME[name].takes != "values":
        return f"{name}:{value}"
    return f"in:{name}={value}"


def _check_values(word: Word, values: tuple[Value, ...], end: int) -> None:
    """Refuse unquoted values whose operator would select other jobs, such as `tag:!vip`."""
    for at, value in enumerate(values):
        if value.quoted or word.takes not in {"names", "values", "text"} or word.name == "match":
            continue
        if word.takes != "values":
            advice = operators.refusal_of_value(word.name, value.text)
        else:  # values without a job are reported
            advice = (
                None if at else operators.refusal_of_path(word.name, value.text.partition("=")[0])
            )
        if at and is_term(value.text):
            advice = "separate terms by spaces, and values by commas: tag:a,b kind:c"
        if word.name == "release" and "," in value.text:
            advice = "search for one release at a time"
        if advice:
            shown = shortened(value.text, 60)
            literal = f"If this is the value itself, write {json.dumps(shown, ensure_ascii=False)}"
            raise Unreadable(
                end, f"{word.name}: {shown!r} looks like an operator; {advice}. {literal}"
            )


def _known(name: str, text: str, start: int, at: int) -> Word:
    """Return the term with this name, or raise an error with the most similar name."""
    definition = _find(name)
    if definition is not None:
        return definition
    end = _end_of_word(text, at)
    rest = text[at:end]
    plain = name.removeprefix("-")
    meant = NEARBY.get(plain.lower()) or nearest(plain, [n for n in BY_NAME if n[0] != "-"])
    # A much longer name is more likely the start of a tag: `customer:acme` doesn't mean `cause`.
    if meant is None or (
        len(plain) > len(meant) + 2 and meant not in plain.lower() and plain.lower() not in NEARBY
    ):
        tag = None if name.startswith("-") else f"tag:{text[start:end]}"
        advice = f"to search for a tag, write {tag[:100]}; otherwise use" if tag else "expected"
        if tag and rest.isdecimal():
            advice = f"for an argument, write in:{name}={rest[:40]}; {advice}"
        choices = ", ".join(word.name for word in WORDS)
        raise Unreadable(end, f"unknown search field {name!r}; {advice} one of {choices}", tag)
    meant = name.removesuffix(plain) + meant
    message = f"unknown search field {name!r}; did you mean {meant!r}?"
    raise Unreadable(end, message, f"{meant}:{rest}")


def _without_name(written: str, end: int) -> Unreadable:
    if written.isascii() and written.isdecimal():
        return Unreadable(
            end,
            f"{written!r} needs a field; to find a job by its id, write id:{written}; "
            f"to find it in arguments, results and errors, write anywhere:{written}",
            f"id:{written}",
        )
    shown = shortened(written, 60)
    if written.startswith('"'):
        value = json.dumps(shown.strip('"') or "…", ensure_ascii=False)
        return Unreadable(
            end,
            f"{shown} needs a field; write queue:{value}, tag:{value} or error:{value}",
            f"error:{written}" if len(written) > 2 and written.endswith('"') else None,
        )
    meant = written.strip("-:")
    if written.startswith("$."):
        return Unreadable(end, f"to compare arguments, write match:{shown}", f"match:{written}")
    if meant and written.startswith("-"):
        message = (
            f"{shown!r} needs a field; to exclude a tag, write -tag:{quoted(shown.lstrip('-'))}"
        )
        return Unreadable(end, message, f"-tag:{quoted(meant)}")
    if re.fullmatch(r"[\w.-]+\*", written):
        message = f"{shown!r} needs a field; write kind:{shown} or tag:{shown}"
        return Unreadable(end, message, f"tag:{written}")
    value = quoted(shown)
    return Unreadable(
        end,
        f"{shown!r} needs a field; write queue:{value}, kind:{value} or tag:{value}",
        f"tag:{quoted(meant)}" if meant else None,
    )


def _cannot_compare(word: Word, operator: str, text: str, at: int) -> Unreadable:
    end = _end_of_word(text, at)
    message = f"{word.name} doesn't support {operator}; write {word.example}"
    if word.takes in {"names", "text"} and word.name not in _WITH_OWN_SYNTAX:
        literal = quoted(operator + text[at:end])
        return Unreadable(end, f"{message}, or {word.name}:{literal} to search for the text itself")
    return Unreadable(end, message)


def _values(word: Word, text: str, at: int) -> tuple[tuple[Value, ...], int]:
    """Return the values from position `at`, and the end of the term. A comma at the end makes a
    list of one.
    """
    values: list[Value] = []
    while True:
        if text.startswith('"', at):
            content, at = _string(text, at)
            starred = text.startswith("*", at)
            if starred:
                at += 1
            values.append(Value(content, quoted=True, starred=starred))
        else:
            end = _end_of(_ITEM if word.listed else _VALUE, text, at)
            if end > at:
                plain = text[at:end]
                starred = word.listed and plain.endswith("*")
                values.append(Value(plain.removesuffix("*") if starred else plain, starred=starred))
            elif not values:
                raise Unreadable(
                    _end_of_word(text, at),
                    f"{word.name}: the value is missing; write {word.example}",
                )
            at = end
        if not (word.listed and text.startswith(",", at)):
            break
        at += 1
        if at == len(text) or text[at].isspace():
            return (*values, Value("")), at
    if at < len(text) and not text[at].isspace():
        raise Unreadable(
            _end_of_word(text, at),
            f"{word.name}: a space is missing after the closing quotation mark",
        )
    return tuple(values), at


def _string(text: str, at: int) -> tuple[str, int]:
    try:
        content, end = STRICT.raw_decode(text, at)
    except ValueError as problem:
        message = f'quoted values follow the rules of JSON strings (\\" and \\\\): {problem}'
        if '"' not in text[at + 1 :]:
            message = "the closing quotation mark is missing"
        raise Unreadable(len(text), message) from None
    return str(content), end


def _json(text: str, at: int) -> tuple[Any, int]:
    if not text.startswith(("{", "["), at):
        raise Unreadable(
            _end_of_word(text, at),
            'args: expected a JSON object or list, such as args:{"customer":"acme"}',
        )
    try:
        document, end = STRICT.raw_decode(text, at)
    except (ValueError, RecursionError) as problem:
        reason = (
            str(problem)
            if isinstance(problem, json.JSONDecodeError | LossyJsonError)
            else "too large or nested too deeply"
        )
        raise Unreadable(len(text), f"args: this is not valid JSON: {reason}") from None
    if end < len(text) and not text[end].isspace():
        raise Unreadable(_end_of_word(text, end), "args: a space is missing after the JSON value")
    return document, end


def _end_of_word(text: str, at: int) -> int:
    """Return the end of an invalid term: the next space outside quotes."""
    inside = False
    while at < len(text) and (inside or not text[at].isspace()):
        if text[at] == '"' and (at == 0 or text[at - 1] != "\\"):
            inside = not inside
        at += 1
    return at


def _end_of(pattern: re.Pattern[str], text: str, at: int) -> int:
    return match.end() if (match := pattern.match(text, at)) else at
