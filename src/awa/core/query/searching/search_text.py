"""Write a filter as a search, or in words."""

import json
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Any, Final

from awa.core.errors import shortened
from awa.core.query.field import Word
from awa.core.query.fields import FIELDS
from awa.core.query.filter import JobFilter
from awa.core.query.listed import doubt_about, key_of, length_of
from awa.core.query.paths import NOUNS, PATH_FIELDS, each_path
from awa.core.query.searching.search_words import NO_IDS, instant, quoted, word
from awa.core.query.ties import TIES
from awa.core.states import state_in_words
from awa.core.units.formatting import plural

SHOWN_MAX_VALUES: Final = 10
SHOWN_MAX_CHARS: Final = 300


def sentence(job_filter: JobFilter | Mapping[str, Any], error: str | None = None) -> str:
    """Return the filter in words: "jobs in the queue email, with the tag acme"."""
    conditions = phrases(job_filter, error)
    return f"jobs {', '.join(conditions)}" if conditions else "all jobs"


def phrases(
    job_filter: JobFilter | Mapping[str, Any],
    error: str | None = None,
    *,
    singular: bool = False,
    whole_seconds: bool = False,
) -> tuple[str, ...]:
    """Return each field in words, to follow "jobs", or "1 job" if `singular`.

    `error` is a message to show instead of a fingerprint. With `whole_seconds`, times have no
    fractions of a second.
    """
    fields = JobFilter.parse(job_filter).given()
    by_field = {
        name: _phrase(name, value, singular=singular, whole_seconds=whole_seconds)
        for name, value in fields.items()
    }
    if "errored_at_gte" in fields and "errored_at_lt" in fields:  # both describe one error
        end = _time_bound(fields["errored_at_lt"], is_lower=False, whole_seconds=whole_seconds)
        by_field["errored_at_lt"] = f"but {end}"
    if error:
        by_field["error_fingerprint"] = (
            f"whose last error is like “{shortened(error, SHOWN_MAX_CHARS)}”"
        )
    return tuple(by_field.values())


def _phrase(name: str, value: Any, *, singular: bool, whole_seconds: bool) -> str:
    that_is = "that is" if singular else "that are"
    template = (singular and FIELDS[name].singular) or FIELDS[name].phrase
    match name:
        case "ids" | "ids_in" | "args_in":
            return _of_list(name, value)
        case "context_in" | "metadata_in":
            return ", ".join(_of_list(name, listed) for listed in each_path(value))
        case "exclude":
            without = "other than" if singular else "except"
            exclusions = [phrases(part, whole_seconds=whole_seconds) for part in value]
            return ", ".join(f"{without} those {' and '.join(part)}" for part in exclusions)
        case "is_workflow":
            noun = "a workflow" if singular else "workflows"
            return f"{that_is} {noun}" if value else f"{that_is}n't {noun}"
        case "ties":
            return f"{that_is} {' and '.join(_of_ties(value, singular=singular))}"
        case "ties_none":
            return f"{that_is}n't {' or '.join(_of_ties(value, singular=singular))}"
        case "tags_all":
            return f"with the {plural('tag', len(value))} {_names(value, 'and')}"
        case "state" | "states":
            states = [value] if isinstance(value, str) else value
            return f"{that_is} {_list_text([state_in_words(state) for state in states])}"
        case "attempt_gte" | "attempt_lt":
            bound = "at least" if name == "attempt_gte" else "fewer than"
            return f"with {bound} {value} {plural('attempt', value)} started"
        case "args_contains":
            text = json.dumps(value, ensure_ascii=False)
            return f"whose arguments contain {shortened(text, SHOWN_MAX_CHARS)}"
        case _ if isinstance(value, datetime):
            bound = _time_bound(value, is_lower=name.endswith("_gte"), whole_seconds=whole_seconds)
            return template.format(bound)
        case _:
            return template.format(_in_words(value, is_name=not FIELDS[name].is_free_text))


def _of_ties(names: list[str], *, singular: bool) -> list[str]:
    return [(singular and TIES[name].singular) or TIES[name].phrase for name in names]


def _names(values: list[str], conjunction: str = "or") -> str:
    """List values. Those with spaces are quoted, so that they don't merge with the sentence."""
    return _list_text([f"“{value}”" if " " in value else value for value in values], conjunction)


def _in_words(value: object, *, is_name: bool) -> str:
    values = value if isinstance(value, list) else [shortened(str(value), SHOWN_MAX_CHARS)]
    return _names(values) if is_name else _list_text(values)


def _time_bound(value: datetime, *, is_lower: bool, whole_seconds: bool) -> str:
    if value.microsecond == 1:  # a filter has only >= and <, so this is how it stores > and <=
        moment = _moment(value.replace(microsecond=0))
        return f"after {moment}" if is_lower else f"at {moment} or earlier"
    moment = _moment(value.replace(microsecond=0) if whole_seconds else value)
    return f"at {moment} or later" if is_lower else f"before {moment}"


def _moment(value: datetime) -> str:
    try:
        return f"{value.astimezone(UTC).replace(tzinfo=None)} UTC"
    except OverflowError:  # near the years 1 and 9999, the time may not exist in UTC
        return value.isoformat()


