"""The generated reference is up to date and has everything public, and the site has every page."""

import inspect
import re

import pytest
from docs.tools import python_api, reference, site

import awa
from awa import bridge, testing
from tests.docs.commands import commands
from tests.docs.pages import name_of, pages, spans, text_of

GENERATED = [page for page in pages() if reference.PART.search(page.read_text())]


@pytest.mark.parametrize("page", GENERATED, ids=name_of)
def test_generated_parts_are_up_to_date(page):
    assert page.read_text() == reference.renewed(page.read_text()), "run: make wording"


def test_every_generated_part_is_on_a_page():
    used = [part["name"] for page in pages() for part in reference.PART.finditer(page.read_text())]
    assert sorted(used) == sorted(reference.PARTS)


def test_all_python_names_are_listed():
    names = {*awa.__all__, *bridge.__all__, *testing.__all__}
    for kind in (awa.AsyncClient, awa.Client, awa.Fleet, awa.Transaction, awa.Job):
        names |= {name for name in dir(kind) if not name.startswith("_")}
    api = [name_of(page) for page in pages() if page.parent.name == "api"]
    listed = {name for page in api for name in spans(page)}
    assert names - python_api.INTERNAL_MEMBERS - listed == set()


def test_all_public_functions_and_classes_have_docstrings():
    things = [getattr(module, n) for module in (awa, bridge, testing) for n in module.__all__]
    for kind in (awa.AsyncClient, awa.Fleet, awa.FunctionTask, awa.Transaction, awa.Job):
        things += [getattr(kind, name) for name in dir(kind) if not name.startswith("_")]
    described = [one for one in things if inspect.isfunction(one) or inspect.isclass(one)]
    assert [one.__qualname__ for one in described if not inspect.getdoc(one)] == []


def test_all_commands_and_options_are_listed_and_have_help():
    page = " ".join(text_of("docs/reference/cli.md").split())
    for path, command in commands():
        options = [one for one in command.params if one.opts[0][0] == "-" and not one.hidden]
        assert f"`{path}" in page
        assert command.help, path
        assert [one.name for one in options if not one.help or one.opts[0] not in page] == [], path


def test_all_endpoints_are_described():
    described = re.findall(r"^### (.*)\n\n(.*)", reference.endpoints(full=True), re.M)
    assert "`POST /api/batch-ops`" in dict(described)
    assert [endpoint for endpoint, text in described if not text] == []


def test_all_metrics_are_listed():
    listed = text_of("docs/reference/events.md")
    assert set(re.findall(r"`(awa_\w+)", listed)) >= reference.all_metrics().keys()


def test_all_pages_are_in_the_navigation():
    listed = {path for paths in site.sections().values() for path in paths}
    outside = ("src/", "docs/internals/")
    wanted = {name for name in map(name_of, pages()) if not name.startswith(outside)}
    assert listed == wanted - {"README.md", "docs/README.md"}, "list each page in docs/README.md"
