"""The source distribution is complete, and a wheel that is built from it works by itself."""

import os
import re
import subprocess
import sys
import sysconfig
import tarfile
import venv
from email import message_from_string
from zipfile import ZipFile

import pytest

from tests.conventions.walk import ROOT, SOURCE, name_of, written_files

APPLICATION = """
import asyncio, sys
import awa

assert awa.__file__.startswith(sys.prefix), awa.__file__
client = awa.AsyncClient()

@client.task(queue="mail")
async def greet(name: str) -> str:
    return f"Hello, {name}"

async def main():
    async with client:
        job = await greet.enqueue("Ada")
        await client.start(["slow"])
        move = await client.submit_batch_operation("move_queue", {"queue": "slow"}, {"kind": "greet"})
        print((await client.wait_batch_operation(move["id"], timeout=120))["processed"])
        print(await client.result(job, timeout=120))

asyncio.run(main())
"""


def output(*command, cwd, **variables):
    ran = subprocess.run(
        command, cwd=cwd, env=os.environ | variables, capture_output=True, text=True, check=False
    )
    assert ran.returncode == 0, ran.stderr
    return ran.stdout


def build(target, source, folder):
    output(sys.executable, "-m", "hatchling", "build", "-t", target, "-d", folder, cwd=source)
    (built,) = folder.iterdir()
    return built


@pytest.fixture(scope="module")
def unpacked(tmp_path_factory):
    folder = tmp_path_factory.mktemp("unpacked")
    with tarfile.open(build("sdist", ROOT, tmp_path_factory.mktemp("sdist"))) as archive:
        archive.extractall(folder)
    (source,) = folder.iterdir()
    return source


@pytest.mark.long
def test_the_source_distribution_has_what_the_tests_need(unpacked):
    needed = ["Makefile", "constraints.txt", "CONTRIBUTING.md", "ARCHITECTURE.md", ".ci/run"]
    needed += [name_of(path) for path in written_files() if path.parent != ROOT]
    assert {"docs", "bench", "tests"} <= {name.partition("/")[0] for name in needed}
    lacking = [name for name in needed if not (unpacked / name).exists()]
    assert [name for name in lacking if not name.startswith("bench/results/")] == []


@pytest.mark.long
def test_the_description_links_to_no_local_file(unpacked):
    description = message_from_string((unpacked / "PKG-INFO").read_text()).get_payload()
    assert re.findall(r"\]\((?!https://).*", description) == []
    assert "tutorial (`docs/guide/tutorial.md`)" in description


@pytest.mark.long
def test_a_wheel_moves_and_runs_a_job_outside_the_checkout(unpacked, tmp_path, empty_database_url):
    wheel = build("wheel", unpacked, tmp_path / "dist")
    with ZipFile(wheel) as archive:
        packed = set(archive.namelist())
    files = [path for path in SOURCE.rglob("*") if path.is_file() and path.suffix != ".pyc"]
    assert {str(path.relative_to(SOURCE.parent)) for path in files} <= packed
    venv.create(tmp_path / "venv", symlinks=True)
    python = tmp_path / "venv/bin/python"
    install = ["--python", python, "install", "--no-deps", "--no-index", "--no-compile", wheel]
    output(sys.executable, "-m", "pip", *install, cwd=tmp_path)
    # This lends the dependencies. Python doesn't follow the .pth file of the checkout from there.
    (packages,) = tmp_path.glob("venv/lib/*/site-packages")
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    outside = {"cwd": tmp_path, "PYTHONPATH": "", "AWA_DATABASE_URL": empty_database_url}
    assert "Created" in output(python.with_name("awa"), "migrate", **outside)
    assert output(python, "-c", APPLICATION, **outside) == "1\nHello, Ada\n"


def test_no_text_fetches_awa_from_an_index():
    texts = [path for path in written_files() if path.suffix in (".py", ".md", ".html")]
    fetching = re.compile(r"""pip install[ \w-]* ['"]?awa-jobs""")
    assert [name_of(path) for path in texts if fetching.search(path.read_text())] == []
