"""A Django task stores its defaults, so rules see them, and still gets the call as it was made."""

from datetime import UTC, datetime

import pytest

import awa

NOTHING = object()


def summarize(document, tokens=600):
    return [document, tokens]


def with_new_default(document, tokens=900):
    return [document, tokens]


def without_tokens(document):
    return [document]


def with_any_keywords(document, **options):
    return [document, options]


def with_required_tokens(document, tokens):
    return [document, tokens]


def positional(document, tokens=600, /, sizes=(1, 2), since=NOTHING, *rest, strict=False):
    return [document, tokens, type(sizes).__name__, since is NOTHING, rest, strict]


def with_secrets(
    api_key="old-key",
    url="postgresql://crm:old-password@db/crm",
    headers={"Authorization": "old-header"},  # noqa: B006
    model="small",
    max_tokens=20_000_000,
):
    return [api_key, url, headers, model, max_tokens]


@pytest.fixture
def deploy(jobs, monkeypatch):
    """Give one path the task of another function."""

    def deploy(function):
        monkeypatch.setattr(function, "__qualname__", "TASK")
        task = jobs.task(function)
        monkeypatch.setitem(globals(), "TASK", task)
        return task

    return deploy


def test_quota_charges_the_default(deploy, work, database_url):
    task = deploy(summarize)
    quota = {"rate_limit": 1000, "rate_period_seconds": 600, "cost": "arg:kwargs.tokens"}
    with awa.Client(database_url) as client:
        client.create_rule("limit", quota, {"kind": task.module_path})
    for document in range(3):
        task.enqueue(document)
    assert len(work(datetime.now(UTC))) == 1


@pytest.mark.parametrize(
    ("function", "returned"),
    [
        (summarize, [7, 600]),
        (with_new_default, [7, 600]),
        (with_required_tokens, [7, 600]),
        (without_tokens, [7]),
        (with_any_keywords, [7, {}]),
    ],
)
def test_job_keeps_its_default_unless_the_parameter_is_gone(deploy, work, function, returned):
    deploy(summarize).enqueue(7)
    deploy(function)
    assert [ran.job.result for ran in work()] == [returned]


@pytest.mark.parametrize("call", [{"tokens": 600}, {}], ids=["passed", "edited"])
def test_passed_argument_is_never_dropped(deploy, work, database_url, call):
    result = deploy(summarize).enqueue(7, **call)
    if not call:
        with awa.Client(database_url) as client:
            client.edit_job_args(int(result.id), set={"kwargs.tokens": 5})
    deploy(without_tokens)
    (ran,) = work(datetime.now(UTC))
    assert isinstance(ran.exception, TypeError)


def test_task_and_result_have_the_call_as_it_was_made(deploy, work, database_url):
    task = deploy(positional)
    results = [task.enqueue(1), task.enqueue(2), task.enqueue(3, 4, [], 5, 6)]
    stored = task.get_result(results[0].id)
    assert (stored.args, stored.kwargs) == (results[0].args, results[0].kwargs) == ([1], {})
    with awa.Client(database_url) as client:
        edited = client.edit_job_args(int(results[1].id), set={"kwargs.tokens": 5})
    # A stored tuple would reach a worker with another default as a list.
    assert edited.args["kwargs"] == {"document": 2, "tokens": 5, "strict": False}
    assert [ran.job.result for ran in work()] == [
        [1, 600, "tuple", True, [], False],
        [2, 5, "tuple", True, [], False],
        [3, 4, "list", False, [6], False],
    ]


def test_secret_default_is_not_stored_and_comes_from_the_worker(deploy, work, monkeypatch):
    deploy(with_secrets).enqueue()
    monkeypatch.setattr(with_secrets, "__defaults__", ("new", "newer", {}, "small", 20_000_000))
    (ran,) = work()
    assert ran.job.args["kwargs"] == {"model": "small", "max_tokens": 20_000_000}
    assert ran.job.result == ["new", "newer", {}, "small", 20_000_000]
