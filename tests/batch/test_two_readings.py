"""A change refuses a bare word and a misspelt exclusion in every interface. A list accepts them."""

import json
from contextlib import nullcontext
from datetime import UTC, datetime

import psycopg
import pytest

from awa import AsyncClient, Fleet, ValidationError
from awa.core.query.advising import misspelt
from awa.core.query.searching.search import parse
from awa.rules.defining.declarations import declare
from awa.testing import drain
from tests.fixtures.api import fields_of
from tests.monitoring.findings import open_findings

TYPO = "queue:mail -kind:reset_pasword"
TYPO_FILTER = {"queue": "mail", "exclude": [{"kind": "reset_pasword"}]}
CHANGES = "SELECT (SELECT count(*) FROM awa.batch_operations) + (SELECT count(*) FROM awa.rules)"
SQL_CALLS = ["awa.submit_batch_operation('cancel', %s, '{}')", "awa.create_rule('hold', '{}', %s)"]


def as_json(search):
    return json.dumps(parse(search, now=datetime.now(UTC)).filter.to_json())


@pytest.fixture
async def mail(client):
    await client.insert_many([{}] * 3, kind="newsletter", queue="mail", tags=["acme"])
    await client.insert({}, kind="reset_password", queue="mail", tags=["acme-labs"])


@pytest.mark.parametrize(
    "command",
    [
        ("bulk", "erase", "--yes"),
        ("bulk", "cancel", "--preview"),
        ("bulk", "undo", "0123abcd", "--yes"),
        ("rule", "hold", "--yes"),
        ("rule", "cancel", "--preview"),
    ],
)
def test_commands_that_change_jobs_refuse_a_bare_word(awa, rows, command):
    rows("SELECT awa.enqueue('export', '{}', tags => '{acme-labs}')")
    refused = awa(*command, "acme")
    assert (refused.code, rows(CHANGES)) == (2, [(0,)])
    assert "tag:acme" in refused.err
    assert "text:acme" in refused.err


def test_cancelling_the_id_of_an_operation_names_the_command_that_stops_it(awa):
    refused = awa("bulk", "cancel", "0123abcd", "--yes")
    assert (refused.code, "awa bulk stop 0123abcd" in refused.err) == (2, True)


def test_commands_accept_a_bare_word_in_a_list_and_explicit_text_in_a_change(awa, rows):
    rows("SELECT awa.enqueue('export', '{}', tags => '{acme-labs}')")
    assert len(awa("--json", "job", "list", "acme").document["items"]) == 1
    assert awa("--json", "bulk", "cancel", "text:acme", "--preview").document["total_matched"] == 1


@pytest.mark.usefixtures("mail")
async def test_console_lists_a_bare_word_and_offers_the_explicit_search_for_a_change(console):
    assert (await console.get("/jobs", q="acme news")).says("newsletter")
    query = {"q": "acme news", "op_kind": "cancel", "check": 1}
    refused = await console.get("/operations/new", **query)
    assert refused.says("tag:acme")
    assert not refused.says("Cancel 3 jobs")
    offered = await console.follow(refused.link("text%3Anews") + "&check=1")
    assert offered.form("/operations/new").fields["q"] == 'text:"acme news"'


@pytest.mark.usefixtures("mail")
async def test_console_accepts_jobs_that_were_ticked_in_the_list_of_a_bare_word(console, client):
    (job,) = await client.list_jobs(kind="reset_password")
    page = await console.get("/operations/new", q="acme", ids=job.id, op_kind="cancel", check=1)
    assert page.says("Cancel 1 job")


@pytest.mark.usefixtures("mail")
@pytest.mark.parametrize(("q", "advice"), [("acme", "text:acme"), (TYPO, "-kind:reset_password")])
async def test_console_refuses_rules_undos_and_posted_forms(console, client, q, advice):
    tagged = await client.bulk.add_tags("queue:mail", tags=["seen"])
    await drain(client)
    undo = await console.client.get(f"/operations/{tagged['id']}/undo", params={"q": q})
    assert advice in undo.text
    assert (await console.get("/rules/new", q=q, action="hold")).says(advice)
    page = await console.get("/operations/new", q=q, op_kind="cancel", check=1)
    assert page.says(advice)
    form = await console.get("/rules/new", q="queue:mail", action="hold")
    assert (await console.send(form, "/rules/new", 422, q=q)).says(advice)
    assert await client.list_rules() == []


