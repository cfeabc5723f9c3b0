"""The codes of warnings, by which Awa drops, replaces or moves one, whatever its wording.

A `Coded` warning is a string, so it passes through results, JSON and templates unchanged. The
client's methods return plain strings.
"""

from collections.abc import Iterable, Mapping
from enum import Enum, auto
from typing import Any, NamedTuple, Self, TypeVar, cast
from uuid import UUID

R = TypeVar("R", bound=Mapping[str, Any])


class Code(Enum):
    """The subject of a preview's warning."""

    # The search
    SEARCH = auto()
    LARGE_ARGS = auto()
    EMPTY_ARGS = auto()
    UNCHECKED_JOBS = auto()
    UNCHECKED_JOBS_HELD = auto()
    NEAR_MISSES = auto()
    LIST = auto()
    UNMATCHED_VALUES = auto()
    UNLISTED_DATABASE = auto()

    # The jobs that are left out
    ONLY_OTHER_STATES = auto()
    INELIGIBLE_JOBS = auto()
    UNCOUNTED_STATES = auto()
    MISSES_RUNNING = auto()
    RUNNING_STAY = auto()
    ALREADY_CANCELLED = auto()
    LIMIT = auto()
    LATER_ARRIVALS = auto()

    # The effects of the change
    EFFECT_OF_KIND = auto()
    ROUTINE = auto()  # true of almost every such operation, and no reason to hesitate
    HANDLERS_GO_ON = auto()
    CONSEQUENCE = auto()
    RELATIVES = auto()
    SEVERAL_TICKS = auto()
    LIFTED_SETTING = auto()
    TARGET_QUEUE = auto()

    # When the operation runs
    OVERLAP = auto()
    JOBS_TAKEN = auto()
    TURN_TO_CHOOSE = auto()
    HOLD_DECIDES_TURN = auto()
    FREEZE = auto()
    APPROVAL = auto()

    # Undos and continuations
    OTHER_STEPS = auto()
    NOT_MOVED_BACK = auto()
    CONTINUATION = auto()


class Mention(NamedTuple):
    """An operation that a warning names."""

    id: UUID
    name: str


class Coded(str):
    """The text of a warning, with its code and the operations that it names."""

    __slots__ = ("code", "mentions")
    code: Code
    mentions: tuple[Mention, ...]

    def __new__(cls, code: Code, text: str, mentions: tuple[Mention, ...] = ()) -> Self:
        warning = super().__new__(cls, text)
        warning.code = code
        warning.mentions = mentions
        return warning

    def __reduce__(self) -> tuple[type[Self], tuple[Code, str, tuple[Mention, ...]]]:
        return type(self), (self.code, str(self), self.mentions)


def code_of(warning: str) -> Code | None:
    """Return the code of a warning, if it has one."""
    return warning.code if isinstance(warning, Coded) else None


def mentions_of(warning: str) -> tuple[Mention, ...]:
    """Return the operations that a warning names."""
    return warning.mentions if isinstance(warning, Coded) else ()


def coded(code: Code, warnings: Iterable[str]) -> list[str]:
    """Return the warnings with this code. A warning that has a code already keeps it."""
    return [warning if isinstance(warning, Coded) else Coded(code, warning) for warning in warnings]


def reworded(warning: str, text: str) -> str:
    """Return another text for a warning, with the same code."""
    return Coded(warning.code, text, warning.mentions) if isinstance(warning, Coded) else text


def having(warnings: Iterable[str], *codes: Code) -> list[str]:
    """Return the warnings that have one of these codes."""
    return [warning for warning in warnings if code_of(warning) in codes]


def without(warnings: Iterable[str], *codes: Code) -> list[str]:
    """Return the warnings that have none of these codes."""
    return [warning for warning in warnings if code_of(warning) not in codes]


def with_plain_warnings(result: R) -> R:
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
