"""Each event in the console's timeline leads to a page about its subject."""


async def test_event_of_a_release_links_to_the_releases(console, client):
    await client.pause_release("1.5.0", allow_unknown=True)

    page = await console.get("/timeline")

    assert page.one("tbody").one("a").attributes["href"] == "/releases"
