"""Ask whether a cancellation goes ahead of the operations that take its jobs away."""

from dataclasses import dataclass

from awa.batch.request.options import Options
from awa.batch.rows import Preview
from awa.batch.submit.turns import Rivals
from awa.toolkit.cli.output import Output, choose


@dataclass(slots=True)
class TurnChoice:
    """The operator's answer. It stays valid for a new preview that names no other operations."""

    priority: int
    """The priority that the command has given to the operation."""
    is_scheduled: bool
    """True if the operation has a start time, which decides its turn."""
    rivals: Rivals | None = None
    goes_first: bool = False

    def applies_to(self, preview: Preview) -> bool:
        """Return whether the operator has chosen a turn, or will be asked for one."""
        return self.rivals is not None or not (self.is_scheduled or Rivals.of(preview) is None)

    def ask(self, out: Output, preview: Preview) -> None:
        """Ask if the preview calls for it. Raises NotConfirmed without an answer."""
        rivals = None if self.is_scheduled else Rivals.of(preview)
        if rivals is None or (self.rivals and set(rivals.ids) <= set(self.rivals.ids)):
            return
        answer = choose(out, rivals.question, [rivals.to_go_first, rivals.to_wait])
        self.rivals = rivals
        self.goes_first = answer == rivals.to_go_first

    def options(self) -> Options:
        """Return the options that replace those of the command."""
        if self.rivals is None:
            return {}
        return self.rivals.options(goes_first=self.goes_first, priority=self.priority)
