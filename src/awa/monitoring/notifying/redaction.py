"""Remove from a notice what must not leave the company.

A finding is made of names, but the value of a rule, its conditions and a tag come from jobs. They
can repeat a hidden argument, and can be URLs.
"""

import re
from collections import defaultdict
from collections.abc import Sequence
from typing import Final
from urllib.parse import quote, quote_plus

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.query.redaction.copies import without_copies
from awa.core.query.redaction.masking import MASKED, Mask
from awa.core.query.redaction.url_secrets import secret_spans
from awa.monitoring.findings import Finding

EXAMINED_MAX_JOBS: Final = 1_000
TAGGED_MAX_JOBS: Final = 50

# Ends before the punctuation of the sentence around it.
_REST: Final = r"""\S*?(?=[.,;:)”'"]*(?:\s|$))"""
_URL_PARTS: Final = (
    # A host that was cut off may be the start of a user's name or password.
    re.compile(r"(://)(?:[^\s/?#]*(?=@)|[^\s/?#@]*…)"),
    re.compile(r"((?<![^\s=]))[^\s/:@=]+:[^\s/@]+(?=@[\w.-]+[:/])"),
    re.compile(rf"(://[^\s?#]*[?#])(?=\S){_REST}"),
    # The query of a URL without a scheme, and the rest of one that contains a space.
    re.compile(rf"(\S[?&])[\w.%\[\]-]+={_REST}"),
)


def without_url_secrets(text: str) -> str:
    """Return a text without the credentials, queries and fragments of its URLs."""
    for start, end in reversed(list(secret_spans(text, lambda _: False))):
        text = f"{text[:start]}{MASKED}{text[end:]}"
    for part in _URL_PARTS:
        text = part.sub(rf"\1{MASKED}", text)
    return text


async def redacted(conn: Connection, findings: Sequence[Finding], mask: Mask) -> list[Row]:
    """Return findings as documents, without copies of the hidden values of their jobs.

    A document is `unchecked` if those jobs are gone. Its earlier text must then be kept.
    """
    quoting = [
        candidate
        for candidate in findings
        if candidate.rule_id or candidate.code in ("dominating_tag", "dominating_context")
    ]
    sources: dict[str, list[Row]] = defaultdict(list)
    if quoting and mask.names:
        params = {
            "rules": list({candidate.rule_id for candidate in quoting if candidate.rule_id}),
            "queues": [candidate.subject for candidate in quoting if not candidate.rule_id],
            "examined_max": EXAMINED_MAX_JOBS,
            "tagged_max": TAGGED_MAX_JOBS,
        }
        for row in await run.rows(conn, "notifying/quoted_jobs", params):
            sources[row["subject"]].append(row)
    documents = []
    for finding in findings:
        document = finding.for_notice()
        if rows := sources.get(finding.subject):
            spellings = _spellings(rows, mask)
            document |= {
                name: without_copies(document[name], spellings) for name in ("title", "detail")
            }
            document["unchecked"] = not any(row["is_job"] for row in rows)
        documents.append(document)
    return documents


def _spellings(rows: list[Row], mask: Mask) -> list[str]:
    """Return the hidden values of these jobs, also as URLs encode them, the longest first."""
    split_tags = (tag.partition(":") for row in rows for tag in row["tags"] or ())
    tags = [{name: value} for name, _, value in split_tags]
    plain = mask.spellings([tags, *(row[name] for row in rows for name in ("args", "metadata"))])
    encoded = []
    for text in plain:
        raw = text.encode(errors="replace")
        encoded += [quote(raw), quote(raw, safe=""), quote_plus(raw)]
    return sorted({*plain, *encoded}, key=len, reverse=True)
