"""The SQLite schema of the metadata state, and its migrations.

The database is a cache: it can always be rebuilt from a checkpoint (an older copy of itself) and
the log. All integers fit 63 bits (limits.py bounds sizes; ids count up from 1). Names and values
are BLOBs, so that order and equality are those of bytes.

Released scripts never change, so their comments may name modules that have moved (wormfs/aliases.py).
"""

import sqlite3

from wormfs.core.errors import NewerProgramError

SCHEMA_V1 = """
-- One row per value of which there is one: see head.py.
CREATE TABLE head (
    key   TEXT PRIMARY KEY,
    value BLOB NOT NULL           -- INTEGER, TEXT or BLOB by key
) WITHOUT ROWID;

CREATE TABLE nodes (
    number       INTEGER PRIMARY KEY,
    name         TEXT NOT NULL,
    addresses    TEXT NOT NULL,   -- one per line, preferred first
    grpc_address TEXT NOT NULL,
    machine_id   TEXT NOT NULL
);

CREATE TABLE disks (
    number INTEGER PRIMARY KEY,
    uuid   TEXT NOT NULL UNIQUE,
    node   INTEGER NOT NULL,
    path   TEXT NOT NULL
);

CREATE TABLE inodes (
    inode               INTEGER PRIMARY KEY,  -- 1 is the root; never used twice
    parent              INTEGER NOT NULL,     -- of a directory: where its entry is (root: itself); else 0
    mode                INTEGER NOT NULL,     -- st_mode: type and permission bits
    nlink               INTEGER NOT NULL,     -- entries naming it; directory: 2 + subdirectories; 0: orphan
    uid                 INTEGER NOT NULL,
    gid                 INTEGER NOT NULL,
    rdev                INTEGER NOT NULL,
    size_bytes          INTEGER NOT NULL,     -- symlink: length of target; directory: 0
    allocated_bytes     INTEGER NOT NULL,     -- what its stripes and extents hold
    atime_ns            INTEGER NOT NULL,     -- ns since 1970 UTC, as the next two
    mtime_ns            INTEGER NOT NULL,
    ctime_ns            INTEGER NOT NULL,
    change              INTEGER NOT NULL,     -- sequence of the last log entry that changed the row
    stripe_size_bytes   INTEGER NOT NULL,     -- file range of one stripe; fixed when made
    target              BLOB NOT NULL         -- of a symlink; else empty
);

CREATE TABLE entries (
    parent INTEGER NOT NULL,      -- a directory's inode
    name   BLOB NOT NULL,         -- 1 to 255 bytes
    inode  INTEGER NOT NULL,      -- exists in inodes, nlink > 0
    PRIMARY KEY (parent, name)
) WITHOUT ROWID;

CREATE TABLE xattrs (
    inode INTEGER NOT NULL,
    name  BLOB NOT NULL,
    value BLOB NOT NULL,
    PRIMARY KEY (inode, name)
) WITHOUT ROWID;

-- Committed stripes. Every chunk of one was durable before its row came.
CREATE TABLE stripes (
    inode              INTEGER NOT NULL,
    stripe_index       INTEGER NOT NULL,   -- covers file bytes from stripe_index * stripe_size_bytes
    stripe_id          INTEGER NOT NULL,   -- never used for other bytes; in no other table
    codec              INTEGER NOT NULL,
    k                  INTEGER NOT NULL,
    m                  INTEGER NOT NULL,
    chunk_length_bytes INTEGER NOT NULL,
    length_bytes       INTEGER NOT NULL,   -- bytes encoded
    valid_bytes        INTEGER NOT NULL,   -- 1 to length_bytes: still part of the file; beyond: zeros
    disks              BLOB NOT NULL,      -- k+m disk numbers, 4 bytes big endian each
    PRIMARY KEY (inode, stripe_index)
) WITHOUT ROWID;

-- File bytes held here, over stripes and holes. Of one inode: never overlapping, never over a
-- stripe border, below size_bytes, at most INLINE_MAX_BYTES
-- long, and in one stripe's range no more than core/content.py allows.
CREATE TABLE extents (
    inode        INTEGER NOT NULL,
    offset_bytes INTEGER NOT NULL,
    length_bytes INTEGER NOT NULL,         -- of data, at least 1
    data         BLOB NOT NULL
);
CREATE UNIQUE INDEX extents_by_offset ON extents (inode, offset_bytes, length_bytes);

-- Inodes without a name, kept for those who hold them open.
CREATE TABLE orphans (inode INTEGER PRIMARY KEY);

CREATE TABLE sessions (
    session_id   INTEGER PRIMARY KEY,      -- never used twice
    label        TEXT NOT NULL,
    acknowledged INTEGER NOT NULL          -- operations up to this one are answered and forgotten
);

-- Replies to repeat when an operation is retried; none with operation <= acknowledged.
CREATE TABLE replies (
    session_id INTEGER NOT NULL,
    operation  INTEGER NOT NULL,
    reply      BLOB NOT NULL,              -- the serialized reply message
    PRIMARY KEY (session_id, operation)
) WITHOUT ROWID;

-- Stripes given to sessions, neither committed nor given up.
CREATE TABLE allocations (
    stripe_id  INTEGER PRIMARY KEY,
    session_id INTEGER NOT NULL,
    inode      INTEGER NOT NULL,
    codec      INTEGER NOT NULL,
    k          INTEGER NOT NULL,
    m          INTEGER NOT NULL,
    disks      BLOB NOT NULL               -- as in stripes
);
CREATE INDEX allocations_by_session ON allocations (session_id);

-- Chunks that may exist on disks and that no file needs.
CREATE TABLE garbage (
    disk        INTEGER NOT NULL,
    stripe_id   INTEGER NOT NULL,
    file        INTEGER NOT NULL,          -- the inode the chunk was written for
    chunk_index INTEGER NOT NULL,
    PRIMARY KEY (disk, stripe_id)
) WITHOUT ROWID;
"""

