"""The database roles of the guide, and clients that use them."""

from urllib.parse import quote

import awa
from tests.conventions.walk import ROOT

GUIDE = ROOT / "docs/guide/roles.md"
PURPOSES = ("producer", "viewer", "operator", "runtime")


def url_as(url: str, role: str) -> str:
    return f"{url}{'&' if '?' in url else '?'}options={quote(f'-c role={role}')}"


def as_role(url: str, role: str) -> awa.AsyncClient:
    return awa.AsyncClient(url_as(url, role))
