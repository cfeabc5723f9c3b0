"""The part of `client.bulk` that is the same for all kinds of operation."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final, Literal, Unpack, cast, overload
from uuid import UUID

from awa.batch import kinds
from awa.batch.client import OperationMethods, omissions
from awa.batch.request.options import Options, SubmitOptions
from awa.batch.rows import BulkPreview, Operation, Preview
from awa.batch.submit import repeats, submit
from awa.core import lazy
from awa.core.errors import (
    FieldProblem,
    Forbidden,
    ValidationError,
    invalid_field,
    invalid_fields,
)
from awa.core.pydantic_errors import unknown_field
from awa.core.query.filter import JobFilter
from awa.core.warning_codes import with_plain_warnings

if TYPE_CHECKING:
    from awa.batch.cli.preview import preview_text
else:
    preview_text = lazy.name("awa.batch.cli.preview", "preview_text")

# An `Operation` and a `BulkPreview`, or coroutines that return them if the client is async.

_OPTIONS: Final = ("allow_all", *SubmitOptions.__annotations__)
_KEYS_OF_A_PREVIEW: Final = frozenset({"op_kind", "spec", "filter", "plan_token"})


class BulkBase[OperationResult, PreviewResult]:
    """Previews, submits, controls and undoes operations through the methods of a client."""

    def __init__(
        self, client: OperationMethods, run: Callable[[Coroutine[Any, Any, Any]], Any]
    ) -> None:
        """`run` turns a coroutine into the result of a method. A blocking client waits in it."""
        self._client = client
        self._run = run

    def submit(
        self,
        preview: Mapping[str, Any],
        *,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult:
        """Submit the change or the undo that a preview shows.

        Relative times, such as `age:>1h`, keep the meaning that they had in the preview, and jobs
        that have arrived since are left out. The maintenance leader carries out the operation.

        Repeating the call with the same preview and options returns the first operation, even in
        another process. If that operation was stopped, has failed or was undone, the call creates
        a new operation. If it ended at its `max_jobs`, a warning names the call that continues it.

        Args:
            preview: The result of a call with `preview=True`. By default, it is valid for an hour.
            allow_all: Confirm that the preview's empty search is meant to select every job.
            **options: The options of `submit_batch_operation`. Don't pass a `plan_token`, because
                the preview has its own. An `idempotency_key` identifies a repeated call, instead of
                the preview.

        Returns:
            The operation. Pass it to `wait`.

        Raises:
            ValidationError: If an option is invalid, or the preview has been modified.
            Forbidden: If the preview was made by a database role that may not submit operations.
            PlanDrifted: If considerably more jobs match than in the preview.
            PlanExpired: If the preview has expired.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> preview = await client.bulk.move_queue("queue:mail", queue="slow", preview=True)
            >>> preview["summary"].splitlines()[0]
            '1 job would be moved from mail to slow.'
            >>> operation = await client.bulk.submit(preview, reason="blocks password resets")
        """
        return cast("OperationResult", self._run(self._submit(preview, allow_all, options)))

    def wait(
        self,
        operation_or_id: Mapping[str, Any] | UUID | str,
        timeout: float | timedelta | None = None,
    ) -> OperationResult:
        """Wait until an operation has completed, failed or been cancelled.

        Waiting doesn't run the operation, so a worker or another process with the maintenance role
        must be running. The call keeps waiting while the operation is paused or needs an approval.

        Args:
            operation_or_id: The operation, its ID, or a unique prefix of the ID.
            timeout: How long to wait, in seconds or as a timedelta. None waits indefinitely.

        Returns:
            The operation. Check its `state`, because "failed" and "cancelled" raise no exception.
            `processed`, `skipped` and `errored` count its jobs. In a fleet, also check `missing`,
            which lists the databases that never received the operation.

        Raises:
            NotFound: If the operation doesn't exist.
            TimeoutError: If the operation hasn't ended in time. It isn't cancelled.
        """
        waiting = self._client.wait_batch_operation(_id_of(operation_or_id), timeout=timeout)
        return cast("OperationResult", self._run(waiting))

    def get(self, operation_or_id: Mapping[str, Any] | UUID | str) -> OperationResult:
        """Return an operation with its current progress.

        Args:
            operation_or_id: The operation, its ID, or a unique prefix of the ID.

        Returns:
            The operation with its `state`. Each of its `total_matched` jobs counts as `pending`,
            `processed`, `skipped` or `errored`. `total_matched` is None until the leader has listed
            the jobs.

        Raises:
            NotFound: If the operation doesn't exist.
        """
        call = self._client.get_batch_operation(_id_of(operation_or_id))
        return cast("OperationResult", self._run(call))

    def pause(
        self, operation_or_id: Mapping[str, Any] | UUID | str, *, reason: str | None = None
    ) -> OperationResult:
        """Pause an operation until `resume` is called.

        The call waits for the current chunk, so the operation changes no job after it returns.

        Args:
            operation_or_id: The operation, its ID, or a unique prefix of the ID.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The operation, in the state "paused".

        Raises:
            NotFound: If the operation doesn't exist.
            Conflict: If the operation is already paused, is waiting for an approval, is being
                stopped or has ended.
        """
        call = self._client.pause_batch_operation(_id_of(operation_or_id), reason=reason)
        return cast("OperationResult", self._run(call))

    def resume(
        self, operation_or_id: Mapping[str, Any] | UUID | str, *, reason: str | None = None
    ) -> OperationResult:
        """Resume a paused operation where it left off.

        If a failed trial paused the operation, resuming overrides the trial: all remaining jobs are
        changed without further checks.

        Args:
            operation_or_id: The operation, its ID, or a unique prefix of the ID.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The operation, in the state that it had before the pause.

        Raises:
            NotFound: If the operation doesn't exist.
            Conflict: If the operation isn't paused.
        """
        call = self._client.resume_batch_operation(_id_of(operation_or_id), reason=reason)
        return cast("OperationResult", self._run(call))

    def stop(
        self, operation_or_id: Mapping[str, Any] | UUID | str, *, reason: str | None = None
    ) -> OperationResult:
        """Stop an operation permanently, after its current chunk.

        Jobs that it has changed stay changed. To restore them, call `wait` and then `undo`.

        Args:
            operation_or_id: The operation, its ID, or a unique prefix of the ID.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The operation. Its `state` is "cancelled" if it was pending or paused. Otherwise it is
            "cancelling" until the maintenance leader ends it.

        Raises:
            NotFound: If the operation doesn't exist.
            Conflict: If the operation has ended or is already being stopped.
        """
        call = self._client.cancel_batch_operation(_id_of(operation_or_id), reason=reason)
        return cast("OperationResult", self._run(call))

    @overload
    def undo(
        self,
        operation_or_id: Mapping[str, Any] | UUID | str,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        also_ran: bool = False,
        preview: Literal[False] = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult: ...

    @overload
    def undo(
        self,
        operation_or_id: Mapping[str, Any] | UUID | str,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        also_ran: bool = False,
        preview: Literal[True],
    ) -> PreviewResult: ...

    @overload
    def undo(
        self,
        operation_or_id: Mapping[str, Any] | UUID | str,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        also_ran: bool = False,
        preview: bool,
    ) -> OperationResult | PreviewResult: ...

    def undo(
        self,
        operation_or_id: Mapping[str, Any] | UUID | str,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        also_ran: bool = False,
        preview: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult | PreviewResult:
        """Restore the jobs that an ended operation has changed.

        Jobs that have run or been changed since are skipped. The undo is a new operation.

        Args:
            operation_or_id: The operation, its ID, or a unique prefix of the ID.
            filter: Restore only the jobs that match this search or filter. It is compared with
                their current values, so after a move, `queue` means the new queue.
            also_ran: For a move, also move back the jobs that have run since and are waiting again,
                for example for a retry.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            **options: Without `preview`, the options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.

        Raises:
            ValidationError: If an argument is invalid, or `preview` is combined with an option.
            NotFound: If the operation doesn't exist.
            Conflict: If the operation is still active, changed nothing, is irreversible, or is
                already undone or being undone.
        """

        async def call() -> Operation | BulkPreview:
            operation_id = _id_of(operation_or_id)
            if not _is_preview(preview, options):
                return await self._client.undo_batch_operation(
                    operation_id, filter, also_ran=also_ran, **options
                )
            return _with_summary(
                await self._client._preview_undo_with_codes(operation_id, filter, also_ran=also_ran)
            )

        return cast("OperationResult | PreviewResult", self._run(call()))

    def _change(
        self,
        op_kind: str,
        spec: Mapping[str, Any],
        filter: str | JobFilter | Mapping[str, Any] | None,
        preview: bool,
        options: Mapping[str, Any],
    ) -> OperationResult | PreviewResult:
        """Preview or submit an operation. The method of each kind calls this."""

        async def call() -> Operation | BulkPreview:
            _refuse_unknown(options, spec)
            if not _is_preview(preview, options):
                _refuse_ambiguous_priority(op_kind, spec)
                return await self._client.submit_batch_operation(
                    op_kind, spec, filter, **_with_reason(options, spec)
                )
            return _with_summary(await self._client._preview_with_codes(op_kind, spec, filter))

        return cast("OperationResult | PreviewResult", self._run(call()))

    async def _submit(
        self, preview: Mapping[str, Any], allow_all: bool, options: SubmitOptions
    ) -> Operation:
        options["plan_token"] = _plan_token(preview, options)
        if options.get("idempotency_key") is None:
            databases = self._client._databases
            options["idempotency_key"], earlier = await repeats.key_for(databases, preview, options)
            # In a fleet, submitting the key again adds the parts that are missing.
            if earlier is not None and not earlier.get("missing"):
                earlier = await submit.repeated(databases, earlier)
                return omissions.reported(repeats.with_limit_warning(earlier, preview))
        spec = preview["spec"]
        if undone := preview.get("undo_of"):
            also_ran = spec.get("also_ran", False)
            return await self._client.undo_batch_operation(
                undone, preview["filter"], also_ran=also_ran, **options
            )
        if continued := preview.get("continues"):
            return await self._client.continue_batch_operation(continued, **options)
        return await self._client.submit_batch_operation(
            preview["op_kind"],
            spec,
            preview["filter"],
            allow_all=allow_all,
            **_with_reason(options, spec),
        )

    if not TYPE_CHECKING:  # with this method, type checkers would accept any name

        def __getattr__(self, op_kind: str) -> Callable[..., Any]:
            """Return the method of a kind that isn't generated, or suggest a similar name."""
            try:
                fields = kinds.get(op_kind).spec_fields()
            except ValidationError as problem:
                raise AttributeError(str(problem)) from None

            def change(filter: Any = None, *, preview: bool = False, **options: Any) -> Any:
                spec = {name: options.pop(name) for name in fields if name in options}
                return self._change(op_kind, spec, filter, preview, options)

            return change


