"""The leader sends each finding when it begins and when it ends."""

import asyncio
import hmac
import json
import logging
import re
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest

import awa
from awa.core import webhooks
from awa.core.engine.maintaining.leases import LeaseGuard, LeaseLost
from awa.monitoring.diagnosing.diagnosis import examine
from awa.monitoring.findings import Finding, Severity
from awa.monitoring.notifying import notices, receivers
from awa.monitoring.notifying.notices import Notifier
from tests.batch.kit import new_runner, operate, value
from tests.fixtures.waiting import eventually
from tests.monitoring.findings import DOWN
from tests.pooler.conftest import pooler

pytestmark = pytest.mark.filterwarnings("ignore:.imghdr. is deprecated")  # by Apprise

LOUD = "<!channel> <@U1> @everyone <at>ada</at> *b* _i_ `c` [x](y) <b>x</b> &lt;\n# h ~s~"


async def test_beginning_and_end_are_sent_once_although_the_leader_changes(leaders, mock):
    settings = {"operation_webhook_secret": "key", "console_url": "https://awa.example/"}
    await leaders.see(mock.url, DOWN, times=3, **settings)
    await leaders.see(mock.url, replace(DOWN, detail="Even more."), **settings)
    assert mock.events() == ["began"]
    await leaders.see(mock.url, times=5, **settings)
    began, ended = mock.documents
    assert began["text"].splitlines() == [
        *("Problem: Charges fail", "All of them.", "Fix it."),
        "https://awa.example/kind?name=charge",
    ]
    assert ended["text"].startswith("Ended: Charges fail\nIt was reported for 15 s.")
    assert (began["id"], began["ended_at"]) == (ended["id"], None)
    assert all(hmac.digest(b"key", body, "sha256").hex() in head for head, body in mock.requests)
    await leaders.see(mock.url, every_s=notices.CALM_S)
    assert await value(leaders.conn, "SELECT count(*) FROM awa.findings") == 0


async def test_finding_that_is_seen_only_once_is_not_sent(leaders, mock):
    for found in ([DOWN], [], [DOWN], []):
        await leaders.see(mock.url, *found)
    assert mock.requests == []


async def test_finding_that_flaps_is_sent_a_few_times_and_ends_at_last(leaders, mock):
    for _ in range(30):
        await leaders.see(mock.url, DOWN, times=2)
        await leaders.see(mock.url, times=2, every_s=55)
    assert mock.events() == ["began", "ended", "began", "ended", "began"]
    await leaders.see(mock.url, every_s=notices.QUIET_MAX_S)
    assert mock.events()[5:] == ["ended"]


async def test_receivers_get_their_ranks_and_learn_that_a_finding_has_worsened(leaders, mocks):
    urls = f"{mocks[0].url},problem={mocks[1].url}"
    warning = replace(DOWN, severity=Severity.WARNING)
    for found in (warning, DOWN, warning, DOWN):
        await leaders.see(urls, found, replace(warning, code="other"), times=2)
    await leaders.see(urls, every_s=60)
    assert [one.events() for one in mocks] == [["began", "worsened", "ended"], ["began", "ended"]]
    assert [one.events("other") for one in mocks] == [["began", "ended"], []]


async def test_problem_ends_when_only_a_warning_remains_and_can_page_again(leaders, mocks):
    urls = f"{mocks[0].url},problem={mocks[1].url}"
    await leaders.see(urls, DOWN, times=2)
    await leaders.see(urls, replace(DOWN, severity=Severity.WARNING), times=5)
    await leaders.see(urls, DOWN)
    assert mocks[1].events() == ["began", "ended", "began"]
    labels = [one["text"].partition(":")[0] for one in mocks[0].documents]
    assert labels == ["Problem", "Ended", "Warning", "Problem"]


async def test_webhook_of_operations_gets_findings_once(leaders, mock):
    for urls, code in ((None, "first"), (mock.url, "second")):
        await leaders.see(urls, replace(DOWN, code=code), times=2, operation_webhook_url=mock.url)
        assert mock.events(code) == ["began"]


@pytest.mark.parametrize("scheme", ["http", "json"])
async def test_failing_receiver_is_reported_without_its_url_and_gets_everything_later(
    leaders, mock, conn, caplog, monkeypatch, *, scheme
):
    caplog.set_level(logging.DEBUG)
    monkeypatch.setattr(notices, "RETRY_FIRST_S", 200)
    url, mock.status = mock.url.replace("http", scheme), 500
    await leaders.see(url, DOWN, times=2)
    await leaders.see(url, every_s=60)
    (finding,) = [one for one in await examine(conn) if one.code == "notices_undelivered"]
    assert (finding.subject, len(mock.requests)) == (scheme, 1)
    assert "2 notices. The last error: status 500." in finding.detail
    stored = await value(conn, "SELECT string_agg(n::text, '') FROM awa.notices n")
    assert "status 500" in caplog.text
    assert "hunter2" not in f"{caplog.text}{stored}{finding}{leaders.new(url).receivers}"
    mock.status = 200
    await conn.execute("UPDATE awa.notices SET retry_at = now()")
    await leaders.see(url)
    assert [b"Ended" in body for _, body in mock.requests] == [False, False, True]
    assert "notices_undelivered" not in {one.code for one in await examine(conn)}


