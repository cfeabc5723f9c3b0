"""Unique jobs on the command line."""

import asyncio
import re
from pathlib import Path

import pytest

from tests.fixtures.commands import Awa
from tests.fixtures.engine import World

ENQUEUE = ("enqueue", "--kind", "sync", "--args", '{"account": 7, "full": false}')
AGAIN = ("enqueue", "--kind", "sync", "--args", '{"account": 7, "full": true}')


def test_duplicate_is_rejected_with_the_existing_job(awa: Awa) -> None:
    job = awa("--json", *ENQUEUE, "--unique-by", "args.account").document["id"]
    refused = awa("--json", *AGAIN, "--unique-by", "args.account")
    assert (refused.code, refused.error["code"]) == (4, "unique_conflict")
    assert refused.error["details"]["job_id"] == job
    assert awa("--json", *AGAIN, "--unique-by", "args").document["enqueued"] == 1


def test_unknown_argument_field_is_rejected_with_a_suggestion(awa: Awa, tmp_path: Path) -> None:
    refused = awa("--json", *ENQUEUE, "--unique-by", "args.acount")
    assert (refused.code, refused.error["code"]) == (2, "invalid")
    assert "'account'" in refused.err
    lines = tmp_path / "jobs.ndjson"
    lines.write_text('{"kind": "sync", "args": {}, "unique_opts": {"by_args": ["account"]}}')
    assert awa("enqueue", "--file", str(lines)).code == 2
    cancelled = awa("job", "cancel", *ENQUEUE[1:], "--unique-by", "args.acount")
    assert (cancelled.code, "'account'" in cancelled.err) == (2, True)


def test_errors_name_the_options_of_the_command_line(awa: Awa) -> None:
    by = ("--unique-by", "args.account")
    job = awa("--json", *ENQUEUE, *by).document["id"]
    refused = awa(*AGAIN, *by)
    assert str(job) in refused.err
    assert "--on-conflict ignore" in refused.err
    assert "on_conflict" not in refused.err
    twice = awa("--json", *ENQUEUE, "--repeat", "2", "--unique-by", "key=twice")
    assert twice.error["details"]["conflicts"] == [{"place": 1, "job_id": None}]
    assert "--on-conflict" in twice.error["hint"]
    replaced = awa("--json", *ENQUEUE, "--unique-by", "args.account", "--on-conflict", "replace")
    assert replaced.code == 0


async def test_refused_replacement_does_not_suggest_replacing(awa: Awa, world: World) -> None:
    replace = ("--json", *ENQUEUE, "--unique-by", "args", "--on-conflict", "replace")
    await asyncio.to_thread(awa, *replace)
    await world.claim()
    refused = await asyncio.to_thread(awa, *replace)
    assert refused.error["code"] == "unique_conflict"
    assert "--on-conflict" not in refused.error["hint"]


def test_duplicate_in_a_file_is_reported_with_its_line(awa: Awa, tmp_path: Path) -> None:
    lines = tmp_path / "jobs.ndjson"
    plain = ['{"kind": "a", "queue": "one"}', '{"kind": "a", "queue": "two"}'] * 300
    taken = '{"kind": "u", "queue": "two", "unique_opts": {"key": "k"}}'
    holder = awa("--json", "enqueue", "--kind", "u", "--unique-by", "key=k").document["id"]
    lines.write_text("\n".join([*plain, taken, *plain]))
    refused = awa("--json", "enqueue", "--file", str(lines))
    assert refused.code == 4
    assert re.findall(r"\d+", refused.error["message"]) == ["601", str(holder)]
    assert refused.error["details"]["conflicts"] == [{"place": 600, "job_id": holder}]


@pytest.mark.parametrize(
    ("policy", "insertion", "full"),
    [("ignore", "ignored", False), ("replace", "replaced", True)],
)
def test_duplicate_is_handled_as_requested(
    awa: Awa, policy: str, insertion: str, full: bool
) -> None:
    by = ("--unique-by", "args.account", "--unique-by", "queue")
    job = awa("--json", *ENQUEUE, *by).document["id"]
    done = awa("--json", *AGAIN, *by, "--on-conflict", policy).document
    assert (done["id"], done["insertion"], done["enqueued"]) == (job, insertion, 0)
    assert str(job) in awa(*AGAIN, *by, "--on-conflict", policy).out
    assert awa("--json", "job", "show", str(job)).document["args"]["full"] is full


def test_enqueue_of_a_file_reports_the_number_of_duplicates(awa: Awa, tmp_path: Path) -> None:
    lines = tmp_path / "jobs.ndjson"
    lines.write_text(
        '{"kind": "a", "unique_opts": {"on_conflict": "ignore"}}\n{"kind": "b"}\n'
        '{"kind": "a", "unique_opts": {"on_conflict": "ignore"}}\n'
    )
    first = awa("--json", "enqueue", "--file", str(lines)).document
    assert (first["enqueued"], first["ignored"]) == (2, 1)
    again = awa("enqueue", "--file", str(lines)).out
    assert ("1 job " in again, "2 jobs " in again) == (True, True)


def test_show_prints_the_unique_key_and_its_holder(awa: Awa, database_url: str) -> None:
    job = awa("--json", *ENQUEUE, "--unique-by", "args.account").document["id"]
    unique = awa("--json", "job", "show", str(job)).document["unique"]
    assert (unique["by"], unique["held"], unique["holder"]) == (
        ["kind", "some arguments"],
        True,
        job,
    )
    assert "some arguments" in awa("job", "show", str(job)).out
    plain = awa("--json", *ENQUEUE).document["id"]
    assert awa("--json", "job", "show", str(plain)).document["unique"] is None


@pytest.mark.parametrize(
    "by",
    [
        ("args.account",),
        ("args",),
        ("kind",),
        ("queue", "args"),
        ("period=3600",),
        ("key=sync of 7",),
        ("key=sync of 7", "queue"),
    ],
)
def test_job_can_be_cancelled_by_its_key(awa: Awa, by: tuple[str, ...]) -> None:
    words = [part for word in by for part in ("--unique-by", word)]
    job = awa("--json", *ENQUEUE, *words).document["id"]
    cancel = ("job", "cancel", "--kind", "sync", "--args", '{"account": 7, "full": false}')
    assert awa("--json", *cancel, *words).document["id"] == job
    assert awa("--json", *cancel, *words).code == 3


@pytest.mark.parametrize(
    ("options", "value"),
    [
        (("job", "cancel"), "job"),
        (("job", "cancel", "7", "--unique-by", "args"), "job"),
        ((*ENQUEUE, "--unique-by", "argument"), "args, args.FIELD, kind"),
        ((*ENQUEUE, "--unique-by", "args."), "args, args.FIELD, kind"),
        ((*ENQUEUE, "--unique-by", "period=soon"), "args, args.FIELD, kind"),
        ((*ENQUEUE, "--unique-by", "args", "--on-conflict", "relace"), "'replace'"),
        ((*ENQUEUE, "--unique-by", "args", "--unique-state", "runing"), "'running'"),
        ((*ENQUEUE, "--on-conflict", "ignore"), "--on-conflict"),
        ((*ENQUEUE, "--unique-state", "running"), "--unique-state"),
    ],
)
def test_invalid_unique_options_are_rejected(
    awa: Awa, options: tuple[str, ...], value: str
) -> None:
    refused = awa("--json", *options)
    assert refused.code == 2
    assert value in refused.error["message"]
