"""A limit that is set through a fleet holds for the whole fleet."""

import pytest

import awa as package
from awa.core.fleet import growth, leaving

HOURLY = {"rate_limit": 5, "rate_period_seconds": 3600}
REGISTER = """
    INSERT INTO awa.runtimes (id, host, pid, version, roles)
    VALUES (gen_random_uuid(), 'test', 0, '', '{worker}') RETURNING id
"""
CLAIM = "SELECT count(job_id) FROM awa.claim('email', 100, '{}', NULL)"


@pytest.fixture
async def fleet(two):
    for name in two.urls:
        two.enqueue(name, 10)
    async with package.Fleet(two.urls) as made:
        await made.migrate()
        yield made


def started(two):
    """Claim in each database until its limits are reached."""
    counts = []
    for name in two.urls:
        claim = CLAIM.format(two.value(name, REGISTER))
        counts.append(sum(two.value(name, claim) for _ in range(3)))
    return counts


@pytest.mark.parametrize("spec", [HOURLY, {"max_running": 5}, HOURLY | {"cost": "arg:n"}], ids=str)
async def test_rule_is_divided_and_shown_as_it_was_set(fleet, two, spec):
    preview = await fleet.preview_rule("limit", spec, "queue:email")
    rule = await fleet.create_rule("limit", spec, "queue:email")
    assert started(two) == [3, 2]
    (listed,) = await fleet.list_rules()
    assert listed["spec"] == rule["spec"] == preview["spec"] == spec
    assert listed["description"] == preview["description"]
    assert "divided" in (await fleet["us"].get_rule(rule["id"]))["description"]


async def test_limit_is_divided_without_a_roster(two):
    for name in two.urls:
        two.enqueue(name, 10)
    async with package.Fleet(two.urls) as fleet:
        await fleet.create_rule("limit", HOURLY, "queue:email")
    assert started(two) == [2, 2]


async def test_limit_with_per_is_not_divided(fleet, two):
    await fleet.create_rule("limit", {"max_running": 1, "per": "kind"}, "queue:email")
    assert started(two) == [1, 1]


async def test_stored_rule_keeps_its_meaning_until_its_numbers_change(fleet, two):
    rule = (await fleet.create_rule("limit", HOURLY, "queue:email"))["id"]
    for name in two.urls:
        two.value(name, "UPDATE awa.rules SET divided_by = NULL RETURNING 1")
    await fleet.change_rule(rule, spec=HOURLY, expires_at="1h")
    assert started(two) == [5, 5]
    await fleet.change_rule(rule, spec=HOURLY | {"rate_limit": 14})
    assert started(two) == [2, 2]
    await fleet["us"].change_rule(rule, spec=HOURLY | {"rate_limit": 8})
    assert started(two) == [0, 1]


async def test_rule_of_one_database_stays_its_own(fleet, two):
    rule = await fleet["eu"].create_rule("limit", {"max_running": 1}, "queue:email")
    await fleet.change_rule(rule["id"], spec={"max_running": 4})
    assert started(two) == [4, 10]


async def test_database_that_was_down_keeps_its_share(fleet, two):
    with two.down("us"):
        async with package.Fleet(two.urls) as during:
            rule = await during.create_rule("limit", HOURLY, "queue:email")
    async with package.Fleet(two.urls) as after:
        await after.change_rule(rule["id"])
    assert started(two) == [3, 2]


async def test_limit_below_the_number_of_databases_is_refused(fleet, two):
    rule = await fleet.create_rule("limit", {"max_running": 2}, "queue:email")
    for call in (
        fleet.preview_rule("limit", {"max_running": 1}, "queue:email"),
        fleet.create_rule("limit", {"rate_limit": 1}, "queue:email"),
        fleet.change_rule(rule["id"], spec={"max_running": 1}),
        fleet.set_queue_limits("email", max_running=1),
    ):
        with pytest.raises(package.ValidationError, match="among 2 databases"):
            await call
    assert (two.counts("rules"), started(two)) == ([1, 1], [1, 1])


@pytest.mark.parametrize(("most", "shares"), [(5, [3, 2]), (1, [1, 1])])
async def test_declared_rule_is_divided(fleet, two, monkeypatch, caplog, *, most, shares):
    monkeypatch.setattr("awa.apps.fleet.members.OTHERS_WAIT_S", 60.0)
    fleet.declare_rule("mail", "limit", {"max_running": most}, "queue:email")
    await fleet.start(["idle"], roles={"worker"})
    assert started(two) == shares
    assert ("can't be divided" in caplog.text) == (most == 1)


@pytest.mark.parametrize("limits", [HOURLY, {"max_running": 5}], ids=str)
async def test_queue_limit_is_divided(fleet, two, limits):
    settings = await fleet.set_queue_limits("email", **limits)
    assert 5 in (settings["max_running"], settings["rate_limit"])
    await fleet["eu"].set_queue_limits("email", **limits)  # as the console's unchanged form does
    assert started(two) == [3, 2]


async def test_queue_limit_of_one_database_stays_when_the_fleet_sets_the_other(fleet, two):
    await fleet["eu"].set_queue_limits("email", max_running=4)
    await fleet.set_queue_limits("email", rate_limit=12, rate_period_seconds=3600)
    assert started(two) == [4, 6]


def test_command_divides_a_queue_limit_and_shows_the_shares(bare, two):
    for name in two.urls:
        two.enqueue(name, 10)
    shown = " ".join(bare("queue", "limit", "email", "--rate", "6/h").out.split())
    assert ("at most 6/h" in shown, "at most 3/h" in shown, started(two)) == (True, True, [3, 3])


async def test_total_stays_when_a_database_joins_and_leaves(database_url, second_url):
    urls = {"eu": database_url, "us": second_url}
    shares = """
        SELECT ARRAY[awa.own_spec(spec, divided_by) ->> 'rate_limit',
                     awa.own_share(max_running, running_divided_by)::text]::int[]
          FROM awa.rules, awa.queue_meta
    """

    async def own(client):
        async with client.connection() as conn:
            return (await (await conn.execute(shares)).fetchone())[0]

    async with package.Fleet({"eu": database_url}) as first:
        await first.migrate()
        await first.create_rule("limit", HOURLY, "queue:email")
        await first.set_queue_limits("email", max_running=8)
    async with package.Fleet(urls) as fleet:
        assert (await growth.preview(fleet._databases)).effects == []
        await fleet.migrate()
        assert [await own(fleet[name]) for name in urls] == [[3, 4], [2, 4]]
        await leaving.remove(fleet._databases, "us")
        assert await own(fleet["eu"]) == [5, 8]
