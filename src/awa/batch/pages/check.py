"""Check an operation before it is submitted, and show the equivalent commands.

The form contains the plan token of the preview, so an operator submits what was shown, or nothing.
"""

import json
import shlex
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any, Final, cast
from uuid import UUID

from fastapi import Request, Response

from awa.batch import fleet, service
from awa.batch.api.operations import confirmed, options_of
from awa.batch.cli.equivalent_command import bulk_words
from awa.batch.kinds.base import Kind
from awa.batch.pages import python_code, turn_field
from awa.batch.pages.form import (
    OPTION_FIELDS,
    OTHER_JOBS_FIELD,
    REASON_FIELD,
    read_pace,
    trial_option,
)
from awa.batch.pages.turn_field import TURN_FIELD
from awa.batch.preview.outline import Outline, jobs_to_change, outline
from awa.batch.request import holds, wording
from awa.batch.request.options import PACE_LABELS, PREVIEWED
from awa.batch.request.plan import Count, Plan, PlanExpired, PlanSubject, tokens_in
from awa.batch.request.rivals import TurnUndecided
from awa.batch.request.trial import KINDS_WITHOUT_RUNS
from awa.batch.rows import Operation, Preview
from awa.batch.submit.drift import Drift, PlanDrifted, drift_between, offer_remaining
from awa.batch.submit.turns import Rivals
from awa.core.checks import PRIORITY_DEFAULT
from awa.core.command import Command
from awa.core.db.run import Row
from awa.core.engine.confirm import unconfirmed_warning
from awa.core.errors import TooSlow, ValidationError
from awa.core.query.searching.filter_arguments import search_words
from awa.core.states import JobState
from awa.core.warning_codes import Code, having, without
from awa.toolkit.console import pages as console
from awa.toolkit.console.context import database_url
from awa.toolkit.console.pages import go, go_to
from awa.toolkit.fleet import Target
from awa.toolkit.hints import for_console
from awa.toolkit.http.context import served
from awa.toolkit.http.fleet import target_of, unreachable
from awa.toolkit.http.forms import Form
from awa.toolkit.http.shares import Use

CHECK_MAX_MS: Final = 20_000
ALL_FIELD: Final = "all"
PLAN_FIELD: Final = "plan"
_TOO_OLD: Final = "the preview has expired"
_NEW_RIVAL: Final = "another operation has begun to take some of the jobs away"


@dataclass(frozen=True, slots=True)
class Check:
    """A preview, and what an operator should know before submitting it."""

    preview: Preview
    button: str
    spec: Kind
    effects: list[str]
    proposes_hold: bool = False
    hold_choice: bool | None = None
    """The state of the checkbox of `hold_jobs`, if the operator has changed it."""

    def with_hold(self, choice: bool | None, inherited: bool | None = None) -> Check:
        """Return the check with the operator's choice. A continuation inherits its proposal."""
        proposal = self.spec.holds_by_default if inherited is None else inherited
        check = replace(self, proposes_hold=proposal)
        if inherited:  # a hold that was asked for doesn't wait for an approval
            warnings = without(self.preview["warnings"], Code.LATE_HOLD)
            check = replace(check, preview=self.preview | {"warnings": warnings})
        is_choice = check.can_hold and choice != proposal
        return replace(check, hold_choice=choice if is_choice else None)

    @property
    def can_hold(self) -> bool:
        """True if the form has the checkbox of `hold_jobs`."""
        can_start = self.spec.can_hold and JobState.AVAILABLE in self.spec.eligible
        return can_start or self.proposes_hold

    @property
    def holds_late(self) -> bool:
        """True if the proposed hold begins only with an approval."""
        return self.proposes_hold and bool(having(self.preview["warnings"], Code.LATE_HOLD))

    @property
    def is_held(self) -> bool:
        """True if the checkbox of `hold_jobs` is selected."""
        return self.proposes_hold if self.hold_choice is None else self.hold_choice

    @property
    def outline(self) -> Outline:
        """The preview in words."""
        return outline(self.preview)

    @property
    def rivals(self) -> Rivals | None:
        """The operations that the form asks about, because they take some of the jobs away."""
        return Rivals.of(self.preview)

    @property
    def result(self) -> str:
        """What will become of the jobs."""
        return wording.prediction(self.preview["op_kind"], self.preview["spec"])

    @property
    def jobs(self) -> int:
        """The number of jobs that would change."""
        return self.count.changing

    @property
    def count(self) -> Count:
        """The counts to compare with the plan token."""
        summary = self.preview
        by = self.preview["breakdown"]
        return Count(
            summary["total_matched"], summary["noop"], by["queue"], by["state"], summary["skipped"]
        )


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


