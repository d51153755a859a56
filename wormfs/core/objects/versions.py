"""Changes the history of a key: archives and removes versions, and keeps closed ones closed.

The copy of a bucket with object lock must be able to follow its original.
S3 moves a locked version when a newer one comes. A stream has no renames: it writes the file at its new
path, and removes it at the old one. The receiver may not remove it, so it sets it aside, with its lock.
"""

import stat

from wormfs.core.auth.permissions import READ, may_access
from wormfs.core.errors import RetainedError
from wormfs.core.events import EntryRenamed, InodeMade
from wormfs.core.namespace.changes import directory, existing_child, mtime_kept
from wormfs.core.namespace.own_names import SUPERSEDED_NAME, set_aside_names
from wormfs.core.objects.editor import BucketEditor, Draft
from wormfs.core.objects.keys import Names, escaped_path
from wormfs.core.objects.records import (
    ENABLED,
    NULL_VERSION,
    RECORD_XATTR,
    ObjectRecord,
    unpack_record,
    version_id_at,
)
from wormfs.core.objects.tree import VERSIONS, Stored
from wormfs.core.shares.membership import check_same_share
from wormfs.core.state import At, Decision, StateView, Touch


def next_version(editor: BucketEditor, key: bytes, wanted: str) -> str:
    """An id that sorts before the key's history: `wanted`, unless the clock went back."""
    newest = editor.newest_name(key)
    return wanted if not newest or wanted < newest else f"{max(0, int(newest, 16) - 1):016x}"


def _note(editor: BucketEditor, key: bytes, record: ObjectRecord) -> bool:
    """Store the record of a key's history. False: it has no history."""
    holder = editor.directory(VERSIONS + escaped_path(key))
    if holder is not None and record != editor.record(holder):
        editor.set_record(holder.inode, record)
    return holder is not None


def note_origin(editor: BucketEditor, key: bytes, inode: int) -> int:
    """Note a key's new current version, or with 0 that it has none. Returns the `origin` for its record."""
    is_noted = editor.bucket.versioning and _note(
        editor, key, editor.history_record(key)._replace(origin=inode)
    )
    return inode if is_noted else 0


def _keep_closed(editor: BucketEditor, key: bytes, name: str) -> None:
    """From now on only their owners read the version with this name, and all older ones."""
    if name:
        noted = editor.history_record(key)
        _note(editor, key, noted._replace(closed=min(name, noted.closed or name)))


def _version_before(editor: BucketEditor, key: bytes, found: Stored) -> Stored | None:
    return next(editor.history(key, found.path[-1] if found.is_hidden else b""), None)


def _remove_null(editor: BucketEditor, key: bytes, null: Stored) -> None:
    """Remove a null version that a newer one replaces. A user who may not read it opens no older one."""
    older = _version_before(editor, key, null)
    if older is not None and editor.user is not None and not may_access(editor.user, null.row, READ):
        _keep_closed(editor, key, older.path[-1].decode())
    editor.remove(null)


def history_path(editor: BucketEditor, key: bytes, name: str, *, is_null: bool) -> Names:
    """The path for a new file in a key's history. Makes its directories."""
    path = VERSIONS + escaped_path(key)
    holder = editor.make_directories(path)
    if is_null:
        editor.set_record(holder.inode, editor.record(holder)._replace(version=name, is_implicit=True))
    return (*path, name.encode())


def _archive(editor: BucketEditor, key: bytes, found: Stored) -> None:
    if found.record.version and (copy := editor.archived(key, found.record.version)):
        editor.remove(copy)  # a restore has put it beside the sealed original
    name = found.record.version or next_version(editor, key, version_id_at(editor.at.time_ns - 1))
    editor.move(found, history_path(editor, key, name, is_null=not found.record.version))


