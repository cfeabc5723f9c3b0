"""The page about stability lists the public modules and the patches."""

from importlib.util import find_spec

from tests.conventions.internals import uses_by_module
from tests.docs.pages import first_column, spans

PAGE = "docs/reference/stability.md"


def test_public_modules_exist():
    modules = first_column(PAGE, "What is public")
    assert "awa.testing" in modules
    assert [name for name in sorted(modules) if find_spec(name) is None] == []


def test_all_replaced_methods_of_libraries_are_listed():
    uses = set().union(*uses_by_module().values())
    replaced = {use.removesuffix("=") for use in uses if use.endswith("=")}
    assert "logging.Logger.handle" in replaced
    assert replaced - spans(PAGE) == set()
