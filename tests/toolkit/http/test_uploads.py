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


async def send(console, **fields):
    form = (await console.get("/operations/new")).form("/list")
    parts = {name: (None, value) for name, value in {**form.fields, **fields}.items()}
    return await console.client.post(form.action, files=parts, headers={"Origin": ORIGIN})


@pytest.mark.parametrize("name", ["values", "q", "arg"])
async def test_text_of_an_upload_must_be_utf_8(console, name):
    fields = {"arg": "name", "values": "Müller"}
    assert "Müller" in (await send(console, **fields)).text
    answer = await send(console, **fields | {name: "Müller".encode("cp1252")})
    assert (answer.status_code, "is not UTF-8 text" in answer.text) == (422, True)


async def test_only_the_pasted_list_may_be_longer_than_a_form(console):
    padding = (" " * 1_000 + "\n") * 1_100
    assert 'name="q" value="id:7"' in (await send(console, values=f"7\n{padding}")).text
    for name in ("q", "column", padding.replace("\n", "")[:1_000]):
        assert (await send(console, values="7", **{name: padding})).status_code == 413
    refused = await send(console, values=f"seven\neight\n{padding}")
    assert ("expected a job id" in refused.text, len(refused.text) < len(padding)) == (True, True)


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
