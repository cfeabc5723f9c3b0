"""`awa.step`: a function that runs in the workflow's attempt."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any, Concatenate, Final, Protocol, overload

from awa.core.checks import check_kind, check_whole_number
from awa.core.errors import Conflict, NotFound, invalid_field
from awa.core.json import plain_value
from awa.core.outcome import DELAY_MAX_S
from awa.workflows.calls.inline import Step
from awa.workflows.replay.state import current_replay

ATTEMPTS_MAX: Final = 1_000


class _Transaction(Protocol):
    """`awa.Transaction`, which belongs to a higher layer."""

    _turn: Any

    async def insert_many(self, jobs: Any) -> Any: ...


@dataclass(frozen=True)
class Steps:
    """Run a function inside a workflow and record its result: `await awa.step(function, …)`.

    Replays return the recorded result instead of calling the function again. Use steps for side
    effects, and for values that vary, such as the time. Unlike `task.run`, a step creates no job.

    A step runs at least once. If the first parameter of an async function is an `awa.Transaction`,
    Awa passes one in, and commits its writes together with the recorded result, exactly once.
    """

    _name: str | None = None
    _timeout_s: float | None = None
    _max_attempts: int | None = None
    _waits: bool = True

    def __repr__(self) -> str:
        return "awa.step" if self is step else "awa.step.options(…)"

    @overload
    def __call__[Tx: _Transaction, **P, T](
        self,
        function: Callable[Concatenate[Tx, P], Coroutine[Any, Any, T]],
        /,
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> Coroutine[None, None, T]: ...
    @overload
    def __call__[**P, T](
        self, function: Callable[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> Coroutine[None, None, T]: ...
    @overload
    def __call__[**P, T](
        self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> Coroutine[None, None, T]: ...
    def __call__(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Run a function as a step of the current workflow.

        Args:
            function: An async function, or a synchronous function, which runs in a thread.
            *args: The positional arguments for the function.
            **kwargs: The keyword arguments for the function.

        Returns:
            An awaitable for the function's result.

        Raises:
            StepFailed: If the step has its own `max_attempts`, and has used them up.
            WorkflowError: If it is called outside a workflow.

        Example:
            >>> async def fetch_price(product: int) -> int:
            ...     return 25
            >>> @client.workflow
            ... async def quote(product: int, quantity: int) -> int:
            ...     return quantity * await awa.step(fetch_price, product)
            >>> (await awa.testing.run_job(client, quote.draft(7, 4))).returned
            100
        """
        return Step(function, args, kwargs, self)

    def options(
        self,
        *,
        name: str | None = None,
        timeout: float | timedelta | None = None,
        max_attempts: int | None = None,
        wait: bool | None = None,
    ) -> Steps:
        """Configure a step: `await awa.step.options(timeout=30)(function, …)`.

        Args:
            name: A name that identifies the call in the journal, instead of its function and
                arguments.
            timeout: The time limit of each attempt, in seconds or as a timedelta.
            max_attempts: Gives the step its own attempts, from 1 to 1,000. It raises `StepFailed`
                after the last attempt.
            wait: Whether the workflow waits for the thread of a step that times out or is
                cancelled. Defaults to True.

        Returns:
            A copy of `awa.step` with these options.

        Raises:
            ValidationError: If an option is invalid.
        """
        changed = self if name is None else replace(self, _name=check_kind(name, field="name"))
        if timeout is not None:
            seconds = timeout.total_seconds() if isinstance(timeout, timedelta) else timeout
            if type(plain_value(seconds)) not in (int, float) or not 0 < seconds <= DELAY_MAX_S:
                raise invalid_field("timeout", f"expected positive seconds, got {timeout!r}")
            changed = replace(changed, _timeout_s=seconds)
        if max_attempts is not None:
            attempts = check_whole_number(max_attempts, "max_attempts", 1, ATTEMPTS_MAX)
            changed = replace(changed, _max_attempts=attempts)
        if wait is not None:
            if type(wait) is not bool:
                raise invalid_field("wait", f"expected True or False, got {wait!r}")
            changed = replace(changed, _waits=wait)
        return changed


step: Final = Steps()
"""`await awa.step(function, …)` runs a function inside a workflow, and records its result.

A synchronous function runs in a thread. If the first parameter is an `awa.Transaction`, its writes
commit with the record, exactly once. Other steps run at least once. An exception retries the
workflow's attempt and can't be caught, unless it is a `TerminalError`. To configure a step, use
`awa.step.options(name=…, timeout=…, max_attempts=…, wait=…)`.
"""
# For an instance without a docstring of its own, `help` would list the internals of its class.
vars(step)["__doc__"] = "\n\n".join(
    inspect.getdoc(part) or "" for part in (Steps, Steps.__call__, Steps.options)
)


async def signal_once(name: str, send: Callable[[], Awaitable[int]]) -> int:
    """Send a signal from the body of a workflow, as a step."""
    try:
        is_own_task = asyncio.current_task() is current_replay("client.signal").branches.task
    except RuntimeError:  # a blocking caller's thread
        is_own_task = False
    if not is_own_task:
        return await send()  # which refuses it without an idempotency key

    async def signal() -> int | dict[str, str]:
        try:
            return await send()
        except (Conflict, NotFound) as problem:
            return {"code": problem.code, "error": problem.message}

    signal.__module__ = "awa.workflows.steps"  # existing journals contain this module name
    sent = await Steps(f"signal:{name}")(signal)
    if isinstance(sent, dict):
        raise (Conflict if sent["code"] == Conflict.code else NotFound)(sent["error"])
    return sent
