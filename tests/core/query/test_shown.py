"""`shown` hides the secrets of a document, and leaves the rest as it is."""

from awa.core.query.redaction.masking import DEFAULT_MASK, MASKED, NO_MASK, masking
from awa.core.query.redaction.shown import shown

KEYS = {"concurrency_key": "tenant-7", "concurrency": {"key": "tenant-7", "limit": 2}}


def test_the_keys_of_a_job_without_secrets_are_shown():
    job = {"id": 1, "args": {"tenant": 7}, "result": {"token": "t"}, **KEYS}
    assert shown({"items": [job]}, DEFAULT_MASK) == {"items": [job | {"result": {"token": MASKED}}]}


def test_a_key_stays_hidden_after_an_edit_has_removed_the_secret():
    edit = {"id": "e", "before": {"args": '{"pin": 1234}', "digest": "ab"}}
    job = shown({"id": 1, "args": {}, "operations": [edit], **KEYS}, DEFAULT_MASK)
    assert job["concurrency"] == {"key": MASKED, "limit": 2}
    assert job["operations"][0]["before"] == {"args": f'{{"pin":"{MASKED}"}}'}


def test_the_event_of_a_purge_hides_the_values_of_its_filter():
    where = {"args_contains": {"pin": 1234}, "anywhere": "1234"}
    event = {"id": 1, "changes": {"filter": where}}
    with masking(DEFAULT_MASK, searchable=False):
        hidden = shown(event)["changes"]["filter"]
    assert hidden == {"args_contains": {"pin": MASKED}, "anywhere": MASKED}
    assert shown(event, NO_MASK) is event


def test_a_preview_repeats_the_filter_that_the_caller_has_sent():
    preview = {"filter": {"args_contains": {"pin": 1234}}, "total_matched": 0}
    assert shown(preview, DEFAULT_MASK) is preview
