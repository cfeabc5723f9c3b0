"""Deploy another body for a workflow that is still open."""

from datetime import UTC, datetime, timedelta

import awa
from awa.testing import drain


def later(**span):
    return datetime.now(UTC) + timedelta(**span)


class App:
    """A workflow whose body can be replaced, and which then waits for the signal go."""

    def __init__(self, client):
        self.client, self.sent, self.body = client, [], None

        @client.task
        def mail(text):
            self.note(text)

        @client.workflow(new_calls="run")
        async def flow():
            await self.body(self)
            await awa.receive("go")

        self.mail, self.flow = mail, flow

    def note(self, text):
        self.sent.append(text)

    async def start(self, body):
        self.body, self.job = body, await self.flow.enqueue()
        return await drain(self.client)

    async def deploy(self, body, **span):
        """Return the error of the first replay with this body."""
        self.body = body
        await self.client.signal(self.job, "go")
        return (await drain(self.client, now=later(**span)))[0].exception
