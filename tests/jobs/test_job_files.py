"""Similar jobs of a file are checked together, with the result of checking each by itself."""

import json

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from awa.core.engine.inserting.published import PublishedOptions
from awa.core.errors import ValidationError
from awa.core.formats.files import File
from awa.jobs.cli import job_files

ARGS = [{}, {"n": 1}, {"n": 2}, {"n": 2**70}, {"n": "•••"}, {"n": "\ud800"}, [1], None]
TIMES = [None, "2030-01-01T00:00Z", "2031-01-01T00:00Z", "", "soon", 5]
OPTIONS = [
    {},
    {"priority": 1},
    {"priority": True},
    {"metadata": {"a": 1}},
    {"metadata": {"a": 1.0}},
    {"expires": "2030-06-01T00:00Z"},
    {"unique_opts": {"by_args": ["n"]}},
    {"id": 1, "state": "available"},
    {"task_options": False},
]
RUNS = st.tuples(
    st.sampled_from(OPTIONS),
    st.lists(
        st.tuples(st.sampled_from(ARGS[:3] * 5 + ARGS), st.sampled_from(TIMES[:3] * 5 + TIMES))
    ),
)


def jobs_in(text):
    return list(job_files.jobs_of(File("jobs", "file", data=text.encode()), {"kind": "a"}))


def outcome(text):
    try:
        return repr([(job[0], sorted(job[1].items()), job[2:]) for job in jobs_in(text)])
    except ValidationError as error:
        return error.message


@settings(deadline=None)
@given(st.lists(RUNS, max_size=4), st.sampled_from(["", "{"]))
@example([({}, [({}, None), ({"n": "•••"}, None)])], "{")
@example([({"priority": 1}, [({}, None)]), ({"priority": True}, [({}, None)])], "")
def test_runs_give_the_jobs_and_errors_of_single_jobs(runs, end):
    jobs = [options | {"args": args, "run_at": at} for options, run in runs for args, at in run]
    text = "".join(json.dumps(job) + "\n" for job in jobs) + end
    together = outcome(text)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(job_files, "RUN_MAX_CHARS", -1)
        assert together == outcome(text)


async def test_template_of_a_task_is_filled_for_each_job_of_a_run():
    jobs = jobs_in("".join(f'{{"args": {{"n": {n}}}}}\n' for n in range(3)))
    published = PublishedOptions(by_kind={"a": {"tags": ["n-{n}"], "tag_defaults": {}}})
    completed = await published.add_to(None, jobs)
    assert [job.options["tags"] for job in completed] == [["n-0"], ["n-1"], ["n-2"]]
