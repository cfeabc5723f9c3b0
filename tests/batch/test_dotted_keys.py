"""A dot in a path of `context:` or `meta:` can be part of a key.

`test_context_terms.py` tries such keys in operations, rules and erasures.
"""

import json
import random
from functools import reduce

import pytest

from awa.batch.previewing.preview import preview
from awa.core.errors import Forbidden
from awa.core.query.filter import JobFilter
from awa.core.query.paths import keys_at
from awa.core.query.prefilter import compile_prefilter
from awa.core.query.redaction.masking import DEFAULT_MASK, MASKED, Mask, masking
from awa.core.query.redaction.stored_filters import masked_filter
from awa.core.query.rule_values import is_hidden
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
    with masking(DEFAULT_MASK, searchable=False):
        for search in (f"{by}=hunter", f"-{by}=hunter", f"{source}:tenant=a {by}=hunter"):
            with pytest.raises(Forbidden):
                await preview(conn, "cancel", where(search), {})
            shown = str(masked_filter(where(search), DEFAULT_MASK))
            assert MASKED in shown
            assert "hunter" not in shown
        with pytest.raises(Forbidden):
            await preview(conn, "dedupe", {"queue": "default"}, {"per": by})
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
    assert (await viewer.get("/api/jobs", params={"filter": both})).status_code == 403
    seen = await admin.get("/api/jobs", params={"filter": both})
    assert [job["id"] for job in seen.json()["items"]] == [job_id]


def test_names_are_only_joined_where_a_key_can_join_them():
    assert not is_hidden("arg:api.key", DEFAULT_MASK)
    assert not is_hidden("context:id", Mask.of("context_id"))


async def test_job_page_links_a_key_with_a_dot_unless_a_nested_value_comes_first(console, world):
    context = {"http.route": "/pay", "a": {"b": 1}, "a.b": 2, "api.key": "hunter-22"}
    first, _ = await world.enqueue(2, metadata={"_awa_context": context})
    page = await console.get(f"/jobs/{first}")
    assert not page.says("hunter-22")
    assert {link.text for link in page.all("a", class_="tag")} == {"http.route=/pay", "a.b=1"}
