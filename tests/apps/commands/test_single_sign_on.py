"""`awa serve --authenticate` lets a function of the application decide who somebody is."""

import httpx
import orjson
import pytest
from psycopg.conninfo import conninfo_to_dict

LOGIN = """
def who(request: OnlyForTypeCheckers):
    return ("zoe", "operator") if request.headers.get("authorization") == "Bearer zoe" else None
"""
DJANGO_LOGIN = """
from django.conf import settings
from django.db import connection

settings.configure(DATABASES={"default": %r})

def who(request):
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid()::text, 'viewer'")
        return cursor.fetchone()
"""
SERVE = ("--json", "serve", "--port", "0", "--authenticate")


@pytest.mark.parametrize("is_fleet", [False, True])
def test_function_replaces_the_login_link(start, tmp_path, database_url, is_fleet):
    (tmp_path / "login.py").write_text(LOGIN)
    fleet = {"AWA_DATABASE_URL": "", "AWA_DATABASES": f"eu={database_url}"} if is_fleet else {}
    started = orjson.loads(start(*SERVE, "login:who", **fleet).line())
    assert (started["token"], started["login_url"]) == (None, None)
    with httpx.Client(base_url=started["url"], timeout=60) as http:
        assert http.get("/healthz").status_code == 200
        assert http.get("/metrics").status_code == 401
        http.headers["authorization"] = "Bearer zoe"
        assert http.get("/api/session").json()["actor"] == "zoe"
        assert http.post("/api/queues/a/pause").json()["error"]["details"]["reason"] == "csrf"


def test_function_outlives_a_lost_connection_of_django(start, tmp_path, database_url, rows):
    options = conninfo_to_dict(database_url)
    name = options.pop("dbname")
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": name, "OPTIONS": options}
    (tmp_path / "login.py").write_text(DJANGO_LOGIN % database)
    url = orjson.loads(start(*SERVE, "login:who").line())["url"] + "/api/session"
    rows(f"SELECT pg_terminate_backend({httpx.get(url, timeout=60).json()['actor']}, 60000)")
    assert httpx.get(url, timeout=60).status_code == 200


@pytest.mark.parametrize(
    ("spec", "cause"),
    [
        ("", "doesn't name a module"),
        ("json", "doesn't name a module"),
        ("nowhere:who", "no module 'nowhere'"),
        ("json:who", "has no 'who'"),
        ("os:sep", "isn't a function"),
        ("os:getcwd", "of one argument"),
        ("broken_login:who", "KeyError: 'ISSUER'"),
    ],
)
def test_server_does_not_start_without_the_function(awa, tmp_path, monkeypatch, spec, cause):
    (tmp_path / "broken_login.py").write_text("{}['ISSUER']")
    monkeypatch.syspath_prepend(tmp_path)
    ran = awa(*SERVE, spec)
    assert ran.code != 0
    assert cause in ran.error["message"]
