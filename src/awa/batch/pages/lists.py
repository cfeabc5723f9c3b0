"""Upload or paste a list for a new operation, and see the values that matched nothing."""

import asyncio
from datetime import UTC, datetime
from typing import Final

from fastapi import APIRouter, Request, Response

from awa.batch import fleet, service
from awa.batch.api.items import unmatched_file
from awa.batch.pages import check, last_list
from awa.batch.pages.form import OperationForm, read_operation
from awa.batch.pages.new import show_form
from awa.batch.preview.counting import list_reports
from awa.batch.preview.preview import preview
from awa.batch.request.records.parts import refuse_old_ids
from awa.core.errors import ValidationError, invalid_field
from awa.core.formats.files import File
from awa.core.lists.cells import TOO_LARGE_HINT, UPLOAD_LIMITS
from awa.core.lists.list_files import ListReader
from awa.core.lists.list_reading import Reading
from awa.core.query.filter import JobFilter
from awa.core.query.redaction.masking import Mask
from awa.core.query.searching import narrowing, search, search_text
from awa.core.query.searching.search import Chip
from awa.toolkit.console.pages import PageRoute
from awa.toolkit.console.render import render
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, served
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.forms import PASTED, Form, read_form, takes_files
from awa.toolkit.http.shares import Use

# Shorter lists are written out in the search, which needs no right to change anything.
WRITTEN_MAX_CHARS: Final = 200

router = APIRouter(route_class=PageRoute, include_in_schema=False)


class _UploadedFile(File):
    """A list from the form, whose options are fields instead of flags."""

    size_hint = f"{TOO_LARGE_HINT}, or use the command line"

    def option(self, name: str, value: str | int | None = None) -> str:
        field = f"the field “{name.capitalize()}”"
        return field if value is None else f"{field} set to {value}"


@router.post("/operations/new/list")
@needs(Right.PREVIEW)
@takes_files
async def use_list(request: Request) -> Response:
    """Read a list, and add it to the search. It replaces only a list of the same field."""
    form = await read_form(request)
    operation = read_operation({name: form.get(name) for name in form}, datetime.now(UTC))
    try:
        job_filter, listed = await asyncio.to_thread(_read, form, operation.filter)
        replaced = _replaced(operation, _compared(job_filter))
        term = await _term(request, job_filter)
    except ValidationError as error:
        problem = "; ".join(filter(None, [error.message, error.hint]))
        return await show_form(request, operation, list_form=form, list_problem=problem)
    others = [operation.q]  # if it is invalid, the next page shows why
    if operation.search:
        others = [chip.text for chip in operation.search.chips if chip not in replaced]
    fields = {"q": " ".join([*others, term]), "op_kind": operation.op_kind or ""}
    operation = read_operation(fields | operation.kept_texts, datetime.now(UTC))
    request.state.replaced_terms = replaced
    request.state.list_reading = listed  # a redirect would lose its rows
    response = await show_form(request, operation)
    response.status_code = 200
    last_list.remember(request, response, term, listed.sentence)
    return response


def _compared(job_filter: JobFilter) -> str | None:
    """Return the argument that a filter compares with a list, "" for the id, or None."""
    if job_filter.args_in:
        return str(job_filter.args_in["path"])
    return "" if job_filter.ids is not None or job_filter.ids_in else None


def _replaced(operation: OperationForm, path: str | None) -> list[Chip]:
    """Return the terms with a list of the same field. Raises ValidationError for two arguments."""
    replaced = []
    for chip in operation.search.chips if operation.search else ():
        term = search.parse(chip.text, now=datetime.now(UTC)).filter
        other = _compared(term)
        if other == path:
            replaced.append(chip)
        elif other and path:
            hint = f"tag the jobs of {chip.text} first, and search for that tag"
            if values := term.args_in.listed:  # a stored list has none
                hint = f"replace {chip.text} with {narrowing.as_match(other, values)}"
            raise ValidationError(
                f"a search can have a list for only one argument, and this one has it for {other}",
                hint=hint,
            )
    return replaced


def _read(form: Form, searched: JobFilter | None) -> tuple[JobFilter, Reading]:
    pasted = form.get(PASTED)
    uploaded = form.files.get("file")
    if bool(pasted.strip()) == bool(uploaded):
        raise ValidationError("choose a file or paste a list" + (", not both" if uploaded else ""))
    name, data = uploaded or ("the list", pasted.encode())
    path, *choices = (form.get(key).strip() or None for key in ("arg", "column", "sheet", "totals"))
    if path is not None:
        path = JobFilter.parse({"args_in": {"path": path, "values": []}}).args_in["path"]
    choices.append(searched.near_matches if searched else None)
    file = _UploadedFile(name, "file", name=f"the file {name}" if uploaded else name, data=data)
    listed = ListReader(file, path, *choices, limits=UPLOAD_LIMITS).read()
    return JobFilter.parse(listed.filter(path)), listed


async def _term(request: Request, job_filter: JobFilter) -> str:
    """Return the term of a search for a list. A long or secret one is stored in each database."""
    server = served(request)
    refuse_old_ids(target_of(request), job_filter)
    path, values = (
        ("", job_filter.ids)
        if job_filter.ids
        else (job_filter.args_in["path"], job_filter.args_in.listed)
    )
    is_secret = any(map(Mask.of(server.settings.masked_keys).hides, path.split(".")))
    if not is_secret and len(term := search_text.write(job_filter)) <= WRITTEN_MAX_CHARS:
        return term
    server.access.check_right(actor_of(request), Right.CHANGE)
    name = await fleet.store_list(target_of(request, Use.CHANGE), job_filter, path, values)
    return search_text.write(
        {"args_in": {"path": path, "list": name}} if path else {"ids_in": name}
    )


@router.get("/operations/new/unmatched.csv")
@needs(Right.PREVIEW)
async def unmatched_of_preview(request: Request) -> Response:
    """Download the values of a new operation's list that match nothing now."""
    operation = read_operation(request.query_params, datetime.now(UTC))
    if operation.filter is None or operation.spec is None:
        return await show_form(request, operation)
    async with target_of(request, Use.SEARCH) as target:
        spec = operation.spec
        summary = await preview(
            target, spec.name, operation.filter, spec.to_json(), max_ms=check.CHECK_MAX_MS
        )
    if "unmatched" not in summary:
        raise invalid_field("q", "has no list of values or ids")
    return unmatched_file(summary["unmatched"])


@router.get("/operations/{id}/unmatched")
@needs(Right.READ)
async def unmatched_of_operation(request: Request, id: str) -> Response:
    """Show the values of an operation's list that matched nothing."""
    async with target_of(request) as target:
        report = await service.unmatched(target, id)
    return render(
        request, "batch/unmatched.html", id=id, unmatched=report, reasons=list_reports.REASONS
    )
