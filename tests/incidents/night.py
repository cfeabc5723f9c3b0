"""A night as data, and the records that playing it leaves. Times are seconds since the evening."""

from dataclasses import dataclass, field, replace
from random import Random
from typing import Any, Literal

BREAKER = ("services", "breaker", {"per": "kind"}, {"queue": "default"})
FAIR = ("tenants", "fair", {"per": "tag:tenant"}, {"queue": "default"})


@dataclass(frozen=True)
class Traffic:
    """Jobs of one kind, which call a service of the same name.

    `backlog` jobs arrive at `from_s`, and then one job `every_s` seconds until the night ends.
    """

    kind: str
    every_s: float | None = None
    backlog: int = 0
    from_s: float = 0
    takes_s: float = 0
    max_attempts: int = 25
    expires_s: float | None = None
    queue: str = "default"
    tenant: str = "ada"

    def arrivals(self, length_s):
        """Return the time at which each job is enqueued."""
        steady = int((length_s - self.from_s) / self.every_s) if self.every_s else 0
        return [self.from_s] * self.backlog + [
            self.from_s + n * self.every_s for n in range(steady)
        ]


@dataclass
class Call:
    """A handler's own record of one attempt. `asked_s` is the pause that it has asked for."""

    job: int  # the job's place in `Night.jobs`
    kind: str
    began_s: float
    ended_s: float
    result: Literal["ok", "error", "timeout", "later", "expired", "crash"] = "ok"
    asked_s: float | None = None


@dataclass(frozen=True)
class Trouble:
    """The behaviour of a service during a period."""

    kind: str
    from_s: float
    until_s: float

    def answer(self, call, earlier):
        """Change a call that begins in the period. `earlier` are all calls before it."""
        raise NotImplementedError


@dataclass(frozen=True)
class Refuses(Trouble):
    """Every call fails. With `countdown_s`, handlers call `retry(exc=…, countdown=…)`, or return
    RetryAfter ("later").
    """

    countdown_s: float | None = None
    result: Literal["later", "error"] = "error"

    def answer(self, call, earlier):
        call.result, call.asked_s = self.result, self.countdown_s


@dataclass(frozen=True)
class Hangs(Trouble):
    """Every call times out. In a thread, it passes its deadline and never returns."""

    timeout_s: float = 5

    def answer(self, call, earlier):
        call.result, call.ended_s = "timeout", call.began_s + self.timeout_s


@dataclass(frozen=True)
class Fails(Trouble):
    """A share of the calls fails. A job has the same luck with and without protection."""

    share: float = 0.5
    at_once: bool = False  # otherwise a failure takes as long as a success

    def answer(self, call, earlier):
        tried = sum(other.job == call.job for other in earlier)
        if Random(f"{call.job} {tried}").random() < self.share:
            call.result = "error"
            call.ended_s = call.began_s if self.at_once else call.ended_s


@dataclass(frozen=True)
class Limits(Trouble):
    """Only `calls` succeed in each period. For the others, handlers return RetryAfter ("later"), or
    raise an error. With `names_time`, they pass it to Celery's `retry(exc=…, countdown=…)`.
    """

    calls: int = 10
    period_s: float = 2
    result: Literal["later", "error"] = "later"
    names_time: bool = True

    def answer(self, call, earlier):
        since_s = call.began_s // self.period_s * self.period_s
        accepted = [c for c in earlier if c.began_s >= since_s and c.result == "ok"]
        if sum(other.kind == call.kind for other in accepted) >= self.calls:
            call.result, call.asked_s = self.result, self.period_s if self.names_time else None


@dataclass(frozen=True)
class Crashes(Trouble):
    """Every call kills its process. Workers can't be told not to contain that, so the night without
    protection has no crashes, and only the other kinds are compared.
    """

    def answer(self, call, earlier):
        call.result = "crash"


def flaps(kind, from_s, *, times, down_s, up_s):
    """Return the outages of a service that goes down several times."""
    starts = [from_s + n * (down_s + up_s) for n in range(times)]
    return [Refuses(kind, start_s, start_s + down_s) for start_s in starts]


@dataclass(frozen=True)
class Deploy:
    """Both workers are replaced by ones of a new release, which declare these rules."""

    at_s: float
    rules: list[tuple[str, str, dict[str, Any], dict[str, Any]]]


@dataclass(frozen=True)
class Night:
    """What happens in a night. Its `rules` are the protection."""

    name: str
    length_s: float
    traffic: list[Traffic]
    troubles: list[Trouble] = field(default_factory=list)
    deploys: list[Deploy] = field(default_factory=list)
    rules: list[tuple[str, str, dict[str, Any], dict[str, Any]]] = field(
        default_factory=lambda: [BREAKER]
    )
    slots: int = 3  # of each worker, in each queue
    incidents: list[tuple[str, str]] | None = None
    """The code of each expected incident, and a word of its title. None: any that have a cause."""
    loses_no_job: bool = False
    handlers: Literal["simulated", "async", "thread", "celery", "child"] = "simulated"
    """All but the first run in real workers, in real time. A child is that of a workflow."""

    def without_protection(self):
        troubles = [trouble for trouble in self.troubles if not isinstance(trouble, Crashes)]
        deploys = [Deploy(deploy.at_s, []) for deploy in self.deploys]
        return replace(self, troubles=troubles, deploys=deploys, rules=[])

    @property
    def crashing_kinds(self):
        return {trouble.kind for trouble in self.troubles if isinstance(trouble, Crashes)}

    @property
    def jobs(self):
        """The time and the traffic of each job, in the order of arrival."""
        jobs = [(at_s, kind) for kind in self.traffic for at_s in kind.arrivals(self.length_s)]
        return sorted(jobs, key=lambda job: job[0])

    @property
    def queues(self):
        return dict.fromkeys((traffic.queue for traffic in self.traffic), self.slots)

    def answer(self, call, earlier):
        """Let the service decide how a call ends."""
        for trouble in self.troubles:
            is_present = trouble.from_s <= call.began_s < trouble.until_s
            if is_present and trouble.kind == call.kind and call.result == "ok":
                trouble.answer(call, earlier)


@dataclass
class Played:
    """The handlers' records of a night, and what Awa has reported about it."""

    calls: list[Call] = field(default_factory=list)
    ends: dict[int, tuple[str, float]] = field(default_factory=dict)
    """For each job that has ended: completed, failed or expired, and when."""
    notices: list[dict[str, Any]] = field(default_factory=list)
    timeline: list[dict[str, Any]] = field(default_factory=list)
    """Oldest first. Each event also has `at_s`."""
    slack_s: float = 0
    """How long Awa may take to notice what a handler has recorded."""
