"""Operations on S3 objects. They name files by keys, so each request of a client is one round trip."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, TypeAlias, cast

from wormfs.core.auth.access import Permission
from wormfs.core.auth.permissions import READ, WRITE, User
from wormfs.core.errors import BucketChangedError, InvalidError, UnavailableError, WormError
from wormfs.core.model.retention import Lock, Rule
from wormfs.core.namespace.replacement import access_of_replacement
from wormfs.core.namespace.space_settings import OFF, settings_for
from wormfs.core.objects import changes
from wormfs.core.objects.announcements import note_deletion, note_put
from wormfs.core.objects.buckets import Configuration, configure_bucket
from wormfs.core.objects.documents import checked_tags
from wormfs.core.objects.editor import BucketEditor
from wormfs.core.objects.keys import KEY_MAX_BYTES, check_key
from wormfs.core.objects.listing import (
    Listed,
    ListingKind,
    ListingPage,
    Query,
    list_objects,
    list_page,
    list_parts,
    part_name,
)
from wormfs.core.objects.records import (
    COLD_CLASSES,
    PARTS_XATTR,
    REDUCED,
    STORAGE_CLASSES,
    pack_record,
    unpack_record,
)
from wormfs.core.objects.tree import BucketTree, Stored, entries
from wormfs.core.placement.policies import policy_below
from wormfs.core.retention.rules import is_sealed, lock_of
from wormfs.core.state import At, Decision, StateView
from wormfs.metadata.operations.content import written_stripe
from wormfs.metadata.operations.record import Operation
from wormfs.metadata.operations.replies import map_reply
from wormfs.metadata.state.convert import fill_attributes, policy_message
from wormfs.rpc import methods as m
from wormfs.rpc.errors_wire import to_reply
from wormfs.rpc.inline_ranges import inline_records
from wormfs.rpc.retention_messages import mode_record
from wormfs.rpc.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from wormfs.metadata.state.sqlite_state import SqliteState

DELETIONS_MAX = 100
_EVENTS_MAX = 1000
"""A command with so many events leaves its other deletions to the next one."""
_LEVELS_MAX = 4000
"""So does one whose keys have so many directories: all other requests wait for its walks."""
ObjectRequest: TypeAlias = (
    pb.FindObjectRequest
    | pb.ListObjectsRequest
    | pb.PutObjectRequest
    | pb.DeleteObjectsRequest
    | pb.UpdateObjectRequest
    | pb.ConfigureBucketRequest
)


def user_of_scope(view: StateView, bucket: int, scope: pb.ObjectScope) -> User | None:
    """Whose modes count in a bucket's directory. None is root. Raises BucketChangedError."""
    if scope.uid:
        return User(scope.uid, scope.gid, frozenset(scope.groups))
    if not scope.as_owner:
        return None
    if (root := view.inodes.get(bucket)) is None:
        raise BucketChangedError("the bucket was removed")
    return User(root.uid, root.gid, frozenset((root.gid,)))


def _check_revision(tree: BucketTree, request: ObjectRequest) -> None:
    if tree.bucket.revision != request.scope.revision:
        raise BucketChangedError("the bucket's configuration has changed")


def _tree(view: StateView, request: ObjectRequest) -> BucketTree:
    tree = BucketTree(view, request.bucket, user_of_scope(view, request.bucket, request.scope))
    _check_revision(tree, request)
    return tree


def _editor(view: StateView, at: At, request: ObjectRequest) -> BucketEditor:
    editor = BucketEditor(view, at, request.bucket, user_of_scope(view, request.bucket, request.scope))
    _check_revision(editor, request)
    return editor


def _reaching(visit: Callable[[BucketTree, Any], object]) -> Callable[[StateView, Any], Iterable[int]]:
    """`reaches`, by a function that visits inodes. Errors are left to the operation itself."""

    def reaches(view: StateView, request: ObjectRequest) -> Iterable[int]:
        visited = {request.bucket}
        with suppress(WormError):
            tree = _tree(view, request)
            visited = tree.visited
            visit(tree, request)
        return visited

    return reaches


def _precondition(message: pb.ObjectCondition) -> changes.Precondition:
    return changes.Precondition(**{field.name: value for field, value in message.ListFields()})


