"""What S3 knows of an object or a bucket beyond its inode: JSON in extended attributes.

So snapshots and copies keep it, and no table is needed. Root on a mount can write these attributes: fields of
a wrong type count as missing.
"""

import json
import re
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from wormfs.core.errors import S3Error
from wormfs.core.limits import NUMBER_MAX
from wormfs.core.model.records import Inode
from wormfs.core.namespace.own_names import S3_BUCKET_XATTR
from wormfs.core.objects.documents import not_implemented

RECORD_XATTR = b"trusted.s3.object"
PARTS_XATTR = b"trusted.s3.parts"
BUCKET_XATTR = S3_BUCKET_XATTR
DOCUMENT_XATTRS = {
    name: b"trusted.s3." + name.encode()
    for name in (
        "acl",
        "cors",
        "lifecycle",
        "notification",
        "ownershipControls",
        "policy",
        "publicAccessBlock",
        "tagging",
    )
}
"""A bucket's configuration, by the name of its subresource."""
CONFIGURATION_XATTRS = frozenset((BUCKET_XATTR, *DOCUMENT_XATTRS.values()))
ENABLED, SUSPENDED = "Enabled", "Suspended"
STORAGE_CLASS, STANDARD, REDUCED = "x-amz-storage-class", "STANDARD", "REDUCED_REDUNDANCY"
COLD_CLASSES = ("STANDARD_IA", "ONEZONE_IA", "GLACIER_IR")
"""These get the directory's cold policy. Clients would not read GLACIER or DEEP_ARCHIVE without a restore."""
STORAGE_CLASSES = (STANDARD, REDUCED, *COLD_CLASSES)
"""Listings name them by their places here."""
_CLASSES_ELSEWHERE = (
    *("GLACIER", "DEEP_ARCHIVE", "INTELLIGENT_TIERING", "OUTPOSTS", "SNOW", "EXPRESS_ONEZONE"),
    *("FSX_OPENZFS", "FSX_ONTAP"),
)
META = "x-amz-meta-"
NULL_VERSION = "null"
VERSION_ID = re.compile(r"[0-9a-f]{16}")
ANY_VERSION_ID = re.compile(r"null|[0-9a-f]{16}(-[0-9a-f]{1,16})?")
"""With the suffix: a file in a key's history that is not the version of that name (tree.py)."""
ANY_CHANGE = -1
"""In a record that a mirror has brought: it counts until its file is written."""
_CHANGE_BITS = (1 << 20) - 1


class ObjectRecord(NamedTuple):
    """Of an object, a part, an upload, a delete marker, or a directory that S3 made."""

    change: int = 0
    """`etag`, `checksum` and the parts count only while the inode has this change number, or ANY_CHANGE."""
    etag: str = ""
    checksum: str = ""
    """`CRC32:base64`; of a composite one `SHA256:base64-3`; of an upload `CRC32:FULL_OBJECT`."""
    upload: str = ""  # the id of the multipart upload that made it
    version: str = ""  # empty: the null version
    is_rewritten: bool = False
    """Its bytes are not those that S3 wrote. In a bucket with versioning, its id then follows its inode."""
    is_marker: bool = False
    is_implicit: bool = False
    """A directory that was made for the keys below it, and goes with the last of them."""
    has_object_lock: bool = False
    """Its retention is S3's: that protects the version, and lets a newer one take its name."""
    owner: str = ""  # an account; of an implicit directory `UID:GID`, as it was made
    acl: str = ""  # see acl.py
    headers: Mapping[str, str] = {}
    tags: Mapping[str, str] = {}
    origin: int = 0
    """The inode that S3 made a key's current version, in its record and in that of the key's history.

    Copies inherit it. If the two differ, the version was removed or replaced outside S3.
    """
    closed: str = ""
    """Of a key's history: the name of the newest version that only its owner may read, like all older."""

    @property
    def storage_class(self) -> str:
        """REDUCED is only a label: the directory's policy decides the redundancy."""
        name = self.headers.get(STORAGE_CLASS, STANDARD)
        return name if name in STORAGE_CLASSES else STANDARD


class BucketRecord(NamedTuple):
    """Of a share's directory. A share without one is a bucket with these defaults."""

    revision: int = 0
    """The log entry that last changed any of its configuration."""
    owner: str = ""
    versioning: str = ""  # ENABLED, SUSPENDED, or never set
    has_object_lock: bool = False
    names: str = ""
    """That it and its originals have had as shares, the oldest first, with spaces between them."""
    policy_name: str = ""
    """The name for which its policy was written. Releases up to 0.6.0 store neither of these two."""


NO_RECORD = ObjectRecord()
_encode = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False).encode
_PLAIN_HEAD = re.compile(
    rb'\{"change":(\d{1,19}),"etag":"([-\w]+)",(?:"\w+":(?:true|"[^"\\]*"),)*?"owner":"([-.\w]+)"'
)
_decode = json.JSONDecoder().raw_decode


