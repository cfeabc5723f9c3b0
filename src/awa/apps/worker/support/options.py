"""The queues that a worker serves, given as `("email", 50)` or as a mapping."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from typing import Any, Final

from awa.core.all_queues import OTHER_QUEUES, AllQueues
from awa.core.checks import check_queue, check_whole_number
from awa.core.errors import FieldProblem, ValidationError, invalid_field, suggestion

MAX_WORKERS_DEFAULT: Final = 10
MAX_WORKERS_MAX: Final = 10_000
DEADLINE_MAX_S: Final = 30 * 24 * 3600.0
RATE_MIN_PER_S: Final = 0.001
RATE_MAX_PER_S: Final = 100_000.0
WEIGHT_MAX: Final = 1_000

type QueueSpec = str | tuple[str, int] | Mapping[str, Any] | QueueOptions | AllQueues


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueOptions:
    """The options of one queue. `deadline_seconds` counts from the claim; None means no deadline.

    `rate_limit` is the maximum number of jobs that this worker starts per second. `weight` and
    `min_workers` decide the queue's share of the slots given by `start(…, max_workers=)`.
    """

    queue: str
    max_workers: int = MAX_WORKERS_DEFAULT
    deadline_seconds: float | None = None
    rate_limit: float | None = None
    weight: int = 1
    min_workers: int = 0

    def __post_init__(self) -> None:
        check_queue(self.queue)
        check_whole_number(self.max_workers, "max_workers", 1, MAX_WORKERS_MAX)
        check_whole_number(self.weight, "weight", 1, WEIGHT_MAX)
        check_whole_number(self.min_workers, "min_workers", 0, self.max_workers)
        _check_deadline(self.deadline_seconds)
        _check_rate(self.rate_limit)


@dataclass(frozen=True, slots=True, kw_only=True)
class OtherQueues(QueueOptions):
    """All queues except the `named` ones. Their slots are no part of the worker's `max_workers`."""

    named: tuple[str, ...]
    exceptions: tuple[str, ...] = ()
    """Patterns of further queues that the worker leaves alone. See awa.is_excepted."""
    common_kinds: frozenset[str] = frozenset()
    """Kinds that other applications have too, and that the worker runs only in named queues."""


def total_slots(queues: Sequence[QueueOptions], max_workers: int | None) -> int:
    """Return how many handlers a worker with these queues may run at once."""
    others = sum(queue.max_workers for queue in queues if isinstance(queue, OtherQueues))
    named = sum(queue.max_workers for queue in queues) - others
    return ((max_workers or named) if named else 0) + others


def _check_deadline(seconds: Any) -> None:
    if seconds is None:
        return
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise invalid_field("deadline_seconds", f"expected a number of seconds, got {seconds!r}")
    if not 0 < seconds <= DEADLINE_MAX_S:
        raise invalid_field(
            "deadline_seconds", f"must be above 0 and at most {DEADLINE_MAX_S:.0f}, got {seconds}"
        )


def _check_rate(per_s: Any) -> None:
    if per_s is None:
        return
    if isinstance(per_s, bool) or not isinstance(per_s, int | float):
        raise invalid_field("rate_limit", f"expected a number of jobs per second, got {per_s!r}")
    if not RATE_MIN_PER_S <= per_s <= RATE_MAX_PER_S:
        raise invalid_field(
            "rate_limit",
            f"must be {RATE_MIN_PER_S:g} to {RATE_MAX_PER_S:.0f} jobs per second, got {per_s}",
        )


def queue_options(specs: Iterable[QueueSpec], max_workers: int | None = None) -> list[QueueOptions]:
    """Check the queues given to `start`. Raises ValidationError that names the entry.

    `max_workers` is the number of slots for all queues together.
    """
    if max_workers is not None:
        check_whole_number(max_workers, "max_workers", 1, MAX_WORKERS_MAX)
    if isinstance(specs, str | Mapping):
        raise invalid_field("queues", f"expected a list such as [('email', 50)], got {specs!r}")
    options: list[QueueOptions] = []
    for index, spec in enumerate(specs):
        if isinstance(spec, AllQueues):  # the last item
            options.append(_other_queues(spec, options, max_workers))
            continue
        try:
            options.append(_read_queue(spec, max_workers))
        except ValidationError as problem:
            problems = [
                FieldProblem(f"queues[{index}].{p.field}", p.message) for p in problem.fields
            ]
            raise ValidationError(
                f"queue {index} of the list: {problem.message}", hint=problem.hint, fields=problems
            ) from problem
    duplicates = {o.queue for o in options if sum(p.queue == o.queue for p in options) > 1}
    if duplicates:
        raise invalid_field("queues", f"given more than once: {', '.join(sorted(duplicates))}")
    if max_workers is not None:
        _check_least(options, max_workers)
    return options


def _other_queues(spec: AllQueues, named: list[QueueOptions], total: int | None) -> OtherQueues:
    """Return the options of the other queues. Without named queues, `total` is their slots."""
    if any(queue.queue == OTHER_QUEUES for queue in named):
        raise invalid_field(
            "queues",
            f"{OTHER_QUEUES!r} is the name of a queue, not a pattern; leave it out, because the "
            "worker serves all queues anyway",
        )
    slots = spec.slots
    if slots is not None:
        check_whole_number(slots, "all_queues_slots", 1, MAX_WORKERS_MAX)
    if total is not None and not named:
        if slots not in (None, total):
            raise invalid_field(
                "all_queues_slots",
                f"is {slots}, but max_workers is {total}; without named queues, give only one",
            )
        slots = total
    return OtherQueues(
        queue=OTHER_QUEUES,
        max_workers=slots or min(MAX_WORKERS_DEFAULT, total or MAX_WORKERS_DEFAULT),
        named=tuple(queue.queue for queue in named),
        exceptions=spec.exceptions,
    )


def _check_least(options: list[QueueOptions], max_workers: int) -> None:
    reserved = sum(queue.min_workers for queue in options)
    if reserved > max_workers:
        raise invalid_field(
            "queues", f"the sum of min_workers is {reserved}, more than max_workers={max_workers}"
        )


def _read_queue(spec: Any, total: int | None) -> QueueOptions:
    match spec:
        case OtherQueues():
            return spec
        case QueueOptions():
            return _fitted(spec, total)
        case str(queue):
            return _from_mapping({"queue": queue}, total)
        case (queue, max_workers):
            return _from_mapping({"queue": queue, "max_workers": max_workers}, total)
        case Mapping():
            return _from_mapping(spec, total)
        case _:
            raise invalid_field("queue", f"expected ('email', 50) or a mapping, got {spec!r}")


def _from_mapping(spec: Mapping[Any, Any], total: int | None) -> QueueOptions:
    known = [field.name for field in fields(QueueOptions)]
    for name in spec:
        if name not in known:
            raise invalid_field(
                str(name), f"is not an option of a queue; {suggestion(name, known)}"
            )
    if "queue" not in spec:
        raise invalid_field("queue", "is required")
    if total is None:
        for name in ("weight", "min_workers"):
            if name in spec:
                raise invalid_field(name, "requires shared slots: start(…, max_workers=100)")
        return QueueOptions(**spec)
    return _fitted(QueueOptions(**{"max_workers": total, **spec}), total)


def _fitted(options: QueueOptions, total: int | None) -> QueueOptions:
    """Limit the slots of a queue to the worker's total."""
    if total is None or options.max_workers <= total:
        return options
    return replace(options, max_workers=total)
