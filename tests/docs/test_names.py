"""Every name of Awa that the manual mentions exists."""

import re
import subprocess
import sys
from importlib import import_module
from pathlib import Path
from types import ModuleType

import pytest

import awa
from awa.contrib.django.clients import DjangoClient
from tests.conventions.walk import SOURCE
from tests.docs.pages import name_of, pages

MENTION = re.compile(r"(?<![\w./:-])(awa|client|fleet|tx|job|task)((?:\.[A-Za-z_]\w*)+)")
OWNERS = {
    "awa": [awa],
    "client": [awa.AsyncClient(), awa.Client(), DjangoClient],
    "fleet": [awa.Fleet({"eu": "postgresql://"})],
    "tx": [awa.Transaction],
    "job": [awa.Job],
    "task": [awa.FunctionTask],
}
MANUAL = ("README.md", "docs/guide/", "docs/reference/", "docs/explain/")
PERMISSION = re.compile(r"awa\.(view|change|delete)_(job|queue)")  # Django derives these


def exists(owner, names):
    for name in names:
        if not hasattr(owner, name) and hasattr(owner, "__path__"):
            try:
                import_module(f"{owner.__name__}.{name}")
            except ModuleNotFoundError:
                return False
        if not isinstance(owner, ModuleType):  # the rest belongs to a value
            return name in dir(owner) or name in getattr(owner, "__annotations__", ())
        if not hasattr(owner, name):
            return False
        owner = getattr(owner, name)
    return True


def text_about_awa(page):
    """Leave out the first column of the tables that compare another library with Awa."""
    text = page.read_text()
    return re.sub(r"(?m)^\|[^|]*", "", text) if page.name.startswith("from-") else text


@pytest.mark.filterwarnings("ignore::DeprecationWarning")  # the upgrade guide lists old names
def test_names_in_the_manual_exist():
    sql, python = ("".join(map(Path.read_text, SOURCE.rglob(glob))) for glob in ("*.sql", "*.py"))
    # Objects of the schema, and texts such as the names of loggers and span attributes.
    others = {*re.findall(r"\bawa\.\w+", sql), *re.findall(r'"(awa\.[\w.]+)"', python)}
    missing = {
        (name_of(page), found[0])
        for page in pages()
        if name_of(page).startswith(MANUAL)
        for found in MENTION.finditer(text_about_awa(page))
        if not any(exists(owner, found[2].split(".")[1:]) for owner in OWNERS[found[1]])
        and others.isdisjoint({found[0], ".".join(found[0].split(".")[:2])})
        and not PERMISSION.fullmatch(found[0])
    }
    assert sorted(missing) == []


def test_modules_need_no_import_of_their_own():
    program = "import awa; assert 'asgi' not in dir(awa); awa.asgi.create_app, awa.testing.drain"
    subprocess.run([sys.executable, "-c", program], check=True)
