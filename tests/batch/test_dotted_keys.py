"""A dot in a path of `context:` or `meta:` can be part of a key.

`test_context_terms.py` tries such keys in operations, rules and erasures.
"""

import json
import random
from functools import reduce

import pytest

from awa.batch.preview.preview import preview
from awa.core.errors import Forbidden
from awa.core.query.filter import JobFilter
from awa.core.query.paths import keys_at
from awa.core.query.prefilter import compile_prefilter
from awa.core.query.redaction.masking import DEFAULT_MASK, MASKED, Mask, masking
from awa.core.query.redaction.stored_filters import masked_filter
from awa.core.query.rule_values import is_hidden
from awa.core.query.sql import compile_filter
from tests.batch.context_terms import counts, ids_of, where
from tests.batch.kit import value
from tests.fixtures.api import TOKENS
from tests.rules import kit as rules

pytestmark = pytest.mark.storage


@pytest.fixture(params=["context", "meta"])
def source(request):
    return request.param


@pytest.fixture
def add(world, source):
    return lambda values: world.enqueue(
        metadata={"_awa_context": values} if source == "context" else values
    )


async def test_nested_value_comes_before_the_key_with_a_dot(client, world, add, source):
    paying = [
        *await add({"http.route": "/pay"}),
        *await add({"http": {"route": "/pay"}, "http.route": "/home"}),
        *await add({"http": {"route": None}, "http.route": "/pay"}),
        *await add({"http": "1.1", "http.route": "/pay"}),
    ]
    others = [
        *await add({"http": {"route": "/home"}, "http.route": "/pay"}),
        *await add({"http.route": True}),
        *await add({"route": "/pay"}),
    ]
    for sign, expected in {"": paying, "-": others}.items():
        search = f"{sign}{source}:http.route=/pay"
        assert await ids_of(client, search) == expected
        async with world.rolled_back():
            await rules.create(world, "hold", **where(search))
            await rules.sweep_again(world)
            assert await rules.held(world) == expected
    by_route = await counts(world.conn, f"{source}:http.route")
    assert by_route == {"/pay": 4, "/home": 1, True: 1, None: 1}


def random_document(pick, names):
    """Return an object with the path in several of its readings."""
    document = {}
    for length in range(1, len(names) + 1):
        if pick.random() < 0.6:
            is_leaf = length == len(names) or pick.random() < 0.2
            inner = pick.choice([1, 2, None]) if is_leaf else random_document(pick, names[length:])
            document[".".join(names[:length])] = inner
    return [document["0"]] if document.keys() == {"0"} else document


@pytest.mark.parametrize("path", ["a.0.b.c", "a.b.c.d.e"])
async def test_sql_python_and_the_prefilter_read_the_same_value(client, conn, add, source, path):
    pick = random.Random(3)
    by_value = {1: [], 2: [], None: []}
    for _ in range(40):
        document = random_document(pick, path.split("."))
        keys = keys_at(document, path)
        read = keys and reduce(
            lambda part, key: part[int(key) if isinstance(part, list) else key], keys, document
        )
        by_value[read] += await add(document)
    assert all(by_value.values())
    for number in (1, 2):
        search = f"{source}:{path}={number}"
        assert await ids_of(client, search) == by_value[number]
        prefilter = compile_prefilter(JobFilter.parse(where(search)))
        passing = await conn.execute(
            "SELECT j.id FROM (SELECT *, false AS is_unsure FROM awa.jobs) j"
            f" WHERE {prefilter.sql.as_string()} ORDER BY 1",
            prefilter.params,
        )
        assert [row[0] for row in await passing.fetchall()] == by_value[number]


async def test_context_is_only_read_below_its_own_key(conn):
    metadata = json.dumps({"_awa_context.a.b": 1, "_awa_context.a": {"b": 1}})
    for per in ("context:a.b", "context:a"):
        assert await value(conn, "SELECT awa.metadata_text(%s, %s)", metadata, per) is None


async def test_dot_in_an_argument_path_always_means_nesting(client):
    job = await client.insert({"a.b": 1}, kind="work")
    assert await ids_of(client, "arg:a.b=1") == []
    assert await ids_of(client, 'args:{"a.b":1}') == [job.id]


