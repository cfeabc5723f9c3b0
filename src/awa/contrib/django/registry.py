"""State shared by the backend and the clients. It works without the tasks framework."""

from collections import defaultdict
from importlib.util import find_spec
from typing import Any, Final
from weakref import WeakSet

# The clients of each database, which a test may have made eager.
clients: Final[defaultdict[str, WeakSet[Any]]] = defaultdict(WeakSet)
# The queues of Django's tasks, by database, if `"QUEUES": []` allows any.
named_queues: Final[defaultdict[str, set[str]]] = defaultdict(set)


def tasks_framework() -> str | None:
    """Return the name of the tasks framework, or None if it isn't installed."""
    return next((name for name in ("django.tasks", "django_tasks") if find_spec(name)), None)
