"""End the cursors and `atomic` blocks that a job has left open on a connection of Django.

A suspended generator, such as `queryset.iterator()`, cleans up when Python frees it. That can be at
any time and in any thread. A late `CLOSE` would abort the transaction of the job that has the
connection by then, and the late end of a block would roll it back. Once this module has ended
them, the generator's own cleanup no longer reaches a connection.

An ordinary cursor can stay open for later jobs, because closing it sends nothing. Only a statement
in a generator's cleanup could harm them, and `check_late_statement` refuses that.
"""

import threading
from collections.abc import Callable
from functools import wraps
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

from django.db.transaction import TransactionManagementError, get_connection

from awa.core import lazy
from awa.core.logs import Log

psycopg = lazy.module("psycopg")
pq = lazy.module("psycopg.pq")


_abandoned_blocks: Final[WeakSet[Any]] = WeakSet()

log = Log("awa.worker")


class OpenWork[Owner]:
    """The open cursors and blocks of one connection, and who has opened each."""

    def __init__(self, connection: Any) -> None:
        self.is_rolling_back = False
        # Held during a statement, which a kept cursor can send from any thread.
        self.lock = threading.RLock()
        # Other drivers may give any attribute another meaning, so their cursors aren't recorded.
        self.uses_psycopg = connection.vendor == "postgresql" and isinstance(
            getattr(connection.connection, "info", None), psycopg.ConnectionInfo
        )
        self._connection = connection
        self._driver: Any = connection.connection if self.uses_psycopg else None
        self._has_refused_cleanup = False
        self._block_owners: dict[int, Owner] = {}  # by depth
        self._client_cursors: WeakKeyDictionary[Any, Owner] = WeakKeyDictionary()
        # Not weak, because the garbage collector clears weak references before it runs cleanups.
        self._server_cursors: dict[Any, Owner] = {}

    def add_cursor(self, cursor: Any, owner: Owner) -> None:
        """Record a cursor of psycopg."""
        is_named = getattr(cursor, "name", None)
        (self._server_cursors if is_named else self._client_cursors)[cursor] = owner

    def add_block(self, owner: Owner) -> None:
        """Record the `atomic` block that has just begun."""
        self._block_owners[len(self._connection.atomic_blocks)] = owner

    def close_dead_cursors(self) -> None:
        """Close the cursors that the server has dropped with their transaction. Sends nothing."""
        for cursor in list(self._server_cursors):
            needs_transaction = not cursor.withhold and cursor.description is not None
            if needs_transaction and self._status() == "IDLE":
                cursor.close()
            if cursor.closed:
                del self._server_cursors[cursor]

    def roll_back_blocks(self, has_left: Callable[[Owner], bool]) -> None:
        """Roll back the innermost blocks, as long as their owners have left."""
        blocks = self._connection.atomic_blocks
        while len(blocks) in self._block_owners and has_left(self._block_owners[len(blocks)]):
            log.warning(
                "a transaction.atomic() block on %r was left open by %s, so its writes are rolled "
                "back; finish or close the generator that contains it",
                self._connection.alias,
                self._block_owners[len(blocks)],
            )
            del self._block_owners[len(blocks)]
            if self._status() == "ACTIVE":
                self._disconnect()
            _abandoned_blocks.add(blocks[-1])
            self.is_rolling_back = True
            try:
                blocks[-1].__exit__(GeneratorExit, GeneratorExit(), None)
            finally:
                self.is_rolling_back = False

    def check_late_statement(self) -> None:
        """Refuse the cleanup of an earlier job's generator, if it could abort a transaction."""
        if not self._connection.autocommit or self._status() == "INTRANS":
            self._has_refused_cleanup = True
            raise TransactionManagementError(
                "This generator has outlived its job, and its cursor's connection is now in "
                "another transaction. Close the generator in its job, with contextlib.closing."
            )

    def close_cursors(
        self,
        has_left: Callable[[Owner], bool],
        *,
        is_shared: bool,
        keeps_client_cursors: Callable[[Owner], bool] = lambda _: False,
    ) -> None:
        """Close the cursors whose owners have left, or the connection if that isn't enough."""
        with self.lock:
            status = self._status()
        if status == "UNKNOWN":
            return
        if status != "ACTIVE":  # otherwise one of them is in a suspended `copy` or `stream`
            for cursor, owner in list(self._client_cursors.items()):
                if has_left(owner) and keeps_client_cursors(owner):
                    del self._client_cursors[cursor]
        on_client = _take_open(self._client_cursors, has_left)
        on_server = _take_open(self._server_cursors, has_left)
        if is_shared:
            # A suspended `copy` or `stream` holds the driver's lock, so nobody else can query.
            is_spoiled = bool(on_client) and status == "ACTIVE"
        else:
            # A generator may have meant to release a lock or undo a setting through its cursor.
            misses_cleanup = bool(on_client) or self._has_refused_cleanup
            is_spoiled = misses_cleanup or (status != "IDLE" and self._connection.autocommit)
        if is_spoiled:
            self._disconnect()
            return
        try:
            for cursor in on_client:
                cursor.close()
            for cursor in on_server:
                self._close_on_server(cursor)
        except self._connection.Database.Error as problem:
            log.warning("a cursor could not be closed, so its connection is replaced: %s", problem)
            self._disconnect()

    def _close_on_server(self, cursor: Any) -> None:
        if self._status() != "INTRANS":
            cursor.close()
            return
        # The savepoint protects a transaction around the job, such as a TestCase's.
        with self._driver.transaction(force_rollback=True):
            try:
                cursor.close()
            except self._connection.Database.errors.InvalidCursorName:  # it was rolled back
                cursor.close()  # which sends nothing in a failed transaction

    def _disconnect(self) -> None:
        self._driver.close()  # Django alone would return it to its pool
        self._connection.close()

    def _status(self) -> str:
        """Return the name of libpq's transaction status, which is UNKNOWN without a connection."""
        if self._driver is None or self._connection.connection is not self._driver:
            return "UNKNOWN"
        return str(pq.TransactionStatus(self._driver.info.transaction_status).name)


def _take_open[Owner](cursors: Any, has_left: Callable[[Owner], bool]) -> list[Any]:
    """Remove the cursors whose owners have left, and return those that are still open."""
    left = [cursor for cursor, owner in list(cursors.items()) if has_left(owner)]
    for cursor in left:
        del cursors[cursor]
    return [cursor for cursor in left if not cursor.closed]


def ignoring_late_exits(exit_block: Callable[..., None]) -> Callable[..., None]:
    """Wrap `Atomic.__exit__`, which ends the innermost block of whichever thread calls it."""

    @wraps(exit_block)
    def exit_own_block(block: Any, exc_type: Any, exc_value: Any, traceback: Any) -> None:
        may_be_late = exc_type is GeneratorExit or block in _abandoned_blocks
        if not may_be_late or block in get_connection(block.using).atomic_blocks:
            exit_block(block, exc_type, exc_value, traceback)
        elif exc_type is None:
            raise TransactionManagementError(
                "This atomic() block was rolled back, because it was still open when its "
                "connection passed to another job. End it in the call that begins it."
            )

    return exit_own_block
