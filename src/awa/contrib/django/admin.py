"""Admin pages for jobs and queues. Bulk actions show a preview and submit a batch operation.

They call the same functions as the console instead of the ORM, whose counts and offsets would read
the whole backlog.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import closing
from datetime import UTC, datetime
from typing import Any, Final
from urllib.parse import urlencode
from uuid import uuid4

from django import forms
from django.conf import settings
from django.contrib import admin, messages
from django.core.exceptions import PermissionDenied
from django.db import DEFAULT_DB_ALIAS, connections
from django.shortcuts import redirect
from django.template.response import TemplateResponse
from django.urls import path, reverse
from django.utils.timezone import get_current_timezone

from awa.batch import headline, kinds, preview_outline
from awa.batch.preview.preview import preview
from awa.batch.request import holds
from awa.batch.request.records.read import operations_page
from awa.batch.submit.submit import submit
from awa.bridge.django import conninfo_of
from awa.contrib.django import stopped_keys
from awa.contrib.django.models import Job, Queue
from awa.core.checks import check_queue
from awa.core.db.commits import take_unreplicated_error
from awa.core.db.errors import mapped_errors
from awa.core.db.pool import connect
from awa.core.engine.confirm import unconfirmed_warning
from awa.core.errors import AwaError, Conflict, Forbidden, NotFound, ValidationError
from awa.core.json import to_text
from awa.core.query.redaction.masking import Mask, masking
from awa.core.query.searching import search, search_text
from awa.core.settings import Settings
from awa.core.states import JobState
from awa.core.units.formatting import brief, counted, quantity
from awa.core.warning_codes import Code, having
from awa.jobs import read as jobs
from awa.jobs import wait_reasons
from awa.queues import read as queues
from awa.queues import service
from awa.toolkit.portal import Portal

OPERATIONS_MAX_ROWS: Final = 5
_STATES: Final = ("available", "scheduled", "retryable", "running", "failed")


class _Pages(admin.ModelAdmin):
    def has_add_permission(self, request: Any) -> bool:
        return False

    def _path(self, route: str, view: Callable[..., Any], name: str) -> Any:
        """Return a URL pattern whose view checks permissions and shows Awa's errors."""

        def checked(request: Any, **parts: Any) -> Any:
            if not self.has_view_permission(request):
                raise PermissionDenied
            try:
                return view(request, **parts)
            except AwaError as error:
                messages.error(request, str(error))
                response = self._render(request, "base", "Error")
                statuses = {ValidationError: 400, Forbidden: 403, NotFound: 404}
                response.status_code = statuses.get(type(error), 503)
                return response

        name = f"awa_{self.opts.model_name}_{name}"
        return path(route, self.admin_site.admin_view(checked), name=name)

    def _render(self, request: Any, template: str, title: str, **context: Any) -> Any:
        request.current_app = self.admin_site.name
        context |= self.admin_site.each_context(request) | {"title": title, "opts": self.opts}
        return TemplateResponse(request, f"admin/awa/{template}.html", context)

    def _redirect(self, name: str, **query: str) -> Any:
        url = reverse(f"admin:awa_{name}", current_app=self.admin_site.name)
        return redirect(f"{url}?{urlencode(query)}" if query else url)

    def _bulk_actions(self, request: Any) -> dict[str, str]:
        return {
            name: kind.title for name, kind in kinds.KINDS.items() if _may_submit(request, kind)
        }

    def _nothing_selected(self, request: Any) -> Any:
        messages.warning(request, f"Select an action and at least one {self.opts.verbose_name}.")
        return redirect(request.get_full_path())


