"""Pages of a list.

A cursor names the last row of a page, and the next page starts after that row.
"""

import base64
from collections.abc import Callable, Sequence
from typing import Annotated, Any, Final
from uuid import UUID

from pydantic import AwareDatetime, Field, TypeAdapter

from awa.core.checks import JOB_ID_MAX, QUEUE_NAME_MAX_CHARS
from awa.core.errors import invalid_field

_JobId = Annotated[int, Field(ge=1, le=JOB_ID_MAX)]
_Name = Annotated[str, Field(max_length=QUEUE_NAME_MAX_CHARS, pattern=r"^[^\x00]*$")]


class Cursor[K]:
    """The cursors of lists that are sorted by a key of this type."""

    def __init__(self, key: Any) -> None:
        self._key: TypeAdapter[K] = TypeAdapter(key)

    def encode(self, key: K) -> str:
        """Return the cursor of the page after the row with this key."""
        return base64.urlsafe_b64encode(self._key.dump_json(key)).decode().rstrip("=")

    def decode(self, cursor: str | None) -> K | None:
        """Return the key, or None for the first page.

        Raises ValidationError for an invalid cursor.
        """
        if cursor is None:
            return None
        try:
            padded = cursor + "=" * (-len(cursor) % 4)
            return self._key.validate_json(base64.b64decode(padded, b"-_", validate=True))
        except ValueError:
            raise invalid_field(
                "cursor",
                f"{cursor[:100]!r} is not a valid cursor; use the next_cursor of the previous page",
            ) from None

    def page[R](
        self, rows: Sequence[R], limit: int, key: Callable[[R], K]
    ) -> tuple[list[R], str | None]:
        """Return the first `limit` rows, and the cursor of the next page if there are more rows."""
        page_rows = list(rows[:limit])
        return page_rows, self.encode(key(page_rows[-1])) if len(rows) > limit else None


BY_NAME: Final = Cursor[str](_Name)
BY_JOB: Final = Cursor[int](_JobId)
BY_TIME: Final = Cursor[tuple[AwareDatetime, UUID]](tuple[AwareDatetime, UUID])
BY_TIME_AND_JOB: Final = Cursor[tuple[AwareDatetime, int]](tuple[AwareDatetime, _JobId])
