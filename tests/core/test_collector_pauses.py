"""Pausing the garbage collector leaves it as the application had it."""

import gc
import threading

from awa.core.support.objects import without_collections


def test_collector_is_on_after_two_threads_have_paused_it(monkeypatch):
    has_paused, may_end = threading.Event(), threading.Event()
    is_enabled = gc.isenabled

    def wait(seconds):
        has_paused.set()
        may_end.wait(seconds)

    def read_and_let_the_other_end():
        was_enabled = is_enabled()
        may_end.set()
        other.join()
        return was_enabled

    other = threading.Thread(target=without_collections, args=(wait, 60))
    other.start()
    has_paused.wait(60)
    monkeypatch.setattr(gc, "isenabled", read_and_let_the_other_end)
    try:
        without_collections(list, ())
        assert is_enabled()
    finally:
        gc.enable()


def test_collector_stays_off_if_the_application_has_turned_it_off():
    gc.disable()
    try:
        without_collections(list, ())
        assert not gc.isenabled()
    finally:
        gc.enable()