@admin.register(Job)
class JobAdmin(_Pages):
    """Search jobs, read one, and change many."""

    def get_urls(self) -> list[Any]:
        return [
            self._path("", self._list, "changelist"),
            self._path("<int:job_id>/", self._detail, "change"),
            self._path("operation/", self._operation, "operation"),
        ]

    def _list(self, request: Any) -> Any:
        try:
            query = _search(request)
        except ValidationError as error:
            messages.error(request, str(error))
            return self._render(request, "jobs", "Jobs")
        if request.method == "POST":
            action = request.POST.get("action")
            ids = request.POST.getlist("selected")
            every = "all" in request.POST
            if not action or not (ids or every):
                return self._nothing_selected(request)
            # `frozen` has times instead of ages, so the preview and the submission agree.
            q = query.frozen if every else f"id:{','.join(ids)}"
            return self._redirect("job_operation", action=action, q=q)
        rows, cursor = _run(jobs.page, query.filter, cursor=request.GET.get("cursor"), mask=_mask())
        _run(wait_reasons.add, rows)
        operations, _ = _run(operations_page, limit=OPERATIONS_MAX_ROWS)
        return self._render(
            request,
            "jobs",
            "Jobs",
            columns=("ID", "Kind", "Arguments", "Queue", "State", "Priority", "Attempts", "Run at"),
            rows=_with_arguments(rows),
            cursor=cursor,
            states={state: query.having("state", f"state:{state}") for state in JobState},
            actions=self._bulk_actions(request),
            stops=_run(stopped_keys.of_all_keys),
            operations=[{**row, "headline": headline(row)} for row in operations],
        )

    def _detail(self, request: Any, job_id: int) -> Any:
        job = _run(jobs.detail, job_id, mask=_mask())["job"]
        fields = {
            name.replace("_", " "): to_text(value) if isinstance(value, dict | list) else value
            for name, value in job.items()
            if name != "errors" and value not in (None, {}, [])
        }
        stops = _run(stopped_keys.of_job, job_id)
        return self._render(
            request, "job", f"Job {job_id}", fields=fields, errors=job["errors"], stops=stops
        )

    def _operation(self, request: Any) -> Any:
        """Show the fields of an operation, then its preview, and submit it on confirmation."""
        kind = kinds.get(request.GET.get("action"))
        query = _search(request)
        if not _may_submit(request, kind):
            raise PermissionDenied
        query.refuse_bare_words()
        form = _SpecForm(kind, request.GET)
        page = {"form": form, "selection": search_text.sentence(query.filter)}
        if form.is_valid():
            operation = kind.name, query.filter, form.spec.to_json()
            if request.method == "POST" and _try_submit(request, *operation):
                return self._redirect("job_changelist")
            plan = _run(preview, *operation, plan_limits=Settings.from_env().plan_limits)
            choice = holds.from_form(request.POST)
            page["can_hold"] = kind.can_hold and JobState.AVAILABLE in kind.eligible
            page["proposes_hold"] = kind.holds_by_default
            page["is_held"] = kind.holds_by_default if choice is None else choice
            page["holds_late"] = bool(having(plan["warnings"], Code.LATE_HOLD))
            outline = preview_outline(plan)
            command = form.spec.command(outline.jobs)
            idempotency_key = uuid4()  # sending the form twice submits one operation
            page |= {"preview": plan, "command": command, "key": idempotency_key}
            page |= {"facts": outline.facts, "remarks": [note.text for note in outline.remarks]}
            page["sample"] = _with_arguments(plan["sample"])
        return self._render(request, "operation", kind.title, about=kind.__doc__, **page)


@admin.register(Queue)
class QueueAdmin(_Pages):
    """List, pause and resume queues, and change all their jobs."""

    def get_urls(self) -> list[Any]:
        return [self._path("", self._list, "changelist")]

    def _list(self, request: Any) -> Any:
        if request.method == "POST":
            return self._act(request)
        query = request.GET
        page, cursor = _run(queues.page, cursor=query.get("cursor"), search=query.get("q") or None)
        rows: list[dict[str, Any]] = [dict(row) for row in page]
        for row in rows:
            row["q"] = search_text.write({"queue": row["queue"]})
            row["counts"] = {state: counted(row["depth"][state]) for state in _STATES}
        actions = {name: f"Jobs: {title}" for name, title in self._bulk_actions(request).items()}
        if self.has_change_permission(request):
            actions = {"pause": "Pause", "resume": "Resume"} | actions
        return self._render(
            request,
            "queues",
            "Queues",
            rows=rows,
            cursor=cursor,
            columns=("Queue", "Status", "Workers", *_STATES),
            actions=actions,
            stops=_run(stopped_keys.of_all_keys),
        )

    def _act(self, request: Any) -> Any:
        action = request.POST.get("action")
        names = [check_queue(name) for name in request.POST.getlist("selected")]
        if not (action and names):
            return self._nothing_selected(request)
        if action not in ("pause", "resume"):
            q = search_text.write({"queues": names})
            return self._redirect("job_operation", action=action, q=q)
        if not self.has_change_permission(request):
            raise PermissionDenied
        for name in names:
            if action == "pause":
                _run(service.pause, name, request.user.get_username())
            else:
                _run(service.resume, name)
        messages.success(request, f"{action.title()}d {quantity(len(names), 'queue')}.")
        return redirect(request.get_full_path())