@pytest.mark.parametrize("path", ["api.key", "headers.x.api.key.live"])
async def test_key_that_only_its_whole_name_hides_cannot_be_probed(client, conn, add, source, path):
    await add({"api.key": "hunter-22", "headers": {"x.api.key": {"live": "hunter-22"}}})
    by = f"{source}:{path}"
    assert len(await ids_of(client, f"{by}=hunter-22")) == 1
    searches = (f"{by}=hunter", f"-{by}=hunter", f"{source}:tenant=a {by}=hunter")
    stored = {search: where(search) for search in searches}
    with masking(DEFAULT_MASK, searchable=False):
        for search in searches:
            with pytest.raises(Forbidden):  # as when the filter of an admin's operation is read
                compile_filter(JobFilter.parse(stored[search]))
            shown = str(masked_filter(stored[search], DEFAULT_MASK))
            assert MASKED in shown
            assert "hunter" not in shown
        for search, jobs in {f"{by}=hunter-22": 0, f"-{by}=hunter-22": 1}.items():
            assert (await preview(conn, "cancel", where(search), {}))["total_matched"] == jobs
    assert await counts(conn, by) == {None: 1}


async def test_count_shows_a_nested_value_that_a_hidden_key_is_spelt_like(conn, add, source):
    for values in ({"api": {"key": "maps"}}, {"api": {"key": True}}, {"api.key": "hunter-22"}):
        await add(values)
    assert await counts(conn, f"{source}:api.key") == {"maps": 1, True: 1, None: 1}


async def test_rule_takes_such_a_path_and_hides_its_values(client, new_api, world, add, source):
    spec = {"per": f"{source}:api.key", "min_attempts": 1}
    rule = await client.create_rule("breaker", spec, {"queue": "default"})
    await add({"api.key": "hunter-22"})
    await rules.fail(world, await rules.take(world))
    await rules.serve(world)
    admin = new_api(tokens=TOKENS, token="admin")
    shown = (await admin.get(f"/api/rules/{rule['id']}")).json()
    assert [row["value"] for row in shown["values"]] == [MASKED]
    assert "hunter" not in str(shown)


async def test_only_admins_can_filter_by_a_hidden_key_over_http(new_api, add, source):
    (job_id,) = await add({"http.route": "/pay", "api.key": "hunter-22"})
    visible = f"{source}:http.route=/pay"
    both = json.dumps(where(f"{visible} {source}:api.key=hunter-22"))
    viewer, admin = (new_api(tokens=TOKENS, token=role) for role in ("viewer", "admin"))
    seen = await viewer.get("/api/jobs", params={"q": visible})
    assert [job["id"] for job in seen.json()["items"]] == [job_id]
    assert "hunter" not in seen.text
    assert (await viewer.get("/api/jobs", params={"filter": both})).json()["items"] == []
    seen = await admin.get("/api/jobs", params={"filter": both})
    assert [job["id"] for job in seen.json()["items"]] == [job_id]


@pytest.fixture
async def keys(add, source):
    """A search, with the jobs that have its value nested, in a hidden key, and not at all."""
    documents = {"api": {"key_id": "k17"}}, {"api.key_id": "k17"}, {"api": {"key_id": "k18"}}
    ids = [job_id for values in documents for job_id in await add(values)]
    return f"{source}:api.key_id=k17", *ids


@pytest.fixture
def operator(new_api):
    return new_api(tokens=TOKENS, token="operator")


async def test_operator_searches_the_nested_value_alone(operator, keys):
    term, nested, flat, other = keys
    for search, expected in {term: [nested], f"-{term}": [other, flat]}.items():
        for params in {"q": search}, {"filter": json.dumps(where(search))}:
            listed = await operator.get("/api/jobs", params=params)
            assert [job["id"] for job in listed.json()["items"]] == expected
        body = {"filter": where(search), "spec": {}}
        operation = await operator.post("/api/batch-ops/preview", json=body | {"op_kind": "cancel"})
        assert operation.json()["total_matched"] == len(expected)
        rule = await operator.post("/api/rules/preview", json=body | {"action": "hold"})
        assert sorted(job["id"] for job in rule.json()["sample"]) == sorted(expected)


async def test_operator_searches_and_cancels_in_the_console(client, visit, keys):
    term, nested, flat, _ = keys
    console = visit(tokens=TOKENS)
    await console.log_in("operator")
    page = await console.get("/jobs", q=term)
    links = {link.attributes.get("href", "").partition("?")[0] for link in page.all("a")}
    assert (f"/jobs/{nested}" in links, f"/jobs/{flat}" in links) == (True, False)
    form = await console.get("/operations/new", q=term, op_kind="cancel", check="1")
    assert form.says("--filter")  # the search would select more on the command line
    await console.submit(form, "/operations/new")
    await client.start([], roles=["maintenance"])
    (operation,) = await client.list_batch_operations()
    await client.bulk.wait(operation["id"], timeout=60)
    assert await ids_of(client, "state:cancelled") == [nested]


