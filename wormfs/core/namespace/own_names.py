"""Names of the files and directories that WormFS itself keeps among those of users."""

from collections.abc import Iterator

from wormfs.core.model.mirrors import SET_ASIDE_NAME, SET_ASIDE_PATH
from wormfs.core.model.records import Inode
from wormfs.core.state import NamesView, StateView

_PREFIX_PAGE = 16
PUT_PREFIX = b".wormfs-put-"
"""A file that will replace another one when it is complete, if client or master is of release 0.5.0."""
UPLOAD_PREFIX = b".wormfs-upload-"
"""The directory of an upload in parts."""
S3_NAME = b".wormfs-s3"
"""A directory with parts of uploads, delete markers and older versions of objects."""
SUPERSEDED_NAME = b".wormfs-superseded"
"""A directory with locked versions whose paths a received snapshot has needed.

Mirrors of release 0.6.0 use it, too. Users may have the name as well: see `is_set_aside`.
"""


def is_upload_name(name: bytes) -> bool:
    """Whether a name is that of an unfinished upload."""
    return name.startswith((PUT_PREFIX, UPLOAD_PREFIX))


def is_own_name(name: bytes) -> bool:
    """Whether a name is one of these."""
    return name in (S3_NAME, SUPERSEDED_NAME, SET_ASIDE_NAME) or is_upload_name(name)


def unlisted_entries(view: StateView, directory: int, after: bytes) -> list[tuple[bytes, Inode]]:
    """What a walk must put before a page of a directory's listing: the path and row of SET_ASIDE_NAME."""
    row = None if after else view.inodes.get(view.names.get(directory, SET_ASIDE_NAME) or 0)
    return [] if row is None else [(SET_ASIDE_PATH, row)]


def set_aside_names(row: Inode) -> Iterator[bytes]:
    """The names that a file may get when it is set aside, one for each of its links."""
    return (b"%d" % row.inode + (b"-%d" % each if each else b"") for each in range(row.nlink))


def is_set_aside(name: bytes, inode: int) -> bool:
    """Whether an entry has such a name. Users' files have theirs before they get a number."""
    return name.partition(b"-")[0] == b"%d" % inode


def has_name_with_prefix(names: NamesView, parent: int, inode: int, prefix: bytes) -> bool:
    """Whether an inode has a name in a directory that begins with one of these prefixes."""
    after = prefix
    while page := names.page(parent, after, _PREFIX_PAGE):
        for name, found in page:
            if not name.startswith(prefix):
                return False
            if found == inode:
                return True
        after = page[-1][0]
    return False


S3_XATTR_PREFIX = b"trusted.s3."
"""Of the extended attributes in core/objects/records.py."""
S3_BUCKET_XATTR = S3_XATTR_PREFIX + b"bucket"
