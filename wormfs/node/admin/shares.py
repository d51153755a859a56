"""Shares: directories to which identities are given access."""

from collections.abc import Iterable
from functools import partial

from wormfs.core.account_changes import check_known, check_local
from wormfs.core.auth.access import Permission, Principal, authorize
from wormfs.core.auth.identities import client_name
from wormfs.core.auth.rights import ShareGrant
from wormfs.core.errors import ExistsError, InvalidError, NotDirectoryError, NotFoundError, UnavailableError
from wormfs.core.features import Feature
from wormfs.core.model.mirrors import MirrorRole
from wormfs.core.model.records import Share
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.namespace.renaming import decide_rename
from wormfs.core.namespace.snapshots import deleted_with, ended_with, listed_count
from wormfs.core.objects.bucket_names import decide_follow_rename, decide_keep_name
from wormfs.core.objects.buckets import creator_of, is_public, reopened
from wormfs.core.shares.membership import (
    decide_make_share,
    decide_remove_share,
    decide_retire_share,
    share_named,
)
from wormfs.core.shares.mirrored import is_removed
from wormfs.core.shares.renaming import decide_rename_share, former_names, numbers_by_name
from wormfs.core.shares.share_access import decide_grant, decide_revoke, revoked_with
from wormfs.core.shares.share_keys import newest_key
from wormfs.core.state import At, Decision, StateView, Touch
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.policy_places import path_of
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.admin.files import resolve
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.paths import path_filter, sees_share
from wormfs.rpc import methods as m
from wormfs.rpc.hidden_paths import HIDDEN, HIDDEN_LINE
from wormfs.rpc.v1 import shares_pb2 as pb
from wormfs.rpc.v1 import types_pb2
from wormfs.workers.name_walk import NameWalk

_SURVEYED_NAMES = 100_000


@operation(m.CLUSTER_CREATE_SHARE, Permission.ADMINISTER)
async def create_share(cluster: Cluster, _: Principal, request: pb.CreateShareRequest) -> pb.Share:
    """Make a directory a share. The master then marks what is in it. Encrypted files stay encrypted.

    Raises NotFoundError, NotDirectoryError, InvalidError, ExistsError; for an encrypted share also as
    ShareKeyService.make_share().
    """
    cluster.master.formats.require(Feature.SHARES, UnavailableError)
    if request.payer:
        await cluster.hosting.admit_payer()
    await cluster.master.admit_to_names()
    inode = resolve(cluster.machine, request.path)

    def decide(state: StateView) -> Decision:
        row = existing_inode(state, inode)
        if not row.is_dir:
            raise NotDirectoryError(f"{request.path.decode(errors='replace')} is not a directory")
        made = decide_make_share(state, request.name, row)
        paid = cluster.hosting.decide_payer(state, state.shares.next_number, request.payer)
        events = (*made.events, *paid.events)
        if not row.share and not creator_of(state, inode):
            return Decision(events)
        renewed = reopened(state, cluster.machine.next_place(), inode)  # it may be a former bucket, or a copy
        return Decision((*events, renewed), touched=(Touch(inode),))

    cluster.machine.read(decide)  # refuses before the walk
    if removed := await _encrypted_shares_below(cluster.machine, inode, request.path):
        cluster.master.formats.require(Feature.INHERITED_KEYS)
    if request.encrypted or removed:
        decision = await cluster.master.share_keys.make_share(decide, removed)
    else:
        decision = cluster.machine.change(decide)
    if request.payer:
        cluster.hosting.payers_changed()
    cluster.share_marker.begin()
    cluster.master.foreign_packs.directories.add(inode)
    await cluster.master.recall(decision.touched)
    return await _changed(cluster, request.name)


async def _encrypted_shares_below(machine: Machine, top: int, path: bytes) -> set[int]:
    """The removed encrypted shares that a tree has files of. Raises InvalidError if it also has plain ones.

    It looks at the first files only. The marker stops at a later one that does not fit.
    """
    removed = machine.read(lambda state: state.share_keys.newest.keys() - state.shares.all.keys())
    if not removed:
        return set()
    encrypted: dict[int, bytes] = {}  # a path for each share
    plain, left = b"", _SURVEYED_NAMES
    async for page in NameWalk(machine, top, path.rstrip(b"/")):
        for entry in page.entries:
            row = machine.read(partial(existing_inode, inode=entry.inode))
            if row.is_file and row.share in removed:
                encrypted.setdefault(row.share, page.path + b"/" + entry.name)
            elif row.is_file and row.allocated_bytes:
                plain = plain or page.path + b"/" + entry.name
        if encrypted and plain:
            both = b"%s is encrypted, and %s is not" % (min(encrypted.values()), plain)
            raise InvalidError(
                f"{both.decode(errors='replace')}: move the plain files out until the share is made"
            )
        if (left := left - len(page.entries) - 1) <= 0:
            break
    return set(encrypted)


