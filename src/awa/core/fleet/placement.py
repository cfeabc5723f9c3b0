"""Find the database of a key: the Citus node with its rows, or by rendezvous hashing."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from hashlib import blake2b
from itertools import combinations
from time import monotonic
from typing import Any, ClassVar, Final, NamedTuple, TypeAlias
from uuid import UUID

from awa.core.db import run
from awa.core.db.errors import is_unstorable
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError, Conflict, DatabaseError, invalid_field
from awa.core.fleet.config import choose
from awa.core.fleet.gather import Databases, Gathered, gather

Key: TypeAlias = str | int | UUID

CACHE_MAX_KEYS: Final = 100_000
PLACE_MAX_ATTEMPTS: Final = 3
# After the first database has responded, the others have this long to report Citus.
DETECT_WAIT_S: Final = 1.0
# Those that haven't responded are asked again at this interval, while keys are placed.
DETECT_AGAIN_S: Final = 1.0
_NAME_TABLE: Final = 'name the table that is distributed by the key: Fleet(…, citus_table="orders")'


class KeyMoved(Conflict):
    """Citus has moved the key's rows during a transaction, which was rolled back. Repeat it."""

    code: ClassVar[str] = "key_moved"


class Place(NamedTuple):
    """The database of a key, and its shard if Citus decides."""

    database: str
    shard: int | None = None


class CitusNode(NamedTuple):
    """The number under which Citus knows a node, and the numbers of all nodes in its cluster."""

    group: int
    cluster: frozenset[int]


def key_moved(key: Key) -> KeyMoved:
    """Return the error for a key whose rows are no longer in the chosen database."""
    return KeyMoved(
        f"Citus has moved the rows of key {str(key)!r} to another node; nothing was committed",
        hint="retry the whole transaction",
        details={"retryable": True},
    )


def check_key(key: object) -> str:
    """Return the text of a key, so that 42 and "42" are the same."""
    if type(key) is str and key:
        return key
    if isinstance(key, bool) or not isinstance(key, Key) or key == "":
        raise invalid_field("key", f"expected a non-empty string, integer or UUID, got {key!r}")
    return str(key.value if isinstance(key, Enum) else key)


def rendezvous(names: Iterable[str], key: str) -> str:
    """Return the name with the highest hash for the key. Users' rows depend on this function."""
    text = key.encode(errors="surrogatepass")
    return max(names, key=lambda name: blake2b(b"%b\0%b" % (name.encode(), text)).digest())


async def citus_group(conn: Connection) -> int | None:
    """Return the number under which Citus knows this node, or None without Citus."""
    has_citus = await run.value(conn, "fleet/has_citus")
    group: int | None = await run.value(conn, "fleet/citus_group") if has_citus else None
    return group


async def citus_node(conn: Connection) -> CitusNode | None:
    """Return what Citus knows about this node, or None without Citus."""
    if (group := await citus_group(conn)) is None:
        return None
    rows = await run.rows(conn, "fleet/citus_cluster")
    return CitusNode(group, frozenset(row["groupid"] for row in rows))


def in_different_clusters(nodes: Mapping[str, CitusNode | None]) -> tuple[str, str] | None:
    """Return two databases that have the same number in Citus, or share no node.

    A removed node keeps its old list of nodes, and the coordinator is 0 in every cluster.
    """
    active = sorted((name, node) for name, node in nodes.items() if node and node.cluster)
    for (first, a), (second, b) in combinations(active, 2):
        is_related = a.group in b.cluster or b.group in a.cluster or (a.cluster & b.cluster) - {0}
        if a.group == b.group or not is_related:
            return first, second
    return None


async def citus_nodes_outside(databases: Databases) -> list[str]:
    """Return the addresses of the Citus nodes that hold shards but aren't among the databases.

    The list is empty if a database doesn't respond, because it may be any of them.
    """
    groups = await gather(databases, lambda _, conn: citus_group(conn))
    nodes = {name: databases[name] for name, group in groups.results.items() if group is not None}
    if groups.errors or not nodes:
        return []
    listed = await gather(nodes, lambda _, conn: run.rows(conn, "fleet/citus_nodes"))
    rows = [row for node_rows in listed.results.values() for row in node_rows]
    return sorted({row["address"] for row in rows if row["groupid"] not in groups.results.values()})


