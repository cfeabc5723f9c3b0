"""The interface of the connection that a draft names. The client implements it with the bridges."""

from collections.abc import Mapping
from typing import Any, NamedTuple, Protocol


class InsertRequest(NamedTuple):
    """A call of a client's `insert`, which is `given` one job, or `insert_many`, with a list."""

    client: Any
    method: str
    given: Any
    options: Mapping[str, Any]

    @classmethod
    def of(
        cls, client: Any, method: str, args: tuple[Any, ...], keywords: Mapping[str, Any]
    ) -> InsertRequest | None:
        """Return the request, or None if the arguments don't fit the method."""
        options = dict(keywords)
        if (parameter := "args" if method == "insert" else "jobs") in options:
            args = (*args, options.pop(parameter))
        if len(args) != 1:
            return None
        return cls(client, method, args[0] if method == "insert" else list(args[0]), options)

    @property
    def jobs(self) -> list[Any]:
        """The jobs to insert."""
        jobs: list[Any] = [self.given] if self.method == "insert" else self.given
        return jobs


class NamedConnection(Protocol):
    """The connection that was `given` to the options of the task with this `kind`."""

    given: Any
    kind: str

    def for_new_draft(self) -> NamedConnection:
        """Return the connection of a draft that is made now."""

    def has_ended(self) -> bool:
        """Return whether the draft was made in a transaction that has ended."""

    def is_same(self, other: object) -> bool:
        """Return whether `other` is this connection, or a wrapper of it."""

    async def insert(self, request: InsertRequest) -> Any:
        """Return the result of the request, or None if this connection can't serve it."""

    def insert_sync(self, request: InsertRequest) -> Any:
        """As `insert`, for blocking code."""
