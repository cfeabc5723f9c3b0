"""The console's pages of rules."""

from datetime import timedelta

from tests.rules.kit import create, serve

HOLD = {"q": "kind:k", "action": "hold", "check": "1"}


async def test_release_all_now_ends_a_spread(console, world):
    jobs = await world.enqueue(4)
    rule = await create(world, "hold", kind="k")
    await serve(world)
    page = await console.submit(await console.get(f"/rules/{rule}"), "/end", spread="4h")
    assert await world.claim_ids() == jobs[:1]
    page = await console.submit(page, "/end")
    assert await world.claim_ids() == jobs[1:]
    assert not page.says("Release all now")


async def test_preview_says_which_rules_the_approval_policy_refuses(console, client):
    await client.set_approval_policy(kinds=["cancel"])
    for action, is_refused in (("cancel", True), ("hold", False), ("move_queue", False)):
        fields = HOLD | {"action": action, "move_queue.queue": "slow"}
        page = await console.get("/rules/new", **fields)
        assert page.says("The approval policy doesn't allow this rule") == is_refused
        assert any(page.one(id="go").all("button", type="submit")) != is_refused


async def test_later_previews_keep_the_expiry_and_the_reason(console, world):
    page = await console.get("/rules/new", **HOLD, expires_at="2h", reason="bad deploy")
    asking = {one.attributes["name"]: one for one in page.one(id="rule").all("input")}
    assert asking["expires_at"].attributes["value"] == "2h"
    assert asking["reason"].attributes["value"] == "bad deploy"
    await console.send(page, "/rules/new")
    stored = await world.fetch("SELECT expires_at - created_at, reason FROM awa.rules")
    assert stored == (timedelta(hours=2), "bad deploy")