@pytest.mark.usefixtures("mail")
async def test_misspelt_exclusion_is_refused_with_a_search_for_each_reading(client, api):
    tagged = await client.bulk.add_tags("queue:mail", tags=["seen"])
    await drain(client)
    for change in (
        lambda: client.bulk.cancel(TYPO),
        lambda: client.bulk.cancel(TYPO_FILTER, preview=True),
        lambda: client.bulk.undo(tagged, TYPO),
        lambda: client.bulk.undo(tagged, TYPO, preview=True),
        lambda: client.create_rule("cancel", {}, TYPO),
        lambda: client.preview_rule("hold", {}, TYPO),
    ):
        with pytest.raises(ValidationError) as refused:
            await change()
        assert "write queue:mail -kind:reset_password;" in refused.value.message
        assert refused.value.message.endswith("write queue:mail")
    body = {"op_kind": "cancel", "spec": {}, "filter": TYPO_FILTER}
    assert fields_of(await api.post("/api/batch-ops", json=body)) == {"filter"}
    assert len(await client.list_batch_operations()) == 1
    assert await client.list_rules() == []
    assert len(await client.list_jobs(TYPO)) == 4


@pytest.mark.usefixtures("mail")
@pytest.mark.parametrize(
    ("search", "corrected"),
    [
        ("-kind:newsletter,reset_pasword", "-kind:newsletter,reset_password"),
        ("tag:acme -queue:Mail", "tag:acme -queue:mail"),
        ("-queue:mial,other", "-queue:mail,other"),
        ("-kind:reset_pasword -arg:password=hunter2", "-kind:reset_password instead"),
    ],
)
async def test_each_form_of_an_exclusion_is_checked(client, conn, search, corrected):
    with pytest.raises(ValidationError) as refused:
        await client.bulk.cancel(search)
    assert f"write {corrected};" in refused.value.message
    assert "hunter2" not in str(refused.value)
    job_filter = as_json(search)
    for call in SQL_CALLS:
        with pytest.raises(psycopg.errors.InvalidParameterValue, match="never seen"):
            await conn.execute(f"SELECT {call}", [job_filter])


@pytest.mark.usefixtures("mail")
@pytest.mark.parametrize(
    "search",
    [
        "queue:mail -kind:invoice",
        "queue:mail -kind:reset_password_2",
        "queue:mail -kind:reset_pasword*",
        "tag:acme -kind:reset_pasword",
        "kind:newsletter -kind:reset_pasword",
        "-kind:reset_pasword,reset_password",
        "queue:other -kind:reset_pasword",
    ],
)
async def test_exclusion_is_accepted_unless_a_similar_name_is_selected(client, conn, search):
    assert (await client.bulk.cancel(search))["state"] == "pending"
    assert (await client.create_rule("hold", {}, search))["state"] == "active"
    for call in SQL_CALLS:
        await conn.execute(f"SELECT {call}", [as_json(search)])


@pytest.fixture
async def tenants(client):
    for tenant in ("globex", "initech", "tenant:41"):
        await client.insert(
            {"to": {"tenant": tenant}, "owner": tenant, "password": f"{tenant}-secret"},
            kind="export",
            tags=[tenant],
            metadata={"tenant": tenant, "_awa_context": {"tenant": tenant}},
            concurrency_key=tenant,
        )
    await client.insert({"owner": "umbrella"}, kind="import", tags=["umbrella"])


TERMS = ["tag:", "key:", "arg:to.tenant=", "meta:tenant=", "context:tenant="]


@pytest.mark.usefixtures("tenants")
async def test_misspelt_value_is_refused_in_every_field(client, conn):
    corrections = {f"-{term}initech,glboex": f"kind:export -{term}initech,globex" for term in TERMS}
    corrections['-args:{"owner":"Globex"}'] = "-arg:owner=globex instead"
    for typo, corrected in corrections.items():
        search = f"kind:export {typo}"
        with pytest.raises(ValidationError) as refused:
            await client.bulk.cancel(search)
        assert f"write {corrected};" in refused.value.message
        with pytest.raises(ValidationError, match="never seen"):
            await client.create_rule("cancel", {}, search)
        for call in SQL_CALLS:
            with pytest.raises(psycopg.errors.InvalidParameterValue, match="never seen"):
                await conn.execute(f"SELECT {call}", [as_json(search)])
    assert await (await conn.execute(CHANGES)).fetchone() == (0,)


