"""A machine of an open cluster gets an identity by itself, when the cluster is about to be closed.

The machine asks the master for a join token over the open connection, and uses the token at once. Then it
closes its plain connections. The new ones are encrypted, as far as the nodes have identities, too.
"""

import logging
import random
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

import trio

from wormfs.client.joining import Joiner, join
from wormfs.client.master.peers import PeerTable
from wormfs.core.auth.identities import Kind, proper_name
from wormfs.core.auth.tokens import parse_token
from wormfs.core.errors import WormError
from wormfs.core.repeats import RepeatFilter
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import renew_plain_connections
from wormfs.rpc.enrollment_messages import kind_number
from wormfs.rpc.v1 import enrollment_pb2 as pb
from wormfs.security.credentials import TlsCredentials, find_identity, note_open, own, use

CHECK_S = 2.0
_TIMEOUT_S = 5.0
_VALID_S = 600
log = logging.getLogger(__name__)


async def get_identity(peers: PeerTable, folder: Path, kind: Kind, *, name: str = "") -> TlsCredentials:
    """Join an open cluster, and use the identity in this process. Raises WormError, OSError.

    `name`: of a node.
    """
    connection = await peers.reach_master()
    try:
        given = proper_name(name) if name else ""
        request = pb.CreateTokenRequest(kind=kind_number(kind), valid_s=_VALID_S, name=given)
        reply = await connection.call(m.ENROLLMENT_CREATE_TOKEN, request, timeout_s=_TIMEOUT_S)
        token = parse_token(reply.message.text)
        note_open(folder)
        joiner = Joiner(token, kind, given or proper_name(socket.gethostname()), peers.map.cluster_id)
        credentials = await join(joiner, [connection.address], folder)
    finally:
        connection.close()
    use(credentials)
    log.info("this machine is %s now: the cluster is about to be closed", credentials.identity.short)
    return credentials


async def follow_closing(peers: PeerTable, folders: Sequence[Path]) -> NoReturn:
    """Of a mount: get an identity when the cluster map says so.

    `folders`: where this machine's identity may be; a new one goes into the first.
    """
    failed = RepeatFilter()
    while True:
        await trio.sleep(CHECK_S * (0.5 + random.random()))
        credentials = own()
        if not peers.map.closing:
            continue
        try:
            if credentials is None:
                found = find_identity(folders)  # another mount of this machine may have got it
                use(found or await get_identity(peers, folders[0], Kind.CLIENT))
        except (WormError, OSError) as error:
            if failed.is_news(str(error)):
                log.warning("this machine gets no identity before the cluster is closed: %s", error)
        else:
            renew_plain_connections()
