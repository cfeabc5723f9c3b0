"""Versions of a document, whose workflows share a concurrency key."""

import awa
from awa.testing import drain


class Document:
    """Versions that write in the queue work. Those from 2 on first wait for the signal `go`."""

    def __init__(self, shop, shape):
        self.shop, self.client = shop, shop.client
        self.written, self.is_broken = [], False

        @self.client.task(kind="write", queue="work")
        async def write(version: int) -> None:
            if self.is_broken:
                raise awa.TerminalError("the provider is down")
            self.written.append(version)

        @self.client.workflow(kind="part")
        async def part(version: int) -> None:
            await write.run(version)

        sequential = "continue" if shape.endswith("sequential") else False

        @self.client.workflow(kind="index", concurrency_key="document", sequential=sequential)
        async def index(version: int) -> None:
            if version > 1:
                await awa.receive("go")
            if shape == "window":
                await awa.gather((write.run(version) for _ in range(2)), limit=1)
            else:
                await (part if shape.startswith("nested") else write).run(version)

        self.index = index

    async def end_first(self, way):
        """End version 1. Returns its id, and a function that brings it back."""
        shop = self.shop
        first = await shop.started(self.index, 1)
        family = [first, *await shop.ids("part"), *await shop.ids("write")]
        ids = {"all": family, "the child": await shop.ids("write")}.get(way.partition(" of ")[2])
        where = {"ids": ids or [first]}
        if way.startswith("undo"):
            cancellation = await shop.operate("cancel", where)
            await drain(self.client, "default")
            return first, lambda: shop.undo(cancellation)
        self.is_broken = True
        await drain(self.client)
        self.is_broken = False
        assert await shop.state(first) == "failed"
        return first, lambda: shop.operate("retry", where)

    async def versions(self):
        """Run all jobs. Returns the versions in the order of their writes, without repetitions."""
        await drain(self.client)
        return [one for n, one in enumerate(self.written) if self.written[n - 1 : n] != [one]]
