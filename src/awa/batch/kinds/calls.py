"""Compare the calls after an edit or a new kind with the jobs, and with the tasks' parameters.

The comparison reads a random sample, which has all jobs of a small selection. Its warnings name
arguments and types, but never a value.
"""

import json
import re
from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from awa.batch.kinds.call_metadata import details_at, fits_types, overridden_names, types_at
from awa.core.django_calls import ARGUMENT_FIELDS, OPTION_FIELDS, is_django_call
from awa.core.errors import nearest
from awa.core.json import loads
from awa.core.query.redaction.masking import hidden_in_output
from awa.core.query.searching import search_text
from awa.core.tasks.mismatches import (
    HARMLESS,
    ArgumentMismatch,
    CallForm,
    Path,
    misfits_of_call,
    names_at,
)
from awa.core.tasks.parameters import Accepted
from awa.core.units.formatting import quantity

SAMPLE: Final = {"sample_jobs": 1_000, "sample_bytes": 1_000_000}
"""The limits of the statements that read the sample."""
WARNINGS_MAX_COUNT: Final = 8
NAME_MAX_CHARS: Final = 100

_INDEX: Final = re.compile(r"[0-9]{1,19}")
_ABSENT: Final = object()
_JSON_TYPES: Final[dict[type, str]] = {
    type(None): "null",
    bool: "boolean",
    int: "number",
    float: "number",
    str: "string",
    list: "array",
    dict: "object",
}
_TYPE_WORDS: Final = {"null": "null", "string": "a text", "array": "a list", "object": "an object"}
_MISFITS: Final = {
    **dict.fromkeys(
        HARMLESS,
        "The task {kind} doesn't take the argument {name}, and would ignore it in {jobs}.",
    ),
    "refused": "The task {kind} doesn't take the argument {name}, so {jobs} would fail.",
    "missing": "The task {kind} requires the argument {name}, so {jobs} would fail.",
    "invalid": "The task {kind} expects {expected} for {name}, so {jobs} would fail.",
    "moved": "In {jobs}, the task {kind} would receive {name} as its parameter {expected}, because "
    "it was passed by position.",
    "twice": "The task {kind} would get {name} both by position and by name, so {jobs} would fail.",
    "keyword": "The task {kind} takes {name} only by position, so {jobs} would fail.",
}
_LOST_BY_RENAME: Final = {
    types_at: "UUIDs, decimals, dates and times in {name} would arrive as text after the rename, "
    "so the task has to convert them",
    details_at: "{name} would lose what its JSON leaves out, such as the name of a time zone or "
    "the unset fields of a model",
}


@dataclass(frozen=True, slots=True, eq=False)
class _Call:
    """A job of the sample. `new_args` is absent if the edit can't be applied."""

    kind: str
    args: Any
    new_args: Any
    form: CallForm


