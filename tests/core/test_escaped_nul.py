r"""A backslash before `u0000`, as in a Windows path, is no NUL character."""

import pytest

import awa
from awa.core.json import has_nul, to_json

PATH = r"C:\users\u0000x"


@pytest.mark.parametrize(
    ("text", "expected"), [(PATH, False), ("\0", True), ("\\\0", True), (r"\\u0000", False)]
)
def test_nul_is_told_from_its_spelling(text, expected):
    assert has_nul(to_json(text)) is expected


async def test_path_can_be_stored_and_searched(client):
    job = await client.insert({"path": PATH}, kind="copy", metadata={"path": PATH})
    assert (await client.get_job(job.id)).metadata == {"path": PATH}
    preview = await client.preview_batch_operation("cancel", {}, {"args_contains": {"path": PATH}})
    assert preview["total_matched"] == 1


async def test_path_can_be_the_payload_of_a_callback(client):
    tokens = []

    @client.task
    async def asks(job: awa.Job) -> object:
        tokens.append(await job.register_callback())
        return awa.WaitForCallback(tokens[0])

    job = await asks.enqueue()
    await awa.testing.drain(client)
    await client.complete_external(tokens[0].id, {"path": PATH})
    assert (await client.get_job(job.id)).state == "completed"