SCHEMA_V2 = """
-- Ranges of the stripe that read as zeros (core/holes.py): offset and length in it, 4 bytes big endian each.
ALTER TABLE stripes ADD COLUMN holes BLOB NOT NULL DEFAULT x'';
"""

SCHEMA_V3 = """
-- From here on `parent` is set of files made without a name, too: core/unnamed.py.
ALTER TABLE inodes ADD COLUMN birth_ns INTEGER NOT NULL DEFAULT 0;  -- when it was made; 0: not known
ALTER TABLE inodes ADD COLUMN flags INTEGER NOT NULL DEFAULT 0;     -- core/inode_flags.py
"""

SCHEMA_V4 = """
-- A number means the same values for ever: core/policies.py. Number 0 is the head's `policy`.
CREATE TABLE policies (
    number           INTEGER PRIMARY KEY,  -- from 1 on
    k                INTEGER NOT NULL,
    m                INTEGER NOT NULL,
    codec            INTEGER NOT NULL,
    chunk_size_bytes INTEGER NOT NULL
);
-- Of a file: for its stripes. Of a directory: for what is made in it; 0: the policy handed down to it.
ALTER TABLE inodes ADD COLUMN policy INTEGER NOT NULL DEFAULT 0;
CREATE INDEX directories_with_policy ON inodes (inode) WHERE policy != 0 AND mode & 61440 = 16384;
ALTER TABLE stripes ADD COLUMN policy INTEGER NOT NULL DEFAULT 0;      -- the one that it was written for
CREATE INDEX stripes_by_policy ON stripes (policy) WHERE policy != 0;
ALTER TABLE allocations ADD COLUMN policy INTEGER NOT NULL DEFAULT 0;
"""

SCHEMA_V5 = """
-- Long work in the background: core/jobs.py has the fields.
CREATE TABLE jobs (
    number     INTEGER PRIMARY KEY,
    kind       INTEGER NOT NULL,
    state      INTEGER NOT NULL,
    path       BLOB NOT NULL,
    inode      INTEGER NOT NULL,
    disks      BLOB NOT NULL,              -- as in stripes
    target     INTEGER NOT NULL,
    deep       INTEGER NOT NULL,
    done_bytes INTEGER NOT NULL,
    left_bytes INTEGER NOT NULL,
    cursor     INTEGER NOT NULL,
    cursor_index INTEGER NOT NULL,
    began_ns   INTEGER NOT NULL,
    ended_ns   INTEGER NOT NULL,
    problem    TEXT NOT NULL,
    found      TEXT NOT NULL               -- one per line
);
"""

SCHEMA_V6 = """
-- 0: no other file ever had the stripe; else the inode that names its chunks (core/owners.py).
ALTER TABLE stripes ADD COLUMN file INTEGER NOT NULL DEFAULT 0;
CREATE INDEX shared_stripes ON stripes (stripe_id) WHERE file != 0;
"""

SCHEMA_SHARES = """
-- Directories to which identities are given access: core/shares.py.
CREATE TABLE shares (
    number INTEGER PRIMARY KEY,            -- from 1 on, never used again
    name   TEXT NOT NULL UNIQUE,
    inode  INTEGER NOT NULL                -- the directory
);
CREATE TABLE unmarked (
    directory INTEGER PRIMARY KEY,         -- is marked, but not all of its entries
    share     INTEGER NOT NULL,
    after     BLOB NOT NULL                -- names up to this one are marked
);
-- The share that it was marked for; 0, or a number that `shares` lacks: none.
ALTER TABLE inodes ADD COLUMN share INTEGER NOT NULL DEFAULT 0;
"""

SCHEMA_ACCESS = """
-- What each identity may do: core/rights.py has the fields.
CREATE TABLE rights (
    identity  TEXT PRIMARY KEY,
    role      INTEGER NOT NULL,
    all_files INTEGER NOT NULL,
    user      BLOB NOT NULL,               -- uid, gid and groups, packed as disks are in stripes; or empty
    revoked_s INTEGER NOT NULL
) WITHOUT ROWID;
CREATE TABLE share_grants (
    identity  TEXT NOT NULL,
    share     INTEGER NOT NULL,
    read_only INTEGER NOT NULL,
    uid       INTEGER,
    gid       INTEGER,
    PRIMARY KEY (identity, share)
) WITHOUT ROWID;
ALTER TABLE sessions ADD COLUMN identity TEXT NOT NULL DEFAULT '';
"""

SCHEMA_JOINING = """
-- Join tokens and the newest certificate of each identity: core/tokens.py has the fields.
CREATE TABLE join_tokens (
    number      TEXT PRIMARY KEY,
    secret_hash TEXT NOT NULL,
    kind        TEXT NOT NULL,
    made_ns     INTEGER NOT NULL,
    until_ns    INTEGER NOT NULL,
    name        TEXT NOT NULL,
    revoked     INTEGER NOT NULL,
    used_by     TEXT NOT NULL,
    key_hash    TEXT NOT NULL,
    share       INTEGER NOT NULL,
    read_only   INTEGER NOT NULL
) WITHOUT ROWID;
CREATE TABLE certificates (
    identity TEXT PRIMARY KEY,
    key_hash TEXT NOT NULL,
    made_ns  INTEGER NOT NULL,
    until_ns INTEGER NOT NULL
) WITHOUT ROWID;
"""

