"""Check an operation before it is submitted, and show the equivalent commands.

The form contains the plan token of the preview, so an operator submits what was shown, or nothing.
"""

import json
import shlex
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from fastapi import Request, Response

from awa.batch import control as batch_control
from awa.batch import read as batch_read
from awa.batch import service, wording
from awa.batch.api.operations import confirmed
from awa.batch.drift import Drift, PlanDrifted, drift_between, offer_rest
from awa.batch.fleet.previews import tokens_in
from awa.batch.kinds.base import UNDO, Kind
from awa.batch.pages.form import PRIORITY_FIELD, RATE_FIELD, read_pace
from awa.batch.pages.trial import FIELDS as TRIAL_FIELDS
from awa.batch.pages.trial import trial_option
from awa.batch.plan import Count, Plan, PlanExpired, PlanSubject
from awa.batch.trial import KINDS_WITHOUT_RUNS
from awa.core.checks import PRIORITY_DEFAULT
from awa.core.db.run import Connection
from awa.core.engine import runtimes
from awa.core.engine.confirm import unconfirmed_warning
from awa.core.errors import TooSlow, ValidationError
from awa.core.query import remarks
from awa.toolkit.console import pages as console
from awa.toolkit.console.pages import go
from awa.toolkit.fleet import Target, each, for_database
from awa.toolkit.http.context import actor_of, served
from awa.toolkit.http.fleet import changing_all, reading_all, unreachable
from awa.toolkit.http.forms import Form
from awa.toolkit.http.paths import local_path

CHECK_MAX_MS: Final = 20_000
REASON_FIELD: Final = "reason"
ALL_FIELD: Final = "all"
PLAN_FIELD: Final = "plan"
_TOO_OLD: Final = "the preview has expired"

Row = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Check:
    """A preview, and what an operator should know before submitting it."""

    preview: Row
    button: str
    icon: str
    warnings: list[str]
    effects: list[str]
    undoable: bool
    needs_admin: bool

    @property
    def jobs(self) -> int:
        """The number of jobs that would change."""
        return self.count.changing

    @property
    def count(self) -> Count:
        """The operation to compare with the plan token."""
        seen, by = self.preview, self.preview["breakdown"]
        return Count(seen["total_matched"], seen["noop"], by["queue"], by["state"])


@dataclass(frozen=True, slots=True)
class Refusal:
    """Why nothing was submitted; the page is shown again with it."""

    status: int = 200
    plan: Plan | None = None
    """The plan that was checked, if the page should say what has changed since."""
    drift: Drift | None = None
    lapsed: str | None = None
    slow: TooSlow | None = None
    problems: dict[str, str] = field(default_factory=dict)


async def check(target: Target, spec: Kind, preview: Callable[[], Awaitable[Row]]) -> Check:
    """Preview an operation, and add warnings and consequences.

    The preview comes last, because it leaves its own time limits in the transaction.
    """
    own = remarks.by_database(await each(target, lambda conn: _warnings(conn, spec)))
    seen = await preview()
    warnings = list(dict.fromkeys(seen["warnings"] + own))
    jobs = seen["total_matched"] - seen["noop"]
    command, effects = spec.command(jobs), wording.effects(spec, jobs)
    return Check(seen, command, spec.icon, warnings, effects, spec.undoable, spec.needs_admin)


