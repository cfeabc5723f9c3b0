"""Files as people save them give the result of a clean file, or an error that names the cause."""

import gzip
import io
import json
import os
import subprocess
import sys
import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from awa.core.errors import ValidationError
from awa.core.fleet import config
from awa.core.formats import files, json_objects
from awa.core.json import loads_strictly
from awa.core.lists.list_files import ListReader
from awa.jobs.cli import job_files
from awa.toolkit.cli.values import json_object
from awa.toolkit.http.tokens import hash_token, tokens_from_environment

SAVED = {
    "utf-8": str.encode,
    "mark and CRLF": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "CR": lambda text: text.replace("\n", "\r").encode(),
}
NOT_UTF_8 = ["cp1252", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le"]
JOBS = [
    {"kind": "mail", "args": {"to": "Zoë 🙂"}},
    {"kind": "sms", "args": {"n": 0.1, "id": 2**70 + 1}},
]
LINES = "".join(json.dumps(job, ensure_ascii=False) + "\n" for job in JOBS)
TOKEN = "made-up-token-0123456789"
CANCEL = ("batch-ops", "preview", "--op-kind", "cancel", "--filter")


@pytest.fixture
def save(tmp_path):
    def write(content, name="input"):
        path = tmp_path / name
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        path.chmod(0o600)
        return str(path)

    return write


def jobs_in(path, **defaults):
    jobs = job_files.jobs_of(files.File(path, "file"), defaults)
    return [{"kind": job.options["kind"], "args": json.loads(job.args_json)} for job in jobs]


@pytest.mark.parametrize("name", ["input", "input.GZ"])
@pytest.mark.parametrize("how", SAVED)
def test_every_reader_takes_utf_8_however_it_was_saved(how, name, save, monkeypatch):
    def saved(text):
        data = SAVED[how](text)
        return save(data if name == "input" else gzip.compress(data), name)

    assert jobs_in(saved(LINES)) == JOBS
    assert json_object("@" + saved('{\n"tag": "é"}\n'), "--filter") == {"tag": "é"}
    path = saved(f"# für Ada\nada : Operator : {TOKEN}\n")
    assert tokens_from_environment({"AWA_API_TOKENS_FILE": path}).find(TOKEN).actor.name == "ada"
    monkeypatch.setenv("AWA_CONTEXT", saved('# é\nDATABASE_URL = "postgresql:///a"\n'))
    assert config.read_context() == {"database_url": "postgresql:///a"}


@pytest.mark.parametrize("encoding", NOT_UTF_8)
def test_every_reader_refuses_other_encodings_with_the_same_error(encoding, save, monkeypatch):
    path = save(("é\n17\n" if encoding == "cp1252" else "17\n18\n").encode(encoding))
    monkeypatch.setenv("AWA_CONTEXT", path)
    for read in (
        lambda: jobs_in(path),
        lambda: json_object(f"@{path}", "--filter"),
        lambda: tokens_from_environment({"AWA_API_TOKENS_FILE": path}),
        lambda: ListReader(files.File(path, "values_from"), "order_id").read(),
        config.read_context,
    ):
        with pytest.raises(ValidationError, match=r"input.*: it is not UTF-8 text") as refused:
            read()
        assert "save it as UTF-8" in refused.value.hint


def test_only_the_name_decides_whether_a_file_is_unpacked(save):
    with pytest.raises(ValidationError, match="not UTF-8") as refused:
        jobs_in(save(gzip.compress(LINES.encode())))
    assert ".gz" in refused.value.hint
    for content in (LINES, gzip.compress(LINES.encode())[:-9]):
        with pytest.raises(ValidationError, match="gzip data"):
            jobs_in(save(content, "input.gz"))


@pytest.mark.parametrize("indent", [None, 1])
def test_values_are_exact_in_every_layout(indent, save):
    args = {"a\0": "\0", "n": [-(2**200), 1.0, 1e22, -0.0, 5e-324], "s": '🙂\\"},{"', "e": [{}, []]}
    file = files.File(save(json.dumps([args], indent=indent)), "file")
    ((_, read),) = json_objects.objects_of(file, wrapper="jobs", max_chars=1000, hint="")
    assert repr(read) == repr(args)


@pytest.mark.parametrize("space", [" ", "\n"])
@pytest.mark.parametrize(
    "value",
    [
        *('"\\ud800"', '"\\ud800\\u0041"', '"\\udc00"', '{"a": 1, "a": 1}', "9007199254740993.0"),
        *("1e400", "NaN", "01", "[1,]", "secret", pytest.param("1" * 5000, id="long")),
        *("+15550100", "+0.5", "-007", "1_000", "1.", ".5", "\N{FULLWIDTH DIGIT SEVEN}", "-inf"),
    ],
)
def test_values_that_would_change_are_refused_in_every_layout(value, space, save):
    with pytest.raises(ValidationError, match="line 2 of") as refused:
        jobs_in(save(f'[{{"kind": "a"}},\n{{"kind": "a",{space}"args": {{"a": {value}}}}}]'))
    assert "secret" not in refused.value.message


@pytest.mark.parametrize(
    "text",
    [
        json.dumps(JOBS),
        json.dumps(JOBS, indent=4),
        json.dumps({"jobs": JOBS}, indent=1),
        "".join(json.dumps(job, indent=2) for job in JOBS),
        "".join(json.dumps([job]) + "\n" for job in JOBS),
        LINES.replace("\n", ",\n\n"),
        ",".join(json.dumps(job, indent=2) for job in JOBS) + "\x1a",
        "[" + "".join(json.dumps(job, indent=2) + "," for job in JOBS) + "]",
        f"[{json.dumps(JOBS[0], indent=2)}\n,{json.dumps(JOBS[1])},\n]",
        ",".join(json.dumps({"Jobs": [job]}) for job in JOBS),
        LINES.replace("\n", "\n\ufeff"),
        LINES.replace("kind", "Kind").replace("args", "ARGS"),
    ],
)
def test_every_layout_gives_the_same_jobs(text, save):
    assert jobs_in(save(text)) == JOBS


@given(
    st.lists(st.dictionaries(st.text(max_size=3), st.text() | st.floats(-1e30, 1e30) | st.none())),
    st.sampled_from([None, 2]),
    st.sampled_from(list(SAVED)),
)
def test_objects_may_be_cut_anywhere_by_the_end_of_a_block(objects, indent, how):
    data = SAVED[how](json.dumps(objects, indent=indent))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(files, "PART_MAX_CHARS", 3)
        patch.setattr(json_objects, "AHEAD_CHARS", 1)
        patch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(data)))
        found = json_objects.objects_of(
            files.File("-", "file"), wrapper="jobs", max_chars=10**6, hint=""
        )
        assert [value for _, value in found] == objects


