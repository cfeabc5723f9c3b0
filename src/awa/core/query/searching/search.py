"""The search language of the console: `queue:email kind:send_* age:>1h`.

A search is a list of terms that must all match. It can express every `JobFilter`, and nothing else.
`parse` reads it, and `write` creates it from a filter.

A term is a name, a colon and a value. Values with spaces, commas or quotes are quoted as in JSON.
`queue:a,b` means either, `tag:a tag:b` both, `tag:a,b` one of them, and `-tag:a` neither.
`created`, `run`, `ended` and `attempt` can be compared: `created:>=2026-01-01T00:00Z`,
`attempt:<3`. A word without a name is free text. A minus before a term negates it.

`age:>1h` depends on the current time. `Search.frozen` contains the resulting time instead, so that
an operation always selects the same jobs.
"""

import re
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Any, Final

from pydantic import ValidationError as PydanticError
from pydantic_core import ErrorDetails

from awa.core.errors import FieldProblem, ValidationError, nearest, shortened
from awa.core.pydantic_errors import field_problems
from awa.core.query.access import as_permitted
from awa.core.query.field import Word
from awa.core.query.filter import REVERSED_BOUNDS, TIMES, JobFilter
from awa.core.query.listed import doubt_about
from awa.core.query.paths import METADATA_FIELDS
from awa.core.query.searching.search_reader import (
    NO_WILDCARDS,
    Problem,
    SearchTerm,
    Value,
    words_of,
)
from awa.core.query.searching.search_text import phrases, write
from awa.core.query.searching.search_words import FIELD_OF, NO_IDS, quoted
from awa.core.query.ties import TIES
from awa.core.states import WAITING_STATES, JobState
from awa.core.units.formatting import offset_of
from awa.core.units.times import DURATION_EXAMPLES, InvalidTime, duration, read_time, time_of_day

SEARCH_MAX_CHARS: Final = 32_000
_TICK: Final = timedelta(microseconds=1)
PROBLEMS_MAX_COUNT: Final = 10
CORRECTIONS_MAX_COUNT: Final = 4
SUGGESTION_MAX_CHARS: Final = 1_000
_NUMBERS: Final = re.compile(r"\A\s*(?:\d{1,19}[\s,;]{1,9}){10,}\d*\s*\Z")
_LIST_ADVICE: Final = (
    "a list of numbers needs a field; write id:1,2,3 or in:order_id=1,2,3, "
    "or paste it under “Select by a list” in a new operation"
)
_BARE_TIME: Final = re.compile(r'[^:]+:[<>=]+"?\d\d?:[\d:.,]+"?')
_TERM_OF_LOWER_BOUND: Final = {
    "attempt_gte": "attempt",
    **{f"{column}_gte": term for term, column in TIMES.items()},
}
_DAYS: Final = {-1: " yesterday", 1: " tomorrow"}
_WHOLE: Final = re.compile(r"-?\d{1,19}", re.ASCII)


@dataclass(frozen=True, slots=True)
class Chip:
    """One term of a search: its position, and its meaning in words."""

    start: int
    end: int
    text: str
    name: str
    sentence: str
    frozen: str
    """The term with a time instead of an age; otherwise the same as `text`."""
    bare_time: datetime | None = None
    """The time that the term means, if it has a time of day without a zone, which is in UTC."""
    is_bare_word: bool = False
    """True for free text that is written without `text:`."""


