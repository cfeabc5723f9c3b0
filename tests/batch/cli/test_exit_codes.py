"""A command that waits for an operation succeeds only if the work is done."""

import json
import random

import psycopg
import pytest

pytestmark = pytest.mark.usefixtures("leader")

ADA = "ada@example.org"


@pytest.fixture
def enqueue(database_url):
    def add(args):
        with psycopg.connect(database_url) as conn:
            conn.execute("SELECT awa.enqueue('send', %s::json)", [json.dumps(args)])

    return add


def test_command_fails_if_a_job_has_errored(awa, rows):
    for queue in ("mail", "slow"):
        unique = ("--unique-by", "kind", "--unique-by", "queue")
        assert awa("enqueue", "--kind", "send", "--queue", queue, *unique).code == 0
    ran = awa("--json", "bulk", "move", "queue:mail", "--to", "slow", "--yes", "--watch")
    assert (ran.code, ran.error["code"]) == (1, "operation_failed")
    assert (ran.document["state"], ran.document["errored"]) == ("completed", 1)
    assert awa("bulk", "watch", ran.document["id"]).code == 1


@pytest.mark.parametrize(
    ("other", "code"),
    [
        ({"to": "bob@example.org"}, 0),
        ({"to": "bob@example.org", "cc": ADA}, 1),
        ({"secret_body": ["gARLAS4=", "application/x-python-serialize", "binary"]}, 1),
    ],
)
def test_erasure_fails_if_it_leaves_a_job_that_may_have_its_value(awa, rows, enqueue, other, code):
    enqueue({"to": ADA})
    enqueue(other)
    assert awa("bulk", "erase", f"in:to={ADA}", "--yes", "--watch").code == code
    assert rows("SELECT args FROM awa.jobs") == [(other,)]


def test_erasure_reads_large_arguments(awa, rows, enqueue):
    enqueue({"to": ADA, "document": random.Random(1).randbytes(600_000).hex()})
    ran = awa("bulk", "erase", f"in:to={ADA}", "--yes", "--watch")
    assert (ran.code, rows("SELECT id FROM awa.jobs")) == (0, [])
    assert "1 job would be erased" in ran.out


def test_stopped_erasure_fails(awa, enqueue):
    enqueue({"to": ADA})
    erase = ["bulk", "erase", "kind:send", "--not-before", "1h", "--yes"]
    erasure = awa("--json", *erase).document["id"]
    awa("bulk", "stop", erasure)
    assert awa("bulk", "watch", erasure).code == 1
