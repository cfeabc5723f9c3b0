"""The page about stability lists the public modules, the deprecated names and the patches."""

import re

from awa.core import deprecated
from tests.conventions.internals import uses_by_module
from tests.conventions.walk import SOURCE
from tests.docs.pages import first_column, spans
from tests.upgrades.surface import stored

PAGE = "docs/reference/stability.md"


def recorded(part):
    """Return the dotted names in one part of the recorded surface."""
    return set(re.findall(rf"^{part} ([\w.]+)", "\n".join(stored()), re.M))


def test_public_modules_are_those_of_the_recorded_surface():
    modules = {
        ".".join(path.relative_to(SOURCE.parent).with_suffix("").parts).removesuffix(".__init__")
        for path in SOURCE.rglob("*.py")
    }
    names = recorded("python") - first_column(PAGE, "Deprecated names")
    owners = {name.rpartition(".")[0] for name in names}
    assert first_column(PAGE, "What is public") == owners & modules


def test_deprecated_names_are_those_of_the_code():
    python = "\n".join(path.read_text() for path in SOURCE.rglob("*.py"))
    sql = (SOURCE / "core/schema/functions/compatibility/deprecated.sql").read_text()
    public_sql = set(re.findall(r"REPLACE FUNCTION (awa\.\w+)", sql)) & recorded("sql")
    assert first_column(PAGE, "Deprecated names") == {
        *re.findall(r'deprecated\.(?:warn|renamed)\(\s*"([^"]+)"', python),
        *re.findall(r"(AWA_\w+) is deprecated", python),
        *(f"create_app({name}=…)" for name in deprecated._IGNORED_BY_APP),
        *('awa.Draft(args, "email", 1)', "Draft.priority"),  # examples of `add_draft_fields`
        *(name for name, _ in deprecated.FORMER_METRICS.values()),
        *public_sql,
    }


def test_all_replaced_methods_of_libraries_are_listed():
    uses = set().union(*uses_by_module().values())
    replaced = {use.removesuffix("=") for use in uses if use.endswith("=")}
    assert "logging.Logger.handle" in replaced
    assert replaced - spans(PAGE) == set()
