"""The text and the JSON document of a notice."""

import re
from dataclasses import dataclass
from datetime import datetime
from typing import Final, TypedDict
from urllib.parse import quote, urlencode
from uuid import UUID

from awa.core.db.run import Row
from awa.core.units.formatting import format_span
from awa.core.webhooks import inert
from awa.monitoring.findings import and_more
from awa.monitoring.notifying.redaction import without_url_secrets
from awa.toolkit.hints import for_database, mentions_command

# PagerDuty accepts 1,024 characters in all.
TITLE_MAX_CHARS: Final = 150
DETAIL_MAX_CHARS: Final = 300
LISTED_MAX_OTHERS: Final = 10
# Suggested searches need this term as it is. Its ">" neither begins a line nor closes a tag.
_ATTEMPTS_TERM: Final = "attempt:>="
# The last word of a shortened text. A longer run of characters, such as JSON, is cut anywhere.
_CUT_WORD: Final = re.compile(r"\s+\S{0,60}\Z")


class ShownFinding(TypedDict):
    """The part of a finding that a notice contains, shortened and without the secrets of URLs."""

    code: str
    severity: str
    job_id: int | None
    rule_id: str | None
    subject: str
    queues: list[str]
    kind: str | None
    title: str
    detail: str
    next_step: str
    command: str


class NoticeDocument(TypedDict):
    """The JSON that a webhook receives. The beginning and the end of an episode share their id."""

    event: str
    text: str
    id: UUID
    began_at: datetime
    ended_at: datetime | None
    link: str | None
    database: str | None
    finding: ShownFinding
    more: int
    others: list[ShownFinding]


@dataclass(frozen=True, slots=True)
class Message:
    """A notice as people read it, and as programs do."""

    title: str
    body: str
    document: NoticeDocument

    @property
    def has_ended(self) -> bool:
        """Whether the notice is the end of its episode."""
        return self.document["ended_at"] is not None


def compose(notice: Row, console_url: str | None) -> Message:
    """Return the message for a row of awa.notices."""
    finding = notice["finding"]
    database = notice["database"]
    has_ended = notice["event"] == "ended"
    shown = _shown(finding, database)
    others = [_shown(other, database) for other in finding.get("others", ())]
    more = finding.get("more", 0)
    link = console_url and _link(console_url, finding, database)
    if has_ended:
        label = "Ended"
        lines = [*_ending(notice), link]
    else:
        label = finding["severity"].capitalize()
        lines = [shown["detail"], shown["next_step"], shown["command"]]
        if offer := finding["offer"]:
            command = for_database(offer["command"], database)
            lines += [_short(offer["purpose"], TITLE_MAX_CHARS), _exact(command)]
        if console_url and finding["rule_id"] and finding["job_id"]:
            lines.append(_link(console_url, finding | {"rule_id": None}, database))
        lines += [link, *(f"Also: {other['title']}" for other in others[:LISTED_MAX_OTHERS])]
    where = f" in {inert(database)}" if database else ""
    title = f"{label}{where}: {and_more(shown['title'], more)}"
    if finding.get("is_shared"):
        title += ", and all that were reported with it"
    body = "\n".join(filter(None, lines))
    document: NoticeDocument = {
        "event": f"finding.{notice['event']}",
        "text": f"{title}\n{body}",
        "id": notice["episode"],
        "began_at": notice["began_at"],
        "ended_at": notice["at"] if has_ended else None,
        "link": link,
        "database": database,
        "finding": shown,
        "more": more,
        "others": others,
    }
    return Message(title, body, document)


def _ending(notice: Row) -> list[str]:
    lasted = format_span((notice["at"] - notice["began_at"]).total_seconds())
    lines = [
        notice.get("outcome") or f"It was reported for {lasted}.",
        notice.get("remaining_jobs"),
    ]
    if codes := notice["finding"].get("still_reported"):
        lines.append(f"The doctor still reports: {', '.join(codes)}.")
    return [_short(line, DETAIL_MAX_CHARS) for line in lines if line]


def _shown(finding: Row, database: str | None) -> ShownFinding:
    return {
        "code": finding["code"],
        "severity": finding["severity"],
        "job_id": finding["job_id"],
        "rule_id": finding["rule_id"],
        "subject": without_url_secrets(finding["subject"]),
        "queues": [without_url_secrets(name) for name in finding["queues"]],
        "kind": finding["kind"] and without_url_secrets(finding["kind"]),
        "title": _short(finding["title"], TITLE_MAX_CHARS),
        "detail": _short(finding["detail"], DETAIL_MAX_CHARS),
        "next_step": _whole_step(for_database(finding["next_step"], database)),
        "command": _exact(for_database(finding["command"], database)),
    }


def _short(text: str, max_chars: int) -> str:
    text = without_url_secrets(text)
    if len(text) > max_chars:
        text = _CUT_WORD.sub(" ", text[: max_chars - 1], count=1) + "…"
    return _ATTEMPTS_TERM.join(map(inert, text.split(_ATTEMPTS_TERM)))


def _whole_step(next_step: str) -> str:
    """Refer to the doctor if a command would be changed, because it would select other jobs."""
    shown = _short(next_step, DETAIL_MAX_CHARS)
    if shown != next_step and mentions_command(next_step):
        return "For the next step, run: awa doctor"
    return shown


def _exact(command: str) -> str:
    """Leave out a command that would have to be changed, because it would do something else."""
    return command if command == _short(command, TITLE_MAX_CHARS) else ""


def _link(console_url: str, finding: Row, database: str | None) -> str:
    if finding["rule_id"]:
        path = f"rules/{finding['rule_id']}"
    elif finding["job_id"]:
        path = f"jobs/{finding['job_id']}"
    elif finding["kind"]:
        path = f"kind?{_name_query(finding['kind'])}"
    elif len(finding["queues"]) == 1:
        path = f"queue?{_name_query(finding['queues'][0])}"
    else:
        path = finding["page"]
    member = f"/db/{quote(database)}" if database else ""
    return f"{console_url.rstrip('/')}{member}/{path}"


def _name_query(name: str) -> str:
    """Return the query for a name, encoded further if a chat would read it as markup."""
    query = urlencode({"name": without_url_secrets(name)})
    return query if query == inert(query) else query.replace("_", "%5F").replace("~", "%7E")
