"""Mirrors: pairing with another cluster, and the roles of shares (docs/use/mirrors.md)."""

import math
import secrets
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import aclosing

import trio

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.auth.identities import check_name
from wormfs.core.errors import (
    BusyError,
    ConfigError,
    ExistsError,
    InvalidError,
    NoSpaceError,
    NotFoundError,
    UnavailableError,
    WormError,
)
from wormfs.core.events import MirrorSet, PeerRemoved, PeerSet
from wormfs.core.features import Feature
from wormfs.core.limits import NUMBER_MAX
from wormfs.core.model.mirrors import FROZEN, MIRRORS_MAX, PEERS_MAX, Mirror, MirrorPeer, MirrorRole
from wormfs.core.model.retention import NO_LOCK
from wormfs.core.namespace.changes import directory
from wormfs.core.namespace.retained import snapshot_lock
from wormfs.core.namespace.snapshots import (
    SHARE_LIMIT,
    ended_with,
    parse_schedule,
    stored_schedule,
)
from wormfs.core.shares.membership import share_below, share_named
from wormfs.core.shares.mirrored import has_mirror, is_removed, mirror_count
from wormfs.core.shares.share_access import check_marked
from wormfs.core.values.addresses import MIRROR_PORT, complete_address, split_address
from wormfs.core.wording import human_time, printable
from wormfs.metadata.state.policy_places import path_of
from wormfs.node.admin.files import resolve
from wormfs.node.admin.operations import Cluster, operation, stream_operation
from wormfs.node.admin.paths import sees_share
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import mirrors_pb2 as pb
from wormfs.rpc.v1 import types_pb2
from wormfs.rpc.v1.mirror_link_pb2 import MirrorToken
from wormfs.workers.mirroring import roles, tokens
from wormfs.workers.mirroring.closed_parents import wider_at_peer
from wormfs.workers.mirroring.keeper import MirrorKeeper, begun_with
from wormfs.workers.mirroring.known_users import stored_settings
from wormfs.workers.mirroring.pace import URGENT_S, is_behind
from wormfs.workers.mirroring.roles import SCHEDULE
from wormfs.workers.mirroring.site import PAST_STEP_S, InterruptedWorkError
from wormfs.workers.mirroring.users import withhold_secrets
from wormfs.workers.mirroring.verifying import verify

_VALID_S, _VALID_MAX_S = 86400, 30 * 86400
_ADDRESSES_MAX = 32
_RATE_MIN_BYTES = 16 << 10
_SHOWN_PROBLEMS = 20
_ANY_HOST = ("0.0.0.0", "::")


async def _keeper(cluster: Cluster) -> MirrorKeeper:
    await cluster.master.admit()
    cluster.master.formats.require(Feature.MIRRORS)
    if cluster.mirrors is None:
        raise UnavailableError("this master runs no mirrors")
    await cluster.mirrors.is_ready.wait()
    return cluster.mirrors


def _mirror(cluster: Cluster, keeper: MirrorKeeper, name: str, *, or_removed: bool = False) -> Mirror:
    mirror = keeper.site.mirror(cluster.machine.read(lambda state: share_named(state, name)).number)
    if is_removed(mirror) and not or_removed:
        raise NotFoundError(f"the share {name} has no mirror any more: `wormfs mirror add` lets it go on")
    return mirror


def _addresses(typed: Sequence[str]) -> tuple[str, ...]:
    if len(typed) > _ADDRESSES_MAX:
        raise InvalidError(f"a site can have at most {_ADDRESSES_MAX} addresses")
    return tuple(dict.fromkeys(map(_address, typed)))


def _address(typed: str) -> str:
    try:
        address = complete_address(typed, MIRROR_PORT)
        port = split_address(address)[1]
    except ValueError as error:
        raise InvalidError(
            f"{printable(typed, 100)!r} is no address such as backup.example.org:7450: {error}"
        ) from None
    if not port:
        raise InvalidError("the port cannot be 0")
    return address


