"""Gives an inode the attributes that a stream has for it. Raises what the file system does."""

import stat
from typing import Any

from wormfs.client.filesystem import FileSystem
from wormfs.core.auth.acls import checked_acl, split_acl
from wormfs.core.auth.unfinished_copies import narrowed, rights_of
from wormfs.core.model.inline_xattrs import ACCESS_ACL, INLINE_FIELDS
from wormfs.core.namespace.xattrs import inline_values
from wormfs.fs.replication.stream import OWN_XATTR
from wormfs.rpc.v1.snapshots_pb2 import PathChange, Xattr
from wormfs.rpc.v1.types_pb2 import Attributes


def _new_attributes(change: PathChange) -> Attributes:
    """With the real mode: that of the stream is for a receiver without ACLs."""
    wanted = Attributes()
    wanted.CopyFrom(change.new)
    for each in change.xattrs if wanted.inline_xattrs else ():
        if each.name == ACCESS_ACL:
            wanted.mode, _ = split_acl(wanted.mode, checked_acl(each.value))
    return wanted


def keeps_rights(change: PathChange) -> bool:
    """Whether a path has the same mode, owner and ACL as before."""
    return rights_of(change.old) == rights_of(_new_attributes(change))


async def narrow_rights(fs: FileSystem, found: Attributes, change: PathChange) -> Attributes:
    """Before the content of an inode changes, take away the rights that it will not have afterwards."""
    if (rights := narrowed(found, _new_attributes(change), has_moved=bool(change.moved))) is None:
        return found
    return (await fs.setattr(found.inode, mode=rights.mode, uid=rights.uid)).attributes


async def complete_inode(fs: FileSystem, found: Attributes, change: PathChange, *, is_new: bool) -> None:
    """Give an inode its size and all its attributes."""
    inode, new = found.inode, change.new
    if stat.S_ISREG(new.mode) and found.size_bytes != new.size_bytes:
        found = (await fs.setattr(inode, size_bytes=new.size_bytes)).attributes
    if not is_new and not change.keeps_xattrs:
        kept = {OWN_XATTR, *INLINE_FIELDS, *(each.name for each in change.xattrs)}
        for name in {*await fs.listxattrs(inode)} - kept:
            await fs.removexattr(inode, name)
    for each in change.xattrs:
        await set_xattr(fs, inode, each)
    await _set_attributes(fs, found, change)


async def _set_attributes(fs: FileSystem, found: Attributes, change: PathChange) -> None:
    """The owner, the mode, the ACLs and the times, if one of them differs."""
    new, sent = change.new, {each.name: each.value for each in change.xattrs}
    # Inherited ACLs go. Of the sent values only those count that were in force, unlike any of 0.4.0.
    inline = dict.fromkeys(inline_values(found), b"")
    inline |= {name: sent[name] for name in sent.keys() & INLINE_FIELDS if new.inline_xattrs}
    access: dict[str, Any] = {INLINE_FIELDS[name]: value for name, value in inline.items()}
    # A needless chmod would seal a read-only file below a retention rule of this cluster.
    if not stat.S_ISLNK(new.mode) and found.mode != new.mode:
        access["mode"] = stat.S_IMODE(new.mode)
    wanted = {name: getattr(new, name) for name in ("uid", "gid", "atime_ns", "mtime_ns")}
    differs = any(getattr(found, name) != wanted[name] for name in wanted)
    if access or differs or found.flags:  # a refusal makes a mirror clear the flags
        await fs.setattr(found.inode, **wanted, **access)


async def set_xattr(fs: FileSystem, inode: int, xattr: Xattr) -> None:
    """Set an extended attribute, unless it is the receipt or belongs to the inode's row."""
    if xattr.name not in (OWN_XATTR, *INLINE_FIELDS):
        await fs.setxattr(inode, xattr.name, xattr.value, beyond_limits=True)
