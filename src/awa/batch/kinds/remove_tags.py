"""The kind `remove_tags`: remove tags from waiting jobs."""

from typing import Any, ClassVar

from psycopg.types.json import Jsonb

from awa.batch.kinds.base import Kind, Tags, register
from awa.batch.kinds.changes import Changes
from awa.batch.kinds.effects import Effect, values
from awa.core.units.formatting import plural


@register
class RemoveTags(Kind):
    """The jobs lose these tags. They keep their place in the queue."""

    name = "remove_tags"
    changes = Changes("tags")
    title = "Remove tags"
    timeline_phrase = "remove tags from {}"
    summary = "Remove tags from the waiting jobs of a search."
    python_help: ClassVar = {"tags": "The tags to remove."}
    verb = ("Strip", "Stripping", "stripped")
    icon = "close"
    effect = Effect.EDITS
    after = values(tags="awa.changed_tags(j.tags, %(changes)s::jsonb)")
    sql = "amend"
    undo_moves_jobs = False

    tags: Tags

    def params(self) -> dict[str, Any]:
        return {"changes": Jsonb({"without_tags": self.tags})}

    def target(self) -> str:
        return f"of the {plural('tag', len(self.tags))} {', '.join(self.tags)}"
