"""The documentation covers all statuses and error codes of the HTTP API."""

import importlib
import inspect
import pkgutil
import re

import awa
from awa.apps.server.app import create_app
from awa.core.errors import AwaError
from awa.toolkit.cli import errors as cli
from awa.toolkit.http import errors
from tests.conventions.walk import SOURCE
from tests.docs.pages import spans, text_of

ERRORS = "docs/reference/errors.md"


def test_all_statuses_are_documented() -> None:
    page = text_of(ERRORS)
    described = create_app("postgresql:///nowhere").openapi()["paths"]
    statuses = {
        status
        for path in described.values()
        for method in path.values()
        for status in method["responses"]
    }
    statuses |= {str(status) for status in errors.STATUS_OF_CODE.values()}
    statuses = {status for status in statuses if not status.startswith("2")}
    assert [status for status in sorted(statuses) if status not in page] == []


def test_all_error_codes_are_documented() -> None:
    kinds: list[type[AwaError]] = [AwaError, *_below_class(AwaError)]
    codes = {kind.code for kind in kinds}
    codes |= set(errors.STATUS_OF_CODE)
    cli_errors = (SOURCE / "toolkit/cli/errors.py").read_text()
    codes |= set(re.findall(r'ErrorReport\(\s*"(\w+)"', cli_errors))
    codes |= set(re.findall(r'\d+: "(\w+)"', inspect.getsource(errors)))
    codes |= set(re.findall(r'problem\(\s*\d+,\s*"(\w+)"', inspect.getsource(errors)))
    documented = spans(ERRORS)
    assert sorted(codes - set(documented)) == []


def test_errors_are_documented_with_status_and_exit_code() -> None:
    page = text_of(ERRORS)
    wrong = []
    for code, status in errors.STATUS_OF_CODE.items():
        kind = next(k for k in _below_class(AwaError) if k.code == code)
        row = f"| `{code}` | `{kind.__name__}` | {status} | {cli.exit_code(kind(''))} |"
        if row not in page:
            wrong.append(row)
    assert wrong == []


def test_all_custom_sqlstates_are_documented() -> None:
    sources = "\n".join(path.read_text() for path in SOURCE.rglob("*.sql"))
    states = set(re.findall(r"ERRCODE = '(\w{5})'", sources))
    assert states
    assert states - spans(ERRORS) == set()


def _below_class(kind: type[AwaError]) -> list[type[AwaError]]:
    needs_django = ("django.admin", "django.models", "commands.migrate")
    for module in pkgutil.walk_packages(awa.__path__, "awa."):
        if not module.name.endswith(("_worker", "__main__", *needs_django)):
            importlib.import_module(module.name)
    found: list[type[AwaError]] = []
    open_ = [kind]
    while open_:
        below = open_.pop().__subclasses__()
        found += below
        open_ += below
    return [k for k in found if k.__module__.startswith("awa.")]
