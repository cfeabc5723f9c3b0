"""The form of a new operation: which jobs, and what to do with them.

Everything but the new values of arguments is in the URL, so that the page can be shared and works
without JavaScript. Invalid input is kept and shown with its problem. The fields of a kind are
derived from its class and are named after it, as in `move_queue.queue`.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Final

from awa.batch.kinds.base import KINDS, Kind
from awa.batch.kinds.effects import Effect
from awa.batch.request import holds
from awa.batch.request.options import PACE_LABELS, checked
from awa.batch.request.trial import new_trial, read_trial
from awa.core.errors import ValidationError, invalid_field
from awa.core.query.filter import JobFilter
from awa.core.query.searching import search, search_text
from awa.core.query.searching.search import Search
from awa.core.states import JobState
from awa.core.units import times
from awa.core.units.numbers import whole_number
from awa.toolkit.http.forms import Form

TRIAL_FIELDS: Final = ("trial", "min_success")
REASON_FIELD: Final = "reason"
OTHER_JOBS_FIELD: Final = "other_jobs"
HOLD_FIELD: Final = "hold"
"""The operator's choice for the checkbox `hold_jobs`: "on" or "off"."""
OPTION_FIELDS: Final = (REASON_FIELD, *PACE_LABELS, *TRIAL_FIELDS, HOLD_FIELD)
"""The fields of the last step that each later preview keeps, also that of the dead letters."""
PRIVATE_FIELDS: Final = ("edit_args.set", "signal.payload")
"""These may contain secrets, so they are never part of a URL."""


def read_pace(form: Form) -> dict[str, Any]:
    """Return the rate and the priority of the form, or None if empty. Raises ValidationError."""
    numbers = {name: _whole(form, name) for name in PACE_LABELS}
    checked({name: number for name, number in numbers.items() if number is not None})
    return numbers


def trial_option(form: Form, op_kind: str) -> dict[str, float] | None:
    """Return the option `trial`. Raises ValidationError."""
    jobs, share = (form.get(name).strip() for name in TRIAL_FIELDS)
    if not jobs and not share:
        return None
    if (count := whole_number(jobs)) is None:
        raise invalid_field("trial.jobs", f"expected a number of jobs, got {jobs[:40]!r}")
    option = read_trial(count, share)
    new_trial(op_kind, option)
    return option


def _whole(form: Form, field: str) -> int | None:
    """Parse an integer with optional separators. None for an empty text."""
    if not (text := form.get(field).strip()):
        return None
    if (number := whole_number(text)) is None:
        raise invalid_field(field, f"expected a whole number, got {text[:40]!r}")
    return number


_GROUPS: Final = {
    Effect.RERUNS: "Run again",
    Effect.STOPS: "Stop",
    Effect.MOVES | Effect.TIMES: "Change where or when they run",
}
_OTHERS: Final = "Edit"
_IRREVERSIBLE: Final = "Can't be undone"
_SHORT_FORMS: Final = {
    "run_at": "You can also type tomorrow 09:00 (UTC).",
    "shift_seconds": "You can also type 2h or 1d.",
    "spread_seconds": "You can also type 10m or 1h.",
}


@dataclass(slots=True)
class OperationForm:
    """The values entered; `search` and `spec` are None if they are invalid."""

    q: str
    kind: type[Kind] | None = None
    texts: dict[str, str] = field(default_factory=dict)
    """The fields of all kinds as they were entered, by name."""
    search: Search | None = None
    spec: Kind | None = None
    problems: dict[str, str] = field(default_factory=dict)
    word_problems: list[dict[str, Any]] = field(default_factory=list)
    other_jobs: int = 0
    """The jobs of the operation that has led to this one. An approval policy counts both."""
    options: dict[str, str] = field(default_factory=dict)
    """The `OPTION_FIELDS` and `other_jobs` as they were entered, unless they are empty."""
    has_consent: bool = False
    """True if the jobs that the preview asks about separately are included."""

    @property
    def filter(self) -> JobFilter | None:
        """Return the filter, or None if the search is invalid."""
        return None if self.search is None else self.search.filter

    @property
    def op_kind(self) -> str | None:
        """The name of the selected kind."""
        return None if self.kind is None else self.kind.name

    @property
    def hold(self) -> bool | None:
        """The choice for `hold_jobs` in an earlier preview, if the operator has made one."""
        return {"on": True, "off": False}.get(self.options.get(HOLD_FIELD, ""))

    @property
    def spec_texts(self) -> dict[str, str]:
        """The fields of the selected kind as they were entered, for forms that keep them."""
        return {
            name: text
            for name, text in self.texts.items()
            if text and name.startswith(f"{self.op_kind}.")
        }

    @property
    def kept_texts(self) -> dict[str, str]:
        """The fields that each step passes on, besides the search and the kind."""
        return self.spec_texts | self.options

    @property
    def url_texts(self) -> dict[str, str]:
        """The entries of `kept_texts` that may be part of a URL."""
        return {name: text for name, text in self.kept_texts.items() if name not in PRIVATE_FIELDS}

    @property
    def groups(self) -> list[str]:
        """The titles of the groups of kinds. The last group has those that can't be undone."""
        return [*_GROUPS.values(), _OTHERS, _IRREVERSIBLE]

    @property
    def kinds(self) -> list[dict[str, Any]]:
        """All kinds with their fields, and why the matching jobs can't be changed, if so."""
        return [
            {
                "kind": kind,
                "group": _group(kind),
                "fields": self._fields(kind),
                "is_folded": self._is_folded(kind),
                "why_not": _why_not(kind, self.filter),
            }
            for kind in KINDS.values()
        ]

    def _is_folded(self, kind: type[Kind]) -> bool:
        """Return whether the kind needs no input, and nothing was typed into its fields."""
        if "from_step" in kind.model_fields:  # which decides what runs again, so it stays in view
            return False
        return Effect.RERUNS in kind.effect and not any(
            form_field["problem"] or (form_field["value"] and not form_field["choices"])
            for form_field in self._fields(kind)
        )

    def _fields(self, kind: type[Kind]) -> list[dict[str, Any]]:
        """Return the fields of a kind from its JSON schema."""
        form_fields = []
        for name, schema in kind.model_json_schema()["properties"].items():
            types = {**schema, **schema.get("anyOf", [{}])[0]}  # the accepted types, except null
            full_name = f"{kind.name}.{name}"
            form_fields.append(
                {
                    "name": full_name,
                    "title": schema["title"],
                    "hint": f"{schema.get('description', '')} {_SHORT_FORMS.get(name, '')}".strip(),
                    "choices": [
                        (choice["const"], choice["title"]) for choice in types.get("oneOf", ())
                    ],
                    "value": self.texts.get(full_name, ""),
                    "problem": self.problems.get(full_name),
                }
            )
        return form_fields


