"""The definition of a workflow. This module loads neither psycopg nor pydantic."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final, Literal, TypeAlias

from awa.core.arguments.signature import Signature
from awa.core.checks import check_whole_number
from awa.core.errors import invalid_field
from awa.core.job import Job
from awa.core.tasks.task import TaskOptions, is_async

STEPS_MAX: Final = 10_000
VALUES_MAX_BYTES: Final = 64 * 1024 * 1024
CHILDREN_MAX_JOBS: Final = 1_000_000

NewCalls: TypeAlias = Literal["run", "stop"]

# Metadata keys. Once a workflow has started, AWAITS_KEY is null, or holds the `steps`, the
# `signals` and the time (`until`) that it waits for.
AWAITS_KEY: Final = "_awa_awaits"
PARENT_KEY: Final = "_awa_parent"  # of a child: the id of its workflow
# Of a job of `on_cancel` and its descendants: the id of the cancelled workflow.
COMPENSATES_KEY: Final = "_awa_compensates"
# Why a worker stops a child that has lost a race or timed out.
UNAWAITED: Final = "no longer awaited"
CONTINUED_KEY: Final = "_awa_continued"  # how often the workflow has continued as new
RERUN_KEY: Final = "_awa_rerun_of"  # of a copy: the id of its original


@dataclass(frozen=True, slots=True, eq=False)
class Workflow:
    """The handler of a workflow's task."""

    signature: Signature
    run_attempt: Callable[[Workflow, Job[Any]], Awaitable[object]] = field(repr=False)
    max_steps: int = STEPS_MAX
    max_bytes: int = VALUES_MAX_BYTES
    removed: Sequence[str] = ()
    new_calls: NewCalls = "stop"
    steps: dict[object, Any] = field(default_factory=dict, repr=False)  # see `storing.describe`
    # The descriptions of functions that are the same in each replay; see `identity.step_function`.
    functions: dict[object, Any] = field(default_factory=dict, repr=False)
    warned: set[str] = field(default_factory=set, repr=False)  # names of steps; see `lost_changes`

    is_workflow: ClassVar[bool] = True

    def check(self, options: TaskOptions[Any]) -> None:
        """Raise ValidationError if this can't be a workflow."""
        name = self.signature.name
        if not is_async(self.signature.function):
            raise invalid_field("handler", f"the workflow {name} must be an `async def`")
        if self.signature.args_type() is not None:
            raise invalid_field("args", f"the workflow {name} must take arguments as parameters")
        if options.get("executor") is not None:
            hint = "set it for the tasks that it runs"
            raise invalid_field("executor", "is not an option of a workflow", hint=hint)
        check_whole_number(self.max_steps, "max_steps", 1, 1_000_000)
        check_whole_number(self.max_bytes, "max_bytes", 1, 16 * VALUES_MAX_BYTES)
        if isinstance(self.removed, str) or not all(type(name) is str for name in self.removed):
            raise invalid_field("removed", f"expected a list of names, got {self.removed!r}")
        if self.new_calls not in ("run", "stop"):
            raise invalid_field("new_calls", f'expected "run" or "stop", got {self.new_calls!r}')

    def __call__(self, job: Job[Any]) -> Awaitable[object]:
        return self.run_attempt(self, job)
