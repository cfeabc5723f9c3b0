"""Plan tokens bind a submission to the jobs of a preview.

A token contains their counts and their bound, digests of the kind, filter and spec, and its expiry
time. It is signed with a key that the database stores, so all clients of a database accept it. It
grants no rights.
"""

import base64
import hashlib
import hmac
import json
import secrets
import zlib
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import cache, partial
from typing import Any, ClassVar, Final, Self
from uuid import UUID

from awa.batch.kinds import base
from awa.batch.kinds.base import Kind
from awa.batch.kinds.effects import Effect
from awa.batch.kinds.undo import Undo
from awa.batch.operation import BatchOperation
from awa.batch.request import options as operation_options
from awa.batch.request.options import Options
from awa.batch.request.trial import new_trial
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import Conflict, DatabaseError, FieldProblem, ValidationError, invalid_field
from awa.core.fleet.gather import Databases, as_databases, as_only, is_fleet, named_errors
from awa.core.query.filter import JobFilter
from awa.core.query.paths import PATH_FIELDS
from awa.core.query.redaction.marks import refuse_marks
from awa.core.query.sql import Predicate, compile_selection
from awa.core.states import WAITING_STATES, JobState
from awa.core.units.formatting import with_zone
from awa.toolkit.fleet import Target

PREFIX: Final = "awa1"
TOKEN_MAX_CHARS: Final = 16_000
FLEET_PREFIX: Final = "awaf1."
FLEET_TOKEN_MAX_BYTES: Final = 200_000
ERASED: Final = "(erased)"  # as in awa.erased_values
QUEUES_MAX: Final = 10
DIGEST_CHARS: Final = 32
# The order of these values doesn't matter.
_SETS: Final = frozenset(
    {"ids", "kinds", "queues", "states", "tags_any", "tags_all", "tags_none", "ties", "ties_none"}
)


class PlanExpired(Conflict):
    """The plan token has expired."""

    code: ClassVar[str] = "plan_expired"


@dataclass(frozen=True, slots=True)
class Count:
    """The number of eligible jobs, of those that need no change, and their breakdown."""

    jobs: int
    noop: int = 0
    queues: Mapping[str, int] = field(default_factory=dict)
    states: Mapping[str, int] = field(default_factory=dict)
    skipped: int = 0
    """The jobs that will be skipped because of a tie. Only a preview counts them."""
    unchecked: int = 0
    """The other jobs, whose arguments the filter can't evaluate. Only a preview counts them."""
    prefetched: int = 0
    """The other jobs, which workers may hand back. Only a preview counts them."""

    @property
    def changing(self) -> int:
        """The number of jobs that would change."""
        return max(0, self.jobs - self.noop - self.skipped)


@dataclass(frozen=True, slots=True)
class Bound:
    """The highest id of the previewed jobs, and the latest time at which one of them began to
    match. Jobs beyond either have arrived later. None sets no bound.
    """

    last_id: int | None = None
    last_at: datetime | None = None
    counted_at: datetime | None = None
    """When the preview read the jobs. It didn't count those that were in an attempt."""

    def including(self, other: Bound) -> Bound:
        """Return this bound, widened so that the jobs of another aren't later arrivals."""
        return replace(
            self,
            last_id=max(filter(None, [self.last_id, other.last_id]), default=other.last_id),
            last_at=max(filter(None, [self.last_at, other.last_at]), default=None),
        )


