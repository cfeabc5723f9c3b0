"""The kind `undo`: restore what another operation changed.

It isn't registered, because its jobs are not selected by a filter: they are the jobs that the other
operation changed.
"""

from collections.abc import Mapping
from typing import Annotated, Any
from uuid import UUID

from pydantic import field_validator

from awa.batch.kinds.base import KINDS, UNDO, Kind, Verb, get
from awa.batch.kinds.effects import Effect, values
from awa.batch.kinds.sources import JobSource
from awa.core.errors import invalid_field
from awa.core.pydantic_errors import checked_by


def check_undoable(name: object) -> str:
    """Return the name of a kind whose changes can be undone. Raises `ValidationError`."""
    kind = get(name)
    if not kind.undoable:
        raise invalid_field("op_kind", f"{name} operations can't be undone")
    return kind.name


class Undo(Kind):
    """Jobs that have not changed since get their previous values back."""

    name = UNDO
    title = "Undo"
    verb = Kind.undo_verb
    icon = "retry"
    sql = "undo"
    leads_to_runs = can_hold = False
    after = values(
        state="coalesce(j.before ->> 'state', j.state)",
        kind="coalesce(j.before ->> 'kind', j.kind)",
        queue="coalesce(j.before ->> 'queue', j.queue)",
        priority="coalesce((j.before ->> 'priority')::smallint, j.priority)",
        run_at="CASE WHEN j.before ? 'run_at'"
        " THEN coalesce((j.before ->> 'run_at')::timestamptz, j.created_at) ELSE j.run_at END",
        args="coalesce((j.before ->> 'args')::json, j.args)",
        has_new_args="j.before ? 'args'",
        keeps_journal="awa.keeps_journal(j.id, j.kind, (j.before ->> 'args')::json,"
        " (SELECT o.spec FROM awa.batch_operations o WHERE o.id = %(undo_of)s))",
        tags="awa.changed_tags(j.tags, j.before)",
        max_attempts="coalesce((j.before ->> 'max_attempts')::int, j.max_attempts)",
        concurrency_limit="CASE WHEN j.before ? 'concurrency_limit'"
        " THEN (j.before ->> 'concurrency_limit')::int ELSE j.concurrency_limit END",
    )

    operation_id: str
    op_kind: Annotated[str, checked_by(check_undoable)]
    """The kind of the first operation, even if this undoes an undo."""
    also_ran: bool | None = None
    """True if jobs that have run since a move return too."""

    @field_validator("operation_id")
    @classmethod
    def _operation_id(cls, value: str) -> str:
        return str(UUID(value))

    @property
    def jobs(self) -> JobSource:
        return get(self.op_kind).undo_source

    @property
    def effects(self) -> Effect:
        """Both directions, because this may undo another undo."""
        undone = get(self.op_kind)
        if not undone.effect & (Effect.STOPS | Effect.RERUNS):
            return undone.effect
        effects = Effect.STOPS | Effect.RESTORES
        # A retry can have moved its jobs. The undo of a rerun only cancels the copies.
        if "queue" in undone.after and undone.undo_acts_as is None:
            effects |= Effect.MOVES
        return effects

    @property
    def verbs(self) -> Verb:
        return Verb(*get(self.op_kind).undo_verb)

    @property
    def statement(self) -> str:
        return f"kinds/{get(self.op_kind).undo_sql}"

    @property
    def needs_admin(self) -> bool:
        return get(self.op_kind).is_for_admins()

    def params(self) -> dict[str, Any]:
        return {"undo_of": UUID(self.operation_id)}

    def target(self) -> str:
        return get(self.op_kind).undo_target


def undo_spec(operation: Mapping[str, Any], *, also_ran: bool = False) -> dict[str, Any]:
    """Return the spec of the undo of an operation, given as its row."""
    kind = operation["op_kind"]
    spec = operation["spec"]
    changed = spec.get("op_kind") if kind == UNDO and isinstance(spec, dict) else kind
    if kind == UNDO and isinstance(changed, str) and changed in KINDS:
        changed = KINDS[changed].undo_acts_as or changed
    more = {"also_ran": True} if also_ran else {}
    return {"operation_id": str(operation["id"]), "op_kind": changed, **more}
