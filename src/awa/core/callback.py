"""Callbacks: the token that a handler passes on, the possible responses, and their signatures.

A token is the id of the callback as text. With a secret and a base URL it also creates signed URLs.
Anyone who has such a URL can send that response, once, until it expires. So treat it like a
password.
"""

import hashlib
import hmac
import time
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum
from typing import Any, ClassVar, Final
from urllib.parse import urlsplit
from uuid import UUID

from awa.core.checks import check_member
from awa.core.errors import AwaError, FieldProblem, ValidationError, invalid_field
from awa.core.outcome import DELAY_MAX_S, TerminalError

SECRET_VARIABLE: Final = "AWA_CALLBACK_SECRET"
URL_VARIABLE: Final = "AWA_CALLBACK_URL"
SECRET_MIN_CHARS: Final = 32
TIMEOUT_DEFAULT_S: Final = 3_600.0
TIMEOUT_MIN_S: Final = 0.001
# A URL is valid for a day longer than the callback's timeout, because heartbeats can extend that.
URL_MARGIN_S: Final = 86_400.0
RESULT_KEY: Final = "_awa_callback"


class Action(StrEnum):
    """The possible responses to a callback."""

    COMPLETE = "complete"
    FAIL = "fail"
    RETRY = "retry"
    RESUME = "resume"
    HEARTBEAT = "heartbeat"


class CallbackTimedOut(AwaError):
    """A callback that a handler waits for got no response in time."""

    code: ClassVar[str] = "callback_timed_out"


class CallbackRetried(AwaError):
    """The response to a callback that a handler waits for was to retry the job."""

    code: ClassVar[str] = "callback_retried"


class CallbackFailed(TerminalError):
    """The other system reported a failure for the callback that a handler was waiting for.

    Unless the handler catches this error, the job fails permanently.

    Attributes:
        error: The reported error, as a dict.
    """

    def __init__(self, error: Mapping[str, Any]) -> None:
        super().__init__(str(error.get("error", "the callback reported a failure")))
        self.error: dict[str, Any] = dict(error)


class CallbackToken(str):
    """The ID of a registered callback, as a string that can also create signed URLs.

    Attributes:
        expires_at: When the callback times out.
    """

    expires_at: datetime
    _signer: Signer | None

    @classmethod
    def make(
        cls, callback_id: UUID, expires_at: datetime, signer: Signer | None = None
    ) -> CallbackToken:
        """Return the token of a new callback."""
        token = cls(callback_id)
        token.expires_at = expires_at
        token._signer = signer
        return token

    @property
    def id(self) -> UUID:
        """The callback's id."""
        return UUID(self)

    def url(
        self, action: Action | str = Action.COMPLETE, *, valid_seconds: float | None = None
    ) -> str:
        """Create a signed URL to which another system can POST its response.

        Args:
            action: The response to allow: "complete", "fail", "retry", "resume" or "heartbeat".
            valid_seconds: How long the signature is valid from now. By default, it expires one day
                after the callback's timeout.

        Returns:
            The URL. Anyone who has it can respond, so treat it like a password.

        Raises:
            ValidationError: If an argument is invalid, or AWA_CALLBACK_SECRET or AWA_CALLBACK_URL
                isn't set.
        """
        signer = self._needed_signer()
        return signer.url(self.id, check_action(action), self._until_s(valid_seconds))

    def signature(self, action: Action | str, *, valid_seconds: float | None = None) -> str:
        """Create a signature to send in a header, as an alternative to a signed URL.

        Args:
            action: The response to allow: "complete", "fail", "retry", "resume" or "heartbeat".
            valid_seconds: How long the signature is valid from now. By default, it expires one day
                after the callback's timeout.

        Returns:
            The value for the `X-Awa-Signature` header.

        Raises:
            ValidationError: If an argument is invalid, or AWA_CALLBACK_SECRET isn't set.
        """
        signer = self._needed_signer()
        until_s = self._until_s(valid_seconds)
        return f"{until_s}.{signer.signature(self.id, check_action(action), until_s)}"

    def _needed_signer(self) -> Signer:
        if self._signer is None:
            raise _not_configured(SECRET_VARIABLE)
        return self._signer

    def _until_s(self, valid_seconds: float | None) -> int:
        if valid_seconds is None:
            return int(self.expires_at.timestamp() + URL_MARGIN_S)
        if not 0 < valid_seconds <= DELAY_MAX_S:
            raise invalid_field(
                "valid_seconds",
                f"must be above 0 and at most {DELAY_MAX_S:.0f}, got {valid_seconds}",
            )
        return int(time.time() + valid_seconds)