@operation(m.CLUSTER_LIST_SHARES, Permission.VIEW)
async def list_shares(cluster: Cluster, principal: Principal, _: pb.ListSharesRequest) -> pb.ListSharesReply:
    """All shares, by number."""
    await cluster.master.admit()
    problem, may_name = cluster.share_marker.problem, path_filter(cluster.machine, principal)
    if problem and not principal.sees_all_paths:
        problem = HIDDEN_LINE
    shares = cluster.machine.read(lambda state: _messages(state, state.shares.all.values(), problem))
    for share in shares:
        if not may_name(share.path):
            share.path = HIDDEN
    return pb.ListSharesReply(shares=shares)


@operation(m.CLUSTER_FIND_SHARE, Permission.CONNECT, audited=False)
async def find_share(
    cluster: Cluster, principal: Principal, request: pb.FindShareRequest
) -> pb.FindShareReply:
    """The present name of a mount's share. Raises NotFoundError, also if the caller may not know of it."""
    if Permission.VIEW not in principal.permissions:  # a role is enough, and so is access to files
        authorize(principal, Permission.READ)
    await cluster.master.admit()
    named = cluster.machine.read(numbers_by_name).get(request.name)
    for share in cluster.machine.keeper.identity.shares.all.values():
        is_meant = share.inode == request.root if request.root else share.number == named
        if is_meant and sees_share(principal, share.number):
            return pb.FindShareReply(name=share.name)
    raise NotFoundError("the mount's share was removed, or this identity has no grant for it")


@operation(m.CLUSTER_GRANT_SHARE, Permission.ADMINISTER)
async def grant_share(cluster: Cluster, _: Principal, request: pb.GrantShareRequest) -> pb.Share:
    """Give an identity access to a share. Raises NotFoundError, InvalidError."""
    await cluster.master.admit()
    user = request.user
    if user.manage:
        cluster.master.formats.require(Feature.S3_RIGHTS)
    identity = client_name(user.identity)

    def decide(state: SqliteState) -> Decision:
        check_known(state, identity)
        check_local(state, identity)
        grant = ShareGrant(
            share_named(state, request.name).number,
            user.read_only,
            user.uid if user.HasField("uid") else None,
            user.gid if user.HasField("gid") else None,
            user.manage,
        )
        return decide_grant(state, identity, grant, only=request.only)

    cluster.machine.change(decide)
    return await _changed(cluster, request.name)


@operation(m.CLUSTER_REVOKE_SHARE, Permission.ADMINISTER)
async def revoke_share(cluster: Cluster, _: Principal, request: pb.RevokeShareRequest) -> pb.Share:
    """Take away an identity's access to a share. Raises NotFoundError, InvalidError."""
    await cluster.master.admit()
    identity = client_name(request.identity)
    cluster.machine.read(lambda state: check_local(state, identity))
    cluster.machine.change(lambda state: decide_revoke(state, identity, share_named(state, request.name)))
    return await _changed(cluster, request.name)


@operation(m.CLUSTER_RENAME_SHARE, Permission.ADMINISTER)
async def rename_share(cluster: Cluster, _: Principal, request: pb.RenameShareRequest) -> pb.Share:
    """Give a share another name. Raises NotFoundError, InvalidError, ExistsError, NotSupportedError."""
    await cluster.master.admit_to_names()
    cluster.master.formats.require(Feature.FORMER_NAMES)

    def decide(state: SqliteState) -> Decision:
        share, at = share_named(state, request.name), cluster.machine.next_place()
        renamed = decide_rename_share(state, share, request.new_name)
        parts = (
            decide_follow_rename(state, at, share),
            _decide_move(state, at, share, request.new_name),
            renamed,
        )
        touched = tuple([touch for each in parts for touch in each.touched])
        return Decision(tuple([event for each in parts for event in each.events]), touched=touched)

    await cluster.master.recall(cluster.machine.change(decide).touched)
    return await _changed(cluster, request.new_name)