NOT_SUBMITTED: Final = Refusal()


async def check(target: Target, spec: Kind, preview: Callable[[], Awaitable[Preview]]) -> Check:
    """Preview an operation, and add warnings and consequences.

    The preview follows the warnings, because it leaves its own time limits in the transaction.
    """
    spec_warnings = await fleet.warnings(target, spec)
    summary = await preview()
    summary["warnings"] = list(dict.fromkeys(summary["warnings"] + spec_warnings))
    jobs = jobs_to_change(summary)
    effects = wording.effects(spec, jobs)
    return Check(summary, spec.command(jobs), spec, effects)


async def submit_checked(
    request: Request,
    form: Form,
    subject: PlanSubject,
    submit: Callable[..., Awaitable[Operation]],
    next_url: str | None = None,
    *,
    confirms_all: bool = False,
) -> Response | Refusal:
    """Submit what was checked, and open the page of the operation, or `next_url`.

    `submit` receives a connection and the options as keyword arguments. With `confirms_all`, an
    empty filter needs no confirmation, because an earlier operation limits the jobs.
    """
    async with target_of(request) as target:
        try:
            plan, now = await service.unsealed(target, form.get(PLAN_FIELD), subject)
        except ValidationError:
            return Refusal(409, lapsed="the preview was for another operation")
        previewed = tokens_in(form.get(PLAN_FIELD), target) if isinstance(target, Mapping) else {}
        if names := ", ".join(name for name in unreachable(request) if name in previewed):
            return Refusal(409, lapsed=f"{names} can no longer be reached")
        key = f"console:{plan.nonce}"
        earlier = await fleet.submitted_with(target, key)
    if earlier is not None:  # the button was pressed twice
        return go(
            request, "/operations/{}", earlier, notice="This operation has already been submitted."
        )
    try:
        plan.check_fresh(now)
        options, problems = _options(form, subject, plan)
        if subject.filter.is_empty() and not (confirms_all or ALL_FIELD in form):
            problems[ALL_FIELD] = "Confirm that you want to change every job."
        if problems:
            return Refusal(422, plan=plan, problems=problems)
        options |= options_of(request, idempotency_key=key, plan_token=form.get(PLAN_FIELD))
        async with target_of(request, Use.CHANGE) as target:
            operation = await submit(target, plan_max_ms=CHECK_MAX_MS, **options)
    except PlanDrifted as error:
        if name := (error.details or {}).get("database"):
            return Refusal(409, lapsed=f"{name} had {error.drift.sentence()}")
        return Refusal(409, plan=plan, drift=error.drift)
    except (PlanExpired, TurnUndecided) as error:
        lapsed = _TOO_OLD if isinstance(error, PlanExpired) else _NEW_RIVAL
        return Refusal(409, plan=plan, lapsed=lapsed)
    except TooSlow as error:
        return Refusal(503, slow=error)
    late = (await confirmed(request, operation)).get("unconfirmed", [])
    if next_url is not None:
        if operation["approval"]:
            jobs = max(operation["approval"]["jobs"] or 0, plan.count.jobs)
            next_url += f"&{OTHER_JOBS_FIELD}={jobs}"
        submitted = f"Submitted as operation {str(operation['id'])[:8]}. The dead letters are next."
        return go_to(request, next_url, notice="\n".join([submitted, *unconfirmed_warning(late)]))
    # Unless the form has asked, the other operation is newer than the preview.
    taken = [] if TURN_FIELD in form else having(operation.get("warnings", ()), Code.JOBS_TAKEN)
    notice = "\n".join(["Submitted.", *unconfirmed_warning(late), *taken])
    return go(request, "/operations/{}", operation["id"], notice=notice)