async def submit_checked(
    request: Request,
    form: Form,
    subject: PlanSubject,
    submit: Callable[..., Awaitable[Row]],
) -> Response | Refusal:
    """Submit what was checked, and open the page of the operation.

    `submit` receives a connection and the options as keyword arguments.
    """
    async with reading_all(request) as target:
        try:
            plan, now = await service.unsealed(target, form.get(PLAN_FIELD), subject)
        except ValidationError:
            return Refusal(409, lapsed="the preview was for another operation")
        previewed = tokens_in(form.get(PLAN_FIELD), target) if isinstance(target, Mapping) else {}
        if names := ", ".join(name for name in unreachable(request) if name in previewed):
            return Refusal(409, lapsed=f"{names} can no longer be reached")
        key = f"console:{plan.nonce}"
        found = await each(target, lambda conn: batch_read.submitted_with(conn, key))
    earlier = next(filter(None, found.values()), None)
    if earlier is not None:  # the button was pressed twice
        return go(
            request, "/operations/{}", earlier, notice="This operation has already been submitted."
        )
    try:
        plan.check_fresh(now)
        options, problems = _options(form, subject, plan)
        if problems:
            return Refusal(422, plan=plan, problems=problems)
        async with changing_all(request) as target:
            operation = await submit(
                target,
                actor=actor_of(request).name,
                idempotency_key=key,
                plan_token=form.get(PLAN_FIELD),
                plan_limits=served(request).settings.plan_limits,
                plan_max_ms=CHECK_MAX_MS,
                **options,
            )
    except PlanDrifted as error:
        if name := (error.details or {}).get("database"):
            return Refusal(409, lapsed=f"{name} had {error.drift.sentence()}")
        return Refusal(409, plan=plan, drift=error.drift)
    except PlanExpired:
        return Refusal(409, plan=plan, lapsed=_TOO_OLD)
    except TooSlow as error:
        return Refusal(503, slow=error)
    late = (await confirmed(request, operation)).get("unconfirmed", [])
    notice = "\n".join(["Submitted.", *unconfirmed_warning(late)])
    return go(request, "/operations/{}", operation["id"], notice=notice)


def form_context(
    request: Request, form: Form | None, refusal: Refusal, check: Check | None
) -> dict[str, Any]:
    """Return what the templates of a check need, besides the fields of their own page."""
    drift = refusal.drift
    if refusal.plan is not None and check is not None:
        planned = refusal.plan.count
        tolerance = served(request).settings.plan_limits.tolerance(planned.jobs)
        drift = drift or drift_between(planned, check.count, tolerance)
        check = replace(check, button=offer_rest(planned, check.jobs) or check.button)
    return {
        "check": check,
        "drift": drift,
        "lapsed": refusal.lapsed,
        "form_problems": refusal.problems,
        "reason": form.get(REASON_FIELD) if form else "",
        "pace": {
            name: form.get(name) if form else ""
            for name in (RATE_FIELD, PRIORITY_FIELD, *TRIAL_FIELDS)
        },
        "can_try": check is not None and check.preview["op_kind"] not in KINDS_WITHOUT_RUNS,
        "confirmed_all": form is not None and ALL_FIELD in form,
        "must_be_typed": check is not None and console.must_be_typed(check.jobs),
    }


def _options(form: Form, subject: PlanSubject, plan: Plan) -> tuple[Row, dict[str, str]]:
    """Return the options and the problems of the form."""
    options: Row = {"reason": form.get(REASON_FIELD) or None, "hold_jobs": "hold_jobs" in form}
    problems: dict[str, str] = {}
    try:
        pace = read_pace(form)
        options["priority"] = pace.priority or PRIORITY_DEFAULT
        options["max_rows_per_second"] = pace.max_rows_per_second
        options["trial"] = trial_option(form, subject.op_kind)
    except ValidationError as error:
        problems |= {problem.field: problem.message for problem in error.fields}
    if subject.op_kind != UNDO and subject.filter.is_empty() and ALL_FIELD not in form:
        problems[ALL_FIELD] = "Confirm that you want to change every job."
    if not console.is_confirmed(form, plan.count.changing):
        problems[console.TYPED_FIELD] = "The number doesn't match. Nothing was submitted."
    return options, problems


async def _warnings(conn: Connection, spec: Kind) -> list[str]:
    warnings = []
    queue = getattr(spec, "queue", None)
    if queue is not None:
        warnings += await remarks.about_target(conn, queue, needs_worker=True)
    hold = await batch_control.present_hold(conn)
    if hold["held"]:
        why = f" (“{hold['reason']}”)" if hold["reason"] else ""
        warnings.append(
            f"{hold['held_by']} put all operations on hold{why}. This one will wait until they "
            "are released."
        )
    if await runtimes.leader(conn) is None:
        warnings.append(
            "No maintenance leader is running, so the operation waits until you start a worker "
            "or awa maintenance run."
        )
    return warnings


# The default options.
_DEFAULT_OPTIONS: Final = {
    "priority": PRIORITY_DEFAULT,
    "max_rows_per_second": None,
    "max_jobs": None,
    "hold_jobs": False,
}
_CURL_NOTE = "AWA_TOKEN holds an API token with the role operator."


