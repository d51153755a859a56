"""Finds links to etcd members that pass small packets and lose large ones, as after a wrong MTU.

Heartbeats and lease renewals are small, so etcd notices nothing, but it cannot commit. A probe reads one key
in two ways, each on its own connection: with packets of full size in both directions, and with small ones.
A member that is busy, paused or far away delays both alike. Neither read waits for a disk or a quorum.
"""

import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from enum import Enum, auto
from math import inf

import trio

from wormfs.core.errors import WormError
from wormfs.core.values.addresses import split_address
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.types import EtcdOptions, put
from wormfs.system.ticks import TICK_S

LOSES_LARGE = "its link loses large packets: check the MTU"
PROBE_S = TICK_S
LIMIT_S = 3.0
RECOVERY_S = 5.0
"""A link is sound again when it has lost no probe for this long."""
_FORGET_S = 20.0  # then a silent member is only silent
_SMALL_PAUSE_S = 0.1
_CONFIRM_PAUSE_S = 0.01
_SMALL_COUNT = 6
_LATE_FACTOR = 8
"""The large read may take this many times as long as the slowest small one: it may need a new connection."""
_REFRESH_S = 30.0
_PACKET_MAX_BYTES = 16 << 10
_REQUEST_HEADERS_BYTES, _REPLY_HEADERS_BYTES = 500, 280
"""The most that a packet has besides a probe's padding: IP, TCP, TLS, HTTP/2 and the keys."""
_MTU_OPTIONS = {socket.AF_INET: (socket.IPPROTO_IP, 14), socket.AF_INET6: (socket.IPPROTO_IPV6, 24)}


class ProbeOutcome(Enum):
    """Of one probe."""

    PASSED = auto()
    LOST = auto()
    SILENT = auto()  # small packets fare no better


async def race(
    large: Callable[[], Awaitable[object]],
    small: Callable[[], Awaitable[object]],
    on_late: Callable[[], None] = lambda: None,
) -> ProbeOutcome:
    """Call `large` once. While it is late, call `on_late` and `small` again and again.

    `large` and `small` may raise WormError.
    """
    outcome, began_s = ProbeOutcome.SILENT, trio.current_time()

    async def overtake() -> None:
        nonlocal outcome
        count, slowest_s = 0, 0.0
        with suppress(WormError):
            while count < _SMALL_COUNT or trio.current_time() - began_s < _LATE_FACTOR * slowest_s:
                sent_s = trio.current_time() + _SMALL_PAUSE_S  # a stall of this process counts too
                await trio.sleep_until(sent_s)
                on_late()
                await small()
                count, slowest_s = count + 1, max(slowest_s, trio.current_time() - sent_s)
            outcome = ProbeOutcome.LOST
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(overtake)
        with trio.move_on_after(LIMIT_S), suppress(WormError):
            await large()
            outcome = ProbeOutcome.PASSED
        nursery.cancel_scope.cancel()
    return outcome


async def packet_bytes(endpoint: str) -> int:
    """The MTU of the route to an endpoint; 0 if the endpoint is on this machine. Raises OSError."""
    found = await trio.socket.getaddrinfo(*split_address(endpoint), type=socket.SOCK_DGRAM)
    family, kind, _, _, address = found[0]
    with socket.socket(family, kind) as sock:
        sock.connect(address)  # sends nothing
        is_local = sock.getsockname()[0] == address[0] or str(address[0]).startswith("127.")
        return 0 if is_local else min(sock.getsockopt(*_MTU_OPTIONS[family]), _PACKET_MAX_BYTES)


