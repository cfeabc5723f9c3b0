"""An application that release 2.0 leaves unfinished: `leave_unfinished.py` runs it that far."""

from contextvars import ContextVar

import awa

SPECS = {
    "cancel": {},
    "edit_args": {"set": {"bucket": "new"}, "rename": {"n": "number"}},
    "move_queue": {"queue": "target", "priority": 1},
    "set_kind": {"kind": "renamed"},
}
# How far each operation gets, or its undo. A scan stops in the phase after the hyphen.
STAGES = {
    "cancel": ("requested", "scanning-deferred", "running", "undo-requested", "undo-running"),
    "edit_args": ("requested", "scanning-late", "running", "completed", "undo-running"),
    "move_queue": ("scanning-window", "running", "undo-scanning-undone", "undo-completed"),
    "set_kind": ("running", "completed", "undo-completed"),
}
# The kind and the stage, by the name of the queue that has their jobs.
CASES = {f"{kind}.{stage}": (kind, stage) for kind in STAGES for stage in STAGES[kind]}
# Why the first workflow of a key hasn't completed. In the last two cases, it has given up the key.
KEYS = ("signal", "child", "sequential", "cancelled", "failed")
UNIQUE = {"by_args": True, "on_conflict": "ignore"}

tenant = ContextVar("tenant", default=None)


def define_workflows(client, ran, *, is_new):
    """Return a workflow and a task that share their concurrency keys."""

    @client.task(queue="children", max_attempts=1)
    async def child(key: str) -> None:
        if not is_new:
            raise ConnectionError
        ran.append((key, "child"))

    @client.workflow(concurrency_key="{key}")
    async def flow(key: str, name: str, has_child: bool = False) -> None:
        await awa.step(lambda: ran.append((key, f"{name} begins")))
        await (child.run(key) if has_child else awa.receive("go"))
        await awa.step(lambda: ran.append((key, f"{name} ends")))

    @client.task(concurrency_key="{key}")
    async def follow(key: str, name: str) -> None:
        ran.append((key, name))

    return flow, follow


def define_unique_tasks(client, *, is_new):
    """Declare the scope, and return the tasks that have one job for each tenant, and `sweep`."""
    awa.before_enqueue(lambda: {"tenant": tenant.get()}, scope=["tenant"])

    @client.task(queue="unique", unique_opts=UNIQUE)
    async def export(account: int, full: bool = False) -> None: ...

    @client.task(queue="unique", unique_opts={"by_args": ["account"], "on_conflict": "replace"})
    async def refresh(account: int) -> None: ...

    @client.task(queue="unique", debounce=awa.Debounce(key="{account}", seconds=600))
    async def index(account: int) -> None: ...

    # It is called without a tenant, so the upgrade steps give it an empty scope.
    @client.task(queue="unique", unique_opts=UNIQUE, **{"scope": []} if is_new else {})
    async def sweep() -> None: ...

    return (export, refresh, index), sweep
