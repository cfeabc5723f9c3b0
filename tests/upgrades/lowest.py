"""Print the constraints of `make lowest`: our lower bounds, and constraints.txt for the rest."""

import re
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
EXTRAS = ("server", "celery", "notify", "oidc", "reload", "xlsx")
# Their versions follow from those of the packages that need them.
FOLLOWING = {
    "importlib-metadata",
    "opentelemetry-semantic-conventions",
    "psycopg-binary",
    "pydantic-core",
}
# The oldest kombu that Celery accepts, and packages whose newest releases need more than our bounds.
INDIRECT = {
    "click": "8.2.1",
    "opentelemetry-sdk": "1.24.0",
    "kombu": "5.3.0",
    "anyio": "4.10.0",
    "typing-inspection": "0.4.2",
}


def constraints():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = (one for extra in EXTRAS for one in project["optional-dependencies"][extra])
    bounds = (
        re.match(r"([\w-]+).*?>=([\d.]+)", one) for one in (*project["dependencies"], *extras)
    )
    pinned = (line.split("==") for line in (ROOT / "constraints.txt").read_text().split())
    versions = {name.lower().replace("_", "-"): version for name, version in pinned}
    versions |= INDIRECT | {bound[1]: bound[2] for bound in bounds}
    return [f"{name}=={version}" for name, version in versions.items() if name not in FOLLOWING]


if __name__ == "__main__":
    print(*constraints(), sep="\n")
