"""The limits on one inode's extended attributes.

Earlier releases had none, so an inode may be past them. Everything but growing works for such inodes.
"""

from collections.abc import Mapping

from wormfs.core.errors import NoSpaceError
from wormfs.core.limits import XATTR_LIST_MAX_BYTES, XATTRS_MAX, XATTRS_MAX_BYTES


def xattrs_bytes(sizes: Mapping[bytes, int]) -> int:
    """Names and values together. `sizes`: the length of each value, by name."""
    return sum(len(name) + size_bytes for name, size_bytes in sizes.items())


def check_xattr_space(sizes: Mapping[bytes, int], name: bytes, value: bytes) -> None:
    """Check that an inode with attributes of these `sizes` may set one. Raises NoSpaceError, as ext4 does."""
    if name in sizes and len(value) <= sizes[name]:
        return
    after = {**sizes, name: len(value)}
    if name not in sizes and len(after) > XATTRS_MAX:
        limit = f"{XATTRS_MAX} extended attributes"
    elif name not in sizes and sum(len(each) + 1 for each in after) > XATTR_LIST_MAX_BYTES:
        limit = f"{XATTR_LIST_MAX_BYTES >> 10} KiB of names of extended attributes"
    elif xattrs_bytes(after) > XATTRS_MAX_BYTES:
        limit = f"{XATTRS_MAX_BYTES >> 10} KiB of extended attributes"
    else:
        return
    raise NoSpaceError(f"a file has at most {limit}: remove some")
