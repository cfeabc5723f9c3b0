"""A role that each connection assumes after its login, as with Django's `assume_role`.

The connection string has it as a start-up option, so that any driver can use the string. Poolers
refuse or drop that option, so Awa takes it out again, and sets the role as Django does.
"""

import re
from typing import Final

from psycopg.conninfo import conninfo_to_dict, make_conninfo

_MARK: Final = "awa.assume_role=on"
_OPTIONS: Final = re.compile(rf"(?:^| )-c role=((?:\\.|\S)+) -c {re.escape(_MARK)}(?!\S)")


def added(options: str, role: str) -> str:
    """Return libpq's parameter `options` with this role."""
    escaped = re.sub(r"([\\\s])", r"\\\1", role)
    return f"{options} -c role={escaped} -c {_MARK}".strip()


def split(conninfo: str) -> tuple[str, str | None]:
    """Return a connection string without its assumed role, and that role."""
    params = conninfo_to_dict(conninfo) if _MARK in conninfo else {}
    if not (found := _OPTIONS.search(options := str(params.get("options")))):
        return conninfo, None
    params["options"] = _OPTIONS.sub("", options) or None
    return make_conninfo("", **params), re.sub(r"\\(.)", r"\1", found[1])
