"""The history of a workflow: the events of its job and of its steps, in one order."""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from operator import attrgetter
from typing import Any, Final, NamedTuple

from awa import workflows
from awa.core.units.formatting import brief, exact_time
from awa.jobs import timeline

# The symbol and the words for the state of a step, at its end and if only its start is known.
_STATES: Final = {
    "waiting": ("scheduled", "", "started"),
    "completed": ("completed", "completed", "started, and has since completed"),
    "failed": ("failed", "failed", "started, and has since failed"),
    "cancelled": ("cancelled", "cancelled", "started, and has since been cancelled"),
    "timed_out": ("failed", "timed out", ""),
    "rejected": ("cancelled", "rejected", ""),
    "abandoned": ("cancelled", "", "started, and has since been abandoned"),
}
_SHARES: Final = ("completed", "open", "failed", "cancelled")
# Other words for some types of steps, by type and state.
_WORDS: Final = {
    ("signal", "waiting"): "began to wait for the signal",
    ("signal", "completed"): "received the signal",
    ("signal", "rejected"): "skipped the signal",
    ("signal", "timed_out"): "the signal didn't arrive in time",
    ("signal", "abandoned"): "began to wait for the signal, which wasn't received",
    ("sleep", "waiting"): "began to sleep",
    ("sleep", "completed"): "woke up",
    ("on_cancel", "waiting"): "registered",
    ("on_cancel", "completed"): "registered",
    ("on_cancel", "abandoned"): "registered",
}


class Entry(NamedTuple):
    """A line of the history. `step` is empty for an event of the workflow's job."""

    at: datetime
    step: str
    text: str
    what: str  # see timeline.MARKS
    error: str | None = None
    value: str | None = None


def entries(workflow: workflows.WorkflowDetail, events: Sequence[timeline.Event]) -> list[Entry]:
    """Return the history for a terminal, without the claims that follow each wait."""
    claims = [event["at"] for event in events if event["what"] == "claimed"]
    start = [Entry(at, "", "Started", "claimed") for at in claims[:1]]
    of_job = [
        Entry(event["at"], "", event["text"], event["what"], _error_of(event))
        for event in events
        if not event["future"] and event["what"] not in ("ready", "claimed", "snoozed")
    ]
    return sorted([*of_job, *start, *_of_steps(workflow)], key=attrgetter("at"))


def as_timeline(
    workflow: workflows.WorkflowDetail, events: Sequence[timeline.Event]
) -> list[timeline.Event]:
    """Return the events of a workflow's job together with those of its steps."""
    of_steps = [
        timeline.event_at(entry.at, entry.what, f"{entry.step}: {entry.text}", error=entry.error)
        for entry in _of_steps(workflow)
    ]
    return sorted([*events, *of_steps], key=lambda event: (event["future"], event["at"]))


def _error_of(event: timeline.Event) -> str | None:
    kind = None if event["what"] == "cancelled" else event["error_kind"]
    return ": ".join(filter(None, (kind, event["error"]))) or None


def _of_steps(workflow: workflows.WorkflowDetail) -> Iterator[Entry]:
    for step in workflow["steps"]:
        number = step["key"].rpartition("#")[2]
        name = step["name"] if number == "1" else f"{step['name']}#{number}"
        yield from _of_step(step, "/".join([*step["branches"], name]))
    for signal in workflow["unreceived_signals"]:
        text = f"signal from {signal['sent_by']}, which hasn't been received"
        yield Entry(signal["sent_at"], signal["name"], text, "waiting")


def _of_step(step: workflows.Step, label: str) -> Iterator[Entry]:
    for event in step["child_events"]:
        # The end of the step shows the last error of its only child.
        if not (step["error"] and event["error"] and event["at"] == step["ended_at"]):
            what = "attempt_failed" if event["error"] else "changed"
            text = f"job {event['job_id']}, {event['description']}"
            yield Entry(event["at"], label, text, what, event["error"])
    what, at_end, at_start = _STATES[step["state"]]
    words = _WORDS.get((step["type"], step["state"])) or (at_end if step["ended_at"] else at_start)
    if step["sent_by"]:
        words += f" from {step['sent_by']}"
    text = ", ".join([words, *_details(step)])
    has_value = step["value"] is not None and step["type"] not in ("first", "patched")
    value = brief(step["value"]) if has_value else None
    yield Entry(step["ended_at"] or step["recorded_at"], label, text, what, step["error"], value)


def _details(step: workflows.Step) -> Iterator[str]:
    jobs: Any = step["children"]
    if jobs and jobs["total"] == 1:
        yield f"job {jobs['first_id']}"
    elif jobs:
        is_alike = jobs["total"] in (jobs[state] for state in _SHARES)
        shares = "" if is_alike else f" ({', '.join(_shares(jobs))})"
        yield f"{jobs['total']:,} children{shares}"
    if jobs and jobs["is_handled"]:
        yield "handled"
    if step["note"]:
        yield step["note"]
    if step["until"] and step["state"] in ("waiting", "failed"):
        yield f"until {exact_time(step['until'])}"


def _shares(jobs: Mapping[str, Any]) -> Iterator[str]:
    for state in (*_SHARES, "deleted"):
        if jobs[state]:
            is_estimate = not jobs["is_exact"] and state in ("failed", "cancelled")
            yield f"{'about ' if is_estimate else ''}{jobs[state]:,} {state}"
