"""The call of an inline step: compare it with its entry, or run it and build that entry."""

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from concurrent.futures import Future
from contextlib import nullcontext, suppress
from functools import partial
from types import FunctionType
from typing import Any, Final, Protocol, cast

from awa.core.arguments.details import Details
from awa.core.context import CURRENT_REPLAY
from awa.core.db.errors import is_lost_connection
from awa.core.errors import Conflict, text_of
from awa.core.interpreter.cycles import free_soon
from awa.core.outcome import Decision, decision_in, terminal_error_in
from awa.core.support.annotations import IMPORT_HINT
from awa.core.support.waiting import Backoff
from awa.core.tasks.prepare import NewJob
from awa.core.tasks.scopes import STEP_SCOPES
from awa.core.tasks.task import is_async
from awa.core.telemetry import tracing
from awa.workflows.calls.defaults import with_defaults
from awa.workflows.calls.step_errors import lost, read_error, write_error
from awa.workflows.calls.threads import CURRENT_STEP, awaited, outlast, still_running, within
from awa.workflows.calls.waiting import Call, log
from awa.workflows.errors import StepFailed, Stopped, WorkflowError
from awa.workflows.journal import OUTCOME, Entry, as_notes, read_job, write_job
from awa.workflows.replay.names import function_of
from awa.workflows.replay.protocols import Host
from awa.workflows.replay.state import Replay, current_replay
from awa.workflows.replay.unreached import (
    DROP_ONE,
    NEW_ARGUMENTS,
    NEW_NAME,
    SORT,
    other_arguments_hint,
    repeat_error,
)
from awa.workflows.replay.wait import RECORDED_S
from awa.workflows.values.changed_arguments import Snapshot
from awa.workflows.values.identity import (
    StepFunction,
    held_values,
    lambdas_around,
    name_of,
    parse_identity,
    state_of,
    step_function,
    successor,
    with_objects,
)
from awa.workflows.values.lost_changes import CapturedObjects, watch
from awa.workflows.values.private_attributes import restored
from awa.workflows.values.same_call import as_recorded
from awa.workflows.values.storing import (
    are_scalars,
    call_digest,
    first_annotation,
    omitted_in,
    reason_of,
    unwrapped,
)

# The pause after a failed attempt of a step begins at one second, and doubles up to this.
BACKOFF_MAX_S: Final = 3_600.0
_UNREAD: Final = object()
_MAY_DECIDE: Final = (Decision, ExceptionGroup)


class _Options(Protocol):
    """`awa.step` with its options."""

    @property
    def _name(self) -> str | None: ...
    @property
    def _timeout_s(self) -> float | None: ...
    @property
    def _max_attempts(self) -> int | None: ...
    @property
    def _waits(self) -> bool: ...