class Comparison:
    """The sample that `kinds/edit_findings` or a statement of calls.sql has returned."""

    def __init__(self, row: Mapping[str, Any]) -> None:
        self._jobs: int = row["jobs"]
        self._calls = list(_parsed(row["calls"] or ()))
        described = (row["parameters"] or {}).items()
        self._tasks: dict[str, Accepted] = {kind: json.loads(text) for kind, text in described}

    def of_edit(
        self, values: Mapping[str, Any], removed: Iterable[str], renames: Mapping[str, str]
    ) -> list[str]:
        """Return the warnings about an edit of arguments."""
        written = [_path(name) for name in (*values, *renames.values())]
        sources = [_path(name) for name in (*removed, *renames)]
        targets = [_path(name) for name in renames.values()]
        own_values = [name for name in values if not _is_written(_path(name), targets)]
        misplaced = dict(self._beside_django_arguments(written, sources))
        meant = [("kwargs", *path) for path in misplaced]
        warnings = [
            *misplaced.values(),
            *self._absent(removed, misplaced, "there is nothing to remove"),
            *self._absent(renames, misplaced, "there is nothing to rename"),
            *self._absent(own_values, misplaced, "this adds it"),
            *self._retyped(values),
            *self._replaced(renames),
            *self._unreached(written),
            *self._misfits(None, written + meant, sources),
            *self._against_metadata([*written, *sources]),
            *self._lost_by_renames(renames),
        ]
        if warnings or sources:
            warnings += self._undescribed()
        return self._limited(warnings)

    def of_django_paths(self, written: Iterable[str], sources: Iterable[str]) -> list[str]:
        """Return only the warnings about paths outside kwargs, without a number of jobs."""
        misplaced = self._beside_django_arguments(
            [*map(_path, written)], [*map(_path, sources)], is_counted=False
        )
        return self._limited(list(dict(misplaced).values()))

    def misfits(self, kind: str | None = None) -> list[str]:
        """Return the warnings about a new kind, or else about the arguments of an undo."""
        return self._limited(list(self._misfits(kind, [], [])))

    def _beside_django_arguments(
        self, written: list[Path], sources: list[Path], *, is_counted: bool = True
    ) -> Iterator[tuple[Path, str]]:
        """Yield the paths that miss the arguments of Django's tasks, each with its warning."""
        calls = [
            call
            for call in self._calls
            if is_django_call(call.args) or "django" in self._tasks.get(call.kind, {})
        ]
        for path in (*written, *sources):
            if not calls or path[0] in ARGUMENT_FIELDS:
                continue
            is_stray = path[0] not in OPTION_FIELDS and any(
                _type_at(call.args, path) for call in calls
            )
            if is_stray and path not in written:  # the edit corrects an earlier mistake
                continue
            inside = ("kwargs", *path)
            hint = self._hint(inside, self._tasks.values(), calls)
            subject = f"For {self._count(calls)}, the task" if is_counted else "The task"
            fact = (
                f"{subject} won't receive the change of {_shown(path)}, "
                "because the arguments of a Django task are in kwargs."
            )
            if path[0] in OPTION_FIELDS:
                fact += " Awa itself reads this field, so the change can make jobs fail."
            yield path, fact + (hint or f" Did you mean {_shown(inside)}?")

    def _absent(
        self, names: Iterable[str], reported: Container[Path], result: str
    ) -> Iterator[str]:
        for path in map(_path, names) if self._calls else ():
            if path not in reported and all(
                _at(call.args, path) is _ABSENT for call in self._calls
            ):
                jobs = f"{len(self._calls):,} {'sampled ' if self._is_sample else ''}jobs"
                subject = f"None of the {jobs} has" if self._jobs > 1 else "The job has no"
                article = " the" if self._jobs > 1 else ""
                hint = self._hint(path, self._tasks.values(), self._calls)
                yield f"{subject}{article} argument {_shown(path)}, so {result}.{hint}"

    def _retyped(self, values: Mapping[str, Any]) -> Iterator[str]:
        for path in map(_path, values):
            by_types = defaultdict(list)
            for call in self._calls:
                old = _type_at(call.args, path)
                new = _type_at(call.new_args, path)
                if old not in (None, "null", new) and new is not None:
                    by_types[old, new].append(call)
            for (old, new), calls in by_types.items():
                words = " to ".join(_TYPE_WORDS.get(str(name), f"a {name}") for name in (old, new))
                fact = f"In {self._count(calls)}, the type of {_shown(path)} changes from {words}."
                yield fact + self._without(calls, [path])

    def _replaced(self, renames: Mapping[str, str]) -> Iterator[str]:
        for paths in ([_path(new), _path(old)] for old, new in renames.items()):
            if calls := [
                call for call in self._calls if all(_type_at(call.args, at) for at in paths)
            ]:
                lost = f"the rename replaces the value that {_shown(paths[0])} already has"
                yield f"In {self._count(calls)}, {lost}.{self._without(calls, paths)}"

    def _unreached(self, written: list[Path]) -> Iterator[str]:
        if calls := [call for call in self._calls if call.new_args is _ABSENT]:
            parents = [path[:end] for path in written for end in range(1, len(path))]
            yield (
                f"The edit can't be applied to {self._count(calls)}, because a path leads through "
                f"a value that has no such field or item.{self._without(calls, parents)}"
            )
        if calls := [call for call in self._calls if call.form.is_opaque]:
            yield (
                f"For {self._count(calls)}, Celery has stored the call as a whole, so the task "
                f"won't see the edit.{self._without(calls, [('secret_body',)])}"
            )

    def _against_metadata(self, paths: list[Path]) -> Iterator[str]:
        if calls := [
            call
            for call in self._calls
            if not fits_types(call.new_args, call.form) and call.new_args != call.args
        ]:
            yield (
                "An argument that Celery has published as a UUID, decimal, date or time has to "
                f"keep that type, so {self._count(calls)} would fail."
            )
        names = {path[0] for path in paths}
        if calls := [call for call in self._calls if names & overridden_names(call.form)]:
            yield (
                f"For {self._count(calls)}, the task won't see the edit of an argument with bytes, "
                "which a unique job also stores in its metadata. Enqueue a new job instead."
            )

    def _lost_by_renames(self, renames: Mapping[str, str]) -> Iterator[str]:
        for old, new in (map(_path, pair) for pair in renames.items()):
            renamed = [call for call in self._calls if _type_at(call.args, old)]
            for recorded, loss in _LOST_BY_RENAME.items():
                if calls := [
                    call
                    for call in renamed
                    if recorded(call.form, old) not in (None, recorded(call.form, new))
                ]:
                    yield f"In {self._count(calls)}, {loss.format(name=_shown(old))}."

    def _misfits(self, to: str | None, written: list[Path], sources: list[Path]) -> Iterator[str]:
        """Describe arguments that don't fit the task, except old misfits that aren't edited.

        If the change causes a misfit in one job, the changed jobs that already had it count too.
        """
        caused: set[tuple[str, ArgumentMismatch]] = set()
        by_misfit: dict[tuple[str, ArgumentMismatch], list[_Call]] = defaultdict(list)
        for call in self._calls:
            kind = to or call.kind
            before = self._tasks.get(call.kind)
            if kind not in self._tasks or call.new_args is _ABSENT:
                continue
            misfits = misfits_of_call(self._tasks[kind], call.new_args, call.form)
            old_misfits = (
                misfits_of_call(before, call.args, call.form) if misfits and before else []
            )
            is_edited = call.new_args != call.args
            shown = {
                misfit: misfit._replace(path=_visible(misfit.path))
                for misfit in misfits
                if to or is_edited or misfit not in old_misfits
            }
            caused |= {
                (kind, shown[misfit])
                for misfit in shown
                if misfit not in old_misfits or _is_written(misfit.path, written)
            }
            for misfit in dict.fromkeys(shown.values()):
                by_misfit[kind, misfit].append(call)
        by_misfit = {key: calls for key, calls in by_misfit.items() if key in caused}
        failures_first = sorted(by_misfit.items(), key=lambda pair: pair[0][1].how in HARMLESS)
        for (kind, (problem, path, expected)), calls in failures_first[: WARNINGS_MAX_COUNT + 1]:
            words = {"kind": kind, "name": _shown(path), "jobs": self._count(calls)}
            text = _MISFITS[problem].format(expected=expected, **words)
            task = self._tasks[kind]
            if problem in (*HARMLESS, "refused"):
                text += self._hint(path, [task], []) or _keywords_hint(task, path)
            yield text + self._without(calls, [path, *sources])

    def _is_described(self, call: _Call) -> bool:
        task = self._tasks.get(call.kind)
        if task is not None and task["type"] == "dict" and is_django_call(call.args):
            return "django" in task  # 0.10.0 has stored only that it takes a dict
        return task is not None

    def _undescribed(self) -> list[str]:
        calls = [call for call in self._calls if not self._is_described(call)]
        if not (kinds := sorted({call.kind for call in calls})):
            return []
        named = ", ".join(kinds[:3]) + (", …" if kinds[3:] else "")
        fact = f"No worker has reported the parameters of {named}"
        return [f"{fact}, so the edit of {self._count(calls)} isn't compared with them."]

    def _limited(self, warnings: list[str]) -> list[str]:
        if len(warnings) > WARNINGS_MAX_COUNT:
            warnings[WARNINGS_MAX_COUNT:] = ["There are more warnings about arguments."]
        if self._jobs and not self._calls:
            warnings.append("The arguments are too large to be compared with their task.")
        elif warnings and self._is_sample:
            sample = f"a sample of {len(self._calls):,} of the {quantity(self._jobs)}"
            warnings.append(f"The warnings about arguments come from {sample}.")
        return warnings

    @property
    def _is_sample(self) -> bool:
        return len(self._calls) < self._jobs

    def _count(self, calls: list[_Call]) -> str:
        estimate = quantity(round(len(calls) * self._jobs / len(self._calls)))
        return f"about {estimate}" if self._is_sample else estimate

    def _hint(self, path: Path, tasks: Iterable[Accepted], calls: list[_Call]) -> str:
        """Suggest a name that the tasks or the jobs have, for the first one that they lack."""
        tasks = list(tasks)
        for depth, name in enumerate(_visible(path)):
            names = {parameter for task in tasks for parameter in names_at(task, path[:depth])}
            for call in calls:
                if isinstance(parent := _at(call.args, path[:depth]), dict):
                    names.update(parent)
            if name not in names and (close := nearest(name, sorted(names))):
                return f" Did you mean {_shown((*path[:depth], close, *path[depth + 1 :]))}?"
        return ""

    def _without(self, calls: list[_Call], paths: list[Path]) -> str:
        """Name a search that leaves out exactly these jobs of the sample, if others remain."""
        affected = set(calls)
        if not (others := [call for call in self._calls if call not in affected]):
            return ""
        for selection, keeps in self._searches(calls[0], others, paths):
            if all(map(keeps, others)) and not any(map(keeps, calls)):
                return f" To leave them out, narrow the search with {search_text.write(selection)}"
        return ""

    def _searches(
        self, example: _Call, others: list[_Call], paths: list[Path]
    ) -> Iterator[tuple[dict[str, Any], Callable[[_Call], bool]]]:
        """Yield filters that leave out the example, each with the same test in Python."""
        for path in paths:
            if any(name.isdecimal() or hidden_in_output.get().hides(name) for name in path):
                continue
            place = ".".join(
                ["$", *(name if name.isidentifier() else json.dumps(name) for name in path)]
            )
            example_type = _type_at(example.args, path)
            conditions: dict[str, set[str | None]] = {f"exists({place})": {None}}
            if example_type is not None:
                conditions = {
                    f"!exists({place})": {*_JSON_TYPES.values()},
                    f'!({place}.type() == "{example_type}")': {example_type},
                }
            for condition, left_out in conditions.items():
                yield {"args_match": condition}, _has_other_type(path, left_out)
        if not self._is_sample:
            kinds = sorted({call.kind for call in others})
            yield {"kinds": kinds}, lambda call: call.kind in kinds


