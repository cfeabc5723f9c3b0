"""Post a notice to AWA_OPERATION_WEBHOOK_URL when a batch operation has ended or needs a person.

The maintenance leader sends notices outside of any transaction, so a slow receiver delays nothing
else. Each attempt is recorded first, so delivery is at-least-once, also when the leader changes.
"""

import asyncio
from typing import Final, NotRequired, cast

from awa.batch.request import approval, wording
from awa.batch.rows import Operation
from awa.core import webhooks
from awa.core.db import run
from awa.core.db.pool import Pool, connection
from awa.core.db.run import Row
from awa.core.engine.observing import metrics
from awa.core.json import to_json
from awa.core.logs import Log
from awa.core.query.redaction.masking import Mask, masking
from awa.core.query.redaction.shown import shown
from awa.core.settings import VERSION, Settings
from awa.core.support.waiting import wait

INTERVAL_S: Final = 3.0
RETRY_FIRST_S: Final = 15.0
# Older notices are no longer useful.
AGE_MAX_S: Final = 3600.0
# The filter is left out, because it may contain secrets.
FIELDS: Final = (
    *("id", "op_kind", "spec", "state", "submitted_by", "reason", "undo_of", "finalized_at"),
    *("total_matched", "processed", "skipped", "errored", "trial", "approval"),
)
_ACTIONS: Final = {
    "approval_requested": "{actor} asks for an approval",
    "approved": "{actor} has approved",
    "rejected": "{actor} has rejected",
    "approval_expired": "The request has expired",
    "trial_failed": "Paused after a failed trial",
    "trial_stalled": "The trial has no result yet",
    "failure_rate_rose": "Paused because the failure rate rose",
}

log = Log("awa.operations")


class _Due(Operation):
    """An operation whose notice is due, with the event unless the notice reports its end."""

    action: NotRequired[str]
    actor: NotRequired[str]
    event_reason: NotRequired[str | None]


async def keep_sending(pool: Pool, settings: Settings, stop: asyncio.Event) -> None:
    """Send notices until `stop` is set. Returns at once if there is no webhook."""
    while settings.operation_webhook_url and not stop.is_set():
        try:
            if await send_next(pool, settings):
                continue
        except Exception as problem:
            metrics.maintenance_failed("operation-webhook", problem)
        await wait(stop, INTERVAL_S)


async def send_next(pool: Pool, settings: Settings) -> bool:
    """Send the oldest notice that is due. Returns whether there was one."""
    async with connection(pool) as conn:
        times = {"age_max_s": AGE_MAX_S, "retry_s": RETRY_FIRST_S}
        row = await run.row(conn, "report/begin_event_notice", times)
        row = row or await run.row(conn, "report/begin_notice", times)
    if row is None:
        return False
    with masking(Mask.of(settings.masked_keys), searchable=False):
        row = shown(row)
    error = await asyncio.to_thread(_post, settings, _notice(row))
    if error:
        log.warning(
            "the webhook for operation %s failed: %s; it is retried for an hour. Check "
            "AWA_OPERATION_WEBHOOK_URL",
            row["id"],
            error,
        )
    async with connection(pool) as conn:
        statement = "report/end_event_notice" if "event_id" in row else "report/end_notice"
        await run.count(conn, statement, {"id": row.get("event_id", row["id"]), "error": error})
    return True


def _text(row: _Due) -> str:
    if "action" not in row:
        return (
            f"{wording.headline(row)} ({row['state']}, {row['skipped']:,} skipped, "
            f"{row['errored']:,} with errors)"
        )
    why = f" ({reason.rstrip('.')})" if (reason := row["event_reason"]) else ""
    action = _ACTIONS[row["action"]].format(actor=row["actor"])
    return f"{action}: {approval.title(row)}{why}. See awa bulk show {row['id']}"


def _notice(row: Row) -> bytes:
    text = webhooks.inert(_text(cast("_Due", row)))
    operation = {name: row[name] for name in FIELDS}
    if trial := row["trial"]:  # errors may contain personal data, which an erasure can't recall
        operation["trial"] = {name: value for name, value in trial.items() if name != "errors"}
    event = f"batch_operation.{row.get('action', 'ended')}"
    notice: Row = {"event": event, "text": text, "operation": operation}
    if row["database"] or row["databases"]:
        # No database knows the totals of a fleet, so each reports its own part.
        name = row["database"]
        names = sorted(row["databases"] or [row["database"]])
        notice |= {"database": name, "databases": names, "missing": row["left_out"] or []}
        if name:
            notice["text"] = f"{name}: {text}"
        if len(names) > 1:
            notice["text"] += f". This is one part of an operation in {', '.join(names)}."
    return to_json(notice)


def _post(settings: Settings, body: bytes) -> str | None:
    url = str(settings.operation_webhook_url)
    secret = settings.operation_webhook_secret
    return webhooks.post(url, secret, body, agent=f"awa/{VERSION}")
