"""Masters that follow each other over one machine's metadata, and can be hurt; file systems that use them."""

import os
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, NoReturn

import trio

from tests.unit.node.serving import CAPABILITY_KEYS, open_machine
from wormfs.client.filesystem import FileSystem, NoKernelCache, open_filesystem
from wormfs.client.master.share_root import ShareRoot
from wormfs.client.options import ClientOptions
from wormfs.core.errors import NotMasterError
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.metadata import upkeep
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.methods import (
    CLUSTER_GET_CLUSTER_MAP,
    CLUSTER_GET_LOG_MEMBERS,
    METADATA_OPEN_SESSION,
    METHODS,
    Method,
)
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import cluster_pb2
from wormfs.security.cluster_keys import ClusterKeys
from wormfs.system.machine import machine_id

LEASE_S = 3.0
"""A client trusts its leases for one second less."""
WRITE_BACK_S = float(os.environ.get("WORMFS_TEST_WRITE_BACK_S", "3600"))
"""Long, so that tests decide when bytes are saved. Set a shorter time to test saving at any moment."""


class Masters:
    """Nodes `0`, `1`, ... on unix sockets; each may be master, one at a time, and all tell who is."""

    def __init__(self, folder: Path, nursery: trio.Nursery, nodes: int) -> None:
        self.folder = folder
        self._nursery = nursery
        self.addresses = [f"unix:{folder}/s{number}" for number in range(nodes)]
        self.registries = [Registry() for _ in self.addresses]
        self._serving: trio.CancelScope | None = None
        self._ended = trio.Event()
        self.master = 0
        self.service: MasterService  # of the mastership now
        self.machine: Machine
        self.nodes: Nodes
        self.cluster_keys: ClusterKeys
        self.version = 0
        self._answers_all = False
        self._cut_off: dict[int, trio.Event] = {}
        self.lost = trio.Event()  # an answer was lost
        self.opened = trio.Event()  # a session was opened or resumed
        self.asked: Counter[str] = Counter()  # requests of the Metadata service, by name
        self.asked_content_bytes = 0  # small files' content that was requested with listings

    async def start(self) -> None:
        """Have all nodes listen; none is master."""
        for number, registry in enumerate(self.registries):
            self._refuse(number)
            await self._nursery.start(serve_streams, registry, [self.addresses[number]])

    def _refuse(self, number: int) -> None:
        role = Registry()
        role.add(CLUSTER_GET_CLUSTER_MAP, self._hurt(number, self._map))
        for method in METHODS:
            if method.name.startswith("wormfs.v1.Metadata/"):
                role.add(method, self._hurt(number, _not_master))
        self.registries[number].set_role(role)

    async def _map(
        self, _: RequestContext, __: cluster_pb2.GetClusterMapRequest, ___: DataBuffer | None
    ) -> cluster_pb2.ClusterMap:
        found = cluster_pb2.ClusterMap(version=self.version)
        for number, address in enumerate(self.addresses):
            found.nodes.add(
                number=number + 1,
                addresses=[address],
                machine_id=machine_id(Path(address.removeprefix("unix:"))),
                master=number == self.master,
                online=True,
            )
        return found

    async def lose_quorum(self) -> None:
        """Stop the master, with too few etcd members left to elect the next."""
        await self.lose_master(up=1)

    async def lose_master(self, *, up: int) -> None:
        """Stop the master. Every node reports that `up` of three etcd members answer."""
        await self.depose()
        self.master = -1
        told = cluster_pb2.LogMembersReply(needed=2)
        for number in (1, 2, 3):
            told.members.add(address=f"10.0.0.{number}:2379", answers=number <= up)

        async def tell(
            _: RequestContext, __: cluster_pb2.GetLogMembersRequest, ___: DataBuffer | None
        ) -> cluster_pb2.LogMembersReply:
            return told

        for registry in self.registries:
            registry.add(CLUSTER_GET_LOG_MEMBERS, tell)

    def _hurt(self, number: int, handler: Any) -> Any:
        async def serve(context: RequestContext, request: Any, data: DataBuffer | None) -> Any:
            if number in self._cut_off:
                await self._cut_off[number].wait()
            return await handler(context, request, data)

        return serve

    async def lead(self, number: int, *, lose_answers_of: Method[Any, Any] | None = None) -> None:
        """Node `number` is master now. `lose_answers_of`: what is done, and not answered."""
        await self.depose()
        self.master = number
        self._answers_all = False
        self.version += 1
        self._ended = trio.Event()
        await self._nursery.start(self._serve, number, lose_answers_of)

    async def depose(self) -> None:
        """Nobody is master."""
        if self._serving is not None:
            self._serving.cancel()
            await self._ended.wait()
            self._serving = None

    async def _serve(
        self, number: int, lose: Method[Any, Any] | None, *, task_status: trio.TaskStatus[None]
    ) -> None:
        machine = self.machine = open_machine(self.folder)
        self.nodes = Nodes(machine, silent_after_s=3.0)
        self.cluster_keys = ClusterKeys(self.folder / "security")
        master = MasterService(
            machine,
            self.nodes,
            lease_s=LEASE_S,
            random=Random(1),
            cluster_keys=self.cluster_keys,
            capability_keys=CAPABILITY_KEYS.copy,
        )
        self.service = master
        made = Registry()
        master.register(made)
        role = Registry()
        role.add(CLUSTER_GET_CLUSTER_MAP, self._hurt(number, self._map))
        for entry in made.by_number.values():
            handler = self._hurt(number, self.noted(entry.method, entry.handler))
            handler = self._unanswered(handler) if entry.method is lose else handler
            role.add(entry.method, handler, permission=entry.permission)
        try:
            async with trio.open_nursery() as nursery:
                self._serving = nursery.cancel_scope
                await nursery.start(upkeep.run, machine.keeper)
                await nursery.start(master.run)
                self.registries[number].set_role(role)
                task_status.started()
                await trio.sleep_forever()
        finally:
            self._refuse(number)
            machine.close()
            self._ended.set()

    def noted(self, method: Method[Any, Any], handler: Any) -> Any:
        """The handler of a method, with its requests counted."""

        async def serve(context: RequestContext, request: Any, data: DataBuffer | None) -> Any:
            self.asked[method.name.rpartition("/")[2]] += 1
            self.asked_content_bytes += getattr(request, "content_bytes", 0)
            if method is METADATA_OPEN_SESSION:
                self.opened.set()
            return await handler(context, request, data)

        return serve

    def _unanswered(self, handler: Any) -> Any:
        async def serve(context: RequestContext, request: Any, data: DataBuffer | None) -> Any:
            answer = await handler(context, request, data)
            if not self._answers_all:
                self.lost.set()
                await trio.sleep_forever()
            return answer

        return serve

    def answer_all(self) -> None:
        """From here on no answer is lost any more."""
        self._answers_all = True

    def cut_off(self, number: int) -> None:
        """Node `number` does and answers nothing any more, and breaks no connection."""
        self._cut_off[number] = trio.Event()

    def mend(self, number: int) -> None:
        """Node `number` answers what it was asked meanwhile, and goes on."""
        self._cut_off.pop(number).set()

    @asynccontextmanager
    async def mount(
        self,
        label: str,
        *,
        deadline_s: float = 20.0,
        no_master_s: float = 5.0,
        own_answers: bool = True,
        root: ShareRoot | None = None,
        overlays: bool = True,
    ) -> AsyncIterator[Mount]:
        """A client that knows all nodes, and saves bytes only on request."""
        options = ClientOptions(
            connect_s=2.0,
            deadline_s=deadline_s,
            no_master_s=no_master_s,
            write_back_s=WRITE_BACK_S,
            own_answers=own_answers,
            overlays=overlays,
        )
        kernel = Kernel()
        async with open_filesystem(
            self.addresses, label=label, options=options, kernel=kernel, root=root
        ) as made:
            yield Mount(made, kernel)


