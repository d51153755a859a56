"""Whether `wormfs join` leaves a server's node as it is."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from wormfs.core.errors import NotPermittedError, UnavailableError
from wormfs.node.setup import joining
from wormfs.system import retry


@pytest.mark.parametrize(
    ("has_failed_before", "failures", "runs"),
    [(False, [""], True), (True, ["", "", "it cannot go on"], False), (True, [""] * 100, True)],
    ids=["well", "in a restart loop", "crashed long ago"],
)
def test_a_node_in_a_restart_loop_does_not_count_as_running(monkeypatch, has_failed_before, failures, runs):
    slept = []
    service = SimpleNamespace(failure=iter(failures).__next__, has_failed_before=lambda: has_failed_before)
    monkeypatch.setattr(joining, "NodeUnit", lambda _: service)
    monkeypatch.setattr(joining, "is_served", lambda _: True)
    monkeypatch.setattr(retry, "time", SimpleNamespace(sleep=slept.append, monotonic=lambda: sum(slept)))
    assert joining._runs(SimpleNamespace(file=None), None) is runs


@pytest.mark.parametrize(("error", "is_kept"), [(UnavailableError, True), (NotPermittedError, False)])
def test_only_a_refusal_at_the_public_address_discards_the_identity(monkeypatch, error, is_kept):
    credentials, known = Mock(identity=Mock(short="node/one")), object()
    for name, result in [
        ("identity_of", credentials),
        ("pinned", "the CA"),
        ("use", None),
        ("master_map", known),
        ("master_of", None),
        ("usable_addresses", ["unix:/run/node.sock", "192.0.2.1:7400"]),
    ]:
        monkeypatch.setattr(joining, name, Mock(return_value=result))
    monkeypatch.setattr(joining, "renew_if_due", AsyncMock())
    monkeypatch.setattr(joining, "node_map", ask := Mock(side_effect=error("no")))
    found = joining._map_with_identity(SimpleNamespace(name="one"), Mock(), ["server"], "")
    assert ask.call_args.args[0] == "192.0.2.1:7400"
    assert found is (known if is_kept else None)
