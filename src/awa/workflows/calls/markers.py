"""`awa.patched`, `awa.on_cancel` and `awa.continue_as_new`: calls that don't wait."""

from collections.abc import Coroutine, Generator
from typing import Any, NoReturn, cast

import orjson

from awa.core.arguments import changed_values
from awa.core.arguments.details import details_of, restore
from awa.core.checks import check_kind
from awa.core.engine.inserting.published import for_later
from awa.core.errors import ValidationError, invalid_field
from awa.core.tasks.draft_connections import FOR_LATER_JOBS, refuse_unused
from awa.core.tasks.prepare import Call as TaskCall
from awa.core.tasks.prepare import Draft, NewJob, check_complete, prepare_unchecked
from awa.workflows.calls.children import NOT_DETERMINISTIC, as_children
from awa.workflows.calls.waiting import Call
from awa.workflows.errors import Continuing
from awa.workflows.journal import ON_CANCEL, OUTCOME, PATCHED, Entry, as_notes, write_job
from awa.workflows.replay.state import Replay, current_replay
from awa.workflows.values.storing import argument_annotation


class _Patched(Call[bool]):
    """All calls with the same name share one entry."""

    __slots__ = ()

    async def _result(self, replay: Replay) -> bool:
        key = f"{self.name}#1"
        if (entry := replay.find(key, "step")) is None:
            has_passed = replay.events.is_replaying or replay.unreached.remaining()
            entry = Entry(key, "step", value="false" if has_passed else "true", function=PATCHED)
            entry.notes = as_notes(branch=f"/{replay.branch.path}")
            replay.add(entry)
        return entry.value == "true"


def patched(name: str) -> Coroutine[None, None, bool]:
    """Choose between old and new workflow code: `if await awa.patched("add-fraud-check"):`.

    Args:
        name: A name that identifies the code change.

    Returns:
        An awaitable for False if the workflow had passed this point before the change was deployed,
        and True otherwise. Every replay gets the same value.

    Raises:
        WorkflowError: If the name is invalid, or the call is outside a workflow.
    """
    replay = current_replay("awa.patched")
    try:
        check_kind(name, field="name")
    except ValidationError as problem:
        replay.refuse(f"awa.patched has an invalid name: {problem}", "correct the call")
    return cast("Coroutine[None, None, bool]", _Patched(replay, f"patched:{name}"))


class _Done:
    """The result of a call that has taken effect already, so that `await` is optional."""

    def __await__(self) -> Generator[Any]:
        yield from ()


class OnCancel:
    """The handle that `awa.on_cancel` returns for a compensating job."""

    def __init__(self, key: str) -> None:
        self._key = key

    def __repr__(self) -> str:
        return f"<{self._key}>"

    def withdraw(self) -> _Done:
        """Withdraw the job, so that cancelling the workflow no longer enqueues it.

        Returns:
            An awaitable without a result: write `await handle.withdraw()`.
        """
        replay = current_replay("withdraw")
        replay.enter(self._key)
        if self._key + OUTCOME not in replay.journal.entries:
            replay.add(Entry(self._key + OUTCOME, "handled", value="[]"))
        return _Done()


