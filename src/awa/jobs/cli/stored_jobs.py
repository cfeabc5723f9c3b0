"""Turn the jobs that Awa has printed into new ones: `job export`, `job list` and `job show`."""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Annotated, Any, Final

import typer

from awa.core.callback import RESULT_KEY
from awa.core.checkpoint import without_checkpoint
from awa.core.job import INTERRUPTED_AT_KEY, INTERRUPTIONS_KEY, RESUMES_KEY, TURN_KEY
from awa.core.options import JOB_OPTIONS
from awa.core.query.redaction.marks import texts_in
from awa.core.query.redaction.masking import CUT, MASKED, is_placeholder
from awa.core.tasks.prepare import WORKFLOW_KEY
from awa.core.units.formatting import quantity
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.values import wrong

UnneededYes = Annotated[bool, typer.Option("--yes", "-y", help="Has no effect: nothing is asked.")]

_ENDED: Final = ("completed", "failed", "cancelled")
_STARTED: Final = ("running", "waiting_external")
# These belong to the attempts and moves of the original.
_HISTORY: Final = (
    RESULT_KEY,
    INTERRUPTIONS_KEY,
    INTERRUPTED_AT_KEY,
    RESUMES_KEY,
    "_awa_progress",
    "_awa_original_queue",
    "_awa_original_priority",
    "_awa_awaits",
    "_awa_parent",
    "_awa_enqueued_by",
    "_awa_keep",
    TURN_KEY,
)
_KEYS: Final = ("ordering_key", "unique_opts")
_OMITTED: Final = "_awa_omitted"
_SUSPECT: Final = [text.encode() for text in (MASKED, CUT, _OMITTED)]
_REMARKS: Final = {
    "ended": "The input has {} that had already ended. Each copy runs again.",
    "started": "The input has {} that had already started. Each copy runs from the beginning.",
    "workflow": "Journals aren't copied, so copies of workflows run all their steps again. "
    "This affects {}.",
    "child": "Copies of children belong to no workflow. This affects {}.",
    "keyless": "Only an export has unique, ordering and concurrency keys, so these copies "
    "have none. This affects {}.",
    "page": "The list has more pages, so there are more jobs than these. Use: awa job export",
}


class Copy(dict[str, Any]):
    """The fields of a new job that were taken from a stored one."""


class StoredJobs:
    """Converts stored jobs, and counts what differs from their copies."""

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()

    def new_jobs(self, document: dict[str, Any]) -> Iterator[dict[str, Any]]:
        """Yield the jobs of a document, which may be a page of a list."""
        items = document.get("items")
        if not (isinstance(items, list) and all(isinstance(item, dict) for item in items)):
            yield self._new(document)
            return
        self._counts["page"] += bool(document.get("next_before_id") or document.get("next_cursor"))
        yield from map(self._new, items)

    def _new(self, job: dict[str, Any]) -> dict[str, Any]:
        if "state" not in job or "id" not in job:
            return job
        if "args" not in job:
            raise wrong("args", "this job was written without its arguments", "use: awa job export")
        new = Copy({name: value for name in JOB_OPTIONS if (value := job.get(name))})
        new["args"] = job["args"]
        if job["state"] in _ENDED:
            self._counts["ended"] += 1
        elif job["state"] in _STARTED:
            self._counts["started"] += 1
        if hidden := [key for key in _KEYS if job.get(key, MASKED) == MASKED]:
            self._counts["keyless"] += 1
            new |= dict.fromkeys(hidden)
        if (metadata := job.get("metadata")) and isinstance(metadata, dict):
            # A workflow records steps before it first waits.
            has_run = WORKFLOW_KEY in metadata and bool(job.get("attempt") or job.get("errors"))
            self._counts["workflow"] += has_run or "_awa_awaits" in metadata
            self._counts["child"] += "_awa_parent" in metadata
            # Release 2.0 exported a child that waited for its turn with a time 7,000 years ahead.
            if "_awa_parent" in metadata and str(job.get("run_at")).startswith("90"):
                del new["run_at"]
            if job["state"] == "completed":
                metadata = without_checkpoint(metadata)
            copied_metadata = {key: value for key, value in metadata.items() if key not in _HISTORY}
            new["metadata"] = copied_metadata or None
        return new

    def warnings(self) -> list[str]:
        """Return what the operator should know about the copies."""
        return [
            text.format(quantity(self._counts[name], "job"))
            for name, text in _REMARKS.items()
            if self._counts[name]
        ]

    def warn_first(self, out: Output) -> list[str]:
        """Warn before anything is enqueued.

        Returns the warnings that are left for the result, which are all of them with --json.
        """
        out.warn(self.warnings())
        return self.warnings() if out.as_json else []


def may_have_placeholders(args_json: bytes) -> bool:
    """Return False if `refuse_placeholders` needn't read these arguments."""
    return any(map(args_json.__contains__, _SUSPECT))


def refuse_placeholders(job: Mapping[str, Any], args_json: bytes) -> None:
    """Raise ValidationError if a job has a placeholder instead of a hidden or large value."""
    for name in ["metadata", "tags", *(["args"] if may_have_placeholders(args_json) else [])]:
        if not (value := job.get(name)):
            continue
        if isinstance(value, dict) and _OMITTED in value:
            hint = "add --large-args to `job show`, or use: awa job export"
            raise wrong(name, f"{name}: the value was too large to be printed", hint)
        if any(text == CUT or is_placeholder(text) for text in texts_in(value)):
            hint = "export with the command line, or as an admin with hidden values"
            raise wrong(name, f"{name}: a value was hidden when this was written", hint)
