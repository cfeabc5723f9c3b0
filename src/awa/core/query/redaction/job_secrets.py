"""The hidden values of a running job, which its errors and its log must not repeat."""

import json
from collections.abc import Callable, Iterable
from functools import cached_property
from types import SimpleNamespace
from typing import Any, Final, Protocol

from awa.core.query.redaction.masking import Mask

argument_readers: Final[dict[str, Callable[[str, str, Any], Any]]] = {}
"""For jobs with a key in their metadata, a function that returns their arguments by name.

It gets the kind, the stored arguments and the value of the key. A worker has the code of a task, so
it can name values that other readers can't.
"""


class StoredValues(Protocol):
    """A job as it was claimed, with its arguments as JSON text."""

    kind: str
    args: str
    metadata: dict[str, Any] | None


class JobSecrets:
    """The hidden values of a job. Its arguments are only parsed when there is a text to check."""

    def __init__(self, mask: Mask, job: StoredValues) -> None:
        self.mask = mask
        self._job = job
        self.of_steps: list[str] = []  # spellings of values that a workflow received while it ran

    def note(self, values: Iterable[Any]) -> None:
        """Also hide the secrets among these JSON values."""
        if self.mask.names:
            self.of_steps = self.mask.for_reader(sees_all=True).spellings(list(values))

    def __reduce__(self) -> tuple[Any, ...]:
        return _rebuilt, (self.mask.setting, self._job.kind, self._job.args, self._job.metadata)

    @cached_property
    def spellings(self) -> list[str]:
        """The texts that a message must not repeat."""
        if not self.mask.names:
            return []
        # Errors and logs can't be restored, so they keep the values that only may be secrets.
        return self.mask.for_reader(sees_all=True).spellings(
            [self._arguments(), self._job.metadata]
        )

    @cached_property
    def has_any(self) -> bool:
        """Whether there is anything to hide. Inside of its URL, a short password is found too."""
        return bool(self.spellings) or self.mask.text(self._job.args) != self._job.args

    def hide(self, text: str) -> str:
        """Return a text without the job's hidden values, and without the secrets in any URL."""
        return self.mask.message(text, sorted(self.spellings + self.of_steps, key=len)[::-1])

    def _arguments(self) -> Any:
        job = self._job
        metadata = job.metadata if isinstance(job.metadata, dict) else {}
        for key in argument_readers.keys() & metadata.keys():
            if (named := argument_readers[key](job.kind, job.args, metadata[key])) is not None:
                return named
        try:
            return json.loads(job.args)
        except ValueError, RecursionError:  # then the handler hasn't received them either
            return None


def _rebuilt(setting: str | None, kind: str, args: str, metadata: Any) -> JobSecrets:
    return JobSecrets(Mask.of(setting), SimpleNamespace(kind=kind, args=args, metadata=metadata))