def _listen(typed: str, port: int) -> str:
    """A port alone is kept so, because each master has a host of its own."""
    alone = typed.removeprefix(":") or str(port)
    if alone.isdecimal():
        return _address(f"host:{alone}").removeprefix("host")
    return _address(typed)


def _reached_at(cluster: Cluster, listen: str) -> tuple[str, ...]:
    host, _, port = listen.rpartition(":")
    if host and host.strip("[]") not in _ANY_HOST:
        return (listen,)
    nodes = cluster.machine.read(lambda state: state.cluster.nodes())
    own = [
        each for node in nodes if node.name not in cluster.nodes.hosted.values() for each in node.addresses
    ]
    hosts = [each.rpartition(":")[0] for each in own if not each.startswith("unix:")]
    return tuple(dict.fromkeys([f"{each}:{port}" for each in hosts]))[:_ADDRESSES_MAX]


async def _add_peer(cluster: Cluster, keeper: MirrorKeeper, peer: MirrorPeer, secret: bytes) -> MirrorPeer:
    """Raises ConfigError if it is to listen on a port that is in use."""
    if len(keeper.site.mirrors.peers) >= PEERS_MAX:
        raise NoSpaceError(
            f"there are {PEERS_MAX} peers and tokens already: `wormfs mirror unpair` removes one"
        )
    await cluster.master.share_keys.ensure_cluster_key()
    peer = peer._replace(secret=cluster.master.share_keys.wrap_peer_secret(peer.id, secret))
    keeper.site.log(PeerSet(peer))
    await keeper.peers.follow()
    if peer.listen and not keeper.peers.is_listening(peer.listen):
        problem = keeper.peers.links[peer.id].problem
        keeper.site.log(PeerRemoved(peer.id))
        raise ConfigError(f"{problem}; --listen chooses another port")
    return peer


@operation(m.MIRRORS_CREATE_MIRROR_TOKEN, Permission.ADMINISTER)
async def create_token(
    cluster: Cluster, _: Principal, request: pb.CreateMirrorTokenRequest
) -> pb.MirrorTokenReply:
    """Let one other cluster make mirrors here. Raises InvalidError, NotFoundError, ConfigError."""
    keeper, machine = await _keeper(cluster), cluster.machine
    connect = _addresses(request.connect)
    if connect and (request.listen or request.addresses):
        raise InvalidError(
            "either this site connects, or it listens: leave out --connect, or the other options"
        )
    if request.valid_s > _VALID_MAX_S:
        raise InvalidError("a token can wait for its use for at most 30 days")
    check_name(request.prefix or "none", "prefix")
    schedule = stored_schedule(request.schedule) if request.HasField("schedule") else SCHEDULE
    if sum(parse_schedule(schedule).values()) > SHARE_LIMIT:
        raise InvalidError(f"the schedule of a new share can keep at most {SHARE_LIMIT} snapshots")
    await cluster.master.admit_to_names()
    holder = resolve(machine, request.path or b"/")
    if machine.read(lambda state: share_below(state, directory(state, holder))):
        raise InvalidError("the directory is in a share, and shares cannot lie in each other")
    machine.read(roles.check_may_show)
    listen = "" if connect else _listen(request.listen, MIRROR_PORT)
    token = MirrorToken(
        id=secrets.token_hex(6),
        secret=secrets.token_bytes(tokens.SECRET_BYTES),
        cluster_id=machine.cluster.id,
        name=machine.keeper.identity.cluster.name,
        addresses=() if connect else _addresses(request.addresses) or _reached_at(cluster, listen),
        port=split_address(connect[0])[1] if connect else 0,
        until_ns=machine.now_ns() + (request.valid_s or _VALID_S) * 10**9,
    )
    peer = MirrorPeer(token.id, b"", addresses=connect, listen=listen, until_ns=token.until_ns)._replace(
        path=machine.read(lambda state: path_of(state, holder)),
        prefix=request.prefix,
        schedule=schedule,
        takes_users=request.users,
    )
    await _add_peer(cluster, keeper, peer, token.secret)
    await keeper.site.settle()
    return pb.MirrorTokenReply(
        token=tokens.token_text(token), peer=token.id, until_ns=token.until_ns, addresses=token.addresses
    )