SCHEMA_ENCRYPTION = """
-- Encrypted bytes: docs/use/encryption.md.
ALTER TABLE stripes ADD COLUMN seal BLOB NOT NULL DEFAULT x'';  -- core/sealing.py; empty: not encrypted
-- NULL: `data` is not encrypted. Else `length_bytes` of it are visible, from here on.
ALTER TABLE extents ADD COLUMN sealed_start INTEGER;
CREATE TABLE share_keys (
    number  INTEGER PRIMARY KEY,  -- from 1 on; it means this key for ever
    share   INTEGER NOT NULL,     -- number of the share; its key with the highest number encrypts
    wrapped BLOB NOT NULL         -- the key, encrypted with a cluster key, which is not in the metadata
);
"""

SCHEMA_ACCOUNTS = """
-- core/accounts.py and core/rights.py (API keys) have the fields.
CREATE TABLE accounts (
    name          TEXT PRIMARY KEY,
    password_hash TEXT NOT NULL,
    made_ns       INTEGER NOT NULL
) WITHOUT ROWID;
CREATE TABLE api_keys (
    name        TEXT PRIMARY KEY,
    secret_hash TEXT NOT NULL,
    made_ns     INTEGER NOT NULL,
    until_ns    INTEGER NOT NULL,
    role        INTEGER NOT NULL,
    read_only   INTEGER NOT NULL,
    share       INTEGER NOT NULL
) WITHOUT ROWID;
CREATE TABLE logins (
    number      TEXT PRIMARY KEY,
    account     TEXT NOT NULL,
    secret_hash TEXT NOT NULL UNIQUE,
    made_ns     INTEGER NOT NULL,
    until_ns    INTEGER NOT NULL,
    address     TEXT NOT NULL
) WITHOUT ROWID;
"""

SCHEMA_SNAPSHOTS = """
CREATE TABLE IF NOT EXISTS snapshots (     -- core/records.py has the fields
    number     INTEGER PRIMARY KEY,
    name       TEXT NOT NULL,
    period     TEXT NOT NULL,
    taken_ns   INTEGER NOT NULL,
    sequence   INTEGER NOT NULL,
    last_inode INTEGER NOT NULL,
    deleted    INTEGER NOT NULL            -- 1: hidden; the row goes when its kept rows are purged
);
-- Rows as snapshots show them: the real table's key, a snapshot, the real table's values. See kept_tables.py.
CREATE TABLE IF NOT EXISTS kept_inodes (
    inode INTEGER, snapshot INTEGER,
    parent, mode, nlink, uid, gid, rdev, size_bytes, allocated_bytes, atime_ns, mtime_ns,
    ctime_ns, change, stripe_size_bytes, target, birth_ns, flags, policy, share,
    PRIMARY KEY (inode, snapshot)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS kept_entries (
    parent INTEGER, name BLOB, snapshot INTEGER, inode INTEGER,
    PRIMARY KEY (parent, name, snapshot)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS kept_xattrs (
    inode INTEGER, name BLOB, snapshot INTEGER, value BLOB,
    UNIQUE (inode, name, snapshot)
);
CREATE TABLE IF NOT EXISTS kept_stripes (
    inode INTEGER, stripe_index INTEGER, snapshot INTEGER,
    kept_index INTEGER,                    -- of its row in `stripes`, whose inode is 2^62 higher
    PRIMARY KEY (inode, stripe_index, snapshot)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS kept_extents (
    inode INTEGER, offset_bytes INTEGER, snapshot INTEGER, length_bytes INTEGER, data BLOB,
    sealed_start INTEGER,
    UNIQUE (inode, offset_bytes, snapshot)
);
CREATE TABLE IF NOT EXISTS kept_patches (
    inode INTEGER, stripe_index INTEGER, snapshot INTEGER, packed BLOB,
    UNIQUE (inode, stripe_index, snapshot)
);
CREATE INDEX IF NOT EXISTS inodes_to_purge ON kept_inodes (snapshot, inode);
CREATE INDEX IF NOT EXISTS entries_to_purge ON kept_entries (snapshot, parent, name);
CREATE INDEX IF NOT EXISTS xattrs_to_purge ON kept_xattrs (snapshot, inode, name);
CREATE INDEX IF NOT EXISTS stripes_to_purge ON kept_stripes (snapshot, inode, stripe_index);
CREATE INDEX IF NOT EXISTS extents_to_purge ON kept_extents (snapshot, inode, offset_bytes);
CREATE INDEX IF NOT EXISTS patches_to_purge ON kept_patches (snapshot, inode, stripe_index);
"""

SCHEMA_STRIPE_NOTES = """
-- Packing and dedup: core/stripe_notes.py has the fields. Each row is about a stripe that has an owner.
CREATE TABLE IF NOT EXISTS packs (
    stripe_id     INTEGER PRIMARY KEY,
    share         INTEGER NOT NULL,
    content_bytes INTEGER NOT NULL
);
CREATE TABLE IF NOT EXISTS fingerprints (
    stripe_id    INTEGER PRIMARY KEY,
    digest       BLOB NOT NULL,
    inode        INTEGER NOT NULL,
    stripe_index INTEGER NOT NULL
);
CREATE INDEX IF NOT EXISTS fingerprints_by_digest ON fingerprints (digest);
-- Overlays, without the packs of small files (index 2^62): there may be millions of those.
CREATE INDEX IF NOT EXISTS overlays ON stripes (inode, stripe_index) WHERE stripe_index > 4611686018427387904;
"""

