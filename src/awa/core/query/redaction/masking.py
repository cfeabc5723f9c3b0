"""Hide secrets in arguments.

Operators need to see a job's arguments, but some contain passwords, tokens or card numbers. A value
is hidden if the name of its field, or consecutive words of it, is in the list. `card` hides `card`,
`cards`, `card_number` and `creditCard`, but not `discarded`. So are positional arguments whose
names were lost, the result of a job whose kind is such a name, and the secrets inside of URLs.
Hidden values are never sent.

Start at `Mask.fields`, which masks a job in two passes:

1. `value` replaces the secrets in each column. `hides_field` chooses the fields, and `text` handles
   the URLs.
2. A secret may have been copied, for example into an error. `spellings` lists the texts to look
   for, and `message` replaces them.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from copy import copy as shallow_copy
from dataclasses import dataclass, field, replace
from functools import cache, lru_cache, partial
from operator import is_
from typing import TYPE_CHECKING, Any, Final, Self, cast
from urllib.parse import unquote

from awa.core import lazy

if TYPE_CHECKING:
    from awa.core.query.redaction.url_secrets import secret_spans
else:
    secret_spans = lazy.name("awa.core.query.redaction.url_secrets", "secret_spans")


MASKED: Final = "•••"
# Deeper documents are hidden as a whole.
DEPTH_MAX: Final = 100
CUT: Final = "… (deeper than is shown)"
NAME_MAX_WORDS: Final = 12
CACHED_MAX_NAMES: Final = 4_096
CACHED_MAX_CHARS: Final = 100
# Shorter values occur in messages by chance.
QUOTED_MIN_CHARS: Final = 6
QUOTED_NUMBER_MIN: Final = 10**7
QUOTED_MAX_VALUES: Final = 1_000
OFF: Final = "off"
DEFAULT_MASKED_KEYS: Final = (
    "password",
    "passwd",
    "passphrase",
    "pwd",
    "secret",
    "token",
    "jwt",
    "api_key",
    "access_key",
    "private_key",
    "encryption_key",
    "auth",
    "authorization",
    "bearer",
    "session_id",
    "credential",
    "cookie",
    "card",
    "cvc",
    "cvv",
    "iban",
    "ssn",
    "pin",
    "otp",
    "dsn",
    # Without a separator or a change of case, each of these is a single word.
    "accesstoken",
    "authtoken",
    "refreshtoken",
    "apitoken",
    "clientsecret",
    "secretkey",
    "sessiontoken",
    "pgpassword",
    "newpassword",
    "oldpassword",
    "cardnumber",
    "creditcard",
)

_WORDS = re.compile(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+|[0-9]+|[^\W\dA-Za-z_]+")
# Celery, Django and Python keep positional arguments in `args`, and Celery's maps theirs in `it`.
_POSITIONAL: Final = re.compile(r"args_*|it")
_INTO_POSITIONAL: Final = re.compile(rf"(^|\.)({_POSITIONAL.pattern})\.\s*[+-]?\d")
MASKED_COLUMNS: Final = ("args", "metadata", "result", "progress")


class MaskedObject(dict[str, Any]):
    """A JSON object whose secrets are hidden already, so that it needn't be read again."""

    has_secrets = False


