"""The console pages of rules."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Final

from fastapi import APIRouter, Request, Response

from awa.batch import get_operation, preview_outline, why_not_undoable
from awa.core.errors import Forbidden, NotFound, TooSlow, ValidationError, invalid_field
from awa.core.fleet.gather import Databases
from awa.core.query.filter import JobFilter
from awa.core.query.rule_changes import rule_change_words
from awa.core.query.searching import search, search_text
from awa.core.units.formatting import exact_time, rate_words
from awa.core.units.rates import read_rate
from awa.core.units.times import DURATION_EXAMPLES, duration
from awa.core.warning_codes import Code, without
from awa.rules import service
from awa.rules.costs import cost_words
from awa.rules.defining.actions import ACTIONS, NEVER, Rule, expiry_words, holds_jobs, is_adjustable
from awa.rules.defining.definitions import DEFINITIONS
from awa.rules.groups import labelled
from awa.rules.reading.read import StoredRule
from awa.toolkit.console.pages import TYPED_FIELD, PageRoute, go, is_typed, must_be_typed
from awa.toolkit.console.render import render
from awa.toolkit.console.shown import as_texts, edited, refuse_overwriting
from awa.toolkit.console.sorting import page_rows
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, served
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.forms import Form, read_form
from awa.toolkit.http.shares import Use

# The form doesn't wait longer for its numbers, because it is used in emergencies.
PREVIEW_MAX_MS: Final = 2_000
OPTION_FIELDS: Final = ("reason", "expires_at")

router = APIRouter(route_class=PageRoute, include_in_schema=False)


@dataclass(slots=True)
class RuleForm:
    """The values entered. `rule` is None if they are invalid or incomplete."""

    q: str
    action: str
    texts: dict[str, str]
    options: dict[str, str]
    """The `OPTION_FIELDS` that aren't empty. Each later preview keeps them."""
    rule: Rule | None = None
    had_states: bool = False
    typed: search.Search | None = None
    problems: dict[str, str] = field(default_factory=dict)


@router.get("/rules")
@needs(Right.READ)
async def rules(request: Request, cursor: str | None = None) -> Response:
    """Show the rules in force, and then the ended ones."""
    databases = target_of(request)
    active = [] if cursor else (await service.page(databases, limit=100))[0]
    rows, more = await service.page(databases, ended=True, limit=page_rows(request), cursor=cursor)
    active_ids = {row["id"] for row in active}
    ended = [row for row in rows if row["state"] != "active" and row["id"] not in active_ids]
    return render(
        request, "rules/rules.html", active=active, ended=ended, cursor=cursor, next_cursor=more
    )


@router.get("/rules/new")
@needs(Right.PREVIEW)
async def new_rule(request: Request) -> Response:
    """Show the form, and the preview as soon as it is complete."""
    form = _read(request, request.query_params)
    if not form.texts and "check" not in request.query_params:  # nothing was typed yet
        form.problems = {name: text for name, text in form.problems.items() if "." not in name}
    return await _form_page(request, form)


@router.post("/rules/new")
@needs(Right.CHANGE)
async def create(request: Request) -> Response:
    """Create the rule that was previewed."""
    posted = await read_form(request)
    form = _read(request, {name: posted.get(name) for name in posted})
    if form.rule is None:
        return await _form_page(request, form, 422)
    try:
        await _check_typed(request, form.rule, posted)
        rule = await service.create(
            target_of(request, Use.URGENT),
            form.action,
            form.rule.spec.to_json(),
            form.rule.filter,
            actor=actor_of(request).name,
            reason=form.options.get("reason"),
            expires_at=form.options.get("expires_at"),
            allow_all="all" in posted,
            settings=served(request).settings,
        )
    except ValidationError as error:
        form.problems = _problems(error, "")
        return await _form_page(request, form, 422)
    warnings = without(rule["warnings"], Code.JOBS_TAKEN)  # the rule's page shows these
    expiry = expiry_words(form.options.get("expires_at"), form.rule.lifetime)
    notice = "\n".join([f"The rule is in force {expiry}.", *warnings])
    return go(request, "/rules/{}", rule["id"], notice=notice)


async def _check_typed(request: Request, rule: Rule, posted: Form) -> None:
    """Raise ValidationError unless a rule that changes many jobs has been confirmed."""
    if asked := posted.get("seen")[:18]:
        is_word = posted.get(TYPED_FIELD).strip().lower() == asked
        if not (is_word or (asked.isdecimal() and is_typed(posted, int(asked)))):
            raise invalid_field(TYPED_FIELD, "That doesn't match. No rule was created.")
    elif not holds_jobs(rule.spec.name) and _to_type(rule, await _preview(request, rule)):
        raise invalid_field(TYPED_FIELD, "More jobs may match by now. No rule was created.")


