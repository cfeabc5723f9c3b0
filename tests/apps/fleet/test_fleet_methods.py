"""Each method of a client works in a fleet, and one rule decides about partial results."""

import inspect
import re
from contextlib import nullcontext
from typing import Any

import pytest

import awa
from awa.core.errors import TooMany
from awa.core.fleet.gather import SOLE, Gathered, for_each, gather
from awa.toolkit.fleet import holder_of, in_job_database
from tests.apps.fleet.conftest import Line

# These need a single database, and a fleet refuses them.
SINGLE = {"connection", "pool", "connect_listener"}


def needs_one_database(kind: type, name: str, seen: frozenset[str] = frozenset()) -> bool:
    """Return whether a method reaches the client's own connections, also through other methods."""
    if name in SINGLE:
        return True
    method = inspect.getattr_static(kind, name, None)
    if name in seen or name in vars(awa.Fleet) or not inspect.isfunction(method):
        return False
    if method.__code__.co_filename == in_job_database.__code__.co_filename:
        return False
    used = re.findall(r"\bself\.(\w+)", inspect.getsource(method))
    return any(needs_one_database(kind, other, seen | {name}) for other in used)


def lacking(kind: type) -> set[str]:
    public = {name for name in dir(kind) if not name.startswith("_")} - SINGLE
    return {name for name in public if needs_one_database(kind, name)}


def test_every_method_of_a_client_works_in_a_fleet() -> None:
    assert not lacking(awa.Fleet), "pass self._databases to a service, or use in_job_database"


def test_method_for_one_database_is_detected() -> None:
    class Extended(awa.Fleet):
        async def direct(self) -> None:
            async with self.connection():
                pass

        async def indirect(self) -> None:
            async with self._in_transaction():
                pass

        routed = in_job_database()(direct)

    assert lacking(Extended) == {"direct", "indirect"}


async def test_every_list_names_the_unreachable_databases(fleet: awa.Fleet, line: Line) -> None:
    given = {
        "rule_id": (await fleet.create_rule("hold", {}, {"kind": "mail"}))["id"],
        "operation_id": (await fleet.submit_batch_operation("cancel", {}, {"kind": "mail"}))["id"],
    }
    line.cut()
    found = {}
    for name, method in inspect.getmembers(awa.Fleet, inspect.iscoroutinefunction):
        signature = inspect.signature(method)
        is_list = re.match(r"(tuple\[)?list\[", str(signature.return_annotation))
        is_of_one_job = {"job", "job_id"} & signature.parameters.keys()
        if is_list and not is_of_one_job and not re.match("_|insert_|migrate", name):
            rows = await method(fleet, **{k: given[k] for k in given if k in signature.parameters})
            rows = rows[0] if isinstance(rows, tuple) else rows
            found[name] = list(getattr(rows, "unreachable", ()))
    assert found.keys() > {"list_events", "dlq_page", "queue_stats"}
    assert [name for name, missing in found.items() if missing != ["us"]] == []


async def test_empty_list_of_dead_letters_names_only_a_queue_that_no_database_has(
    fleet: awa.Fleet, caplog: pytest.LogCaptureFixture
) -> None:
    await fleet.insert({}, kind="mail", queue="mail", database="us")
    assert await fleet.list_dlq(queue="mail") == await fleet.list_dlq(queue="mial") == []
    assert [text for text in caplog.messages if "no queue" in text] == [
        "There is no queue 'mial'. Did you mean 'mail'?"
    ]


async def outcome_of(**outcomes: Any) -> Gathered[int]:
    async def work(name: str) -> int:
        if outcomes[name] == 1:
            return 1
        raise outcomes[name]("why")

    return (await for_each(outcomes, work)).check(awa.NotFound)


@pytest.mark.parametrize(("other", "missing"), [(awa.NotFound, []), (awa.DatabaseError, ["us"])])
async def test_one_result_is_enough(other: type, missing: list[str]) -> None:
    found = await outcome_of(eu=1, us=other)
    assert (found.results, list(found.unreachable)) == ({"eu": 1}, missing)


@pytest.mark.parametrize(
    ("eu", "us", "message"),
    [
        (1, awa.Conflict, "database us: why"),
        (awa.DatabaseError, awa.Conflict, "database us: why"),
        (awa.NotFound, awa.DatabaseError, "database us: why"),
        (awa.NotFound, awa.NotFound, "why"),
        (awa.DatabaseError, awa.DatabaseError, "database eu: why; database us: why"),
    ],
)
async def test_error_that_decides_is_raised(eu: object, us: Any, message: str) -> None:
    with pytest.raises(us, match=f"^{message}$"):
        await outcome_of(eu=eu, us=us)


async def test_single_database_raises_its_own_error() -> None:
    async def work(name: str, conn: object) -> None:
        raise awa.DatabaseError("why")

    single: Any = {SOLE: nullcontext}
    with pytest.raises(awa.DatabaseError, match=r"^why$") as raised:
        await gather(single, work)
    assert raised.value.details == {}


async def test_object_is_found_although_another_database_is_busy(fleet: awa.Fleet) -> None:
    def busy() -> Any:
        raise TooMany("too many requests")

    locate = holder_of(lambda conn: conn.execute("SELECT"))
    assert await locate({"eu": busy, "us": fleet["us"].connection}) == "us"