class _SpecForm(forms.Form):
    """The fields of an operation kind. `spec` is set if they are valid."""

    def __init__(self, kind: type[kinds.Kind], query: Any) -> None:
        schema = kind.model_json_schema()
        # An unbound form is never valid, so the page shows its fields without errors or a preview.
        is_bound = "preview" in query or _needs_no_input(kind)
        super().__init__(query if is_bound else None)
        self._kind = kind
        for name, field in schema["properties"].items():
            # An optional field has the schema `anyOf: [its type, null]`. `oneOf` lists choices.
            inner_type = field.get("anyOf", [{}])[0]
            values = (field | inner_type).get("oneOf", ())
            choices = [(choice["const"], choice["title"]) for choice in values]
            self.fields[name] = forms.CharField(
                label=field["title"],
                help_text=field.get("description", ""),
                required=False,
                widget=forms.Select(choices=[("", ""), *choices]) if choices else None,
            )

    def clean(self) -> None:
        try:
            self.spec = self._kind.parse_form({k: v for k, v in self.cleaned_data.items() if v})
        except ValidationError as error:
            for problem in error.fields:
                self.add_error(
                    problem.field if problem.field in self.fields else None, problem.message
                )


def _needs_no_input(kind: type[kinds.Kind]) -> bool:
    try:
        kind.parse_form({})
    except ValidationError:
        return False
    return True


def _may_submit(request: Any, kind: type[kinds.Kind]) -> bool:
    right = "awa.delete_job" if kind.is_for_admins() else "awa.change_job"
    return bool(request.user.has_perm(right))


def _try_submit(request: Any, *operation: Any) -> bool:
    """Submit the previewed kind, filter and spec. Returns False if it needs a new preview."""
    try:
        row = _run(
            submit,
            *operation,
            actor=request.user.get_username(),
            allow_all=True,  # the user has confirmed the preview, even if its filter is empty
            plan_limits=Settings.from_env().plan_limits,
            plan_token=request.POST.get("plan_token", ""),
            idempotency_key=request.POST.get("key"),
            reason=request.POST.get("reason") or None,
            hold_jobs=holds.from_form(request.POST),
        )
    except (Conflict, ValidationError) as error:
        messages.error(request, error.message)
        return False
    messages.success(request, f"Submitted operation {row['id']}.")
    for warning in unconfirmed_warning(row.get("unconfirmed", [])):
        messages.warning(request, warning)
    return True


def _search(request: Any) -> search.Search:
    with masking(_mask(), searchable=False):
        query = search.parse(request.GET.get("q", ""), now=datetime.now(UTC))
    if request.method == "GET":
        for warning in query.warnings(get_current_timezone()):
            messages.warning(request, warning)
    return query


def _with_arguments(rows: Iterable[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Add the arguments of masked jobs as one short line."""
    return [{**row, "arguments": brief(row.get("args", {}))} for row in rows]


def _mask() -> Mask:
    return Mask.of(Settings.from_env().masked_keys)


def _run[T](function: Callable[..., Awaitable[T]], *args: Any, **kwargs: Any) -> T:
    """Call a function with a connection to the database of the first Awa backend."""
    if hasattr(settings, "TASKS"):
        from awa.contrib.django.clients import backends, connection_string

        url = connection_string(
            next((backend.database for backend in backends()), DEFAULT_DB_ALIAS)
        )
    else:  # a Celery project may lack Django's tasks framework
        url = conninfo_of(connections[DEFAULT_DB_ALIAS])

    async def call() -> T:
        async with await connect(url) as conn:
            result = await function(conn, *args, **kwargs)
        if unreplicated := take_unreplicated_error(conn):
            raise unreplicated
        return result

    # Filters on masked values are refused, because their matches would reveal the values.
    with mapped_errors(), masking(_mask(), searchable=False), closing(Portal()) as portal:
        return portal.run(call())
