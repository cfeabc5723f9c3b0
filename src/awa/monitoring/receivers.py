"""The receivers of notices: signed webhooks, and the services that Apprise supports.

A URL is a secret. Logs, errors and the database only get the receiver's name.
"""

import asyncio
import logging
import re
from collections import Counter
from contextvars import ContextVar
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from importlib.util import find_spec
from typing import Any, Final
from uuid import uuid4

from awa.core import webhooks
from awa.core.errors import install_hint
from awa.core.json import to_json
from awa.core.settings import VERSION, Settings
from awa.core.support.waiting import in_daemon_thread
from awa.monitoring.findings import Finding, Severity
from awa.monitoring.messages import Message, compose

# Longer than the limits for a connection and a response, which a receiver can stretch.
SEND_MAX_S: Final = 25.0

_TYPES: Final = {"note": "info", "warning": "warning", "problem": "failure"}
_LIBRARIES: Final = ("apprise", "urllib3", "requests", "oauthlib")
# Receives the log messages of these libraries while they send a notice.
_diverted: Final[ContextVar[list[str] | None]] = ContextVar("awa_diverted_log", default=None)


@dataclass(frozen=True, slots=True)
class Receiver:
    """A destination. `least` is the lowest rank that it gets."""

    name: str
    url: str = field(repr=False)
    least: str = webhooks.RANKS[0]
    secret: str | None = field(default=None, repr=False)

    async def send(self, message: Message) -> str | None:
        """Return why the message wasn't delivered, or None."""
        try:
            async with asyncio.timeout(SEND_MAX_S):
                error: str | None = await in_daemon_thread(self._send, message)
        except TimeoutError:
            return f"no response within {SEND_MAX_S:g} s"
        return error

    async def problem(self) -> str | None:
        """Return why nothing can be sent to this URL, or None. Contacts nobody."""
        error: str | None = await in_daemon_thread(self._send, None)
        return error

    def _send(self, message: Message | None) -> str | None:
        if webhooks.is_http_url(self.url):
            if message is None:
                return None
            body = to_json(message.document)
            return webhooks.post(self.url, self.secret, body, agent=f"awa/{VERSION}")
        return _send_with_apprise(self.url, message)


def receivers(settings: Settings) -> list[Receiver]:
    """Return the receivers. Their names stay the same when a token in a URL is replaced."""
    found, seen, secret = [], Counter[str](), settings.operation_webhook_secret
    listed = webhooks.addresses(settings.notify_urls)
    for scheme, url, least in listed:
        seen[scheme] += 1
        name = scheme if seen[scheme] == 1 else f"{scheme} {seen[scheme]}"
        found.append(Receiver(name, url, least, secret))
    if (hook := settings.operation_webhook_url) and hook not in (one.url for one in listed):
        found.append(Receiver("AWA_OPERATION_WEBHOOK_URL", hook, secret=secret))
    return found


async def check_receivers(settings: Settings) -> list[Finding]:
    """Send a test notice to each receiver, and return the results."""
    test = Finding("test", Severity.NOTE, "This is a test", "Awa can send notices here.")
    now = datetime.now(UTC)
    notice = {"event": "began", "episode": uuid4(), "began_at": now, "at": now, "database": None}
    message = compose(notice | {"finding": asdict(test)}, settings.console_address)

    async def check(receiver: Receiver) -> Finding:
        if error := await receiver.send(message):
            title = f"The receiver {receiver.name} didn't get the test notice"
            return Finding("test_notice", Severity.PROBLEM, title, f"{error}.", "Check its URL.")
        return Finding("test_notice", Severity.OK, f"The receiver {receiver.name} got a notice")

    unset = Finding("test_notice", Severity.PROBLEM, "AWA_NOTIFY_URLS is not set")
    return await asyncio.gather(*map(check, receivers(settings))) or [unset]


def _send_with_apprise(url: str, message: Message | None) -> str | None:
    """Return why the URL can't be used or the message wasn't delivered. Runs in its own thread."""
    if find_spec("apprise") is None:
        return f"Apprise isn't installed; {install_hint('notify')}"
    import apprise

    logged: list[str] = []
    _diverted.set(logged)
    _divert_logs()
    # Without a timeout of its own, Apprise sends in this thread, which doesn't delay an exit.
    asset = apprise.AppriseAsset(app_id="Awa", async_mode=False, service_timeout=0)
    try:
        service: Any = apprise.Apprise.instantiate(url, asset)
        if service is None:
            return "Apprise doesn't accept the URL"
        if message is None:
            return None
        _divert_logs()  # the service may have loaded another library
        has_ended = message.document["ended_at"] is not None
        if hasattr(service, "dedup") and not service.dedup:  # PagerDuty: end the same incident
            service.dedup = str(message.document["id"])
            service.action = "resolve" if has_ended else "trigger"
        kind = "success" if has_ended else _TYPES[message.document["finding"]["severity"]]
        sender = apprise.Apprise(service, asset)
        if sender.notify(message.body, message.title, kind, apprise.NotifyFormat.TEXT):
            return None
    except Exception as problem:  # its message may contain the URL
        return f"Apprise raised {type(problem).__name__}"
    status = re.search(r"error=(\d{3})\b", " ".join(logged))
    return f"status {status[1]}" if status else "it can't be reached, or refuses the notice"


def _divert_logs() -> None:
    """Keep the libraries' messages, which contain URLs and tokens, from the application's log."""
    for name, logger in list(logging.root.manager.loggerDict.items()):
        if name.startswith(_LIBRARIES) and isinstance(logger, logging.Logger):
            logger.addFilter(_is_of_application)


def _is_of_application(record: logging.LogRecord) -> bool:
    if (logged := _diverted.get()) is not None:
        logged.append(record.getMessage())
    return logged is None