def _to_type(rule: Rule, preview: service.RulePreview | None) -> int | str | None:
    """Return what confirms a large change: its number of jobs, or its verb if that is unknown."""
    if holds_jobs(rule.spec.name):
        return None
    if preview is None:
        return rule.spec.verbs.imperative.lower()
    jobs = preview_outline(preview).jobs
    return jobs if must_be_typed(jobs) else None


async def _preview(request: Request, rule: Rule) -> service.RulePreview | None:
    """Count the jobs of a rule. Returns None if that takes too long."""
    try:
        return await service.preview(
            target_of(request, Use.SEARCH),
            rule.spec.name,
            rule.spec.to_json(),
            rule.filter,
            settings=served(request).settings,
            max_ms=PREVIEW_MAX_MS,
        )
    except TooSlow:
        return None


async def _taken_jobs(databases: Databases, rule: StoredRule) -> list[str]:
    """Return the warnings about operations, unless the rule's search has a hidden value."""
    if rule["state"] != "active":
        return []
    try:
        return await service.taken_jobs(databases, rule["action"], JobFilter.parse(rule["filter"]))
    except ValidationError, Forbidden:
        return []


async def _why_no_undo(databases: Databases, rule: StoredRule) -> str | None:
    """Return why the changes of an ended rule can't be undone now. They become an operation."""
    try:
        operation = await get_operation(databases, rule["id"])
    except NotFound:
        return "the maintenance leader hasn't recorded its changes yet, or has deleted the record"
    return why_not_undoable(operation, operation["undos"])


@router.get("/rules/{id}")
@needs(Right.READ)
async def rule_page(request: Request, id: str, cursor: str | None = None) -> Response:
    """Show a rule with its jobs."""
    databases = target_of(request)
    rule = await service.get(databases, id)
    jobs, more = await service.jobs_page(databases, id, limit=page_rows(request), cursor=cursor)
    try:
        text = search_text.write(rule["filter"])
    except ValidationError:  # a hidden value
        text = None
    has_undo = rule["state"] != "active" and rule["affected"] and not holds_jobs(rule["action"])
    return render(
        request,
        "rules/rule.html",
        rule=rule,
        search=text,
        taken_jobs=await _taken_jobs(databases, rule),
        has_undo=has_undo,
        why_no_undo=await _why_no_undo(databases, rule) if has_undo else None,
        holds=holds_jobs(rule["action"]),
        fields=_changeable(rule["action"]),
        texts=_texts(rule),
        change_words=rule_change_words,
        jobs=jobs,
        cursor=cursor,
        next_cursor=more,
    )


@router.post("/rules/{id}/change")
@needs(Right.CHANGE)
async def change(request: Request, id: str) -> Response:
    """Change a rule's expiry, limits or thresholds, as far as they were edited."""
    posted = await read_form(request)
    stored = await service.get(target_of(request), id)
    labels = {name: label for name, label, _ in _changeable(stored["action"])}
    current = _texts(stored)
    expiry = posted.get("expires_at").strip() or None
    if expiry is None:  # its field starts empty
        del current["expires_at"]
    refuse_overwriting(posted, current, labels | {"expires_at": "Expiry"})
    current.pop("expires_at", None)
    edits = edited(posted, current) if any(name in posted for name in ("spec", *labels)) else {}
    if labels and "spec" in posted and not (edits or expiry or stored.get("missing")):
        return go(request, "/rules/{}", id, notice="Nothing was changed.")
    texts = {name: text for name, text in (current | edits).items() if text}
    texts |= {"per": stored["spec"]["per"]} if "per" in stored["spec"] else {}
    cleared = {"cost": None} if "cost" in edits and "cost" in posted else {}
    rule = await service.change(
        target_of(request, Use.URGENT),
        id,
        spec=cleared | _spec(stored["action"], texts) if edits else None,
        settings=served(request).settings,
        expires_at=expiry,
        based_on=stored,
        actor=actor_of(request).name,
    )
    return go(request, "/rules/{}", id, notice="\n".join(["Saved.", *rule["warnings"]]))