@dataclass(frozen=True, slots=True)
class PlanSubject:
    """The kind, filter and spec that a plan token is bound to; all of them checked."""

    op_kind: str
    filter: JobFilter
    spec: Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class ParsedOperation:
    """A checked request: the spec, which knows its kind, the filter of its jobs, and its options.

    An interface parses it once. The preview, the submission and a fleet's databases share it.
    """

    spec: Kind
    filter: JobFilter
    stored_filter: JobFilter | None = None
    """The filter that a continuation keeps, if `filter` is wider."""
    options: Options = field(default_factory=lambda: operation_options.DEFAULTS)
    _compiled: tuple[JobFilter, Callable[[], Predicate]] | None = field(
        default=None, repr=False, compare=False
    )

    def __post_init__(self) -> None:
        # Copies with the same filter share its compilation.
        if self._compiled is None or self._compiled[0] is not self.filter:
            compiled = (self.filter, cache(partial(compile_selection, self.filter)))
            object.__setattr__(self, "_compiled", compiled)

    @property
    def predicate(self) -> Predicate:
        """The filter as SQL. It is compiled at the first use, when its lists are settled."""
        assert self._compiled is not None
        return self._compiled[1]()

    @classmethod
    def parse(cls, op_kind: object, filter: Any, spec: object) -> Self:
        """Check the kind, the filter and the spec. Raises `ValidationError`."""
        kind = base.get(op_kind)
        job_filter = JobFilter.parse(filter)
        if kind.erases_records and job_filter.compares_args:  # it must not leave any job unread
            job_filter = job_filter.model_copy(update={"large_args": "include"})
        return cls(kind.parse(spec), job_filter).with_filter(job_filter)

    def with_filter(self, job_filter: JobFilter) -> Self:
        """Return the same request for the jobs of this filter. Raises `ValidationError`."""
        spec = self.spec.for_filter(job_filter)
        refuse_copied(filter=job_filter.to_json(), spec=spec.to_json())
        spec.check_filter(job_filter, spec.states)
        return replace(self, spec=spec, filter=job_filter)

    def with_options(self, options: Mapping[str, Any]) -> Self:
        """Return the request with these options instead of its own. Raises `ValidationError`."""
        checked = operation_options.checked(options, self.options)
        new_trial(self.spec.name, checked["trial"])
        return replace(self, options=checked)

    @classmethod
    def of(cls, operation: BatchOperation) -> Self:
        """Check a stored operation, which SQL or another version may have submitted.

        Raises `ValidationError`.
        """
        if operation.undo_of is None:
            parsed = cls.parse(operation.op_kind, operation.filter, operation.spec)
            return parsed if operation.continues is None else parsed.continued()
        undo = Undo.parse(operation.spec)
        if UUID(undo.operation_id) != operation.undo_of:
            raise invalid_field(
                "undo_of", f"is {operation.undo_of}, but the spec names {undo.operation_id}"
            )
        return cls(undo, JobFilter.parse(operation.filter))

    @property
    def follows_attempts(self) -> bool:
        """True if a selected job can stop matching during an attempt, and match again later."""
        return JobState.AVAILABLE in self.spec.states and not self.spec.effects & Effect.RERUNS

    def continued(self) -> Self:
        """Return the operation as a continuation runs it, whose jobs are always confirmed.

        Its search for a waiting state also finds those that have passed into another since.
        """
        job_filter = self.filter
        named = {job_filter.state} if job_filter.state else set(job_filter.states or ())
        if not (self.follows_attempts and named & WAITING_STATES):
            return self
        states = sorted(named | WAITING_STATES | {JobState.RUNNING})
        wider = job_filter.model_copy(update={"state": None, "states": states})
        return replace(self, filter=wider, stored_filter=job_filter)

    @property
    def subject(self) -> PlanSubject:
        """Return what a plan token of this operation is bound to."""
        return PlanSubject(self.spec.name, self.stored_filter or self.filter, self.spec.to_json())


def parse_request(
    target: Target, op_kind: object, filter: Any, spec: object, options: Mapping[str, Any]
) -> ParsedOperation:
    """Check a request. In a fleet, its `ValidationError` names the first database."""
    with named_errors(next(iter(as_databases(target)))):
        return ParsedOperation.parse(op_kind, filter, spec).with_options(options)


def refuse_copied(**parts: Any) -> None:
    """Refuse what was copied from an operation whose values are hidden or erased."""
    for name, part in parts.items():
        refuse_marks(part)
        if ERASED in repr(part):
            raise invalid_field(name, f"{ERASED} stands for an erased value; pass the value itself")