@dataclass(frozen=True, slots=True)
class Search:
    """A parsed search."""

    text: str
    filter: JobFilter
    chips: tuple[Chip, ...]

    @property
    def relative(self) -> bool:
        """Return whether the search depends on the current time."""
        return any(chip.frozen != chip.text for chip in self.chips)

    @property
    def frozen(self) -> str:
        """The search with times instead of ages."""
        return " ".join(chip.frozen for chip in self.chips)

    @property
    def explicit(self) -> str:
        """The same search with `text:` before each bare word."""
        return " ".join(
            f"text:{quoted(chip.text)}" if chip.is_bare_word else chip.text for chip in self.chips
        )

    def refuse_bare_words(self) -> None:
        """Raise ValidationError for a bare word, whose partial matches a change must not reach."""
        if bare := next((chip for chip in self.chips if chip.is_bare_word), None):
            shown = shortened(bare.text, 60)
            value = quoted(shown)
            message = (
                f"the word {shown!r} needs a field; for this exact name, write queue:{value}, "
                f"kind:{value} or tag:{value}; to match any part of a queue, kind or tag, write "
                f"text:{value}"
            )
            raise _refused(self.text, [Problem(0, len(self.text), shown, message, self.explicit)])

    def refuse_bare_times(self, zone: tzinfo | None) -> None:
        """Raise ValidationError for a time without a zone, unless `zone` agrees with UTC."""
        for chip, _, in_zone in self._readings_of_times(zone):
            term = chip.text.replace('"', "")
            message = (
                f"{chip.text} can mean local time or UTC; for local time, write "
                f"{term}{offset_of(in_zone)}; for UTC, write {term}Z"
            )
            raise _refused(self.text, [Problem(chip.start, chip.end, chip.text, message)])

    def warnings(self, zone: tzinfo | None) -> list[str]:
        """Name both readings of each time without a zone, unless the reader's `zone` agrees with
        UTC. None is the zone of this machine. `times.js` does the same in the browser.
        """
        warnings = []
        for chip, in_utc, in_zone in self._readings_of_times(zone):
            local = in_utc.astimezone(zone)
            clock = f"{in_utc:%H:%M}"
            term = chip.text.replace('"', "")
            day = _DAYS.get((local.date() - datetime.now(zone).date()).days, "")
            warnings.append(
                f"{chip.text} means {clock} UTC, which is {local:%H:%M}{day} here. "
                f"For {clock} local time, write {term}{offset_of(in_zone)}"
            )
        return warnings

    def _readings_of_times(self, zone: tzinfo | None) -> list[tuple[Chip, datetime, datetime]]:
        """Return each time without a zone that means another time in `zone` than in UTC."""
        return [
            (chip, chip.bare_time, chip.bare_time.replace(tzinfo=zone).astimezone(zone))
            for chip in self.chips
            if chip.bare_time and chip.bare_time.astimezone(zone).utcoffset()
        ]

    def without(self, index: int) -> str:
        """Return the search without the term at `index`."""
        return " ".join(chip.text for at, chip in enumerate(self.chips) if at != index)

    def having(self, name: str, term: str | None) -> str:
        """Return the search with `term` instead of all terms with that name. None removes them."""
        other_terms = [chip.text for chip in self.chips if chip.name != name]
        return " ".join([*other_terms, term] if term else other_terms)


def parse(text: str, *, now: datetime) -> Search:
    """Parse a search. Ages are relative to `now`.

    Raises ValidationError that names each invalid term. Its `details["problems"]` contain the
    position (`start`, `end`) and, if possible, a `suggestion`: the corrected search.
    """
    if len(text) > SEARCH_MAX_CHARS:
        message = f"the search has {len(text)} characters; at most {SEARCH_MAX_CHARS} are allowed"
        raise _refused(text, [Problem(0, len(text), "", message)])
    if pasted := _NUMBERS.search(text):
        raise _refused(text, [Problem(pasted.start(), pasted.end(), pasted[0], _LIST_ADVICE)])
    meaning = _read(text, now)
    job_filter = meaning.filter()
    if job_filter is None:
        problems = meaning.problems[:PROBLEMS_MAX_COUNT]
        raise _refused(text, [_with_valid_advice(problem, now) for problem in problems])
    return Search(text, as_permitted(job_filter), tuple(map(meaning.chip, meaning.taken)))