class Step[T](Call[T]):
    """A call of `awa.step`. With `max_attempts`, retried failures are stored as `<key>!<n>`."""

    __slots__ = (
        "_arguments",
        "_compensates",
        "_digest",
        "_failures",
        "_has_objects",
        "_has_run",
        "_held",
        "_identity",
        "_is_plain",
        "_objects",
        "_options",
        "_position",
        "_retry_at_s",
        "_runs_here",
        "_value",
        "args",
        "followers",
        "function",
        "is_async",
        "kwargs",
        "reader",
        "takes_transaction",
        "threads",
        "waits",
    )
    is_step = True

    def __init__(
        self, function: Any, args: tuple[Any, ...], kwargs: Mapping[str, Any], options: _Options
    ) -> None:
        replay = current_replay("awa.step")
        cached = replay.workflow.functions.get(function) if type(function) is FunctionType else None
        super().__init__(replay, options._name or (cached.name if cached else name_of(function)))
        info: StepFunction = cached or self._describe(replay, function)
        self._identity = info.identity
        self.reader = info.reader
        self.is_async = info.is_async
        self.takes_transaction = info.takes_transaction
        self.function: Callable[..., Any] = function
        self.args = args
        self.kwargs = kwargs
        self._options = options
        self._digest = call_digest(args, kwargs)
        self._has_objects = not are_scalars(args) or not are_scalars(kwargs.values())
        if self._has_objects:
            self._identity = with_objects(self._identity, (*args, *kwargs.values()))
        self._is_plain = cached is not None and not self._has_objects
        self._held = None if self._is_plain else held_values(function, (*args, *kwargs.values()))
        self._arguments: Snapshot | None = None  # before the step, while its changes are needed
        self._objects: CapturedObjects | None = None  # likewise
        self._compensates = replay.is_compensating()
        self._position = ""  # of the branch that starts it
        self._value: Any = _UNREAD
        self._failures = 0
        self._has_run = False
        self._runs_here = False  # in the workflow's own task, so no other step runs beside it
        self.waits = options._waits
        self._retry_at_s: float | None = None

    def _describe(self, replay: Replay, function: Any) -> StepFunction:
        if not callable(function):
            if isinstance(function, Coroutine):
                function.close()
            remedy = "write awa.step(function, argument), not awa.step(function(argument))"
            replay.refuse(f"step {self.key} is not a function", remedy)
        try:
            info = step_function(function, replay.workflow)
        except ValueError as problem:
            remedy = "annotate its result with a type that exists at run time and fits JSON"
            replay.refuse(f"the result of step {self.key} can't be stored: {problem}", remedy)
        if info.takes_transaction and not is_async(unwrapped(function)):
            replay.workflow.functions.pop(function, None)
            replay.refuse(f"step {self.key} takes a transaction", "define it with `async def`")
        return info

    async def _result(self, replay: Replay) -> T:
        if not self.has_ended and not self.waiters:
            self._skip_unhandled(replay)
            if (recorded := replay.find(self.key, "step", "failed_step")) is None:
                self._begin(replay)
                if (host := self._host_if_alone(replay)) is not None:
                    await self._run_here(replay, host)
            else:
                self._compare(replay, recorded)
                if recorded.notes is not None:
                    self._arguments = Snapshot((self.args, self.kwargs))
                self.has_ended = replay.events.has_no_choice()
            if self.has_ended:
                replay.events.note_returned(recorded.id if recorded else 0)
        if not self.has_ended:
            await replay.events.wait_for([self])
        find = replay.unreached.equal_to if self.is_skipped else replay.journal.entries.get
        entry = find(self.key)
        value = self._value
        self._value = _UNREAD
        if entry is None or entry.value is None:
            return cast("T", replay.skipped())
        try:
            if self._arguments is not None:
                self._repeat_effects(replay, entry, self._arguments)
            if entry.type == "step":
                is_read = value is not _UNREAD and not self.reader.annotation.has_factories
                read: T = value if is_read else self._read(replay, entry, entry.value)
                return read
            users = unwrapped(self.function), replay.workflow.signature.function
            failure = read_error(entry.value, self.key, users)
        except ValueError as problem:
            hint = "deploy code that accepts the stored value"
            replay.changed(self.key, f"has a value that can't be read, because {problem}", hint)
        replay.note_failure([entry])
        # Code may look at `__cause__`, which a replay lacks.
        failure.__context__ = replay.causes.pop(self, None)
        free_soon(failure.__context__)
        try:
            raise failure
        finally:
            del failure  # its traceback refers to this frame

    def _read(self, replay: Replay, entry: Entry, text: str | bytes) -> Any:
        if entry.notes is None and not self.reader.annotation.has_factories:
            return self.reader.read_step(text, entry.classes)
        details = entry.noted("details")
        read = partial(self.reader.read_step, classes=entry.classes, omitted=omitted_in(details))
        value = with_defaults(replay, self.key, self.reader, text, read)
        return restored(value, details)

    def _repeat_effects(self, replay: Replay, entry: Entry, arguments: Snapshot) -> None:
        """Reapply the step's recorded argument changes and follow-ups."""
        self._arguments = self._objects = None
        description = f"a value that step {self.key} has put into its arguments"
        arguments.apply(
            entry.noted("changes") or [], partial(lost, description), entry.id, replay.repeated
        )
        if (followers := entry.noted("followers")) and replay.host is not None:
            replay.host.add_followers([read_job(text) for text in followers])

    def _begin(self, replay: Replay) -> None:
        replay.check_room(self.key)
        self._position = replay.branch.position
        if recorded := replay.unreached.displaced.get((self.key.rpartition("#")[0], self._digest)):
            replay.stop(repeat_error(self.key, recorded))
        if replay.unreached.displacing:
            self._refuse_displaced(replay)
        replay.note_new(self.key, (self.name, self._digest), (self._identity, self._digest))
        while failure := replay.journal.entries.get(f"{self.key}{OUTCOME}{self._failures + 1}"):
            self._failures = self._failures + 1
            self._retry_at_s = failure.wake_at_s

    def _refuse_displaced(self, replay: Replay) -> None:
        call = self._identity, self._digest
        replay.unreached.refuse_displaced(replay, self.key, call, (*call, self._held))

    def _host_if_alone(self, replay: Replay) -> Host | None:
        """Return the host if nothing can happen while the step runs, so that it needn't park."""
        host = replay.host
        if host is None or host.verifies or self._failures or replay.is_dry_run:
            return None
        must_probe = replay.unreached.entries or replay.unreached.displacing
        is_busy = must_probe or replay.running or replay.branches.expired
        return host if not is_busy and replay.events.has_no_choice() else None

    async def _run_here(self, replay: Replay, host: Host) -> None:
        try:
            await replay.record(host)
            self._runs_here = True
            await self.run(replay, host)
        except asyncio.CancelledError as error:  # only a parked branch shows its timeouts
            replay.branches.cancellation = error
        except Exception as problem:  # of the database, which the function must not catch
            replay.stop(problem)
        else:
            if replay.outcome is not None:
                raise Stopped
            self.has_ended = self.key in replay.journal.entries

    def _compare(self, replay: Replay, entry: Entry) -> None:
        """Stop the replay unless the entry matches this call."""
        if replay.originals is not None:
            replay.originals.note_compared(replay.job.id, self.key)
        unreached = replay.unreached
        call = (entry.function, entry.digest)
        if entry.function is not None and entry.function != self._identity:
            old = parse_identity(entry.function).without_state
            new = parse_identity(self._identity).without_state
            if old != new and self._options._name is None:
                if (new_call := successor(entry, new, self.function, replay.workflow)) is None:
                    hint = (
                        f"{NEW_NAME}; if only the function has changed, write "
                        f"awa.step.options(name={self.name!r})"
                    )
                    replay.differs(self.key, f"has run {old}, but now calls {new}", hint)
                    return
                unreached.taken_over[self.key] = new_call
            self._refuse_displaced(replay)
            # No other call can claim the entry of a function that has moved or is gone.
            is_gone = self.key in unreached.taken_over or (
                old != new
                and function_of(entry)[1] not in replay.names.definitions | replay.names.identifiers
            )
            if not is_gone:
                unreached.displacing[call] = self.key
        elif entry.notes is not None and (held := entry.noted("held")) not in (None, self._held):
            self._refuse_displaced(replay)
            unreached.displacing[*call, held] = self.key
        if entry.digest != self._digest:
            self._compare_arguments(replay, entry)

    def _compare_arguments(self, replay: Replay, entry: Entry) -> None:
        """Stop, unless the arguments are only written differently, or the call has a name."""
        function = partial(self.function, None) if self.takes_transaction else self.function
        if recorded := as_recorded(function, (self.args, self.kwargs), entry.digest):
            self.args, self.kwargs = recorded  # the paths of its changes refer to these
            return
        problem = "has other arguments than when it ran"
        unreached = replay.unreached
        series = self.key.rpartition("#")[0]
        if self.name in replay.workflow.removed:  # the entry may belong to the removed call
            replay.differs(self.key, f"{problem}, and `removed` names it", DROP_ONE)
        elif (series, self._digest) in unreached.displaced or unreached.has_call(
            series, self._digest
        ):
            replay.differs(self.key, problem, f"{NEW_NAME}; {DROP_ONE}; {SORT}")
        elif self._options._name is None:
            hint = other_arguments_hint(f"awa.step.options(name={self.name!r})")
            replay.differs(self.key, problem, hint)
        else:
            unreached.displaced[series, entry.digest] = self.key
            unreached.taken_over[self.key] = NEW_ARGUMENTS

    def due_s(self, replay: Replay) -> float | None:
        return RECORDED_S if self.key in replay.journal.entries else self._retry_at_s

    def rank(self, replay: Replay, ranks: Mapping[str, int]) -> int | None:
        return ranks.get(self.key) if self.key in replay.journal.entries else None

    def end(self, replay: Replay) -> str | None:
        if self.key in replay.journal.entries:
            return self.key
        self._retry_at_s = None  # the pause is over
        self._runs_here = False
        if self.waiters:
            self.note_parked(replay)
        return None

    def note_parked(self, replay: Replay) -> None:
        if self.due_s(replay) is None:
            replay.steps[self] = None

    def note_left(self, replay: Replay) -> None:
        replay.steps.pop(self, None)
        for task, running in replay.running.items():
            if running is self:
                self.waits &= replay.branches.waits_for_cancelled
                task.cancel()
                replay.branches.cancelled_steps.append(task)

    def new_entry(self) -> Entry:
        """Return its entry, without a value."""
        entry = Entry(self.key, "step", self._digest, function=self._identity, is_kept=True)
        entry.compensates = self._compensates
        entry.branch = self._position
        return entry

    async def run(self, replay: Replay, host: Host) -> None:
        """Make one attempt, and add its outcome to the journal, or stop the replay."""
        entry = self.new_entry()
        token = CURRENT_REPLAY.set(None)
        self.threads: set[Future[None]] = set()
        self.followers: list[NewJob] = self.followers if self._has_run else []
        self._has_run = True
        step_token = CURRENT_STEP.set(self)
        state = state_of(self, replay.workflow) if replay.unreached.displacing else None
        try:
            replay.admit_step()
            call = partial(self._call, replay, host, entry)
            if tracing.step is nullcontext:
                await host.run_step(entry, self, call)
            else:
                with tracing.step(self.key):
                    await host.run_step(entry, self, call)
        except Stopped:
            replay.note_stop(None)
            return
        except Exception as problem:
            if not self._note_failure(replay, entry, problem):
                with suppress(AttributeError):  # a frozen dataclass
                    problem.add_note(f"in step {self.key}")
                replay.note_stop(problem)
                return
        finally:
            try:
                CURRENT_REPLAY.reset(token)
                CURRENT_STEP.reset(step_token)
            except ValueError:  # the garbage collector closes it in another context
                pass
        # State that the step itself changes can't identify a call.
        if state is not None and state != state_of(self, replay.workflow):
            replay.unreached.displacing.clear()
        if entry.key == self.key:
            self._arguments = self._objects = None
        try:  # noqa: SIM105 -- faster than `suppress`
            replay.add(entry)
        except Stopped:
            pass
        if self.takes_transaction and entry.type == "step":
            del replay.new[self.key]

    async def _call(self, replay: Replay, host: Host, entry: Entry, *transaction: object) -> None:
        if transaction:  # it may have waited for its connection
            replay.admit_step()
        if self._has_objects and self._arguments is None:
            is_as_called = not replay.running or call_digest(self.args, self.kwargs) == self._digest
            self._arguments = Snapshot((self.args, self.kwargs), is_as_called=is_as_called)
        if not self._is_plain and self._objects is None:
            self._objects = watch(replay, self, self._arguments)
        is_alone = self._runs_here and self.waits
        if self.is_async:
            work = self._coroutine(replay, transaction)
            if (scopes := STEP_SCOPES.get()) is not None:
                work = scopes.run(work, is_alone=is_alone)
        else:
            call = partial(self.function, *transaction, *self.args, **self.kwargs)
            work = awaited(host.call_in_thread(call, replay.admit_step, is_alone=is_alone))
        timeout_s = self._options._timeout_s
        try:
            result = await (work if timeout_s is None else within(timeout_s, work))
        except asyncio.CancelledError, TimeoutError:
            # Whatever the workflow does next may be meant to undo what the thread is still doing.
            if (calls := still_running(self)) and self.waits:
                log.warning(
                    "job %d (%s) waits for the thread of its cancelled step %s; to continue while "
                    "it runs, pass wait=False to awa.first or awa.step.options",
                    replay.job.id,
                    replay.job.kind,
                    self.key,
                )
                await outlast(self, calls)
            raise
        if isinstance(result, _MAY_DECIDE) and (decision := decision_in(result)) is not None:
            try:
                raise decision
            finally:
                del decision, result  # the traceback refers to this frame
        try:
            entry.value, entry.classes, details, self._value = self.reader.write_step(result)
        except Exception as problem:  # the work is done, so no error may lead to a retry
            replay.refuse(
                f"the result of step {self.key} can't be stored: {reason_of(problem)}",
                self.reader.remedy,
            )
        if details or self.followers or not self._is_plain:
            entry.notes = self._notes(replay, details)

    def _coroutine(self, replay: Replay, transaction: tuple[object, ...]) -> Any:
        try:
            return self.function(*transaction, *self.args, **self.kwargs)
        except TypeError as problem:  # the arguments don't fit
            # The name alone doesn't decide, because the application may have such a class too.
            if not transaction and first_annotation(self.function) == "Transaction":
                message = f"step {self.key} can't be called: {problem}"
                replay.refuse(message, f"if it takes an awa.Transaction, {IMPORT_HINT}")
            raise

    def _notes(self, replay: Replay, details: Details | None) -> str | None:
        others = [step for step in replay.running.values() if step is not self]
        arguments = filter(None, (step._arguments for step in others))
        if self._objects is not None:
            self._objects.warn_of_changes()
        try:
            changes = self._arguments and self._arguments.changes(arguments)
        except Exception as problem:  # a retry would repeat the finished step
            message = f"step {self.key} has changed its arguments in a way that can't be stored"
            replay.refuse(f"{message}: {reason_of(problem)}", "change a copy")
        added = replay.followers()  # a test's eager jobs have run in the step, too
        return as_notes(
            details=details,
            held=self._held,
            changes=changes,
            followers=[write_job(job).decode() for job in self.followers if job in added],
            lambdas=lambdas_around(self.function, replay.workflow),
        )

    def _note_failure(self, replay: Replay, entry: Entry, problem: Exception) -> bool:
        """Store a failure in the entry. Returns False if the workflow's attempt must end."""
        limit = self._options._max_attempts
        terminal = terminal_error_in(problem)
        if isinstance(terminal, WorkflowError) or decision_in(problem) is not None:
            return False
        has_tried_to_commit = self.takes_transaction and entry.value is not None
        if has_tried_to_commit and (isinstance(problem, Conflict) or is_lost_connection(problem)):
            return False  # the step may have committed; the next attempt reads that in the journal
        free_soon(replay.causes.get(self))
        replay.causes[self] = problem
        if terminal is not None:
            problem = terminal
        else:
            if limit is None:
                return False
            self._failures += 1
            problem = StepFailed(self.key, self._failures, type(problem).__name__, text_of(problem))
            if self._failures < limit:
                pause_s = Backoff(1.0, BACKOFF_MAX_S).after(self._failures - 1)
                entry.key = f"{self.key}{OUTCOME}{self._failures}"
                entry.wake_at_s = self._retry_at_s = replay.clock() + pause_s
                # Don't log the error's text, which may contain a secret that the console masks.
                message = "job %d (%s) tries step %s again in %g s after %s"
                job = replay.job
                log.warning(message, job.id, job.kind, self.key, pause_s, problem.error_kind)
        entry.value = write_error(problem)
        entry.type = "failed_step"
        entry.classes = None
        with suppress(Stopped):
            entry.notes = self._notes(replay, None) if entry.key == self.key else None
        return True