@dataclass(frozen=True, slots=True)
class Plan:
    """The counts of a preview, and what they belong to."""

    op_kind: str
    filter: str
    spec: str
    count: Count
    made_at: datetime
    expires_at: datetime
    nonce: str
    bound: Bound = field(default_factory=Bound)

    @classmethod
    def make(cls, subject: PlanSubject, count: Count, now: datetime, minutes: float) -> Self:
        """Return the plan of a new preview. It lists only the largest queues."""
        greatest = sorted(count.queues.items(), key=lambda pair: (-pair[1], pair[0]))[:QUEUES_MAX]
        trimmed_count = replace(count, queues=dict(greatest))
        until = now + timedelta(minutes=minutes)
        nonce = secrets.token_urlsafe(9)
        filter_digest = digest_of_filter(subject.filter)
        spec_digest = digest(subject.spec)
        return cls(subject.op_kind, filter_digest, spec_digest, trimmed_count, now, until, nonce)

    def check_fits(self, subject: PlanSubject) -> None:
        """Raise ValidationError if the plan belongs to another kind, filter or spec."""
        differing = []
        if self.op_kind != subject.op_kind:
            why = f"the plan was made for {self.op_kind}, not for {subject.op_kind}"
            differing.append(FieldProblem("op_kind", why))
        if self.filter != digest_of_filter(subject.filter):
            differing.append(FieldProblem("filter", "differs from the one that was previewed"))
        if self.spec != digest(subject.spec):
            differing.append(FieldProblem("spec", "differs from the one that was previewed"))
        if differing:
            parts = " and ".join(problem.field for problem in differing)
            raise ValidationError(
                f"the plan token belongs to another {parts}; nothing was submitted",
                hint="preview this operation, and submit it with the new token",
                fields=differing,
            )

    def check_fresh(self, now: datetime) -> None:
        """Raise PlanExpired if the plan has expired."""
        if now >= self.expires_at:
            expired_at = with_zone(self.expires_at.astimezone(UTC))
            raise PlanExpired(
                f"the plan token expired at {expired_at}; nothing was submitted",
                hint="preview again, check the numbers, and submit with the new token",
                details={
                    "made_at": self.made_at.isoformat(),
                    "expires_at": self.expires_at.isoformat(),
                },
            )


def seal(plan: Plan, secret: bytes) -> str:
    """Return the token of a plan."""
    content = {
        "k": plan.op_kind,
        "f": plan.filter,
        "s": plan.spec,
        "n": plan.count.jobs,
        "u": plan.count.noop,
        "x": plan.count.skipped,
        "v": plan.count.unchecked,
        "p": plan.count.prefetched,
        "q": plan.count.queues,
        "t": plan.count.states,
        "at": plan.made_at.timestamp(),
        "to": plan.expires_at.timestamp(),
        "id": plan.nonce,
        "b": [plan.bound.last_id, plan.bound.last_at and plan.bound.last_at.isoformat()],
        "c": plan.bound.counted_at and plan.bound.counted_at.timestamp(),
    }
    payload = _encoded(json.dumps(content, ensure_ascii=False, separators=(",", ":")).encode())
    return f"{PREFIX}.{payload}.{_signature(payload, secret)}"


def unseal(token: object, secret: bytes) -> Plan:
    """Return the plan of a token. Raises ValidationError if it is invalid or was changed."""
    if not isinstance(token, str):
        raise invalid_field("plan_token", f"expected a string, got {type(token).__name__}")
    readable = len(token) <= TOKEN_MAX_CHARS and token.isascii()
    parts = token.strip().split(".") if readable else []
    if len(parts) != 3 or parts[0] != PREFIX:
        raise _invalid_token("is not a plan token")
    # Check the signature first, so that foreign data isn't parsed.
    if not hmac.compare_digest(_signature(parts[1], secret), parts[2]):
        raise _invalid_token("was not issued by this database, or was modified")
    content = json.loads(base64.urlsafe_b64decode(parts[1] + "=" * (-len(parts[1]) % 4)))
    if not content.keys() >= {"b", "c", "v", "x"}:
        raise _invalid_token("was issued by another release")
    last_id, last_at = content["b"]
    counted_at = content["c"] and datetime.fromtimestamp(content["c"], UTC)
    return Plan(
        op_kind=content["k"],
        filter=content["f"],
        spec=content["s"],
        count=Count(
            content["n"],
            content["u"],
            content["q"],
            content["t"],
            skipped=content["x"],
            unchecked=content["v"],
            prefetched=content.get("p", 0),  # release 2.0 issues tokens during a deploy
        ),
        made_at=datetime.fromtimestamp(content["at"], UTC),
        expires_at=datetime.fromtimestamp(content["to"], UTC),
        nonce=content["id"],
        bound=Bound(last_id, last_at and datetime.fromisoformat(last_at), counted_at),
    )