@pytest.mark.parametrize(
    ("content", "says"),
    [
        (LINES.encode() + '{"kind": "é"}'.encode("cp1252"), "line 3 .* not UTF-8"),
        (LINES.encode() + '{"kind": "a"}'.encode("utf-16-le"), "not UTF-8"),
        (b"PK\x03\x04\x14\x00", "not UTF-8"),
        ('{"kind":\n"a"}1', "line 2 .* not a JSON object"),
        ('{"kind":\n"a"}"\n' + LINES, "line 2 .* not a JSON object"),
        (LINES + '{"kind": "a",\n"args": {"to": +1}}\n' + LINES, "line 3 .* is in line 4"),
        (json.dumps(JOBS)[:-1], "ends before"),
        (json.dumps({"jobs": JOBS, "queue": "a"}), "only key"),
        (LINES + '{"kind": "a",\n"args": {', "line 3 .* ends inside"),
        (LINES + '{"kind": "a", "kind": "b"}', "line 3 .* duplicate key 'kind'"),
        ('{"kind": "a", "Kind": "b"}', "duplicate key 'kind'"),
        ('{"kind": "a", "args": {"n": 0.12345678901234567890123}}', "would become"),
        ('{"kind": "a", "metadata": {"n": 18446744073709551616}}', "64-bit"),
        ('{"kind": "a", "tags": {"x": 1}}', "list of strings"),
        ('{"kind": "a", "tags": 5}', "list of strings"),
        ('{"kind": "a", "quue": null}', "did you mean 'queue'"),
        ('[{"kind": "a"}, {"kind": ""}]', "job number 2"),
        ('{"id": 1, "kind": "a", "state": "failed"}', "without its arguments"),
        ("kind,queue\nmail,mail\n", "one job per line"),
        ('{"args": ' + "[" * 100_000, "nested"),
    ],
    ids=lambda value: value[:30] if isinstance(value, str) else "bytes",
)
def test_error_names_the_file_and_the_cause(content, says, save):
    path = save(content)
    with pytest.raises(ValidationError, match=says) as refused:
        jobs_in(path)
    assert path in refused.value.message


