"""An operator can stop an operation that needs an admin, but can't make it change more jobs.

The routes come from the application, so a new route of an operation must check the role too.
"""

import re

import pytest

import awa
from awa.toolkit.http.errors import all_routes

OF_AN_OPERATION = re.compile(r"/(api/batch-ops|operations)/\{")
CHANGES_NO_JOB = ("/preview", "/pause", "/cancel", "/reject")
# The fields that take each form as far as the check of the role.
FORM = {"answer": "approve", "priority": "1", "seen": "1"}
PATCHES = ({"state": "running"}, {"priority": 1}, {"max_rows_per_second": 5})
EDIT = ("edit_args", {"set": {"to": "ada"}})
MOVE = ("move_queue", {"queue": "slow"})


def requests_that_change_jobs(app, operation_id):
    """Yield the method, path and body of each request that continues or derives an operation."""
    for route in all_routes(app):
        if not OF_AN_OPERATION.match(route.path) or route.path.endswith(CHANGES_NO_JOB):
            continue
        path = re.sub(r"\{.*?\}", str(operation_id), route.path)
        for method in route.methods - {"GET", "HEAD"}:
            if not path.startswith("/api/"):
                yield method, path, {"data": FORM}
            else:
                for body in PATCHES if method == "PATCH" else [{}]:
                    yield method, path, {"json": body}


@pytest.mark.parametrize("is_undo", [False, True], ids=["change", "undo"])
@pytest.mark.parametrize(
    ("change", "role", "is_forbidden"),
    [
        pytest.param(EDIT, "operator", True, id="operator-edit"),
        pytest.param(EDIT, "admin", False, id="admin-edit"),
        pytest.param(MOVE, "operator", False, id="operator-move"),
    ],
)
async def test_routes_of_an_operation_need_the_role_of_its_submission(
    two, fleet_app, new_api, *, change, role, is_forbidden, is_undo
):
    async with awa.Fleet(two.urls) as fleet:
        operation = await fleet.submit_batch_operation(*change, filter={"queue": "old"})
        await fleet.start(roles=["maintenance"])
        await fleet.wait_batch_operation(operation["id"])
        if is_undo:
            operation = await fleet.undo_batch_operation(operation["id"])
            await fleet.wait_batch_operation(operation["id"])
    operations_before = two.counts("batch_operations")
    requests = list(requests_that_change_jobs(fleet_app, operation["id"]))
    assert {path.rpartition("/")[2] for _, path, _ in requests} > {"continue", "undo", "missing"}

    api, wrong = new_api(app=fleet_app, token=role), []
    for database in ("", "/db/eu"):
        for method, path, body in requests:
            status = (await api.request(method, database + path, **body)).status_code
            if (status == 403) != is_forbidden or status >= 500:
                wrong.append(f"{method} {database}{path}: {status}")
    assert wrong == []
    if is_forbidden:
        assert two.counts("batch_operations") == operations_before