async def test_notices_are_given_up_after_a_day(leaders, mock, caplog):
    await leaders.see(mock.url, DOWN, times=2, send=False)
    await leaders.see(mock.url, DOWN, every_s=notices.KEEP_S + 1)
    assert (mock.requests, "gave up 1 undelivered notice" in caplog.text) == ([], True)


async def test_slow_receiver_delays_neither_the_others_nor_jobs_nor_the_shutdown(
    database_url, mocks, monkeypatch
):
    slow, quick = mocks
    slow.responds.clear()
    for name, seconds in {"INTERVAL_S": 0.05, "INTERVAL_MAX_S": 0.05, "STOP_MAX_S": 0.1}.items():
        monkeypatch.setattr(notices, name, seconds)
    monkeypatch.setattr(webhooks, "TIMEOUT_S", 600)
    monkeypatch.setattr(receivers, "SEND_MAX_S", 600)
    settings = awa.Settings(notify_urls=f"{slow.url} {quick.url}")
    with pooler(database_url) as url:
        async with awa.AsyncClient(url, settings=settings) as client:

            @client.task
            async def charge(card: str) -> None:
                raise awa.TerminalError(f"declined {card}")

            await client.start([("default", 1)])
            await client.create_rule("hold", {}, {"args_contains": {"pin": "hunter2"}})

            async def has(mock, code):
                return mock.events(code) or None

            # The slow receiver gets only the first notice, which may be about a slow machine.
            await eventually(lambda: slow.requests)
            await eventually(lambda: has(quick, "rule_active"))
            await charge.options(run_at=datetime.now(UTC) + timedelta(seconds=0.1)).enqueue(
                "hunter2"
            )
            assert await eventually(lambda: has(quick, "jobs_failed")) == ["began"]
            await client.shutdown()
    assert len(slow.requests) == 1
    assert not any(b"hunter2" in body for _, body in quick.requests)


async def test_leader_that_has_lost_its_lease_records_nothing(pool, conn, mock):
    former = Notifier(pool, awa.Settings(notify_urls=mock.url), LeaseGuard(uuid4(), 1))
    with pytest.raises(LeaseLost):
        await former.check()
    assert await value(conn, "SELECT count(*) FROM awa.findings") == 0


async def test_leader_with_the_runtime_role_sends_findings_about_the_installation(conn, mock, pool):
    role = f"runtime_{uuid4().hex}"
    await conn.execute(f"CREATE ROLE {role}; SELECT awa.grant_role('{role}', 'runtime')")
    await conn.execute("CREATE INDEX stranger ON awa.queue_meta (paused)")
    async with awa.AsyncClient(f"{pool.conninfo} options='-c role={role}'") as client:
        await client.health_check()
        settings = awa.Settings(notify_urls=mock.url)
        leader = Notifier(client.pool, settings, LeaseGuard(uuid4(), None))
        for _ in range(3):
            await leader.check()
            while await leader.send_next(leader.receivers[0]):
                pass
    assert mock.events("schema_foreign") == ["began"]


@pytest.mark.parametrize("url", ["http://{}", "json://{}", "slack://T1/B1/hunter2"])
async def test_users_text_mentions_nobody_and_adds_no_markup(leaders, mock, monkeypatch, url):
    monkeypatch.setattr("apprise.plugins.slack.NotifySlack.webhook_url", f"http://{mock.address}")
    loud = Finding("down", Severity.NOTE, LOUD, LOUD, LOUD, f"awa queue resume '{LOUD}'")
    await leaders.see(url.format(mock.address), loud, times=2)
    (document,) = mock.documents
    text = json.dumps(document, ensure_ascii=False)
    assert "everyone" in text
    assert re.findall(r"[<>@*`~&]|# h|\[x|\b_i|awa queue", text) == []


def test_names_with_underscores_stay_as_they_are():
    assert webhooks.inert("send_email: AWA_NOTIFY_URLS") == "send_email: AWA_NOTIFY_URLS"


