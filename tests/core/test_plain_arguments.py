"""Large arguments are read and written in a faster way, with the same results and errors."""

import json
from datetime import date
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from awa.core.arguments import call_json, payload
from awa.core.arguments.signature import Signature

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.sampled_from(["1", "2026-01-01"]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.just("1"), inner),
    max_leaves=3,
)
PLAIN = [Any, dict[str, Any], list[int], dict | None, int, bool, str, list[dict[str, str]]]
CONVERTED = [float, date, bytes, dict[int, Any], tuple[int, ...], int | str, set[int]]


def signature_for(hint):
    def task(value, rest=None): ...

    task.__annotations__["value"] = hint
    return Signature(task)


def outcome(read, text):
    try:
        return repr(read(text)["value"])
    except ValueError as error:
        return str(error)


@pytest.mark.parametrize("hint", PLAIN + CONVERTED, ids=str)
def test_large_arguments_are_read_like_small_ones(hint):
    signature = signature_for(hint)

    @given(VALUES)
    @settings(max_examples=25, derandomize=True)
    def check(value):
        text = json.dumps({"value": value, "rest": "x" * call_json.LARGE_MIN_BYTES})
        assert outcome(signature.decode, text) == outcome(signature._adapter.validate_json, text)

    check()


@pytest.mark.parametrize("hint", PLAIN + CONVERTED, ids=str)
def test_only_arguments_without_a_conversion_are_parsed_first(hint, monkeypatch):
    parsed = []
    monkeypatch.setattr(call_json, "from_json", lambda text, **_: parsed.append(text))
    outcome(signature_for(hint).decode, json.dumps({"rest": "x" * call_json.LARGE_MIN_BYTES}))
    assert bool(parsed) == (hint in PLAIN)


@pytest.mark.parametrize("wrap", [lambda n: n, lambda n: [{"a": [n]}], lambda n: (n,)])
def test_infinite_number_in_large_arguments_of_a_list_is_refused(wrap):
    large = {"rest": "x" * call_json.LARGE_MIN_BYTES, "nothing": None}
    assert len(payload.encode_all(dict, [large, large | {"n": wrap(1.5)}]).texts) == 2
    with pytest.raises(TypeError, match="no such number"):
        payload.encode_all(dict, [large, large | {"n": wrap(float("inf"))}])


@pytest.mark.parametrize("place", [0, 31, 32, 99])
def test_every_job_of_a_list_is_checked(place):
    many = [{"n": 1.5} for _ in range(100)]
    assert payload.encode_all(dict, many).are_exact
    many[place] = {"n": [{"pair": (1, 2)}]}
    assert not payload.encode_all(dict, many).are_exact
    many[place] = {"n": [{"share": float("nan")}]}
    with pytest.raises(TypeError, match="JSON has no such number"):
        payload.encode_all(dict, many)