def _read(text: str, now: datetime) -> _FilterBuilder:
    meaning = _FilterBuilder(now.astimezone(UTC))
    for term in words_of(text):
        if isinstance(term, Problem):
            meaning.problems.append(term)
        else:
            meaning.take(term)
    return meaning


def _with_valid_advice(problem: Problem, now: datetime) -> Problem:
    """If the suggested term would be refused as well, report what is wrong with that term."""
    advice = problem
    for _ in range(CORRECTIONS_MAX_COUNT):
        if advice.instead is None or (meant := _read(advice.instead, now)).filter() is not None:
            break
        advice = meant.problems[0]
    else:
        advice = replace(advice, instead=None)
    if advice is problem:
        return problem
    message = f"{shortened(problem.word, 60)!r} is not a valid term; {advice.message}"
    return replace(problem, message=message, instead=advice.instead)


def parse_for_change(text: str, *, now: datetime) -> Search:
    """Parse the search of an operation or a rule, in which each term needs a field."""
    parsed = parse(text, now=now)
    parsed.refuse_bare_words()
    return parsed


class _InvalidValue(Exception):
    """The value of a term is invalid."""

    def __init__(self, message: str, instead: str | None = None) -> None:
        super().__init__(message)
        self.message = message
        self.instead = instead


@dataclass
class _FilterBuilder:
    """The filter while it is built, and which term set which field."""

    now: datetime
    fields: dict[str, Any] = field(default_factory=dict)
    origin: dict[str, SearchTerm] = field(default_factory=dict)
    taken: list[SearchTerm] = field(default_factory=list)
    problems: list[Problem] = field(default_factory=list)

    def take(self, term: SearchTerm) -> None:
        try:
            term_fields = _fields_of(term, self.now)
            for name, value in term_fields.items():
                self._put(name, value, term)
            self.taken.append(term)
        except _InvalidValue as wrong:
            instead = wrong.instead
            if instead and term.is_negated:
                instead = f"-{instead}"
            self._add_problem(term, wrong.message, instead)

    def _put(self, name: str, value: Any, term: SearchTerm) -> None:
        if name == "tag" and ("tag" in self.fields or "tags_all" in self.fields):
            before = self.fields.pop("tag", None)
            tags = [before] if before is not None else self.fields["tags_all"]
            self.fields["tags_all"] = list(dict.fromkeys([*tags, value]))
            self.origin["tags_all"] = term
        elif name in {"tags_none", "ties", "ties_none"} and name in self.fields:
            self.fields[name] = list(dict.fromkeys([*self.fields[name], *value]))
        elif name == "exclude" and name in self.fields:
            self.fields[name] += value
        elif name == "text" and name in self.fields:
            self.fields[name] += f" {value}"
        elif name in METADATA_FIELDS:
            self._add_path(name, value, term)
        elif name in self.fields:
            raise _InvalidValue(_repetition_message(term, self.origin[name], self.now))
        else:
            self.fields[name] = value
            self.origin[name] = term

    def _add_path(self, name: str, value: Any, term: SearchTerm) -> None:
        """Add a `context:` or `meta:` term. It is checked alone, so that an error points to it."""
        try:
            listed = getattr(JobFilter.parse({name: value}), name)
        except ValidationError as refused:
            raise _InvalidValue(f"{term.word.name}: {refused.fields[0].message}") from None
        first = self.origin.setdefault(f"{name}:{listed['path']}", term)
        if first is not term:
            raise _InvalidValue(_repetition_message(term, first, self.now))
        self.fields.setdefault(name, []).append(listed)
        self.origin[name] = term

    def filter(self) -> JobFilter | None:
        """Return the filter, or None after assigning its errors to the terms."""
        if self.problems:
            return None
        tags = self.fields.get("tags_all", ())
        if len(tags) == 1:
            self.fields["tag"] = self.fields.pop("tags_all")[0]
            self.origin["tag"] = self.origin["tags_all"]
        try:
            return JobFilter.model_validate(self.fields)
        except PydanticError as refused:
            for error in refused.errors()[:PROBLEMS_MAX_COUNT]:
                self._add_field_error(error)
            return None

    def _add_field_error(self, error: ErrorDetails) -> None:
        """Report an invalid field of the filter at the term that has set it."""
        if error["type"] == "awa_bounds":
            field_name = error["ctx"]["field"]
            name = _TERM_OF_LOWER_BOUND[field_name]
            message = REVERSED_BOUNDS.format(low=f"{name}:>=…", high=f"{name}:<…")
        else:
            field_name = error["loc"][0]
            (problem,) = field_problems([error])
            message = problem.message
        term = self.origin[field_name]
        self._add_problem(term, f"{term.word.name}: {message}")

    def chip(self, term: SearchTerm) -> Chip:
        """Return the term with the meaning of its fields."""
        frozen = term.text
        fields = _fields_of(term, self.now)
        if fields != _fields_of(term, self.now + timedelta(days=1)):  # it depends on the time
            frozen = write(fields)
        text = ", ".join(phrases(JobFilter.model_construct(**fields)))
        name = f"-{term.word.name}" if term.is_negated else term.word.name
        is_age = not term.is_negated and name != "run"
        if frozen != term.text and is_age and duration(_value_of(term)) is not None:
            side = "more" if term.operator.startswith(">") else "less"
            ago = "" if term.word.name == "running" else " ago"
            text = f"{side} than {_value_of(term)}{ago} ({text})"
        bare_time = None
        if term.word.takes == "moment" and _BARE_TIME.fullmatch(term.text):
            bare_time = time_of_day(_value_of(term), self.now, past=term.word.name != "run")
        return Chip(term.start, term.end, term.text, name, text, frozen, bare_time, term.is_bare)

    def _add_problem(self, term: SearchTerm, message: str, instead: str | None = None) -> None:
        self.problems.append(Problem(term.start, term.end, term.text, message, instead))