def test_numbers_are_exact_or_refused():
    for text in ("0.1", "0.10000000000000001", "1.50000000000000000000", "1E22", "0.0", "5e-324"):
        assert loads_strictly(text) == float(text)
    assert loads_strictly(str(2**70)) == 2**70
    for text in ("9007199254740993.0", "1e400", "1e-400", "1e" + "9" * 30, "NaN", '"\\ud800"'):
        with pytest.raises(ValueError, match=r"would become|NaN|surrogate"):
            loads_strictly(text)


def test_null_keeps_the_default_of_the_command_line(save):
    file = files.File(save('{"kind": null, "queue": null, "maxAttempts": 3}'), "file")
    (job,) = job_files.jobs_of(file, {"kind": "a", "queue": "mail"})
    assert (job.options["queue"], job.options["max_attempts"]) == ("mail", 3)


def test_array_on_one_line_is_streamed(save):
    path = save(json.dumps([{"kind": "a", "args": {"text": "x" * 10_000}}] * 2_000))
    tracemalloc.start()
    try:
        assert sum(1 for _ in job_files.jobs_of(files.File(path, "file"), {})) == 2_000
        assert tracemalloc.get_traced_memory()[1] < 4_000_000
    finally:
        tracemalloc.stop()


def test_input_past_the_limit_is_refused(save, monkeypatch):
    monkeypatch.setattr(job_files, "JOB_MAX_CHARS", 1_000_000)
    assert len(jobs_in(save(json.dumps({"kind": "a", "args": {"a": "x" * 900_000}})))) == 1
    with pytest.raises(ValidationError, match="limit of 1,000,000"):
        jobs_in(save('{"kind": "a", "args": {"a": "' + "x" * 2_000_000))
    with pytest.raises(ValidationError, match="limit of"):
        json_object("@" + save(gzip.compress(b" " * 9_000_000), "input.gz"), "--filter")
    with pytest.raises(ValidationError, match="not UTF-8"):
        jobs_in("/dev/zero")


@pytest.mark.parametrize("ids", ["1\n2\n", "7", "[1, 2]", "\ufeffID\r\n1\r\n", "job_id,state\n1,a"])
def test_list_of_ids_as_a_filter_shows_the_right_form(ids, save, bare):
    ran = bare(*CANCEL, "@" + save(ids))
    assert (ran.code, '{"ids": [' in ran.err, "input" in ran.err) == (2, True, True)


def test_filter_file_may_use_other_case_and_is_named_in_errors(save, awa):
    seen = awa("--json", *CANCEL, "@" + save('{"Queue": "A", "STATE": "Available"}')).document
    assert seen["filter"] == {"queue": "A", "state": "available"}
    path = save('{"queue": ""}')
    assert path in awa(*CANCEL, f"@{path}").err
    assert f"@{path}" in awa(*CANCEL, path).err


