"""Send the notifications that a transaction has left to its client, after it has ended.

Under load, `awa.notify_or_forward` reports a notification to the client instead of sending it, so
that the commit doesn't hold the server's lock. A notification only makes its receiver look at the
tables, so forwarding one after a rollback does no harm.
"""

from dataclasses import dataclass, field
from typing import Final
from weakref import WeakKeyDictionary

import psycopg

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import AwaError
from awa.core.logs import Log

_SQLSTATE: Final = "AW005"

log = Log("awa.worker")


@dataclass(slots=True)
class Outbox:
    """The unsent notifications of one connection, as channel and payload."""

    is_open: bool = False  # a borrower will call `send`
    unsent: set[tuple[str | None, str]] = field(default_factory=set)

    def add(self, notice: psycopg.errors.Diagnostic) -> None:
        """Keep a message of the server if it reports a notification."""
        if self.is_open and notice.sqlstate == _SQLSTATE:
            self.unsent.add((notice.message_primary, notice.message_detail or ""))

    async def send(self, conn: Connection) -> None:
        """Send the notifications. An error is only logged, because the commit has succeeded."""
        params = {
            "channels": [channel for channel, _ in self.unsent],
            "payloads": [payload for _, payload in self.unsent],
        }
        self.unsent.clear()
        try:
            await run.frequent_tuples(conn, "awa.send_notifications", params)
        except AwaError as problem:
            log.warning("notifying failed, so a result may arrive some seconds late: %s", problem)


outboxes: Final[WeakKeyDictionary[Connection, Outbox]] = WeakKeyDictionary()


def add_outbox(conn: Connection) -> None:
    """Prepare a new connection to collect notifications."""
    outboxes[conn] = Outbox()
    conn.add_notice_handler(outboxes[conn].add)


def will_forward(conn: Connection) -> bool:
    """Return whether this connection's notifications are sent when it returns to its pool."""
    return conn in outboxes and outboxes[conn].is_open
