"""The kind `erase`: remove jobs in every state, and all that is stored about them."""

from typing import Any, ClassVar, Final

from awa.batch.kinds.base import Kind, Read, Sentences, register
from awa.batch.kinds.changes import GONE, Changes
from awa.batch.kinds.effects import Effect, values
from awa.batch.kinds.sources import EVERYTHING
from awa.core.states import JobState
from awa.core.units.formatting import quantity

NAMED_MAX_JOBS: Final = 10


@register
class Erase(Kind):
    """The jobs are deleted with their results, older copies and the data that operations and rules
    keep about them, and so are the descendants of workflows. Running jobs are cancelled first.
    Retired schedules that match are removed, but backups, logs and other schedules don't change.
    The reason is kept, so write no personal data into it.
    """

    name = sql = "erase"
    changes = Changes(to=[GONE])
    title = "Erase"
    summary = "Delete the jobs of a search in any state, with all data that is kept about them."
    verb = ("Erase", "Erasing", "erased")
    icon = "close"
    holds_by_default = True
    effect = Effect.STOPS | Effect.DELETES
    after = values(state="'gone'")
    eligible = frozenset(JobState)
    source = EVERYTHING
    undoable = has_noops = leads_to_runs = False
    erases_records = True
    descendants = "cancelled"
    relatives: ClassVar[Sentences] = {
        "on_cancel": "The workflows and their descendants have recorded {on_cancel} with "
        "awa.on_cancel, which may never run. If they must, cancel the workflows and wait first.",
    }

    def params(self) -> dict[str, Any]:
        return {}

    def target(self) -> str:
        return ""

    async def findings(self, read: Read) -> list[str]:
        (twins,) = await read("kinds/unerased_twins")
        if not (ids := twins["ids"]):
            return []
        named = ", ".join(map(str, ids[:NAMED_MAX_JOBS]))
        more = " and others" if len(ids) > NAMED_MAX_JOBS else ""
        warning = (
            "A rerun's copy has the data of its original. The search leaves out such copies "
            f"or originals, in at least {quantity(len(ids))}: {named}{more}."
        )
        return [warning]
