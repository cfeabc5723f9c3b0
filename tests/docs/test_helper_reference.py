"""The documentation covers the bridges, the test helpers and the framework integrations."""

import inspect
from typing import Any

import pytest

from awa import testing
from awa.bridge.recognise import ASYNC, BLOCKING
from awa.contrib import starlette
from awa.contrib.django.backend import OPTIONS
from awa.testing import databases, fixtures
from awa.testing.enqueued import EnqueuedOptions
from tests.docs.pages import spans, text_of

BRIDGES = "docs/guide/bridges.md"
TESTING = "docs/guide/testing.md"
DJANGO = "docs/guide/django.md"
HELPERS = "docs/reference/api/testing.md"
INTEGRATIONS = "docs/reference/api/integrations.md"


@pytest.mark.parametrize("function", [testing.drain, testing.run_job, starlette.lifespan])
def test_all_parameters_are_documented(function: Any) -> None:
    page = INTEGRATIONS if function is starlette.lifespan else HELPERS
    assert inspect.signature(function).parameters.keys() - spans(page) <= {"options"}


def test_assert_enqueued_parameters_are_documented() -> None:
    assert EnqueuedOptions.__annotations__.keys() - spans(HELPERS) == set()


def test_all_fixtures_and_database_helpers_are_documented() -> None:
    documented = spans(TESTING)
    given = {name for name in vars(fixtures) if name.startswith("awa_")}
    helpers = {
        name
        for name, value in vars(databases).items()
        if inspect.isfunction(value) and value.__module__ == databases.__name__
    }
    assert given
    helpers -= {"elsewhere", "empty"}  # internal
    assert (given | {name for name in helpers if not name.startswith("_")}) - documented == set()
    assert databases.SERVER_VARIABLE in documented


def test_all_supported_libraries_are_documented() -> None:
    page = text_of(BRIDGES)
    accepted = f"{ASYNC}, {BLOCKING}"
    for library in ("psycopg", "asyncpg", "psycopg2", "SQLAlchemy", "django"):
        assert library in accepted
        assert library in page


def test_django_backend_options_are_documented() -> None:
    assert OPTIONS - spans(DJANGO) == set()
