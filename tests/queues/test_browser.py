"""The list of queues updates itself without moving a button that is about to be pressed."""

from playwright.async_api import Page, Response, expect

from tests.fixtures.site import Site
from tests.fixtures.watched import visit


async def test_new_queue_does_not_take_the_place_of_a_focused_button(
    site: Site, page: Page
) -> None:
    await site.enqueue(1, queue="mail")
    await page.add_init_script(
        "const later = setTimeout; window.setTimeout = (call, ms) => later(call, ms / 40)"
    )
    await visit(page, "queues?sort=queue")
    button = page.get_by_role("button", name="Pause mail")
    await button.focus()
    await site.enqueue(1, queue="billing")
    while "billing" not in await (await page.wait_for_event("response", _is_update)).text():
        pass
    await page.wait_for_event("response", _is_update)  # so the previous update has been handled
    await expect(button).to_be_focused()
    await button.blur()
    await expect(page.get_by_role("button", name="Pause billing")).to_be_visible()


def _is_update(response: Response) -> bool:
    return "part=live" in response.url
