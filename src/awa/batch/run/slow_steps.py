"""Let other operations continue while a step is slow.

Most steps adapt their size. But a comparison for duplicates, a count for an approval, or the first
page among large arguments is one statement that can take many seconds.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Final, Self

SLOW_STEP_S: Final = 1.0
# Each one needs a connection of the leader.
SLOW_MAX_STEPS: Final = 2


class SlowSteps:
    """The steps that go on in the background. Each sets `ended` at its end."""

    def __init__(self, ended: asyncio.Event | None) -> None:
        self._ended = ended or asyncio.Event()
        self._tasks: set[asyncio.Task[bool]] = set()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Wait for the steps, or after an error roll them back. The next runner repeats a step that
        fails now, and reports its error.
        """
        for task in self._tasks if kind else ():
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def run(
        self, step: Callable[[], Coroutine[Any, Any, bool]], may_overlap: Callable[[int], bool]
    ) -> bool:
        """Return the result of a step, or True as soon as it is slow.

        `may_overlap` gets the number of running steps. First raises the error of an earlier slow
        step that has failed since.
        """
        for ended in [task for task in self._tasks if task.done()]:
            self._tasks.remove(ended)
            ended.result()
        task = asyncio.create_task(step())
        self._tasks.add(task)
        while not (await asyncio.wait([task], timeout=SLOW_STEP_S))[0]:
            running = sum(not task.done() for task in self._tasks)
            if running <= SLOW_MAX_STEPS and may_overlap(running):
                task.add_done_callback(lambda _: self._ended.set())
                return True
        self._tasks.remove(task)
        return task.result()
