"""A declaration after `start()` takes effect, or raises an error."""

import pytest

import awa


def resources():
    yield


DECLARATIONS = {
    "schedule": lambda client: client.periodic("cleanup", "@yearly", {}, kind="cleanup"),
    "rule": lambda client: client.declare_rule("payments", "breaker", {}, "kind:charge"),
    "hook": lambda client: client.on("failed")(print),
    "lifespan": lambda client: client.lifespan(resources),
}


@pytest.mark.parametrize("declaration", DECLARATIONS)
async def test_declaration_is_refused_only_while_the_client_is_started(client, declaration):
    await client.start(["default"], roles=["worker"])
    with pytest.raises(awa.Conflict, match="already been started"):
        DECLARATIONS[declaration](client)
    assert not client.schedules
    assert not client.declared_rules
    await client.shutdown()

    DECLARATIONS[declaration](client)
    await client.start(["default"], roles=["worker"])
    assert len(await client.list_cron_jobs()) == (declaration == "schedule")
    assert len(await client.list_rules()) == (declaration == "rule")


async def test_declaration_is_refused_while_a_fleet_runs_the_tasks_of_the_client(database_url):
    client = awa.AsyncClient()
    async with awa.Fleet.of(client, {"eu": database_url}) as fleet:
        await fleet.start(["default"], roles=["worker"])
        for declare in DECLARATIONS.values():
            for owner in (client, fleet):
                with pytest.raises(awa.Conflict, match="already been started"):
                    declare(owner)


def test_blocking_client_refuses_a_late_declaration(database_url):
    with awa.Client(database_url) as client:
        client.start(["default"], roles=["worker"])
        with pytest.raises(awa.Conflict, match="already been started"):
            DECLARATIONS["schedule"](client)


async def test_declaration_is_accepted_after_a_start_that_has_failed(client):
    @client.lifespan
    def broken():
        raise ConnectionError
        yield

    with pytest.raises(awa.AwaError):
        await client.start(["default"])
    DECLARATIONS["schedule"](client)
    assert list(client.schedules) == ["cleanup"]


async def test_late_tasks_middleware_and_dynamic_schedules_take_effect(client):
    await client.start(["default"], roles=["worker"])

    @client.task
    async def greet() -> str:
        return "hello"

    @client.middleware
    async def shout(job, call_next):
        return (await call_next(job)).upper()

    await client.set_cron_job("greeting", "@yearly", greet.draft())
    assert await client.result(await client.trigger_cron_job("greeting"), timeout=60) == "HELLO"
