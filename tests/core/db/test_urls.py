"""URLs that were written for other libraries work, and no error contains their password."""

import traceback

import pytest
from psycopg.conninfo import conninfo_to_dict

import awa
from awa.core.db.urls import checked

SECRET = "s3cret"
AT = f"ann:{SECRET}@db:5433/app"
PARTS = {"user": "ann", "password": SECRET, "host": "db", "port": "5433", "dbname": "app"}


@pytest.mark.parametrize(
    ("url", "more"),
    [
        (f"postgresql+asyncpg://{AT}?ssl=require", {"sslmode": "require"}),
        (f"postgresql+psycopg://{AT}?sslmode=disable", {"sslmode": "disable"}),
        (f" postgis://{AT}\n", {}),
        (f"postgres://{AT}?pgbouncer=true", {}),
        (f"postgres://{AT}?pgbouncer=true&ssl=true", {"sslmode": "require"}),
        (f"postgres://{AT}?schema=public&connection_limit=1&pool_timeout=0", {}),
        (f"postgres://{AT}?sslmode=no-verify", {"sslmode": "require"}),
        (f"postgres://{AT}?ssl=no-verify", {"sslmode": "require"}),
        (f"jdbc:postgresql://db:5433/app?user=ann&password={SECRET}", {}),
        ("postgresql://db:5433/app?user=ann@x&password=a/b", {"user": "ann@x", "password": "a/b"}),
        ("postgresql://ann:a?ssl=b@db:5433/app", {"password": "a?ssl=b"}),
    ],
)
def test_pasted_url_is_translated(url: str, more: dict[str, str]) -> None:
    assert conninfo_to_dict(checked(url)) == PARTS | more


@pytest.mark.parametrize(
    ("url", "named"),
    [
        (f"postgresql://{AT}?schema=shop", "unknown parameter 'schema'"),
        (f"postgresql://db/app?password=a&{SECRET}=1", "%26"),
        (f"postgresql://db/app?sslpassword=a&pgbouncer=1&{SECRET}=1", "%26"),
        (f"postgresql://{AT}?sslmod=require", "did you mean 'sslmode'"),
        (f"mysql://{AT}", "not mysql://"),
        (f"postgresql://ann:{SECRET}%zz@db/app", "invalid"),
        (f"postgresql://ann:{SECRET}/x@db/app", "%2F"),
        (f"postgresql://ann:12/{SECRET}@db/app", "%2F"),
        (f"postgresql://ann:a@b?{SECRET}=c@db/app", "invalid"),
        (f"postgresql://ann:{SECRET}/app", "port"),
        (f"host=db password=a {SECRET}=b", "invalid"),
        (f'"postgresql://{AT}"', "invalid"),
    ],
)
@pytest.mark.parametrize("in_fleet", [False, True])
def test_invalid_url_is_explained_without_its_password(
    url: str, named: str, *, in_fleet: bool
) -> None:
    with pytest.raises(awa.ValidationError, match=named) as raised:
        awa.Fleet({"eu": url}) if in_fleet else awa.Client(url)
    assert SECRET not in "".join(traceback.format_exception(raised.value))
    error: BaseException | None = raised.value
    while error is not None:  # error trackers also follow causes that Python doesn't print
        assert SECRET not in str(error)
        error = error.__cause__ or error.__context__