class Kernel(NoKernelCache):
    """Tells when something was taken from it."""

    one_change_at_a_time = True
    has_kernel = True

    def __init__(self) -> None:
        self.invalidated = trio.Event()
        self.heard = True
        self.expired = []
        self.keeps = []  # inodes that do not expire
        self._held: dict[int, tuple[trio.Event, trio.Event]] = {}

    def is_heard(self) -> bool:
        return self.heard

    async def invalidate_inode(self, inode: int, data: bool) -> None:
        self.invalidated.set()
        await self._wait(inode)

    def invalidate_attributes(self, inode):
        self.invalidated.set()
        return inode not in self._held

    async def invalidate_entry(self, parent: int, name: bytes) -> None:
        await self._wait(parent)

    async def expire(self, directories):
        self.expired += directories
        return self.keeps

    async def _wait(self, inode: int) -> None:
        if inode in self._held:
            asked, gone_on = self._held[inode]
            asked.set()
            await gone_on.wait()

    def hold(self, inode: int) -> trio.Event:
        """Take nothing of this inode back until `go_on`; answers what is set when that is asked for."""
        self._held[inode] = (trio.Event(), trio.Event())
        return self._held[inode][0]

    def go_on(self, inode: int) -> None:
        """Take back what was asked for."""
        self._held.pop(inode)[1].set()


@dataclass
class Mount:
    """A file system, and the kernel above it."""

    fs: FileSystem
    kernel: Kernel

    async def expired_sessions(self) -> None:
        """Wait until the leases have run out, nobody having renewed them; a file is open."""
        with trio.fail_after(2 * LEASE_S):
            while self.fs.session.lease_left_s() > 0:
                self.kernel.invalidated = trio.Event()
                await self.kernel.invalidated.wait()


async def _not_master(_: RequestContext, __: Any, ___: DataBuffer | None) -> NoReturn:
    raise NotMasterError("this node is not the metadata master")


@asynccontextmanager
async def masters(folder: Path, nodes: int = 2) -> AsyncIterator[Masters]:
    """Running nodes, the first of them master."""
    async with trio.open_nursery() as nursery:
        made = Masters(folder, nursery, nodes)
        await made.start()
        await made.lead(0)
        yield made
        nursery.cancel_scope.cancel()