def _peer_named(keeper: MirrorKeeper, text: str) -> MirrorPeer:
    peers = keeper.site.mirrors.peers.values()
    found = [each for each in peers if text == each.id or (text == each.name and each.cluster_id)]
    if len(found) > 1:
        raise InvalidError(
            f"several peers have that name: give the id, one of {', '.join(each.id for each in found)}"
        )
    if not found:  # the text may be a part of a token, so the error does not repeat it
        raise NotFoundError("that is no token, and no peer has that name: `wormfs mirror list` shows all")
    return found[0]


async def _peer_for(cluster: Cluster, keeper: MirrorKeeper, request: pb.AddMirrorRequest) -> MirrorPeer:
    if not request.token.strip().startswith(tokens.PREFIX):
        if not (named := _peer_named(keeper, request.token)).cluster_id:
            raise InvalidError("no cluster is paired by that id: run `wormfs mirror token` at the other site")
        return named
    token = tokens.parse_token(request.token)
    if token.cluster_id == cluster.machine.cluster.id:
        raise InvalidError("this cluster has made the token: run `wormfs mirror token` at the other site")
    if known := keeper.site.mirrors.peers.get(token.id):
        if not known.cluster_id:
            raise InvalidError("this token was revoked here: run `wormfs mirror token` at the other site")
        return known
    if request.listen and token.addresses:
        raise InvalidError("the other site listens: leave out --listen, or make the token with --connect")
    listen = "" if token.addresses else _listen(request.listen, token.port)
    peer = MirrorPeer(
        token.id, b"", token.cluster_id, printable(token.name, 100), _addresses(token.addresses), listen
    )
    return await _add_peer(cluster, keeper, peer, token.secret)


def _with_limits[Limited: (Mirror, MirrorPeer)](record: Limited, limits: pb.MirrorLimits) -> Limited:
    if max(limits.keep_bytes, limits.rate_bytes) > NUMBER_MAX or 0 < limits.rate_bytes < _RATE_MIN_BYTES:
        raise InvalidError("a limit is out of range: the least bandwidth is 16 KiB a second")
    given = {
        "with_users" if field.name == "users" else field.name: value for field, value in limits.ListFields()
    }
    return record._replace(**{name: value for name, value in given.items() if name in record._fields})


@operation(m.MIRRORS_ADD_MIRROR, Permission.ADMINISTER)
async def add(cluster: Cluster, principal: Principal, request: pb.AddMirrorRequest) -> pb.ListMirrorsReply:
    """Mirror a share, or all. Raises InvalidError, NotFoundError, ExistsError, ConfigError."""
    keeper, machine = await _keeper(cluster), cluster.machine
    if bool(request.share) == request.all_shares:
        raise InvalidError("name one share, or give --all")

    def shares() -> list[int]:
        state = machine.keeper.identity
        if request.all_shares:
            return [each.number for each in keeper.unmirrored() if each.number not in state.shares.unmarked]
        check_marked(state, share := share_named(state, request.share))
        if has_mirror(state.mirrors, share.number):
            raise ExistsError(f"the share {share.name} has a mirror already, and can have only one")
        return [share.number]

    if len(shares()) + mirror_count(keeper.site.mirrors) > MIRRORS_MAX:
        raise NoSpaceError(f"a cluster can have at most {MIRRORS_MAX} mirrors")
    _with_limits(MirrorPeer("", b""), request.limits)
    peer = keeper.site.mirrors.peers[(await _peer_for(cluster, keeper, request)).id]
    limited = _with_limits(peer, request.limits)
    stored = (
        limited._replace(all_shares=True, left_out=())
        if request.all_shares
        else peer._replace(rate_bytes=limited.rate_bytes)
    )
    added, state = shares(), machine.keeper.identity
    keeper.site.log(
        PeerSet(stored), *[event for share in added for event in begun_with(state, share, limited)]
    )
    for share in added:
        keeper.hurry(share)
    warnings = machine.read(lambda state: [wider_at_peer(state, share) for share in added])
    reply = await _changed(keeper, principal)
    reply.warnings.extend(filter(None, warnings))
    return reply