# --- queries ------------------------------------------------------------------------------------


def _found(tree: BucketTree, request: pb.FindObjectRequest) -> Stored | None:
    check_key(request.key)
    if request.to_write or request.upload:
        tree.check(tree.nearest_directory(request.key), WRITE if request.to_write else READ)
        if request.to_write and tree.user and (old := tree.current(request.key)) and old.row.is_file:
            access_of_replacement(tree.user, old.row)  # refuses before the body is sent
        if request.HasField("condition"):
            _precondition(request.condition).check_put(tree.current(request.key))
        return tree.upload(request.key, request.upload) if request.upload else None
    found = tree.version(request.key, request.version)
    if found is not None:
        tree.check_readable(request.key, found)
    return found


def _find(state: SqliteState, request: pb.FindObjectRequest) -> pb.FindObjectReply:
    tree, reply = _tree(state, request), pb.FindObjectReply()
    found = _found(tree, request)
    if request.to_write:
        holder = tree.nearest_directory(request.key)
        reply.directory, reply.uid = holder.inode, (tree.user or holder).uid
        settings, number = settings_for(state, holder), policy_below(state, holder)
        if settings.dedup == OFF:  # dedup skips packs
            reply.packing.policy_number, reply.packing.compress = number, settings.compression != OFF
            reply.packing.is_shared = True
            reply.packing.policy.CopyFrom(policy_message(state.policies.all[number]))
    if found is None:
        return reply
    row = found.row
    fill_attributes(reply.attributes, row)
    reply.record = pack_record(found.record)
    if is_sealed(row):
        reply.lock.mode, reply.lock.until_ns, reply.lock.legal_hold = lock_of(state, row)
    if request.with_parts and found.record.upload:
        reply.parts = state.inodes.xattr(row.inode, PARTS_XATTR) or b""
    if request.with_content and row.size_bytes <= row.stripe_size_bytes:
        content = map_reply(state, row, 0, 1)
        reply.has_content = True
        reply.stripes.extend(content.stripes)
        reply.patches.extend(content.patches)
        reply.extents.extend(content.extents)
    return reply


FIND_OBJECT = Operation(
    m.METADATA_FIND_OBJECT,
    Permission.READ,
    inodes=("bucket",),
    answer=_find,
    reaches=_reaching(_found),
    describes=lambda request, reply: (request.bucket, reply.attributes.inode),
    cacheable=False,
    by_keys=True,
    program_waits=True,
)


def _page(tree: BucketTree, request: pb.ListObjectsRequest) -> ListingPage[Any]:
    texts = request.prefix, request.delimiter, request.start
    if request.kind > ListingKind.PARTS or max(map(len, texts)) > 2 * KEY_MAX_BYTES:
        raise InvalidError("a listing needs a known kind, and a prefix and a marker no longer than keys")
    query = Query(ListingKind(request.kind), *texts, request.after_id, request.limit)
    if query.kind is ListingKind.PARTS:
        return list_parts(tree, request.prefix, request.upload, query)
    if query.kind is ListingKind.OBJECTS:
        return list_objects(tree, query, cast("SqliteState", tree.view).names.briefs)
    return list_page(tree, query)


def _add_item(reply: pb.ListObjectsReply, item: Listed, kind: int) -> None:
    key, row, record = item[:3]
    added = reply.items.add(
        size_bytes=row.size_bytes, mtime_ns=row.mtime_ns, etag=record.etag, owner=record.owner
    )
    if kind == ListingKind.PARTS:
        added.checksum, added.file = record.checksum, row.inode
    else:
        added.key = key.decode()
    added.id, added.is_latest, added.is_marker = item.id, item.is_latest, record.is_marker
    added.is_reduced = record.storage_class == REDUCED
    added.storage_class = STORAGE_CLASSES.index(record.storage_class)
    if kind == ListingKind.UPLOADS:
        added.mtime_ns = row.birth_ns


