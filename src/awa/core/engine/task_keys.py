"""Tell the database how tasks derive keys, so that an edit of arguments can recompute them."""

from collections.abc import Iterable
from typing import Any

from psycopg.types.json import Jsonb

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.task import Task


async def publish_keys(conn: Connection, tasks: Iterable[Task[Any]]) -> None:
    """Store the unique options and the templates of concurrency keys of these tasks."""
    keys = {}
    for task in tasks:
        key = task.concurrency and task.concurrency.key
        template, unique = key if isinstance(key, str) else None, task.defaults.get("unique_opts")
        if template or unique:
            keys[task.kind] = {"unique_opts": unique, "concurrency_key": template}
    if keys:
        await run.count(conn, "engine/publish_keys", {"keys": Jsonb(keys)})
