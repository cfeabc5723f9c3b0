"""The Grafana dashboard, the Prometheus alerts and the documentation use the metrics and labels that
exist.
"""

import importlib
import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import yaml

from awa.core.telemetry.metrics import _across, registry
from tests.conventions.walk import ROOT
from tests.docs.pages import text_of

DASHBOARD = ROOT / "deploy/grafana/awa.json"
ALERTS = ROOT / "deploy/prometheus/awa-alerts.yml"
# Prometheus adds these labels to each metric that it collects.
TARGET_LABELS = {"job", "instance"}


@cache
def known() -> dict[str, set[str]]:
    """Return the labels of each metric."""
    source = ROOT / "src"
    for path in source.rglob("*.py"):
        if "from awa.core.telemetry.metrics import" in path.read_text():
            importlib.import_module(".".join(path.relative_to(source).with_suffix("").parts))
    return {
        name: set(collector._labelnames) | TARGET_LABELS
        for name, collector in registry._names_to_collectors.items()
        if hasattr(collector, "_labelnames") and name.startswith("awa_")
    }


def panels() -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = json.loads(DASHBOARD.read_text())["panels"]
    return [panel for panel in found if panel["type"] != "row"]


def rules() -> list[dict[str, Any]]:
    (group,) = yaml.safe_load(ALERTS.read_text())["groups"]
    found: list[dict[str, Any]] = group["rules"]
    return found


def expressions() -> Iterator[str]:
    yield from (target["expr"] for panel in panels() for target in panel["targets"])
    yield from (rule["expr"] for rule in rules())
    yield from re.findall(r"^ *query: (.+)$", text_of("docs/guide/deploy.md"), re.M)
    yield from re.findall(r"^(?:max|sum) by .+(?=  #)", text_of("docs/guide/monitoring.md"), re.M)


@pytest.mark.parametrize("expression", [*expressions()])
def test_metrics_and_labels_exist(expression: str) -> None:
    metrics = re.findall(r"(awa_\w+)(?:\{([^}]*)\})?", expression)
    assert metrics
    assert {name for name, _ in metrics} - known().keys() == set()
    wrong = [
        (name, label)
        for name, selector in metrics
        for label in re.findall(r"(\w+)\s*(?:=~|!=|=)", selector)
        if label not in known()[name]
    ]
    assert wrong == []
    common = set.intersection(*(known()[name] for name, _ in metrics))
    if all(_across.get(name) == "database" for name, _ in metrics):
        common |= {"database"}  # a fleet adds this label
    grouped = re.findall(r"by \(([^)]*)\)", expression)
    assert {label.strip() for labels in grouped for label in labels.split(",")} - common == set()


@pytest.mark.parametrize("metric", ["awa_slots_lost", "awa_event_loop_blocked_seconds_total"])
def test_dashboard_and_alerts_show_workers_that_cannot_run_jobs(metric: str) -> None:
    assert any(metric in target["expr"] for panel in panels() for target in panel["targets"])
    assert any(metric in rule["expr"] for rule in rules())


def test_only_problems_and_missing_processes_page() -> None:
    """A healthy night has no problem (tests/incidents), but may have an old backlog."""
    paging = " ".join(rule["expr"] for rule in rules() if rule["labels"]["severity"] == "page")
    assert set(re.findall(r"awa_\w+", paging)) == {
        "awa_findings",
        "awa_database_up",
        "awa_maintenance_running",
        "awa_worker_processes_replaced_total",
    }


def test_alerts_name_the_cause_and_use_existing_labels() -> None:
    assert len({rule["alert"] for rule in rules()}) == len(rules())
    for rule in rules():
        assert rule["labels"]["severity"] in {"page", "ticket"}
        notes = rule["annotations"]
        assert set(notes) == {"summary", "description"}
        used = set(re.findall(r"\$labels\.(\w+)", " ".join(notes.values())))
        grouped = " ".join(re.findall(r"by \(([^)]*)\)", rule["expr"]))
        assert used <= set(re.findall(r"\w+", grouped)), rule["alert"]


