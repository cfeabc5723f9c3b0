"""A command that a user's text mentions gets no prefix and no database option."""

import pytest

from awa.core.logs import Log
from awa.toolkit.hints import DatabaseChoice, Spelling, for_database, for_terminal, respelling

TEXT = "see awa job list"
SPELLING = Spelling("/env/awa", "--embedded")


@pytest.mark.parametrize(
    "rewrite",
    [
        SPELLING.apply,
        lambda text: for_database(text, "eu"),
        lambda text: for_terminal(text, DatabaseChoice(option="-x")),
    ],
)
@pytest.mark.parametrize(
    "quotes", ["'{}'", '"{}"', r'"a \" {}"', "“{}”", "“it's “a”\n`{}`”", '5" wide', '"cut…']
)
def test_only_the_command_outside_quotes_changes(rewrite, quotes):
    quoted, command = quotes.format(TEXT), """awa job list 'tag:"a b"'"""
    assert rewrite(command) != command
    assert rewrite(f"{quoted}. Run: {command}") == f"{quoted}. Run: {rewrite(command)}"


@pytest.mark.parametrize(
    "term", ['tag:"{}"', 'tag:a,"{}"', 'key:"{}"', 'arg:"v={}"', 'args.v:"{}"']
)
def test_search_is_repeated_as_typed(awa, term):
    SPELLING.pass_on()
    ran = awa("bulk", "cancel", term.format(TEXT), "--preview")
    assert TEXT in ran.out + ran.err
    assert (ran.out + ran.err).count("job list") == (ran.out + ran.err).count(TEXT)


def test_reasons_errors_tags_and_arguments_are_shown_as_stored(awa):
    SPELLING.pass_on()
    reason = ("--reason", f"first line\n{TEXT}")
    awa("enqueue", "--kind", "k", "--tag", TEXT, "--args", f'{{"v": "{TEXT}"}}')
    awa("queue", "pause", "default", *reason)
    rule = awa("rule", "hold", "kind:other", "--yes", "--json", *reason).document
    shown = [
        awa("doctor"),
        awa("queue", "stats", "default"),
        awa("rule", "show", rule["id"]),
        awa("bulk", "edit-args", "kind:k", "--set", "v=1", "--preview"),
        awa("events"),
    ]
    awa("job", "cancel", "1", *reason)
    operation = awa("bulk", "retry", "kind:k", "--yes", "--json", *reason).document
    shown += [
        awa("job", "show", "1"),
        awa("bulk", "show", operation["id"]),
        awa("bulk", "freeze", *reason),
        awa("bulk", "freeze"),
    ]
    texts = [ran.out + ran.err for ran in shown]
    assert [text for text in texts if TEXT not in text or "see /env" in text] == []


def test_logged_error_of_a_job_does_not_change(caplog):
    with respelling(SPELLING.apply):
        Log("awa").warning("%(error)s; run: awa doctor", {"error": TEXT})
    assert caplog.messages == [f"{TEXT}; run: /env/awa --embedded doctor"]