SCHEMA_OVERLAYS = """
-- Bytes of overlays over a stripe (core/overlays.py). Overlays are rows of `stripes`, from index 2^62 on.
CREATE TABLE IF NOT EXISTS patches (
    inode        INTEGER NOT NULL,
    stripe_index INTEGER NOT NULL,
    packed       BLOB NOT NULL,            -- core/patches.py; never empty
    UNIQUE (inode, stripe_index)
);
"""

SCHEMA_COMPRESSION = """
-- One row for each compressed stripe, however many owners it has in `stripes`.
CREATE TABLE IF NOT EXISTS compressed_stripes (
    stripe_id        INTEGER PRIMARY KEY,
    length_bytes     INTEGER NOT NULL,     -- as in stripes
    compressed_bytes INTEGER NOT NULL      -- 1 to length_bytes - 1, before encryption
);
"""

SCHEMA_SPACE_SETTINGS = """
-- Own settings of directories and files: core/space_settings.py. An empty value is not set.
CREATE TABLE IF NOT EXISTS space_settings (
    inode        INTEGER PRIMARY KEY,
    is_directory INTEGER NOT NULL,
    compression  TEXT NOT NULL,
    dedup        TEXT NOT NULL
);
CREATE INDEX IF NOT EXISTS directories_with_settings ON space_settings (inode) WHERE is_directory;
"""

SCHEMA_TOTALS = """
-- Derived from inodes and entries, and not in the digest: totals.py. Sums past 63 bits are decimal text.
CREATE TABLE IF NOT EXISTS totals (        -- of directories that have entries; core/totals.py has the fields
    directory    INTEGER PRIMARY KEY,
    bytes        BLOB NOT NULL,
    stored_bytes BLOB NOT NULL,
    files        INTEGER NOT NULL,
    directories  INTEGER NOT NULL,
    changed_ns   INTEGER NOT NULL
);
CREATE TABLE IF NOT EXISTS user_totals (
    uid    INTEGER PRIMARY KEY,
    bytes  BLOB NOT NULL,
    inodes INTEGER NOT NULL
);
CREATE TABLE IF NOT EXISTS homes (
    inode     INTEGER NOT NULL,            -- anything but a directory
    directory INTEGER NOT NULL,
    names     INTEGER NOT NULL,            -- that it has there; at least 1
    PRIMARY KEY (inode, directory)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS counted (
    one     INTEGER PRIMARY KEY,
    applied INTEGER NOT NULL,              -- not the head's: an older program went on, and the sums are old
    parent  INTEGER NOT NULL,              -- the last entry that is in the sums
    name    BLOB NOT NULL,
    inode   INTEGER NOT NULL               -- the last inode that is in user_totals
);
"""

SCHEMA_XATTR_TOTALS = """
-- Derived from inodes and xattrs, and not in the digest: xattr_totals.py. Older programs leave them alone.
CREATE TABLE IF NOT EXISTS xattr_charges (
    inode INTEGER PRIMARY KEY,
    bytes INTEGER NOT NULL                 -- that its extended attributes need in quotas; at least 1
);
CREATE TABLE IF NOT EXISTS xattr_totals (
    subject INTEGER PRIMARY KEY,           -- as in quotas, whether it has one or not
    bytes   INTEGER NOT NULL               -- the sum of the charges; at least 1
);
CREATE TABLE IF NOT EXISTS xattrs_counted (
    one     INTEGER PRIMARY KEY,
    applied INTEGER NOT NULL,              -- the log entry at which both tables were right
    inode   INTEGER NOT NULL               -- the last inode whose charge is surely in them
);
"""

SCHEMA_QUOTAS = """
CREATE TABLE IF NOT EXISTS quotas (
    subject   INTEGER PRIMARY KEY,         -- core/quotas.py: a directory's inode, or -1 - uid
    bytes_max INTEGER NOT NULL,            -- 0: no limit, as for the next one; never both
    files_max INTEGER NOT NULL
);
"""

SCHEMA_LEDGER = """
-- Storage credits: core/bookings.py has the fields. A day is 24 settled hours.
CREATE TABLE IF NOT EXISTS ledger_balances (  -- the units of all rows sum to zero
    account       TEXT PRIMARY KEY,
    units         INTEGER NOT NULL,
    debt_hours    INTEGER NOT NULL,
    kept_until_ns INTEGER NOT NULL
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS ledger_payers (share INTEGER PRIMARY KEY, account TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS ledger_last_hour (
    account TEXT, kind INTEGER, number INTEGER, name TEXT, chunk_bytes INTEGER, units INTEGER,
    reputation INTEGER, uptime INTEGER
);
CREATE TABLE IF NOT EXISTS ledger_days (day INTEGER PRIMARY KEY, began_ns INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS ledger_lines (     -- sums of postings; the units of each day sum to zero
    day INTEGER, account TEXT, kind INTEGER, subject TEXT, units INTEGER NOT NULL,
    PRIMARY KEY (day, account, kind, subject)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS ledger_payments (
    kind INTEGER, giver TEXT, taker TEXT, units INTEGER, request_id TEXT, note TEXT,
    number INTEGER PRIMARY KEY, booked_ns INTEGER, owner TEXT, day INTEGER
);
CREATE INDEX IF NOT EXISTS payments_by_giver ON ledger_payments (giver);
CREATE INDEX IF NOT EXISTS payments_by_taker ON ledger_payments (taker);
CREATE INDEX IF NOT EXISTS payments_by_request ON ledger_payments (owner, kind, request_id);
CREATE INDEX IF NOT EXISTS payments_by_day ON ledger_payments (day, owner, kind);
CREATE INDEX IF NOT EXISTS purchases_by_receipt ON ledger_payments (note) WHERE kind = 4;
"""

