"""The terms of the search language, and how their values are written."""

import json
import re
from datetime import UTC, datetime
from typing import Final

from awa.core.query.field import Word
from awa.core.query.fields import FIELDS
from awa.core.query.searching.search_operators import advice_for_error, advice_for_name

_OWN_TERMS: Final = {
    name: field.term for name, field in FIELDS.items() if isinstance(field.term, Word)
}
_OF_FIELDS: Final = {term.name: term for term in _OWN_TERMS.values()}
FIELD_OF: Final = {term.name: name for name, term in _OWN_TERMS.items()}
"""The filter field of each term that sets only that field."""

# In the order of the help. The terms of the remaining fields follow.
_FIRST: Final = (
    Word("queue", "names", "queue:email", "in this queue; queue:a,b matches either"),
    Word("kind", "names", "kind:send_*", "of this kind; a * at the end matches any ending"),
    Word(
        "tag",
        "names",
        "tag:customer:*",
        "with this tag or prefix; tag:a tag:b requires both, tag:a,b one of them",
    ),
    Word("-tag", "names", "-tag:acme", "without this tag; a minus negates other terms too"),
    Word("state", "state", "state:available", "in this state"),
    _OF_FIELDS["priority"],
    Word("age", "age", "age:>1h", "created longer ago than this; age:<2d: more recently"),
    Word("created", "moment", "created:>2026-01-01T00:00Z", "created after this time"),
    Word(
        "run", "moment", "run:<2026-01-01T00:00Z", "due before this time; run:<2h: within two hours"
    ),
    Word("ended", "moment", "ended:>02:10", "ended after this time of day (UTC), or after a date"),
    Word(
        "failed", "moment", "failed:>1h", "failed longer ago than this; failed:<1h: more recently"
    ),
    Word("errored", "moment", "errored:>02:10", "with any error after this time, in any state"),
    Word("running", "moment", "running:>10m", "that have been running for longer than this"),
    Word("attempt", "count", "attempt:>=3", "with at least this many attempts started"),
    Word("id", "ids", "id:123,124", "with one of these ids"),
    _OF_FIELDS["error"],
    Word("args", "json", 'args:{"customer":"acme"}', "whose arguments contain this JSON"),
    _OF_FIELDS["match"],
    Word("in", "values", "arg:order_id=17,18", "whose argument has one of these values"),
    Word(
        "list",
        "list",
        "list:order_id=3000-5f1c0a7be2d94c38a6b07e41",
        "whose argument, or else whose id, is in this uploaded list",
    ),
    _OF_FIELDS["large"],
    _OF_FIELDS["context"],
    _OF_FIELDS["meta"],
    _OF_FIELDS["cause"],
    _OF_FIELDS["dlq"],
    Word("dead", "moment", "dead:>7d", "that have been dead letters for longer than this"),
    Word("key", "names", "key:account-42", "with this concurrency key; also with * at the end"),
    _OF_FIELDS["workflow"],
    _OF_FIELDS["parent"],
    _OF_FIELDS["release"],
    Word(
        "is",
        "workflow",
        "is:workflow",
        "that are workflows, or have a dependency: is:held, is:child, is:later, …",
    ),
    Word("-is", "workflow", "-is:workflow", "that aren't workflows, or don't have this tie"),
)
WORDS: Final = tuple(dict.fromkeys([*_FIRST, *_OF_FIELDS.values()]))
BY_NAME: Final = {word.name: word for word in WORDS}

RESERVED: Final = BY_NAME.keys() - {"key", "awaits", "operation", "errored", "context", "meta"}
"""The names that can't begin an unquoted tag. Released searches may have tags like `key:a`."""

ALIASES: Final = {"arg": "in"}
"""Other names of terms."""

# Alternative names that users may try.
NEARBY: Final = {
    "created_at": "created",
    "run_at": "run",
    "finalized": "ended",
    "finalized_at": "ended",
    "ids": "id",
    "job": "id",
    "op": "operation",
    "kinds": "kind",
    "queues": "queue",
    "tags": "tag",
    "concurrency_key": "key",
    "prio": "priority",
    "status": "state",
    "version": "release",
    "deploy": "release",
    "started": "running",
    "duration": "running",
    "attempts": "attempt",
    "type": "kind",
    "older": "age",
    "errors": "error",
    "errored_at": "errored",
    "arguments": "args",
    "metadata": "meta",
    "ctx": "context",
    "fingerprint": "cause",
    **{field: name for name, field in FIELD_OF.items()},
}

NO_IDS: Final = "none"
_PLAIN: Final = re.compile(r'[^\s,"<>{\[*][^\s,"*]*')


def word(name: str, value: object) -> str:
    """Return a term: `word("queue", "my queue")` is `queue:"my queue"`."""
    return f"{name}:{quoted(str(value))}"


def quoted(value: str) -> str:
    """Return a value, as a JSON string if it is ambiguous."""
    is_operator = advice_for_name(value) or advice_for_error(value) or is_term(value)
    if _PLAIN.fullmatch(value) and value.isprintable() and not is_operator:
        return value
    return json.dumps(value, ensure_ascii=False)


def is_term(value: str) -> bool:
    """Return whether a value begins like a term of its own, such as `kind:send`."""
    return ":" in value and value.partition(":")[0].lower() in RESERVED


def instant(moment: datetime) -> str:
    """Return a time in UTC: 2026-01-01T00:00:00Z."""
    try:
        return moment.astimezone(UTC).replace(tzinfo=None).isoformat() + "Z"
    except OverflowError:  # near the years 1 and 9999, the time may not exist in UTC
        return moment.isoformat()
