"""The published results are derived from the files that runs keep."""

import json
import re
import shutil
from xml.etree import ElementTree

import pytest

from bench import published, summary, table
from bench.__main__ import _arguments, main
from bench.lines import Figure, LineResult
from bench.peers import OBAN, BenchError
from bench.publish import BUDGETS, CHART, NUMBERS, README, ROOT, STORE, pages, publish
from bench.published import RELEASE_LINES
from bench.rows import LINES, RELEASE_ROWS

FILES = (STORE, NUMBERS, BUDGETS, CHART, README)


@pytest.fixture
def save(tmp_path):
    """A function that saves a run in which all lines of some rows have one median."""

    def save(name, value, rows=RELEASE_ROWS, *, failed=(), problem="broken", figure=None, **run):
        figure = figure or Figure.of([value - 10, value, value + 20], "units", [100, 100, 100])
        results = [
            LineResult(line, None, problem)
            if {line.row, line.key} & {*failed}
            else LineResult(line, figure)
            for line in LINES
            if line.row in rows
        ]
        run = {
            "version": "1.2.3",
            "quick": False,
            "rounds": 5,
            "server": "18.6",
            "lz4_server": "15.9",
        } | run
        table.save(tmp_path / name, results, **run)
        return tmp_path / name

    return save


@pytest.fixture
def root(tmp_path):
    for name in FILES:
        (tmp_path / name).parent.mkdir(exist_ok=True, parents=True)
        shutil.copy(ROOT / name, tmp_path / name)
    return tmp_path


@pytest.fixture
def page(root):
    return root / NUMBERS


def rows_with(value, root):
    figures = published.read(root / STORE)
    return {RELEASE_LINES[key].row for key in figures if figures[key].amount.startswith(value)}


def test_release_set_replaces_every_figure_and_keeps_the_prose(save, root, page):
    def prose():
        return re.sub(r"(?s)<!-- results.*?end of results -->", "", page.read_text())

    before = prose()
    publish([save("a", 777)], root)
    text = page.read_text()
    assert prose() == before
    assert set(re.findall(r"(?m)^Awa (.+), 5 rounds", text)) == {"1.2.3"}
    assert "PostgreSQL 15.9 with lz4" in " ".join(text.split())
    assert f"PostgreSQL 18.6. Oban {OBAN.version}." in " ".join(text.split())
    assert "| undo the move | 777 units (767 to 797) | the move | 7.77 (7.67 to 7.97) |\n" in text
    assert "| Procrastinate: 100 (100 to 100) | 7.77 (7.67 to 7.97) |\n" in text
    budgets = (root / BUDGETS).read_text()
    assert "per unique job | ≤ 1.1 × Procrastinate | **missed** |" in budgets  # noqa: RUF001
    assert "enqueue a job | ≥ 4 × Procrastinate | met |" in budgets  # noqa: RUF001
    assert "aren't published yet" not in text
    assert {text.count(f"\n| {line.what} |") for line in RELEASE_LINES.values()} == {1}


@pytest.mark.parametrize("row", RELEASE_ROWS)
def test_each_row_can_be_published_alone(save, root, page, row):
    publish([save("a", 777)], root)
    publish([save("b", 333, [row], rounds=7, version="1.2.4")], root)
    assert rows_with("333", root) == {row}
    assert rows_with("777", root) == set(RELEASE_ROWS) - {row}
    assert f"`make bench ROWS={row}`:\nAwa 1.2.4, 7 rounds on 20" in page.read_text()


def test_newest_of_several_runs_counts(save, root):
    complete, repeated = save("a", 777), save("b", 333, ["drain"])
    publish([repeated, complete], root)
    assert rows_with("333", root) == {"drain"}


def test_chart_and_readme_show_the_published_run(save, root):
    publish([save("a", 1_250)], root)
    labels = [text.text for text in ElementTree.parse(root / CHART).iterfind("{*}text")]
    assert labels[1:5] == ["Awa", "100 %", "Graphile Worker", "8 %"]
    readme = (root / README).read_text()
    assert "| 1,250 units | Oban **100 units** |" in readme
    assert re.search(r"\| Cancel 100,000 .*\n\| Time until a job behind .* \| Oban ", readme)
    assert {readme.count(what) for what in summary.README_ROWS} == {1}


def test_failed_row_leaves_no_figure_of_an_earlier_run(save, root, page):
    publish([save("a", 777), save("b", 333, failed=["cancel"])], root)
    assert "`make bench ROWS=cancel` measures further figures" in page.read_text()
    assert rows_with("777", root) == set()
    assert "Cancel 100,000" not in (root / README).read_text()


def test_interrupted_run_replaces_only_the_rows_that_it_has_finished(save, root):
    later = RELEASE_ROWS[1:]
    publish([save("a", 777), save("b", 333, failed=later, problem=table.UNFINISHED)], root)
    assert rows_with("777", root) == set(later)


def test_nothing_is_written_if_a_page_has_lost_its_marker(save, root):
    (root / README).write_text("# Awa")
    with pytest.raises(BenchError, match="no place for the results"):
        publish([save("a", 777)], root)
    assert (root / STORE).read_text() == (ROOT / STORE).read_text()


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
    save, root, *, unit, own, other, bold
):
    publish([save("a", 0, ["cancel"], figure=Figure.of(own, unit, other))], root)
    (row,) = re.findall(r"\| Cancel 100,000.*", (root / README).read_text())
    assert re.findall(r"\*\*(.+?)\*\*", row) == bold


def test_readme_has_no_bold_figure_if_only_the_last_of_three_is_apart(save, root):
    run = save("a", 50, ["traffic", "workers"])
    document = json.loads(run.read_text())
    (line,) = (one for one in document["lines"] if one["line"] == "traffic-cpu-day-pgqueuer")
    line["figure"]["reference_samples"] = [60, 100, 100]
    run.write_text(json.dumps(document))
    publish([run], root)
    assert "a day of history | 50 units |" in (root / README).read_text()
    assert "4 workers | **50 units** |" in (root / README).read_text()


def test_pages_agree_with_the_stored_figures():
    for name, text in pages(published.read(ROOT / STORE), ROOT).items():
        assert text == (ROOT / name).read_text(), name


def test_readme_and_chart_quote_only_the_release_set():
    quoted = set().union(*summary.GROUPS.values(), *summary.README_ROWS.values())
    assert quoted <= RELEASE_LINES.keys()


@pytest.mark.parametrize(
    ("run", "problem"),
    [
        ({"quick": True}, "quick run"),
        ({"rounds": 4}, "at least 5 rounds"),
        ({"rows": ["idle"]}, "only the release set"),
    ],
)
def test_runs_that_break_the_publishing_rules_are_refused(save, root, page, run, problem):
    with pytest.raises(BenchError, match=problem):
        publish([save("a", 100), save("b", 200, **run)], root)
    assert page.read_text() == (ROOT / NUMBERS).read_text()


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ("--rows=release --rounds=4", "at least 5 rounds"),
        ("--rows=idle", "only the release set"),
        ("--rows=release", "needs LZ4_PG_BIN"),
        ("", "needs LZ4_PG_BIN"),
        ("--rows=drain", "needs Node.js"),
    ],
)
def test_run_that_could_not_be_published_does_not_start(monkeypatch, capsys, options, problem):
    monkeypatch.delenv("LZ4_PG_BIN", raising=False)
    monkeypatch.setattr("bench.__main__.node_systems", tuple)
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
