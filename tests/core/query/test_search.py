"""Search texts are parsed exactly, or rejected with the invalid term and a suggestion."""

import re
from datetime import UTC, datetime, timedelta, timezone
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from awa.core.errors import ValidationError
from awa.core.query.filter import TIMES, JobFilter
from awa.core.query.searching import search, search_text, search_words
from awa.core.states import JobState
from tests.core.query.searches import NOW, meant

NEW_YEAR = datetime(2026, 1, 1, tzinfo=UTC)
TICK = timedelta(microseconds=1)


def refused(text: str) -> list[dict[str, Any]]:
    """Return the problems of a search text."""
    with pytest.raises(ValidationError) as caught:
        search.parse(text, now=NOW)
    assert caught.value.details is not None
    problems: list[dict[str, Any]] = caught.value.details["problems"]
    assert [p.message for p in caught.value.fields] == [p["message"] for p in problems]
    return problems


@pytest.mark.parametrize(
    ("text", "fields"),
    [
        ("", {}),
        ("   ", {}),
        ("queue:email", {"queue": "email"}),
        ("QUEUE:Email", {"queue": "Email"}),
        ("queue:email,text", {"queues": ["email", "text"]}),
        ("queue:email,", {"queues": ["email"]}),
        ('queue:"my queue"', {"queue": "my queue"}),
        ('queue:"a,b",c', {"queues": ["a,b", "c"]}),
        ("queue:a:b", {"queue": "a:b"}),
        ("kind:send_email", {"kind": "send_email"}),
        ("kind:send_*", {"kind_prefix": "send_"}),
        ('kind:"send_*"', {"kind": "send_*"}),
        ('kind:"my kind "*', {"kind_prefix": "my kind "}),
        ("kind:a kind:b,c", {"kind": "a", "kinds": ["b", "c"]}),
        ("tag:acme", {"tag": "acme"}),
        ("tag:a tag:b tag:a", {"tags_all": ["a", "b"]}),
        ("tag:a tag:a", {"tag": "a"}),
        ("tag:a,b", {"tags_any": ["a", "b"]}),
        ("tag:a tag:b,c", {"tag": "a", "tags_any": ["b", "c"]}),
        ("-tag:x", {"tags_none": ["x"]}),
        ("-tag:x,y -tag:z", {"tags_none": ["x", "y", "z"]}),
        ("state:available", {"state": JobState.AVAILABLE}),
        ("priority:2", {"priority": 2}),
        ("id:123,124", {"ids": [123, 124]}),
        ("id:none", {"ids": []}),
        ("attempt:3", {"attempt_gte": 3, "attempt_lt": 4}),
        ("attempt:>=3", {"attempt_gte": 3}),
        ("attempt:>3 attempt:<=9", {"attempt_gte": 4, "attempt_lt": 10}),
        ("created:>=2026-01-01T00:00Z", {"created_at_gte": NEW_YEAR}),
        ("created:>2026-01-01T00:00Z", {"created_at_gte": NEW_YEAR + TICK}),
        ("created:<2026-01-01T02:00+02:00", {"created_at_lt": NEW_YEAR}),
        ("created:<=2026-01-01T00:00Z", {"created_at_lt": NEW_YEAR + TICK}),
        ("run:<2026-01-01T00:00Z", {"run_at_lt": NEW_YEAR}),
        ("ended:>=2026-01-01T00:00Z", {"finalized_at_gte": NEW_YEAR}),
        ("age:>1h", {"created_at_lt": NOW - timedelta(hours=1)}),
        ("age:<2d12h", {"created_at_gte": NOW - timedelta(days=2, hours=12) + TICK}),
        ("age:<=90s", {"created_at_gte": NOW - timedelta(seconds=90)}),
        ("ended:>=02:10", {"finalized_at_gte": NOW.replace(hour=2, minute=10)}),
        ("ended:<13:00", {"finalized_at_lt": NOW - timedelta(hours=23)}),
        ("ended:<13:00+02:00", {"finalized_at_lt": NOW - timedelta(hours=1)}),
        ("run:<13:00", {"run_at_lt": NOW + timedelta(hours=1)}),
        ("run:<2h", {"run_at_lt": NOW + timedelta(hours=2)}),
        ("run:<now", {"run_at_lt": NOW}),
        ("run:<-2h", {"run_at_lt": NOW - timedelta(hours=2)}),
        ('text:not tag:"!vip"', {"text": "not", "tag": "!vip"}),
        ("kind:Send[int] web3:prod", {"kind": "Send[int]", "text": "web3:prod"}),
        ('in:c="Acme, Inc"', {"args_in": {"path": "c", "values": ["Acme, Inc"]}}),
        ('in:c.d="a","b=",c', {"args_in": {"path": "c.d", "values": ["a", "b=", "c"]}}),
        ('in:n="17.000","!"', {"args_in": {"path": "n", "values": ["17.000", "!"]}}),
        ("in:n=-5,+4917", {"args_in": {"path": "n", "values": ["-5", "+4917"]}}),
        ("release:1.5.0+build.7", {"release": "1.5.0+build.7"}),
        ("operation:3F2A9C1B -is:copy", {"operation_id": "3f2a9c1b", "ties_none": ["copy"]}),
        ("operation:*", {"tag_prefix": "operation:"}),
        ('-error:"a*"', {"exclude": [{"error_contains": "a*"}]}),
        ('context:a.b="x y",2', {"context_in": {"path": "a.b", "values": ["x y", "2"]}}),
        ("meta:a=1 meta:b=1", {"metadata_in": [{"path": name, "values": ["1"]} for name in "ab"]}),
        ("-meta:a=1", {"exclude": [{"metadata_in": {"path": "a", "values": ["1"]}}]}),
        ("context:* tag:a,meta:b", {"tag_prefix": "context:", "tags_any": ["a", "meta:b"]}),
        ("meta:* @context:a", {"tag_prefix": "meta:", "text": "@context:a"}),
        ("parent:17", {"parent_id": 17}),
        ("anywhere:ada@example.org", {"anywhere": "ada@example.org"}),
        ("errored:<=1h", {"errored_at_gte": NOW - timedelta(hours=1)}),
        ("errored:*", {"tag_prefix": "errored:"}),
        ("failed:>1h", {"failed_at_lt": NOW - timedelta(hours=1)}),
        ("tag:customer:*", {"tag_prefix": "customer:"}),
        ("customer:*", {"tag_prefix": "customer:"}),
        ("key:account-42", {"concurrency_key": "account-42"}),
        ("awaits:approved", {"awaits": "approved"}),
        ("key:a,b", {"concurrency_keys": ["a", "b"]}),
        ("-key:account-*", {"exclude": [{"concurrency_key_prefix": "account-"}]}),
        ("key:* tag:a,key:b", {"tag_prefix": "key:", "tags_any": ["a", "key:b"]}),
        ("acme queue:a mail", {"text": "acme mail", "queue": "a"}),
        ("match:$.amount>100", {"args_match": "$.amount>100"}),
        ("error:timeout", {"error_contains": "timeout"}),
        ('error:"timed out"', {"error_contains": "timed out"}),
        ("error:a,b", {"error_contains": "a,b"}),
        ('args:{"customer":"acme"}', {"args_contains": {"customer": "acme"}}),
        (
            'args:{"a": [1, {"b": null}]} queue:x',
            {"args_contains": {"a": [1, {"b": None}]}, "queue": "x"},
        ),
        (
            "  queue:email\tkind:send_*  tag:acme state:available  age:>1h ",
            {
                "queue": "email",
                "kind_prefix": "send_",
                "tag": "acme",
                "state": JobState.AVAILABLE,
                "created_at_lt": NOW - timedelta(hours=1),
            },
        ),
    ],
)
def test_search_text_is_converted_to_a_filter(text: str, fields: dict[str, Any]) -> None:
    assert meant(text) == fields


