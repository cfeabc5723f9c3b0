"""The published results are derived from the files that runs keep."""

import fnmatch
import json
import re
import shutil
from xml.etree import ElementTree

import pytest

from bench import summary, table
from bench.__main__ import _arguments, main
from bench.peers import BenchError
from bench.publish import BUDGETS, CHART, NUMBERS, README, ROOT, pages, publish, read_published
from bench.published import BACKLOGS, DETAILS, HEADLINE_LINES, STEADY, is_detail, is_headline
from bench.rows import LINES
from bench.wanted import Figure, Verdict

FILES = (BUDGETS, NUMBERS, CHART, README)


@pytest.fixture
def keep(tmp_path):
    """A function that keeps a run in which all lines of some rows have one median."""

    def keep(name, value, rows=None, *, failed=(), problem="broken", figure=None, **run):
        figure = figure or Figure.of([value - 10, value, value + 20], "units", [100, 100, 100])
        verdicts = [
            Verdict(line, None, problem)
            if {line.row, line.key} & {*failed}
            else Verdict(line, figure)
            for line in LINES
            if not rows or line.row in rows
        ]
        run = {"quick": False, "rounds": 5, "server": "18.6", "lz4_server": "15.9"} | run
        table.keep(tmp_path / name, verdicts, **run)
        return tmp_path / name

    return keep


@pytest.fixture
def root(tmp_path):
    for name in FILES:
        (tmp_path / name).parent.mkdir(exist_ok=True, parents=True)
        shutil.copy(ROOT / name, tmp_path / name)
    return tmp_path


@pytest.fixture
def page(root):
    return root / BUDGETS


def test_newer_run_replaces_only_the_rows_that_it_measured(keep, root, page):
    before = page.read_text()
    complete, repeated = keep("a", 777), keep("b", 111, ["enqueue"], rounds=7)
    publish([repeated, complete], root)
    text = page.read_text()
    assert text.startswith(before.partition("<!-- results -->")[0])
    assert text.endswith(before.partition("<!-- end of results -->")[2])
    assert "PostgreSQL 18.6" in " ".join(text.split())
    assert "`make bench ROWS=enqueue`:\n7 rounds on 20" in text
    assert "`make bench ROWS=singles,defaults`:\n5 rounds on 20" in text
    assert "| bulk enqueue | | awa-pg | 1.11 (1.01 to 1.31) | ≥ 2 × **missed** |" in text  # noqa: RUF001
    assert "| 777 units (767 to 797) | PgQueuer: 100 (100 to 100) |" in text
    assert "| undo the move | 777 units (767 to 797) | the move | 7.77 (7.67 to 7.97) |" in text
    assert "Not measured" not in text
    assert read_published(root).runs.keys() == {line.row for line in LINES}


def test_page_keeps_the_rows_that_were_not_measured_again(keep, root, page):
    complete, repeated = keep("a", 777), keep("b", 333, ["wal"], rounds=7)
    publish([complete, repeated], root)
    together = page.read_text()
    publish([complete], root)
    publish([repeated], root)
    assert page.read_text() == together


def test_detail_is_published_only_while_it_misses_its_budget(keep, root, page):
    publish([keep("a", 777)], root)
    publish([keep("b", 333, ["wal"])], root)
    assert "| scan 1,000 queues | 777 units" in page.read_text()
    publish([keep("c", 1, ["wait"])], root)
    assert "scan 1,000 queues" not in page.read_text()
    assert "| scan 10,000 queues | 1 units" in page.read_text()
    assert "Not measured" not in page.read_text()


def test_details_exist_and_leave_each_row_a_line():
    keys = [line.key for line in LINES]
    assert [
        pattern for pattern in (*DETAILS, *HEADLINE_LINES) if not fnmatch.filter(keys, pattern)
    ] == []
    assert {line.row for line in LINES if not is_detail(line.key)} == {line.row for line in LINES}