def test_panels_are_explained_and_do_not_overlap() -> None:
    assert [panel["title"] for panel in panels() if not panel.get("description")] == []
    taken: set[tuple[int, int]] = set()
    for panel in panels():
        at = panel["gridPos"]
        cells = {
            (x, y)
            for x in range(at["x"], at["x"] + at["w"])
            for y in range(at["y"], at["y"] + at["h"])
        }
        assert not cells & taken, panel["title"]
        taken |= cells
    assert max(x for x, _ in taken) < 24


def check_alert(alert: str, series: str, values: str, firing: dict[int, int], path: Path) -> None:
    """Run the rules on one value per minute. `firing` has the number of alerts at some minutes."""
    if shutil.which("promtool") is None:
        pytest.skip("needs promtool of Prometheus")
    checks = [
        {
            "expr": f'count(ALERTS{{alertname="{alert}",alertstate="firing"}}) or vector(0)',
            "eval_time": f"{minute}m",
            "exp_samples": [{"labels": "{}", "value": alerts}],
        }
        for minute, alerts in firing.items()
    ]
    inputs = [{"series": series, "values": values}]
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": checks}
    (path / "test.yml").write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "tests": [test]}))
    command = ["promtool", "test", "rules", str(path / "test.yml")]
    ran = subprocess.run(command, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr


def test_unknown_kind_fires_although_its_job_sometimes_waits_for_a_worker(tmp_path: Path) -> None:
    series, values = 'awa_jobs_unknown_kind{queue="q",kind="k"}', "1 1 1 1 0 " * 6 + "0x20"
    check_alert("AwaUnknownKind", series, values, {15: 0, 25: 1, 40: 0}, tmp_path)


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    ("alert", "series", "fires"),
    [
        ("AwaOperationsStuck", 'awa_batch_operations_active{state="pending"}', 0),
        ("AwaOperationsStuck", "awa_batch_operations_ready", 1),
        ("AwaJobsFailForGood", 'awa_findings{code="jobs_failed",severity="problem"}', 1),
        ("AwaCulprit", 'awa_findings{code="culprit",severity="problem"}', 1),
        ("AwaBreakerOpen", 'awa_findings{code="breaker_open",severity="problem"}', 1),
        ("AwaJobsDontRun", 'awa_findings{code="schedules_overdue",severity="problem"}', 1),
        ("AwaJobsDontRun", 'awa_findings{code="jobs_failed",severity="problem"}', 0),
        ("AwaJobsKeepFailing", 'awa_findings{code="jobs_keep_failing",severity="warning"}', 1),
        ("AwaNeedsAttention", 'awa_findings{code="trial_paused",severity="warning"}', 1),
        ("AwaNeedsAttention", 'awa_findings{code="rule_active",severity="note"}', 0),
    ],
)
def test_alerts_follow_the_findings(alert: str, series: str, fires: int, tmp_path: Path) -> None:
    check_alert(alert, series, "1x70 stale", {65: fires, 80: 0}, tmp_path)


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("alert", "series"),
    [
        ("AwaWorkerDied", 'awa_attempts_rescued_total{cause="runtime"}'),
        ("AwaJobsStranded", 'awa_attempts_rescued_total{cause="stranded"}'),
        ("AwaWorkersDeclaredDead", "awa_runtimes_declared_dead_total"),
        ("AwaEventLoopBlocked", 'awa_event_loop_blocked_seconds_total{kind="k"}'),
        ("AwaNewDeadLetters", 'awa_dead_letters{queue="q"}'),
    ],
)
def test_alerts_fire_for_new_series_and_for_increases_and_then_clear(
    alert: str, series: str, tmp_path: Path
) -> None:
    firing = {10: 0, 22: 1, 100: 0, 123: 1, 200: 0}
    check_alert(alert, series, "_x20 40x100 80x100", firing, tmp_path)