def _id_of(operation_or_id: Mapping[str, Any] | UUID | str) -> UUID | str:
    if not isinstance(operation_or_id, Mapping):
        return operation_or_id
    if "id" not in operation_or_id:
        raise invalid_field(
            "operation_or_id",
            "expected an operation or its ID, got a mapping without an ID",
            hint="if it is a preview, pass it to bulk.submit, which returns the operation",
        )
    return cast("UUID | str", operation_or_id["id"])


def _is_preview(preview: object, options: Mapping[str, Any]) -> bool:
    """Return the argument `preview`, after refusing the options that a preview would drop."""
    if not isinstance(preview, bool):
        raise invalid_field("preview", f"expected True or False, got {type(preview).__name__}")
    if not preview:
        return False
    problems = [
        FieldProblem(name, "a preview doesn't take this option; pass it to bulk.submit")
        for name, value in options.items()
        if value is not None and value is not False
    ]
    if problems:
        raise invalid_fields("options", problems)
    return True


def _refuse_ambiguous_priority(op_kind: str, spec: Mapping[str, Any]) -> None:
    """Refuse a retry with only a `priority`, which programs have passed with either meaning."""
    if op_kind == "retry" and spec["queue"] is None and (priority := spec["priority"]) is not None:
        raise invalid_field(
            "priority",
            "can mean the jobs' new priority, or the priority of the operation itself",
            hint=f'for the jobs, call submit_batch_operation("retry", {{"priority": {priority}}}, '
            f'filter); for the operation, call submit_batch_operation("retry", {{}}, filter, '
            f"priority={priority})",
        )


