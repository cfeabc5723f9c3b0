"""The rollback after a job leaves its cached rows usable, and no stale or changed row behind."""

import asyncio
import gc

import psycopg
import pytest
from sqlalchemy import ForeignKey, create_engine, event, orm, select, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm.exc import DetachedInstanceError

import awa
from awa.apps.worker.running import sqlalchemy_rows


class Base(orm.DeclarativeBase): ...


class Feature(Base):
    __tablename__ = "features"
    name: orm.Mapped[str] = orm.mapped_column(primary_key=True)
    plan_id: orm.Mapped[int] = orm.mapped_column(ForeignKey("plans.id"))


class Plan(Base):
    __tablename__ = "plans"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    price: orm.Mapped[int]
    features: orm.Mapped[list[Feature]] = orm.relationship(cascade="all")
    by_name: orm.Mapped[dict[str, Feature]] = orm.relationship(
        collection_class=orm.attribute_keyed_dict("name"), viewonly=True
    )


@pytest.fixture
def engine(database_url):
    engine = create_engine("postgresql+psycopg://", creator=lambda: psycopg.connect(database_url))
    Base.metadata.create_all(engine)
    with orm.Session(engine) as session, session.begin():
        session.add_all([Plan(id=1, price=5, features=[Feature(name="sso")]), Plan(id=2, price=9)])
    yield engine
    Base.metadata.drop_all(engine)
    engine.dispose()


@pytest.fixture
def session(engine):
    session = orm.scoped_session(orm.sessionmaker(engine))
    yield session
    session.remove()


@pytest.fixture
async def run(client):
    """Call a function in a job on the event loop, and return the ended job."""
    functions = []

    @client.task(max_attempts=1)
    async def call() -> object:
        result = functions.pop()()
        return await result if asyncio.iscoroutine(result) else result

    async def run(function):
        functions.append(function)
        job = await call.enqueue()
        return await client.wait_job(job, timeout=60)

    await client.start([("default", 2)], roles=["worker"])
    return run


def prices(engine):
    with engine.connect() as conn:
        return list(conn.scalars(select(Plan.price).order_by(Plan.id)))


def set_prices(engine, price):
    with engine.begin() as conn:
        conn.execute(text("UPDATE plans SET price = :price"), {"price": price})


async def test_job_that_catches_the_error_of_a_thread_reads_its_row_again(run, engine):
    def decline(plan):
        raise ValueError(plan.price)

    async def raise_the_price():
        with orm.Session(engine) as session:
            plan = await asyncio.to_thread(session.get, Plan, 1)
            await asyncio.to_thread(session.commit)
            with pytest.raises(ValueError, match="5"):
                await asyncio.to_thread(decline, plan)
            await asyncio.to_thread(session.rollback)
            with engine.begin() as other:
                other.execute(text("UPDATE plans SET price = 500 WHERE id = 1"))
            plan.price += 1
            session.commit()

    assert (await run(raise_the_price)).state == "completed"
    assert prices(engine) == [501, 9]


async def test_listeners_leave_streamed_queries_working(run, engine):
    def features():
        query = select(Plan).options(orm.selectinload(Plan.features))
        with orm.Session(engine) as session:
            plans = session.scalars(query.execution_options(yield_per=1))
            return sum(len(plan.features) for plan in plans)

    assert ((await run(features)).state, features()) == ("completed", 1)


@pytest.mark.parametrize("then", ["returns", "writes and fails"])
async def test_cached_row_outlives_its_session(run, engine, then):
    cache = []

    def load() -> None:
        session = orm.Session(engine)
        cache.append(session.get(Plan, 1))
        if then != "returns":
            session.get(Plan, 2).price = 0
            session.flush()
            raise awa.TerminalError("declined")

    await run(load)
    gc.collect()
    assert (await run(lambda: cache[0].price)).result == 5
    assert (engine.pool.checkedout(), prices(engine)) == (0, [5, 9])


async def test_rows_expire_if_the_identity_map_has_changed(run, engine, session, monkeypatch):
    monkeypatch.setattr(sqlalchemy_rows, "MAP_METHODS", ("removed",))
    cache = []
    await run(lambda: cache.append(session.get(Plan, 1)))
    set_prices(engine, 6)
    assert (await run(lambda: cache[0].price)).result == 6


async def test_cached_row_loads_its_relationships(run, session):
    cache = []
    await run(lambda: cache.append(session.get(Plan, 1)))
    assert (await run(lambda: cache[0].features[0].name)).result == "sso"


async def test_next_job_reads_current_values(run, engine, session):
    cache = []
    await run(lambda: cache.append(session.get(Plan, 1)))
    set_prices(engine, 6)
    assert (await run(lambda: session.get(Plan, 1).price)).result == 6


@pytest.mark.parametrize("first", ["nothing", "expire_all", "commit", "expire", "refresh"])
async def test_row_of_a_kept_session_is_loaded_again(run, engine, first):
    cache = []

    def raise_the_price() -> None:
        if first != "nothing":
            getattr(shared, first)(*(cache if first in {"expire", "refresh"} else ()))
        cache[0].price += 1
        assert shared.get(Plan, 1) is cache[0]
        shared.commit()

    with orm.Session(engine) as shared:
        await run(lambda: cache.append(shared.get(Plan, 1)))
        set_prices(engine, 500)
        assert (await run(raise_the_price)).state == "completed"
    assert prices(engine) == [501, 500]