SCHEMA_HOSTED_DAYS = """
-- HostedDay of proto/wormfs/v1/hosts.proto explains the columns.
CREATE TABLE IF NOT EXISTS hosted_days (
    disk         INTEGER NOT NULL,
    day          INTEGER NOT NULL,
    passed       INTEGER NOT NULL,
    late         INTEGER NOT NULL,
    missed       INTEGER NOT NULL,
    lost         INTEGER NOT NULL,
    wrong        INTEGER NOT NULL,
    looks        INTEGER NOT NULL,
    online_looks INTEGER NOT NULL,
    replies      INTEGER NOT NULL,
    reply_ms     INTEGER NOT NULL,
    PRIMARY KEY (disk, day)
) WITHOUT ROWID;
-- ProofProgress of core/records.py; one row, or none.
CREATE TABLE IF NOT EXISTS proof_progress (
    one          INTEGER PRIMARY KEY,
    hours        INTEGER NOT NULL,
    inode        INTEGER NOT NULL,
    stripe_index INTEGER NOT NULL
);
"""

SCHEMA_STRIPE_INDEX = """
-- Derived from stripes, and not in the digest: stripe_index.py. Older programs leave these tables alone.
CREATE TABLE IF NOT EXISTS stripe_lists (
    list         INTEGER NOT NULL,         -- a disk's number, or -k for narrow stripes: core/stripe_counts.py
    inode        INTEGER NOT NULL,         -- of the one owner; 2^63 - 1 for a shared stripe
    stripe_index INTEGER NOT NULL,         -- of a shared stripe: its id
    PRIMARY KEY (list, inode, stripe_index)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS stripe_counts ( -- Group of core/stripe_counts.py explains the key
    list INTEGER, policy INTEGER, k INTEGER, m INTEGER, is_sealed INTEGER, servers INTEGER, crowd INTEGER,
    stripes     INTEGER NOT NULL,          -- at least 1
    chunk_bytes INTEGER NOT NULL,          -- of one chunk of each
    PRIMARY KEY (list, policy, k, m, is_sealed, servers, crowd)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS stripes_indexed (
    one          INTEGER PRIMARY KEY,
    applied      INTEGER NOT NULL,         -- not the head's: an older program went on, and the index is stale
    inode        INTEGER NOT NULL,         -- with the next one: the last key that is indexed
    stripe_index INTEGER NOT NULL
);
"""

SCHEMA_S3_RIGHTS = """
-- These run at each start, and are empty without the feature s3-rights. See core/auth/rights.py.
CREATE TABLE IF NOT EXISTS bucket_rights (
    identity TEXT NOT NULL,
    share    INTEGER NOT NULL,             -- it manages this share; 0: it creates buckets
    PRIMARY KEY (identity, share)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS key_limits (
    name   TEXT PRIMARY KEY,               -- as in api_keys
    manage INTEGER,                        -- NULL: as its other limits say
    policy TEXT NOT NULL
) WITHOUT ROWID;
"""

SCHEMA_CONFIG = """
-- This runs at each start, and is empty without the feature cluster-config. See settings/cluster.py.
CREATE TABLE IF NOT EXISTS config (
    name      TEXT PRIMARY KEY,            -- as in node.yaml, with dots
    text      TEXT NOT NULL,               -- the value as it was typed; empty for a secret
    encrypted BLOB NOT NULL                -- the value of a secret, encrypted by a cluster key
);
"""

SCHEMA_UNCHECKED = """
-- This runs at each start, and is empty without the feature long-delegated. See master/delegated_queue.py.
CREATE TABLE IF NOT EXISTS unchecked_stripes (
    inode        INTEGER NOT NULL,         -- that it was written for
    stripe_index INTEGER NOT NULL,
    stripe_id    INTEGER PRIMARY KEY       -- it may be still allocated, or gone already
);
"""

SCHEMA_TOPOLOGY = """
-- These run at each start, and are empty without the feature topology. See core/placement/topology.py.
CREATE TABLE IF NOT EXISTS node_labels (
    number  INTEGER PRIMARY KEY,
    zone    TEXT NOT NULL,                 -- the node's settings; '': none
    server  TEXT NOT NULL,
    machine INTEGER NOT NULL               -- equal for nodes that were found on one machine; 0: with no other
);
CREATE TABLE IF NOT EXISTS disk_labels (number INTEGER PRIMARY KEY, disk_class TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS policy_classes ( -- more columns for some rows of `policies`: see core/types.py
    number       INTEGER PRIMARY KEY,
    disk_class   TEXT NOT NULL,
    is_cold      INTEGER NOT NULL,
    cold_k       INTEGER NOT NULL,         -- 0: it names no policy for cold files
    cold_m       INTEGER NOT NULL,
    cold_class   TEXT NOT NULL,
    cold_after_s INTEGER NOT NULL
);
"""

SCHEMA_HARDWARE = """
-- This runs at each start, and is empty without the feature hardware. See core/placement/hardware.py.
CREATE TABLE IF NOT EXISTS disk_drives (
    number INTEGER PRIMARY KEY,
    drive  INTEGER NOT NULL                -- equal for disks that were found on one drive; 0: with no other
);
"""

SCHEMA_NODE_IDENTITIES = """
-- This runs at each start, and is empty without the feature node-identities. See NodeIdentity.
CREATE TABLE IF NOT EXISTS node_identities (
    node       INTEGER NOT NULL,
    name       TEXT NOT NULL,
    identity   TEXT NOT NULL,
    is_current INTEGER NOT NULL,
    PRIMARY KEY (node, identity)
) WITHOUT ROWID;
"""

