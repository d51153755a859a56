"""Keeps TLS between this node and etcd as the cluster's CA wants it.

Members of a cluster that is older than its CA talk without TLS at first. They migrate one by one as
soon as nobody gets into the cluster without an identity. They also restart, one by one, to trust another
CA, or the renewed certificate of a CA.
"""

import datetime
import logging
from collections.abc import Callable
from dataclasses import replace

import trio

from wormfs.core.errors import WormError
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.member.certificate import trusts_nobody
from wormfs.etcd.member.changes import is_plain, member_states
from wormfs.etcd.member.managed import ManagedMember
from wormfs.etcd.member.turns import restart_in_turn
from wormfs.etcd.tls import files_of, plain_mark
from wormfs.security.credentials import own
from wormfs.settings.node import NodeConfig
from wormfs.system.worker import NodeWorker

_PAUSE_S = 3.0
_RESTART_S = 30.0
log = logging.getLogger(__name__)


async def keep_etcd_trust(
    config: NodeConfig, client: EtcdClient, member: ManagedMember | None, enforced: Callable[[], bool]
) -> None:
    """Do so until cancelled. `client`: the node's own. `enforced`: whether everybody needs an identity."""
    had_identity = own() is not None

    async def look() -> None:
        nonlocal had_identity
        credentials = own()
        if credentials is None or config.metadata.ca_file is not None or config.metadata.plain:
            return
        if not had_identity:  # it came while the node ran
            client.use_tls(files_of(config.metadata))
            had_identity = True
        metadata = replace(config.metadata, endpoints=client.options.endpoints)
        mark = plain_mark(credentials.folder)
        if mark.exists():
            if not enforced():
                return
            if member is not None and member.is_plain:
                await restart_in_turn(metadata, config.cluster.name, member, with_tls=True)
            elif not any(map(is_plain, await member_states(metadata))):
                mark.unlink(missing_ok=True)
                log.info("all etcd members talk TLS")
        elif member is not None and member.is_outdated:
            assert metadata.folder is not None  # a managed member has one
            if trusts_nobody(metadata.folder, datetime.datetime.now(datetime.UTC)):
                with trio.move_on_after(_RESTART_S):  # it refuses the node, which so cannot ask for a turn
                    await member.restart()
            else:
                await restart_in_turn(metadata, config.cluster.name, member)

    purpose = "restarts the etcd member when its trust changes"
    worker = NodeWorker("etcd-trust", purpose, log, level=logging.DEBUG, errors=(WormError, OSError))
    await worker.run(look, _PAUSE_S)
