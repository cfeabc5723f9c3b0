"""Suggest further undos, with the search and the options of the one that an operator asked for."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Self
from uuid import UUID

from awa.core.command import Command
from awa.core.query.searching.filter_arguments import search_words
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded


@dataclass(frozen=True, slots=True)
class UndoScope:
    """Which jobs of an operation an undo restores."""

    filter: Mapping[str, Any] = field(default_factory=dict)
    also_ran: bool = False

    @classmethod
    def of(cls, undo: Mapping[str, Any]) -> Self:
        """Return the scope of an undo or of its preview."""
        return cls(undo["filter"], "also_ran" in undo["spec"])

    def covers(self, other: UndoScope) -> bool:
        """Return whether an undo with this scope leaves nothing for one with the other."""
        return self.filter in ({}, other.filter) and (self.also_ran or not other.also_ran)

    def command(self, operation_id: UUID | str) -> Command:
        """Return the command that undoes these jobs of an operation."""
        command = Command.of("bulk", "undo", operation_id, *search_words(self.filter))
        return command.plus("--also-ran") if self.also_ran else command

    def move_back_advice(
        self, spec: Mapping[str, Any], skipped: Mapping[str, int] | None, *, is_whole: bool
    ) -> list[Advice]:
        """Describe the jobs that an undo leaves where a move has put them.

        If a limit or a stop has left other jobs too, no command selects only these.
        """
        reasons = ("claimed",) if self.also_ran else ("claimed", "changed_since")
        jobs = sum((skipped or {}).get(reason, 0) for reason in reasons)
        if not jobs or spec["op_kind"] != "move_queue":
            return []
        if self.also_ran:
            text = f"The undo leaves {quantity(jobs, 'running job')} in the new queue."
        else:
            text = (
                f"The undo leaves {quantity(jobs)} in the new queue. It skips any job that has "
                "started or changed since the move."
            )
        if not is_whole:
            return [Advice(text)]
        scope = replace(self, also_ran=True)
        return [Advice(text, Offer("move back any that wait again", spec["operation_id"], scope))]


@dataclass(frozen=True, slots=True)
class Offer:
    """A suggested undo, which is a command in a terminal and a button in the console."""

    purpose: str
    operation_id: UUID | str
    scope: UndoScope | None
    """None if the operation is active, and has to be stopped first."""
    is_preview: bool = False

    def command(self) -> Command:
        """Return the command that follows the suggestion."""
        if self.scope is None:
            return Command.of("bulk", "stop", self.operation_id)
        command = self.scope.command(self.operation_id)
        return command.plus("--preview") if self.is_preview else command


@dataclass(frozen=True, slots=True)
class Advice:
    """A sentence about jobs that an operation leaves, and what to do about them."""

    fact: str
    offer: Offer | None = None

    def __str__(self) -> str:
        if self.offer is None:
            return self.fact
        return f"{self.fact} To {self.offer.purpose}: {self.offer.command()}"

    def warning(self, code: Code) -> Coded:
        """Return the advice as a preview's warning."""
        if self.offer is None:
            return Coded(code, self.fact)
        return Coded(code, f"{self.fact} To {self.offer.purpose}:", command=self.offer.command())
