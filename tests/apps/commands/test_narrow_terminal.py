"""Tables on a terminal of 80 columns."""


def test_job_list_shortens_the_arguments_before_the_kind(awa, monkeypatch):
    monkeypatch.setattr("awa.toolkit.cli.output.PLAIN_WIDTH", 80)
    kind, arguments = "send_daily_summary", '{"to": "a.reader.with.a.long.name@example.org"}'
    awa("enqueue", "--kind", kind, "--queue", "mail", "--args", arguments)
    row = awa("job", "list").out.splitlines()[1]
    assert kind in row
    assert row.rstrip().endswith("…")
