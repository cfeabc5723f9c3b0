"""Read every route and run every command. Both are derived, so a new one joins by itself."""

import html
import re
from collections import Counter, defaultdict, deque
from contextlib import asynccontextmanager

import httpx
import typer

from awa.apps.commands.main import app as program
from awa.apps.server.app import create_app
from awa.core.query.advising.search_values import FIELD_MEANINGS
from tests.fixtures.api import TOKENS

ORIGIN = "http://localhost:8080"
SWITCHES = {"retired", "ended", "include_ended", "with_jobs"}
COUNTED_BY = (
    "cause",
    "tags",
    "tag:https",
    "arg:other",
    "arg:url",
    "arg:args.0",
    "arg:it.0",
    "arg:it.0.0",
)
# Of the links that differ only in their values, this many are followed.
LINKS_MAX_ALIKE = 3
# A preview shows the fields that change, so each of these shows others.
CHANGES = [
    ("edit_args", {"set": {"a": 1}}, {"created_at_gte": "2020-01-01T00:00:00Z"}),
    ("edit_args", {"rename": {"other": "another"}}, {"kind": "deliver"}),
    ("add_tags", {"tags": ["seen"]}, {"kind": "deliver"}),
    ("dedupe", {"per": "kind"}, {"kind": "deliver"}),
]
PREVIEWS = {
    "/api/batch-ops/preview": [
        {"op_kind": op_kind, "spec": spec, "filter": where} for op_kind, spec, where in CHANGES
    ],
    "/api/cron/{name:name}/backfill/preview": [{"since": "2024-01-01"}],
    "/api/rules/preview": [
        {"action": action, "spec": spec, "filter": {"queue": "idle"}}
        for action, spec in (("hold", {}), ("fair", {"per": "tag:account"}))
    ],
}
# These start processes or servers, or run until they are stopped.
PROGRAMS = {"bench", "demo", "dev", "maintenance", "migrate", "serve", "worker run", "worker check"}


@asynccontextmanager
async def caller(url, role):
    app = create_app(url, tokens=TOKENS)
    headers = {"Authorization": f"Bearer {role}-token-0123456789", "Origin": ORIGIN}
    async with (
        app.router.lifespan_context(app),
        httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url=ORIGIN) as http,
    ):
        http.headers.update(headers)
        yield http, list(_routes(app.router))


def _routes(router):
    for route in router.routes:
        yield from [route] if hasattr(route, "endpoint") else _routes(route.original_router)


async def read_routes(url, planted):
    """Return the texts of all responses to a viewer, and the routes that showed nothing."""
    texts, statuses, pages = {}, defaultdict(set), deque()
    async with caller(url, "viewer") as (http, routes):
        for route in routes:
            for method, path, options in _requests(route, planted):
                response = await http.request(method, path, **options)
                request = f"{method} {response.url} {options.get('json', '')}".rstrip()
                texts[request] = response.text + str(response.headers)
                assert response.status_code != 500, response.url
                statuses[route.path].add(response.status_code)
                pages.append(response)
        alike = Counter()
        while pages:
            for link in _links(pages.popleft()):
                shape = re.sub(r"\b[0-9a-f-]*\d[0-9a-f-]*\b", "", link.path), *sorted(link.params)
                if f"GET {link}" not in texts and alike[shape] < LINKS_MAX_ALIKE:
                    alike[shape] += 1
                    pages.append(response := await http.get(link))
                    texts[f"GET {link}"] = response.text + str(response.headers)
                    assert response.status_code != 500, link
    return texts, {path for path, seen in statuses.items() if min(seen) >= 400 and 403 not in seen}


def _links(response):
    """Return the addresses that a page links to, or that of a document's next page."""
    if response.headers.get("content-type") == "application/json":
        cursor = re.search(r'"next_cursor":"(.+?)"', response.text)
        return [response.url.copy_set_param("cursor", cursor[1])] if cursor else []
    paths = re.findall(r'href="([/?](?!/|static/)[^"#]*)', response.text)
    return [response.url.join(html.unescape(path)) for path in paths]


def _requests(route, planted):
    if "GET" not in route.methods and not route.path.endswith("/preview"):
        return
    names = {one.alias for one in route.dependant.query_params}
    options = {"params": dict.fromkeys(names & SWITCHES, "true")}
    if "q" in names or (route.path.startswith(("/operations/new", "/jobs")) and not names):
        for search in planted.searches if "GET" in route.methods and "{" not in route.path else ():
            yield "GET", route.path, {"params": {"q": search, "op_kind": "cancel", "check": "1"}}
            yield "GET", route.path, {"params": {"q": search}}
    if route.path in PREVIEWS:
        path = re.sub("{.*}", "nightly", route.path)
        yield from (("POST", path, {"json": body}) for body in PREVIEWS[route.path])
    elif route.path == "/operations/new":
        yield "GET", route.path, {"params": {"q": "queue:idle", "op_kind": "cancel"}}
    elif "{" in route.path:
        for value in _subjects(route.path, planted):
            yield min(route.methods), re.sub(r"{.*}", str(value), route.path), options
            if "limit" in names:  # a row must not rely on another for being hidden
                yield "GET", re.sub(r"{.*}", str(value), route.path), {"params": {"limit": 1}}
    elif "by" in names:
        yield from (("GET", route.path, {"params": {"by": by}}) for by in COUNTED_BY)
    elif "field" in names:  # only a script requests these, so no link leads to them
        yield from (("GET", route.path, {"params": {"field": name}}) for name in FIELD_MEANINGS)
    elif "name" in names:
        yield from (("GET", route.path, {"params": {"name": name}}) for name in planted.names)
    else:
        yield "GET", route.path, options


def _subjects(words, planted):
    """Return the ids or names that fit a route or a command."""
    known = {
        "batch-ops|operations": planted.operations,
        "rule": planted.rules,
        "callback": planted.callbacks,
        "job|workflow|dlq": planted.jobs,
    }
    return next((ids for word, ids in known.items() if re.search(word, words)), planted.names)


def run_commands(awa, planted):
    """Return the output of all commands, as text and as JSON, and the commands that succeeded."""
    texts, succeeded = {}, set()
    for name, command in _commands(typer.main.get_command(program)):
        needed = [one for one in command.params if one.required]
        subjects = [[str(one)] for one in _subjects(name, planted)] if needed else [[]]
        if name.startswith("bulk"):
            subjects = [["age:<1d"], *([search, "--preview"] for search in planted.searches)]
            if any(one.name == "operation_id" for one in needed):
                subjects = [[one] for one in planted.operations[: 1 if "watch" in name else None]]
        elif name.startswith("job") and not needed:
            subjects += [[search] for search in planted.searches]
            if any(one.name == "by" for one in command.params):
                subjects += [["--by", by] for by in COUNTED_BY]
        elif name == "batch-ops watch":
            subjects = subjects[:1]  # one that has ended
        for words in ([*name.split(), *subject] for subject in subjects):
            ran = awa(*words)
            texts[" ".join(words)] = ran.out + ran.err
            if ran.code == 2 or "permission denied" in ran.err:
                break
            if ran.out:
                texts[" ".join([*words, "--json"])] = awa(*words, "--json").out
            succeeded |= {name} if ran.code == 0 else set()
    return texts, succeeded


def _commands(group, path=()):
    context = typer.Context(group)
    for word in group.list_commands(context):
        command, name = group.get_command(context, word), " ".join((*path, word))
        if name in PROGRAMS:
            continue
        if hasattr(command, "list_commands"):
            yield from _commands(command, (*path, word))
        else:
            yield name, command
