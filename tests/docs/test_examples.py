"""The example applications pass their own tests, and the guides quote them exactly."""

import json
import os
import socket
import subprocess
import sys

import httpx
import pytest

from tests.conventions.walk import ROOT
from tests.docs.pages import blocks, pages

QUOTED = "it is from "
EXAMPLES = sorted(path.name for path in (ROOT / "examples").iterdir() if path.is_dir())


def test_quoted_code_is_part_of_its_file():
    quotes = [one for page in pages() for one in blocks(page) if one.rest.startswith(QUOTED)]
    assert quotes
    for quote in quotes:
        assert quote.text in (ROOT / quote.rest.removeprefix(QUOTED)).read_text(), str(quote)


@pytest.mark.long
@pytest.mark.parametrize("name", EXAMPLES)
def test_example_passes_its_tests(name, database_url):
    with_pytest = ["-m", "pytest", "-q", "-p", "no:cacheprovider"]
    done = subprocess.run(
        [sys.executable, *(["run.py", "test"] if name == "django" else with_pytest)],
        cwd=ROOT / "examples" / name,
        env=os.environ | {"AWA_TEST_DATABASE_URL": database_url, "PYTEST_ADDOPTS": ""},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
def test_fastapi_example_starts_with_one_command_and_logs_its_job_as_json(database_url):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with subprocess.Popen(
        [sys.executable, ROOT / "examples/fastapi/run.py"],
        env=os.environ | {"AWA_TEST_DATABASE_URL": database_url, "PORT": str(port)},
        stderr=subprocess.PIPE,
        text=True,
    ) as shop:
        try:
            assert any("Uvicorn running" in line for line in shop.stderr)
            httpx.post(f"http://127.0.0.1:{port}/orders?email=a@example.org", timeout=60)
            sent = json.loads(next(line for line in shop.stderr if "receipt for order" in line))
        finally:
            shop.terminate()
            shop.communicate()
    assert (sent["job_id"], shop.returncode) == (1, 0)
