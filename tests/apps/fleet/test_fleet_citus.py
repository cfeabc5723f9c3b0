"""Fleets that combine a Citus cluster with other databases."""

import asyncio
import json

import pytest

import awa
from awa.core.fleet import placement
from awa.core.fleet.placement import CitusNode, in_different_clusters, rendezvous
from tests.apps.fleet.conftest import CITUS, PATIENT, Line, Mail, sql
from tests.fixtures.commands import Awa
from tests.fixtures.waiting import eventually


@pytest.fixture(autouse=True)
def _repeated_detection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(placement, "DETECT_AGAIN_S", 0.0)


async def test_keys_of_a_citus_table_fail_only_while_citus_is_down(
    fleet: awa.Fleet, urls: dict[str, str], line: Line
) -> None:
    await sql(fleet["us"], CITUS.format(2))
    line.cut()
    async with awa.Fleet(urls, citus_table="orders", settings=PATIENT) as mixed:
        with pytest.raises(awa.DatabaseError, match="database us"):
            await mixed.insert(Mail(), key=1)
        line.repair()
        assert await mixed.database_for(1) == "us"


async def test_citus_and_a_plain_server_need_a_table_or_a_rule(
    fleet: awa.Fleet, urls: dict[str, str]
) -> None:
    await sql(fleet["us"], CITUS.format(2))
    with pytest.raises(awa.Conflict, match="citus_table"):
        await fleet.insert(Mail(), key=1)
    async with awa.Fleet(urls, placement=lambda _: "eu", settings=PATIENT) as ruled:
        assert await ruled.database_for(1) == "eu"


async def test_hashing_ends_when_a_database_with_citus_returns(
    fleet: awa.Fleet, line: Line
) -> None:
    async def is_refused() -> bool:
        (found,) = await asyncio.gather(fleet.database_for(1), return_exceptions=True)
        return isinstance(found, awa.Conflict)

    await sql(fleet["us"], CITUS.format(2))
    line.cut()
    assert await fleet.database_for(1) == rendezvous(fleet.databases, "1")
    line.repair()
    await eventually(is_refused)


async def test_two_citus_clusters_are_refused_and_reported(
    fleet: awa.Fleet, urls: dict[str, str], bare: Awa, monkeypatch: pytest.MonkeyPatch
) -> None:
    for member in fleet.databases.values():
        await sql(member, CITUS.format(2))
    with pytest.raises(awa.Conflict, match="eu and us belong to different Citus clusters"):
        await fleet.insert(Mail(), key=1)
    monkeypatch.setenv("AWA_DATABASES", json.dumps(urls))
    assert "citus_clusters" in (await asyncio.to_thread(bare, "--json", "doctor")).out


def test_removed_and_newly_added_nodes_are_not_another_cluster() -> None:
    nodes = {
        "coordinator": CitusNode(0, frozenset({1})),
        "old": CitusNode(1, frozenset({1})),
        "removed": CitusNode(0, frozenset()),
    }
    assert in_different_clusters(nodes) is None
    del nodes["coordinator"]
    assert in_different_clusters(nodes | {"new": CitusNode(2, frozenset({1, 2}))}) is None
    replaced = {"old": CitusNode(2, frozenset({1, 2})), "new": CitusNode(3, frozenset({1, 3}))}
    assert in_different_clusters(replaced) is None
    assert in_different_clusters(nodes | {"new": CitusNode(2, frozenset({2}))}) == ("new", "old")


@pytest.mark.parametrize("outdated_group", [2, 9])
async def test_outdated_catalog_of_a_removed_node_does_not_block_a_key(
    urls: dict[str, str], empty_database_url: str, outdated_group: int
) -> None:
    async with awa.Fleet(urls | {"removed": empty_database_url}, settings=PATIENT) as fleet:
        for name, group in {"eu": 1, "us": 2, "removed": 3}.items():
            await sql(fleet[name], CITUS.format(group))
            holder = outdated_group if name == "removed" else 1
            await sql(fleet[name], f"UPDATE pg_dist_placement SET groupid = {holder}")
        assert await fleet._members.placement._uses_citus()
        fleet._members.placement._groups = {"removed": 3, "us": 2, "eu": 1}  # it responded first
        if outdated_group == 9:
            with pytest.raises(awa.Conflict, match="groupid 9"):
                await fleet.database_for(1)
        assert await fleet.database_for(1) == "eu"
