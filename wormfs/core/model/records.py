"""Rows of the metadata state as the rules see them.

Named tuples, not dataclasses: they are made by the thousand straight from database rows.
Field order is the column order of wormfs/metadata/state/schema.py.
"""

import stat
from typing import NamedTuple

from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.encryption import InlineData, coded_length_bytes
from wormfs.core.model.inline_xattrs import without_capability


class Inode(NamedTuple):
    """One inode. Times are nanoseconds since 1970 UTC."""

    inode: int
    # of a directory: its parent ('..'); of a file made without a name: see core.namespace.unnamed; else 0
    parent: int
    mode: int  # type and permission bits, as st_mode
    nlink: int  # 0: an orphan
    uid: int
    gid: int
    rdev: int
    size_bytes: int
    allocated_bytes: int  # bytes that its stripes hold + bytes of its patches and inline ranges
    atime_ns: int
    mtime_ns: int
    ctime_ns: int
    change: int  # sequence of the last log entry that changed it
    stripe_size_bytes: int
    target: bytes  # of a symlink; other inodes keep their `inline_xattrs` here
    birth_ns: int  # creation time; 0: unknown, because the inode is older than this field
    flags: int  # core.model.inode_flags
    policy: int = 0  # number of its policy; of a directory 0: the inherited one (core.placement.policies)
    share: int = (
        0  # number of the share that it was marked for; 0, or a removed share: none (core.shares.membership)
    )

    @property
    def is_dir(self) -> bool:
        """Whether it is a directory."""
        return self.mode & 0o170000 == stat.S_IFDIR

    @property
    def is_file(self) -> bool:
        """Whether it is a regular file."""
        return self.mode & 0o170000 == stat.S_IFREG

    @property
    def inline_xattrs(self) -> bytes:
        """Its ACLs and file capabilities (core.model.inline_xattrs). Symlinks have none."""
        return b"" if self.mode & 0o170000 == stat.S_IFLNK else self.target

    @property
    def above(self) -> int:
        """Of a directory: the one that has its name; 0: none."""
        return self.parent if self.nlink and self.inode != ROOT_INODE else 0

    @property
    def link_target(self) -> bytes:
        """Of a symlink; else empty."""
        return self.target if self.mode & 0o170000 == stat.S_IFLNK else b""

    def changed(self, parent: int, nlink: int, mtime_ns: int, ctime_ns: int, change: int) -> Inode:
        """A copy with the fields that changes of names set. Much faster than `_replace`."""
        row = list(self)
        row[1], row[3], row[10], row[11], row[12] = parent, nlink, mtime_ns, ctime_ns, change
        return tuple.__new__(Inode, row)

    def written(self, size_bytes: int, allocated_bytes: int, mtime_ns: int, change: int) -> Inode:
        """A copy after a write. The ctime follows the mtime: the mount showed both before its commit."""
        row = list(self)
        row[7], row[8], row[10], row[12] = size_bytes, allocated_bytes, mtime_ns, change
        row[11] = max(self.ctime_ns, mtime_ns)
        if self.target:
            row[14] = without_capability(self.target)
        return tuple.__new__(Inode, row)


class Span(NamedTuple):
    """A range of bytes: where an inline range lies in a file, or a hole in a stripe."""

    offset_bytes: int
    length_bytes: int

    @property
    def end_bytes(self) -> int:
        """The offset after the last byte."""
        return self.offset_bytes + self.length_bytes


class Stripe(NamedTuple):
    """One stripe of a file; the fields mean what proto/wormfs/v1/types.proto says."""

    index: int  # type: ignore[assignment]  # hides tuple.index
    stripe_id: int
    codec: int
    k: int
    m: int
    chunk_length_bytes: int
    length_bytes: int
    valid_bytes: int
    disks: tuple[int, ...]  # disk number of chunk i
    holes: tuple[Span, ...] = ()  # ranges that read as zeros: see core/layout/holes.py
    policy: int = 0  # number of the policy that it was written for
    file: int = 0  # 0: it has one owner; else the inode that names its chunks: see core/layout/owners.py
    encryption: bytes = b""  # how its bytes are encrypted: see core/model/encryption.py; empty: they are not
    compressed_bytes: int = 0  # what compression made of `length_bytes`; 0: the stripe is not compressed

    @property
    def held_bytes(self) -> int:
        """Bytes of file data in the stripe, without its holes."""
        return self.valid_bytes - sum([hole.length_bytes for hole in self.holes])

    @property
    def coded_bytes(self) -> int:
        """What the erasure code got: the stripe's bytes after compression and encryption."""
        return coded_length_bytes(self.compressed_bytes or self.length_bytes, self.encryption)


class FileStripe(NamedTuple):
    """A stripe and the inode whose data it holds."""

    inode: int
    stripe: Stripe


