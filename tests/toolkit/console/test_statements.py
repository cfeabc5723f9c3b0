"""Labels, notices and figures say no more than is known, and omit nothing silently."""

from urllib.parse import unquote

import pytest
from psycopg import AsyncConnection

from awa.core.engine.observing import statistics
from awa.core.query.finding.variants import UNLISTED, label
from awa.dead_letters import service as dead_letters
from awa.toolkit.console import render
from tests.fixtures.deploys import worker_of


async def add_letters(world, *messages, kind="send"):
    await dead_letters.enable(world.conn, "default", True)
    for message in messages:
        await world.enqueue(kind=kind)
        await world.finish(await world.claim(), "failed", error={"error": message, "kind": "E"})


async def test_cause_with_two_codes_is_labelled_with_both(world, console):
    await add_letters(world, *["HTTP 404 from the bank", "HTTP 503 from the bank"] * 10)
    (group,) = await dead_letters.groups(world.conn)
    cause = group["fingerprint"]
    pages = [
        await console.get("/"),
        await console.get("/dead-letters"),
        await console.get("/jobs", q=f"cause:{cause}"),
        await console.get("/operations/new", q=f"cause:{cause}", op_kind="purge_dlq", check="1"),
    ]
    assert [page.says("E: HTTP 404 or 503 from the bank") for page in pages] == [True] * 4
    discard = await console.get("/dead-letters/purge/confirm", fingerprint=cause)
    assert discard.says("“HTTP 404 from the bank” (10 jobs)")
    assert discard.says("“HTTP 503 from the bank” (10 jobs)")


async def test_label_of_a_cause_covers_all_databases(two, fleet_app, visit):
    for url, code in zip(two.urls.values(), (404, 503), strict=True):
        async with await AsyncConnection.connect(url, autocommit=True) as conn:
            world = await worker_of(conn, None)
            await add_letters(world, *[f"HTTP {code} from the bank"] * 10)
            (group,) = await dead_letters.groups(conn)
    console = visit(app=fleet_app)
    await console.log_in("operator")
    for path in "/jobs", "/operations/new":
        page = await console.get(path, q=f"cause:{group['fingerprint']}")
        assert page.says("E: HTTP 404 or 503 from the bank")


@pytest.mark.parametrize(
    ("forms", "expected"),
    [
        ([], "only"),
        (["code 1 here", "code 2 here", UNLISTED], "code … here"),
        (["a", "a b"], "a …"),
    ],
)
def test_label_leaves_out_differences_that_it_cannot_list(forms, expected):
    assert label({"error": "only", "variants": [{"error": form} for form in forms]}) == expected


async def test_dead_letters_count_the_causes_that_are_not_listed(world, console, monkeypatch):
    monkeypatch.setattr(dead_letters, "MAX_GROUPS", 2)
    await add_letters(world, "down", "full")
    assert not (await console.get("/dead-letters")).says("other causes")
    await add_letters(world, "gone")
    assert (await console.get("/dead-letters")).says("Jobs with other causes: 1.")
    (warning,) = (await dead_letters.summary(world.conn, None))["warnings"]
    assert "other causes: 1." in warning


async def test_long_notice_is_shown_whole(world, console):
    queue = "q" * 200
    (job_id,) = await world.enqueue()
    page = await console.submit(await console.get(f"/jobs/{job_id}"), "/move", queue=queue)
    notices = [line.text for line in page.all("p", **{"class": "notice-title"})]
    assert len(notices[0] + notices[1]) > 300
    assert notices[1].endswith(".")


def test_notice_beyond_the_size_of_a_cookie_ends_after_a_word():
    value = render._cookie_value("größer " * 1000)
    assert len(value) <= render.COOKIE_MAX_BYTES
    assert unquote(value).endswith(" größer …")


@pytest.mark.parametrize(
    ("ms", "expected"),
    [(0.3, "under 1 ms"), (5, "4 5.7 ms"), (18 * 60_000, "17 25 min"), (1e9, "over 2.3 h")],
)
def test_percentile_is_shown_as_the_range_that_is_known(ms, expected):
    counts = [0] * statistics.BUCKETS
    counts[statistics.bucket_of(ms)] = 1
    words = render.FILTERS["ms"](statistics.percentile_ms(counts, 0.95))
    assert words.replace("\N{EN DASH}", " ").split() == expected.split()