def form_context(
    request: Request,
    form: Form | None,
    refusal: Refusal,
    check: Check | None,
    kept: Mapping[str, str],
) -> dict[str, Any]:
    """Return what the templates of a check need, besides the fields of their own page.

    `kept` has the options of an earlier step, which the form shows until it is sent.
    """
    drift = refusal.drift
    if refusal.plan is not None and check is not None:
        planned = refusal.plan.count
        tolerance = served(request).settings.plan_limits.tolerance(planned.jobs)
        drift = drift or drift_between(planned, check.count, tolerance)
        check = replace(check, button=offer_remaining(planned, check.jobs) or check.button)
    return {
        "check": check,
        "drift": drift,
        "lapsed": refusal.lapsed,
        "form_problems": refusal.problems,
        "options": {name: (form or kept).get(name, "") for name in OPTION_FIELDS},
        "pace_labels": PACE_LABELS,
        "can_try": check is not None and check.preview["op_kind"] not in KINDS_WITHOUT_RUNS,
        "turn": form.get(TURN_FIELD) if form else "",
        "rivals_field": check and check.rivals and turn_field.write(check.rivals),
        "confirmed_all": form is not None and ALL_FIELD in form,
        "must_be_typed": check is not None and console.must_be_typed(check.jobs),
    }


def _options(form: Form, subject: PlanSubject, plan: Plan) -> tuple[Row, dict[str, str]]:
    """Return the options and the problems of the form."""
    options: Row = {"reason": form.get(REASON_FIELD) or None}
    if (hold := holds.from_form(form)) is not None:
        options["hold_jobs"] = hold
    problems: dict[str, str] = {}
    try:
        options |= read_pace(form)
        options["priority"] = options["priority"] or PRIORITY_DEFAULT
        options["trial"] = trial_option(form, subject.op_kind)
        options |= turn_field.options(form, options["priority"])
    except ValidationError as error:
        problems |= {problem.field: problem.message for problem in error.fields}
    if not console.is_confirmed(form, plan.count.changing):
        problems[console.TYPED_FIELD] = "The number doesn't match. Nothing was submitted."
    return options, problems


_PLAIN: Final[Mapping[str, Any]] = {}


@dataclass(frozen=True, slots=True)
class Snippet:
    """An equivalent command for the shell, curl or Python."""

    name: str
    text: str
    note: str = ""


def submit_commands(request: Request, operation: Mapping[str, Any]) -> list[Snippet]:
    """Return the commands that submit the same operation."""
    subject = {name: operation[name] for name in ("op_kind", "filter", "spec")}
    options = _changed_options(operation)
    if not any(name != "ids" or value for name, value in operation["filter"].items()):
        options = {"all": True} | options
    python = python_code.submission(_client(request, operation), subject, options)
    spec = {name: value for name, value in subject["spec"].items() if value is not False}
    words = bulk_words(subject["op_kind"], subject["filter"], spec, options.get("reason"))
    line = _cli(words, options, priority="--operation-priority")
    return _commands(request, operation, line, "", body=subject | options, python=python)


