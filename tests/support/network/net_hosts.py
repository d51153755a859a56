"""Hosts on a network of their own, for tests: network namespaces on one bridge, and what packets they lose.

Needs root, and iproute2 alone. Names begin as told, so that two runs never meet; the addresses are
seen within the namespaces only.
"""

import json
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.support.network import slow_wire
from tests.support.network.packet_filter import Drop, Way, bytecode

_TOOL_S = 30
_WAYS: dict[Way, str] = {"in": "ingress", "out": "egress"}
BRIDGE = "bridge"
_RECORD = """
import socket, sys
every_protocol = socket.htons(3)  # ETH_P_ALL
sniffer = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, every_protocol)
sniffer.setsockopt(socket.SOL_SOCKET, 33, 256 << 20)  # SO_RCVBUFFORCE
with open(sys.argv[1], "wb", buffering=0) as file:
    print("ready", flush=True)
    while True:
        file.write(sniffer.recv(1 << 17))
"""


class NetHosts:
    """`hosts`: name -> IPv4 address (of one /24). The bridge is a host too: faults never touch it."""

    def __init__(
        self, prefix: str, hosts: dict[str, str], bridge_address: str, *, single_frames: bool = True
    ) -> None:
        """`single_frames`: one packet is one frame, so a share of lost packets is that of a wire."""
        self._segments = "1" if single_frames else "65535"
        self._prefix = prefix
        self.addresses = dict(hosts)
        self._bridge_address = bridge_address
        self._made: list[str] = []

    def make(self) -> None:
        """Make it all; `remove` has to follow, also when this failed."""
        self._add(BRIDGE)
        self._ip(BRIDGE, "link", "add", "br0", "type", "bridge", "forward_delay", "0")
        self._ip(BRIDGE, "address", "add", f"{self._bridge_address}/24", "dev", "br0")
        self._ip(BRIDGE, "link", "set", "br0", "up")
        for host, address in self.addresses.items():
            self._add(host)
            self._ip(
                BRIDGE, "link", "add", host, "type", "veth", "peer", "name", "eth0", "netns", self.name(host)
            )
            self._ip(BRIDGE, "link", "set", host, "master", "br0", "up", "gso_max_segs", self._segments)
            self._ip(host, "address", "add", f"{address}/24", "dev", "eth0")
            self._ip(host, "link", "set", "eth0", "up", "gso_max_segs", self._segments)
            run_tool(*self.within(host), "tc", "qdisc", "add", "dev", "eth0", "clsact")

    def remove(self) -> None:
        """Delete the namespaces, and with them all within; processes there must have ended."""
        for host in reversed(self._made):
            run_tool("ip", "netns", "delete", self.name(host))
        self._made.clear()

    def name(self, host: str) -> str:
        """Its namespace's name."""
        return f"{self._prefix}-{host}"

    def within(self, host: str) -> Sequence[str]:
        """What to put before a command that is to run on this host: its network, and nothing else of it."""
        return ("nsenter", f"--net={Path('/run/netns') / self.name(host)}")

    def lose(self, host: str, drops: Iterable[Drop]) -> None:
        """From now on this host's interface loses these packets, and no others."""
        wanted = list(drops)
        for way, hook in _WAYS.items():
            code = bytecode(wanted, way)
            run_tool(
                *self.within(host), "tc", "filter", "replace", "dev", "eth0", hook,
                "handle", "1", "prio", "1", "protocol", "all", "bpf", "da", "bytecode", code,
            )  # fmt: skip

    @contextmanager
    def port_mtu(self, host: str, mtu: int) -> Iterator[None]:
        """Inside the block, the bridge's port of this host has another MTU. The host does not learn of it."""
        self._ip(BRIDGE, "link", "set", "dev", "br0", "mtu", "1500")  # else it follows its smallest port
        self._ip(BRIDGE, "link", "set", "dev", host, "mtu", str(mtu))
        try:
            yield
        finally:
            self._ip(BRIDGE, "link", "set", "dev", host, "mtu", "1500")

    @contextmanager
    def limited(self, host: str, rate: str) -> Iterator[None]:
        """Inside the block, the host's link sends at this rate, such as `100mbit`."""
        tc = (*self.within(host), "tc", "qdisc")
        run_tool(*tc, "add", "dev", "eth0", "root", "tbf", "rate", rate, "burst", "128k", "latency", "50ms")
        try:
            yield
        finally:
            run_tool(*tc, "delete", "dev", "eth0", "root")

    def sent_bytes(self, host: str) -> int:
        """What has left through the host's link."""
        (link,) = json.loads(run_tool("ip", "-n", self.name(host), "-s", "-j", "link", "show", "eth0"))
        return int(link["stats64"]["tx"]["bytes"])

    @contextmanager
    def recorded(self, host: str, file: Path) -> Iterator[None]:
        """Write all packets that cross a host into a file."""
        with self._running(host, "-c", _RECORD, str(file)):
            yield

    @contextmanager
    def delayed(self, host: str, round_trip_s: float, lost_share: float = 0.0) -> Iterator[None]:
        """Inside the block, the host is so far from the bridge. Each way loses this share of its frames."""
        near, far, side = f"{host}-near", f"{host}-far", f"{host}-side"
        wire = (slow_wire.__file__, near, far, str(round_trip_s / 2), str(lost_share))
        with self._running(BRIDGE, *wire):
            self._ip(BRIDGE, "link", "add", "name", side, "up", "type", "bridge", "forward_delay", "0")
            for device, bridge in ((near, "br0"), (far, side), (host, side)):
                self._ip(BRIDGE, "link", "set", "dev", device, "master", bridge, "txqueuelen", "20000", "up")
            try:
                yield
            finally:
                self._ip(BRIDGE, "link", "set", "dev", host, "master", "br0")
                self._ip(BRIDGE, "link", "delete", "dev", side)

    @contextmanager
    def _running(self, host: str, *arguments: str) -> Iterator[None]:
        """Python runs with these arguments on a host. The block begins when it has printed "ready"."""
        command = [*self.within(host), sys.executable, "-I", *arguments]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as program:
            assert program.stdout is not None
            assert program.stdout.readline() == b"ready\n"
            try:
                yield
            finally:
                program.terminate()

    def _add(self, host: str) -> None:
        run_tool("ip", "netns", "add", self.name(host))
        self._made.append(host)
        self._ip(host, "link", "set", "lo", "up")

    def _ip(self, host: str, *arguments: str) -> None:
        run_tool("ip", "-n", self.name(host), *arguments)


def run_tool(*command: str) -> str:
    """The output of a command that must succeed."""
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=_TOOL_S)
    if done.returncode != 0:
        raise AssertionError(f"{' '.join(command)} exited {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout
