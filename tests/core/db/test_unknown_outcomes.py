"""Which errors prove that a call was rolled back, and what the others tell the caller."""

import pickle

import orjson
import psycopg
import pytest

import awa
from awa.core.db.errors import is_lost_connection, may_have_committed, translate, unknown_outcome
from awa.core.fleet.gather import Gathered, unnamed, with_name
from awa.toolkit.http.errors import of_awa_error


async def error_of(conn, statement):
    with pytest.raises(psycopg.Error) as raised:
        await conn.execute(statement)
    return raised.value


async def test_only_errors_of_the_statement_itself_prove_a_rollback(conn):
    rolled_back = ["22P02", "23505", "25006", "40001", "40P01", "42501", "55P03", "AW001", "P0001"]
    unknown = ["08006", "08P01", "40003", "53100", "57014", "57P01", "58030", "XX000", "ZZ999"]
    for state in [*rolled_back, *unknown]:
        error = await error_of(conn, f"DO $$ BEGIN RAISE SQLSTATE '{state}'; END $$")
        assert may_have_committed(error) is (state in unknown), state


async def test_wrong_number_of_parameters_is_not_a_lost_connection(conn):
    result = conn.pgconn.exec_params(b"SELECT $1::int", [])
    error = psycopg.errors.error_from_result(result)
    assert (error.sqlstate, is_lost_connection(error)) == ("08P01", False)
    assert translate(error).details == {}


async def test_terminated_session_has_an_unknown_outcome_also_over_http(conn):
    error = translate(await error_of(conn, "SELECT pg_terminate_backend(pg_backend_pid())"))
    shown = orjson.loads(of_awa_error(error).body)["error"]
    assert error.details == shown["details"] == {"outcome_unknown": True}
    assert "may have been committed" in shown["hint"]


async def test_refused_connection_has_a_known_outcome(tmp_path):
    with pytest.raises(psycopg.Error) as raised:
        await psycopg.AsyncConnection.connect(host=str(tmp_path))
    assert translate(raised.value).details == {}


@pytest.mark.parametrize("many", [False, True])
@pytest.mark.parametrize("function", ["notify_if_idle", "wake_if_idle"])
async def test_timeout_after_the_commit_of_an_enqueue_is_not_reported_as_a_rollback(
    client, conn, function, many
):
    await conn.execute("SELECT awa.mark_idle('default')")
    await conn.execute(f"""
        CREATE OR REPLACE FUNCTION awa.{function}(p_queue text) RETURNS void LANGUAGE plpgsql AS $$
        BEGIN
            IF current_setting('awa.wake') <> 'later' THEN RAISE query_canceled; END IF;
            SET LOCAL awa.wake TO 'wanted';
        END $$""")
    inserting = client.insert_many([{}], kind="k") if many else client.insert({}, kind="k")
    if function == "notify_if_idle":
        await inserting
    else:
        with pytest.raises(awa.DatabaseError, match="may have been committed"):
            await inserting
    assert len(await client.list_jobs()) == 1


@pytest.mark.parametrize("details", [None, {"retryable": True}])
@pytest.mark.parametrize(
    "pass_on",
    [
        lambda error: error,
        lambda error: pickle.loads(pickle.dumps(error)),
        lambda error: with_name("eu", error),
        lambda error: unnamed("eu", with_name("eu", error)),
    ],
    ids=["plain", "pickled", "named", "unnamed"],
)
def test_every_database_error_can_be_asked_for_its_outcome(details, pass_on):
    error = pass_on(awa.DatabaseError("refused", details=details))
    assert not error.details.get("outcome_unknown")
    assert error.details["outcome_unknown"] is False
    with pytest.raises(KeyError):
        error.details["outcome"]


def test_outcome_in_a_fleet_is_unknown_if_it_is_unknown_in_any_database():
    errors = {"eu": awa.DatabaseError("refused"), "us": unknown_outcome("lost")}
    with pytest.raises(awa.DatabaseError) as raised:
        Gathered({}, errors).check_all()
    assert raised.value.details["outcome_unknown"]