async def _changed(keeper: MirrorKeeper, principal: Principal) -> pb.ListMirrorsReply:
    await keeper.site.settle()
    keeper.site.worker.wake()
    return _listing(keeper, principal)


def statuses_for(
    keeper: MirrorKeeper, principal: Principal, *, with_past: bool = False
) -> list[pb.MirrorStatus]:
    """What a caller may know of the mirrors."""
    return keeper.statuses(
        lambda share: sees_share(principal, share), with_past=with_past, with_paths=principal.sees_all_paths
    )


def _listing(keeper: MirrorKeeper, principal: Principal, *, with_past: bool = False) -> pb.ListMirrorsReply:
    return pb.ListMirrorsReply(
        mirrors=statuses_for(keeper, principal, with_past=with_past),
        peers=keeper.peer_statuses(),
        past_step_s=PAST_STEP_S,
        removed=keeper.removed(lambda share: sees_share(principal, share)),
    )


@operation(m.MIRRORS_LIST_MIRRORS, Permission.VIEW)
async def list_all(
    cluster: Cluster, principal: Principal, request: pb.ListMirrorsRequest
) -> pb.ListMirrorsReply:
    """All mirrors and peers."""
    await cluster.master.admit()
    if cluster.mirrors is None:
        return pb.ListMirrorsReply()
    return _listing(cluster.mirrors, principal, with_past=request.with_past)


@operation(m.MIRRORS_SET_MIRROR, Permission.ADMINISTER)
async def change(cluster: Cluster, principal: Principal, request: pb.SetMirrorRequest) -> pb.ListMirrorsReply:
    """Change limits or addresses. Raises NotFoundError, InvalidError."""
    keeper = await _keeper(cluster)
    mirror = _mirror(cluster, keeper, request.share)
    peer = keeper.site.mirrors.peers[mirror.peer]
    if request.addresses and not peer.addresses:
        raise InvalidError("this site listens: change the addresses at the other one")
    if request.resend:
        _check_source(mirror, request.share)
    has_users = cluster.machine.read(lambda state: stored_settings(state, mirror.share)).has_users
    if mirror.shown and has_users and request.limits.HasField("users") and not request.limits.users:
        raise InvalidError(f"the share {request.share} is a target: set --no-users at the source")
    rate_bytes = _with_limits(peer, request.limits).rate_bytes
    peer = peer._replace(rate_bytes=rate_bytes, addresses=_addresses(request.addresses) or peer.addresses)
    keeper.site.log(PeerSet(peer), MirrorSet(_with_limits(mirror, request.limits)))
    if request.limits.users:
        withhold_secrets(keeper.site, mirror.share, withholds=False)
    if request.resend:
        await keeper.old_data.resend(mirror.share)
    keeper.hurry(mirror.share)
    return await _changed(keeper, principal)


def _check_source(mirror: Mirror, name: str) -> None:
    if mirror.role == MirrorRole.TARGET:
        raise InvalidError(f"the share {name} is a target: run this at the other site, or promote it first")
    if mirror.role != MirrorRole.SOURCE:
        raise BusyError(f"the share {name} is changing its role: `wormfs mirror list` says how far it is")


async def _end(cluster: Cluster, keeper: MirrorKeeper, share: int) -> None:
    site = keeper.site
    async with site.alone(share) as progress:
        _check_source(mirror := site.mirror(share), site.share(share).name)
        state = cluster.machine.keeper.identity
        without = [
            PeerSet(each._replace(left_out=(*filter(state.shares.all.__contains__, each.left_out), share)))
            for each in site.mirrors.peers.values()
            if each.all_shares and share not in each.left_out
        ]
        may_go_on = site.mirrors.peers[mirror.peer].cluster_id and state.features.has(Feature.REMOVED_MIRRORS)
        ended = (MirrorSet(mirror._replace(has_ended=True)),) if may_go_on else ended_with(state, share)
        site.log(*ended, *without)
        progress.succeed()
        progress.contact_s, progress.warning, progress.cancelled = -math.inf, "", ""


