"""The messages to systemd, received on a socket like systemd's own."""

import socket
from pathlib import Path

import pytest

from wormfs.system import service_manager


@pytest.mark.parametrize("abstract", [False, True])
def test_the_service_manager_is_told(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, abstract: bool) -> None:
    name = f"@{tmp_path}/notify" if abstract else f"{tmp_path}/notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(name.replace("@", "\0"))
        manager.settimeout(10)
        monkeypatch.setenv("NOTIFY_SOCKET", name)
        service_manager.tell_status("waits")
        service_manager.tell_ready("serves 2 disks")
        service_manager.tell_stopping()
        told = [manager.recv(1000) for _ in range(3)]
    assert told == [b"STATUS=waits", b"READY=1\nSTATUS=serves 2 disks", b"STOPPING=1"]
    service_manager.tell_stopping()  # no process listens any more; this must not fail
