"""The nights that the test plays. `generated` makes more for `make soak`."""

from random import Random

from tests.incidents.night import (
    BREAKER,
    FAIR,
    Crashes,
    Deploy,
    Fails,
    Hangs,
    Limits,
    Night,
    Refuses,
    Traffic,
    flaps,
)

OUTAGE = [("breaker_open", "charge")]


def breaker_for(*kinds):
    return [("payments", "breaker", {}, {"kinds": list(kinds)})]


QUICK_NIGHTS = [
    Night(
        "quota",
        20,
        [Traffic("charge", backlog=60)],
        [Limits("charge", 0, 20, calls=6, period_s=2)],
        incidents=[],
    ),
    Night(
        "outage-with-little-traffic",
        110,
        [Traffic("charge", backlog=30, every_s=10, max_attempts=5)],
        [Refuses("charge", 15, 85)],
        incidents=OUTAGE,
        loses_no_job=True,
    ),
    Night(
        "deploy-during-an-outage",
        40,
        [Traffic("charge", backlog=6), Traffic("charge", backlog=20, from_s=10, max_attempts=1)],
        [Refuses("charge", 0, 25)],
        [Deploy(15, breaker_for("charge", "refund"))],
        rules=breaker_for("charge"),
        incidents=OUTAGE,
        loses_no_job=True,
    ),
]
LONG_NIGHTS = [
    Night(
        "quota-for-celery",
        20,
        [Traffic("charge", backlog=60)],
        [Limits("charge", 0, 20, calls=6, period_s=2, result="error")],
        incidents=[],
    ),
    Night(
        "quota-with-plain-errors",
        40,
        [Traffic("charge", backlog=150)],
        [Limits("charge", 0, 40, calls=6, period_s=2, result="error", names_time=False)],
    ),
    Night(
        "outage-with-countdowns",
        60,
        [Traffic("charge", every_s=1, max_attempts=4)],
        [Refuses("charge", 5, 35, countdown_s=8)],
        incidents=OUTAGE,
        loses_no_job=True,
    ),
    Night(
        "outage-with-retry-after",
        30,
        [Traffic("charge", every_s=0.5, max_attempts=4)],
        [Refuses("charge", 3, 20, countdown_s=2, result="later")],
        incidents=OUTAGE,
        loses_no_job=True,
    ),
    Night(
        "quota-with-few-attempts",
        30,
        [Traffic("charge", backlog=100, max_attempts=3)],
        [Limits("charge", 0, 30, calls=4, period_s=1)],
        incidents=OUTAGE,
        loses_no_job=True,
    ),
    Night(
        "three-of-four-calls-fail",
        60,
        [Traffic("charge", backlog=40, every_s=0.5, max_attempts=3)],
        [Fails("charge", 0, 50, share=0.75)],
        incidents=OUTAGE,
        loses_no_job=True,
    ),
    Night(
        "short-gap-between-outages",
        70,
        [Traffic("charge", every_s=10, takes_s=2, max_attempts=3)],
        flaps("charge", 0, times=2, down_s=20, up_s=3),
    ),
    Night(
        "most-calls-fail",
        40,
        [Traffic("charge", backlog=120, takes_s=3)],
        [Fails("charge", 0, 40, share=0.6, at_once=True)],
    ),
    Night(
        "short-outage-of-long-jobs",
        110,
        [Traffic("charge", backlog=40, takes_s=30, from_s=2)],
        [Fails("charge", 0, 8, share=1, at_once=True)],
        incidents=OUTAGE,
    ),
    Night(
        "calls-hang",
        60,
        [Traffic("charge", every_s=1, max_attempts=3), Traffic("mail", every_s=1)],
        [Hangs("charge", 5, 40)],
        incidents=OUTAGE,
        loses_no_job=True,
    ),
    Night(
        "held-jobs-expire",
        40,
        [Traffic("charge", every_s=0.5, expires_s=8)],
        [Refuses("charge", 3, 25)],
        incidents=OUTAGE,
    ),
    Night(
        "flapping-beside-a-flood",
        60,
        [Traffic("charge", every_s=1), Traffic("sync", backlog=120, takes_s=1, tenant="acme")],
        flaps("charge", 5, times=3, down_s=10, up_s=4),
        rules=[BREAKER, FAIR],
        incidents=[*OUTAGE, ("flood", "acme")],
    ),
]
LIVE_NIGHTS = [
    *(
        Night(
            f"live-quota-{handlers}",
            20,
            [Traffic("charge", backlog=150)],
            [Limits("charge", 0, 20, calls=12, period_s=2, result=result)],
            incidents=[],
            handlers=handlers,
        )
        for handlers, result in (("child", "later"), ("celery", "error"))
    ),
    *(
        Night(
            f"live-deploy-during-an-outage-{handlers}",
            40,
            [Traffic("charge", every_s=1, max_attempts=4)],
            [Refuses("charge", 3, 28, countdown_s=countdown_s)],
            [Deploy(15, breaker_for("charge", "refund"))],
            rules=breaker_for("charge"),
            incidents=OUTAGE,
            loses_no_job=True,
            handlers=handlers,
        )
        for handlers, countdown_s in (("child", None), ("celery", 4))
    ),
    Night(
        "live-threads-hang",
        40,
        [Traffic("charge", every_s=1), Traffic("mail", every_s=0.5)],
        [Hangs("charge", 3, 30, timeout_s=1)],
        incidents=OUTAGE,
        handlers="thread",
    ),
    Night(
        "live-deploy-makes-a-kind-crash",
        70,
        [Traffic("convert", backlog=200, from_s=5, queue="images"), Traffic("mail", every_s=0.5)],
        [Crashes("convert", 0, 50)],
        [Deploy(50, [BREAKER])],
        incidents=[("kind_crashes", "convert")],
        handlers="async",
    ),
]


