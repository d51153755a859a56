"""The thread that reads long writes loses no request, and leaves its target when it is stopped.

A socket stands for the FUSE device. The extension has one state for each process, so a child plays the mount.
"""

import select
import socket
import struct
import subprocess
import sys

import pytest
import trio
import trio.testing

from fuse_client import native, turns
from fuse_client.opcodes import Opcode

pytestmark = [pytest.mark.process, pytest.mark.skipif(native.requests is None, reason="needs the extension")]
DATA_BYTES = 70_000


class Mount:
    """It has taken one long write, so the thread waits for the next one."""

    def __init__(self):
        self.kernel, self.device = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self.target, self.taken = bytearray(DATA_BYTES), []
        native.requests.take(b"", print, {Opcode.WRITE: (self._write, float)})
        self.send(b"1")
        self.serve()

    def _write(self, _inode, _body):
        self.taken.append(set(bytes(native.requests.data_of_write()).decode()))
        native.requests.expect_write(lambda: memoryview(self.target), True)
        return b""

    def send(self, letter):
        head = struct.pack("=IIQQ16x", 80 + DATA_BYTES, Opcode.WRITE, 2, 1) + bytes(40)
        self.kernel.send(head + letter * DATA_BYTES)

    def serve(self):
        assert not native.requests.read(self.device.fileno(), 0)

    def wait(self):
        assert select.select([native.requests.descriptor()], [], [], 30)[0]


def _stopped_after_a_request():
    mount = Mount()
    mount.send(b"2")
    mount.wait()
    assert mount.target == b"2" * DATA_BYTES
    assert not turns.is_readable(mount.device.fileno())
    assert turns.is_queued(mount.device.fileno())
    turns.stop_reading()
    mount.target[:] = b"x" * DATA_BYTES
    mount.serve()
    assert mount.taken == [{"1"}, {"2"}]
    assert not turns.is_queued(mount.device.fileno())


def _stopped_before_a_request():
    mount = Mount()
    turns.stop_reading()
    mount.wait()  # a worker must learn that it has to wait for the device again
    mount.send(b"2")
    assert turns.is_readable(mount.device.fileno())
    assert mount.target == bytes(DATA_BYTES)
    mount.serve()
    mount.wait()
    mount.serve()
    assert mount.taken == [{"1"}, {"2"}]


def _ended_while_the_thread_waits():
    async def end():
        mount, lowlevel = Mount(), turns.lowlevel()

        async def work():
            with pytest.raises(trio.ClosedResourceError):
                await lowlevel.wait_readable(mount.device.fileno())

        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(work)
                await trio.testing.wait_all_tasks_blocked()
                lowlevel.notify_closing(mount.device.fileno())

    trio.run(end)


@pytest.mark.parametrize(
    "steps", [_stopped_after_a_request, _stopped_before_a_request, _ended_while_the_thread_waits]
)
def test_the_thread(steps, pytestconfig):
    program = f"from tests.unit.fuse_client.test_receiver import {steps.__name__} as steps; steps()"
    subprocess.run([sys.executable, "-c", program], cwd=pytestconfig.rootpath, check=True, timeout=60)
