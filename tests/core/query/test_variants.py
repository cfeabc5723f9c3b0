"""The variants of a cause tell the reasons apart that API clients quote."""

import asyncio
import json
import shlex

import pytest

from awa.core.query.finding.variants import UNLISTED, variants
from awa.core.units.formatting import Count
from tests.fixtures.failures import fail

NO_CREDIT = "Your credit balance is too low. You can't use the API."
FORMATS = {
    "openai": lambda reason, n: f"Error code: 400 - {reason}",
    "anthropic": lambda reason, n: f"400 {reason} (request_id: req_01{n}x, path: /v1/messages)",
    "body": lambda reason, n: "Error code: 400 - " + str({"error": {"message": reason}}),
    "body_with_id": lambda reason, n: (
        "Error code: 400 - "
        + str({"type": "error", "error": {"message": reason}, "request_id": f"req_01{n}x"})
    ),
    "gemini": lambda reason, n: (
        "400 INVALID_ARGUMENT. "
        + str({"error": {"code": 400, "message": reason, "status": "INVALID_ARGUMENT"}})
    ),
    "json": lambda reason, n: json.dumps({"why": reason, "id": f"r{n}"}, separators=(",", ":")),
    "cut": lambda reason, n: repr(f"{reason} Wait {7**n}s. {'See the manual. ' * 20}")[:300],
}


def too_long(n):
    return f"prompt is too long: {995 + n:,} tokens > 900 maximum"


def variants_of(messages):
    found = variants([(message, 1) for message in messages], Count(len(messages)))
    for variant in found:
        if variant["contains"]:
            assert sum(variant["contains"] in text for text in messages) == variant["jobs"].jobs
    return found


def sizes(found):
    return [variant["jobs"].jobs for variant in found]


@pytest.mark.parametrize("name", FORMATS)
@pytest.mark.parametrize(("jobs", "lengths"), [(1, 1), (2, 2), (12, 12), (24, 8), (24, 12)])
def test_quoted_reasons_are_variants_whatever_their_numbers(name, jobs, lengths):
    reasons = [NO_CREDIT] * jobs + [too_long(n % lengths) for n in range(jobs)]
    credit, prompt = variants_of([FORMATS[name](text, n) for n, text in enumerate(reasons)])
    assert sizes([credit, prompt]) == [jobs, jobs]
    assert "credit" in credit["error"]
    assert "too long" in prompt["error"]
    assert None not in (credit["contains"], prompt["contains"])


@pytest.mark.parametrize("name", FORMATS)
def test_one_quoted_reason_has_no_variants(name):
    assert variants_of([FORMATS[name](too_long(n), n) for n in range(30)]) == []


@pytest.mark.parametrize("text", ["no '{}'", "no /srv/{}/a", "Key (a)=({})", "'to {}@example.org'"])
def test_ids_without_digits_are_no_variants(text):
    assert variants_of([text.format("x" * n) for n in range(1, 30)]) == []


def test_ids_do_not_hide_a_common_name_in_their_position():
    found = variants_of(["'no_credit'"] * 13 + [f"'over_{n}'" for n in range(12)])
    assert sizes(found) == [13, 12]


@pytest.mark.parametrize("text", ["HTTP 4{n:02}", "'{word}'", "'the {word} is wrong'"])
def test_unlisted_variants_are_counted(text):
    found = variants_of([text.format(n=n, word="x" * n) for n in range(1, 13)] * 2)
    assert sizes(found) == [2] * 7 + [10]
    assert (found[-1]["error"], found[-1]["contains"]) == (UNLISTED, None)


async def previewed(awa):
    listed = await asyncio.to_thread(awa, "job", "causes")
    commands = [shlex.split(line)[1:] for line in listed.out.splitlines() if "awa bulk" in line]
    previews = [await asyncio.to_thread(awa, "--json", *one, "--preview") for one in commands]
    return [preview.document for preview in previews]


async def test_each_quoted_reason_has_its_own_retry(world, awa):
    for n, reason in enumerate([*map(too_long, range(9)), NO_CREDIT, NO_CREDIT]):
        await fail(world, 1, FORMATS["body_with_id"](reason, n), "failed")
    assert [preview["total_matched"] for preview in await previewed(awa)] == [9, 2]


async def test_interfaces_say_that_there_are_too_many_variants(world, awa, console):
    for n in range(1, 10):
        await fail(world, 1, f"refused: 'the {'x' * n} is wrong'", "failed")
    *_, whole_cause = await previewed(awa)
    assert whole_cause["total_matched"] == 9
    assert UNLISTED in whole_cause["warnings"][0]
    assert f"2 jobs: {UNLISTED}" in (await asyncio.to_thread(awa, "job", "causes")).out
    assert (await console.get("/")).says(f"2 jobs: {UNLISTED}")