async def test_erasure_removes_the_texts_of_findings_and_notices(leaders, mock, conn, pool, world):
    about = replace(DOWN, title="ada", detail="ada", command="ada", subject="ada")
    await leaders.see(mock.url, about, times=2, send=False)
    await world.enqueue(args_json='{"to": "ada"}')
    await operate(conn, await new_runner(conn, pool), "erase", {}, {"args_contains": {"to": "ada"}})
    for table in ("findings", "notices"):
        assert '"ada"' not in await value(conn, f"SELECT finding::text FROM awa.{table}")
    await leaders.see(mock.url, every_s=60)
    assert mock.events() == ["began", "ended"]


@pytest.mark.parametrize(
    ("text", "urls"),
    [
        (" a://x,b://y, c://z\nnote=d://w,", ["a://x", "b://y", "c://z", "d://w"]),
        ("mailto://u:p@h?to=a@x,b@x,problem=e://v", ["mailto://u:p@h?to=a@x,b@x", "e://v"]),
    ],
)
def test_urls_are_separated_by_spaces_or_commas(text, urls):
    assert [one.url for one in webhooks.addresses(text)] == urls


@pytest.mark.parametrize("text", ["hunter2", "urgent=slack://hunter2", "https://u:hunter2@h/"])
def test_malformed_url_is_refused_without_being_shown(text):
    with pytest.raises(awa.ValidationError, match="AWA_NOTIFY_URLS: entry 2") as raised:
        awa.Settings.from_env({"AWA_NOTIFY_URLS": f"json://h {text}"})
    assert "hunter2" not in str(raised.value)


async def test_doctor_tests_each_receiver(awa, mock, monkeypatch, caplog):
    caplog.set_level(logging.DEBUG)
    monkeypatch.setenv("AWA_NOTIFY_URLS", f"{mock.url} nonsense://hunter2")
    ran = await asyncio.to_thread(awa, "doctor", "--test-notices")
    assert (ran.code, mock.events("test")) == (1, ["began"])
    assert "The receiver nonsense didn't get the test notice" in ran.out
    assert "hunter2" not in ran.out + ran.err + caplog.text


async def test_end_of_an_outage_sums_it_up(leaders, mock, conn, database_url):
    async with awa.AsyncClient(database_url) as client:
        rule = await client.create_rule("breaker", {"per": "arg:host"}, {"kind": "call"})
    await conn.execute(
        "INSERT INTO awa.rule_values (rule_id, value_key, value, state, due_at) "
        "VALUES (%s, 1, 'billing', 'open', now())",
        [rule["id"]],
    )
    (outage,) = [one for one in await examine(conn) if one.code == "breaker_open"]
    await leaders.see(mock.url, outage, times=2, every_s=0.001)
    await conn.execute("UPDATE awa.rule_values SET state = 'closed'")
    await leaders.see(mock.url, every_s=60)
    assert re.search("billing\nHeld its jobs .* none failed", mock.documents[-1]["text"])


async def test_end_of_a_breaker_that_opened_twice_covers_both_times(
    leaders, mock, conn, database_url
):
    async with awa.AsyncClient(database_url) as client:
        rule = await client.create_rule("breaker", {}, {"kind": "call"})
    for delayed in (7, 2):
        await conn.execute("SELECT awa.open_value(%s, 1, NULL, now())", [rule["id"]])
        await conn.execute(
            "INSERT INTO awa.rule_failures (rule_id, value_key, job_id) "
            "SELECT %s, 1, generate_series(1, %s::int)",
            [rule["id"], delayed],
        )
        (outage,) = [one for one in await examine(conn) if one.code == "breaker_open"]
        await leaders.see(mock.url, outage, times=2, every_s=0.000001)
        await conn.execute("UPDATE awa.rule_values SET state = 'closed'")
    await leaders.see(mock.url, every_s=60)
    totals = "opened 2 times.*at one time: 7.*in total: 0.*The last time: .* 2 jobs delayed"
    assert re.search(totals, mock.documents[-1]["text"])


async def test_each_database_of_a_fleet_names_itself(leaders, mock, conn):
    await conn.execute(
        "CREATE OR REPLACE FUNCTION awa.fleet_name() RETURNS text LANGUAGE sql RETURN 'eu'"
    )
    await leaders.see(mock.url, replace(DOWN, job_id=7), times=2, console_url="http://awa")
    (began,) = mock.documents
    assert (began["database"], began["link"]) == ("eu", "http://awa/db/eu/jobs/7")
    assert began["text"].startswith("Problem in eu: ")


async def test_missing_worker_is_sent_only_if_its_restart_takes_long(leaders, mock, world):
    await world.conn.execute("UPDATE awa.runtimes SET state = 'dead', ended_at = now()")
    await leaders.see(mock.url, DOWN, replace(DOWN, code="no_workers"), times=3, every_s=20)
    assert (mock.events(), mock.events("no_workers")) == (["began"], [])
    await leaders.see(mock.url, replace(DOWN, code="no_workers"), every_s=30)
    assert mock.events("no_workers") == ["began"]
