"""Name the arguments of a task's job, so that a worker hides only secrets in errors and logs."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from awa.contrib.celery.internals.transport import parameters_of
from awa.contrib.celery.messages import body_of

# Celery's tasks that call another one for each item, and whether an item is a list of arguments.
_MAPPING_TASKS: Final = {"celery.map": False, "celery.starmap": True, "celery.chunks": True}


def named_arguments(
    app: Any, loads: Callable[[Any, str, str], Any], kind: str, args_json: str, meta: Any
) -> Any:
    """Return the arguments of each call that a job makes, or None if they can't be named."""
    try:
        args, kwargs, _ = body_of(args_json, meta, loads)
        if kind not in _MAPPING_TASKS:
            return _named(app.tasks[kind], args, kwargs)
        task = app.tasks[kwargs["task"]["task"]]
        calls = kwargs["it"] if _MAPPING_TASKS[kind] else ([item] for item in kwargs["it"])
        return [kwargs["task"], *(_named(task, list(call), {}) for call in calls)]
    except Exception:  # the tracer reports what is wrong with the message
        return None


def _named(task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> list[Any]:
    names, rest = parameters_of(task.run)
    return [dict(zip(names, args, strict=False)), {rest: list(args[len(names) :])}, kwargs]
