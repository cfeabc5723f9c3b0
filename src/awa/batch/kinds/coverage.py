"""What an approval policy covers if it names a kind. `traits.py` passes it on to the database."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from awa.batch.kinds.base import KINDS, Kind
from awa.batch.kinds.effects import Effect

# These effects are the same whichever kind has them. The others depend on the value that is set:
# a policy for edits of arguments isn't one for tags.
_FATES: Final = Effect.STOPS | Effect.MERGES | Effect.DELETES | Effect.RERUNS
# Other names for a kind, which stored policies may contain.
_OTHER_COMMANDS: Final = {
    "drain": "cancel",
    "queue drain": "cancel",
    "purge": "purge_dlq",
    "dlq purge": "purge_dlq",
    "dlq retry": "retry_from_dlq",
}


@dataclass(frozen=True, slots=True)
class Covered:
    """The operations of a kind, only those whose spec has a `field`, or only their undos."""

    op_kind: str
    field: str | None = None
    is_undo: bool = False

    def __str__(self) -> str:
        if self.is_undo:
            return f"the undo of {self.op_kind}"
        if self.field:
            return f"{self.op_kind} with a new {self.field}"
        return self.op_kind + (" (dead letters)" if KINDS[self.op_kind].source.letters else "")


def commands() -> dict[str, str]:
    """Return the kinds of the commands that aren't named like their kind."""
    bulk_commands = {kind.command_name: name for name, kind in KINDS.items() if kind.command_name}
    return bulk_commands | _OTHER_COMMANDS


def kind_named(name: str) -> str:
    """Return the name of the kind that a policy means by the name of a kind or a command."""
    return commands().get(name, name.replace("-", "_"))


def covered_by(named: type[Kind]) -> Iterator[Covered]:
    """Yield the operations of other kinds that have the effect of this one."""
    fate = named.effect & _FATES
    values = [name for name, field in named.model_fields.items() if field.is_required()]
    others = [kind for _, kind in sorted(KINDS.items()) if kind is not named]
    for kind in others:
        if fate and fate in kind.effect:
            yield Covered(kind.name)
        elif not fate:
            optional = [
                name for name, field in kind.model_fields.items() if not field.is_required()
            ]
            yield from (Covered(kind.name, name) for name in values if name in optional)
    if fate == Effect.STOPS:
        again = [kind for kind in others if Effect.RERUNS in kind.effect and kind.undoable]
        yield from (Covered(kind.name, is_undo=True) for kind in again)
