"""`awa rule …`: create, list, show, change and end rules."""

from dataclasses import dataclass
from inspect import Parameter, signature
from typing import Annotated, Any

import typer
from rich.console import Group
from rich.text import Text

from awa.batch import outline_lines, preview_outline
from awa.core.checks import PAGE_DEFAULT_ROWS, check_reason
from awa.core.command import Command
from awa.core.errors import DatabaseError, NotConfirmed
from awa.core.query.rule_values import COST_EXAMPLES, PER_EXAMPLES
from awa.core.query.searching.filter_arguments import bulk_command
from awa.core.units.formatting import quantity
from awa.core.units.rates import read_rate
from awa.rules import render, service
from awa.rules.costs import cost_words
from awa.rules.defining.actions import Rule, expiry_words
from awa.rules.defining.definitions import DEFINITIONS, Action
from awa.rules.groups import labelled
from awa.rules.reading.read import StoredRule
from awa.toolkit.cli.activity import activity
from awa.toolkit.cli.flags import Cursor, Limit, OnlyPreview, with_flags, with_parameters
from awa.toolkit.cli.options import options_of
from awa.toolkit.cli.output import Output, StoredText, confirm
from awa.toolkit.cli.search import read_filter
from awa.toolkit.cli.session import Session, in_session, run
from awa.toolkit.cli.values import seconds, wrong

app = typer.Typer(
    help="Hold, limit, protect, move or cancel matching jobs, including those that arrive later.",
    no_args_is_help=True,
)

Search = Annotated[
    str, typer.Argument(metavar="SEARCH", help="The jobs, such as 'kind:send_invoice tag:acme'.")
]
RuleId = Annotated[
    str, typer.Argument(metavar="ID", help="The rule's id, or its first characters.")
]
Reason = Annotated[
    str | None, typer.Option(metavar="TEXT", help="The reason, stored with the rule.")
]
MaxRunning = Annotated[int | None, typer.Option(metavar="N", help="Jobs that may run at once.")]
Rate = Annotated[
    str | None, typer.Option(metavar="N/TIME", help="Jobs that may start, such as 100/min.")
]
Per = Annotated[
    str | None,
    typer.Option(metavar="VALUE", help=f"Treat each value separately: {PER_EXAMPLES}."),
]
Cost = Annotated[
    str | None,
    typer.Option(
        metavar="VALUE",
        help=f"Apply the rate to the sum of this number instead of the jobs: {COST_EXAMPLES}.",
    ),
]
Observe = Annotated[
    bool | None,
    typer.Option(
        "--observe/--enforce", help="Only report what the rule would do (--observe), or apply it."
    ),
]
FailureRate = Annotated[
    float | None,
    typer.Option(metavar="SHARE", help="The share of failures that opens a breaker. Default: 0.5."),
]
MinAttempts = Annotated[
    int | None,
    typer.Option(metavar="N", help="The fewest attempts that open a breaker. Default: 5 failures."),
]
MaxOpen = Annotated[
    str | None,
    typer.Option(
        metavar="TIME",
        help="After this long, an open breaker lets jobs use their attempts again. Default: 24h.",
    ),
]


@dataclass(frozen=True, slots=True, kw_only=True)
class NewRule:
    """The options that all actions share."""

    lifetime: Annotated[
        str | None,
        typer.Option(
            "--for",
            metavar="TIME",
            help="When the rule expires: 2h, a time, or never. Default: never, but 24h for a "
            "rule that moves or cancels jobs, or sets their priority.",
        ),
    ] = None
    reason: Reason = None
    all_: Annotated[
        bool, typer.Option("--all", help="Confirm an empty search, which matches every job.")
    ] = False
    only_preview: OnlyPreview = False
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Don't preview and don't ask.")] = False


def add_command(action: Action) -> None:
    """Add the command of an action, with an option for each of its inputs."""

    def create(context: typer.Context, text: Search = "", *, flags: NewRule, **inputs: Any) -> None:
        inputs["reason"] = flags.reason if "reason" in action.fields else None
        spec = action.spec.parse_form(_given(**inputs)).to_json()
        _create(context, action.spec.name, spec, text, flags)

    context, text, flags, _ = signature(create).parameters.values()
    options = [_option(*field) for field in action.inputs if field[0] != "reason"]
    add = app.command(action.spec.name.replace("_", "-"), help=action.command_help)
    add(with_flags(with_parameters(create, [context, text, *options, flags])))


def _option(name: str, label: str, hint: str) -> Parameter:
    option = Annotated[str | None, typer.Option(metavar="VALUE", help=f"{label}. {hint}")]
    return Parameter(name, Parameter.KEYWORD_ONLY, default=None, annotation=option)


for _action in DEFINITIONS.values():
    if _action.command_help:
        add_command(_action)