@pytest.mark.usefixtures("tenants")
async def test_value_is_accepted_if_it_is_numbered_known_or_like_no_selected_one(client, conn):
    await client.insert({"owner": "globe"}, kind="import", tags=["globe"])
    searches = [f"-{term}tenant:42" for term in TERMS]
    searches += ["-tag:globe", "-arg:owner=globe", "-tag:umbrela", "-tag:initech,inittech"]
    for search in (f"kind:export {term}" for term in searches):
        await client.bulk.cancel(search, preview=True)
        await conn.execute("SELECT awa.refuse_misspelt_exclusion(%s)", [as_json(search)])


@pytest.mark.parametrize(
    ("typed", "stored", "is_refused"),
    [
        ("VIP", "vip", True),
        ("acme_labs", "AcmeLabs", True),
        ("glboex", "globex", True),
        ("gloex", "globex", True),
        ("globexx", "globex", True),
        ("jhon@acme.com", "john@acme.com", True),
        ("tenat:41", "tenant:41", True),
        ("Mücnhen", "München", True),
        ("internal", "external", False),
        ("inactive", "active", False),
        ("active", "inactive", False),
        ("joan@acme.com", "john@acme.com", False),
        ("sending", "pending", False),
        ("eur_usd", "usd_eur", False),
        ("acme", "labs.acme", False),
        ("plan_a", "plan_ab", False),
    ],
)
async def test_only_a_slip_of_a_value_is_refused(client, conn, typed, stored, is_refused):
    await client.insert({"to": stored}, kind="export", tags=[stored])
    for search in (f'-tag:"{typed}"', f'-arg:to="{typed}"'):
        with pytest.raises(ValidationError, match="never seen") if is_refused else nullcontext():
            await client.bulk.cancel(search, preview=True)
        with pytest.raises(psycopg.errors.InvalidParameterValue) if is_refused else nullcontext():
            await conn.execute("SELECT awa.refuse_misspelt_exclusion(%s)", [as_json(search)])


async def test_first_jobs_of_the_store_decide_nothing(client, conn):
    await client.insert_many([{"to": "other"}] * 2100, kind="export")
    await client.insert_many([{"to": "globex"}, {"to": "initech"}], kind="export")
    await client.insert({"to": "globe"}, kind="import")
    others = ",".join(f"absent{letter}{other}" for letter in "abcdefgh" for other in "abcdefgh")
    right = f"kind:export -arg:to={others},globe"
    await client.bulk.cancel(right, preview=True)
    await conn.execute(f"SELECT {SQL_CALLS[0]}", [as_json(right)])
    with pytest.raises(ValidationError, match="'intech'"):
        await client.bulk.cancel(f"{right},intech")
    with pytest.raises(psycopg.errors.InvalidParameterValue):
        await conn.execute(f"SELECT {SQL_CALLS[0]}", [as_json(f"{right},intech")])


async def test_values_of_other_jobs_are_not_read_unless_a_selected_one_is_similar(client, conn):
    escaped = {"to": 'a "quoted" name'}  # reading it calls awa.listed_key
    await client.insert_many([escaped] * 1500, kind="import")
    await client.insert({"to": "ada"}, kind="export")
    async with conn.transaction():
        await conn.execute("SET LOCAL track_functions = 'pl'")
        await conn.execute(f"SELECT {SQL_CALLS[0]}", [as_json("kind:export -arg:to=grace")])
        read = await conn.execute(
            "SELECT calls FROM pg_stat_xact_user_functions WHERE funcname = 'listed_key'"
        )
        assert (await read.fetchone())[0] <= 1000


