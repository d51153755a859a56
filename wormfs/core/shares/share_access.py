"""What identities that are bound to shares may do, and how they get and lose access.

An identity that may use all files never gets here: `Principal.grants` is None then.
"""

import stat
from collections.abc import Iterable, Mapping

from wormfs.core.account_changes import decide_set_rights
from wormfs.core.auth.rights import Rights, Role, ShareGrant
from wormfs.core.errors import (
    InvalidError,
    ReadOnlyShareError,
    RefusedError,
    StaleError,
    UnavailableError,
)
from wormfs.core.events import Event
from wormfs.core.model.records import Share
from wormfs.core.model.snapshot_inodes import MADE_UP
from wormfs.core.shares.membership import share_of
from wormfs.core.shares.renaming import share_known_as
from wormfs.core.state import Decision, StateView

ALL_SHARES = "*"
"""As the share of a gateway's session: it has no root, and names the directories of its shares by number."""


def grant_for(view: StateView, grants: Mapping[int, ShareGrant], inode: int) -> ShareGrant | None:
    """What an identity may do with an inode. None: the inode was freed, or a mount got its number ahead.

    Raises RefusedError for an inode outside its shares, StaleError for one that does not exist yet: somebody
    could make it, outside, before the request is performed.
    """
    if inode >= view.inodes.next_number and (inode < MADE_UP or view.inodes.get(inode) is None):
        raise StaleError(f"inode {inode} does not exist")
    row = view.inodes.get(inode)
    if row is None:
        return None
    grant = grants.get(share_of(view, row))
    if grant is None:
        raise RefusedError.about(inode, "is in no share that this identity may use")
    check_marked(view, view.shares.all[grant.share])
    return grant


def check_marked(view: StateView, share: Share) -> None:
    """Raise UnavailableError while the inodes of a share are not all marked."""
    if share.number in view.shares.unmarked:
        raise UnavailableError(f"the share {share.name} is being prepared: `wormfs share list` says how far")


def may_use(view: StateView, grants: Mapping[int, ShareGrant], inode: int, *, writes: bool = False) -> bool:
    """Whether an identity may use an inode, and change it if `writes`. Raises UnavailableError."""
    try:
        grant = grant_for(view, grants, inode)
    except RefusedError, StaleError:
        return False
    return grant is not None and not (writes and grant.read_only)


def check_access(
    view: StateView, grants: Mapping[int, ShareGrant], inodes: Iterable[int], *, writes: bool
) -> None:
    """Check that an identity may use inodes, and change them if `writes`. Freed ones are ignored.

    Raises RefusedError, ReadOnlyShareError, StaleError, UnavailableError.
    """
    for inode in inodes:
        grant = grant_for(view, grants, inode)
        if writes and grant is not None and grant.read_only:
            name = view.shares.all[grant.share].name
            raise ReadOnlyShareError.at(inode, f"this identity may only read the share {name}")


def is_device(mode: int, rdev: int) -> bool:
    """Whether a new inode would be a device. On a machine with all files, a user could read disks with it."""
    return bool(rdev) and stat.S_IFMT(mode) in (stat.S_IFCHR, stat.S_IFBLK)


def allowed_mode(mode: int, owner: int | None) -> int:
    """The mode without the bits that would let programs run as another user, on other machines.

    `owner`: the uid of the grant. A grant without one lets the machine's root act as every user of the share.
    """
    if owner is None:
        return mode
    return mode & ~(stat.S_ISUID if stat.S_ISDIR(mode) else stat.S_ISUID | stat.S_ISGID)


def share_to_mount(view: StateView, grants: Mapping[int, ShareGrant] | None, name: str) -> Share | None:
    """The share that is the root of a mount; None: the root of the cluster.

    `name`: the present or a former name of the share that was asked for, or empty. Raises NotFoundError,
    RefusedError, InvalidError, UnavailableError.
    """
    if name:
        shares = [share_known_as(view, name)]
    elif grants is None:
        return None
    else:
        shares = [view.shares.all[each] for each in sorted(grants) if each in view.shares.all]
    if len(shares) > 1:
        names = ", ".join(each.name for each in shares)
        raise InvalidError(f"this identity may use the shares {names}: choose one with --share")
    if not shares or (grants is not None and shares[0].number not in grants):
        wanted = f"the share {shares[0].name}" if shares else "any share"
        raise RefusedError(f"this identity may not use {wanted}: `wormfs share grant` gives it access")
    check_marked(view, shares[0])
    return shares[0]


def decide_grant(view: StateView, identity: str, grant: ShareGrant, *, only: bool) -> Decision:
    """Give an identity access to a share, or other access than before.

    `only`: it loses the right to all files, and the role of a viewer that comes with it: viewers see names
    outside the share. Raises InvalidError if it has the right, and is to keep it, unless the grant
    gives or takes only the right to manage the share.
    """
    rights = view.access.table.rights.get(identity, Rights(identity))
    if grant.manage and grant.read_only:
        raise InvalidError("a grant cannot be read-only and manage the share: leave one of them out")
    others = [each for each in rights.shares if each.share != grant.share]
    if rights.all_files and not only:
        if grant == ShareGrant(grant.share, manage=True):
            return _set(view, rights._replace(shares=tuple(sorted([*others, grant]))), rights)
        if grant == ShareGrant(grant.share) and _manages(rights, grant.share):
            return _set(view, rights._replace(shares=tuple(others)), rights)
        raise InvalidError(f"{identity} may use all files: --only takes that away, and leaves it this share")
    role = Role.NONE if rights.all_files and rights.role is Role.VIEWER else rights.role
    shares = tuple(sorted([*others, grant]))
    return _set(view, rights._replace(role=role, all_files=False, shares=shares), rights)


def decide_revoke(view: StateView, identity: str, share: Share) -> Decision:
    """Take away an identity's access to a share. Raises InvalidError if it has none of its own."""
    rights = view.access.table.rights.get(identity, Rights(identity))
    if rights.all_files and not _manages(rights, share.number):
        raise InvalidError(f"{identity} may use all files: bind it to a share, or revoke the identity")
    if share.number not in [each.share for each in rights.shares]:
        raise InvalidError(f"{identity} has no access to the share {share.name}")
    return _set(view, _without(rights, share), rights)


def revoked_with(view: StateView, share: Share) -> tuple[Event, ...]:
    """What else to log when a share is removed: no identity may use it any more."""
    return tuple(
        event
        for rights in view.access.table.rights.values()
        if share.number in [each.share for each in rights.shares]
        for event in decide_set_rights(view, _without(rights, share)).events
    )


def _manages(rights: Rights, share: int) -> bool:
    return any(each.share == share and each.manage for each in rights.shares)


def _without(rights: Rights, share: Share) -> Rights:
    return rights._replace(shares=tuple([each for each in rights.shares if each.share != share.number]))


def _set(view: StateView, rights: Rights, before: Rights) -> Decision:
    return decide_set_rights(view, rights) if rights != before else Decision(())