WRONG: list[tuple[str, str, str | None]] = [
    ("queu:email", "queu:email", "queue:email"),
    ("status:running", "status:running", "state:running"),
    ("xyzzy:1", "xyzzy:1", "tag:xyzzy:1"),
    ("-acme", "-acme", "-tag:acme"),
    ("$.amount > 100", "$.amount > 100", 'match:"$.amount > 100"'),
    ("$.amount>100", "$.amount>100", "match:$.amount>100"),
    ("ended:>25:00", "ended:>25:00", None),
    ("match:$.*>1", "match:$.*>1", None),
    ('"timed out"', '"timed out"', 'error:"timed out"'),
    ("123", "123", "id:123"),
    ("state:availble", "state:availble", "state:available"),
    ("state:zzz", "state:zzz", None),
    ("state:available,zzz", "state:available,zzz", None),
    ("queue:", "queue:", None),
    ("queue:>a", "queue:>a", None),
    ("queue:a queue:b", "queue:b", None),
    ("tag:a,b tag:c,d", "tag:c,d", None),
    ("age:>1h created:<2026-01-01T00:00Z", "created:<2026-01-01T00:00Z", None),
    ("queue:a*", "queue:a*", None),
    ("kind:a*b", "kind:a*b", None),
    ("kind:*", "kind:*", None),
    ("kind:a*,b", "kind:a*,b", None),
    ("-queu:a", "-queu:a", "-queue:a"),
    ("priority:9", "priority:9", None),
    ("priority:high", "priority:high", None),
    ("priority:>2", "priority:>2", None),
    ("id:1,x", "id:1,x", None),
    ("id:0", "id:0", None),
    ("attempt:>=3 attempt:<3", "attempt:>=3", None),
    ("created:2026-01-01T00:00Z", "created:2026-01-01T00:00Z", None),
    ("created:>2026-01-01", "created:>2026-01-01", "created:>2026-01-01T00:00Z"),
    ("created:>yesterday", "created:>yesterday", None),
    ("created:>9999-12-31T23:59:59.999999Z", "created:>9999-12-31T23:59:59.999999Z", None),
    ("age:1h", "age:1h", None),
    ("age:>soon", "age:>soon", None),
    ("age:>999999999w", "age:>999999999w", None),
    ('queue:"a', 'queue:"a', None),
    ('queue:"\\x" tag:"b"', 'queue:"\\x" tag:"b"', None),
    ('queue:"a"b', 'queue:"a"b', None),
    ('queue:" "', 'queue:" "', None),
    ("kind:a NOT tag:vip", "NOT tag:vip", "kind:a -tag:vip"),
    ("!tag:vip", "!tag:vip", "-tag:vip"),
    ("\N{EN DASH}tag:vip", "\N{EN DASH}tag:vip", "-tag:vip"),
    ("not kind:a", "not kind:a", "-kind:a"),
    ("tag:a OR tag:b", "OR", None),
    ("tag:a && tag:b", "&&", None),
    ("tag:a | tag:b", "|", None),
    ("(tag:a", "(tag:a", None),
    ("+tag:a", "+tag:a", None),
    ("error:timed out", "out", None),
    ("in:n=1,000", "in:n=1,000", None),
    ("queue=email", "queue=email", "queue:email"),
    ("order_id=17", "order_id=17", "in:order_id=17"),
    ("tag!=vip", "tag!=vip", None),
    ("args.id:5", "args.id:5", "in:id=5"),
    ("tag:!vip", "tag:!vip", None),
    ("tag:-vip", "tag:-vip", None),
    ("-tag:a|b", "-tag:a|b", None),
    ("-tag:'vip'", "-tag:'vip'", None),
    ("-tag:[a,b]", "-tag:[a,b]", None),
    ("-tag:a,kind:b", "-tag:a,kind:b", None),
    ("-tag:a, b", "b", None),
    ("error:!timeout", "error:!timeout", None),
    ("-tag:key account", "account", None),
    ("age:>1h 30m", "30m", None),
    ("in:n!=17", "in:n!=17", None),
    ("in:n>=17", "in:n>=17", None),
    ("in:n=17.000", "in:n=17.000", None),
    ("id:17,000", "id:17,000", None),
    ("anywhere:a anywhere:b", "anywhere:b", None),
    ("args:5", "args:5", None),
    ('args:{"a":', 'args:{"a":', None),
    ("args:{}x", "args:{}x", None),
    ("args:" + "[" * 30_000, "args:" + "[" * 30_000, None),
    ("args:[" + "9" * 5_000 + "]", "args:[" + "9" * 5_000 + "]", None),
    ("args:[1e999]", "args:[1e999]", None),
]


