"""Describe an event in a sentence."""

from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

from awa import batch
from awa.core.errors import ValidationError
from awa.core.query.fields import FIELDS
from awa.core.query.recorded_changes import RecordedChange
from awa.core.query.rule_changes import rule_change_words
from awa.core.query.rule_values import value_event_words
from awa.core.query.searching import search_text
from awa.core.units.formatting import exact_span, format_span, limit_words, quantity, with_login
from awa.timeline.changes import change_words, setting_words

_MANY_SCHEDULES_VERBS: Final = {
    "schedule.many_paused": "Paused",
    "schedule.many_resumed": "Resumed",
    "schedule.many_changed": "Changed",
    "schedule.many_removed": "Removed",
}
# A sentence follows the actor's name. `{}` is the subject, and `_details` may add to it.
ACTIONS: Final = {
    "queue.paused": "Paused the queue {}",
    "queue.resumed": "Resumed the queue {}",
    "queue.limited": "Changed the limits of the queue {}",
    "queue.configured": "Configured the queue {}",
    "operation.submitted": "Submitted the operation {}",
    "operation.approval_requested": "Requested approval for the operation {}",
    "operation.approved": "Approved the operation {}",
    "operation.rejected": "Rejected the operation {}",
    "operation.approval_expired": "The request to approve the operation {} expired",
    "operation.trial_started": "Started the trial of the operation {}",
    "operation.trial_passed": "The trial of the operation {} passed",
    "operation.trial_failed": "The trial of the operation {} failed",
    "operation.trial_stalled": "The trial of the operation {} can't run",
    "operation.trial_overridden": "Continued the operation {} despite its trial",
    "operation.failure_rate_rose": "More jobs of the operation {} fail than in its trial",
    "operation.changed": "Changed the operation {}",
    "operation.paused": "Paused the operation {}",
    "operation.resumed": "Resumed the operation {}",
    "operation.cancelling": "Requested that the operation {} stop",
    "operation.cancelled": "Stopped the operation {}",
    "operation.completed": "Completed the operation {}",
    "operation.failed": "The operation {} failed",
    "operation.purged": "Deleted the record of the operation {}",
    "operation.all_held": "Froze all operations",
    "operation.all_released": "Unfroze all operations",
    "policy.changed": "Changed the approval policy",
    "rule.created": "Created the rule {}",
    "rule.changed": "Changed the rule {}",
    "rule.ended": "Ended the rule {}",
    "rule.expired": "The rule {} expired",
    "rule.opened": "The breaker {} opened",
    "rule.recovering": "The breaker {} is recovering",
    "rule.reopened": "The breaker {} opened again",
    "rule.overdue": "The breaker {} has been open for too long",
    "rule.closed": "The breaker {} closed",
    "rule.flood_began": "The rule {} found a flood",
    "rule.flood_ended": "A flood under the rule {} ended",
    "rule.limit_exceeded": "Jobs exceeded the observed limit {}",
    "rule.limit_kept": "Jobs are within the observed limit {} again",
    "schedule.created": "Created the schedule {}",
    "schedule.changed": "Changed the schedule {}",
    "schedule.paused": "Paused the schedule {}",
    "schedule.resumed": "Resumed the schedule {}",
    "schedule.triggered": "Triggered the schedule {}",
    "schedule.backfilled": "Backfilled the schedule {}",
    "schedule.retired": "Retired the schedule {}",
    "schedule.restored": "Restored the schedule {}",
    "schedule.removed": "Removed the schedule {}",
    **{action: f"{verb} schedules" for action, verb in _MANY_SCHEDULES_VERBS.items()},
    "job.cancelled": "Cancelled the job {}",
    "job.cancelled_again": "Cancelled the job {} again",
    "job.retried": "Retried the job {}",
    "job.moved": "Moved the job {}",
    "job.reprioritised": "Changed the priority of the job {}",
    "job.rescheduled": "Rescheduled the job {}",
    "job.signalled": "Sent a signal to the job {}",
    "job.edited": "Edited the arguments of the job {}",
    "worker.crashed": "A worker crashed",
    "worker.lost": "A worker stopped sending heartbeats",
    "worker.killed_by_job": "The job {} killed its worker, and was stopped",
    "worker.kind_crashed": "Jobs of the kind {} kept crashing, and were contained",
    "worker.interrupted_again": "A shutdown stopped jobs of the kind {} again",
    "release.deployed": "The release {} was deployed",
    "release.paused": "Paused the workers of the release {}",
    "release.resumed": "Resumed the workers of the release {}",
    "database.outage": "The database is back after an outage",
    "task.revoked": "Revoked Celery tasks that had no waiting job, or by their stamps",
}
_JOB_CHANGES: Final = {
    "job.cancelled": "cancellation",
    "job.cancelled_again": "repeated cancellation",
    "job.retried": "retry",
    "job.moved": "move",
    "job.reprioritised": "priority change",
    "job.rescheduled": "time change",
    "job.signalled": "signal",
    "job.edited": "edit",
}
TYPES: Final = tuple(dict.fromkeys(action.partition(".")[0] for action in ACTIONS))
SHORT_ID_CHARS: Final = 8


