"""A local server with OpenAI's chat API, for the pages that use its SDK."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest

PROMPT_MAX_CHARS = 10_000


class ModelApi(HTTPServer):
    """Answers with a prompt's first sentence. The second request hits a rate limit."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.keys: list[str] = []

    def answer(self, key: str, prompt: str) -> tuple[int, dict]:
        """Return the status and the body of a response."""
        self.keys.append(key)
        if len(self.keys) == 2:
            return 429, {"error": {"message": "Too many requests."}}
        if len(prompt) > PROMPT_MAX_CHARS:
            return 400, {"error": {"message": "The prompt is too long."}}
        sentence = prompt.partition(": ")[2].partition(".")[0]
        message = {"role": "assistant", "content": f"{sentence}."}
        choice = {"index": 0, "message": message, "finish_reason": "newer_than_the_sdk"}
        return 200, {"id": key, "object": "chat.completion", "choices": [choice]}


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        prompt = request["messages"][0]["content"]
        status, body = self.server.answer(self.headers["Idempotency-Key"], prompt)
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        if status == 429:
            self.send_header("Retry-After", "0")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


@contextmanager
def model_api() -> Iterator[ModelApi]:
    """Run the server, and point the SDK at it with a dummy key."""
    with ModelApi() as server, pytest.MonkeyPatch.context() as patch:
        patch.setenv("OPENAI_BASE_URL", f"http://127.0.0.1:{server.server_port}")
        patch.setenv("OPENAI_API_KEY", "dummy")
        patch.setenv("no_proxy", "127.0.0.1")
        Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            yield server
        finally:
            server.shutdown()