@pytest.mark.parametrize(
    ("text", "word", "suggestion"),
    WRONG,
)  # fmt: skip
def test_invalid_terms_get_a_suggestion(text: str, word: str, suggestion: str | None) -> None:
    (problem,) = refused(text)
    assert text[problem["start"] : problem["end"]] == problem["word"] == word
    assert problem["message"]
    assert problem["suggestion"] == suggestion


def test_suggestion_keeps_the_other_terms() -> None:
    first, second = refused("queu:a kind:b stat:failed tag:d")
    assert first["suggestion"] == "queue:a kind:b stat:failed tag:d"
    assert second["suggestion"] == "queu:a kind:b state:failed tag:d"


def test_search_text_has_a_maximum_length() -> None:
    (problem,) = refused("tag:a " * 6_000)
    assert re.findall(r"\d+", problem["message"]) == ["36000", "32000"]


def test_examples_of_all_terms_are_valid() -> None:
    for word in search_words.WORDS:
        (chip,) = search.parse(word.example, now=NOW).chips
        assert chip.name == word.name


def test_terms_have_a_position_and_a_description() -> None:
    text = "  queue:email   age:>1h -tag:x"
    queue, age, tag = search.parse(text, now=NOW).chips
    assert [text[c.start : c.end] for c in (queue, age, tag)] == [
        "queue:email",
        "age:>1h",
        "-tag:x",
    ]
    assert "email" in queue.sentence
    assert ("1h" in age.sentence, "2026-06-01 11:00:00 UTC" in age.sentence) == (True, True)
    assert tag.sentence.endswith(" x")