def describe(action: str, subject: str, details: Mapping[str, Any]) -> str:
    """Return a sentence such as "Paused the queue email", also for an action of a newer release."""
    if action.startswith("operation.") or "value" in details:
        subject = subject[:SHORT_ID_CHARS]
    if action == "rule.closed":
        return value_event_words(action, details)
    if action not in ACTIONS:
        return f"{action}: {subject}"
    if action in _MANY_SCHEDULES_VERBS:
        return _of_many_schedules(_MANY_SCHEDULES_VERBS[action], subject, details)
    return ": ".join(filter(None, (ACTIONS[action].format(subject), _details(action, details))))


def is_of_job(action: str) -> bool:
    """Return whether an action is the change of a single job."""
    return action.startswith("job.")


def run_words(actions: Counter[str]) -> str:
    """Return "990 cancellations and 10 retries of single jobs"."""
    *first, last = (
        quantity(count, _JOB_CHANGES.get(action, f"{action} event"))
        for action, count in actions.most_common()
    )
    listed = f"{', '.join(first)} and {last}" if first else last
    return f"{listed} of single jobs"


def actor_words(event: Mapping[str, Any]) -> str:
    """Return who caused an event. The id of a runtime is left to the API and the export."""
    if event["actor"].startswith("runtime "):
        return "the maintenance leader"
    return with_login(event["actor"], event["login"])


def _details(action: str, details: Mapping[str, Any]) -> str:
    match action.split("."):
        case ["queue", "limited"]:
            return _limit_changes(details)
        case ["queue", "configured"] | ["policy", _]:
            return setting_words(
                {name: value for name, value in details.items() if name != "before"}
            )
        case ["operation", "changed"]:
            changes = (details.get("changes") or {}).items()
            return setting_words(
                {name: pair[-1] for name, pair in changes if isinstance(pair, list)}
            )
        case ["operation", "completed" | "cancelled" | "failed"] if details.get("op_kind"):
            return _outcome(details)
        case ["rule", _] if "value" in details:
            return value_event_words(action, details)
        case ["rule", "changed"] if changes_words := rule_change_words(details.get("changes")):
            return f"{_selection(details)}; {changes_words}"
        case ["operation" | "rule", _] if "filter" in details:
            return _selection(details)
        case ["worker" | "release" | "database", _]:
            return _of_workers(action, details)
        case ["schedule", happened]:
            return _of_schedule(happened, details)
        case ["job", "moved" | "reprioritised" | "rescheduled" | "signalled"]:
            return RecordedChange.decode(str(details["change"])).details
    return ""


def _limit_changes(details: Mapping[str, Any]) -> str:
    before = limit_words(details["before"]) if "before" in details else ""
    return f"it {limit_words(details)}" + (before and f" (before: {before.removeprefix('has ')})")


