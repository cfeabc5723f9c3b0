"""Operations while the maintenance leader still runs the last release."""

import pytest

import awa
from awa.testing import drain_sync
from tests.upgrades.releases import BEFORE_REPAIR_KINDS, RELEASES, Version, check_out

pytestmark = [pytest.mark.long, pytest.mark.slow]

WHERE = {"queue": "unserved"}


def test_older_leader_fails_the_new_kinds_and_still_edits_and_undoes(database_url):
    with (
        Version(check_out(BEFORE_REPAIR_KINDS), database_url).working(),
        awa.Client(database_url) as client,
    ):
        options = {"kind": "old", "concurrency_key": "k", **WHERE}
        client.insert({"n": 1}, unique_opts={}, **options)
        client.insert({"n": 2}, **options)

        def ended(begun):
            return client.wait_batch_operation(begun["id"], timeout=120)

        def jobs():
            return [
                (job.kind, job.args, job.state, job.priority) for job in client.list_jobs(**WHERE)
            ]

        before = jobs()
        for kind, spec in (
            ("set_kind", {"kind": "new"}),
            ("dedupe", {"per": "kind"}),
            ("set_concurrency", {"limit": None}),
        ):
            failed = ended(client.submit_batch_operation(kind, spec, WHERE))
            assert (failed["state"], kind in failed["last_error"]) == ("failed", True)
        for kind, spec in (("edit_args", {"set": {"n": 3}}), ("set_priority", {"priority": 1})):
            done = ended(client.submit_batch_operation(kind, spec, WHERE))
            assert (done["processed"], jobs() != before) == (2, True)
            assert ended(client.undo_batch_operation(done["id"]))["processed"] == 2
            assert jobs() == before


def test_leader_of_0_7_never_runs_a_rerun_from_a_step_as_a_plain_rerun(database_url):
    with awa.Client(database_url) as client:

        @client.workflow(kind="order", **WHERE)
        async def order() -> None:
            await awa.step.options(name="invoice")(int)

        order.enqueue_sync()
        drain_sync(client)
        with Version(check_out(RELEASES[10]), database_url).working():
            for kind, spec, unknown in (
                ("rerun", {"from_step": "invoice"}, "from_step"),
                ("signal", {"name": "approved"}, "signal"),
            ):
                begun = client.submit_batch_operation(kind, spec, WHERE)
                failed = client.wait_batch_operation(begun["id"], timeout=120)
                assert (failed["state"], unknown in failed["last_error"]) == ("failed", True)
        assert len(client.list_jobs(**WHERE)) == 1
