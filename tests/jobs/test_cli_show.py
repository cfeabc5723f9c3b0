"""`awa job show` is about the application's job, and not about Awa's bookkeeping."""

import traceback

import pytest

import awa as library
from awa.jobs.cli.frames import without_own_frames
from awa.testing import drain_sync


@pytest.fixture
def producer(database_url):
    with library.Client(database_url) as client:
        yield client


@pytest.fixture
def failed(producer):
    @producer.task(max_attempts=1)
    def parse() -> None:
        library.JobFilter.parse({"queu": "mail"})

    metadata = {"order": 7, "_awa_context": {"tenant": "acme"}}
    job = producer.insert(parse.draft(), timeout=60, metadata=metadata)
    drain_sync(producer)
    return str(job.id)


def test_own_metadata_and_frames_are_only_in_json(awa, failed):
    out = awa("job", "show", failed).out
    document = awa("--json", "job", "show", failed).document
    assert "_awa_" not in out
    assert '"order"' in out
    assert "acme" in out
    assert "_awa_timeout" in document["metadata"]
    assert "in parse" in out
    assert "filter.py" not in out
    assert "filter.py" in document["errors"][0]["traceback"]
    assert "retried" not in out


def test_job_names_who_retried_it_last(awa, producer, failed):
    awa("job", "retry", failed)
    assert "It was retried by " in awa("job", "show", failed).out
    drain_sync(producer)
    producer.submit_batch_operation("retry", {}, {"ids": [int(failed)]}, actor="bob")
    drain_sync(producer)
    retry = awa("--json", "job", "show", failed).document["whereabouts"]["last_retry"]
    assert retry["by"].startswith("bob")
    assert retry["operation_id"] in awa("job", "show", failed).out


@pytest.mark.parametrize(
    ("path", "is_shown"),
    [
        ("/venv/lib/python3.14/site-packages/awa/workflows/calls/steps.py", False),
        (r"C:\venv\Lib\site-packages\awa\core\job.py", False),
        ("/srv/awa/core/job.py", True),
        ("/venv/lib/python3.14/site-packages/awatools/core.py", True),
    ],
)
@pytest.mark.parametrize("is_grouped", [False, True])
def test_frames_from_another_machine_are_recognised(path, is_shown, is_grouped):
    with pytest.raises(KeyError) as raised:
        exec(compile("{}['key']", path, "exec"))
    error = ExceptionGroup("all", [raised.value]) if is_grouped else raised.value
    text = without_own_frames("".join(traceback.format_exception(error)))
    assert (path in text) is is_shown
    assert "exec(compile(" in text
    assert "KeyError: 'key'" in text


def test_unknown_argument_is_not_called_an_unknown_kind(awa, producer, failed):
    job = producer.insert({"text": "hello"}, kind="render")

    @producer.task
    def render(body: str = "") -> None: ...

    drain_sync(producer)
    out = awa("job", "show", str(job.id)).out
    assert "has no argument 'text'" in " ".join(out.split())
    assert "UnknownJobKind" not in out
    assert "ValidationError: " in awa("job", "show", failed).out
