"""Recorded calls that a replay hasn't come to, and that a new call must not repeat."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, TypeAlias

from awa.workflows.journal import OUTCOME, Entry

# The name of a function and the digest of its arguments.
Likeness: TypeAlias = tuple[str, int | None]

_PART: Final = re.compile(r".+?#\d+(?:/|$)")


class Unreached:
    """Finds a recorded call that has moved to another key.

    A call in a branch that hasn't had its turn doesn't count, because the branch may still make it.
    """

    def __init__(self, entries: Iterable[Entry], reached: set[str]) -> None:
        self.taken_over: dict[Likeness, str] = {}  # by named calls with other arguments
        self._recorded = list(entries)
        self._reached = reached
        self._by_likeness: dict[Likeness, list[str]] | None = None
        self._later: dict[str, list[tuple[Likeness, str]]] = {}  # by the path of their branch

    def remaining(self) -> list[str]:
        """Return the keys of the entries that the replay hasn't used."""
        unused = [entry for entry in self._recorded if entry.key not in self._reached]
        return [entry.key for entry in unused if entry.type != "rejected"]

    def expect(self, path: str) -> None:
        """Note a branch that runs later in this replay."""
        self._later[path] = []

    def begin(self, path: str) -> None:
        """Note that it is the turn of a branch."""
        for likeness, key in self._later.pop(path, ()):
            self._index().setdefault(likeness, []).append(key)

    def may_have_twins(self) -> bool:
        """Return whether `twin` can find anything."""
        return bool(self._index() or self.taken_over or self._later)

    def twin(self, likeness: Likeness) -> str | None:
        """Return the key of such a call that no call of this replay stands for."""
        keys = self._index().get(likeness)
        while keys:
            if (key := keys[-1]) not in self._reached:
                path = ""
                for part in _PART.findall(key):
                    if (path := path + part) in self._later:
                        self._later[path].append((likeness, key))
                        break
                else:
                    return key
            keys.pop()
        return self.taken_over.get(likeness)

    def _index(self) -> dict[Likeness, list[str]]:
        if self._by_likeness is None:
            self._by_likeness = {}
            for entry in self._recorded:
                key = entry.key.removesuffix(OUTCOME)
                if key not in self._reached and (entry.digest or entry.type == "signal"):
                    self._by_likeness.setdefault(likeness_of(entry), []).append(key)
        return self._by_likeness


def likeness_of(entry: Entry) -> Likeness:
    """Return the function and the arguments of an entry, without its branch and its count."""
    own: str = _PART.findall(entry.key.removesuffix(OUTCOME))[-1]
    return own.rpartition("#")[0], entry.digest