def undo_commands(
    request: Request,
    operation_id: UUID | str,
    filter: Row,
    also_ran: bool,
    like: Mapping[str, Any] = _PLAIN,
) -> list[Snippet]:
    """Return the commands that undo an operation, with the options of the undo `like`."""
    id_text = str(operation_id)
    options = _changed_options(like)
    options.pop("hold_jobs", None)  # which an undo doesn't take
    body = {name: value for name, value in (("filter", filter), ("also_ran", also_ran)) if value}
    python = python_code.undo(_client(request, like), id_text, filter, also_ran, options)
    flags = ["--also-ran"] if also_ran else []
    line = _cli(["bulk", "undo", id_text, *flags, *search_words(filter)], options)
    return _commands(request, like, line, f"/{id_text}/undo", body=body | options, python=python)


def continuation_commands(
    request: Request, operation_id: UUID | str, like: Mapping[str, Any] = _PLAIN
) -> list[Snippet]:
    """Return the commands that continue an operation, with the options of the operation `like`."""
    id_text = str(operation_id)
    options = _changed_options(like)
    python = python_code.continuation(_client(request, like), id_text, options)
    line = _cli(["bulk", "continue", id_text], options)
    return _commands(request, like, line, f"/{id_text}/continue", body=options, python=python)


def _commands(
    request: Request,
    operation: Mapping[str, Any],
    line: Command,
    path: str,
    *,
    body: Row,
    python: str,
) -> list[Snippet]:
    """Return the three commands. `path` follows `/api/batch-ops`."""
    database = _database(request, operation)
    path = database_url(request, database, f"/api/batch-ops{path}")
    curl = (
        f"curl -fsS {shlex.quote(f'{request.url.scheme}://{request.url.netloc}{path}')}",
        '-H "Authorization: Bearer $AWA_TOKEN"',
        "-H 'Content-Type: application/json'",
        f"-d {_quoted_json(body)}",
    )
    return [
        Snippet(
            "Command line",
            for_console(str(line), database),
            "Shows the preview and asks for confirmation. Add --yes to skip the question.",
        ),
        Snippet(
            "curl", " \\\n  ".join(curl), "AWA_TOKEN holds an API token with the role operator."
        ),
        Snippet("Python", python),
    ]


def _cli(arguments: list[str], options: Row, priority: str = "--priority") -> Command:
    command = Command.of(*arguments)
    for name, value in options.items():
        if name == "reason":
            command = command.plus_option("--reason", value)
        elif name == "priority":
            command = command.plus(priority, value)
        elif name == "trial":
            command = command.plus("--trial", value["jobs"], "--min-success", value["min_success"])
        else:
            option = f"--{'no-' if value is False else ''}{name.replace('_', '-')}"
            is_flag = isinstance(value, bool)
            command = command.plus(option) if is_flag else command.plus(option, value)
    return command


def _database(request: Request, operation: Mapping[str, Any]) -> str | None:
    """Return the fleet's database to which the page or the operation is limited."""
    parts: list[str] = [*operation.get("databases", ()), *operation.get("missing", ())]
    return parts[0] if len(parts) == 1 else served(request).name


def _client(request: Request, operation: Mapping[str, Any]) -> str:
    if database := _database(request, operation):
        return f"fleet[{database!r}]"
    return "fleet" if served(request).members else "client"


def _changed_options(operation: Mapping[str, Any]) -> Row:
    """Return the options that aren't the defaults. A past start time is left out."""
    if "hold_is_default" in operation:  # a stored operation
        operation = {**operation, "hold_jobs": holds.chosen_for(cast("Operation", operation))}
    trial = operation.get("trial")
    start = operation.get("not_before")
    options = {
        "not_before": start and start > datetime.now(UTC) and start.astimezone(UTC).isoformat(),
        "reason": operation.get("reason"),
        "trial": trial and {name: trial[name] for name in ("jobs", "min_success")},
    }
    return {name: value for name, value in options.items() if value} | {
        name: operation[name]
        for name, default in ({"priority": PRIORITY_DEFAULT} | PREVIEWED).items()  # priority first
        if operation.get(name, default) != default
    }


def _quoted_json(value: Any) -> str:
    return shlex.quote(json.dumps(value, ensure_ascii=False))
