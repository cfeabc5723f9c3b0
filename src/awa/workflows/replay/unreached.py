"""Recorded calls that a replay hasn't reached."""

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any, Final, TypeAlias

from awa.workflows.errors import WorkflowChanged
from awa.workflows.journal import MARKERS, OUTCOME, PATCHED, Entry

# The name of a function and the digest of its arguments.
CallSignature: TypeAlias = tuple[str, int | None]

NEW_NAME: Final = (
    'give a new call a new name, with task.options(step="…"), awa.step.options(name="…") or '
    'awa.sleep(…, step="…")'
)
SORT: Final = "if these calls are made in a loop over a set, sort it"
DROP_ONE: Final = (
    "to remove one of several calls of a function, keep it under "
    '`if not await awa.patched("…"):` instead of using `removed`'
)
NEW_ARGUMENTS: Final = "a named call with other arguments"
_PART: Final = re.compile(r"(.+?)#\d+(?:/|(?:!\d*)?$)")
_OUTCOME: Final = re.compile(r"!\d*$")
_EFFECTS: Final = ("step", "failed_step", "children")


class Unreached:
    """The recorded calls by their keys, until the function makes them."""

    def __init__(self, entries: Iterable[Entry], removed: Sequence[str]) -> None:
        self.entries: dict[str, Entry] = {}
        self.displaced: dict[object, str] = {}  # calls whose entry another has taken
        # Maps a recorded call to the key of a call that differs from it in a possibly harmless way.
        # If the function also makes the recorded call, the two have been reordered.
        self.displacing: dict[object, str] = {}
        self.is_shuffled = False
        self.taken_over: dict[str, str] = {}  # by key, the other call that has got its entry
        self.longer_sleeps: dict[str, set[int]] = {}  # new durations, by the key without its count
        self._has_left_handlers = False  # a new call was made outside of an `except` block
        self.repeats: dict[str, str] = {}  # new calls, by the recorded call that they equal
        for entry in entries:
            if "!" not in entry.key:
                self.entries[entry.key] = entry
            elif entry.type not in ("handled", "rejected"):
                self.entries.setdefault(_OUTCOME.sub("", entry.key), entry)
        for key in list(self.entries) if removed else ():
            if any(name in removed for name in _names(key)):
                del self.entries[key]
        self._all = self.entries.copy()

    def note_new(self, key: str, signatures: Iterable[CallSignature], *, compensates: bool) -> None:
        """Note a new call, which may be a recorded one that has moved."""
        self._has_left_handlers |= not compensates
        for signature in signatures:
            for recorded in self._by_signature.pop(signature, ()):
                if recorded in self.entries:
                    self.repeats[recorded] = key

    @cached_property
    def _by_signature(self) -> dict[CallSignature, list[str]]:
        keys: dict[CallSignature, list[str]] = {}
        for key, entry in self.entries.items():
            for name in filter(None, {name_of(key), entry.function}):
                keys.setdefault((name, entry.digest), []).append(key)
        return keys

    def has_call(self, series: str, digest: int) -> bool:
        """Return whether a call lies ahead with these arguments, and this key before its count."""
        keys = self._by_signature.get((name_of(f"{series}#1"), digest), ())
        return any(key in self.entries and key.rpartition("#")[0] == series for key in keys)

    def refuse_displaced(self, replay: Any, key: str, *identities: object) -> None:
        """Stop if an earlier call has been given the entry of this one."""
        for recorded in filter(None, map(self.displacing.get, identities)):
            self.is_shuffled = True
            problem = f"was recorded as {recorded}, whose result another call has been given"
            replay.changed(key, problem, f"{SORT}; {NEW_NAME}")

    def equal_to(self, key: str) -> Entry | None:
        """Return the entry of a call that equals this new one. A probe can use its result."""
        return next((self._all[old] for old, new in self.repeats.items() if new == key), None)

    def missed(self) -> list[str]:
        """Return the keys of the calls and the patches that the function hasn't reached."""
        return [key for key, entry in self.entries.items() if _is_patched(entry)] + self.remaining()

    def remaining(self) -> list[str]:
        """Return the keys of the calls that the function hasn't made."""
        return [key for key, entry in self.entries.items() if entry.function != PATCHED]

    def first_at_risk(self, keys: Iterable[str]) -> str:
        """Return the earliest of these calls that has had an effect, or else the earliest."""
        entries = self.entries
        return min(keys, key=lambda key: (not _has_effect(entries[key]), entries[key].id))

    def suspects(self) -> list[str]:
        """Return the keys of the calls that the function has to reach.

        An older release let workflows go on without their effects, so its entries don't count.
        """
        return [
            key
            for key, entry in self.entries.items()
            if self._is_evident(key)
            or _is_patched(entry)
            or (entry.type in _EFFECTS and _has_effect(entry))
        ]

    def _is_evident(self, key: str) -> bool:
        is_shifted = key.rpartition("#")[0] in self.longer_sleeps
        return is_shifted or key in self.repeats or self.entries[key].compensates

    def overtaken(self) -> list[str]:
        """Return the suspects that were recorded before a call that their branch has made."""
        return self._behind(self.suspects())

    def at_risk(self) -> list[str]:
        """Return the calls that a new one may replace. A wait that its branch has left behind has
        had no effect, and its place has passed.
        """
        passed = set(self._behind(self.entries.keys() - self.suspects()))
        return [key for key in self.remaining() if key not in passed]

    def _behind(self, keys: Iterable[str]) -> list[str]:
        reached = sorted(
            (entry.id, key) for key, entry in self._all.items() if key not in self.entries
        )
        latest = {_path_of(key): entry_id for entry_id, key in reached}
        return [key for key in keys if self.entries[key].id < latest.get(_path_of(key), 0)]

    def replaced(self) -> list[str]:
        """Return the calls whose place another has taken: an equal call, or one that goes on where
        the journal has the handler of an exception.
        """
        overtaken = set(self.overtaken())  # until then, a call with another name may be added
        earliest = min(self.entries.values(), key=lambda entry: entry.id, default=None)
        return [
            key
            for key, entry in self.entries.items()
            if (
                key in self.repeats
                and (key in overtaken or name_of(key) == name_of(self.repeats[key]))
            )
            or entry.digest in self.longer_sleeps.get(key.rpartition("#")[0], ())
            or (entry is earliest and entry.compensates and self._has_left_handlers)
        ]

    def error(self, keys: Sequence[str]) -> WorkflowChanged | None:
        """Return the error for the first of these calls, if there are any."""
        if not keys:
            return None
        key = min(keys, key=lambda key: (key not in self.repeats, self.entries[key].id))
        if key not in self.repeats and _is_patched(self.entries[key]):
            return _patch_error(key)
        if key in self.repeats:
            return repeat_error(self.repeats[key], key)
        problem = "is no longer reached"
        name = name_of(key)
        keep = f"write awa.step.options(name={name!r})"
        if self.entries[key].type == "children":
            keep = f"write task.options(step={name!r}), and keep an old kind in `aliases`"
        hint = (
            f"if the call was renamed, {keep}; if it was removed or rolled back, pass "
            f"removed=[{name!r}] to @client.workflow; {DROP_ONE}; get times, random values and "
            "outside data with awa.step, and put new paths behind awa.patched"
        )
        if self.entries[key].type == "sleep":
            problem += ", and a longer sleep has taken the place of an earlier one"
            hint = "keep awa.sleep(0) in place of a removed sleep until open workflows have ended"
        elif self.entries[key].compensates:
            problem += ", although it ran after an exception"
            hint = f"cancel the workflow, which has acted on that exception; otherwise {hint}"
        return WorkflowChanged.at(key, problem, hint=hint)

    def error_at_continuation(self, journal: Mapping[str, Entry]) -> WorkflowChanged | None:
        """Return the error for a workflow that continues as new before a signal or an effect that
        it has recorded. The signal would be lost, and the effect repeated.
        """
        keys = [
            key
            for key in self.entries
            if (end := journal.get(key + OUTCOME)) is not None and end.type == "signal"
        ]
        if keys := keys or self.suspects():
            hint = (
                "get times, random values and outside data with awa.step, and put a new call of "
                "awa.continue_as_new behind awa.patched"
            )
            problem = "is no longer reached before the workflow continues as new"
            return WorkflowChanged.at(keys[0], problem, hint=hint)
        return None