def test_age_is_converted_to_a_fixed_time() -> None:
    line = search.parse("queue:email age:>1h age:<=2d", now=NOW)
    assert line.relative
    assert line.frozen == "queue:email created:<2026-06-01T11:00:00Z created:>=2026-05-30T12:00:00Z"
    later = search.parse(line.frozen, now=NOW + timedelta(days=9))
    assert later.filter == line.filter
    assert not later.relative
    assert search.parse("ended:<2:10", now=NOW).frozen == "ended:<2026-06-01T02:10:00Z"


def test_terms_can_be_removed_and_replaced() -> None:
    line = search.parse('tag:a queue:"my queue" tag:b state:failed', now=NOW)
    assert line.without(1) == "tag:a tag:b state:failed"
    assert line.having("state", "state:available") == 'tag:a queue:"my queue" tag:b state:available'
    assert line.having("tag", None) == 'queue:"my queue" state:failed'
    assert line.having("priority", "priority:1") == f"{line.text} priority:1"
    assert search_words.word("queue", "my queue") == 'queue:"my queue"'


FILTER: dict[str, Any] = {
    "queue": "email",
    "kinds": ["a", "b", "c"],
    "tags_all": ["x", "y"],
    "tags_none": ["z"],
    "created_at_lt": "2026-06-01T11:00:00Z",
    "attempt_gte": 1,
    "error_contains": "timed out",
    "args_contains": {"customer": "acme"},
    "ids": list(range(1, 2001)),
}