@pytest.mark.parametrize("is_async", [False, True])
async def test_row_of_a_dropped_session_never_expires(run, engine, database_url, is_async):
    """Other jobs may be reading it, and must not share that session to load it again."""
    cache, expired = [], []
    async_engine = create_async_engine(
        "postgresql+psycopg://", async_creator=lambda: psycopg.AsyncConnection.connect(database_url)
    )

    async def load() -> None:
        plan = (AsyncSession(async_engine) if is_async else orm.Session(engine)).get(Plan, 1)
        cache.append(await plan if is_async else plan)

    def note(_plan, names) -> None:
        expired.append(names)

    event.listen(Plan, "expire", note)
    try:
        await run(load)
    finally:
        event.remove(Plan, "expire", note)
        await async_engine.dispose()
    assert (expired, cache[0].price) == ([], 5)


@pytest.mark.parametrize("end", ["close", "expunge_all", "collected"])
async def test_cached_row_gets_its_values_back_when_its_session_ends_later(run, engine, end):
    cache, sessions = [], [orm.Session(engine)]
    query = select(Plan).where(Plan.id == 1).options(orm.selectinload("*"))
    await run(lambda: cache.extend(sessions[0].scalars(query)))
    await run(lambda: sessions[0].get(Plan, 2).price)
    await run(lambda: sessions.clear() if end == "collected" else getattr(sessions[0], end)())
    gc.collect()
    assert (await run(lambda: [cache[0].price, cache[0].features[0].name])).result == [5, "sso"]
    assert cache[0].by_name == {"sso": cache[0].features[0]}
    cache[0].features.append(Feature(name="audit"))
    with orm.Session(engine) as session, session.begin():
        session.add(cache[0])
        assert set(session.scalars(select(Feature.name))) == {"sso", "audit"}


@pytest.mark.parametrize("action", ["expire_all", "commit", "flush"])
async def test_values_that_the_program_has_outdated_never_come_back(run, engine, action):
    cache, shared = [], orm.Session(engine)

    def outdate() -> None:
        if action == "flush":
            cache[0].price = 0
        getattr(shared, action)()

    await run(lambda: cache.append(shared.get(Plan, 1)))
    await run(outdate)
    shared.close()
    with pytest.raises(DetachedInstanceError):
        assert cache[0].price


@pytest.mark.parametrize("is_dropped", [False, True])
async def test_cached_row_is_loaded_again_in_another_session(run, engine, session, is_dropped):
    cache = []

    def raise_the_price() -> None:
        session.remove()
        session.add(cache[0])
        cache[0].price += 1
        session.commit()

    await run(lambda: cache.append((orm.Session(engine) if is_dropped else session).get(Plan, 1)))
    set_prices(engine, 500)
    assert (await run(raise_the_price)).state == "completed"
    assert prices(engine) == [501, 500]


async def test_changes_of_rows_without_a_session_are_stored_by_the_next(run, engine, session):
    cache = []

    def change() -> None:
        cache[0].price = 7
        cache[0].features[0].name = "audit"
        session.add(cache[0])
        session.commit()

    options = [orm.selectinload(Plan.features)]
    await run(lambda: cache.append(orm.Session(engine).get(Plan, 1, options=options)))
    assert (await run(change)).state == "completed"
    assert (prices(engine), session.scalar(select(Feature.name))) == ([7, 9], "audit")


@pytest.mark.parametrize("loads_again", [False, True])
async def test_change_of_a_cached_row_is_committed(run, engine, session, loads_again):
    cache = []

    def change() -> None:
        if loads_again:
            cache.append(session.get(Plan, 1))
        cache[0].price = 7
        session.commit()

    await run(lambda: cache.append(session.get(Plan, 1)))
    assert (await run(change)).state == "completed"
    assert prices(engine) == [7, 9]


@pytest.mark.parametrize("state", ["changed", "flushed", "cached"])
async def test_uncommitted_change_of_a_row_is_undone(run, engine, session, state):
    cache = []

    def change() -> None:
        if not cache:
            cache.append(session.get(Plan, 1))
        cache[0].price = 0
        if state == "flushed":
            session.flush()

    if state == "cached":
        await run(lambda: cache.append(session.get(Plan, 1)))
    await run(change)
    assert (await run(lambda: session.commit() or cache[0].price)).result == 5
    assert prices(engine) == [5, 9]


@pytest.mark.parametrize("first", ["commits", "fails"])
async def test_jobs_that_load_rows_and_wait_keep_their_changes_apart(run, engine, session, first):
    has_loaded = {1: asyncio.Event(), 2: asyncio.Event()}
    may_go_on = {1: has_loaded[2], 2: asyncio.Event()}

    async def reprice(plan_id: int) -> None:
        plan = session.get(Plan, plan_id)
        has_loaded[plan_id].set()
        await may_go_on[plan_id].wait()
        plan.price += 1
        if plan_id == 1 and first == "fails":
            raise awa.TerminalError("declined")
        session.commit()

    earlier = asyncio.create_task(run(lambda: reprice(1)))
    await has_loaded[1].wait()
    later = asyncio.create_task(run(lambda: reprice(2)))
    await earlier
    may_go_on[2].set()
    assert (await later).state == "completed"
    assert prices(engine) == [6 if first == "commits" else 5, 10]
