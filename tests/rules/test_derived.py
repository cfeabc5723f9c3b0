"""The SQL of rules follows the descriptions in Python."""

import pytest
from psycopg.errors import InvalidParameterValue
from pydantic import Field

from awa.batch import KINDS
from awa.core.query.field import FilterField, Trait
from awa.core.query.fields import FIELDS
from awa.rules.defining import derived
from awa.rules.defining.definitions import DEFINITIONS, Action, Holding
from tests.rules.kit import create, held, serve, take_ids


async def apply_derived(world):
    await world.conn.execute("DROP FUNCTION awa.rule_filter")  # as the migration of a field does
    for file in derived.FILES:
        await world.conn.execute(derived.source(file))


def test_generated_sql_is_up_to_date():
    for file in derived.FILES:
        assert file.read_text() == derived.source(file), "run make schema"


async def test_claims_and_erasures_know_a_new_field(world, monkeypatch):
    owner = FilterField(
        "j.metadata ->> 'owner' = $value",
        traits=Trait.PERSONAL,
        columns=["metadata"],
        rule_type="text",
    )
    monkeypatch.setitem(FIELDS, "owner", owner)
    matching = await world.enqueue(metadata={"owner": "ada"})
    others = await world.enqueue(metadata={"owner": "bob"}) + await world.enqueue()
    async with world.rolled_back():
        await apply_derived(world)
        await create(world, "hold", owner="ada")
        assert await take_ids(world) == others
        assert await held(world) == matching
        (erased,) = await world.fetch("SELECT awa.erased_values(filter) FROM awa.rules")
        assert erased == {"owner": "(erased)"}


def test_actions_either_hold_jobs_or_are_kinds_that_operators_may_submit():
    for name, action in DEFINITIONS.items():
        assert issubclass(action.spec, Holding) == (action.change is None)
        assert action.change is None or not KINDS[name].is_for_admins()


async def test_new_action_that_changes_jobs_in_place_loses_none(world, monkeypatch):
    class SetAttempts(KINDS["set_max_attempts"]):
        max_attempts: int = Field(ge=1, le=10)

    action = Action(
        spec=SetAttempts,
        example='{"max_attempts": 3}',
        command_help=None,
        change="awa.amend_jobs($jobs, $spec)",
        is_done="j.max_attempts = greatest(($spec ->> 'max_attempts')::int, j.attempt + 1)",
    )
    monkeypatch.setitem(DEFINITIONS, SetAttempts.name, action)
    changed, done = await world.enqueue(2), await world.enqueue(max_attempts=3)
    async with world.rolled_back():
        await apply_derived(world)
        for spec in ({}, {"max_attempts": 11}):
            with pytest.raises(InvalidParameterValue):
                async with world.rolled_back():
                    await create(world, SetAttempts.name, spec)
        await create(world, SetAttempts.name, {"max_attempts": 3})
        assert await take_ids(world) == done
        await serve(world)
        assert await take_ids(world) == changed
        assert await world.fetch("SELECT array_agg(max_attempts) FROM awa.jobs") == ([3, 3, 3],)