def test_filter_is_described_in_words() -> None:
    phrases = search_text.phrases(FILTER)
    assert len(set(phrases)) == len(FILTER)
    for value in ("email", "a, b or c", "x and y", " z", "2026-06-01 11:00:00 UTC", "“timed out”",
                  '{"customer": "acme"}', "2,000"):  # fmt: skip
        assert any(value in phrase for phrase in phrases), value
    assert "email" in search_text.sentence({"queue": "email", "tag": "a"})
    assert search_text.sentence({})


CHARS = st.characters(exclude_categories=["Cs"], exclude_characters="\0")
NAMES = st.text(CHARS, min_size=1, max_size=20).filter(lambda name: bool(name.strip()))
LISTS = st.lists(NAMES, min_size=1, max_size=4)
ZONES = [UTC, timezone(timedelta(hours=5, minutes=30)), timezone(-timedelta(hours=9))]
MOMENTS = st.datetimes(timezones=st.sampled_from(ZONES))
JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**63 - 1)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(CHARS, max_size=9),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(CHARS, max_size=9), inner, max_size=3),
    max_leaves=8,
).filter(lambda value: isinstance(value, dict | list))  # fmt: skip
FIELDS: dict[str, st.SearchStrategy[Any]] = {
    "kind": NAMES,
    "queue": NAMES,
    "ids": st.lists(st.integers(1, 2**63 - 1), max_size=4),
    "tag": NAMES,
    "state": st.sampled_from(JobState),
    "states": st.lists(st.sampled_from(JobState), min_size=1, max_size=3),
    "kinds": LISTS,
    "kind_prefix": NAMES,
    "queues": LISTS,
    "priority": st.integers(1, 4),
    "tags_any": LISTS,
    "tags_all": LISTS,
    "tags_none": LISTS,
    "anywhere": NAMES,
    "release": NAMES,
    "awaits": NAMES,
    "operation_id": st.uuids().map(str),
    "parent_id": st.integers(1, 2**63 - 1),
    "error_contains": NAMES,
    "args_contains": JSON,
    **dict.fromkeys(
        ("context_in", "metadata_in"), st.just({"path": "a b.0", "values": ["b,", "0"]})
    ),
    "args_in": st.fixed_dictionaries(
        {"path": st.sampled_from(["a", "a b.0"]), "values": st.just(["b,", "0"])}
    )
    | st.just({"path": "a", "list": f"1-{24 * 'f'}"}),
    "ids_in": st.just(f"1-{24 * 'f'}"),
    "large_args": st.just("include"),
    "near_matches": st.sampled_from(["accept", "ignore"]),
    "workflow_id": st.integers(1, 2**63 - 1),
    "is_workflow": st.booleans(),
    "exclude": st.sampled_from(
        [[{"kinds": ["a b"]}, {"tag_prefix": "t:"}], [{"attempt_gte": 2, "attempt_lt": 3}]]
    ),
    **dict.fromkeys(("ties", "ties_none"), st.sampled_from([["held"], ["tick", "child"]])),
    "args_match": st.sampled_from(["$.a>1", '$.items[*]."a b" == "c"']),
    **dict.fromkeys(("concurrency_key", "concurrency_key_prefix"), NAMES),
    "concurrency_keys": st.lists(NAMES, min_size=1, max_size=3),
    **dict.fromkeys(("tag_prefix", "text", "error_fingerprint", "dlq_reason"), NAMES),
}
FILTERS: st.SearchStrategy[dict[str, Any]] = st.fixed_dictionaries({}, optional=FIELDS)


@st.composite
def any_filter(draw: st.DrawFn) -> dict[str, Any]:
    """Generate a filter with any fields and ordered limits."""
    fields: dict[str, Any] = draw(FILTERS)
    for name in TIMES.values():
        _bounds(draw, fields, name, MOMENTS)
    _bounds(draw, fields, "attempt", st.integers(0, 32_767))
    return fields