def _has_other_type(path: Path, types: set[str | None]) -> Callable[[_Call], bool]:
    return lambda call: _type_at(call.args, path) not in types


def _parsed(rows: Iterable[list[Any]]) -> Iterator[_Call]:
    for kind, args, new_args, *form in rows:
        with suppress(ValueError):  # too deep for Python, so it is left out of the sample
            new = _ABSENT if new_args is None else loads(new_args)
            yield _Call(kind, loads(args), new, CallForm(*form))


def _path(name: str) -> Path:
    return tuple(name.split("."))


def _at(value: Any, path: Path) -> Any:
    for name in path:
        if isinstance(value, dict):
            value = value.get(name, _ABSENT)
        elif isinstance(value, list) and _INDEX.fullmatch(name) and int(name) < len(value):
            value = value[int(name)]
        else:
            return _ABSENT
    return value


def _type_at(value: Any, path: Path) -> str | None:
    return _JSON_TYPES.get(type(_at(value, path)))


def _is_written(path: Path, written: list[Path]) -> bool:
    return any(path[: len(other)] == other[: len(path)] for other in written)


def _visible(path: Path) -> Path:
    """Return a path up to its first hidden name, because the names below are part of the value."""
    hidden = [depth for depth, name in enumerate(path) if hidden_in_output.get().hides(name)]
    return path[: hidden[0] + 1] if hidden else path


def _shown(path: Path) -> str:
    name = hidden_in_output.get().text(".".join(path))[:NAME_MAX_CHARS] or "its arguments"
    return name if name.isprintable() else ascii(name)


def _keywords_hint(task: Accepted, path: Path) -> str:
    if "keywords" not in task or len(path) > 1:
        return ""
    return f" For its **{task['keywords']}, write {_shown((task['keywords'], *path))}."
