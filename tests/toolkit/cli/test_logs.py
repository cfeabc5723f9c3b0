"""The application's logging configuration wins. Without one, everything goes to stderr."""

import json
import logging
import logging.config
import sys
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from awa.core.logs import enable_loggers
from awa.toolkit.cli.logs import JsonFormatter, LogFormat, configure_logging

log = logging.getLogger("shop.mail")
worker_log = logging.getLogger("awa.worker")


@pytest.fixture(autouse=True)
def untouched(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Start like a new program, and restore the loggers of the test process."""
    monkeypatch.delenv("AWA_LOG_LEVEL", raising=False)
    known = [logging.root, *logging.root.manager.loggerDict.values()]
    loggers = [logger for logger in known if isinstance(logger, logging.Logger)]
    before = [(one, one.handlers, one.level, one.disabled) for one in loggers]
    for logger in loggers:
        logger.handlers = []
    log.disabled = worker_log.disabled = False
    logging.root.setLevel(logging.WARNING)
    yield
    for logger, handlers, level, disabled in before:
        logger.handlers, logger.disabled = handlers, disabled
        logger.setLevel(level)


def start(
    configure: Callable[[], None] = lambda: None, log_format: LogFormat | None = None
) -> None:
    """Configure the log like a command with this application."""
    logging.root.handlers = []  # pytest has added its own before the test began
    configure()
    configure_logging(log_format)
    enable_loggers()


Logged = Callable[[], list[str]]


@pytest.fixture
def logged(capsys: pytest.CaptureFixture[str]) -> Logged:
    """Logs two messages, and returns the lines on stderr."""

    def run() -> list[str]:
        log.info("sent")
        worker_log.warning("slow")
        out, err = capsys.readouterr()
        assert out == ""
        return err.splitlines()

    return run


def basic_config() -> None:
    logging.basicConfig(format="own %(message)s", level="INFO")


def dict_config() -> None:
    logging.config.dictConfig(
        {
            "version": 1,
            "formatters": {"own": {"format": "own %(message)s"}},
            "handlers": {"console": {"class": "logging.StreamHandler", "formatter": "own"}},
            "loggers": {"shop": {}},
            "root": {"handlers": ["console"], "level": "INFO"},
        }
    )


def own_logger() -> None:
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(logging.Formatter("own %(message)s"))
    logging.getLogger("shop").addHandler(handler)


def test_info_of_handlers_is_logged_without_configuration(logged: Logged) -> None:
    start()
    sent, slow = logged()
    assert ("INFO" in sent, "shop.mail" in sent, sent.endswith("sent")) == (True, True, True)
    assert ("WARNING" in slow, slow.endswith("slow")) == (True, True)


def test_null_handler_of_a_library_does_not_silence_the_log(logged: Logged) -> None:
    start(lambda: logging.root.addHandler(logging.NullHandler()))
    assert len(logged()) == 2


def test_log_level_applies_to_all_messages(logged: Logged, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWA_LOG_LEVEL", "warning")
    start()
    assert [line[-4:] for line in logged()] == ["slow"]


@pytest.mark.parametrize("configure", [basic_config, dict_config])
def test_configuration_of_the_application_wins(
    logged: Logged, configure: Callable[[], None]
) -> None:
    """By default, dictConfig also disables the loggers that exist."""
    start(configure)
    assert logged() == ["own sent", "own slow"]


def test_log_level_only_changes_messages_of_awa_in_a_configured_application(
    logged: Logged, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWA_LOG_LEVEL", "ERROR")
    start(basic_config)
    assert logged() == ["own sent"]


def test_messages_that_the_application_writes_itself_are_not_repeated(logged: Logged) -> None:
    start(own_logger)
    sent, slow = logged()
    assert sent == "own sent"
    assert slow.endswith("awa.worker  slow")


def documents(capsys: pytest.CaptureFixture[str]) -> list[dict[str, Any]]:
    return [json.loads(line) for line in capsys.readouterr().err.splitlines()]


@pytest.mark.parametrize("configure", [basic_config, own_logger, lambda: None])
def test_json_lines_contain_all_fields(
    capsys: pytest.CaptureFixture[str], configure: Callable[[], None]
) -> None:
    start(configure, LogFormat.JSON)
    log.info("sent %d", 3, extra={"job_id": 7, "tags": {"a"}})
    (line,) = documents(capsys)
    assert line.pop("time").endswith("Z")
    assert line == {
        "level": "INFO",
        "logger": "shop.mail",
        "message": "sent 3",
        "job_id": 7,
        "tags": "{'a'}",
    }


class WithoutText(Exception):
    def __str__(self) -> str:
        raise ValueError("no text")


@pytest.mark.parametrize(
    ("problem", "error"),
    [
        (ValueError("a\nb\x00\udcff"), "ValueError: a\nb\x00\udcff"),
        (WithoutText(), "WithoutText: <WithoutText, whose text failed with ValueError>"),
    ],
)
def test_json_lines_contain_the_exception_whatever_its_text(
    capsys: pytest.CaptureFixture[str], problem: Exception, error: str
) -> None:
    start(log_format=LogFormat.JSON)
    log.error("failed", exc_info=problem)
    (line,) = documents(capsys)
    assert line["error"] == error
    assert "WithoutText" in line["traceback"] or "ValueError" in line["traceback"]


def test_odd_values_and_wrong_arguments_still_give_valid_json() -> None:
    record = logging.LogRecord("shop", logging.INFO, "", 0, "%s %s", (1,), None)
    vars(record).update(ratio=float("nan"), big=10**30, level=3)
    line = json.loads(JsonFormatter().format(record), parse_constant=pytest.fail)
    assert (line["ratio"], line["big"]) == (None, 10**30)
    assert (line["level"], line["extra_level"]) == ("INFO", 3)
    assert line["message"].startswith("%s %s")


def test_argument_whose_text_fails_still_gives_valid_json() -> None:
    class Broken:
        def __str__(self) -> str:
            raise RuntimeError("no text")

    record = logging.LogRecord("shop", logging.INFO, "", 0, "%s", (Broken(),), None)
    assert "no text" in json.loads(JsonFormatter().format(record))["message"]