def _of_schedule(happened: str, details: Mapping[str, Any]) -> str:
    if happened == "backfilled":
        return quantity(details["ticks"], "missed tick")
    if happened == "removed" and "kind" in details:
        return f"{_times(details)}, kind {details['kind']}, queue {details['queue']}"
    return _times(details) if happened in ("created", "changed") else ""


def _times(schedule: Mapping[str, Any]) -> str:
    if schedule.get("every_s"):
        return f"every {exact_span(schedule['every_s'])}"
    return f"{schedule['cron_expr']} ({schedule['timezone']})"


def _of_many_schedules(verb: str, search: str, details: Mapping[str, Any]) -> str:
    kind = f" of the kind {details['kind']}" if details["kind"] else ""
    named = f" with {search!r} in the name" if search else ""
    targets = " and ".join(f"the {noun} {name}" for noun, name in details["to"].items())
    schedules = quantity(details["schedules"], "schedule")
    return f"{verb} {schedules}{kind}{named}{f' to {targets}' if targets else ''}"


def _of_workers(action: str, details: Mapping[str, Any]) -> str:
    if action == "database.outage":
        return f"{details['host']} had no contact for {format_span(details['seconds'])}"
    if action.startswith("release."):
        return f"it follows {details['previous']}" if details.get("previous") else ""
    if action == "worker.killed_by_job":
        exit_words = f"; the process {details['exit']}" if details.get("exit") else ""
        return f"kind {details['kind']}{exit_words}"
    if action == "worker.interrupted_again":
        return f"{quantity(details['jobs'])} without a new checkpoint went behind the backlog"
    release = f" (release {details['release']})" if details.get("release") else ""
    if action == "worker.kind_crashed":
        return f"a process{release} {details.get('exit', 'was lost')}"
    process = f"process {details['pid']} on {details['host']}{release}"
    kinds = f"; it was running {', '.join(details['kinds'])}" if details.get("kinds") else ""
    return f"{process} {details.get('exit', '')}".strip() + kinds


def _outcome(details: Mapping[str, Any]) -> str:
    verb = _participle(details["op_kind"])
    others = [f"{details[name]:,} {name}" for name in ("skipped", "errored") if details.get(name)]
    return ", ".join([f"{quantity(details.get('processed', 0))} {verb}", *others])


def _participle(op_kind: str) -> str:
    """Return the word that follows a number of jobs, as in "3 jobs moved"."""
    if op_kind == "undo":
        return "restored"
    if op_kind not in batch.KINDS:  # of a newer release
        return "changed"
    _, _, participle = batch.KINDS[op_kind].verb
    return "changed" if participle == "given" else participle  # "given" needs an object


def _selection(details: Mapping[str, Any]) -> str:
    """Return "cancel jobs of the kind x"."""
    spec = dict(details["spec"])
    if undone := spec.pop("operation_id", None):
        scope = " for some of its jobs" if details["filter"] or details["more_conditions"] else ""
        return f"undo the operation {undone[:SHORT_ID_CHARS]}{scope}"
    try:
        phrases = list(search_text.phrases(details["filter"]))
    except ValidationError:  # an operation that was submitted with SQL may have any filter
        phrases = ["of an invalid filter"]
    if more := details["more_conditions"]:
        phrases.append(f"selected by {' and '.join(dict.fromkeys(map(_condition, more)))}")
    jobs = f"jobs {', '.join(phrases)}" if phrases else "all jobs"
    name = details.get("op_kind") or details.get("rule_action")
    continued = details.get("continues")
    continuation = f", continuing the operation {continued[:SHORT_ID_CHARS]}" if continued else ""
    return change_words(str(name), jobs, spec) + continuation


def _condition(field: str) -> str:
    definition = FIELDS.get(field)  # a newer release may have written the event
    return (definition and definition.topic) or field.replace("_", " ")
