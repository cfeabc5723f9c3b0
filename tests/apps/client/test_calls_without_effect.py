"""A call that can't do what it seems to says so."""

import awa


async def test_start_without_queues_is_logged(database_url, caplog):
    async with awa.AsyncClient(database_url) as client:

        @client.task(queue="email")
        async def send() -> None: ...

        client.periodic("early", "0 3 * * *", send)
        await client.start(roles=["maintenance"])
        await client.shutdown()
        assert "start(" not in caplog.text
        await client.start()
    assert "call start(['email'])" in caplog.text
