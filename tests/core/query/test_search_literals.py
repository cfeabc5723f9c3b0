"""Text that only resembles an operator is searched for as it is, with a warning."""

import json

import pytest

from awa.core.query.advising import remarks
from awa.core.query.filter import JobFilter
from awa.core.query.searching import search_text
from tests.core.query.searches import meant


def values(path, *listed):
    return {"args_in": {"path": path, "values": list(listed)}}


@pytest.mark.parametrize(
    ("text", "fields", "warned"),
    [
        ("tag:50%", {"tag": "50%"}, "'50%'"),
        ("tag:+vip", {"tag": "+vip"}, "'+vip'"),
        ("tag:a,b;c", {"tags_any": ["a", "b;c"]}, "'b;c'"),
        ("kind:send_%", {"kind": "send_%"}, "kind:send_*"),
        ("error:a|b", {"error_contains": "a|b"}, "'a|b'"),
        ("-error:4111**", {"exclude": [{"error_contains": "4111**"}]}, None),
        ("-anywhere:4111**", {"exclude": [{"anywhere": "4111**"}]}, None),
        ("error:%s", {"error_contains": "%s"}, "'%s'"),
        ("with tag:a", {"text": "with", "tag": "a"}, "'with'"),
        ("r&d", {"text": "r&d"}, "'r&d'"),
        ("in:n=17 mail", values("n", "17") | {"text": "mail"}, "quote that value"),
        ("tag:urgent! -tag:50%", {"tag": "urgent!", "tags_none": ["50%"]}, None),
        ("not-found customer-id:17", {"text": "not-found customer-id:17"}, None),
        ("in:path=/a/,why?,-x", values("path", "/a/", "why?", "-x"), None),
        ("in:code=001,002", values("code", "001", "002"), None),
        ('error:"a | b"', {"error_contains": "a | b"}, None),
    ],
)
def test_text_is_taken_literally(text, fields, warned):
    assert meant(text) == fields == meant(search_text.write(fields))
    warnings = remarks.about_spelling(JobFilter.parse(fields))
    assert [warned in warning for warning in warnings] == ([True] if warned else [])


def test_listings_and_previews_show_the_warning(awa):
    awa("enqueue", "--kind", "mail", "--tag", "50%")
    listing = json.loads(awa("--json", "job", "list", "tag:50%").out)
    assert len(listing["items"]) == 1
    preview = json.loads(awa("--json", "bulk", "cancel", "tag:50%", "--preview").out)
    for shown in listing, preview:
        assert any("'50%' is searched for as it is" in text for text in shown["warnings"])
