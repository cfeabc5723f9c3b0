"""Secrets are hidden by the name of their field, at any depth."""

from typing import Any

import pytest

from awa.core.query.redaction.masking import (
    CUT,
    DEFAULT_MASK,
    DEPTH_MAX,
    MASKED,
    NO_MASK,
    Mask,
    hidden_from_filters,
    is_placeholder,
    masking,
)
from awa.core.query.redaction.shown import shown as shown_document

HIDDEN = (
    "card cards card_number creditCard api_key apiKey API-KEY x_api_keys apikey "
    "Authorization passwordHash accessKeyId JWT auth basicAuth bearer encryption_key sessionId"
)
SHOWN = "discarded tokenize to amount cardinal keys secretary n author authority session signature"


@pytest.mark.parametrize("name", HIDDEN.split())
def test_fields_with_secret_names_are_hidden(name: str) -> None:
    assert DEFAULT_MASK.value({name: {"x": [1]}}) == ({name: MASKED}, True)


@pytest.mark.parametrize("name", SHOWN.split())
def test_other_fields_are_visible(name: str) -> None:
    assert DEFAULT_MASK.value({name: "v"}) == ({name: "v"}, False)


@pytest.mark.parametrize("name", ["X-Amz-Signature", "x-goog-signature", "Signature", "sig"])
def test_signature_of_a_presigned_url_is_hidden(name: str) -> None:
    url = "https://files.example/a.pdf?X-Amz-SignedHeaders=host&design=new&{}={}&expires=60"
    assert DEFAULT_MASK.text(url.format(name, "9f86d081")) == url.format(name, MASKED)
    assert MASKED not in NO_MASK.text(url.format(name, "9f86d081"))


def test_nested_secrets_are_hidden_in_a_copy() -> None:
    given = {"a": [{"b": {"password": "p", "n": 1}}, "token"], "secret": None}
    shown, hidden = DEFAULT_MASK.value(given)
    assert shown == {"a": [{"b": {"password": MASKED, "n": 1}}, "token"], "secret": None}
    assert hidden
    assert given["a"] == [{"b": {"password": "p", "n": 1}}, "token"]


def test_unparsed_document_is_hidden_completely() -> None:
    assert DEFAULT_MASK.value('{"password": …') == (MASKED, True)
    assert DEFAULT_MASK.value("a text") == ("a text", False)


def test_very_deep_document_is_shortened() -> None:
    deep: Any = {"password": "p"}
    for _ in range(5_000):
        deep = [deep]
    shown, hidden = NO_MASK.value(deep)
    for _ in range(DEPTH_MAX):
        (shown,) = shown
    assert (shown, hidden) == (CUT, False)


def test_list_of_secret_names_can_be_changed() -> None:
    assert Mask.of("birthday, PIN").hides("pin_code")
    assert not Mask.of("birthday, PIN").hides("password")
    assert Mask.of("+ birthday").hides("password")
    assert Mask.of("+ birthday").hides("birth_day")
    assert not Mask.of("off").hides("password")
    assert Mask.of("").hides("password")


def test_only_arguments_and_metadata_of_a_row_are_masked() -> None:
    row = {"queue": "token", "args": {"token": "t"}, "metadata": {"cookie": "c"}, "tags": ["token"]}
    shown, hidden = DEFAULT_MASK.row(row)
    assert shown == {**row, "args": {"token": MASKED}, "metadata": {"cookie": MASKED}}
    assert hidden


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://ada:{}@db:5432/shop",
        "redis://:{}@cache",
        "see https://ada@example.org:{}@[::1]/a@b, and more",
        "https://example.org/hook?order=7&access_token={}#top",
        "jdbc:sqlserver://db;user=ada;password={};encrypt=true",
    ],
)
def test_secrets_in_urls_are_hidden(url):
    assert DEFAULT_MASK.value({"to": [url.format("pw")]}) == ({"to": [url.format(MASKED)]}, True)
    assert is_placeholder(url.format(MASKED))
    assert NO_MASK.value(url.format("pw")) == (url.format("pw"), False)


@pytest.mark.parametrize("password", ["p@ss", "pa/ss", "a:b", "1234", "p%40ss"])
def test_a_password_is_hidden_whole(password):
    assert DEFAULT_MASK.text(f"amqp://ada:{password}@mq/x") == f"amqp://ada:{MASKED}@mq/x"


@pytest.mark.parametrize(
    "text",
    ["https://example.org:8080/@ada", "ssh://git@host:22/a", "http://[::1]:80/?to=a@b", "•••• 42"],
)
def test_other_urls_and_texts_stay(text):
    assert DEFAULT_MASK.value({"to": text}) == ({"to": text}, False)
    assert not is_placeholder(text)


def test_a_message_loses_the_password_of_a_url_also_by_itself():
    source = {"url": "amqp://ada:hunter%402@mq"}
    assert DEFAULT_MASK.messages(["hunter@2 was refused"], source) == [f"{MASKED} was refused"]


def test_arguments_without_names_are_hidden():
    signature = {"task": "log_in", "args": ["ada"], "kwargs": {"tries": 2}}
    shown, _ = DEFAULT_MASK.value({"task": signature, "it": [["pw"]]})
    assert shown == {"task": signature | {"args": MASKED}, "it": MASKED}
    named = {"args": [], "it": ["ciao"], "extra_args": [1], "of": {"args": {"n": 1}}}
    assert DEFAULT_MASK.value(named) == (named, False)


def test_a_filter_is_only_refused_for_the_name_of_a_secret():
    with masking(DEFAULT_MASK, searchable=False):
        where = {"args": [7], "url": "amqp://ada:pw@mq"}
        assert hidden_from_filters.get().value(where) == (where, False)


@pytest.mark.parametrize(
    ("args", "metadata", "is_shown"),
    [
        ({"args": ["video.mp4"]}, {}, False),
        ({"args": ["video.mp4"]}, {"_awa_call": {"named": True}}, True),
        ({"args": ["video.mp4"]}, {"celery": {"_call": {"positional": ["args"]}}}, True),
        ({"args": ["video.mp4"]}, {"celery": {"_call": {"positional": [], "rest": "args"}}}, False),
        ({"args": [], "kwargs": {"args": ["video.mp4"]}, "positional": []}, {}, True),
        ({"args": ["video.mp4"], "kwargs": {}, "positional": []}, {}, False),
    ],
)
def test_a_declared_parameter_named_args_is_shown_and_so_is_its_error(args, metadata, is_shown):
    job = {"id": 1, "args": args, "metadata": metadata, "errors": [{"error": "no video.mp4"}]}
    for document in (DEFAULT_MASK.row(job)[0], shown_document(job, DEFAULT_MASK)):
        assert str(document).count("video.mp4") == (2 if is_shown else 0)


@pytest.mark.parametrize(
    "source",
    [
        *({name: {"pin": "hunter2"}} for name in ("args", "metadata", "result", "progress")),
        {"kind": "new_token", "result": "hunter2"},
    ],
)
def test_no_field_of_a_job_repeats_what_another_hides(source):
    job = {name: {"note": "as hunter2"} for name in ("args", "metadata", "result", "progress")}
    job |= {"id": 1, "tags": ["as:hunter2"], "errors": [{"traceback": "hunter2"}], **source}
    for document in (DEFAULT_MASK.row(job)[0], shown_document(job, DEFAULT_MASK)):
        assert "hunter2" not in str(document)
        assert document["tags"] == [f"as:{MASKED}"]