async def test_admin_can_submit_the_preview_of_an_operator(new_api, operator, add, source):
    await add({"api": {"key_id": "k17"}})
    body = {"op_kind": "cancel", "filter": where(f"{source}:api.key_id=k17"), "spec": {}}
    token = (await operator.post("/api/batch-ops/preview", json=body)).json()["plan_token"]
    admin = new_api(tokens=TOKENS, token="admin")
    submitted = await admin.post("/api/batch-ops", json=body | {"plan_token": token})
    assert submitted.status_code == 201


async def test_hidden_field_stays_unsearchable_as_a_nested_value(operator, source):
    (field,) = where(f"{source}:a=1")
    condition = {"path": "api.token", "values": ["hunter"], "_awa_nested": True}
    refused = await operator.get("/api/jobs", params={"filter": json.dumps({field: condition})})
    assert refused.status_code == 403


@pytest.mark.parametrize("hold_jobs", [False, True])
async def test_operation_of_an_operator_leaves_the_hidden_key_alone(
    client, operator, keys, hold_jobs
):
    term, nested, *_ = keys
    body = {"op_kind": "cancel", "filter": where(term), "spec": {}, "hold_jobs": hold_jobs}
    submitted = (await operator.post("/api/batch-ops", json=body)).json()
    assert "k17" in str(submitted["filter"])
    await client.start([], roles=["maintenance"])
    await client.bulk.wait(submitted["id"], timeout=60)
    assert await ids_of(client, "state:cancelled") == [nested]


@pytest.mark.parametrize("sign", ["", "-"])
async def test_rule_of_an_operator_leaves_the_hidden_key_alone(world, operator, keys, sign):
    term, nested, *others = keys
    body = {"action": "hold", "filter": where(f"queue:default {sign}{term}"), "spec": {}}
    assert (await operator.post("/api/rules", json=body)).status_code == 201
    assert sorted(job.job_id for job in await rules.take(world)) == ([nested] if sign else others)


async def test_operator_deduplicates_by_the_nested_value_alone(client, operator, add, source):
    documents = [{"api": {"key_id": "k17"}}, {"api.key_id": "k17"}] * 2
    ids = [job_id for values in documents for job_id in await add(values)]
    spec = {"per": f"{source}:api.key_id"}
    body = {"op_kind": "dedupe", "filter": {"queue": "default"}, "spec": spec}
    token = (await operator.post("/api/batch-ops/preview", json=body)).json()["plan_token"]
    submitted = (await operator.post("/api/batch-ops", json=body | {"plan_token": token})).json()
    await client.start([], roles=["maintenance"])
    await client.bulk.wait(submitted["id"], timeout=60)
    assert await ids_of(client, "state:cancelled") == [ids[2]]


async def test_operator_cannot_probe_the_operation_of_an_admin(client, operator, keys):
    term, *_ = keys
    operation = await client.bulk.cancel(term, max_jobs=1)
    body = {"op_kind": "move_queue", "filter": where(term), "spec": {"queue": "slow"}}
    seen = await operator.post("/api/batch-ops/preview", json=body)
    body["filter"] = where(term.replace("k17", "k18"))
    other = await operator.post("/api/batch-ops/preview", json=body)
    short_id = str(operation["id"])[:8]
    assert (short_id in seen.text) == (short_id in other.text)
    await client.start([], roles=["maintenance"])
    await client.bulk.wait(operation, timeout=60)
    shown = await operator.get(f"/api/batch-ops/{operation['id']}")
    assert (shown.status_code, "k17" in shown.text) == (200, False)


def test_names_are_only_joined_where_a_key_can_join_them():
    assert not is_hidden("arg:api.key", DEFAULT_MASK)
    assert not is_hidden("context:id", Mask.of("context_id"))


async def test_job_page_links_a_key_with_a_dot_unless_a_nested_value_comes_first(console, world):
    context = {"http.route": "/pay", "a": {"b": 1}, "a.b": 2, "api.key": "hunter-22"}
    first, _ = await world.enqueue(2, metadata={"_awa_context": context})
    page = await console.get(f"/jobs/{first}")
    assert not page.says("hunter-22")
    assert {link.text for link in page.all("a", class_="tag")} == {"http.route=/pay", "a.b=1"}
