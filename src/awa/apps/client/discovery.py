"""The registry of tasks that have no client, and the discovery of `tasks.py`."""

from collections.abc import Callable, Iterable
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final, Unpack
from weakref import WeakSet

from awa.core.arguments.signature import Signature
from awa.core.errors import invalid_field
from awa.core.options import Options
from awa.core.tasks.task import Handler, Task, TaskOptions, Tasks
from awa.toolkit.client import ClientBase


class SharedTasks(Tasks):
    """The shared tasks of this process, and the clients that run them."""

    def __init__(self) -> None:
        super().__init__()
        self.client: ClientBase | None = None  # the one that enqueues
        self.find_client: Callable[[], object] | None = None  # sets `client`, for a framework
        self._clients: WeakSet[ClientBase] = WeakSet()
        self._own_defaults: list[tuple[Task[Any], Options]] = []

    def add[A](
        self,
        args_type: type[A],
        handler: Handler[A],
        signature: Signature | None = None,
        calls: Callable[..., Any] | None = None,
        /,
        **options: Unpack[TaskOptions[A]],
    ) -> Task[A]:
        """Register a handler here and with the clients. A function's kind includes its module."""
        if signature is not None and options.get("kind") is None:
            module = signature.function.__module__.replace("__mp_main__", "__main__")
            options["kind"] = f"{module}.{signature.name}"
        task = super().add(args_type, handler, signature, calls, **options)
        self._own_defaults.append((task, dict(task.defaults)))
        self._apply_defaults(self._own_defaults[-1:])
        for client in self._clients:
            client.tasks.include(list(self))
        return task

    def connect(self, client: ClientBase, *, enqueues: bool = True) -> None:
        """Add all shared tasks to a client, now and later. Raises Conflict for a taken kind."""
        client.tasks.include(list(self))
        self._clients.add(client)
        if enqueues:
            self.client = client
            self._apply_defaults(self._own_defaults)

    def _apply_defaults(self, tasks: list[tuple[Task[Any], Options]]) -> None:
        defaults = {} if self.client is None else self.client.tasks.defaults
        for task, task_defaults in tasks:
            task.defaults.clear()
            task.defaults.update(defaults | task_defaults)


SHARED: Final = SharedTasks()


def import_related(packages: Iterable[str], related_name: str = "tasks") -> bool:
    """Import the module with this name from each package that has one. Returns whether any has."""
    has_imported = False
    for name in packages:
        try:
            package = import_module(name)
        except ModuleNotFoundError as error:
            if not f"{name}.".startswith(f"{error.name}."):
                raise
            raise invalid_field("packages", f"there is no package {name!r}") from None
        if hasattr(package, "__path__") and find_spec(f"{name}.{related_name}") is not None:
            import_module(f"{name}.{related_name}")
            has_imported = True
    return has_imported
