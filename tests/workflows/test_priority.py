"""A child has its workflow's priority, unless its task or its call sets one."""

import awa
from awa.testing import drain


async def test_children_inherit_the_priority(client):
    priorities = {}

    def note(name: str) -> None:
        priorities[name] = awa.current_job().priority

    plain = client.task(kind="plain")(note)
    urgent = client.task(kind="urgent", priority=1)(note)
    usual = client.task(kind="usual", priority=2)(note)

    @client.workflow
    async def inner() -> None:
        await plain.run("grandchild")

    @client.workflow
    async def outer() -> None:
        await awa.gather(plain.run("child"), urgent.run("task"), usual.run("usual"), inner.run())
        await plain.options(priority=3).run("call")

    await outer.options(priority=4).enqueue()
    await drain(client, reraise=True)
    assert priorities == {"child": 4, "grandchild": 4, "task": 1, "usual": 2, "call": 3}
