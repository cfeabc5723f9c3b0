"""Packages with known vulnerabilities are reported."""

import pytest

from awa.monitoring.diagnosing import version_findings
from awa.monitoring.diagnosing.version_findings import about_versions


def test_tested_versions_have_no_finding():
    assert list(about_versions()) == []


@pytest.mark.parametrize(
    ("version", "is_found"), [("3.1.5", True), ("3.1", True), ("3.10rc1", False)]
)
def test_version_below_the_fix_is_named(monkeypatch, version, is_found):
    monkeypatch.setattr(version_findings, "FIXED_IN", {"jinja2": ("3.1.6", "CVE-2025-27516")})
    monkeypatch.setattr(version_findings, "_installed", {"jinja2": version}.get)
    details = [finding.detail for finding in about_versions()]
    assert details == [f"jinja2 {version} (CVE-2025-27516, fixed in 3.1.6)."] * is_found