def test_ratios_to_the_floor_are_ranges_without_a_verdict(keep, root, page):
    run = keep("a", 200)
    document = json.loads(run.read_text())
    (line,) = (one for one in document["lines"] if one["line"] == "cancel of running jobs, real")
    line["figure"]["value"] = 940
    run.write_text(json.dumps(document))
    publish([run], root)
    assert "\n| cancel | 2.0 | 2.0 to 9.4 | 2.0 |\n" in page.read_text()
    assert not re.search(r"floor: .*missed", page.read_text())


def test_run_of_some_cells_is_refused(keep, root):
    with pytest.raises(BenchError, match="only whole"):
        publish([keep("a", 333, ["kinds"], failed=["cancel of running jobs, real"])], root)


def test_summary_chart_and_readme_show_the_headline_run(keep, root):
    publish([keep("a", 777), keep("b", 1_250, BACKLOGS, rounds=7)], root)
    backlogs = " ".join((root / NUMBERS).read_text().partition("## Backlogs")[2].split())
    assert "| cancel 100,000 jobs | 1,250 units (1,240 to 1,270) |" in backlogs
    assert "777" not in backlogs
    assert backlogs.count("7 rounds") == 1
    assert "PostgreSQL 18.6 (15.9 with lz4)" in backlogs
    labels = [one.text for one in ElementTree.parse(root / CHART).iterfind("{*}text")]
    assert labels[1:5] == ["Awa", "100 %", "Graphile Worker", "8 %"]
    readme = (root / README).read_text()
    assert "| 1,250 units | Oban **100 units** |" in readme
    assert [readme.count(what) for what in summary.README_ROWS] == [1] * len(summary.README_ROWS)


def test_ordinary_traffic_is_published_alone_and_comes_first(keep, root):
    publish([keep("a", 777)], root)
    publish([keep("b", 555, [STEADY])], root)
    for name in (README, NUMBERS, BUDGETS):
        text = (root / name).read_text()
        assert text.index("555 units") < text.index("777 units")


def test_failed_headline_row_leaves_no_figure_of_an_earlier_run(keep, root, page):
    publish([keep("a", 777)], root)
    publish([keep("b", 333, BACKLOGS, failed=["cancel"])], root)
    assert "Not measured, or only in part: `cancel`." in page.read_text()
    assert "777" not in (root / NUMBERS).read_text().partition("## Backlogs")[2]
    assert "333 units" in (root / README).read_text()
    assert "Cancel 100,000" not in (root / README).read_text()


def test_interrupted_run_replaces_only_the_rows_that_it_has_ended(keep, root):
    publish([keep("a", 777)], root)
    before, later = read_published(root), ["wal", *BACKLOGS]
    publish([keep("b", 333, [STEADY, *later], failed=later, problem=table.UNFINISHED)], root)
    after = read_published(root)
    changed = {key for key, old in before.lines.items() if after.lines.get(key) != old}
    assert changed == {key for key in before.lines if key.startswith(STEADY)}


def test_run_that_was_interrupted_among_the_backlogs_leaves_no_earlier_figure(keep, root):
    publish([keep("a", 777)], root)
    publish([keep("b", 333, BACKLOGS, failed=BACKLOGS[1:], problem=table.UNFINISHED)], root)
    assert "777" not in (root / NUMBERS).read_text().partition("## Backlogs")[2]


@pytest.mark.parametrize(
    ("unit", "own", "other", "bold"),
    [
        ("s", [1, 2, 3], [4, 5, 6], ["2 s"]),
        ("s", [4, 5, 6], [1, 2, 3], ["2 s"]),
        ("s", [1, 2, 4], [4, 5, 6], []),
        ("s", [1, 2, 3], [2.5, 5, 6], []),
        ("s", [1, 2, 3], [5], []),
        ("s", [2], [4, 5, 6], []),
        ("jobs/s", [900, 950, 990], [1_000, 1_500, 2_000], ["1,500 jobs/s"]),
        ("jobs/s", [900, 950, 1_100], [1_000, 1_500, 2_000], []),
    ],
)
def test_readme_has_a_bold_figure_only_if_the_ranges_are_apart(
    keep, root, *, unit, own, other, bold
):
    publish([keep("a", 0, BACKLOGS, figure=Figure.of(own, unit, other))], root)
    (row,) = re.findall(r"\| Cancel 100,000.*", (root / README).read_text())
    assert re.findall(r"\*\*(.+?)\*\*", row) == bold