class LinkProbe:
    """The link from this server to one member. Call `close` in the end."""

    def __init__(self, endpoint: str, options: Callable[[], EtcdOptions], prefix: bytes) -> None:
        """The keys that it reads begin with `prefix`."""
        self.endpoint = endpoint
        self._options = options
        self._prefix = prefix
        self._small: EtcdClient | None = None
        self._large: EtcdClient | None = None
        self._packet_bytes = 0
        self._refresh_s = self._lost_s = -inf
        self._lacks_key = False
        self.outcome = ProbeOutcome.PASSED
        self.loses_large = False
        self._lost_count = 0  # since the last probe that passed

    @property
    def keeps_losing(self) -> bool:
        """Whether the last probe has confirmed a loss. A busy machine can cause a single one."""
        return self.outcome is ProbeOutcome.LOST and self._lost_count > 1

    @property
    def is_calm(self) -> bool:
        """Whether it is a link to another machine, and has lost nothing lately."""
        return bool(self._packet_bytes) and self.outcome is ProbeOutcome.PASSED and not self.loses_large

    def pause_s(self) -> float:
        """Until the next `probe`."""
        if self._packet_bytes and self.outcome is ProbeOutcome.LOST and not self.keeps_losing:
            return _CONFIRM_PAUSE_S
        return PROBE_S if self._packet_bytes else _REFRESH_S

    async def probe(self, on_late: Callable[[], None] = lambda: None) -> None:
        """Set `outcome` and `loses_large`. `on_late`: as for `race`."""
        is_stale = trio.current_time() >= self._refresh_s
        if is_stale:
            with suppress(OSError):  # no route or no name server: the last outcome must not stay for good
                self._packet_bytes = await packet_bytes(self.endpoint)
        if not self._packet_bytes:
            return
        self.outcome = await race(self._read_large, self._read_small, on_late)
        now_s = trio.current_time()
        if self.outcome is ProbeOutcome.LOST:
            self._lost_s = now_s
            self._lost_count += 1
        elif self.outcome is ProbeOutcome.PASSED:
            self._lost_count = 0
        self.loses_large |= self.outcome is ProbeOutcome.LOST
        self.loses_large &= now_s < self._lost_s + (
            RECOVERY_S if self.outcome is ProbeOutcome.PASSED else _FORGET_S
        )
        if self.outcome is not ProbeOutcome.PASSED:
            self._refresh_s = -inf
            self._close_large()  # TCP would wait ever longer before it sends the lost packet again
        elif is_stale:
            with suppress(WormError):
                await self._prepare()
                self._refresh_s = now_s + _REFRESH_S

    @property
    def small(self) -> EtcdClient:
        """A client whose connection no lost packet blocks. Only for short requests and replies."""
        self._small = self._small or self._connect()
        return self._small

    def close(self) -> None:
        """End the connections."""
        self._close_large()
        if self._small is not None:
            self._small.close()

    @property
    def _probes(self) -> list[tuple[bytes, int, int]]:
        """Keys, each with the padding of its request and the length of its value.

        The first needs more than one packet. The second fills one with its request, and nearly one with its
        reply: with segmentation offload, a virtual switch passes a burst of packets whatever its MTU, and
        drops only single ones.
        """
        whole = self._packet_bytes
        single = max(0, whole - _REQUEST_HEADERS_BYTES), max(0, whole - _REPLY_HEADERS_BYTES)
        return [(self._prefix + str(sizes[1]).encode(), *sizes) for sizes in ((whole, whole), single)]

    async def _prepare(self) -> None:
        """Connect for small reads now, because a TLS handshake has large packets."""
        assert self._large is not None
        self.small.use_tls(self._options().tls)
        await self._read_small()
        if self._lacks_key:
            await self._large.txn([], [put(key, bytes(size)) for key, _, size in self._probes])

    async def _read_large(self) -> None:
        self._large = self._large or self._connect()
        found = [await self._large.quick_has(key, key + bytes(size)) for key, size, _ in self._probes]
        self._lacks_key = not all(found)

    async def _read_small(self) -> None:
        await self.small.range(self._prefix, keys_only=True, serializable=True)

    def _connect(self) -> EtcdClient:
        return EtcdClient(
            replace(self._options(), endpoints=(self.endpoint,), timeout_s=LIMIT_S, shares_connections=False)
        )

    def _close_large(self) -> None:
        if self._large is not None:
            self._large.close()
        self._large = None
