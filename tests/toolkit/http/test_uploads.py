"""Forms with a file."""

import pytest

from tests.fixtures.pages import ORIGIN, Visitor


@pytest.mark.parametrize(
    "body",
    [
        b'--x\r\nContent-Disposition: form-data; name="q"\r\n\r\nkind:ma',
        b"--x\r\nContent-Disposition: form-data\r\n\r\n1\r\n--x--\r\n",
        b"--y\r\n--y--\r\n",
    ],
    ids=["cut off", "no name", "another boundary"],
)
async def test_a_broken_upload_is_refused(console: Visitor, body: bytes) -> None:
    headers = {"Origin": ORIGIN, "Content-Type": "multipart/form-data; boundary=x"}
    answer = await console.client.post("/operations/new/list", content=body, headers=headers)
    assert (answer.status_code, "Form: " in answer.text) == (422, True)


async def test_a_large_upload_stays_off_the_disk(
    console: Visitor, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tempfile.TemporaryFile", None)
    form = (await console.get("/operations/new")).form("/list")
    files = {"file": ("orders.csv", b"7\n" + (b" " * 1_000 + b"\n") * 1_100)}
    answer = await console.client.post(
        form.action, data=form.fields, files=files, headers={"Origin": ORIGIN}
    )
    assert 'name="q" value="id:7"' in answer.text
