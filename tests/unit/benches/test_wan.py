"""The link between the two sites of a test or a benchmark."""

import socket
import threading
import time

import pytest

from benches.mirror import wan as wan_module
from benches.mirror.wan import wan_to
from tests.support.clusters.harness import wait_until


@pytest.fixture
def slow_threads():
    """The threads of a link pause at each of their calls, as on a busy machine."""

    def pause(frame, event, _):
        if event == "call" and frame.f_code.co_filename == wan_module.__file__:
            time.sleep(0.2)

    threading.setprofile(pause)
    yield
    threading.setprofile(None)


@pytest.mark.usefixtures("slow_threads")
def test_bytes_that_crossed_before_a_mend_do_not_cut_the_link_after_it():
    with socket.create_server(("127.0.0.1", 0)) as server, wan_to(server.getsockname()[1]) as wan:
        wan.mend(for_bytes=1)
        host, port = wan.address.split(":")
        with socket.create_connection((host, int(port))) as near, server.accept()[0] as far:
            near.sendall(b"x")
            wait_until(lambda: wan.moved_bytes == 1, "the byte is counted")
            wan.mend()
            assert far.recv(1) == b""  # that byte has cut its connection
            assert wan.is_up
