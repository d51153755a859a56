"""Shares as S3 buckets."""

from collections.abc import Callable

from wormfs.core.auth.access import Permission, Principal, authorize, user_with
from wormfs.core.auth.bucket_rights import NO_CREATING, NO_MANAGING, BucketRights, bucket_rights
from wormfs.core.errors import NotFoundError, RefusedError, UnavailableError
from wormfs.core.features import Feature
from wormfs.core.limits import NUMBER_MAX
from wormfs.core.model.records import Share
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.objects.bucket_names import named_record
from wormfs.core.objects.buckets import (
    check_bucket_count,
    check_configurable,
    creator_of,
    decide_create_bucket,
    decide_delete_bucket,
    decide_renew_share,
    documents_of,
    is_public,
    no_such_bucket,
)
from wormfs.core.objects.records import BUCKET_XATTR, pack_record, unpack_bucket
from wormfs.core.placement.policies import policy_for
from wormfs.core.retention.rules import own_rule
from wormfs.core.shares.membership import share_named
from wormfs.core.shares.share_keys import newest_key
from wormfs.core.state import At, Decision, StateView
from wormfs.metadata.state.mirror_view import users_view
from wormfs.metadata.state.policy_places import path_of
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.admin.operations import Cluster, auditing, operation
from wormfs.rpc import methods as m
from wormfs.rpc.hidden_paths import HIDDEN
from wormfs.rpc.v1 import buckets_pb2 as pb
from wormfs.rpc.v1.types_pb2 import Empty

_NO_DELETING = "only an admin deletes a bucket, or its creator while that user may create buckets"


@operation(m.BUCKETS_LIST_BUCKETS, Permission.CONNECT)
async def list_buckets(
    cluster: Cluster, principal: Principal, _: pb.ListBucketsRequest
) -> pb.ListBucketsReply:
    """The shares whose files the caller may use. A machine needs a role for this; a user does not."""
    if not principal.account:
        authorize(principal, Permission.VIEW)
    await cluster.master.admit()

    def listed(state: SqliteState) -> list[pb.Bucket]:
        shares = sorted(state.shares.all.values(), key=lambda each: each.name)
        grants = state.shares.all if principal.grants is None else principal.grants
        return [_message(state, each, principal) for each in shares if each.number in grants]

    may_create = bucket_rights(principal, cluster.machine.cluster.access).creates
    return pb.ListBucketsReply(buckets=cluster.machine.read(listed), may_create=may_create)


@operation(m.BUCKETS_CREATE_BUCKET, Permission.CONNECT)
async def create_bucket(cluster: Cluster, principal: Principal, request: pb.CreateBucketRequest) -> pb.Bucket:
    """Make a directory and its share in one step. Raises RefusedError, S3Error."""
    is_admin = Permission.ADMINISTER in principal.permissions
    if not _own_rights(cluster, principal).creates:
        raise RefusedError(NO_CREATING)
    if request.object_lock and not is_admin:  # its writers could fill the disks for years
        raise RefusedError("only an admin creates a bucket with object lock, or turns it on later")
    cluster.master.formats.require(Feature.BUCKETS, UnavailableError)

    def decide(state: SqliteState, at: At) -> Decision:
        if not is_admin:
            check_bucket_count(state, principal.account.partition("/")[2])
        rights = state.access.table.rights.get(principal.account)
        user = None if rights is None else rights.user
        return decide_create_bucket(
            state, at, request.name, principal.account, user, object_lock=request.object_lock
        )

    with auditing(cluster, principal, m.BUCKETS_CREATE_BUCKET, request):
        await _change(cluster, decide)
    return cluster.machine.read(lambda state: _message(state, _share(state, request.name), principal))


@operation(m.BUCKETS_DELETE_BUCKET, Permission.CONNECT)
async def delete_bucket(cluster: Cluster, principal: Principal, request: pb.BucketRequest) -> Empty:
    """Remove an empty share and its directory in one step. Raises RefusedError, S3Error."""
    if not _own_rights(cluster, principal).creates:
        raise RefusedError(_NO_DELETING)

    def decide(state: SqliteState, at: At) -> Decision:
        share = _share(state, request.name)
        if not _may_delete(state, share, principal):
            raise RefusedError(_NO_DELETING)
        name = state.names.of_inode(existing_inode(state, share.inode).parent, share.inode)
        return decide_delete_bucket(state, at, share, name)

    with auditing(cluster, principal, m.BUCKETS_DELETE_BUCKET, request):
        await _change(cluster, decide)
    return Empty()


