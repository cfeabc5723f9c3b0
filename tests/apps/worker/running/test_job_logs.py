"""The log lines of a handler carry the id of its job."""

import logging
import sys

import pytest

from awa.core.telemetry.job_logs import add_job_ids
from awa.testing import drain
from awa.toolkit.cli.logs import LogFormat, configure_logging

log = logging.getLogger("shop")


async def test_records_of_async_and_sync_handlers_have_the_id(client, caplog):
    @client.task
    async def in_loop() -> None:
        log.warning("loop")
        log.warning("own", extra={"job_id": "theirs"})

    @client.task
    def in_thread() -> None:
        log.warning("thread")

    first, second = await in_loop.enqueue(), await in_thread.enqueue()
    await client.start(["default"], roles=["worker"])
    for job in (first, second):
        await client.result(job, timeout=60)
    log.warning("outside")
    ids = {one.msg: getattr(one, "job_id", None) for one in caplog.records if one.name == "shop"}
    assert ids == {"loop": first.id, "own": "theirs", "thread": second.id, "outside": None}


@pytest.mark.parametrize(
    ("layout", "log_format", "expected"),
    [
        (None, None, "shop  sent [job ID]"),
        ("%(name)s: %(message)s", None, "shop: sent [job ID]"),
        ("%(message)s", None, "sent"),
        ("%(job_id)s: %(message)s", None, "ID: sent"),
        ('{"text": "%(message)s"}', None, '{"text": "sent"}'),
        ("%(message)s", LogFormat.JSON, '"job_id":ID}'),
    ],
)
async def test_lines_show_the_id_unless_that_would_break_their_format(
    client, capsys, layout, log_format, expected
):
    @client.task(dict, kind="send")
    async def send(job):
        log.warning("sent")

    logging.root.handlers.clear()
    if layout:
        logging.basicConfig(format=layout, stream=sys.stderr)
    configure_logging(log_format)
    add_job_ids()
    job = await client.insert({}, kind="send")
    await drain(client)
    (line,) = [one for one in capsys.readouterr().err.splitlines() if "sent" in one]
    assert line.endswith(expected.replace("ID", str(job.id)))


@pytest.mark.parametrize(
    ("message", "suffix"), [('{"event": 1}', ""), ("[1, 2]", ""), ("[mail] sent", " [job 7]")]
)
def test_message_in_json_stays_as_it_is(capsys, message, suffix):
    logging.basicConfig(stream=sys.stderr, force=True)
    configure_logging()
    log.warning(message, extra={"job_id": 7})
    assert capsys.readouterr().err == f"WARNING:shop:{message}{suffix}\n"