def _list(state: SqliteState, request: pb.ListObjectsRequest) -> pb.ListObjectsReply:
    page, kind = _page(_tree(state, request), request), request.kind
    reply = pb.ListObjectsReply(next_start=page.next_start, next_after_id=page.next_after_id)
    reply.prefixes.extend([each.decode(errors="replace") for each in page.prefixes])
    if kind == ListingKind.OBJECTS:
        columns: tuple[Any, ...] = reply.keys, reply.sizes_bytes, reply.mtimes_ns, reply.etags, reply.owners
        *others, classes = zip(*page.items, strict=True) if page.items else [()]
        for column, values in zip(columns, others, strict=False):
            column.extend(values)
        if any(classes):
            reply.storage_classes.extend(classes)
            reply.reduced.extend([STORAGE_CLASSES[each] == REDUCED for each in classes])
    else:
        for item in page.items:
            _add_item(reply, item, kind)
    return reply


LIST_OBJECTS = Operation(
    m.METADATA_LIST_OBJECTS,
    Permission.READ,
    inodes=("bucket",),
    answer=_list,
    reaches=_reaching(_page),
    describes=lambda request, _: (request.bucket,),
    cacheable=False,
    by_keys=True,
    program_waits=True,
)

# --- commands -----------------------------------------------------------------------------------


def _command(
    method: m.Method[Any, Any],
    decide: Callable[[SqliteState, At, Any], Decision],
    visit: Callable[[BucketTree, Any], object],
    *more_inodes: str,
    grows: bool = True,
    shrinks: Callable[[Any], bool] = lambda _request: False,
) -> Operation[Any, Any]:
    return Operation(
        method,
        Permission.WRITE,
        inodes=("bucket", *more_inodes),
        decide=decide,
        make_reply=lambda _state, decision, _sequence: decision.result,
        grows=grows,
        shrinks=shrinks,
        reaches=_reaching(visit),
        cacheable=False,
        by_keys=True,
        program_waits=True,
    )


def _reach_upload(tree: BucketTree, key: bytes, upload_id: str) -> None:
    tree.visited.update([inode for _, inode in entries(tree.view, tree.upload(key, upload_id).row.inode)])


def _reach_put(tree: BucketTree, request: pb.PutObjectRequest) -> None:
    check_key(request.key)
    if request.inode:
        tree.visited.add(request.inode)
    changes.reach(tree, request.key)
    if request.part:
        tree.child(tree.upload(request.key, request.upload).row.inode, part_name(request.part))
    elif request.upload:
        _reach_upload(tree, request.key, request.upload)


def _put(state: SqliteState, at: At, request: pb.PutObjectRequest) -> Decision:
    key, record = request.key, unpack_record(request.record)
    check_key(key)
    editor, reply = _editor(state, at, request), pb.ObjectOutcome(time_ns=at.time_ns)
    content = changes.Content(request.size_bytes, request.inode, inline_records(request.extents[:]))
    if request.HasField("pack"):
        content = content._replace(
            pack=written_stripe(request.pack),
            session_id=request.caller.session_id,
            pack_offset_bytes=request.pack_offset_bytes,
        )
    if request.begins_upload:
        reply.id = changes.begin_upload(editor, key, record)
    elif request.part:
        changes.put_part(editor, key, request.upload, request.part, record, content)
    else:
        lock = None
        if request.HasField("lock"):
            lock = Lock(mode_record(request.lock.mode), request.lock.until_ns, request.lock.legal_hold)
        record, condition = record._replace(upload=request.upload), _precondition(request.condition)
        outcome = changes.put_object(editor, key, record, content, condition, lock, request.parts)
        reply.id = outcome.version_id
        editor.draft.append(
            note_put(editor.view, request.bucket, key, request.call, outcome, record.etag, request.size_bytes)
        )
    return editor.draft.decision(reply)


PUT_OBJECT = _command(m.METADATA_PUT_OBJECT, _put, _reach_put, "inode")


def _first_deletions(request: pb.DeleteObjectsRequest) -> Iterator[pb.ObjectDeletion]:
    levels = 0
    for each in request.deletions[:DELETIONS_MAX]:
        yield each
        levels += each.key.count(b"/")
        if levels >= _LEVELS_MAX:
            return


def _reach_deleted(tree: BucketTree, request: pb.DeleteObjectsRequest) -> None:
    for each in _first_deletions(request):
        with suppress(WormError):
            check_key(each.key)
            changes.reach(tree, each.key, each.version)
            if each.upload:
                _reach_upload(tree, each.key, each.upload)