def digest_of_filter(filter: JobFilter) -> str:
    """Return the digest of a filter, which doesn't depend on how it is written."""
    return digest({name: _canonical(name, value) for name, value in filter.given().items()})


def digest(value: Mapping[str, Any]) -> str:
    """Return the digest of a JSON value, which doesn't depend on the order of fields."""
    text = json.dumps(value, sort_keys=True, ensure_ascii=False, separators=(",", ":"))
    return hashlib.sha256(text.encode()).hexdigest()[:DIGEST_CHARS]


def _canonical(name: str, value: Any) -> Any:
    if isinstance(value, datetime):
        return value.astimezone(UTC).isoformat()
    if name == "exclude":
        return sorted({digest_of_filter(JobFilter.parse(part)) for part in value})
    if name in PATH_FIELDS and isinstance(value, list):
        return sorted(_canonical(name, listed) for listed in value)
    if name in PATH_FIELDS:
        return [value["path"], value.get("list") or sorted(value.listed)]
    return sorted(set(value)) if name in _SETS else value


def _signature(payload: str, secret: bytes) -> str:
    content = f"{PREFIX}.{payload}".encode()
    return _encoded(hmac.new(secret, content, hashlib.sha256).digest())


def _encoded(raw: bytes) -> str:
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")


def _invalid_token(why: str) -> ValidationError:
    return invalid_field(
        "plan_token",
        f"{why}; nothing was submitted",
        hint="copy the whole token, or preview again",
    )


async def unsealed(conn: Connection, token: object, subject: PlanSubject) -> tuple[Plan, datetime]:
    """Return the plan of a token for this subject, and the current time.

    Raises ValidationError with the differences. `Plan.check_fresh` checks the expiry.
    """
    (key,) = await run.rows(conn, "request/plan_secret")
    if key["secret"] is None:
        raise DatabaseError(
            "plan tokens can't be checked, because the database role can't read awa.plan_secret; "
            "nothing was submitted",
            hint="GRANT SELECT ON awa.plan_secret to it, or submit without a plan token",
        )
    plan = unseal(token, key["secret"])
    plan.check_fits(subject)
    return plan, key["now"]


def fleet_token(tokens: dict[str, str]) -> str:
    """Return a token that contains the token of each database."""
    return _fleet_text(zlib.compress(json.dumps(tokens).encode()))


def _fleet_text(packed: bytes) -> str:
    return FLEET_PREFIX + _encoded(packed)


def tokens_in(token: str, databases: Databases) -> dict[str, str]:
    """Return the token of each previewed database, which checks its signature itself."""
    if not is_fleet(databases):
        return as_only(token)
    with suppress(ValueError, zlib.error, RecursionError):
        text = str(token).strip()
        reader = zlib.decompressobj()
        packed = base64.urlsafe_b64decode(text.removeprefix(FLEET_PREFIX) + "==")
        tokens = json.loads(reader.decompress(packed, FLEET_TOKEN_MAX_BYTES))
        is_whole = reader.eof and not reader.unused_data and _fleet_text(packed) == text
        if is_whole and isinstance(tokens, dict) and tokens and set(tokens) <= set(databases):
            return {name: str(part_token) for name, part_token in tokens.items()}
    raise invalid_field(
        "plan_token",
        "is not a plan token of this fleet; nothing was submitted",
        hint="copy the whole token, or preview again",
    )