SCHEMA_TRASH = """
-- These run at each start, and are empty without the feature trash. core/model/trash.py has the fields.
CREATE TABLE IF NOT EXISTS trash (
    number INTEGER PRIMARY KEY, parent INTEGER NOT NULL, name BLOB NOT NULL,
    inode  INTEGER NOT NULL,               -- exists in inodes, and not in orphans
    deleted_ns INTEGER NOT NULL, share INTEGER NOT NULL, size_bytes INTEGER NOT NULL,
    is_replaced INTEGER NOT NULL, is_passed_over INTEGER NOT NULL, parent_mtime_ns INTEGER NOT NULL,
    parent_mode INTEGER NOT NULL, parent_uid INTEGER NOT NULL, parent_gid INTEGER NOT NULL,
    parent_acls BLOB NOT NULL
);
CREATE INDEX IF NOT EXISTS trash_by_name ON trash (parent, name);
CREATE INDEX IF NOT EXISTS trash_by_parent ON trash (parent);
CREATE INDEX IF NOT EXISTS trash_by_inode ON trash (inode);
CREATE INDEX IF NOT EXISTS trash_by_age ON trash (share, deleted_ns);
CREATE TABLE IF NOT EXISTS trash_shares (
    share INTEGER PRIMARY KEY, keep_s INTEGER, entries INTEGER NOT NULL, size_bytes INTEGER NOT NULL,
    dropped_ns INTEGER NOT NULL
);
CREATE TABLE IF NOT EXISTS trash_restores (
    number INTEGER PRIMARY KEY, inode INTEGER NOT NULL, since_ns INTEGER NOT NULL, mtime_ns INTEGER NOT NULL
);
"""

SCHEMA_SHARE_SNAPSHOTS = """
-- These run at each start, and are empty without the feature share-snapshots.
CREATE TABLE IF NOT EXISTS snapshot_details ( -- more columns for some rows of `snapshots`
    number INTEGER PRIMARY KEY,
    share  INTEGER NOT NULL,
    note   TEXT NOT NULL
);
CREATE INDEX IF NOT EXISTS snapshots_by_share ON snapshot_details (share);
CREATE TABLE IF NOT EXISTS share_snapshots ( -- core/model/snapshot_sets.py has the fields
    share       INTEGER PRIMARY KEY,
    last_number INTEGER NOT NULL,
    schedule    TEXT NOT NULL,
    most        INTEGER NOT NULL           -- its limit
);
"""

SCHEMA_SNAPSHOT_LISTS = """
-- These run at each start.
CREATE TABLE IF NOT EXISTS snapshot_times (    -- the times of `.snapshots`
    share      INTEGER PRIMARY KEY,            -- 0: the cluster's snapshots, which all shares list, too
    changed_ns INTEGER NOT NULL                -- when a listed snapshot last came or went
);
CREATE TABLE IF NOT EXISTS incomplete_snapshots ( -- empty without the feature snapshot-marks
    number INTEGER PRIMARY KEY                 -- of a snapshot for which a client could not flush
);
"""

SCHEMA_ENDED_SESSIONS = """
-- This runs at each start, and is empty without the feature ended-sessions.
CREATE TABLE IF NOT EXISTS ended_sessions (    -- those that still have rows in `replies`
    number     INTEGER PRIMARY KEY,            -- in the order of their ends
    session_id INTEGER NOT NULL
);
"""

SCHEMA_MIRRORS = """
-- These run at each start, and are empty without the feature mirrors. See core/model/mirrors.py.
CREATE TABLE IF NOT EXISTS mirrors (
    share    INTEGER PRIMARY KEY,
    record   BLOB NOT NULL,                -- a MirrorRecord of event.proto
    settings BLOB NOT NULL                 -- of a target: the ShareSettings of mirror_link.proto
);
CREATE TABLE IF NOT EXISTS mirror_peers (
    id     TEXT PRIMARY KEY,
    record BLOB NOT NULL                   -- a PeerRecord of event.proto
) WITHOUT ROWID;
"""

SCHEMA_RETENTION = """
-- core/model/retention.py explains the columns of rules and locks.
CREATE TABLE IF NOT EXISTS retention_rules (
    inode INTEGER PRIMARY KEY, mode INTEGER NOT NULL, period_s INTEGER NOT NULL, quiet_s INTEGER NOT NULL,
    received INTEGER NOT NULL
);
CREATE TABLE IF NOT EXISTS retention_locks (
    subject    INTEGER PRIMARY KEY,        -- a file with the flag SEALED, or minus a snapshot's number
    mode       INTEGER NOT NULL,
    until_ns   INTEGER NOT NULL,
    legal_hold INTEGER NOT NULL,
    release_ns INTEGER NOT NULL
);
CREATE INDEX IF NOT EXISTS locks_by_release ON retention_locks (release_ns, until_ns) WHERE NOT legal_hold;
CREATE TABLE IF NOT EXISTS retention_pins (
    directory INTEGER NOT NULL,
    inode     INTEGER NOT NULL,            -- a sealed file or pinned directory in it; itself for its rule
    PRIMARY KEY (directory, inode)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS pins_by_inode ON retention_pins (inode);
CREATE TABLE IF NOT EXISTS retention_watched (  -- files below a rule with a quiet period
    inode    INTEGER PRIMARY KEY,
    quiet_ns INTEGER NOT NULL,
    due_ns   INTEGER                       -- on the retention clock; NULL: not written since it was sealed
);
CREATE INDEX IF NOT EXISTS watched_by_due ON retention_watched (due_ns) WHERE due_ns IS NOT NULL;
CREATE TABLE IF NOT EXISTS retention_scans (    -- directories that came below such a rule with their entries
    directory INTEGER PRIMARY KEY,
    after     BLOB NOT NULL                -- entries up to this name are watched
);
"""

