"""Decide from the evidence of crashes whether a job runs, is isolated, waits or fails.

Nothing here reads a clock or changes anything. `crashes/containment.py` gathers the evidence for a
claimed job, and `crash_records.py` for a job whose process has died. If the whole worker dies,
awa.judge_lost decides in the database.
"""

from enum import Enum, auto
from typing import Final, NamedTuple

SUSPECT_FROM_CRASHES: Final = 2
ALONE_FROM_CRASHES: Final = 3
CRASHES_MAX: Final = 4
# As in awa.crashing_kinds.
SUSPECT_KIND_FROM_CRASHES: Final = 3
WAIT_MIN_S: Final = 1.0
WAIT_MAX_S: Final = 30.0


class Crashes(NamedTuple):
    """The crashes that a job was running in, and its longest such attempt."""

    number: int = 0
    longest_s: float = 0.0
    was_seen: bool = False
    """The last crash has a signal or exit code, so it didn't take the supervisor down too."""
    as_bystander: int = 0
    """The crashes that the job shared in its kind's process, before it was a suspect."""


class Kind(NamedTuple):
    """What the database knows about the crashes of a kind."""

    is_proven: bool = False
    """A process that ran no other kind has crashed."""
    has_several_causes: bool = False
    """A single job can't explain the crashes that a supervisor saw."""
    unseen_crashes: int = 0
    failed_trials: int = 0


class Claim(NamedTuple):
    """The evidence about a job that is about to start."""

    crashes: Crashes = Crashes()
    runs_once: bool = False
    kind: Kind = Kind()
    suspected_kinds: tuple[Kind, ...] = ()
    trial_in_s: float | None = None
    """The time until the kind may have a trial. None unless it is suspected and still untried."""
    deaths_in_a_row: int = 0
    """Deaths of this worker's processes for the kind, since one of its jobs has ended."""
    quiet_s: float = 0.0
    """The time since the last of those deaths, or since a later start."""
    can_isolate: bool = False
    is_process_ready: bool = False
    has_spare_process: bool = False


class Death(NamedTuple):
    """The evidence about a job whose process has just died."""

    own_crashes: int
    was_alone: bool
    is_last_chance: bool
    is_kind_broken: bool = False
    """All jobs of the kind crash, so this job's input isn't the cause."""


class Action(Enum):
    """What happens to a job."""

    RUN = auto()
    ISOLATE = auto()  # run it outside of the worker
    WAIT = auto()  # return it to its queue
    FAIL = auto()


class Decision(NamedTuple):
    """An action with its details."""

    action: Action
    wait_s: float = 0.0
    takes_turn: bool = False
    """The job's start is recorded, so that the next crash shows whether it is the cause."""
    is_alone: bool = False
    """No other job shares its process, so it fails if that process crashes."""
    is_trial: bool = False
    """The job is the first of its kind, which is held back if the worker crashes."""
    starts_process: bool = False
    """The kind's process has to start while the job waits."""


def decide(evidence: Claim | Death) -> Decision:
    """Return what happens to a job."""
    if isinstance(evidence, Death):
        is_culprit = evidence.own_crashes >= CRASHES_MAX and not evidence.is_kind_broken
        fails = evidence.was_alone and (is_culprit or evidence.is_last_chance)
        return Decision(Action.FAIL if fails else Action.WAIT)
    in_worker = Decision(
        Action.RUN,
        takes_turn=evidence.crashes.number >= SUSPECT_FROM_CRASHES,
        is_alone=evidence.crashes.number >= ALONE_FROM_CRASHES,
    )
    if evidence.trial_in_s is not None and not _process_helps(evidence):
        if evidence.trial_in_s > 0:
            return Decision(Action.WAIT, min(evidence.trial_in_s, WAIT_MAX_S))
        return in_worker._replace(takes_turn=True, is_trial=True)
    if (wait_s := _pause_s(evidence) - evidence.quiet_s) > 0:
        return Decision(Action.WAIT, wait_s)
    # Only a crash of the worker can show that a job takes its container down.
    if not evidence.can_isolate or (in_worker.is_alone and not evidence.crashes.was_seen):
        return in_worker
    return _choose_process(evidence, in_worker)


def _process_helps(claim: Claim) -> bool:
    """Return whether a process contains the kind. None does if the whole container goes down."""
    runs_in_pool = claim.kind.is_proven and not claim.kind.failed_trials
    is_seen = claim.kind.unseen_crashes < SUSPECT_KIND_FROM_CRASHES
    return is_seen and (claim.can_isolate or runs_in_pool)


def _pause_s(claim: Claim) -> float:
    """Return the time between the starts of a kind whose processes keep dying.

    A job that has crashed waits for two pauses, so that jobs that may work come first.
    """
    if (doublings := claim.deaths_in_a_row - SUSPECT_KIND_FROM_CRASHES) < 0:
        return 0.0
    pause_s = min(WAIT_MIN_S * 2.0 ** min(doublings, 32), WAIT_MAX_S)
    return 2 * pause_s if claim.crashes.number else pause_s


def _choose_process(claim: Claim, in_worker: Decision) -> Decision:
    """Choose a process. A job doesn't wait for one in its slot, which other kinds may need."""
    is_suspect = in_worker.takes_turn
    wait = Decision(Action.WAIT, WAIT_MIN_S)
    with_its_kind = Decision(Action.ISOLATE, takes_turn=is_suspect)
    by_itself = with_its_kind._replace(is_alone=True) if claim.has_spare_process else wait
    if claim.kind.is_proven:
        if is_suspect or claim.runs_once:
            return by_itself
        if claim.deaths_in_a_row and not claim.is_process_ready and not _pause_s(claim):
            return wait._replace(starts_process=True)
        return with_its_kind
    if is_suspect and any(kind.is_proven for kind in claim.suspected_kinds):
        return with_its_kind  # its crashes have a likelier cause
    if in_worker.is_alone and any(kind.has_several_causes for kind in claim.suspected_kinds):
        return by_itself
    # A single culprit is found within the worker, where jobs share their locks and memory.
    return with_its_kind if claim.kind.has_several_causes else in_worker
