"""Fields that the rows of several features share. All rows are plain dicts at run time.

The text of an `Annotated` field is its description in the HTTP API.
"""

from datetime import datetime
from typing import Any, TypedDict


class Result(TypedDict, total=False):
    """Optional keys that the results of many methods share.

    Attributes:
        warnings: Messages about something that you may not have intended.
        database: In a fleet, the database that the row comes from.
        databases: In a fleet, each database's own result, by name.
        unreachable: In a fleet, the error of each database that was left out, by name.
    """

    warnings: list[str]
    database: str
    databases: dict[str, Any]
    unreachable: dict[str, str]


class StoredJob(Result):
    """The columns that a job has in every state."""

    id: int
    kind: str
    queue: str
    state: str
    priority: int
    attempt: int
    max_attempts: int
    args: Any
    tags: list[str]
    metadata: dict[str, Any]
    errors: list[Any]
    run_at: datetime
    created_at: datetime
    attempted_at: datetime | None
    finalized_at: datetime | None
