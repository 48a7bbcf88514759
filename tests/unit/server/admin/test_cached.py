"""A value that the console's viewers share is freed when nobody can use it any more."""

from __future__ import annotations

import weakref
from unittest.mock import Mock

from tests.harness.waiting import until
from zkd.config import load
from zkd.server.admin import member_reports, own_views
from zkd.server.admin.console import cached


def test_a_result_is_dropped_when_it_is_too_old_for_every_caller(monkeypatch):
    monkeypatch.setattr(cached, "KEPT_S", 0.01)
    short, long = cached.Cached(set), cached.Cached(set)
    kept = long.get(3600)
    dropped = weakref.ref(short.get(0))
    until(lambda: dropped() is None)
    assert long.get(3600) is kept


def test_an_old_result_is_freed_before_the_next_is_made():
    results = []

    def make():
        assert not any(result() is not None for result in results)
        results.append(weakref.ref(made := set()))
        return made

    shared = cached.Cached(make)
    shared.get(0)
    shared.get(0)
    assert len(results) == 2


def test_a_report_and_the_timeline_share_one_reading_of_the_events(tmp_path, monkeypatch):
    monkeypatch.setattr(own_views, "EVENTS_EVERY_S", 3600)
    monkeypatch.setattr(own_views, "read_events", read_events := Mock(return_value=[]))
    config = load(None, {"dataDir": str(tmp_path), "clientPort": "0"})
    views = own_views.OwnViews(config, Mock(), Mock())
    member_reports.contacts(Mock(config=config, views=views), None)
    assert read_events.call_count == 1
    views.events({"since_ms": 0, "until_ms": None, "limit": None})
    assert read_events.call_count == 1
