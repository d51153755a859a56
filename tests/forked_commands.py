"""Runs `wormfs` commands as forks of a process that has imported them already.

The tests run some 700 commands, and imports are nine tenths of a command's processor time. Each command still
is a process of its own, with the test's environment and folder. The nodes and mounts that it starts are the
installed programs. `make test-all` does not use this module.
"""

import gc
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from wormfs.cli.main import build_parser, main

_MESSAGE_BYTES = 1 << 18


class ForkedCommands:
    """The test's side. The first command starts the process; several threads may run commands."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._server: tuple[subprocess.Popen[bytes], socket.socket] | None = None

    def run(self, command: Sequence[str], timeout_s: float) -> subprocess.CompletedProcess[str]:
        """As subprocess.run, with captured text and no input. Raises subprocess.TimeoutExpired."""
        request = json.dumps([command, dict(os.environ), os.getcwd()]).encode()
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with ours, tempfile.TemporaryFile("a+") as out, tempfile.TemporaryFile("a+") as errors:
            with theirs:
                socket.send_fds(self._requests(), [request], [theirs.fileno(), out.fileno(), errors.fileno()])
            pid = int(ours.recv(_MESSAGE_BYTES))
            ours.settimeout(timeout_s)
            try:
                code = int(ours.recv(_MESSAGE_BYTES))
            except BaseException as error:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
                if isinstance(error, TimeoutError):
                    raise subprocess.TimeoutExpired(command, timeout_s) from None
                raise
            out.seek(0)
            errors.seek(0)
            return subprocess.CompletedProcess(command, code, out.read(), errors.read())

    def close(self) -> None:
        """End the process, if it runs."""
        if self._server is not None:
            (process, requests), self._server = self._server, None
            requests.close()
            process.wait()

    def _requests(self) -> socket.socket:
        with self._lock:
            if self._server is None:
                ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
                with theirs:
                    process = subprocess.Popen(
                        [sys.executable, "-m", __name__, str(theirs.fileno())],
                        cwd=Path(__file__).parents[1],
                        stdin=subprocess.DEVNULL,
                        pass_fds=[theirs.fileno()],
                        start_new_session=True,  # teardowns need it after Ctrl-C
                    )
                self._server = process, ours
            return self._server[1]


def _serve(requests: socket.socket) -> None:
    """Fork for each request, until the test's side closes the socket."""
    build_parser()  # imports all commands
    gc.freeze()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps the children
    while True:
        request, descriptors, _, _ = socket.recv_fds(requests, _MESSAGE_BYTES, 3)
        if not request:
            return
        if os.fork() == 0:
            requests.close()
            _watch(request, *descriptors)
        for descriptor in descriptors:
            os.close(descriptor)


def _watch(request: bytes, replies: int, out: int, errors: int) -> NoReturn:
    """Fork the command. Reply with its process id, and later with its exit code."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    pid = os.fork()
    if pid == 0:
        os.dup2(out, 1)
        os.dup2(errors, 2)
        for descriptor in (replies, out, errors):
            os.close(descriptor)
        sys.argv, environment, folder = json.loads(request)
        os.environ.clear()
        os.environ.update(environment)
        os.chdir(folder)
        sys.exit(main())
    with suppress(ConnectionError):  # the test gave up
        os.write(replies, b"%d" % pid)
        os.write(replies, b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    os._exit(0)


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])))