def name_of(key: str) -> str:
    """Return the name of a call, without its branches and its count."""
    name: str = _PART.findall(key)[-1]
    return name


def _path_of(key: str) -> str:
    return key.rpartition("/")[0]


def _is_patched(entry: Entry) -> bool:
    """Patches without notes are from 0.4.0 or before, whose code could drop them unannounced."""
    return entry.function == PATCHED and entry.value == "true" and entry.notes is not None


def _patch_error(key: str) -> WorkflowChanged:
    name = name_of(key).removeprefix("patched:")
    return WorkflowChanged.at(
        key,
        "is no longer reached, although the workflow has taken its new path",
        hint=f"deploy code that calls awa.patched({name!r}); if only the new path is left, pass "
        f"removed=[{name!r}] to @client.workflow",
    )


def _has_effect(entry: Entry) -> bool:
    return entry.function is not None and entry.function not in MARKERS


def _names(key: str) -> list[str]:
    """Return the names of a call and its branches, also without a prefix such as `receive:`."""
    names = _PART.findall(key)
    return [*names, *(name.partition(":")[2] for name in names)]


def repeat_error(key: str, recorded: str) -> WorkflowChanged:
    """Return the error for a new call that equals a recorded one."""
    return WorkflowChanged.at(
        key,
        f"would repeat the recorded step {recorded}, whose call has moved or lost its name",
        hint=f"leave recorded calls in their place until open workflows have ended; {NEW_NAME}",
    )


def other_arguments_hint(named_call: str) -> str:
    """Return the remedies for a call whose arguments differ from the recorded ones."""
    return (
        f"if you have added a call of this function, give it a new name; {DROP_ONE}; if you have "
        f"only changed the arguments, write {named_call}, and the call doesn't run again; get "
        "times, random values and outside data with awa.step"
    )