def _fields_of(term: SearchTerm, now: datetime) -> dict[str, Any]:
    """Return the filter fields that a term sets."""
    fields = _matching(term, now)
    if not term.is_negated:
        return fields
    try:
        return JobFilter.parse({"exclude": [fields]}).given()
    except ValidationError as refused:
        raise _InvalidValue(f"{shortened(term.text, 60)}: {refused.fields[0].message}") from None


def _matching(term: SearchTerm, now: datetime) -> dict[str, Any]:  # noqa: C901 -- a case each
    match term.word.takes:
        case "names":
            return _names(term)
        case "ids":
            return {"ids": _ids(term)}
        case "list":
            path, equals, name = _value_of(term).rpartition("=")
            return {"args_in": {"path": path, "list": name}} if equals else {"ids_in": name}
        case "values":
            return _values(term)
        case "state":
            return _state(term)
        case "number":
            return {FIELD_OF[term.word.name]: _whole_number(term, _value_of(term))}
        case "count":
            return _attempts(term)
        case "moment":
            return _moment(term, now)
        case "age":
            return _age(term, now)
        case "text":
            return {FIELD_OF[term.word.name]: _value_of(term)}
        case "json":
            return {"args_contains": term.json}
        case "workflow":
            return _workflow_or_tie(term)


def _workflow_or_tie(term: SearchTerm) -> dict[str, Any]:
    name = term.word.name
    value = _value_of(term).lower()
    if value == "workflow":
        return {"is_workflow": name == "is"}
    if value in TIES:
        return {"ties" if name == "is" else "ties_none": [value]}
    if name == "is" and value in list(JobState):
        meant = f"state:{value}"
    else:
        meant = f"{name}:{nearest(value, TIES) or 'workflow'}"
    raise _InvalidValue(f"{name}: unknown value {value!r}; write {meant}", meant)