def _with_reason(options: Mapping[str, Any], spec: Mapping[str, Any]) -> dict[str, Any]:
    """Show the reason of a spec in the timeline too, unless the operation has its own."""
    return {"reason": spec.get("reason"), **options}


def _with_summary(preview: Preview) -> BulkPreview:
    return {"summary": preview_text(preview), **with_plain_warnings(preview)}


def _refuse_unknown(options: Mapping[str, Any], spec: Mapping[str, Any]) -> None:
    """Refuse a misspelt keyword, and suggest a field of the spec or an option."""
    if unknown := sorted(options.keys() - Options.__annotations__.keys()):
        names = dict.fromkeys([*spec, "preview", *_OPTIONS])
        raise invalid_fields("options", [unknown_field(name, names) for name in unknown])


def _plan_token(preview: object, options: SubmitOptions) -> str:
    """Return the token that limits an operation to the jobs of its preview."""
    if not isinstance(preview, Mapping) or not preview.keys() >= _KEYS_OF_A_PREVIEW:
        received = "another mapping" if isinstance(preview, Mapping) else type(preview).__name__
        raise invalid_field(
            "preview",
            f"expected the preview of a bulk operation, got {received}",
            hint="pass the result of a call with preview=True; other calls submit immediately",
        )
    if preview["plan_token"] is None:
        raise Forbidden(
            "the preview was made by a database role that may not submit operations",
            hint="preview and submit with the role of an operator",
        )
    if options.get("plan_token") not in (None, preview["plan_token"]):
        raise invalid_field("plan_token", "the preview has its own token; leave this option out")
    return cast("str", preview["plan_token"])