@dataclass(frozen=True, slots=True)
class Mask:
    """The names of fields whose values are hidden, in lower case and without separators."""

    names: frozenset[str]
    renamed: frozenset[str] = frozenset()
    """More fields, by their exact names."""
    is_by_name_only: bool = False
    """For filters and specs, which name a field without knowing what each job has there."""
    shows_positional: bool = False
    """For stored texts, and for counts whose reader may see all arguments anyway."""
    has_named_call: bool = False
    """For a job whose `args` is a parameter, unless it stands beside the `kwargs` of a call."""
    setting: str | None = field(default=None, compare=False)

    @classmethod
    @cache
    def of(cls, text: str | None = None) -> Self:
        """Return the mask of a setting: names separated by commas. `+ …` adds to the default, `off`
        hides nothing.
        """
        if text is None or not text.strip():
            return cls._of_names(DEFAULT_MASKED_KEYS, text)
        if text.strip().lower() == OFF:
            return cls(frozenset(), setting=text)
        more = text.strip().startswith("+")
        names = [name for name in re.split(r"[,\s]+", text.strip().removeprefix("+")) if name]
        return cls._of_names([*DEFAULT_MASKED_KEYS, *names] if more else names, text)

    @classmethod
    def _of_names(cls, names: Iterable[str], setting: str | None) -> Self:
        joined = ("".join(_words(name)) for name in names)
        return cls(frozenset(filter(None, joined)), setting=setting)

    def with_renames(self, renames: object) -> Mask:
        """Return a mask that hides a renamed value under both names if one of them is hidden."""
        pairs = renames.items() if isinstance(renames, Mapping) else ()
        # Appending an index asks whether the path is a list of positional arguments.
        hidden = [
            pair
            for pair in pairs
            if any(self.hides(str(path)) or self.may_hide(f"{path}.0") for path in pair)
        ]
        names = frozenset(str(path).rpartition(".")[2] for pair in hidden for path in pair)
        return replace(self, renamed=names)

    def for_reader(self, *, sees_all: bool) -> Mask:
        """Return the mask for counting and comparing the jobs of a reader."""
        return replace(self, shows_positional=sees_all)

    def for_job(self, job: Mapping[str, Any]) -> Mask:
        """Return the mask for a job, which may record that its arguments have their own names."""
        match job:
            case {"metadata": {"celery": {"_call": {"rest": _}}}}:
                return self  # some arguments went to `*args`, and have no names
            case (
                {"metadata": {"_awa_call": {"named": True}}}
                | {"metadata": {"celery": {"_call": {"positional": list()}}}}
                | {"args": {"positional": list(), "kwargs": dict()}}  # Django
            ):
                return replace(self, has_named_call=True)
        return self

    def hides(self, name: str) -> bool:
        """Return whether the value of this field is hidden."""
        if not self.names:
            return False
        if name.rpartition(".")[2] in self.renamed:
            return True
        return (_has_name_cached if len(name) <= CACHED_MAX_CHARS else _has_name)(name, self.names)

    def may_hide(self, path: str) -> bool:
        """Return whether a path leads into a hidden field, or into what may be positional."""
        if self.names and not self.shows_positional and _INTO_POSITIONAL.search(path):
            return True
        return any(map(self.hides, path.split(".")))

    def hides_field(self, name: str, holder: Mapping[Any, Any]) -> bool:
        """Return whether a field of an object is hidden as a whole."""
        value = holder[name]
        if value is None or not self.names:
            return False
        if isinstance(value, (list, tuple)) and value and _POSITIONAL.fullmatch(str(name)):
            if name == "it":  # Celery's maps have the signature of their task beside it
                has_no_names = isinstance(holder.get("task"), dict)
            else:  # even a job with named arguments can contain another call
                has_no_names = not self.has_named_call or "kwargs" in holder or "task" in holder
            if has_no_names and not (self.is_by_name_only or self.shows_positional):
                return True
        return self.hides(str(name))

    def hides_result(self, job: Mapping[str, Any]) -> bool:
        """Return whether a job's result is hidden, because its task is named like a secret."""
        args = job.get("args")
        names = [job.get("kind")]
        if isinstance(args, dict) and "it" in args and isinstance(args.get("task"), dict):
            names.append(args["task"].get("task"))
        return any(isinstance(name, str) and self.hides(name.rpartition(".")[2]) for name in names)

    def text(self, text: str) -> str:
        """Return a text without the secrets in its URLs, or the text itself if it has none."""
        if "://" not in text or not self.names or self.is_by_name_only:
            return text
        parts = []
        reached = 0
        for start, end in secret_spans(text, self.hides):
            parts += [text[reached:start], MASKED]
            reached = end
        return "".join([*parts, text[reached:]]) if parts else text

    def urls(self, part: Any) -> Any:
        """As `text`, for all texts of a JSON value."""
        return with_texts(part, self.text) if part else part

    def value(self, document: Any) -> tuple[Any, bool]:
        """Return a JSON value with hidden secrets, and whether there were any."""
        if isinstance(document, MaskedObject) and not self.renamed:
            return document, document.has_secrets
        if isinstance(document, str):
            # A document that is too deep to parse is given as text, and may contain anything.
            masked = MASKED if self.names and document[:1] in ("{", "[") else self.text(document)
            return masked, masked is not document
        if not isinstance(document, (dict, list)):
            return document, False
        return self._container(document)

    def row[R: Mapping[str, Any]](self, row: R) -> tuple[R, bool]:
        """Return a row with hidden secrets in its data, and whether there were any."""
        shown = dict(row)
        shown |= {name: self.urls(row[name]) for name in ("tags", "errors") if name in row}
        fields, hidden = self.fields(row)
        return cast("R", shown | fields), bool(hidden)

    def fields(
        self, record: Mapping[str, Any], names: Iterable[str] = MASKED_COLUMNS
    ) -> tuple[dict[str, Any], set[str]]:
        """Return these fields as they are shown, and the names of those that have hidden values.

        No field repeats such a value, so the record's tags and errors may be returned too.
        """
        mask = self.for_job(record)
        values = {name: mask.value(record[name]) for name in names if name in record}
        fields = {name: value for name, (value, _) in values.items()}
        hidden = {name for name, (_, has_secrets) in values.items() if has_secrets}
        source = [record[name] for name in hidden]
        if record.get("result") is not None and "args" in record and self.hides_result(record):
            fields["result"] = MASKED
            hidden.add("result")
            # Under any hidden name, the whole result counts as a secret.
            source.append({min(self.names): record["result"]})
        if not (hidden and (spellings := mask.spellings(source))):
            return fields, hidden
        hide = partial(self.message, spellings=spellings)
        texts = {name: record[name] for name in ("tags", "error") if name in record}
        for name, value in (texts | fields).items():
            if name in ("result", "progress"):
                fields[name] = mask.without_copies([value], source)[0]
            elif name in texts:
                fields[name] = with_texts(value, hide)
            else:  # only a whole placeholder is refused when somebody sends it back
                fields[name] = with_texts(value, partial(_hide_whole_text, hide))
        if isinstance(record.get("errors"), list):
            fields["errors"] = [hide_in_error(error, hide) for error in self.urls(record["errors"])]
        return fields, hidden

    def without_copies(self, values: list[Any], source: Any) -> list[Any]:
        """As `messages`, for JSON values."""
        texts = [json.dumps(value, default=str) for value in values]
        shown = []
        for value, old, new in zip(values, texts, self.messages(texts, source), strict=True):
            try:
                shown.append(value if new == old else json.loads(new))
            except ValueError:  # a number was replaced
                shown.append(MASKED)
        return shown

    async def rows[R: Mapping[str, Any]](self, rows: Iterable[R]) -> list[R]:
        """Return a page of rows with hidden secrets. Uses a thread, because it can take seconds."""
        return await asyncio.to_thread(lambda: [self.row(row)[0] for row in rows])

    def messages(self, texts: Iterable[str], source: Any) -> list[str]:
        """Return messages without the hidden values of a JSON value that they repeat."""
        texts = list(texts)
        spellings = self.spellings(source) if texts else []
        return [self.message(text, spellings) for text in texts]

    def spellings(self, source: Any) -> list[str]:
        """Return the ways in which messages write the hidden values of a JSON value."""
        secrets = list(dict.fromkeys(self._quotable(source)))[:QUOTED_MAX_VALUES]
        # The longest come first, because one secret may contain another.
        forms = (
            form
            for secret in sorted(secrets, key=len, reverse=True)
            for form in (repr(secret)[1:-1], json.dumps(secret)[1:-1], secret)
        )
        return list(dict.fromkeys(forms))

    def message(self, text: str, spellings: Sequence[str]) -> str:
        """Return a message without these texts, and without the secrets in its URLs."""
        for spelling in spellings:
            text = text.replace(spelling, MASKED)
        return self.text(text)

    def _quotable(self, source: Any) -> Iterator[str]:
        """Yield the secrets of a value that are long enough to be recognized in a message."""
        parts = [(source, False)]  # grows during the loop, which avoids recursion
        seen = set()
        for part, is_hidden in parts:
            if isinstance(part, dict | list | tuple):
                if (id(part), is_hidden) in seen:  # unpickled arguments can contain themselves
                    continue
                seen.add((id(part), is_hidden))
            if isinstance(part, dict):
                parts += [(part[name], is_hidden or self.hides_field(name, part)) for name in part]
            elif isinstance(part, list | tuple):
                parts += [(item, is_hidden) for item in part]
            elif isinstance(part, str):
                in_urls = [part[start:end] for start, end in secret_spans(part, self.hides)]
                texts = [*in_urls, *map(unquote, in_urls), *([part] if is_hidden else [])]
                yield from (text for text in texts if len(text) >= QUOTED_MIN_CHARS)
            elif is_hidden and isinstance(part, int) and part >= QUOTED_NUMBER_MIN:
                yield str(part)

    def _container(self, document: dict[str, Any] | list[Any]) -> tuple[Any, bool]:
        hidden: list[object] = []
        masked = self._copy(document, 0, hidden)
        if self.names and isinstance(masked, dict):
            masked = MaskedObject(masked)
            masked.has_secrets = bool(hidden)
        return masked, bool(hidden)

    def _copy(self, part: Any, depth: int, hidden: list[object]) -> Any:
        """Return a part without its secrets, and add the values that had one to `hidden`."""
        if isinstance(part, str):
            if (text := self.text(part)) is not part:
                hidden.append(part)
            return text
        if not part or not isinstance(part, (dict, list)):
            return part
        if depth == DEPTH_MAX:
            return CUT
        if isinstance(part, list):
            return [self._copy(child, depth + 1, hidden) for child in part]
        shown = {}
        for name, child in part.items():
            if self.hides_field(name, part):
                shown[self._copy(name, depth, hidden)] = MASKED
                hidden.append(child)
            else:
                shown[self._copy(name, depth, hidden)] = self._copy(child, depth + 1, hidden)
        return shown


