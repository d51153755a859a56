"""A closed cluster of two nodes, one of which is the master, in one process."""

import datetime
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import trio

from tests.unit.audit.noted import Noted
from tests.unit.node.serving import Served, cluster_parts, cluster_registry, serving
from tests.unit.security.machines import make_machine
from wormfs.core.auth.identities import Kind
from wormfs.node.people import People
from wormfs.node.registration import NodeRegistration, NodeReport
from wormfs.rpc.access_copy import AccessCopy
from wormfs.rpc.admission import Admission
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.registry import Registry
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import cluster_pb2
from wormfs.security.ca import CertificateAuthority
from wormfs.security.credentials import TlsCredentials
from wormfs.store.disk import Disk

CALL_S = 10.0


@dataclass
class Closed:
    """A closed cluster: a master, and a node that is none; each with TLS on TCP."""

    served: Served
    trail: Noted
    master: str
    """The master's TCP address."""
    local: StreamConnection
    """As root on the master's machine."""
    node: str
    """The other node's TCP address."""
    copy: AccessCopy
    """The other node's."""
    second: TlsCredentials
    """Of the other node."""
    laptop: TlsCredentials
    authority: CertificateAuthority
    people: People
    """Those who talk to the master."""
    other_people: People
    """Those who talk to the other node."""

    def dial(self, address: str) -> AbstractAsyncContextManager[StreamConnection]:
        """Connect as the laptop."""
        return open_connection([address], timeout_s=CALL_S, tls=self.laptop.client_context())


@asynccontextmanager
async def closed_cluster(folder: Path) -> AsyncIterator[Closed]:
    """Run it; the laptop has an identity, and no rights of its own."""
    authority = CertificateAuthority.form("c", datetime.datetime.now(datetime.UTC))
    first, second = (make_machine(folder, authority, Kind.NODE, name) for name in ("one", "two"))
    laptop = make_machine(folder, authority, Kind.CLIENT, "laptop")
    trail = Noted()
    async with serving(folder) as served, trio.open_nursery() as nursery:
        admission = Admission(first)
        parts = cluster_parts(served.machine, served.nodes, served.master, nursery)
        parts = replace(parts, trail=trail, access=AccessCopy(admission))
        registry = cluster_registry(parts)
        served.master.register(registry)
        serve = partial(serve_streams, admission=admission)
        local, master = await nursery.start(serve, registry, [f"unix:{folder}/master", "127.0.0.1:0"])
        copy_admission = Admission(second)
        copy = AccessCopy(copy_admission)
        (folder / "disk").mkdir()
        own = cluster_pb2.NodeInfo(name="two", addresses=["192.0.2.1:1"])
        registration = NodeRegistration([local], NodeReport(own, [Disk.open(folder / "disk")], access=copy))
        await registration.join(nursery)
        nursery.start_soon(registration.beat)
        other = Registry()
        registration.register(other)
        (node,) = await nursery.start(
            partial(serve_streams, admission=copy_admission), other, ["127.0.0.1:0"]
        )
        async with open_connection([local], timeout_s=CALL_S) as root:
            people, others = People(registry, parts.access), People(other, copy)
            yield Closed(served, trail, master, root, node, copy, second, laptop, authority, people, others)
        nursery.cancel_scope.cancel()
