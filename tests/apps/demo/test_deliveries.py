"""The demo's input: real webhook deliveries with signatures, some of them forged."""

from collections import Counter

import orjson

from awa.apps.demo.load import (
    FLOOD,
    SIGNATURE_KEY,
    InjectedFault,
    Plan,
    canonical,
    deliveries,
    jobs,
    sign,
    trouble,
)

SECRET = b"agreed"


def test_demo_data_has_the_documented_numbers() -> None:
    assert len(deliveries()) == 255
    plan = Plan(rounds=200)
    assert (plan.total, plan.flood, plan.urgent) == (51_000, 36_600, 600)
    assert plan.forged == 51


def test_signatures_are_valid_except_the_forged_ones() -> None:
    for number, job in enumerate(jobs(SECRET, "webhooks", range(1_000))):
        body = canonical(orjson.loads(job.args_json))
        fits = job.options["metadata"][SIGNATURE_KEY] == sign(body, SECRET)
        assert fits == (trouble(number) is not InjectedFault.FORGED)


def test_failures_have_fixed_shares() -> None:
    counts = Counter(trouble(number) for number in range(1_000))
    assert counts == {
        InjectedFault.NONE: 989,
        InjectedFault.FAILS_ONCE: 5,
        InjectedFault.BUSY: 5,
        InjectedFault.FORGED: 1,
    }


def test_body_is_serialized_deterministically() -> None:
    assert canonical({"b": 1, "a": [2]}) == b'{"a":[2],"b":1}'


def test_urgent_jobs_wait_right_behind_the_flood() -> None:
    plan = Plan(rounds=2)
    assert sorted(plan.numbers()) == list(range(plan.total))
    options = [job.options for job in jobs(SECRET, "webhooks", plan.numbers())]
    assert all(FLOOD in one["tags"] for one in options[: plan.flood])
    assert all("advisory" in one["kind"] for one in options[plan.flood :][: plan.urgent])