def check_storage_class(name: str, offered: Sequence[str]) -> None:
    """Raise S3Error unless a class is among those that a call takes."""
    if name in offered:
        return
    if name in _CLASSES_ELSEWHERE:
        raise not_implemented(f"the storage class {name}: there are {', '.join(offered)}")
    raise S3Error.of("InvalidStorageClass", f"the storage class must be one of {', '.join(offered)}")


def as_minio_spells(name: str, text: str) -> tuple[str, str]:
    """A stored header in MinIO's events and listings. Stored values are bytes, as Latin-1."""
    spelled = "-".join(map(str.capitalize, name.split("-"))) if name.startswith(META) else name
    return spelled, text.encode("latin-1", "replace").decode(errors="replace")


def version_id_at(time_ns: int) -> str:
    """The ids of later versions sort first."""
    return f"{NUMBER_MAX - time_ns:016x}"


def derived_version_id(row: Inode, newest: str) -> str:
    """The id of a file that has none from S3. It sorts before `newest`, and changes with the inode."""
    low = row.change & _CHANGE_BITS
    wanted = version_id_at(min(max(row.ctime_ns, 0) + _CHANGE_BITS & ~_CHANGE_BITS | low, NUMBER_MAX))
    return wanted if not newest or wanted < newest else f"{max(0, int(newest, 16) - 1 - low):016x}"


def pack_record(record: ObjectRecord | BucketRecord) -> bytes:
    """The attribute's value."""
    return _encode(
        {name: value for name, value in zip(record._fields, record, strict=True) if value}
    ).encode()


def _unpack[R: (ObjectRecord, BucketRecord)](kind: type[R], packed: bytes) -> R:
    defaults = kind._field_defaults
    try:
        found: dict[str, Any] = _decode(packed.decode())[0]
        if b"\\u" in packed:
            _encode(found).encode()  # refuses lone surrogates
        fields = {
            name: value
            for name, value in found.items()
            if type(value) is type(defaults.get(name, ...))
            and (type(value) is not dict or all(type(each) is str for each in value.values()))
        }
    except ValueError, AttributeError, RecursionError:
        fields = {}
    return kind(**fields)


def unpack_record(packed: bytes | None) -> ObjectRecord:
    """The reverse of `pack_record`."""
    return _unpack(ObjectRecord, packed) if packed else NO_RECORD


@lru_cache(maxsize=256)
def unpack_bucket(packed: bytes | None) -> BucketRecord:
    """The reverse of `pack_record`."""
    record = _unpack(BucketRecord, packed or b"{}")
    return record if 0 <= record.revision < 1 << 63 else record._replace(revision=0)


def valid_record(row: Inode, packed: bytes | None) -> ObjectRecord:
    """A record without what a change outside S3 may have made wrong.

    The ETag then has a dash, so that SDKs do not compare it with an MD5.
    """
    record = unpack_record(packed)
    if record.version and not VERSION_ID.fullmatch(record.version):
        record = record._replace(version="")
    if record.change in (row.change, ANY_CHANGE) or row.is_dir:
        return record
    etag, is_rewritten = inode_etag(row.inode, row.change), record.is_rewritten or not packed
    return record._replace(change=0, etag=etag, checksum="", upload="", is_rewritten=is_rewritten)


def for_mirror(packed: bytes, change: int) -> bytes:
    """The record of an inode with this change number, for its copy at a mirror's other site."""
    record = unpack_record(packed)
    return pack_record(record._replace(change=ANY_CHANGE if record.change in (change, ANY_CHANGE) else 0))


def for_clone(packed: bytes, change: int, clone_change: int) -> bytes:
    """The record of an inode with the number `change`, for its clone with `clone_change`."""
    record = unpack_record(packed)
    return pack_record(record._replace(change=clone_change)) if record.change == change else packed


def inode_etag(inode: int, change: int) -> str:
    """The ETag of a file that was changed outside S3."""
    return f"{inode:032x}-{change}"


def class_number(packed: bytes | None) -> int:
    """The place of a record's class in STORAGE_CLASSES. Few name one, so a listing unpacks only these."""
    if packed is None or b"storage-class" not in packed:
        return 0
    return STORAGE_CLASSES.index(unpack_record(packed).storage_class)


def etag_and_owner(inode: int, change: int, packed: bytes | None) -> tuple[str, str]:
    """These two fields of a file's `valid_record`, without building the record: a listing needs 1,000."""
    if packed and (head := _PLAIN_HEAD.match(packed)) and int(head[1]) == change:
        return head[2].decode(), head[3].decode()
    record = unpack_record(packed)
    return record.etag if record.change in (change, ANY_CHANGE) else inode_etag(inode, change), record.owner
