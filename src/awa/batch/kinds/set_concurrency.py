"""The kind `set_concurrency`: change the limit of waiting jobs, or remove their key."""

from typing import Annotated, Any, ClassVar, Final

from pydantic import BeforeValidator, Field, ValidationInfo
from pydantic_core import PydanticCustomError

from awa.batch.kinds.base import EditingKind, Read, number_of_jobs, register
from awa.batch.kinds.changes import Changes
from awa.batch.kinds.effects import Effect, values
from awa.batch.kinds.sources import UNDONE_WAITING_EDITS, WAITING_OR_RUNNING
from awa.core.checks import check_concurrency_limit
from awa.core.command import Command
from awa.core.pydantic_errors import checked_by
from awa.core.warning_codes import Code, Coded

NO_LIMIT: Final = "none"
DIGITS_MAX_COUNT: Final = 9


def _read_limit(limit: object, info: ValidationInfo) -> object:
    """Read the text of a form. Other specs must contain a number or null."""
    if info.context is None or not isinstance(limit, str):
        return limit
    if limit.isascii() and limit.isdecimal() and len(limit) <= DIGITS_MAX_COUNT:
        return int(limit)
    if limit.lower() not in (NO_LIMIT, "null"):
        raise PydanticCustomError("awa", f"expected a number, or {NO_LIMIT} to remove the key")
    return None


Limit = Annotated[int, checked_by(check_concurrency_limit)]


@register
class SetConcurrency(EditingKind):
    """Waiting jobs get a new concurrency limit, or lose their key. Attempts aren't stopped."""

    name = sql = "set_concurrency"
    changes = Changes("concurrency_key", "concurrency_limit")
    title = "Change the concurrency limit"
    summary = "Change or remove the concurrency limit of the waiting jobs of a search."
    python_help: ClassVar = {"limit": "How many jobs of one key run at once. None removes the key."}
    timeline_phrase = "change the concurrency limit of {}"
    verb = ("Give", "Giving", "given")
    icon = "lock"
    holds_by_default = True
    effect = Effect.EDITS
    after = values(
        has_new_limit="%(to_limit)s::smallint IS DISTINCT FROM 1",
        concurrency_limit="CASE WHEN j.concurrency_limit > 0 THEN %(to_limit)s::smallint END",
    )
    source = WAITING_OR_RUNNING
    undo_source = UNDONE_WAITING_EDITS

    limit: Annotated[Limit | None, BeforeValidator(_read_limit)] = Field(
        title="Jobs of one key that run at once",
        description=f"A number, or {NO_LIMIT} to remove the key.",
        examples=[5],
    )

    def to_json(self) -> dict[str, Any]:
        return {"limit": self.limit}

    def params(self) -> dict[str, Any]:
        return {"to_limit": self.limit}

    def target(self) -> str:
        return f"the concurrency limit {self.limit}" if self.limit else "unlimited concurrency"

    def warnings(self) -> list[str]:
        freed = "Without their key, these jobs can all run at once, also beside a job that has it."
        return [] if self.limit else [freed]

    async def findings(self, read: Read) -> list[str]:
        (counts,) = await read("kinds/without_concurrency_key")
        if self.limit is None or not counts["jobs"]:
            return []
        jobs = number_of_jobs(counts["jobs"])
        fact = f"This skips {jobs} without a concurrency key. To limit those, use:"
        return [Coded(Code.FINDING, fact, command=Command.of("rule", "limit"), jobs=counts["jobs"])]
