"""What `mirror promote` and `mirror switch` say."""

from types import SimpleNamespace

import pytest

from wormfs.cli import mirror
from wormfs.core.errors import UnavailableError
from wormfs.rpc.v1.mirrors_pb2 import MirrorStatus

LINE = "photos: the disk is full; the master goes on trying"


def wait(monkeypatch, failing_s):
    slept = []
    stuck = MirrorStatus(role="promoting", failures=1, problem="the disk is full")
    monkeypatch.setattr(mirror, "time", SimpleNamespace(monotonic=lambda: sum(slept), sleep=slept.append))
    monkeypatch.setattr(
        mirror, "_status", lambda *_: stuck if sum(slept) < failing_s else MirrorStatus(role="source")
    )
    return mirror._wait_for(None, "photos", "source", "see the manual").role


@pytest.mark.parametrize(("failing_s", "lines"), [(2, []), (30, [f"wormfs: {LINE}"])])
def test_a_problem_that_lasts_is_printed_once(monkeypatch, capsys, failing_s, lines):
    assert wait(monkeypatch, failing_s) == "source"
    assert capsys.readouterr().err.splitlines() == lines


def test_the_command_gives_up_after_a_minute(monkeypatch):
    with pytest.raises(UnavailableError, match="photos: the disk is full; see the manual"):
        wait(monkeypatch, 61)


def test_a_lag_is_rounded_to_the_nearest_unit():
    lags_s = 0.2, 4.4, 3 * 86400 + 240
    assert [mirror.lag_text(MirrorStatus(lag_s=each)) for each in lags_s] == ["1 s", "4 s", "3 days"]
