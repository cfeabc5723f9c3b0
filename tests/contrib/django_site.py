"""Set up Django once per process, and connect it to the test's database."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import django
from django.conf import settings
from django.db import connection, connections
from psycopg.conninfo import conninfo_to_dict

TASKS = {
    "default": {
        "BACKEND": "awa.contrib.django.backend.AwaBackend",
        "QUEUES": ["default", "email"],
        "OPTIONS": {"max_attempts": 2},
    }
}
_ADMIN_APPS = ("admin", "auth", "contenttypes", "messages")
_TEMPLATES = {
    "BACKEND": "django.template.backends.django.DjangoTemplates",
    "APP_DIRS": True,
    "OPTIONS": {
        "context_processors": [
            "django.template.context_processors.request",
            "django.contrib.messages.context_processors.messages",
        ]
    },
}


class Staff:
    """A user who needs no tables."""

    is_active = is_staff = True

    def __init__(self, permissions: tuple[str, ...]) -> None:
        self.has_perm = {f"awa.{name}" for name in permissions}.__contains__
        self.has_module_perms = "awa".__eq__

    def get_username(self) -> str:
        return "ada"


def log_in(respond: Any) -> Any:
    """Middleware that takes the user from `Client(staff=…)`."""

    def handle(request: Any) -> Any:
        request.user = request.META["staff"]
        return respond(request)

    return handle


def set_up() -> None:
    """Configure Django as a settings module would."""
    if settings.configured:
        return
    settings.configure(
        SECRET_KEY="not secret",
        USE_TZ=True,
        INSTALLED_APPS=["awa.contrib.django", *(f"django.contrib.{app}" for app in _ADMIN_APPS)],
        ALLOWED_HOSTS=["*"],
        ROOT_URLCONF="tests.contrib.django_urls",
        STATIC_URL="/static/",
        MIDDLEWARE=[f"{__name__}.log_in", "django.contrib.messages.middleware.MessageMiddleware"],
        MESSAGE_STORAGE="django.contrib.messages.storage.cookie.CookieStorage",
        TEMPLATES=[_TEMPLATES],
        DATABASES={
            "default": {"ENGINE": "django.db.backends.postgresql"},
            "other": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"},
        },
        TASKS=TASKS,
    )
    django.setup()


def use_database(url: str) -> None:
    """Point Django's default database at this URL."""
    set_up()
    given: dict[str, Any] = conninfo_to_dict(url)
    parts = {"NAME": "dbname", "USER": "user", "PASSWORD": "password", "HOST": "host"}
    wanted = {name: given.get(part, "") for name, part in parts.items()}
    connection.settings_dict.update(wanted, PORT=str(given.get("port", "")))
    connections.databases["default"].update(wanted, PORT=str(given.get("port", "")))


def use_pool() -> None:
    """Give Django's default database a connection pool."""
    connection.settings_dict["OPTIONS"]["pool"] = {"min_size": 1, "max_size": 4}


@contextmanager
def on_database(url: str) -> Iterator[Any]:
    """Connect `django.db.connection` to this database until the block ends."""
    use_database(url)
    try:
        yield connection
    finally:
        connections.close_all()