class _OnCancel(Call[OnCancel]):
    __slots__ = ("_job",)

    def __init__(self, draft: object) -> None:
        replay = current_replay("awa.on_cancel")
        replay.has_on_cancel = True
        try:
            self._job = for_later(
                prepare_unchecked(draft, {}, replay.tasks), draft, {}, replay.tasks
            )
            refuse_unused([draft], FOR_LATER_JOBS)
        except ValidationError as problem:
            remedy = "pass a draft such as refund.draft(…), without a connection"
            replay.refuse(f"awa.on_cancel can't record its job: {problem.message}", remedy)
        super().__init__(replay, f"on_cancel:{self._job.options['kind']}")

    async def _result(self, replay: Replay) -> OnCancel:
        entry = replay.find(self.key, "step")
        unreached = replay.unreached
        # The arguments of a withdrawn job don't matter. In a copy, they may have another `job.id`.
        is_void = replay.originals is not None and self.key + OUTCOME in replay.journal.entries
        if entry is not None and (is_void or _is_recorded(self._job, entry)):
            return OnCancel(self.key)
        for key in unreached.taken_over:
            is_namesake = key.rpartition("#")[0] == self.key.rpartition("#")[0]
            if is_namesake and _is_recorded(self._job, replay.journal.entries[key]):
                hint = f"{NOT_DETERMINISTIC}, and add a new call after it or behind awa.patched"
                replay.changed(key, "has other arguments than when it was recorded", hint)
        if entry is None:
            (job,) = as_children(replay, [self._job], link={})
            try:
                check_complete(job.options)
            except ValidationError as problem:
                remedy = problem.hint or "correct the call"
                replay.refuse(f"awa.on_cancel can't record its job: {problem.message}", remedy)
            replay.add(Entry(self.key, "step", value=write_job(job), function=ON_CANCEL))
        else:
            unreached.taken_over[self.key] = "a call with other arguments"
        return OnCancel(self.key)


def _is_recorded(job: NewJob, entry: Entry) -> bool:
    """Return whether a job has the recorded arguments, apart from parameters that were added."""
    recorded = orjson.loads(entry.value or "")["args"]
    args = orjson.loads(job.args_json)
    if type(recorded) is type(args) is dict:
        args = {name: args.get(name, value) for name, value in recorded.items()}
    return bool(recorded == args)


def on_cancel(draft: Draft[Any]) -> Coroutine[None, None, OnCancel]:
    """Register a compensating job, which is enqueued if the workflow is cancelled.

    If a bulk operation or a rule cancels the workflow, the job is enqueued only after the time for
    an undo has passed. From then on, the workflow can't be retried.

    Args:
        draft: The job to enqueue, such as `refund.draft(payment)`.

    Returns:
        An awaitable for a handle, whose `withdraw` method removes the registration.

    Raises:
        WorkflowError: If it is called outside a workflow.
    """
    return cast("Coroutine[None, None, OnCancel]", _OnCancel(draft))


class _Continue(Call[NoReturn]):
    __slots__ = ("_job",)

    def __init__(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        replay = current_replay("awa.continue_as_new")
        super().__init__(replay, "continue_as_new")
        signature = replay.workflow.signature
        task = replay.tasks.need(replay.job.kind)
        try:
            arguments = signature.bind(args, kwargs)
            shape = signature.shape(arguments, (args, kwargs))
            values, text, shape = signature.encode(arguments, shape, is_call=True)
            accepts = argument_annotation(signature).accepts
            for name, value in arguments.items():
                is_plain = changed_values.is_plain([value]) and changed_values.has_text_keys(value)
                read = values[name]
                if not is_plain and not accepts(value, restore(read, details_of(value, read))):
                    raise invalid_field(name, f"its {type(value).__name__} would change in JSON")
            self._job: NewJob = prepare_unchecked(
                TaskCall(task, values, text, {}, shape=shape, keyed=None), {}
            )
        except ValidationError as problem:
            remedy = (
                f"pass the arguments of {signature.name}, with the classes of their annotations"
            )
            replay.refuse(f"the workflow can't continue as new: {problem.message}", remedy)

    async def _result(self, replay: Replay) -> NoReturn:
        if replay.followers():
            problem = "the workflow would lose its follow-ups when it continues as new"
            replay.refuse(problem, "await task.run(…), or enqueue the job in an awa.step")
        replay.note_failure([])
        raise Continuing(self._job)


def continue_as_new(*args: object, **kwargs: object) -> Coroutine[None, None, NoReturn]:
    """Restart the workflow with new arguments and an empty journal.

    Use it to keep the journal of a long-running loop small. Awaiting it never returns. The job
    keeps its ID, its unique key and the signals that it hasn't received yet.

    Args:
        *args: The new positional arguments for the workflow's function.
        **kwargs: The new keyword arguments for the workflow's function.

    Raises:
        WorkflowError: If it is called outside a workflow.
    """
    return cast("Coroutine[None, None, NoReturn]", _Continue(args, kwargs))