@operation(m.MIRRORS_REMOVE_MIRROR, Permission.ADMINISTER)
async def remove(cluster: Cluster, _: Principal, request: pb.MirrorRequest) -> types_pb2.Empty:
    """End a source's mirror. Raises NotFoundError, InvalidError, BusyError."""
    keeper = await _keeper(cluster)
    mirror = _mirror(cluster, keeper, request.share, or_removed=request.discard)
    _check_source(mirror, request.share)
    await _end(cluster, keeper, mirror.share)
    if request.discard:
        await keeper.old_data.resend(mirror.share)
    await keeper.site.settle()
    return types_pb2.Empty()


@operation(m.MIRRORS_REMOVE_PEER, Permission.ADMINISTER)
async def remove_peer(cluster: Cluster, _: Principal, request: pb.RemovePeerRequest) -> types_pb2.Empty:
    """End all mirrors to a peer, and refuse it. Raises NotFoundError; BusyError during a change of roles."""
    keeper = await _keeper(cluster)
    peer, site = _peer_named(keeper, request.peer), keeper.site
    own = [each for each in site.mirrors.all.values() if each.peer == peer.id]
    if request.only_new_shares:
        site.log(PeerSet(peer._replace(all_shares=False, left_out=())))
    else:
        targets = [MirrorSet(each._replace(has_ended=True)) for each in own if each.role == MirrorRole.TARGET]
        sources = [each for each in own if each.role != MirrorRole.TARGET]
        for each in sources:
            _check_source(each, site.share(each.share).name)
        ended = [
            event for each in sources for event in ended_with(cluster.machine.keeper.identity, each.share)
        ]
        # Its targets still need its name. As an expired token it admits nobody, and goes with the last one.
        left = PeerSet(MirrorPeer(peer.id, peer.secret, name=peer.name)) if targets else PeerRemoved(peer.id)
        site.log(*ended, *targets, left)
        keeper.peers.links[peer.id].close()
    await site.settle()
    await keeper.peers.follow()
    return types_pb2.Empty()


@operation(m.MIRRORS_PROMOTE_MIRROR, Permission.ADMINISTER)
async def promote(cluster: Cluster, principal: Principal, request: pb.MirrorRequest) -> pb.ListMirrorsReply:
    """Make a target writable, or cancel a switch. Raises NotFoundError."""
    keeper = await _keeper(cluster)
    mirror, site = _mirror(cluster, keeper, request.share), keeper.site
    if mirror.role not in (MirrorRole.SOURCE, MirrorRole.PROMOTING):
        async with site.alone(mirror.share) as progress:
            role = site.mirror(mirror.share).role
            is_writable = role in (MirrorRole.SOURCE, *FROZEN)
            if not is_writable:
                withhold_secrets(site, mirror.share, withholds=True)
            site.update(mirror.share, role=MirrorRole.SOURCE if is_writable else MirrorRole.PROMOTING)
            progress.succeed()
    keeper.hurry(mirror.share)
    return await _changed(keeper, principal)


@operation(m.MIRRORS_SWITCH_MIRROR, Permission.ADMINISTER)
async def switch(cluster: Cluster, principal: Principal, request: pb.MirrorRequest) -> pb.ListMirrorsReply:
    """Make a source read-only, send the rest, and let the target take over. Raises BusyError."""
    keeper = await _keeper(cluster)
    mirror = _mirror(cluster, keeper, request.share)
    if mirror.role not in (MirrorRole.FREEZING, MirrorRole.HANDING_OVER):
        _check_source(mirror, request.share)
        cluster.machine.read(roles.check_may_show)
        (status,) = keeper.statuses(lambda share: share == mirror.share)
        if status.problem or is_behind(mirror, keeper.site.lag_s(mirror)):
            keeper.site.progress[mirror.share].urgent_until_s = trio.current_time() + URGENT_S
            why = status.problem or "the target is too far behind; try again when it has caught up"
            raise BusyError(
                f"the share {request.share} would be read-only for too long, so nothing has changed: {why}"
            )
        roles.make_read_only(keeper.site, mirror.share, MirrorRole.FREEZING)
    keeper.hurry(mirror.share)
    return await _changed(keeper, principal)