@app.command("limit")
@with_flags
def limit(
    context: typer.Context,
    text: Search = "",
    *,
    max_running: MaxRunning = None,
    rate: Rate = None,
    cost: Cost = None,
    per: Per = None,
    observe: Observe = None,
    flags: NewRule,
) -> None:
    """Limit how many matching jobs run at once, or start per period. Other jobs pass them."""
    spec = _limits(max_running, rate)
    if not spec:
        raise wrong("--max-running", "a limit needs --max-running, --rate or both")
    _create(context, "limit", spec | _given(cost=cost, per=per, observe=observe), text, flags)


@app.command("fair")
@with_flags
def fair(
    context: typer.Context,
    text: Search = "",
    *,
    per: Per = None,
    observe: Observe = None,
    flags: NewRule,
) -> None:
    """Serve other jobs first while one tenant floods a queue. No slot stays idle."""
    if per is None:
        raise wrong("--per", f"a fair rule needs the value that names a tenant: {PER_EXAMPLES}")
    _create(context, "fair", _given(per=per, observe=observe), text, flags)


@app.command("breaker")
@with_flags
def breaker(
    context: typer.Context,
    text: Search = "",
    *,
    per: Per = None,
    failure_rate: FailureRate = None,
    min_attempts: MinAttempts = None,
    max_open: MaxOpen = None,
    observe: Observe = None,
    flags: NewRule,
) -> None:
    """Hold matching jobs while their attempts fail, and release them when a probe succeeds.

    A failed probe uses no attempt, so it runs again even with max_attempts=1.
    """
    spec = _thresholds(failure_rate, min_attempts, max_open) | _given(per=per, observe=observe)
    _create(context, "breaker", spec, text, flags)


@app.command("move")
@with_flags
def move(
    context: typer.Context,
    text: Search = "",
    *,
    queue: Annotated[str, typer.Option("--to", metavar="QUEUE", help="The new queue.")],
    priority: Annotated[int | None, typer.Option(metavar="N", help="The new priority.")] = None,
    flags: NewRule,
) -> None:
    """Move matching jobs to another queue before they start."""
    _create(context, "move_queue", {"queue": queue, "priority": priority}, text, flags)


@app.command("set-priority")
@with_flags
def set_priority(
    context: typer.Context,
    text: Search = "",
    *,
    priority: Annotated[int, typer.Option(metavar="N", help="1 (first) to 4.")],
    flags: NewRule,
) -> None:
    """Give matching jobs another priority before they start."""
    _create(context, "set_priority", {"priority": priority}, text, flags)


@app.command("list")
@in_session
async def list_rules(
    session: Session,
    *,
    ended: Annotated[
        bool, typer.Option("--all", help="Include the rules that have ended.")
    ] = False,
    limit: Limit = PAGE_DEFAULT_ROWS,
    cursor: Cursor = None,
) -> None:
    """List the rules in force, newest first."""
    rows, more = await service.page(session.databases, ended=ended, limit=limit, cursor=cursor)
    shown = rows if session.out.as_json else [render.listed(row) for row in rows]
    empty = "No rules." if ended else "No rule is in force. To see ended ones, add --all."
    session.out.page(shown, render.COLUMNS, empty=empty, more=more)


@app.command("show")
@in_session
async def show(session: Session, rule_id: RuleId) -> None:
    """Show a rule with the numbers of its jobs, and its history."""
    row = await service.get(session.databases, rule_id)
    session.out.record(row, render.facts(row))


@app.command("jobs")
@in_session
async def jobs(
    session: Session,
    rule_id: RuleId,
    *,
    limit: Limit = PAGE_DEFAULT_ROWS,
    cursor: Cursor = None,
) -> None:
    """List the jobs that a rule has affected or couldn't evaluate."""
    rows, more = await service.jobs_page(session.databases, rule_id, limit=limit, cursor=cursor)
    session.out.page(rows, render.JOB_COLUMNS, empty="The rule hasn't affected any job.", more=more)


@app.command("change")
def change(
    context: typer.Context,
    rule_id: RuleId,
    *,
    lifetime: Annotated[
        str | None,
        typer.Option("--for", metavar="TIME", help="The new expiry: 2h, a time, or never."),
    ] = None,
    max_running: MaxRunning = None,
    rate: Rate = None,
    cost: Annotated[
        str | None,
        typer.Option(
            metavar="VALUE|off", help="The number whose sum the rate limits, or off to count jobs."
        ),
    ] = None,
    failure_rate: FailureRate = None,
    min_attempts: MinAttempts = None,
    max_open: MaxOpen = None,
    observe: Observe = None,
    reason: Reason = None,
) -> None:
    """Change a rule's expiry, limits or thresholds. Omitted options keep their values."""
    numbers = _limits(max_running, rate) | _thresholds(failure_rate, min_attempts, max_open)
    numbers |= _given(observe=observe)
    if cost is not None:
        numbers["cost"] = None if cost.strip().lower() == "off" else cost

    async def work(session: Session) -> None:
        spec = (
            (await service.get(session.databases, rule_id))["spec"] | numbers if numbers else None
        )
        row = await service.change(
            session.databases, rule_id, spec=spec, expires_at=lifetime, reason=reason
        )
        _report(session, row, f"In force: {row['description']}, {render.expiry(row)}.")

    run(context, work)


