"""Shows a share as a whole file system: its directory is inode 1, as if nothing were around it.

The master knows the directory by its real number. So this number becomes 1 in everything that the master
sends, and 1 becomes this number in requests. If the identity sees one owner everywhere, that is put in here,
too. Nothing else in a client knows about shares.
"""

import stat
from collections.abc import Iterable
from functools import cache
from math import inf
from typing import Any

from google.protobuf.descriptor import Descriptor
from google.protobuf.message import Message

from wormfs.core.errors import RefusedError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.shares.share_access import allowed_mode, is_device
from wormfs.metadata.operations.delegated import change_of
from wormfs.metadata.operations.index import BY_METHOD
from wormfs.rpc.methods import Method, Request
from wormfs.rpc.v1 import metadata_pb2, types_pb2

_CHANGED = "this machine may use other files than when it mounted them: mount them anew"


class ShareRoot:
    """The root of one session."""

    def __init__(self, share: str = "", identity: str = "", *, checks_acls: bool = True) -> None:
        """`share`: the name of the wanted share; empty: the only one, or the cluster's root.

        `identity`: the client that a gateway opens the session for; empty: this process itself.
        `checks_acls=False`: the master is to show narrowed modes in the place of ACLs.
        """
        self.share = share
        self.identity = identity
        self.checks_acls = checks_acls
        self.mounted: metadata_pb2.MountedShare | None = None
        """What the master let the session have; None: the cluster's root."""
        self._inode = 0  # of the root, once it is known: programs use it, so it stays the same
        self._refused_until_s = -inf
        self._owner: dict[str, int] = {}  # `uid` and `gid`, as far as the identity sees one for everything

    def check(self, now_s: float) -> None:
        """Raise RefusedError for two leases' time after `note` did.

        Each resume renews the session's leases, and the client could answer no recall: they must expire.
        """
        if now_s < self._refused_until_s:
            raise RefusedError(_CHANGED)

    def note(self, reply: metadata_pb2.OpenSessionReply, now_s: float = 0.0) -> None:
        """The session was opened or resumed. Raises RefusedError if its root is another one than before."""
        mounted = reply.share if reply.HasField("share") else None
        inode = mounted.root if mounted is not None else ROOT_INODE
        if self._inode not in (0, inode):
            self._refused_until_s = now_s + 2 * reply.lease_ms / 1000
            raise RefusedError(_CHANGED)
        self._inode, self.mounted = inode, mounted
        self._owner = {
            name: getattr(reply.share, name) for name in ("uid", "gid") if reply.share.HasField(name)
        }
        self.share = self.name or self.share  # also if the machine may use more, later

    @property
    def name(self) -> str:
        """The name of the share; empty: the cluster's root."""
        return self.mounted.name if self.mounted is not None else ""

    @property
    def read_only(self) -> bool:
        """Whether every change would be refused."""
        return self.mounted is not None and self.mounted.read_only

    @property
    def hides_owners(self) -> bool:
        """Whether the client sees other owners than the master. Only the client can check its users then."""
        return bool(self._owner)

    def outward(self, method: Method[Any, Any], request: Request) -> Request:
        """The request as the master is to get it. The given one stays as it is."""
        if self.mounted is None:
            return request
        operation = BY_METHOD[method]
        fields = [
            name for name in (*operation.inodes, *operation.reported) if _has(request, name, ROOT_INODE)
        ]
        if not fields:
            return request
        sent = type(request)()
        sent.CopyFrom(request)
        _replace(sent, fields, ROOT_INODE, self.mounted.root)
        return sent

    def outward_delegated(self, command: metadata_pb2.OwnCommand) -> None:
        """Change a delegated command into what the master is to get."""
        if self.mounted is not None and ROOT_INODE in command.touched:
            operation, change = change_of(command)
            _replace(change, operation.inodes, ROOT_INODE, self.mounted.root)
            _replace(command, ("touched",), ROOT_INODE, self.mounted.root)

    def allows_new(self, fields: dict[str, Any]) -> bool:
        """Give a new inode the owner and the mode that the master would. False: the master must decide."""
        if self.mounted is None:
            return True
        fields.update(self._owner)
        fields["mode"] = allowed_mode(fields["mode"], self._owner.get("uid"))
        return not is_device(fields["mode"], fields.get("rdev", 0))

    def allows_attributes(self, fields: dict[str, Any], mode: int) -> bool:
        """As `allows_new`, for new attributes of an inode that has this mode."""
        if "mode" in fields and "uid" in self._owner:
            wanted = stat.S_IFMT(mode) | stat.S_IMODE(fields["mode"])
            fields["mode"] = allowed_mode(wanted, self._owner["uid"])
        return all(fields.pop(name, owner) == owner for name, owner in self._owner.items())

    def inward(self, message: Message) -> None:
        """Change a reply or a recall of the master into what the client is to see."""
        if self.mounted is not None:
            _show(message, self.mounted)
            _replace(message, ("exclusive_inodes",), self.mounted.root, ROOT_INODE)


def _has(message: Message, field: str, inode: int) -> bool:
    """Whether a message has such a field, and it is this number, or a list with it."""
    value = getattr(message, field, 0)
    return value == inode if isinstance(value, int) else inode in value


def _replace(message: Message, fields: Iterable[str], old: int, new: int) -> None:
    for field in fields:
        if _has(message, field, old):
            value = getattr(message, field)
            if isinstance(value, int):
                setattr(message, field, new)
            else:
                value[:] = [new if inode == old else inode for inode in value]


def _show(message: Any, share: metadata_pb2.MountedShare) -> None:
    if isinstance(message, types_pb2.Attributes):
        if share.HasField("uid"):
            message.uid = share.uid
        if share.HasField("gid"):
            message.gid = share.gid
    if getattr(message, "inode", 0) == share.root:
        message.inode = ROOT_INODE
    for name, repeated in _parts_with_inodes(message.DESCRIPTOR):
        if repeated:
            for part in getattr(message, name):
                _show(part, share)
        elif message.HasField(name):
            _show(getattr(message, name), share)


@cache
def _parts_with_inodes(kind: Descriptor) -> tuple[tuple[str, bool], ...]:
    """The fields whose messages hold an inode, at any depth; with whether they are repeated."""
    return tuple(
        (field.name, field.is_repeated)
        for field in kind.fields
        if field.message_type is not None
        and (
            field.message_type is kind
            or "inode" in field.message_type.fields_by_name
            or _parts_with_inodes(field.message_type)
        )
    )