class InlineRange(NamedTuple):
    """File bytes held inside the metadata, laid over stripes and holes."""

    offset_bytes: int
    data: InlineData
    checksum: int = 0  # of offset and data (rpc/inline_ranges.py); 0: none was made yet


class InlineChecksum(NamedTuple):
    """The checksum for a stored inline range that has none."""

    inode: int
    offset_bytes: int
    snapshot: int  # the one that the inline range is kept for; 0: the file has it now
    checksum: int


class RangePatches(NamedTuple):
    """The patches over one stripe: see core/model/patches.py."""

    index: int  # type: ignore[assignment]  # hides tuple.index
    packed: bytes


class SpaceSettings(NamedTuple):
    """Settings of a directory or a file: see core/namespace/space_settings.py. An empty value is not set."""

    compression: str = ""
    dedup: str = ""


class Allocation(NamedTuple):
    """A stripe id given to a session for an inode, not committed yet."""

    stripe_id: int
    session_id: int
    inode: int
    codec: int
    k: int
    m: int
    disks: tuple[int, ...]
    policy: int = 0  # as in Stripe


class StripePlace(NamedTuple):
    """Where a stripe was committed."""

    inode: int
    stripe_index: int
    stripe_id: int


class GarbageChunk(NamedTuple):
    """A chunk on a disk that no file needs any more."""

    file: int
    stripe_id: int
    index: int  # type: ignore[assignment]  # hides tuple.index


class SessionRow(NamedTuple):
    """A registered mount, gateway or tool."""

    session_id: int
    label: str
    acknowledged: int  # operations up to this one were answered; their replies are forgotten
    identity: str = ""  # as in Rights.identity; empty: the client's connection had none


class NodeRecord(NamedTuple):
    """A node as it last registered."""

    number: int
    name: str
    addresses: tuple[str, ...]
    grpc_address: str
    machine_id: str


class NodeIdentity(NamedTuple):
    """An identity that a node has, or had. The record outlives the node's own."""

    node: int
    name: str
    """The node's last name."""
    identity: str
    is_current: bool


class DiskRecord(NamedTuple):
    """A disk as it last registered."""

    number: int
    uuid: str
    node: int
    path: str


class Share(NamedTuple):
    """A directory to which identities are given access."""

    number: int  # from 1 on, never used again
    name: str  # no other share has it
    inode: int  # the directory


class Amount(NamedTuple):
    """Limits of a quota, where 0 is no limit; or what is used of it, or is to be (core.quotas.subjects)."""

    bytes: int = 0
    files: int = 0


class Unmarked(NamedTuple):
    """A directory of a share whose entries are not all marked yet (core.shares.membership)."""

    directory: int
    share: int
    after: bytes  # names up to this one are marked


class WrappedKey(NamedTuple):
    """A key of an encrypted share, as the metadata has it."""

    number: int  # from 1 on; it means this key for ever
    share: int  # the key with a share's highest number encrypts, the others only decrypt
    wrapped: bytes  # encrypted with a cluster key: security/cluster_keys.py


class Snapshot(NamedTuple):
    """The files of a share, or all files, as they were at one entry of the log."""

    number: int  # from 1 on, never used again; a later snapshot has a higher one
    name: str  # no other snapshot of its share has it, but deleted ones
    period: str  # of the schedule that took it; empty: somebody asked for it
    taken_ns: int
    sequence: int  # of its log entry
    last_inode: int  # inodes with higher numbers are not in it
    share: int = 0  # its number; 0: the snapshot is one of the whole cluster
    note: str = ""  # whatever its maker wants to remember
    is_incomplete: bool = False  # a client could not flush for it, so it may lack data that was not synced


class Restored(NamedTuple):
    """The backup of the last restore; zeros if the metadata was never restored."""

    sequence: int  # the last event in the backup
    stripe_id: int  # chunks of stripes up to this one were written before the restore


class Counts(NamedTuple):
    """How much the state holds; kept up to date by every event."""

    inodes: int
    stripes: int
    extents: int
    inline_bytes: int
    garbage_chunks: int
    sessions: int
    orphans: int
    allocations: int


HOSTED_DAYS_KEPT = 30


class HostedDay(NamedTuple):
    """What the master saw of a hosted disk; the fields mean what proto/wormfs/v1/hosts.proto says."""

    disk: int
    day: int
    passed: int = 0
    late: int = 0
    missed: int = 0
    lost: int = 0
    wrong: int = 0
    looks: int = 0
    online_looks: int = 0
    replies: int = 0
    reply_ms: int = 0


class ProofProgress(NamedTuple):
    """Where the next master goes on with proofs."""

    hours: int = 0  # that masters have watched hosted disks
    inode: int = 0  # of the last stripe that was proved in this round; 0: the round begins
    stripe_index: int = 0

    @property
    def day(self) -> int:
        """Today, as in HostedDay."""
        return self.hours // 24
