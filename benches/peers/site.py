"""Three servers with two data disks each, and two client machines. Each machine is a network namespace."""

import os
import shutil
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from benches import programs
from benches.peers.host import Host, open_host
from benches.peers.spinning_disks import SpinningDisks, spinning_disks

SSD, HDD = "ssd", "hdd"
_SERVERS, _CLIENTS = 3, 2
_TUN_MTU = 65000
"""Virtual ethernet passes segments of this size, too."""


class Hardware(NamedTuple):
    """The kind of the data disks, the round trip between any two machines, and each machine's link."""

    disks: str = SSD
    round_trip_ms: float = 0.0
    link_mbit_s: int = 0  # 0: no limit

    def __str__(self) -> str:
        disks = "modelled spinning disks" if self.disks == HDD else "the machine's own disk"
        link = f", links of {self.link_mbit_s:,} Mbit/s" if self.link_mbit_s else ""
        return f"{disks}, round trip {self.round_trip_ms:g} ms{link}"


PLAIN = Hardware()


class Space(NamedTuple):
    """What the servers store. Their system disks have metadata only."""

    data_disks_bytes: int
    system_disks_bytes: int


class Site(NamedTuple):
    """Machines on one switch."""

    servers: list[Host]
    clients: list[Host]
    spinning: SpinningDisks | None

    def space(self) -> Space:
        """The blocks that the servers use now, without their text logs."""
        disks = [disk for server in self.servers for disk in server.disks]
        data = [shutil.disk_usage(disk).used if self.spinning else _used_bytes(disk) for disk in disks]
        system = [_used_bytes(server.folder, but=[server.log, *server.disks]) for server in self.servers]
        return Space(sum(data), sum(system))


def _used_bytes(folder: Path, but: Sequence[Path] = ()) -> int:
    total_bytes = 0
    with suppress(FileNotFoundError), os.scandir(folder) as entries:  # the servers go on deleting
        for entry in entries:
            if but and Path(entry) in but:
                continue
            with suppress(FileNotFoundError):
                total_bytes += entry.stat(follow_symlinks=False).st_blocks * 512
            if entry.is_dir(follow_symlinks=False):
                total_bytes += _used_bytes(Path(entry))
    return total_bytes


@contextmanager
def open_site(folder: Path, hardware: Hardware) -> Iterator[Site]:
    """Machines on which nothing runs yet. Afterwards all is gone but files in `folder`. Raises BenchError."""
    with ExitStack() as disks, ExitStack() as machines:  # processes end before their disks
        switch = machines.enter_context(open_host(folder / "switch", name="switch"))
        hosts = [
            machines.enter_context(open_host(folder / f"machine-{number}", name=str(number)))
            for number in range(1, _SERVERS + _CLIENTS + 1)
        ]
        connect(switch, hosts, hardware.round_trip_ms)
        if hardware.link_mbit_s:
            limit_links(switch, hosts, hardware.link_mbit_s)
        servers, spinning = hosts[:_SERVERS], None
        for server in servers:
            server.disks = [server.make_folder(name) for name in ("disk-1", "disk-2")]
        if hardware.disks == HDD:
            paths = [disk for server in servers for disk in server.disks]
            spinning = disks.enter_context(spinning_disks(folder / "spinning", paths))
        yield Site(servers, hosts[_SERVERS:], spinning)


def connect(switch: Host, hosts: Sequence[Host], round_trip_ms: float) -> None:
    """Give each host an address, and a link eth0 to the switch. Raises BenchError."""
    if round_trip_ms:
        program = programs.compiled(Path(__file__).with_name("slow_switch.c"), switch.folder)
        switch.start(program, str(len(hosts)), str(round(round_trip_ms * 1000 / 2)))
        programs.wait_until(
            lambda: f"port{len(hosts)}" in switch.run("ip", "link"),
            "the switch, which needs /dev/net/tun",
            30,
        )
    else:
        switch.run("ip", "link", "add", "switch", "up", "type", "bridge")
    for number, host in enumerate(hosts, 1):
        host.address, port = f"10.76.0.{number}", f"port{number}"
        if round_trip_ms:
            switch.run("ip", "link", "set", port, "netns", host.name)
            host.run("ip", "link", "set", port, "name", "eth0", "mtu", str(_TUN_MTU))
        else:
            switch.run("ip", "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", host.name)
            switch.run("ip", "link", "set", port, "master", "switch", "up")
        host.run("ip", "address", "add", f"{host.address}/24", "dev", "eth0")
        host.run("ip", "link", "set", "eth0", "up")


def limit_links(switch: Host, hosts: Sequence[Host], mbit_s: int) -> None:
    """Limit the rate of each link in both directions, after `connect` without a delay. Raises BenchError."""
    shaper = ("root", "tbf", "rate", f"{mbit_s}mbit", "burst", "256k", "latency", "20ms")
    for number, host in enumerate(hosts, 1):
        host.run("tc", "qdisc", "add", "dev", "eth0", *shaper)
        switch.run("tc", "qdisc", "add", "dev", f"port{number}", *shaper)