MIGRATIONS: tuple[str, ...] = (
    SCHEMA_V1,
    SCHEMA_V2,
    SCHEMA_V3,
    SCHEMA_V4,
    SCHEMA_V5,
    SCHEMA_V6,
    SCHEMA_SHARES,
    SCHEMA_ACCESS,
    SCHEMA_JOINING,
    SCHEMA_ENCRYPTION,
    SCHEMA_ACCOUNTS,
)
"""Script i takes a database from version i to i + 1. Never edit one that was released."""
NEW_FORMAT: tuple[str, ...] = (
    SCHEMA_SNAPSHOTS,
    SCHEMA_OVERLAYS,
    SCHEMA_TOTALS,
    SCHEMA_STRIPE_NOTES,
    SCHEMA_QUOTAS,
    SCHEMA_HOSTED_DAYS,
    SCHEMA_SPACE_SETTINGS,
    SCHEMA_COMPRESSION,
    SCHEMA_LEDGER,
)
"""The step after MIGRATIONS. Its scripts only add tables and indexes (IF NOT EXISTS), and run at each start.

Only the event NewFormatUsed records the step. Until then release 0.3.0 can use the state and checkpoints.
"""
NEW_FORMAT_VERSION = len(MIGRATIONS) + 1
RETENTION_VERSION = NEW_FORMAT_VERSION + 1
"""SCHEMA_RETENTION runs at each start. Release 0.4.0 can use the state until the first RetentionEvent."""
INLINE_XATTRS_VERSION = RETENTION_VERSION + 1
"""After InlineXattrsUsed, `inodes.target` also holds ACLs and file capabilities (core/model/records.py)."""
FEATURES_VERSION = INLINE_XATTRS_VERSION + 1
"""After FeaturesEnabled, the head names the features that a program must know (features.py)."""
INLINE_CHECKSUMS_VERSION = FEATURES_VERSION + 1
INLINE_CHECKSUMS = (
    "ALTER TABLE extents ADD COLUMN checksum INTEGER",  # as in types.proto; NULL: see old_inline.py
    "ALTER TABLE kept_extents ADD COLUMN checksum INTEGER",
    f"INSERT INTO migrations VALUES ({INLINE_CHECKSUMS_VERSION})",
)
"""These run when the feature is enabled: release 0.5.0 cannot write to the tables afterwards."""
DERIVED: tuple[str, ...] = (SCHEMA_STRIPE_INDEX, SCHEMA_XATTR_TOTALS)
"""Tables that belong to no version, because they can be computed from the others. These run at each start."""

