"""Findings about installed packages: known vulnerabilities, and another program called awa.

Awa's requirements accept vulnerable versions, so that applications with older pins can install it.
"""

import re
from collections.abc import Iterator
from importlib import metadata
from typing import Final

from awa.monitoring.findings import Finding, Severity

# By package that Awa uses: the first version without a known vulnerability, and that vulnerability.
FIXED_IN: Final = {
    "anyio": ("4.14.2", "CVE-2026-63374"),
    "h11": ("0.16.0", "CVE-2025-43859"),
    "idna": ("3.15", "CVE-2026-45409"),
    "jinja2": ("3.1.6", "CVE-2025-27516"),
    "orjson": ("3.11.6", "CVE-2025-67221"),
    "psycopg-binary": ("3.3.9", "those of the libpq that it contains"),
    "pygments": ("2.20.0", "CVE-2026-4539"),
    "starlette": ("1.3.1", "CVE-2026-54283"),
}

# The distributions of github.com/hardbyte/awa, and what they install under the name awa.
NAMESAKES: Final = {"awa-pg": "package", "awa-cli": "command"}


def about_versions() -> Iterator[Finding]:
    """Return the findings for the packages of this program."""
    yield from _namesakes()
    outdated = []
    for name, (fixed, vulnerability) in FIXED_IN.items():
        installed = _installed(name)
        if installed and _release(installed) < _release(fixed):
            outdated.append(f"{name} {installed} ({vulnerability}, fixed in {fixed})")
    if outdated:
        yield Finding(
            "vulnerable_packages",
            Severity.WARNING,
            "Installed packages have known vulnerabilities",
            f"{', '.join(outdated)}.",
            "Upgrade them, if your application's requirements allow it.",
        )


def _namesakes() -> Iterator[Finding]:
    for name, part in NAMESAKES.items():
        if installed := _installed(name):
            yield Finding(
                "second_installation",
                Severity.WARNING,
                f"{name} {installed} is installed beside awa-jobs",
                f"It is a different job queue whose {part} is also called awa, so each "
                "installation overwrites files of the other.",
                "Give each its own virtual environment. To keep this one here, uninstall both, and "
                "install awa-jobs again; see docs/guide/install.md.",
                subject=name,
            )


def _installed(name: str) -> str | None:
    try:
        return metadata.version(name)
    except metadata.PackageNotFoundError:
        return None


def _release(version: str) -> list[int]:
    """Return the first three numbers of a version."""
    numbers = re.split(r"[^\d.]", version)[0].strip(".").split(".")
    return [int(number or 0) for number in (*numbers, "", "")[:3]]
