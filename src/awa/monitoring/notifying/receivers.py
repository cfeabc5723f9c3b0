"""The receivers of notices: signed webhooks, and the services that Apprise supports.

A URL is a secret. Logs, errors and the database only get the receiver's name.
"""

import asyncio
import logging
import re
from collections import Counter
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from hashlib import sha256
from importlib.util import find_spec
from typing import Any, Final
from uuid import uuid4

from awa.core import webhooks
from awa.core.errors import install_hint
from awa.core.json import to_json
from awa.core.settings import VERSION, Settings
from awa.core.support.waiting import in_daemon_thread
from awa.monitoring.findings import Finding, Severity
from awa.monitoring.notifying import paging
from awa.monitoring.notifying.messages import Message, compose

# Longer than the limits for a connection and a response, which a receiver can stretch.
SEND_MAX_S: Final = 25.0
WITHOUT_ENDS: Final = "can't be told that a finding has ended, so its alerts stay open"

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

    async def send(self, message: Message, delivered: list[str] | None = None) -> str | None:
        """Return why the message wasn't delivered to all recipients, or None.

        Recipients whose digests are in `delivered` are skipped, and those that accept are added.
        """
        try:
            async with asyncio.timeout(SEND_MAX_S):
                skipped = [] if delivered is None else delivered
                error: str | None = await in_daemon_thread(self._send, message, skipped)
        except TimeoutError:
            return f"no response within {SEND_MAX_S:g} s"
        return error

    async def problem(self) -> str | None:
        """Return why nothing can be sent to this URL, or None. Contacts nobody."""
        if webhooks.is_http_url(self.url):
            return None
        error: str | None = await in_daemon_thread(_with_service, self.url, lambda _: True)
        return error

    async def takes_ends(self) -> bool:
        """Return whether a usable receiver can be told about an end. Contacts nobody."""
        if webhooks.is_http_url(self.url):
            return True
        return await in_daemon_thread(_with_service, self.url, paging.takes_ends) is None

    def _send(self, message: Message, delivered: list[str]) -> str | None:
        if webhooks.is_http_url(self.url):
            body = to_json(message.document)
            return webhooks.post(self.url, self.secret, body, agent=f"awa/{VERSION}")
        return _with_service(self.url, partial(_notify, message=message, delivered=delivered))


def receivers(settings: Settings) -> list[Receiver]:
    """Return the receivers. Their names stay the same when a token in a URL is replaced."""
    by_url: dict[str, Receiver] = {}
    scheme_counts = Counter[str]()
    secret = settings.operation_webhook_secret
    for scheme, url, least in webhooks.addresses(settings.notify_urls):
        scheme_counts[scheme] += 1
        name = scheme if scheme_counts[scheme] == 1 else f"{scheme} {scheme_counts[scheme]}"
        first = by_url.get(url) or Receiver(name, url, least, secret)
        by_url[url] = replace(first, least=min(first.least, least, key=webhooks.RANKS.index))
    if hook := settings.operation_webhook_url:
        by_url.setdefault(hook, Receiver("AWA_OPERATION_WEBHOOK_URL", hook, secret=secret))
    return list(by_url.values())


async def check_receivers(settings: Settings) -> list[Finding]:
    """Send a test notice to each receiver, and return the results."""
    test = Finding("test", Severity.NOTE, "This is a test", "Awa can send notices here.")
    now = datetime.now(UTC)
    notice = {"event": "began", "episode": uuid4(), "began_at": now, "at": now, "database": None}
    message = compose(notice | {"finding": test.json()}, settings.console_address)

    async def check(receiver: Receiver) -> Finding:
        if error := await receiver.send(message):
            title = f"The receiver {receiver.name} didn't get the test notice"
            return Finding("test_notice", Severity.PROBLEM, title, f"{error}.", "Check its URL.")
        if not await receiver.takes_ends():
            return Finding(
                "test_notice",
                Severity.WARNING,
                f"The receiver {receiver.name} isn't supported",
                f"It accepted the test notice, but it {WITHOUT_ENDS}.",
                "Close its alerts yourself, or use a service from docs/reference/notices.md.",
            )
        return Finding("test_notice", Severity.OK, f"The receiver {receiver.name} got a notice")

    unset = Finding("test_notice", Severity.PROBLEM, "AWA_NOTIFY_URLS is not set")
    return await asyncio.gather(*map(check, receivers(settings))) or [unset]


def _with_service(url: str, use: Callable[[Any], bool]) -> str | None:
    """Call `use` with Apprise's service for a URL, and return why that failed. Needs a thread."""
    if find_spec("apprise") is None:
        return f"Apprise isn't installed; {install_hint('notify')}"
    import apprise

    logged: list[str] = []
    _diverted.set(logged)
    _divert_logs()
    # Without a timeout of its own, Apprise sends in this thread, which doesn't delay an exit.
    asset = apprise.AppriseAsset(app_id="Awa", async_mode=False, service_timeout=0)
    try:
        service = apprise.Apprise.instantiate(url, asset)
        if service is None:
            return "Apprise doesn't accept the URL"
        _divert_logs()  # the service may have loaded another library
        if use(service):
            return None
    except Exception as problem:  # its message may contain the URL
        return f"Apprise raised {type(problem).__name__}"
    status = re.search(r"error=(\d{3})\b", " ".join(logged))
    return f"status {status[1]}" if status else "it can't be reached, or refuses the notice"


def _notify(service: Any, message: Message, delivered: list[str]) -> bool:
    import apprise

    if message.has_ended and not paging.takes_ends(service):
        return True
    paging.address_alert(service, message)
    _track_recipients(service, str(message.document["id"]), delivered)
    kind = "success" if message.has_ended else _TYPES[message.document["finding"]["severity"]]
    sender = apprise.Apprise(service, service.asset)
    return bool(sender.notify(message.body, message.title, kind, apprise.NotifyFormat.TEXT))


def _track_recipients(service: Any, salt: str, delivered: list[str]) -> None:
    """Make a service skip the recipients in `delivered`, and add those that accept the notice.

    Apprise only remembers them during one call. A recipient can be a token, so digests are kept.
    The private `_slot` tells the parts of a long message apart. Without it, nobody is skipped.
    """
    if not hasattr(service, "_slot"):
        return

    def digest(key: object, per_message: bool) -> str:
        return sha256(f"{salt}{service._slot(key, per_message)}".encode()).hexdigest()[:16]

    service.is_delivered = lambda key, per_message=False: digest(key, per_message) in delivered
    service.mark_delivered = lambda key, per_message=False: delivered.append(
        digest(key, per_message)
    )
    if paging.name_of(service) == "email":
        # Apprise sends the copies along with each mail, which fails if one of them is refused.
        copies = sorted((service.cc | service.bcc) - {address for _, address in service.targets})
        service.targets += [(service.names.get(address, False), address) for address in copies]
        service.cc = set()
        service.bcc = set()


def _divert_logs() -> None:
    """Keep the libraries' messages, which contain URLs and tokens, from the application's log."""
    for name, logger in list(logging.root.manager.loggerDict.items()):
        if name.startswith(_LIBRARIES) and isinstance(logger, logging.Logger):
            logger.addFilter(_is_of_application)


def _is_of_application(record: logging.LogRecord) -> bool:
    if (logged := _diverted.get()) is not None:
        logged.append(record.getMessage())
    return logged is None
