"""The kind `signal`: send a signal to each of many workflows."""

import json
from functools import partial
from typing import Annotated, Any, Final

import orjson
from psycopg.types.json import Jsonb
from pydantic import BeforeValidator, Field, ValidationInfo

from awa.batch.kinds import named_jobs
from awa.batch.kinds.base import Kind, Read, register
from awa.batch.kinds.changes import DUE, Changes
from awa.batch.kinds.effects import Effect
from awa.batch.kinds.sources import UNENDED_OR_RUNNING
from awa.core.checks import check_kind
from awa.core.json import has_nul, loads_strictly
from awa.core.jsonb import restore_floats, shortest_form
from awa.core.pydantic_errors import checked_by, refused
from awa.core.states import WAITING_STATES, JobState
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code

PAYLOAD_MAX_BYTES: Final = 65_536
NAMED_MAX_SIGNALS: Final = 5


def _check_payload(value: object, info: ValidationInfo) -> object:
    """Return a payload. The text of a form is read as JSON. Errors never repeat the value."""
    try:
        payload = restore_floats(value if info.context is None else loads_strictly(str(value)))
        json.dumps(payload, allow_nan=False)
        text = orjson.dumps(shortest_form(payload))
    except TypeError, ValueError, RecursionError:
        raise refused('expected JSON, such as true, "a text" or {"by": "ada"}') from None
    if len(text) > PAYLOAD_MAX_BYTES or has_nul(text):
        raise refused(f"at most {PAYLOAD_MAX_BYTES:,} bytes, without NUL characters")
    return payload


@register
class Signal(Kind):
    """Each workflow gets the signal once. Awa stores it until the workflow asks for it."""

    name = sql = "signal"
    changes = Changes(to=DUE)  # a signal wakes its workflow
    title = "Send a signal"
    summary = "Send a signal to the workflows of a search."
    command_note = "Its name follows the search."
    verb = ("Signal", "Signalling", "signalled")
    icon = "check"
    effect = Effect.EDITS
    eligible = WAITING_STATES | {JobState.WAITING_EXTERNAL, JobState.RUNNING}
    source = UNENDED_OR_RUNNING
    undoable = has_noops = can_hold = False

    signal: Annotated[str, checked_by(partial(check_kind, field="name"))] = Field(
        alias="name",
        title="Name of the signal",
        description="The name that awa.receive waits for.",
        examples=["approved"],
    )
    payload: Annotated[Any, BeforeValidator(_check_payload)] = Field(
        default=None,
        title="Payload",
        description='Any JSON value, such as {"by": "ada"}.',
        examples=[{"by": "ada"}],
    )

    @classmethod
    def is_for_admins(cls) -> bool:
        """Return False, because it deletes nothing, and operators may send single signals."""
        return False

    def params(self) -> dict[str, Any]:
        return {"signal": self.signal, "payload": Jsonb(self.payload)}

    def target(self) -> str:
        return f"with “{self.signal}”"

    async def findings(self, read: Read) -> list[str]:
        (row,) = await read("kinds/signal_receivers")
        sentences = await self._about_copies(read)
        if row["not_waiting"]:
            sentences.append(
                f"This includes {quantity(row['not_waiting'], 'workflow')} not waiting for the "
                f"signal {self.signal} now.{await other_signals(read, self.signal)} A workflow "
                "keeps a signal until it asks for it."
            )
        if row["unreceived"]:
            sentences.append(
                f"This includes {quantity(row['unreceived'], 'workflow')} with an unreceived "
                f"signal {self.signal}. Each gets another."
            )
        return sentences

    async def _about_copies(self, read: Read) -> list[str]:
        """Warn about the copies for which the signal is a new decision, and not a repetition."""
        rows = await read("kinds/copies_ahead_of_originals", max_ids=named_jobs.NAMED_MAX_JOBS)
        if not rows:
            return []
        total = rows[0]["total"]
        text = (
            f"This includes {quantity(total, 'copied workflow')} whose original has no record of "
            f"receiving the signal {self.signal} at this point. If you only mean to repeat the "
            "signal, exclude such copies with -id: and preview again."
        )
        return [named_jobs.warning(Code.FINDING, text, [row["id"] for row in rows], total)]


async def other_signals(read: Read, name: str) -> str:
    """Return a sentence about the other awaited signals, which shows a misspelt name."""
    rows = await read("kinds/awaited_signals", max_names=NAMED_MAX_SIGNALS)
    others = [f"{row['name']} ({row['workflows']:,})" for row in rows if row["name"] != name]
    return f" They wait for: {', '.join(others)}." if others else ""
