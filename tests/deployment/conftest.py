"""The installed application, and the check for the programs that `make deployment` provides."""

import os
import shutil
from pathlib import Path

import pytest

from tests.deployment.preparing import commit_source, copy_files, follow_dockerfile
from tests.fixtures.watched import find_browser

TOOLS = """
    curl docker-compose git kubectl kubernetes-validate nginx oauth2-proxy oidc-provider-mock
    openssl prometheus promtool psql systemd-analyze
"""


def pytest_runtest_setup(item: pytest.Item) -> None:
    if not item.get_closest_marker("deployment"):
        return
    missing = [name for name in TOOLS.split() if not shutil.which(name)]
    if not missing and not find_browser():
        missing = ["Chromium"]
    if missing:
        end = pytest.fail if os.environ.get("AWA_TEST_DEPLOYMENT") == "required" else pytest.skip
        end(f"Can't find {', '.join(missing)}. Run: make deployment")


@pytest.fixture(scope="session")
def build_arguments(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    return commit_source(tmp_path_factory.mktemp("repository"))


@pytest.fixture(scope="session")
def application(tmp_path_factory: pytest.TempPathFactory, build_arguments: dict[str, str]) -> Path:
    """The image's working directory, where pip has built and installed a wheel of Awa."""
    folder = tmp_path_factory.mktemp("application")
    context = copy_files(tmp_path_factory.mktemp("context")) / "app"
    # A team has added a package, with umask 027.
    (context / "billing").mkdir(0o750)
    (context / "billing/tasks.py").touch(0o640)
    follow_dockerfile(context, folder, build_arguments)
    return folder
