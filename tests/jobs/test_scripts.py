"""A script that changes single jobs runs through, also at a terminal."""

import pytest

from awa.toolkit.cli.output import Output


@pytest.mark.parametrize("flags", [[], ["--yes"]])
@pytest.mark.parametrize(
    ("words", "warning"),
    [(["retry"], "early"), (["reschedule", "1h"], "forward"), (["move", "urgent"], "paused")],
)
def test_change_of_a_job_warns_and_asks_nothing(awa, monkeypatch, words, warning, flags):
    job = awa("--json", "enqueue", "--kind=k", "--queue=mail", "--run-at=1d").document["id"]
    awa("queue", "pause", "mail")
    monkeypatch.setattr(Output, "can_ask", property(lambda _: True, lambda *_: None), raising=False)
    ran = awa("job", words[0], str(job), *words[1:], *flags)
    assert (ran.code, warning in " ".join(ran.out.split())) == (0, True), ran.out
