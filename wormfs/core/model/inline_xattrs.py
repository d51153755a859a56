"""The extended attributes that are a part of an inode's row: its two ACLs, and its file capabilities.

Permission checks need them as often as the mode. In the row they come with the attributes, under the same
leases, and cost no request. Packed, they are the lengths of both ACLs (16 bits each, little endian) followed
by the three values. An inode that has none of them has no bytes.
"""

import struct
from typing import NamedTuple

ACCESS_ACL = b"system.posix_acl_access"
DEFAULT_ACL = b"system.posix_acl_default"
CAPABILITY = b"security.capability"
INLINE_FIELDS = {ACCESS_ACL: "access_acl", DEFAULT_ACL: "default_acl", CAPABILITY: "capability"}
"""By name, the field of InlineXattrs, and of a SetAttr request."""

_LENGTHS = struct.Struct("<HH")


class InlineXattrs(NamedTuple):
    """Values in the formats of Linux; empty: there is none."""

    access_acl: bytes = b""  # without the permissions that the mode has: see core/auth/acls.py
    default_acl: bytes = b""
    capability: bytes = b""

    def pack(self) -> bytes:
        """As rows, events and attributes have them."""
        values = b"".join(self)
        return values and _LENGTHS.pack(len(self.access_acl), len(self.default_acl)) + values


_NONE = InlineXattrs()


def unpack_inline(packed: bytes) -> InlineXattrs:
    """The reverse of `InlineXattrs.pack`."""
    if not packed:
        return _NONE
    access_bytes, default_bytes = _LENGTHS.unpack_from(packed)
    values, end = packed[_LENGTHS.size :], access_bytes + default_bytes
    return InlineXattrs(values[:access_bytes], values[access_bytes:end], values[end:])


def without_capability(packed: bytes) -> bytes:
    """What a file keeps when its content or its owner changes."""
    return packed and unpack_inline(packed)._replace(capability=b"").pack()