def supersede(editor: BucketEditor, key: bytes, current: Stored | None) -> str:
    """Make room for a newer version or a delete marker. Returns its id; empty for the null version."""
    if versioning := editor.bucket.versioning:
        _keep_closed(editor, key, editor.newest_closed(key, current or editor.latest(key)))
    if current is not None:
        editor.check_removal(current.parent, current.row)
        if current.row.is_file and (versioning == ENABLED or (versioning and current.record.version)):
            _archive(editor, key, current)
        elif versioning:
            _remove_null(editor, key, current)
        else:
            editor.remove(current)
        editor.drop_shadowed(escaped_path(key))
    if versioning == ENABLED:
        return next_version(editor, key, version_id_at(editor.at.time_ns))
    if versioning and (null := editor.noncurrent(key, NULL_VERSION)):
        editor.check_removal(editor.nearest_directory(key).inode, null.row)
        _remove_null(editor, key, null)
        editor.prune(null.path[:-1])
    return ""


def remove_version(editor: BucketEditor, key: bytes, found: Stored, *, bypass_governance: bool) -> None:
    """Remove a version for good. If it was the latest, the one before takes its place."""
    editor.check_removal(editor.nearest_directory(key).inode if found.is_hidden else found.parent, found.row)
    is_other = editor.user is not None and editor.user.uid != editor.root.uid
    if is_other and not found.record.is_marker and _version_before(editor, key, found) is not None:
        editor.check(found.row, READ)  # its rights close the older ones, too
    latest = editor.latest(key) if found.is_hidden else found
    if editor.bucket.versioning:
        _keep_closed(editor, key, editor.newest_closed(key, latest))
    editor.remove(found, bypass_governance=bypass_governance)
    if not found.is_hidden:
        editor.drop_shadowed(escaped_path(key))
    if editor.bucket.versioning or found.is_hidden:
        if found == latest:
            _bring_back(editor, key)
        editor.prune(VERSIONS + escaped_path(key))


def _bring_back(editor: BucketEditor, key: bytes) -> None:
    """Make the newest version in a key's history the current one, unless it is closed to the user."""
    newest = next(editor.history(key), None)
    if (
        newest is None
        or newest.record.is_marker
        or editor.is_closed(newest, editor.history_record(key).closed)
    ):
        note_origin(editor, key, 0)
    else:
        record = newest.record._replace(origin=note_origin(editor, key, newest.row.inode))
        editor.move(newest._replace(record=record), editor.free_path(key))


def decide_set_aside(view: StateView, at: At, *, top: int, parent: int, name: bytes) -> Decision:
    """Move a received version to SUPERSEDED_NAME in `top`. Raises RetainedError for other files."""
    row = existing_child(view, parent, name)
    record = unpack_record(view.inodes.xattr(row.inode, RECORD_XATTR))
    if not record.has_object_lock or record.change == row.change:  # or S3 has written this very inode
        raise _sealed()
    holder = view.inodes.get(view.names.get(top, SUPERSEDED_NAME) or 0)
    if holder is not None and (not holder.is_dir or holder.uid or holder.mode & 0o077):
        raise RetainedError(
            f"a locked version must go to {SUPERSEDED_NAME.decode()}, but a user has that name: "
            "rename it, or make it a directory that only root may enter"
        )
    return decide_supersede(view, at, top=top, parent=parent, name=name)


def decide_supersede(
    view: StateView, at: At, *, top: int, parent: int, name: bytes, holder_name: bytes = SUPERSEDED_NAME
) -> Decision:
    """Move any file into a directory in `top`, with its lock. Raises RetainedError."""
    row, draft = existing_child(view, parent, name), Draft(view, at)
    if view.names.get(top, holder_name) is None:
        above = directory(view, top)
        kind = stat.S_IFDIR | 0o700, 0, 0, 0, b""
        made = InodeMade(
            view.inodes.next_number, top, holder_name, *kind, above.stripe_size_bytes, 0, above.share
        )
        draft.add(Decision((made, mtime_kept(above, at)), touched=(Touch(top, (holder_name,)),)))
    holder = directory(draft.view, existing_child(draft.view, top, holder_name).inode)
    new_name = next((each for each in set_aside_names(row) if not draft.names.get(holder.inode, each)), None)
    if not row.is_file or new_name is None:
        raise _sealed()
    check_same_share(draft.view, directory(view, parent), holder)
    touched = Touch(parent, (name,)), Touch(holder.inode, (new_name,)), Touch(row.inode)
    draft.append([EntryRenamed(parent, name, holder.inode, new_name, row.inode, 0, False)], touched)
    return draft.decision()


def _sealed() -> RetainedError:
    return RetainedError("the file is sealed: `wormfs retention show` says until when")
