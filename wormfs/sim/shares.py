"""A share for simulated mounts. The simulator has no TLS: they name their identity as a gateway does."""

from contextlib import AbstractContextManager, closing, suppress
from typing import Any

from wormfs.client.filesystem import FileSystem
from wormfs.core.auth.rights import CapabilityKey
from wormfs.core.errors import ExistsError
from wormfs.master.service import MasterService
from wormfs.node import master_role
from wormfs.rpc.methods import CLUSTER_CREATE_SHARE, CLUSTER_GRANT_SHARE
from wormfs.rpc.v1 import shares_pb2
from wormfs.sim.seams import replaced

NAME = "share"
IDENTITY = "client/bound"
_KEYS = (CapabilityKey(1, bytes(32)),)
_CALL_S = 60.0


def masters_with_keys() -> AbstractContextManager[object]:
    """In this block, masters have a key for MACs, as those of a closed cluster do."""

    def make(*parts: Any, **named: Any) -> MasterService:
        return MasterService(*parts, **{**named, "capability_keys": lambda: _KEYS})

    return replaced(master_role, "MasterService", make)


async def make_share(fs: FileSystem) -> None:
    """Make the directory NAME a share for IDENTITY, if an earlier attempt has not."""
    with closing(await fs.peers.reach_master()) as master:
        with suppress(ExistsError):
            create = shares_pb2.CreateShareRequest(name=NAME, path=f"/{NAME}".encode())
            await master.call(CLUSTER_CREATE_SHARE, create, timeout_s=_CALL_S)
        grant = shares_pb2.GrantShareRequest(
            name=NAME, user=shares_pb2.ShareUser(identity=IDENTITY), only=True
        )
        await master.call(CLUSTER_GRANT_SHARE, grant, timeout_s=_CALL_S)