DIGESTED: tuple[tuple[str, str], ...] = (
    ("nodes", "SELECT * FROM nodes ORDER BY number"),
    ("disks", "SELECT * FROM disks ORDER BY number"),
    (
        "inodes",
        "SELECT inode, parent, mode, nlink, uid, gid, rdev, size_bytes, allocated_bytes, atime_ns, mtime_ns, "
        "ctime_ns, change, stripe_size_bytes, target FROM inodes ORDER BY inode",
    ),
    ("entries", "SELECT * FROM entries ORDER BY parent, name"),
    ("xattrs", "SELECT * FROM xattrs ORDER BY inode, name"),
    (
        "stripes",
        "SELECT inode, stripe_index, stripe_id, codec, k, m, chunk_length_bytes, length_bytes, valid_bytes, "
        "disks FROM stripes ORDER BY inode, stripe_index",
    ),
    (
        "extents",
        "SELECT inode, offset_bytes, length_bytes, data FROM extents ORDER BY inode, offset_bytes",
    ),
    ("orphans", "SELECT * FROM orphans ORDER BY inode"),
    ("sessions", "SELECT session_id, label, acknowledged FROM sessions ORDER BY session_id"),
    ("replies", "SELECT * FROM replies ORDER BY session_id, operation"),
    (
        "allocations",
        "SELECT stripe_id, session_id, inode, codec, k, m, disks FROM allocations ORDER BY stripe_id",
    ),
    ("garbage", "SELECT * FROM garbage ORDER BY disk, stripe_id"),
    ("", "SELECT inode, stripe_index, holes FROM stripes WHERE holes != x'' ORDER BY inode, stripe_index"),
    ("", "SELECT inode, stripe_index, file FROM stripes WHERE file != 0 ORDER BY inode, stripe_index"),
    ("", "SELECT inode, flags FROM inodes WHERE flags != 0 ORDER BY inode"),
    ("", "SELECT * FROM policies ORDER BY number"),
    ("", "SELECT inode, policy FROM inodes WHERE policy != 0 ORDER BY inode"),
    ("", "SELECT inode, stripe_index, policy FROM stripes WHERE policy != 0 ORDER BY inode, stripe_index"),
    ("", "SELECT stripe_id, policy FROM allocations WHERE policy != 0 ORDER BY stripe_id"),
    ("", "SELECT * FROM jobs ORDER BY number"),
    ("", "SELECT * FROM shares ORDER BY number"),
    ("", "SELECT * FROM unmarked ORDER BY directory"),
    ("", "SELECT inode, share FROM inodes WHERE share != 0 ORDER BY inode"),
    ("", "SELECT * FROM rights ORDER BY identity"),
    ("", "SELECT * FROM share_grants ORDER BY identity, share"),
    ("", "SELECT session_id, identity FROM sessions WHERE identity != '' ORDER BY session_id"),
    ("", "SELECT * FROM join_tokens ORDER BY number"),
    ("", "SELECT * FROM certificates ORDER BY identity"),
    ("", "SELECT inode, stripe_index, seal FROM stripes WHERE seal != x'' ORDER BY inode, stripe_index"),
    (
        "",
        "SELECT inode, offset_bytes, sealed_start FROM extents WHERE sealed_start IS NOT NULL "
        "ORDER BY inode, offset_bytes",
    ),
    ("", "SELECT * FROM share_keys ORDER BY number"),
    ("", "SELECT * FROM quotas ORDER BY subject"),
    ("", "SELECT * FROM config ORDER BY name"),
    ("", "SELECT * FROM trash ORDER BY number"),
    ("", "SELECT * FROM trash_shares ORDER BY share"),
    ("", "SELECT * FROM trash_restores ORDER BY number"),
    ("", "SELECT * FROM retention_rules ORDER BY 1"),
    ("", "SELECT * FROM retention_locks ORDER BY 1"),
    ("", "SELECT * FROM retention_pins ORDER BY 1, 2"),
    ("", "SELECT * FROM retention_watched ORDER BY 1"),
    ("", "SELECT * FROM retention_scans ORDER BY 1"),
    ("", "SELECT * FROM ledger_balances ORDER BY account"),
    ("", "SELECT * FROM ledger_payers ORDER BY share"),
    ("", "SELECT * FROM ledger_last_hour ORDER BY kind, number, account, units"),
    ("", "SELECT * FROM ledger_days ORDER BY day"),
    ("", "SELECT * FROM ledger_lines ORDER BY day, account, kind, subject"),
    ("", "SELECT * FROM ledger_payments ORDER BY number"),
    ("", "SELECT * FROM hosted_days ORDER BY disk, day"),
    ("", "SELECT * FROM proof_progress"),
    ("", "SELECT * FROM accounts ORDER BY name"),
    ("", "SELECT * FROM api_keys ORDER BY name"),
    ("", "SELECT * FROM bucket_rights ORDER BY identity, share"),
    ("", "SELECT * FROM key_limits ORDER BY name"),
    ("", "SELECT * FROM logins ORDER BY number"),
    ("", "SELECT * FROM snapshots ORDER BY number"),
    ("", "SELECT * FROM snapshot_details ORDER BY number"),
    ("", "SELECT * FROM share_snapshots ORDER BY share"),
    ("", "SELECT * FROM incomplete_snapshots ORDER BY number"),
    ("", "SELECT * FROM ended_sessions ORDER BY number"),
    ("", "SELECT * FROM mirrors ORDER BY share"),
    ("", "SELECT * FROM mirror_peers ORDER BY id"),
    ("", "SELECT * FROM kept_inodes ORDER BY 1, 2"),
    ("", "SELECT * FROM kept_entries ORDER BY 1, 2, 3"),
    ("", "SELECT * FROM kept_xattrs ORDER BY 1, 2, 3"),
    ("", "SELECT * FROM kept_stripes ORDER BY 1, 2, 3"),
    ("", "SELECT * FROM kept_extents ORDER BY 1, 2, 3"),
    ("", "SELECT * FROM kept_patches ORDER BY 1, 2, 3"),
    ("", "SELECT * FROM packs ORDER BY stripe_id"),
    ("", "SELECT * FROM fingerprints ORDER BY stripe_id"),
    ("", "SELECT * FROM patches ORDER BY inode, stripe_index"),
    ("", "SELECT * FROM space_settings ORDER BY inode"),
    ("", "SELECT * FROM compressed_stripes ORDER BY stripe_id"),
    ("", "SELECT * FROM unchecked_stripes ORDER BY stripe_id"),
    ("", "SELECT * FROM node_labels ORDER BY number"),
    ("", "SELECT * FROM disk_labels ORDER BY number"),
    ("", "SELECT * FROM disk_drives ORDER BY number"),
    ("", "SELECT * FROM node_identities ORDER BY node, identity"),
    ("", "SELECT * FROM policy_classes ORDER BY number"),
)
"""The queries for the digest, with names: all tables but head.

Birth times of inodes and `snapshot_times` are left out, because replicas with an older program did not store
them.
"""


def migrate(connection: sqlite3.Connection) -> None:
    """Bring a database (maybe an empty one) to the newest schema, each step in its transaction.

    Raises NewerProgramError when it is newer than this program.
    """
    connection.execute(
        "CREATE TABLE IF NOT EXISTS migrations (version INTEGER PRIMARY KEY)"  # the steps taken
    )
    row = connection.execute("SELECT coalesce(max(version), 0) FROM migrations").fetchone()
    version = int(row[0])
    if version > INLINE_CHECKSUMS_VERSION:
        raise NewerProgramError(
            f"metadata schema {version} is newer than this program's {INLINE_CHECKSUMS_VERSION}: "
            "upgrade WormFS"
        )
    for step in range(version, len(MIGRATIONS)):
        connection.executescript(
            f"BEGIN; {MIGRATIONS[step]} INSERT INTO migrations VALUES ({step + 1}); COMMIT;"
        )
    scripts = (
        *NEW_FORMAT,
        *DERIVED,
        SCHEMA_RETENTION,
        SCHEMA_S3_RIGHTS,
        SCHEMA_TOPOLOGY,
        SCHEMA_HARDWARE,
        SCHEMA_NODE_IDENTITIES,
        SCHEMA_CONFIG,
        SCHEMA_TRASH,
        SCHEMA_UNCHECKED,
        SCHEMA_SHARE_SNAPSHOTS,
        SCHEMA_MIRRORS,
        SCHEMA_SNAPSHOT_LISTS,
        SCHEMA_ENDED_SESSIONS,
    )
    connection.executescript(f"BEGIN; {''.join(scripts)} COMMIT;")
