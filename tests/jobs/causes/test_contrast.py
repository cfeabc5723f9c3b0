"""Planted causes are found in noise, and noise or a confounder alone gives no finding."""

from fractions import Fraction
from itertools import product
from math import comb, prod
from random import Random

import pytest

from awa.jobs.causes.contrast import Attempt, Trait, _p_value, _Table, contrasts

ACME, NEW = Trait("tags", "tenant:acme"), Trait("release", "1.5.0")
TENANTS = ["acme", "globex", "initech", *(f"t{n}" for n in range(9))]


def job(random, at, **given):
    tenant = given.get("tenant") or random.choice(TENANTS)
    return {
        "at": at,
        "tenant": tenant,
        "kind": random.choice(["send", "charge", "sync"]),
        "release": random.choice(["1.4.0", "1.5.0"]),
        "region": "eu" if tenant in ("acme", "globex", "t1") else "us",
        "flags": [random.random() < 0.2 for _ in range(8)],
    } | given


def findings(seed, failure_rate, *, jobs=600, make=job):
    random = Random(seed)
    attempts = []
    for one in (make(random, at / jobs) for at in range(jobs)):
        traits = [
            Trait("tags", f"tenant:{one['tenant']}"),
            Trait("release", one["release"]),
            Trait("arg:tenant", one["tenant"]),
            Trait("arg:region", one["region"]),
            *(Trait(f"arg:flag{n}", flag) for n, flag in enumerate(one["flags"])),
        ]
        has_failed = random.random() < failure_rate(one)
        attempts.append(Attempt(has_failed, one["at"], one["kind"], "default", traits))
    return contrasts(attempts)


def traits(found):
    return {one.traits for one in found}


@pytest.mark.parametrize(("jobs", "rate"), [(12, 0.5), (60, 0.1), (300, 0.03), (300, 0.5)])
def test_pure_noise_gives_no_finding(jobs, rate):
    assert [seed for seed in range(50) if findings(seed, lambda _: rate, jobs=jobs)] == []


@pytest.mark.parametrize(
    ("is_bad", "expected"),
    [
        (lambda j: j["tenant"] == "acme", {(ACME,)}),
        (lambda j: j["release"] == "1.5.0", {(NEW,)}),
        (lambda j: j["region"] == "eu", {(Trait("arg:region", "eu"),)}),
        (lambda j: j["flags"][3], {(Trait("arg:flag3", True),)}),
        (lambda j: j["kind"] == "sync", {(Trait("kind", "sync"),)}),
        (lambda j: j["tenant"] == "acme" and j["release"] == "1.5.0", {(ACME, NEW)}),
        (lambda j: j["tenant"] in ("acme", "t5"), {(ACME,), (Trait("tags", "tenant:t5"),)}),
    ],
    ids=["tag", "release", "argument", "boolean", "kind", "both", "either"],
)
def test_planted_cause_is_the_only_finding(is_bad, expected):
    for seed in range(5):
        found = findings(seed, lambda j: 0.9 if is_bad(j) else 0.01, jobs=800)
        assert traits(found) == expected, seed


def test_tenant_is_not_blamed_for_using_a_kind_that_fails_for_everybody():
    def make(random, at):
        one = job(random, at)
        is_acme = one["kind"] == "sync" and random.random() < 0.8
        return job(random, at, kind="sync", tenant="acme") if is_acme else one

    for seed in range(5):
        found = findings(seed, lambda j: 0.6 if j["kind"] == "sync" else 0.01, make=make)
        assert traits(found) == {(Trait("kind", "sync"),)}


def test_tenant_is_not_blamed_for_being_busy_during_an_outage():
    def make(random, at):
        is_busy = 0.3 < at < 0.7 and random.random() < 0.6
        return job(random, at, kind="send", tenant="acme" if is_busy else random.choice(TENANTS))

    for seed in range(5):
        assert findings(seed, lambda j: 0.45 < j["at"] < 0.55, jobs=1500, make=make) == []


def test_deploy_that_replaced_all_workers_is_not_blamed():
    def make(random, at):
        return job(random, at, release="1.5.0" if at > 0.7 else "1.4.0", kind="send")

    assert findings(1, lambda j: 0.15 * (j["release"] == "1.5.0"), jobs=1500, make=make) == []

    def is_bad(j):
        return j["release"] == "1.5.0" and j["tenant"] in ("acme", "t5")

    found = findings(1, is_bad, jobs=1500, make=make)
    assert {one.traits[0].value for one in found} == {"tenant:acme", "tenant:t5"}
    assert {one.release for one in found} == {None}


@pytest.mark.parametrize(
    ("outages", "share"),
    [
        ([(0.8, 1)], 0.6),
        ([(0.8, 1)], 0.95),
        ([(0.8, 1)], 1),
        ([(0.4, 0.5)], 0.6),
        ([(0.2, 0.26), (0.7, 0.76)], 0.6),
    ],
)
@pytest.mark.parametrize(
    "busy", [{"tenant": "acme"}, {"kind": "sync"}, {"release": "2"}, {"flags": [True] * 8}]
)
def test_nothing_that_is_common_only_during_an_outage_is_blamed(busy, outages, share):
    def is_down(at):
        return any(start < at < end for start, end in outages)

    def make(random, at):
        return job(random, at, **(busy if is_down(at) and random.random() < share else {}))

    for seed in range(2):
        assert traits(findings(seed, lambda j: is_down(j["at"]), make=make)) == set(), seed


@pytest.mark.parametrize(("duration_s", "expected"), [(0.5, set()), (2, {(ACME,)})])
def test_success_during_a_failing_attempt_is_of_the_same_time(duration_s, expected):
    succeeded = [Attempt(False, 9, "k", "q")] * 40
    failed = [Attempt(True, 10, "k", "q", [ACME], duration_s=duration_s)] * 10
    assert traits(contrasts(succeeded + failed)) == expected


def test_unread_arguments_do_not_count_as_missing():
    plan = [Trait("arg:plan", "free")]
    failed = [Attempt(True, at, "k", "q", plan) for at in range(50)]
    unread = [Attempt(False, at, "k", "q", has_args=False) for at in range(50)]
    assert contrasts([*failed, *unread]) == []


def test_shares_are_those_of_the_kinds_that_fail():
    def some(count, has_failed, kind, marks=()):
        return [Attempt(has_failed, n / count, kind, "q", marks) for n in range(count)]

    failed = some(97, True, "send", [ACME]) + some(3, True, "send")
    succeeded = some(8, False, "send", [ACME]) + some(192, False, "send") + some(500, False, "x")
    (found,) = contrasts(failed + succeeded)
    assert (found.traits, found.failure_share, found.success_share) == ((ACME,), 0.97, 0.04)


def test_p_value_is_never_below_the_exact_one():
    random = Random(0)
    for _ in range(100):
        tables = [_Table(*(random.randint(1, 6) for _ in range(4))) for _ in range(2)]
        chances = [
            {
                x: Fraction(comb(a + c, x) * comb(b + d, a + b - x), comb(a + b + c + d, a + b))
                for x in range(a + b + 1)
            }
            for a, b, c, d in tables
        ]
        exact = sum(
            prod(chance[x] for chance, x in zip(chances, xs, strict=True))
            for xs in product(*chances)
            if sum(xs) >= sum(table.failed_with for table in tables)
        )
        assert exact <= _p_value(tables) + 1e-12
    assert _p_value([_Table(5, 0, 0, 20)]) == pytest.approx(1 / comb(25, 5))