def hide_in_error(error: Any, hide: Callable[[str], str]) -> Any:
    """Return a job's error with its message and its traceback passed through `hide`."""
    if not isinstance(error, dict):
        return with_texts(error, hide)
    return error | {
        name: hide(str(error[name])) for name in ("error", "traceback") if error.get(name)
    }


def with_texts(part: Any, change: Callable[[str], str], levels: int = DEPTH_MAX) -> Any:
    """Return a JSON value with its texts changed, or the value itself if none changes."""
    if isinstance(part, str):
        return change(part)
    if not (levels and isinstance(part, dict | list | tuple)):
        return part
    old = list(part.values()) if isinstance(part, dict) else part
    new = [with_texts(item, change, levels - 1) for item in old]
    if all(map(is_, new, old, strict=True)):
        return part
    if not isinstance(part, dict):
        return new
    changed = shallow_copy(part)  # a MaskedObject stays one
    changed.update(zip(part, new, strict=True))
    return changed


def _hide_whole_text(hide: Callable[[str], str], text: str) -> str:
    return text if is_placeholder(text) or hide(text) == text else MASKED


def is_placeholder(text: str) -> bool:
    """Return whether a text stands for a hidden value, or is a URL whose secret was hidden."""
    spans = secret_spans(text, lambda _: True) if MASKED in text else ()
    return text == MASKED or any(text[start:end] == MASKED for start, end in spans)


