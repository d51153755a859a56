"""Reports a service's state to systemd (sd_notify(3), `Type=notify`). Does nothing without systemd."""

import contextlib
import os
import socket

_VARIABLE = "NOTIFY_SOCKET"


def tell_ready(status: str) -> None:
    """Report that the service is usable: `systemctl start` returns, and dependent units start."""
    _notify(f"READY=1\nSTATUS={status}")


def tell_status(status: str) -> None:
    """Set the line that `systemctl status` shows."""
    _notify(f"STATUS={status}")


def tell_stopping() -> None:
    """Report that the service has begun to stop."""
    _notify("STOPPING=1")


def _notify(message: str) -> None:
    address = os.environ.get(_VARIABLE, "")
    if address.startswith("@"):  # an abstract socket
        address = f"\0{address[1:]}"
    if not address:
        return
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.setblocking(False)
        manager.sendto(message.encode(), address)