def _decide_move(state: SqliteState, at: At, share: Share, name: str) -> Decision:
    """A target in a token's directory follows the share's name, to make room for another mirror.

    One that retention keeps in place stays, and the other mirror's directory gets another name.
    """
    mirror, parent = state.mirrors.all.get(share.number), existing_inode(state, share.inode).parent
    if mirror is None or not (mirror.role == MirrorRole.TARGET or is_removed(mirror)):
        return Decision(())
    old, new, peer = share.name.encode(), name.encode(), state.mirrors.peers[mirror.peer]
    if (
        not peer.until_ns  # the other site has made the token, so the directories here are the admin's
        or path_of(state, parent) != peer.path
        or state.names.get(parent, old) != share.inode
        or state.retention.is_pinned(share.inode)
    ):
        return Decision(())
    if state.names.get(parent, new) is not None:
        raise ExistsError(f"the share's directory would be renamed, too, but {name} exists beside it")
    return decide_rename(state, at, parent=parent, name=old, new_parent=parent, new_name=new)


@operation(m.CLUSTER_REMOVE_SHARE, Permission.ADMINISTER)
async def remove_share(cluster: Cluster, _: Principal, request: pb.RemoveShareRequest) -> types_pb2.Empty:
    """Make a share an ordinary directory again, which only identities for all files may use.

    Raises NotFoundError; BusyError if it has snapshots.
    """
    await cluster.master.admit_to_names()

    def decide(state: SqliteState) -> Decision:
        share = share_named(state, request.name)
        kept = decide_keep_name(state, cluster.machine.next_place(), share)
        if request.keep_snapshots and listed_count(state, share.number):
            events = (*revoked_with(state, share), *ended_with(state, share.number))
            events += decide_retire_share(state, share).events
        else:
            events = (*deleted_with(state, share), *revoked_with(state, share))
            events += decide_remove_share(share).events
        return Decision((*kept.events, *events), touched=kept.touched)

    await cluster.master.recall(cluster.machine.change(decide).touched)
    await _settled(cluster)
    return types_pb2.Empty()


@operation(m.CLUSTER_ROTATE_KEY, Permission.ADMINISTER)
async def rotate_key(cluster: Cluster, _: Principal, request: pb.RotateKeyRequest) -> pb.RotateKeyReply:
    """Replace the key of an encrypted share, or the cluster key.

    Raises NotFoundError, InvalidError, NoKeyError, ConfigError, UnavailableError.
    """
    await cluster.master.admit()
    keys = cluster.master.share_keys
    number = keys.rotate_share_key(request.share) if request.share else await keys.rotate_cluster_key()
    await cluster.machine.log.wait_durable(cluster.machine.sequence)
    return pb.RotateKeyReply(number=number)


async def _settled(cluster: Cluster) -> None:
    await cluster.machine.log.wait_durable(cluster.machine.sequence)
    cluster.access.take(cluster.machine.cluster.access)


async def _changed(cluster: Cluster, name: str) -> pb.Share:
    """The share after a change, once the change is durable and counts; on other nodes within seconds."""
    await _settled(cluster)
    return _share(cluster, name)


def _share(cluster: Cluster, name: str) -> pb.Share:
    problem = cluster.share_marker.problem
    return cluster.machine.read(lambda state: _messages(state, [share_named(state, name)], problem))[0]


def _messages(state: SqliteState, shares: Iterable[Share], problem: str) -> list[pb.Share]:
    """Reads the rights once for all shares: with registered users there are a thousand of each."""
    messages = {share.number: _without_users(state, share, problem) for share in shares}
    for rights in state.access.table.rights.values():
        for grant in rights.shares:
            if grant.share in messages and (grant.manage or not rights.all_files):
                messages[grant.share].users.add(
                    identity=rights.identity,
                    read_only=grant.read_only,
                    uid=grant.uid,
                    gid=grant.gid,
                    manage=grant.manage,
                )
    return list(messages.values())


def _without_users(state: SqliteState, share: Share, problem: str) -> pb.Share:
    left = state.shares.unmarked.get(share.number, 0)
    return pb.Share(
        number=share.number,
        name=share.name,
        path=path_of(state, share.inode),
        unmarked_directories=left,
        problem=problem if left else "",
        encrypted=newest_key(state, share.number) > 0,
        former_names=former_names(state, share.number),
        payer=state.ledger.payers.get(share.number, ""),
        is_public=is_public(state, share),
        snapshot_count=listed_count(state, share.number),
        snapshot_schedule=state.snapshots.of(share.number).schedule,
    )