def _bounds(
    draw: st.DrawFn, fields: dict[str, Any], name: str, values: st.SearchStrategy[Any]
) -> None:
    low, high = draw(st.none() | values), draw(st.none() | values)
    if low is not None and high is not None and low >= high:
        high = None
    fields |= {f"{name}_{side}": v for side, v in (("gte", low), ("lt", high)) if v is not None}


def test_tests_cover_all_filter_fields() -> None:
    bounds = {f"{n}_{s}" for n in (*TIMES.values(), "attempt") for s in ("gte", "lt")}
    assert bounds | set(FIELDS) == set(JobFilter.model_fields)


@given(any_filter())
def test_any_filter_is_the_same_after_conversion_to_text_and_back(fields: dict[str, Any]) -> None:
    text = search_text.write(fields)
    line = search.parse(text, now=NOW)
    assert line.filter == search_text.normal(fields)
    assert search_text.normal(line.filter) == line.filter
    assert search_text.write(line.filter) == text
    assert not line.relative
    assert search.parse(line.frozen, now=NOW).filter == line.filter
    for index in range(len(line.chips)):
        search.parse(line.without(index), now=NOW)
    assert len(search_text.phrases(fields)) == len(JobFilter.parse(fields).given())


LINES = r"(-?[a-z]{2,8}:[<>=]{0,2}[\"a*,{\[0-9:Z ]{0,9} ?){1,4}"


@given(st.text(max_size=60) | st.from_regex(LINES))
def test_any_text_is_parsed_or_rejected_with_a_message(text: str) -> None:
    try:
        line = search.parse(text, now=NOW)
    except ValidationError:
        for problem in refused(text):
            assert problem["message"]
            assert text[problem["start"] : problem["end"]] == problem["word"]
    else:
        assert search.parse(search_text.write(line.filter), now=NOW).filter == line.filter


@pytest.mark.parametrize(
    ("text", "advice", "instead"),
    [
        ("customer:acme", "write tag:customer:acme", "tag:customer:acme"),
        ("match:$.a > 100 queue:b", "quotation marks", 'match:"$.a > 100" queue:b'),
        ("state:waiting", "for waiting jobs", "state:scheduled,available,retryable"),
    ],
)
def test_common_mistakes_get_one_correction(text: str, advice: str, instead: str) -> None:
    with pytest.raises(ValidationError, match=advice) as caught:
        search.parse(text, now=NOW)
    assert [one["suggestion"] for one in (caught.value.details or {})["problems"]] == [instead]


@pytest.mark.parametrize(
    "term",
    [
        *(f"-{word.name}:*" for word in search_words.WORDS if word.name != "match"),
        *("-KEY:*", "-arg:*", "-release:1.5.*", "-awaits:approv*", "-id:12*", "id:12*"),
    ],
)
def test_wildcard_that_would_be_misread_is_refused(term: str) -> None:
    assert [problem["word"] for problem in refused(f"queue:mail {term}")] == [term]


def test_refusal_of_any_key_suggests_the_term_for_it() -> None:
    assert refused("kind:post -key:*")[0]["suggestion"] == "kind:post -is:limited"


@pytest.mark.parametrize(
    ("field", "fraction", "words"),
    [
        ("run_at_gte", "", "due at {} or later"),
        ("run_at_gte", ".000001", "due after {}"),
        ("run_at_lt", "", "due before {}"),
        ("run_at_lt", ".000001", "due at {} or earlier"),
    ],
)
def test_each_bound_of_a_time_has_its_words(field, fraction, words):
    (phrase,) = search_text.phrases({field: f"2026-06-01T10:20:30{fraction}Z"})
    assert phrase == words.format("2026-06-01 10:20:30 UTC")
