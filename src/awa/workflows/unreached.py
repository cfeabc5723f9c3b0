"""Recorded calls that a replay hasn't come to."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final, NoReturn, TypeAlias

from awa.workflows.errors import WorkflowChanged
from awa.workflows.journal import MARKERS, OUTCOME, PATCHED, Entry

# The name of a function and the digest of its arguments.
CallSignature: TypeAlias = tuple[str, int | None]

NEW_NAME: Final = (
    'give a new call a new name, with task.options(step="…"), awa.step.options(name="…") or '
    'awa.sleep(…, step="…")'
)
SORT: Final = "if these calls are made in a loop over a set, sort it"
_PART: Final = re.compile(r"(.+?)#\d+(?:/|$)")
_OUTCOME: Final = re.compile(r"!\d*$")
_EFFECTS: Final = ("step", "failed_step", "children")
_OPERATORS: Final = (
    "bool str format bytes int float index hash len iter contains getitem setitem call getattr "
    "eq ne lt le gt ge neg abs round add radd sub rsub mul rmul truediv rtruediv mod or and"
)


class Unavailable:
    """Stands for a value that isn't known. Any use of it calls `on_use`."""

    def __init__(self, on_use: Callable[[], NoReturn]) -> None:
        self._on_use = on_use

    def __repr__(self) -> str:
        return "<unavailable>"

    def _use(self, *args: Any, **kwargs: Any) -> NoReturn:
        self._on_use()


for _name in _OPERATORS.split():
    setattr(Unavailable, f"__{_name}__", Unavailable._use)


class Unreached:
    """The recorded calls by their keys, until the function makes them."""

    def __init__(self, entries: Iterable[Entry], removed: Sequence[str]) -> None:
        self.entries: dict[str, Entry] = {}
        self.displaced: dict[object, str] = {}  # calls of tasks whose entry another has taken
        # The keys of calls that differ from their entry in a way that may be harmless, by the call
        # of that entry. If that one is made too, the calls have changed places.
        self.displacing: dict[object, str] = {}
        self.is_shuffled = False
        self.taken_over: dict[str, str] = {}  # by key, the other call that has got its entry
        self.longer_sleeps: set[str] = set()  # the keys without their count
        self.new_keys: set[str] = set()  # of the calls that were made while there were entries
        self._repeats: dict[str, str] = {}  # new calls, by the recorded call that they equal
        self._by_signature: dict[CallSignature, list[str]] | None = None
        for entry in entries:
            if "!" not in entry.key:
                self.entries[entry.key] = entry
            elif entry.type not in ("handled", "rejected"):
                self.entries.setdefault(_OUTCOME.sub("", entry.key), entry)
        for key in list(self.entries) if removed else ():
            if any(name in removed for name in _names(key)):
                del self.entries[key]

    def note_new(self, key: str, signatures: Iterable[CallSignature]) -> None:
        """Note a new call, which may be a recorded one that has moved."""
        self.new_keys.add(key)
        if self._by_signature is None:
            self._by_signature = {}
            for recorded, entry in self.entries.items():
                signature = name_of(recorded), entry.digest
                self._by_signature.setdefault(signature, []).append(recorded)
        for signature in signatures:
            for recorded in self._by_signature.pop(signature, ()):
                self._repeats[recorded] = key

    def refuse_displaced(self, replay: Any, key: str, *identities: object) -> None:
        """Stop if an earlier call has been given the entry of this one."""
        for recorded in filter(None, map(self.displacing.get, identities)):
            self.is_shuffled = True
            problem = f"was recorded as {recorded}, whose result another call has been given"
            replay.changed(key, problem, f"{SORT}; {NEW_NAME}")

    def patches(self) -> list[str]:
        """Return the keys of the patches whose new path the workflow has taken."""
        return [key for key, entry in self.entries.items() if _is_patched(entry)]

    def missed(self) -> list[str]:
        """Return the keys of the calls and the patches that the function hasn't come to."""
        return [*self.patches(), *self.remaining()]

    def remaining(self) -> list[str]:
        """Return the keys of the calls that the function hasn't made."""
        return [key for key, entry in self.entries.items() if entry.function != PATCHED]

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
        return is_shifted or key in self._repeats or self.entries[key].compensates

    def error(self, *, is_certain: bool, blocked: Sequence[str] = ()) -> WorkflowChanged | None:
        """Return the error for a call that isn't reached.

        If the function may still come to it, only evidence counts. `blocked` are the paths of
        branches that wait for a lock.
        """
        keys = self.suspects()
        if not is_certain:
            paths = tuple(blocked)
            keys = [key for key in keys if self._is_evident(key) and not key.startswith(paths)]
        if not keys:
            return None
        key = min(keys, key=lambda key: (key not in self._repeats, self.entries[key].id))
        if key not in self._repeats and _is_patched(self.entries[key]):
            return _patch_error(key)
        if key in self._repeats:
            return repeat_error(self._repeats[key], key)
        problem, name = "is no longer reached", name_of(key)
        hint = (
            "get times, random values and outside data with awa.step, and put new paths behind "
            f"awa.patched; if the call was removed on purpose, pass removed=[{name!r}] to "
            "@client.workflow"
        )
        if self.entries[key].type == "sleep":
            problem += ", and a longer sleep has taken the place of an earlier one"
            hint = "keep awa.sleep(0) in place of a removed sleep until open workflows have ended"
        elif self.entries[key].compensates:
            problem += ", although it ran after an exception"
            hint = f"cancel the workflow, which has acted on that exception; otherwise {hint}"
        return WorkflowChanged.at(key, problem, hint=hint)

    def patch_error(self, waiting: Sequence[str]) -> WorkflowChanged | None:
        """Return the error for a patch that isn't reached, unless it is in a branch with one of
        these paths, which haven't had their turn.
        """
        for key in self.patches():
            branch = self.entries[key].noted("branch")  # older releases haven't noted it
            if not any(branch is None or branch.startswith(f"/{path}") for path in waiting):
                return _patch_error(key)
        return None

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


def _is_patched(entry: Entry) -> bool:
    return entry.function == PATCHED and entry.value == "true"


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
