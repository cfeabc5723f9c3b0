"""A preview lapses when its selection changes, and the next one keeps the typed options."""

import pytest
from playwright.async_api import expect

from tests.fixtures.steps import follow
from tests.fixtures.waiting import eventually
from tests.fixtures.watched import visit

pytestmark = pytest.mark.long

PREVIEW = "operations/new?q=queue:email&op_kind=add_tags&add_tags.tags=a&check=1"
PASTE = """search => {
  const clipboardData = new DataTransfer();
  clipboardData.setData("text", "1\\n2");
  search.dispatchEvent(new ClipboardEvent("paste", { clipboardData, cancelable: true }));
}"""


async def test_each_way_to_enter_a_list_ends_the_preview(site, page):
    await site.enqueue(3, queue="email")
    file = {"name": "ids.txt", "mimeType": "text/plain", "buffer": b"1\n2"}
    for enter in (
        lambda: page.locator("#list-values").fill("1\n2"),
        lambda: page.locator("#list-file").set_input_files(file),
        lambda: page.locator("#q").evaluate(PASTE),
    ):
        await visit(page, PREVIEW)
        await page.locator("#by-list > summary").click()
        await page.locator("#pace > summary").click()
        await page.locator("#go [name=max_rows_per_second]").fill("2")
        await enter()
        await expect(page.locator("#go")).to_have_count(0)
        await follow(page, page.get_by_role("button", name="Use this list"))
        await follow(page, page.locator("[name=check]"))
        await expect(page.locator("#check .op-summary strong")).to_have_text("2 jobs")
        await expect(page.locator("#go [name=max_rows_per_second]")).to_have_value("2")


async def test_link_to_another_search_keeps_the_typed_reason(site, page):
    await site.enqueue(3, queue="email")
    await visit(page, PREVIEW)
    await page.locator("#go [name=reason]").fill("for the audit")
    await follow(page, page.locator(".op-chips a"))
    await follow(page, page.locator("[name=check]"))
    await expect(page.locator("#go [name=reason]")).to_have_value("for the audit")


@pytest.mark.parametrize("change", ["add_tags&add_tags.tags=a", "cancel"])
async def test_later_previews_keep_the_choice_of_a_hold(site, page, change):
    await site.enqueue(3, queue="email")
    await visit(page, f"operations/new?q=queue:email&op_kind={change}&check=1")
    hold = page.locator("#go [name=hold_jobs]")
    proposed = await hold.is_checked()
    for choice in not proposed, proposed, not proposed:
        await hold.set_checked(choice)
        for search in "queue:email id:1,2", "queue:email":
            await page.locator("#q").fill(search)
            await follow(page, page.locator("[name=check]"))
            await expect(hold).to_be_checked(checked=choice)
    await follow(page, page.locator("#go .op-submit button"))
    (operation,) = await site.client.list_batch_operations()
    assert (operation["hold_is_default"], operation["hold_jobs"]) == (False, not proposed)


async def test_another_search_ends_the_preview_of_an_undo(site, page):
    await site.enqueue(3, queue="email")
    await site.work()
    operation = await site.client.submit_batch_operation(
        "add_tags", {"tags": ["a"]}, filter={"queue": "email"}
    )

    async def has_ended():
        return (await site.client.get_batch_operation(operation["id"]))["state"] == "completed"

    await eventually(has_ended)
    await visit(page, f"operations/{operation['id']}/undo")
    await expect(page.locator("#go")).to_have_count(1)
    await page.locator("#undo-which > summary").click()
    await page.locator("#go [name=reason]").fill("the wrong tag")
    await page.locator("#undo-which [name=q]").fill("id:1")
    await expect(page.locator("#go")).to_have_count(0)
    await follow(page, page.get_by_role("button", name="Update the preview"))
    await expect(page.locator("#go [name=reason]")).to_have_value("the wrong tag")
