"""Makes, configures, encrypts and removes buckets.

An empty bucket may become an encrypted share. Clients, copies and restores all rely on this: a share number
is encrypted for all its life, or never. So the directory gets a new share, and whatever was begun or kept
under the old number cannot enter it unencrypted.
"""

import re
import stat
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from wormfs.core.auth.bucket_rights import NO_MANAGING, BucketRights
from wormfs.core.auth.permissions import User
from wormfs.core.auth.rights import ShareGrant
from wormfs.core.auth.tokens import Token
from wormfs.core.errors import BusyError, NotEmptyError, NotPermittedError, RefusedError, S3Error
from wormfs.core.events import (
    ApiKeySet,
    EntryRemoved,
    Event,
    InodesMarked,
    PayerSet,
    RightsSet,
    ScheduleSet,
    ShareMade,
    ShareRemoved,
    ShareRenamed,
    SnapshotLimitSet,
    TokenSet,
    XattrRemoved,
    XattrSet,
)
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.inode_flags import check_changeable
from wormfs.core.model.records import Inode, Share
from wormfs.core.model.retention import Rule
from wormfs.core.namespace.changes import (
    check_removable,
    decide_make_node,
    decide_remove_dir,
    existing_inode,
    set_aside_removed,
)
from wormfs.core.namespace.snapshots import deleted_with
from wormfs.core.objects.access import BucketAccess
from wormfs.core.objects.acl import pack_acl, unpack_acl
from wormfs.core.objects.bucket_names import named_record, with_share_replaced
from wormfs.core.objects.editor import BucketEditor, Draft
from wormfs.core.objects.grantees import grantee_id
from wormfs.core.objects.records import (
    BUCKET_XATTR,
    CONFIGURATION_XATTRS,
    DOCUMENT_XATTRS,
    ENABLED,
    SUSPENDED,
    BucketRecord,
    pack_record,
    unpack_bucket,
)
from wormfs.core.objects.tree import entries
from wormfs.core.retention.rules import decide_set_rule, own_rule
from wormfs.core.shares.membership import decide_make_share, decide_remove_share, share_numbered, share_of
from wormfs.core.shares.mirrored import has_mirror
from wormfs.core.shares.renaming import former_names
from wormfs.core.shares.share_access import decide_grant, grant_for, revoked_with
from wormfs.core.state import At, Decision, StateView, Touch

_LABEL = r"[a-z0-9]([a-z0-9-]*[a-z0-9])?"
_NAME = re.compile(rf"(?=.{{3,63}}$)(?!\d+\.\d+\.\d+\.\d+$){_LABEL}(\.{_LABEL})*")
_EMPTY_DIRECTORIES_MAX = 2000
CREATED_MAX = 1000
"""How many buckets a user may create who is no admin. Every node has a copy of their grants."""


def no_such_bucket() -> S3Error:
    """The error for a name that no share has."""
    return S3Error.of("NoSuchBucket", "the bucket does not exist")


def new_revision(view: StateView, at: At, root: int) -> XattrSet:
    """Make gateways read a bucket anew: they cache its share's number with its configuration."""
    record = unpack_bucket(view.inodes.xattr(root, BUCKET_XATTR))._replace(revision=at.sequence)
    return XattrSet(root, BUCKET_XATTR, pack_record(record))


def reopened(view: StateView, at: At, root: int) -> XattrSet:
    """`new_revision` for a directory that becomes a share again.

    `decide_forget_creator` has not seen it meanwhile, so a name that a removed user had may be another's now.
    """
    record = unpack_bucket(new_revision(view, at, root).value)
    if grantee_id(view, record.owner) != record.owner:
        record = record._replace(owner="")
    return XattrSet(root, BUCKET_XATTR, pack_record(record))


def documents_of(view: StateView, share: Share) -> dict[str, bytes]:
    """A bucket's configuration, by subresource."""
    found = {name: view.inodes.xattr(share.inode, xattr) for name, xattr in DOCUMENT_XATTRS.items()}
    return {name: document for name, document in found.items() if document}


def is_public(view: StateView, share: Share) -> bool:
    """Whether a bucket's policy or ACL lets everybody in. A policy that cannot be read lets nobody in."""
    try:
        return BucketAccess(share.name, documents_of(view, share)).is_public
    except S3Error:
        return False


def creator_of(view: StateView, root: int) -> str:
    """The account that has created the bucket with this directory; empty if none has."""
    return unpack_bucket(view.inodes.xattr(root, BUCKET_XATTR)).owner


def created_by(view: StateView, account: str, among: Iterable[Share] | None = None) -> list[Share]:
    """The buckets that name a user, such as `anna`, as their creator. The user may have been removed."""
    shares = view.shares.all.values() if among is None else among
    return [each for each in shares if creator_of(view, each.inode) == account]


