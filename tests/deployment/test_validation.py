"""Each platform's own tools accept the files."""

import json
import os
import re

import pytest
import yaml

from tests.deployment.local import local_executable
from tests.deployment.preparing import copy_files, create_secrets, output, read_variables
from tests.deployment.variants import compose, unit_settings

pytestmark = [pytest.mark.long, pytest.mark.deployment]


@pytest.fixture
def folder(tmp_path):
    copy = copy_files(tmp_path)
    create_secrets(copy)
    return copy


def test_dockerfile_installs_the_given_commit(application, build_arguments):
    (origin,) = application.glob(".venv/lib/*/site-packages/awa_jobs-*/direct_url.json")
    assert json.loads(origin.read_text())["vcs_info"]["commit_id"] == build_arguments["AWA_COMMIT"]


def test_dockerfile_makes_added_modules_readable_for_other_users(application):
    assert (application / "billing").stat().st_mode & 0o007 == 0o005
    assert (application / "billing/tasks.py").stat().st_mode & 0o007 == 0o004


def test_compose_resolves_the_variables_that_the_tests_use(folder, build_arguments):
    lines = [f"export {name}={value}\n" for name, value in build_arguments.items()]
    (folder / ".env").write_text("".join(lines))
    config = output("docker-compose", "config", "--format=json", cwd=folder)
    services = json.loads(config)["services"]
    assert services["migrate"]["build"]["args"] == build_arguments
    for program in compose():
        service = services.get(program.name) or services[program.host]
        for name in program.env_files:
            assert service["environment"] == read_variables(folder / name)


def test_compose_has_no_default_commit(folder, build_arguments):
    with pytest.raises(AssertionError, match="AWA_COMMIT"):
        output("docker-compose", "config", cwd=folder, **build_arguments | {"AWA_COMMIT": ""})


def test_manifests_match_the_schemas_of_kubernetes(folder):
    rendered = output("kubectl", "kustomize", cwd=folder, KUBECONFIG=os.devnull)
    (folder / "all.yaml").write_text(rendered)
    report = output("kubernetes-validate", "--strict", "all.yaml", cwd=folder)
    # A resource without a known schema only causes a warning.
    assert report.count("passed for resource") == len(list(yaml.safe_load_all(rendered))), report


def test_systemd_has_no_warning_about_the_units(folder, application):
    def installed(match):
        return local_executable(match[0], application)

    for unit in (folder / "systemd").iterdir():  # systemd checks that the programs exist
        unit.write_text(re.sub(r"(?<=ExecStart=)\S+", installed, unit.read_text()))
    units = " ".join(f"./{unit}" for unit in unit_settings("shop.target")["Wants"])
    verify = f"systemd-analyze verify --recursive-errors=no ./shop.target {units} 2>&1"
    assert output("sh", "-c", verify, cwd=folder / "systemd") == ""


def test_prometheus_accepts_the_discovery_by_dns(folder):
    (folder / "prometheus/prometheus-token").touch()
    report = output("promtool", "check", "config", "prometheus/containers.yml", cwd=folder)
    assert "awa-alerts.yml" in report