def _names(term: SearchTerm) -> dict[str, Any]:
    name = term.word.name
    stem = "concurrency_key" if name == "key" else name
    literal = f'to search for the character itself, write {name}:"…*…"'
    if any("*" in value.text and not value.quoted for value in term.values):
        raise _InvalidValue(
            f"{name}: a wildcard is only allowed at the end (kind:send_*); {literal}"
        )
    if any(value.starred for value in term.values):
        if name == "-tag":
            return {"exclude": [{"tag_prefix": _prefix(term)}]}
        if name not in {"kind", "tag", "key"}:
            raise _InvalidValue(f"{name}: {NO_WILDCARDS}; {literal}")
        return {f"{stem}_prefix": _prefix(term)}
    listed = [value.text for value in term.values]
    if len(listed) > 1:
        listed = [value.text for value in term.values if value.text or value.quoted]
        list_field = {"-tag": "tags_none", "tag": "tags_any"}.get(name, f"{stem}s")
        return {list_field: listed}
    return {"tags_none": listed} if name == "-tag" else {stem: listed[0]}


def _prefix(term: SearchTerm) -> str:
    if len(term.values) > 1:
        raise _InvalidValue(f"{term.word.name}: a prefix with a wildcard can't be part of a list")
    if not term.values[0].text:
        raise _InvalidValue(f"{term.text} matches every {term.word.name}; leave it out")
    return term.values[0].text


def _ids(term: SearchTerm) -> list[int]:
    _refuse_thousands(term)
    if any(value.starred for value in term.values):
        raise _InvalidValue(f"id: {NO_WILDCARDS}")
    if term.values == (Value(NO_IDS),):
        return []
    return [_whole_number(term, value.text) for value in term.values if value.text]


def _values(term: SearchTerm) -> dict[str, Any]:
    path, equals, first = _value_of(term).partition("=")
    word = term.word
    if not equals or any(value.starred for value in term.values):
        if word.name != "in":
            raise _InvalidValue(
                f"{word.name}: expected a name and whole values, such as {word.example}"
            )
        name = term.text.partition(":")[0]
        raise _InvalidValue(
            f"{name}: expected an argument and whole values, such as {name}:order_id=17,18"
        )
    _refuse_thousands(term)
    values = [first, *(value.text for value in term.values[1:])]
    typed = (text for text, value in zip(values, term.values, strict=True) if not value.quoted)
    if doubt := next(filter(None, map(doubt_about, typed)), None):
        raise _InvalidValue(f"{word.name}: {doubt}")
    field_name = FIELD_OF.get(word.name, "args_in")
    return {field_name: {"path": path, "values": [value for value in values if value]}}


def _refuse_thousands(term: SearchTerm) -> None:
    outside_quotes = re.sub(r'"(?:[^"\\]|\\.)*"', "_", term.text)
    if re.search(r"[:=,][1-9]\d{0,2},0\d\d(?:,|$)", outside_quotes):
        both = "a value like 17,000 can be one number or two values; write 17000"
        raise _InvalidValue(f'{term.word.name}: {both}, or 17,"000"')


def _state(term: SearchTerm) -> dict[str, Any]:
    value = _value_of(term).lower()
    if value in list(JobState):
        return {"state": value}
    if "," in value:
        return {"states": value.removesuffix(",").split(",")}
    if value == "waiting":
        instead = f"state:{','.join(state for state in JobState if state in WAITING_STATES)}"
        raise _InvalidValue(
            f"state: unknown state 'waiting'; for waiting jobs, write {instead}", instead
        )
    meant = nearest(value, JobState)
    choices = f"expected one of {', '.join(JobState)}"
    if meant is None:
        raise _InvalidValue(f"state: unknown state {value!r}; {choices}")
    raise _InvalidValue(
        f"state: unknown state {value!r}; did you mean {meant!r}? ({choices})",
        f"state:{meant}",
    )


def _attempts(term: SearchTerm) -> dict[str, Any]:
    number = _whole_number(term, _value_of(term))
    if term.operator:
        return _bound("attempt", term.operator, number, 1)
    return {"attempt_gte": number, "attempt_lt": number + 1}


