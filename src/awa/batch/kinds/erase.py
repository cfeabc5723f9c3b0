"""The kind `erase`: remove jobs in every state, and all that is stored about them."""

from typing import Any, ClassVar, Final

from awa.batch.kinds.base import Kind, Read, Sentences, register
from awa.batch.kinds.changes import GONE, Changes
from awa.batch.kinds.effects import Effect, values
from awa.batch.kinds.sources import EVERYTHING
from awa.core.states import JobState
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded

NAMED_MAX_JOBS: Final = 10


@register
class Erase(Kind):
    """The jobs are deleted with their results, older copies and the data that operations and rules
    keep about them. Running jobs are cancelled first.
    """

    name = sql = "erase"
    changes = Changes(to=[GONE])
    title = "Erase"
    summary = "Delete the jobs of a search in any state, with all data that is kept about them."
    verb = ("Erase", "Erasing", "erased")
    icon = "close"
    effect = Effect.STOPS | Effect.DELETES
    after = values(state="'gone'")
    eligible = frozenset(JobState)
    source = EVERYTHING
    undoable = has_noops = leads_to_runs = False
    erases_records = True
    descendants = "cancelled"
    relatives: ClassVar[Sentences] = {
        "workflows": "The children of {workflows} aren't erased: select these first, with "
        "workflow:ID. Children that still wait are cancelled.",
        "on_cancel": "The workflows and their descendants have recorded {on_cancel} with "
        "awa.on_cancel. Those of an erased workflow are never enqueued.",
    }

    def params(self) -> dict[str, Any]:
        return {}

    def target(self) -> str:
        return ""

    def warnings(self) -> list[str]:
        records = (
            "Operations and rules that name these values or selected these jobs lose the values of "
            "their filter, and those of their spec unless other jobs still have them. Active ones "
            "keep them until they end."
        )
        retained_data = (
            "The reason is kept, so write no personal data into it. Retired schedules that match "
            "are removed. Backups, logs and other schedules don't change."
        )
        return [*super().warnings(), Coded(Code.ROUTINE, records), retained_data]

    async def findings(self, read: Read) -> list[str]:
        (counts,) = await read("kinds/erased_records")
        operations = quantity(counts["operations"], "operation")
        warning = f"The records of at least {operations} can lose values."
        findings = [warning] if counts["operations"] else []
        (twins,) = await read("kinds/unerased_twins")
        if ids := twins["ids"]:
            named = ", ".join(map(str, ids[:NAMED_MAX_JOBS]))
            more = " and others" if len(ids) > NAMED_MAX_JOBS else ""
            findings.append(
                "A rerun's copy has the data of its original. The search leaves out such copies "
                f"or originals, in at least {quantity(len(ids))}: {named}{more}."
            )
        return findings
