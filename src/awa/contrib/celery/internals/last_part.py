"""Join a chord in the thread of its last part, as Celery does on Redis.

Libraries restore a tenant or a request ID before a task runs, and add it to the tasks that are
published meanwhile. Only that thread can therefore give the body and the errbacks their headers.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from celery import Celery, signals
from celery.app.task import Context
from celery.app.trace import task_has_custom

from awa.contrib.celery import effects
from awa.contrib.celery.effects import CompleteChord, Effects, Running
from awa.contrib.celery.internals.interrupts import uninterrupted
from awa.contrib.celery.messages import DEFAULT_HEADERS
from awa.core.db.run import Connection
from awa.core.errors import AwaError
from awa.core.logs import Log

log = Log("awa.celery")


def is_part(canvas: Mapping[str, Any]) -> bool:
    """Return whether a task can end a part of a chord. A failure ends the rest of its chain too."""
    later = canvas["chain"] or ()
    return bool(canvas["chord"]) or any("chord" in call.get("options", ()) for call in later)


def has_publish_hooks(app: Any) -> bool:
    """Return whether code of the application can add headers to the tasks that it publishes."""
    return (
        len(signals.before_task_publish.receivers) > 1  # the transport has one
        or type(app).send_task is not Celery.send_task
        or any(task_has_custom(task, "apply_async") for task in list(app.tasks.values()))
    )


def custom_headers(meta: Mapping[str, Any]) -> dict[str, Any]:
    """Return the headers that the application has added to a task."""
    others = {*DEFAULT_HEADERS, *vars(Context), "_call", "expires_s"}
    return {name: value for name, value in meta.items() if name not in others}


def write_with_bodies(attempt: Running, backend: Any, state: str) -> list[CompleteChord] | None:
    """Write an attempt's effects, together with the bodies of the chords that it completes.

    Returns the chords whose failure it has to report, or None if it has lost its job.
    """
    write = partial(attempt.write_effects, state=state)
    chords: list[CompleteChord] = []
    if attempt.database.call(partial(write, unjoined=None if attempt.headers is None else chords)):
        return chords
    # These chords still lack this part, so no other worker joins them meanwhile.
    for chord in chords:
        if chord.failed_id is None and (join := _join(attempt, backend, chord)):
            attempt.effects.joins[chord.group_id] = join
    return [] if chords and attempt.database.call(write) else None


def report_failures(attempt: Running, backend: Any, chords: Sequence[CompleteChord]) -> None:
    """Call the errbacks of failed chords, whose last part is committed."""
    for chord in chords:
        if (join := _join(attempt, backend, chord)) is None:
            continue
        # The attempt's end repeats the write, in case it fails or a failover loses it.
        attempt.effects.failed_joins[chord.group_id] = join
        attempt.effects.parts = {
            ids: part for ids, part in attempt.effects.parts.items() if ids[0] != chord.group_id
        }
        with uninterrupted():
            try:
                attempt.database.call(partial(_commit_failure, chord.group_id, join))
            except AwaError as problem:
                log.warning("the failure of a chord is stored only after the hooks: %s", problem)


def _join(attempt: Running, backend: Any, chord: CompleteChord) -> Effects | None:
    """Return the effects of joining a chord, or None if a job has to try again."""
    assert attempt.job_id is not None
    # A retry of the part's job drops that job's failures, so the chord's have another owner.
    owner_id = -attempt.job_id
    unwritten = attempt.effects.results  # a chord with nested groups reads them
    join = Effects(attempt.effects.queue, results=dict(unwritten), owner_id=owner_id)
    joining = Running(attempt.database, join, owner_id, headers=attempt.headers)
    joining.publishes_elsewhere = attempt.publishes_elsewhere
    try:
        with effects.running(joining):
            if backend.join_chord(*chord):
                join.joined = chord.group_id
    except Exception:
        log.exception("joining the chord %s failed, so a job tries again", chord.group_id)
        return None
    join.results = {key: result for key, result in join.results.items() if key not in unwritten}
    return join


async def _commit_failure(group_id: str, join: Effects, conn: Connection) -> None:
    async with conn.transaction():
        await effects.write_failed_join(conn, group_id, join)
