"""The jobs of the demo and of `awa dev`.

There are 255 signed webhook deliveries (see `data/NOTICE`). Some are invalid on purpose, always the
same ones, so that the results can be checked.
"""

import gzip
import hashlib
import hmac
import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from functools import cache
from importlib.resources import files
from typing import Any, Final

import orjson

from awa.core.tasks.prepare import NewJob

DATA_FILE: Final = "github-webhooks.ndjson.gz"
SIGNATURE_KEY: Final = "signature"
DELIVERY_KEY: Final = "delivery"

_WRONG_SECRET: Final = b"not the secret that was agreed on"


class InjectedFault(StrEnum):
    """The deliberate faults of deliveries."""

    NONE = "none"
    FORGED = "forged"
    """Signed with another secret, so the job fails."""
    FAILS_ONCE = "fails once"
    """The handler raises an error at the first attempt."""
    BUSY = "busy"
    """The handler asks for a retry after a second at the first attempt."""


@dataclass(frozen=True, slots=True)
class Delivery:
    """A line of the data file."""

    kind: str
    tags: tuple[str, ...]
    args_json: bytes
    signature_input: bytes


def trouble(number: int) -> InjectedFault:
    """Return what is wrong with a delivery: 1 in 1,000 fails, 2 in 200 are retried."""
    if number % 1000 == 500:
        return InjectedFault.FORGED
    match number % 200:
        case 7:
            return InjectedFault.FAILS_ONCE
        case 107:
            return InjectedFault.BUSY
    return InjectedFault.NONE


@cache
def deliveries() -> tuple[Delivery, ...]:
    """Return all deliveries of the data file, in order."""
    packed = (files("awa.apps.demo") / "data" / DATA_FILE).read_bytes()
    return tuple(_delivery(line) for line in gzip.decompress(packed).splitlines())


def canonical(body: Any) -> bytes:
    """Return a body with sorted keys and without spaces, as it is signed."""
    return orjson.dumps(body, option=orjson.OPT_SORT_KEYS)


def sign(body: bytes, secret: bytes) -> str:
    """Return the signature of a body."""
    return "sha256=" + hmac.new(secret, body, hashlib.sha256).hexdigest()


def jobs(secret: bytes, queue: str, numbers: Iterable[int]) -> Iterator[NewJob]:
    """Yield the jobs of these delivery numbers, which repeat the data file."""
    signed = [(delivery, sign(delivery.signature_input, secret)) for delivery in deliveries()]
    for number in numbers:
        delivery, signature = signed[number % len(signed)]
        if trouble(number) is InjectedFault.FORGED:
            signature = sign(delivery.signature_input, _WRONG_SECRET)
        options = {
            "kind": delivery.kind,
            "queue": queue,
            "tags": delivery.tags,
            "metadata": {SIGNATURE_KEY: signature, DELIVERY_KEY: number},
        }
        yield NewJob(delivery.args_json, options)


def _delivery(line: bytes) -> Delivery:
    document = orjson.loads(line)
    body = document["args"]
    return Delivery(document["kind"], tuple(document["tags"]), orjson.dumps(body), canonical(body))


SECRET_VARIABLE: Final = "AWA_DEMO_SECRET"
LEDGER_VARIABLE: Final = "AWA_DEMO_LEDGER"
PACE_VARIABLE: Final = "AWA_DEMO_PACE_S"

QUEUE: Final = "webhooks"
FLOOD: Final = "repo:Codertocat/Hello-World"
URGENT_KINDS: Final = "security_advisory."

# The time that the first worker would need for everything. Most jobs still wait when they are
# moved, whatever the size of the demo and the speed of the machine.
FIRST_WORKER_S: Final = 50.0


@dataclass(frozen=True, slots=True)
class Plan:
    """The size of the demo: 200 rounds of 255 deliveries are 51,000 jobs."""

    rounds: int

    @property
    def total(self) -> int:
        return self.rounds * len(deliveries())

    @property
    def forged(self) -> int:
        return sum(trouble(number) is InjectedFault.FORGED for number in range(self.total))

    @property
    def width(self) -> int:
        """Return the number of jobs of each queue that a worker runs at once."""
        return min(max(self.total // 500, 5), 100)

    @property
    def first_pace_s(self) -> float:
        """Return for how long each handler of the first worker waits."""
        return self.width * FIRST_WORKER_S / self.total

    @property
    def flood(self) -> int:
        return self.rounds * sum(FLOOD in delivery.tags for delivery in deliveries())

    @property
    def urgent(self) -> int:
        return self.rounds * sum(
            delivery.kind.startswith(URGENT_KINDS) for delivery in deliveries()
        )

    def numbers(self) -> list[int]:
        """Return the numbers of all deliveries: the flood, the urgent ones, and the others."""
        ranks = [(FLOOD not in d.tags, not d.kind.startswith(URGENT_KINDS)) for d in deliveries()]
        return sorted(range(self.total), key=lambda number: ranks[number % len(ranks)])


MEAN_JOBS: Final = 8
SWING_JOBS: Final = 6
SWING_S: Final = 240.0


def due(now_s: float) -> int:
    """Return how many jobs to add now: between 2 and 14."""
    return MEAN_JOBS + round(SWING_JOBS * math.sin(2 * math.pi * now_s / SWING_S))
