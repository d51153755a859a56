"""Finds the servers of one cluster on the local network (docs/deploy/discovery.md).

An announcement is no proof. An address counts only if a node of the wanted CA answers there in TLS.
This module sends no secret, and shows no identity.
"""

import logging
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import trio

from wormfs.core.errors import UnavailableError, WormError
from wormfs.core.wording import counted, printable
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.v1 import enrollment_pb2 as pb
from wormfs.security.credentials import has_identity, unauthenticated_context
from wormfs.security.trusted import pinned_ca, with_renewals
from wormfs.system.durable import write_file

SEARCH_S = 5.0
FOUND_FILE = "found-nearby"
"""In the folder of an identity that joined without addresses: the addresses that were found last."""
_CHECK_S = 3.0
_MORE_S = 1.0
"""The search goes on for this long after the first server.

That one may be an unauthenticated client who passes TLS on to a
true server, and stops later."""
_CHECKS_AT_ONCE = 256
log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class WantedCluster:
    """The cluster to find. One of the fields is set."""

    ca_sha256: str = ""
    """What a join token says."""
    trusted_pem: bytes = b""
    """The CAs that a machine with an identity trusts."""


async def find_servers(
    wanted: WantedCluster, limit_s: float = SEARCH_S, *, last: Iterable[str] = ()
) -> list[str]:
    """Addresses of servers of the cluster. Raises UnavailableError if none is found within `limit_s`.

    `last`: addresses that were found before. If all still lead to the cluster, the network is not asked.
    """
    until_s, last = trio.current_time() + limit_s, list(last)
    while True:
        search = _Search(wanted)
        found = await search.run(last)
        if found:
            return found
        if trio.current_time() >= until_s:
            raise search.explain()


class _Search:
    """One search of at most SEARCH_S. It checks addresses side by side, so a silent one delays nothing."""

    def __init__(self, wanted: WantedCluster) -> None:
        self._wanted = wanted
        self._found: list[str] = []
        self._heard: set[str] = set()
        self._turns = trio.CapacityLimiter(_CHECKS_AT_ONCE)
        self._scope = trio.CancelScope()

    async def run(self, last: list[str]) -> list[str]:
        with trio.move_on_after(_MORE_S):
            async with trio.open_nursery() as nursery:
                for address in last:
                    nursery.start_soon(self._check, address)
        if last and len(self._found) == len(last):
            return last
        from wormfs.discovery import mdns  # noqa: PLC0415 - a slow import

        self._scope.deadline = trio.current_time() + (_MORE_S if self._found else SEARCH_S)
        with self._scope:
            async with trio.open_nursery() as nursery:

                def heard(address: str) -> None:
                    self._heard.add(address)
                    nursery.start_soon(self._check, address)

                for address in last:  # again, with more time
                    nursery.start_soon(self._check, address)
                await mdns.ask(heard)
        return list(dict.fromkeys(self._found))

    def explain(self) -> UnavailableError:
        whose = "the join token's" if self._wanted.ca_sha256 else "this machine's"
        others = f" (only {counted(len(self._heard), 'other server')})" if self._heard else ""
        return UnavailableError(
            f"no server of {whose} cluster answers on the local network{others}: "
            "start one with `hosting.enabled: true`"
        )

    async def _check(self, address: str) -> None:
        async with self._turns:
            if await _is_server(self._wanted, address):
                self._found.append(address)
                self._scope.deadline = min(self._scope.deadline, trio.current_time() + _MORE_S)


async def _is_server(wanted: WantedCluster, address: str) -> bool:
    """Whether a node of the cluster answers. The CA's certificate is public, so only TLS proves it."""
    with trio.move_on_after(_CHECK_S):
        try:
            offered = await _trusted_by(address, None)
            trusted = with_renewals(wanted.trusted_pem, offered) or pinned_ca(offered, wanted.ca_sha256)
            return trusted is not None and bool(await _trusted_by(address, trusted))
        except (WormError, OSError, ValueError) as error:
            log.debug("%s is no server of the cluster: %s", address, printable(str(error), 200))
    return False


async def _trusted_by(address: str, ca_pem: bytes | None) -> list[bytes]:
    tls = unauthenticated_context(ca_pem)
    async with open_connection([address], timeout_s=_CHECK_S, tls=tls) as connection:
        reply = await connection.call(m.ENROLLMENT_GET_TRUSTED, pb.GetTrustedRequest(), timeout_s=_CHECK_S)
    return list(reply.message.certificates)


def last_found(folder: Path) -> list[str] | None:
    """What note_found() wrote. None: there is no identity here that found its cluster by itself."""
    with suppress(OSError):
        if has_identity(folder):
            return (folder / FOUND_FILE).read_text(encoding="ascii", errors="replace").split()
    return None


def note_found(folder: Path, addresses: Iterable[str]) -> None:
    """Record that the identity in this folder finds its cluster by itself, and where. Raises OSError."""
    found = list(addresses)
    if found != last_found(folder):
        write_file(folder / FOUND_FILE, "".join(f"{each}\n" for each in found).encode(), keep_owner=True)
