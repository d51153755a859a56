"""Every limit of the system, in one place."""

NAME_MAX_BYTES = 255
TARGET_MAX_BYTES = 4095
XATTR_NAME_MAX_BYTES = 255
XATTR_VALUE_MAX_BYTES = 64 * 1024
XATTRS_MAX = 1024
XATTRS_MAX_BYTES = 256 * 1024
"""Names and values of all extended attributes of one inode."""
XATTRS_FREE_BYTES = 512
"""So much of them needs no space in quotas: a usual ACL, an SELinux label, the record of an S3 object."""
XATTR_LIST_MAX_BYTES = 64 * 1024
"""Their names, each with a NUL: listxattr(2) returns no more."""
ACL_ENTRIES_MAX = 511
"""The kernel gives a mount one page for an ACL."""
PAGE_ACLS_MAX_BYTES = 1 << 20
"""A page of a listing ends early when its inodes have so many bytes of ACLs."""
LINK_MAX = 65_000
FILE_SIZE_MAX_BYTES = 1 << 53
NUMBER_MAX = (1 << 63) - 1
"""Of anything that the metadata keeps: SQLite's integers end there."""

CHUNK_SIZE_DEFAULT_BYTES = 1 << 20
CHUNK_SIZE_MAX_BYTES = 4 << 20
CHUNK_ALIGNMENT_BYTES = 64
CHECKSUM_BLOCK_BYTES = 16 * 1024
"""A random read fetches whole blocks: with 64 KiB, cold random reads were a seventh slower."""
STRIPE_WIDTH_MAX = 32
STRIPE_SIZE_MAX_BYTES = 32 << 20
FORWARDED_STRIPE_MAX_BYTES = STRIPE_SIZE_MAX_BYTES
"""Of all chunks of a PutStripe, with the parity."""

INLINE_MAX_BYTES = 64 * 1024
"""Bytes of inline ranges that the metadata may hold for one stripe. With more, the stripe is rewritten.

A file no longer than this lives wholly inside the metadata.
"""
INLINE_BUFFER_DEFAULT_BYTES = 64 << 20
"""The bound on the inline data of a whole cluster that waits for the drain."""
MOUNT_PACKED_MAX_BYTES = 2 << 20
"""A mount puts new files up to this length into packs. The log must take them if their pack does not come."""
DELEGATED_STRIPES_MAX = 8
"""A delegated command commits a new file with at most so many stripes of its own."""
DELEGATED_PART_MAX_BYTES = 768 * 1024
"""One delegated command carries so much of such a file: a log entry must be able to take it."""
SCATTERED_MAX_BYTES = 512 * 1024
"""INLINE_MAX_BYTES for a long stripe. It is higher, because random writes would else rewrite many stripes."""
PAGE_INLINE_MAX_BYTES = 28 << 20
"""With more inline data on a page of a file's map, no stripe may have over INLINE_MAX_BYTES of it.

So a page always fits into one reply.
"""

RANGE_PATCHES_MAX = 2048
"""Patches over one stripe. Clients compact them into the stripe at half of this."""
JOINED_PATCHES_MAX = 64
"""With more patches, a range is read and compacted as scattered writes are, even if it was joined."""
PAGE_OVERLAYS_MAX = 2048
"""Overlays on a page of a file's map. Clients begin to empty the oldest ones at half of this."""

HOLE_BLOCK_BYTES = 4096
"""Holes begin and end at multiples of this size, or at the end of the file."""

RECALL_LIMIT_S = 20.0
"""A session that leaves a recall unanswered for so long loses its leases, however often it renews them."""

EXCLUSIVE_PAGE_MAX = 4096
"""The master sends at most so many names of a directory with its exclusive lease, and does nothing else."""
SMALL_DIRECTORY_MAX = 16_384
"""Up to so many names a mount may hold all of a directory before it has used any of them."""
NAMES_END = b"\xff" * (NAME_MAX_BYTES + 1)
"""Sorts behind every name."""
PACK_WAIT_S = 4.0
"""How long the master waits for the pack of a file that a mount has closed."""
HELD_FILE_MAX_BYTES = 2 * MOUNT_PACKED_MAX_BYTES
"""What a node holds of one closed file. Encryption makes a file longer."""
HELD_SECRET_BYTES = 16
"""Of the random name under which nodes hold the files of a mount."""
UNCONFIRMED_MAX = 1024
"""A mount has at most so many unconfirmed delegated commands. With 256, a writer was a seventh slower."""
BOUND_MESSAGE_MAX_BYTES = 4 << 20
"""The longest message of a client that is bound to shares.

It must hold all unconfirmed delegated commands.
"""
GRANTED_NUMBERS_MAX = 2048
"""Up to so many inode numbers a mount gets ahead at a time."""

LISTING_PAGE_DEFAULT = 1_000
FILE_MAP_PAGE_DEFAULT = 256
ALLOCATE_MAX = 64
ROOT_INODE = 1
NEW_FILE_RESERVATION_BYTES = INLINE_MAX_BYTES
"""The reservation of a file that a delegated operation makes below a quota."""

TRASH_KEEP_MAX_S = 365 * 86400
"""The longest time for which the trash keeps a deleted file."""
TRASH_ENTRIES_MAX = 10_000_000
"""Beyond so many deleted names the trash drops the oldest: checkpoints and backups grow with them."""
TRASH_FREE_PERCENT = 12
"""The default and the limit of `trash_free_percent`. With more free space the collector would keep the chunks
of dropped entries for a backup."""
TRASH_LIST_MAX = 10_000
SHARED_SYNCS_MAX = 64
"""So many commits can share one request and one log entry."""