def generated(seed):
    """Return a night in which each of up to three services has some kind of trouble."""
    random = Random(seed)
    traffic, troubles = [], []
    for kind in ("charge", "mail", "webhook")[: random.randint(1, 3)]:
        traffic.append(
            Traffic(
                kind,
                every_s=random.choice([0.5, 1, 3, 10]),
                backlog=random.choice([0, 0, 30, 200]),
                takes_s=random.choice([0, 0, 0.5, 2]),
                max_attempts=random.choice([1, 3, 5, 25]),
                tenant=random.choice(["ada", "bob"]),
            )
        )
        troubles += _troubles(random, kind)
    rules = [BREAKER, FAIR][: random.randint(1, 2)]
    wider = (*BREAKER[:3], {"queues": ["default", "other"]})
    deploys = [Deploy(random.randrange(10, 120), [wider, *rules[1:]])][: random.randint(0, 1)]
    slots = random.choice([2, 5, 10])
    return Night(f"seed-{seed}", 150, traffic, troubles, deploys, rules, slots)


def _troubles(random, kind):
    from_s = random.choice([0, 10, 30])
    period = kind, from_s, from_s + random.choice([15, 45, 90])
    quota = {"calls": random.choice([1, 5, 20]), "period_s": random.choice([2, 10])}
    down_s, up_s = random.choice([3, 10, 20]), random.choice([3, 10])
    return random.choice(
        [
            [],
            [Refuses(*period)],
            [Refuses(*period, countdown_s=random.choice([2, 20]))],
            [Hangs(*period, timeout_s=random.choice([2, 10]))],
            [Fails(*period, share=random.choice([0.2, 0.5, 0.8]), at_once=random.random() < 0.5)],
            [Limits(*period, **quota)],
            [Limits(*period, **quota, result="error", names_time=random.random() < 0.5)],
            flaps(kind, from_s, times=3, down_s=down_s, up_s=up_s),
        ]
    )
