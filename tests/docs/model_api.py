"""A local server with OpenAI's chat API and a scanning service, for the guide to paid APIs."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import httpx
import pytest

from tests.docs.sandbox import Sandbox

SCANNED_TEXT = "The ship leaves. It is May."


class ModelApi(HTTPServer):
    """Answers with a prompt's first sentence. The first request hits a rate limit."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.keys: list[str] = []

    def answer(self, key: str, prompt: str) -> tuple[int, dict]:
        """Return the status and the body of a response."""
        self.keys.append(key)
        if len(self.keys) == 1:
            return 429, {"error": {"message": "Too many requests."}}
        sentence = prompt.partition(": ")[2].partition(".")[0]
        message = {"role": "assistant", "content": f"{sentence}."}
        choice = {"index": 0, "message": message, "finish_reason": "stop"}
        return 200, {"id": key, "object": "chat.completion", "choices": [choice]}


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/scans":
            self._respond(202, {})
            if "endless" not in request["url"]:
                scan = {"text": SCANNED_TEXT}
                httpx.post(request["webhook"], json=scan, timeout=60, trust_env=False)
        else:
            prompt = request["messages"][0]["content"]
            self._respond(*self.server.answer(self.headers["Idempotency-Key"], prompt))

    def _respond(self, status: int, body: dict) -> None:
        content = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(content)))
        if status == 429:
            self.send_header("Retry-After", "0")
        self.end_headers()
        self.wfile.write(content)


@contextmanager
def model_api(sandbox: Sandbox) -> Iterator[ModelApi]:
    """Run the server, and point the page's code at it with a dummy key."""
    with ModelApi() as server, pytest.MonkeyPatch.context() as patch:
        url = f"http://127.0.0.1:{server.server_port}"
        for name, value in (
            ("OPENAI_BASE_URL", url),
            ("OPENAI_API_KEY", "dummy"),
            ("SCANNER_URL", f"{url}/scans"),
            ("no_proxy", "127.0.0.1"),
        ):
            patch.setenv(name, value)
            sandbox.variables[name] = value
        Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            yield server
        finally:
            server.shutdown()