@operation(m.MIRRORS_FAIL_BACK_MIRROR, Permission.ADMINISTER)
async def fail_back(cluster: Cluster, _: Principal, request: pb.MirrorRequest) -> pb.FailBackReply:
    """Give way to the other site, which is writable, too. Raises InvalidError, UnavailableError."""
    keeper = await _keeper(cluster)
    mirror, site = _mirror(cluster, keeper, request.share, or_removed=True), keeper.site
    share, name = mirror.share, request.share
    cluster.machine.read(roles.check_may_show)
    try:
        async with site.alone(share) as progress:
            if site.mirror(share).role not in (MirrorRole.SOURCE, *FROZEN):
                raise InvalidError(f"the share {name} is a target already")
            progress.may_give_way = True
            async with keeper.peers.links[mirror.peer].lane() as connection:
                answer = await keeper.source.ask(share, connection)
            if not answer.is_source:
                raise InvalidError(
                    "the other site was not promoted: `wormfs mirror switch` changes the roles"
                )
            await roles.give_way(site, keeper.settings, share)
            progress.succeed()
    except WormError as error:
        if (role := site.mirror(share).role) == MirrorRole.YIELDING:
            remedy = (
                f"{name} is read-only while the master goes on trying; `wormfs mirror promote` cancels that"
            )
            raise type(error)(f"{error.message}; {remedy}") from error
        if role != MirrorRole.TARGET or not isinstance(error, InterruptedWorkError):  # by the first offer
            raise
    if (kept := site.progress[share].kept_as) is None:
        return pb.FailBackReply()
    lock = cluster.machine.read(lambda state: snapshot_lock(state, kept))
    return pb.FailBackReply(snapshot=kept.name, is_locked=lock != NO_LOCK)


@stream_operation(m.MIRRORS_VERIFY_MIRROR, Permission.ADMINISTER)
async def verify_mirror(
    cluster: Cluster, _: Principal, request: pb.MirrorRequest
) -> AsyncIterator[pb.VerifyMirrorReply]:
    """Compare both sites. Raises InvalidError, NotFoundError, UnavailableError."""
    keeper = await _keeper(cluster)
    _check_source(mirror := _mirror(cluster, keeper, request.share), request.share)
    async with (
        keeper.peers.links[mirror.peer].lane() as connection,
        aclosing(verify(keeper.site, mirror.share, connection)) as replies,
    ):
        async for reply in replies:
            if reply.end:
                for status in keeper.statuses(lambda share: share == mirror.share):  # none if it is removed
                    reply.problem = _lag_text(status) if _is_troubled(status) else ""
            yield reply


def _is_troubled(mirror: pb.MirrorStatus) -> bool:
    return mirror.is_late or bool(mirror.problem)


def _lag_text(mirror: pb.MirrorStatus) -> str:
    behind = f"is {human_time(mirror.lag_s, round)} behind" if mirror.HasField("lag_s") else "has no copy yet"
    return f"the mirror of {mirror.share} {behind}" + (f": {mirror.problem}" if mirror.problem else "")


def mirror_problems(mirrors: Iterable[pb.MirrorStatus]) -> Iterator[Problem]:
    """Of the mirrors that are late, or fail."""
    for each in sorted(mirrors, key=lambda each: (not each.is_late, not each.problem, -each.lag_s))[
        :_SHOWN_PROBLEMS
    ]:
        subject = f"mirror of {each.share}"
        if _is_troubled(each):
            remedy = "see `wormfs mirror list` at both sites"
            yield Problem(
                Grade.NOTE, _lag_text(each), remedy, "MirrorBehind" if each.is_late else "", subject
            )
        elif each.warning:
            yield Problem(Grade.NOTE, f"the {subject} is not complete: {each.warning}", subject=subject)