def _delete_one(editor: BucketEditor, deletion: pb.ObjectDeletion, *, bypass: bool) -> changes.ChangeOutcome:
    check_key(deletion.key)
    if deletion.upload:
        changes.abort_upload(editor, deletion.key, deletion.upload)
        return changes.ChangeOutcome()
    condition = _precondition(deletion.condition)
    return changes.delete_object(editor, deletion.key, deletion.version, condition, bypass_governance=bypass)


def _delete(state: SqliteState, at: At, request: pb.DeleteObjectsRequest) -> Decision:
    batch, reply = _editor(state, at, request), pb.DeleteObjectsReply()
    only_deletes = True  # markers that hide nothing could grow without a limit
    for deletion in _first_deletions(request):
        editor = BucketEditor(batch.view, at, request.bucket, batch.user)
        try:
            outcome = _delete_one(editor, deletion, bypass=request.bypass_governance)
        except UnavailableError:
            raise
        except WormError as error:
            reply.outcomes.add(error=to_reply(error))
            continue
        if editor.draft.events and not deletion.upload:
            batch.draft.append(
                note_deletion(batch.view, request.bucket, deletion.key, deletion.version, outcome)
            )
        if outcome.is_marker and not deletion.version and batch.current(deletion.key) is None:
            only_deletes = False
        batch.draft.merge(editor.draft)
        reply.outcomes.add(id=outcome.version_id, is_marker=outcome.is_marker)
        if len(batch.draft.events) >= _EVENTS_MAX:
            break
    return batch.draft.decision(reply)._replace(only_deletes=only_deletes)


DELETE_OBJECTS = _command(m.METADATA_DELETE_OBJECTS, _delete, _reach_deleted, grows=False)


def _update(state: SqliteState, at: At, request: pb.UpdateObjectRequest) -> Decision:
    check_key(request.key)
    editor, which, retention = _editor(state, at, request), request.WhichOneof("update"), request.retention
    update = changes.Update(
        checked_tags(request.tags.tags.items()) if which == "tags" else None,
        request.acl if which == "acl" else None,
        (mode_record(retention.mode), retention.until_ns) if which == "retention" else None,
        request.legal_hold if which == "legal_hold" else None,
        request.bypass_governance,
        request.storage_class if which == "storage_class" else None,
    )
    if update.storage_class not in (None, *COLD_CLASSES):
        raise InvalidError(f"an object moves only to the storage classes {', '.join(COLD_CLASSES)}")
    outcome = changes.update_object(editor, request.key, request.version, update, request.change)
    return editor.draft.decision(pb.ObjectOutcome(id=outcome.version_id))


def _reach_updated(tree: BucketTree, request: pb.UpdateObjectRequest) -> None:
    check_key(request.key)
    tree.version(request.key, request.version)


def _makes_private(request: pb.UpdateObjectRequest) -> bool:
    return request.HasField("acl") and not request.acl


UPDATE_OBJECT = _command(m.METADATA_UPDATE_OBJECT, _update, _reach_updated, shrinks=_makes_private)


def _configure(state: SqliteState, at: At, request: pb.ConfigureBucketRequest) -> Decision:
    editor, lock = _editor(state, at, request), request.object_lock
    rule = Rule(mode_record(lock.mode), lock.period_s) if lock.mode else None
    configure_bucket(
        editor,
        Configuration(dict(request.documents), request.versioning, request.HasField("object_lock"), rule),
    )
    return editor.draft.decision(pb.ObjectOutcome())


CONFIGURE_BUCKET = _command(
    m.METADATA_CONFIGURE_BUCKET, _configure, lambda _tree, _request: None, grows=False
)
"""A full cluster must let a public bucket be closed, and a configuration's size is bounded."""


def needs_admin(request: ObjectRequest) -> bool:
    """Whether a request weakens retention, or lets others impose it."""
    match request:
        case pb.DeleteObjectsRequest():
            return request.bypass_governance
        case pb.UpdateObjectRequest():
            return request.bypass_governance or (request.HasField("legal_hold") and not request.legal_hold)
        case pb.ConfigureBucketRequest():
            return request.HasField("object_lock")
    return False
