"""Warnings as records, which Awa orders, places and completes without reading their text.

A preview warns only if the operator may lose, repeat or miss work, or lift a limit. A `Coded`
warning is also a string, so it passes through results, JSON and templates unchanged. The client's
methods return plain strings.
"""

from collections.abc import Iterable, Mapping
from enum import IntEnum, auto
from typing import Any, NamedTuple, Self, cast
from uuid import UUID

from awa.core.command import Command


class Code(IntEnum):
    """The subject of a preview's warning. The worst comes first."""

    # The change loses or repeats work, or lifts a limit.
    CONSEQUENCE = auto()
    EMPTY_ARGS = auto()
    LIFTED_SETTING = auto()
    RELATIVES = auto()
    SEVERAL_TICKS = auto()
    FINDING = auto()  # what the kind has found out about these jobs
    CONTINUATION = auto()
    OVERLAP = auto()

    # It misses jobs.
    JOBS_TAKEN = auto()
    LATE_HOLD = auto()
    UNLISTED_DATABASE = auto()
    SEARCH = auto()
    UNCHECKED_JOBS = auto()
    LARGE_ARGS = auto()
    UNMATCHED_VALUES = auto()
    LIST = auto()
    NEAR_MISSES = auto()
    LATER_ARRIVALS = auto()
    OTHER_STEPS = auto()
    NOT_MOVED_BACK = auto()
    TARGET_QUEUE = auto()

    # It is true of the kind, whichever jobs are selected.
    EFFECT_OF_KIND = auto()

    # No hazard, such as a required approval. The outline shows it apart from the warnings.
    REMARK = auto()


class Mention(NamedTuple):
    """An operation that a warning names."""

    id: UUID
    name: str


class Coded(str):
    """A warning. As a string, it is its `sentence` followed by its `command`."""

    __slots__ = ("code", "command", "jobs", "mentions", "sentence")
    code: Code
    sentence: str
    """The possible harm. It ends with a colon if a command follows."""
    mentions: tuple[Mention, ...]
    """The operations that the sentence names."""
    command: Command | None
    jobs: int | None
    """The number of jobs that it is about, if they were counted."""

    def __new__(
        cls,
        code: Code,
        sentence: str,
        mentions: tuple[Mention, ...] = (),
        command: Command | None = None,
        jobs: int | None = None,
    ) -> Self:
        warning = super().__new__(cls, f"{sentence} {command}" if command else sentence)
        warning.code = code
        warning.sentence = str(sentence)
        warning.mentions = mentions
        warning.command = command
        warning.jobs = jobs
        return warning

    def __reduce__(self) -> tuple[type[Self], tuple[Any, ...]]:
        return type(self), (self.code, self.sentence, self.mentions, self.command, self.jobs)

    def with_command(self, command: Command) -> Self:
        """Return the warning with another command."""
        return type(self)(self.code, self.sentence, self.mentions, command, self.jobs)


def code_of(warning: str) -> Code | None:
    """Return the code of a warning, if it has one."""
    return warning.code if isinstance(warning, Coded) else None


def mentions_of(warning: str) -> tuple[Mention, ...]:
    """Return the operations that a warning names."""
    return warning.mentions if isinstance(warning, Coded) else ()


def coded(code: Code, warnings: Iterable[str]) -> list[str]:
    """Return the warnings with this code. A warning that has a code already keeps it."""
    return [warning if isinstance(warning, Coded) else Coded(code, warning) for warning in warnings]


def labelled(label: str, warning: str) -> str:
    """Return a warning that begins with a label, such as the name of its database."""
    if not isinstance(warning, Coded):
        return label + warning
    sentence = label + warning.sentence
    return Coded(warning.code, sentence, warning.mentions, warning.command, warning.jobs)


def worst_first(warnings: Iterable[str]) -> list[str]:
    """Return warnings in the order of their codes, and then with the most jobs first."""

    def rank(warning: str) -> tuple[Code, int]:
        if isinstance(warning, Coded):
            return warning.code, -(warning.jobs or 0)
        return Code.EFFECT_OF_KIND, 0

    return sorted(warnings, key=rank)


def having(warnings: Iterable[str], *codes: Code) -> list[str]:
    """Return the warnings that have one of these codes."""
    return [warning for warning in warnings if code_of(warning) in codes]


def without(warnings: Iterable[str], *codes: Code) -> list[str]:
    """Return the warnings that have none of these codes."""
    return [warning for warning in warnings if code_of(warning) not in codes]


def with_plain_warnings[R: Mapping[str, Any]](result: R) -> R:
    """Return a result for the user's code, because libraries such as PyYAML refuse subclasses."""
    plain: dict[str, Any] = {}
    if "warnings" in result:
        plain["warnings"] = [str(warning) for warning in result["warnings"]]
    if isinstance(parts := result.get("databases"), Mapping):
        plain["databases"] = {
            name: with_plain_warnings(part) if isinstance(part, Mapping) else part
            for name, part in parts.items()
        }
    return cast("R", {**result, **plain}) if plain else result