def test_second_filter_does_not_replace_the_first(bare):
    assert bare(*CANCEL, '{"queue": "a"}', '--filter={"kind": "b"}').code == 2
    assert bare("dlq", "list", "--queue", "a", "--queue", "b").code == 2


def test_pipe_and_file_are_both_enqueued_and_repeated(save, awa, rows, monkeypatch):
    monkeypatch.setattr(job_files, "IN_MEMORY_MAX_BYTES", 10)
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(LINES.encode("utf-8-sig"))))
    assert awa("enqueue", "--file", "-", "--file", save(LINES), "--repeat", "2").code == 0
    assert (
        rows("SELECT args::jsonb FROM awa.jobs ORDER BY id") == [(job["args"],) for job in JOBS] * 4
    )


def test_enqueue_points_out_names_that_resemble_existing_ones(save, awa):
    assert "warnings" not in awa("--json", "enqueue", "--kind", "send", "--queue", "mail").document
    assert "'mail'" in awa("enqueue", "--kind", "send", "--queue", "mial").out
    assert "'send'" in awa("enqueue", "--file", save('{"kind": "sned"}')).out
    assert "no jobs" in awa("enqueue", "--file", save("[]")).out


def test_context_may_be_a_pipe_and_unknown_keys_are_named_once(monkeypatch, caplog):
    reader, writer = os.pipe()
    os.write(writer, b'database_url = "postgresql:///a"\ndatabses = 1')
    os.close(writer)
    monkeypatch.setenv("AWA_CONTEXT", f"/dev/fd/{reader}")
    assert [config.read_context()["database_url"] for _ in range(2)] == ["postgresql:///a"] * 2
    os.close(reader)
    assert caplog.text.count("did you mean 'databases'?") == 1


def test_empty_file_of_tokens_or_settings_is_named(save, monkeypatch, caplog):
    path = save("# to do\n")
    monkeypatch.setenv("AWA_CONTEXT", path)
    assert not config.read_context()
    assert not tokens_from_environment({"AWA_API_TOKENS_FILE": path})
    assert caplog.text.count(path) == 2


def test_digest_in_capitals_is_not_taken_for_the_token(save):
    path = save(f"ada:admin:SHA256:{hash_token(TOKEN).hex().upper()}")
    assert tokens_from_environment({"AWA_API_TOKENS_FILE": path}).find(TOKEN).actor.name == "ada"


def test_ascii_locale_changes_nothing(database_url, rows, tmp_path):
    (tmp_path / "é.json").write_bytes('{"to": "Zoë"}'.encode())
    locale = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    words = ["enqueue", "--kind", "k", "--queue", "büro", "--args", f"@{tmp_path}/é.json"]
    command = [sys.executable, "-m", "awa", "--database-url", database_url, *words]
    done = subprocess.run(command, env=os.environ | locale, capture_output=True, check=True)
    assert "büro" in done.stdout.decode()
    assert rows("SELECT queue, args::jsonb FROM awa.jobs") == [("büro", {"to": "Zoë"})]


async def test_api_reads_a_saved_file_without_changing_numbers(api):
    body = json.dumps(JOBS[0], ensure_ascii=False)
    job = (await api.post("/api/jobs", content=body.encode("utf-8-sig"))).json()
    assert job["args"] == JOBS[0]["args"]
    for encoding in NOT_UTF_8:
        text = '{"kind": "é"}' if encoding == "cp1252" else '{"kind": "a"}'
        refused = await api.post("/api/jobs", content=text.encode(encoding))
        assert (refused.is_client_error, "as UTF-8" in refused.text) == (True, True)
    long = await api.post("/api/jobs", json=JOBS[1])
    assert long.json()["args"] == JOBS[1]["args"]


def test_unique_options_can_be_in_any_case(save):
    def options(unique):
        (job,) = job_files.jobs_of(files.File(save(f'{{"kind": "k", {unique}}}'), "file"), {})
        return job.options

    clean = options('"unique_opts": {"by_period": 60}')
    assert options('"UniqueOpts": {"ByPeriod": 60}') == clean != options('"priority": null')
