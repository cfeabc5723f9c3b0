"""The worker replaces a job's hidden arguments in its errors."""

import json
from types import SimpleNamespace

import awa
from awa.apps.worker.attempts.results import AttemptResult
from awa.apps.worker.attempts.secrets import without_secrets
from awa.core.query.redaction.job_secrets import JobSecrets
from awa.core.query.redaction.masking import DEFAULT_MASK, NO_MASK
from awa.jobs.read import detail


def attempt_with(args, mask=DEFAULT_MASK):
    secrets = JobSecrets(mask, SimpleNamespace(args=json.dumps(args), metadata=None))
    return SimpleNamespace(secrets=lambda: secrets)


def test_long_hidden_values_are_replaced_in_every_spelling():
    args = {"to": "ada@example.org", "password": "a\\b'ü12", "cards": [4111111111111111], "pin": 12}
    text = f"{args['password']} {args} {json.dumps(args['password'])}"
    ending = AttemptResult("failed", error={"kind": "OSError", "error": text})
    assert without_secrets(attempt_with(args), ending).error["error"] == (
        """••• {'to': 'ada@example.org', 'password': "•••", 'cards': [•••], 'pin': 12} "•••\""""
    )
    assert without_secrets(attempt_with(args, NO_MASK), ending) is ending


def test_values_that_only_may_be_secrets_stay_in_the_error():
    args = {"args": ["video.mp4", {"token": "hunter2"}]}
    ending = AttemptResult("failed", error={"error": "video.mp4 hunter2"})
    assert without_secrets(attempt_with(args), ending).error == {"error": "video.mp4 •••"}


async def test_parameter_named_args_is_shown_but_variadic_arguments_are_hidden(database_url, conn):
    async with awa.AsyncClient(database_url) as client:

        @client.task
        async def declared(args: list[str]) -> None: ...

        @client.task
        async def variadic(*args: str) -> None: ...

        jobs = await declared.enqueue(["a.mp4"]), await variadic.enqueue("a.mp4")
    shown = [(await detail(conn, job.id))["job"]["args"] for job in jobs]
    assert shown == [{"args": ["a.mp4"]}, {"args": "•••"}]
