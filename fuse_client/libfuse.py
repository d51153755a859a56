"""Switches on what depends on the insides of libfuse and pyfuse3, after a check that it will work.

There are two such dependences:

- The compiled extension (native/requests.c) is loaded before pyfuse3, and interposes five functions of
  libfuse. So it reads the kernel's requests first.
- pyfuse3's workers find `Lock` and `wait_readable` through the module attribute `pyfuse3.trio`. The mount
  replaces it (turns.py), and its `wait_readable` is what lets the extension read.

The extension needs both. If one fails, `native.requests` becomes None, and plain pyfuse3 serves the mount.
"""

from typing import Any

import pyfuse3
import trio

from fuse_client import native, turns

_LACKS = "no locks between mounts, no fallocate, no ^C for calls that wait, no mmap with O_APPEND"
_cause = "the compiled extension is missing: install WormFS again, then mount again"


class _Trio:
    """trio, with another Lock and another lowlevel.wait_readable."""

    Lock = turns.TurnLock

    def __init__(self) -> None:
        self.lowlevel = turns.lowlevel()

    def __getattr__(self, name: str) -> Any:
        return getattr(trio, name)


def take_over() -> None:
    """Call this after `pyfuse3.init`, and before any handler is made."""
    found = getattr(pyfuse3, "trio", None)
    if found is not trio and not isinstance(found, _Trio):
        _fall_back("this pyfuse3 does not let WormFS read requests")
        return
    if native.requests is not None and not native.requests.attached():
        _fall_back("this pyfuse3 does not call the compiled extension")
    pyfuse3.trio = _Trio()  # type: ignore[attr-defined]


def _fall_back(problem: str) -> None:
    global _cause  # noqa: PLW0603 - it holds for the whole process, as the extension does
    if native.requests is not None:
        native.requests.step_aside()
        native.requests = None  # type: ignore[assignment]
        _cause = f"{problem}: install the pyfuse3 of requirements.lock, then mount again"


def find_missing() -> str:
    """Say what this mount cannot do, and why; "" if nothing is missing."""
    return "" if native.requests is not None else f"{_LACKS}: {_cause}"