@dataclass(frozen=True, slots=True)
class Command:
    """An equivalent command for the shell, curl or Python."""

    name: str
    text: str
    note: str = ""


def submit_commands(request: Request, operation: Mapping[str, Any]) -> list[Command]:
    """Return the commands that submit the same operation."""
    return [
        Command(
            "Command line",
            for_database(_cli(operation), served(request).name),
            "Shows the preview and asks for confirmation. Add --yes to skip the question.",
        ),
        Command("curl", _curl(request, operation), _CURL_NOTE),
        Command("Python", _python(request, operation)),
    ]


def undo_commands(request: Request, operation: Mapping[str, Any]) -> list[Command]:
    """Return the commands that undo an operation."""
    wanted = str(operation["id"])
    path = f"/api/batch-ops/{wanted}/undo"
    return [
        Command(
            "Command line",
            for_database(f"awa batch-ops undo {wanted}", served(request).name),
            "Shows the preview and asks for confirmation. Add --yes to skip the question.",
        ),
        Command("curl", " \\\n  ".join(_posted(request, path, {})), _CURL_NOTE),
        Command("Python", f"undo = await {_client(request)}.undo_batch_operation({wanted!r})"),
    ]


def _posted(request: Request, path: str, body: Mapping[str, Any]) -> list[str]:
    url = f"{request.url.scheme}://{request.url.netloc}{local_path(request, path)}"
    lines = [f"curl -fsS {shlex.quote(url)}"]
    lines.append('-H "Authorization: Bearer $AWA_TOKEN"')
    lines.append("-H 'Content-Type: application/json'")
    lines.append(f"-d {shlex.quote(_json(body))}")
    return lines


def _cli(operation: Mapping[str, Any]) -> str:
    words = [
        "awa batch-ops submit",
        f"--op-kind {shlex.quote(operation['op_kind'])}",
        f"--filter {shlex.quote(_json(operation['filter']))}",
        f"--spec {shlex.quote(_json(operation['spec']))}",
    ]
    if _is_empty(operation["filter"]):
        words.append("--all")
    if operation.get("reason"):
        # With "=", because a reason may begin with a dash.
        words.append(f"--reason={shlex.quote(operation['reason'])}")
    options = _changed_options(operation)
    if trial := options.pop("trial", None):
        options |= {"trial": trial["jobs"], "min_success": trial["min_success"]}
    words += [
        f"--{name.replace('_', '-')} {value}".removesuffix(" True")
        for name, value in options.items()
    ]
    return " ".join(words)


def _curl(request: Request, operation: Mapping[str, Any]) -> str:
    return " \\\n  ".join(_posted(request, "/api/batch-ops", _body(operation)))


def _client(request: Request) -> str:
    context = served(request)
    return "fleet" if context.members else f"fleet[{context.name!r}]" if context.name else "client"


def _python(request: Request, operation: Mapping[str, Any]) -> str:
    arguments = [repr(operation["op_kind"]), repr(dict(operation["spec"]))]
    arguments.append(f"filter={dict(operation['filter'])!r}")
    if _is_empty(operation["filter"]):
        arguments.append("allow_all=True")
    if operation.get("reason"):
        arguments.append(f"reason={operation['reason']!r}")
    arguments += [f"{name}={value!r}" for name, value in _changed_options(operation).items()]
    inner = "".join(f"    {argument},\n" for argument in arguments)
    return f"operation = await {_client(request)}.submit_batch_operation(\n{inner})"


def _body(operation: Mapping[str, Any]) -> dict[str, Any]:
    body = {name: operation[name] for name in ("op_kind", "filter", "spec")}
    if _is_empty(operation["filter"]):
        body["all"] = True
    if operation.get("reason"):
        body["reason"] = operation["reason"]
    return body | _changed_options(operation)


def _changed_options(operation: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options that aren't the defaults. A past start time is left out."""
    trial = operation.get("trial")
    tried = {"trial": {name: trial[name] for name in ("jobs", "min_success")}} if trial else {}
    return tried | {
        name: operation[name]
        for name, default in _DEFAULT_OPTIONS.items()
        if name in operation and operation[name] != default
    }


def _is_empty(given: Mapping[str, Any]) -> bool:
    return not any(name != "ids" or value for name, value in given.items())


def _json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)