def decide_forget_creator(view: StateView, at: At, account: str) -> Decision:
    """Take a name out of the buckets that it has created, before a new account gets it.

    Not at the old account's removal: release 0.5.0 and restores of the metadata remove accounts, too.
    """
    draft, acl_xattr = Draft(view, at), DOCUMENT_XATTRS["acl"]
    for root in [each.inode for each in created_by(view, account)]:
        record = unpack_bucket(view.inodes.xattr(root, BUCKET_XATTR))._replace(revision=at.sequence, owner="")
        draft.append([XattrSet(root, BUCKET_XATTR, pack_record(record))], [Touch(root)])
        if acl := view.inodes.xattr(root, acl_xattr):  # a canned one gives the creator FULL_CONTROL
            kept = [each for each in unpack_acl(acl.decode(errors="replace")) if each.grantee != account]
            draft.append([XattrSet(root, acl_xattr, pack_acl(kept, account).encode())])
    return draft.decision()


def check_manager(view: StateView, rights: BucketRights, root: int) -> None:
    """Check the right to configure the bucket with this directory. Raises RefusedError."""
    row = view.inodes.get(root)
    if row is not None and not rights.manages(share_of(view, row), creator_of(view, root)):
        raise RefusedError(NO_MANAGING)


def check_xattr_change(view: StateView, grants: Mapping[int, ShareGrant], inode: int, name: bytes) -> None:
    """A bucket's configuration lies in attributes of its directory. Raises NotPermittedError."""
    if name in CONFIGURATION_XATTRS:
        grant = grant_for(view, grants, inode)
        if grant is not None and not grant.manage and view.shares.all[grant.share].inode == inode:
            raise NotPermittedError(NO_MANAGING)


def check_bucket_count(view: StateView, account: str) -> None:
    """Raise S3Error if a user, such as `anna`, has created too many buckets for one more."""
    if len(view.shares.all) >= CREATED_MAX and len(created_by(view, account)) >= CREATED_MAX:
        raise S3Error.of("TooManyBuckets", f"a user creates at most {CREATED_MAX} buckets: delete one first")


def decide_create_bucket(
    view: StateView, at: At, name: str, account: str, user: User | None, *, object_lock: bool
) -> Decision:
    """Make the directory `/NAME`, and make it a share. `account`, such as `user/anna`, gets access to it."""
    if not _NAME.fullmatch(name):
        raise S3Error.of(
            "InvalidBucketName",
            "a bucket's name is a DNS name of 3 to 63 lowercase letters, digits, hyphens and dots",
        )
    if name in view.shares.by_name:
        raise S3Error.of("BucketAlreadyExists", f"the bucket {name} exists: choose another name")
    if view.names.get(ROOT_INODE, name.encode()) is not None:
        raise S3Error.of("BucketAlreadyExists", f"/{name} exists: `wormfs share create` makes it a bucket")
    uid, gid = (0, 0) if user is None else (user.uid, user.gid)
    made = decide_make_node(
        view, at, parent=ROOT_INODE, name=name.encode(), mode=stat.S_IFDIR | 0o755, uid=uid, gid=gid
    )
    assert made.inode is not None
    draft, inode, number = Draft(view, at), made.inode.inode, view.shares.next_number
    draft.add(made)
    draft.append(decide_make_share(draft.view, name, made.inode).events)
    creator = account.partition("/")[2]
    record = BucketRecord(at.sequence, creator, ENABLED if object_lock else "", object_lock, name)
    draft.append((InodesMarked(number, (), inode, b""), XattrSet(inode, BUCKET_XATTR, pack_record(record))))
    rights = view.access.table.rights.get(account)
    if rights is not None and not rights.all_files:
        draft.append(decide_grant(view, account, ShareGrant(number), only=False).events)
    return draft.decision()


def decide_delete_bucket(view: StateView, at: At, share: Share, name: bytes) -> Decision:
    """Remove a share and its directory, which has this `name`. Empty directories in it go, too."""
    draft, root = Draft(view, at), existing_inode(view, share.inode)
    found = [(root.parent, name, root.inode)]
    for _, _, directory in found:
        for entry, inode in entries(view, directory):
            if not existing_inode(view, inode).is_dir or len(found) > _EMPTY_DIRECTORIES_MAX:
                raise S3Error.of(
                    "BucketNotEmpty",
                    "the bucket has objects, versions, uploads, or files that only mounts show: remove them",
                )
            found.append((directory, entry, inode))
    for parent, entry, _ in reversed(found[1:]):
        draft.add(decide_remove_dir(draft.view, at, parent=parent, name=entry))
    check_removable(existing_inode(view, root.parent), root)
    draft.append(_snapshots_deleted(view, share, "BucketNotEmpty"))
    try:
        draft.append(set_aside_removed(view, root.inode))
    except NotEmptyError as error:
        raise S3Error.of("BucketNotEmpty", error.message) from error
    draft.append((*revoked_with(view, share), *decide_remove_share(share).events))
    draft.append(
        [EntryRemoved(root.parent, name, root.inode)], [Touch(root.parent, (name,)), Touch(root.inode)]
    )
    return draft.decision()