@app.command("end")
def end(
    context: typer.Context,
    rule_id: RuleId,
    *,
    spread: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="Release the held jobs over a period, such as 10m."),
    ] = None,
    reason: Reason = None,
    yes: Annotated[bool, typer.Option("--yes", "-y", hidden=True)] = False,
) -> None:
    """End a rule. The jobs that it holds run again, and those that it has changed stay changed."""
    period = None if spread is None else seconds(spread, "--spread")

    async def work(session: Session) -> None:
        session.if_interrupted = "Interrupted. The rule may still be in force."
        async with activity(session.out, "Ending the rule"):
            row = await service.end(
                session.databases, rule_id, spread_seconds=period, reason=reason
            )
        _report(session, row, f"Ended: {row['description']}.\n{render.aftermath(row)}")

    run(context, work)


def _create(
    context: typer.Context, action: str, spec: dict[str, Any], text: str, flags: NewRule
) -> None:
    """Preview a rule, ask, and create it."""
    rule = Rule.parse(action, spec, read_filter([text]))
    options: dict[str, Any] = {"expires_at": flags.lifetime, "allow_all": flags.all_}
    options["reason"] = check_reason(flags.reason)
    expiry = expiry_words(flags.lifetime, rule.lifetime)
    rule.check_value(None)
    if not flags.only_preview:
        rule.check_scope(allow_all=flags.all_)
        if not flags.yes and not Output(as_json=options_of(context).as_json).can_ask:
            raise NotConfirmed(
                "confirmation is required, but this is not a terminal",
                hint="check the jobs with --preview, then add --yes",
            )

    async def work(session: Session) -> None:
        session.if_interrupted = "Interrupted. No rule was created."
        if flags.only_preview or not flags.yes:
            async with activity(session.out, "Counting jobs"):
                preview = await service.preview(session.databases, action, spec, rule.filter)
            _show_preview(session.out, preview, expiry)
            if flags.only_preview:
                return
            confirm(session.out, "Create this rule?")
        session.if_interrupted = (
            "Interrupted. The rule may be in force. To check, run: awa rule list"
        )
        row = await service.create(session.databases, action, spec, rule.filter, **options)
        words = f"In force: {row['description']}, {render.expiry(row)}."
        _report(session, row, words, ending=Command.of("rule", "end", row["id"]))

    run(context, work)


def _limits(max_running: int | None, rate: str | None) -> dict[str, Any]:
    spec: dict[str, Any] = {} if max_running is None else {"max_running": max_running}
    if rate is not None:
        spec["rate_limit"], spec["rate_period_seconds"] = read_rate(rate)
    return spec


def _thresholds(rate: float | None, attempts: int | None, max_open: str | None) -> dict[str, Any]:
    open_s = None if max_open is None else seconds(max_open, "--max-open")
    return _given(failure_rate=rate, min_attempts=attempts, max_open_seconds=open_s)


def _given(**fields: object) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None}


def _show_preview(out: Output, preview: service.RulePreview, expiry: str) -> None:
    if out.as_json:
        out.json(preview)
        return
    if preview["running"] and DEFINITIONS[preview["action"]].stops_all:
        out.say(f"Running jobs continue: {preview['running']:,}. To cancel them afterwards:")
        running = preview["filter"] | {"state": "running"}
        out.suggest("  ", bulk_command("cancel", running, "--running"))
    if preview["groups"]:
        per = preview["spec"]["per"]
        counts = (f"{name}: {jobs.words()}" for name, jobs in labelled(per, preview["groups"]))
        out.show(StoredText(f"Largest groups per {per}: {', '.join(counts)}"))
    outline = preview_outline(preview)
    out.show(Group(*outline_lines(outline)))
    out.show(Text(f"{preview['description']}, {expiry}.", style="bold"))
    out.say(f"Applies to {quantity(outline.jobs, 'waiting job')}, and to later ones.")
    if words := cost_words(preview.get("cost")):
        out.say(words)


def _report(session: Session, row: StoredRule, words: str, ending: Command | None = None) -> None:
    """Write the result of a change, which fails for the databases that it didn't reach."""
    session.out.result(row, words)
    if ending:
        session.out.suggest("To end it: ", ending)
    session.errors = {
        name: DatabaseError(reason) for name, reason in row.get("unreachable", {}).items()
    }