def _moment(term: SearchTerm, now: datetime) -> dict[str, Any]:
    value = _value_of(term)
    name = TIMES[term.word.name]
    _needs_operator(term, now)
    is_past = term.word.name != "run"
    if is_past and duration(value) is not None:
        return _age(term, now)
    if value.lower() == "now":
        return _bound(name, term.operator, now)
    if not is_past and (length := duration(value.removeprefix("-"))) is not None:
        return _bound(name, term.operator, now - length if value[0] == "-" else now + length)
    try:
        moment = time_of_day(value, now, past=is_past) or read_time(value)
    except InvalidTime as error:
        word = term.word
        forms = (re.sub(r"(T\d\d:\d\d):00(?!\.)", r"\1", form) for form in error.forms)
        meant = [f"{word.name}:{term.operator}{form}" for form in forms]
        advice = " or ".join(meant) or word.example
        raise _InvalidValue(f"{word.name}: {error.problem}; write {advice}", *meant[:1]) from None
    return _bound(name, term.operator, moment)


def _age(term: SearchTerm, now: datetime) -> dict[str, Any]:
    value = _value_of(term)
    _needs_operator(term, now)
    age = duration(value)
    if age is None:
        raise _InvalidValue(f"age: {value!r} is not a duration; write {DURATION_EXAMPLES}")
    mirrored = {">": "<", ">=": "<=", "<": ">", "<=": ">="}[term.operator]
    return _bound(TIMES.get(term.word.name, "created_at"), mirrored, now - age)


def _bound(name: str, operator: str, value: Any, step: Any = _TICK) -> dict[str, Any]:
    """Convert a comparison to >= or <. `step` is the distance to the next possible value."""
    side = "gte" if operator.startswith(">") else "lt"
    try:
        return {f"{name}_{side}": value + step if operator in (">", "<=") else value}
    except OverflowError:
        raise _InvalidValue(f"{value.isoformat()} is out of range") from None


def _needs_operator(term: SearchTerm, now: datetime) -> None:
    if term.operator:
        return
    for operator in "><":  # an invalid value is reported first, so that it isn't suggested
        _matching(replace(term, operator=operator), now)
    name, _, value = term.text.partition(":")
    raise _InvalidValue(
        f"{term.word.name}: specify before or after: {name}:>{value} or {name}:<{value}"
    )


def _value_of(term: SearchTerm) -> str:
    return term.values[0].text


def _whole_number(term: SearchTerm, text: str) -> int:
    if not _WHOLE.fullmatch(text):
        raise _InvalidValue(f"{term.word.name}: expected a whole number, got {text!r}")
    return int(text)


def _repetition_message(term: SearchTerm, before: SearchTerm, now: datetime) -> str:
    word: Word = term.word
    message = f"{term.text} repeats {before.text}"
    if word.takes in {"names", "state"} and word.name not in {"tag", "-tag"}:
        either = ",".join([before.text, term.text.partition(":")[2]])
        if _read(either, now).filter() is not None:
            return f"{message}; to match either value, write {either}"
    if word.name in METADATA_FIELDS.values():
        return f"{message}; to match either value, separate the values by commas in one term"
    if word.name == "in":
        return f'{message}; to compare several arguments, write args:{{"a":1,"b":"x"}}'
    return f"{message}; keep one of them"


def _refused(text: str, problems: list[Problem]) -> ValidationError:
    problems = problems[:PROBLEMS_MAX_COUNT]
    listed = [
        {
            "start": problem.start,
            "end": problem.end,
            "word": problem.word,
            "message": problem.message,
            "suggestion": None
            if problem.instead is None or len(text) > SUGGESTION_MAX_CHARS
            else text[: problem.start] + problem.instead + text[problem.end :],
        }
        for problem in problems
    ]
    return ValidationError(
        "; ".join(problem.message for problem in problems),
        fields=[FieldProblem("q", problem.message) for problem in problems],
        details={"problems": listed},
    )
