"""After an incident, an operator exports its timeline from the console."""

import csv


async def test_filtered_timeline_is_exported(console, client):
    await client.insert_many([{}] * 3, kind="send_email", queue="email")
    await client.pause_queue("email", reason="provider is down")
    await client.pause_queue("reports")
    await client.drain_queue("email", reason="duplicates")

    page = await console.follow((await console.get("/")).link("/timeline"))
    page = await console.get("/timeline", **page.form("/timeline").fields | {"queue": "email"})
    assert len(list(page.one("tbody").all("tr"))) == 3
    export = await console.client.get(page.link("export.csv"))
    assert export.headers["content-disposition"].startswith("attachment")
    assert [
        (row["action"], row["reason"])
        for row in csv.DictReader(export.content.decode("utf-8-sig").splitlines())
    ] == [
        ("operation.completed", ""),
        ("operation.submitted", "duplicates"),
        ("queue.paused", "provider is down"),
    ]