def read_operation(fields: Mapping[str, str], now: datetime) -> OperationForm:
    """Read the query of the page, or the fields of its form."""
    form = OperationForm(_with_ids(fields.get("q", ""), fields.get("ids", "")))
    form.texts = {name: text.strip() for name, text in fields.items() if "." in name}
    form.options = {name: fields[name] for name in OPTION_FIELDS if fields.get(name)}
    if (hold := holds.from_form(fields)) is not None:
        form.options[HOLD_FIELD] = "on" if hold else "off"
    form.has_consent = "consent" in fields
    if (jobs := fields.get(OTHER_JOBS_FIELD, "")).isdecimal() and len(jobs) < 18 and int(jobs):
        form.other_jobs = int(jobs)
        form.options[OTHER_JOBS_FIELD] = jobs
    _read_search(form, now, has_ids=form.q != fields.get("q", "").strip())
    op_kind = fields.get("op_kind")
    if op_kind:
        form.kind = KINDS.get(op_kind)
        if form.kind is None:
            form.problems["op_kind"] = f"There is no operation {op_kind!r} on this page."
        else:
            _read_spec(form, form.kind, now)
    return form


def _with_ids(q: str, ids: str) -> str:
    """Add the jobs that were selected in a list to the search."""
    chosen = [job_id for job_id in ids.split(",") if job_id.strip()]
    return f"{q} id:{','.join(chosen)}".strip() if chosen else q.strip()


def _read_search(form: OperationForm, now: datetime, *, has_ids: bool) -> None:
    try:
        if has_ids:  # the operator has chosen each job, so a bare word has only one reading
            form.q = search.parse(form.q, now=now).explicit
        form.search = search.parse_for_change(form.q, now=now)
    except ValidationError as refused:
        form.problems["q"] = refused.message
        form.word_problems = list((refused.details or {}).get("problems", ()))


def _group(kind: type[Kind]) -> str:
    if not kind.undoable:
        return _IRREVERSIBLE
    return next((title for effect, title in _GROUPS.items() if effect & kind.effect), _OTHERS)


def _why_not(kind: type[Kind], job_filter: JobFilter | None) -> str | None:
    if job_filter is not None:
        try:
            kind.check_filter(job_filter)
        except ValidationError:
            states = [state.value for state in JobState if state in kind.eligible]
            return f"Only for {search_text.sentence({'states': states})}."
    return None


def _expand(name: str, text: str, now: datetime) -> str:
    """Convert `10m` to seconds and `tomorrow 09:00` to a date and time. Keep other texts."""
    if name.endswith("_seconds") and (seconds := times.typed_seconds(text)) is not None:
        return str(seconds)
    day, _, clock = text.partition(" ")
    if name != "run_at" or day.lower() not in ("today", "tomorrow"):
        return text
    if clock:
        with suppress(times.InvalidTime):
            return times.typed_time(text, now, UTC, past=False).isoformat()
    raise invalid_field(name, f"expected a time of day, such as {day} 09:00, got {text[:40]!r}")


def _read_spec(form: OperationForm, kind: type[Kind], now: datetime) -> None:
    prefix = f"{kind.name}."
    texts = {name.removeprefix(prefix): text for name, text in form.spec_texts.items()}
    if (length := times.duration(texts.get("run_at", ""))) is not None:
        # The form stores the absolute time, so that the submission matches the preview.
        form.texts[f"{prefix}run_at"] = texts["run_at"] = (now + length).isoformat("T", "seconds")
    if texts.keys() == {"spread_seconds"} and "shift_seconds" in kind.model_fields:
        texts["shift_seconds"] = "0"
    try:
        form.spec = kind.parse_form({name: _expand(name, texts[name], now) for name in texts})
        if form.filter is not None:
            form.spec = form.spec.for_filter(form.filter)
    except ValidationError as refused:
        form.problems |= {f"{prefix}{problem.field}": problem.message for problem in refused.fields}
