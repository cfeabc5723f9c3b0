"""The operations that a report suggests: a command in a terminal, and a button in the console."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from awa.core.query.filter import JobFilter


@dataclass(frozen=True, slots=True)
class FollowUp:
    """An operation that finishes the work of another one."""

    title: str
    """Its label, such as "Cancel them too"."""
    op_kind: str
    filter: JobFilter
    spec: Mapping[str, Any] = field(default_factory=dict)
    with_dead_letters: bool = False


@dataclass(frozen=True, slots=True)
class Unfinished:
    """A sentence about jobs that need another operation, and that operation if it is known."""

    fact: str
    follow_up: FollowUp | None = None
