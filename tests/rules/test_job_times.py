"""A rule's page doesn't present the time of a hold as the time of the release."""


async def test_time_of_a_job_is_when_the_rule_was_applied(world, client, console):
    (job_id,) = await world.enqueue(kind="bad")
    rule = await client.create_rule("hold", {}, {"kind": "bad"})
    assert await world.claim() == []
    page = await console.get(f"/rules/{rule['id']}")
    assert [heading.text for heading in page.all("th")] == ["Job", "Rule applied", "Outcome"]
    assert str(job_id) in page.row("held").text