def test_readme_has_no_bold_figure_if_only_the_last_of_three_is_apart(keep, root):
    run = keep("a", 50, [STEADY])
    document = json.loads(run.read_text())
    (line,) = (one for one in document["lines"] if one["line"] == "steady-cpu-1-pgqueuer")
    line["figure"]["reference_samples"] = [60, 100, 100]
    run.write_text(json.dumps(document))
    publish([run], root)
    assert "1 worker: database CPU per job | 50 units |" in (root / README).read_text()
    assert "16 workers: database CPU per job | **50 units** |" in (root / README).read_text()


def test_readme_and_summary_agree_with_the_published_results():
    derived = pages(read_published(ROOT), ROOT)
    for name in (NUMBERS, CHART, README):
        assert derived[name] == (ROOT / name).read_text(), name


def test_readme_and_summary_quote_only_headline_rows():
    headline = {line.key for line in LINES if is_headline(line.key)}
    assert headline <= {line.key for line in LINES if line.row in (STEADY, *BACKLOGS)}
    quoted = set().union(*summary.GROUPS.values(), *summary.README_ROWS.values())
    assert quoted <= headline
    assert not any(map(is_detail, quoted))


def test_each_measurement_is_on_one_page():
    headline = {line.what for line in LINES if is_headline(line.key)}
    assert [one.key for one in LINES if one.what in headline and not is_headline(one.key)] == []


def test_lines_can_be_told_apart_on_the_page():
    names = [(line.what, line.reference) for line in LINES]
    assert len(set(names)) == len(names)


def test_rows_of_another_machine_stay_and_name_it(keep, root, page):
    publish([keep("a", 777)], root)
    publish([keep("b", 333, ["wal", STEADY], server="15.2")], root)
    runs = read_published(root).runs
    assert {row for row, run in runs.items() if "PostgreSQL 15.2" in run} == {"wal", STEADY}
    assert "PostgreSQL 18.6" in runs["idle"]
    assert "Not measured" not in page.read_text()


@pytest.mark.parametrize(
    ("run", "problem"),
    [
        ({"quick": True}, "quick run"),
        ({"rows": ["wal"], "rounds": 4}, "at least 5 rounds"),
        ({"rounds": 4}, "at least 5 rounds"),
        ({"rows": ["drain"]}, "only together"),
    ],
)
def test_runs_whose_figures_would_not_agree_are_refused(keep, root, page, run, problem):
    with pytest.raises(BenchError, match=problem):
        publish([keep("a", 100), keep("b", 200, **run)], root)
    assert page.read_text() == (ROOT / BUDGETS).read_text()


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ("--rows=headline --rounds=4", "at least 5 rounds"),
        ("--rows=wal --rounds=3", "at least 5 rounds"),
        ("--rows=drain --rounds=5", "only together"),
        ("--rows=headline --rounds=5", "needs LZ4_PG_BIN"),
        ("--rows=backlogs", "needs LZ4_PG_BIN"),
    ],
)
def test_run_that_could_not_be_published_does_not_start(monkeypatch, capsys, options, problem):
    monkeypatch.delenv("LZ4_PG_BIN", raising=False)
    monkeypatch.setattr("bench.__main__._run", lambda *_: pytest.fail("the run has started"))
    assert main(["--publish", *options.split()]) == 2
    assert problem in capsys.readouterr().err


@pytest.mark.parametrize(
    ("options", "variable", "rounds"),
    [([], "", 3), (["--publish"], "", 5), (["--publish"], "7", 7)],
)
def test_publishing_runs_five_rounds_by_default(monkeypatch, options, variable, rounds):
    monkeypatch.setenv("ROUNDS", variable)
    assert _arguments(options).rounds == rounds


def test_other_files_are_refused(root):
    (root / "other").write_text(json.dumps({"lines": []}))
    with pytest.raises(BenchError, match="can't read a run"):
        publish([root / "other"], root)