def _has_name(field_name: str, names: frozenset[str]) -> bool:
    """Return whether consecutive words of a field's name are one of `names`."""
    words = _words(field_name)
    for first in range(len(words)):
        joined = ""
        for word in words[first : first + NAME_MAX_WORDS]:
            joined += word
            if joined in names or joined.removesuffix("s") in names:
                return True
    return False


_has_name_cached: Final = lru_cache(CACHED_MAX_NAMES)(_has_name)


def _words(name: str) -> list[str]:
    """Split a name into words: api_key, api-key, apiKey and APIKey are api and key."""
    return [word.lower() for word in _WORDS.findall(name)]


DEFAULT_MASK: Final = Mask.of()
NO_MASK: Final = Mask.of(OFF)

# Filters are compiled and operations are read in many places, so the masks are not passed down.
hidden_in_output: Final = ContextVar("awa_hidden_in_output", default=NO_MASK)
hidden_from_filters: Final = ContextVar("awa_hidden_from_filters", default=NO_MASK)
hidden_in_lists: Final = ContextVar("awa_hidden_in_lists", default=NO_MASK)
may_search_anywhere: Final = ContextVar("awa_may_search_anywhere", default=True)


@contextmanager
def masking(mask: Mask, *, searchable: bool, hides_lists: bool = False) -> Iterator[None]:
    """Hide secrets in the filters of operations that the block reads.

    Unless they are `searchable`, filters that test them are refused. See `awa.core.query.access`.
    A caller who may search also sees the unmatched values of lists, except with `hides_lists`.
    """
    output = hidden_in_output.set(mask)
    lists = hidden_in_lists.set(mask if hides_lists or not searchable else NO_MASK)
    anywhere = may_search_anywhere.set(searchable)
    try:
        with hiding_from_filters(NO_MASK if searchable else mask):
            yield
    finally:
        may_search_anywhere.reset(anywhere)
        hidden_in_lists.reset(lists)
        hidden_in_output.reset(output)


@contextmanager
def hiding_from_filters(mask: Mask) -> Iterator[None]:
    """Keep the filters that the block parses or compiles from testing hidden values."""
    filters = hidden_from_filters.set(replace(mask, is_by_name_only=True))
    try:
        yield
    finally:
        hidden_from_filters.reset(filters)
