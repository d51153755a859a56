"""Takes samples of a deployed WormFS cluster: memory, space and failovers."""

import re
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from benches.endurance.record import Sample, Work
from benches.peers import deployed
from benches.peers.site import Site

_TRIM_FROM_BYTES = 1 << 30
"""Of deleted files, in the images of modelled disks."""


class _Process(NamedTuple):
    pid: int
    memory_bytes: int


def _own_memory_bytes(status: str) -> int:
    """Without mapped files, such as etcd's database: they are page cache, which the kernel can take back."""
    return 1024 * sum(map(int, re.findall(r"^(?:RssAnon|RssShmem|VmSwap):\s+(\d+) kB", status, re.MULTILINE)))


def needed_bytes(content_bytes: int) -> int:
    """What the policy needs for so much content."""
    return content_bytes * (deployed.POLICY_K + deployed.POLICY_M) // deployed.POLICY_K


class Gauge:
    """Make it while the cluster is empty."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._began_s = time.monotonic()
        self._empty = site.space()
        self._elections = deployed.elections(site)
        self._first_processes = self._processes()

    def sample(self, work: Work, took_s: float, content_bytes: int) -> Sample:
        """The cluster now. Raises BenchError."""
        space = self._site.space()
        if disks := self._site.spinning:
            if disks.memory_bytes() > space.data_disks_bytes + _TRIM_FROM_BYTES:
                disks.trim()
            disks.check_memory()
        return Sample(
            at_s=time.monotonic() - self._began_s,
            took_s=took_s,
            operations=work.operations,
            written_bytes=work.written_bytes,
            needed_bytes=needed_bytes(content_bytes),
            data_disks_bytes=space.data_disks_bytes - self._empty.data_disks_bytes,
            system_disks_bytes=space.system_disks_bytes - self._empty.system_disks_bytes,
            failovers=deployed.elections(self._site) - self._elections,
            memory_bytes={name: each.memory_bytes for name, each in self._processes().items()},
        )

    def ended_processes(self) -> list[str]:
        """Those that ran at the start. A successor would hide a crash, and the memory that led to it."""
        pids = {each.pid for each in self._processes().values()}
        ended = [name for name, each in self._first_processes.items() if each.pid not in pids]
        return [name for name in ended if "wormfs.metadata.history" not in name]  # it runs for one task

    def _processes(self) -> dict[str, _Process]:
        """By machine and program. A program's further processes are numbered by their starts."""
        found: dict[str, _Process] = {}
        for role, hosts in (("server", self._site.servers), ("client", self._site.clients)):
            for number, host in enumerate(hosts, 1):
                for _, program, process in sorted(filter(None, map(_read_process, host.pids()))):
                    name = f"{role} {number}: {program}"
                    earlier = sum(each.split(" #")[0] == name for each in found)
                    found[f"{name} #{earlier + 1}" if earlier else name] = process
        return found


def _read_process(pid: int) -> tuple[int, str, _Process] | None:
    """The time of its start in ticks, its program, and itself; None if it has ended."""
    with suppress(FileNotFoundError, ProcessLookupError):
        stat, status, command = (
            Path(f"/proc/{pid}/{each}").read_text() for each in ("stat", "status", "cmdline")
        )
        words = command.split("\0")
        program = (
            words[words.index("-m") + 1] if "-m" in words else stat[stat.index("(") + 1 : stat.rindex(")")]
        )
        return int(stat.rpartition(")")[2].split()[19]), program, _Process(pid, _own_memory_bytes(status))
    return None