@pytest.mark.usefixtures("mail")
@pytest.mark.parametrize("typo", [TYPO, "queue:mail -tag:ACME"])
async def test_near_ignore_confirms_an_exclusion(client, api, console, world, typo):
    conn = world.conn
    with pytest.raises(ValidationError) as refused:
        await client.bulk.cancel(typo)
    assert "near:ignore" in refused.value.hint
    with pytest.raises(psycopg.errors.InvalidParameterValue) as in_sql:
        await conn.execute(f"SELECT {SQL_CALLS[0]}", [as_json(typo)])
    assert '"near_matches": "ignore"' in in_sql.value.diag.message_hint

    meant = f"{typo} near:ignore"
    tagged = await client.bulk.add_tags(meant, tags=["seen"])
    await drain(client)
    assert (await client.bulk.undo(tagged, meant, preview=True))["total_matched"] == 4
    await client.bulk.undo(tagged, meant)
    await client.bulk.submit(await client.bulk.add_tags(meant, tags=["a"], preview=True))
    body = {"op_kind": "add_tags", "spec": {"tags": ["b"]}, "filter": json.loads(as_json(meant))}
    assert (await api.post("/api/batch-ops", json=body)).is_success
    await drain(client)
    page = await console.get("/operations/new", q=meant, op_kind="cancel", check=1)
    assert page.says("Cancel 4 jobs")
    form = await console.get("/rules/new", q=meant, action="hold")
    assert not form.says("never seen")

    assert (await client.preview_rule("hold", {}, meant))["total_matched"] == 4
    await client.create_rule("hold", {}, meant)
    assert not await world.claim(queue="mail")
    client.declare_rule("meant", "hold", {}, meant)
    await declare(world.conn, "shop", client.declared_rules.values())
    assert "declared_rule_misspelt" not in [one.code for one in await open_findings(world)]
    for call in SQL_CALLS:
        await conn.execute(f"SELECT {call}", [as_json(meant)])
    await drain(client)
    assert len(await client.list_jobs(state="cancelled")) == 4


def test_commands_confirm_an_exclusion(awa, rows):
    rows("SELECT awa.enqueue('export', '{}', tags => '{vip}')")
    assert "near:ignore" in awa("rule", "hold", "kind:export -tag:VIP", "--yes").err
    assert awa("rule", "hold", "kind:export -tag:VIP near:ignore", "--yes").code == 0
    cancel = ("bulk", "cancel", "kind:export -tag:VIP", "--yes")
    assert awa(*cancel, "--ignore-near").code == 0


@pytest.mark.parametrize("search", ["arg:to=ada near:accept", "near:ignore"])
async def test_rule_neither_accepts_near_matches_nor_takes_the_option_for_a_filter(
    client, conn, search
):
    with pytest.raises(ValidationError):
        await client.create_rule("hold", {}, search)
    with pytest.raises(psycopg.errors.InvalidParameterValue):
        await conn.execute(f"SELECT {SQL_CALLS[1]}", [as_json(search)])


async def test_misspelt_reason_of_dead_letters_is_refused(client, world):
    await world.conn.execute("INSERT INTO awa.queue_meta (queue, dlq_enabled) VALUES ('q', true)")
    await world.enqueue(queue="q")
    await world.finish(await world.claim(queue="q"), "failed", error={"error": "no"})
    (reason,) = await world.fetch("SELECT reason FROM awa.dlq_entries")
    with pytest.raises(ValidationError, match=f"-dlq:{reason};"):
        await client.bulk.purge_dlq(f"queue:q -dlq:{reason.upper()}")


@pytest.mark.usefixtures("tenants")
async def test_refusal_of_a_misspelt_secret_shows_neither_value(client, conn):
    search = "kind:export -arg:password=globex-secert"
    with pytest.raises(ValidationError, match="never seen") as refused:
        await client.bulk.cancel(search)
    with pytest.raises(psycopg.errors.InvalidParameterValue) as in_sql:
        await conn.execute(f"SELECT {SQL_CALLS[0]}", [as_json(search)])
    assert "globex" not in f"{refused.value} {in_sql.value}"


WORKER = """INSERT INTO awa.runtimes (id, host, pid, version, roles, kinds)
            VALUES (gen_random_uuid(), 'h', 1, '', '{worker}', %s)"""


@pytest.mark.usefixtures("mail")
@pytest.mark.parametrize("source", ["worker", "schedule", "job"])
async def test_name_that_awa_has_seen_is_not_misspelt(client, conn, source):
    if source == "worker":
        await conn.execute(WORKER, [["reset_pasword"]])
    elif source == "schedule":
        await client.set_cron_job("yearly", "@yearly", {}, kind="reset_pasword")
    else:
        await client.insert({}, kind="reset_pasword", queue="other")
    assert (await client.bulk.cancel(TYPO, preview=True))["total_matched"] == 4


