"""The log sums up routine GC, and shows other events at once."""

from unittest.mock import Mock, call

from dynafast.net import events


def test_gc_gets_one_line_in_ten_seconds_and_none_while_it_is_idle(monkeypatch):
    monkeypatch.setattr(events, "log", Mock())
    log = events.EventLog()
    for second in range(60):
        if second < 15:
            log.trace("round.begun", number=second)
            log.trace("round.agreed", number=second)
            log.trace("round.reaped", keys=100)
        if second == 3:
            log.trace("round.objections", count=2, key=b"key", reason="a hint waits")
            log.trace("round.failed", reason="n2 is down")
            log.trace("store.full", node=b"\1")
        log.tick(second * 10**9)
    assert events.log.mock_calls == [
        call.info("round.reaped", keys=100, objections=0, failures=0),
        call.warning("store.full", node="01"),
        call.info("round.reaped", keys=1000, objections=2, failures=1, reason="n2 is down"),
        call.info("round.reaped", keys=400, objections=0, failures=0),
    ]
