"""A notice has no copy of a hidden value, and neither the credentials nor the query of a URL."""

import json
from dataclasses import replace

import pytest

import awa
from awa.monitoring.diagnosing import flood_findings
from awa.monitoring.diagnosing.diagnosis import examine
from awa.monitoring.notifying.redaction import without_url_secrets
from tests.monitoring.findings import DOWN

LONG = "hunter2" * 50


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("for url=https://h/v1?k=s&x=1, so", "for url=https://h/v1?•••, so"),
        ("https://h/v1?s3cret.", "https://h/v1?•••."),
        ("https://h/#s3cret", "https://h/#•••"),
        ("https://token@h/x and amqp://u:p@h", "https://•••@h/x and amqp://•••@h"),
        ("https://u:p/w@h/x", "https://•••@h/x"),
        ("https://h/p?to=a@b.org&k=s", "https://h/p?•••"),
        ("https://h/p?q=a b&key=s", "https://h/p?••• b&•••"),
        ("url=https://user:cut-of…", "url=https://•••"),
        ("url=h.org/v1?key=s", "url=h.org/v1?•••"),
        ("db=user:pw@h.org/shop", "db=•••@h.org/shop"),
        ("Why? See https://h:8/a/@b, or ada@h.org.", "Why? See https://h:8/a/@b, or ada@h.org."),
        ("awa rule breaker to:ada@h.org", "awa rule breaker to:ada@h.org"),
    ],
)
def test_urls_lose_their_credentials_and_queries(text, expected):
    assert without_url_secrets(text) == without_url_secrets(expected) == expected


async def test_no_field_of_a_notice_has_the_query_of_a_url(leaders, mock):
    url = "https://hunter2@h/?key=hunter2"
    texts = dict.fromkeys(("title", "detail", "next_step", "command", "kind"), url)
    found = [replace(DOWN, **texts, subject=f"{url}{n}", queues=(url,)) for n in range(5)]
    await leaders.see(mock.url, *found, times=2, console_url="http://awa")
    ((_, body),) = mock.requests
    assert b"hunter2" not in body


async def send(leaders, mock, code, **options):
    found = [one for one in await examine(leaders.conn, stale_after_s=600) if one.code == code]
    await leaders.see(mock.url, *found, times=2, **options)


def is_clean(mock):
    return not any(b"hunter" in body for _, body in mock.requests)


@pytest.mark.parametrize(
    ("action", "spec", "arguments"),
    [
        ("breaker", {}, {"to": "https://h/hunter2/x", "api_key": "hunter2"}),
        ("breaker", {}, {"to": f"https://h/{LONG}", "api_key": LONG}),
        ("breaker", {}, {"to": "https://h/hunter%2F2", "auth": {"token": "hunter/2"}}),
        ("breaker", {}, {"to": "https://h/hunter2", "args": ["hunter2"]}),
        ("fair", {"observe": True}, {"to": "https://h/hunter2", "password": "hunter2"}),
    ],
    ids=["path", "cut off", "encoded", "positional", "observed"],
)
async def test_value_of_a_rule_repeats_no_hidden_argument(
    leaders, mock, world, database_url, *, action, spec, arguments
):
    async with awa.AsyncClient(database_url) as client:
        rule = await client.create_rule(action, {"per": "arg:to", **spec}, {"queue": "default"})
    await world.conn.execute(
        """INSERT INTO awa.rule_values (rule_id, value_key, value, state, due_at)
           VALUES (%(id)s, awa.value_key(%(to)s), left(%(to)s, 200), %(state)s, 'tomorrow')""",
        {"id": rule["id"], "to": arguments["to"], "state": "noisy" if spec else "open"},
    )
    await world.enqueue(args_json=json.dumps(arguments))
    code = "rule_observes" if spec else "breaker_open"
    if not spec:
        assert await world.claim() == []
    await send(leaders, mock, code, every_s=0.001)
    await world.conn.execute("DELETE FROM awa.deferred_jobs; DELETE FROM awa.ready_entries")
    await send(leaders, mock, code, every_s=0.001)
    await world.conn.execute("DELETE FROM awa.rule_values")
    await leaders.see(mock.url, every_s=60)
    assert mock.events(code) == ["began", "ended"]
    assert all("to=https://h/•••" in document["text"] for document in mock.documents)
    assert is_clean(mock)


async def test_condition_of_a_rule_repeats_no_hidden_argument(leaders, mock, world, database_url):
    async with awa.AsyncClient(database_url) as client:
        await client.create_rule("hold", {}, {"args_contains": {"to": "h/hunter2"}})
    await world.enqueue(args_json='{"to": "h/hunter2", "secret": "hunter2"}')
    await world.claim()
    await send(leaders, mock, "rule_active")
    assert (mock.events("rule_active"), is_clean(mock)) == (["began"], True)


async def test_dominating_tag_repeats_no_hidden_argument(leaders, mock, world, monkeypatch):
    monkeypatch.setattr(flood_findings, "FLOOD_WAIT_S", -1)
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 1}'""")
    await world.enqueue(100, tags=["client:hunter2"], args_json='{"token": "hunter2"}')
    await world.enqueue(1, tags=["client:ada"])
    await send(leaders, mock, "dominating_tag")
    assert (mock.events("dominating_tag"), is_clean(mock)) == (["began"], True)