@operation(m.BUCKETS_ENCRYPT_BUCKET, Permission.CONNECT)
async def encrypt_bucket(cluster: Cluster, principal: Principal, request: pb.BucketRequest) -> pb.Bucket:
    """Make an empty bucket an encrypted share, unless it is one.

    Raises RefusedError, S3Error, and as `make_share`.
    """
    machine, name, rights = cluster.machine, request.name, _own_rights(cluster, principal)

    def managed(state: SqliteState) -> Share:
        is_admin = Permission.ADMINISTER in principal.permissions
        if not is_admin and not any(
            each.name == name
            and _may_write(principal, each)
            and rights.manages(each.number, creator_of(state, each.inode))
            for each in state.shares.all.values()
        ):
            raise RefusedError(NO_MANAGING)
        share, user = _share(state, name), principal.user
        if principal.grants is not None and not is_admin:
            user = user_with(user, principal.grants[share.number])
        check_configurable(existing_inode(state, share.inode), None if is_admin else user)
        return share

    machine.read(managed)  # before it holds up mounts
    with auditing(cluster, principal, m.BUCKETS_ENCRYPT_BUCKET, request):
        await cluster.master.admit_to_names()
        if not machine.read(lambda state: newest_key(state, managed(state).number)):
            decision = await cluster.master.share_keys.make_share(
                lambda state: decide_renew_share(
                    state, machine.next_place(), managed(state), state.enrollment.tokens()
                )
            )
            await _settle(cluster, decision)
    return machine.read(lambda state: _message(state, _share(state, name), principal))


def _own_rights(cluster: Cluster, principal: Principal) -> BucketRights:
    if not principal.account:  # a machine gets the usual refusal
        authorize(principal, Permission.ADMINISTER)
    return bucket_rights(principal, cluster.machine.cluster.access)


def _may_write(principal: Principal, share: Share) -> bool:
    grants = principal.grants
    return grants is None or (share.number in grants and not grants[share.number].read_only)


def _may_delete(view: StateView, share: Share, principal: Principal) -> bool:
    if Permission.ADMINISTER in principal.permissions:
        return True
    rights = bucket_rights(principal, view.access.table)
    return (
        rights.creates
        and _may_write(principal, share)
        and (rights.manages_all or creator_of(view, share.inode) == rights.account)
    )


@operation(m.BUCKETS_GET_BUCKET, Permission.SERVE, audited=False)
async def get_bucket(cluster: Cluster, _: Principal, request: pb.BucketRequest) -> pb.BucketDetails:
    """A bucket's whole configuration. Raises S3Error."""
    await cluster.master.admit()

    def details(state: SqliteState) -> pb.BucketDetails:
        share = _share(state, request.name)
        reply = pb.BucketDetails(
            share=share.number,
            root=share.inode,
            record=pack_record(named_record(state, share)),
            documents=documents_of(state, share),
            encrypted=newest_key(state, share.number) > 0,
            has_cold_policy=policy_for(state, share.inode).cold is not None,
        )
        if rule := own_rule(state, share.inode):
            reply.default_retention.mode, reply.default_retention.period_s = rule.mode, rule.period_s
        return reply

    return cluster.machine.read(lambda state: details(users_view(state)))


async def _change(cluster: Cluster, decide: Callable[[SqliteState, At], Decision]) -> None:
    machine = cluster.machine
    await cluster.master.admit_to_names()
    await _settle(cluster, machine.change(lambda state: decide(state, machine.next_place())))


async def _settle(cluster: Cluster, decision: Decision) -> None:
    machine = cluster.machine
    await cluster.master.recall(decision.touched)
    await machine.log.wait_durable(machine.sequence)
    cluster.access.take(machine.cluster.access)


def _share(view: StateView, name: str) -> Share:
    try:
        return share_named(view, name)
    except NotFoundError:
        raise no_such_bucket() from None


def _message(state: SqliteState, share: Share, principal: Principal) -> pb.Bucket:
    record, totals = (
        unpack_bucket(state.inodes.xattr(share.inode, BUCKET_XATTR)),
        state.totals.of(share.inode),
    )
    return pb.Bucket(
        name=share.name,
        share=share.number,
        path=path_of(state, share.inode) if principal.sees_all_paths else HIDDEN,
        created_ns=existing_inode(state, share.inode).birth_ns,
        versioning=record.versioning,
        object_lock=record.has_object_lock,
        size_bytes=min(totals.bytes, NUMBER_MAX),
        file_count=totals.files,
        may_delete=_may_delete(state, share, principal),
        encrypted=newest_key(state, share.number) > 0,
        is_public=is_public(state, share),
    )
