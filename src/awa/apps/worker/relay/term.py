"""The steps of one process as the relay, from taking the lease to leaving it."""

from awa.core.db import run
from awa.core.db.run import Borrow, Row


class RelayTerm:
    """A lease from `awa.take_relay`, and how far its holder has relayed."""

    def __init__(self, borrow: Borrow, lease: int, seen: str | None, own_queues: list[str]) -> None:
        self.last_position: int = 0
        self._borrow = borrow
        self._lease = lease
        self._seen = seen
        self._own_queues = own_queues
        self._relayed_below_txid = 0
        # All transactions that have skipped a notification have a lower ID. None while more can.
        self._skipped_below_txid: int | None = None

    @property
    def is_relied_on(self) -> bool:
        """True while producers skip their notifications."""
        return self._lease > 0

    @property
    def is_finished(self) -> bool:
        """True once every transaction that may have skipped a notification has been relayed."""
        last_txid = self._skipped_below_txid
        return last_txid is not None and self._relayed_below_txid >= last_txid

    async def relay(self) -> None:
        """Notify for the transactions that have committed since the last call."""
        relayed = await self._call(
            "awa.relay_new_work", seen=self._seen, own_queues=self._own_queues
        )
        self._seen = relayed["seen"]
        self._relayed_below_txid = relayed["oldest_txid"]

    async def renew(self, *, is_heavy: bool) -> bool:
        """Extend the lease. Returns False if another process has taken it."""
        renewed = await self._call("awa.renew_relay", lease=self._lease, is_heavy=is_heavy)
        if renewed["lease"] is None:
            return False
        was_relied_on = self.is_relied_on
        self._lease = renewed["lease"]
        self.last_position = renewed["last_position"]
        # The renewal that ends the skipping has taken its ID too early, so the next one counts.
        if was_relied_on or self.is_relied_on:
            self._skipped_below_txid = None
        elif self._skipped_below_txid is None:
            self._skipped_below_txid = renewed["txid"]
        return True

    async def leave(self) -> None:
        """Give up the lease. Unless the work is finished, another process takes over."""
        await self._call("awa.leave_relay", lease=self._lease, is_finished=self.is_finished)

    async def _call(self, function: str, **params: object) -> Row:
        async with self._borrow() as conn:
            (row,) = await run.rows(conn, function, params)
        return row
