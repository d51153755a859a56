"""What a node asks etcd members over HTTP: who is in the cluster, are you well, and their metrics."""

import http.client
import json
import re
from contextlib import closing, suppress
from dataclasses import dataclass

import trio

from wormfs.core.errors import ConfigError
from wormfs.etcd.tls import TlsFiles
from wormfs.rpc.v1 import etcd_pb2

_ANSWER_BYTES = 1 << 20
_FAILURES = OSError, http.client.HTTPException, ValueError, ConfigError
_OTHER_MEMBER = 1  # the metrics do not say which one leads


@dataclass(frozen=True, slots=True)
class ListedMember:
    """A member as the cluster knows it. One that never ran has no client URLs; one just added, no name."""

    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Syncs:
    """How often a member has synced its WAL since its start, and how long that took."""

    count: int
    total_s: float
    has_leader: bool = True
    took_s: float = 0.0
    """How long the member needed to tell this."""


async def is_healthy(address: str, tls: TlsFiles | None, *, timeout_s: float) -> bool:
    """Whether the member at this client address answers that it is in a cluster with a leader."""
    # A full etcd is well enough to start with: the nodes clear its alarm.
    answer = await _get_json(address, "/health?exclude=NOSPACE", tls, timeout_s)
    return isinstance(answer, dict) and answer.get("health") == "true"


async def members(peer_address: str, tls: TlsFiles | None, *, timeout_s: float) -> list[ListedMember] | None:
    """The members of the cluster, as the member at this peer address knows them; None: no answer."""
    answer = await _get_json(peer_address, "/members", tls, timeout_s)
    if not isinstance(answer, list):
        return None
    return [
        ListedMember(
            str(each.get("name", "")),
            tuple(map(str, each.get("peerURLs") or ())),
            tuple(map(str, each.get("clientURLs") or ())),
        )
        for each in answer
        if isinstance(each, dict)
    ]


async def is_running(peer_address: str, tls: TlsFiles | None, *, timeout_s: float) -> bool:
    """Whether a member answers at this peer address, as it does even without a quorum.

    With TLS the handshake is its answer, because it takes requests there only from other members.
    """
    if tls is not None:
        with trio.move_on_after(timeout_s), suppress(*_FAILURES):
            await trio.to_thread.run_sync(
                lambda: _connect(peer_address, tls, timeout_s).close(), abandon_on_cancel=True
            )
            return True
    may_be_plain = tls is None or tls.plain_too
    return may_be_plain and await members(peer_address, None, timeout_s=timeout_s) is not None


async def quota_bytes(address: str, tls: TlsFiles | None, *, timeout_s: float) -> int:
    """The quota of the member at this client address, which only its metrics tell; 0: unknown."""
    return int(_metric(await _get(address, "/metrics", tls, timeout_s), b"server_quota_backend_bytes"))


async def syncs(address: str, tls: TlsFiles | None, *, timeout_s: float) -> Syncs | None:
    """Those of the member at this client address; None: unknown."""
    began_s = trio.current_time()
    page = await _get(address, "/metrics", tls, timeout_s)
    count = int(_metric(page, b"disk_wal_fsync_duration_seconds_count"))
    total_s = _metric(page, b"disk_wal_fsync_duration_seconds_sum")
    has_leader = bool(_metric(page, b"server_has_leader"))
    return Syncs(count, total_s, has_leader, trio.current_time() - began_s) if count else None


async def status(address: str, tls: TlsFiles | None, *, timeout_s: float) -> etcd_pb2.EtcdStatusReply | None:
    """The part of a member's status that it publishes as metrics; None: unknown."""
    page = await _get(address, "/metrics", tls, timeout_s) or b""
    own = re.search(rb'\netcd_server_id{server_id="([0-9a-f]{1,16})"', page)
    version = re.search(rb'\netcd_server_version{server_version="([\w.-]+)"', page)
    if own is None or version is None:
        return None
    reply = etcd_pb2.EtcdStatusReply(
        version=version[1].decode(),
        db_size_bytes=int(_metric(page, b"mvcc_db_total_size_in_bytes")),
        db_size_in_use_bytes=int(_metric(page, b"mvcc_db_total_size_in_use_in_bytes")),
        is_learner=bool(_metric(page, b"server_is_learner")),
    )
    reply.header.member_id = int(own[1], 16)
    reply.header.revision = int(_metric(page, b"debugging_mvcc_current_revision"))
    if _metric(page, b"server_has_leader"):
        reply.leader = reply.header.member_id if _metric(page, b"server_is_leader") else _OTHER_MEMBER
    return reply


def _metric(page: bytes | None, name: bytes) -> float:
    found = re.search(rb"\netcd_%b (\d+(?:\.\d+)?(?:e[+-]\d\d)?)\n" % name, page or b"")
    return float(found[1]) if found else 0.0


async def _get_json(address: str, path: str, tls: TlsFiles | None, timeout_s: float) -> object:
    try:
        return json.loads(await _get(address, path, tls, timeout_s) or b"")
    except ValueError:
        return None


async def _get(address: str, path: str, tls: TlsFiles | None, timeout_s: float) -> bytes | None:
    """The body of the answer; None when there is none in time."""
    with trio.move_on_after(timeout_s):
        return await trio.to_thread.run_sync(_get_sync, address, path, tls, timeout_s, abandon_on_cancel=True)
    return None


def _get_sync(address: str, path: str, tls: TlsFiles | None, timeout_s: float) -> bytes | None:
    found = _get_once(address, path, tls, timeout_s)
    return _get_once(address, path, None, timeout_s) if found is None and tls and tls.plain_too else found


def _get_once(address: str, path: str, tls: TlsFiles | None, timeout_s: float) -> bytes | None:
    try:
        with closing(_connect(address, tls, timeout_s)) as connection:
            connection.request("GET", path, headers={"Connection": "close"})
            return connection.getresponse().read(_ANSWER_BYTES)
    except _FAILURES:
        return None


def _connect(address: str, tls: TlsFiles | None, timeout_s: float) -> http.client.HTTPConnection:
    host, _, port = address.rpartition(":")
    host = host.strip("[]")
    context = None if tls is None else tls.context()
    connection = http.client.HTTPConnection(host, int(port), timeout=timeout_s)
    connection.connect()
    if tls is not None and context is not None:  # a failed handshake closes the socket
        connection.sock = context.wrap_socket(connection.sock, server_hostname=tls.server_name or host)
    return connection
