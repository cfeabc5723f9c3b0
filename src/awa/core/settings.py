"""Settings from environment variables, and the installed version.

Each setting is one field of `Settings`, with its default and limits. Its variable is its name in
capitals after `AWA_`. An invalid value is an error at startup.
"""

import math
import os
from collections.abc import Mapping
from dataclasses import Field, dataclass, field, fields
from importlib.metadata import version
from typing import Any, Final, Self

from awa.core import webhooks
from awa.core.checks import check_release
from awa.core.errors import FieldProblem, ValidationError

BUDGET_MIN_CONNECTIONS: Final = 4
CONSOLE_LABEL_MAX_CHARS: Final = 60


@dataclass(frozen=True, slots=True)
class PlanLimits:
    """The lifetime of plan tokens, and how much the number of their jobs may change."""

    minutes: float = 60.0
    drift_percent: float = 1.0
    drift_jobs: int = 10

    def tolerance(self, planned: int) -> int:
        """Return how many more or fewer jobs are accepted.

        This is the larger of a percentage and a number, but the number is at most a tenth of the
        plan.
        """
        return max(int(planned * self.drift_percent / 100), min(self.drift_jobs, planned // 10))


def _setting(default: float, least: float, greatest: float, *, about: str) -> Any:
    """Define a numeric setting. It takes integers if the default is one."""
    return field(default=default, metadata={"least": least, "greatest": greatest, "about": about})


class _Default(float):
    """The default of a setting that the database stores. Unlike a set value, it changes nothing."""


def is_set(value: float) -> bool:
    """Return whether a setting that the database stores has been set, even to its default."""
    return not isinstance(value, _Default)


def _text(*, is_secret: bool = False, about: str) -> Any:
    """Define a setting whose value is a text."""
    return field(default=None, repr=not is_secret, metadata={"about": about})


def variables_of(spec: Field[Any]) -> tuple[str, ...]:
    """Return the environment variables of a setting. The first that is set counts."""
    return tuple(spec.metadata.get("env", [f"AWA_{spec.name.upper()}"]))


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The settings of one process.

    Each field corresponds to an environment variable: `pool_max_size` is AWA_POOL_MAX_SIZE. The
    names of durations end with their unit. The settings reference explains each field.

    `Settings(…)` ignores the environment. Use `Settings.from_env(…)` to override only some of it.

    The database stores the retention periods that a worker or a maintenance process sets. A process
    that leaves one of them out uses the stored period. A period is shortened only when all
    processes with maintenance set it.

    Raises:
        ValidationError: If a value is invalid.
    """

    database_url: str | None = field(
        default=None,
        metadata={"env": ("AWA_DATABASE_URL", "DATABASE_URL"), "about": "URL of the database"},
    )
    pool_max_size: int = _setting(10, 2, 1000, about="database connections of one client")
    max_connections: int = _setting(
        0,
        0,
        10_000,
        about="connections that one `awa worker run` or `awa serve` opens to a database for "
        "itself; at least 4, or 0 for no limit",
    )
    pool_timeout_s: float = _setting(
        30.0, 0.1, 3600, about="how long to wait for a free connection"
    )
    fleet_timeout_s: float = _setting(
        5.0,
        0.1,
        3600,
        about="time without a response after which a database of a fleet counts as unreachable",
    )

    release: str | None = _text(
        about="name of the deployed code, such as 1.5.0 or a commit; searches select jobs by it"
    )
    heartbeat_interval_s: float = _setting(
        5.0, 0.05, 300, about="interval between the heartbeats of a process"
    )
    runtime_stale_s: float = _setting(
        30.0, 0.2, 3600, about="time without heartbeats after which a process counts as dead"
    )
    poll_min_ms: int = _setting(
        20, 1, 60_000, about="shortest polling interval of an idle queue without LISTEN"
    )
    poll_max_ms: int = _setting(
        1000, 1, 60_000, about="longest polling interval of an idle queue without LISTEN"
    )
    cancel_grace_s: float = _setting(
        5.0, 0, 3600, about="time between is_cancelled() becoming true and cancelling the handler"
    )
    process_pool_size: int = _setting(
        0,
        0,
        1000,
        about='processes of a worker for tasks with executor="process"; 0 is one for each core',
    )
    shutdown_timeout_s: float = _setting(
        25.0, 0, 86_400, about="how long a shutdown waits for running handlers"
    )

    completed_retention_hours: float = _setting(
        _Default(24), 0.01, 87_600, about="how long completed jobs are kept"
    )
    result_retention_hours: float = _setting(
        _Default(24), 0.01, 87_600, about="how long results are kept"
    )
    failed_retention_hours: float = _setting(
        _Default(720), 0.01, 87_600, about="how long failed and cancelled jobs are kept"
    )
    callback_retention_hours: float = _setting(
        _Default(168), 0.01, 87_600, about="how long resolved callbacks are kept"
    )
    callback_secret: str | None = _text(
        is_secret=True,
        about="secrets that sign callback URLs, separated by spaces; the first one signs, "
        "all are accepted",
    )
    callback_url: str | None = _text(about="public address of `awa serve`, for callback URLs")
    dlq_retention_days: float = _setting(
        _Default(90), 0.001, 36_500, about="how long dead letters are kept"
    )
    batch_op_retention_days: float = _setting(
        _Default(90), 0.001, 36_500, about="how long ended operations are kept"
    )
    workflow_undo_minutes: float = _setting(
        _Default(10),
        0,
        10_080,
        about="how long a workflow waits for a child that an operation or a rule has cancelled",
    )
    batch_chunk_ms: int = _setting(
        100, 5, 10_000, about="target duration of one chunk of an operation"
    )
    batch_concurrency: int = _setting(2, 1, 64, about="operations that run at the same time")
    guard_claim_latency_ms: float = _setting(
        250.0,
        0,
        60_000,
        about="operations slow down if jobs in other queues wait longer than this for a worker",
    )
    guard_lock_wait_ms: float = _setting(
        250.0,
        0,
        60_000,
        about="operations slow down if another session waits longer than this for locked jobs",
    )
    guard_replication_lag_s: float = _setting(
        30.0, 0, 86_400, about="operations are held while a replica lags by more than this"
    )
    guard_wal_mb_per_s: float = _setting(
        128.0,
        0,
        100_000,
        about="operations slow down if the server writes WAL faster than this",
    )
    plan_minutes: float = _setting(60.0, 0.01, 10_080, about="how long a plan token is valid")
    plan_drift_percent: float = _setting(
        1.0, 0, 100, about="how much the number of jobs may exceed the plan when it is submitted"
    )
    plan_drift_jobs: int = _setting(
        10,
        0,
        1_000_000,
        about="by how many jobs a small plan may be exceeded; at most a tenth of the plan",
    )
    lease_ttl_s: float = _setting(
        15.0, 0.5, 300, about="time after which a dead maintenance leader is replaced"
    )
    ageing_step_s: float = _setting(
        60.0,
        0,
        86_400,
        about="waiting time after which a lane's priority is raised by one; 0 turns ageing off",
    )
    masked_keys: str | None = _text(
        about="argument fields whose values the console and the API hide; `+ …` adds to "
        "the default, `off` hides none",
    )
    notify_urls: str | None = _text(
        is_secret=True, about="where the leader sends notices of findings, separated by spaces"
    )
    console_url: str | None = _text(
        about="address of the console, for the links in notices; defaults to `AWA_CALLBACK_URL`"
    )
    console_label: str | None = _text(
        about="name of this installation, such as `production`, in the console's header, titles "
        f"and confirmations; at most {CONSOLE_LABEL_MAX_CHARS} characters"
    )
    logs_url: str | None = _text(
        about="address of a job's lines in your log system, for a link on its page; it may contain "
        "`{job_id}`, `{kind}`, `{queue}`, `{from}`, `{to}`, `{from_ms}` and `{to_ms}`"
    )
    operation_webhook_url: str | None = _text(
        is_secret=True,
        about="URL that is called when operations end, and when findings begin and end",
    )
    operation_webhook_secret: str | None = _text(
        is_secret=True, about="secret that signs webhook requests"
    )
    allowed_hosts: str | None = _text(
        about="host names of the console and the API, besides localhost and IP addresses"
    )
    session_hours: float = _setting(12.0, 0.01, 720, about="how long a browser session lasts")

    @property
    def stale_after_s(self) -> float:
        """The seconds without a heartbeat after which a process is stale, but not yet dead."""
        return self.runtime_stale_s / 2

    @property
    def console_address(self) -> str | None:
        """The address of the console, if it is known."""
        return self.console_url or self.callback_url

    @property
    def plan_limits(self) -> PlanLimits:
        """The lifetime of plan tokens, and how much the number of their jobs may change."""
        return PlanLimits(self.plan_minutes, self.plan_drift_percent, self.plan_drift_jobs)

    def __post_init__(self) -> None:
        problems = [problem for spec in fields(self) if (problem := self._problem(spec))]
        for name in ("operation_webhook_url", "console_url", "logs_url"):
            if (url := getattr(self, name)) and not webhooks.is_http_url(url):
                message = f"AWA_{name.upper()} must be an http or https URL without a user name"
                problems.append(FieldProblem(name, message))
        try:
            webhooks.addresses(self.notify_urls)
        except ValueError as problem:
            problems.append(FieldProblem("notify_urls", f"AWA_NOTIFY_URLS: {problem}"))
        if self.console_label and len(self.console_label) > CONSOLE_LABEL_MAX_CHARS:
            message = (
                f"AWA_CONSOLE_LABEL has {len(self.console_label)} characters; "
                f"allowed: {CONSOLE_LABEL_MAX_CHARS}"
            )
            problems.append(FieldProblem("console_label", message))
        if self.logs_url and "{job_id}" not in self.logs_url:
            problems.append(FieldProblem("logs_url", "AWA_LOGS_URL must contain {job_id}"))
        try:
            if self.release is not None:
                check_release(self.release)
        except ValidationError as problem:
            problems.append(FieldProblem("release", f"AWA_RELEASE {problem.fields[0].message}"))
        if self.max_connections in range(1, BUDGET_MIN_CONNECTIONS):
            message = (
                f"AWA_MAX_CONNECTIONS is {self.max_connections}, but must be at least "
                f"{BUDGET_MIN_CONNECTIONS} for all programs, because a worker needs two "
                "connections for its worker process and two for maintenance"
            )
            problems.append(FieldProblem("max_connections", message))
        if self.poll_min_ms > self.poll_max_ms:
            problems.append(
                FieldProblem(
                    "poll_min_ms",
                    f"AWA_POLL_MIN_MS is {self.poll_min_ms}, more than AWA_POLL_MAX_MS "
                    f"({self.poll_max_ms})",
                )
            )
        if self.runtime_stale_s < 2 * self.heartbeat_interval_s:
            problems.append(
                FieldProblem(
                    "runtime_stale_s",
                    f"AWA_RUNTIME_STALE_S is {self.runtime_stale_s:g}, less than two heartbeats "
                    f"of {self.heartbeat_interval_s:g} s: healthy processes would count as dead",
                )
            )
        if problems:
            _refuse(problems)

    def _problem(self, spec: Field[Any]) -> FieldProblem | None:
        """Return what is wrong with a value, or None."""
        if "least" not in spec.metadata:
            return None
        value = getattr(self, spec.name)
        least = spec.metadata["least"]
        greatest = spec.metadata["greatest"]
        if isinstance(value, bool) or not isinstance(value, int | float) or math.isnan(value):
            return FieldProblem(spec.name, f"{_names(spec)} is {value!r}, not a number")
        if isinstance(spec.default, int) and not isinstance(value, int):
            return FieldProblem(spec.name, f"{_names(spec)} is {value!r}, not a whole number")
        if not least <= value <= greatest:
            allowed = f"{least:g} to {greatest:g}"
            return FieldProblem(spec.name, f"{_names(spec)} is {value:g}; allowed: {allowed}")
        return None

    @classmethod
    def from_env(cls, environ: Mapping[str, str] | None = None, **overrides: Any) -> Self:
        """Read the settings from environment variables.

        Args:
            environ: The variables to read. Defaults to `os.environ`.
            **overrides: Values by field name, which take precedence over the variables.

        Returns:
            The settings, with defaults for the variables that aren't set.

        Raises:
            ValidationError: If any values are invalid. Its `fields` lists them.
        """
        environ = os.environ if environ is None else environ
        parsed: dict[str, Any] = {}
        problems: list[FieldProblem] = []
        for spec in fields(cls):
            variable = next((name for name in variables_of(spec) if environ.get(name)), None)
            if variable is None or spec.name in overrides:
                continue
            try:
                parsed[spec.name] = _parse(spec, environ[variable])
            except ValueError as problem:
                problems.append(
                    FieldProblem(spec.name, f"{variable} is {environ[variable]!r}, {problem}")
                )
        if problems:
            _refuse(problems)
        return cls(**{**parsed, **overrides})


def _parse(spec: Field[Any], text: str) -> str | int | float:
    """Parse the text of a variable. Raises ValueError that says what was expected."""
    if "least" not in spec.metadata:
        return text
    is_integer = isinstance(spec.default, int)
    allowed = f"{spec.metadata['least']:g} to {spec.metadata['greatest']:g}"
    try:
        return int(text) if is_integer else float(text)
    except ValueError:
        kind = "whole number" if is_integer else "number"
        raise ValueError(f"not a {kind}; allowed: {allowed}") from None


def _names(spec: Field[Any]) -> str:
    return " or ".join(variables_of(spec))


def _refuse(problems: list[FieldProblem]) -> None:
    raise ValidationError(
        "; ".join(problem.message for problem in problems),
        hint="correct the setting, or unset the variable to use the default",
        fields=tuple(problems),
    )


VERSION: Final = version("awa-jobs")