class Placement:
    """The cached places of keys. `rule` is the user's function from a key to a name."""

    def __init__(
        self, databases: Databases, citus_table: str | None, rule: Callable[[Any], str] | None
    ) -> None:
        self._databases = databases
        self._table = citus_table
        self._rule = rule
        self.is_trivial = len(databases) == 1 and citus_table is None and rule is None
        self._places: OrderedDict[str, Place] = OrderedDict()
        self._groups: dict[str, int | None] = {}  # None without Citus
        self._probes: dict[asyncio.AbstractEventLoop, dict[str, asyncio.Task[Gathered[None]]]] = {}
        self._nodes: dict[str, CitusNode] = {}
        self._has_waited = False
        self._ask_again_s: float | None = None  # set while a database hasn't responded

    async def confirmed(self, key: Key) -> Place:
        """Return the place of a key. A Citus node confirms that it still has the shard."""
        failed = None
        for _ in range(PLACE_MAX_ATTEMPTS):
            place = await self.of(key)
            if place.shard is None:
                return place
            if failed is not None and failed[0] == place:
                raise failed[1]
            try:
                async with self._databases[place.database]() as conn:
                    if await self.holds(conn, key, place):
                        return place
            except DatabaseError as error:  # the node may have been drained and removed
                self.forget(key)
                failed = place, error
        raise key_moved(key)

    async def of(self, key: Key) -> Place:
        """Return the last known place of a key."""
        text = check_key(key)
        if self._rule is not None:
            name = self._rule(key)
            choose(self._databases, name)
            return Place(name)
        if self._ask_again_s is not None and monotonic() >= self._ask_again_s:
            self._ask_again_s = monotonic() + DETECT_AGAIN_S if self._start_probes() else None
        place = self._places.get(text)
        if place is None:
            if not await self._uses_citus():
                place = Place(rendezvous(self._databases, text))
            elif (place := await self._ask_citus(text)) is None:
                return Place(rendezvous(self._databases, text))  # until the key has a shard
            if len(self._places) >= CACHE_MAX_KEYS:
                self._places.popitem(last=False)
            self._places[text] = place
        return place

    async def holds(self, conn: Connection, key: Key, place: Place) -> bool:
        """Return whether the place is still right. `conn` is a connection to its database."""
        shard = place.shard
        if shard is None or await run.value(conn, "fleet/citus_is_local", {"shard": shard}):
            return True
        self.forget(key)
        # The place may come from a removed node, whose catalog is outdated. Ask this one first.
        self._groups = {place.database: self._groups[place.database]} | self._groups
        return False

    def forget(self, key: Key) -> None:
        """Look up the key again when it is used next."""
        self._places.pop(check_key(key), None)

    async def close(self) -> None:
        """End the probes of databases that haven't responded."""
        probes = self._own_probes().values()
        for probe in probes:
            probe.cancel()
        await asyncio.gather(*probes, return_exceptions=True)

    async def _uses_citus(self) -> bool:
        if self.is_trivial:
            return False
        await self._probe(until=lambda: bool(self._groups if self._table is None else self._nodes))
        if not self._has_waited:
            if probes := self._own_probes().values():
                await asyncio.wait(probes, timeout=DETECT_WAIT_S)
            self._has_waited = True
            self._ask_again_s = monotonic() + DETECT_AGAIN_S
        if self._table is not None and not self._nodes:
            raise invalid_field("citus_table", "the databases don't have the extension citus")
        return bool(self._nodes)

    def _own_probes(self) -> dict[str, asyncio.Task[Gathered[None]]]:
        """Return the probes of the running event loop, and forget the probes of closed ones."""
        for loop in list(self._probes):
            if loop.is_closed():
                self._probes.pop(loop, None)
        return self._probes.setdefault(asyncio.get_running_loop(), {})

    def _start_probes(self) -> set[asyncio.Task[Gathered[None]]]:
        """Ask the databases that haven't responded yet for their Citus groups."""
        unknown = [name for name in self._databases if name not in self._groups]
        probes = self._own_probes()
        for name in unknown:
            if name not in probes or probes[name].done():
                asking = gather({name: self._databases[name]}, self._read_group)
                probes[name] = asyncio.create_task(asking)
        return {probes[name] for name in unknown}

    async def _probe(self, until: Callable[[], bool]) -> None:
        """Read the Citus groups of the databases, but wait only for those that are needed."""
        if until():
            return
        running = self._start_probes()
        errors: dict[str, AwaError] = {}
        while running and not until():
            done, running = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
            for probe in done:
                errors |= probe.result().errors
        if not until():
            Gathered({}, errors).check_all()

    async def _read_group(self, name: str, conn: Connection) -> None:
        node = await citus_node(conn)
        self._groups[name] = None if node is None else node.group
        if node is not None:
            self._nodes[name] = node
            self._places.clear()  # they were chosen without knowing this node

    def _refuse_ambiguous(self) -> None:
        """Raise an error if the place of a key depends on which databases respond first."""
        if names := in_different_clusters(self._nodes):
            raise Conflict(
                f"the databases {' and '.join(names)} belong to different Citus clusters",
                hint="use a fleet for each cluster, or place the keys yourself: "
                "Fleet(…, placement=…)",
            )
        plain = sorted(name for name, group in self._groups.items() if group is None)
        if plain and self._table is None:
            raise Conflict(
                f"the fleet combines Citus with other databases ({', '.join(plain)}), so a program "
                "that starts while Citus is down would place keys there",
                hint=f"{_NAME_TABLE}, or pass placement",
            )

    async def _ask_citus(self, key: str) -> Place | None:
        shards = await self._shards(key)
        if not shards:
            return None
        if len(shards) > 1:
            tables = ", ".join(shard["name"] for shard in shards[:5])
            raise invalid_field("key", f"the tables {tables} aren't co-located", hint=_NAME_TABLE)
        if self._table is not None and not shards[0]["by_column"]:
            message = f"the table {self._table} isn't distributed by a column"
            raise invalid_field("citus_table", message, hint=_NAME_TABLE)
        group = shards[0]["node"]
        await self._probe(until=lambda: group in self._groups.values())
        self._refuse_ambiguous()
        for name, node_group in self._groups.items():
            if node_group == group:
                return Place(name, shards[0]["shard"])
        source = next(name for name, node_group in self._groups.items() if node_group is not None)
        self._groups[source] = self._groups.pop(source)  # its catalog may be outdated
        raise Conflict(
            f"the rows of key {key!r} are on a Citus node that isn't in the fleet "
            f"(groupid {group})",
            hint="add it to the fleet's databases; to see its address, run: awa doctor",
        )

    async def _shards(self, key: str) -> list[Row]:
        """Ask one node after the other until one knows a shard. A removed node may know none."""
        params = {"key": key, "table": self._table}
        errors: dict[str, AwaError] = {}
        known_first = dict.fromkeys([*self._groups, *self._databases])
        names = [name for name in known_first if self._groups.get(name, 0) is not None]
        has_none = []
        for name in names:
            gathered = await gather(
                {name: self._databases[name]},
                lambda _, conn: run.rows(conn, "fleet/citus_shards", params),
            )
            if gathered.results.get(name):
                return gathered.results[name]
            if (error := gathered.errors.get(name)) and is_unstorable(error):
                raise invalid_field("key", error.message, hint=None if self._table else _NAME_TABLE)
            errors |= gathered.errors
            has_none += list(gathered.results)
            if name in self._groups:
                self._groups[name] = self._groups.pop(name)  # ask it last from now on
        if errors:
            in_cluster = await gather(
                {name: self._databases[name] for name in has_none},
                lambda _, conn: run.value(conn, "fleet/citus_has_tables"),
            )
            if not any(in_cluster.results.values()):
                raise next(iter(errors.values()))
        return []
