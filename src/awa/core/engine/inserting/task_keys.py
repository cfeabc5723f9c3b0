"""Tell the database how tasks derive keys, for edits and for producers that lack the tasks."""

import json
from collections.abc import Iterable
from datetime import datetime
from hashlib import sha256
from typing import Any
from uuid import UUID

from psycopg.types.json import Jsonb

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine.inserting.published import options_to_publish
from awa.core.engine.inserting.published_cache import forget_published
from awa.core.tasks.args_form import args_form
from awa.core.tasks.parameters import parameters_of
from awa.core.tasks.task import Task


async def publish_keys(conn: Connection, tasks: Iterable[Task[Any]]) -> None:
    """Store the options, the keys, the defaults and the parameters of tasks."""
    if keys := _keys_of(conn, tasks):
        await run.count(conn, "inserting/publish_keys", {"keys": Jsonb(keys)})
        forget_published()


async def declare_tasks(conn: Connection, runtime_id: UUID, tasks: Iterable[Task[Any]]) -> None:
    """Store a runtime's tasks. The newest version among the live runtimes takes effect."""
    if keys := _keys_of(conn, tasks):
        version = sha256(json.dumps(keys, sort_keys=True).encode()).hexdigest()[:16]
        params = {"runtime": runtime_id, "version": version, "keys": Jsonb(keys)}
        await run.count(conn, "inserting/declare_tasks", params)
        await follow_workers(conn)
        forget_published()


async def follow_workers(conn: Connection, now: datetime | None = None) -> int:
    """Put the tasks of live workers in force. Returns how many have changed."""
    return int(await run.value(conn, "awa.follow_task_declarations"))


def _keys_of(conn: Connection, tasks: Iterable[Task[Any]]) -> dict[str, Any]:
    keys = {}
    is_utf8 = conn.info.parameter_status("server_encoding") == "UTF8"
    for task in tasks:
        key = task.concurrency and task.concurrency.key
        keys[task.kind] = {
            "unique_opts": task.defaults.get("unique_opts"),
            "concurrency_key": key if isinstance(key, str) else None,
            "args_form": (form := args_form(task, is_utf8=is_utf8)),
            "options": options_to_publish(task, form["defaults"] if form else {}),
            "parameters": json.dumps(parameters_of(task)),
        }
    return keys
