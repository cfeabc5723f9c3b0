"""The kind `dedupe`: keep one of the waiting jobs that have the same value, and cancel the rest."""

from typing import Annotated, Any, Final, Literal, Self

from pydantic import Field, PrivateAttr

from awa.batch.kinds.base import Kind, Read, number_of_jobs, register
from awa.batch.kinds.changes import Changes
from awa.batch.kinds.effects import Effect, values
from awa.batch.kinds.sources import DUPLICATES
from awa.core.django_calls import OPTION_FIELDS
from awa.core.errors import FieldProblem, Forbidden
from awa.core.pydantic_errors import checked_by
from awa.core.query.filter import JobFilter
from awa.core.query.paths import NESTED
from awa.core.query.redaction.masking import hidden_from_filters
from awa.core.query.rule_values import PER_EXAMPLES, check_per, is_hidden, may_name_hidden_key

ALL_ARGS: Final = "args"
_NESTED: Final = f"{NESTED}:"


def _check_per(per: str) -> str:
    """Check `per`. As in a search, only an admin compares a key such as api.key."""
    if per == ALL_ARGS:
        return per
    path = check_per(per.removeprefix(_NESTED), examples=f"{ALL_ARGS}, {PER_EXAMPLES}")
    return _NESTED + path if may_name_hidden_key(path, hidden_from_filters.get()) else per


@register
class Dedupe(Kind):
    """In each group of duplicate jobs, one job is kept and the others are cancelled. Jobs whose
    tags, scope or metadata differ are kept apart, unless the search has is:labelled. Without a
    declared scope, the whole context is compared.
    """

    name = sql = "dedupe"
    changes = Changes("errors", "finalized_at", to=["cancelled"])
    title = "Remove duplicates"
    summary = "Cancel the duplicates among the waiting jobs of a search."
    timeline_phrase = "cancel the duplicates among {}"
    verb = ("Cancel", "Cancelling", "cancelled")
    icon = "copy"
    effect = Effect.STOPS | Effect.MERGES
    after = values(state="'cancelled'", is_replaced="true")
    source = DUPLICATES
    has_noops = False
    leads_to_runs = False
    holds_by_default = True

    per: Annotated[str, checked_by(_check_per)] = Field(
        title="Value that duplicates share",
        description="One argument such as arg:order.id, args for all of them, a tag such as "
        "tag:order, context:PATH, meta:PATH, or kind.",
        examples=["arg:product"],
    )
    keep: Literal["oldest", "newest"] | None = Field(
        default=None,
        title="Job to keep",
        description="The default is the oldest.",
        json_schema_extra={
            "oneOf": [
                {"const": "oldest", "title": "The oldest"},
                {"const": "newest", "title": "The newest"},
            ]
        },
    )

    _merges_labels: bool = PrivateAttr(default=False)

    def for_filter(self, job_filter: JobFilter) -> Self:
        spec = self.model_copy()
        spec._merges_labels = "labelled" in (job_filter.ties or ())
        return spec

    @property
    def path(self) -> str:
        """`per` as the operator has written it."""
        return self.per.removeprefix(_NESTED)

    def params(self) -> dict[str, Any]:
        return {
            "per": self.per,
            "keeps_newest": self.keep == "newest",
            "merges_labels": self._merges_labels,
        }

    def preview_params(self) -> dict[str, Any]:
        """Compare no hidden values, because a duplicate would confirm a guess."""
        mask = hidden_from_filters.get()
        names_secret = is_hidden(self.path, mask) or may_name_hidden_key(self.per, mask)
        if names_secret or (self.per == ALL_ARGS and mask.names):
            raise Forbidden(
                "only admins can compare hidden values",
                hint="name an argument that isn't hidden, or use a token with the role admin",
                fields=[FieldProblem("per", "includes values that are hidden")],
                details={"reason": "role"},
            )
        return self.params() | {"compares_args": not mask.names}

    def target(self) -> str:
        same = "arguments" if self.per == ALL_ARGS else self.path
        return f"in favour of the {self.keep or 'oldest'} job with the same {same}"

    async def findings(self, read: Read) -> list[str]:
        (counts,) = await read("kinds/dedupe_findings")
        sentences = {
            "differing": "The arguments of {jobs} differ from those of the job that is kept.",
            "earlier": "For {jobs}, the job that is kept is due later, so the work is postponed.",
            "lacking": "This leaves out {jobs} without a value for {per}.",
        }
        warnings = [
            text.format(jobs=number_of_jobs(counts[name]), per=self.path)
            for name, text in sentences.items()
            if counts[name]
        ]
        return warnings + await self._django_hints(read, lacks_values=counts["lacking"] > 0)

    async def _django_hints(self, read: Read, *, lacks_values: bool) -> list[str]:
        """Suggest the path that the argument has in the jobs of a Django task."""
        source, _, path = self.per.partition(":")
        if source != "arg" or not (lacks_values or path in OPTION_FIELDS):
            return []
        per = f"arg:kwargs.{path}"
        if not await read("kinds/django_job_with_value", other_per=per):
            return []
        return [f"The arguments of a Django task are in kwargs. Did you mean {per}?"]