def _snapshots_deleted(view: StateView, share: Share, code: str) -> tuple[Event, ...]:
    try:
        return deleted_with(view, share)
    except BusyError as error:
        raise S3Error.of(code, error.message) from error


class Configuration(NamedTuple):
    """What to change of a bucket."""

    documents: Mapping[str, bytes] = {}  # an empty one is removed
    versioning: str = ""
    object_lock: bool = False  # turn it on, with `default_retention`
    default_retention: Rule | None = None


def check_configurable(root: Inode, user: User | None) -> None:
    """Only root and the directory's owner may configure: guests and lifecycle rules act as that owner."""
    if user is not None and user.uid not in (0, root.uid):
        raise NotPermittedError(
            f"the bucket's directory belongs to uid {root.uid}, and the key acts as uid {user.uid}: "
            "to configure the bucket, chown the directory, or use `wormfs share grant --owner`"
        )
    check_changeable(root)


def configure_bucket(editor: BucketEditor, wanted: Configuration) -> None:
    """Raises S3Error, and as `check_configurable`."""
    root, view = editor.root, editor.view
    check_configurable(root, editor.user)
    share = share_numbered(view, root.share)
    record = named_record(view, share)._replace(revision=editor.at.sequence)
    if "policy" in wanted.documents:
        record = record._replace(policy_name=share.name if wanted.documents["policy"] else "")
    if wanted.versioning not in ("", ENABLED, SUSPENDED) or wanted.documents.keys() - DOCUMENT_XATTRS.keys():
        raise S3Error.of("MalformedXML", f"versioning is {ENABLED} or {SUSPENDED}")
    record = record._replace(
        versioning=wanted.versioning or record.versioning,
        has_object_lock=record.has_object_lock or wanted.object_lock,
    )
    if record.has_object_lock and record.versioning != ENABLED:
        raise S3Error.of("InvalidBucketState", "a bucket with object lock must have versioning enabled")
    for name, document in sorted(wanted.documents.items()):
        if document:
            editor.set_xattr(root.inode, DOCUMENT_XATTRS[name], document)
        else:
            editor.draft.append([XattrRemoved(root.inode, DOCUMENT_XATTRS[name])])
    editor.set_xattr(root.inode, BUCKET_XATTR, pack_record(record))
    if wanted.object_lock:
        rule, old = wanted.default_retention, own_rule(editor.view, root.inode)
        if rule and old:  # S3 has no field for the quiet period
            rule = rule._replace(quiet_s=old.quiet_s)
        editor.draft.add_opaque(decide_set_rule(editor.view, editor.at, inode=root.inode, rule=rule))


def decide_renew_share(view: StateView, at: At, share: Share, tokens: Iterable[Token]) -> Decision:
    """Replace an empty share by one with the same names, grants, keys, tokens and payer. Raises S3Error."""
    root, old, new = share.inode, share.number, view.shares.next_number
    if view.names.has_any(root):
        raise S3Error.of(
            "InvalidBucketState",
            "only an empty bucket can be encrypted: encrypt a new one, and copy the objects into it",
        )
    if has_mirror(view.mirrors, old):
        raise S3Error.of(
            "InvalidBucketState", "the bucket has a mirror: remove that, or encrypt a new bucket"
        )
    first_name, *later_names = *former_names(view, old), share.name
    events: list[Event] = [
        *_snapshots_deleted(view, share, "InvalidBucketState"),
        ShareRemoved(old),
        ShareMade(new, first_name, root),
        *[ShareRenamed(new, each) for each in later_names],
        InodesMarked(new, (root,)),
        InodesMarked(new, (), root, b""),
        new_revision(view, at, root),
    ]
    table = view.access.table
    for rights in table.rights.values():
        grants = sorted(each._replace(share=new) if each.share == old else each for each in rights.shares)
        if any(each.share == new for each in grants):
            events.append(RightsSet(rights._replace(shares=tuple(grants))))
    for key in table.api_keys.values():
        if (changed := with_share_replaced(key, old, new)) != key:
            events.append(ApiKeySet(changed))
    events += [TokenSet(each._replace(share=new)) for each in tokens if each.share == old]
    if payer := view.ledger.payers.get(old):
        events.append(PayerSet(new, payer))
    if (own := view.snapshots.of(old)).schedule or own.limit:
        events += [SnapshotLimitSet(new, own.limit), ScheduleSet(own.schedule, new)]
    return Decision(tuple(events), touched=(Touch(root),))
