"""Pass the context of a chord's last part to its body and its errbacks.

Libraries restore a tenant or a request ID before a task runs, and add it to the tasks that are
published meanwhile. The last part therefore publishes the body, as it does on Redis. Errbacks would
share its open transaction and its time limits, so a job calls them, with the part's headers.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any

from celery import Celery, _state, signals, states, uuid
from celery.app.task import Context
from celery.app.trace import task_has_custom

from awa.contrib.celery import effects
from awa.contrib.celery.effects import CompleteChord, Effects, Running
from awa.contrib.celery.internals.interrupts import TimedOut, without_soft_limit
from awa.contrib.celery.messages import DEFAULT_HEADERS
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


@contextmanager
def restored(app: Any, inherited: Mapping[str, Any], delivery: Mapping[str, Any]) -> Iterator[None]:
    """Run a block between `task_prerun` and `task_postrun` of a task with a part's headers.

    The sender is the task that joins chords on Celery's database backend. With the part as the
    sender, receivers would count that part or release its locks twice.
    """
    task = app.tasks["celery.chord_unlock"]
    task_id = uuid()
    own = {"id": task_id, "task": task.name, "args": (), "kwargs": {}, "called_directly": False}
    call = {"sender": task, "task": task, "task_id": task_id, "args": (), "kwargs": {}}
    task.push_request({**inherited["headers"], **inherited, **delivery, **own})
    _state.push_current_task(task)
    state = states.FAILURE
    try:
        signals.task_prerun.send(**call)
        yield
        state = states.SUCCESS
    finally:
        signals.task_postrun.send(**call, retval=None, state=state)
        _state.pop_current_task()
        task.pop_request()


def write_with_bodies(attempt: Running, backend: Any, state: str) -> bool:
    """Write an attempt's effects, together with the bodies of the chords that it completes.

    Returns False if it has lost its job.
    """
    write = partial(attempt.write_effects, state=state)
    chords: list[CompleteChord] = []
    if attempt.database.call(partial(write, unjoined=None if attempt.headers is None else chords)):
        return True
    # These chords still lack this part, so no other worker joins them meanwhile.
    for chord in chords:
        if join := _join(attempt, backend, chord):
            attempt.effects.joins[chord.group_id] = join
    return bool(chords) and attempt.database.call(write)


def _join(attempt: Running, backend: Any, chord: CompleteChord) -> Effects | None:
    """Return the effects of publishing a chord's body, or None if a job has to try again."""
    assert attempt.job_id is not None
    # A retry of the part's job drops that job's failures, so the chord's have another owner.
    owner_id = -attempt.job_id
    unwritten = attempt.effects.results  # a chord with nested groups reads them
    join = Effects(attempt.effects.queue, results=dict(unwritten), owner_id=owner_id)
    joining = Running(attempt.database, join, owner_id, headers=attempt.headers)
    joining.publishes_elsewhere = attempt.publishes_elsewhere
    try:
        with effects.running(joining), without_soft_limit():
            backend.join_chord(chord.group_id, None, chord.body, chord.parts)
    except Exception, TimedOut:  # the part has succeeded within its time limit
        log.exception("joining the chord %s failed, so a job tries again", chord.group_id)
        return None
    join.joined = chord.group_id
    join.results = {key: result for key, result in join.results.items() if key not in unwritten}
    return join
