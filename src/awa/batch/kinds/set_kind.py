"""The kind `set_kind`: give jobs the new name of their task."""

from collections.abc import Iterator
from typing import Annotated, Any, Final

from psycopg import sql
from pydantic import Field

from awa.batch.kinds.base import EditingKind, Read, number_of_jobs, register
from awa.batch.kinds.calls import SAMPLE, Comparison
from awa.batch.kinds.changes import Changes
from awa.batch.kinds.effects import Effect, values
from awa.batch.kinds.sources import EDITABLE_OR_RUNNING
from awa.core.checks import check_kind
from awa.core.command import Command
from awa.core.errors import nearest
from awa.core.pydantic_errors import checked_by
from awa.core.states import WAITING_STATES, JobState
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded

NAMED_MAX_COUNT: Final = 5


@register
class SetKind(EditingKind):
    """Another task runs the jobs. They keep their id, state, arguments and history."""

    name = sql = "set_kind"
    changes = Changes("kind")
    title = "Change the kind"
    summary = "Change the kind of the jobs of a search, after their task was renamed."
    timeline_phrase = "change the kind of {}"
    verb = ("Rename", "Renaming", "renamed")
    icon = "check"
    holds_by_default = True
    effect = Effect.EDITS
    after = values(kind="%(to_kind)s::text")
    eligible = WAITING_STATES | {JobState.FAILED, JobState.CANCELLED}
    source = EDITABLE_OR_RUNNING
    expects_conflicts = True

    kind: Annotated[str, checked_by(check_kind)] = Field(
        title="New kind",
        description="The name that the task has now.",
        examples=["send_invoice"],
    )

    @classmethod
    def is_for_admins(cls) -> bool:
        """Return True, because another task could reveal the hidden values of the jobs."""
        return True

    def params(self) -> dict[str, Any]:
        return {"to_kind": self.kind}

    def target(self) -> str:
        return f"to {self.kind}"

    async def findings(self, read: Read) -> list[str]:
        (counts,) = await read("kinds/renamed_kinds")
        if not counts["kinds"]:
            return []
        warnings = list(self._findings(counts))
        if (await read("kinds/takes_other_arguments", old_kinds=counts["kinds"]))[0]["differs"]:
            (row,) = await read("kinds/changed_calls", {"restored": sql.NULL}, **SAMPLE)
            warnings += Comparison(row).misfits(self.kind)
        return warnings

    def _findings(self, counts: dict[str, Any]) -> Iterator[str]:
        if len(kinds := counts["kinds"]) > 1:
            named = ", ".join(kinds[:NAMED_MAX_COUNT])
            more = ", …" if len(kinds) > NAMED_MAX_COUNT else ""
            yield f"Jobs of {len(kinds):,} kinds get the same new kind: {named}{more}."
        if counts["known"] and self.kind not in counts["known"]:
            close = nearest(self.kind, counts["known"])
            hint = f" Did you mean {close!r}?" if close else ""
            result = "the jobs will wait"
            if counts["has_django"]:
                result += ", unless it is a Django task that workers can import"
            yield f"No running worker knows the kind {self.kind}, so {result}.{hint}"
        if jobs := counts["kept_keys"]:
            yield (
                f"For {number_of_jobs(jobs)}, the unique key still uses the old kind, because "
                "no worker has described the task's unique options."
            )
        for rule in counts["rules"][:NAMED_MAX_COUNT]:
            fact = "A rule selects the old kind, and won't match these jobs:"
            yield Coded(Code.FINDING, fact, command=Command.of("rule", "show", rule))
        for name in counts["declared"][:NAMED_MAX_COUNT]:
            command = Command.of("cron", "show").plus_name(name)
            yield Coded(Code.FINDING, "A schedule still enqueues the old kind:", command=command)
        for kind, count in sorted(counts["created"].items())[:NAMED_MAX_COUNT]:
            command = Command.of("cron", "change", "--kind", kind, "--to-kind", self.kind)
            fact = f"{quantity(count, 'schedule')} will still enqueue the old kind:"
            yield Coded(Code.FINDING, fact, command=command)