async def test_rule_also_selects_the_later_jobs_of_a_declared_kind(client, conn):
    await conn.execute(WORKER, [["reset_password"]])
    assert (await client.bulk.cancel(TYPO, preview=True))["total_matched"] == 0
    with pytest.raises(ValidationError, match="-kind:reset_password"):
        await client.create_rule("cancel", {}, TYPO)


async def test_confirmed_and_repeated_requests_are_not_refused_later(client, conn):
    await client.insert({}, kind="newsletter", queue="mail")
    preview = await client.bulk.cancel(TYPO, preview=True)
    first = await client.bulk.add_tags(TYPO, tags=["a"], idempotency_key="python")
    in_sql = "SELECT awa.submit_batch_operation('cancel', %s, '{}', idempotency_key => 'sql')"
    first_id = await (await conn.execute(in_sql, [json.dumps(TYPO_FILTER)])).fetchone()
    await client.insert({}, kind="reset_password", queue="mail")
    again = await client.bulk.add_tags(TYPO, tags=["a"], idempotency_key="python")
    assert again["id"] == first["id"]
    assert await (await conn.execute(in_sql, [json.dumps(TYPO_FILTER)])).fetchone() == first_id
    assert (await client.bulk.submit(preview))["state"] == "pending"


@pytest.mark.usefixtures("mail")
async def test_fleet_refuses_only_a_name_that_no_database_has_seen(database_url, second_url):
    async with Fleet({"eu": database_url, "us": second_url}) as fleet:
        with pytest.raises(ValidationError, match="-kind:reset_password"):
            await fleet.bulk.cancel(TYPO)
        async with AsyncClient(second_url) as other:
            await other.insert({}, kind="reset_pasword", queue="mail")
        assert (await fleet.create_rule("hold", {}, TYPO))["state"] == "active"
        assert (await fleet.bulk.cancel(TYPO))["state"] == "pending"


@pytest.mark.usefixtures("mail")
async def test_check_that_runs_out_of_time_refuses_nothing(client, connect, monkeypatch):
    monkeypatch.setattr(misspelt, "CHECK_MAX_MS", 50)
    blocker = await connect()
    async with blocker.transaction():
        await blocker.execute("LOCK TABLE awa.cron_jobs")
        operation = await client.bulk.cancel(TYPO)
    assert "-kind:reset_pasword" in " ".join(operation["warnings"])


@pytest.mark.usefixtures("mail")
async def test_declared_rule_with_a_misspelt_exclusion_is_reported(client, world):
    client.declare_rule("typo", "hold", {}, TYPO)
    client.declare_rule("right", "hold", {}, "queue:mail -kind:reset_password")
    await declare(world.conn, "shop", client.declared_rules.values())
    (finding,) = [one for one in await open_findings(world) if one.code == "declared_rule_misspelt"]
    assert "-kind:reset_password" in finding.detail


@pytest.mark.usefixtures("mail")
async def test_checks_in_sql_keep_no_lock_on_the_jobs(conn):
    async with conn.transaction():
        job_filter = json.dumps({"exclude": [{"kind": "invoice"}]})
        await conn.execute("SELECT awa.refuse_misspelt_exclusion(%s)", [job_filter])
        await conn.execute("SELECT awa.refuse_wrong_per('arg:tenant', %s)", [job_filter])
        locks = await conn.execute(
            """SELECT relation::regclass FROM pg_locks
                WHERE pid = pg_backend_pid() AND relation::regclass::text LIKE 'awa.%'"""
        )
        assert await locks.fetchall() == []


@pytest.mark.parametrize(
    ("typed", "name", "is_similar"),
    [
        ("reset_paswrd", "reset_password", True),
        ("password_reset", "reset_password", True),
        ("ResetPassword", "reset_password", True),
        ("reset_pasword", "shop.tasks.reset_password", True),
        ("tasks.reset", "shop.tasks.reset", True),
        ("mail", "email", True),
        ("send_sms", "send_email", False),
        ("send_invoice", "send_notice", False),
        ("mail_eu", "mail_us", False),
        ("shard1", "shard2", False),
        ("tenant:41", "tenant:42", False),
        ("build-1.0.5", "build-1.5.0", False),
        ("5", "1.5", False),
        ("report_v2", "report", False),
        ("import", "export", False),
    ],
)
def test_typing_errors_are_similar_and_members_of_a_family_are_not(rows, typed, name, is_similar):
    assert rows(f"SELECT awa.is_similar_name('{typed}', '{name}')") == [(is_similar,)]
