"""Run the code blocks of a page in order.

Each page has its own folder and database. Python blocks share their variables and can use `await`,
as in `python -m asyncio`. Shell blocks find `awa` on the path and the database in AWA_DATABASE_URL.
"""

import ast
import asyncio
import io
import os
import re
import shutil
import signal
import sys
from collections.abc import Mapping
from contextlib import redirect_stdout
from pathlib import Path
from types import ModuleType

import psycopg
import pytest
import yaml

import awa
from tests.docs import situations
from tests.docs.fork_server import ENVIRONMENT
from tests.docs.pages import Block

COMMAND_TIMEOUT_S = 300
START_TIMEOUT_S = 300
# Another program or test run may use the port that a page names, so a free port replaces it.
PORT = re.compile(r"(?:(?<=-port )|(?<=127\.0\.0\.1:))\d+")


class Sandbox:
    """Runs the code blocks of one page. `close` stops the processes that it has started."""

    def __init__(
        self, folder: Path, database_url: str, variables: Mapping[str, str], quick_awa: Path
    ) -> None:
        self._quick_awa = quick_awa
        self._folder = folder
        self._url = database_url
        self.variables = dict(variables)
        """The environment variables of shell blocks."""
        # Dataclasses and pydantic look up the module of a class by its name.
        self._session = ModuleType("awa_docs_page")
        sys.modules[self._session.__name__] = self._session
        self._background: list[tuple[asyncio.subprocess.Process, int]] = []
        self._client = awa.AsyncClient(database_url)
        self._printed = ""
        self.outputs: dict[Block, str] = {}
        """The text that was printed for each block that shows an output."""

    async def run(self, block: Block) -> None:
        """Run a block. Raises AssertionError if it fails."""
        match block.language, block.verb:
            case _, "not":
                assert block.rest, f"{block}: give a reason for skipping it"
            case _, "save":
                (self._folder / block.rest).write_text(block.text)
            case "text", "output":
                self.outputs[block] = self._printed
            case "python", "given":
                await self._prepare(block)
            case "python", "":
                await self._python(block)
            case "sql", "":
                await self._sql(block)
            case "sh", "background":
                await self._start(block)
            case "sh", "" | "exit":
                await self._shell(block, int(block.rest or 0))
            case "yaml", "":
                yaml.safe_load(block.text)
            case "text" | "json" | "toml" | "ini" | "dockerfile", "":
                pass
            case language, words:
                raise AssertionError(f"{block}: can't run {language!r} with {words!r}")

    async def close(self) -> None:
        """Stop the background processes. Each must exit with its expected code."""
        sys.modules.pop(self._session.__name__, None)
        await self._client.close()
        codes = []
        for process, _ in reversed(self._background):  # later ones may depend on earlier ones
            if process.returncode is None:
                process.send_signal(signal.SIGTERM)
            codes.append(await asyncio.wait_for(process.wait(), COMMAND_TIMEOUT_S))
        assert codes == [code for _, code in reversed(self._background)]

    async def _prepare(self, block: Block) -> None:
        for name, *words in map(str.split, block.rest.split(",")):
            await getattr(situations, name)(self._client, *words)

    async def _python(self, block: Block) -> None:
        code = compile(
            block.text, str(block), "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, dont_inherit=True
        )
        printed = io.StringIO()
        sys.path.insert(0, str(self._folder))
        try:
            with redirect_stdout(printed):
                awaited = eval(code, self._session.__dict__)
                if awaited is not None:
                    await awaited
        finally:
            sys.path.remove(str(self._folder))
        self._printed = printed.getvalue()

    async def _sql(self, block: Block) -> None:
        async with await psycopg.AsyncConnection.connect(self._url, autocommit=True) as conn:
            cursor = await conn.execute(block.text.encode())
            rows = await cursor.fetchall() if cursor.description else []
        self._printed = "\n".join(" ".join(str(value) for value in row) for row in rows)

    async def _shell(self, block: Block, exit_code: int) -> None:
        process = await self._launch(block)
        out, err = await asyncio.wait_for(process.communicate(), COMMAND_TIMEOUT_S)
        # A response of curl has no final line break, and its retries write to stderr.
        self._printed = out.decode().removesuffix("\n") + "\n" + err.decode()
        assert process.returncode == exit_code, f"{block}:\n{block.text}\n{self._printed}"

    async def _start(self, block: Block) -> None:
        process = await self._launch(block)
        awaited = block.rest.removeprefix("until ").strip()
        assert process.stdout is not None
        self._printed = ""
        try:
            while awaited not in self._printed:
                line = await asyncio.wait_for(process.stdout.readline(), START_TIMEOUT_S)
                assert line, f"{block} ended before printing {awaited!r}: {self._printed}"
                self._printed += line.decode()
        except BaseException:
            if process.returncode is None:
                process.kill()
            await process.wait()
            raise
        # After a clean shutdown, uvicorn raises the signal again.
        code = -signal.SIGTERM if block.text.startswith("uvicorn ") else 0
        self._background.append((process, code))

    async def _launch(self, block: Block) -> asyncio.subprocess.Process:
        program = block.text.split()[0]
        if program in ("curl", "redis-server") and shutil.which(program) is None:
            pytest.skip(f"{program} is not installed")
        # The page's own database replaces the embedded server, which takes seconds to start.
        script = block.text.replace("awa --embedded ", "awa ")
        if block.verb == "background":  # the sandbox reads its output, and stops it
            script = script.replace(" > worker.log 2>&1 &", "")
        script = PORT.sub(self.variables["PAGE_PORT"], script)
        for name, latest in (
            ("OPERATION_ID", self._client.list_batch_operations),
            ("RULE_ID", self._client.list_rules),
        ):
            if name in script:
                script = script.replace(name, str((await latest(limit=1))[0]["id"]))
        if "WORKFLOW_ID" in script:
            (workflow,) = await self._client.list_jobs("is:workflow -is:child", limit=1)
            script = script.replace("WORKFLOW_ID", str(workflow.id))
        # The logs of background processes appear in the output of the test, except that uvicorn's
        # log is the only sign of its start.
        log = asyncio.subprocess.STDOUT if program == "uvicorn" else None
        return await asyncio.create_subprocess_exec(
            *("bash", "-euo", "pipefail", "-c", script),
            cwd=self._folder,
            env=self._environment(block),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=log if block.verb == "background" else asyncio.subprocess.PIPE,
        )

    def _environment(self, block: Block) -> dict[str, str]:
        programs = str(Path(sys.executable).parent)
        # Background commands get signals, and the first job shows that the installed program works.
        is_first_job = block.page == "README.md" and "worker run" in block.text
        if block.verb != "background" and not is_first_job:
            programs = f"{self._quick_awa}:{programs}"
        return {
            "PATH": f"{programs}:{os.environ['PATH']}",
            "HOME": str(self._folder),
            "PYTEST_ADDOPTS": "-p no:schemathesis",  # no page needs it, and its import is slow
            **ENVIRONMENT,
            **self.variables,
        }