@dataclass(frozen=True, slots=True, repr=False)
class Signer:
    """Signs and checks responses to callbacks. The first secret signs; all of them are accepted."""

    secrets: tuple[bytes, ...]
    base_url: str | None = None

    @classmethod
    def of(cls, secret: str | None, base_url: str | None = None) -> Signer | None:
        """Return the signer for these settings, or None without a secret.

        Raises ValidationError for a short secret or an invalid URL.
        """
        if not secret or not secret.strip():
            return None
        secrets = secret.split()
        if any(len(key) < SECRET_MIN_CHARS for key in secrets):
            problem = (
                f"must have at least {SECRET_MIN_CHARS} characters; create one with `openssl rand "
                "-hex 32`"
            )
            raise ValidationError(
                f"{SECRET_VARIABLE}: {problem}", fields=(FieldProblem("callback_secret", problem),)
            )
        return cls(tuple(key.encode() for key in secrets), _checked_url(base_url))

    def url(self, callback_id: UUID, action: Action, until_s: int) -> str:
        """Return the signed URL of a response."""
        if self.base_url is None:
            raise _not_configured(URL_VARIABLE)
        signed = self.signature(callback_id, action, until_s)
        return f"{self.base_url}{path_of(callback_id, action)}?expires={until_s}&signature={signed}"

    def signature(self, callback_id: UUID, action: Action, until_s: int) -> str:
        """Return the signature of a response, valid until a time in seconds since 1970."""
        return _signed(self.secrets[0], callback_id, action, until_s)

    def accepts(
        self, callback_id: UUID, action: Action, until_s: int, presented: str, now_s: float
    ) -> bool:
        """Return whether a signature is valid for this response and hasn't expired."""
        received = presented.encode()
        is_valid = False
        for secret in self.secrets:  # compare with all of them, to prevent timing attacks
            expected = _signed(secret, callback_id, action, until_s).encode()
            is_valid = hmac.compare_digest(expected, received) or is_valid
        return is_valid and now_s < until_s


def path_of(callback_id: UUID, action: Action) -> str:
    """Return the path that accepts this response by POST."""
    return f"/api/callbacks/{callback_id}/{action}"


def check_action(action: object) -> Action:
    """Return the action: complete, fail, retry, resume or heartbeat."""
    return check_member(action, "action", Action)


def check_callback_id(callback: object, *, field: str = "callback_id") -> UUID:
    """Return the id of a callback, given as token, UUID or text."""
    if isinstance(callback, UUID):
        return callback
    try:
        return UUID(callback)  # type: ignore[arg-type]
    except ValueError, TypeError, AttributeError:
        raise invalid_field(field, f"expected the id of a callback, got {callback!r}") from None


def check_timeout(seconds: object, *, field: str = "timeout_seconds") -> float:
    """Return the seconds until a callback expires."""
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise invalid_field(field, f"expected a number of seconds, got {seconds!r}")
    if not TIMEOUT_MIN_S <= seconds <= DELAY_MAX_S:
        raise invalid_field(
            field, f"must be between {TIMEOUT_MIN_S} and {DELAY_MAX_S:.0f}, got {seconds}"
        )
    return float(seconds)


def _signed(secret: bytes, callback_id: UUID, action: Action, until_s: int) -> str:
    text = f"POST\n{path_of(callback_id, action)}\n{callback_id}\n{until_s}"
    return hmac.new(secret, text.encode(), hashlib.sha256).hexdigest()


def _checked_url(base_url: str | None) -> str | None:
    if base_url is None:
        return None
    parts = urlsplit(base_url)
    if parts.scheme not in {"http", "https"} or not parts.netloc or parts.query or parts.fragment:
        problem = "expected the public address of `awa serve`, such as https://jobs.example.org"
        raise ValidationError(
            f"{URL_VARIABLE}: {problem}", fields=(FieldProblem("callback_url", problem),)
        )
    return base_url.rstrip("/")


def _not_configured(variable: str) -> ValidationError:
    return ValidationError(
        f"signed callback URLs require {variable}, which isn't set",
        hint="set AWA_CALLBACK_SECRET (`openssl rand -hex 32`) and AWA_CALLBACK_URL where "
        "handlers run, and the same secret where `awa serve` runs",
    )
