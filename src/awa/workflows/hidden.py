"""Find the hidden values of a journal, which results and errors must not repeat."""

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.query.redaction.masking import QUOTED_MAX_VALUES, Mask
from awa.workflows.journal import Journal

VALUE_MAX_BYTES: Final = 16 * 1024


async def hidden_steps(
    conn: Connection, job_id: int, parent_id: int | None, mask: Mask
) -> tuple[bool, list[Mapping[str, Any]]]:
    """Return whether a job is a step with a hidden name, and the values of all such steps in its
    own journal and in the journal of its workflow.
    """
    ids = {"id": job_id, "parent_id": parent_id}
    steps = await run.rows(conn, "workflows/step_names", ids)
    if not (hidden := {step["name"]: step["is_own"] for step in steps if mask.hides(step["name"])}):
        return False, []
    bounds = {"max_rows": QUOTED_MAX_VALUES, "max_bytes": VALUE_MAX_BYTES}
    rows = await run.rows(conn, "workflows/step_values", {**ids, **bounds, "names": list(hidden)})
    return any(hidden.values()), [{row["name"]: row["value"]} for row in rows]


def named_values(journal: Journal) -> Iterator[Mapping[str, Any]]:
    """Yield the results and payloads of a journal, each under the names that can hide it."""
    for key, entry in journal.entries.items():
        name = key.rpartition("/")[2]
        texts = [entry.value] if entry.type in ("step", "signal") else []
        if entry.type == "children":
            name += " " + (entry.function or "").rpartition(".")[2]
            texts = [journal.results.get(child) for child in entry.child_ids()]
        for text in texts:
            if text and len(text) <= VALUE_MAX_BYTES:
                with suppress(ValueError, RecursionError):  # then the workflow can't read it either
                    yield {name: json.loads(text)}
