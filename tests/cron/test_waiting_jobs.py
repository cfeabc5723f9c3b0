"""Pausing, changing and removing schedules says how to find the jobs that still wait."""

import shlex

import pytest

from awa import Client


@pytest.fixture
def waiting_job(database_url):
    """The waiting job of the schedule `acme`, beside its cancelled job and an ordinary one."""
    with Client(database_url) as client:
        client.set_cron_job("acme", "@hourly", {}, kind="report")
        client.cancel(client.trigger_cron_job("acme").id)
        client.insert({}, kind="report")
        return client.trigger_cron_job("acme").id


@pytest.mark.parametrize(
    "words",
    [
        "remove acme",
        "pause acme",
        "remove --search acme --yes",
        "change --kind report --to-kind bill --yes",
    ],
)
def test_printed_command_lists_the_waiting_jobs(awa, waiting_job, words):
    lines = awa("cron", *words.split()).out.splitlines()
    (search,) = [line.partition("job list ")[2] for line in lines if "job list " in line]
    listed = awa("job", "list", *shlex.split(search), "--json").document
    assert [job["id"] for job in listed["items"]] == [waiting_job]


def test_pause_of_many_names_the_search(awa, waiting_job):
    lines = awa("cron", "pause", "--kind", "report", "--yes").out.splitlines()
    (search,) = [line.partition("this search: ")[2] for line in lines if "this search: " in line]
    listed = awa("job", "list", search, "--json").document
    assert [job["id"] for job in listed["items"]] == [waiting_job]


@pytest.mark.parametrize(
    ("address", "form"),
    [
        ("/cron", "cron/pause"),
        ("/cron/remove?name=acme", "cron/remove"),
    ],
)
async def test_console_names_the_search(console, client, waiting_job, address, form):
    page = await console.submit(await console.get(address), form)
    _, search = page.confirmation.split("this search: ")
    assert [job.id for job in await client.list_jobs(search)] == [waiting_job]


async def test_console_names_the_search_before_a_change_of_many(console, waiting_job):
    page = await console.get("/cron/change?action=remove&kind=report")
    assert page.says("is:tick")