@router.post("/rules/{id}/end")
@needs(Right.CHANGE)
async def end(request: Request, id: str) -> Response:
    """End a rule, or with `releasing` the spread of one that has ended."""
    posted = await read_form(request)
    is_releasing = "releasing" in posted
    text = posted.get("spread").strip()
    spread = duration(text) if text else None
    if text and spread is None:
        hint = f"write it like {DURATION_EXAMPLES}"
        raise invalid_field("spread", f"{text[:40]!r} is not a duration", hint=hint)
    rule = await service.end(
        target_of(request, Use.URGENT),
        id,
        spread_seconds=spread,
        actor=actor_of(request).name,
        reason=posted.get("reason") or None,
        only_active=not is_releasing,
    )
    result = "The remaining jobs are being released." if is_releasing else "The rule has ended."
    notice = "\n".join([result, *rule.get("warnings", ())])
    return go(request, "/rules/{}", id, notice=notice)


def _read(request: Request, fields: Mapping[str, str]) -> RuleForm:
    action = fields.get("action") or "hold"
    texts = {name: text.strip() for name, text in fields.items() if "." in name and text.strip()}
    options = {name: fields[name] for name in OPTION_FIELDS if fields.get(name)}
    q = fields.get("q", "").strip()
    form = RuleForm(q, action if action in ACTIONS else "hold", texts, options)
    try:
        parsed = search.parse_for_change(form.q, now=datetime.now(UTC))
        # Links come from lists of one state, but a rule applies to jobs in every waiting state.
        if parsed.filter.state or parsed.filter.states:
            form.q = parsed.having("state", None)
            form.had_states = True
            parsed = search.parse(form.q, now=datetime.now(UTC))
        Rule.parse("hold", {}, parsed.filter)
    except ValidationError as error:
        form.problems["q"] = error.message
        return form
    names = [name for name, _, _ in DEFINITIONS[form.action].inputs]
    spec_texts = {name: texts[key] for name in names if (key := f"{form.action}.{name}") in texts}
    try:
        rule = Rule.parse(form.action, _spec(form.action, spec_texts), parsed.filter)
        rule.check_value(served(request).settings)
        form.rule = rule
        form.typed = parsed
    except ValidationError as error:
        form.problems = _problems(error, f"{form.action}.")
    return form


def _changeable(action: str) -> list[tuple[str, str, str]]:
    inputs = DEFINITIONS[action].inputs if is_adjustable(action) else ()
    return [entry for entry in inputs if entry[0] != "per"]


def _texts(rule: StoredRule) -> dict[str, str]:
    """Return the values that the form of a rule can change."""
    spec = rule["spec"]
    rate = spec.get("rate_limit") and rate_words(spec["rate_limit"], spec["rate_period_seconds"])
    values = {name: (spec | {"rate": rate}).get(name) for name, _, _ in _changeable(rule["action"])}
    expiry = exact_time(rule["expires_at"]) if rule["expires_at"] else NEVER
    return as_texts(values | {"expires_at": expiry})


def _spec(action: str, texts: Mapping[str, str]) -> dict[str, Any]:
    fields = dict(texts)
    if "rate" in fields:
        jobs, period_s = read_rate(fields.pop("rate"))
        fields |= {"rate_limit": str(jobs), "rate_period_seconds": str(period_s)}
    return ACTIONS[action].parse_form(fields).to_json()


def _problems(error: ValidationError, prefix: str) -> dict[str, str]:
    def name_of(field: str) -> str:
        return "rate" if field.startswith("rate_") else field

    hint = f"; {error.hint}" if error.hint and len(error.fields) == 1 else ""
    return {prefix + name_of(problem.field): problem.message + hint for problem in error.fields}


async def _form_page(request: Request, form: RuleForm, status: int = 200) -> Response:
    preview = None
    if form.rule is not None:
        try:
            preview = await _preview(request, form.rule)
        except ValidationError as error:  # only the database can check names and JSON paths
            form.rule = None
            problems = _problems(error, "")
            keys = [key for key in ("per", "cost", "max_running", "rate") if key in problems]
            name = f"{form.action}.{keys[0]}" if keys else "q"
            form.problems[name] = "; ".join(problems.values()) or error.message
    return render(
        request,
        "rules/new.html",
        status=status,
        form=form,
        actions=ACTIONS,
        fields={name: action.inputs for name, action in DEFINITIONS.items() if action.inputs},
        preview=preview,
        outline=preview and preview_outline(preview),
        groups=preview and labelled(preview["spec"].get("per", ""), preview["groups"]),
        cost=preview and cost_words(preview.get("cost")),
        stops_all=preview and DEFINITIONS[preview["action"]].stops_all,
        forbidden=form.rule and await service.why_forbidden(target_of(request), form.rule),
        to_type=form.rule and _to_type(form.rule, preview),
        frozen=form.rule and search_text.write(form.rule.filter),
        entered={"reason": "", "expires_at": "24h" if form.rule and form.rule.lifetime else NEVER}
        | form.options,
    )