def _ids(value: list[int]) -> str:
    if not value:
        return "with an id from an empty list"
    if len(value) > SHOWN_MAX_VALUES:
        return f"with one of {len(value):,} given ids"
    return f"with the id {_list_text([str(job_id) for job_id in value])}"


def _of_list(name: str, value: Any) -> str:
    if name not in PATH_FIELDS:
        return _ids(value) if name == "ids" else f"with {_one_of(length_of(value), 'id')}"
    subject = f"whose {NOUNS[PATH_FIELDS[name]]} {value['path']}"
    count = length_of(value["list"]) if "list" in value else len(value["values"])
    if "list" in value or not 0 < count <= SHOWN_MAX_VALUES:
        return f"{subject} is {_one_of(count, 'value')}"
    values = _names([key_of(item) for item in value["values"]])
    return f"{subject} is {shortened(values, SHOWN_MAX_CHARS)}"


def _one_of(count: int, noun: str) -> str:
    return f"the given {noun}" if count == 1 else f"one of {count:,} given {noun}s"


def _list_text(items: str | list[str], conjunction: str = "or") -> str:
    values = [items] if isinstance(items, str) else items
    if len(values) > SHOWN_MAX_VALUES:
        rest = len(values) - SHOWN_MAX_VALUES
        return f"{', '.join(values[:SHOWN_MAX_VALUES])} {conjunction} {rest:,} more"
    if len(values) == 1:
        return values[0]
    return f"{', '.join(values[:-1])} {conjunction} {values[-1]}"


def write(job_filter: JobFilter | Mapping[str, Any]) -> str:
    """Return the search for a filter. Parsing it gives an equivalent filter."""
    return " ".join(_words(normal(job_filter)))


def normal(job_filter: JobFilter | Mapping[str, Any]) -> JobFilter:
    """Return an equivalent filter, with a single tag in `tag` and several in `tags_all`."""
    fields = JobFilter.parse(job_filter).given()
    tags = [fields.pop("tag")] if "tag" in fields else []
    tags = list(dict.fromkeys([*tags, *fields.pop("tags_all", ())]))
    if len(tags) == 1:
        fields["tag"] = tags[0]
    elif tags:
        fields["tags_all"] = tags
    if "tags_none" in fields:
        fields["tags_none"] = list(dict.fromkeys(fields["tags_none"]))
    return JobFilter.parse(fields)


def _words(job_filter: JobFilter) -> Iterator[str]:
    fields = job_filter.given()
    if job_filter.attempt_gte is not None and job_filter.attempt_lt == job_filter.attempt_gte + 1:
        del fields["attempt_lt"]
        yield word("attempt", fields.pop("attempt_gte"))
    for name, value in fields.items():
        match name:
            case "tags_all":
                yield from (word("tag", tag) for tag in value)
            case "exclude":
                yield from (f"-{write(part)}" for part in value)
            case "tags_none":
                yield f"-tag:{','.join(quoted(tag) for tag in value)}"
            case "ids" | "ids_in" | "args_in":
                yield _list_word(name, value)
            case "context_in" | "metadata_in":
                yield from (_list_word(name, listed) for listed in each_path(value))
            case "is_workflow":
                yield "is:workflow" if value else "-is:workflow"
            case "ties" | "ties_none":
                yield from (word("is" if name == "ties" else "-is", tie) for tie in value)
            case "args_contains":
                yield f"args:{json.dumps(value, ensure_ascii=False, separators=(',', ':'))}"
            case _:
                yield _term(FIELDS[name].term, value)


def _list_word(name: str, value: Any) -> str:
    if name == "ids":
        return f"id:{','.join(str(job_id) for job_id in value) or NO_IDS}"
    if name == "ids_in":
        return word("list", value)
    if "list" in value:
        return word("list", f"{value['path']}={value['list']}")
    first, *rest = value.listed or [""]
    return f"{PATH_FIELDS[name]}:" + ",".join([_item(value["path"], first), *map(_item, rest)])


def _item(*parts: str) -> str:
    """Return a value of `arg:`, or a path and a value, in quotes if one of them needs them."""
    is_plain = all(quoted(part) == part and not doubt_about(part) for part in parts if part)
    text = "=".join(parts)
    has_zero = len(text) == len("007") and text.startswith("0")  # 17,007 may be one number
    return quoted(text) if is_plain and not has_zero else json.dumps(text, ensure_ascii=False)


def _listed(values: list[str]) -> str:
    """Separate values by commas. A comma after a single value keeps it a list."""
    return ",".join(quoted(value) for value in values) + ("," if len(values) == 1 else "")


def _term(term: Word | str, value: object) -> str:
    if isinstance(term, Word):
        return word(term.name, value)
    if isinstance(value, datetime) and value.microsecond == 1:  # it was typed with > or <=
        typed = term.replace(">=", ">") if ">=" in term else term.replace("<", "<=")
        return typed.format(instant(value.replace(microsecond=0)))
    if isinstance(value, datetime):
        return term.format(instant(value))
    return term.format(_listed(value) if isinstance(value, list) else quoted(str(value)))
