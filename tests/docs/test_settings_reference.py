"""The documentation lists all environment variables, and no others."""

import re
from dataclasses import fields

from awa.core.settings import Settings, variables_of
from tests.conventions.walk import ROOT, SOURCE
from tests.docs.pages import pages, spans

PAGE = "docs/reference/settings.md"
CONTRIBUTING = "CONTRIBUTING.md"  # has the variables of the tests
VARIABLE = re.compile(r"\bAWA_[A-Z][A-Z_]*[A-Z]\b")


def test_all_environment_variables_are_documented() -> None:
    assert variables_in_code() - spans(PAGE) - spans(CONTRIBUTING) == set()


def test_documented_environment_variables_exist() -> None:
    manual = [page for page in pages() if page.name != "CHANGELOG.md"]  # it lists removed names
    named = {name for page in manual for name in VARIABLE.findall(page.read_text())}
    assert named - variables_in_code() == set()


def variables_in_code() -> set[str]:
    sources = [
        path.read_text() for path in (*SOURCE.rglob("*.py"), *(ROOT / "tests").rglob("*.py"))
    ]
    sources.append((ROOT / "Makefile").read_text())
    named = set(VARIABLE.findall("\n".join(sources)))
    named |= {variables_of(setting)[0] for setting in fields(Settings)}
    # The demo uses its own variables to configure its processes.
    return {name for name in named if not name.startswith("AWA_DEMO_")}
